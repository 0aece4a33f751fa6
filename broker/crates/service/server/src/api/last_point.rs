//! Gives topics a last restore point before they are deleted, so that they can come back with all their records.
//!
//! The topics are closed first, because their producers would otherwise add records between the point and the deletion.
//! A deletion never fails for lack of a point. The metadata remembers the outcome, and a restore shows it.

use super::Context;
use crate::context::RestorePoints;
use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_metadata::{Command, DeletionStep, Response, RestoreChange};
use millrace_model::TopicId;
use std::sync::Arc;
use std::time::Duration;

/// The longest time for which a deletion waits for the point on a fast network.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The round trips between the nodes that a point can take, with the rest of the one before.
const ROUND_TRIPS: u32 = 16;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Deletes topics with a command for them. `timeout` is the time for which the client waits.
pub(super) async fn delete(
    context: &Context,
    topics: &[TopicId],
    delete: Command,
    timeout: Duration,
) -> Result<Response, ProposeError> {
    let image = context.cluster.image();
    // A topic that is in use will not be deleted, so its producers must not be disturbed.
    let used = image.overridden_by(&delete).in_use(topics);
    let has_own_records =
        |id: TopicId| image.topic_by_id(id).is_some_and(|it| it.view_of.is_none() && it.replica_of().is_none());
    let to_save: Vec<TopicId> =
        topics.iter().copied().filter(|id| has_own_records(*id) && !used.contains_key(id)).collect();
    let is_wanted = image.owned_incarnation().is_some() && !to_save.is_empty();
    let Some(points) = context.restore_points.clone().filter(|_| is_wanted) else {
        return context.cluster.propose(delete).await;
    };
    let limit = (MAX_WAIT + context.cluster.round_trip() * ROUND_TRIPS).min(timeout / 2);
    // A task opens the topics again even if the client has gone.
    let steps = save_and_delete(context.cluster.clone(), points, to_save, delete, limit);
    let outcome = tokio::spawn(steps).await;
    outcome.unwrap_or_else(|_| Err(ProposeError::Stopped { reason: "the node shuts down".into() }))
}

async fn save_and_delete(
    cluster: ClusterHandle,
    points: Arc<dyn RestorePoints>,
    topics: Vec<TopicId>,
    delete: Command,
    limit: Duration,
) -> Result<Response, ProposeError> {
    let command = |step| Command::Restore(RestoreChange::Deletion(step));
    let begin = DeletionStep::Begin { topics: topics.clone(), broker: cluster.broker_epoch() };
    if let Err(error) = cluster.propose(command(begin)).await {
        // The command may take effect all the same.
        tokio::spawn(keep_proposing(cluster, command(DeletionStep::End { topics, is_saved: false })));
        return Err(error);
    }
    let is_saved = save(&*points, limit).await;
    let deleted = cluster.propose(delete).await;
    // The client may restore the topic as soon as it has the response, so that waits for the first attempt.
    let end = command(DeletionStep::End { topics, is_saved });
    if deleted.is_err() || cluster.propose(end.clone()).await.is_err() {
        tokio::spawn(keep_proposing(cluster, end));
    }
    deleted
}

/// Returns true if a restore point was made.
async fn save(points: &dyn RestorePoints, limit: Duration) -> bool {
    let Err(reason) = points.make_now(limit).await else { return true };
    tracing::warn!(%reason, "topics are deleted although their last records are in no restore point");
    false
}

async fn keep_proposing(cluster: ClusterHandle, command: Command) {
    loop {
        match cluster.propose(command.clone()).await {
            Ok(_) | Err(ProposeError::Refused(_) | ProposeError::Stopped { .. }) => return,
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
