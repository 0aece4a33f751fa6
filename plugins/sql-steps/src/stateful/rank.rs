//! The first rows of each group.
//!
//! The *place* of a row is the bytes of its order, the row, and the length of the former as a big-endian `u32`. A group has a member
//! for each place, with the number of such rows. Without retractions, it keeps only the first ones. The head has the last of these
//! places if there are enough, so most rows need no scan. If one row is wanted and none is retracted, the head is all there is.

use super::entries::{self, MEMBER, Waiting};
use super::windows::WindowedRows;
use super::{Context, StatefulOperator};
use crate::Outcome;
use crate::input::Delta;
use crate::rows::{self, FOREIGN, RowChange, read_number};
use millrace::Record;
use sql_expr::Value;
use sql_expr::plan::{Rank, SortKey};

impl StatefulOperator for Rank {
    fn process(&self, _: &Record, mut delta: Delta, context: &mut Context) -> Outcome {
        if let Some(end) = self.held_by {
            let rows = WindowedRows { keys: self.keys, end, retracts: self.retracts };
            return rows.update(delta.changes, context, &|head, run, context| update(self, head, run, context));
        }
        entries::sort_by_window(&mut delta.changes, self.window_end);
        for run in entries::runs(&delta.changes, self.keys) {
            if let Some(head) = context.open_group(&run[0].row[..self.keys], self.window_end, self.retracts)? {
                update(self, &head, run, context)?;
            }
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        let places = first_places(self, &entry.name, entry.value.clone(), context)?;
        emit_missing(self, [&places, &[]], true, context)?;
        context.delete_group(&entry.name);
        context.flush(Some(entry.time - 1))
    }

    fn delay(&self) -> Option<i64> {
        self.window_end.map(|_| 0)
    }
}

const fn has_members(rank: &Rank) -> bool {
    rank.retracts || rank.limit > 1
}

/// Returns the place of a row, unless that comes after another one, which can be empty.
pub fn place_of(order: &[SortKey], row: &[Value], last: &[u8]) -> Option<Vec<u8>> {
    let mut place = Vec::with_capacity(last.len().min(512) + 128);
    rows::write_order(row, order, &mut place);
    if is_after(&place, last) {
        return None;
    }
    let length = place.len() as u32;
    rows::write_row(row, &mut place);
    place.extend_from_slice(&length.to_be_bytes());
    Some(place).filter(|place| !is_after(place, last))
}

/// Returns the bytes of the order in a place, and those that begin with its row.
pub fn split_place(place: &[u8]) -> Outcome<(&[u8], &[u8])> {
    let length = u32::from_be_bytes(*place.last_chunk().ok_or(FOREIGN)?) as usize;
    Ok(place.split_at_checked(length).ok_or(FOREIGN)?)
}

fn is_after(place: &[u8], last: &[u8]) -> bool {
    !last.is_empty() && place > last
}

pub fn member(head: &[u8], place: &[u8]) -> Vec<u8> {
    [&[MEMBER], &head[1..], place].concat()
}

/// Returns the places of the first rows. `last` is the value of the head.
fn first_places(rank: &Rank, head: &[u8], last: Vec<u8>, context: &Context) -> Outcome<Vec<Vec<u8>>> {
    if !has_members(rank) {
        return Ok(Vec::from_iter((!last.is_empty()).then_some(last)));
    }
    let (start, mut places) = (entries::retagged(MEMBER, head), Vec::new());
    let end = if last.is_empty() { entries::after(&start) } else { [&start[..], &last, &[0]].concat() };
    for (mut name, count) in context.state.scan(&start, Some(&end)) {
        name.drain(..start.len());
        let count = usize::try_from(read_number(&mut &*count)?).unwrap_or(usize::MAX);
        places.extend(std::iter::repeat_n(name, count.min(rank.limit - places.len())));
    }
    Ok(places)
}

/// Returns the places of the changes that the state must know, each with its weight.
fn relevant(rank: &Rank, changes: &[RowChange], last: &[u8]) -> Vec<(Vec<u8>, i64)> {
    if rank.retracts {
        return changes.iter().filter_map(|it| Some((place_of(&rank.order, &it.row, &[])?, it.weight()))).collect();
    }
    let mut first: Vec<(Vec<u8>, i64)> = Vec::new();
    // Often the latest rows come first. The earlier ones are then refused by their order alone.
    for change in changes.iter().rev() {
        if let Some(place) =
            place_of(&rank.order, &change.row, first.get(rank.limit - 1).map_or(last, |(place, _)| place))
        {
            first.insert(first.partition_point(|(other, _)| *other < place), (place, 1));
            first.truncate(rank.limit);
        }
    }
    first
}

fn update(rank: &Rank, head: &[u8], changes: &[RowChange], context: &mut Context) -> Outcome {
    let stored = context.state.get(head);
    let last = stored.as_deref().unwrap_or_default();
    let changes = relevant(rank, changes, last);
    if changes.iter().all(|(place, _)| is_after(place, last)) {
        return changes.iter().try_for_each(|(place, weight)| context.count(&member(head, place), *weight).map(drop));
    }
    let old = stored.map_or(Ok(Vec::new()), |last| first_places(rank, head, last, context))?;
    let mut new = old.clone();
    changes.into_iter().try_for_each(|change| apply(rank, head, &mut new, change, context))?;
    if new.is_empty() {
        context.state.delete(head);
    } else if old.is_empty() || new.len().max(old.len()) == rank.limit {
        context.put(head, new.get(rank.limit - 1).map_or(&[][..], Vec::as_slice));
    }
    if rank.window_end.is_none() {
        emit_missing(rank, [&old, &new], false, context)?;
        emit_missing(rank, [&new, &old], true, context)?;
    }
    Ok(())
}

/// Applies a change to the members of a group, and to the places of its first rows.
fn apply(
    rank: &Rank,
    head: &[u8],
    first: &mut Vec<Vec<u8>>,
    (place, weight): (Vec<u8>, i64),
    context: &mut Context,
) -> Outcome {
    let position = first.partition_point(|other| *other < place);
    let is_kept = rank.retracts || has_members(rank) && position < rank.limit;
    // A row is retracted without being there only after its group has expired.
    if is_kept && context.count(&member(head, &place), weight)? < 0 || position == rank.limit {
        return Ok(());
    }
    if weight > 0 {
        first.insert(position, place);
        if let Some(pushed_out) = first.get(rank.limit).filter(|_| has_members(rank) && !rank.retracts) {
            context.count(&member(head, pushed_out), -1)?;
        }
        first.truncate(rank.limit);
        return Ok(());
    }
    let last = first.get(rank.limit - 1).cloned();
    first.remove(position);
    if let Some(last) = last {
        let (shown, mut start) = (first.iter().filter(|place| **place == last).count() as i64, member(head, &last));
        start.extend((context.number(&start)?.unwrap_or(0) <= shown).then_some(0));
        let next = context.state.first_key(&start, &entries::after(&member(head, &[])));
        first.extend(next.map(|name| name[head.len()..].to_vec()));
    }
    Ok(())
}

/// Yields the rows of some places that other ones lack, or have with another number.
fn emit_missing(rank: &Rank, [places, others]: [&[Vec<u8>]; 2], is_insertion: bool, context: &mut Context) -> Outcome {
    let mut others = others.iter().peekable();
    for (number, place) in (1..).zip(places) {
        while !rank.numbers && others.next_if(|other| *other < place).is_some() {}
        if others.next_if(|other| rank.numbers || *other == place) != Some(place) {
            let mut row = rows::read_row(&mut split_place(place)?.1)?;
            row.extend(rank.numbers.then_some(Value::Integer(number)));
            context.emit(row, is_insertion);
        }
    }
    Ok(())
}
