//! Writes Debezium's change events. All that is constant for a table is prepared once, and the buffers are reused.

use crate::columns::Concealment;
use crate::config::{Config, DecimalMode};
use crate::progress::Lsn;
use crate::table::{Column, TableName};
use millrace::connector::{Error, Polled, SourceRecord};
use postgres_client::UNAVAILABLE_VALUE;
use serde_json::json;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    Create,
    Update,
    Delete,
    Truncate,
}

impl Operation {
    pub const fn code(self) -> &'static str {
        match self {
            Self::Read => "r",
            Self::Create => "c",
            Self::Update => "u",
            Self::Delete => "d",
            Self::Truncate => "t",
        }
    }
}

/// The value of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell<'a> {
    Null,
    Text(&'a [u8]),
    /// A TOAST value that an update has not changed.
    Unchanged,
    /// A column that the row before a change does not have.
    Absent,
}

const NUMERIC: u32 = 1700;

/// How the text of a type becomes JSON.
#[derive(Clone, Copy, Debug)]
enum Notation {
    Boolean,
    Integer,
    Float,
    Text,
    Concealed(Concealment),
}

impl Notation {
    fn configured(config: &Config, table: &TableName, column: &Column) -> Self {
        // These are name, text, character and varchar. A part of the text of another type would be a wrong value.
        let is_text = matches!(column.type_id, 19 | 25 | 1042 | 1043);
        match config.column.concealment(table, &column.name) {
            Some(concealment) if is_text || matches!(concealment, Concealment::Mask(_)) => Self::Concealed(concealment),
            _ if column.type_id == NUMERIC && config.decimal_handling_mode == DecimalMode::Double => Self::Float,
            _ => Self::of(column.type_id),
        }
    }

    const fn of(type_id: u32) -> Self {
        match type_id {
            16 => Self::Boolean,
            // These are int8, int2, int4 and oid.
            20 | 21 | 23 | 26 => Self::Integer,
            700 | 701 => Self::Float,
            _ => Self::Text,
        }
    }

    fn write(self, text: &[u8], json: &mut Vec<u8>) {
        let is_integer = || {
            let digits = text.strip_prefix(b"-").unwrap_or(text);
            !digits.is_empty() && digits.iter().all(u8::is_ascii_digit)
        };
        match self {
            Self::Boolean => json.extend_from_slice(if text == b"t" { b"true" } else { b"false" }),
            Self::Integer if is_integer() => json.extend_from_slice(text),
            // The fraction tells a consumer without a schema that the column is no integer.
            Self::Float if is_integer() => json.extend(text.iter().chain(b".0")),
            Self::Float if serde_json::from_slice::<f64>(text).is_ok() => json.extend_from_slice(text),
            Self::Concealed(concealment) => write_string(concealment.apply(text).as_bytes(), json),
            _ => write_string(text, json),
        }
    }
}

fn write_string(text: &[u8], json: &mut Vec<u8>) {
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) & (*byte != b'"') & (*byte != b'\\');
    if text.iter().all(is_plain) {
        json.push(b'"');
        json.extend_from_slice(text);
        json.push(b'"');
    } else {
        // Writing a string to a vector cannot fail.
        drop(serde_json::to_writer(json, &String::from_utf8_lossy(text)));
    }
}

#[derive(Debug)]
struct ColumnFormat {
    /// The quoted name and the colon.
    label: String,
    notation: Notation,
    /// Whether the key of the record has it.
    is_key: bool,
    /// Whether the rows in the value have it.
    is_included: bool,
}

/// The constant parts of the events of a table.
#[derive(Debug)]
pub struct TableFormat {
    topic: String,
    /// The beginning of the field `source`.
    source: String,
    columns: Vec<ColumnFormat>,
    has_key: bool,
    /// Whether the records have another key than the table.
    pub has_chosen_key: bool,
}

