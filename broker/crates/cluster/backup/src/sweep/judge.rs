//! Tells garbage from objects that a restore point needs or may come to need. Pure functions, without a clock.
//!
//! The key of an object shows the last state of the metadata that could still begin to use it. If a restore point is
//! past that state and does not refer to the object, then no later one of its incarnation does, and neither does the
//! cluster. So it is enough to ask the oldest restore point of each incarnation.

use millrace_bucket::keys::Key;
use millrace_bucket::{Head, Point, PointRef, Stream, StreamId};
use millrace_metadata::{Archive, PartName};
use millrace_model::{IntoOrdered as _, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the oldest restore point of each incarnation.
pub(super) fn oldest_points(head: &Head) -> Vec<&PointRef> {
    let mut seen = BTreeSet::new();
    head.points.iter().filter(|point| seen.insert(point.incarnation)).collect()
}

/// What the sweep needs of the oldest restore point of an incarnation.
#[derive(Debug)]
pub(super) struct OldestPoint {
    incarnation: u64,
    index: u64,
    archives: BTreeMap<TopicId, Vec<Archive>>,
    /// Their packs are sorted by number. A stream has thousands, and the bucket many more.
    streams: Vec<Stream>,
}

impl OldestPoint {
    /// `copies` are the topics that did not exist yet, and whose parts a restore was writing.
    pub(super) fn new(incarnation: u64, point: Point, copies: impl IntoIterator<Item = TopicId>) -> Self {
        let mut archives = copies.into_iter().map(|topic| (topic, Vec::new())).into_map();
        for topic in point.topics {
            archives.insert(topic.id, topic.partitions.iter().map(|partition| partition.archive).collect());
        }
        let mut streams = point.streams;
        for stream in &mut streams {
            stream.packs.sort_by_key(|pack| pack.number);
        }
        Self { incarnation, index: point.index, archives, streams }
    }

    /// Returns `None` if the point does not have the topic.
    fn archive(&self, at: TopicPartition) -> Option<Archive> {
        let of_topic = self.archives.get(&at.topic)?;
        let found = usize::try_from(at.partition.get()).ok().and_then(|partition| of_topic.get(partition));
        Some(found.copied().unwrap_or(Archive::EMPTY))
    }

    /// Returns true if no later command can name a part for the first time.
    fn is_past_part(&self, at: TopicPartition, name: PartName) -> bool {
        name.incarnation != self.incarnation
            || name.index <= self.index && self.archive(at).is_none_or(|archive| name.version <= archive.version)
    }

    fn is_garbage_pack(&self, id: StreamId, number: u64) -> bool {
        // A stream occurs again with the older packs that stale partitions need.
        let entries = || self.streams.iter().filter(|stream| stream.id == id);
        if entries().any(|stream| stream.packs.binary_search_by_key(&number, |pack| pack.number).is_ok()) {
            return false;
        }
        match entries().map(|stream| stream.next).max() {
            _ if id.incarnation != self.incarnation => true,
            Some(next) => number < next,
            None => id.epoch <= self.index,
        }
    }
}

/// What a key says about the fate of its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Stays,
    Garbage,
    /// It is a part, and garbage unless one of [`Judge::archives`] has it.
    GarbageUnlessListed(TopicPartition, PartName),
}

/// Judges objects by one head.
#[derive(Debug)]
pub(super) struct Judge {
    incarnation: u64,
    newest_point: u64,
    /// The keys of the restore points, images and components in the head.
    named: BTreeSet<String>,
    points: Vec<OldestPoint>,
}

impl Judge {
    /// `points` must be all of [`oldest_points`].
    pub(super) fn new(head: &Head, points: Vec<OldestPoint>) -> Self {
        let of_points = head.points.iter().flat_map(|point| [point.key(), point.image.clone()]);
        Self {
            incarnation: head.incarnation,
            newest_point: head.points.last().map_or(0, |point| point.number),
            named: of_points.chain(head.plugins.keys().cloned()).collect(),
            points,
        }
    }

    pub(super) fn fate(&self, key: &str) -> Fate {
        // The owner's archives can have parts of any earlier incarnation, and only a point of its own lists them.
        let knows_owner = self.points.iter().any(|point| point.incarnation == self.incarnation);
        match Key::parse(key).filter(|_| knows_owner) {
            Some(Key::OfPoint(number)) if number <= self.newest_point && !self.named.contains(key) => Fate::Garbage,
            // A probe that is still running begins again.
            Some(Key::Probe) => Fate::Garbage,
            Some(Key::Pack(id, number))
                if id.incarnation <= self.incarnation
                    && self.points.iter().all(|it| it.is_garbage_pack(id, number)) =>
            {
                Fate::Garbage
            }
            Some(Key::Part(at, name))
                if name.incarnation <= self.incarnation
                    && self.points.iter().all(|point| point.is_past_part(at, name))
                    // The newest part needs no look at its manifest, so an archive of one part costs no request.
                    && self.archives(at).iter().all(|archive| archive.manifest.is_none_or(|it| it.part != name)) =>
            {
                Fate::GarbageUnlessListed(at, name)
            }
            _ => Fate::Stays,
        }
    }

    /// Returns the part with this key if it has the version after that in the owner's oldest restore point.
    pub(super) fn undecided(&self, key: &str) -> Option<(TopicPartition, PartName)> {
        let Key::Part(at, name) = Key::parse(key)? else { return None };
        let point = self.points.iter().find(|point| point.incarnation == self.incarnation)?;
        (name.incarnation == self.incarnation && name.version == point.archive(at)?.version + 1).then_some((at, name))
    }

    /// Returns the archives of a partition that have parts.
    pub(super) fn archives(&self, at: TopicPartition) -> Vec<Archive> {
        self.points.iter().filter_map(|point| point.archive(at)).filter(|it| it.manifest.is_some()).collect()
    }
}
