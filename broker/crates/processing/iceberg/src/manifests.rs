//! Writes the manifests of a new snapshot.
//!
//! A new manifest takes in the earlier ones that are not larger, like the carry of a binary counter. So a table has few
//! manifests that are not full, and an entry is written only a few times.

use crate::contents::Contents;
use crate::error::{Result, unreadable};
use crate::positions::FileId;
use crate::storage::Storage;
use bytes::Bytes;
use millrace_iceberg_format::{
    DataFile, ManifestContent, ManifestEntry, ManifestFile, Snapshot, Status, TableMetadata, write_manifest,
    write_manifest_list,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A manifest with at most so many files is always merged, and its entries stay in memory for that.
const FEW_FILES: usize = 16;
/// A full manifest has the statistics of about so many columns, over all its files.
const COLUMNS_OF_MANIFEST: usize = 20_000;

/// A manifest of the current snapshot.
pub struct Manifest {
    pub listed: ManifestFile,
    /// The ids of its live entries, in their order.
    pub files: Vec<FileId>,
    pub entries: Option<Vec<ManifestEntry>>,
}

/// What can share a manifest.
#[derive(Default)]
struct Kind<'a> {
    earlier: Vec<&'a Arc<Manifest>>,
    added: Vec<&'a (FileId, DataFile)>,
}

struct ManifestWriter<'a> {
    storage: &'a Storage,
    table: &'a TableMetadata,
    snapshot: &'a Snapshot,
    removed: &'a BTreeSet<FileId>,
    capacity: usize,
    entries: Vec<ManifestEntry>,
    files: Vec<FileId>,
    manifests: Vec<Arc<Manifest>>,
    uploads: Vec<(String, Bytes)>,
}

/// Writes the manifests and the manifest list of a snapshot. `table` must have the schema and the specs of the files.
pub async fn write(
    storage: &Storage,
    table: &TableMetadata,
    snapshot: &Snapshot,
    parent: &Contents,
    added: &[(FileId, DataFile)],
    removed: &BTreeSet<FileId>,
) -> Result<Vec<Arc<Manifest>>> {
    let mut kinds = BTreeMap::<_, Kind<'_>>::new();
    for manifest in &parent.manifests {
        kinds.entry((manifest.listed.content, manifest.listed.spec_id)).or_default().earlier.push(manifest);
    }
    for file in added {
        kinds.entry((ManifestContent::of(file.1.content), file.1.spec_id)).or_default().added.push(file);
    }
    let capacity = (COLUMNS_OF_MANIFEST / table.schema().all_fields().len().max(1)).clamp(4 * FEW_FILES, 2000);
    let (entries, files, manifests, uploads) = Default::default();
    let mut writer = ManifestWriter { storage, table, snapshot, removed, capacity, entries, files, manifests, uploads };
    for kind in kinds.into_values() {
        writer.write_kind(kind).await?;
    }
    // Spark's streaming reader skips added files that follow a new manifest with existing ones.
    writer
        .manifests
        .sort_by_key(|it| it.listed.added_snapshot_id != snapshot.snapshot_id || it.listed.added_files == 0);
    let listed = Vec::from_iter(writer.manifests.iter().map(|it| it.listed.clone()));
    writer.uploads.push((snapshot.manifest_list.clone(), write_manifest_list(snapshot, &listed)?));
    storage.upload(&mut writer.uploads).await?;
    Ok(writer.manifests)
}

impl ManifestWriter<'_> {
    async fn write_kind(&mut self, Kind { earlier, added }: Kind<'_>) -> Result<()> {
        // The entry of a removed file has its partition values, so only the snapshot that removed it keeps it.
        let (mut merged, mut others): (Vec<_>, Vec<_>) = earlier
            .into_iter()
            .partition(|it| it.listed.deleted_files > 0 || it.files.iter().any(|id| self.removed.contains(id)));
        let mut count = added.len() + merged.iter().map(|it| it.files.len()).sum::<usize>();
        others.sort_by_key(|it| it.files.len());
        for manifest in others {
            if count > 0 && manifest.files.len() <= count.clamp(FEW_FILES, self.capacity / 2) {
                count += manifest.files.len();
                merged.push(manifest);
            } else {
                self.manifests.push(Arc::clone(manifest));
            }
        }
        for (id, file) in added {
            self.push(
                *id,
                ManifestEntry::added(file.clone(), self.snapshot.snapshot_id, self.snapshot.sequence_number),
            )
            .await?;
        }
        for manifest in merged.into_iter().rev() {
            self.carry_over(manifest).await?;
        }
        self.finish_manifest()
    }

    async fn carry_over(&mut self, manifest: &Manifest) -> Result<()> {
        let entries = match &manifest.entries {
            Some(entries) => entries.clone(),
            None => self.storage.manifest(&manifest.listed, self.table).await?,
        };
        if entries.len() != manifest.files.len() {
            return Err(unreadable(&manifest.listed.path, &"it has changed since it was first read"));
        }
        for (id, entry) in manifest.files.iter().zip(entries) {
            let entry = match self.removed.contains(id) {
                true => ManifestEntry { status: Status::Deleted, snapshot_id: self.snapshot.snapshot_id, ..entry },
                false => ManifestEntry { status: Status::Existing, ..entry },
            };
            self.push(*id, entry).await?;
        }
        Ok(())
    }

    async fn push(&mut self, id: FileId, entry: ManifestEntry) -> Result<()> {
        self.files.extend(entry.is_live().then_some(id));
        self.entries.push(entry);
        if self.entries.len() >= self.capacity {
            self.finish_manifest()?;
            self.storage.upload(&mut self.uploads).await?;
        }
        Ok(())
    }

    fn finish_manifest(&mut self) -> Result<()> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let (path, Snapshot { snapshot_id, sequence_number, .. }) =
            (self.storage.new_metadata_path("avro"), self.snapshot);
        let (bytes, listed) = write_manifest(path.clone(), self.table, *snapshot_id, *sequence_number, &self.entries)?;
        let (files, live) = (std::mem::take(&mut self.files), self.entries.drain(..).filter(ManifestEntry::is_live));
        let entries = (files.len() <= FEW_FILES).then(|| live.collect());
        self.manifests.push(Arc::new(Manifest { listed, files, entries }));
        self.uploads.push((path, bytes));
        Ok(())
    }
}
