//! The records of consumer groups (KIP-848): one for the group, and three for each member.
//!
//! ```text
//! key 3    group            group epoch; hash of the topics' metadata (tag 0)
//! key 4    group            metadata of the topics, before Kafka 4.1; only tombstones are written
//! key 5    group, member    metadata of the member; more of it (tag 0) if it uses the classic protocol
//! key 6    group            epoch of the target assignment; time of its computation (tag 0)
//! key 7    group, member    target assignment
//! key 8    group, member    current assignment: epochs, state, partitions, partitions to revoke; for each partition
//!                           the epoch in which it was assigned (tag 0, KIP-1251)
//! key 16   group, regex     the topics that match; version and time of the search
//! ```
//! All values have version 0 and compact types.
//!
//! Source: `ConsumerGroupMetadataValue.json` and related message definitions of Kafka.

use crate::group::types::Protocol;
use crate::record_error::{Field, RecordError};
use bytes::Bytes;
use millrace_model::wire::{Reader, Writer};
use millrace_model::{IntoOrdered as _, Timestamp, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Partitions by topic.
pub type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// Partitions by topic, each with the epoch in which it was assigned.
pub type Epochs = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// A record of a consumer group. A value of `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerRecord {
    /// The group.
    Group(Option<ConsumerGroupValue>),
    /// The metadata of the topics, which brokers before Kafka 4.1 stored. It is not used.
    Topics {
        /// True if the record has a value.
        kept: bool,
    },
    /// The metadata of a member.
    Member(Arc<str>, Option<ConsumerMemberValue>),
    /// The epoch of the target assignment.
    TargetEpoch(Option<TargetEpochValue>),
    /// The target assignment of a member.
    Target(Arc<str>, Option<Partitions>),
    /// The current assignment of a member.
    Current(Arc<str>, Option<CurrentValue>),
    /// The topics that match a regular expression.
    Regex(Arc<str>, Option<RegexValue>),
}

/// The stored state of a consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroupValue {
    /// The group epoch. It increases when members, subscriptions or topics change.
    pub epoch: i32,
    /// A hash of the subscribed topics at this epoch.
    pub metadata_hash: i64,
}

/// The epoch of the target assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetEpochValue {
    /// The group epoch for which the assignment was computed.
    pub epoch: i32,
    /// The time of the computation; 0 if unknown.
    pub at: Timestamp,
}

/// The metadata of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerMemberValue {
    /// The instance id, if the member is static.
    pub instance_id: Option<String>,
    /// The rack of the client.
    pub rack: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The address of the client.
    pub client_host: String,
    /// The topic names of the subscription.
    pub topics: BTreeSet<String>,
    /// The regular expression of the subscription; may be empty.
    pub regex: String,
    /// The rebalance timeout; −1 if unknown.
    pub rebalance_timeout_ms: i32,
    /// The assignor that the member prefers.
    pub assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicSide>,
}

/// The additional metadata of a member that uses the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicSide {
    /// The session timeout: the member is removed if it sends no heartbeat for this time.
    pub session_timeout_ms: i32,
    /// The protocols that it supports, in its order of preference.
    pub protocols: Vec<Protocol>,
}

/// The progress of a member towards its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member has all partitions that its current epoch gives it.
    #[default]
    Stable,
    /// The member has to revoke partitions.
    UnrevokedPartitions,
    /// The member waits for partitions that other members have not revoked yet.
    UnreleasedPartitions,
    /// A newer broker has stored a state that this one does not know.
    Unknown,
}

/// The current assignment of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentValue {
    /// The member epoch.
    pub epoch: i32,
    /// The previous member epoch. A member that did not get the last response still sends it.
    pub previous_epoch: i32,
    /// The progress towards the target assignment.
    pub state: MemberState,
    /// The partitions that the member owns.
    pub assigned: Epochs,
    /// The partitions that the member has to revoke before other members can get them.
    pub revoking: Epochs,
}