impl TableFormat {
    pub fn new(config: &Config, name: &TableName, columns: &[Column]) -> Result<Self, Error> {
        let mut columns = columns.to_vec();
        let has_chosen_key = config.message_key_columns.apply(name, &mut columns)?;
        let notation = |column: &Column| Notation::configured(config, name, column);
        if let Some(column) = columns.iter().find(|it| it.is_key && matches!(notation(it), Notation::Concealed(_))) {
            let advice = "choose another key with `message.key.columns`, or use the transform hash-fields";
            return Err(Error::fatal(format!(
                "{name}.{} is in the key, so it cannot be masked or truncated; {advice}",
                column.name
            )));
        }
        let texts = [&config.topic_prefix, &config.database_dbname, &name.schema, &name.table];
        let [server, db, schema, table] = texts.map(|text| json!(text));
        let format = |column: &Column| ColumnFormat {
            label: format!("{}:", json!(column.name)),
            notation: notation(column),
            is_key: column.is_key,
            is_included: config.column.includes(name, &column.name),
        };
        Ok(Self {
            topic: name.topic(&config.topic_prefix),
            source: format!(
                r#","source":{{"connector":"postgresql","name":{server},"db":{db},"schema":{schema},"table":{table}"#
            ),
            columns: columns.iter().map(format).collect(),
            has_key: columns.iter().any(|column| column.is_key),
            has_chosen_key,
        })
    }

    /// Returns true if the records of two rows have different keys.
    pub fn keys_differ<'a, 'b>(&self, pairs: impl Iterator<Item = (Cell<'a>, Cell<'b>)>) -> bool {
        self.columns.iter().zip(pairs).any(|(column, (one, other))| column.is_key && one != other)
    }

    /// Returns the key of a row as JSON.
    pub fn key<'a>(&self, row: impl Iterator<Item = Cell<'a>>) -> Vec<u8> {
        let mut json = Vec::new();
        self.write_row(row, |column| column.is_key, &mut json);
        json
    }

    fn write_row<'a>(
        &self,
        row: impl Iterator<Item = Cell<'a>>,
        wanted: impl Fn(&ColumnFormat) -> bool,
        json: &mut Vec<u8>,
    ) {
        json.push(b'{');
        let start = json.len();
        for (column, cell) in
            self.columns.iter().zip(row).filter(|(column, cell)| wanted(column) && *cell != Cell::Absent)
        {
            if json.len() > start {
                json.push(b',');
            }
            json.extend_from_slice(column.label.as_bytes());
            match cell {
                Cell::Text(text) => column.notation.write(text, json),
                _ if matches!(column.notation, Notation::Concealed(Concealment::Mask(_))) => {
                    column.notation.write(&[], json)
                }
                Cell::Unchanged => write_string(UNAVAILABLE_VALUE.as_bytes(), json),
                Cell::Null | Cell::Absent => json.extend_from_slice(b"null"),
            }
        }
        json.push(b'}');
    }
}

/// The transaction or the snapshot to which events belong.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub lsn: Lsn,
    /// The id of the transaction. A snapshot has none.
    pub xid: Option<u32>,
    /// The time of the commit or of the snapshot, in milliseconds since the Unix epoch.
    pub time: i64,
}

/// A change of a row or of a table.
pub struct Event<'a, B, A> {
    pub operation: Operation,
    pub before: Option<B>,
    pub after: Option<A>,
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

/// The type of a row that an event does not have.
pub type NoRow = std::iter::Empty<Cell<'static>>;

impl<A> Event<'_, NoRow, A> {
    pub const fn new_row(operation: Operation, after: A) -> Self {
        Self { operation, before: None, after: Some(after), headers: &[] }
    }
}

impl Event<'_, NoRow, NoRow> {
    pub const TRUNCATE: Self = Self { operation: Operation::Truncate, before: None, after: None, headers: &[] };
}

#[derive(Debug, Default)]
pub struct EventWriter {
    key: Vec<u8>,
    value: Vec<u8>,
    /// The end of the field `source`.
    origin: Vec<u8>,
    /// The end of the value, after the operation.
    end: String,
}

