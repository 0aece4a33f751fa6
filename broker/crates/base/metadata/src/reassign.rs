//! Moves the replicas of partitions to other brokers (KIP-455).
//!
//! ```text
//!             replicas     adding   removing   in sync
//! before      1 2 3                            1 2 3
//! requested   3 4 1 2      4        1 2        1 2 3       the new replica copies the log
//! ended       3 4                              3 4         as soon as it is in sync
//! ```
//!
//! Invariants:
//! - A replica is removed only when another in-sync replica stays, so no committed record is lost. Nor do fewer copies of them
//!   remain than `min.insync.replicas`, so a power loss of one machine still loses none.
//! - The leader epoch increases when a replica is removed, as in Kafka. The broker then deletes its log. If it gets a replica again soon, the leader
//!   must not count what the former one had.
//! - A replica that is being added does not count towards `min.insync.replicas`, so the partition remains writable while it copies the log. Kafka
//!   counts it.

use crate::election::ElectionRules;
use crate::migration::Rule;
use crate::replicas::Drafts;
use crate::{ApplyError, Image, Move, Partition, Reassignment, Response, Topic};
use millrace_model::{IntoOrdered as _, LeaderEpoch, NodeId, message};
use std::sync::Arc;

impl Partition {
    /// Returns true if its replicas are being moved.
    pub const fn is_reassigned(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the replicas that it has when its move has ended.
    pub fn target(&self) -> Vec<NodeId> {
        without(&self.replicas, &self.removing)
    }

    /// Returns how many replicas must be in sync for a commit: `min.insync.replicas`, but at most the number of replicas without those that are
    /// being added.
    pub fn min_insync(&self, configured: usize) -> usize {
        configured.min(self.replicas.len().saturating_sub(self.adding.len())).max(1)
    }

    /// Returns the partition with other replicas, of which some are being added or removed.
    fn with_replicas(&self, replicas: Vec<NodeId>, adding: Vec<NodeId>, removing: Vec<NodeId>) -> Self {
        let kept = |ids: &[NodeId]| replicas.iter().copied().filter(|id| ids.contains(id)).collect();
        let loses_replicas = !without(&self.replicas, &replicas).is_empty();
        let leader_epoch = LeaderEpoch::new(self.leader_epoch.get().saturating_add(i32::from(loses_replicas)));
        let mut last_known_elr = self.last_known_elr.clone();
        last_known_elr.retain(|id, _| replicas.contains(id));
        Self {
            isr: kept(&self.isr),
            elr: kept(&self.elr),
            offline: kept(&self.offline),
            outsiders: kept(&self.outsiders),
            last_known_elr,
            former: if adding.is_empty() && removing.is_empty() { Vec::new() } else { self.former.clone() },
            replicas,
            adding,
            removing,
            leader_epoch,
            ..self.clone()
        }
    }

    /// Returns the partition during a move to `target`, the preferred leader first.
    fn moving_to(&self, target: &[NodeId]) -> Self {
        // The replicas of an earlier move count as soon as they are in sync. The others are given up, unless the new target has them, too.
        let current = without(&self.replicas, &without(&self.adding, &self.isr));
        let (adding, removing) = (without(target, &current), without(&current, target));
        self.with_replicas([target, &removing].concat(), adding, removing)
    }

    /// Returns the partition after its move, or `None` if the move cannot end yet. As in Kafka, all new replicas must be in sync, and if the
    /// partition loses more replicas than it gets, all that stay.
    fn moved(&self) -> Option<Self> {
        let target = self.target();
        let in_sync = |ids: &[NodeId]| ids.iter().all(|id| self.isr.contains(id));
        let is_due = self.is_reassigned()
            && self.isr.iter().any(|id| target.contains(id))
            && in_sync(&self.adding)
            && (self.adding.len() >= self.removing.len() || in_sync(&target));
        is_due.then(|| self.with_replicas(target, Vec::new(), Vec::new()))
    }
}

fn without(ids: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    ids.iter().copied().filter(|id| !others.contains(id)).collect()
}

impl ElectionRules<'_> {
    /// Ends the move of a partition that has just changed, if it can end.
    pub fn settle(&self, partition: Partition) -> Partition {
        match partition.moved().filter(|moved| self.keeps_enough_copies(&partition, moved)) {
            Some(moved) => Partition { partition_epoch: partition.partition_epoch, ..self.led(moved) },
            None => partition,
        }
    }

    /// Returns false if a replica with all committed records is removed, and too few such replicas remain.
    fn keeps_enough_copies(&self, old: &Partition, next: &Partition) -> bool {
        let copies = |partition: &Partition| partition.isr.len() + partition.elr.len();
        !self.version.has(Rule::LogComparison)
            || self.unclean
            || copies(next) >= copies(old).min(next.min_insync(self.min_insync))
    }

