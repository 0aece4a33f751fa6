//! Notices if a chain without state copies the records of one key from several partitions of a table in the wrong order.
//!
//! Its tasks do not wait for each other, and the output keeps the last record of a key. They share a sample of the keys. It
//! has the smallest hashes, so that all partitions choose the same ones.

use crate::FollowError;
use crate::task::Task;
use millrace_metadata::Topic;
use millrace_model::record::{NewRecord, Records};
use millrace_model::{Batch, PartitionId, Timestamp, lock, message};
use millrace_problems::{Code, Slot};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Mutex;

/// The number of keys in the sample.
const SAMPLED: usize = 8192;

/// The last record of a key that has been copied.
#[derive(Clone, Copy, Debug)]
struct Copied {
    partition: PartitionId,
    timestamp: Timestamp,
    is_tombstone: bool,
}

#[derive(Debug, Default)]
struct Sample {
    by_hash: BTreeMap<u64, Copied>,
    problem: Option<Slot>,
}

impl Sample {
    /// Returns the partition of a newer record that this one replaces.
    fn note(&mut self, key: &[u8], record: Copied) -> Option<PartitionId> {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let hash = hasher.finish();
        if self.by_hash.len() >= SAMPLED && self.by_hash.last_key_value().is_some_and(|(last, _)| *last < hash) {
            return None;
        }
        let before = self.by_hash.insert(hash, record);
        if self.by_hash.len() > SAMPLED {
            self.by_hash.pop_last();
        }
        let rival =
            before.filter(|it| it.partition != record.partition && !(it.is_tombstone && record.is_tombstone))?;
        (rival.timestamp > record.timestamp).then_some(rival.partition)
    }
}

/// What the tasks of a chain on this node have copied.
#[derive(Debug, Default)]
pub(crate) struct MovedKeys(Mutex<Sample>);

impl MovedKeys {
    /// Notes the first `count` records that a task has read.
    pub fn note(&self, task: &Task, records: &Batch, count: usize) -> Result<(), FollowError> {
        if !copies_table(task) {
            return Ok(());
        }
        let header = records.header();
        let partition = task.at.partition;
        let mut sample = lock(&self.0);
        for record in Records::new(&records.records_section(), header.records_count).take(count) {
            let NewRecord { key, value, timestamp, .. } = NewRecord::of(header, &record?);
            let copied = Copied { partition, timestamp, is_tombstone: value.is_none() };
            if let Some(other) = key.and_then(|key| sample.note(key, copied)) {
                sample.problem.get_or_insert_with(|| report(task, other));
            }
        }
        Ok(())
    }
}

fn copies_table(task: &Task) -> bool {
    let image = task.io.cluster.image();
    let main = &task.chain.main;
    let is_table = |topic: &Topic| topic.has_policy("compact") == Some(true);
    !main.has_state()
        && main.follow.query.is_none()
        && image.topic_by_id(task.at.topic).is_some_and(|topic| topic.partitions.len() > 1 && is_table(topic))
        && task.chain.last.attachment.outputs.iter().filter_map(|name| image.topic(name)).any(|it| is_table(it))
}

fn report(task: &Task, other: PartitionId) -> Slot {
    let (topic, name, partition) = task.names();
    let slot = task.io.cluster.problems().slot(Code::RowsOutdated, task.subject());
    slot.report(
        message!(
            "a key is in the partitions {partition} and {other} of {topic}, and {name} has copied its older record \
             last, so its outputs can have outdated or deleted rows"
        ),
        message!(
            "attach {name} to a new topic with query = \"SELECT * FROM {topic}\", which has the current row of \
             each key"
        ),
    );
    slot
}