/// The topics that match a regular expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegexValue {
    /// The names of the topics.
    pub topics: BTreeSet<String>,
    /// The index of the metadata that was searched.
    pub version: i64,
    /// The time of the search.
    pub at: Timestamp,
}

const GROUP: i16 = 3;
const TOPICS: i16 = 4;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

impl ConsumerRecord {
    /// Returns true if the record is a tombstone.
    pub const fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Topics { .. }
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
                | Self::Regex(_, None)
        )
    }

    pub(super) fn encode(&self, group: &str) -> (Bytes, Option<Bytes>) {
        let key = |kind: i16, more: Option<&str>| {
            Writer::encode(false, |to| more.into_iter().fold(to.i16(kind).string(group), Writer::string))
        };
        match self {
            Self::Group(value) => (key(GROUP, None), value.as_ref().map(encode_group)),
            // Only tombstones are written.
            Self::Topics { .. } => (key(TOPICS, None), None),
            Self::Member(member, value) => (key(MEMBER, Some(member)), value.as_ref().map(encode_member)),
            Self::TargetEpoch(value) => (key(TARGET_EPOCH, None), value.as_ref().map(encode_target_epoch)),
            Self::Target(member, value) => (key(TARGET, Some(member)), value.as_ref().map(encode_target)),
            Self::Current(member, value) => (key(CURRENT, Some(member)), value.as_ref().map(encode_current)),
            Self::Regex(regex, value) => (key(REGEX, Some(regex)), value.as_ref().map(encode_regex)),
        }
    }

    /// Decodes the rest of the key, after its type and group, and the value. Returns `None` for unknown types.
    pub(super) fn decode(kind: i16, key: &mut Reader<'_>, value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let value = value.map(fields_of).transpose()?;
        Ok(Some(match kind {
            GROUP => Self::Group(value.map(decode_group).transpose()?),
            TOPICS => Self::Topics { kept: value.is_some() },
            MEMBER => Self::Member(key.string().field("member")?.into(), value.map(decode_member).transpose()?),
            TARGET_EPOCH => Self::TargetEpoch(value.map(decode_target_epoch).transpose()?),
            TARGET => Self::Target(key.string().field("member")?.into(), value.map(decode_target).transpose()?),
            CURRENT => Self::Current(key.string().field("member")?.into(), value.map(decode_current).transpose()?),
            REGEX => Self::Regex(key.string().field("expression")?.into(), value.map(decode_regex).transpose()?),
            _ => return Ok(None),
        }))
    }
}

/// Encodes a value: its version, then its fields.
fn value_of(fields: impl FnOnce(&mut Writer) -> &mut Writer) -> Bytes {
    Writer::encode(true, |to| fields(to.i16(0)))
}

/// Reads the version of a value. Returns a reader of its fields.
fn fields_of(value: &[u8]) -> Result<Reader<'_>, RecordError> {
    let mut from = Reader::new(value).flexible(true);
    match from.i16().field("version")? {
        0 => Ok(from),
        version => Err(RecordError::Version { record: "a consumer group's record", version }),
    }
}

/// Reads the tagged fields at the end of a struct. Returns the last one with the tag 0.
fn tag_zero<'a>(from: &mut Reader<'a>) -> Result<Option<Reader<'a>>, RecordError> {
    let mut found = None;
    for field in from.tagged_fields().field("tagged fields")? {
        if let (0, field) = field.field("tagged field")? {
            found = Some(Reader::new(field).flexible(true));
        }
    }
    Ok(found)
}

fn encode_group(value: &ConsumerGroupValue) -> Bytes {
    value_of(|to| tagged_i64(to.i32(value.epoch), value.metadata_hash))
}

fn decode_group(mut from: Reader<'_>) -> Result<ConsumerGroupValue, RecordError> {
    Ok(ConsumerGroupValue { epoch: from.i32().field("epoch")?, metadata_hash: read_tagged_i64(&mut from)? })
}

fn encode_target_epoch(value: &TargetEpochValue) -> Bytes {
    value_of(|to| tagged_i64(to.i32(value.epoch), value.at.get()))
}

