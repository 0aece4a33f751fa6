//! Decides where rows of one key may share an internal record. That must change neither the final results, nor which
//! rows are late or fail.

use super::{Head, Lowering, OpenTask};
use crate::tree::{Op, Scan};
use sql_expr::Expr;
use sql_expr::plan::{Aggregate, Join, Rank, Stateful, Windows};

/// The longest period of a mini-batch in milliseconds, and so the most by which it changes the timestamp of a result.
const MAX_PERIOD: i64 = 1000;
/// The same for windows that never close, whose results do not depend on the stream time.
const MAX_HELD_PERIOD: i64 = 60_000;
/// A call could not handle a whole mini-batch of rows that are in more windows than this.
const MAX_WINDOWS: i64 = 64;

impl Lowering<'_> {
    /// Returns the period of the mini-batches for an operator, if it can take any. `ops` come before it in its step,
    /// and `is_timed` says whether a later task uses the stream time.
    pub(super) fn mini_batch(&self, stateful: &Stateful, ops: &[Op], grace: i64, is_timed: bool) -> Option<i64> {
        let settings = self.request.settings;
        let (waits, is_held) = match stateful {
            Stateful::Aggregate(Aggregate { window_end, held_by, .. })
            | Stateful::Rank(Rank { window_end, held_by, .. }) => (window_end.is_some(), held_by.is_some()),
            Stateful::Extreme(_) => (true, false),
            Stateful::UpdatedExtreme(_) => (false, true),
            Stateful::UpdatedSessions(sessions) if sessions.calls.is_some() => (false, true),
            Stateful::Join(Join { interval: None, times: None, condition, .. })
                if !condition.iter().any(Expr::can_fail) =>
            {
                (false, false)
            }
            _ => return None,
        };
        // Without mini-batches, each row would correct the results of all its windows.
        if !settings.mini_batches.unwrap_or(is_held) {
            return None;
        }
        if waits {
            return within_windows(gcd(MAX_PERIOD, grace), ops);
        }
        if !is_held {
            return (!is_timed && !self.keys_may_repeat && settings.expiry.is_none()).then_some(MAX_PERIOD);
        }
        // A later floor does not depend on the exact timestamps of the results, but a later expiry does.
        if self.keys_may_repeat || is_timed && settings.expiry.is_some() {
            return None;
        }
        let assigns_windows = ops.iter().any(|op| matches!(op, Op::Windows(..)));
        within_windows(if assigns_windows { MAX_HELD_PERIOD } else { MAX_PERIOD }, ops)
    }
}

/// Shortens a period so that no window of `ops` begins or ends within one. Those of a calendar have whole seconds.
fn within_windows(mut period: i64, ops: &[Op]) -> Option<i64> {
    for op in ops {
        if let Op::Windows(_, Windows { size, step, offset, .. }) = *op {
            if size / step > MAX_WINDOWS {
                return None;
            }
            period = [size, step, offset].into_iter().fold(period, gcd);
        }
    }
    Some(period)
}

impl OpenTask {
    /// Returns true if it can write mini-batches. Where the time matters, each row must have that of its record.
    pub(super) fn can_write_mini_batches(&self) -> bool {
        let reads_stream = matches!(self.head, Head::Scan(Scan { is_table: false, .. }));
        let closes_windows = matches!(&self.head, Head::Stateful(head, _)
            if matches!(head.stateful, Stateful::Aggregate(Aggregate { window_end: Some(_), .. })));
        let repeats_rows = self.ops.iter().any(|op| matches!(op, Op::Unnest { .. } | Op::Windows(..)));
        // Corrections need not share their windows, because each is late by itself.
        !self.is_timed || self.retracts || (reads_stream || closes_windows) && !repeats_rows
    }
}

/// Returns the greatest common divisor.
const fn gcd(one: i64, other: i64) -> i64 {
    if other == 0 { one.abs() } else { gcd(other, one % other) }
}
