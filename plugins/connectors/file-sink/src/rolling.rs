//! Writes rolling files, and decides when they are finished.
//!
//! The unfinished files of a partition together hold all its records from one offset on. Files are open only while they are written, so
//! their number is not limited by descriptors.

use crate::config::Config;
use crate::csv::Table;
use crate::disk;
use crate::format::Format;
use crate::layout::{Layout, escape};
use crate::staging::{Commit, Staging};
use millrace::Record;
use millrace::connector::{Error, Position, SinkRecords, Unconfirmed};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The bytes of all files of a task that may be in memory.
const BUFFER: usize = 4 << 20;

struct UnfinishedFile {
    temporary: String,
    subdirectory: String,
    first_offset: i64,
    records: u64,
    written: u64,
    buffer: Vec<u8>,
}

impl UnfinishedFile {
    fn write(&mut self, staging: &Staging, syncs: bool) -> Result<(), Error> {
        let bytes = std::mem::take(&mut self.buffer);
        if syncs || !bytes.is_empty() {
            staging.append(&self.temporary, &bytes, self.written == 0, syncs)?;
            self.written += bytes.len() as u64;
        }
        Ok(())
    }
}

struct Partition {
    staging: Staging,
    /// The unfinished files, and for each subdirectory the index of the one that gets its records.
    files: Vec<UnfinishedFile>,
    subdirectories: BTreeMap<String, usize>,
    /// The time of the first record in them.
    begun: Instant,
    /// The offset after the last record.
    next: i64,
    /// For CSV, the columns of the files that get records.
    table: Option<Table>,
}

impl Partition {
    fn new(staging: Staging, next: i64, table: Option<Table>) -> Self {
        Self { staging, files: Vec::new(), subdirectories: BTreeMap::new(), begun: Instant::now(), next, table }
    }

    /// Returns the index of the file in a subdirectory. If there is none, it begins one at the offset.
    fn file(&mut self, subdirectory: &str, offset: i64) -> usize {
        if let Some(&index) = self.subdirectories.get(subdirectory) {
            return index;
        }
        let index = self.files.len();
        if index == 0 {
            self.begun = Instant::now();
        }
        let temporary = format!("{offset}-{index}.tmp");
        let (subdirectory, buffer) = (subdirectory.to_owned(), Vec::new());
        self.subdirectories.insert(subdirectory.clone(), index);
        self.files.push(UnfinishedFile {
            temporary,
            subdirectory,
            first_offset: offset,
            records: 0,
            written: 0,
            buffer,
        });
        index
    }

    /// Makes the row of CSV for a record. With further columns it needs a new file, whose name has the offset.
    fn make_row(&mut self, offset: i64, record: Record<'_>) -> Result<(), String> {
        let Some(table) = &mut self.table else { return Ok(()) };
        if table.make_row(record, self.files.last().is_none_or(|file| file.first_offset < offset))? {
            self.subdirectories.clear();
        }
        Ok(())
    }

    fn finish(&mut self, id: &PartitionId, extension: &str) -> Result<(), Error> {
        let (topic, name, mut files) = (escaped(&id.0), name(id), Vec::new());
        self.subdirectories.clear();
        for mut file in std::mem::take(&mut self.files) {
            file.write(&self.staging, true)?;
            let subdirectory = &file.subdirectory;
            let slash = if subdirectory.is_empty() { "" } else { "/" };
            let path = format!("{topic}/{subdirectory}{slash}{name}+{:020}.{extension}", file.first_offset);
            files.push((file.temporary, path));
        }
        self.staging.commit(&Commit { next: self.next, files })
    }
}

/// A topic and the number of a partition.
type PartitionId = (String, i32);

fn escaped(topic: &str) -> String {
    let mut name = String::new();
    escape(&mut name, topic.as_bytes());
    name
}

fn name((topic, partition): &PartitionId) -> String {
    format!("{}+{partition}", escaped(topic))
}

fn position((topic, partition): &PartitionId, offset: i64) -> Position {
    Position { topic: topic.clone(), partition: *partition, offset }
}

pub struct RollingFiles {
    root: PathBuf,
    format: Format,
    table: Option<Table>,
    layout: Layout,
    most_records: u64,
    most_bytes: u64,
    most_age: Duration,
    most_files: usize,
    partitions: BTreeMap<PartitionId, Partition>,
    /// The bytes that were added since all buffers were last written.
    buffered: usize,
}

