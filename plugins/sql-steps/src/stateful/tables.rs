//! The operators that convert between the changes of rows and the records of compacted topics.

use super::{Context, StatefulOperator, entries};
use crate::input::Delta;
use crate::output::Written;
use crate::rows::{self, FORMAT, RowChange};
use crate::{Outcome, withheld};
use millrace::Record;
use sha2::{Digest, Sha256};
use sql_expr::Value;

/// The most bytes of the rows that one entry holds.
const LARGEST_LIST: usize = 8000 << 10;

/// Fails if the rows of one key have too many bytes for an entry.
pub(super) fn check_size(bytes: usize, rows: usize) -> Outcome {
    if bytes <= LARGEST_LIST {
        return Ok(());
    }
    Err(format!(
        "the {rows} rows of one key of a table have more than {} KiB; select fewer columns, or join by a key with fewer rows",
        LARGEST_LIST >> 10
    ))
}

impl Context<'_> {
    pub(super) fn list(&self, head: &[u8]) -> Outcome<Vec<RowChange>> {
        rows::read_changes(&self.state.get(head).unwrap_or_default())
    }

    /// Stores the rows of a key in one entry, and returns their bytes.
    pub(super) fn set_list(&mut self, head: &[u8], list: &[RowChange]) -> Outcome<Vec<u8>> {
        let mut bytes = Vec::new();
        rows::write_changes(list, &mut bytes);
        check_size(bytes.len(), list.len())?;
        if list.is_empty() {
            self.state.delete(head)
        } else {
            self.state.put(head, &bytes)
        }
        Ok(bytes)
    }
}

/// Applies changes to a list of rows, in which the newest one is the last.
fn apply(list: &mut Vec<RowChange>, changes: impl Iterator<Item = RowChange>) {
    for change in changes {
        if change.is_insertion {
            list.push(change);
        } else if let Some(position) = list.iter().position(|other| other.row == change.row) {
            list.remove(position);
        }
    }
}

/// See [`sql_expr::plan::Stateful::Latest`].
pub struct Latest;

impl StatefulOperator for Latest {
    fn process(&self, record: &Record, delta: Delta, context: &mut Context) -> Outcome {
        let Some(key) = record.key() else { return Ok(()) };
        let head = [&[entries::GROUP], key].concat();
        context.list(&head)?.into_iter().for_each(|old| context.emit(old.row, false));
        context.set_list(&head, &delta.changes)?;
        delta.changes.into_iter().for_each(|new| context.emit(new.row, true));
        withheld::remove_markers(&mut context.changes);
        context.flush(delta.timestamp)
    }
}

/// See [`sql_expr::plan::Stateful::Collect`].
pub struct Collect {
    pub keys: usize,
}

impl StatefulOperator for Collect {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        for run in entries::runs(&delta.changes, self.keys) {
            let key = &run[0].row[..self.keys];
            if key.iter().any(Value::is_null) {
                continue;
            }
            let head = rows::key_bytes(&[entries::GROUP], key);
            let mut list = context.list(&head)?;
            apply(&mut list, run.iter().map(|change| RowChange { row: change.row[self.keys..].to_vec(), ..*change }));
            let bytes = context.set_list(&head, &list)?;
            context.written.push(Written {
                key: Some(Some(entries::retagged(FORMAT, &head))),
                value: Some((!list.is_empty()).then(|| [&[FORMAT, 0], &bytes[..]].concat())),
                headers: Some(Vec::new()),
                timestamp: None,
            });
        }
        Ok(())
    }
}

/// See [`sql_expr::plan::Stateful::Remember`].
pub struct Remember {
    pub keys: usize,
}

impl StatefulOperator for Remember {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        for run in entries::runs(&delta.changes, self.keys) {
            let head = context.group(&run[0].row[..self.keys], context.time_of_arrival())?;
            let mut list = context.list(&head)?;
            for change in run {
                if change.is_insertion {
                    context.emit(change.row.clone(), true);
                    list.push(change.clone());
                } else {
                    list.drain(..).for_each(|old| context.emit(old.row, false));
                }
            }
            context.set_list(&head, &list)?;
        }
        Ok(())
    }
}

