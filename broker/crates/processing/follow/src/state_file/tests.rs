use super::budget::RESOURCE;
use super::*;
use futures::FutureExt as _;
use millrace_model::SystemRandom;
use millrace_plugins::StoredValue;
use millrace_shares::Tenants;
use millrace_storage::io::sim::SimDisk;
use std::ops::Range;
use std::sync::OnceLock;

const MIB: u64 = 1 << 20;

#[derive(Debug)]
struct InPlace;

impl Offload for InPlace {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

struct Node {
    files: Arc<StateFiles>,
    disk: SimDisk,
}

fn key(number: u32) -> Arc<[u8]> {
    number.to_be_bytes().into()
}

fn value(number: u32, length: usize) -> StoredValue {
    StoredValue { bytes: vec![number as u8; length].into(), expires: None }
}

impl Node {
    fn new(budget: u64) -> Self {
        Self::with_offload(budget, Arc::new(InPlace))
    }

    fn with_offload(budget: u64, offload: Arc<dyn Offload>) -> Self {
        let disk = SimDisk::new(1);
        let limits = StateLimits { of_partition: None, budget: Some(budget) };
        let shared = Arc::new(disk.clone());
        let files = StateFiles::open(
            shared,
            offload,
            Arc::new(SystemRandom),
            Problems::default(),
            "/state".into(),
            limits,
            u64::MAX,
        );
        Self { files, disk }
    }

    fn store(&self, tenant: &Tenant) -> KeyedStore {
        let _entered = tenant.enter();
        self.files.store(0)
    }

    /// Does what the node's task does after its pause.
    fn divide(&self) {
        if self.files.budget.shortage().now_or_never().is_some() {
            self.files.divide_once().now_or_never().unwrap().unwrap();
        }
    }

    /// Writes values of 4,000 bytes, in batches of one.
    fn fill(&self, store: &KeyedStore, numbers: Range<u32>) {
        for number in numbers {
            store.restore((key(number), Some(value(number, 4000))));
            store.settle().unwrap();
            self.divide();
        }
    }

    fn stores(&self) -> Vec<Arc<Store>> {
        lock(&self.files.stores).values().filter_map(Weak::upgrade).collect()
    }

