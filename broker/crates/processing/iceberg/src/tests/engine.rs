//! Another engine, which reads and changes the table in one step. It shares no code with the writer.

use super::bench::Machine;
use super::model::{Row, row_of};
use bytes::Bytes;
use millrace_bucket::sim::SimStore;
use millrace_iceberg_format::*;
use millrace_model::{Clock, Random};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const HINT: &str = "n/t/metadata/version-hint.text";

/// Returns true if position deletes can name rows of a data file, by their partition and their bounds. They apply only
/// if their sequence number is also at least that of the data file.
fn may_delete_from(deletes: &DataFile, data: &DataFile) -> bool {
    let [lower, upper] = deletes.metrics.bounds(position_delete_schema().fields[0].id);
    deletes.content == Content::PositionDeletes
        && deletes.spec_id == data.spec_id
        && deletes.partition == data.partition
        && deletes.referenced_data_file.as_ref().is_none_or(|path| *path == data.path)
        && lower.is_none_or(|lower| lower <= data.path.as_bytes())
        && upper.is_none_or(|upper| upper >= data.path.as_bytes())
}

pub fn key(uri: &str) -> &str {
    uri.split_once("://lake/").map_or(uri, |it| it.1)
}

#[derive(Debug)]
pub struct Engine {
    pub store: Arc<SimStore>,
    pub machine: Arc<Machine>,
}

impl Engine {
    fn get(&self, uri: &str) -> Bytes {
        self.store.object(key(uri)).unwrap_or_else(|| panic!("{uri} is needed, but was removed"))
    }

    /// Its URIs have another spelling than the table's location.
    fn new_uri(&self, folder: &str, extension: &str) -> String {
        format!("s3a://lake/n/t/{folder}/{}.{extension}", self.machine.uuid())
    }

    fn metadata_uri(&self) -> String {
        format!("s3://lake/n/t/metadata/{}.metadata.json", str::from_utf8(&self.get(HINT)).unwrap())
    }

    pub fn table(&self) -> TableMetadata {
        TableMetadata::from_json(&self.get(&self.metadata_uri())).unwrap()
    }

    pub fn replace(&self, table: &TableMetadata) {
        let version: u32 = str::from_utf8(&self.get(HINT)).unwrap().split('-').next().unwrap().parse().unwrap();
        let stem = format!("{:05}-{}", version + 1, self.machine.uuid());
        self.store.insert(&format!("n/t/metadata/{stem}.metadata.json"), table.to_json().into());
        self.store.insert(HINT, stem.into());
    }

    pub fn commit(&self, commit: &Commit) {
        self.replace(&self.table().apply(commit, Some(&self.metadata_uri()), self.machine.now().get()).unwrap());
    }

    pub fn update(&self, update: Update) {
        self.commit(&Commit { requirements: Vec::new(), updates: vec![update] });
    }

    pub fn manifests(&self, snapshot: &Snapshot) -> Vec<ManifestFile> {
        read_manifest_list(&self.get(&snapshot.manifest_list)).unwrap()
    }

    /// Returns the entries of a snapshot, also the deleted ones.
    pub fn entries(&self, table: &TableMetadata, snapshot: &Snapshot) -> Vec<ManifestEntry> {
        self.manifests(snapshot).iter().flat_map(|it| read_manifest(&self.get(&it.path), it, table).unwrap()).collect()
    }

    pub fn live(&self, table: &TableMetadata) -> Vec<ManifestEntry> {
        table
            .current_snapshot()
            .into_iter()
            .flat_map(|it| self.entries(table, it))
            .filter(ManifestEntry::is_live)
            .collect()
    }

    /// Returns the keys of the files of all snapshots, which must exist.
    pub fn reachable(&self, table: &TableMetadata) -> BTreeSet<String> {
        let mut uris = BTreeSet::from_iter(table.snapshots.iter().map(|it| it.manifest_list.clone()));
        for manifest in table.snapshots.iter().flat_map(|it| self.manifests(it)) {
            if uris.insert(manifest.path.clone()) {
                let entries = read_manifest(&self.get(&manifest.path), &manifest, table).unwrap();
                uris.extend(entries.into_iter().filter(ManifestEntry::is_live).map(|it| it.file.path));
            }
        }
        uris.iter().inspect(|uri| drop(self.get(uri))).map(|uri| key(uri).to_owned()).collect()
    }

    fn read(&self, file: &DataFile, schema: &Schema) -> Rows {
        let (bytes, mut rows) = (self.get(&file.path), Rows::default());
        let Ok(Footer::Complete(parquet)) = ParquetFile::open(&bytes, file.size, schema) else {
            panic!("{}", file.path)
        };
        for (index, group) in parquet.row_groups().iter().enumerate() {
            let fetched = Vec::from_iter(group.ranges.iter().map(|it| bytes.slice(it.start as usize..it.end as usize)));
            parquet.reader(index, &fetched).unwrap().read(&mut rows, usize::MAX, usize::MAX).unwrap();
        }
        rows
    }

