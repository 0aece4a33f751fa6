//! Decides which replica leads a partition, and which replicas are in sync with it.
//!
//! Two sets of replicas have every committed record: the in-sync replicas, and the eligible leader replicas of KIP-966. The latter left the
//! in-sync set when fewer than `min.insync.replicas` remained in it. Since then no record was committed, because the high watermark does not
//! advance while the in-sync set is that small. A clean election chooses only from these two sets.
//!
//! ```text
//!                  fenced, restarted or too slow,             the in-sync set reaches
//!               and too few others remain in sync             min.insync.replicas
//!   in sync ────────────────────────────────────▶ eligible ─────────────────────────▶ neither
//!      ▲                                             │                                   │
//!      └───── elected, or caught up with the leader ─┴───────────────────────────────────┘
//! ```
//!
//! Invariants:
//! - A leader is in sync, and its broker is not fenced. All other in-sync replicas are on brokers that are not fenced either.
//!   An offline replica counts like one on a fenced broker.
//! - If there is no leader, no replica can be elected cleanly. The in-sync set then keeps its last replicas, and the first of them whose broker
//!   returns becomes the leader.
//! - The in-sync set is empty only if the brokers of all its replicas were unregistered or lost records. See `unclean_recovery` for the latter.

use crate::migration::Rule;
use crate::{Broker, CutCause, LogEnd, MetadataVersion, NO_LEADER, Partition};
use millrace_model::{LeaderEpoch, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the elections in a topic depend on, besides the partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionRules<'a> {
    pub brokers: &'a BTreeMap<NodeId, Arc<Broker>>,
    /// `min.insync.replicas`.
    pub min_insync: usize,
    /// Whether a replica that may miss committed records can lead if no other can.
    pub unclean: bool,
    pub version: MetadataVersion,
}

/// A broker that has just registered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Restart {
    pub broker: NodeId,
    /// Whether its replicas may have lost records.
    pub lost_records: bool,
}

/// The outcome of an election.
struct Elected {
    leader: NodeId,
    isr: Vec<NodeId>,
    clean: bool,
}

