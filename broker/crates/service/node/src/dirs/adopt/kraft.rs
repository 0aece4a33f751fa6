//! Parses the records of Kafka's metadata log that the adoption needs (`metadata/src/main/resources/common/metadata`).
//!
//! ```text
//! frame version (1)  kind  version    unsigned varints
//! fields of the kind                  as in flexible messages: compact strings and arrays, tagged fields at the end
//! ```
//!
//! Records of an unknown version are errors, because their fields may have another meaning.

use super::log_error::KafkaLogError;
use super::security::{self, SecurityRecord};
use millrace_model::TopicId;
use millrace_model::wire::{Reader, WireError};

/// The resource type of topic configs. The numbers are Kafka's.
pub(super) const TOPIC: i8 = 2;
/// The resource type of broker configs.
pub(super) const BROKER: i8 = 4;
/// The resource type of group configs.
pub(super) const GROUP: i8 = 32;

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MetadataRecord {
    Topic {
        name: String,
        id: TopicId,
    },
    RemovedTopic {
        id: TopicId,
    },
    Partition {
        topic: TopicId,
        partition: i32,
        leader_epoch: i32,
        isr: Vec<i32>,
    },
    PartitionChange {
        topic: TopicId,
        partition: i32,
        /// A change of the leader, or its loss, increases the leader epoch.
        has_new_leader: bool,
        isr: Option<Vec<i32>>,
    },
    /// Without a value, the config is removed.
    Config {
        of: i8,
        name: String,
        key: String,
        value: Option<String>,
    },
    NextProducerId(i64),
    Security(SecurityRecord),
    Begin,
    End,
    Abort,
    /// Data that is not adopted, described for the log.
    NotAdopted(&'static str),
    /// Data that only Kafka's own processes need.
    Ignored,
}

/// Returns true if the bytes are a record of Kafka's metadata log. For fuzzing.
pub fn is_kafka_record(value: &[u8]) -> bool {
    read(value).is_ok()
}

/// Parses the value of a record.
pub(super) fn read(value: &[u8]) -> Result<MetadataRecord, KafkaLogError> {
    let mut from = Reader::new(value).flexible(true);
    let cut = |_| KafkaLogError::ShortRecord;
    let frame = from.varint().map_err(cut)?;
    let (kind, version) = (from.varint().map_err(cut)?, from.varint().map_err(cut)?);
    let known = match kind {
        3 | 5 => 2,
        _ => 0,
    };
    let matters = matches!(kind, 2..=5 | 9 | 15 | 23..=25) || security::KINDS.contains(&kind);
    if frame != 1 || matters && version > known {
        return Err(KafkaLogError::UnknownVersion { kind, version, frame });
    }
    record(&mut from, kind).map_err(cut)
}

fn record(from: &mut Reader<'_>, kind: u32) -> Result<MetadataRecord, WireError> {
    Ok(match kind {
        2 => MetadataRecord::Topic { name: from.string()?.to_owned(), id: TopicId::new(from.uuid()?) },
        3 => partition(from)?,
        4 => MetadataRecord::Config {
            of: from.i8()?,
            name: from.string()?.to_owned(),
            key: from.string()?.to_owned(),
            value: from.nullable_string()?.map(str::to_owned),
        },
        5 => change(from)?,
        9 => MetadataRecord::RemovedTopic { id: TopicId::new(from.uuid()?) },
        15 => {
            // The broker that requested the ids, and its epoch.
            let _ = (from.i32()?, from.i64()?);
            MetadataRecord::NextProducerId(from.i64()?)
        }
        23 => MetadataRecord::Begin,
        24 => MetadataRecord::End,
        25 => MetadataRecord::Abort,
        _ if security::KINDS.contains(&kind) => {
            security::read(from, kind)?.map_or_else(MetadataRecord::NotAdopted, MetadataRecord::Security)
        }
        _ => MetadataRecord::Ignored,
    })
}

fn partition(from: &mut Reader<'_>) -> Result<MetadataRecord, WireError> {
    let (partition, topic) = (from.i32()?, TopicId::new(from.uuid()?));
    let _replicas = brokers(from)?;
    let isr = brokers(from)?;
    let _removing = brokers(from)?;
    let _adding = brokers(from)?;
    let _leader = from.i32()?;
    Ok(MetadataRecord::Partition { topic, partition, leader_epoch: from.i32()?, isr })
}

fn brokers(from: &mut Reader<'_>) -> Result<Vec<i32>, WireError> {
    let count = from.nullable_length()?.unwrap_or(0);
    let mut ids = Reader::new(from.take(count.saturating_mul(4))?);
    (0..count).map(|_| ids.i32()).collect()
}

fn change(from: &mut Reader<'_>) -> Result<MetadataRecord, WireError> {
    const ISR: u32 = 0;
    const LEADER: u32 = 1;
    const SAME: i32 = -2;
    let (partition, topic) = (from.i32()?, TopicId::new(from.uuid()?));
    let mut has_new_leader = false;
    let mut isr = None;
    for field in from.tagged_fields()? {
        match field? {
            (ISR, field) => isr = Some(brokers(&mut Reader::new(field).flexible(true))?),
            (LEADER, field) => has_new_leader = Reader::new(field).i32()? != SAME,
            _ => {}
        }
    }
    Ok(MetadataRecord::PartitionChange { topic, partition, has_new_leader, isr })
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    fn id(hex: &str) -> TopicId {
        TopicId::new(Uuid::from_slice(&bytes(hex)).unwrap())
    }

    const COMP: &str = "138c782c5fe24f0bb0f51b39cb7099d8";
    const TX: &str = "df4096311c9e442c81e2f386dd36e77c";

    /// Records that Apache Kafka 4.3.1 wrote.
    fn samples() -> Vec<(Vec<u8>, MetadataRecord)> {
        let config = |of, name: &str, key: &str, value: &str| MetadataRecord::Config {
            of,
            name: name.to_owned(),
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        vec![
            (
                bytes(&format!("01020005636f6d70{COMP}00")),
                MetadataRecord::Topic { name: "comp".to_owned(), id: id(COMP) },
            ),
            (
                bytes(&format!(
                    "01030200000000{COMP}02000000010200000001010100000001000000000000000002799d9e447df83f9e6c8eba918665a4d000"
                )),
                MetadataRecord::Partition { topic: id(COMP), partition: 0, leader_epoch: 0, isr: vec![1] },
            ),
            (
                bytes("0104000208666f72657665720d726574656e74696f6e2e6d73032d3100"),
                config(TOPIC, "forever", "retention.ms", "-1"),
            ),
            (
                bytes("0104000401146d696e2e696e73796e632e7265706c69636173023100"),
                config(BROKER, "", "min.insync.replicas", "1"),
            ),
            (
                bytes(&format!("01050200000001{TX}040001010104ffffffff0605020000000107050200000001")),
                MetadataRecord::PartitionChange {
                    topic: id(TX),
                    partition: 1,
                    has_new_leader: true,
                    isr: Some(Vec::new()),
                },
            ),
            (bytes("010f0000000001000000000000001100000000000003e800"), MetadataRecord::NextProducerId(1000)),
            (bytes("01170001001212426f6f747374726170207265636f726473"), MetadataRecord::Begin),
            (bytes("01180000"), MetadataRecord::End),
            (bytes("01140000"), MetadataRecord::Ignored),
        ]
    }

    #[test]
    fn what_kafka_wrote_is_read() {
        for (value, record) in samples() {
            assert_eq!(read(&value).ok(), Some(record), "{value:02x?}");
        }
        let removed = bytes(&format!("010900{COMP}00"));
        assert_eq!(read(&removed).unwrap(), MetadataRecord::RemovedTopic { id: id(COMP) });
        let off = bytes("0104000205636f6d700f636c65616e75702e706f6c6963790000");
        assert!(matches!(read(&off), Ok(MetadataRecord::Config { value: None, .. })));
    }

    #[test]
    fn a_record_that_is_cut_or_of_a_later_version_is_refused_and_never_a_panic() {
        for (value, record) in samples() {
            for len in 0..value.len() {
                if let Ok(cut) = read(&value[..len]) {
                    assert_eq!(cut, record, "only what is not looked at may be missing");
                }
            }
            for at in 0..value.len() {
                for byte in 0..=255 {
                    let mut other = value.clone();
                    other[at] = byte;
                    let _ = read(&other);
                }
            }
        }
        assert!(read(&bytes(&format!("01020105636f6d70{COMP}00"))).is_err());
        assert!(read(&bytes(&format!("02020005636f6d70{COMP}00"))).is_err());
    }
}
