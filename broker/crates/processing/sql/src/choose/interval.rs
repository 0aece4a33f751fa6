//! Finds the bounds on time in the condition of a join.

use crate::Planner;
use crate::columns::WindowKind;
use crate::exprs::{comparison, flipped, is_not_null, is_timestamp, shifted, untyped, used, without_implicit_cast};
use crate::tree::{Clock, Join, Method, Node, Op};
use millrace_model::SharedSort as _;
use sql_expr::{Comparison, Expr, Interval, Operation};

/// Maximum number of pairs of times that are tried for a join
const MAX_CANDIDATES: usize = 8;

/// What the conditions say about a right time minus a left one, in milliseconds.
struct Bounds {
    times: [Expr; 2],
    lower: Option<i64>,
    upper: Option<i64>,
}

/// Casts two undeclared fields where they are compared directly.
fn compare_as_times(conditions: &mut [Expr], [one, other]: [&Expr; 2]) {
    fn uncast(operand: &Expr) -> &Expr {
        if let Expr::Call(Operation::SortValue(_), _) = operand { without_implicit_cast(operand) } else { operand }
    }
    for condition in conditions {
        let Expr::Call(Operation::Compare(_), operands) = condition else { continue };
        let are_compared = |times: &[&Expr; 2]| operands.iter().map(uncast).eq(times.map(without_implicit_cast));
        if let Some(times) = [[one, other], [other, one]].into_iter().find(are_compared) {
            *operands = times.map(Expr::clone).into();
        }
    }
}

impl Planner<'_> {
    /// Makes the join an interval join if it can be one.
    pub(super) fn choose_interval(&mut self, join: &mut Join) {
        let mut failure = None;
        for Bounds { times: [left_time, right_time], lower, upper } in self.candidates(join) {
            let (Some(lower), Some(upper)) = (lower, upper) else { continue };
            compare_as_times(&mut join.conditions, [&left_time, &right_time]);
            let (mut left, mut right) = (join.left.clone(), join.right.clone());
            let [keeps_left, keeps_right] = join.preserves();
            match (
                self.side_clock(&mut left, left_time, keeps_left),
                self.side_clock(&mut right, right_time, keeps_right),
            ) {
                (Ok(one), Ok(other)) => {
                    (join.left, join.right) = (left, right);
                    join.method = Method::Interval { clocks: [one, other], lower, upper: upper.max(lower) };
                    return;
                }
                (Err(reason), _) | (_, Err(reason)) => failure = Some(reason),
            }
        }
        if let Some(reason) = failure.filter(|_| !self.reads_stored_records()) {
            self.warn(join.span, format!("the join keeps all rows despite its bounds on time, because {reason}"));
        }
    }

    fn side_clock(&mut self, side: &mut Node, time: Expr, is_preserved: bool) -> Result<Clock, &'static str> {
        let time = side.compute(untyped(time), None, &mut self.columns);
        let column = &self.columns[time];
        let is_never_null =
            column.window.is_some() || matches!(column.source, Some((_, sql_plan::RecordPart::Timestamp)));
        if !is_preserved && !is_never_null {
            side.ops.push(Op::Filter(is_not_null(Expr::Column(time))));
        }
        self.clock(side, time)
    }

    fn candidates(&self, join: &Join) -> Vec<Bounds> {
        let mut all: Vec<Bounds> = Vec::new();
        for new in join.conditions.iter().filter_map(|condition| self.bounds(join, condition)) {
            // Two undeclared fields are cast to times only in the condition that has the interval.
            let same = |old: &&mut Bounds| {
                old.times.iter().map(without_implicit_cast).eq(new.times.iter().map(without_implicit_cast))
            };
            let Some(old) = all.iter_mut().find(same) else {
                all.push(new);
                continue;
            };
            old.lower = old.lower.max(new.lower);
            old.upper = old.upper.into_iter().chain(new.upper).min();
            if new.times.iter().all(|time| is_timestamp(time, &self.columns)) {
                old.times = new.times;
            }
        }
        all.retain(|it| {
            it.lower.and(it.upper).is_some() && it.times.iter().all(|time| is_timestamp(time, &self.columns))
        });
        let is_end = |time: &Expr| match time {
            Expr::Column(id) => self.columns[*id].window.as_ref().is_some_and(|it| it.end == *id),
            _ => false,
        };
        all.shared_sort_by_key(|bounds| !bounds.times.iter().all(is_end));
        all.truncate(MAX_CANDIDATES);
        all
    }

    /// Returns a condition as `right operand, comparison, left operand`, if each operand is from one side.
    pub(super) fn across<'a>(&self, join: &Join, condition: &'a Expr) -> Option<(&'a Expr, Comparison, &'a Expr)> {
        let (one, how, other) = comparison(condition)?;
        let is_from = |side: &Node, expr| !used(expr).is_empty() && side.covers(expr, &self.columns);
        [(one, how, other), (other, flipped(how), one)]
            .into_iter()
            .find(|(right, _, left)| is_from(&join.right, *right) && is_from(&join.left, *left))
    }

    fn bounds(&self, join: &Join, condition: &Expr) -> Option<Bounds> {
        let (right, how, left) = self.across(join, condition)?;
        let ((left, left_least, left_most), (right, right_least, right_most)) =
            (self.offset(left)?, self.offset(right)?);
        let (lower, upper) = (Some(left_least - right_most), Some(left_most - right_least));
        let times = [left.clone(), right.clone()];
        match (how, left, right) {
            (Comparison::Greater | Comparison::GreaterOrEqual, ..) => Some(Bounds { times, lower, upper: None }),
            (Comparison::Less | Comparison::LessOrEqual, ..) => Some(Bounds { times, lower: None, upper }),
            // Other equal times are ordinary keys, such as a day of birth, and say nothing about the order of the
            // records.
            (Comparison::Equal, Expr::Column(left), Expr::Column(right)) => {
                let (one, other) = (self.columns[*left].window.as_ref()?, self.columns[*right].window.as_ref()?);
                let have_same_end = (one.kind == WindowKind::Fixed && one.description == other.description)
                    && (*left, *right, lower, upper) == (one.start, other.start, Some(0), Some(0));
                let times = if have_same_end { [one.end, other.end].map(Expr::Column) } else { times };
                Some(Bounds { times, lower, upper })
            }
            _ => None,
        }
    }

    /// Divides an operand into a time, and the least and the most milliseconds that constant intervals add to it.
    fn offset<'a>(&self, operand: &'a Expr) -> Option<(&'a Expr, i64, i64)> {
        const DAY: i64 = 86_400_000;
        let Some((time, Interval { months, days, micros })) = shifted(operand) else { return Some((operand, 0, 0)) };
        let (time, least, most) = self.offset(time)?;
        let (months, days) = (i64::from(months), i64::from(days));
        let change_of_clocks = if self.zone().is_some() && (months, days) != (0, 0) { DAY / 12 } else { 0 };
        let fixed = days * DAY + micros.div_euclid(1000);
        let least = least + fixed + (months * 28).min(months * 31) * DAY - change_of_clocks;
        let most =
            most + fixed + (months * 28).max(months * 31) * DAY + change_of_clocks + i64::from(micros % 1000 != 0);
        (least.abs().max(most.abs()) <= crate::MAX_DURATION).then_some((time, least, most))
    }
}
