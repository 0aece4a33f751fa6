//! Turns a goal for the replicas, such as an empty broker, into the next commands.
//!
//! A plan depends only on the image. The caller proposes its commands and plans again until nothing is left, so an administrator and the controller
//! can work at the same time, and either can be interrupted.

use crate::spread::{Layout, Placed, replaced};
use crate::{ApplyError, Command, ElectionKind, Image, InternalFactors, Move, Reassignment};
use millrace_model::{IntoOrdered as _, NodeId, PartitionId, TopicId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most leaders that are elected at a time, so that clients do not have to find all leaders anew at once. Kafka has the same limit.
const MAX_ELECTIONS: usize = 1000;
/// Maximum number of commands that an error suggests.
const MAX_COMMANDS: usize = 8;

/// Where the replicas should be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Goal {
    /// Replicas on unregistered brokers are replaced, and the running brokers have equal shares of replicas and leaders.
    Rebalance {
        /// Whether pinned partitions may move from now on.
        unpin: bool,
    },
    /// The same on behalf of the controller. It does not balance while a broker is down, because that one would be left out.
    Spread,
    /// The broker has no replicas, and gets none. Partitions whose brokers were all given up come back from the bucket.
    Drain(NodeId),
    /// A drained broker has its share again. The moves that take replicas from it are cancelled.
    Undrain(NodeId),
    /// All partitions of the topic with this name have this many replicas.
    Factor(String, usize),
    /// A partition of the topic with this name has these replicas, the preferred leader first. It is pinned.
    Replicas(String, PartitionId, Vec<NodeId>),
    /// A partition of the topic with this name has a leader. If it has none, its replicas are given up, and new ones begin with
    /// the records in the bucket.
    Revive(String, PartitionId),
}

impl Goal {
    fn concerns(&self, one: &Placed<'_>) -> bool {
        match self {
            Self::Rebalance { .. } | Self::Spread | Self::Undrain(_) => true,
            Self::Drain(broker) => one.partition.replicas.contains(broker),
            Self::Factor(topic, _) => one.topic.name == *topic,
            Self::Replicas(topic, partition, _) | Self::Revive(topic, partition) => {
                one.topic.name == *topic && one.at.partition == *partition
            }
        }
    }
}

/// The next step towards a goal. The goal is reached if there are no commands and nothing is moving.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MovePlan {
    /// The commands to propose, in this order.
    pub commands: Vec<Command>,
    /// The moves that they begin or cancel.
    pub moves: Vec<Move>,
    /// The number of moves under way that the goal waits for.
    pub moving: usize,
    /// The number of those that wait for a broker that is down.
    pub stalled: usize,
}

impl Image {
    /// Returns true if a broker has joined or left since the controller last spread the replicas.
    pub const fn needs_spreading(&self) -> bool {
        self.spreading_since.is_some()
    }

    /// Plans moves until `batch` are under way. Those that only balance wait until all others have ended. With `None`, plans all moves.
    ///
    /// With `factors`, [`Goal::Rebalance`] and [`Goal::Spread`] also give internal and restored topics the replicas that they lack.
    /// Other goals do not, so that an operator can lower a replication factor to remove a broker.
    ///
    /// # Errors
    /// Fails if the goal names something that does not exist, or cannot be reached with the running brokers. Partitions without a leader
    /// fail it only when all others have moved.
    pub fn plan_moves(
        &self,
        goal: &Goal,
        batch: Option<usize>,
        factors: Option<&InternalFactors>,
    ) -> Result<MovePlan, ApplyError> {
        self.check_goal(goal)?;
        let (revival, revived) = self.plan_revivals(goal)?.unzip();
        let revived = revived.unwrap_or_default();
        if matches!(goal, Goal::Revive(..)) {
            return Ok(MovePlan { commands: revival.into_iter().collect(), moves: revived, ..MovePlan::default() });
        }
        let factors = factors.filter(|_| matches!(goal, Goal::Rebalance { .. } | Goal::Spread));
        let mut plan = MovePlan { commands: self.preparation(goal).into_iter().collect(), ..MovePlan::default() };
        let cancelled = self.cancelled_moves(goal);
        if !cancelled.is_empty() {
            // One command, because the next plan could not tell these moves from those that balance.
            plan.commands.push(Command::MoveReplicas { moves: cancelled.clone() });
            plan.commands = vec![Command::All(plan.commands)];
        }
        plan.commands.extend(revival);
        let image = plan.commands.iter().fold(self.clone(), |image, command| image.apply(self.index, command).0);
        for one in image.placed().filter(|one| one.partition.is_reassigned() && goal.concerns(one)) {
            let awaited = if one.partition.adding.is_empty() { &one.partition.replicas } else { &one.partition.adding };
            plan.moving += 1;
            plan.stalled +=
                usize::from(!one.has_leader() || !awaited.iter().all(|id| image.is_online(one.partition, *id)));
        }
        let copying = plan.moving - plan.stalled;
        let waits = batch.is_some() && copying > 0
            || *goal == Goal::Spread && image.brokers().any(|broker| broker.fenced && !broker.drained);
        let mut layout = Layout::new(&image, batch.unwrap_or(usize::MAX).saturating_sub(copying));
        image.placed().filter(|one| goal.concerns(one)).try_for_each(|one| image.place_for(goal, one, &mut layout))?;
        factors.into_iter().for_each(|factors| image.grow_topics(factors, &mut layout));
        if !waits && matches!(goal, Goal::Rebalance { .. } | Goal::Spread | Goal::Undrain(_)) {
            layout.balance();
        }
        plan.moves = layout.into_moves();
        if !plan.moves.is_empty() {
            let moves = image.move_command(goal, plan.moves.clone());
            let raises = factors.map(|factors| image.raise_min_insync(factors, &plan.moves)).unwrap_or_default();
            plan.commands.push(if raises.is_empty() { moves } else { Command::All([vec![moves], raises].concat()) });
        } else if plan.moving == 0 && !waits {
            let end =
                image.spreading_since.filter(|_| *goal == Goal::Spread).map(|since| Command::EndSpreading { since });
            let topic = match goal {
                Goal::Factor(topic, _) | Goal::Replicas(topic, ..) => image.topic(topic).map(|topic| topic.id),
                _ => None,
            };
            plan.commands.extend(image.preferred_elections(topic).or(end));
            if plan.commands.is_empty() {
                image.check_reached(goal)?;
            }
        }
        plan.moves.splice(..0, cancelled.into_iter().chain(revived));
        Ok(plan)
    }

