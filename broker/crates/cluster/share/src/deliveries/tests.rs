//! Random histories of a queue, compared with a model that has one entry for each record.

use super::*;
use crate::timetable::CAPACITY;
use millrace_config::kafka_keys::DeadLetterSettings;
use millrace_coordinator::share_state::ShareState;
use millrace_protocol::queues::StateBatch;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const WALL: i64 = 1_700_000_000_000;
const BACKOFF_MS: i64 = 300;

fn settings() -> QueueSettings {
    let dead_letters =
        DeadLetterSettings { topic: "dlq".into(), copies_record: true, prefix: String::new(), creates_topic: false };
    let (lock, dead_letters) = (Duration::from_secs(2), Some(dead_letters));
    QueueSettings { max_locks: 30, lock, backoff_ms: BACKOFF_MS, dead_letters, ..QueueSettings::default() }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    /// It must not be delivered before this time.
    Open(i64),
    Held(&'static str, Tick),
    /// It is accepted or has its dead letter.
    Done,
}

struct World {
    dice: u64,
    tick: Tick,
    queue: Deliveries,
    /// `None` is an offset without a record.
    log: Vec<Option<When>>,
    log_start: i64,
    /// What the share coordinator has, with one batch for each offset.
    stored: (ShareState, BTreeMap<i64, StateBatch>),
    /// The fates now, and at the last change that was stored.
    fates: BTreeMap<i64, Fate>,
    safe: BTreeMap<i64, Fate>,
}

impl World {
    fn new(seed: u64) -> Self {
        let stored = ShareState { start: 0, ..ShareState::default() };
        let queue = Deliveries::restore(&stored, settings(), Offset::ZERO, seed);
        let (log, fates, safe) = Default::default();
        Self { dice: seed, tick: 0, queue, log, log_start: 0, stored: (stored, BTreeMap::new()), fates, safe }
    }

    fn below(&mut self, limit: i64) -> i64 {
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.dice >> 33) as i64 % limit
    }

    fn now(&self) -> Now {
        Now::new(Timestamp::new(WALL + self.tick as i64), self.tick)
    }

    fn produce(&mut self) {
        let (kind, now) = (self.below(12), self.now().wall);
        for _ in 0..=self.below(12) {
            let when = match kind {
                0 => None,
                1..6 => Some(When::At(now.plus_ms(self.below(40_000) - 1_000))),
                _ => Some(When::AtOnce),
            };
            let due = if let Some(When::At(time)) = when { time.get() } else { 0 };
            for fates in [&mut self.fates, &mut self.safe] {
                fates.extend(when.map(|_| (self.log.len() as i64, Fate::Open(due))));
            }
            self.log.push(when);
        }
    }

    /// Returns some records of the log from an offset on, and the offset after them.
    fn read(&mut self, from: Offset) -> (Vec<(Range<Offset>, When)>, Offset) {
        let next = (from.get() + 1 + self.below(60)).min(self.log.len() as i64);
        let found = (from.get().max(self.log_start)..next)
            .filter_map(|at| Some((Offset::new(at)..Offset::new(at + 1), self.log[at as usize]?)));
        (found.collect(), Offset::new(next))
    }

    fn scan(&mut self) {
        if self.queue.needs_records() {
            let (found, next) = self.read(self.queue.end());
            self.queue.admit(&found, &[next], next, self.now());
        }
        if let Some(offsets) = self.queue.timetable.search(self.now().wall, self.queue.end()) {
            let (found, next) = self.read(offsets.start);
            let timed = found
                .into_iter()
                .filter_map(|(it, when)| if let When::At(time) = when { Some((time, it.start)) } else { None });
            self.queue.found_delayed(timed, next);
        }
    }

    fn fetch(&mut self, member: &'static str) {
        let (now, records) = (self.now(), 1 + self.below(12));
        for acquired in self.queue.acquire(
            &member.into(),
            AcquireLimit { records, to_batch_end: 20, has_others: false },
            Offset::new(i64::MAX),
            now,
        ) {
            assert!(acquired.count <= settings().delivery_limit);
            for offset in acquired.offsets.start.get()..acquired.offsets.end.get() {
                match self.fates.insert(offset, Fate::Held(member, now.tick + 2_000)) {
                    Some(Fate::Open(due)) if due <= now.wall.get() => {}
                    Some(Fate::Held(_, until)) if until + BACKOFF_MS as u64 <= now.tick => {}
                    fate => panic!("offset {offset} is delivered at {now:?}, but was {fate:?}"),
                }
            }
        }
    }

    fn acknowledge(&mut self, member: &str, may_fail: bool) {
        let now = self.now();
        let held = self
            .fates
            .iter()
            .filter(|(_, it)| matches!(it, Fate::Held(holder, until) if *holder == member && *until > now.tick));
        for offset in held.map(|(offset, _)| *offset).collect::<Vec<_>>() {
            let (kind, fate) = match if may_fail { self.below(10) } else { 9 } {
                0 => continue,
                1..4 => (2, Fate::Open(now.wall.get() + BACKOFF_MS)),
                // Only its dead letter ends it, and it must not be delivered again.
                4 => (3, Fate::Open(i64::MAX)),
                _ => (1, Fate::Done),
            };
            let one = Acknowledgement { first: Offset::new(offset), last: Offset::new(offset), types: vec![kind] };
            self.queue.acknowledge(member, &[one], now).unwrap();
            self.fates.insert(offset, fate);
        }
    }

    fn write_dead_letters(&mut self) {
        for (offsets, ..) in self.queue.next_dying(Offset::ZERO, 7) {
            self.queue.mark_dead_lettered(&offsets);
            for offset in offsets.start.get()..offsets.end.get() {
                assert_ne!(self.fates.insert(offset, Fate::Done), Some(Fate::Done), "offset {offset}");
            }
        }
    }

    /// A write that fails may have taken effect.
    fn store(&mut self, takes_effect: bool, fails: bool) {
        let (change, unstored) = self.queue.take_change();
        if takes_effect {
            for batch in &change.batches {
                let each = (batch.first_offset..=batch.last_offset)
                    .map(|at| (at, batch.clone().with_first_offset(at).with_last_offset(at)));
                self.stored.1.extend(each);
            }
            self.stored.1.retain(|offset, _| (change.start..change.progress.end).contains(offset));
            (self.stored.0, self.safe) = (change, self.fates.clone());
        }
        if fails {
            self.queue.not_stored(unstored);
        }
    }

    fn fail_over(&mut self) {
        let stored = ShareState { batches: self.stored.1.values().cloned().collect(), ..self.stored.0.clone() };
        self.queue = Deliveries::restore(&stored, settings(), Offset::new(self.log.len() as i64), self.dice);
        self.fates = self.safe.clone();
        self.fates.values_mut().filter(|it| matches!(it, Fate::Held(..))).for_each(|it| *it = Fate::Open(0));
        self.queue.trim(Offset::new(self.log_start));
    }

    fn step(&mut self) {
        let member = MEMBERS[self.below(3) as usize];
        match self.below(100) {
            0..15 => self.produce(),
            15..35 => self.scan(),
            35..55 => self.fetch(member),
            55..70 => self.acknowledge(member, true),
            70..75 => self.write_dead_letters(),
            75..85 => self.store(true, false),
            85..88 => self.store(member == "a", true),
            88 => self.fail_over(),
            89 => {
                self.log_start = self.log_start.max(self.log.len() as i64 - 200 - self.below(2_000));
                self.queue.trim(Offset::new(self.log_start));
            }
            _ => self.tick += self.below(900) as u64,
        }
        self.queue.advance(self.now());
        assert!(
            self.queue.open.len() as i64 <= MOST_RANGES + 2
                && self.queue.timetable.due(Timestamp::new(i64::MAX)) <= CAPACITY as i64
        );
    }

    fn drain(&mut self) {
        for _ in 0..1_500 {
            self.scan();
            self.fetch("a");
            self.acknowledge("a", false);
            self.write_dead_letters();
            self.tick += 100;
            self.queue.advance(self.now());
        }
        self.queue.trim(Offset::new(self.log_start));
    }
}

