//! The versions of a table. A row holds from the timestamp of its insertion until that of its retraction.
//!
//! | key | value |
//! |---|---|
//! | `1 KEY UNTIL ROW FROM NUMBER`, with the bits of `FROM` inverted | the time from which the row holds |
//! | `o HASH` | nothing. The key has had several rows at one time, so the first one that ends after a time is not the only one |

use super::{AsOfJoiner, NEVER, at_time};
use crate::Outcome;
use crate::rows::{self, Row, RowChange, number_bytes, read_number};
use crate::stateful::{Context, entries};
use std::collections::BTreeMap;

const OVERLAPS: u8 = b'o';

/// Returns the rows of a key at a time.
pub(super) fn versions_at(prefix: &[u8], time: i64, context: &Context) -> Outcome<Vec<Row>> {
    let start = at_time(prefix, time + 1);
    let end = entries::after(prefix);
    let Some(first) = context.state.first(&start, &end) else { return Ok(Vec::new()) };
    let overlaps = context.state.get(entries::hashed(OVERLAPS, prefix)).is_some();
    let candidates = if overlaps { context.state.scan(&start, Some(&end)).collect() } else { vec![first] };
    let mut found = Vec::new();
    for (name, from) in candidates {
        if read_number(&mut &*from)? <= time {
            found.push(rows::read_row(&mut &name[start.len()..])?);
        }
    }
    Ok(found)
}

impl AsOfJoiner {
    /// Keeps only the last of the versions that have one unique key.
    pub(super) fn without_overlaps(&self, versions: Vec<Row>) -> Vec<Row> {
        let Some(unique) = self.corrections.unique_key.as_ref().filter(|_| versions.len() > 1) else { return versions };
        let mut last = BTreeMap::new();
        for version in versions {
            last.insert(rows::key_bytes(&[], unique.iter().map(|column| &version[*column])), version);
        }
        last.into_values().collect()
    }

    /// Applies an update of one key, and returns its time. That is not before the rows that it replaces have begun.
    pub(super) fn change_periods(
        &self,
        prefix: &[u8],
        timestamp: i64,
        changes: &[RowChange],
        context: &mut Context,
    ) -> Outcome<i64> {
        let open = at_time(prefix, NEVER);
        let mut time = timestamp;
        let mut ended = Vec::new();
        for change in changes.iter().filter(|change| !change.is_insertion) {
            let start = [&open[..], &rows::row_bytes(&change.row)].concat();
            let end = entries::after(&start);
            // Several keys of the table can have equal rows. The latest one that has begun by now leaves one for each other key.
            let begun = context.state.first(&at_time(&start, !timestamp), &end);
            let Some((name, from)) = begun.or_else(|| context.state.first(&start, &end)) else { continue };
            let from = read_number(&mut &*from)?;
            context.state.delete(&name);
            time = time.max(from);
            ended.push((name, from));
        }
        for (name, from) in ended.into_iter().filter(|(_, from)| *from < time) {
            self.keep(&[&at_time(prefix, time), &name[open.len()..]].concat(), &number_bytes(from), time, context);
        }
        for change in changes.iter().filter(|change| change.is_insertion) {
            if context.state.first_key(&at_time(prefix, time + 1), &entries::after(prefix)).is_some() {
                context.state.put(entries::hashed(OVERLAPS, prefix), []);
            }
            let row = rows::row_bytes(&change.row);
            let name = [&open[..], &row, &number_bytes(!time), &context.next_sequence()?].concat();
            context.state.put(name, number_bytes(time));
        }
        Ok(time)
    }
}
