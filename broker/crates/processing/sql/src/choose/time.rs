//! Ties time columns to the stream time.
//!
//! No topic declares its time. An operator that waits for a time column traces it to the scans that it is from, and
//! those make it the timestamp of their records. So a scan has one time. All tasks of a query share the stream time, so
//! on the way back, each operator adds how long it holds rows.
//!
//! In a query that corrects its results, no operator waits. It traces its time all the same, because its floor stays
//! behind the stream time. A lag then says for how long the rows of a time can still change if records are in order.

use crate::bind::{self, Typed};
use crate::columns::Id;
use crate::error::Locate;
use crate::exprs::{is_not_null, or_epoch, untyped, used_columns};
use crate::tree::{Clock, Core, Join, Keyed, KeyedKind, Method, Node, Op, Timing};
use crate::{Planner, SqlError};
use sql_expr::plan::JoinKind;
use sql_expr::{Expr, Type};
use sqlparser::tokenizer::Span;

/// The grace period with which no stored record is late.
const ENDLESS_GRACE: i64 = 1 << 50;

/// Maximum number of operations in a time, with the columns of subqueries written out.
const MAX_TIME_SIZE: usize = 200;

/// An operator yields a row up to 1 ms after its grace period, and the next one must stay open for 1 ms beyond that.
const MARGIN: i64 = 2;

/// Why a column cannot be waited for. It follows "because".
type Reason = &'static str;

const UPDATED: Reason = "the rows are updated, like those of a compacted topic or of GROUP BY without a window";
const JOINED: Reason = "a join without bounds on time can yield a row at any later time";
const PADDED: Reason = "an outer join can make the time null";
const DERIVED: Reason = "the time is neither computed from one record nor the end of a window";
const SECOND_TIME: Reason = "an earlier part of the query uses another time of the same records";

