//! Chooses files and objects, and damages them behind the back of the nodes.
//!
//! The damages of one round happen at the same moment, to a cluster that is whole. Together they leave:
//!
//! - a copy of each batch in a segment or a part that none of them touches;
//! - the metadata of all nodes but one;
//! - in each partition, at most one running replica that appends to a damaged file.

use crate::client::Outcome;
use crate::node::{DATA_DIRS, Server, TOPIC, node_at};
use crate::seeded::Seeded;
use crate::survey::{Holder, Scope, Survey, locate};
use crate::world::World;
use millrace_bucket::keys::Key;
use millrace_model::TopicPartition;
use millrace_storage::io::Disk;
use millrace_tests::damage::{self, Harm, INDEXES, LOG_DIRECTORY, Target, VOLUME, Versions};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The number of choices after which a damage is given up, because none was harmful and survivable.
const ATTEMPTS: usize = 40;
/// The files that say where a log starts. Without them, a node may copy the whole log again.
const OF_WHOLE_LOG: [&str; 2] = ["local-start", "starts-at"];

/// The state of a node at the moment of a damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    Running,
    Killed,
    ShutDown,
}

/// Limits the choice of a damage.
#[derive(Clone, Copy, Debug)]
pub enum Aim {
    Anything,
    /// A segment of any partition.
    Segment,
    /// A segment of this partition.
    SegmentOf(TopicPartition),
    /// The segment of this partition that has this offset.
    Record(TopicPartition, i64),
    Kind(&'static str),
}

/// A damage that has happened.
#[derive(Clone, Debug)]
pub struct Damage {
    pub holder: Holder,
    pub state: NodeState,
    pub target: Target,
    /// What the file or the object has now, if the target is only one and still exists.
    pub content: Option<Vec<u8>>,
    /// True if it hits the last segment of a log.
    pub hits_end: bool,
    /// True if the file has only lost zeros at its end. A write after them brings them back.
    pub cuts_only_zeros: bool,
}

impl Damage {
    /// Returns true if the node may have lost metadata.
    fn hits_metadata(&self) -> bool {
        self.target.kind.starts_with("cluster/") || self.target.kind == VOLUME
    }

    /// Returns the records that no longer count as copies. They can be more than those that have changed.
    fn scope(&self) -> Scope {
        let Target { kind, path, .. } = &self.target;
        let path = match kind.as_str() {
            VOLUME => PathBuf::from("/"),
            kind if OF_WHOLE_LOG.contains(&kind) => path.parent().unwrap().to_owned(),
            _ if damage::offset_in_name(path).is_some() => path.with_extension("log"),
            _ => path.clone(),
        };
        Scope { holder: self.holder, path }
    }

    /// Returns the path at or below which the round damages nothing else. Two damages of one replica could hide each other.
    fn place(&self) -> PathBuf {
        let path = self.target.path.as_path();
        match self.target.kind.as_str() {
            VOLUME => PathBuf::from("/"),
            INDEXES | LOG_DIRECTORY => path.to_owned(),
            // A file is repaired from its copy.
            kind if kind.ends_with(".copy") => path.with_extension(""),
            _ => path.parent().filter(|dir| damage::partition_of(dir).is_some()).unwrap_or(path).to_owned(),
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let is_nested = self.place().starts_with(other.place()) || other.place().starts_with(self.place());
        self.holder == other.holder && is_nested || self.hits_metadata() && other.hits_metadata()
    }

    /// Returns the partition, if the target is one of its segments or parts.
    pub fn partition(&self, world: &World) -> Option<TopicPartition> {
        match Key::parse(self.target.path.to_str()?) {
            Some(Key::Part(at, _)) => Some(at),
            _ if self.target.is_segment() => locate(world.referee.newest(), self.target.path.parent()?),
            _ => None,
        }
    }
}

/// The earlier contents of the files and the objects.
#[derive(Default)]
pub struct Memory(BTreeMap<Holder, Versions>);

impl Memory {
    pub fn refresh(&mut self, world: &World) {
        for (index, server) in world.servers.iter().enumerate() {
            let versions = self.0.entry(Holder::Node(index)).or_default();
            server.disk.read_all(|path, content| versions.note(path, content));
        }
        // The head is the only object that changes.
        let head = millrace_bucket::keys::HEAD;
        if let Some(bytes) = world.setup.store.as_ref().and_then(|store| store.object(head)) {
            self.0.entry(Holder::Bucket).or_default().note(head.as_ref(), &bytes);
        }
    }

