//! Files and objects are damaged while clients work. An intact copy of each record remains, so the clients must notice nothing
//! but retries, and the cluster must become whole again.
//!
//! ```text
//! whole → stop some nodes → damage → start them, perhaps crash → whole → the damaged nodes lead, and are audited
//!   ↑                                                                                │
//!   └──────────────────── restart the nodes that were damaged while they ran ←───────┘
//! ```

use crate::admin::set_retention;
use crate::audits::{audit_again_and_again, audit_node};
use crate::bucket;
use crate::cleaning::clean_and_check;
use crate::client::{Client, Outcome};
use crate::damager::{Aim, Damage, Memory, NodeState, Round};
use crate::faults::{Fault, Lane};
use crate::groups::{Committed, commit_and_check};
use crate::node::TOPIC;
use crate::producers::produce_and_check;
use crate::referee::has_synced_vote;
use crate::survey::{Holder, Survey};
use crate::tiering::PATIENCE_MS;
use crate::transactions::transact_and_check;
use crate::world::World;
use millrace_model::TopicPartition;
use millrace_problems::{Code, Problem};
use millrace_tests::damage::METADATA_SNAPSHOT;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The broker configs. All logs get several segments, tombstones expire, and the checkpoints change often.
pub const CONFIGS: &str = "'log.roll.ms' = 700\n'log.cleaner.delete.retention.ms' = 3000\n\
                           'replica.high.watermark.checkpoint.interval.ms' = 1000\n";

const ROUNDS: usize = 2;
/// The least time for which the clients write before the first damage.
pub const FILLING_MS: u64 = 5_000;
/// The interval at which the disks are read.
const SURVEY_INTERVAL_MS: u64 = 256;
/// With each multiple of this seed, the metadata gets snapshots. That takes thousands of changes.
const SNAPSHOT_SEEDS: u64 = 32;
/// The number of the first machine that has none of the lasting clients.
const SPARE_MACHINE: u8 = 20;
/// The number of the machine that audits the first partition.
const FIRST_AUDITOR: u8 = 30;

impl World {
    pub fn check_damage(&mut self) -> Outcome<()> {
        self.start_work();
        let mut run = DamageRun { world: self, memory: Memory::default(), crash: Vec::new(), strikes: 0 };
        run.fill()?;
        for _ in 0..ROUNDS {
            run.round()?;
        }
        self.finish_clients(&mut [])?;
        self.heal()?;
        self.wait_until(PATIENCE_MS, check_whole)?;
        if self.setup.store.is_some() {
            self.wait_until(PATIENCE_MS, check_backup)?;
        }
        Ok(())
    }

    /// Starts the clients that work until the last damage is repaired, and then check their results.
    fn start_work(&mut self) {
        let paced = |client: Client| Client { pace_ms: 200, ..client };
        self.start_client("client0", 0, |client| produce_and_check(paced(client)));
        self.start_client("client1", 1, |client| transact_and_check(paced(client)));
        self.start_client("client2", 2, |client| clean_and_check(paced(client)));
        self.start_client("client3", 3, |client| commit_and_check(paced(client), Committed::default(), false));
        self.start_client("client4", 4, audit_again_and_again);
    }

    /// Returns the problems with this code that the serving nodes list.
    pub fn listed(&self, code: Code) -> Vec<Problem> {
        let all = self.servers.iter().filter_map(|server| server.console.problems()).flatten();
        all.filter(|problem| problem.code == code.name()).collect()
    }

    /// Stops the nodes that are not to run. They stay down.
    pub fn stop_nodes(&mut self, states: &BTreeMap<usize, NodeState>) -> Outcome<()> {
        let with = |wanted: NodeState| states.iter().filter(move |(_, state)| **state == wanted).map(|(at, _)| *at);
        for index in with(NodeState::ShutDown) {
            self.servers[index].shutdown.send_replace(true);
        }
        self.wait_until(PATIENCE_MS, |world| {
            let late = with(NodeState::ShutDown).find(|index| !world.servers[*index].is_down());
            late.map_or(Ok(()), |index| Err(format!("{} has not shut down", world.servers[index].address())))
        })?;
        with(NodeState::Killed).for_each(|index| self.servers[index].kill_and_stay_down());
        Ok(())
    }

