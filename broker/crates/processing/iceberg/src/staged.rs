//! The files and the keys of the next commit. They do not depend on the snapshot that it will be based on.

use crate::contents::weight;
use crate::environment::Share;
use crate::error::Result;
use crate::index::{Entry, KeyHash, Run, merge_last, mergeable};
use crate::positions::{Address, Deletes, FileId};
use crate::storage::Storage;
use bytes::Bytes;
use millrace_iceberg_format::{
    Changes, DataFile, ParquetWriter, Partition, PartitionSpec, Partitioner, Rows, Schema, Span,
};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The caller lets [`Staged::relieve`] check the memory after so many rows.
pub const ROWS_BETWEEN_CHECKS: usize = 256;

struct OpenFile {
    id: FileId,
    writer: ParquetWriter,
    /// Its bytes in memory at the last check. It is 0 if it has been written since.
    memory: usize,
}

/// What a commit takes, and a truncation drops.
#[derive(Default)]
pub struct Uncommitted {
    /// True if the commit removes all earlier files.
    pub truncates: bool,
    /// Upserts and deletes that are not in files yet.
    pub batch: Changes,
    /// A number of first changes of the batch, and whether their keys have rows after them.
    pub existence: (usize, BTreeMap<KeyHash, bool>),
    open: BTreeMap<Partition, OpenFile>,
    /// The open files that were written since the last check, and the memory of the others.
    unchecked: Vec<Partition>,
    memory: usize,
    /// The complete files, and the bytes of those that are not in the store yet.
    pub files: BTreeMap<FileId, DataFile>,
    uploads: Vec<(String, Bytes)>,
    /// The changed keys, oldest first. A run has each key once.
    pub runs: Vec<Arc<Run>>,
    /// The rows of these files that later changes have replaced.
    pub deletes: Deletes,
}

impl Uncommitted {
    pub fn is_empty(&self) -> bool {
        !self.truncates && !self.has_rows_or_keys()
    }

    pub fn has_rows_or_keys(&self) -> bool {
        !(self.batch.is_empty() && self.runs.is_empty() && self.open.is_empty() && self.files.is_empty())
    }

    pub fn file_ids(&self) -> BTreeSet<FileId> {
        self.open.values().map(|it| it.id).chain(self.files.keys().copied()).into_set()
    }
}

pub struct Staged {
    storage: Arc<Storage>,
    pub schema: Schema,
    pub spec: PartitionSpec,
    partitioner: Partitioner,
    /// That of the last row, for its memory.
    partition: Partition,
    file_size: u64,
    share: Share,
    pub changes: Uncommitted,
}

impl Staged {
    /// Creates it without a partitioning.
    pub fn new(storage: &Arc<Storage>, schema: Schema, file_size: u64) -> Result<Self> {
        let (spec, partition, changes) = Default::default();
        let (partitioner, share) = (Partitioner::new(&spec, &schema)?, Share::new(&storage.environment));
        Ok(Self { storage: Arc::clone(storage), schema, spec, partitioner, partition, file_size, share, changes })
    }

    /// Sets the schema and the spec of the next rows.
    pub async fn set_layout(&mut self, schema: Schema, spec: PartitionSpec) -> Result<()> {
        self.close_all().await?;
        (self.partitioner, self.schema, self.spec) = (Partitioner::new(&spec, &schema)?, schema, spec);
        Ok(())
    }

    pub fn clear(&mut self) {
        self.changes = Uncommitted::default();
        self.share.set(0);
    }

    /// Writes rows into the files of their partitions.
    pub fn append(&mut self, rows: &Rows, selection: &[Span]) -> Result<()> {
        let together = if self.spec.fields.is_empty() { usize::MAX } else { 1 };
        selection.chunks(together).try_for_each(|selection| self.write(rows, selection).map(drop))
    }

