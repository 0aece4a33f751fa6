//! Inserts JSON objects and change events into tables of ClickHouse. The README states the guarantee.
//!
//! `put` only collects rows, and a later call inserts them. The broker has stored the dead letters of the rejected
//! records by then, so no block passes a record that is in neither place.

mod buffer;
mod client;
mod config;
mod java;
mod journal;
mod number;
mod rows;
mod table;
mod types;
mod value;

use buffer::{Block, Buffer};
use client::Client;
use config::Config;
use journal::{Journal, Partition};
use millrace::connector::{
    Description, Error, Field, Position, Problem, Sink, SinkRecords, Task, Translation, Unconfirmed,
};
use rows::{Converter, Rows};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use table::{Format, Table};

struct ClickHouseSink {
    config: Config,
    task: Task,
    assigned: Vec<Position>,
    client: Client,
    format: Format,
    /// It is missing without `exactly.once`.
    journal: Option<Journal>,
    /// The offsets that are further than those of the broker.
    stored: Vec<Position>,
    tables: BTreeMap<String, Rc<Table>>,
    buffer: Buffer,
    /// The `_version` of the last row. It follows the clock in nanoseconds, and never goes back.
    row_version: u64,
}

impl Sink for ClickHouseSink {
    type Config = Config;
    const FIELDS: &[Field] = config::FIELDS;
    const JAVA_CLASSES: &[&str] = java::CLASSES;

    fn translate(config: &mut Translation) {
        java::translate(config);
    }

    fn describe(description: &mut Description) {
        description.reads_json = true;
        description.has_structs = true;
        description.reads_envelopes = !description.is("value.format", "plain");
        http_client::tls::describe(description, "connection.url");
    }

    fn validate(config: &Config) -> Vec<Problem> {
        config.check().err().into_iter().chain(Client::new(config).err()).collect()
    }

    fn open(config: Config, task: &Task, assigned: &[Position]) -> Result<Self, Error> {
        config.check()?;
        config.tls.install()?;
        let client = Client::new(&config)?;
        let format = Format::of_server(&client)?;
        let mut sink = Self {
            config,
            task: task.clone(),
            assigned: assigned.to_vec(),
            client,
            format,
            journal: None,
            stored: Vec::new(),
            tables: BTreeMap::new(),
            buffer: Buffer::new(format),
            row_version: 0,
        };
        if sink.config.exactly_once {
            sink.recover().map_err(|error| error.about("the table of the offsets (`offsets.table`)"))?;
        }
        Ok(sink)
    }

    fn positions(&self) -> Vec<Position> {
        self.stored.clone()
    }

    fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        if self.buffer.bytes() >= self.config.max_bytes()? {
            self.insert_all()?;
        }
        let name = self.config.table(records.topic);
        let subject = format!("the table {name}");
        let rows = self.collect(&name, records).map_err(|error| error.about(&subject))?;
        for (position, rejection) in rows.rejected {
            unconfirmed.reject(position, rejection.about(&subject));
        }
        unconfirmed.retry(rows.taken..records.offsets.len(), "earlier records come first");
        Ok(())
    }

    fn flush(&mut self, force: bool) -> Result<Vec<Position>, Error> {
        let linger = self.config.linger()?;
        let is_due = self.buffer.since.is_some_and(|since| since.elapsed() >= linger);
        if force || is_due || self.buffer.bytes() >= self.config.max_bytes()? {
            self.insert_all()?;
        }
        Ok(self.buffer.positions())
    }
}

impl ClickHouseSink {
    /// Continues after the last block of each partition, or with it if it may be missing.
    fn recover(&mut self) -> Result<(), Error> {
        let Self { client, config, task, assigned, .. } = self;
        let micros = now().as_micros() as u64;
        let (journal, mut spans) = Journal::open(client, &config.offsets_table, &task.connector, assigned, micros)?;
        self.journal = Some(journal);
        for saved in &self.assigned {
            let partition = (saved.topic.clone(), saved.partition);
            let Some(span) = spans.remove(&partition) else { continue };
            self.row_version = self.row_version.max(span.row_version);
            // Without a saved offset, the block may be from an earlier topic of this name. The broker then stops.
            let is_repeated = !span.is_done && (0..span.next_offset).contains(&saved.offset);
            let offset = if is_repeated { span.first_offset } else { span.next_offset };
            if offset > saved.offset {
                self.stored.push(Position { offset, ..saved.clone() });
            }
            if is_repeated {
                self.buffer.repeat(partition, span);
            }
        }
        Ok(())
    }