impl EventWriter {
    /// Sets the field `ts_ms` of the following events.
    pub fn set_time(&mut self, now: i64) {
        self.end = format!(r#"","ts_ms":{now}}}"#);
    }

    pub fn set_origin(&mut self, origin: Origin) {
        let (mut time, mut xid, mut lsn) = (itoa::Buffer::new(), itoa::Buffer::new(), itoa::Buffer::new());
        let (snapshot, xid) = origin.xid.map_or(("true", "null"), |number| ("false", xid.format(number)));
        let (time, lsn) = (time.format(origin.time), lsn.format(origin.lsn.get()));
        self.origin.clear();
        for piece in [r#","snapshot":""#, snapshot, r#"","ts_ms":"#, time, r#","txId":"#, xid, r#","lsn":"#, lsn, "}"] {
            self.origin.extend_from_slice(piece.as_bytes());
        }
    }

    pub fn push<'b, 'a, B, A>(&mut self, table: &TableFormat, event: Event<'_, B, A>, polled: &mut Polled)
    where
        B: Iterator<Item = Cell<'b>> + Clone,
        A: Iterator<Item = Cell<'a>> + Clone,
    {
        self.key.clear();
        match (&event.before, &event.after) {
            (_, Some(after)) if table.has_key => table.write_row(after.clone(), |column| column.is_key, &mut self.key),
            (Some(before), _) if table.has_key => {
                table.write_row(before.clone(), |column| column.is_key, &mut self.key)
            }
            _ => {}
        }
        self.value.clear();
        self.write_field(table, r#"{"before":"#, event.before);
        self.write_field(table, r#","after":"#, event.after);
        let operation = event.operation.code().as_bytes();
        for piece in [table.source.as_bytes(), &self.origin, br#","op":""#, operation, self.end.as_bytes()] {
            self.value.extend_from_slice(piece);
        }
        let key = Some(self.key.as_slice()).filter(|key| !key.is_empty());
        let partition = key.is_none().then_some(0);
        polled.push(
            &table.topic,
            SourceRecord { key, partition, headers: event.headers, ..SourceRecord::value(&self.value) },
        );
    }

    /// Adds a tombstone for the key of the last event, if it had one.
    pub fn push_tombstone(&self, table: &TableFormat, polled: &mut Polled) {
        if !self.key.is_empty() {
            polled.push(&table.topic, SourceRecord { key: Some(&self.key), ..SourceRecord::default() });
        }
    }

    fn write_field<'a>(&mut self, table: &TableFormat, label: &str, row: Option<impl Iterator<Item = Cell<'a>>>) {
        self.value.extend_from_slice(label.as_bytes());
        match row {
            Some(row) => table.write_row(row, |column| column.is_included, &mut self.value),
            None => self.value.extend_from_slice(b"null"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_json_has_no_number_for_are_strings() {
        let cases: [(u32, &[u8], &str); 8] = [
            (20, b"-9223372036854775808", "-9223372036854775808"),
            (23, b"1,\"x\":2", r#""1,\"x\":2""#),
            (701, b"3", "3.0"),
            (701, b"1e+30", "1e+30"),
            (700, b"-Infinity", "\"-Infinity\""),
            (1700, b"1.50", "\"1.50\""),
            (16, b"f", "false"),
            (25, b"\\\n\x01\xc3\xa4\xff", "\"\\\\\\n\\u0001\u{e4}\u{fffd}\""),
        ];
        for (type_id, text, expected) in cases {
            let mut json = Vec::new();
            Notation::of(type_id).write(text, &mut json);
            assert_eq!(String::from_utf8(json).unwrap(), expected);
        }
    }

    #[test]
    fn an_event_is_the_envelope_of_debezium() {
        let column = |name: &str, is_key| Column { name: name.into(), type_id: 23, is_key };
        let config = crate::config::tests::config(&[]).unwrap();
        let table =
            TableFormat::new(&config, &TableName::new("s", "a\"b"), &[column("n", false), column("id", true)]).unwrap();
        let (mut writer, mut polled) = (EventWriter::default(), Polled::default());
        writer.set_time(9);
        writer.set_origin(Origin { lsn: Lsn::new(5), xid: Some(6), time: 7 });
        writer.push(&table, Event::new_row(Operation::Create, [Cell::Null, Cell::Text(b"1")].into_iter()), &mut polled);
        let (topic, record, _) = polled.records().next().unwrap();
        assert_eq!((topic, record.key()), ("p.s.a_b", Some(&br#"{"id":1}"#[..])));
        let source = json!({"connector": "postgresql", "name": "p", "db": "d", "schema": "s", "table": "a\"b",
            "snapshot": "false", "ts_ms": 7, "txId": 6, "lsn": 5});
        let expected = json!({"before": null, "after": {"n": null, "id": 1}, "source": source, "op": "c", "ts_ms": 9});
        assert_eq!(record.json::<serde_json::Value>().unwrap(), expected);
    }
}