    pub fn older(&self, holder: Holder, path: &Path, present: &[u8]) -> Option<&[u8]> {
        self.0.get(&holder)?.older(path, present)
    }
}

fn targets_of(server: &Server) -> Vec<Target> {
    let files = server.disk.files();
    DATA_DIRS.iter().flat_map(|dir| damage::targets(dir.as_ref(), &files)).collect()
}

/// The damages of one moment.
pub struct Round<'a> {
    world: &'a mut World,
    memory: &'a Memory,
    random: Seeded,
    /// The copies before the first damage.
    survey: Survey,
    pub damages: Vec<Damage>,
}

impl<'a> Round<'a> {
    pub fn begin(world: &'a mut World, memory: &'a Memory) -> Self {
        let survey = Survey::of_disks_and_bucket(world);
        let random = world.random.branch();
        Self { world, memory, random, survey, damages: Vec::new() }
    }

    /// Returns a partition of the clients' topic with the first offset of one of its parts.
    pub fn archived_record(&self) -> Option<(TopicPartition, i64)> {
        let topic = self.world.referee.newest().topic(TOPIC)?;
        let at = topic.at(self.random.one_of(&topic.numbered().map(|(index, _)| index).collect::<Vec<_>>()));
        let parts = self.survey.of(at).iter().filter(|held| held.holder == Holder::Bucket);
        let offsets: Vec<i64> = parts.map(|held| held.segment.base).collect();
        (!offsets.is_empty()).then(|| (at, self.random.one_of(&offsets)))
    }

    /// Damages one more file or object, unless the cluster could not survive that.
    pub fn strike(&mut self, holder: Holder, state: NodeState, aim: Aim) {
        let mut targets = match holder {
            Holder::Node(index) => targets_of(&self.world.servers[index]),
            Holder::Bucket => self.objects(),
        };
        targets.retain(|target| self.is_aimed_at(holder, target, aim));
        // Each kind is equally likely, however many files it has.
        let kinds: BTreeSet<&str> = targets.iter().map(|target| target.kind.as_str()).collect();
        let kinds: Vec<&str> = kinds.into_iter().collect();
        if kinds.is_empty() {
            return;
        }
        for _ in 0..ATTEMPTS {
            let kind = self.random.one_of(&kinds);
            let of_kind: Vec<&Target> = targets.iter().filter(|target| target.kind == kind).collect();
            let target = self.random.one_of(&of_kind).clone();
            let mut harms = Harm::ALL.to_vec();
            harms.retain(|harm| damage::is_possible(kind, *harm, state == NodeState::Running));
            if harms.is_empty() {
                continue;
            }
            let harm = self.random.one_of(&harms);
            let mut damage = Damage { holder, state, target, content: None, hits_end: false, cuts_only_zeros: false };
            if let Some(present) = self.content(holder, &damage.target.path) {
                let older = self.memory.older(holder, &damage.target.path, &present);
                damage.content = harm.apply(&present, older, self.random.next());
                let lost_end = damage.content.as_deref().and_then(|rest| present.strip_prefix(rest));
                damage.cuts_only_zeros = lost_end.is_some_and(|end| end.iter().all(|byte| *byte == 0));
                if damage.content == Some(present) {
                    continue;
                }
            }
            if self.is_survivable(&damage) {
                self.apply(damage, harm);
                return;
            }
        }
    }

