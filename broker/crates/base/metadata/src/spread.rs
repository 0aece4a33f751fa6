//! Chooses which replicas move to which brokers. The result is proposed as a command, so these rules can change without a new metadata version.
//!
//! A partition that is moving counts with the replicas that it will have. No move for the sake of balance reduces the racks of a partition, and each
//! adds a rack or makes the brokers more even, so that planning again after some of the moves comes to an end.

use crate::{Image, Move, NO_LEADER, Partition, Topic};
use millrace_model::{IntoOrdered as _, NodeId, TopicId, TopicPartition};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A partition of the image.
#[derive(Clone, Copy)]
pub(crate) struct Placed<'a> {
    pub topic: &'a Topic,
    pub at: TopicPartition,
    pub partition: &'a Partition,
}

impl<'a> Placed<'a> {
    pub fn all_of(topic: &'a Topic) -> impl Iterator<Item = Self> {
        topic.numbered().map(move |(id, partition)| Self { topic, at: topic.at(id), partition })
    }

    pub fn is_pinned(&self) -> bool {
        self.topic.pinned.contains(&self.at.partition)
    }

    /// Returns true if new replicas have a leader to copy from.
    pub fn has_leader(&self) -> bool {
        self.partition.leader != NO_LEADER
    }
}

impl Image {
    pub(crate) fn placed(&self) -> impl Iterator<Item = Placed<'_>> {
        self.topics().flat_map(|topic| Placed::all_of(topic))
    }
}

/// The number of replicas or of preferred leaders on each broker.
#[derive(Default)]
struct Counts {
    total: BTreeMap<NodeId, isize>,
    by_topic: BTreeMap<(TopicId, NodeId), isize>,
}

impl Counts {
    fn add(&mut self, topic: TopicId, broker: NodeId, change: isize) {
        *self.total.entry(broker).or_default() += change;
        *self.by_topic.entry((topic, broker)).or_default() += change;
    }

    fn total(&self, broker: NodeId) -> isize {
        self.total.get(&broker).copied().unwrap_or(0)
    }

    fn of_topic(&self, topic: TopicId, broker: NodeId) -> isize {
        self.by_topic.get(&(topic, broker)).copied().unwrap_or(0)
    }

    /// Returns true if a move makes two brokers more even, and `from` has at least `lead` more of the topic than `to`.
    fn evens(&self, topic: TopicId, from: NodeId, to: NodeId, lead: isize) -> bool {
        self.total(from) > self.total(to) + 1 && self.of_topic(topic, from) - self.of_topic(topic, to) >= lead
    }
}

/// The replicas of all partitions after the moves that were chosen so far.
pub(crate) struct Layout<'a> {
    image: &'a Image,
    /// The brokers that can get replicas: they run and are not drained.
    open: Vec<NodeId>,
    replicas: Counts,
    leaders: Counts,
    moves: BTreeMap<TopicPartition, Move>,
    /// The most partitions that move.
    limit: usize,
}

impl<'a> Layout<'a> {
    pub fn new(image: &'a Image, limit: usize) -> Self {
        let open = image.brokers().filter(|broker| broker.takes_replicas()).map(|broker| broker.id()).collect();
        let mut layout = Self {
            image,
            open,
            replicas: Counts::default(),
            leaders: Counts::default(),
            moves: BTreeMap::new(),
            limit,
        };
        image.placed().for_each(|one| layout.count(one, &one.partition.target(), 1));
        layout
    }

    pub fn into_moves(self) -> Vec<Move> {
        self.moves.into_values().filter(|it| it.before != it.after).collect()
    }

    /// Changelogs do not count. They follow their topics later, and would undo the balance each time.
    fn count(&mut self, one: Placed<'_>, replicas: &[NodeId], change: isize) {
        if self.image.source_of_changelog(one.topic).is_none() {
            replicas.iter().for_each(|broker| self.replicas.add(one.at.topic, *broker, change));
            replicas.iter().take(1).for_each(|broker| self.leaders.add(one.at.topic, *broker, change));
        }
    }

    fn get(&self, one: Placed<'_>) -> Vec<NodeId> {
        self.moves.get(&one.at).map_or_else(|| one.partition.target(), |moved| moved.after.clone())
    }

    /// Gives a partition other replicas. Returns false if they are the same, or if no further partition may move.
    pub fn set(&mut self, one: Placed<'_>, after: Vec<NodeId>) -> bool {
        let now = self.get(one);
        let is_moving = self.moves.contains_key(&one.at) || one.partition.is_reassigned();
        if now == after || (self.moves.len() >= self.limit && !is_moving) {
            return false;
        }
        self.count(one, &now, -1);
        self.count(one, &after, 1);
        self.moves.insert(one.at, Move { at: one.at, before: one.partition.target(), after });
        true
    }

    /// Returns the number of racks of some replicas without one broker and with another.
    fn racks(&self, replicas: &[NodeId], without: Option<NodeId>, with: Option<NodeId>) -> usize {
        let ids = replicas.iter().copied().filter(|id| Some(*id) != without).chain(with);
        ids.filter_map(|id| self.image.broker(id)).map(|broker| broker.rack()).into_set().len()
    }