    /// Writes rows of one partition, and returns the address of the first.
    pub fn write(&mut self, rows: &Rows, selection: &[Span]) -> Result<Address> {
        let Self { partition, changes, .. } = self;
        self.partitioner.partition(rows, selection.first().copied().unwrap_or_default(), partition);
        let file = match changes.open.get_mut(partition) {
            Some(file) => file,
            None => {
                let file = OpenFile { id: self.storage.new_id(), writer: ParquetWriter::new(&self.schema)?, memory: 0 };
                changes.unchecked.push(partition.clone());
                changes.open.entry(partition.clone()).or_insert(file)
            }
        };
        if file.memory > 0 {
            changes.memory -= std::mem::take(&mut file.memory);
            changes.unchecked.push(partition.clone());
        }
        let address = Address { file: file.id, position: file.writer.record_count() as u32 };
        file.writer.write(rows, selection)?;
        Ok(address)
    }

    /// Returns true if this table must give up memory.
    pub fn is_over_budget(&mut self) -> bool {
        self.share.set(self.changes.memory + self.changes.batch.size());
        self.share.is_excessive()
    }

    /// Uploads the files that are full, and the largest others if the memory is short.
    pub async fn relieve(&mut self) -> Result<()> {
        while let Some(partition) = self.changes.unchecked.pop() {
            let Some(file) = self.changes.open.get_mut(&partition) else { continue };
            file.memory = file.writer.buffered_size();
            self.changes.memory += file.memory;
            if weight(file.writer.file_size() as u64, file.writer.record_count()) >= self.file_size {
                self.close(&partition)?;
            }
        }
        if self.is_over_budget() {
            let by_size = self.changes.open.iter().map(|(partition, it)| ((it.memory, it.id), partition.clone()));
            let (mut by_size, goal) = (by_size.into_map(), self.changes.memory / 4 * 3);
            while (self.is_over_budget() || self.changes.memory > goal)
                && let Some((_, partition)) = by_size.pop_last()
            {
                self.close(&partition)?;
            }
        }
        self.upload().await
    }

    fn close(&mut self, partition: &Partition) -> Result<()> {
        if let Some((partition, OpenFile { id, writer, memory })) = self.changes.open.remove_entry(partition) {
            let (bytes, file) = writer.finish(self.storage.data_path(id), self.spec.spec_id, partition)?;
            self.changes.memory -= memory;
            self.changes.uploads.push((file.path.clone(), bytes));
            self.changes.files.insert(id, file);
        }
        Ok(())
    }

    /// Completes and uploads all files. It can be repeated after an outage.
    pub async fn close_all(&mut self) -> Result<()> {
        Vec::from_iter(self.changes.open.keys().cloned()).iter().try_for_each(|partition| self.close(partition))?;
        self.changes.unchecked.clear();
        self.upload().await
    }

    async fn upload(&mut self) -> Result<()> {
        if !self.changes.uploads.is_empty() {
            self.storage.upload(&mut self.changes.uploads).await?;
            self.is_over_budget();
        }
        Ok(())
    }

    /// Notes the new addresses of distinct keys.
    pub fn add_keys(&mut self, entries: &mut Vec<Entry>) -> Result<()> {
        self.changes.runs.push(Run::sort(&self.storage.environment, entries)?);
        while let count @ 1.. = mergeable(&self.changes.runs) {
            self.merge_keys(count)?;
        }
        Ok(())
    }

    /// Merges the last runs. Each key keeps its newest entry, and the rows of its other entries are deleted.
    pub fn merge_keys(&mut self, count: usize) -> Result<()> {
        let (Uncommitted { runs, deletes, .. }, mut last) = (&mut self.changes, None);
        if count < 2 {
            return Ok(());
        }
        merge_last(&self.storage.environment, runs, count, &mut |Entry { hash, address }| {
            let is_newest = last.replace(hash) != Some(hash);
            if !is_newest && address != Address::NOWHERE {
                deletes.entry(address.file).or_default().insert(address.position);
            }
            is_newest
        })
    }
}
