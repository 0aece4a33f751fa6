//! Guards a node against a wrong wall clock.
//!
//! The *observed* time is the median of the wall clocks of all nodes. The *believed* time advances with the monotonic clock and follows the observed
//! one, but it takes a step only after that has lasted for [`PROBATION`]. While these times differ, the node deletes by the earliest of them, and
//! stamps with the latest, unless only other clocks have stepped.
//!
//! Invariants:
//! - A step of the wall clock has no effect on deletions before it was examined, because the believed time does not read that clock.
//! - A node that starts during a probation takes the believed time of the others, and not their wall clocks.
//! - The believed time never stands still, so retention continues during a probation.

use super::Seams;
use arc_swap::ArcSwap;
use millrace_cluster::ClusterHandle;
use millrace_model::{Clock, ProblemSubject, Timestamp};
use millrace_problems::Code;
use std::sync::Arc;
use std::time::Duration;

/// How often the clocks are compared.
const INTERVAL: Duration = Duration::from_millis(500);
/// The largest difference in milliseconds at which two times count as the same.
const TOLERANCE: i64 = 10_000;
/// The milliseconds after which a step counts as a correction, or as a sleep of the machine.
const PROBATION: i64 = 30 * 60_000;
/// The milliseconds for which a node that starts waits for the time of another one.
const FIRST_COMPARISON: i64 = 60_000;

/// What the last comparison has found. Times are in milliseconds, minus those of the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Findings {
    believed: i64,
    /// The lower and the upper median. They differ for an even number of clocks.
    observed: (i64, i64),
    /// The time of the monotonic clock since which the observed time has differed from the believed one by the same step.
    stepped_at: Option<i64>,
    /// Whether a majority of at least three clocks contradicts that of this node.
    is_outvoted: bool,
    /// Whether the clocks have agreed on the believed time.
    has_agreed: bool,
    /// The most clocks in one comparison. It is 0 before the first.
    clocks: usize,
}

/// Why the clock needs a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Skew {
    /// It is ahead of those of other nodes by so many milliseconds.
    FromOthers(i64),
    /// It has stepped by so many milliseconds, and that is believed after so many more.
    Step { by: i64, left: i64 },
}

/// A clock whose [`Clock::now`] is not behind and whose [`Clock::earliest`] is not ahead, as far as the node can tell.
#[derive(Debug)]
pub struct GuardedClock {
    wall: Arc<dyn Clock>,
    findings: ArcSwap<Findings>,
    started: i64,
}

impl GuardedClock {
    /// Creates it. A node that `has_others` deletes nothing by age until it has compared its clock with theirs.
    fn new(wall: Arc<dyn Clock>, has_others: bool) -> Self {
        let started = wall.monotonic().get();
        let own = wall.now().get().saturating_sub(started);
        let clocks = usize::from(!has_others);
        let findings = Findings {
            believed: own,
            observed: (own, own),
            stepped_at: None,
            is_outvoted: false,
            has_agreed: false,
            clocks,
        };
        Self { wall, findings: ArcSwap::from_pointee(findings), started }
    }

    /// Creates it for a node that has joined its cluster, and so has already read the clocks of the others.
    fn of_node(wall: Arc<dyn Clock>, cluster: &ClusterHandle) -> Self {
        let clock = Self::new(wall, has_others(cluster));
        clock.compare_in(cluster);
        clock
    }

    fn compare_in(&self, cluster: &ClusterHandle) -> Option<Skew> {
        let ahead: Vec<_> = cluster.clock_offsets().iter().map(|it| (it.ahead_ms, it.doubted_ms)).collect();
        let skew = self.compare_with(&ahead, has_others(cluster));
        cluster.doubt_clock(self.doubted());
        skew
    }

