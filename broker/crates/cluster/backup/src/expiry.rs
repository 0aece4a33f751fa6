//! Chooses the restore points that a head keeps.
//!
//! A point has the state of the cluster until the next one is made, which can be days later. So it expires `keep` after the
//! *next* point. Otherwise the first mistake in a quiet cluster would also end the only point from before it.

use millrace_bucket::{Head, PointRef};
use millrace_model::{Timestamp, millis};
use std::time::Duration;

/// The most points in a head.
const MOST_POINTS: usize = 300;
/// The points of this time are not thinned, unless they are more than [`MOST_RECENT`].
const RECENT_MS: i64 = 5 * 60 * 1000;
const MOST_RECENT: usize = 100;
/// The last point of a deleted topic counts this many times, because the topic is restored from it. If such points were
/// never removed, a cluster that often deletes topics would keep no others.
const BEFORE_DELETION: u128 = 16;

/// Returns the time between two sweeps.
pub(crate) fn sweep_interval(keep: Duration) -> Duration {
    keep / 8
}

/// The limits of expiry at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    pub(crate) keep: Duration,
    /// [`Clock::earliest`](millrace_model::Clock::earliest).
    pub(crate) earliest: Timestamp,
    /// [`Clock::now`](millrace_model::Clock::now).
    pub(crate) now: Timestamp,
}

impl Expiry {
    /// Returns true if a point has been expired for a [`sweep_interval`].
    pub(crate) fn is_due(&self, head: &Head) -> bool {
        self.replaced(&head.points, self.keep.saturating_add(sweep_interval(self.keep))) > 0
    }

    /// Removes the expired points, and the components that only they need.
    pub(crate) fn apply(&self, head: &mut Head) {
        let expired = self.replaced(&head.points, self.keep);
        head.points.drain(..expired);
        let oldest = head.points.first().map_or(0, |point| point.number);
        head.plugins.retain(|_, last| last.is_none_or(|last| last >= oldest));
    }

    /// Returns the number of points before the one that had the state `age` ago.
    fn replaced(&self, points: &[PointRef], age: Duration) -> usize {
        let horizon = self.earliest.plus_ms(-millis(age));
        // A time in the future comes from a wrong clock. Such a point expires with those after it.
        let old = points.iter().take_while(|point| point.time <= horizon || point.time > self.now);
        let replaces = |(before, point): (&PointRef, &PointRef)| {
            // A restore repeats the chosen point with its old time. The points that it has passed over must outlast that.
            point.time <= horizon && (point.incarnation == before.incarnation || point.time > before.time)
        };
        let successors = points.iter().zip(old.skip(1)).enumerate();
        successors.filter(|(_, pair)| replaces(*pair)).last().map_or(0, |(at, _)| at + 1)
    }
}

/// Removes points while there are too many, so that the gaps grow in proportion to their age. The first and the last point
/// of each incarnation remain, and so does the one with the number `spared`.
pub(crate) fn thin(points: &mut Vec<PointRef>, spared: Option<u64>) {
    while points.len() > MOST_POINTS {
        let Some(at) = least_useful(points, spared) else { return };
        points.remove(at);
    }
}

