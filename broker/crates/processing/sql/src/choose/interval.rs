//! Finds the bounds on time in the condition of a join.

use crate::Planner;
use crate::bind::Typed;
use crate::columns::WindowKind;
use crate::exprs::{
    comparison, flipped, is_date, is_not_null, is_timestamp, or_epoch, shifted, shifted_date, untyped, used_columns,
    without_implicit_cast,
};
use crate::tree::{Clock, Core, Join, Method, Node, Op};
use sql_expr::{Comparison, Expr, Interval, Operation, Type};

/// Maximum number of pairs of times that are tried for a join.
const MAX_CANDIDATES: usize = 8;

/// What the conditions say about a right time minus a left one, in milliseconds.
struct Bounds {
    /// The left and the right time.
    times: [Expr; 2],
    lower: Option<i64>,
    upper: Option<i64>,
}

/// What can have bounds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scale {
    Times,
    /// Dates as well, each of which stands for its midnight.
    Dates,
}

/// A time plus constant intervals. Months and local days vary in length, so the sum in milliseconds is a range.
struct ShiftedTime<'a> {
    time: &'a Expr,
    min: i64,
    max: i64,
}

/// Casts two undeclared fields where they are compared directly.
fn compare_as_times(conditions: &mut [Expr], left: &Expr, right: &Expr) {
    fn uncast(operand: &Expr) -> &Expr {
        if let Expr::Call(Operation::SortValue(_), _) = operand { without_implicit_cast(operand) } else { operand }
    }
    for condition in conditions {
        let Expr::Call(Operation::Compare(_), operands) = condition else { continue };
        let are_compared = |times: &[&Expr; 2]| operands.iter().map(uncast).eq(times.map(without_implicit_cast));
        if let Some(times) = [[left, right], [right, left]].into_iter().find(are_compared) {
            *operands = times.map(Expr::clone).into();
        }
    }
}