    /// Returns the earliest and the latest time that can be right. Both are that of the wall clock if nothing contradicts it.
    fn range(&self, findings: &Findings) -> (Timestamp, Timestamp) {
        let (wall, monotonic) = (self.wall.now(), self.wall.monotonic());
        let at =
            |time: i64| Some(monotonic.plus_ms(time)).filter(|it| it.since(wall).abs() > TOLERANCE).unwrap_or(wall);
        let believed = at(findings.believed);
        let own = if findings.is_outvoted { believed } else { wall };
        let others = if findings.has_agreed && believed == wall { wall } else { at(findings.observed.1) };
        (own.min(believed).min(at(findings.observed.0)), own.max(believed).max(others))
    }

    /// Returns the milliseconds by which the wall clock is ahead of the believed time during a probation, and else 0.
    fn doubted(&self) -> i64 {
        let findings = self.findings.load();
        findings
            .stepped_at
            .map_or(0, |_| self.wall.now().since(self.wall.monotonic()).saturating_sub(findings.believed))
    }

    /// Compares the wall clock with the monotonic one, and with those of other nodes. Each of `ahead` says by how many milliseconds such a clock is
    /// ahead of this one, and of the time that its node believes.
    fn compare_with(&self, ahead: &[(i64, i64)], has_others: bool) -> Option<Skew> {
        let (before, now) = (**self.findings.load(), self.wall.monotonic().get());
        let own = self.wall.now().get().saturating_sub(now);
        let is_waiting = before.clocks > 1 || before.clocks == 0 && now - self.started < FIRST_COMPARISON;
        if has_others && ahead.is_empty() && is_waiting {
            // What the others have said counts more than this clock alone.
            return Some(own.saturating_sub(before.believed)).filter(|by| by.abs() > TOLERANCE).map(Skew::FromOthers);
        }
        let mut times: Vec<_> = ahead.iter().map(|(ahead, _)| own.saturating_add(*ahead)).chain([own]).collect();
        let undoubted = |(ahead, doubted): &(i64, i64)| own.saturating_add(*ahead).saturating_sub(*doubted);
        let mut trusted: Vec<_> = ahead.iter().chain(&[(0, self.doubted())]).map(undoubted).collect();
        times.sort();
        trusted.sort();
        let (low, high) = (*times.get(ahead.len() / 2)?, *times.get(times.len() / 2)?);
        let differs = |a: i64, b: i64| a.saturating_sub(b).abs() > TOLERANCE;
        let stepped_at = before.stepped_at.filter(|_| !differs(low, before.observed.0)).unwrap_or(now);
        // A further clock can change the median without any step.
        let believed = if times.len() > before.clocks { *trusted.get(ahead.len() / 2)? } else { before.believed };
        let is_believed = !differs(low, believed) || now - stepped_at >= PROBATION;
        let believed = if is_believed { low } else { believed };
        let agree = times.len() > 1 && [low, high, believed].into_iter().all(|time| !differs(own, time));
        self.findings.store(Arc::new(Findings {
            believed,
            observed: (low, high),
            stepped_at: (!is_believed).then_some(stepped_at),
            is_outvoted: times.len() > 2 && differs(own, low) && differs(own, high),
            has_agreed: agree || before.has_agreed && !differs(believed, before.believed),
            clocks: before.clocks.max(times.len()),
        }));
        let from_others = [low, high].into_iter().find(|time| differs(own, *time));
        from_others.map(|time| Skew::FromOthers(own.saturating_sub(time))).or_else(|| {
            let (by, left) = (low.saturating_sub(believed), stepped_at + PROBATION - now);
            (!is_believed).then_some(Skew::Step { by, left })
        })
    }
}

impl Clock for GuardedClock {
    fn now(&self) -> Timestamp {
        self.range(&self.findings.load()).1
    }

    fn earliest(&self) -> Timestamp {
        let findings = self.findings.load();
        if findings.clocks == 0 { Timestamp::new(0) } else { self.range(&findings).0 }
    }

    fn monotonic_ns(&self) -> u64 {
        self.wall.monotonic_ns()
    }
}

