//! The tests of both catalogs, and what they share. None opens a socket.

mod reach;
mod rest;
mod server;
mod warehouse;

use crate::{
    Catalog, CatalogError, CatalogSettings, CommitError, LoadedTable, NewTable, Reach, Seams, TableName, open,
};
use millrace_iceberg_format::{Commit, Field, FieldId, PartitionSpec, Schema, Snapshot, SnapshotId, Type};
use millrace_metadata::Settings;
use millrace_model::{Clock, Offload, Random, Timestamp};
use millrace_peer::Dial;
use millrace_plugin_types::Grants;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A clock that stands in 1970, a linear congruential generator, and jobs that run at once.
#[derive(Debug)]
struct Machine(AtomicU64);

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        Timestamp::new(0)
    }

    fn monotonic_ns(&self) -> u64 {
        0
    }
}

impl Random for Machine {
    fn fill(&self, into: &mut [u8]) {
        let step = |state: u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        into.fill_with(|| self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, step).unwrap().to_be_bytes()[0]);
    }
}

impl Offload for Machine {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

fn seams(seed: u64) -> Seams {
    let machine = Arc::new(Machine(seed.into()));
    Seams { clock: machine.clone(), random: machine.clone(), offload: machine }
}

/// Reads words of the form `KEY=VALUE`.
fn settings(text: &str) -> Settings {
    text.split_whitespace().map(|word| word.split_once('=').unwrap()).map(|(a, b)| (a.into(), b.into())).collect()
}

fn reach(dial: impl Dial + 'static) -> Reach {
    let buckets = ["s3://shared/cluster/one", "az://log"].map(str::to_owned).into();
    Reach { dial: Arc::new(dial), grants: Grants::default(), buckets, workload: None }
}

fn opened(text: &str, reach: Reach) -> Result<Arc<dyn Catalog>, CatalogError> {
    open(&CatalogSettings::read(&settings(text)).unwrap(), reach, seams(1))
}

fn name() -> TableName {
    TableName::new("a.b", "t").unwrap()
}

fn new_table() -> NewTable {
    NewTable {
        schema: Schema::new(vec![Field::new(FieldId(1), "id", Type::Long, true)]),
        spec: PartitionSpec { spec_id: 0, fields: Vec::new() },
        properties: settings("write.metadata.delete-after-commit.enabled=true write.metadata.previous-versions-max=2"),
    }
}

/// Adds a snapshot, unless the table has got another one.
async fn append(catalog: &dyn Catalog, table: &LoadedTable, id: i64) -> Result<LoadedTable, CommitError> {
    let (mut commit, sequence_number) = (Commit::based_on(&table.metadata), table.metadata.last_sequence_number + 1);
    commit.add_snapshot(
        &table.metadata,
        Snapshot { snapshot_id: SnapshotId(id), sequence_number, ..Snapshot::default() },
    );
    catalog.commit(table, commit).await
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T, impl std::fmt::Debug>, words: &str) {
    let error = format!("{:?}", result.unwrap_err());
    assert!(error.contains(words) && !error.contains("hunter2"), "{error}");
}
