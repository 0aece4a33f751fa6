//! The phases of a run in which the last replica in sync loses its power. Nothing is configured to sync.
//!
//! ```text
//! a node stops ─▶ its partners commit alone ─▶ one of them loses its power ─▶ both return in any order
//! ```
//!
//! A single node has only the last replicas. The clients and the referee check that nothing is lost or doubled.

use crate::client::Outcome;
use crate::network::Stop;
use crate::node::{TOPIC, View, index_of, node_at};
use crate::world::World;
use millrace_model::{Offset, TopicPartition};
use std::collections::BTreeMap;

/// The configs that give the internal topics two replicas, and let them commit with one, as other topics do by default.
pub const PAIRS: &str = "'offsets.topic.replication.factor' = 2\n\
    'transaction.state.log.replication.factor' = 2\n'transaction.state.log.min.isr' = 1\n\
    'share.coordinator.state.topic.replication.factor' = 2\n'share.coordinator.state.topic.min.isr' = 1\n";
const POWER_LOSSES: u32 = 3;
/// The time limit of each phase.
const PHASE_MS: u64 = 60_000;

/// Returns the high watermarks of the partitions in which a node is the only replica in sync.
fn committed_alone(view: Option<View>) -> BTreeMap<TopicPartition, Offset> {
    let partitions = view.into_iter().flat_map(|view| view.partitions.all());
    let alone = partitions.filter(|partition| partition.is_leader() && partition.assignment().isr.len() == 1);
    alone.map(|partition| (partition.id(), partition.high_watermark())).collect()
}

impl World {
    /// Runs the phases. The clients must have been started.
    pub fn cut_power(&mut self) -> Outcome<()> {
        (0..POWER_LOSSES).try_for_each(|_| self.cut_power_once())
    }

    fn cut_power_once(&mut self) -> Outcome<()> {
        self.wait_until(PHASE_MS, Self::has_all_in_sync)?;
        let mut stopped = Vec::new();
        if self.setup.has_pairs {
            let first = self.replica_of_producer();
            self.stop_and_wait(first, self.random.one_of(&[Stop::Process, Stop::Power]))?;
            self.wait_until(PHASE_MS, |world| world.has_left(first))?;
            stopped.push(first);
        }

        let last = self.wait_for_commit_of_last_replica()?;
        self.wait(&mut [], self.random.below(1_500))?;
        let partitions = committed_alone(self.servers[last].view()).len();
        self.stop_and_wait(last, Stop::Power)?;
        self.note(format!("power: the last replica in sync of {partitions} partitions has lost its power"));
        stopped.insert(self.below(stopped.len() + 1), last);

        for node in stopped {
            self.wait(&mut [], self.random.below(1_000))?;
            self.servers[node].start();
        }
        Ok(())
    }

    /// Returns a node with a replica of the partition to which the idempotent producer writes. A node that has joined late may have none.
    fn replica_of_producer(&self) -> usize {
        let image = self.views()[0].cluster.image();
        index_of(self.random.one_of(&image.topic(TOPIC).unwrap().partitions[1].replicas))
    }

    fn stop_and_wait(&mut self, node: usize, stop: Stop) -> Outcome<()> {
        self.plan_stop(node, stop);
        let is_down = |world: &Self| world.servers[node].is_down();
        self.wait_until(PHASE_MS, |world| is_down(world).then_some(()).ok_or_else(|| "a node does not stop".to_owned()))
    }

    /// Returns a node that has just committed records as the last replica in sync. Without these, a power loss could do no harm.
    fn wait_for_commit_of_last_replica(&mut self) -> Outcome<usize> {
        let before = Vec::from_iter(self.servers.iter().map(|server| committed_alone(server.view())));
        let mut found = Vec::new();
        self.wait_until(PHASE_MS, |world| {
            let has_committed = |node: &usize| {
                let now = committed_alone(world.servers[*node].view());
                now.iter().any(|(partition, end)| *end > before[*node].get(partition).copied().unwrap_or(Offset::ZERO))
            };
            found = (0..before.len()).filter(has_committed).collect();
            if found.is_empty() { Err("no replica has committed alone".to_owned()) } else { Ok(()) }
        })?;
        Ok(self.random.one_of(&found))
    }

    fn has_all_in_sync(&self) -> Outcome<()> {
        let views = self.views();
        let is_whole = |view: &View| {
            let image = view.cluster.image();
            let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
            image.topic(TOPIC).is_some() && partitions.all(|partition| partition.isr.len() == partition.replicas.len())
        };
        if views.len() == self.servers.len() && views.iter().all(is_whole) {
            return Ok(());
        }
        Err("not all replicas are in sync".to_owned())
    }

    /// Checks that all replicas know that a node is out of sync, where another replica remains.
    fn has_left(&self, node: usize) -> Outcome<()> {
        let mut replicas = self.views().into_iter().flat_map(|view| view.partitions.all());
        match replicas.find(|replica| replica.assignment().isr.contains(&node_at(node))) {
            Some(replica) => Err(format!("{} still has node {} in sync", replica.name(), node_at(node))),
            None => Ok(()),
        }
    }
}
