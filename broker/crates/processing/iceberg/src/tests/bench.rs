//! The simulated surroundings of a writer.

use super::engine::Engine;
use crate::{Environment, Table, TableError, TableOptions};
use futures::future::BoxFuture;
use millrace_bucket::sim::SimStore;
use millrace_iceberg_catalog::{
    Catalog, CatalogError, CommitError, LoadedTable, NewTable, Seams, TableName, warehouse_in,
};
use millrace_iceberg_format::{Commit, Update};
use millrace_model::{Clock, Offload, Random, Timestamp, lock};
use millrace_storage::io::sim::SimDisk;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const SECOND: Duration = Duration::from_secs(1);

pub fn name() -> TableName {
    TableName::new("n", "t").unwrap()
}

pub fn options() -> TableOptions {
    TableOptions { snapshot_retention: 20 * SECOND, erase_within: 200 * SECOND, ..TableOptions::default() }
}

/// Tokio's paused clock, seeded numbers, and work in place.
#[derive(Debug)]
pub struct Machine {
    started: Instant,
    pub clock_error_ms: AtomicI64,
    state: AtomicU64,
}

impl Machine {
    pub fn below(&self, end: usize) -> usize {
        self.u64() as usize % end
    }
}

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        self.monotonic().plus_ms(1_700_000_000_000 + self.clock_error_ms.load(Relaxed))
    }

    fn monotonic_ns(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }
}

impl Random for Machine {
    fn fill(&self, into: &mut [u8]) {
        for chunk in into.chunks_mut(8) {
            let bits = siphasher::sip::SipHasher13::new().hash(&self.state.fetch_add(1, Relaxed).to_le_bytes());
            chunk.copy_from_slice(&bits.to_le_bytes()[..chunk.len()]);
        }
    }
}

impl Offload for Machine {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

/// What happens to the next commit.
#[derive(Clone, Copy, Debug)]
pub enum Mishap {
    /// Another engine compacts the table just before it arrives.
    Overtaken,
    LostAnswer,
    /// It lands, and another engine compacts and expires the table before the writer can look.
    Buried,
    /// It fails, and arrives later.
    Late,
    /// It takes longer than the retention of snapshots.
    Stalled,
}

/// It is also the catalog of its writers.
#[derive(Debug)]
pub struct Bench {
    pub machine: Arc<Machine>,
    pub store: Arc<SimStore>,
    pub disk: SimDisk,
    pub engine: Engine,
    pub mishap: Mutex<Option<Mishap>>,
    /// A table with so many snapshots gets this error for a further one.
    pub refusal: Mutex<Option<(usize, CatalogError)>>,
    pub events: Mutex<BTreeMap<String, u64>>,
    warehouse: Arc<dyn Catalog>,
}

impl Bench {
    pub fn new(seed: u64) -> Arc<Self> {
        let machine =
            Arc::new(Machine { started: Instant::now(), clock_error_ms: 0.into(), state: seed.rotate_left(32).into() });
        let store = SimStore::new(machine.clone());
        let warehouse = warehouse_in(
            store.clone(),
            Seams { clock: machine.clone(), random: machine.clone(), offload: machine.clone() },
        );
        let (engine, (mishap, refusal, events)) =
            (Engine { store: store.clone(), machine: machine.clone() }, Default::default());
        Arc::new(Self { machine, store, disk: SimDisk::new(seed), engine, mishap, refusal, events, warehouse })
    }

    pub fn count(&self, event: &str, times: u64) {
        *lock(&self.events).entry(event.to_owned()).or_default() += times;
    }

    pub fn environment(&self, memory: usize) -> Arc<Environment> {
        let (machine, disk) = (&self.machine, Arc::new(self.disk.clone()));
        Environment::new(machine.clone(), machine.clone(), disk, machine.clone(), "/keys".into(), memory)
    }

    pub async fn open(self: &Arc<Self>, options: TableOptions, memory: usize) -> Result<Table, TableError> {
        Table::open(self.environment(memory), self.clone(), name(), options).await
    }
}

/// Lets simulated time pass without changes.
pub async fn idle(table: &mut Table, time: Duration) -> Result<(), TableError> {
    let end = Instant::now() + time;
    while Instant::now() < end {
        table.maintain().await?;
        sleep(SECOND).await;
    }
    Ok(())
}

impl Catalog for Bench {
    fn load<'a>(&'a self, name: &'a TableName) -> BoxFuture<'a, Result<Option<LoadedTable>, CatalogError>> {
        self.warehouse.load(name)
    }

    fn create<'a>(&'a self, name: &'a TableName, table: NewTable) -> BoxFuture<'a, Result<LoadedTable, CatalogError>> {
        self.warehouse.create(name, table)
    }

    fn commit<'a>(&'a self, table: &'a LoadedTable, commit: Commit) -> BoxFuture<'a, Result<LoadedTable, CommitError>> {
        if let Some((_, error)) = lock(&self.refusal).clone().filter(|it| table.metadata.snapshots.len() >= it.0)
            && commit.updates.iter().any(|it| matches!(it, Update::AddSnapshot { .. }))
        {
            return Box::pin(async { Err(error.into()) });
        }
        let (warehouse, table) = (self.warehouse.clone(), table.clone());
        let after = async move |delay| {
            sleep(delay).await;
            warehouse.commit(&table, commit).await
        };
        let Some(mishap) = lock(&self.mishap).take() else { return Box::pin(after(Duration::ZERO)) };
        self.count(&format!("{mishap:?}"), 1);
        Box::pin(async move {
            match mishap {
                Mishap::Overtaken => {
                    self.engine.compact();
                    return after(Duration::ZERO).await;
                }
                Mishap::Stalled => return after(45 * SECOND).await,
                Mishap::LostAnswer => drop(after(Duration::ZERO).await?),
                Mishap::Buried => {
                    after(Duration::ZERO).await?;
                    self.engine.compact();
                    self.engine.compact();
                    self.engine.expire();
                }
                Mishap::Late => drop(tokio::spawn(after(Duration::from_millis(1 << self.machine.below(14))))),
            }
            Err(CommitError::Unknown(CatalogError::Unavailable("no answer".to_owned())))
        })
    }
}
