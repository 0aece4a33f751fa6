//! Inserts the blocks of the buffer, and notes them in the journal.

use crate::buffer::{Block, Buffer};
use crate::client::{Client, Failure};
use crate::config::Config;
use crate::journal::{Journal, Partition};
use crate::rows::Rows;
use crate::table::{Format, Table};
use millrace::connector::{Error, Position};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

pub struct Writer {
    config: Rc<Config>,
    connector: String,
    pub client: Client,
    format: Format,
    /// It is missing without `exactly.once`.
    journal: Option<Journal>,
    pub buffer: Buffer,
    /// The `_version` of the last row. It follows the clock in nanoseconds, and never goes back.
    pub row_version: u64,
}

pub fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl Writer {
    pub fn open(config: Rc<Config>, connector: &str) -> Result<Self, Error> {
        let client = Client::new(&config)?;
        let format = Format::of_server(&client)?;
        let buffer = Buffer::new(format);
        Ok(Self { config, connector: connector.to_owned(), client, format, journal: None, buffer, row_version: 0 })
    }

    /// Continues after the last block of each partition, or with it if it may be missing. Returns the offsets that are
    /// further than those of the broker.
    pub fn recover(&mut self, assigned: &[Position]) -> Result<Vec<Position>, Error> {
        let Self { client, config, connector, .. } = self;
        let micros = now().as_micros() as u64;
        let (journal, mut spans) = Journal::open(client, &config.offsets_table, connector, assigned, micros)?;
        self.journal = Some(journal);
        let mut stored = Vec::new();
        for saved in assigned {
            let partition = (saved.topic.clone(), saved.partition);
            let Some(span) = spans.remove(&partition) else { continue };
            self.row_version = self.row_version.max(span.row_version);
            // Without a saved offset, the block may be from an earlier topic of this name. The broker then stops.
            let is_repeated = !span.is_done && (0..span.next_offset).contains(&saved.offset);
            let offset = if is_repeated { span.first_offset } else { span.next_offset };
            if offset > saved.offset {
                stored.push(Position { offset, ..saved.clone() });
            }
            if is_repeated {
                self.buffer.repeat(partition, span);
            }
        }
        Ok(stored)
    }

    /// Adds the rows with a range of offsets to the buffer.
    pub fn add(&mut self, partition: &Partition, offsets: Range<i64>, rows: (&Rc<Table>, &Rows)) -> Result<(), Error> {
        let (topic, number) = partition;
        // The same offsets are new rows after a reset, so a token also has the time.
        let token = format!("{}/{topic}/{number}/{}/{}", self.connector, offsets.start, now().as_micros());
        self.buffer.add(partition, offsets, rows, token)
    }

    /// Inserts the blocks that wait for no further records. After a failure, the buffer has lost some of them.
    pub fn insert_all(&mut self) -> Result<(), Failure> {
        loop {
            let mut blocks = self.buffer.take_ready();
            if blocks.is_empty() {
                return Ok(());
            }
            self.note(&mut blocks, false)?;
            self.check_claims()?;
            let mut refusal = None;
            for (partition, block) in &mut blocks {
                match self.insert(partition, block) {
                    Err(Failure::Refused(reason)) => {
                        // The journal forgets the block, so that its records can be divided in another way.
                        block.span.next_offset = block.span.first_offset;
                        refusal = Some(reason);
                    }
                    other => other?,
                }
            }
            self.note(&mut blocks, true)?;
            if let Some(reason) = refusal {
                return Err(Failure::Refused(reason));
            }
        }
    }

    pub fn truncate(&mut self, table: &str) -> Result<(), Error> {
        self.insert_all()?;
        self.check_claims()?;
        Ok(self.client.execute(&format!("TRUNCATE TABLE {}", self.client.qualified(table)), &[], b"")?)
    }

    fn check_claims(&self) -> Result<(), Error> {
        self.journal.as_ref().map_or(Ok(()), |journal| journal.check_claims(&self.client))
    }

    fn note(&mut self, blocks: &mut [(Partition, Block)], is_done: bool) -> Result<(), Error> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        for (_, block) in blocks.iter_mut() {
            block.span.is_done = is_done;
            block.span.row_version = self.row_version;
        }
        journal.note(&self.client, &mut blocks.iter().map(|(partition, block)| (partition, &block.span)))
    }

    fn insert(&self, (topic, partition): &Partition, block: &Block) -> Result<(), Failure> {
        let Block { span, table: Some(table), data, .. } = block else { return Ok(()) };
        let attempt = || table.insert(&self.client, &self.config, self.format, &span.token, data);
        let result = match attempt() {
            // Without the journal, only this task knows the token, which keeps a lost response from giving duplicates.
            Err(Failure::Other(error)) if error.retriable && self.journal.is_none() => attempt(),
            result => result,
        };
        let Err(Failure::Other(error)) = result else { return result };
        let offsets = format!("the offsets {} to {} of {topic}-{partition}", span.first_offset, span.next_offset - 1);
        Err(error.about(format_args!("inserting {offsets} into the table {}", table.name)).into())
    }
}
