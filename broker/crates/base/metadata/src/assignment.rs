//! What the metadata says about one partition, from the view of a node that has a replica.

use crate::Partition;
use millrace_model::{LeaderEpoch, NodeId};

/// The role of a node for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// It appends records and serves clients.
    Leader,
    /// It copies the log of the leader.
    Follower {
        /// The leader.
        leader: NodeId,
    },
    /// The partition has no leader.
    Offline,
}

/// The role of a node and the replicas of the partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Assignment {
    /// The role of the node.
    pub role: Role,
    /// Increases with every change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Increases with every change of the assignment.
    pub partition_epoch: i32,
    /// The in-sync replicas, which include the leader.
    pub isr: Vec<NodeId>,
    /// The replicas on other nodes.
    pub others: Vec<NodeId>,
    /// The number of all replicas without those that a reassignment adds.
    pub established: usize,
    /// The replicas that a reassignment removes.
    pub removing: Vec<NodeId>,
}

impl Assignment {
    /// Returns the assignment of a partition that has a replica on `node`.
    pub fn new(partition: &Partition, node: NodeId) -> Self {
        let role = match partition.leader {
            leader if leader == node => Role::Leader,
            leader if leader.get() < 0 => Role::Offline,
            leader => Role::Follower { leader },
        };
        Self {
            role,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.clone(),
            others: partition.replicas.iter().copied().filter(|replica| *replica != node).collect(),
            established: partition.replicas.len().saturating_sub(partition.adding.len()),
            removing: partition.removing.clone(),
        }
    }

    /// Returns true if the node leads the partition.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Returns true if this node leads the partition at this epoch.
    pub fn leads_at(&self, epoch: LeaderEpoch) -> bool {
        self.is_leader() && self.leader_epoch == epoch
    }

    /// Returns true if the replica on this node is in sync, and another one, too. A record is then committed when both have it.
    pub fn is_in_sync_with_others(&self) -> bool {
        let others = self.isr.iter().filter(|node| self.others.contains(node)).count();
        others > 0 && others < self.isr.len()
    }

    /// Returns true if a replica on another node is in sync, and no reassignment is about to remove it.
    pub fn has_lasting_copy(&self) -> bool {
        self.isr.iter().any(|node| self.others.contains(node) && !self.removing.contains(node))
    }

    /// Returns true if a replica is not in sync.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() <= self.others.len()
    }

    /// Returns how many replicas must be in sync for a commit, as [`Partition::min_insync`] does.
    pub fn min_insync(&self, configured: u32) -> usize {
        usize::try_from(configured).unwrap_or(usize::MAX).min(self.established).max(1)
    }

    /// Returns true if both are the same leadership of the node, or neither is one.
    pub fn has_same_leadership(&self, other: &Self) -> bool {
        self.is_leader() == other.is_leader() && (!self.is_leader() || self.leader_epoch == other.leader_epoch)
    }
}
