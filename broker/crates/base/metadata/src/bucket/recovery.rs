//! Partitions whose leader may lack records that the bucket has.
//!
//! The metadata does not know where the packs of a partition end. So it marks each archive whose partition has lost its last
//! complete replica, and the next leader looks into the newest restore point before it serves anybody.
//!
//! Invariant: a partition gets new replicas without a leader to copy from only on an operator's command, and never while one of
//! its replicas is online.

use super::refused;
use crate::migration::Rule;
use crate::spread::{Layout, Placed};
use crate::{ApplyError, Archive, BucketChange, Command, Goal, Image, Move, NO_LEADER, Partition, Topic};
use millrace_model::{LeaderEpoch, NodeId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Why a leader must look for records in the packs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Recovery {
    /// No replica is known to have every committed record.
    LostRecords,
    /// An operator has given up all replicas.
    LostReplicas,
}

/// The new replicas of a partition that has lost all its former ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Revival {
    /// The partition.
    pub at: TopicPartition,
    /// Its leader epoch when the revival was planned.
    pub leader_epoch: LeaderEpoch,
    /// The new replicas. The first one leads.
    pub replicas: Vec<NodeId>,
}

impl Image {
    /// Returns true if the cluster has a backup from which partitions can take records.
    pub fn can_recover_from_bucket(&self) -> bool {
        self.version.has(Rule::Returns) && self.owned_incarnation().is_some()
    }

    fn begin_recovery(&mut self, at: TopicPartition, cause: Recovery) {
        if self.can_recover_from_bucket() && !self.is_read_replica(at) {
            let archive = self.archive(at);
            self.archives.insert((at, Archive { recovery: archive.recovery.max(Some(cause)), ..archive }));
        }
    }

    /// Must be called before the replicas of a broker count as having lost records.
    pub(crate) fn note_lost_records(&mut self, broker: NodeId, partitions: &[TopicPartition]) {
        for at in partitions {
            let Some((_, partition)) = self.partition(*at) else { continue };
            let is_last = [partition.isr.as_slice(), partition.elr.as_slice()].concat() == [broker];
            if is_last && self.is_backed_up(*at) {
                self.begin_recovery(*at, Recovery::LostRecords);
            }
        }
    }

    /// Must be called before a topic is replaced by one in which leaders were elected.
    pub(crate) fn note_elections(&mut self, next: &Topic) {
        let Some(before) = self.topic_by_id(next.id).filter(|_| self.can_recover_from_bucket()).cloned() else {
            return;
        };
        for ((index, new), old) in next.numbered().zip(&before.partitions) {
            let is_unclean = !new.isr.is_empty() && !new.isr.iter().any(|id| old.can_elect(*id));
            if is_unclean && self.is_backed_up(next.at(index)) {
                self.begin_recovery(next.at(index), Recovery::LostRecords);
            }
        }
    }

    /// Ends the retirement of brokers that run again, so that they no longer count as given up.
    pub(crate) fn note_returned_brokers(&mut self) {
        let returned: Vec<NodeId> = self.retired.keys().copied().filter(|id| self.is_live(*id)).collect();
        if self.version.has(Rule::Returns) && !returned.is_empty() {
            Arc::make_mut(&mut self.retired).retain(|id, _| !returned.contains(id));
        }
    }

    /// Returns true if an operator has unregistered a broker, or has taken its vote while it was down.
    fn is_given_up(&self, id: NodeId) -> bool {
        self.broker(id).is_none_or(|it| it.fenced && self.retired.get(&id) == Some(&it.registration.incarnation))
    }

    fn check_revival(&self, topic: &Topic, at: TopicPartition, partition: &Partition) -> Result<(), ApplyError> {
        let name = format!("{}/{}", topic.name, at.partition);
        if self.owned_incarnation().is_none() {
            return refused(format!("{name} cannot come back from a bucket, because the cluster owns none"));
        }
        match partition.replicas.iter().find(|id| self.is_online(partition, **id)) {
            Some(id) => refused(format!(
                "{name} still has a replica on node {id}; elect it with `kafka-leader-election.sh --election-type \
                 unclean`, and it takes the records that it lacks from the bucket"
            )),
            None => Ok(()),
        }
    }

    /// Returns the command that revives the partitions which a goal gives up, if there are any, and its moves.
    pub(crate) fn plan_revivals(&self, goal: &Goal) -> Result<Option<(Command, Vec<Move>)>, ApplyError> {
        let is_given_up = |one: &Placed<'_>| match goal {
            Goal::Revive(topic, partition) => one.topic.name == *topic && one.at.partition == *partition,
            Goal::Drain(broker) => {
                one.partition.replicas.contains(broker)
                    && one.partition.replicas.iter().all(|id| self.is_given_up(*id))
                    && self.can_recover_from_bucket()
                    && self.is_backed_up(one.at)
            }
            _ => false,
        };
        let lost: Vec<Placed<'_>> = self.placed().filter(|one| !one.has_leader() && is_given_up(one)).collect();
        if lost.is_empty() {
            return Ok(None);
        }
        let mut layout = Layout::new(self, usize::MAX);
        for one in &lost {
            self.check_revival(one.topic, one.at, one.partition)?;
            let mut has_broker = false;
            for from in one.partition.target() {
                has_broker |= layout.replace(*one, from);
            }
            if !has_broker {
                let name = format!("{}/{}", one.topic.name, one.at.partition);
                return refused(format!("{name} needs a running broker that is not drained, and has no replica of it"));
            }
        }
        let mut moves = layout.into_moves();
        let mut revivals = Vec::new();
        for Move { at, after, .. } in &mut moves {
            let Some((_, partition)) = self.partition(*at) else { continue };
            // If there are too few brokers, the partition gets fewer replicas.
            after.retain(|id| self.is_online(partition, *id));
            revivals.push(Revival { at: *at, leader_epoch: partition.leader_epoch, replicas: after.clone() });
        }
        Ok(Some((Command::Bucket(BucketChange::Revive(revivals)), moves)))
    }

    pub(super) fn revive(&mut self, revivals: &[Revival]) -> Result<(), ApplyError> {
        let mut drafts = crate::replicas::Drafts::default();
        let mut revived = Vec::new();
        for Revival { at, leader_epoch, replicas } in revivals {
            let Ok((topic, old)) = drafts.partition(self, *at) else { continue };
            // A replica has returned since the plan, or the command is repeated.
            if old.leader != NO_LEADER || old.leader_epoch != *leader_epoch {
                continue;
            }
            self.check_revival(topic, *at, old)?;
            self.check_replicas(replicas)?;
            let Some(leader) = replicas.first().copied().filter(|id| self.is_live(*id)) else {
                return refused("the new leader does not run");
            };
            let next_epoch = LeaderEpoch::new(leader_epoch.get().saturating_add(1));
            let mut next = Partition::new(leader, next_epoch, vec![leader], replicas.clone());
            next.partition_epoch = old.partition_epoch.saturating_add(1);
            next.cuts.clone_from(&old.cuts);
            next.add_cut(crate::CutCause::LostNodes, self.version);
            drafts.replace(self, *at, next);
            revived.push(*at);
        }
        self.put_drafts(drafts);
        for at in revived {
            self.begin_recovery(at, Recovery::LostReplicas);
        }
        Ok(())
    }
}
