//! Turns a change of files and rows into a snapshot.

use crate::contents::{Contents, LiveFile};
use crate::environment::Moment;
use crate::error::Result;
use crate::index::Run;
use crate::manifests;
use crate::positions::{Deletes, FileId};
use crate::properties::HiddenMetrics;
use crate::storage::Storage;
use millrace_iceberg_format::{Content, DataFile, PositionDeleteWriter, Snapshot, SnapshotId, TableMetadata};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a snapshot changes.
#[derive(Default)]
pub struct Edit {
    /// True if queries see the same rows afterwards.
    pub is_replacement: bool,
    /// Files that are in the store.
    pub added: Vec<(FileId, DataFile)>,
    /// The keys of the added data files, if they are known.
    pub runs: Option<Vec<Arc<Run>>>,
    pub removed: BTreeSet<FileId>,
    /// Rows of old and of added files. Those of other files are ignored.
    pub deletes: Deletes,
    /// When the first of these rows was deleted, unless that happens now.
    pub deleted_since: Option<Moment>,
}

impl Edit {
    /// Writes the delete files, the manifests and the manifest list. Returns the snapshot, and what it consists of.
    pub async fn write(
        &mut self,
        storage: &Storage,
        table: &TableMetadata,
        parent: &Contents,
    ) -> Result<(Snapshot, Contents)> {
        let now = storage.environment.now();
        let mut snapshot = Snapshot {
            snapshot_id: SnapshotId((storage.environment.random.u64() >> 1).max(1).cast_signed()),
            parent_snapshot_id: parent.snapshot,
            sequence_number: table.last_sequence_number.saturating_add(1),
            // Java cannot read a table whose history goes back in time.
            timestamp_ms: now.wall.get().max(table.last_updated_ms),
            manifest_list: storage.new_metadata_path("avro"),
            schema_id: Some(table.current_schema_id),
            ..Snapshot::default()
        };
        let mut next = Contents { snapshot: Some(snapshot.snapshot_id), ..parent.clone() };
        let hidden = HiddenMetrics::of(table);
        for (id, file) in &mut self.added {
            hidden.remove_from(&mut file.metrics);
            next.files.insert(*id, Arc::new(LiveFile::new(*id, file, snapshot.sequence_number, now)));
        }
        let remains = |id: &FileId| parent.files.contains_key(id) && !self.removed.contains(id);
        let dangling = parent.files.values().filter(|it| !it.is_data() && !it.targets.iter().any(|it| remains(&it.0)));
        let dangling = Vec::from_iter(dangling.map(|it| it.id).filter(|_| self.is_replacement));
        self.removed.extend(dangling);
        next.files.retain(|id, _| !self.removed.contains(id));
        next.delete(&self.deletes, self.deleted_since.unwrap_or(now));
        self.write_deletes(storage, snapshot.sequence_number, &mut next).await?;
        snapshot.summary = self.summary(parent, &next);
        next.manifests = manifests::write(storage, table, &snapshot, parent, &self.added, &self.removed).await?;
        Ok((snapshot, next))
    }

    /// Adds one delete file for each partition.
    async fn write_deletes(&mut self, storage: &Storage, sequence: i64, next: &mut Contents) -> Result<()> {
        let (mut partitions, mut uploads) = (BTreeMap::<_, BTreeMap<_, _>>::new(), Vec::new());
        for (id, positions) in &self.deletes {
            if let Some(LiveFile { partition, path, .. }) = next.file(*id) {
                partitions.entry(Arc::clone(partition)).or_default().insert(Arc::clone(path), (*id, positions));
            }
        }
        for (partition, targets) in partitions {
            let (id, mut writer) = (storage.new_id(), PositionDeleteWriter::new()?);
            for (path, (_, positions)) in &targets {
                writer.write(path, positions.iter().map(u64::from))?;
            }
            let (bytes, file) = writer.finish(storage.data_path(id), partition.0, partition.1.clone())?;
            let targets = targets.values().map(|(id, positions)| (*id, positions.count())).collect();
            next.files.insert(
                id,
                Arc::new(LiveFile { targets, ..LiveFile::new(id, &file, sequence, storage.environment.now()) }),
            );
            uploads.push((file.path.clone(), bytes));
            self.added.push((id, file));
        }
        storage.upload(&mut uploads).await
    }

    /// Returns the operation, and the counts that engines use to plan queries.
    fn summary(&self, parent: &Contents, next: &Contents) -> BTreeMap<String, String> {
        let added = counts(&mut self.added.iter().filter_map(|it| next.file(it.0)));
        let removed = counts(&mut self.removed.iter().filter_map(|id| parent.file(*id)));
        let total = counts(&mut next.files.values().map(Arc::as_ref));
        let adds = |content| self.added.iter().any(|it| it.1.content == content);
        let operation = match (adds(Content::Data), adds(Content::PositionDeletes) || !self.removed.is_empty()) {
            _ if self.is_replacement => "replace",
            (_, false) => "append",
            (true, true) => "overwrite",
            (false, true) => "delete",
        };
        let mut summary = BTreeMap::from([("operation".to_owned(), operation.to_owned())]);
        for (((name, removal), total), (added, removed)) in
            COUNTS.into_iter().zip(total).zip(added.into_iter().zip(removed))
        {
            for (prefix, count) in [("total", total), ("added", added), (removal, removed)] {
                if count > 0 || prefix == "total" {
                    summary.insert(format!("{prefix}-{name}"), count.to_string());
                }
            }
        }
        summary
    }
}

/// The names of the [`counts`] in a summary, each with the specification's word for its decrease.
const COUNTS: [(&str, &str); 6] = [
    ("data-files", "deleted"),
    ("records", "deleted"),
    ("delete-files", "removed"),
    ("position-deletes", "removed"),
    ("equality-deletes", "removed"),
    ("files-size", "removed"),
];

fn counts(files: &mut dyn Iterator<Item = &LiveFile>) -> [u64; 6] {
    let mut sums = [0_u64; 6];
    for file in files {
        let counts = match file.content {
            Content::Data => [1, file.rows, 0, 0, 0, file.size],
            Content::PositionDeletes => [0, 0, 1, file.rows, 0, file.size],
            Content::EqualityDeletes => [0, 0, 1, 0, file.rows, file.size],
        };
        sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum = sum.saturating_add(count));
    }
    sums
}
