//! Random histories with order, expiry and cancellations, compared with a model that has one entry for each job.

use super::*;
use crate::QueueError;
use crate::expiry::Expiries;
use millrace_config::kafka_keys::DeadLetterSettings;
use millrace_coordinator::share_state::ShareState;
use millrace_protocol::queues::StateBatch;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const WALL: i64 = 1_700_000_000_000;
const LOCK_MS: u64 = 2_000;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

fn settings(is_ordered: bool) -> QueueSettings {
    let dead_letters =
        DeadLetterSettings { topic: "dlq".into(), copies_record: true, prefix: String::new(), creates_topic: false };
    let (lock, dead_letters) = (Duration::from_millis(LOCK_MS), Some(dead_letters));
    QueueSettings { max_locks: 30, lock, backoff_ms: 300, dead_letters, is_ordered, ..QueueSettings::default() }
}

fn one(offset: usize) -> Range<Offset> {
    Offset::new(offset as i64)..Offset::new(offset as i64 + 1)
}

fn each(offsets: &Range<Offset>) -> Range<usize> {
    offsets.start.get() as usize..offsets.end.get() as usize
}

#[derive(Clone, Copy, Debug, Default)]
struct Job {
    key: Option<KeyHash>,
    due: Option<Timestamp>,
    expires: Option<Timestamp>,
}

/// The jobs that have ended, and those among them that have a dead letter.
#[derive(Clone, Default)]
struct Ended {
    all: BTreeSet<usize>,
    dead: BTreeSet<usize>,
}

struct World {
    seed: u64,
    dice: u64,
    tick: Tick,
    queue: Deliveries,
    log: Vec<Job>,
    /// True if the timetable may have jobs. Those do not hold back their keys.
    was_unordered: bool,
    locks: BTreeMap<usize, (&'static str, Tick)>,
    redriven: BTreeSet<usize>,
    ended: Ended,
    /// What the share coordinator has, with one batch for each offset, and the jobs that had ended by then.
    stored: (ShareState, BTreeMap<i64, StateBatch>, Ended),
}

impl World {
    fn new(seed: u64, is_ordered: bool) -> Self {
        let stored = ShareState { start: 0, ..ShareState::default() };
        let queue = Deliveries::restore(&stored, settings(is_ordered), Offset::ZERO, seed);
        let (log, locks, redriven, ended) = Default::default();
        let stored = (stored, BTreeMap::new(), Ended::default());
        Self { seed, dice: seed, tick: 0, queue, log, was_unordered: !is_ordered, locks, redriven, ended, stored }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.dice >> 33) as usize % limit
    }

    fn now(&self) -> Now {
        Now::new(Timestamp::new(WALL + self.tick as i64), self.tick)
    }

    fn log_end(&self) -> Offset {
        Offset::new(self.log.len() as i64)
    }

    fn produce(&mut self) {
        let (kind, now) = (self.below(10), self.now().wall);
        for _ in 0..=self.below(10) {
            let key = [None, Some(0), Some(0), Some(self.below(8)), Some(self.below(500))][self.below(5)];
            let due = (kind < 2).then(|| now.plus_ms(self.below(20_000) as i64));
            let expires = (kind % 5 == 0).then(|| now.plus_ms(self.below(10_000) as i64));
            self.log.push(Job { key: key.map(|key| key as KeyHash), due, expires });
        }
    }

    /// Returns some offsets of the log from this one on.
    fn chunk(&mut self, from: Offset) -> Range<Offset> {
        from..from.plus(1 + self.below(80) as i64).min(self.log_end())
    }

    fn expire(&mut self, offsets: &Range<Offset>) {
        let (mut found, now) = (Expiries::default(), self.now());
        for (at, time) in each(offsets).filter_map(|at| Some((at, self.log[at].expires?))) {
            found.add(one(at).start, time, now.earliest);
        }
        self.queue.expire(&found, now);
    }

    fn scan(&mut self) {
        if self.queue.needs_records() {
            let offsets = self.chunk(self.queue.end());
            let found =
                Vec::from_iter(each(&offsets).map(|at| (one(at), self.log[at].due.map_or(When::AtOnce, When::At))));
            self.queue.admit(&found, &[offsets.end], offsets.end, self.now());
            self.expire(&offsets);
        }
        if let Some(wanted) = self.queue.timetable.search(self.now().wall, self.queue.end()) {
            let offsets = self.chunk(wanted.start);
            self.expire(&offsets);
            let timed = each(&offsets).filter_map(|at| Some((self.log[at].due?, one(at).start)));
            assert_eq!(self.queue.found_delayed(timed, offsets.end), 0, "seed {}", self.seed);
        }
    }

