//! A warehouse that is its own catalog.
//!
//! ```text
//! NAMESPACE/TABLE/metadata/version-hint.text           00007-UUID; the only file that changes
//! NAMESPACE/TABLE/metadata/00007-UUID.metadata.json
//! ```
//!
//! A commit writes a metadata file with a new name, and then replaces the hint if that is still as it was read. No hint has the
//! same content twice.

use crate::catalog::LARGEST_METADATA;
use crate::files::Lease;
use crate::location::Location;
use crate::properties::Properties;
use crate::reach::Context;
use crate::{Catalog, CatalogError, CommitError, Files, LoadedTable, NewTable, TableName};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_bucket::{Bucket, Condition, NoCounts, Operation, ProbeError, StoreError, Version, probe};
use millrace_iceberg_format::{Commit, FormatError, TableMetadata};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const HINT: &str = "version-hint.text";
const SUFFIX: &str = ".metadata.json";
/// The most times that a read follows the hint, while commits delete the files that it has named.
const ATTEMPTS: usize = 5;

#[derive(derive_more::Debug)]
#[debug("Warehouse({root})")]
pub(crate) struct Warehouse {
    context: Arc<Context>,
    root: Location,
    properties: Properties,
    needs_probe: AtomicBool,
}

/// The content of a hint.
#[derive(PartialEq, Eq)]
struct Hint {
    number: u64,
    /// The name of the metadata file, without its suffix.
    stem: String,
}

impl Hint {
    fn parse(stem: &str) -> Option<Self> {
        let (number, id) = stem.split_once('-')?;
        let is_valid = stem.len() < 64 && id.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
        Some(Self { number: number.parse().ok().filter(|_| is_valid)?, stem: stem.to_owned() })
    }
}

/// The place of one table.
struct Folder<'a> {
    warehouse: &'a Warehouse,
    name: &'a TableName,
    location: Location,
    files: Files,
}

impl Warehouse {
    pub fn new(context: Arc<Context>, root: Location, properties: Properties) -> Self {
        Self { needs_probe: context.network().is_ok().into(), context, root, properties }
    }

    fn folder<'a>(&'a self, name: &'a TableName, files: Option<&Files>) -> Result<Folder<'a>, CatalogError> {
        let location = self.root.of_table(name);
        let lease = || Lease::new(vec![(String::new(), self.properties.clone())], None);
        let files = files.cloned().map_or_else(|| Files::new(&self.context, location.clone(), lease(), None), Ok)?;
        Ok(Folder { warehouse: self, name, location, files })
    }
}

impl Catalog for Warehouse {
    fn load<'a>(&'a self, name: &'a TableName) -> BoxFuture<'a, Result<Option<LoadedTable>, CatalogError>> {
        Box::pin(async move { Ok(self.folder(name, None)?.current(None).await?.map(|(table, ..)| table)) })
    }

    fn create<'a>(&'a self, name: &'a TableName, table: NewTable) -> BoxFuture<'a, Result<LoadedTable, CatalogError>> {
        Box::pin(async move {
            if let Some(table) = self.load(name).await? {
                return Ok(table);
            }
            match self.folder(name, None)?.create(table).await {
                Ok(table) => Ok(table),
                // Another writer may have been faster.
                Err(error) => self.load(name).await.ok().flatten().ok_or(error.into_cause()),
            }
        })
    }

    fn commit<'a>(&'a self, table: &'a LoadedTable, commit: Commit) -> BoxFuture<'a, Result<LoadedTable, CommitError>> {
        Box::pin(async move { self.folder(&table.name, Some(&table.files))?.commit(table, commit).await })
    }
}

