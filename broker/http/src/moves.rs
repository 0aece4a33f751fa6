//! `POST /v1/moves`: takes the next step towards a goal for the replicas. The client repeats the request until the goal is reached.

use super::{Applier, ControlError};
use millrace_cluster::ProposeError;
use millrace_metadata::{Goal, Move};
use millrace_model::NodeId;
use serde::{Deserialize, Serialize};

/// The partitions that move at the same time.
const BATCH: usize = 100;

/// The request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MovesRequest {
    /// Where the replicas should be.
    pub goal: Goal,
    /// Whether all moves are listed, and none begins.
    pub dry_run: bool,
}

/// The response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MovesAnswer {
    /// The moves that have begun with this request, or those of a dry run.
    pub moves: Vec<MoveInfo>,
    /// The number of earlier moves that are under way.
    pub moving: usize,
    /// The number of those that wait for a broker that is down.
    pub stalled: usize,
    /// The number of pinned partitions in the cluster.
    pub pinned: usize,
    /// Whether the goal is reached.
    pub done: bool,
}

/// The move of a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MoveInfo {
    /// The name of the topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Its replicas before the move.
    pub before: Vec<i32>,
    /// Its replicas after the move.
    pub after: Vec<i32>,
}

impl Applier {
    pub(super) async fn move_replicas(&self, request: &MovesRequest) -> Result<MovesAnswer, ControlError> {
        let image = self.image();
        let (batch, factors) = ((!request.dry_run).then_some(BATCH), self.metadata.internal_factors());
        let plan =
            image.plan_moves_and_growth(&request.goal, batch, factors.as_ref()).map_err(ProposeError::Refused)?;
        let done = plan.commands.is_empty() && plan.moving == 0;
        if !request.dry_run {
            for command in plan.commands {
                self.metadata.propose(command).await?;
            }
        }
        let info = |Move { at, before, after }| {
            let [before, after] = [before, after].map(|ids| ids.into_iter().map(NodeId::get).collect());
            Some(MoveInfo {
                topic: image.topic_by_id(at.topic)?.name.clone(),
                partition: at.partition.get(),
                before,
                after,
            })
        };
        let mut moves: Vec<_> = plan.moves.into_iter().filter_map(info).collect();
        moves.sort();
        let pinned = image.topics().map(|topic| topic.pinned.len()).sum();
        Ok(MovesAnswer { moves, moving: plan.moving, stalled: plan.stalled, pinned, done })
    }
}