    /// Returns a partition whose replicas were changed, with its leader and its epoch.
    fn changed(&self, old: &Partition, mut next: Partition) -> Partition {
        if self.version.has(Rule::FormerReplicas) && next.is_reassigned() && !old.is_reassigned() {
            next.former.clone_from(&old.replicas);
        }
        let next = self.settle(self.led(next));
        // As in Kafka, a request that changes nothing does not increase the epoch.
        let changes = i32::from(next != *old);
        Partition { partition_epoch: old.partition_epoch.saturating_add(changes), ..next }
    }

    /// Elects another leader if the former one has no replica any more.
    fn led(&self, partition: Partition) -> Partition {
        self.after_change(&partition, None).unwrap_or(partition)
    }
}

impl Image {
    /// Begins, changes or cancels the moves of partitions, as Kafka's AlterPartitionReassignments request does.
    pub(crate) fn reassign_partitions(&mut self, wanted: &[Reassignment]) -> Response {
        let mut drafts = Drafts::default();
        let results = wanted.iter().map(|wanted| {
            let moved = self.reassigned(&drafts, wanted)?;
            drafts.replace(self, wanted.at, moved);
            if self.version.has(Rule::Spreading) {
                drafts.pin(wanted.at);
            }
            Ok(())
        });
        let results = results.collect();
        self.put_drafts(drafts);
        self.forget_regained_factors();
        Response::Reassigned(results)
    }

    /// Begins planned moves. Unlike in a reassignment, a replica on an unregistered broker can stay until there is a broker for it.
    pub(crate) fn move_replicas(&mut self, moves: &[Move]) -> Response {
        let mut drafts = Drafts::default();
        for Move { at, before, after } in moves {
            let Ok((topic, partition)) = drafts.partition(self, *at) else { continue };
            let can_have = |id: &NodeId| before.contains(id) || self.broker(*id).is_some_and(|it| it.takes_replicas());
            let is_valid = |id: &NodeId| can_have(id) && after.iter().filter(|other| *other == id).count() == 1;
            if partition.target() == *before && !after.is_empty() && after.iter().all(is_valid) {
                let (rules, next) = (self.election_rules(topic), partition.moving_to(after));
                if rules.keeps_enough_copies(partition, &next) {
                    let moved = rules.changed(partition, next);
                    drafts.replace(self, *at, moved);
                }
            }
        }
        self.put_drafts(drafts);
        self.forget_regained_factors();
        Response::Done
    }

    /// Pins or unpins all partitions.
    pub(crate) fn pin_all(&mut self, is_pinned: bool) -> Response {
        for topic in self.clone().topics() {
            let pinned = topic.numbered().map(|(id, _)| id).filter(|_| is_pinned).into_set();
            self.put_topic(Arc::new(Topic { pinned, ..Topic::clone(topic) }));
        }
        Response::Done
    }

    fn reassigned(&self, drafts: &Drafts, wanted: &Reassignment) -> Result<Partition, ApplyError> {
        let (topic, partition) = drafts.partition(self, wanted.at)?;
        let rules = self.election_rules(topic);
        let next = match &wanted.replicas {
            Some(target) => {
                self.check_replicas(target)?;
                self.check_not_cordoned(target.iter().filter(|id| !partition.replicas.contains(id)))?;
                let before = partition.replicas.len().saturating_sub(partition.removing.len());
                if wanted.keeps_factor && target.len() != before {
                    return Err(ApplyError::ReplicationChanged { before, asked: target.len() });
                }
                partition.moving_to(target)
            }
            None if !partition.is_reassigned() => return Err(ApplyError::NoReassignment),
            None => {
                let known = Some(partition.former.clone()).filter(|former| !former.is_empty());
                let former = known.unwrap_or_else(|| without(&partition.replicas, &partition.adding));
                if !rules.unclean && !partition.isr.iter().any(|id| former.contains(id)) {
                    let reason = message!(
                        "Unable to revert partition assignment for {}:{} because it would require an unclean leader election.",
                        topic.name,
                        wanted.at.partition
                    );
                    return Err(ApplyError::ReplicaAssignment { reason });
                }
                partition.with_replicas(former, Vec::new(), Vec::new())
            }
        };
        if !rules.keeps_enough_copies(partition, &next) {
            let reason = message!(
                "Fewer replicas of {}:{} than min.insync.replicas would have all committed records. Try again when more replicas are in sync.",
                topic.name,
                wanted.at.partition
            );
            return Err(ApplyError::ReplicaAssignment { reason });
        }
        Ok(rules.changed(partition, next))
    }
}
