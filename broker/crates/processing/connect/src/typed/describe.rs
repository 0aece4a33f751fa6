//! Exchanges schemas with plugins, and finds those of the results of transforms.
//!
//! Kafka Connect's transforms get each payload beside its schema, and keep that up to date. For all others, the schema is learned from the results.

use super::converters::{Converters, address};
use super::map::{HEADERS, Item, Mapped, ROOM, map, quoted};
use crate::convert::Envelope;
use crate::error::TaskError;
use crate::record_schema::{RecordSchema, Schemas};
use crate::rows::{Effects, Rows};
use millrace_connector_config::Converter;
use millrace_metadata::ConnectorKind;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::NewRecord;
use millrace_model::record::encode::HeaderSource;
use millrace_schema::Part;
use millrace_schema::connect::{ConnectSchema, Conversion, Original};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

impl RecordSchema {
    /// Returns the JSON of a key or a value. A key whose schema is a string is its text.
    pub(super) fn json_of<'a>(&self, part: Part, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, String> {
        if part == Part::Key && self.schema.is_text() { quoted(bytes).map(Cow::Owned) } else { Ok(bytes.into()) }
    }
}

/// Adds the headers with the schemas, wherever these change. Returns the first records that have about `most` bytes with them.
pub(crate) fn announce(rows: &Rows, schemas: &[Schemas], most: usize) -> Result<Rows, TaskError> {
    let mut batch = BatchBuilder::new();
    let mut sources = Vec::new();
    let mut bytes = 0;
    let mut known = [None, None];
    for ((source, record), of_row) in rows.iter().zip(schemas) {
        if bytes > most && sources.last() != Some(&source) {
            break;
        }
        let mut headers = record.headers.to_pairs();
        for (((name, part), schema), known) in
            HEADERS.iter().zip([record.key, record.value]).zip(of_row).zip(&mut known)
        {
            let new = schema.as_ref().map(address);
            if part.is_some() && std::mem::replace(known, new) != new {
                headers.push((name, Some(schema.as_ref().map_or("null", |it| &it.json).as_bytes())));
            }
        }
        let record = NewRecord { headers: HeaderSource::Pairs(&headers), ..record };
        bytes += record.bytes();
        record.append_to(&mut batch)?;
        sources.push(source);
    }
    Rows::built(batch, sources)
}

