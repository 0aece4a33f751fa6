//! What the task of a connector has read from each topic, or written to it.
//!
//! Unlike offsets, these counts leave out transaction markers. Unlike the [balance](super::RecordBalance) of a sink, they
//! do not wait until its target has made the records durable, which can take minutes.

use millrace_model::{TopicId, TopicPartition, lock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The traffic between a task and a topic. Nodes send this to each other, so a new field needs a default.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicTraffic {
    /// The topic.
    pub topic: TopicId,
    /// The records that a source has committed, or that a sink has taken.
    pub records: u64,
    /// While a sink is open, its partitions, each with the offset of its next record.
    pub positions: Vec<(i32, i64)>,
}

/// Counts the traffic of one task. Clones refer to the same counts.
#[derive(Clone, Debug, Default)]
pub struct TrafficCounter(Arc<Mutex<BTreeMap<TopicId, TopicTraffic>>>);

impl TrafficCounter {
    /// Adds records of a topic.
    pub fn add(&self, topic: TopicId, records: u64) {
        entry(&mut lock(&self.0), topic).records += records;
    }

    /// Returns the means by which an open sink shows its positions.
    pub fn positions(&self) -> ShownPositions {
        ShownPositions(self.clone())
    }

    pub(super) fn get(&self) -> Vec<TopicTraffic> {
        lock(&self.0).values().cloned().collect()
    }
}

/// The positions of a sink. They are withdrawn when this is dropped, because the sink then returns to its saved offsets.
#[derive(Debug)]
pub struct ShownPositions(TrafficCounter);

impl ShownPositions {
    /// Replaces all positions.
    pub fn set(&self, positions: &[(TopicPartition, i64)]) {
        let mut topics = lock(&self.0.0);
        topics.values_mut().for_each(|traffic| traffic.positions.clear());
        for (at, offset) in positions {
            entry(&mut topics, at.topic).positions.push((at.partition.get(), *offset));
        }
    }
}

impl Drop for ShownPositions {
    fn drop(&mut self) {
        self.set(&[]);
    }
}

fn entry(topics: &mut BTreeMap<TopicId, TopicTraffic>, topic: TopicId) -> &mut TopicTraffic {
    topics.entry(topic).or_insert_with(|| TopicTraffic { topic, records: 0, positions: Vec::new() })
}