    fn held(&self) -> Vec<u64> {
        self.stores().iter().map(|store| store.account.held()).collect()
    }
}

fn assert_filled(store: &KeyedStore, numbers: Range<u32>) {
    for number in numbers {
        assert_eq!(store.stored(&key(number)), Some(value(number, 4000)), "key {number}");
    }
}

#[test]
fn a_store_settles_at_once_only_while_that_needs_no_file() {
    let node = Node::new(MIB);
    let store = node.store(&Tenant::NODE);
    store.restore((key(0), Some(value(0, 4000))));
    assert_eq!(store.try_settle(), Some(0));
    assert!(node.files.memory() > 4000, "{} bytes are counted", node.files.memory());

    (1..500).for_each(|number| store.restore((key(number), Some(value(number, 4000)))));
    assert_eq!((store.try_settle(), node.disk.files().len()), (None, 0));
    store.settle().unwrap();
    assert_eq!((store.try_settle(), node.disk.files().len()), (None, 1));
    assert_filled(&store, 0..500);

    let cleared = node.store(&Tenant::NODE);
    cleared.clear();
    assert_eq!(cleared.try_settle(), None);
}

#[test]
fn a_store_takes_memory_and_a_file_only_while_it_has_entries() {
    let node = Node::new(MIB);
    let stores: Vec<_> = (0..1000).map(|_| node.store(&Tenant::NODE)).collect();
    stores.iter().for_each(|store| store.settle().unwrap());
    assert_eq!(node.files.memory(), 0);

    node.fill(&stores[0], 0..500);
    assert_eq!(node.disk.files().len(), 1);
    (0..500).for_each(|number| stores[0].restore((key(number), None)));
    stores[0].settle().unwrap();
    assert_eq!((node.files.memory(), node.disk.files().len()), (0, 0));

    node.fill(&stores[1], 0..500);
    drop(stores);
    assert_eq!((node.files.memory(), node.disk.files().len(), node.stores().len()), (0, 0, 0));
}

#[test]
fn a_large_store_needs_no_file_while_the_budget_has_room() {
    let node = Node::new(64 * MIB);
    let store = node.store(&Tenant::NODE);
    node.fill(&store, 0..6000);
    assert_filled(&store, 0..6000);
    assert!(node.stores()[0].cached().is_some_and(|bytes| bytes > 6000 * 4000));
    assert_eq!(node.disk.files().len(), 0);
}

#[test]
fn a_large_store_gives_way_to_a_new_one_and_more_when_it_is_idle() {
    let node = Node::new(8 * MIB);
    let first = node.store(&Tenant::NODE);
    node.fill(&first, 0..3000);
    assert_eq!(node.held(), [7 * MIB]);

    let second = node.store(&Tenant::NODE);
    node.fill(&second, 0..500);
    assert_eq!(node.disk.files().len(), 1, "the smaller one stays in memory");

    let use_both = |number| {
        node.fill(&first, number..number + 1);
        node.fill(&second, number..number + 1);
    };
    (500..2500).for_each(use_both);
    assert_eq!(node.held(), [7 * MIB / 2; 2]);

    node.fill(&second, 2500..4000);
    assert_eq!(node.held(), [7 * MIB / 8, 7 * MIB / 8 * 7]);
    assert_filled(&first, 0..3000);
    assert_filled(&second, 0..4000);
}

#[test]
fn a_user_leaves_a_quarter_and_another_one_gets_an_equal_part() {
    let node = Node::new(8 * MIB);
    let tenants = Tenants::default();
    let [bob, hr] = ["bob", "hr"].map(|name| tenants.user(name));
    let of_bob = [node.store(&bob), node.store(&bob)];
    of_bob.iter().for_each(|store| node.fill(store, 0..2000));
    assert_eq!(bob.held(RESOURCE), 7 * MIB / 4 * 3);

    let of_hr = node.store(&hr);
    node.fill(&of_hr, 0..2000);
    assert_eq!([bob.held(RESOURCE), hr.held(RESOURCE)], [3 * MIB; 2]);
}

#[test]
fn a_store_keeps_its_entries_if_the_disk_is_full_when_it_should_give_way() {
    let node = Node::new(8 * MIB);
    let store = node.store(&Tenant::NODE);
    node.fill(&store, 0..100);
    node.disk.set_capacity(Some(100_000));
    assert!(node.stores()[0].shrink_towards(0).is_err());
    assert_filled(&store, 0..100);
    store.settle().unwrap();

    node.disk.set_capacity(None);
    assert_eq!(node.stores()[0].shrink_towards(0).unwrap(), 0);
    assert_filled(&store, 0..100);
}

/// Lets many stores grow and shrink, and compares each with a map. Returns what the node has held and done after each batch.
fn grow_and_shrink(mut seed: u64) -> Vec<(Vec<u64>, u64)> {
    const BUDGET: u64 = 256 << 10;
    const STORES: usize = 120;
    let mut below = |limit: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % limit
    };
    let node = Node::new(BUDGET);
    let tenants = Tenants::default();
    let owners = [Tenant::NODE, tenants.user("bob"), tenants.user("hr")];
    let empty = |position: usize| (node.store(&owners[position % 3]), BTreeMap::<Arc<[u8]>, StoredValue>::new());
    let mut stores: Vec<_> = (0..STORES).map(empty).collect();
    let mut most_files = 0;
    let mut trace = Vec::new();
    for batch in 0..3000 {
        // A few stores get half of the batches.
        let among = [6, STORES][below(2)];
        let position = below(among);
        if below(200) == 0 {
            stores[position] = empty(position);
        }
        let (store, map) = &mut stores[position];
        let is_shrinking = batch % 1500 >= 1000;
        for _ in 0..below(20) {
            let number = below(400) as u32;
            assert_eq!(store.stored(&key(number)).as_ref(), map.get(&key(number)), "batch {batch}");
            if is_shrinking || below(8) == 0 {
                map.pop_first().into_iter().for_each(|(key, _)| store.restore((key, None)));
            } else {
                let expires = (below(3) == 0).then(|| below(50) as i64);
                let value = StoredValue { expires, ..value(batch, [0, 30, 300, 3000][below(4)]) };
                store.restore((key(number), Some(value.clone())));
                map.insert(key(number), value);
            }
            // A division also happens in the middle of a batch.
            if below(50) == 0 {
                node.divide();
            }
        }
        store.settle().unwrap();

        let held = node.held();
        assert!(node.files.memory() <= BUDGET && node.files.memory() == held.iter().sum::<u64>(), "batch {batch}");
        assert!(owners.iter().all(|owner| owner.held(RESOURCE) <= BUDGET / 4 * 3), "batch {batch}");
        assert!(node.stores().iter().all(|store| store.cached() <= Some(store.account.held())), "batch {batch}");
        most_files = most_files.max(node.disk.files().len());
        trace.push((held, node.disk.operations()));
    }
    assert!(most_files > sealed::MAX_OPEN, "with {most_files} files, none was closed");
    for (store, map) in &stores {
        let mut found = Vec::new();
        let mut visit = |key: &[u8], value: &StoredValue| {
            found.push((Arc::<[u8]>::from(key), value.clone()));
            true
        };
        store.visit_from(b"", &mut visit).unwrap();
        assert_eq!(found, Vec::from_iter(map.clone()));
    }
    trace
}

#[test]
fn many_stores_under_a_small_budget_behave_like_maps_and_a_seed_repeats_them() {
    assert!(grow_and_shrink(1) == grow_and_shrink(1));
    grow_and_shrink(2);
}

/// Reads all of a store before each job, as a busy owner does between the steps of a division.
#[derive(derive_more::Debug, Default)]
#[debug("BusyOwner")]
struct BusyOwner {
    store: OnceLock<KeyedStore>,
    jobs: AtomicU64,
}

impl Offload for BusyOwner {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        if let Some(store) = self.store.get() {
            assert!(self.jobs.fetch_add(1, Ordering::Relaxed) < 10, "the division does not end");
            assert_filled(store, 0..2500);
        }
        job();
    }
}

#[test]
fn a_division_ends_although_a_store_takes_back_the_memory_that_others_no_longer_need() {
    let owner = Arc::new(BusyOwner::default());
    let node = Node::with_offload(16 * MIB, Arc::<BusyOwner>::clone(&owner));
    let large = node.store(&Tenant::NODE);
    node.fill(&large, 0..2500);
    // These wish for memory, and are empty by the time of the division.
    let _emptied = [(); 3].map(|()| node.store(&Tenant::NODE));
    node.stores()[1..].iter().for_each(|store| store.account.wish_for(16 * MIB));
    owner.store.get_or_init(|| large);

    node.divide();
    assert!(owner.jobs.load(Ordering::Relaxed) >= 3, "the store has not been shrunk in several steps");
}
