//! Turns a record into commands.

use crate::config::{Config, DataType};
use crate::position;
use crate::resp::Pipeline;
use millrace::Record;
use millrace::connector::{Problem, SinkRecords};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// A part of the template for keys.
#[derive(PartialEq, Eq)]
enum Segment {
    Text(String),
    Topic,
    Partition,
    Key,
}

fn template(config: &Config) -> Result<Vec<Segment>, Problem> {
    let problem = |reason| Problem::new("redis.keyspace", reason);
    let mut pieces = config.redis_keyspace.split("${");
    let mut segments = vec![Segment::Text(pieces.next().unwrap_or_default().to_owned())];
    for piece in pieces {
        let (variable, text) = match piece.split_once('}') {
            Some(("topic", text)) => (Segment::Topic, text),
            Some(("partition", text)) => (Segment::Partition, text),
            Some(("key", text)) => (Segment::Key, text),
            _ => return Err(problem("write only ${topic}, ${partition} and ${key} as variables")),
        };
        segments.extend([variable, Segment::Text(text.to_owned())]);
    }
    match (config.redis_type.is_collection(), config.redis_keyspace.is_empty()) {
        (true, true) => return Err(problem("write the key of the stream or list, such as ${topic}")),
        (false, true) => segments.push(Segment::Key),
        (false, false) if !segments.contains(&Segment::Key) => {
            segments.extend([Segment::Text(config.redis_separator.clone()), Segment::Key]);
        }
        _ => {}
    }
    Ok(segments)
}

pub struct Commands {
    data_type: DataType,
    template: Vec<Segment>,
    ttl: Option<String>,
    maxlen: Option<String>,
    /// The key of the last record.
    key: Vec<u8>,
}

impl Commands {
    pub fn new(config: &Config) -> Result<Self, Problem> {
        Ok(Self {
            data_type: config.redis_type,
            template: template(config)?,
            ttl: (config.redis_key_ttl > 0).then(|| config.redis_key_ttl.to_string()),
            maxlen: config.redis_stream_maxlen.map(|most| most.to_string()),
            key: Vec::new(),
        })
    }

    /// Returns the key in Redis, or the reason why the record has none.
    pub fn key(&mut self, records: &SinkRecords<'_>, record: Record<'_>) -> Result<&[u8], &'static str> {
        let mut number = itoa::Buffer::new();
        self.key.clear();
        for segment in &self.template {
            self.key.extend_from_slice(match segment {
                Segment::Text(text) => text.as_bytes(),
                Segment::Topic => records.topic.as_bytes(),
                Segment::Partition => number.format(records.partition).as_bytes(),
                Segment::Key => record.key().ok_or("the record has no key, but the key in Redis is made from it")?,
            });
        }
        if self.key.starts_with(position::PREFIX.as_bytes()) {
            return Err("keys that begin with millrace:position: are reserved");
        }
        Ok(&self.key)
    }

    /// Fails if the record would write to one of the keys that have another type. Removes a key that the record deletes.
    pub fn check_type(
        &mut self,
        wrong_keys: &mut BTreeSet<Vec<u8>>,
        records: &SinkRecords<'_>,
        record: Record<'_>,
    ) -> Result<(), String> {
        if !wrong_keys.is_empty() && wrong_keys.contains(self.key(records, record)?) {
            if record.value().is_some() || self.data_type.is_collection() {
                return Err(format!("WRONGTYPE the key exists in Redis, and is no {}", self.data_type.name()));
            }
            wrong_keys.remove(&self.key);
        }
        Ok(())
    }

    /// Adds the commands for a record. Fails with the reason, and adds none, if the record cannot be written.
    pub fn write(&mut self, out: &mut Pipeline, records: &SinkRecords<'_>, record: Record<'_>) -> Result<(), String> {
        self.key(records, record)?;
        let (key, ttl) = (self.key.as_slice(), self.ttl.as_deref().map(str::as_bytes));
        match (self.data_type, record.value(), ttl) {
            (DataType::String | DataType::Hash, None, _) => out.command(&[b"DEL", key]),
            (DataType::String, Some(value), None) => out.command(&[b"SET", key, value]),
            (DataType::String, Some(value), Some(ttl)) => out.command(&[b"SET", key, value, b"EX", ttl]),
            (DataType::Hash, Some(value), _) => write_hash(out, key, value)?,
            (DataType::List, Some(value), _) => out.command(&[b"RPUSH", key, value]),
            (DataType::List, None, _) => return Err("a tombstone cannot be added to a list".to_owned()),
            (DataType::Stream, ..) => self.write_entry(out, record)?,
        }
        if let Some(ttl) = ttl.filter(|_| self.data_type != DataType::String) {
            out.command(&[b"EXPIRE", key, ttl]);
        }
        Ok(())
    }

    fn write_entry(&self, out: &mut Pipeline, record: Record<'_>) -> Result<(), &'static str> {
        let field = |name: &'static [u8], value| Some([name, value?]);
        let fields = [field(b"key", record.key()), field(b"value", record.value())];
        if fields == [None, None] {
            return Err("a record with neither key nor value cannot be added to a stream");
        }
        let trim = self.maxlen.iter().flat_map(|most| [b"MAXLEN".as_slice(), b"~", most.as_bytes()]);
        let head = [b"XADD".as_slice(), &self.key].into_iter().chain(trim).chain([b"*".as_slice()]);
        let arguments = head.chain(fields.into_iter().flatten().flatten());
        out.begin(arguments.clone().count());
        arguments.for_each(|argument| out.argument(argument));
        Ok(())
    }
}