impl Converters {
    /// Returns the schemas that a source has announced for the records of a round, or none if it does not do that.
    pub fn announced<'a>(
        &self,
        records: impl Iterator<Item = (&'a str, NewRecord<'a>)>,
    ) -> Result<Vec<Schemas>, TaskError> {
        let (mut all, mut by_topic) = (Vec::new(), BTreeMap::<_, Schemas>::new());
        let is_announcing = self.exchanges_schemas && !self.setting().is_empty();
        for (topic, record) in records.take_while(|_| is_announcing) {
            let current = by_topic.entry(topic).or_default();
            for (name, json) in record.headers.to_pairs() {
                let Some((_, slot)) = HEADERS.iter().zip(&mut *current).find(|(known, _)| **known == name) else {
                    continue;
                };
                let parsed = json.filter(|json| *json != b"null").map(|json| self.parse(json, None)).transpose();
                *slot = parsed.map_err(|it| {
                    self.registries.fail(format!("the source has an invalid schema for {topic}: {it}"))
                })?;
            }
            all.push(current.clone());
        }
        Ok(all)
    }

    /// Returns the records as the transforms get them. `schemas` are by their sources.
    pub fn expose(&self, rows: &Rows, schemas: &[Schemas], effects: &mut Effects) -> Result<Rows, TaskError> {
        if !self.settings.typed.transforms_keep_schemas && self.kind == ConnectorKind::Sink {
            return Ok(rows.clone());
        }
        let wrap = |known: &RecordSchema, item: Item<'_>, out: &mut Vec<u8>| {
            out.extend([&br#"{"schema":"#[..], known.json.as_bytes(), br#","payload":"#].concat());
            let json = known.json_of(item.part, item.bytes)?;
            known
                .schema
                .convert(Conversion::ToPayload, &json, out)
                .map(|()| out.push(b'}'))
                .map_err(|it| it.to_string())
        };
        let step = |item: Item<'_>, out: &mut Vec<u8>| match item.of(schemas.get(item.source)) {
            Some(known) if self.settings.typed.transforms_keep_schemas => wrap(known, item, out).into(),
            _ => Mapped::Same,
        };
        Ok(map(rows, effects, ROOM, step)?.0)
    }

    /// Returns the results of the transforms as plain JSON, with the schemas of each. `originals` are the records before [`Self::expose`].
    pub fn describe(
        &self,
        results: Rows,
        (originals, schemas): (&Rows, &[Schemas]),
        effects: &mut Effects,
    ) -> Result<(Rows, Vec<Schemas>), TaskError> {
        let mut found = vec![Schemas::default(); results.sources.len()];
        let mut note = |item: Item<'_>, schema| {
            if let Some([key, value]) = found.get_mut(item.row) {
                *item.part.of(key, value) = schema;
            }
        };
        let (rows, kept) = if self.settings.typed.transforms_keep_schemas {
            map(&results, effects, usize::MAX, |item, out| match self.unwrap(item, schemas, out) {
                Ok(None) => Mapped::Same,
                unwrapped => unwrapped.map(|schema| note(item, schema)).into(),
            })?
        } else if self.kind == ConnectorKind::Sink && !self.exchanges_schemas {
            return Ok((results, Vec::new()));
        } else {
            let originals = BTreeMap::from_iter(originals.iter().map(|(source, it)| (source, [it.key, it.value])));
            let learn = |item: Item<'_>| self.learn(item, originals.get(&item.source), schemas.get(item.source));
            // With this first pass, the records of a batch share the schema that its later ones need.
            for (row, (source, record)) in results.iter().enumerate() {
                let parts = Part::BOTH.into_iter().filter_map(|part| Some((part, part.of(record.key, record.value)?)));
                parts.for_each(|(part, bytes)| drop(learn(Item { row, source, part, bytes, headers: &[] })));
            }
            map(&results, effects, usize::MAX, |item, _| match learn(item) {
                Err(reason) if self.kind == ConnectorKind::Source => Mapped::Refused(reason),
                learned => {
                    note(item, learned.unwrap_or_default());
                    Mapped::Same
                }
            })?
        };
        Ok((rows, kept.iter().filter_map(|row| found.get(*row).cloned()).collect()))
    }

    /// Writes the payload of a result of Kafka Connect's transforms, and returns its schema. Returns `None` if it had none before them.
    fn unwrap(
        &self,
        item: Item<'_>,
        schemas: &[Schemas],
        out: &mut Vec<u8>,
    ) -> Result<Option<Arc<RecordSchema>>, String> {
        let is_from_value = self.settings.typed.makes_key && matches!(schemas.get(item.source), Some([_, Some(_)]));
        let envelope = (item.of(schemas.get(item.source)).is_some() || item.part == Part::Key && is_from_value)
            .then(|| serde_json::from_slice::<Envelope<'_>>(item.bytes).ok());
        let Some(Envelope { schema, payload }) = envelope.flatten() else { return Ok(None) };
        let writer = item.of(schemas.get(item.source)).and_then(|it| it.writer.as_ref());
        let known = self.parse(if schema.get() == "null" { b"{}" } else { schema.get().as_bytes() }, writer)?;
        let [of_keys, _] = self.settings.converters;
        match item.part == Part::Key && known.schema.is_text() && of_keys == Converter::Bytes {
            true => out.extend(serde_json::from_str::<String>(payload.get()).map_err(|_| "it is no string")?.bytes()),
            false => {
                let converted = known.schema.convert(Conversion::FromPayload, payload.get().as_bytes(), out);
                converted.map_err(|error| error.to_string())?;
            }
        }
        Ok(Some(known))
    }

    /// Returns the schema of a result of other transforms. A part that had none may have been made of the other one.
    fn learn(
        &self,
        item: Item<'_>,
        originals: Option<&[Option<&[u8]>; 2]>,
        schemas: Option<&Schemas>,
    ) -> Result<Option<Arc<RecordSchema>>, String> {
        let other = Item { part: item.part.of(Part::Value, Part::Key), ..item };
        let is_wanted = self.kind == ConnectorKind::Source && self.typing(item.part).converter().is_some();
        let from = if item.of(schemas).is_none() && is_wanted { other } else { item };
        let Some(declared) = from.of(schemas) else { return Ok(None) };
        let original = declared.json_of(from.part, from.of(originals).copied().unwrap_or(b"null"))?;
        let is_text = item.part == Part::Key
            && !item.bytes.starts_with(b"{")
            && (declared.schema.is_text() || *original != *item.bytes);
        let json = if is_text { quoted(item.bytes)?.into() } else { Cow::Borrowed(item.bytes) };
        let key = (item.part.name(), address(declared));
        let known = self.learned.get(&key).map(|[_, known]| known);
        let original = Original { schema: &declared.schema, json: &original };
        let learned = ConnectSchema::after_transforms(known.as_ref().map(|it| &it.schema), &json, original);
        let Some(new) = learned.map_err(|error| error.to_string())? else { return Ok(known) };
        let new = RecordSchema::new(new, declared.writer.as_ref());
        self.learned.put(key, [Arc::clone(declared), Arc::clone(&new)], &new);
        Ok(Some(new))
    }
}
