//! Elects a leader when every replica that could lead may have lost records, for example after a power loss of all machines (KIP-966).
//!
//! Such a replica becomes one of the last known eligible leader replicas. If only these remain, the partition has no leader, so its logs do not
//! change. Each broker reports where its log ends, and the most complete log wins. No committed record is lost if one of them is intact.
//!
//! The other replicas, the *outsiders*, report last. One of them can have records that all those have lost. But it can also have records of a later
//! leader epoch that were never committed, in place of committed ones. So its log counts only if it continues the most complete of the others.
//!
//! The election waits for all of them. An unclean election, or unregistering a broker, ends the wait.

use crate::election::{ElectionRules, Restart};
use crate::migration::Rule;
use crate::replicas::Drafts;
use crate::{ApplyError, BrokerEpoch, CutCause, Image, Partition, Response};
use millrace_model::{LeaderEpoch, NodeId, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The end of a log. The greater one belongs to the more complete log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogEnd {
    /// The newest leader epoch in the log.
    pub epoch: LeaderEpoch,
    /// The log end offset.
    pub offset: Offset,
}

impl LogEnd {
    /// What an outsider reports if its log does not count.
    pub const NONE: Self = Self { epoch: LeaderEpoch::NONE, offset: Offset::ZERO };
}

impl Partition {
    /// Returns true if a replica is known to have every committed record.
    pub fn can_elect(&self, replica: NodeId) -> bool {
        self.isr.contains(&replica) || self.elr.contains(&replica)
    }

    /// Returns true if it is the turn of this broker to report the end of its log, without which no leader can be elected.
    pub fn awaits_log_end(&self, broker: NodeId) -> bool {
        let is_turn = !self.outsiders.contains(&broker) || self.ends_of_insiders().all(|end| end.is_some());
        self.isr.is_empty() && self.elr.is_empty() && self.last_known_elr.get(&broker) == Some(&None) && is_turn
    }

    /// Returns the end of the log that the log of an outsider must continue. Returns `None` for other replicas.
    pub fn log_to_continue(&self, broker: NodeId) -> Option<LogEnd> {
        self.ends_of_insiders().max().flatten().filter(|_| self.outsiders.contains(&broker))
    }

    fn ends_of_insiders(&self) -> impl Iterator<Item = Option<LogEnd>> {
        self.last_known_elr.iter().filter(|(id, _)| !self.outsiders.contains(id)).map(|(_, end)| *end)
    }
}

impl ElectionRules<'_> {
    /// Adds the other replicas to those whose logs are compared. Returns the outsiders among them.
    pub fn add_outsiders(&self, old: &Partition, ends: &mut BTreeMap<NodeId, Option<LogEnd>>) -> Vec<NodeId> {
        if !self.version.has(Rule::Outsiders) || ends.is_empty() {
            return Vec::new();
        }
        let is_insider = |id: &NodeId| ends.contains_key(id) && !old.outsiders.contains(id);
        let known = old.replicas.iter().copied().filter(|id| self.brokers.contains_key(id));
        let (insiders, outsiders): (Vec<_>, Vec<_>) = known.partition(is_insider);
        // A report depends on the logs with which it was compared.
        let is_changed =
            |(id, end): (&NodeId, &Option<LogEnd>)| !old.outsiders.contains(id) && ends.get(id) != Some(end);
        let is_outdated = insiders.is_empty() || old.last_known_elr.iter().any(is_changed);
        for id in &outsiders {
            let end = ends.entry(*id).or_default();
            end.take_if(|_| is_outdated);
        }
        if insiders.is_empty() { Vec::new() } else { outsiders }
    }

    /// Returns the running replica with the most complete log among those whose ends are known, for an election that does not wait for the others.
    pub fn most_complete_so_far(&self, partition: &Partition) -> Option<NodeId> {
        let live = partition.replicas.iter().rev().copied().filter(|id| self.is_live(partition, *id));
        let reported = live.filter_map(|id| Some((id, (*partition.last_known_elr.get(&id)?)?)));
        reported.max_by_key(|(_, end)| *end).map(|(id, _)| id).filter(|_| self.version.has(Rule::Outsiders))
    }

    /// Returns the replica with the most complete log, if all ends are known. Among equals, it is the first one that runs.
    pub fn most_complete(&self, partition: &Partition, ends: &BTreeMap<NodeId, Option<LogEnd>>) -> Option<NodeId> {
        let replicas = partition.replicas.iter().rev().copied().filter(|id| ends.contains_key(id));
        replicas
            .max_by_key(|id| (ends.get(id), self.is_live(partition, *id)))
            .filter(|_| ends.values().all(Option::is_some))
    }
}

impl Image {
    pub(crate) fn report_lost_records(
        &mut self,
        broker: BrokerEpoch,
        partitions: &[TopicPartition],
    ) -> Result<Response, ApplyError> {
        self.registered(broker)?;
        self.note_lost_records(broker.id, partitions);
        let mut drafts = Drafts::default();
        for at in partitions {
            let Ok((topic, partition)) = drafts.partition(self, *at) else { continue };
            let mut partition = partition.clone();
            if [&partition.isr[..], &partition.elr].concat() == [broker.id] {
                // Even a replica that was not in sync may have more than this one.
                partition.last_known_elr.extend(partition.replicas.iter().map(|id| (*id, None)));
            }
            let restart = Restart { broker: broker.id, lost_records: true };
            if let Some(mut next) = self.election_rules(topic).after_change(&partition, Some(restart)) {
                if next.can_elect(broker.id) {
                    next.add_cut(CutCause::Damage, self.version);
                }
                drafts.replace(self, *at, next);
            }
        }
        self.put_drafts(drafts);
        Ok(Response::Done)
    }

    pub(crate) fn report_log_ends(
        &mut self,
        broker: BrokerEpoch,
        ends: &[(TopicPartition, LeaderEpoch, LogEnd)],
    ) -> Result<Response, ApplyError> {
        self.registered(broker)?;
        let mut drafts = Drafts::default();
        for (at, leader_epoch, end) in ends {
            let Ok((topic, partition)) = drafts.partition(self, *at) else { continue };
            if partition.leader_epoch == *leader_epoch && partition.awaits_log_end(broker.id) {
                let mut next = partition.clone();
                next.last_known_elr.insert(broker.id, Some(*end));
                next.partition_epoch = next.partition_epoch.saturating_add(1);
                let elected = self.election_rules(topic).after_change(&next, None);
                drafts.replace(self, *at, elected.unwrap_or(next));
            }
        }
        self.put_drafts(drafts);
        Ok(Response::Done)
    }
}