    fn read_keys(&mut self) {
        if let Some(from) = self.queue.unknown_keys() {
            let offsets = self.chunk(from);
            let keys = Vec::from_iter(each(&offsets).map(|at| (one(at), self.log[at].key)));
            self.queue.learn_keys(&keys);
        }
    }

    fn sweep(&mut self) {
        if let Some(end) = self.queue.begin_sweep(self.now()) {
            if let Some(start) = self.queue.next_to_sweep(&(Offset::ZERO..end)) {
                self.expire(&(start..end));
            }
            self.queue.finish_sweep();
        }
    }

    /// Returns the jobs that the member gets.
    fn fetch(&mut self, member: &'static str, records: i64) -> Vec<usize> {
        let (now, limit) = (self.now(), AcquireLimit { records, to_batch_end: 20, has_others: false });
        let acquired = self.queue.acquire(&member.into(), limit, self.log_end(), now);
        let mut sent = Vec::new();
        for at in acquired.iter().flat_map(|it| each(&it.offsets)) {
            let is_expired = self.log[at].expires.is_some_and(|time| time <= now.wall);
            if is_expired && self.queue.due_expiry(now).is_some() {
                self.queue.expire_unsent(member, &one(at));
            }
            if self.queue.held_by(member, &one(at)).next().is_some() {
                assert!(!is_expired || self.redriven.contains(&at), "seed {}: {at} has expired", self.seed);
                self.check_delivery(at);
                self.locks.insert(at, (member, now.tick + LOCK_MS));
                sent.push(at);
            }
        }
        sent
    }

    fn check_delivery(&self, at: usize) {
        let (job, seed) = (self.log[at], self.seed);
        assert!(!self.ended.all.contains(&at) && !self.locks.contains_key(&at), "seed {seed}: {at} comes again");
        let is_due = job.due.is_none_or(|due| due <= self.now().wall);
        assert!(is_due || self.redriven.contains(&at), "seed {seed}: {at} is early");
        if self.queue.settings.is_ordered && job.key.is_some() {
            let has_key = |other: &usize| self.log[*other].key == job.key;
            assert_eq!(self.locks.keys().copied().find(has_key), None, "seed {seed}: the key of {at} has a lock");
            let holds_back = |other: &usize| {
                !self.ended.all.contains(other) && (!self.was_unordered || self.log[*other].due.is_none())
            };
            assert_eq!((0..at).filter(has_key).find(holds_back), None, "seed {seed}: {at} overtakes it");
        }
    }

    fn settle(&mut self, at: usize, kind: i8) {
        let ((member, _), first) = (self.locks.remove(&at).unwrap(), one(at).start);
        self.queue
            .acknowledge(member, &[Acknowledgement { first, last: first, types: vec![kind] }], self.now())
            .unwrap();
        self.ended.all.extend((kind == ACCEPT).then_some(at));
    }

    fn acknowledge(&mut self, member: &str) {
        for at in Vec::from_iter(self.locks.iter().filter(|(_, lock)| lock.0 == member).map(|(at, _)| *at)) {
            match self.below(10) {
                0 => {}
                1 | 2 => self.settle(at, RELEASE),
                3 => self.settle(at, REJECT),
                _ => self.settle(at, ACCEPT),
            }
        }
    }

    fn write_dead_letters(&mut self) {
        for (offsets, _, cause) in self.queue.next_dying(Offset::ZERO, 7) {
            self.queue.mark_dead_lettered(&offsets);
            for at in each(&offsets) {
                let is_expired = self.log[at].expires.is_some_and(|time| time <= self.now().wall);
                assert!(is_expired || cause != Cause::Expired, "seed {}: {at} has not expired", self.seed);
                assert!(self.ended.all.insert(at) && self.ended.dead.insert(at), "seed {}: {at} ends twice", self.seed);
            }
        }
    }

    fn redrive(&mut self) {
        let dead = Vec::from_iter(self.ended.dead.iter().copied().take(3));
        if self.queue.reopen(&RangeSet::from_iter(dead.iter().map(|at| one(*at)))) {
            for at in dead {
                self.ended.all.remove(&at);
                self.ended.dead.remove(&at);
                self.redriven.insert(at);
            }
        }
    }