#[test]
fn through_failovers_and_failed_writes_no_record_is_lost_or_comes_early_or_after_its_end() {
    for seed in 0..crate::extent::pick(8, 60) {
        let mut world = World::new(seed);
        (0..1_500).for_each(|_| world.step());
        world.drain();
        assert_eq!(world.fates.range(world.log_start..).find(|(_, fate)| **fate != Fate::Done), None, "seed {seed}");
        let (start, counts) = (world.queue.start().get(), Counts { dead: 0, ..world.queue.counts() });
        assert_eq!((start, counts), (world.log.len() as i64, Counts::default()), "seed {seed}");
    }
}

#[test]
fn a_backoff_doubles_up_to_its_limit_and_varies() {
    let mut world = World::new(1);
    world.queue.settings =
        QueueSettings { backoff_ms: 1_000, longest_backoff_ms: 10_000, delivery_limit: 10, ..settings() };
    let (record, mut waits) = (Offset::ZERO..Offset::new(1), Vec::new());
    world.queue.admit(&[(record.clone(), When::AtOnce)], &[], record.end, world.now());
    for _ in 0..8 {
        world.queue.acquire(
            &"a".into(),
            AcquireLimit { records: 1, to_batch_end: 1, has_others: false },
            record.end,
            world.now(),
        );
        let (began, release) =
            (world.tick, Acknowledgement { first: record.start, last: record.start, types: vec![2] });
        world.queue.acknowledge("a", &[release], world.now()).unwrap();
        while !world.queue.has_records() {
            world.tick += world.queue.next_event_ms(world.now());
            world.queue.advance(world.now());
        }
        waits.push(world.tick - began - 1);
    }
    let least = [1_000, 2_000, 4_000, 8_000, 8_000, 8_000, 8_000, 8_000];
    assert!(waits.iter().zip(least).all(|(wait, least)| (least..=least * 5 / 4).contains(wait)), "{waits:?}");
    assert_eq!(BTreeSet::from_iter(&waits).len(), 8, "{waits:?}");
}

