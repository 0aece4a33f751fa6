//! Writes JSON objects and change events to PostgreSQL tables. The README states the guarantee.
//!
//! `put` writes into an open transaction, and `flush` commits it with the positions. So the position passes a rejected record only
//! after the broker has decided to skip that record.

mod change;
mod config;
mod record;
mod statement;
mod table;
mod transaction;
mod writer;

use change::Changes;
use config::Config;
use millrace::Record;
use millrace::connector::{Error, Field, Position, Problem, Sink, SinkRecords, Task, Unconfirmed};
use postgres_client::{Connection, Protocol};
use record::{Operation, Parsed};
use std::collections::BTreeMap;
use table::Table;
use transaction::{Transaction, WriteError};
use writer::Writer;

struct PostgresSink {
    config: Config,
    transaction: Transaction,
    /// The tables by their quoted names.
    tables: BTreeMap<String, Table>,
    /// The buffer for the data of `COPY`.
    data: Vec<u8>,
}

impl Sink for PostgresSink {
    type Config = Config;
    const FIELDS: &[Field] = config::FIELDS;

    fn validate(config: &Config) -> Vec<Problem> {
        config.problems()
    }

    fn open(config: Config, task: &Task, assigned: &[Position]) -> Result<Self, Error> {
        let connection = Connection::open(&config.connection(&task.connector), Protocol::Sql)?;
        let offsets = config.offsets_table()?;
        let subject = format!("the table {offsets} (`offsets.table`)");
        let transaction = Transaction::claim(connection, &task.connector, offsets, assigned);
        let transaction = transaction.map_err(|error| Error::from(error).about(subject))?;
        Ok(Self { config, transaction, tables: BTreeMap::new(), data: Vec::new() })
    }

    fn positions(&self) -> Vec<Position> {
        self.transaction.positions()
    }

    fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        let name = self.config.table(records.topic)?;
        let mut rejected = Vec::new();
        let waiting =
            self.write(&name, records, &mut rejected).map_err(|error| error.about(format!("the table {name}")))?;
        let end = waiting.as_ref().map_or(records.offsets.len(), |(index, _)| *index);
        rejected.sort();
        for (index, reason) in rejected.into_iter().filter(|(index, _)| *index < end) {
            unconfirmed.reject(index, format!("the table {name}: {reason}"));
        }
        if let Some((_, reason)) = waiting {
            let reason = format!("the table {name}: {reason}; a change in another partition may free the value");
            unconfirmed.retry(end..records.offsets.len(), reason);
        }
        let next = records.offsets.get(end).copied().or(records.offsets.last().map(|last| last + 1));
        next.map_or(Ok(()), |next| self.transaction.advance(records.topic, records.partition, next))
    }

    fn flush(&mut self, _force: bool) -> Result<Vec<Position>, Error> {
        self.transaction.commit().map(|()| Vec::new())
    }
}

impl PostgresSink {
    /// Adds the index of each rejected record with the reason to `rejected`. Returns the same for the record from which on the rest must wait.
    fn write(
        &mut self,
        name: &str,
        records: SinkRecords<'_>,
        rejected: &mut Vec<(usize, String)>,
    ) -> Result<Option<(usize, String)>, Error> {
        let Self { config, transaction, tables, data } = self;
        transaction.begin()?;
        let table = tables.entry(name.to_owned()).or_insert_with(|| Table::new(name.to_owned()));
        // After `ALTER TABLE`, a cast to the former type could round a value, and a new column would get its default instead of a null.
        table.load(config, transaction)?;
        let (parsed, changes) = (Parsed::default(), Changes::default());
        let mut decoder = Decoder { config, transaction, table, topic: records.topic, parsed, changes };
        let mut events = Vec::new();
        for (index, record) in records.batch.records().enumerate() {
            match decoder.add(index, record) {
                Ok(()) => events.extend(decoder.parsed.is_event.then_some(index)),
                Err(WriteError::Rejected(reason) | WriteError::Duplicate(reason)) => rejected.push((index, reason)),
                Err(WriteError::Failed(error)) => return Err(error),
            }
        }
        let (changes, topic) = (decoder.changes, records.topic);
        Writer { transaction, table, all: &changes, data, rejected, topic, events: &events, waiting: None }.write_all()
    }
}

/// Collects the changes of a batch, and adapts the table to them.
struct Decoder<'d, 'a> {
    config: &'d Config,
    transaction: &'d mut Transaction,
    table: &'d mut Table,
    topic: &'a str,
    parsed: Parsed<'a>,
    changes: Changes<'a>,
}

impl<'a> Decoder<'_, 'a> {
    fn add(&mut self, index: usize, record: Record<'a>) -> Result<(), WriteError> {
        let Self { config, transaction, table, topic, parsed, changes } = self;
        let operation =
            parsed.parse(record.key(), record.value(), config.value_format).map_err(WriteError::Rejected)?;
        match operation {
            Operation::Message => return Ok(()),
            Operation::Delete if !config.delete_enabled => return Ok(()),
            Operation::Truncate if !config.truncate_enabled => return Ok(()),
            Operation::Delete | Operation::Truncate if !table.exists && config.auto_create => return Ok(()),
            // All records without a key are in one partition.
            Operation::Truncate if !table.key.is_empty() && transaction.has_several_partitions(topic)? => {
                let reason = "a truncation has no order with other partitions; use a topic with one, or unset `truncate.enabled`";
                return Err(WriteError::Rejected(reason.into()));
            }
            _ => table.fit(parsed, config, transaction)?,
        }
        changes.add(index, (operation, config.insert_mode), parsed, table).map_err(WriteError::Rejected)
    }
}

millrace::sink!(PostgresSink);
