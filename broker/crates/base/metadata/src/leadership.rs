//! The leader's part of the replication protocol: which records are committed, and which followers are in sync. The controller's part is
//! `election`.
//!
//! A follower that fetches from an offset has every record before it. The high watermark is the smallest log end among the in-sync
//! replicas. A follower is caught up at a time if it then had everything that the leader had; it leaves the in-sync set if that was
//! longer than `replica.lag.time.max.ms` ago (KIP-16), and returns as soon as it has every committed record.
//!
//! The leader proposes in-sync sets, and the controller decides. Invariants:
//! - *Every replica that the controller may elect has every committed record.* So the high watermark respects the in-sync set that is in
//!   force, and every set that was proposed since. A proposal without an answer may still be accepted, until the partition has a newer
//!   version.
//! - *A proposed replica does not count towards `min.insync.replicas`.* As long as the controller has not accepted it, it may elect an
//!   eligible leader replica instead.
//! - *A follower that keeps pace can join*, however fast the leader appends: the high watermark waits for it for a moment. It does not wait for
//!   one that the controller has just removed or would not accept, because that one is usually dead.
//! - *A follower joins with what its current process has.* Records that a former process had may be lost (KIP-903).

use crate::{Assignment, BrokerEpoch};
use millrace_model::{LeaderEpoch, NodeId, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest time for which the high watermark waits for a follower that is about to join the in-sync set, on a fast network.
pub const JOIN_WAIT: Duration = Duration::from_millis(500);

/// What the leader of a partition knows about its followers. It begins with each leadership. All times are durations since the same
/// moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leadership {
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    /// The in-sync replicas, which include the leader.
    isr: Vec<NodeId>,
    followers: BTreeMap<NodeId, Follower>,
    /// The first offset that this leadership can have assigned.
    start: Offset,
    /// When this node was assigned the leadership.
    began: Duration,
    /// The in-sync set that the controller was asked for.
    proposed: Option<Vec<NodeId>>,
    /// The replicas of earlier proposals for this version of the partition whose outcome is unknown.
    unsettled: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Follower {
    /// Where its log ends, if it has fetched since this leadership began.
    position: Option<Position>,
    /// The last time at which it had every record of the leader.
    caught_up: Duration,
    /// When it fetched last, and the end of the leader's log then.
    last_fetch: (Duration, Offset),
    /// Whether the controller would accept it, as of the last look since it left the in-sync set.
    is_eligible: bool,
    /// The time that the network adds to [`JOIN_WAIT`].
    network: Duration,
}

impl Follower {
    /// Returns one that has not fetched yet. `end` is the end of the leader's log.
    const fn unknown(end: Offset, now: Duration) -> Self {
        Self { position: None, caught_up: now, last_fetch: (now, end), is_eligible: false, network: Duration::ZERO }
    }

    /// Returns true if it had every record of the leader a moment ago. `start` is the first offset of the leadership.
    fn keeps_pace(&self, start: Offset, now: Duration) -> bool {
        self.position.is_some_and(|position| position.end >= start)
            && now.saturating_sub(self.caught_up) <= JOIN_WAIT + self.network
    }

    fn is_awaited(&self, start: Offset, now: Duration) -> bool {
        self.is_eligible && self.keeps_pace(start, now)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Position {
    /// The broker epoch of the process that fetched.
    process: u64,
    start: Offset,
    end: Offset,
}

/// What a fetch request shows about the follower that sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FollowerFetch {
    /// The follower.
    pub follower: BrokerEpoch,
    /// The leader epoch that it knows.
    pub leader_epoch: LeaderEpoch,
    /// The end of its log.
    pub offset: Offset,
    /// Its log start offset.
    pub log_start: Offset,
}

/// The effect of a follower's fetch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The high watermark may have moved.
    pub moved: bool,
    /// The low watermark may have moved.
    pub has_deleted: bool,
    /// The follower can join the in-sync set.
    pub can_join: bool,
    /// The follower is about to join. The high watermark waits for it after the next [`Leadership::propose`].
    pub is_joining: bool,
}

impl Leadership {
    /// Returns the leadership under an assignment, given the one before, or `None` if the node does not lead the partition. `end` is the end
    /// of its log.
    pub fn assigned(before: Option<Self>, assignment: &Assignment, end: Offset, now: Duration) -> Option<Self> {
        let current = before.filter(|before| before.leader_epoch == assignment.leader_epoch);
        assignment.is_leader().then(|| match current {
            Some(mut leadership) => {
                leadership.update(assignment, now);
                leadership
            }
            None => Self::new(assignment, end, now),
        })
    }

    fn new(assignment: &Assignment, end: Offset, now: Duration) -> Self {
        let mut leadership = Self {
            leader_epoch: assignment.leader_epoch,
            partition_epoch: assignment.partition_epoch,
            isr: Vec::new(),
            followers: BTreeMap::new(),
            start: end,
            began: now,
            proposed: None,
            unsettled: BTreeSet::new(),
        };
        leadership.update(assignment, now);
        leadership
    }

    /// Applies an assignment with the same leader epoch.
    fn update(&mut self, assignment: &Assignment, now: Duration) {
        if assignment.partition_epoch != self.partition_epoch {
            // A proposal for the old version was accepted before, or never will be.
            self.partition_epoch = assignment.partition_epoch;
            self.proposed = None;
            self.unsettled.clear();
        }
        self.isr.clone_from(&assignment.isr);
        self.followers.retain(|node, _| assignment.others.contains(node));
        for node in &assignment.others {
            // It gets the whole lag time before it counts as lagging.
            let unknown = Follower::unknown(self.start, now);
            self.followers.entry(*node).or_insert(unknown).is_eligible &= !self.isr.contains(node);
        }
    }

    /// Forgets what the followers have, because the leader has taken records from the bucket. `end` is the new end of its log.
    pub fn continue_at(&mut self, end: Offset, now: Duration) {
        (self.start, self.began) = (end, now);
        for follower in self.followers.values_mut() {
            *follower = Follower::unknown(end, now);
        }
    }

    /// Returns the first offset that this leadership can have assigned. While the high watermark is smaller, it may be behind that of the
    /// former leader, which clients have seen.
    pub const fn start(&self) -> Offset {
        self.start
    }

    /// Returns the time since this node was assigned the leadership.
    pub const fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.began)
    }

    /// Records a fetch. `end` is the end of the leader's log, `committed` the high watermark.
    pub fn fetched(&mut self, fetch: FollowerFetch, end: Offset, committed: Offset, now: Duration) -> Progress {
        let FollowerFetch { follower: BrokerEpoch { id, epoch: process }, leader_epoch, offset, log_start } = fetch;
        // A follower that claims to have more than the leader has another log.
        if leader_epoch != self.leader_epoch || offset > end {
            return Progress::default();
        }
        let Some(follower) = self.followers.get_mut(&id) else { return Progress::default() };
        if follower.position.is_some_and(|known| known.process > process) {
            return Progress::default();
        }
        if offset >= end {
            follower.caught_up = now;
        } else if offset >= follower.last_fetch.1 {
            follower.caught_up = follower.caught_up.max(follower.last_fetch.0);
        }
        follower.last_fetch = (now, end);
        let has_deleted = follower.position.map_or(Offset::ZERO, |known| known.start) < log_start;
        let position = Some(Position { process, start: log_start, end: offset });
        let moved = std::mem::replace(&mut follower.position, position) != position;
        let is_joining = !self.isr.contains(&id) && follower.keeps_pace(self.start, now);
        let has_all = offset >= committed && offset >= self.start;
        Progress {
            moved,
            has_deleted,
            can_join: has_all && self.proposed.is_none() && !self.isr.contains(&id),
            is_joining,
        }
    }

    /// Records that a follower had every record at an earlier time, when its fetch session did not read the partition.
    pub fn was_caught_up(&mut self, follower: NodeId, time: Duration) {
        if let Some(follower) = self.followers.get_mut(&follower) {
            follower.caught_up = follower.caught_up.max(time);
        }
    }

    /// Lets the high watermark wait this much longer than [`JOIN_WAIT`]. While records arrive, a follower is always one or two round
    /// trips behind, so it could never join if that counted as lagging.
    pub fn allow_for_network(&mut self, time: Duration) {
        for follower in self.followers.values_mut() {
            follower.network = time;
        }
    }

    /// Returns the high watermark, which was `current`, after the leader's log or a follower has moved. It stays where it is while fewer
    /// than `min_insync` replicas are in sync.
    pub fn high_watermark(&self, current: Offset, end: Offset, min_insync: usize, now: Duration) -> Offset {
        if self.isr.len() < min_insync {
            return current;
        }
        // A follower that has not fetched yet holds the high watermark where it is.
        let end_of = |follower: &Follower| follower.position.map_or(current, |position| position.end);
        let counts =
            |(node, follower): &(&NodeId, &Follower)| self.may_be_elected(node) || follower.is_awaited(self.start, now);
        let ends = self.followers.iter().filter(counts).map(|(_, follower)| end_of(follower));
        ends.fold(end, Offset::min).max(current)
    }

    /// Returns the smallest log start offset among the in-sync replicas (KIP-107). `start` is that of the leader.
    pub fn low_watermark(&self, start: Offset) -> Offset {
        let followers = self.followers.iter().filter(|(node, _)| self.may_be_elected(node));
        followers.map(|(_, it)| it.position.map_or(Offset::ZERO, |position| position.start)).fold(start, Offset::min)
    }

    fn may_be_elected(&self, node: &NodeId) -> bool {
        self.isr.contains(node) || self.proposed.iter().flatten().any(|it| it == node) || self.unsettled.contains(node)
    }

    /// Returns true if the high watermark waits for a replica that is not in sync. That can end without a fetch or an append.
    pub fn waits_for_others(&self, now: Duration) -> bool {
        !self.unsettled.is_empty() || self.followers.values().any(|follower| follower.is_awaited(self.start, now))
    }

    /// Returns true if an in-sync follower lacks records of the log that ends at `end`. Only such a follower can leave
    /// the in-sync set because time passes.
    pub fn has_lagging_follower(&self, end: Offset) -> bool {
        let mut in_sync = self.isr.iter().filter_map(|node| self.followers.get(node));
        in_sync.any(|follower| follower.position.map_or(Offset::ZERO, |position| position.end) < end)
    }

    /// Returns the in-sync set that is due, if the controller has to be asked for one: followers that lag for longer than `lag` leave, and
    /// those that have every committed record join if they are eligible. The high watermark must not advance during this call.
    ///
    /// The caller must report the outcome with [`Self::refused`] or [`Self::unanswered`]. If the set is accepted, a new assignment follows.
    pub fn propose(
        &mut self,
        end: Offset,
        committed: Offset,
        lag: Duration,
        now: Duration,
        is_eligible: impl Fn(BrokerEpoch) -> bool,
    ) -> Option<Vec<NodeId>> {
        if self.proposed.is_some() {
            return None;
        }
        for (id, follower) in self.followers.iter_mut().filter(|(id, _)| !self.isr.contains(id)) {
            follower.is_eligible =
                follower.position.is_some_and(|it| is_eligible(BrokerEpoch { id: *id, epoch: it.process }));
        }
        let is_recent = |time: Duration| now.saturating_sub(time) <= lag;
        let stays = |node: &NodeId| {
            let Some(follower) = self.followers.get(node) else { return true };
            follower.position.map_or(Offset::ZERO, |position| position.end) >= end || is_recent(follower.caught_up)
        };
        let joins = |(node, follower): (&NodeId, &Follower)| {
            let has_all =
                follower.position.is_some_and(|position| position.end >= committed && position.end >= self.start);
            (has_all && follower.is_eligible && is_recent(follower.last_fetch.0)).then_some(*node)
        };
        let staying = self.isr.iter().copied().filter(stays);
        let isr: Vec<_> = staying.chain(self.followers.iter().filter_map(joins)).collect();
        // If the outcome of a proposal is unknown, even the same set is proposed: the new version of the partition settles it.
        if isr == self.isr && self.unsettled.is_empty() {
            return None;
        }
        self.proposed = Some(isr.clone());
        Some(isr)
    }

    /// Records that the controller has refused the last proposal.
    pub fn refused(&mut self) {
        self.proposed = None;
    }

    /// Records that the last proposal got no answer. The controller may have accepted it, or may still do so.
    pub fn unanswered(&mut self) {
        self.unsettled.extend(self.proposed.take().into_iter().flatten());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Role;

    const LAG: Duration = Duration::from_secs(30);
    const ONE: NodeId = NodeId::new(1);
    const TWO: NodeId = NodeId::new(2);
    const THREE: NodeId = NodeId::new(3);

    fn at(offset: i64) -> Offset {
        Offset::new(offset)
    }

    fn assignment(partition_epoch: i32, isr: &[NodeId]) -> Assignment {
        Assignment {
            role: Role::Leader,
            leader_epoch: LeaderEpoch::new(4),
            partition_epoch,
            isr: isr.to_vec(),
            others: vec![TWO, THREE],
            established: 3,
            removing: Vec::new(),
        }
    }

    /// A leadership and the clock.
    struct Bench {
        leadership: Leadership,
        now: Duration,
        /// The current broker epoch of every follower.
        process: u64,
    }

    impl Bench {
        fn new(isr: &[NodeId], end: i64) -> Self {
            let leadership = Leadership::new(&assignment(0, isr), at(end), Duration::ZERO);
            Self { leadership, now: Duration::ZERO, process: 7 }
        }

        fn fetch(&mut self, id: NodeId, offset: i64, end: i64, committed: i64) -> Progress {
            let follower = BrokerEpoch { id, epoch: self.process };
            let fetch =
                FollowerFetch { follower, leader_epoch: LeaderEpoch::new(4), offset: at(offset), log_start: at(0) };
            self.leadership.fetched(fetch, at(end), at(committed), self.now)
        }

        fn committed(&self, current: i64, end: i64, min_insync: usize) -> i64 {
            self.leadership.high_watermark(at(current), at(end), min_insync, self.now).get()
        }

        fn propose(&mut self, end: i64, committed: i64) -> Option<Vec<NodeId>> {
            let process = self.process;
            self.leadership.propose(at(end), at(committed), LAG, self.now, |broker| broker.epoch == process)
        }

        fn update(&mut self, partition_epoch: i32, isr: &[NodeId]) {
            self.leadership.update(&assignment(partition_epoch, isr), self.now);
        }
    }

    #[test]
    fn the_slowest_in_sync_follower_holds_the_high_watermark() {
        let mut bench = Bench::new(&[ONE, TWO, THREE], 10);
        assert_eq!(bench.committed(10, 20, 1), 10, "no follower has fetched yet");
        assert!(bench.fetch(TWO, 20, 20, 10).moved);
        assert_eq!(bench.committed(10, 20, 1), 10);
        bench.fetch(THREE, 15, 20, 10);
        assert_eq!(bench.committed(10, 20, 1), 15);
        assert_eq!(bench.committed(18, 20, 1), 18, "it never goes back");
        assert!(!bench.fetch(THREE, 15, 20, 15).moved);
        bench.update(1, &[ONE]);
        bench.now += 2 * JOIN_WAIT;
        assert_eq!((bench.committed(15, 20, 1), bench.committed(15, 20, 2)), (20, 15));
    }

    #[test]
    fn a_follower_that_stops_fetching_leaves_the_set_after_the_lag_time_and_returns_when_it_has_everything() {
        let mut bench = Bench::new(&[ONE, TWO, THREE], 10);
        for _ in 0..4 {
            bench.now += LAG / 2;
            bench.fetch(TWO, 20, 20, 10);
        }
        assert_eq!(bench.propose(20, 10).unwrap(), [ONE, TWO]);
        assert_eq!(bench.committed(10, 20, 1), 10, "the controller has not agreed yet");
        assert_eq!(bench.propose(20, 10), None, "one change at a time");
        bench.update(1, &[ONE, TWO]);
        assert_eq!(bench.committed(10, 20, 1), 20);

        assert!(!bench.fetch(THREE, 12, 20, 20).can_join);
        assert_eq!(bench.propose(20, 20), None);
        assert!(bench.fetch(THREE, 20, 20, 20).can_join);
        assert_eq!(bench.propose(20, 20).unwrap(), [ONE, TWO, THREE]);
        assert_eq!(bench.committed(20, 30, 1), 20, "it may be elected from now on");
        bench.leadership.refused();
        bench.fetch(TWO, 30, 30, 20);
        bench.now += 2 * JOIN_WAIT;
        assert_eq!(bench.committed(20, 30, 1), 30);
    }

    #[test]
    fn a_follower_that_keeps_pace_can_join_although_the_leader_appends_all_the_time() {
        let mut bench = Bench::new(&[ONE], 0);
        let (mut end, mut committed) = (0, 0);
        let joined = (0..3).any(|_| {
            // The follower has what the leader had when it fetched last.
            let offset = end;
            end += 10;
            committed = bench.committed(committed, end, 1);
            bench.fetch(TWO, offset, end, committed);
            bench.now += Duration::from_millis(1);
            committed = bench.committed(committed, end, 1);
            bench.propose(end, committed).is_some()
        });
        assert!(joined);
        bench.leadership.refused();
        assert!(bench.leadership.waits_for_others(bench.now) && bench.committed(committed, end, 1) < end);
        bench.now += 2 * JOIN_WAIT;
        assert!(!bench.leadership.waits_for_others(bench.now));
        assert_eq!(bench.committed(committed, end, 1), end, "it may have failed");
    }

    #[test]
    fn a_follower_that_is_a_slow_round_trip_behind_can_join_if_the_network_is_allowed_for() {
        let round_trip = Duration::from_secs(1);
        let joins = |network: Duration| {
            let mut bench = Bench::new(&[ONE], 0);
            bench.leadership.allow_for_network(network);
            let mut end = 0;
            let mut committed = 0;
            (0..10).any(|_| {
                let offset = end;
                bench.now += round_trip;
                end += 10;
                committed = bench.committed(committed, end, 1);
                bench.fetch(TWO, offset, end, committed);
                committed = bench.committed(committed, end, 1);
                bench.propose(end, committed).is_some()
            })
        };
        assert!(!joins(Duration::ZERO));
        assert!(joins(round_trip * 4));
    }

    #[test]
    fn records_do_not_wait_for_a_follower_whose_broker_was_fenced() {
        let mut bench = Bench::new(&[ONE, TWO, THREE], 10);
        bench.fetch(THREE, 10, 10, 10);
        bench.fetch(TWO, 11, 11, 10);
        bench.update(1, &[ONE, TWO]);
        assert_eq!(bench.committed(10, 11, 2), 11);
        // A broker that shuts down fetches a little longer.
        bench.fetch(THREE, 11, 11, 11);
        assert_eq!(bench.leadership.propose(at(11), at(11), LAG, bench.now, |_| false), None);
        bench.fetch(TWO, 12, 12, 11);
        assert_eq!(bench.committed(11, 12, 2), 12);
    }

    #[test]
    fn a_follower_that_is_always_one_fetch_behind_is_in_sync() {
        let mut bench = Bench::new(&[ONE, TWO, THREE], 0);
        for end in 0..100 {
            bench.now += Duration::from_secs(1);
            bench.fetch(TWO, end, end + 1, end);
            bench.fetch(THREE, end, end + 1, end);
        }
        assert_eq!(bench.propose(101, 99), None);
    }

    #[test]
    fn a_follower_without_the_records_of_earlier_leaderships_cannot_join() {
        let mut bench = Bench::new(&[ONE, TWO], 20);
        assert!(!bench.fetch(THREE, 5, 20, 5).can_join);
        assert_eq!(bench.propose(20, 5), None);
    }

    /// Two replicas left the set and are eligible leader replicas. One of them returns, and the other one can still be elected.
    #[test]
    fn a_proposed_replica_does_not_count_towards_min_insync_replicas() {
        let mut bench = Bench::new(&[ONE], 10);
        assert!(bench.fetch(TWO, 12, 12, 10).can_join);
        assert_eq!(bench.propose(12, 10).unwrap(), [ONE, TWO]);
        assert_eq!(bench.committed(10, 12, 2), 10);
        bench.update(1, &[ONE, TWO]);
        assert_eq!(bench.committed(10, 12, 2), 12);
    }

    #[test]
    fn a_proposal_counts_until_the_partition_has_a_newer_version() {
        let mut bench = Bench::new(&[ONE], 10);
        bench.fetch(TWO, 10, 10, 10);
        assert_eq!(bench.propose(10, 10).unwrap(), [ONE, TWO]);
        bench.update(0, &[ONE]);
        assert_eq!(bench.committed(10, 12, 1), 10, "another partition or a config of the topic has changed");
        bench.leadership.unanswered();
        assert_eq!(bench.committed(10, 12, 1), 10, "it may have been accepted");
        bench.now += 2 * LAG;
        assert_eq!(bench.propose(12, 10).unwrap(), [ONE], "the same set, for an answer");
        bench.leadership.refused();
        assert_eq!(bench.committed(10, 12, 1), 10, "the first proposal may still be under way");
        bench.update(1, &[ONE]);
        assert_eq!(bench.committed(10, 12, 1), 12);
    }

    #[test]
    fn what_a_former_process_had_does_not_count() {
        let mut bench = Bench::new(&[ONE], 10);
        bench.fetch(TWO, 10, 10, 10);
        bench.process += 1;
        assert_eq!(bench.propose(10, 10), None, "it may have lost records, and has not fetched since");
        bench.fetch(TWO, 4, 10, 10);
        bench.process -= 1;
        assert_eq!(bench.fetch(TWO, 10, 10, 10), Progress::default(), "a late request of the former process");
        bench.process += 1;
        assert_eq!(bench.propose(10, 10), None);
        bench.fetch(TWO, 10, 10, 10);
        assert_eq!(bench.propose(10, 10).unwrap(), [ONE, TWO]);
    }

    #[test]
    fn a_fetch_of_another_leadership_shows_nothing() {
        let mut bench = Bench::new(&[ONE, TWO], 10);
        let follower = BrokerEpoch { id: TWO, epoch: 7 };
        let fetch = FollowerFetch { follower, leader_epoch: LeaderEpoch::new(3), offset: at(12), log_start: at(0) };
        assert_eq!(bench.leadership.fetched(fetch, at(12), at(10), Duration::ZERO), Progress::default());
        assert_eq!(bench.committed(10, 12, 1), 10);
    }
}
