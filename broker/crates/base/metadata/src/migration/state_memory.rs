//! Decides [`Precondition::StateMemory`](crate::Precondition::StateMemory).
//!
//! Up to metadata version 13, a plan reserved memory for each state and table. Its command must be refused in a replay
//! if it was refused when it was written.

use crate::Image;
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};

impl Image {
    /// Returns the most bytes that are reserved on one broker, with at most `of_partition` bytes for each state.
    pub(crate) fn state_memory(&self, of_partition: u64) -> u64 {
        let mut brokers = BTreeMap::<_, u64>::new();
        let followers = self.topics().flat_map(|topic| topic.followers().map(move |it| (topic, it)));
        for (topic, (_, follow)) in followers {
            let mut with_table = BTreeSet::new();
            for broker in topic.partitions.iter().flat_map(|partition| partition.replicas.iter()) {
                let table = follow.table.as_ref().filter(|_| with_table.insert(broker)).map_or(0, |it| it.memory_bytes);
                let sum = brokers.entry(broker).or_default();
                *sum = sum.saturating_add(table).saturating_add(follow.state_bytes.unwrap_or(0).min(of_partition));
            }
        }
        for topic in self.topics() {
            for table in topic.attachments.iter().filter_map(|it| it.table.as_ref()) {
                let replicas = self.source(topic).partitions.iter().flat_map(|partition| partition.replicas.iter());
                for broker in replicas.into_set() {
                    let sum = brokers.entry(broker).or_default();
                    *sum = sum.saturating_add(table.memory_bytes);
                }
            }
        }
        brokers.into_values().max().unwrap_or(0)
    }
}