impl Planner<'_> {
    /// Makes the join an interval join if it can be one.
    pub(super) fn choose_interval(&mut self, join: &mut Join) {
        let mut failure = None;
        let mut without_clocks = None;
        for Bounds { times: [left_time, right_time], lower, upper } in self.candidates(join, Scale::Times) {
            let (Some(lower), Some(upper)) = (lower, upper) else { continue };
            compare_as_times(&mut join.conditions, &left_time, &right_time);
            if join.left.covers(&left_time, &self.columns) && join.right.covers(&right_time, &self.columns) {
                without_clocks
                    .get_or_insert_with(|| ([left_time.clone(), right_time.clone()], [lower, upper.max(lower)]));
            }
            // An attempt adds operators to both sides, so it works on copies until both have a clock.
            let mut left = join.left.clone();
            let mut right = join.right.clone();
            let [keeps_left, keeps_right] = join.preserves();
            let left_clock = self.side_clock(&mut left, left_time, keeps_left);
            let right_clock = self.side_clock(&mut right, right_time, keeps_right);
            match (left_clock, right_clock) {
                (Ok(left_clock), Ok(right_clock)) => {
                    join.left = left;
                    join.right = right;
                    join.method =
                        Method::Interval { clocks: [left_clock, right_clock], lower, upper: upper.max(lower) };
                    return;
                }
                (Err(reason), _) | (_, Err(reason)) => failure = Some(reason),
            }
        }
        // The rows cannot be freed, but the bounds still say where the partners of a row are.
        if let Some(([left_time, right_time], bounds)) = without_clocks.filter(|_| self.corrects()) {
            let left_time = join.left.compute(untyped(left_time), None, &mut self.columns);
            let right_time = join.right.compute(untyped(right_time), None, &mut self.columns);
            join.method = Method::Ranged { times: [left_time, right_time], bounds };
        } else if self.corrects() {
            join.method = self.by_dates(join).unwrap_or(Method::Regular);
        }
        if let Some(reason) = failure.filter(|_| !self.reads_stored_records()) {
            self.warn(join.span, format!("the join keeps all rows despite its bounds on time, because {reason}"));
        }
    }

    /// Returns the method for bounds on dates. A date says nothing about the order of the records, so no row is freed.
    fn by_dates(&mut self, join: &mut Join) -> Option<Method> {
        let Bounds { times: [left, right], lower, upper } = self.candidates(join, Scale::Dates).into_iter().next()?;
        let mut column = |side: &mut Node, expr: Expr| {
            let ty = if is_date(&expr, &self.columns) { Type::Date } else { Type::Timestamp };
            self.time_column(side, Typed { ty, ..untyped(expr) }, join.span).ok()
        };
        let times = [column(&mut join.left, left)?, column(&mut join.right, right)?];
        Some(Method::Ranged { times, bounds: [lower?, upper.max(lower)?] })
    }

    fn side_clock(&mut self, side: &mut Node, time: Expr, is_preserved: bool) -> Result<Clock, &'static str> {
        let time = side.compute(untyped(time), None, &mut self.columns);
        let column = &self.columns[time];
        let is_never_null =
            column.window.is_some() || matches!(column.source, Some((_, sql_expr::plan::RecordPart::Timestamp)));
        // A row without a time has no partner, so it can be dropped unless an outer join yields it anyway.
        if !is_preserved && !is_never_null {
            side.ops.push(Op::Filter(is_not_null(Expr::Column(time))));
        }
        let clock = self.clock(side, time)?;
        if is_preserved && !is_never_null && self.corrects() {
            self.admit_null_times(side);
        }
        Ok(clock)
    }

    /// Lets the scans pass on rows without a time, which are results of an outer join. Their timestamp is 0.
    fn admit_null_times(&mut self, node: &mut Node) {
        match &mut node.core {
            Core::Union(_, branches) => branches.iter_mut().for_each(|branch| self.admit_null_times(branch)),
            Core::Keyed(keyed) => self.admit_null_times(&mut keyed.input),
            Core::Join(join) => {
                self.admit_null_times(&mut join.left);
                self.admit_null_times(&mut join.right);
            }
            Core::Scan(_) => {
                if let Some(at) = node.ops.iter().rposition(|op| matches!(op, Op::SetTime(_)))
                    && let Op::SetTime(time) = node.ops.remove(at)
                {
                    let later = node.ops.split_off(at);
                    let value = or_epoch(&Expr::Column(time)).unwrap_or(Expr::Column(time));
                    let time = node.compute(untyped(value), None, &mut self.columns);
                    node.ops.push(Op::SetTime(time));
                    node.ops.extend(later);
                }
            }
        }
    }

    /// Returns the pairs of times whose difference has both a lower and an upper bound.
    fn candidates(&self, join: &Join, scale: Scale) -> Vec<Bounds> {
        let mut candidates: Vec<Bounds> = Vec::new();
        for new in join.conditions.iter().filter_map(|condition| self.bounds(join, condition, scale)) {
            // Two undeclared fields are cast to times only in the condition that has the interval.
            let same = |old: &&mut Bounds| {
                old.times.iter().map(without_implicit_cast).eq(new.times.iter().map(without_implicit_cast))
            };
            let Some(old) = candidates.iter_mut().find(same) else {
                candidates.push(new);
                continue;
            };
            // All conditions hold, so the tighter bound counts.
            old.lower = old.lower.max(new.lower);
            old.upper = old.upper.into_iter().chain(new.upper).min();
            if new.times.iter().all(|time| is_timestamp(time, &self.columns)) {
                old.times = new.times;
            }
        }
        let is_time =
            |time: &Expr| is_timestamp(time, &self.columns) || scale == Scale::Dates && is_date(time, &self.columns);
        candidates.retain(|bounds| bounds.lower.and(bounds.upper).is_some() && bounds.times.iter().all(is_time));
        if scale == Scale::Dates {
            candidates.retain(|bounds| bounds.times.iter().any(|time| is_date(time, &self.columns)));
        }
        let is_end = |time: &Expr| match time {
            Expr::Column(id) => self.columns[*id].window.as_ref().is_some_and(|it| it.end == *id),
            _ => false,
        };
        // The ends of two windows are tried first.
        candidates.sort_by_key(|bounds| !bounds.times.iter().all(is_end));
        candidates.truncate(MAX_CANDIDATES);
        candidates
    }

    /// Returns a condition as `right operand, comparison, left operand`, if each operand is from one side.
    pub(crate) fn compared_sides<'a>(
        &self,
        join: &Join,
        condition: &'a Expr,
    ) -> Option<(&'a Expr, Comparison, &'a Expr)> {
        let (one, how, other) = comparison(condition)?;
        let is_from = |side: &Node, expr| !used_columns(expr).is_empty() && side.covers(expr, &self.columns);
        [(one, how, other), (other, flipped(how), one)]
            .into_iter()
            .find(|(right, _, left)| is_from(&join.right, *right) && is_from(&join.left, *left))
    }

    /// Returns the bounds that one condition sets, if it compares a time of each side.
    fn bounds(&self, join: &Join, condition: &Expr, scale: Scale) -> Option<Bounds> {
        let (right, how, left) = self.compared_sides(join, condition)?;
        let left = self.shifted_time(left, scale)?;
        let right = self.shifted_time(right, scale)?;
        let lower = Some(left.min - right.max);
        let upper = Some(left.max - right.min);
        let times = [left.time.clone(), right.time.clone()];
        match (how, left.time, right.time) {
            (Comparison::Greater | Comparison::GreaterOrEqual, ..) => Some(Bounds { times, lower, upper: None }),
            (Comparison::Less | Comparison::LessOrEqual, ..) => Some(Bounds { times, lower: None, upper }),
            // Other equal times are ordinary keys, such as a day of birth, and say nothing about the order of the
            // records.
            (Comparison::Equal, Expr::Column(left), Expr::Column(right)) => {
                let one = self.columns[*left].window.as_ref()?;
                let other = self.columns[*right].window.as_ref()?;
                let have_same_end = (one.kind == WindowKind::Fixed && one.description == other.description)
                    && (*left, *right, lower, upper) == (one.start, other.start, Some(0), Some(0));
                let times = if have_same_end { [one.end, other.end].map(Expr::Column) } else { times };
                Some(Bounds { times, lower, upper })
            }
            _ => None,
        }
    }

    /// Divides an operand into a time and what constant intervals add to it.
    fn shifted_time<'a>(&self, operand: &'a Expr, scale: Scale) -> Option<ShiftedTime<'a>> {
        const DAY: i64 = 86_400_000;
        let of_date = || shifted_date(operand, &self.columns).filter(|_| scale == Scale::Dates);
        let Some((inner, Interval { months, days, micros })) = shifted(operand).or_else(of_date) else {
            return Some(ShiftedTime { time: operand, min: 0, max: 0 });
        };
        let mut sum = self.shifted_time(inner, scale)?;
        let months = i64::from(months);
        // In a time zone, daylight saving time can make days and months up to two hours shorter or longer.
        let clock_change = if self.zone().is_some() && (months != 0 || days != 0) { DAY / 12 } else { 0 };
        let fixed = i64::from(days) * DAY + micros.div_euclid(1000);
        // The number of months can be negative. A fraction of a millisecond widens the range.
        sum.min += fixed + (months * 28).min(months * 31) * DAY - clock_change;
        sum.max += fixed + (months * 28).max(months * 31) * DAY + clock_change + i64::from(micros % 1000 != 0);
        (sum.min.abs().max(sum.max.abs()) <= crate::MAX_DURATION).then_some(sum)
    }
}