    fn cancel(&mut self) {
        let (from, now) = (self.below(self.log.len() + 1), self.now());
        let Some(at) = (from..self.log.len()).find(|at| self.log[*at].due.is_some_and(|due| due > now.wall)) else {
            return;
        };
        match self.queue.cancel(one(at).start, self.log[at].due, now) {
            Ok(is_cancelled) => self.ended.all.extend(is_cancelled.then_some(at)),
            Err(QueueError::Full) => {}
            // A job that is not due can have expired, and have been redriven.
            Err(error) => assert!(
                self.ended.all.contains(&at)
                    || self.log[at].expires.is_some_and(|time| time <= now.wall)
                    || self.queue.counts().cancelled >= cancel::MOST_CANCELLED,
                "seed {}: {at}: {error}",
                self.seed
            ),
        }
    }

    fn store(&mut self) {
        let (change, _) = self.queue.take_change();
        for batch in &change.batches {
            let offsets = batch.first_offset..=batch.last_offset;
            self.stored.1.extend(offsets.map(|at| (at, batch.clone().with_first_offset(at).with_last_offset(at))));
        }
        self.stored.1.retain(|offset, _| (change.start..change.progress.end).contains(offset));
        (self.stored.0, self.stored.2) = (change, self.ended.clone());
    }

    fn fail_over(&mut self) {
        let stored = ShareState { batches: self.stored.1.values().cloned().collect(), ..self.stored.0.clone() };
        self.queue = Deliveries::restore(&stored, self.queue.settings.clone(), self.log_end(), self.dice);
        self.ended = self.stored.2.clone();
        self.locks.clear();
    }

    fn pass(&mut self, ms: u64) {
        self.tick += ms;
        self.queue.advance(self.now());
        self.locks.retain(|_, (_, until)| *until > self.tick);
    }

    fn step(&mut self, switches_order: bool) {
        let (member, amount) = (MEMBERS[self.below(3)], self.below(12));
        match self.below(100) {
            0..10 => self.produce(),
            10..22 => self.scan(),
            22..34 => self.read_keys(),
            34..54 => drop(self.fetch(member, 1 + amount as i64)),
            54..69 => self.acknowledge(member),
            69..74 => self.write_dead_letters(),
            74..82 => self.store(),
            82 => self.fail_over(),
            83 | 84 => self.redrive(),
            85..88 => self.cancel(),
            88 => self.sweep(),
            89 => assert_eq!(self.queue.trim(Offset::ZERO), 0),
            90 if switches_order => self.queue.configure(settings(!self.queue.settings.is_ordered)),
            _ => self.tick += 70 * amount as u64,
        }
        self.pass(0);
        assert!(self.queue.open.len() as i64 <= MOST_RANGES + 4 && self.queue.has_bounded_runs(), "seed {}", self.seed);
    }

    /// Accepts all jobs, and checks that nothing is left.
    fn drain(&mut self) {
        for _ in 0..5_000 {
            self.scan();
            self.read_keys();
            self.fetch("a", 12).into_iter().for_each(|at| self.settle(at, ACCEPT));
            self.write_dead_letters();
            self.pass(100);
            if self.queue.start() == self.log_end() {
                break;
            }
        }
        let (left, counts) = ((0..self.log.len()).find(|at| !self.ended.all.contains(at)), self.queue.counts());
        assert_eq!((left, Counts { dead: 0, ..counts }), (None, Counts::default()), "seed {}", self.seed);
    }
}

#[test]
fn the_jobs_of_a_key_are_delivered_one_at_a_time_and_in_order() {
    for seed in 0..crate::extent::pick(5, 40) {
        let mut world = World::new(seed, true);
        (0..1_200).for_each(|_| world.step(false));
        world.drain();
    }
}

#[test]
fn the_order_can_be_turned_on_and_off_while_jobs_are_held_or_scheduled() {
    for seed in 0..crate::extent::pick(5, 40) {
        let mut world = World::new(seed, false);
        (0..1_200).for_each(|_| world.step(true));
        world.drain();
    }
}

#[test]
fn without_an_order_expired_and_cancelled_jobs_are_not_delivered_and_all_others_are() {
    for seed in 0..crate::extent::pick(5, 40) {
        let mut world = World::new(seed, false);
        (0..1_200).for_each(|_| world.step(false));
        world.drain();
    }
}

