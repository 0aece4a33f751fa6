//! The floor of an inner join without `grace`.
//!
//! A stored state can have entries that expire, such as those from a config with `grace`. The join holds them instead, but it cannot bring
//! back those that have expired.

use crate::{Config, SUFFIX};
use millrace::State;
use toolkit::joins::{FOREIGN, split_time, take_step};

const HOLDING: &[u8] = b"h";
/// The range of the entries that can expire.
const FIRST: &[u8] = b"l";
const END: &[u8] = b"s";

/// The entry that says since when the join holds its records.
pub struct Holding {
    /// The stream time up to which entries have expired.
    since: i64,
    /// The first entry that may still expire. It is empty if there is none.
    next: Vec<u8>,
}

impl Holding {
    fn read(state: &mut State) -> Result<Self, String> {
        if let Some(value) = state.get(HOLDING) {
            let (since, next) = split_time(&value)?;
            return Ok(Self { since, next: next.to_vec() });
        }
        let holding = Self { since: 0, next: state.first_key(FIRST, END).unwrap_or_default() };
        holding.write(state);
        Ok(holding)
    }

    fn write(&self, state: &mut State) {
        state.put(HOLDING, [&self.since.to_be_bytes(), self.next.as_slice()].concat());
        if !self.next.is_empty() {
            state.wake_at(0);
        }
    }
}

/// Returns the earliest timestamp of a record that finds all its partners.
pub fn earliest_time(state: &mut State) -> Result<i64, String> {
    let Holding { since, next } = Holding::read(state)?;
    Ok(state.floor().max(if next.is_empty() { since } else { state.time() }))
}

/// Holds the next entries that would expire, and asks for another call if there are more.
pub fn adopt_entries(state: &mut State, config: &Config) -> Result<(), String> {
    if !config.has_floor {
        state.delete(HOLDING);
        return Ok(());
    }
    let Holding { next, .. } = Holding::read(state)?;
    if next.is_empty() {
        return Ok(());
    }
    let (entries, rest) = take_step(state.scan(&next, Some(END)), 0);
    for (name, value) in entries {
        // The key of a counter ends with the time, and that of a record has its number after it.
        let suffix = if name.starts_with(b"n") { size_of::<i64>() } else { SUFFIX };
        let (time, _) = split_time(&name[name.len().checked_sub(suffix).ok_or(FOREIGN)?..])?;
        config.keep(state, &name, &value, time);
    }
    Holding { since: state.time(), next: rest.unwrap_or_default() }.write(state);
    Ok(())
}