/// See [`sql_expr::plan::Stateful::Upsert`].
///
/// The head of a key has its latest row. Each earlier one has the members `a AGE ROW` and `r ROW AGE`, without values.
pub struct Upsert {
    pub keys: usize,
}

impl StatefulOperator for Upsert {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        for run in entries::runs(&delta.changes, self.keys) {
            let head = context.group(&run[0].row[..self.keys], context.time_of_arrival())?;
            let (earlier, mut latest) = (EarlierRows::of(&head), context.state.get(&head));
            match &latest {
                Some(old) => context.emit(rows::read_row(&mut &**old)?, false),
                // The key has expired here, but the results still have it.
                None if run.iter().all(|it| !it.is_insertion) => context.emit(run[0].row.clone(), false),
                None => {}
            }
            for change in run {
                let row = rows::row_bytes(&change.row);
                if change.is_insertion {
                    latest.replace(row).map(|old| earlier.push(&old, context)).transpose()?;
                } else if latest.as_ref() == Some(&row) {
                    latest = earlier.pop(context);
                } else {
                    earlier.remove(&row, context);
                }
            }
            if let Some(new) = latest {
                context.emit(rows::read_row(&mut &*new)?, true);
                context.state.put(head, new);
            } else {
                context.state.delete(head);
            }
        }
        Ok(())
    }
}

/// The beginnings of the members of one key of [`Upsert`].
struct EarlierRows {
    by_age: Vec<u8>,
    by_row: Vec<u8>,
}

impl EarlierRows {
    fn of(head: &[u8]) -> Self {
        let [by_age, by_row] = [b"a", b"r"].map(|tag| [&[entries::MEMBER], &head[1..], tag].concat());
        Self { by_age, by_row }
    }

    fn names(&self, age: &[u8], row: &[u8]) -> [Vec<u8>; 2] {
        [[&self.by_age, age, row].concat(), [&self.by_row, row, age].concat()]
    }

    fn push(&self, row: &[u8], context: &mut Context) -> Outcome {
        let age = context.next_sequence()?.map(|byte| !byte);
        self.names(&age, row).iter().for_each(|name| context.state.put(name, []));
        Ok(())
    }

    fn pop(&self, context: &mut Context) -> Option<Vec<u8>> {
        let youngest = context.state.first_key(&self.by_age, &entries::after(&self.by_age))?;
        let (age, row) = youngest[self.by_age.len()..].split_at(8);
        self.names(age, row).iter().for_each(|name| context.state.delete(name));
        Some(row.to_vec())
    }

    fn remove(&self, row: &[u8], context: &mut Context) {
        let start = [&self.by_row, row].concat();
        if let Some(found) = context.state.first_key(&start, &entries::after(&start)) {
            self.names(&found[start.len()..], row).iter().for_each(|name| context.state.delete(name));
        }
    }
}

/// See [`sql_expr::plan::Stateful::Identify`].
pub struct Identify;

impl StatefulOperator for Identify {
    fn process(&self, _: &Record, delta: Delta, context: &mut Context) -> Outcome {
        for mut change in delta.changes {
            let hash: [u8; 16] = rows::take(&mut &Sha256::digest(rows::row_bytes(&change.row))[..])?;
            let head = context.group(&[Value::bytes(&hash)], context.time_of_arrival())?;
            let count = context.count(&head, change.weight())?;
            // The count of an expired row is lost, but it had at least the number 1.
            let number = if change.is_insertion { count } else { count.max(0) + 1 };
            change.row.push(Value::text(&format!("{:032x}-{number}", u128::from_be_bytes(hash))));
            context.emit(change.row, change.is_insertion);
        }
        Ok(())
    }
}
