//! The buffered records of a partition.
//!
//! A batch is a range of offsets, with one object for each subdirectory and schema. It is committed as a whole. Only the last batch grows, and
//! records with the same offset are in the same batch.

use crate::columns::{Columns, MOST_COLUMNS};
use crate::config::Options;
use crate::encode;
use crate::journal::Journal;
use millrace::connector::Error;
use object_storage::Storage;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Instant;

/// The number of objects at which a batch is finished, and at which finished batches must be committed.
const MOST_OBJECTS: usize = 100;
/// The rows times columns at which an object is finished. Nulls take time to encode, although they take no bytes in the buffer.
const MOST_CELLS: usize = 20_000_000;
/// An estimate of the memory for a column of a buffered object.
const COLUMN_BYTES: usize = 100;

struct BufferedObject {
    first: i64,
    records: usize,
    lines: Vec<u8>,
    /// The columns with which it has begun.
    declared: Option<Rc<Columns>>,
    columns: Option<Columns>,
}

impl BufferedObject {
    /// Adds a line. Returns true if the object is now full.
    fn add(&mut self, options: &Options, line: &[u8]) -> Result<bool, Error> {
        self.columns.iter_mut().try_for_each(|columns| columns.infer(line)).map_err(Error::fatal)?;
        if self.lines.capacity() - self.lines.len() <= line.len() {
            // Doubling would leave too much of `buffer.memory` unused.
            self.lines.reserve_exact(line.len() + 1 + self.lines.len() / 4);
        }
        self.lines.extend_from_slice(line);
        self.lines.push(b'\n');
        self.records += 1;
        let (declared, columns) = (column_count(self.declared.as_deref()), column_count(self.columns.as_ref()));
        Ok(self.records >= options.most_records
            || self.lines.len() >= options.most_bytes
            || columns - declared >= MOST_COLUMNS
            || self.records.saturating_mul(columns) >= MOST_CELLS)
    }

    /// Returns the extension of the name, and the content.
    fn encoded(self) -> Result<(&'static str, Vec<u8>), Error> {
        let Some(columns) = &self.columns else { return Ok(("jsonl", self.lines)) };
        let bytes = encode::parquet(columns, &self.lines);
        Ok(("parquet", bytes.map_err(|error| Error::fatal(error).about("cannot encode Parquet"))?))
    }
}

fn column_count(columns: Option<&Columns>) -> usize {
    columns.map_or(0, Columns::count)
}

struct Batch {
    first: i64,
    last: i64,
    begun: Instant,
    is_full: bool,
    /// The objects with their subdirectories.
    objects: Vec<(String, BufferedObject)>,
}

pub struct Partition {
    topic: String,
    number: i32,
    journal: Journal,
    batches: VecDeque<Batch>,
}

impl Partition {
    /// Returns the partition, and the offset after its published records.
    pub fn open(storage: &dyn Storage, root: &str, topic: &str, number: i32) -> Result<(Self, Option<i64>), Error> {
        let (journal, next) = Journal::open(storage, root, topic, number)?;
        Ok((Self { topic: topic.to_owned(), number, journal, batches: VecDeque::new() }, next))
    }

    /// Returns true if an earlier result of the record with this offset has begun an object with other columns. Two would get one name.
    pub fn has_begun_other(&self, offset: i64, columns: Option<&Rc<Columns>>) -> bool {
        let mut objects =
            self.batches.back().into_iter().filter(|batch| batch.last == offset).flat_map(|it| &it.objects);
        objects.any(|(_, object)| object.first == offset && object.declared.as_ref() != columns)
    }

    /// Buffers a line that fits the columns.
    pub fn add(
        &mut self,
        options: &mut Options,
        columns: Option<&Rc<Columns>>,
        (offset, timestamp): (i64, i64),
        line: &[u8],
    ) -> Result<(), Error> {
        let batch = match self.batches.back_mut() {
            Some(batch) if !batch.is_full || batch.last == offset => batch,
            _ => self.batches.push_back_mut(Batch {
                first: offset,
                last: offset,
                begun: Instant::now(),
                is_full: false,
                objects: Vec::new(),
            }),
        };
        let subdirectory = options.layout.subdirectory(timestamp);
        let is_its = |(path, object): &&mut (String, BufferedObject)| {
            path == subdirectory && object.declared.as_ref() == columns
        };
        let (_, object) = match batch.objects.iter_mut().rfind(is_its) {
            Some(found) => found,
            None => {
                let (declared, columns) = (columns.cloned(), columns.map(|it| Columns::clone(it)));
                let object = BufferedObject { first: offset, records: 0, lines: Vec::new(), declared, columns };
                batch.objects.push_mut((subdirectory.to_owned(), object))
            }
        };
        batch.is_full |= object.add(options, line)? || batch.objects.len() >= MOST_OBJECTS;
        batch.last = offset;
        Ok(())
    }

    /// Commits the batches that are full or old enough, or all of them.
    pub fn commit(&mut self, storage: &dyn Storage, options: &Options, all: bool) -> Result<(), Error> {
        let is_due = |batch: &mut Batch| all || batch.is_full || batch.begun.elapsed() >= options.most_age;
        while let Some(batch) = self.batches.pop_front_if(is_due) {
            let (topic, number, mut staged) = (&self.topic, self.number, Vec::new());
            for (subdirectory, object) in batch.objects {
                let (first, (extension, bytes)) = (object.first, object.encoded()?);
                let key = format!("{topic}/{subdirectory}{topic}+{number}+{first:020}.{extension}");
                staged.push(self.journal.stage(storage, key, &bytes)?);
            }
            self.journal.commit(storage, staged, batch.last + 1)?;
        }
        Ok(())
    }

    /// Returns true if the partition must commit before it takes a record. Small objects need much more memory and time than
    /// their bytes suggest.
    pub fn is_backlogged(&self, offset: i64) -> bool {
        let is_boundary = self.batches.back().is_some_and(|batch| batch.is_full && batch.last != offset);
        is_boundary && self.batches.iter().map(|batch| batch.objects.len()).sum::<usize>() >= MOST_OBJECTS
    }

    pub fn first_buffered(&self) -> Option<i64> {
        self.batches.front().map(|batch| batch.first)
    }

    pub fn buffered_bytes(&self) -> usize {
        let objects = self.batches.iter().flat_map(|batch| batch.objects.iter().map(|(_, object)| object));
        objects.map(|object| object.lines.capacity() + COLUMN_BYTES * column_count(object.columns.as_ref())).sum()
    }
}
