//! Tells a backlog from a steady load. Under either, an upstream partition has unread records in every survey.

use super::PAUSE;
use std::time::Duration;
use tokio::time::Instant;

/// A partition keeps up if its plugin processes each record within this time.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// A partition that had no records left has no backlog if it has got at most so many.
const MAX_TRICKLE: i64 = 1000;

/// How fast the plugin of a partition with unread records gets through them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// The end of the log in an earlier survey, and the time of that survey.
    goal: i64,
    since: Instant,
    /// It is false until the plugin has reached a goal in time.
    pub keeps_up: bool,
}

impl Pace {
    /// Returns the pace of a partition that had no records left in the survey before. Among many partitions with a light
    /// load, each survey finds such a one.
    pub const fn after_rest(offset: i64, end: i64, now: Instant) -> Self {
        Self { goal: end, since: now, keeps_up: end - offset <= MAX_TRICKLE }
    }

    /// Returns the pace at a committed offset and an end of the log. `before` is that of the survey before.
    pub fn after(before: Option<Self>, offset: i64, end: i64, now: Instant) -> Self {
        let is_in_time = before.is_some_and(|before| now.duration_since(before.since) < MAX_DELAY);
        match before {
            Some(before) if offset < before.goal => Self { keeps_up: before.keeps_up && is_in_time, ..before },
            _ => Self { goal: end, since: now, keeps_up: is_in_time },
        }
    }
}

/// Whether a plugin has processed all records that its partition had a moment ago.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flow {
    /// The committed offset and the end of the log in an earlier survey, and the time of that survey.
    offset: Option<i64>,
    end: Option<i64>,
    since: Instant,
    pub keeps_up: bool,
}

impl Flow {
    /// Returns the flow at a committed offset and an end of the log. `before` is that of the survey before.
    pub fn after(before: Option<Self>, offset: Option<i64>, end: Option<i64>, now: Instant) -> Self {
        // Surveys that a round asks for can follow each other more closely than the commits of the plugin.
        if let Some(recent) = before.filter(|before| now.duration_since(before.since) < PAUSE.0) {
            return recent;
        }
        let keeps_up =
            before.is_some_and(|before| offset > before.offset && before.end.is_some() && offset >= before.end);
        Self { offset, end, since: now, keeps_up }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a partition keeps up in surveys with these offsets and ends, one for each second.
    fn keeps_up(surveys: &[(i64, i64)]) -> Vec<bool> {
        let start = Instant::now();
        let mut pace = None;
        let mut found = Vec::new();
        for (second, (offset, end)) in (0..).zip(surveys) {
            let next = Pace::after(pace, *offset, *end, start + Duration::from_secs(second));
            found.push(next.keeps_up);
            pace = Some(next);
        }
        found
    }

    #[test]
    fn a_flow_is_judged_over_a_whole_pause_however_often_it_is_surveyed() {
        let start = Instant::now();
        let mut flow = None;
        // Each survey has its time in milliseconds, the offset and the end. The plugin stops after the third one.
        let surveys = [(0, 0, 10), (50, 5, 15), (100, 10, 20), (150, 10, 25), (200, 10, 30)];
        let found = surveys.map(|(time, offset, end)| {
            let now = start + Duration::from_millis(time);
            flow.insert(Flow::after(flow, Some(offset), Some(end), now)).keeps_up
        });
        assert_eq!(found, [false, false, true, true, false]);
    }

    #[test]
    fn a_few_new_records_are_no_backlog() {
        let found = [5, 50_000].map(|end| Pace::after_rest(0, end, Instant::now()).keeps_up);
        assert_eq!(found, [true, false]);
    }

    #[test]
    fn a_partition_keeps_up_while_it_soon_reaches_its_former_ends() {
        assert_eq!(keeps_up(&[(0, 10), (10, 20), (25, 30)]), [false, true, true]);
        assert_eq!(keeps_up(&[(0, 90), (40, 91), (80, 92), (92, 93)]), [false; 4]);
        assert_eq!(keeps_up(&[(0, 10), (10, 900), (20, 901), (30, 902)]), [false, true, true, false]);
    }
}