/// Returns the seams with a guarded clock, and that clock. The clock of a sandbox stays as it is.
pub fn guard(seams: Seams, cluster: &ClusterHandle) -> (Seams, Option<Arc<GuardedClock>>) {
    if seams.sandbox.is_some() {
        return (seams, None);
    }
    let clock = Arc::new(GuardedClock::of_node(Arc::clone(&seams.clock), cluster));
    (Seams { clock: Arc::<GuardedClock>::clone(&clock), ..seams }, Some(clock))
}

/// Compares the clocks, and lists that of this node if it is wrong. Runs until it is dropped.
pub async fn watch(clock: Arc<GuardedClock>, cluster: ClusterHandle) {
    let slot = cluster.problems().slot(Code::ClockSkewed, ProblemSubject::node(cluster.node_id()));
    let mut was_skewed = false;
    loop {
        let skew = clock.compare_in(&cluster);
        match skew.map(Skew::describe) {
            Some((cause, next_step)) => {
                if !was_skewed {
                    tracing::error!(
                        cause,
                        next_step,
                        "the clock may be wrong; retention deletes nothing early because of it"
                    );
                }
                slot.report(cause, next_step);
            }
            None if was_skewed => {
                tracing::info!("the clock is trusted again");
                slot.clear();
            }
            None => {}
        }
        was_skewed = skew.is_some();
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns true if the cluster has other nodes than this one.
fn has_others(cluster: &ClusterHandle) -> bool {
    let image = cluster.image();
    image.brokers().map(|broker| broker.id()).chain(cluster.voters()).any(|id| id != cluster.node_id())
}

impl Skew {
    /// Returns the cause and the next step.
    fn describe(self) -> (String, String) {
        match self {
            Self::FromOthers(by) => {
                let side = if by > 0 { "ahead of" } else { "behind" };
                let cause = format!("the clock of this node is {} {side} the clocks of other nodes", span(by));
                (cause, "synchronize the clocks of all nodes, for example with NTP".to_owned())
            }
            Self::Step { by, left } => {
                let side = if by > 0 { "forward" } else { "back" };
                let cause =
                    format!("the clock of this node has jumped {side} by {}, or the machine was suspended", span(by));
                let next_step = format!(
                    "if the new time is wrong, correct the clock within {}; after that, \
                     retention uses the new time to decide which records expire",
                    span(left)
                );
                (cause, next_step)
            }
        }
    }
}

/// Returns the length of a time in milliseconds as text.
fn span(ms: i64) -> String {
    let seconds = ms.unsigned_abs().saturating_add(500) / 1000;
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let (unit, name) = units.into_iter().find(|(unit, _)| seconds >= 2 * unit).unwrap_or((1, "seconds"));
    format!("{} {name}", (seconds + unit / 2) / unit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

    const START: i64 = 1_700_000_000_000;
    const DAY: i64 = 86_400_000;

    #[derive(Debug, Default)]
    struct Wall {
        passed: AtomicI64,
        error: AtomicI64,
    }

    impl Clock for Wall {
        fn now(&self) -> Timestamp {
            Timestamp::new(START + self.passed.load(Relaxed) + self.error.load(Relaxed))
        }

        fn monotonic_ns(&self) -> u64 {
            u64::try_from(self.passed.load(Relaxed)).unwrap() * 1_000_000
        }
    }

    impl GuardedClock {
        fn compare(&self, ahead: &[i64], has_others: bool) -> Option<Skew> {
            self.compare_with(&Vec::from_iter(ahead.iter().map(|ahead| (*ahead, 0))), has_others)
        }
    }

    fn start(error: i64, has_others: bool) -> (Arc<Wall>, GuardedClock) {
        let wall = Arc::new(Wall { error: error.into(), ..Wall::default() });
        (Arc::clone(&wall), GuardedClock::new(wall, has_others))
    }

    /// Returns the errors of the earliest and of the latest time.
    fn errors(wall: &Wall, clock: &GuardedClock) -> [i64; 2] {
        [clock.earliest(), clock.now()].map(|time| time.get() - START - wall.passed.load(Relaxed))
    }

    #[test]
    fn a_step_deletes_nothing_until_it_has_lasted() {
        for step in [8 * DAY, -8 * DAY] {
            let (wall, clock) = start(0, false);
            let in_doubt = [step.min(0), step.max(0)];
            wall.error.store(step, Relaxed);
            assert_eq!(errors(&wall, &clock), in_doubt, "before any comparison");
            assert_eq!(clock.compare(&[], false), Some(Skew::Step { by: step, left: PROBATION }));
            wall.error.store(0, Relaxed);
            wall.passed.store(PROBATION, Relaxed);
            assert_eq!((clock.compare(&[], false), errors(&wall, &clock)), (None, [0, 0]));

            wall.error.store(step, Relaxed);
            clock.compare(&[], false);
            wall.passed.fetch_add(PROBATION - 1, Relaxed);
            assert_eq!(clock.compare(&[], false), Some(Skew::Step { by: step, left: 1 }));
            assert_eq!(errors(&wall, &clock), in_doubt);
            wall.passed.fetch_add(1, Relaxed);
            assert_eq!((clock.compare(&[], false), errors(&wall, &clock)), (None, [step, step]));
        }
    }

    #[test]
    fn a_clock_that_the_majority_contradicts_is_never_believed() {
        for error in [8 * DAY, -8 * DAY] {
            let (wall, clock) = start(error, true);
            assert_eq!((clock.compare(&[], true), clock.earliest().get()), (None, 0));
            assert_eq!(clock.compare(&[-error], true), Some(Skew::FromOthers(error)));
            assert_eq!(errors(&wall, &clock), [error.min(0), error.max(0)], "either of two can be wrong");
            for others in [&[-error, -error][..], &[-error, -error], &[], &[]] {
                assert_eq!(clock.compare(others, true), Some(Skew::FromOthers(error)));
                assert_eq!(errors(&wall, &clock), [0, 0]);
                wall.passed.fetch_add(PROBATION, Relaxed);
            }
            wall.error.store(0, Relaxed);
            assert_eq!((clock.compare(&[0, 0], true), errors(&wall, &clock)), (None, [0, 0]));
        }
    }

    #[test]
    fn one_wrong_clock_of_another_node_changes_nothing_and_a_step_of_all_is_on_probation() {
        let (wall, clock) = start(0, true);
        assert_eq!((clock.compare(&[0, DAY], true), errors(&wall, &clock)), (None, [0, 0]));
        wall.error.store(DAY, Relaxed);
        assert_eq!(clock.compare(&[0, 0], true), Some(Skew::Step { by: DAY, left: PROBATION }));
        assert_eq!(errors(&wall, &clock), [0, DAY]);
    }

    #[test]
    fn a_node_that_starts_during_a_probation_takes_it_over() {
        // The clocks of two of three nodes have stepped.
        for (error, others) in [(0, [(DAY, DAY), (DAY, DAY)]), (DAY, [(0, DAY), (-DAY, 0)])] {
            let (wall, clock) = start(error, true);
            for clocks in [1, 2, 2] {
                assert!(clock.compare_with(&others[..clocks], true).is_some());
                assert_eq!(errors(&wall, &clock)[0], 0);
            }
            assert_eq!(clock.doubted(), error);
        }
    }

    #[test]
    fn a_step_of_the_other_clocks_does_not_change_timestamps() {
        for others in [1, 2] {
            let (wall, clock) = start(0, true);
            clock.compare(&[0, 0][..others], true);
            assert_eq!(clock.compare(&[DAY, DAY][..others], true), Some(Skew::FromOthers(-DAY)));
            assert_eq!(errors(&wall, &clock), [0, 0]);
        }
    }

    #[test]
    fn a_node_that_learns_no_other_time_believes_its_own_after_a_while() {
        let (wall, clock) = start(0, true);
        wall.passed.store(FIRST_COMPARISON, Relaxed);
        assert_eq!((clock.compare(&[], true), errors(&wall, &clock)), (None, [0, 0]));
    }
}