impl RollingFiles {
    pub fn open(root: PathBuf, config: &Config, assigned: &[Position]) -> Result<Self, Error> {
        disk::create_directory(&root.join(".millrace"))?;
        let (mut partitions, table) = (BTreeMap::new(), config.table()?);
        for saved in assigned {
            let id = (saved.topic.clone(), saved.partition);
            if let Some((staging, next)) = Staging::take_over(&root, &name(&id))? {
                let next = next.map_or(-1, |next| next.max(saved.offset));
                partitions.insert(id, Partition::new(staging, next, table.clone()));
            }
        }
        Ok(Self {
            root,
            format: config.format,
            table,
            layout: config.layout()?,
            most_records: config.flush_size.unwrap_or(u64::MAX),
            most_bytes: config.file_max_bytes,
            most_age: Duration::from_millis(config.file_max_age_ms),
            most_files: config.max_open_files,
            partitions,
            buffered: 0,
        })
    }

    pub fn positions(&self) -> Vec<Position> {
        let known = self.partitions.iter().filter(|(_, partition)| partition.next >= 0);
        known.map(|(id, partition)| position(id, partition.next)).collect()
    }

    pub fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        let id = (records.topic.to_owned(), records.partition);
        let mut partition = match self.partitions.remove(&id) {
            Some(partition) => partition,
            None => Partition::new(Staging::create(&self.root, &name(&id))?, -1, self.table.clone()),
        };
        let (mut subdirectory, mut is_full, mut other_files) = (String::new(), false, self.count_files());
        let mut has_rejected = false;
        for (index, (offset, record)) in records.iter().enumerate() {
            if let Err(reason) = partition.make_row(offset, record) {
                unconfirmed.reject(index, reason);
                has_rejected = true;
                continue;
            }
            self.layout.subdirectory(&mut subdirectory, record);
            let file = partition.file(&subdirectory, offset);
            let (file, table) = (partition.files.get_mut(file), partition.table.as_ref());
            is_full |= file.is_some_and(|file| self.add(file, table, &records, offset, record));
            partition.next = offset + 1;
            // A commit cannot lie between two records with the same offset. Nor may it pass a rejected record before
            // the broker has stored its dead letter, which is after this call.
            if !has_rejected && records.offsets.get(index + 1) != Some(&offset) {
                if other_files + partition.files.len() > self.most_files {
                    is_full |= !self.finish_larger(partition.files.len())?;
                    other_files = self.count_files();
                }
                if std::mem::take(&mut is_full) {
                    partition.finish(&id, self.format.extension())?;
                }
            }
            if self.buffered >= BUFFER {
                self.write_buffers(&mut partition)?;
            }
        }
        self.partitions.insert(id, partition);
        Ok(())
    }

    /// Adds a record to a file. Returns true if the file is full.
    fn add(
        &mut self,
        file: &mut UnfinishedFile,
        table: Option<&Table>,
        records: &SinkRecords<'_>,
        offset: i64,
        record: Record<'_>,
    ) -> bool {
        let before = file.buffer.len();
        match table {
            Some(table) => table.write(&mut file.buffer, file.records == 0),
            None => self.format.write(&mut file.buffer, records, offset, record),
        }
        self.buffered += file.buffer.len() - before;
        file.records += 1;
        file.records >= self.most_records || file.written + file.buffer.len() as u64 >= self.most_bytes
    }

    fn count_files(&self) -> usize {
        self.partitions.values().map(|partition| partition.files.len()).sum()
    }

    /// Finishes the partition with the most files, if it has more than these. Returns true if it has.
    fn finish_larger(&mut self, files: usize) -> Result<bool, Error> {
        match self.partitions.iter_mut().max_by_key(|(_, partition)| partition.files.len()) {
            Some((id, partition)) if partition.files.len() > files => {
                partition.finish(id, self.format.extension()).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    fn write_buffers(&mut self, current: &mut Partition) -> Result<(), Error> {
        self.buffered = 0;
        for Partition { files, staging, .. } in self.partitions.values_mut().chain([current]) {
            files.iter_mut().try_for_each(|file| file.write(staging, false))?;
        }
        Ok(())
    }

    /// Finishes the files that are old enough, or all. Returns the first offset in the others.
    pub fn flush(&mut self, force: bool) -> Result<Vec<Position>, Error> {
        let mut unfinished = Vec::new();
        for (id, partition) in &mut self.partitions {
            match partition.files.first() {
                None => {}
                Some(_) if force || partition.begun.elapsed() >= self.most_age => {
                    partition.finish(id, self.format.extension())?;
                }
                Some(first) => unfinished.push(position(id, first.first_offset)),
            }
        }
        Ok(unfinished)
    }
}