    /// Returns the moves that give a drained broker the replicas back that are leaving it. Unlike a cancelled reassignment, they pin nothing. A broker
    /// that is down gets none back.
    fn cancelled_moves(&self, goal: &Goal) -> Vec<Move> {
        let Goal::Undrain(id) = goal else { return Vec::new() };
        if !self.broker(*id).is_some_and(|broker| broker.drained && !broker.fenced) {
            return Vec::new();
        }
        let cancel = |Placed { at, partition, .. }| {
            let (before, successor) = (partition.target(), partition.adding.last()?);
            let mut after = replaced(&before, *successor, *id);
            // The drain may have chosen another preferred leader.
            after.sort_by_key(|broker| partition.former.iter().position(|it| it == broker).unwrap_or(usize::MAX));
            Some(Move { at, before, after })
        };
        self.placed().filter(|one| one.partition.removing.contains(id)).filter_map(cancel).collect()
    }

    /// Returns the command that elects the next preferred leaders, if any of them could lead and does not. `topic` limits it to one topic.
    pub fn preferred_elections(&self, topic: Option<TopicId>) -> Option<Command> {
        let displaced = self.without_preferred_leader().filter(|at| topic.is_none_or(|topic| at.topic == topic));
        let partitions: Vec<_> = displaced.take(MAX_ELECTIONS).collect();
        (!partitions.is_empty())
            .then_some(Command::ElectLeaders { partitions: Some(partitions), kind: ElectionKind::Preferred })
    }

    fn check_goal(&self, goal: &Goal) -> Result<(), ApplyError> {
        let exists = self.placed().any(|one| goal.concerns(&one));
        let refuse = |reason: String| Err(ApplyError::request(reason));
        if let Goal::Factor(topic, _) | Goal::Replicas(topic, ..) = goal
            && let Some(source) = self.topic(topic).and_then(|topic| self.source_of_changelog(topic))
        {
            return refuse(format!("the changelog {topic} has the replicas of {}; change those", source.name));
        }
        match goal {
            Goal::Drain(_) if exists => Ok(()),
            Goal::Drain(id) | Goal::Undrain(id) => {
                self.broker(*id).map(drop).ok_or(ApplyError::UnknownBroker { id: *id })
            }
            Goal::Factor(_, 0) => refuse("a partition needs at least one replica".to_owned()),
            Goal::Factor(topic, _) if !exists => {
                refuse(format!("there is no topic {topic:.250} with partitions of its own"))
            }
            Goal::Replicas(topic, partition, _) | Goal::Revive(topic, partition) if !exists => {
                refuse(format!("there is no partition {topic:.250}/{partition}"))
            }
            Goal::Replicas(.., replicas) => self.check_replicas(replicas),
            Goal::Factor(..) | Goal::Rebalance { .. } | Goal::Spread | Goal::Revive(..) => Ok(()),
        }
    }

    /// Fails if partitions are not as the goal demands, although nothing can move any more.
    fn check_reached(&self, goal: &Goal) -> Result<(), ApplyError> {
        let mut left = self.placed().filter(|one| goal.concerns(one)).filter(|one| match goal {
            Goal::Drain(_) => true,
            Goal::Factor(_, factor) => one.partition.replicas.len() != *factor,
            Goal::Rebalance { .. } => one.partition.replicas.iter().any(|id| self.broker(*id).is_none()),
            Goal::Spread | Goal::Undrain(_) | Goal::Replicas(..) | Goal::Revive(..) => false,
        });
        let Some(first) = left.next() else { return Ok(()) };
        let cause = match first.has_leader() {
            true => "has a replica on a broker that was removed; add a broker, or choose a lower replication factor",
            false if self.can_recover_from_bucket() => {
                "has no leader to copy from; start one of its in-sync replicas, or bring it back with `millrace bucket \
                 revive` if all are lost"
            }
            false => {
                "has no leader to copy from; start one of its in-sync replicas, or delete its topic if all are lost"
            }
        };
        let (count, topic) = (left.count() + 1, &first.topic.name);
        Err(ApplyError::request(format!("{count} partitions cannot move: {topic}/{} {cause}", first.at.partition)))
    }

