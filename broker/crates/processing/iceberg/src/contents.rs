//! The files of the current snapshot and their deleted rows, as the writer keeps them in memory.

use crate::TableError;
use crate::environment::Moment;
use crate::error::{Result, unreadable};
use crate::manifests::Manifest;
use crate::positions::{Address, Deletes, FileId, Positions};
use crate::scan::Scan;
use crate::storage::{Storage, overlapped};
use futures::StreamExt;
use millrace_iceberg_format::{
    Content, DataFile, FieldId, Partition, SnapshotId, TableMetadata, position_delete_schema,
};
use millrace_model::{IntoOrdered as _, message};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A partition with the id of its spec.
pub type SpecPartition = (i32, Partition);

/// Returns the bytes that a file counts as. A row counts as at least four, because it is work however well it compresses.
pub fn weight(size: u64, rows: u64) -> u64 {
    size.max(rows.saturating_mul(4))
}

/// A data file or a delete file, without its statistics. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LiveFile {
    pub id: FileId,
    pub content: Content,
    pub path: Arc<str>,
    pub partition: Arc<SpecPartition>,
    pub size: u64,
    pub rows: u64,
    pub sequence: i64,
    pub is_plain_parquet: bool,
    /// The highest id among its columns, if its manifest lists them.
    pub last_column: Option<FieldId>,
    /// When this writer first saw it.
    pub seen: Moment,
    /// The deleted rows of a data file, and a time that is not after the first deletion.
    pub deleted: Option<(Arc<Positions>, Moment)>,
    /// The data files of a delete file, each with its number of deletes. They need not be live.
    pub targets: Arc<[(FileId, u64)]>,
}

impl LiveFile {
    pub fn new(id: FileId, file: &DataFile, sequence: i64, seen: Moment) -> Self {
        Self {
            id,
            content: file.content,
            path: file.path.as_str().into(),
            partition: Arc::new((file.spec_id, file.partition.clone())),
            size: file.size,
            rows: file.record_count,
            sequence,
            is_plain_parquet: file.is_plain_parquet(),
            last_column: file.metrics.column_sizes.iter().map(|(id, _)| *id).max(),
            seen,
            deleted: None,
            targets: Arc::default(),
        }
    }

    pub fn is_data(&self) -> bool {
        self.content == Content::Data
    }

    /// Returns true unless it is known to have been written since the table has had a column.
    pub fn precedes(&self, column: Option<FieldId>) -> bool {
        self.last_column < column
    }

    pub fn is_deleted(&self, position: u32) -> bool {
        self.deleted.as_ref().is_some_and(|it| it.0.contains(position))
    }

    pub fn deleted_rows(&self) -> u64 {
        self.deleted.as_ref().map_or(0, |it| it.0.count())
    }

    pub fn live_rows(&self) -> u64 {
        self.rows - self.deleted_rows()
    }

    /// Returns the [`weight`] of the rows that are not deleted.
    pub fn live_weight(&self) -> u64 {
        weight(self.size, self.rows).saturating_mul(self.live_rows()) / self.rows.max(1)
    }
}

/// What a snapshot consists of. Two of them share their unchanged parts.
#[derive(Clone, Default)]
pub struct Contents {
    pub snapshot: Option<SnapshotId>,
    pub manifests: Vec<Arc<Manifest>>,
    pub files: BTreeMap<FileId, Arc<LiveFile>>,
}

impl Contents {
    pub fn file(&self, id: FileId) -> Option<&LiveFile> {
        self.files.get(&id).map(Arc::as_ref)
    }

    pub fn of(&self, content: Content) -> impl Iterator<Item = &LiveFile> {
        self.files.values().map(Arc::as_ref).filter(move |it| it.content == content)
    }

    /// Returns the number of rows that a query sees.
    pub fn rows(&self) -> u64 {
        self.of(Content::Data).map(LiveFile::live_rows).sum()
    }

    pub fn is_live(&self, address: Address) -> bool {
        self.files.get(&address.file).is_some_and(|it| !it.is_deleted(address.position))
    }

    /// Returns, for each data file with deleted rows, since when it has them.
    pub fn deletion_times(&self) -> impl Iterator<Item = Moment> {
        self.files.values().filter_map(|it| Some(it.deleted.as_ref()?.1))
    }

    pub fn delete(&mut self, deletes: &Deletes, since: Moment) {
        for (id, positions) in deletes {
            if let Some(file) = self.files.get_mut(id) {
                let deleted = Arc::make_mut(file).deleted.get_or_insert_with(|| (Arc::default(), since));
                Arc::make_mut(&mut deleted.0).add(positions);
            }
        }
    }

    /// Reads the current snapshot of a table. Files that `self` has keep their ids. `deleted_since` is the time for
    /// deletions that are new to this writer.
    pub async fn load(&self, storage: &Storage, table: &TableMetadata, deleted_since: Moment) -> Result<Self> {
        let mut next = Self { snapshot: table.current_snapshot_id, ..Self::default() };
        let Some(snapshot) = table.current_snapshot() else { return Ok(next) };
        let (listed, now) = (storage.manifest_list(snapshot).await?, storage.environment.now());
        let mut known = self.files.values().map(|it| (Arc::clone(&it.path), (it.id, it.seen))).into_map();
        let mut manifests = overlapped(listed.iter().map(|it| storage.manifest(it, table)).collect());
        for manifest in &listed {
            let mut files = Vec::new();
            for entry in manifests.next().await.transpose()?.unwrap_or_default() {
                let path = entry.file.path.as_str();
                let (id, seen) = *known.entry(path.into()).or_insert_with(|| (storage.new_id(), now));
                let file = LiveFile::new(id, &entry.file, entry.sequence_number, seen);
                if file.rows >= u32::MAX.into() || next.files.insert(id, Arc::new(file)).is_some() {
                    return Err(unreadable(path, &"the table lists it twice, or with more than 4 billion rows"));
                }
                files.push(id);
            }
            next.manifests.push(Arc::new(Manifest { listed: manifest.clone(), files, entries: None }));
        }
        next.refuse_equality_deletes()?;
        next.load_deletes(storage, deleted_since).await?;
        for (id, file) in &mut next.files {
            let earlier = self.file(*id).and_then(|it| it.deleted.as_ref());
            if let Some((deleted, earlier)) = Arc::make_mut(file).deleted.as_mut().zip(earlier) {
                deleted.1 = earlier.1;
            }
        }
        Ok(next)
    }

    fn refuse_equality_deletes(&self) -> Result<()> {
        let oldest = self.of(Content::Data).map(|it| it.sequence).min().unwrap_or(i64::MAX);
        self.of(Content::EqualityDeletes).find(|it| it.sequence > oldest).map_or(Ok(()), |file| {
            Err(TableError::Invalid(message!(
                "another engine has written the equality deletes {:.1000}. Let it rewrite all data files of the table",
                file.path
            )))
        })
    }

    async fn load_deletes(&mut self, storage: &Storage, since: Moment) -> Result<()> {
        let (listed, schema) = (self.clone(), position_delete_schema());
        let data = listed.of(Content::Data).map(|it| (&*it.path, it)).into_map();
        let mut scans = Scan::all(storage, listed.of(Content::PositionDeletes).collect(), &schema);
        while let Some(mut scan) = scans.next().await.transpose()? {
            let deletes = scan.deletes(&data).await?;
            let targets = deletes.iter().map(|(id, positions)| (*id, positions.count())).collect();
            self.files.insert(scan.file.id, Arc::new(LiveFile { targets, ..scan.file.clone() }));
            self.delete(&deletes, since);
        }
        Ok(())
    }
}