    /// Returns the objects of the newest restore point, but for parts whose records the replicas may delete at any time.
    fn objects(&self) -> Vec<Target> {
        let tiered = self.world.referee.newest().topic(TOPIC).filter(|_| self.world.setup.is_tiered).map(|it| it.id);
        let is_history = |key: &str| matches!(Key::parse(key), Some(Key::Part(at, _)) if Some(at.topic) == tiered);
        let keys =
            self.survey.objects.iter().filter(|key| !is_history(key) && self.world.store().object(key).is_some());
        let target = |key: &String| Target {
            kind: format!("bucket/{}", key.split('/').next().unwrap()),
            path: key.into(),
            files: vec![key.into()],
        };
        keys.map(target).collect()
    }

    fn is_aimed_at(&self, holder: Holder, target: &Target, aim: Aim) -> bool {
        let partition = || target.path.parent().and_then(|dir| locate(self.world.referee.newest(), dir));
        match aim {
            Aim::Anything => true,
            Aim::Segment => target.is_segment(),
            Aim::SegmentOf(at) => target.is_segment() && partition() == Some(at),
            Aim::Record(at, offset) => {
                let mut own = self.survey.of(at).iter().filter(|held| held.holder == holder);
                let found = own.find(|held| (held.segment.base..held.end).contains(&offset));
                target.is_segment() && found.is_some_and(|held| held.segment.path == target.path)
            }
            Aim::Kind(kind) => target.kind == kind,
        }
    }

    fn content(&self, holder: Holder, path: &Path) -> Option<Vec<u8>> {
        match holder {
            Holder::Node(index) => self.world.servers[index].disk.content(path),
            Holder::Bucket => self.world.store().object(path.to_str()?).map(|bytes| bytes.to_vec()),
        }
    }

    fn is_survivable(&self, damage: &Damage) -> bool {
        let blind = self.appends_blindly(damage);
        let shares_blindness = |other: &Damage| !self.appends_blindly(other).is_disjoint(&blind);
        let scopes: Vec<Scope> = self.damages.iter().chain([damage]).map(Damage::scope).collect();
        !self.damages.iter().any(|other| other.overlaps(damage) || shares_blindness(other))
            && self.survey.survives(&scopes)
    }

    /// Returns the partitions in which the node goes on acknowledging records that it may lose.
    fn appends_blindly(&self, damage: &Damage) -> BTreeSet<TopicPartition> {
        let offsets = self.survey.offsets_in(&damage.scope()).into_iter();
        let open = offsets.filter(|(_, range)| damage.state == NodeState::Running && range.end == i64::MAX);
        open.map(|(at, _)| at).collect()
    }

    fn apply(&mut self, mut damage: Damage, harm: Harm) {
        damage.hits_end = self.survey.offsets_in(&damage.scope()).into_iter().any(|(_, range)| range.end == i64::MAX);
        let Damage { holder, state, target, content, .. } = &damage;
        let path = target.path.display();
        self.world.note(format!("damage: {}; {harm:?}; {state:?}; {holder:?} {path}", target.kind));
        match (*holder, content) {
            (Holder::Bucket, Some(bytes)) => self.world.store().insert(&path.to_string(), bytes.clone().into()),
            (Holder::Bucket, None) => drop(self.world.store().remove(&path.to_string())),
            (Holder::Node(index), _) => {
                let server = &self.world.servers[index];
                for file in &target.files {
                    server.disk.replace_behind(file, content.clone());
                }
                if target.files.is_empty() {
                    server.disk.remove_dir_all(&target.path).unwrap();
                    server.disk.sync_dir(target.path.parent().unwrap()).unwrap();
                }
                for (at, offsets) in self.survey.offsets_in(&damage.scope()) {
                    self.world.referee.excuse_records(at, node_at(index), offsets);
                }
                if damage.hits_metadata() {
                    self.world.referee.excuse_metadata(node_at(index));
                }
            }
        }
        self.damages.push(damage);
    }

    /// Returns the damages. Fails if there are none.
    pub fn end(self) -> Outcome<Vec<Damage>> {
        if self.damages.is_empty() { Err("a round of damage has changed nothing".to_owned()) } else { Ok(self.damages) }
    }
}