impl Planner<'_> {
    /// Returns a column of `node` with `value` as a timestamp.
    pub(crate) fn time_column(&mut self, node: &mut Node, value: Typed, span: Span) -> Result<Id, SqlError> {
        let time = match &value.ty {
            Type::Timestamp | Type::TimestampTz => Ok(value),
            Type::Any => bind::cast(value, &Type::TimestampTz, self.zone()),
            Type::Date => bind::cast(value, &Type::Timestamp, self.zone()),
            other => {
                Err(format!("a time must be a TIMESTAMPTZ or a TIMESTAMP, not {other}; cast it, or use to_timestamp"))
            }
        };
        Ok(node.compute(time.at(span)?, None, &mut self.columns))
    }

    /// Ties a column of `node` to the stream time. After a failure, `node` is unchanged.
    pub(super) fn clock(&mut self, node: &mut Node, time: Id) -> Result<Clock, Reason> {
        let mut tied = node.clone();
        let timing = match self.trace(&mut tied, &Expr::Column(time)) {
            // Stored records are all read before any time passes, so their order does not matter.
            Ok(_) | Err(JOINED | DERIVED | SECOND_TIME)
                if self.reads_stored_records() && node.has(time, &self.columns) =>
            {
                return Ok(Clock { time, timing: Timing { lag: ENDLESS_GRACE, ..Timing::default() } });
            }
            traced => traced?,
        };
        *node = tied;
        Ok(Clock { time, timing })
    }

    /// Ties a column of `node` to the stream time, for an operator that frees its state by that time and waits for
    /// nothing. Without a clock, the operator must keep all its state, and `node` is unchanged.
    pub(super) fn floor_clock(&mut self, node: &mut Node, time: Id) -> Option<Clock> {
        self.clock(node, time).ok()
    }

    /// Like [`Self::clock`], for a `feature` of SQL that cannot work without a clock.
    pub(super) fn require_clock(
        &mut self,
        node: &mut Node,
        time: Id,
        feature: &str,
        span: Span,
    ) -> Result<Clock, SqlError> {
        self.clock(node, time).map_err(|reason| self.not_in_order(time, feature, reason, span))
    }

    pub(super) fn not_in_order(&self, time: Id, feature: &str, reason: Reason, span: Span) -> SqlError {
        SqlError::at(
            span,
            format!("{feature} cannot take rows in the order of `{}`, because {reason}", self.columns[time].name),
        )
    }

    /// Follows `time` down to the scans, makes it their time, and returns its bounds in the rows of `node`.
    pub(super) fn trace(&mut self, node: &mut Node, time: &Expr) -> Result<Timing, Reason> {
        // A floor can follow the corrections of a stream. Any row of a table can change, however old its time is.
        if node.traits.retracts && (!self.corrects() || matches!(node.core, Core::Scan(_))) {
            return Err(UPDATED);
        }
        if !node.covers(time, &self.columns) {
            return Err(DERIVED);
        }
        node.distribute();
        let source = self.inlined(&node.ops, time)?;
        // The bounds of a window follow the time from which the window was assigned, within the window's length.
        if let Expr::Column(id) = source
            && let Some(window) = self.columns[id].window.clone()
        {
            if id == window.last {
                return self.trace(node, &Expr::Column(window.end));
            }
            if node.ops.iter().any(|op| op.defines(id, &self.columns)) {
                let Timing { lag, before, after } = self.trace(node, &Expr::Column(window.time))?;
                let (earlier, later) = if id == window.start { (window.length, 0) } else { (0, window.length) };
                return Ok(Timing {
                    lag: capped_sum(lag, earlier),
                    before: capped_sum(before, earlier),
                    after: capped_sum(after, later),
                });
            }
        }
        match &mut node.core {
            Core::Keyed(keyed) => self.trace_keyed(keyed, &source),
            Core::Join(join) => self.trace_join(join, &source),
            Core::Union(_, branches) => branches.iter_mut().try_fold(Timing::default(), |all, branch| {
                let Timing { lag, before, after } = self.trace(branch, time)?;
                Ok(Timing { lag: lag.max(all.lag), before: before.max(all.before), after: after.max(all.after) })
            }),
            Core::Scan(scan) => {
                // The timestamp of the record is the stream time without any operator.
                match scan.time.replace(source.clone()) {
                    Some(other) if other != source => return Err(SECOND_TIME),
                    None if source != Expr::Column(scan.timestamp) => self.set_time(node, time, &source),
                    _ => {}
                }
                Ok(Timing { lag: self.grace(), ..Timing::default() })
            }
        }
    }

    /// Makes `time` the timestamp of the rows of a scan. `source` is the same time, written out.
    fn set_time(&mut self, node: &mut Node, time: &Expr, source: &Expr) {
        // A record that is filtered out should advance the time too, unless a filter may be there to keep wrong times
        // out.
        let fields = used_columns(source);
        let tests_time = |op: &Op| {
            let Op::Filter(condition) = op else { return false };
            let is_harmless =
                |it: Expr| it == is_not_null(source.clone()) || !used_columns(&it).iter().any(|id| fields.contains(id));
            !self.inlined(&node.ops, condition).is_ok_and(is_harmless)
        };
        let drops_rows = |op: &Op| match op {
            Op::Filter(condition) => *condition != is_not_null(time.clone()),
            other => matches!(other, Op::LookUp(_) | Op::Unnest { .. }),
        };
        // The early time must not fail for a record that a filter would have dropped.
        if node.ops.iter().any(drops_rows)
            && !node.ops.iter().any(|op| tests_time(op) || fields.iter().any(|id| op.defines(*id, &self.columns)))
            && let Some(lenient) = or_epoch(source)
        {
            let mut early = Node::default();
            let id = early.compute(untyped(lenient), None, &mut self.columns);
            node.ops.splice(..0, early.ops.into_iter().chain([Op::SetTime(id)]));
        }
        let id = node.compute(untyped(time.clone()), None, &mut self.columns);
        node.ops.push(Op::SetTime(id));
    }

    /// Replaces the columns that `ops` compute, except those of windows, by their expressions.
    fn inlined(&self, ops: &[Op], time: &Expr) -> Result<Expr, Reason> {
        let mut time = time.clone();
        for op in ops.iter().rev() {
            if let Op::Compute(computed, value) = op
                && self.columns[*computed].window.is_none()
                && used_columns(&time).contains(computed)
            {
                time.substitute(&mut |id| if id == *computed { value.clone() } else { Expr::Column(id) });
                if time.size() > MAX_TIME_SIZE {
                    return Err("the expression of the time is too long");
                }
            }
        }
        Ok(time)
    }

    fn trace_keyed(&mut self, keyed: &mut Keyed, time: &Expr) -> Result<Timing, Reason> {
        if self.corrects() {
            return self.trace_corrected(keyed, time);
        }
        let clock = keyed.clock.ok_or(UPDATED)?;
        // The operator holds each row until its clock has passed, which delays the row's other times as well.
        let held = capped_sum(clock.timing.lag, MARGIN);
        if let KeyedKind::Sessions(window, _) = &keyed.kind {
            let reason = "a session can last for any time; use its window_time";
            return if *time == Expr::Column(window.end) {
                Ok(Timing { lag: held, ..Timing::default() })
            } else {
                Err(reason)
            };
        }
        let timing = self.trace(&mut keyed.input, time)?;
        Ok(Timing { lag: capped_sum(held, self.distance(time, timing, clock)), ..timing })
    }

    /// Traces a time through an operator that holds no row back.
    fn trace_corrected(&mut self, keyed: &mut Keyed, time: &Expr) -> Result<Timing, Reason> {
        if let KeyedKind::Sessions(window, _) = &keyed.kind {
            // A session is retracted with its last end, which the next row of that session is not after.
            let clock = keyed.clock.filter(|_| *time == Expr::Column(window.end)).ok_or(DERIVED)?;
            return Ok(Timing { lag: clock.timing.lag, ..Timing::default() });
        }
        let Some(clock) = keyed.clock else {
            // The first row by time gives way only to an earlier one. Other operators can retract a row of any age.
            let keeps_first = matches!(&keyed.kind, KeyedKind::Rank { order, limit: Some(1), .. }
                if order.first().is_some_and(|first| !first.is_descending && self.columns[first.column].ty.is_timestamp()));
            return if keeps_first { self.trace_leniently(&mut keyed.input, time) } else { Err(UPDATED) };
        };
        let timing = self.trace(&mut keyed.input, time)?;
        Ok(Timing { lag: capped_sum(clock.timing.lag, self.distance(time, timing, clock)), ..timing })
    }

    /// Traces a time into the input of an operator that can drop rows. A wrong time must not fail before that.
    fn trace_leniently(&mut self, node: &mut Node, time: &Expr) -> Result<Timing, Reason> {
        let before = node.ops.len();
        let timing = self.trace(node, time)?;
        if let Core::Scan(scan) = &node.core
            && node.ops.len() > before
            && let Some(lenient) = scan.time.as_ref().and_then(or_epoch)
        {
            // The last of the new operators sets the time.
            node.ops.pop();
            let id = node.compute(untyped(lenient), None, &mut self.columns);
            node.ops.push(Op::SetTime(id));
        }
        Ok(timing)
    }

    fn trace_join(&mut self, join: &mut Join, time: &Expr) -> Result<Timing, Reason> {
        let is_left = join.left.covers(time, &self.columns);
        let is_padded =
            matches!((join.kind, is_left), (JoinKind::Full, _) | (JoinKind::Left, false) | (JoinKind::Right, true));
        // `held` is how long the join can hold a row, and `shift` how far a time of its side can be from the left
        // record.
        let (clock, held, shift) = match join.method {
            _ if is_padded => return Err(PADDED),
            Method::Temporal { clock, .. } if is_left => (clock, capped_sum(clock.timing.lag, MARGIN), 0),
            Method::Interval { clocks: [left, right], lower, upper } => {
                let reach = lower.abs().max(upper.abs());
                let held = capped_sum(left.timing.lag.max(right.timing.lag), reach + MARGIN);
                let spreads = [left.timing.before, left.timing.after, right.timing.before, right.timing.after];
                if is_left { (left, held, 0) } else { (right, held, spreads.into_iter().fold(reach, capped_sum)) }
            }
            // The rows get their windows after the join, whose floor follows the time of those.
            Method::WithTable { clock: None } if is_left => {
                let timing = self.trace_leniently(&mut join.left, time)?;
                // A row with a wrong time must not fail here, because it may have no partner.
                if let Some(lenient) = or_epoch(time) {
                    let time = join.left.compute(untyped(lenient), None, &mut self.columns);
                    join.method = Method::WithTable { clock: Some(Clock { time, timing }) };
                }
                return Ok(timing);
            }
            // A version has a time of its own, and is joined with rows of any later time.
            Method::AsOf { .. } if !is_left => return Err(JOINED),
            // The rows of a stream keep their times when a table changes their partners.
            Method::Regular | Method::Ranged { .. } | Method::WithTable { .. } | Method::AsOf { .. }
                if self.corrects() =>
            {
                return self.trace_leniently(if is_left { &mut join.left } else { &mut join.right }, time);
            }
            _ => return Err(JOINED),
        };
        let timing = self.trace(if is_left { &mut join.left } else { &mut join.right }, time)?;
        // The source record of a joined row is that of its left side.
        let lag = capped_sum(held, self.distance(time, timing, clock));
        Ok(Timing { lag, before: capped_sum(timing.before, shift), after: capped_sum(timing.after, shift) })
    }

    /// Returns how far `time` can be before the time of `clock` in the same row.
    fn distance(&self, time: &Expr, timing: Timing, clock: Clock) -> i64 {
        match (time, &self.columns[clock.time].window) {
            (Expr::Column(id), _) if *id == clock.time => 0,
            (Expr::Column(id), Some(window)) if *id == window.start => window.length,
            (Expr::Column(id), Some(window)) if *id == window.end => 0,
            _ => capped_sum(timing.before, clock.timing.after),
        }
    }
}

/// Adds two lengths of time. The sum is at most [`ENDLESS_GRACE`].
fn capped_sum(one: i64, other: i64) -> i64 {
    one.saturating_add(other).min(ENDLESS_GRACE)
}