/// Sets the members of a JSON object as fields, and deletes those that are null.
fn write_hash(out: &mut Pipeline, key: &[u8], value: &[u8]) -> Result<(), String> {
    let invalid = |error| format!("the value is no JSON object: {error}");
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(value).map_err(invalid)?;
    json_scan::check_names(value).map_err(|error| error.to_string())?;
    let (mut set, mut deleted) = (Vec::new(), Vec::new());
    for (name, value) in &members {
        match value.get() {
            "null" => deleted.push(Cow::from(name)),
            json if json.starts_with('"') => {
                set.extend([name.into(), Cow::Owned(serde_json::from_str::<String>(json).map_err(invalid)?)]);
            }
            json => set.extend([Cow::from(name), json.into()]),
        }
    }
    for (command, arguments) in [(b"HSET", set), (b"HDEL", deleted)].iter().filter(|(_, it)| !it.is_empty()) {
        out.begin(2 + arguments.len());
        out.argument(*command);
        out.argument(key);
        arguments.iter().for_each(|argument| out.argument(argument.as_bytes()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::connector::read_config;
    use millrace::testing::{TestBatch, TestRecord};

    fn config(data_type: &str, settings: &[(&str, &str)]) -> Config {
        read_config(crate::config::FIELDS, &[&[("redis.type", data_type)], settings].concat()).unwrap()
    }

    /// Returns the words of the commands, or the reason for the rejection.
    fn written(data_type: &str, settings: &[(&str, &str)], record: TestRecord) -> String {
        let (batch, mut out) = (TestBatch::from([record]), Pipeline::default());
        let records = SinkRecords { topic: "t", partition: 3, offsets: &[0], batch: batch.batch() };
        if let Err(reason) =
            Commands::new(&config(data_type, settings)).unwrap().write(&mut out, &records, batch.record(0))
        {
            assert!(out.bytes.is_empty());
            return reason;
        }
        let (mut input, mut commands, mut buffer) = (out.bytes.as_slice(), Vec::new(), Vec::new());
        while let Ok(crate::resp::Reply::Array(count)) = crate::resp::read(&mut input, &mut buffer) {
            let word = |_| match crate::resp::read(&mut input, &mut buffer).unwrap() {
                crate::resp::Reply::Text(word) => String::from_utf8_lossy(word).into_owned(),
                other => panic!("{other:?}"),
            };
            commands.push((0..count).map(word).collect::<Vec<_>>().join(" "));
        }
        assert!(input.is_empty());
        commands.join("; ")
    }

    fn record(value: &str) -> TestRecord {
        TestRecord::new().key("k").value(value)
    }

    #[test]
    fn each_type_has_its_commands() {
        let ttl = [("redis.key.ttl", "9")];
        assert_eq!(written("STRING", &ttl, record("a\r\nb")), "SET t:k a\r\nb EX 9");
        assert_eq!(written("hash", &[], TestRecord::new().key("k")), "DEL t:k");
        assert_eq!(written("LIST", &ttl, record("v")), "RPUSH t v; EXPIRE t 9");
        assert_eq!(
            written("STREAM", &[("redis.stream.maxlen", "5")], record("v")),
            "XADD t MAXLEN ~ 5 * key k value v"
        );
        assert_eq!(written("STREAM", &[], TestRecord::new().key("k")), "XADD t * key k");
    }

    #[test]
    fn members_become_fields() {
        let value = r#"{"a": "x\ty", "b": 1.50, "c": null, "d": {"e": []}}"#;
        assert_eq!(written("HASH", &[], record(value)), "HSET t:k a x\ty b 1.50 d {\"e\": []}; HDEL t:k c");
        assert_eq!(written("HASH", &[], record("{}")), "");
    }

    #[test]
    fn the_keyspace_is_a_prefix_or_a_template() {
        for (keyspace, key) in [("", "k"), ("p", "p:k"), ("{${key}}/${topic}-${partition}", "{k}/t-3")] {
            assert_eq!(written("STRING", &[("redis.keyspace", keyspace)], record("v")), format!("SET {key} v"));
        }
        for keyspace in ["", "${other}", "${topic"] {
            assert_eq!(config("LIST", &[("redis.keyspace", keyspace)]).problems()[0].field, "redis.keyspace");
        }
    }

    #[test]
    fn records_that_do_not_fit_are_rejected() {
        for value in ["[1]", "{", r#"{"a": "\ud800"}"#, &format!("{{\"a\":{}", "[".repeat(100_000))] {
            assert!(written("HASH", &[], record(value)).starts_with("the value is no JSON object"));
        }
        assert!(written("HASH", &[], record(r#"{"a": null, "a": 1}"#)).starts_with("ambiguous JSON at byte 12"));
        assert!(written("STRING", &[], TestRecord::new().value("v")).contains("has no key"));
        assert!(written("LIST", &[], TestRecord::new()).contains("tombstone"));
        assert!(written("STREAM", &[], TestRecord::new()).contains("neither key nor value"));
        let hostile = TestRecord::new().key("millrace:position:c:t:3").value("0");
        assert!(written("STRING", &[("redis.keyspace", "")], hostile).contains("reserved"));
    }
}