/// Returns the position of the point whose removal leaves the smallest gap for its age.
fn least_useful(points: &[PointRef], spared: Option<u64>) -> Option<usize> {
    let newest = points.last()?.time;
    let recent = points.iter().rev().take(MOST_RECENT).take_while(|it| newest.since(it.time) <= RECENT_MS).count();
    let distance = |a: Timestamp, b: Timestamp| u128::from(a.since(b).unsigned_abs());
    let candidates = points.windows(3).zip(1..points.len() - recent).filter_map(|(neighbours, at)| {
        let [before, point, after] = neighbours else { return None };
        let weight = if point.precedes_deletion { BEFORE_DELETION } else { 1 };
        let loss = weight * (distance(after.time, before.time) << 32) / distance(newest, after.time).max(1);
        (before.incarnation == after.incarnation && Some(point.number) != spared).then_some((loss, at))
    });
    candidates.min().map(|(_, at)| at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const KEEP: Duration = Duration::from_secs(800);

    fn point(number: u64, incarnation: u64, seconds: i64) -> PointRef {
        PointRef {
            number,
            random: 0,
            incarnation,
            time: Timestamp::new(seconds * 1000),
            image: String::new(),
            precedes_deletion: false,
        }
    }

    /// Returns a head whose points are numbered from 1 on, and have these times in seconds.
    fn head(times: &[i64]) -> Head {
        let points = (1..).zip(times).map(|(number, time)| point(number, 1, *time)).collect();
        let (cluster_id, key_check) = (String::new(), String::new());
        Head { cluster_id, incarnation: 1, random: 0, key_check, points, plugins: BTreeMap::new() }
    }

    fn at(seconds: i64) -> Expiry {
        let now = Timestamp::new(seconds * 1000);
        Expiry { keep: KEEP, earliest: now, now }
    }

    fn kept(expiry: Expiry, mut head: Head) -> Vec<u64> {
        expiry.apply(&mut head);
        head.points.iter().map(|point| point.number).collect()
    }

    #[test]
    fn a_point_expires_when_it_has_been_replaced_for_long_enough_and_the_newest_never() {
        let head = head(&[0, 10, 5000]);
        assert_eq!(kept(at(5001), head.clone()), [2, 3], "the state before the last change is old, and remains");
        assert_eq!(kept(at(5799), head.clone()), [2, 3]);
        assert_eq!(kept(at(5800), head.clone()), [3]);
        assert_eq!(kept(at(1_000_000), head), [3]);
    }

    #[test]
    fn sweeps_are_an_eighth_of_keep_apart_and_end_with_one_point() {
        let (mut head, mut sweeps) = (head(&Vec::from_iter(0..250)), Vec::new());
        for now in 250..5000 {
            if at(now).is_due(&head) {
                at(now).apply(&mut head);
                sweeps.push(now);
            }
        }
        assert_eq!((sweeps, head.points.len()), (vec![901, 1002, 1103], 1));
    }

    #[test]
    fn a_wrong_clock_neither_ends_points_early_nor_keeps_them_for_ever() {
        let doubted = Expiry { now: Timestamp::new(i64::MAX / 2), ..at(30) };
        assert_eq!(kept(doubted, head(&[0, 10, 20])), [1, 2, 3]);
        assert_eq!(kept(at(5030), head(&[5000, 5010, 0, 5020])), [1, 2, 3, 4], "a point from a clock that was behind");
        assert_eq!(kept(at(30), head(&[0, 1_000_000, 20])), [1, 2, 3]);
        assert_eq!(kept(at(820), head(&[0, 1_000_000, 20])), [3], "a point from a clock that was ahead");
    }

    #[test]
    fn the_points_that_a_restore_has_passed_over_are_kept_from_the_restore_on() {
        let mut head = head(&[0, 10, 20]);
        head.points.extend([point(4, 2, 10), point(5, 2, 5000)]);
        assert_eq!(kept(at(5001), head.clone()), [3, 4, 5]);
        assert_eq!(kept(at(5800), head), [5]);
    }

    #[test]
    fn a_component_leaves_the_head_with_the_last_point_that_needs_it() {
        let mut head = head(&[0, 10, 5000]);
        head.plugins = [("a", Some(1)), ("b", Some(2)), ("c", None)].map(|(key, last)| (key.to_owned(), last)).into();
        at(5001).apply(&mut head);
        assert_eq!(Vec::from_iter(head.plugins.into_keys()), ["b", "c"]);
    }

    #[test]
    fn thinning_spares_the_last_point_of_a_deleted_topic() {
        let (mut points, (count, spared)) = (Vec::new(), crate::extent::pick((1000, 3), (4000, 12)));
        for (number, time) in (1..=count).zip((0..).step_by(5)) {
            points.push(PointRef { precedes_deletion: number % 333 == 0, ..point(number, 1, time) });
            thin(&mut points, None);
        }
        let before_deletions = points.iter().filter(|point| point.precedes_deletion).count();
        assert_eq!((points.len(), before_deletions), (MOST_POINTS, spared));
    }

    #[test]
    fn thinning_keeps_the_last_five_minutes_the_ends_of_incarnations_and_gaps_that_are_small_for_their_age() {
        let mut points = Vec::new();
        for (number, time) in (1..=4000).zip((0..).step_by(5)) {
            points.push(point(number, if number <= 1000 { 1 } else { 2 }, time));
            thin(&mut points, None);
        }
        assert_eq!(points.len(), MOST_POINTS);
        for number in [1, 1000, 1001].into_iter().chain(3940..=4000) {
            assert!(points.iter().any(|point| point.number == number), "point {number} is gone");
        }
        let newest = points.last().unwrap().time;
        for pair in points.windows(2) {
            let (gap, age) = (pair[1].time.since(pair[0].time), newest.since(pair[1].time));
            assert!(gap <= (age / 20).max(5000), "{pair:?}");
        }
    }
}