    /// Starts the nodes that are down, in any order. Some return before their sessions end, and others after that.
    pub fn start_nodes(&mut self) {
        for server in self.servers.iter_mut().filter(|server| server.is_down()) {
            let longest_ms = self.random.one_of(&[200, 200, 4_000]);
            server.start_at(self.time.ms() + self.random.below(longest_ms));
        }
    }
}

struct DamageRun<'a> {
    world: &'a mut World,
    memory: Memory,
    /// The crash that interrupts the repairs of this round, if there is one.
    crash: Vec<Lane>,
    /// The number of rounds whose damage has happened.
    strikes: usize,
}

impl DamageRun<'_> {
    /// Advances until a check passes. Fails with its last reason after [`PATIENCE_MS`].
    fn advance_until(&mut self, mut check: impl FnMut(&World, &Memory) -> Outcome<()>) -> Outcome<()> {
        let until_ms = self.world.time.ms() + PATIENCE_MS;
        loop {
            (0..SURVEY_INTERVAL_MS).try_for_each(|_| self.world.step(&mut self.crash))?;
            if let Some(problem) = self.world.listed(Code::RecordsLost).first() {
                return Err(format!("an intact copy of each record exists, but a node lists {problem:?}"));
            }
            if self.strikes < ROUNDS {
                self.memory.refresh(self.world);
            }
            let is_calm = self.crash.iter().all(|lane| lane.schedule.is_over());
            let outcome = if is_calm { check(self.world, &self.memory) } else { Err("a crash is due".to_owned()) };
            match outcome {
                Err(reason) if self.world.time.ms() > until_ms => {
                    return Err(format!("after {PATIENCE_MS} ms {reason}"));
                }
                Err(_) => {}
                Ok(()) => return Ok(()),
            }
        }
    }

    fn advance_by(&mut self, ms: u64) -> Outcome<()> {
        let until_ms = self.world.time.ms() + ms;
        self.advance_until(|world, _| if world.time.ms() < until_ms { Err("it is early".to_owned()) } else { Ok(()) })
    }

    fn has_snapshots(&self) -> bool {
        self.world.seed.is_multiple_of(SNAPSHOT_SEEDS)
    }

    /// Advances until there are files of all kinds.
    fn fill(&mut self) -> Outcome<()> {
        self.advance_by(FILLING_MS + self.world.random.below(3_000))?;
        if !self.has_snapshots() {
            return Ok(());
        }
        let is_busy = Arc::new(AtomicBool::new(true));
        for number in 1..=8 {
            let is_disturbed = Arc::clone(&is_busy);
            let work = |client: Client| change_metadata(Client { is_disturbed, ..client });
            self.world.start_client("busy", SPARE_MACHINE + number, work);
        }
        let path = Path::new("/data").join(METADATA_SNAPSHOT);
        self.advance_until(|world, memory| {
            let present = world.servers[0].disk.content(&path).ok_or("the metadata has no snapshot")?;
            memory.older(Holder::Node(0), &path, &present).ok_or("the metadata has had only one snapshot")?;
            Ok(())
        })?;
        is_busy.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn round(&mut self) -> Outcome<()> {
        self.advance_until(|world, _| check_whole(world).and_then(|()| check_votes(world)))?;
        let damages = self.strike()?;
        self.strikes += 1;
        self.world.start_nodes();
        let is_interrupted = self.world.random.below(3) == 0;
        if is_interrupted {
            self.advance_by(self.world.random.below(1_500))?;
            self.crash = vec![Lane::of(self.world.begin_fault(Fault::Crash, None))];
        }
        self.advance_until(|world, _| {
            check_objects(world, &damages)?;
            check_whole(world)?;
            // A node forgets its repairs when it crashes.
            if is_interrupted { Ok(()) } else { check_listed(world, &damages) }
        })?;
        self.crash.clear();
        let damaged: BTreeSet<Holder> = damages.iter().map(|damage| damage.holder).collect();
        for holder in damaged {
            if let Holder::Node(index) = holder {
                self.audit(index)?;
            }
        }

        // A node reads some files only when it starts.
        let mut restarts = BTreeMap::new();
        for damage in damages.iter().filter(|damage| damage.state == NodeState::Running) {
            if let Holder::Node(index) = damage.holder {
                restarts.insert(index, self.world.random.one_of(&[NodeState::Killed, NodeState::ShutDown]));
            }
        }
        self.world.stop_nodes(&restarts)?;
        self.world.start_nodes();
        self.advance_until(|world, _| check_whole(world).and_then(|()| check_votes(world)))?;
        self.world.referee.end_excuses();
        restarts.into_keys().try_for_each(|index| self.audit(index))
    }

    /// Stops some nodes, and damages files of these, of running ones, or of the bucket.
    fn strike(&mut self) -> Outcome<Vec<Damage>> {
        let random = self.world.random.branch();
        let nodes = self.world.servers.len();
        let first = self.world.below(nodes);
        let count = random.one_of(&[1, 1, 2, nodes, nodes]);
        let state = || random.one_of(&[NodeState::Running, NodeState::Running, NodeState::Killed, NodeState::ShutDown]);
        let states: BTreeMap<usize, NodeState> = (first..first + count).map(|at| (at % nodes, state())).collect();
        let image = Arc::clone(self.world.referee.newest());
        let partitions: Vec<TopicPartition> =
            image.topics().flat_map(|topic| topic.numbered().map(move |(index, _)| topic.at(index))).collect();
        let has_bucket = self.world.setup.store.is_some();
        let has_snapshots = self.has_snapshots();
        self.world.stop_nodes(&states)?;

        let mut round = Round::begin(self.world, &self.memory);
        if has_snapshots {
            round.strike(Holder::Node(first), states[&first], Aim::Kind(METADATA_SNAPSHOT));
        }
        // All victims lose the same records, which the bucket has, or each loses some records of the same partition.
        let shared = match round.archived_record().filter(|_| random.below(3) == 0) {
            Some((at, offset)) => Some(Aim::Record(at, offset)),
            None => (random.below(2) == 0).then(|| Aim::SegmentOf(random.one_of(&partitions))),
        };
        for (index, state) in &states {
            if let Some(aim) = shared {
                round.strike(Holder::Node(*index), *state, aim);
            }
        }
        for (index, state) in &states {
            for _ in 0..=random.below(3) {
                let aim = random.one_of(&[Aim::Anything, Aim::Anything, Aim::Anything, Aim::Segment]);
                round.strike(Holder::Node(*index), *state, aim);
            }
        }
        let objects = if has_bucket { random.below(3) } else { 0 };
        for _ in 0..objects {
            round.strike(Holder::Bucket, NodeState::Running, Aim::Anything);
        }
        round.end()
    }

    /// Lets a node lead, and waits until clients have read all records from it.
    fn audit(&mut self, index: usize) -> Outcome<()> {
        let referee = &self.world.referee;
        let topic = referee.newest().topic(TOPIC).ok_or("the topic does not exist")?;
        let expected: Vec<_> = topic.numbered().map(|(index, _)| referee.committed_batches(topic.at(index))).collect();
        let mut auditors = BTreeSet::new();
        for (partition, expected) in (0..).zip(expected) {
            let console = self.world.servers[index].console.clone();
            let work = |client| audit_node(client, console, i32::from(partition), expected);
            self.world.start_client("auditor", FIRST_AUDITOR + partition, work);
            auditors.insert(self.world.clients.last().unwrap().0);
        }
        self.advance_until(|world, _| match world.clients.iter().any(|(address, _)| auditors.contains(address)) {
            true => Err(format!("{} does not lead, or cannot be read", world.servers[index].address())),
            false => Ok(()),
        })
    }
}

