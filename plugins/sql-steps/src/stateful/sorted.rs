//! Functions with `OVER` that need the rows of a key in any order, or later rows.
//!
//! A group has a member for each [place](rank::place_of) of a row, with the number of such rows. Its head has the number of all
//! of them. A change computes the results before and after it, and yields those that differ.

use super::entries::{self, MEMBER, Waiting};
use super::windows::WindowedRows;
use super::{Context, StatefulOperator, frames, rank};
use crate::Outcome;
use crate::input::Delta;
use crate::rows::{self, Row, RowChange, read_number};
use millrace::Record;
use sql_expr::plan::{OverCall, Sorted};

impl StatefulOperator for Sorted {
    fn process(&self, _: &Record, mut delta: Delta, context: &mut Context) -> Outcome {
        if let Some(end) = self.held_by {
            let rows = WindowedRows { keys: self.keys, end, retracts: self.retracts };
            return rows.update(delta.changes, context, &|head, run, context| update(self, head, run, context));
        }
        entries::sort_by_window(&mut delta.changes, self.window_end);
        for run in entries::runs(&delta.changes, self.keys) {
            let key = &run[0].row[..self.keys];
            let head = match self.waits_for_end {
                true => Some(context.open_until_end(key)),
                false => context.open_group(key, self.window_end, self.retracts)?,
            };
            head.map_or(Ok(()), |head| update(self, &head, run, context))?;
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        let mut rows = shown_rows(self, &entry.name, context)?.0;
        context.delete_group(&entry.name);
        if let Err(reason) = frames::append_results(&self.order, &self.calls, &mut rows) {
            return rows.into_iter().try_for_each(|row| context.fail(row, &reason, entry.time - 1));
        }
        rows.into_iter().for_each(|row| context.emit(row, true));
        context.flush(Some(entry.time - 1))
    }

    fn delay(&self) -> Option<i64> {
        self.window_end.map(|_| 0)
    }
}

fn update(sorted: &Sorted, head: &[u8], changes: &[RowChange], context: &mut Context) -> Outcome {
    let is_updating = sorted.window_end.is_none() && !sorted.waits_for_end;
    let old = if is_updating { shown_rows(sorted, head, context)?.0 } else { Vec::new() };
    for change in changes {
        let member = rank::member(head, &rank::place_of(&sorted.order, &change.row, &[]).unwrap_or_default());
        // A row is retracted without being there only after its group has expired.
        if context.count(&member, change.weight())? >= 0 {
            context.count(head, change.weight())?;
        }
    }
    if sorted.limit.is_none() {
        check_size(context.number(head)?.unwrap_or(0))?;
        if !is_updating {
            return Ok(());
        }
    }
    let (new, first_hidden) = shown_rows(sorted, head, context)?;
    // Without retractions, a row that is beyond the limit stays there.
    if let Some(first) = first_hidden.filter(|_| !sorted.retracts) {
        let end = entries::after(&entries::retagged(MEMBER, head));
        for (name, count) in Vec::from_iter(context.state.scan(&first, Some(&end))) {
            context.state.delete(name);
            context.count(head, -read_number(&mut &*count)?)?;
        }
    }
    if is_updating { emit_difference(sorted, old, new, context) } else { Ok(()) }
}

fn check_size(rows: i64) -> Outcome {
    if rows <= Sorted::MAX_ROWS {
        return Ok(());
    }
    Err(format!(
        "this function with OVER takes at most {} rows of one key; add keys to PARTITION BY, or use a window",
        Sorted::MAX_ROWS
    ))
}

/// Returns the rows of a group that are within the limit, in their order, and the name of the first member beyond it.
fn shown_rows(sorted: &Sorted, head: &[u8], context: &Context) -> Outcome<(Vec<Row>, Option<Vec<u8>>)> {
    let start = entries::retagged(MEMBER, head);
    let is_dense = sorted.calls == [OverCall::DenseRank];
    let mut rows = Vec::new();
    let mut last_order = None;
    let mut rank = 0;
    for (name, count) in context.state.scan(&start, Some(&entries::after(&start))) {
        let (order, mut row) = rank::split_place(&name[start.len()..])?;
        if last_order.as_deref() != Some(order) {
            rank = if is_dense { rank + 1 } else { rows.len() + 1 };
            last_order = Some(order.to_vec());
        }
        if sorted.limit.is_some_and(|limit| rank > limit) {
            return Ok((rows, Some(name)));
        }
        let count = read_number(&mut &*count)?;
        check_size(rows.len() as i64 + count)?;
        rows.extend(std::iter::repeat_n(rows::read_row(&mut row)?, count as usize));
    }
    Ok((rows, None))
}

fn emit_difference(sorted: &Sorted, old: Vec<Row>, new: Vec<Row>, context: &mut Context) -> Outcome {
    let mut changes = Vec::new();
    for (mut rows, is_insertion) in [(old, false), (new, true)] {
        frames::append_results(&sorted.order, &sorted.calls, &mut rows)?;
        changes.extend(rows.into_iter().map(|row| RowChange { row, is_insertion }));
    }
    rows::consolidate(&mut changes);
    changes.into_iter().for_each(|change| context.emit(change.row, change.is_insertion));
    Ok(())
}
