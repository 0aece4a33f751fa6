//! The rows of each window that have its largest or its smallest value.
//!
//! The head of a group has the bytes of the order of that value. A member is named by such bytes and a row, and has the number of
//! these rows. Members of an earlier extreme can remain until the window closes.

use super::entries::{self, MEMBER, Waiting};
use super::rank::member;
use super::{Context, ROWS_PER_CALL, StatefulOperator};
use crate::Outcome;
use crate::input::Delta;
use crate::rows::{self, RowChange, read_number};
use millrace::Record;
use sql_expr::plan::Extreme;

impl StatefulOperator for Extreme {
    fn process(&self, _: &Record, mut delta: Delta, context: &mut Context) -> Outcome {
        entries::sort_by_window(&mut delta.changes, Some(self.window_end));
        for run in entries::runs(&delta.changes, self.keys) {
            if let Some(head) = context.open_group(&run[0].row[..self.keys], Some(self.window_end), false)? {
                update(self, &head, run, context)?;
            }
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        let start = entries::retagged(MEMBER, &entry.name);
        let (members, next) = context.page(&start, &entries::after(&start));
        for [name, count] in members {
            if let Some(mut row) = name[start.len()..].strip_prefix(entry.value.as_slice()) {
                context.emit_times(rows::read_row(&mut row)?, read_number(&mut &*count)?);
            }
            context.state.delete(name);
        }
        match next {
            None => context.state.delete(&entry.name),
            // The next call continues with this entry, before any later one.
            Some(_) => context.rows += ROWS_PER_CALL,
        }
        context.flush(Some(entry.time - 1))
    }

    fn delay(&self) -> Option<i64> {
        Some(0)
    }
}

fn update(extreme: &Extreme, head: &[u8], changes: &[RowChange], context: &mut Context) -> Outcome {
    let mut first = context.state.get(head);
    let mut place = Vec::new();
    for RowChange { row, .. } in changes {
        place.clear();
        rows::write_order(row, &[extreme.order], &mut place);
        if first.as_ref().is_some_and(|first| *first < place) {
            continue;
        }
        if first.as_ref() != Some(&place) {
            context.delete_members(head, ROWS_PER_CALL);
            context.state.put(head, &place);
            first = Some(place.clone());
        }
        rows::write_row(row, &mut place);
        context.count(&member(head, &place), 1)?;
    }
    Ok(())
}