async fn change_metadata(mut client: Client) -> Outcome<()> {
    while client.goes_on(0, 0) {
        let ms = 1_000_000_000 + client.random.below(1_000_000_000);
        if set_retention(&mut client, ms).await != Ok(0) {
            client.pause().await;
        }
    }
    Ok(())
}

/// Checks that all nodes serve, that none waits for a repair, and that all replicas have all records in their files.
pub fn check_whole(world: &World) -> Outcome<()> {
    if let Some(server) = world.servers.iter().find(|it| it.is_stopping_or_down() || it.console.problems().is_none()) {
        return Err(format!("{} does not serve", server.address()));
    }
    let codes = [Code::ReplicaDamaged, Code::MetadataDamaged, Code::BackupDamaged, Code::RecordsLost];
    if let Some(problem) = codes.into_iter().flat_map(|code| world.listed(code)).next() {
        return Err(format!("a node lists {problem:?}"));
    }
    let views = world.views();
    if views.iter().any(|view| view.cluster.image().index() != world.referee.newest().index()) {
        return Err("the nodes have metadata of different indexes".to_owned());
    }
    Survey::of_disks(world).check_replicas(world, &views)
}

/// Checks that the journal of each node is on its disk again.
fn check_votes(world: &World) -> Outcome<()> {
    match world.views().iter().find(|view| !has_synced_vote(view)) {
        Some(view) => Err(format!("the journal of node {} lacks its term", view.cluster.node_id())),
        None => Ok(()),
    }
}

