//! Shows the records of Kafka's internal topics as JSON: groups and their offsets, transactions, and the states of queues.

mod generated;

use generated::{share, streams};
use millrace_coordinator::group::consumer_protocol::Assignment;
use millrace_coordinator::group::records::{ConsumerRecord, Epochs, GroupRecord, GroupValue, MemberValue, OffsetValue};
use millrace_coordinator::txn::records::{Txn, TxnRecord};
use millrace_metadata::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use millrace_protocol::queues::StateBatch;
use millrace_protocol::stored::{ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue};
use millrace_protocol::{DecodeError, StoredPart};
use serde_json::{Value, json};

/// The key of a record, and its value unless it is a tombstone.
type KeyAndValue = (Value, Option<Value>);

/// # Errors
/// Fails with the reason if the topic is no internal one, or if the record is malformed or of an unknown type.
pub(super) fn decode(topic: &str, key: &[u8], value: Option<&[u8]>) -> Result<KeyAndValue, String> {
    match topic {
        CONSUMER_OFFSETS => group(GroupRecord::decode(key, value).map_err(|error| error.to_string())?),
        TRANSACTION_STATE => match TxnRecord::decode(key, value).map_err(|error| error.to_string())? {
            Some(TxnRecord { id, value }) => Ok((json!({"transactional_id": &*id}), value.as_ref().map(transaction))),
            None => Err("the version of its key is not known".to_owned()),
        },
        SHARE_GROUP_STATE => queue(key, value).map_err(|error| error.to_string()),
        _ => Err(format!("this decoder is for {CONSUMER_OFFSETS}, {TRANSACTION_STATE} and {SHARE_GROUP_STATE}")),
    }
}

fn group(record: GroupRecord) -> Result<KeyAndValue, String> {
    let (kind, group, (part, member, value)) = match &record {
        GroupRecord::Offset { group, topic, partition, value } => {
            let key = json!({"type": "offset", "group": &**group, "topic": &**topic, "partition": partition});
            return Ok((key, value.as_ref().map(offset)));
        }
        GroupRecord::Group { group, value } => ("classic", group, ("group", None, value.as_ref().map(classic))),
        GroupRecord::Consumer { group, record } => ("consumer", group, consumer(record)),
        GroupRecord::Share { group, record } => ("share", group, share(record)),
        GroupRecord::Streams { group, record } => ("streams", group, streams(record)),
        GroupRecord::Other { kind } => return Err(format!("the type {kind} is not known")),
    };
    let kind = format!("{kind}-{part}");
    let group = &**group;
    let key = match member {
        Some(member) => json!({"type": kind, "group": group, "id": member}),
        None => json!({"type": kind, "group": group}),
    };
    Ok((key, value))
}

fn offset(value: &OffsetValue) -> Value {
    json!({
        "offset": value.offset.get(),
        "leader_epoch": value.leader_epoch.get(),
        "metadata": value.metadata,
        "commit_timestamp": value.committed_at.get(),
    })
}

fn classic(value: &GroupValue) -> Value {
    let member = |it: &MemberValue| {
        let assignment = Assignment::read(&it.assignment).unwrap_or_default().partitions;
        json!({
            "id": it.member_id,
            "instance_id": it.instance_id,
            "client_id": it.client_id,
            "client_host": it.client_host,
            "session_timeout_ms": it.session_timeout_ms,
            "assignment": (value.protocol_type == "consumer").then_some(assignment),
        })
    };
    json!({
        "protocol_type": value.protocol_type,
        "generation": value.generation,
        "protocol": value.protocol,
        "leader": value.leader,
        "members": Vec::from_iter(value.members.iter().map(member)),
    })
}

/// The part of a group that a record stores, its member or regular expression, and its value.
type GroupPart<'a> = (&'static str, Option<&'a str>, Option<Value>);

fn consumer(record: &ConsumerRecord) -> GroupPart<'_> {
    let partitions = |all: &Epochs| {
        Value::from_iter(all.iter().map(|(topic, epochs)| (topic.to_string(), Vec::from_iter(epochs.keys().copied()))))
    };
    match record {
        ConsumerRecord::Group(value) => ("group", None, value.map(|it| json!({"epoch": it.epoch}))),
        ConsumerRecord::Topics { kept } => ("topics", None, kept.then(|| json!({}))),
        ConsumerRecord::TargetEpoch(value) => ("target-epoch", None, value.map(|it| json!({"epoch": it.epoch}))),
        ConsumerRecord::Member(id, value) => {
            let value = value.as_ref().map(|it| {
                json!({
                    "instance_id": it.instance_id,
                    "rack": it.rack,
                    "client_id": it.client_id,
                    "client_host": it.client_host,
                    "topics": it.topics,
                    "regex": it.regex,
                    "assignor": it.assignor,
                })
            });
            ("member", Some(&**id), value)
        }
        ConsumerRecord::Target(id, value) => {
            let topics = value.as_ref().map(|all| all.iter().map(|(topic, it)| (topic.to_string(), json!(it))));
            ("target", Some(&**id), topics.map(Value::from_iter))
        }
        ConsumerRecord::Current(id, value) => {
            let value = value.as_ref().map(|it| {
                json!({"epoch": it.epoch, "assigned": partitions(&it.assigned), "revoking": partitions(&it.revoking)})
            });
            ("current", Some(&**id), value)
        }
        ConsumerRecord::Regex(regex, value) => {
            ("regex", Some(&**regex), value.as_ref().map(|it| json!({"topics": it.topics})))
        }
    }
}

fn transaction(txn: &Txn) -> Value {
    json!({
        "state": format!("{:?}", txn.state),
        "producer_id": txn.producer_id.get(),
        "producer_epoch": txn.producer_epoch.get(),
        "timeout_ms": txn.timeout_ms,
        "partitions": Vec::from_iter(txn.partitions.iter().map(|(topic, index)| format!("{topic}-{index}"))),
        "start_timestamp": txn.started.get(),
        "update_timestamp": txn.updated.get(),
    })
}

fn queue(key: &[u8], value: Option<&[u8]>) -> Result<KeyAndValue, DecodeError> {
    let (kind, group, topic, partition, state) = if key.starts_with(&ShareUpdateKey::PREFIX.to_be_bytes()) {
        let key = ShareUpdateKey::from_bytes(key)?;
        let value = value.map(ShareUpdateValue::from_bytes).transpose()?;
        ("update", key.group_id, key.topic_id, key.partition, value.map(|it| (it.start_offset, it.state_batches)))
    } else {
        let key = ShareSnapshotKey::from_bytes(key)?;
        let value = value.map(ShareSnapshotValue::from_bytes).transpose()?;
        ("snapshot", key.group_id, key.topic_id, key.partition, value.map(|it| (it.start_offset, it.state_batches)))
    };
    let batch = |it: &StateBatch| {
        json!({
            "first_offset": it.first_offset,
            "last_offset": it.last_offset,
            "delivery_state": it.delivery_state,
            "delivery_count": it.delivery_count,
        })
    };
    let topic = millrace_model::TopicId::new(topic).to_string();
    let key = json!({"type": kind, "group": group.as_str(), "topic_id": topic, "partition": partition});
    Ok((
        key,
        state.map(|(start, all)| json!({"start_offset": start, "batches": Vec::from_iter(all.iter().map(batch))})),
    ))
}
