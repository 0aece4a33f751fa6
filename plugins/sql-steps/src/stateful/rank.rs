//! The first rows of each group.
//!
//! The *place* of a row is the bytes of its order, the row, and the length of the former as a big-endian `u32`. A group has a member
//! for each place, with the number of such rows. Without retractions, it keeps only the first ones. The head has the last of these
//! places if there are enough, so most rows need no scan. If one row is wanted and none is retracted, the head is all there is.

use super::entries::{self, MEMBER, Waiting};
use super::{Context, StatefulOperator};
use crate::Outcome;
use crate::input::Delta;
use crate::rows::{self, FOREIGN, RowChange, read_number};
use millrace::Record;
use sql_expr::Value;
use sql_plan::Rank;

impl StatefulOperator for Rank {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        for run in entries::runs(&delta.changes, self.keys) {
            if let Some(head) = context.open_group(&run[0].row[..self.keys], self.window_end)? {
                run.iter().try_for_each(|change| update(self, &head, change, context))?;
            }
        }
        Ok(())
    }

    fn close(&self, entry: &Waiting, context: &mut Context) -> Outcome {
        let places = first_places(self, &entry.name, entry.value.clone(), context)?;
        emit(self, &places, 0..places.len(), true, context)?;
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

fn place_of(rank: &Rank, row: &[Value]) -> Vec<u8> {
    let mut place = Vec::with_capacity(128);
    rows::write_order(row, &rank.order, &mut place);
    let length = place.len() as u32;
    rows::write_row(row, &mut place);
    place.extend_from_slice(&length.to_be_bytes());
    place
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

fn update(rank: &Rank, head: &[u8], change: &RowChange, context: &mut Context) -> Outcome {
    let (place, last) = (place_of(rank, &change.row), context.state.get(head).unwrap_or_default());
    let member = |place: &[u8]| [&[MEMBER], &head[1..], place].concat();
    if !last.is_empty() && place > last {
        if rank.retracts {
            context.count(&member(&place), change.weight())?;
        }
        return Ok(());
    }
    let old = first_places(rank, head, last, context)?;
    // A row is retracted without being there only after its group has expired.
    if has_members(rank) && context.count(&member(&place), change.weight())? < 0 {
        return Ok(());
    }
    let (mut new, position) = (old.clone(), old.partition_point(|other| *other < place));
    if change.is_insertion {
        new.insert(position, place);
        for pushed_out in
            new.split_off(new.len().min(rank.limit)).iter().filter(|_| has_members(rank) && !rank.retracts)
        {
            context.count(&member(pushed_out), -1)?;
        }
    } else {
        new.remove(position);
        if let Some(last) = old.get(rank.limit - 1) {
            let shown = new.iter().filter(|place| *place == last).count() as i64;
            let mut start = member(last);
            start.extend((context.number(&start)?.unwrap_or(0) <= shown).then_some(0));
            new.extend(
                context.state.first_key(&start, &entries::after(&member(&[]))).map(|name| name[head.len()..].to_vec()),
            );
        }
    }
    if new.is_empty() {
        context.state.delete(head);
    } else {
        context.state.put(head, new.get(rank.limit - 1).map_or(&[][..], Vec::as_slice));
    }
    if rank.window_end.is_some() { Ok(()) } else { emit_difference(rank, [&old, &new], position, change, context) }
}

/// Yields what a change at a position has done to the first rows.
fn emit_difference(
    rank: &Rank,
    [old, new]: [&[Vec<u8>]; 2],
    position: usize,
    change: &RowChange,
    context: &mut Context,
) -> Outcome {
    let (changed, last) = (position..position + 1, rank.limit - 1..rank.limit);
    let (retracted, inserted) = match (rank.numbers, change.is_insertion) {
        (true, _) => (position..old.len(), position..new.len()),
        (false, true) => (last, changed),
        (false, false) => (changed, last),
    };
    emit(rank, old, retracted, false, context)?;
    emit(rank, new, inserted, true, context)
}

fn emit(
    rank: &Rank,
    places: &[Vec<u8>],
    positions: std::ops::Range<usize>,
    is_insertion: bool,
    context: &mut Context,
) -> Outcome {
    for (position, place) in positions.filter_map(|position| Some((position, places.get(position)?))) {
        let length = u32::from_be_bytes(*place.last_chunk().ok_or(FOREIGN)?) as usize;
        let mut row = rows::read_row(&mut place.get(length..).ok_or(FOREIGN)?)?;
        row.extend(rank.numbers.then_some(Value::Integer(position as i64 + 1)));
        context.emit(row, is_insertion);
    }
    Ok(())
}
