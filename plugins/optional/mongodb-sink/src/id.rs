//! Finds or makes the `_id` of a record's document.

use crate::config::TopicConfig;
use crate::decoding::Decoded;
use crate::modes::{IdStrategy, ProjectionType, UuidFormat};
use bson::oid::ObjectId;
use bson::{Binary, RawBson, RawBsonRef, RawDocument, RawDocumentBuf, Uuid};
use millrace::Record;
use millrace::connector::SinkRecords;
use mongodb_client::json::ValueError;
use sha2::{Digest as _, Sha256};
use std::fmt;

/// What tells a record from all others. Ids are derived from it, so that a repeated record finds its document.
#[derive(Clone, Copy)]
pub struct Coordinates<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    /// Its number among the records that a transform has made from one.
    number: u32,
    /// It differs if a topic was created again.
    timestamp: i64,
}

impl fmt::Display for Coordinates<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}#{}", self.topic, self.partition, self.offset)?;
        if self.number > 0 { write!(f, "#{}", self.number) } else { Ok(()) }
    }
}

impl<'a> Coordinates<'a> {
    pub fn all(records: &SinkRecords<'a>) -> impl Iterator<Item = (Self, Record<'a>)> {
        let SinkRecords { topic, partition, offsets, .. } = *records;
        let numbers = offsets.chunk_by(PartialEq::eq).flat_map(|same| 0..same.len() as u32);
        records.iter().zip(numbers).map(move |((offset, record), number)| {
            (Self { topic, partition, offset, number, timestamp: record.timestamp() }, record)
        })
    }

    fn hash(self) -> [u8; 32] {
        Sha256::digest(format!("{self}@{}", self.timestamp)).into()
    }

    /// Like any ObjectId, it begins with a time in seconds.
    pub fn object_id(self) -> RawBson {
        let seconds = u32::try_from(self.timestamp / 1000).unwrap_or(0).to_be_bytes();
        let hash = self.hash();
        ObjectId::from_bytes(std::array::from_fn(|at| *seconds.get(at).unwrap_or(&hash[at]))).into()
    }

    /// It has the bits of version 4.
    fn uuid(self) -> Uuid {
        let hash = self.hash();
        let mut bytes: [u8; 16] = std::array::from_fn(|at| hash[at]);
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        Uuid::from_bytes(bytes)
    }
}

/// Returns the id that the strategy gives a record with this value.
pub fn generate(
    config: &TopicConfig,
    record: &Decoded<'_>,
    value: &RawDocument,
    coordinates: Coordinates<'_>,
) -> Result<RawBson, ValueError> {
    Ok(match config.document_id_strategy {
        IdStrategy::ObjectId => coordinates.object_id(),
        IdStrategy::Uuid => match config.document_id_strategy_uuid_format {
            UuidFormat::String => coordinates.uuid().to_string().into(),
            UuidFormat::Binary => Binary::from_uuid(coordinates.uuid()).into(),
        },
        IdStrategy::Coordinates => coordinates.to_string().into(),
        IdStrategy::InValue => provided(value, "value")?,
        IdStrategy::UuidInValue => as_uuid(&provided(value, "value")?)?,
        IdStrategy::PartialValue => partial(config, value)?,
        IdStrategy::FullKey | IdStrategy::PartialKey | IdStrategy::InKey | IdStrategy::UuidInKey => {
            of_key(config, record)?
        }
    })
}

/// Returns the id for a record of which only the key counts, such as a tombstone.
pub fn of_key(config: &TopicConfig, record: &Decoded<'_>) -> Result<RawBson, ValueError> {
    let id = match (config.document_id_strategy, record.required_key()?) {
        (IdStrategy::FullKey, key) => key,
        (IdStrategy::PartialKey | IdStrategy::PartialValue, RawBson::Document(key)) => partial(config, &key)?,
        (_, RawBson::Document(key)) => provided(&key, "key")?,
        (IdStrategy::InKey | IdStrategy::UuidInKey, key) => key,
        _ => return Err(ValueError::new("the key is no object; use it as the _id with ProvidedInKeyStrategy")),
    };
    let is_uuid = matches!(config.document_id_strategy, IdStrategy::UuidInKey | IdStrategy::UuidInValue);
    if is_uuid { as_uuid(&id) } else { Ok(id) }
}

fn provided(document: &RawDocument, part: &str) -> Result<RawBson, ValueError> {
    let id = document.get("_id")?.filter(|id| *id != RawBsonRef::Null);
    let reason = || format!("the {part} has no _id, or it is null; choose another document.id.strategy");
    id.map(RawBson::from).ok_or_else(|| ValueError::new(reason()))
}

fn as_uuid(id: &RawBson) -> Result<RawBson, ValueError> {
    let uuid = id.as_str().and_then(|text| Uuid::parse_str(text).ok());
    uuid.map(|uuid| Binary::from_uuid(uuid).into()).ok_or_else(|| ValueError::new("it is no UUID").within("_id"))
}

fn partial(config: &TopicConfig, document: &RawDocument) -> Result<RawBson, ValueError> {
    let (kind, paths) = config.projection().unwrap_or((ProjectionType::None, &[]));
    let paths: Vec<_> = paths.iter().map(String::as_str).collect();
    let is_allowed = kind == ProjectionType::AllowList;
    // With a part of its id, a record would replace the document of another one.
    if let Some(missing) = paths.iter().find(|path| is_allowed && !has_path(document, path)) {
        return Err(ValueError::new("the id needs it, but it is missing").within(missing));
    }
    let id = project(document, &paths, is_allowed)?;
    if id.is_empty() { Err(ValueError::new("the projection leaves no field for the id")) } else { Ok(id.into()) }
}

fn has_path(document: &RawDocument, path: &str) -> bool {
    match path.split_once('.') {
        Some((name, rest)) => document.get_document(name).is_ok_and(|inner| has_path(inner, rest)),
        None => document.get(path).is_ok_and(|value| value.is_some()),
    }
}

/// Returns the fields that the paths name, or all others.
fn project(document: &RawDocument, paths: &[&str], keeps_named: bool) -> Result<RawDocumentBuf, ValueError> {
    let mut kept = RawDocumentBuf::new();
    for element in document {
        let (name, value) = element?;
        let is_named = paths.contains(&name.as_str());
        let below: Vec<_> =
            paths.iter().filter_map(|path| path.strip_prefix(name.as_str())?.strip_prefix('.')).collect();
        match value {
            RawBsonRef::Document(inner) if !below.is_empty() && (keeps_named || !is_named) => {
                kept.append(name, project(inner, &below, keeps_named)?);
            }
            _ if is_named == keeps_named => kept.append(name, value),
            _ => {}
        }
    }
    Ok(kept)
}
