//! The records of `__transaction_state`, in exactly Kafka's format.
//!
//! ```text
//! key    version i16 = 0, transactional id (string with two bytes of length)
//! value  version i16, producer id i64, producer epoch i16, timeout i32, state i8,
//!        partitions (null in state Empty): topic, partition numbers
//!        last update i64, start i64
//!        from version 1 on with compact types and tagged fields: 0 previous producer id i64, 1 next producer id i64,
//!        2 transaction version of the client i16, 4 previous producer epoch i16
//! ```
//! Version 1 of the value is written. A key without a value is a tombstone.
//!
//! Source: Kafka's message definitions `TransactionLogKey.json` and `TransactionLogValue.json`; KIP-890; KAFKA-20357 for field 4. Field 3
//! belongs to two-phase commit (KIP-939).

use super::types::{TxnPartition, TxnState, TxnVersion};
use crate::record_error::{Field, RecordError};
use bytes::Bytes;
use millrace_model::wire::{Reader, Writer, or_null};
use millrace_model::{ProducerEpoch, ProducerId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The stored state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch; −1 before the first one.
    pub producer_epoch: ProducerEpoch,
    /// The previous producer id; −1 if there is none.
    pub previous_id: ProducerId,
    /// The producer id after the current transaction; −1 if it does not change.
    pub next_id: ProducerId,
    /// The previous producer epoch, which a repeated request may still have; −1 if there is none.
    pub last_epoch: ProducerEpoch,
    /// The transaction timeout.
    pub timeout_ms: i32,
    /// The state of the transaction.
    pub state: TxnState,
    /// The partitions of the transaction.
    pub partitions: BTreeSet<TxnPartition>,
    /// The start of the open transaction; −1 if there is none.
    pub started: Timestamp,
    /// The time of the last change.
    pub updated: Timestamp,
    /// The transaction version of the client.
    pub version: TxnVersion,
}

/// A record of the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnRecord {
    /// The transactional id.
    pub id: Arc<str>,
    /// The state; `None` if the transactional id was deleted.
    pub value: Option<Txn>,
}

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;
const LONGEST_ID: usize = i16::MAX as usize;

impl TxnRecord {
    /// Returns true if a transactional id fits into a key.
    pub fn fits(id: &str) -> bool {
        id.len() <= LONGEST_ID
    }

    /// Encodes the key and the value.
    pub fn encode(&self) -> (Bytes, Option<Bytes>) {
        let key = Writer::encode(false, |to| to.i16(KEY_VERSION).string(&self.id));
        (key, self.value.as_ref().map(|txn| Writer::encode(true, |to| write_value(to, txn))))
    }

    /// Decodes a record. Returns `None` if the version of the key is unknown.
    ///
    /// # Errors
    /// Fails with [`RecordError`], which names the invalid field.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let mut from = Reader::new(key);
        if from.i16().field("key version")? != KEY_VERSION {
            return Ok(None);
        }
        let id = from.string().field("transactional id")?.into();
        Ok(Some(Self { id, value: value.map(decode_value).transpose()? }))
    }
}

fn write_value<'a>(to: &'a mut Writer, txn: &Txn) -> &'a mut Writer {
    to.i16(VALUE_VERSION).i64(txn.producer_id.get()).i16(txn.producer_epoch.get());
    to.i32(txn.timeout_ms).i8(txn.state as i8);
    if txn.state == TxnState::Empty {
        to.null();
    } else {
        let mut topics = BTreeMap::<&Arc<str>, Vec<i32>>::new();
        for (topic, partition) in &txn.partitions {
            topics.entry(topic).or_default().push(*partition);
        }
        to.array(topics, |to, (topic, partitions)| to.string(topic).array(partitions, Writer::i32).tags(0));
    }
    write_tagged(to.i64(txn.updated.get()).i64(txn.started.get()), txn)
}

/// Writes the tagged fields that do not have their default values.
fn write_tagged<'a>(to: &'a mut Writer, txn: &Txn) -> &'a mut Writer {
    let ids = [(0, txn.previous_id), (1, txn.next_id)].into_iter().filter(|(_, id)| id.is_some());
    let version = (txn.version != TxnVersion::V0).then(|| (2, txn.version.level()));
    let epoch = (txn.last_epoch != ProducerEpoch::NONE).then(|| (4, txn.last_epoch.get()));
    let numbers = version.into_iter().chain(epoch);
    to.tags((ids.clone().count() + numbers.clone().count()) as u32);
    for (tag, id) in ids {
        to.tagged(tag, |to| to.i64(id.get()));
    }
    for (tag, number) in numbers {
        to.tagged(tag, |to| to.i16(number));
    }
    to
}

