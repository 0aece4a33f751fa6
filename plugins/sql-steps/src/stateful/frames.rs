//! Computes the functions with `OVER` for all rows of one key. Rows that agree in their order are *peers*.

use super::aggregate::argument;
use crate::Outcome;
use crate::rows::Row;
use sql_expr::Value;
use sql_expr::plan::{AggregateCall, Bound, Frame, OverCall, SortKey};
use std::cmp::Ordering;
use std::ops::Range;

/// Appends a column for each call to rows that are in this order.
pub fn append_results(order: &[SortKey], calls: &[OverCall], rows: &mut [Row]) -> Outcome {
    let are_peers = |a: &Row, b: &Row| order.iter().all(|key| a[key.column].compare(&b[key.column]).is_eq());
    let mut peers = Vec::with_capacity(rows.len());
    for run in rows.chunk_by(are_peers) {
        peers.extend(std::iter::repeat_n(peers.len()..peers.len() + run.len(), run.len()));
    }
    for call in calls {
        let results = Partition { rows, order, peers: &peers }.results(call)?;
        rows.iter_mut().zip(results).for_each(|(row, result)| row.push(result));
    }
    Ok(())
}

struct Partition<'a> {
    rows: &'a [Row],
    order: &'a [SortKey],
    /// For each row, the positions of itself and its peers.
    peers: &'a [Range<usize>],
}

impl Partition<'_> {
    fn results(&self, call: &OverCall) -> Outcome<Vec<Value>> {
        let each = |result: &mut dyn FnMut(usize) -> Value| Ok((0..self.rows.len()).map(result).collect());
        let number = |position: usize| Value::Integer(position as i64 + 1);
        let shifted = |at: usize, other: Option<usize>, column: usize, default: Option<usize>| {
            let found = other.and_then(|other| self.rows.get(other)).map(|row| &row[column]);
            found.or(default.map(|default| &self.rows[at][default])).cloned().unwrap_or_default()
        };
        match *call {
            OverCall::RowNumber => each(&mut { number }),
            OverCall::Rank => each(&mut |at| number(self.peers[at].start)),
            OverCall::DenseRank => {
                let mut rank = 0;
                each(&mut |at| {
                    rank += i64::from(self.peers[at].start == at);
                    Value::Integer(rank)
                })
            }
            OverCall::Lag { column, offset, default } => {
                each(&mut |at| shifted(at, at.checked_sub(offset), column, default))
            }
            OverCall::Lead { column, offset, default } => {
                each(&mut |at| shifted(at, Some(at + offset), column, default))
            }
            OverCall::Nth { column, position, frame } => each(&mut |at| {
                let mut frame = self.frame(frame, at);
                let found = if let Some(position) = position { frame.nth(position) } else { frame.next_back() };
                shifted(at, found, column, None)
            }),
            OverCall::Aggregate { ref call, preceding } => {
                let start = preceding.map_or(Bound::Unbounded, |rows| Bound::Rows(-(rows as i32)));
                self.aggregates(call, Frame { start, end: Bound::Rows(0) })
            }
            OverCall::Framed { ref call, frame } => self.aggregates(call, frame),
        }
    }

    /// Returns the positions of the frame of a row.
    fn frame(&self, Frame { start, end }: Frame, at: usize) -> Range<usize> {
        let start = self.edge(start, at, false);
        start..self.edge(end, at, true).max(start)
    }

    /// Returns the first position of a frame, or the one after its last.
    fn edge(&self, bound: Bound, at: usize, is_end: bool) -> usize {
        let of = |positions: Range<usize>| if is_end { positions.end } else { positions.start };
        match bound {
            Bound::Unbounded => of(0..self.rows.len()),
            Bound::Rows(offset) => of(at..at + 1).saturating_add_signed(offset as isize).min(self.rows.len()),
            Bound::Value { key, limit } if !self.rows[at][limit].is_null() => self.rows.partition_point(|row| {
                let order = self.compare(&row[key], &self.rows[at][limit]);
                order.is_lt() || is_end && order.is_eq()
            }),
            Bound::Peers | Bound::Value { .. } => of(self.peers[at].clone()),
        }
    }

    /// Orders a value of the only key of the order, and one that is not null.
    fn compare(&self, value: &Value, limit: &Value) -> Ordering {
        match self.order[0] {
            SortKey { nulls_first: true, .. } if value.is_null() => Ordering::Less,
            SortKey { is_descending: true, .. } if !value.is_null() => limit.compare(value),
            _ => value.compare(limit),
        }
    }

    /// Returns the aggregate of each frame. One accumulator follows the frames, in the direction in which they grow if they do.
    fn aggregates(&self, call: &AggregateCall, frame: Frame) -> Outcome<Vec<Value>> {
        let arguments = |positions: Range<usize>| self.rows[positions].iter().filter_map(|row| argument(call, row));
        let mut accumulator = call.function.start();
        let mut covered = 0..0;
        let mut result = call.function.finish(&accumulator);
        let mut results = vec![Value::Null; self.rows.len()];
        for step in 0..self.rows.len() {
            let at = if frame.end == Bound::Unbounded { self.rows.len() - 1 - step } else { step };
            let wanted = self.frame(frame, at);
            if wanted != covered {
                let can_leave = call.function.can_retract() || wanted.start <= covered.start;
                if !can_leave || covered.end < wanted.start || wanted.end < covered.end {
                    accumulator = call.function.start();
                    covered = wanted.start..wanted.start;
                }
                let shared = covered.start.max(wanted.start);
                arguments(covered.start..shared).try_for_each(|value| accumulator.retract(value))?;
                let mut added = arguments(wanted.start..shared).chain(arguments(covered.end..wanted.end));
                added.try_for_each(|value| accumulator.add(value))?;
                result = call.function.finish(&accumulator);
                covered = wanted;
            }
            results[at] = result.clone();
        }
        Ok(results)
    }
}