impl Folder<'_> {
    fn uri(&self, file: &str) -> String {
        format!("{}/metadata/{file}", self.location)
    }

    fn table(&self, metadata: TableMetadata, metadata_location: String) -> LoadedTable {
        LoadedTable {
            name: self.name.clone(),
            metadata: Arc::new(metadata),
            metadata_location,
            files: self.files.clone(),
        }
    }

    async fn hint(&self) -> Result<Option<(Hint, Version)>, CatalogError> {
        let uri = self.uri(HINT);
        let object = match self.files.request(Operation::Get, &uri, &|store, key| store.get(key, None)).await {
            Err(CatalogError::Missing(_)) => return Ok(None),
            object => object?,
        };
        let text = str::from_utf8(&object.bytes).unwrap_or_default().trim();
        // Hadoop's catalog has a bare number there, and commits by renaming files.
        let hint = Hint::parse(text.trim_end_matches(SUFFIX)).ok_or_else(|| {
            CatalogError::Damaged(format!(
                "{uri} does not have the name of a metadata file, NUMBER-UUID, so it is damaged or belongs to another \
                 kind of catalog; write the name of the newest file into it, or choose another table"
            ))
        })?;
        Ok(Some((hint, object.version)))
    }

    /// Returns the current table, and the number and the version of its hint. It does not read `known` again.
    async fn current(&self, known: Option<&LoadedTable>) -> Result<Option<(LoadedTable, u64, Version)>, CatalogError> {
        let mut missing = None;
        for _ in 0..ATTEMPTS {
            let Some((hint, version)) = self.hint().await? else { return Ok(None) };
            let uri = self.uri(&hint.stem) + SUFFIX;
            if missing.as_ref() == Some(&hint) {
                return Err(CatalogError::Damaged(format!("{HINT} names {uri}, which does not exist; put it back")));
            }
            let table = match known.filter(|table| table.metadata_location == uri) {
                Some(table) => Ok(table.clone()),
                None => self.read(uri).await,
            };
            match table {
                Err(CatalogError::Missing(_)) => missing = Some(hint),
                table => return Ok(Some((table?, hint.number, version))),
            }
        }
        Err(CatalogError::Unavailable(format!("{} changes faster than it can be read", self.location)))
    }

    async fn read(&self, uri: String) -> Result<LoadedTable, CatalogError> {
        let bytes = self.files.get(&uri, LARGEST_METADATA as u64).await?;
        let metadata = self.warehouse.context.compute(move || TableMetadata::from_json(&bytes)).await?;
        let metadata = metadata.map_err(|error| CatalogError::of_format(&uri, &error))?;
        // The maintenance of a copy would delete the files of its original.
        if self.files.relative(&metadata.location).as_deref() != Some("") {
            return Err(CatalogError::Refused(format!(
                "the table in {} was moved or copied from {:.1000}, where its manifests still point; move it back, or \
                 choose another table",
                self.location, metadata.location
            )));
        }
        Ok(self.table(metadata, uri))
    }

    async fn create(&self, NewTable { schema, spec, properties }: NewTable) -> Result<LoadedTable, CommitError> {
        let (seams, location) = (&self.warehouse.context.seams, self.location.to_string());
        self.files.create_directory().await?;
        // An interrupted creation leaves only files with the number 0.
        let (present, first) = (self.files.list(&self.uri(""), None).await?, self.uri("00000-"));
        if present.iter().any(|uri| uri.ends_with(SUFFIX) && !uri.starts_with(&first)) {
            return Err(CommitError::Failed(CatalogError::Refused(format!(
                "{location} has the metadata of a table, but no {HINT}; set catalog.uri if the table belongs to a REST \
                 catalog, or else remove that folder, or choose another table"
            ))));
        }
        let (uuid, now) = (seams.random.uuid(), seams.clock.now().get());
        let metadata = TableMetadata::new(uuid, &location, schema, spec, properties, now);
        self.publish(metadata.map_err(|error| CatalogError::of_format(&location, &error))?, 0, Condition::Absent).await
    }

    async fn commit(&self, known: &LoadedTable, commit: Commit) -> Result<LoadedTable, CommitError> {
        let dropped = || CommitError::Conflict(format!("the table in {} was dropped", self.location));
        let (base, number, version) = self.current(Some(known)).await?.ok_or_else(dropped)?;
        let (context, before) = (&self.warehouse.context, Arc::clone(&base.metadata));
        let now = context.seams.clock.now().get();
        let next = context.compute(move || base.metadata.apply(&commit, Some(&base.metadata_location), now)).await?;
        let next = next.map_err(|error| match error {
            FormatError::Conflict(_) => CommitError::Conflict(error.to_string()),
            _ => CatalogError::of_format(&self.location.to_string(), &error).into(),
        })?;
        let table = self.publish(next, number.saturating_add(1), Condition::Unchanged(version)).await?;
        self.delete_unlisted(&before, &table.metadata).await;
        Ok(table)
    }

    /// Writes a metadata file, and makes it the current one.
    async fn publish(&self, metadata: TableMetadata, number: u64, when: Condition) -> Result<LoadedTable, CommitError> {
        self.probe().await?;
        let context = &self.warehouse.context;
        let stem = format!("{number:05}-{}", context.seams.random.uuid());
        let (file, hint, content) = (self.uri(&stem) + SUFFIX, self.uri(HINT), Bytes::from(stem.clone()));
        let (json, metadata) = context.compute(move || (metadata.to_json(), metadata)).await?;
        if json.len() > LARGEST_METADATA {
            let reason = format!("{file} would have more than {LARGEST_METADATA} bytes; keep fewer snapshots");
            return Err(CatalogError::Refused(reason).into());
        }
        self.files.put(&file, vec![json.into()]).await?;
        let written = self
            .files
            .request(Operation::Put, &hint, &|store, key| store.put(key, vec![content.clone()], when.clone()))
            .await;
        let Err(error) = written else { return Ok(self.table(metadata, file)) };
        // After a lost answer, a write conflicts with itself. A later hint may follow this one or its rival.
        match self.hint().await {
            Ok(Some((current, _))) if current.stem == stem => Ok(self.table(metadata, file)),
            Ok(Some((current, _))) if current.number == number => {
                drop(self.files.delete(&file).await);
                Err(CommitError::Conflict(format!("cannot write {hint}: {}", StoreError::Conflict)))
            }
            _ => Err(CommitError::Unknown(error)),
        }
    }

    /// Deletes the metadata files that have left the log, if the table asks for that. Those that stay are orphans.
    async fn delete_unlisted(&self, before: &TableMetadata, after: &TableMetadata) {
        let deletes = after.properties.get("write.metadata.delete-after-commit.enabled");
        if !deletes.is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return;
        }
        for entry in &before.metadata_log {
            let file = &entry.metadata_file;
            let is_unlisted = !after.metadata_log.contains(entry) && file.ends_with(SUFFIX);
            if is_unlisted && self.files.relative(file).is_some() && self.files.delete(file).await.is_err() {
                break;
            }
        }
    }

    /// Refuses a store in which two writers could both replace the hint.
    async fn probe(&self) -> Result<(), CatalogError> {
        let Warehouse { context, needs_probe, .. } = self.warehouse;
        if needs_probe.load(Ordering::Relaxed) {
            let bucket = Bucket::new(self.files.own_store().await?, &self.location.to_string(), Arc::new(NoCounts));
            Box::pin(probe(&bucket, &*context.seams.random)).await.map_err(|error| match error {
                ProbeError::Request(error) => CatalogError::Unavailable(error.to_string()),
                ProbeError::Unfit { .. } => CatalogError::Refused(format!("{error}, or a REST catalog")),
            })?;
            needs_probe.store(false, Ordering::Relaxed);
        }
        Ok(())
    }
}