#[test]
fn a_record_that_fails_again_and_again_is_at_last_delivered_alone() {
    let mut world = World::new(1);
    let (all, mut sizes) = (Offset::ZERO..Offset::new(20), Vec::new());
    world.queue.admit(&[(all.clone(), When::AtOnce)], &[], all.end, world.now());
    // The first record crashes its consumer.
    while world.queue.counts().dying == 0 {
        let acquired = world.queue.acquire(
            &"a".into(),
            AcquireLimit { records: 20, to_batch_end: 20, has_others: false },
            all.end,
            world.now(),
        );
        sizes.push(acquired.iter().map(|it| length(&it.offsets)).sum::<i64>());
        world.queue.release_all("a", world.now());
        world.tick += 60_000;
        world.queue.advance(world.now());
    }
    assert_eq!((sizes, world.queue.counts().dying), (vec![20, 20, 20, 10, 1], 1));
}

/// Returns a world with this many available records.
fn world_with(records: i64) -> World {
    let (mut world, all) = (World::new(1), Offset::ZERO..Offset::new(records));
    world.queue.admit(&[(all.clone(), When::AtOnce)], &[], all.end, world.now());
    world
}

fn take(world: &mut World, member: &str, records: i64) -> Vec<Acquired> {
    let limit = AcquireLimit { records, to_batch_end: records, has_others: false };
    world.queue.acquire(&member.into(), limit, Offset::new(i64::MAX), world.now())
}

#[test]
fn records_that_the_broker_takes_back_keep_their_deliveries() {
    let mut world = world_with(4);
    let first = take(&mut world, "a", 2);
    take(&mut world, "b", 2);
    for _ in 0..2 * settings().delivery_limit {
        world.queue.withdraw_all("a");
        assert_eq!(["a", "b"].map(|member| world.queue.has_locks(member)), [false, true]);
        assert_eq!(take(&mut world, "a", 4), first);
    }
}

#[test]
fn a_renewal_restarts_only_the_locks_of_its_member() {
    let mut world = world_with(4);
    take(&mut world, "a", 2);
    take(&mut world, "b", 2);
    world.tick += 1_500;
    world.queue.renew(&"a".into(), &(Offset::ZERO..Offset::new(4)), world.now());
    world.tick += 1_500;
    world.queue.advance(world.now());
    assert_eq!(["a", "b"].map(|member| world.queue.has_locks(member)), [true, false]);
}

#[test]
fn a_record_that_was_given_up_for_its_time_does_not_wait_after_a_failover() {
    for has_letter in [false, true] {
        let mut world = World::new(1);
        let time = after(5_000);
        world.log = vec![Some(time); 3];
        world.queue.admit(&[(one(0), time), (one(1), When::Never), (one(2), time)], &[], Offset::new(3), world.now());
        if has_letter {
            world.queue.mark_dead_lettered(&one(1));
        }
        for _ in 0..2 {
            world.store(true, false);
            world.fail_over();
            world.queue.mark_dead_lettered(&one(1));
        }
        (0..3).for_each(|_| world.scan());
        world.tick = 6_000;
        world.queue.advance(world.now());
        assert_eq!(Vec::from_iter(world.queue.available.iter().cloned()), [one(0), one(2)]);
    }
}

/// Releases every second record and accepts the others, until the queue delivers no more.
fn release_every_second(world: &mut World) {
    loop {
        let is_stalled = world.queue.is_stalled(world.queue.end(), world.now());
        let Some(Acquired { offsets, .. }) = take(world, "a", 10).pop() else { return };
        assert!(!is_stalled, "{offsets:?} are delivered");
        let types = (offsets.start.get()..offsets.end.get()).map(|offset| if offset % 2 == 0 { 1 } else { 2 });
        let all = Acknowledgement { first: offsets.start, last: offsets.end.plus(-1), types: types.collect() };
        world.queue.acknowledge("a", &[all], world.now()).unwrap();
    }
}