    /// Returns the rows of the data files among the entries, without those that the other entries delete.
    fn scan(&self, table: &TableMetadata, entries: &[ManifestEntry]) -> Rows {
        let (data, deletes): (Vec<_>, Vec<_>) = entries.iter().partition(|it| it.file.content == Content::Data);
        let deletes =
            Vec::from_iter(deletes.into_iter().map(|it| (it, self.read(&it.file, &position_delete_schema()))));
        let mut all = Rows::default();
        for ManifestEntry { file, sequence_number, .. } in data {
            let applying = deletes
                .iter()
                .filter(|it| it.0.sequence_number >= *sequence_number && may_delete_from(&it.0.file, file));
            let deleted =
                applying.flat_map(|(_, rows)| rows.roots().iter().map(|row| position_delete(rows, *row).unwrap()));
            let deleted = BTreeSet::from_iter(deleted.filter(|it| it.0 == file.path).map(|it| it.1));
            let rows = self.read(file, table.schema());
            let partitioner = Partitioner::new(table.spec(file.spec_id).unwrap(), table.schema()).unwrap();
            assert!(partitioner.split(&rows, rows.roots()).keys().eq([&file.partition]));
            for (row, _) in rows.roots().iter().zip(0..).filter(|it| !deleted.contains(&it.1)) {
                all.copy_row(&rows, *row);
            }
        }
        all
    }

    /// Returns the sorted result of a query.
    pub fn rows(&self) -> Vec<Row> {
        let table = self.table();
        let rows = self.scan(&table, &self.live(&table));
        let mut rows = Vec::from_iter(rows.roots().iter().map(|row| row_of(&rows, *row)));
        rows.sort();
        rows
    }

    /// Rewrites all manifests and about half of the data files, in reverse order. It leaves dangling deletes, as Spark does.
    pub fn compact(&self) {
        let table = self.table();
        let mut read = self.live(&table);
        read.retain(|it| it.file.content != Content::Data || self.machine.below(2) == 0);
        let (rows, spec, mut added) = (self.scan(&table, &read), table.default_spec(), Vec::new());
        for (partition, mut selection) in Partitioner::new(spec, table.schema()).unwrap().split(&rows, rows.roots()) {
            let mut writer = ParquetWriter::new(table.schema()).unwrap();
            selection.reverse();
            writer.write(&rows, &selection).unwrap();
            let (bytes, file) = writer.finish(self.new_uri("data/p=1", "parquet"), spec.spec_id, partition).unwrap();
            self.store.insert(key(&file.path), bytes);
            added.push(file);
        }
        self.commit(&self.snapshot("replace", added, &|file| {
            file.content == Content::Data && read.iter().any(|it| it.file == *file)
        }));
    }

    /// Writes the manifests of a snapshot, and returns its commit.
    pub fn snapshot(&self, operation: &str, added: Vec<DataFile>, removes: &dyn Fn(&DataFile) -> bool) -> Commit {
        let table = self.table();
        let (snapshot_id, sequence_number) =
            (SnapshotId((self.machine.u64() >> 1) as i64), table.last_sequence_number + 1);
        let earlier = self.live(&table).into_iter().map(|it| ManifestEntry {
            status: if removes(&it.file) { Status::Deleted } else { Status::Existing },
            ..it
        });
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for entry in earlier.chain(added.into_iter().map(|it| ManifestEntry::added(it, snapshot_id, sequence_number))) {
            kinds.entry((entry.file.content, entry.file.spec_id)).or_default().push(entry);
        }
        let manifests = Vec::from_iter(kinds.values().map(|entries| {
            let (bytes, manifest) =
                write_manifest(self.new_uri("metadata", "avro"), &table, snapshot_id, sequence_number, entries)
                    .unwrap();
            self.store.insert(key(&manifest.path), bytes);
            manifest
        }));
        let snapshot = Snapshot {
            snapshot_id,
            sequence_number,
            parent_snapshot_id: table.current_snapshot_id,
            timestamp_ms: self.machine.now().get(),
            manifest_list: self.new_uri("metadata", "avro"),
            summary: [("operation".to_owned(), operation.to_owned())].into(),
            ..Snapshot::default()
        };
        self.store.insert(key(&snapshot.manifest_list), write_manifest_list(&snapshot, &manifests).unwrap());
        let mut commit = Commit::based_on(&table);
        commit.add_snapshot(&table, snapshot);
        commit
    }

    /// Expires all snapshots but the current one, and removes their files.
    pub fn expire(&self) {
        let table = self.table();
        let ids = table.snapshots.iter().map(|it| it.snapshot_id).filter(|id| Some(*id) != table.current_snapshot_id);
        self.update(Update::RemoveSnapshots { snapshot_ids: ids.collect() });
        for key in self.reachable(&table).difference(&self.reachable(&self.table())) {
            self.store.remove(key);
        }
    }

    /// Checks that the store has nothing but `others`, a few metadata files, and one snapshot without a deleted row or file.
    pub fn assert_erased(&self, others: &[String]) {
        let table = self.table();
        let [snapshot] = &table.snapshots[..] else { panic!("{} snapshots remain", table.snapshots.len()) };
        assert!(self.entries(&table, snapshot).iter().all(|it| it.is_live() && it.file.content == Content::Data));
        let (reachable, mut keys) = (self.reachable(&table), self.store.keys());
        others.iter().for_each(|key| drop(self.get(key)));
        keys.retain(|key| !reachable.contains(key) && !others.contains(key) && key != HINT);
        assert!(keys.extract_if(.., |key| key.ends_with(".inventory")).count() <= 1);
        assert!(keys.extract_if(.., |key| key.ends_with(".metadata.json")).count() <= 60);
        assert_eq!(keys, [""; 0]);
    }
}
