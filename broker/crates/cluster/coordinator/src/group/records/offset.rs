//! The records of committed offsets.

use super::versioned;
use crate::record_error::{Field, RecordError};
use bytes::Bytes;
use millrace_model::wire::{Reader, Writer};
use millrace_model::{LeaderEpoch, Offset, Timestamp, TopicId};
use uuid::Uuid;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetValue {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// The leader epoch of the last record that was read; −1 if unknown.
    pub leader_epoch: LeaderEpoch,
    /// The metadata that the client stores with the offset.
    pub metadata: String,
    /// The time of the commit.
    pub committed_at: Timestamp,
    /// The time at which the offset expires, if the client has set a retention; otherwise −1.
    pub expires_at: Timestamp,
    /// The topic id; nil if unknown.
    pub topic_id: TopicId,
    /// The [epoch of the last cut](millrace_metadata::Partition::cut_epoch) of the partition at the time of the commit, or −1.
    pub cut_epoch: LeaderEpoch,
}

/// The tag of a field that Kafka does not have: the epoch of the cut, and then the time of the expiry, which version 4 lacks.
const CUT_TAG: u32 = 10_000;

pub(super) fn encode_offset(value: &OffsetValue) -> Bytes {
    let has_cut = value.cut_epoch != LeaderEpoch::NONE;
    let version = match (value.expires_at.get(), value.topic_id == TopicId::NIL) {
        _ if has_cut => 4,
        (0.., _) => 1,
        (_, true) => 3,
        (_, false) => 4,
    };
    Writer::encode(version >= 4, |to| {
        to.i16(version).i64(value.offset.get());
        if version >= 3 {
            to.i32(value.leader_epoch.get());
        }
        to.string(&value.metadata).i64(value.committed_at.get());
        match version {
            1 => to.i64(value.expires_at.get()),
            4 if has_cut => to
                .tags(2)
                .tagged(0, |to| to.uuid(value.topic_id.get()))
                .tagged(CUT_TAG, |to| to.i32(value.cut_epoch.get()).i64(value.expires_at.get())),
            4 => to.tags(1).tagged(0, |to| to.uuid(value.topic_id.get())),
            _ => to,
        }
    })
}

pub(super) fn decode_offset(bytes: &[u8]) -> Result<OffsetValue, RecordError> {
    let (version, mut from) = versioned(bytes, "an offset")?;
    let offset = Offset::new(from.i64().field("offset")?);
    let leader_epoch = LeaderEpoch::new(if version >= 3 { from.i32().field("leader epoch")? } else { -1 });
    let metadata = from.string().field("metadata")?.to_owned();
    let committed_at = Timestamp::new(from.i64().field("commit timestamp")?);
    let mut expires_at = Timestamp::new(if version == 1 { from.i64().field("expire timestamp")? } else { -1 });
    let mut topic_id = TopicId::NIL;
    let mut cut_epoch = LeaderEpoch::NONE;
    for field in from.tagged_fields().field("tagged fields")? {
        match field.field("tagged field")? {
            (0, field) => topic_id = Uuid::from_slice(field).map_or(topic_id, TopicId::new),
            (CUT_TAG, field) => {
                let mut field = Reader::new(field);
                cut_epoch = LeaderEpoch::new(field.i32().field("cut epoch")?);
                expires_at = Timestamp::new(field.i64().field("expire timestamp")?);
            }
            _ => {}
        }
    }
    Ok(OffsetValue { offset, leader_epoch, metadata, committed_at, expires_at, topic_id, cut_epoch })
}