#[test]
fn a_queue_without_room_for_its_available_records_is_stalled_until_a_backoff_ends() {
    let mut world = world_with(1_000);
    release_every_second(&mut world);
    assert!(world.queue.counts().available > 0 && world.queue.is_stalled(world.queue.end(), world.now()));
    world.tick += 2 * BACKOFF_MS as u64;
    world.queue.advance(world.now());
    assert!(!world.queue.is_stalled(world.queue.end(), world.now()));
}

#[test]
fn a_full_queue_is_stalled_only_if_further_records_exist() {
    let mut world = world_with(250);
    release_every_second(&mut world);
    assert!(world.queue.is_full());
    assert_eq!([250, 251].map(|end| world.queue.is_stalled(Offset::new(end), world.now())), [false, true]);
}

fn one(offset: i64) -> Range<Offset> {
    Offset::new(offset)..Offset::new(offset + 1)
}

/// Returns a world that has admitted these records.
fn world_of(records: &[When]) -> World {
    let mut world = World::new(1);
    world.log = records.iter().copied().map(Some).collect();
    let found = Vec::from_iter((0..).map(one).zip(records.iter().copied()));
    world.queue.admit(&found, &[], Offset::new(records.len() as i64), world.now());
    world
}

fn after(ms: i64) -> When {
    When::At(Timestamp::new(WALL + ms))
}

#[test]
fn no_record_that_was_given_up_for_its_time_waits_after_a_failover_however_many_there_are() {
    let pairs = refused::MOST_REFUSED + 5;
    let mut world = world_of(&[after(5_000), When::Never].repeat(pairs));
    // A search would accept their times.
    world.log.fill(Some(after(5_000)));
    world.queue.mark_dead_lettered(&(Offset::ZERO..world.queue.end()));
    world.store(true, false);
    world.fail_over();
    (0..2 * pairs).for_each(|_| world.scan());
    assert!(!world.queue.has_records());
    world.tick = 6_000;
    world.queue.advance(world.now());
    let expected = Vec::from_iter((0..pairs as i64).map(|pair| one(2 * pair)));
    assert_eq!(Vec::from_iter(world.queue.available.iter().cloned()), expected);
}

#[test]
fn a_refused_record_that_is_redriven_and_accepted_does_not_return_at_its_time() {
    let mut world = world_of(&[after(5_000), When::Never]);
    world.log.fill(Some(after(5_000)));
    assert!(world.queue.reopen(&RangeSet::from_iter([one(1)])));
    world.store(true, false);
    world.fail_over();
    take(&mut world, "a", 1);
    world.queue.withdraw("a", &one(1), false);
    (0..2).for_each(|_| world.scan());
    world.tick = 6_000;
    world.queue.advance(world.now());
    assert_eq!(Vec::from_iter(world.queue.available.iter().cloned()), [one(0)]);
}

#[test]
fn a_redriven_record_does_not_expire_after_a_failover_and_its_neighbours_do() {
    let mut world = world_of(&[When::AtOnce; 3]);
    let expired = |offsets| crate::expiry::Expiries { expired: vec![offsets], ..<_>::default() };
    world.queue.expire(&expired(one(1)), world.now());
    assert!(world.queue.reopen(&RangeSet::from_iter([one(1)])));
    assert_eq!((world.queue.open.len(), world.queue.stored_entries()), (1, 3));
    for _ in 0..2 {
        world.store(true, false);
        world.fail_over();
    }
    world.queue.expire(&expired(Offset::ZERO..Offset::new(3)), world.now());
    assert_eq!(Vec::from_iter(world.queue.available.iter().cloned()), [one(1)]);
}

#[test]
fn the_stored_start_passes_cancelled_records_before_their_time() {
    let mut world = world_of(&[after(5_000); 3]);
    let cancel = |world: &mut World, offset| {
        let time = Some(Timestamp::new(WALL + 5_000));
        assert_eq!(world.queue.cancel(Offset::new(offset), time, world.now()), Ok(true));
        assert_eq!(world.queue.trim(Offset::ZERO), 0);
        world.store(true, false);
        world.fail_over();
        (0..3).for_each(|_| world.scan());
        (world.stored.0.start, world.queue.timetable.len())
    };
    assert_eq!([2, 0, 1].map(|offset| cancel(&mut world, offset)), [(0, 3), (1, 2), (3, 0)]);
}

#[test]
fn the_start_is_stored_again_when_it_has_advanced_without_a_change_of_a_record() {
    let mut world = world_of(&[after(1_000), after(5_000)]);
    world.tick = 2_000;
    world.queue.advance(world.now());
    take(&mut world, "a", 1);
    world.queue.withdraw("a", &one(0), false);
    world.store(true, false);
    world.queue.trim(Offset::ZERO);
    assert!(world.queue.has_unstored());
    assert_eq!(world.queue.take_change().0.start, 1);
}
