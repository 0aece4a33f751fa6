//! Decides where rows of one key may share an internal record. That must change neither the final results, nor which
//! rows are late or fail.

use super::{Head, Lowering, OpenTask};
use crate::tree::{Op, Scan};
use sql_expr::Expr;
use sql_expr::plan::{Aggregate, Join, Rank, Stateful, Windows};

/// The longest period of a mini-batch in milliseconds, and so the most by which it changes the timestamp of a result.
const MAX_PERIOD: i64 = 1000;
/// A call could not handle a whole mini-batch of rows that are in more windows than this.
const MAX_WINDOWS: i64 = 64;

impl Lowering<'_> {
    /// Returns the period of the mini-batches for an operator, if it can take any. `ops` come before it in its step,
    /// and `is_timed` says whether a later task uses the stream time.
    pub(super) fn mini_batch(&self, stateful: &Stateful, ops: &[Op], grace: i64, is_timed: bool) -> Option<i64> {
        let settings = self.request.settings;
        if !settings.has_mini_batches {
            return None;
        }
        let window_end = match stateful {
            Stateful::Aggregate(Aggregate { window_end, .. }) | Stateful::Rank(Rank { window_end, .. }) => *window_end,
            Stateful::Extreme(extreme) => Some(extreme.window_end),
            Stateful::Join(Join { interval: None, condition, .. }) if !condition.iter().any(Expr::can_fail) => None,
            _ => return None,
        };
        if window_end.is_none() {
            return (!is_timed && !self.keys_may_repeat && settings.expiry.is_none()).then_some(MAX_PERIOD);
        }
        // No window may begin, end or close within a period. Those of a calendar have whole seconds.
        let mut period = gcd(MAX_PERIOD, grace);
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
}

impl OpenTask {
    /// Returns true if it can write mini-batches. Where the time matters, each row must have that of its record.
    pub(super) fn can_write_mini_batches(&self) -> bool {
        let reads_stream = matches!(self.head, Head::Scan(Scan { is_table: false, .. }));
        let closes_windows = matches!(&self.head, Head::Stateful(head, _)
            if matches!(head.stateful, Stateful::Aggregate(Aggregate { window_end: Some(_), .. })));
        let repeats_rows = self.ops.iter().any(|op| matches!(op, Op::Unnest { .. } | Op::Windows(..)));
        !self.is_timed || (reads_stream || closes_windows) && !repeats_rows
    }
}

/// Returns the greatest common divisor.
const fn gcd(one: i64, other: i64) -> i64 {
    if other == 0 { one.abs() } else { gcd(other, one % other) }
}