    /// Returns the command that must precede the moves, unless it is in force.
    fn preparation(&self, goal: &Goal) -> Option<Command> {
        let set = |id, drained| (self.broker(id)?.drained != drained).then_some(Command::SetDrained { id, drained });
        match goal {
            Goal::Drain(id) => set(*id, true),
            Goal::Undrain(id) => set(*id, false),
            Goal::Rebalance { unpin: true } if self.placed().any(|one| one.is_pinned()) => {
                Some(Command::UnpinPartitions)
            }
            Goal::Factor(name, _) => {
                let (topic, _) = self.lacking_replicas().find(|(topic, _)| topic.name == *name)?;
                Some(Command::Restore(crate::RestoreChange::ForgetFactor(topic.id)))
            }
            // A partition that has these replicas already does not move, and is pinned all the same.
            Goal::Replicas(.., replicas) => {
                let one = self.placed().find(|one| goal.concerns(one))?;
                let stay = Move { at: one.at, before: one.partition.target(), after: replicas.clone() };
                (stay.before == stay.after && !one.is_pinned()).then(|| self.move_command(goal, vec![stay]))
            }
            _ => None,
        }
    }

    /// Chooses the moves that the goal demands of one partition.
    fn place_for(&self, goal: &Goal, one: Placed<'_>, layout: &mut Layout<'_>) -> Result<(), ApplyError> {
        let target = one.partition.target();
        let has_brokers = match goal {
            Goal::Rebalance { .. } | Goal::Spread | Goal::Undrain(_) => {
                let must_leave = |id: &NodeId| self.broker(*id).is_none_or(|it| it.drained && !one.is_pinned());
                for from in target.into_iter().filter(|id| one.has_leader() && must_leave(id)) {
                    // Without another broker, the replica is replaced when one joins.
                    layout.replace(one, from);
                }
                true
            }
            Goal::Replicas(.., replicas) => {
                layout.set(one, replicas.clone());
                true
            }
            Goal::Revive(..) => true,
            _ if !one.has_leader() => true,
            Goal::Drain(from) => !target.contains(from) || layout.replace(one, *from),
            Goal::Factor(_, factor) => layout.resize(one, *factor),
        };
        if has_brokers {
            return Ok(());
        } else if let Goal::Drain(broker) = goal {
            return Err(self.too_few_for_drain(*broker));
        }
        let reason = "needs more running brokers that are not drained; start one, or choose a lower replication factor";
        Err(ApplyError::request(format!("{}/{} {reason}", one.topic.name, one.at.partition)))
    }

    /// Returns the error for a broker whose replicas have nowhere to go, with the commands that make room.
    fn too_few_for_drain(&self, drained: NodeId) -> ApplyError {
        let others = self.brokers().filter(|broker| broker.takes_replicas() && broker.id() != drained);
        let others: Vec<_> = others.map(|broker| broker.id()).collect();
        let refusal = format!("node {drained} cannot be drained, because no other running broker can take");
        if others.is_empty() {
            return ApplyError::request(format!("{refusal} replicas; start another broker"));
        }
        let is_stuck = |one: &Placed<'_>| {
            let replicas = one.partition.target();
            replicas.contains(&drained) && others.iter().all(|other| replicas.contains(other))
        };
        // A changelog has the replicas of its source.
        let stuck = self.placed().filter(is_stuck).map(|one| match self.source_of_changelog(one.topic) {
            Some(source) => source.name.as_str(),
            None => one.topic.name.as_str(),
        });
        let topics = stuck.into_set();
        let factor = others.len();
        let command = |topic| format!("`millrace cluster reassign {topic} --replication-factor {factor}`");
        let mut commands: Vec<_> = topics.iter().take(MAX_COMMANDS).map(command).collect();
        if topics.len() > MAX_COMMANDS {
            commands.push(format!("and the same for {} more topics", topics.len() - MAX_COMMANDS));
        }
        ApplyError::request(format!(
            "{refusal} some of its replicas. To stop it only for a while, you need no drain. To remove it, start \
             another broker, or first keep fewer replicas, which tolerate fewer failures: {}",
            commands.join(", ")
        ))
    }

    fn move_command(&self, goal: &Goal, moves: Vec<Move>) -> Command {
        if !matches!(goal, Goal::Replicas(..)) {
            return Command::MoveReplicas { moves };
        }
        let reassign = |it: Move| Reassignment { at: it.at, replicas: Some(it.after), keeps_factor: false };
        // Within `All`, the error of a partition fails the command.
        Command::All(vec![Command::ReassignPartitions { partitions: moves.into_iter().map(reassign).collect() }])
    }
}