fn decode_value(bytes: &[u8]) -> Result<Txn, RecordError> {
    let mut from = Reader::new(bytes);
    let version = from.i16().field("value version")?;
    if version < 0 {
        return Err(RecordError::Value { field: "value version", value: version.into() });
    }
    // Later versions only add tagged fields (KIP-915).
    from = from.flexible(version >= 1);
    let producer_id = ProducerId::new(from.i64().field("producer id")?);
    let producer_epoch = ProducerEpoch::new(from.i16().field("producer epoch")?);
    let timeout_ms = from.i32().field("timeout")?;
    let state = from.i8().field("state")?;
    let state = TxnState::ALL
        .into_iter()
        .find(|known| *known as i8 == state)
        .ok_or(RecordError::Value { field: "state", value: state.into() })?;
    let mut txn = Txn {
        producer_id,
        producer_epoch,
        previous_id: ProducerId::NONE,
        next_id: ProducerId::NONE,
        last_epoch: ProducerEpoch::NONE,
        timeout_ms,
        state,
        partitions: decode_partitions(&mut from)?,
        updated: Timestamp::new(from.i64().field("last update")?),
        started: Timestamp::new(from.i64().field("start")?),
        version: TxnVersion::V0,
    };
    for field in from.tagged_fields().field("tagged fields")? {
        let (tag, field) = field.field("tagged field")?;
        let mut field = Reader::new(field);
        match tag {
            0 => txn.previous_id = ProducerId::new(field.i64().field("previous producer id")?),
            1 => txn.next_id = ProducerId::new(field.i64().field("next producer id")?),
            2 => txn.version = TxnVersion::of_level(field.i16().field("client's transaction version")?),
            4 => txn.last_epoch = ProducerEpoch::new(field.i16().field("previous producer epoch")?),
            _ => {}
        }
    }
    Ok(txn)
}

fn decode_partitions(from: &mut Reader<'_>) -> Result<BTreeSet<TxnPartition>, RecordError> {
    let mut partitions = BTreeSet::new();
    for _ in 0..or_null(from.nullable_length()).field("partitions")?.unwrap_or(0) {
        let topic: Arc<str> = from.string().field("topic")?.into();
        for _ in 0..or_null(from.nullable_length()).field("partition numbers")?.unwrap_or(0) {
            partitions.insert((Arc::clone(&topic), from.i32().field("partition number")?));
        }
        from.skip_tagged_fields().field("tagged fields")?;
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn txn() -> Txn {
        Txn {
            producer_id: ProducerId::new(7),
            producer_epoch: ProducerEpoch::new(3),
            previous_id: ProducerId::NONE,
            next_id: ProducerId::NONE,
            last_epoch: ProducerEpoch::NONE,
            timeout_ms: 60_000,
            state: TxnState::Ongoing,
            partitions: [("t".into(), 0), ("t".into(), 2)].into(),
            started: Timestamp::new(5),
            updated: Timestamp::new(6),
            version: TxnVersion::V2,
        }
    }

    #[test]
    fn an_ongoing_transaction_has_kafkas_bytes() {
        let record = TxnRecord { id: "id".into(), value: Some(txn()) };
        let (key, value) = record.encode();
        assert_eq!(&key[..], b"\0\0\0\x02id");
        let mut expected = vec![0, 1];
        expected.extend(7_i64.to_be_bytes());
        expected.extend(3_i16.to_be_bytes());
        expected.extend(60_000_i32.to_be_bytes());
        expected.extend([1, 2, 2, b't', 3, 0, 0, 0, 0, 0, 0, 0, 2, 0]);
        expected.extend(6_i64.to_be_bytes());
        expected.extend(5_i64.to_be_bytes());
        expected.extend([1, 2, 2, 0, 2]);
        assert_eq!(value.as_deref(), Some(&expected[..]));
        assert_eq!(TxnRecord::decode(&key, value.as_deref()), Ok(Some(record)));
    }

    #[test]
    fn the_previous_epoch_has_kafkas_field_and_survives_a_restart() {
        let record = TxnRecord { id: "id".into(), value: Some(Txn { last_epoch: ProducerEpoch::new(258), ..txn() }) };
        let (key, value) = record.encode();
        assert!(value.as_ref().unwrap().ends_with(&[2, 2, 2, 0, 2, 4, 2, 1, 2]), "{value:?}");
        assert_eq!(TxnRecord::decode(&key, value.as_deref()), Ok(Some(record)));
    }

    #[test]
    fn version_0_tombstones_and_unknown_keys_are_decoded() {
        let mut value = vec![0, 0];
        value.extend(7_i64.to_be_bytes());
        value.extend(3_i16.to_be_bytes());
        value.extend(60_000_i32.to_be_bytes());
        value.extend([1, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 2]);
        value.extend(6_i64.to_be_bytes());
        value.extend(5_i64.to_be_bytes());
        let read = TxnRecord::decode(b"\0\0\0\x01x", Some(&value)).unwrap().unwrap();
        assert_eq!(read.value, Some(Txn { version: TxnVersion::V0, ..txn() }));
        assert_eq!(TxnRecord::decode(b"\0\0\0\x01x", None), Ok(Some(TxnRecord { id: "x".into(), value: None })));
        assert_eq!(TxnRecord::decode(b"\0\x01\0\x01x", None), Ok(None));
    }

    #[test]
    fn all_states_and_ids_are_decoded_and_truncated_records_are_errors() {
        for state in TxnState::ALL {
            let partitions = if state == TxnState::Empty { BTreeSet::new() } else { txn().partitions };
            let value = Txn {
                state,
                partitions,
                previous_id: ProducerId::new(1),
                next_id: ProducerId::new(2),
                last_epoch: ProducerEpoch::new(2),
                ..txn()
            };
            let record = TxnRecord { id: "id".into(), value: Some(value) };
            let (key, value) = record.encode();
            let value = value.unwrap();
            assert_eq!(TxnRecord::decode(&key, Some(&value)), Ok(Some(record)));
            for end in 0..value.len() {
                assert!(TxnRecord::decode(&key, Some(&value[..end])).is_err(), "cut at {end}");
            }
            for at in 0..value.len() {
                for byte in [0, 0x7f, 0x80, 0xff] {
                    let mut mangled = value.to_vec();
                    mangled[at] = byte;
                    let _ = TxnRecord::decode(&key, Some(&mangled));
                }
            }
        }
    }
}
