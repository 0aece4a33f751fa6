//! Passes events to the topics of their collections.

use crate::config::Config;
use crate::event::{Event, Format};
use crate::exclusion::Rule;
use crate::progress::Progress;
use crate::schema;
use crate::selection::Filter;
use bson::RawBsonRef;
use change_events::Operation;
use millrace::connector::{Error, Polled, Problem, SourceRecord};
use mongodb_client::json::ValueError;
use std::collections::BTreeMap;
use std::time::Duration;

/// The header of an event without its document, which a later event deletes.
const PROVISIONAL: &str = "__millrace.provisional";

struct Topic {
    name: String,
    excluded: Vec<Vec<String>>,
    /// The headers with the schemas of its keys and values.
    schemas: Vec<(&'static str, String)>,
    /// The last poll that had these headers.
    announced_in: u64,
}

pub struct Topics {
    prefix: String,
    filter: Filter,
    rules: Vec<Rule>,
    format: Format,
    typed_parts: Vec<String>,
    has_tombstones: bool,
    /// By the name of the collection.
    topics: BTreeMap<String, Topic>,
    poll: u64,
    /// The field `ts_ms`, which never decreases.
    now: i64,
    is_after_truncation: bool,
}

impl Topics {
    pub fn new(config: &Config) -> Result<Self, Problem> {
        let format = Format::new(config);
        Ok(Self {
            prefix: config.topic_prefix.clone(),
            filter: config.selection()?.compile()?,
            rules: config.exclusions()?,
            // Objects have no schema of their own, so the broker takes that of the subject.
            typed_parts: if format.has_objects { Vec::new() } else { config.record_schemas.clone() },
            format,
            has_tombstones: config.tombstones_on_delete,
            topics: BTreeMap::new(),
            poll: 0,
            now: 0,
            is_after_truncation: false,
        })
    }

    pub const fn filter(&self) -> &Filter {
        &self.filter
    }

    pub fn begin_poll(&mut self) {
        self.poll += 1;
        self.now = self.now.max(millrace::now());
    }

    pub fn forget(&mut self, collection: &str) {
        self.topics.remove(collection);
    }

    fn topic_name(&self, collection: &str) -> String {
        let is_invalid = |character| character != '.' && !change_events::is_topic_character(character);
        format!("{}.{}", self.prefix, collection.replace(is_invalid, "_"))
    }

    fn add(&mut self, collection: &str, progress: &mut Progress) -> Result<(), Error> {
        let name = self.topic_name(collection);
        let is_rival =
            |other: &&str| *other != collection && self.topic_name(other) == name && self.filter.includes(other);
        if let Some(other) = progress.collections().find(is_rival) {
            return Err(Error::fatal(format!(
                "{collection} and {other} would share the topic {name}; exclude one of them"
            )));
        }
        if progress.get(collection).is_none() {
            progress.update(collection);
        }
        let rules = self.rules.iter().filter(|rule| rule.collections.matches(collection));
        let excluded = rules.map(|rule| rule.path.clone()).collect();
        let schema_of = |part: &String| match part.as_str() {
            "key" => ("__connect.key.schema", schema::key(&name)),
            _ => ("__connect.value.schema", schema::envelope(&name)),
        };
        let schemas = self.typed_parts.iter().map(schema_of).collect();
        self.topics.insert(collection.to_owned(), Topic { name, excluded, schemas, announced_in: 0 });
        Ok(())
    }

    /// Adds the records for an event, if its collection is included.
    pub fn push(
        &mut self,
        collection: &str,
        event: &Event<'_>,
        progress: &mut Progress,
        polled: &mut Polled,
    ) -> Result<(), Error> {
        if !self.topics.contains_key(collection) && self.filter.includes(collection) {
            self.add(collection, progress)?;
        }
        let Some(topic) = self.topics.get_mut(collection) else { return Ok(()) };

        // Only `ts_ms` orders a truncation with the events in other partitions. The pause keeps that time from passing
        // the clock, with which the next task begins.
        let truncates = event.operation == Operation::Truncate;
        if std::mem::replace(&mut self.is_after_truncation, truncates) != truncates || truncates {
            std::thread::sleep(Duration::from_millis(1));
            self.now += 1;
        }

        let mut key = String::new();
        let mut value = String::with_capacity(1024);
        let excluded: Vec<_> = topic.excluded.iter().map(Vec::as_slice).collect();
        let mut write = || {
            if let Some(id) = event.id {
                self.format.write_key(id, &mut key).map_err(|error| error.within("_id"))?;
            }
            self.format.write_value(collection, event, &excluded, self.now, &mut value)?;
            if let Some(id) = event.id.filter(|_| self.format.has_objects) {
                check_id_type(collection, id, progress)?;
            }
            event.refusal.map_or(Ok(()), |reason| Err(ValueError::new(reason)))
        };
        let written = write();

        let mut headers = Vec::new();
        if std::mem::replace(&mut topic.announced_in, self.poll) != self.poll {
            headers.extend(topic.schemas.iter().map(|(name, schema)| (*name, Some(schema.as_bytes()))));
        }
        headers.extend(event.is_provisional.then_some((PROVISIONAL, Some(&b"true"[..]))));
        let key = event.id.map(|_| key.as_bytes());
        let partition = truncates.then_some(0);
        let record = SourceRecord { key, partition, headers: &headers, ..SourceRecord::value(value.as_bytes()) };
        if let Err(error) = written {
            // The value can be cut off. The key tells an operator which document to correct.
            polled.reject(&topic.name, record, format_args!("a document of {collection}: {error}"));
            return Ok(());
        }
        polled.push(&topic.name, record);
        if event.operation == Operation::Delete && self.has_tombstones {
            polled.push(&topic.name, SourceRecord { key, ..SourceRecord::default() });
        }
        Ok(())
    }
}

/// In plain JSON, an ObjectId equals the string of its digits. Two such documents would become one row.
fn check_id_type(collection: &str, id: RawBsonRef<'_>, progress: &mut Progress) -> Result<(), ValueError> {
    let found = match id {
        RawBsonRef::Int32(_) | RawBsonRef::Int64(_) | RawBsonRef::Double(_) => "Number".to_owned(),
        _ => format!("{:?}", id.element_type()),
    };
    match progress.get(collection).and_then(|offset| offset.id_type.as_ref()) {
        None => progress.update(collection).id_type = Some(found),
        Some(first) if *first == found => {}
        Some(first) => {
            let advice = "give all documents one type of _id, or set document.format to string";
            return Err(
                ValueError::new(format!("it has the type {found}, and others have {first}; {advice}")).within("_id")
            );
        }
    }
    Ok(())
}
