//! The stored state of one share-partition, and the records that change it.
//!
//! ```text
//! key 0    group, topic id, partition    a snapshot: the whole state, or a tombstone
//! key 1    group, topic id, partition    an update: the batches that have changed
//! ```
//! The formats are Kafka's, with the tagged fields of [`millrace_protocol::queues`].

use super::{ShareState, StateKey};
use crate::runtime::machine::KeyValue;
use millrace_model::{PartitionId, Timestamp, TopicId, TopicPartition};
use millrace_protocol::queues::{Progress, StateBatch};
use millrace_protocol::stored::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue};
use millrace_protocol::{DecodeError, StoredPart, StrBytes};
use rangemap::RangeMap;
use std::ops::Range;

/// A record of the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateRecord {
    /// The whole state, or its end.
    Snapshot(Option<ShareSnapshotValue>),
    /// A change of the state.
    Update(ShareUpdateValue),
}

impl StateRecord {
    /// Encodes the record. Returns `None` if the group id is too long.
    pub fn encode(&self, key: &StateKey) -> Option<KeyValue> {
        let group_id = StrBytes::from_string(key.group.to_string());
        let (topic_id, partition) = (key.at.topic.get(), key.at.partition.get());
        Some(match self {
            Self::Snapshot(None) => (ShareSnapshotKey { group_id, topic_id, partition }.to_bytes()?, None),
            Self::Snapshot(Some(value)) => {
                (ShareSnapshotKey { group_id, topic_id, partition }.to_bytes()?, Some(value.to_bytes()?))
            }
            Self::Update(value) => {
                (ShareUpdateKey { group_id, topic_id, partition }.to_bytes()?, Some(value.to_bytes()?))
            }
        })
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// Fails if it is malformed or of an unknown type.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<(StateKey, Self), DecodeError> {
        let (group, topic, partition, record) = if key.starts_with(&ShareUpdateKey::PREFIX.to_be_bytes()) {
            let (key, value) =
                (ShareUpdateKey::from_bytes(key)?, ShareUpdateValue::from_bytes(value.unwrap_or_default())?);
            (key.group_id, key.topic_id, key.partition, Self::Update(value))
        } else {
            let (key, value) = (ShareSnapshotKey::from_bytes(key)?, value.map(ShareSnapshotValue::from_bytes));
            (key.group_id, key.topic_id, key.partition, Self::Snapshot(value.transpose()?))
        };
        let at = TopicPartition { topic: TopicId::new(topic), partition: PartitionId::new(partition) };
        Ok((StateKey { group: group.as_str().into(), at }, record))
    }
}

/// The state of records. Of two, the greater one is the later in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Delivery {
    count: i16,
    state: i8,
    due: i64,
    is_delay: bool,
    is_redriven: bool,
    is_refused: bool,
}

/// Returns the offsets of a batch, unless they are invalid.
pub(super) fn offsets(batch: &StateBatch) -> Option<Range<i64>> {
    Some(batch.first_offset..batch.last_offset.checked_add(1)?).filter(|it| it.start >= 0 && !it.is_empty())
}

/// The state of a share-partition.
#[derive(Debug)]
pub(super) struct Stored {
    /// The last snapshot with all updates, but without batches.
    pub head: ShareSnapshotValue,
    deliveries: RangeMap<i64, Delivery>,
}

impl Stored {
    pub fn new(mut head: ShareSnapshotValue) -> Self {
        let batches = std::mem::take(&mut head.state_batches);
        let mut stored = Self { head, deliveries: RangeMap::new() };
        stored.merge(&batches, true);
        stored
    }

    /// Applies an update. Those of Millrace have a sequence number, and are the truth. Those of Kafka can be out of order, so they
    /// only move the state forward.
    pub fn update(&mut self, update: ShareUpdateValue) {
        let (head, is_ordered) = (&mut self.head, update.progress.sequence > 0);
        if is_ordered && update.progress.sequence <= head.progress.sequence {
            return;
        }
        head.leader_epoch = head.leader_epoch.max(update.leader_epoch);
        let (present, new) =
            ((head.start_offset, head.delivery_complete_count), (update.start_offset, update.delivery_complete_count));
        (head.start_offset, head.delivery_complete_count) = if is_ordered { new } else { new.max(present) };
        if is_ordered {
            head.progress = update.progress;
        }
        self.merge(&update.state_batches, is_ordered);
        if is_ordered && (0..i64::MAX).contains(&self.head.progress.end) {
            self.deliveries.remove(self.head.progress.end..i64::MAX);
        }
    }

    fn merge(&mut self, batches: &[StateBatch], replaces: bool) {
        for (range, batch) in batches.iter().filter_map(|batch| Some((offsets(batch)?, batch))) {
            let new = Delivery {
                count: batch.delivery_count,
                state: batch.delivery_state,
                due: batch.due,
                is_delay: batch.is_delay,
                is_redriven: batch.is_redriven,
                is_refused: batch.is_refused,
            };
            let later = self.deliveries.overlapping(&range).filter(|(_, present)| !replaces && **present > new);
            let later: Vec<_> = later.map(|(range, present)| (range.clone(), *present)).collect();
            self.deliveries.insert(range, new);
            self.deliveries.extend(later);
        }
        if self.head.start_offset > 0 {
            self.deliveries.remove(0..self.head.start_offset);
        }
    }

    pub fn batches(&self) -> Vec<StateBatch> {
        let batch = |(range, it): (&Range<i64>, &Delivery)| StateBatch {
            first_offset: range.start,
            last_offset: range.end - 1,
            delivery_state: it.state,
            delivery_count: it.count,
            due: it.due,
            is_delay: it.is_delay,
            is_redriven: it.is_redriven,
            is_refused: it.is_refused,
        };
        self.deliveries.iter().map(batch).collect()
    }

    /// Returns the state without its batches.
    pub fn summary(&self) -> ShareState {
        let head = &self.head;
        ShareState {
            state_epoch: head.state_epoch,
            leader_epoch: head.leader_epoch,
            start: head.start_offset,
            complete: head.delivery_complete_count,
            batches: Vec::new(),
            progress: head.progress.clone(),
        }
    }

    pub fn snapshot(&self, now: Timestamp) -> StateRecord {
        let snapshot_epoch = self.head.snapshot_epoch.wrapping_add(1);
        let (state_batches, write_timestamp) = (self.batches(), now.get());
        StateRecord::Snapshot(Some(ShareSnapshotValue {
            snapshot_epoch,
            write_timestamp,
            state_batches,
            ..self.head.clone()
        }))
    }

    /// Returns the record of a change.
    pub fn change(
        &self,
        ShareState { leader_epoch, start, complete, batches, progress, .. }: ShareState,
    ) -> StateRecord {
        StateRecord::Update(ShareUpdateValue {
            snapshot_epoch: self.head.snapshot_epoch,
            leader_epoch,
            start_offset: start,
            delivery_complete_count: complete,
            state_batches: batches,
            progress,
        })
    }
}

/// Returns the first record of a state.
pub(super) fn initial(state_epoch: i32, leader_epoch: i32, start: i64, now: Timestamp) -> StateRecord {
    StateRecord::Snapshot(Some(ShareSnapshotValue {
        snapshot_epoch: 0,
        state_epoch,
        leader_epoch,
        start_offset: start,
        delivery_complete_count: if start < 0 { -1 } else { 0 },
        create_timestamp: now.get(),
        write_timestamp: now.get(),
        state_batches: Vec::new(),
        progress: Progress::default(),
    }))
}