fn decode_target_epoch(mut from: Reader<'_>) -> Result<TargetEpochValue, RecordError> {
    Ok(TargetEpochValue {
        epoch: from.i32().field("assignment epoch")?,
        at: Timestamp::new(read_tagged_i64(&mut from)?),
    })
}

/// Writes the tagged fields of a value whose only tag is 0. A value of 0 is left out.
fn tagged_i64(to: &mut Writer, value: i64) -> &mut Writer {
    if value == 0 { to.tags(0) } else { to.tags(1).tagged(0, |to| to.i64(value)) }
}

fn read_tagged_i64(from: &mut Reader<'_>) -> Result<i64, RecordError> {
    let mut value = 0;
    for field in from.tagged_fields().field("tagged fields")? {
        if let (0, field) = field.field("tagged field")?
            && let Ok(bytes) = field.try_into()
        {
            value = i64::from_be_bytes(bytes);
        }
    }
    Ok(value)
}

fn encode_member(value: &ConsumerMemberValue) -> Bytes {
    value_of(|to| {
        to.nullable_string(value.instance_id.as_deref()).nullable_string(value.rack.as_deref());
        to.string(&value.client_id).string(&value.client_host).array(&value.topics, |to, topic| to.string(topic));
        to.string(&value.regex).i32(value.rebalance_timeout_ms).nullable_string(value.assignor.as_deref());
        // Kafka also writes the field if it is null. Without it, Kafka reads an empty struct and takes the member for a classic one.
        to.tags(1).tagged(0, |to| write_classic_side(to, value.classic.as_ref()))
    })
}

/// Writes a nullable struct in a tagged field: 1, then its fields. Null is 0.
fn write_classic_side<'a>(to: &'a mut Writer, classic: Option<&ClassicSide>) -> &'a mut Writer {
    let Some(ClassicSide { session_timeout_ms, protocols }) = classic else { return to.i8(0) };
    to.i8(1).i32(*session_timeout_ms);
    to.array(protocols, |to, protocol| to.string(&protocol.name).bytes(&protocol.metadata).tags(0)).tags(0)
}

fn decode_member(mut from: Reader<'_>) -> Result<ConsumerMemberValue, RecordError> {
    Ok(ConsumerMemberValue {
        instance_id: from.nullable_string().field("group instance id")?.filter(|id| !id.is_empty()).map(str::to_owned),
        rack: from.nullable_string().field("rack")?.filter(|rack| !rack.is_empty()).map(str::to_owned),
        client_id: from.string().field("client id")?.to_owned(),
        client_host: from.string().field("client host")?.to_owned(),
        topics: texts(&mut from, "subscribed topics")?,
        regex: from.nullable_string().field("subscribed expression")?.unwrap_or_default().to_owned(),
        rebalance_timeout_ms: from.i32().field("rebalance timeout")?,
        assignor: from.nullable_string().field("assignor")?.filter(|name| !name.is_empty()).map(str::to_owned),
        classic: tag_zero(&mut from)?.map_or(Ok(None), decode_classic_side)?,
    })
}

/// Null is 0 in a tagged field and -1 in every other place.
fn decode_classic_side(mut from: Reader<'_>) -> Result<Option<ClassicSide>, RecordError> {
    if from.i8().field("classic side")? <= 0 {
        return Ok(None);
    }
    let session_timeout_ms = from.i32().field("session timeout")?;
    let mut protocols = Vec::new();
    for _ in 0..from.length().field("protocols")? {
        let name = from.string().field("protocol")?.to_owned();
        protocols.push(Protocol { name, metadata: Bytes::copy_from_slice(from.bytes().field("protocol's metadata")?) });
        from.skip_tagged_fields().field("tagged fields")?;
    }
    Ok(Some(ClassicSide { session_timeout_ms, protocols }))
}

fn encode_target(value: &Partitions) -> Bytes {
    value_of(|to| {
        to.array(value, |to, (topic, partitions)| {
            to.uuid(topic.get()).array(partitions.iter().copied(), Writer::i32).tags(0)
        });
        to.tags(0)
    })
}