impl ElectionRules<'_> {
    /// Returns the partition after a change of its brokers or configs, or `None` if the partition stays as it is.
    pub fn after_change(&self, old: &Partition, restart: Option<Restart>) -> Option<Partition> {
        let restarted = restart.map(|restart| restart.broker);
        let lost = restart.filter(|restart| restart.lost_records).map(|restart| restart.broker);
        let is_known = |id: &&NodeId| self.brokers.contains_key(*id);
        let compares_logs = self.version.has(Rule::LogComparison);
        let mut last_known = old.last_known_elr.clone();
        last_known.retain(|id, _| is_known(&id));
        if let Some(id) = lost.filter(|id| compares_logs && (old.can_elect(*id) || last_known.contains_key(id))) {
            last_known.insert(id, None);
        }
        // The last replica remains although it lost records, because no other can have more.
        let others = old.replicas.iter().filter(|_| self.version.has(Rule::Outsiders));
        let candidates = old.isr.iter().chain(&old.elr).chain(last_known.keys()).chain(others);
        let is_last = !candidates.filter(is_known).any(|id| Some(*id) != lost);
        let is_complete = |id: &&NodeId| is_known(id) && (is_last || Some(**id) != lost);
        let mut isr: Vec<_> = old.isr.iter().filter(is_complete).copied().collect();
        let elr: Vec<_> = old.elr.iter().filter(is_complete).copied().collect();
        let mut outsiders = Vec::new();
        if isr.is_empty() && elr.is_empty() {
            // The last complete replica was unregistered, or has returned after that. Any replica may have the most.
            let has_left = !last_known.is_empty() && !old.isr.iter().chain(&old.elr).all(|id| is_known(&id));
            let has_returned = last_known.is_empty() && old.replicas.iter().all(|id| is_known(&id));
            if has_left || has_returned && self.version.has(Rule::FormerReplicas) {
                last_known.extend(old.replicas.iter().filter(is_known).map(|id| (*id, None)));
            }
            outsiders = self.add_outsiders(old, &mut last_known);
            isr.extend(self.most_complete(old, &last_known));
        }
        let elected = self.elect(old, self.remaining(old, &isr, restarted), &elr);
        let is_intact = |id: &NodeId| old.can_elect(*id) && Some(*id) != lost;
        let cut = if elected.isr.is_empty() || elected.isr.iter().any(is_intact) {
            None
        } else if !elected.clean {
            Some(CutCause::UncleanElection)
        } else if !old.replicas.iter().all(|id| is_known(&id)) && !elected.isr.iter().any(|id| old.can_elect(*id)) {
            Some(CutCause::LostNodes)
        } else if last_known.len() > outsiders.len() + 1 || self.have_several_lost_power(old) {
            Some(CutCause::AllReplicas)
        } else {
            Some(CutCause::PowerLoss)
        };
        let complete = if elected.clean { [isr, elr].concat() } else { Vec::new() };
        if !elected.isr.is_empty() {
            last_known.retain(|id, _| !outsiders.contains(id));
            outsiders.clear();
        }
        let next = self.replaced(old, elected.leader, elected.isr, &complete, last_known, lost);
        let same = || Partition { partition_epoch: old.partition_epoch.saturating_add(1), ..old.clone() };
        let mut next = next.or_else(|| (outsiders != old.outsiders).then(same))?;
        if let Some(cause) = cut {
            next.add_cut(cause, self.version);
        }
        Some(self.settle(Partition { outsiders, ..next }))
    }

    /// Returns true if several replicas have started after a power loss. The in-sync set does not show that: the controller also
    /// removes a follower whose leader is already dead, and so has never synced the records that both had.
    fn have_several_lost_power(&self, partition: &Partition) -> bool {
        let established = partition.replicas.iter().filter(|id| !partition.adding.contains(id));
        let brokers = established.filter_map(|id| self.brokers.get(id));
        brokers.filter(|broker| broker.registration.lost_unsynced).count() > 1
    }

    /// Returns the partition with another in-sync set. The partition epoch increases even if it is the same set: then earlier proposals of the
    /// leader that are still under way fail.
    pub fn with_isr(&self, old: &Partition, isr: &[NodeId]) -> Partition {
        // A leader with enough followers commits records that the others do not have.
        let commits = isr.len() >= old.min_insync(self.min_insync);
        let last_known = if commits { BTreeMap::new() } else { old.last_known_elr.clone() };
        let isr = old.replicas.iter().copied().filter(|id| isr.contains(id)).collect();
        let altered = self.replaced(old, old.leader, isr, &[&old.isr[..], &old.elr].concat(), last_known, None);
        let same = || Partition { partition_epoch: old.partition_epoch.saturating_add(1), ..old.clone() };
        self.settle(altered.unwrap_or_else(same))
    }

    /// Returns the partition with its preferred leader, or `None` if that replica is not in sync.
    pub fn with_preferred_leader(&self, old: &Partition) -> Option<Partition> {
        let preferred = *old.replicas.first().filter(|id| old.isr.contains(id) && self.is_live(old, **id))?;
        self.replaced(old, preferred, old.isr.clone(), &old.elr, old.last_known_elr.clone(), None)
    }

    pub fn is_live(&self, partition: &Partition, id: NodeId) -> bool {
        !partition.offline.contains(&id) && self.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// Returns the replicas that remain in the in-sync set. A replica on a fenced broker leaves it if another one remains. So does a replica
    /// whose broker has restarted, because the others would wait until it has caught up.
    fn remaining(&self, old: &Partition, isr: &[NodeId], restarted: Option<NodeId>) -> Vec<NodeId> {
        let live: Vec<_> = isr.iter().copied().filter(|id| self.is_live(old, *id)).collect();
        let running: Vec<_> = live.iter().copied().filter(|id| Some(*id) != restarted).collect();
        [running, live].into_iter().find(|set| !set.is_empty()).unwrap_or_else(|| isr.to_vec())
    }

    /// Elects a leader unless the current one can stay. Replicas at the front of the replica list are preferred.
    fn elect(&self, old: &Partition, isr: Vec<NodeId>, elr: &[NodeId]) -> Elected {
        let first_live = |ids: &[NodeId]| ids.iter().copied().find(|id| self.is_live(old, *id));
        if isr.contains(&old.leader) && self.is_live(old, old.leader) {
            Elected { leader: old.leader, isr, clean: true }
        } else if let Some(leader) = first_live(&isr) {
            Elected { leader, isr, clean: true }
        } else if let Some(leader) = first_live(elr) {
            Elected { leader, isr: vec![leader], clean: true }
        } else if let Some(leader) = self.most_complete_so_far(old).filter(|_| self.unclean) {
            Elected { leader, isr: vec![leader], clean: false }
        } else if let Some(leader) = first_live(&old.replicas).filter(|_| self.unclean) {
            Elected { leader, isr: vec![leader], clean: false }
        } else {
            Elected { leader: NO_LEADER, isr, clean: true }
        }
    }

    /// Returns the partition with a leader and an in-sync set, or `None` if nothing changes. `complete` are the replicas that have every
    /// committed record: those that are not in sync become eligible leader replicas, unless enough replicas are in sync.
    ///
    /// If the broker `lost` has lost records, a proposal of the leader that counts on them must fail, and followers of the broker must compare
    /// their logs with its log. So the epochs increase even if all else stays the same.
    fn replaced(
        &self,
        old: &Partition,
        leader: NodeId,
        isr: Vec<NodeId>,
        complete: &[NodeId],
        mut last_known_elr: BTreeMap<NodeId, Option<LogEnd>>,
        lost: Option<NodeId>,
    ) -> Option<Partition> {
        let min_insync = old.min_insync(self.min_insync);
        let is_eligible = |id: &&NodeId| isr.len() < min_insync && complete.contains(id) && !isr.contains(id);
        let elr: Vec<_> = old.replicas.iter().filter(is_eligible).copied().collect();
        last_known_elr.retain(|id, _| !isr.contains(id) && !elr.contains(id));
        if !isr.is_empty() {
            // The logs change under the next leader.
            last_known_elr.values_mut().for_each(|end| *end = None);
        }
        let is_new_leadership = leader != old.leader || lost == Some(leader);
        let has_lost = lost.is_some_and(|id| old.replicas.contains(&id));
        if !is_new_leadership && !has_lost && isr == old.isr && elr == old.elr && last_known_elr == old.last_known_elr {
            return None;
        }
        let leader_epoch = old.leader_epoch.get().saturating_add(i32::from(is_new_leadership));
        Some(Partition {
            leader,
            leader_epoch: LeaderEpoch::new(leader_epoch),
            isr,
            elr,
            last_known_elr,
            partition_epoch: old.partition_epoch.saturating_add(1),
            ..old.clone()
        })
    }
}