/// Checks that the newest restore point needs none of the damaged objects as they are.
fn check_objects(world: &World, damages: &[Damage]) -> Outcome<()> {
    for damage in damages.iter().filter(|damage| damage.holder == Holder::Bucket) {
        let key = damage.target.path.to_str().unwrap();
        let is_unchanged = world.store().object(key).as_deref() == damage.content.as_deref();
        if is_unchanged && bucket::newest_keys(world.store())?.contains(key) {
            return Err(format!("the newest restore point needs the damaged object {key}"));
        }
    }
    Ok(())
}

/// Checks that the repairs of the clients' topic are listed. Compaction or tiering can remove other damaged records first.
fn check_listed(world: &World, damages: &[Damage]) -> Outcome<()> {
    let topic = world.referee.newest().topic(TOPIC).filter(|_| !world.setup.is_tiered).map(|topic| topic.id);
    for damage in damages.iter().filter(|damage| damage.partition(world).is_some_and(|at| Some(at.topic) == topic)) {
        // A killed node without its boot id must assume a power loss, which explains a shorter log.
        let lacks_boot_id = damages.iter().any(|other| other.holder == damage.holder && other.target.kind == "boot-id");
        let is_like_power_loss = damage.state == NodeState::Killed && lacks_boot_id;
        let is_undone_by_append = damage.state == NodeState::Running && damage.cuts_only_zeros;
        if damage.hits_end && (is_like_power_loss || is_undone_by_append) {
            continue;
        }
        let listed = match damage.holder {
            Holder::Node(index) => world.servers[index].console.problems().unwrap_or_default(),
            Holder::Bucket => world.listed(Code::DamageRepaired),
        };
        if !listed.iter().any(|problem| problem.code == Code::DamageRepaired.name()) {
            return Err(format!("no repair is listed for {:?} {}", damage.holder, damage.target.path.display()));
        }
    }
    Ok(())
}

/// Checks that the newest restore point has all records of the clients' topic, and can be restored.
fn check_backup(world: &World) -> Outcome<()> {
    let newest = bucket::head(world.store())?.points.pop().ok_or("there is no restore point")?;
    let point = bucket::point(world.store(), &newest)?;
    let stored = point.topics.iter().find(|topic| topic.name == TOPIC).ok_or("the restore point lacks the topic")?;
    let topic = world.referee.newest().topic(TOPIC).ok_or("the topic does not exist")?;
    for ((index, _), partition) in topic.numbered().zip(&stored.partitions) {
        let committed = world.referee.committed_end(topic.at(index));
        if partition.end < committed {
            return Err(format!("{TOPIC}-{index} ends at {committed}, and in the restore point at {}", partition.end));
        }
    }
    bucket::verify(world.store())
}