fn decode_target(mut from: Reader<'_>) -> Result<Partitions, RecordError> {
    let mut all = Partitions::new();
    for _ in 0..from.length().field("topics")? {
        let topic = topic_id(&mut from)?;
        let partitions = numbers(&mut from)?;
        from.skip_tagged_fields().field("tagged fields")?;
        all.insert(topic, partitions.into_iter().collect());
    }
    from.skip_tagged_fields().field("tagged fields")?;
    Ok(all)
}

fn encode_current(value: &CurrentValue) -> Bytes {
    let state = match value.state {
        MemberState::Stable => 0,
        MemberState::UnrevokedPartitions => 1,
        MemberState::UnreleasedPartitions => 2,
        MemberState::Unknown => 127,
    };
    value_of(|to| {
        to.i32(value.epoch).i32(value.previous_epoch).i8(state);
        write_epochs(to, &value.assigned);
        write_epochs(to, &value.revoking).tags(0)
    })
}

fn write_epochs<'a>(to: &'a mut Writer, value: &Epochs) -> &'a mut Writer {
    to.array(value, |to, (topic, partitions)| {
        to.uuid(topic.get()).array(partitions.keys().copied(), Writer::i32);
        to.tags(1).tagged(0, |to| to.array(partitions.values().copied(), Writer::i32))
    })
}

fn decode_current(mut from: Reader<'_>) -> Result<CurrentValue, RecordError> {
    let epoch = from.i32().field("member epoch")?;
    let previous_epoch = from.i32().field("previous member epoch")?;
    let state = match from.i8().field("state")? {
        0 => MemberState::Stable,
        1 => MemberState::UnrevokedPartitions,
        2 => MemberState::UnreleasedPartitions,
        _ => MemberState::Unknown,
    };
    let assigned = decode_epochs(&mut from, epoch)?;
    let revoking = decode_epochs(&mut from, epoch)?;
    from.skip_tagged_fields().field("tagged fields")?;
    Ok(CurrentValue { epoch, previous_epoch, state, assigned, revoking })
}

/// Brokers before KIP-1251 stored no epochs for partitions. The member epoch replaces them.
fn decode_epochs(from: &mut Reader<'_>, unknown: i32) -> Result<Epochs, RecordError> {
    let mut all = Epochs::new();
    for _ in 0..from.length().field("topics")? {
        let topic = topic_id(from)?;
        let partitions = numbers(from)?;
        let epochs = tag_zero(from)?.map_or(Ok(Vec::new()), |mut field| numbers(&mut field))?;
        let epochs = epochs.into_iter().chain(std::iter::repeat(unknown));
        all.insert(topic, partitions.into_iter().zip(epochs).into_map());
    }
    Ok(all)
}

fn encode_regex(value: &RegexValue) -> Bytes {
    value_of(|to| to.array(&value.topics, |to, topic| to.string(topic)).i64(value.version).i64(value.at.get()).tags(0))
}

fn decode_regex(mut from: Reader<'_>) -> Result<RegexValue, RecordError> {
    let topics = texts(&mut from, "topics")?;
    let value = RegexValue {
        topics,
        version: from.i64().field("version")?,
        at: Timestamp::new(from.i64().field("timestamp")?),
    };
    from.skip_tagged_fields().field("tagged fields")?;
    Ok(value)
}

fn topic_id(from: &mut Reader<'_>) -> Result<TopicId, RecordError> {
    Ok(TopicId::new(from.uuid().field("topic id")?))
}

fn numbers(from: &mut Reader<'_>) -> Result<Vec<i32>, RecordError> {
    (0..from.length().field("partitions")?).map(|_| from.i32().field("partition")).collect()
}

fn texts(from: &mut Reader<'_>, field: &'static str) -> Result<BTreeSet<String>, RecordError> {
    (0..from.length().field(field)?).map(|_| from.string().field(field).map(str::to_owned)).collect()
}

#[cfg(test)]
#[path = "consumer_tests.rs"]
mod tests;
