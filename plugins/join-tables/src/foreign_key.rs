//! The join in which a field of the left value, its *reference*, is the key of the right row.
//!
//! | key | value |
//! |---|---|
//! | `r KEY` | a right row |
//! | `f KEY` | for each left row, `=` and its reference, or nothing if it has none |
//! | `i LENGTH REFERENCE KEY` | a left row with a reference. So one scan finds the left rows of a right row with their values |
//! | `p REFERENCE` | an update in progress: its timestamp, and the key of the next left row |
//!
//! A right row can have more left rows than one call can handle, so its update continues in calls without records. Each step joins the
//! current rows. The last result of a key is therefore right, whatever records come between the steps.

use crate::{Config, Update, tombstone};
use millrace::{NewRecord, State};
use std::borrow::Cow;
use toolkit::joins::{JoinKind, Side, check_size, length_of, split_time, take_step};
use toolkit::{Json, Kind, Path, object_key};

/// The keys `foreign-key` and `key-field` of the config.
pub(crate) struct ForeignKey {
    pub field: Path,
    pub key_field: Option<String>,
}

impl ForeignKey {
    /// Returns the reference of a left value, or `None` if its field is missing or null.
    pub(crate) fn of<'a>(&self, value: Json<'a>) -> Result<Option<Cow<'a, [u8]>>, String> {
        let found = self.field.find_available(value).map_err(|error| error.to_string())?;
        Ok(found.filter(|found| found.kind != Kind::Null).map(|found| match &self.key_field {
            Some(name) => object_key(name, found).into(),
            None => found.content_bytes(),
        }))
    }
}

fn name(tag: u8, key: &[u8]) -> Vec<u8> {
    [&[tag], key].concat()
}

fn index_name(reference: &[u8], key: &[u8]) -> Vec<u8> {
    [&b"i"[..], &length_of(reference), reference, key].concat()
}

/// Applies a record of the left table, and returns its result.
pub(crate) fn update_left(
    update: Update<'_>,
    reference: Option<&[u8]>,
    state: &mut State,
    config: &Config,
) -> Result<Option<NewRecord>, String> {
    let Update { key, value, time } = update;
    check_size(&[key, reference.unwrap_or_default(), value.unwrap_or_default()])?;
    let own = name(b'f', key);
    let stored = state.get(&own);
    let former = stored.as_deref().and_then(|stored| stored.strip_prefix(b"="));
    if value.is_none() {
        state.delete(own);
    } else if stored.is_none() || former != reference {
        state.put(own, reference.map(|reference| name(b'=', reference)).unwrap_or_default());
    }
    if let Some(former) = former.filter(|_| former != reference) {
        state.delete(index_name(former, key));
    }
    if let Some(reference) = reference {
        update.store(state, &index_name(reference, key));
        if let Some(row) = state.get(name(b'r', reference)) {
            let (right_time, right) = split_time(&row)?;
            return Ok(Some(config.sides.result(Side::Left, value, Some(right), time.max(right_time))));
        }
    }
    if config.kind == JoinKind::Left && value.is_some() {
        return Ok(Some(config.sides.result(Side::Left, value, None, time)));
    }
    // The former right row, or its deletion that may not have reached this row. Both begin with their time.
    let partner = former.and_then(|former| state.get(name(b'r', former)).or_else(|| state.get(name(b'p', former))));
    Ok(match partner {
        Some(partner) => Some(tombstone(time.max(split_time(&partner)?.0))),
        None => (config.kind == JoinKind::Left && stored.is_some()).then(|| tombstone(time)),
    })
}

/// Applies a record of the right table, and returns the results of its first left rows.
pub(crate) fn update_right(update: Update<'_>, state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    if !update.store(state, &name(b'r', update.key)) {
        return Ok(Vec::new());
    }
    step(update, b"", state, config)
}

/// Takes the next step of an update in progress.
pub(crate) fn continue_updates(state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    let Some(progress) = state.first_key(b"p", b"q") else { return Ok(Vec::new()) };
    let (key, stored) = (&progress[1..], state.get(&progress).unwrap_or_default());
    let ((time, from), row) = (split_time(&stored)?, state.get(name(b'r', key)));
    let value = row.as_deref().map(split_time).transpose()?.map(|(_, value)| value);
    let results = step(Update { key, value, time }, from, state, config)?;
    if state.first_key(b"p", b"q").is_some() {
        state.wake_at(state.time());
    }
    Ok(results)
}

/// Returns the results of the next left rows of a right row, from the key `from` on, and notes where the update must continue.
fn step(right: Update<'_>, from: &[u8], state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    let start = index_name(right.key, from);
    let prefix = &start[..start.len() - from.len()];
    let (rows, next) = take_step(state.scan(&start, Some(&end_of(prefix))), right.value.map_or(0, <[u8]>::len));
    match next {
        Some(next) => {
            state.put(name(b'p', right.key), [&right.time.to_be_bytes(), &next[prefix.len()..]].concat());
            state.wake_at(state.time());
        }
        None => state.delete(name(b'p', right.key)),
    }
    let result = |(mut key, row): (Vec<u8>, Vec<u8>)| {
        let (time, left) = split_time(&row)?;
        let result = match right.value {
            None if config.kind == JoinKind::Inner => tombstone(time.max(right.time)),
            value => config.sides.result(Side::Left, Some(left), value, time.max(right.time)),
        };
        key.drain(..prefix.len());
        Ok(result.key(Some(key)))
    };
    rows.into_iter().map(result).collect()
}

/// Returns the first key after all those with a prefix, which begins with a letter.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}
