//! Removes the files that no snapshot needs: those of expired snapshots, and those of commits that never happened.
//!
//! A sweep lists the location and compares it with one version of the table, so a crash loses no pending removal. It
//! removes a file that this version lacks only with a proof that no later version can have it:
//!
//! | the file's name shows | the proof |
//! |---|---|
//! | this writer | it is not staged, and its number precedes the sweep and the running rewrite |
//! | another writer of this table | this writer has committed since that one opened the table, which fenced it |
//! | no writer | an *inventory* shows that a snapshot once had it |
//! | a version of the metadata | the log of versions has passed it, and it has the table's UUID |
//!
//! An inventory is a JSON array with the paths of the files that other engines have committed. A sweep writes it before
//! their snapshots may expire.

use crate::commit::DELETES_METADATA;
use crate::contents::Contents;
use crate::error::{Result, unreadable};
use crate::positions::FileId;
use crate::storage::{Author, Storage, overlapped, patiently};
use futures::stream::{BoxStream, StreamExt};
use millrace_iceberg_catalog::CatalogError;
use millrace_iceberg_format::{Snapshot, TableMetadata};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeSet;
use std::sync::Arc;

const INVENTORY: &str = "inventory";
/// The most files that a sweep reports.
const MOST_LEFTOVERS: usize = 1000;

/// Paths from the table's location, or the URIs of files that are elsewhere.
type Paths = BTreeSet<String>;

pub struct Sweep {
    pub storage: Arc<Storage>,
    pub table: Arc<TableMetadata>,
    pub contents: Contents,
    /// This writer's staged files, and all its files from `first_in_flight` on, may still be committed.
    pub staged: BTreeSet<FileId>,
    pub first_in_flight: FileId,
    /// The sequence number of this writer's last commit.
    pub fenced_before: Option<i64>,
}

#[derive(Default)]
pub struct Swept {
    /// The snapshots up to this sequence number can expire: their files are known, or one of them cannot be read.
    pub covered: Option<i64>,
    /// True if a commit would fence the writers of further files.
    pub needs_fence: bool,
    /// Files that can have rows of the table, but for which there is no proof.
    pub leftovers: Vec<String>,
}

/// The files in the location that the table lacks, and that remain after the listing.
#[derive(Default)]
struct Listing {
    inventories: Vec<String>,
    old_metadata: Vec<String>,
}

fn metadata_version(uri: &str) -> Option<u64> {
    let name = uri.rsplit('/').next()?.strip_suffix(".metadata.json")?;
    name.split_once('-')?.0.parse().ok()
}

impl Sweep {
    /// Fills in `swept` as far as it gets.
    pub async fn run(&self, swept: &mut Swept) -> Result<()> {
        let needed = self.needed(swept).await?;
        let mut foreign = Paths::from_iter(needed.iter().filter(|it| Author::of(it).is_none()).cloned());
        swept.covered = foreign.is_empty().then_some(self.table.last_sequence_number);
        let listing = self.sweep_location(&needed, swept).await?;
        let mut inventory = Paths::new();
        for uri in &listing.inventories {
            let paths = serde_json::from_slice(&self.storage.get(uri).await?);
            inventory.append(&mut paths.map_err(|_| unreadable(uri, &"it is damaged, and can be deleted"))?);
        }
        swept.leftovers.retain(|uri| !inventory.contains(&self.path_of(uri)));
        let expired = inventory.difference(&needed).cloned().collect();
        let elsewhere = self.remove_foreign(expired).await?;
        swept.leftovers.extend(elsewhere.last().cloned());
        foreign.extend(elsewhere);
        if foreign != inventory || listing.inventories.len() > 1 {
            if !foreign.is_empty() {
                let bytes = serde_json::to_vec(&foreign).unwrap_or_default().into();
                self.storage.put(&self.storage.new_metadata_path(INVENTORY), &bytes).await?;
            }
            self.storage.delete(&listing.inventories).await?;
        }
        swept.covered = Some(self.table.last_sequence_number);
        self.remove_metadata(listing.old_metadata).await
    }

    fn path_of(&self, uri: &str) -> String {
        self.storage.files.relative(uri).unwrap_or_else(|| uri.to_owned())
    }

    /// Returns the files of all snapshots.
    async fn needed(&self, swept: &mut Swept) -> Result<Paths> {
        let (storage, table) = (&*self.storage, &*self.table);
        let mut uris = Paths::from_iter(table.statistics_files().into_iter().map(str::to_owned));
        uris.extend(table.snapshots.iter().map(|it| it.manifest_list.clone()));
        uris.extend(self.contents.manifests.iter().map(|it| it.listed.path.clone()));
        uris.extend(self.contents.files.values().map(|it| it.path.to_string()));
        // The newest come first, so that one failure lets all snapshots with a lost file expire.
        let snapshots = table.snapshots.iter().map(|it| ((it.sequence_number, it.snapshot_id), it)).into_map();
        let mut lists = overlapped(snapshots.values().rev().map(|it| storage.manifest_list(it)).collect());
        let mut unread = Vec::new();
        for snapshot in snapshots.values().rev() {
            let list = self.next_file(&mut lists, &snapshot.manifest_list, snapshot, swept).await?;
            unread.extend(list.into_iter().filter(|it| uris.insert(it.path.clone())).map(|it| (it, *snapshot)));
        }
        let mut manifests = overlapped(unread.iter().map(|it| storage.manifest(&it.0, table)).collect());
        for (manifest, snapshot) in &unread {
            let entries = self.next_file(&mut manifests, &manifest.path, snapshot, swept).await?;
            uris.extend(entries.into_iter().map(|it| it.file.path));
        }
        // A file that a writer has named is needed under any spelling of its folder.
        let mut needed = Paths::new();
        for uri in uris {
            let tail = uri.rmatch_indices('/').nth(1).and_then(|(at, _)| uri.get(at + 1..));
            needed.extend(tail.filter(|it| Author::of(it).is_some()).map(str::to_owned));
            needed.insert(self.path_of(&uri));
        }
        Ok(needed)
    }