    /// Returns the best broker for a further replica, or for one in place of that on `from`.
    fn destination(&self, replicas: &[NodeId], from: Option<NodeId>) -> Option<NodeId> {
        let free = self.open.iter().copied().filter(|to| !replicas.contains(to));
        free.min_by_key(|to| (Reverse(self.racks(replicas, from, Some(*to))), self.replicas.total(*to)))
    }

    /// Moves the replica of a partition from a broker to another one. Returns false if there is no other.
    pub fn replace(&mut self, one: Placed<'_>, from: NodeId) -> bool {
        let now = self.get(one);
        let Some(to) = self.destination(&now, Some(from)) else { return false };
        let mut after = replaced(&now, from, to);
        if now.first() == Some(&from) && !one.is_pinned() {
            after.sort_by_key(|broker| (!self.open.contains(broker), self.leaders.total(*broker)));
        }
        self.set(one, after);
        true
    }

    /// Adds or removes replicas of a partition. Returns false if there are too few brokers.
    pub fn resize(&mut self, one: Placed<'_>, factor: usize) -> bool {
        let mut after = self.get(one);
        while after.len() < factor {
            let Some(to) = self.destination(&after, None) else { return false };
            after.push(to);
        }
        while after.len() > factor {
            let worth = |id: &NodeId| {
                let is_sound = (one.partition.isr.contains(id), self.open.contains(id));
                (
                    is_sound,
                    after.first() == Some(id),
                    Reverse((self.racks(&after, Some(*id), None), self.replicas.total(*id))),
                )
            };
            let least = after.iter().copied().min_by_key(worth);
            after.retain(|id| Some(*id) != least);
        }
        self.set(one, after);
        true
    }

    /// Adds replicas to a partition that has fewer than `factor`, as far as there are brokers for them.
    pub fn grow(&mut self, one: Placed<'_>, factor: usize) {
        let now = self.get(one);
        let possible = factor.min(now.len() + self.open.iter().filter(|id| !now.contains(id)).count());
        if one.has_leader() && possible > now.len() {
            self.resize(one, possible);
        }
    }

    /// Spreads the replicas over the racks and the brokers, and then the preferred leaders, of the partitions that are neither pinned nor changelogs.
    pub fn balance(&mut self) {
        let image = self.image;
        let is_movable =
            |one: &Placed<'_>| one.has_leader() && !one.is_pinned() && image.source_of_changelog(one.topic).is_none();
        for improve in [Self::add_rack, Self::even_replicas, Self::even_leaders] {
            // Moves that also make their topic more even come first. Otherwise a new broker would get the whole of the first topics.
            for lead in [2, 1, isize::MIN] {
                let movable = || image.placed().filter(is_movable);
                while self.moves.len() < self.limit && movable().filter(|one| improve(self, *one, lead)).count() > 0 {}
            }
        }
    }

    fn add_rack(&mut self, one: Placed<'_>, _: isize) -> bool {
        let now = self.get(one);
        let racks = self.racks(&now, None, None);
        let spare = now.iter().filter(|id| self.open.contains(id) && self.racks(&now, Some(**id), None) == racks);
        let Some(from) = spare.copied().max_by_key(|id| self.replicas.total(*id)) else { return false };
        let has_rack = |id: &NodeId| self.image.broker(*id).is_some_and(|it| it.registration.rack.is_some());
        let to = self.destination(&now, Some(from)).filter(has_rack);
        to.is_some_and(|to| self.racks(&now, Some(from), Some(to)) > racks && self.set(one, replaced(&now, from, to)))
    }

    fn even_replicas(&mut self, one: Placed<'_>, lead: isize) -> bool {
        let now = self.get(one);
        let free = self.open.iter().filter(|to| !now.contains(to));
        let pairs =
            now.iter().filter(|from| self.open.contains(from)).flat_map(|from| free.clone().map(|to| (*from, *to)));
        let best = pairs
            .filter(|(from, to)| self.replicas.evens(one.at.topic, *from, *to, lead))
            .filter(|(from, to)| self.racks(&now, Some(*from), Some(*to)) >= self.racks(&now, None, None))
            .max_by_key(|(from, to)| self.replicas.total(*from) - self.replicas.total(*to));
        best.is_some_and(|(from, to)| self.set(one, replaced(&now, from, to)))
    }

    fn even_leaders(&mut self, one: Placed<'_>, lead: isize) -> bool {
        let mut after = self.get(one);
        let Some(from) = after.first().copied().filter(|from| self.open.contains(from)) else { return false };
        let evens = |to: &NodeId| self.open.contains(to) && self.leaders.evens(one.at.topic, from, *to, lead);
        let best = after.iter().copied().filter(evens).min_by_key(|to| self.leaders.total(*to));
        after.sort_by_key(|broker| Some(*broker) != best);
        self.set(one, after)
    }
}

pub(crate) fn replaced(replicas: &[NodeId], from: NodeId, to: NodeId) -> Vec<NodeId> {
    replicas.iter().map(|broker| if *broker == from { to } else { *broker }).collect()
}
