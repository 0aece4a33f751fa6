//! Where the entries of states, tables and indexes are. They share one budget of memory, and the rest is in temporary files.
//!
//! ```text
//! separate entries ──large, or memory is short──▶ nodes of trees in a cache ◀──memory is short──▶ file
//!        ▲                                                    │
//!        └─────────────────────── empty ──────────────────────┘
//! ```
//!
//! A store takes memory as it grows, and gives it back as it shrinks (`follow/state_file/budget.rs`). When it finds none, it
//! continues with what it has, and asks for a new division (`follow/state_file/division.rs`). A task of the node then takes
//! memory from the others, so their owners need not run for that.
//!
//! Invariants:
//! - Nothing waits for memory, and nothing is refused for lack of it.
//! - The stores exceed the budget only by the changes of the batches that they have not [settled](KeyedStore::settle) yet.
//! - A guest's call moves at most as much to the file as it has read or added. So a division does not use up its time.
//! - A store that cannot be written for another one's sake keeps its memory, and does not fail.

mod budget;
mod cache;
mod division;
mod node;
mod paged;
mod sealed;
mod store;
#[cfg(test)]
mod tests;
mod tree;

use budget::Budget;
use futures::future::BoxFuture;
use millrace_config::StateLimits;
use millrace_model::{Offload, Random, lock};
use millrace_plugins::{KeyedStore, TableFiles, Values, allocator};
use millrace_problems::Problems;
use millrace_shares::Tenant;
use millrace_storage::io::Disk;
use sealed::Directory;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use store::{SHRINK_STEP, Store, StoreHandle};

/// The least time between two divisions.
const DIVISION_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a store could not be written.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// The freed bytes from which the allocator is asked to return them to the system. It would keep the small blocks of a cache.
const RETURNED_BYTES: u64 = 8 << 20;

/// The memory and the files for the states, tables and indexes of a node.
#[derive(derive_more::Debug)]
#[debug("StateFiles")]
pub struct StateFiles {
    directory: Arc<Directory>,
    offload: Arc<dyn Offload>,
    budget: Arc<Budget>,
    /// `state-memory`, if it is set.
    of_partition: Option<u64>,
    /// All stores, in the order of their creation.
    stores: Mutex<BTreeMap<u64, Weak<Store>>>,
    next_id: AtomicU64,
}

impl StateFiles {
    /// Removes the files of an earlier process. `memory` is what this one may use. The caller must run
    /// [`Self::divide_memory`].
    pub fn open(
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
        random: Arc<dyn Random>,
        problems: Problems,
        dir: PathBuf,
        limits: StateLimits,
        memory: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            directory: Arc::new(Directory::new(disk, random, problems, dir)),
            offload,
            budget: Arc::new(Budget::new(limits.budget_within(memory))),
            of_partition: limits.of_partition,
            stores: Mutex::default(),
            next_id: AtomicU64::new(0),
        })
    }

    /// Returns the bytes of the budget that are in use.
    pub fn memory(&self) -> u64 {
        self.budget.used()
    }

    /// Creates an empty state or index of the current tenant, which guests can fill with `limit` bytes.
    pub(crate) fn store(self: &Arc<Self>, limit: u64) -> KeyedStore {
        KeyedStore::new(limit).kept_in(self.values(Tenant::current(), self.of_partition))
    }

    fn values(self: &Arc<Self>, tenant: Tenant, max_memory: Option<u64>) -> Box<dyn Values> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let store = Arc::new(Store::new(Arc::clone(self), id, tenant, max_memory));
        lock(&self.stores).insert(id, Arc::downgrade(&store));
        Box::new(StoreHandle(store))
    }

    /// Divides the budget anew whenever a store lacks memory. Runs until it is dropped.
    pub fn divide_memory(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                self.budget.shortage().await;
                let pause = match self.divide_once().await {
                    Ok(()) => DIVISION_INTERVAL,
                    Err(error) => {
                        tracing::warn!(%error, "a state keeps memory that others need, because its file cannot be written");
                        PAUSE_AFTER_FAILURE
                    }
                };
                tokio::time::sleep(pause).await;
            }
        })
    }

    /// Returns the last error of a store that could not give back its memory.
    async fn divide_once(self: &Arc<Self>) -> std::io::Result<()> {
        let files = Arc::clone(self);
        let too_large = self.offload.call(move || files.allot()).await.unwrap_or_default();
        let mut outcome = Ok(());
        let mut freed = 0;
        for (store, allotment) in too_large {
            let excess = store.account.held().saturating_sub(allotment);
            freed += excess;
            // Each step is a job of its own, so that the owner can use the store in between. If others have left memory
            // meanwhile, the owner takes back what a step has freed, so the allotment may never be reached.
            for _ in 0..=excess / SHRINK_STEP {
                let store = Arc::clone(&store);
                match self.offload.call(move || store.shrink_towards(allotment)).await {
                    Some(Ok(held)) if held > allotment => continue,
                    Some(Err(error)) => outcome = Err(error),
                    Some(Ok(_)) | None => {}
                }
                break;
            }
        }
        if freed >= RETURNED_BYTES {
            self.offload.run(Box::new(allocator::give_back_memory));
        }
        outcome
    }

    /// Gives the stores that lack memory their parts. Returns those that have too much, with their parts. Blocks.
    ///
    /// The others get the memory before it is free, out of the headroom. Otherwise its former holder could take it again.
    fn allot(&self) -> Vec<(Arc<Store>, u64)> {
        let stores: Vec<_> = lock(&self.stores).values().filter_map(Weak::upgrade).collect();
        let claims: Vec<_> = stores.iter().map(|store| store.account.claim()).collect();
        let allotments = division::divide(self.budget.for_caches(), &claims);
        let mut too_large = Vec::new();
        for ((store, claim), allotment) in stores.into_iter().zip(claims).zip(allotments) {
            if store.account.is_short() {
                store.grant(allotment);
            }
            // A store that has only grown since its claim is left to the next division.
            if allotment < claim.bytes.min(store.account.held()) {
                too_large.push((store, allotment));
            }
        }
        too_large
    }
}

impl TableFiles for StateFiles {
    fn values_of_table(self: Arc<Self>, tenant: Tenant, memory: u64) -> Box<dyn Values> {
        self.values(tenant, Some(memory))
    }
}