    /// Returns the entries of the next file. If that is lost, no sweep can succeed until its snapshot has expired.
    async fn next_file<T: Send + 'static>(
        &self,
        files: &mut BoxStream<'_, Result<Vec<T>>>,
        uri: &str,
        snapshot: &Snapshot,
        swept: &mut Swept,
    ) -> Result<Vec<T>> {
        let error = match files.next().await.transpose() {
            Ok(entries) => return Ok(entries.unwrap_or_default()),
            Err(error) => error,
        };
        // Requests that nobody polls must not hold what the next one waits for.
        *files = overlapped(Vec::new());
        swept.covered = self.storage.is_lost(uri, &error).await.then_some(snapshot.sequence_number);
        Err(error)
    }

    /// Lists the location, and removes the files whose names are a proof.
    async fn sweep_location(&self, needed: &Paths, swept: &mut Swept) -> Result<Listing> {
        let (storage, mut listing, mut after) = (&*self.storage, Listing::default(), None::<String>);
        let deletes_metadata =
            self.table.properties.get(DELETES_METADATA).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let versions = self.table.metadata_log.iter().map(|it| metadata_version(&it.metadata_file));
        let oldest_version = versions.min().flatten().filter(|_| deletes_metadata).unwrap_or(0);
        loop {
            let page = patiently(&|| storage.files.list(&storage.location, after.as_deref())).await?;
            let Some(last) = page.last() else { return Ok(listing) };
            after = Some(last.clone());
            let mut garbage = Vec::new();
            for (path, uri) in
                page.into_iter().map(|uri| (self.path_of(&uri), uri)).filter(|it| !needed.contains(&it.0))
            {
                let is_metadata = path.strip_prefix("metadata/").is_some_and(|name| !name.contains('/'));
                match Author::of(&path) {
                    Some((author, _)) if author.table != storage.author.table => {}
                    Some((author, _))
                        if author != storage.author && self.fenced_before.is_none_or(|it| author.opened_at >= it) =>
                    {
                        swept.needs_fence |= author.opened_at <= self.table.last_sequence_number;
                    }
                    Some(_) if path.ends_with(INVENTORY) => listing.inventories.push(uri),
                    Some((author, id))
                        if author == storage.author && (id >= self.first_in_flight || self.staged.contains(&id)) => {}
                    Some(_) => garbage.push(uri),
                    None if is_metadata && metadata_version(&path).is_some_and(|it| it < oldest_version) => {
                        listing.old_metadata.push(uri)
                    }
                    None if can_have_rows(&path, is_metadata) && swept.leftovers.len() < MOST_LEFTOVERS => {
                        swept.leftovers.push(uri)
                    }
                    None => {}
                }
            }
            storage.delete(&garbage).await?;
        }
    }

    /// Removes other engines' files of expired snapshots. Returns those outside of the location, unless they are gone.
    async fn remove_foreign(&self, paths: Vec<String>) -> Result<Vec<String>> {
        let (mut within, mut elsewhere) = (Vec::new(), Vec::new());
        for path in paths {
            let uri = format!("{}/{path}", self.storage.location);
            let is_absolute = path.split('/').next().is_some_and(|first| first.is_empty() || first.ends_with(':'));
            if !is_absolute && self.path_of(&uri) == path { within.push(uri) } else { elsewhere.push(path) }
        }
        self.storage.delete(&within).await?;
        while let Some(uri) = elsewhere.last()
            && self.storage.is_missing(uri).await
        {
            elsewhere.pop();
        }
        Ok(elsewhere)
    }

    /// Removes the metadata files that a catalog has left behind.
    async fn remove_metadata(&self, uris: Vec<String>) -> Result<()> {
        for uri in uris {
            let bytes = match self.storage.get(&uri).await {
                Err(CatalogError::Missing(_)) => continue,
                bytes => bytes?,
            };
            if TableMetadata::from_json(&bytes).is_ok_and(|it| it.table_uuid == self.table.table_uuid) {
                self.storage.delete(&[uri]).await?;
            }
        }
        Ok(())
    }
}

fn can_have_rows(path: &str, is_metadata: bool) -> bool {
    (is_metadata || path.starts_with("data/")) && [".parquet", ".avro", ".orc"].iter().any(|it| path.ends_with(it))
}