#[test]
fn a_million_consecutive_jobs_of_one_key_do_not_hold_up_the_next_key() {
    let mut queue = World::new(1, true).queue;
    let (now, end) = (Now::new(Timestamp::new(WALL), 0), Offset::new(1_000_001));
    while queue.end() < end {
        assert!(queue.needs_records());
        let offsets = queue.end()..queue.end().plus(100).min(end);
        queue.admit(&[(offsets.clone(), When::AtOnce)], &[offsets.end], offsets.end, now);
        queue.learn_keys(&[(offsets.clone(), Some((offsets.end == end).into()))]);
    }
    assert!(queue.open.len() == 1 && queue.batch_ends.is_empty() && queue.has_bounded_runs());
    let limit = AcquireLimit { records: 10, to_batch_end: 10, has_others: false };
    let acquired = queue.acquire(&"a".into(), limit, end, now).into_iter().map(|it| it.offsets);
    assert_eq!(Vec::from_iter(acquired), [one(0), one(1_000_000)]);
    assert!(!queue.is_stalled(end, now));
}

#[test]
fn a_queue_looks_far_ahead_only_while_its_first_jobs_are_slow() {
    let mut world = World::new(1, true);
    world.log.extend((0..100).map(|at| Job { key: Some(at % 2), ..Job::default() }));
    let look_ahead = |world: &mut World, ms: u64| {
        world.pass(ms);
        while world.queue.needs_records() {
            let offsets = world.queue.end()..world.queue.end().plus(4);
            world.queue.admit(&[(offsets.clone(), When::AtOnce)], &[], offsets.end, world.now());
            world.queue.learn_keys(&Vec::from_iter(each(&offsets).map(|at| (one(at), world.log[at].key))));
            world.pass(0);
        }
        world.queue.end().get()
    };
    assert_eq!(look_ahead(&mut world, 0), 20);
    assert_eq!(world.queue.next_event_ms(world.now()), 100);
    assert_eq!([99, 1].map(|ms| look_ahead(&mut world, ms)), [20, 32]);
    for _ in 0..2 {
        world.fetch("a", 12).into_iter().for_each(|at| world.settle(at, ACCEPT));
    }
    assert_eq!([0, 100].map(|ms| look_ahead(&mut world, ms)), [32, 36]);
}

#[test]
fn a_key_whose_jobs_fill_the_queue_stalls_it_until_they_are_done() {
    let mut world = World::new(1, true);
    world.log.extend((0..1_000).map(|at| Job { key: Some(at % 2 * at), ..Job::default() }));
    for _ in 0..500 {
        world.scan();
        world.read_keys();
        world.fetch("a", 12).into_iter().filter(|at| *at > 0).for_each(|at| world.settle(at, ACCEPT));
    }
    assert!(world.queue.is_stalled(world.log_end(), world.now()));
    assert_eq!(world.queue.busiest_key(), Some(Offset::ZERO));
    world.drain();
}

#[test]
fn jobs_behind_a_scheduled_job_of_their_key_are_no_backlog_until_that_is_due() {
    let mut world = World::new(1, true);
    let due = Some(world.now().wall.plus_ms(5_000));
    world.log.extend([due, None, None].map(|due| Job { key: Some(1), due, expires: None }));
    let end = world.log_end();
    for _ in 0..3 {
        world.scan();
        world.read_keys();
    }
    assert_eq!([end, end.next()].map(|upto| world.queue.behind_scheduled(upto)), [2, 0]);
    world.tick = 6_000;
    world.queue.advance(world.now());
    assert_eq!(world.queue.behind_scheduled(end), 0);
}

#[test]
fn cancelled_jobs_leave_room_for_the_others() {
    let mut world = World::new(1, false);
    let (now, most) = (world.now(), cancel::MOST_CANCELLED as usize);
    let due = Some(now.wall.plus_ms(5_000));
    world.log.extend((0..=2 * most).map(|_| Job { due, ..Job::default() }));
    while world.queue.end() < world.log_end() {
        world.scan();
    }
    for at in (0..2 * most).step_by(2) {
        assert_eq!(world.queue.cancel(one(at).start, due, now), Ok(true));
        world.ended.all.insert(at);
    }
    assert!(matches!(world.queue.cancel(one(2 * most).start, due, now), Err(QueueError::Invalid(_))));
    world.store();
    world.fail_over();
    world.drain();
}
