//! The rows of each window that have its largest or its smallest value so far.
//!
//! | key | value |
//! |---|---|
//! | `g END KEY` | 1 if the group has a `p`, or else 0, and the bytes of the order of the extreme |
//! | `m END KEY s PLACE` | the number of rows with this [place](rank::place_of) that are results |
//! | `m END KEY h PLACE` | the number of those that are not. They are kept only if the extreme can return to them |
//! | `p END KEY` | nothing. A new extreme concerns more rows than one call yields, so further calls continue with them |

use super::entries::{self, GROUP};
use super::windows::WindowedRows;
use super::{Context, StatefulOperator, rank};
use crate::Outcome;
use crate::input::Delta;
use crate::rows::{self, FOREIGN, RowChange, read_number};
use millrace::Record;
use sql_expr::plan::UpdatedExtreme;

const PENDING: u8 = b'p';
const SHOWN: &[u8] = b"s";
const HIDDEN: &[u8] = b"h";

impl StatefulOperator for UpdatedExtreme {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        let rows = WindowedRows { keys: self.keys, end: self.held_by, retracts: self.retracts };
        rows.update(delta.changes, context, &|head, changes, context| update(self, head, changes, context))
    }

    fn resume(&self, context: &mut Context) -> Outcome {
        let Some(pending) = context.state.first_key(&[PENDING], &[PENDING + 1]) else { return Ok(()) };
        let head = entries::retagged(GROUP, &pending);
        context.hold_group(&head)?;
        let stored = context.state.get(&head).ok_or(FOREIGN)?;
        settle(self, &head, stored[1..].to_vec(), context)?;
        // Another group can be waiting.
        context.state.wake_at(0);
        context.flush(None)
    }
}

fn update(extreme: &UpdatedExtreme, head: &[u8], changes: &[RowChange], context: &mut Context) -> Outcome {
    let stored = context.state.get(head).unwrap_or_default();
    let is_pending = stored.first() == Some(&1);
    let mut best = stored.get(1..).map(<[u8]>::to_vec);
    let mut must_settle = false;
    let mut order = Vec::new();
    // Of the new rows, only those with the best value become results.
    for change in changes.iter().filter(|change| change.is_insertion) {
        order.clear();
        rows::write_order(&change.row, &[extreme.order], &mut order);
        if best.as_ref().is_none_or(|best| order < *best) {
            best = Some(order.clone());
            must_settle = true;
        }
    }
    let Some(best) = best else { return Ok(()) };

    for change in changes {
        order.clear();
        rows::write_order(&change.row, &[extreme.order], &mut order);
        let may_be_shown = order == best || !change.is_insertion && (is_pending || stored.get(1..) == Some(&order[..]));
        if !may_be_shown && !extreme.can_recede {
            continue;
        }
        let place = rank::place_of(&[extreme.order], &change.row, &[]).unwrap_or_default();
        if may_be_shown && context.count(&member(head, SHOWN, &place), change.weight())? >= 0 {
            context.emit(change.row.clone(), change.is_insertion);
        } else if extreme.can_recede {
            context.count(&member(head, HIDDEN, &place), change.weight())?;
        }
        must_settle |= extreme.can_recede && !change.is_insertion && order == best;
    }
    if must_settle { settle(extreme, head, best, context) } else { Ok(()) }
}

fn member(head: &[u8], kind: &[u8], place: &[u8]) -> Vec<u8> {
    rank::member(head, &[kind, place].concat())
}

/// Stores the extreme of a group, and makes the rows with that value its only results. `best` is the bytes of the order
/// of the extreme, unless its rows have been retracted.
fn settle(extreme: &UpdatedExtreme, head: &[u8], mut best: Vec<u8>, context: &mut Context) -> Outcome {
    let [shown, hidden] = [SHOWN, HIDDEN].map(|kind| member(head, kind, &[]));
    let pending = entries::retagged(PENDING, head);
    if extreme.can_recede {
        let candidates = [first_order(&shown, context)?, first_order(&hidden, context)?];
        let Some(first) = candidates.into_iter().flatten().min() else {
            context.state.delete(head);
            context.state.delete(pending);
            return Ok(());
        };
        best = first;
    }

    let after_best = entries::after(&member(head, SHOWN, &best));
    let (beaten, next_beaten) = context.page(&after_best, &entries::after(&shown));
    move_members(beaten, shown.len(), extreme.can_recede.then_some(&hidden[..]), false, context)?;
    let mut is_pending = next_beaten.is_some();
    if extreme.can_recede {
        let start = member(head, HIDDEN, &best);
        let (winners, next_winner) = context.page(&start, &entries::after(&start));
        move_members(winners, hidden.len(), Some(&shown[..]), true, context)?;
        is_pending |= next_winner.is_some();
    }

    context.put(head, [&[u8::from(is_pending)][..], &best].concat());
    if is_pending {
        context.put(pending, []);
        context.state.wake_at(0);
    } else {
        context.state.delete(pending);
    }
    Ok(())
}

/// Returns the bytes of the order of the first member with a prefix.
fn first_order(prefix: &[u8], context: &Context) -> Outcome<Option<Vec<u8>>> {
    let Some(name) = context.state.first_key(prefix, &entries::after(prefix)) else { return Ok(None) };
    Ok(Some(rank::split_place(&name[prefix.len()..])?.0.to_vec()))
}

/// Inserts or retracts the rows of members, whose places follow a prefix of `prefix_length` bytes. The members get the
/// prefix `target`, or are deleted without one.
fn move_members(
    members: Vec<[Vec<u8>; 2]>,
    prefix_length: usize,
    target: Option<&[u8]>,
    is_insertion: bool,
    context: &mut Context,
) -> Outcome {
    for [name, count] in members {
        let place = &name[prefix_length..];
        let count = read_number(&mut &*count)?;
        let row = rows::read_row(&mut rank::split_place(place)?.1)?;
        context.emit_times(row, if is_insertion { count } else { -count });
        if let Some(target) = target {
            context.count(&[target, place].concat(), count)?;
        }
        context.state.delete(&name);
    }
    Ok(())
}