    /// Adds the rows for the first records of a call to the buffer.
    fn collect(&mut self, name: &str, records: SinkRecords<'_>) -> Result<Rows, Error> {
        let known = self.tables.get(name).cloned();
        let mut table = match &known {
            Some(table) => Rc::clone(table),
            None => self.load(name)?,
        };
        let mut rows = self.convert(&table, records)?;
        // The table may have been altered for just these records.
        if known.is_some() && (rows.has_skipped_fields || !rows.rejected.is_empty()) {
            let current = Table::load(&self.client, name)?;
            if current != *table {
                self.insert_all()?;
                table = Rc::new(current);
                rows = self.convert(&table, records)?;
            }
        }
        self.tables.insert(name.to_owned(), Rc::clone(&table));

        let SinkRecords { topic, partition, offsets, .. } = records;
        let offsets = offsets[0]..offsets[rows.taken - 1] + 1;
        // The same offsets are new rows after a reset, so a token also has the time.
        let token = || format!("{}/{topic}/{partition}/{}/{}", self.task.connector, offsets.start, now().as_micros());
        self.buffer.add((topic.to_owned(), partition), offsets.clone(), (&table, &rows), &token)?;
        if rows.is_truncation {
            self.insert_all()?;
            self.journal.iter().try_for_each(|journal| journal.check_claims(&self.client))?;
            self.client.execute(&format!("TRUNCATE TABLE {}", self.client.qualified(name)), &[], b"")?;
        }
        Ok(rows)
    }

    fn load(&self, name: &str) -> Result<Rc<Table>, Error> {
        if self.config.exactly_once {
            table::check_deduplication(&self.client, name)?;
        }
        Table::load(&self.client, name).map(Rc::new)
    }

    fn convert(&mut self, table: &Table, records: SinkRecords<'_>) -> Result<Rows, Error> {
        let Self { config, task, assigned, row_version: version, .. } = self;
        *version = (*version).max(now().as_nanos() as u64);
        let truncation = &|| sink_records::check_truncation(task, assigned, &|topic| config.table(topic) == table.name);
        Ok(Converter { config, table, max_bytes: config.max_bytes()?, truncation, version }.convert(records))
    }

    /// Inserts the blocks that wait for no further records.
    fn insert_all(&mut self) -> Result<(), Error> {
        loop {
            let mut blocks = self.buffer.take_ready();
            if blocks.is_empty() {
                return Ok(());
            }
            self.note(&mut blocks, false)?;
            self.journal.iter().try_for_each(|journal| journal.check_claims(&self.client))?;
            for (partition, block) in &blocks {
                self.insert(partition, block)?;
            }
            self.note(&mut blocks, true)?;
        }
    }

    fn note(&mut self, blocks: &mut [(Partition, Block)], is_done: bool) -> Result<(), Error> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        for (_, block) in blocks.iter_mut() {
            block.span.is_done = is_done;
            block.span.row_version = self.row_version;
        }
        journal.note(&self.client, &mut blocks.iter().map(|(partition, block)| (partition, &block.span)))
    }

    fn insert(&self, (topic, partition): &Partition, block: &Block) -> Result<(), Error> {
        let Block { span, table: Some(table), data, .. } = block else { return Ok(()) };
        let attempt = || table.insert(&self.client, &self.config, self.format, &span.token, data);
        // Without the journal, only this task knows the token, which keeps a lost response from giving duplicates.
        let result =
            attempt().or_else(|error| if error.retriable && self.journal.is_none() { attempt() } else { Err(error) });
        result.map_err(|error| {
            let offsets =
                format!("the offsets {} to {} of {topic}-{partition}", span.first_offset, span.next_offset - 1);
            error.about(format_args!("inserting {offsets} into the table {}", table.name))
        })
    }
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

millrace::sink!(ClickHouseSink);
