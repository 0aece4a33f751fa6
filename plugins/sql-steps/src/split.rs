//! How an update passes a step that can fail, if the fault policy skips records. A step that withholds rows needs
//! this only for a function after it.
//!
//! The old row must be retracted even if the new one fails, but a rejected record has no results. So the step gets the whole update
//! in a record that it never rejects, and then each new row again in a record of its own. All of these have the port [`PORT`].
//!
//! | the step writes | for the whole update | for a new row |
//! |---|---|---|
//! | rows | all changes that do not fail | nothing |
//! | results | the tombstones of keys that get no new row | its result |
//! | calls of a function, which may yet fail | each retraction | its call |

use crate::Outcome;
use crate::input::Delta;
use crate::operators::Operators;
use crate::output::{Inherited, Writer, Written};
use crate::rows::{self, FORMAT, RowChange};
use millrace::Record;

const PORT: u8 = 1;

/// A larger update is sent as single changes.
const LARGEST_UPDATE: usize = 256 << 10;

/// Returns the records of an update whose retractions come first, unless it is too large.
pub fn records(changes: &[RowChange], headers: Inherited) -> Option<Vec<Written>> {
    let record = |changes: &[RowChange]| {
        let mut value = vec![FORMAT, PORT];
        rows::write_changes(changes, &mut value);
        let fits = value.len() <= LARGEST_UPDATE;
        fits.then(|| Written { value: Some(Some(value)), headers: headers.if_changed(), ..Written::default() })
    };
    let insertions = changes.iter().filter(|change| change.is_insertion).map(std::slice::from_ref);
    [changes].into_iter().chain(insertions).map(record).collect()
}

/// Returns true if a record is from [`records`].
pub fn is_part(record: &Record) -> bool {
    matches!(record.value(), Some([FORMAT, PORT, ..]))
}

/// Appends the results of a record from [`records`].
pub fn process(record: &Record, operators: &Operators, writer: &Writer, out: &mut Vec<Written>) -> Outcome {
    let (changes, headers) = (rows::read_changes(rows::open(record.value())?.1)?, Inherited::All(record));
    let mut whole = Delta::default();
    if changes.iter().all(|change| change.is_insertion) {
        whole.add_all(changes, operators)?;
        return if matches!(writer, Writer::Rows { .. }) { Ok(()) } else { writer.write(whole, headers, out) };
    }
    for change in changes {
        let (is_insertion, mut part) = (change.is_insertion, Delta::default());
        // A new row for a function is computed only in its own record, so that it is not withheld twice.
        let comes_again = is_insertion && matches!(writer, Writer::Call { .. });
        if comes_again || part.add_all(vec![change], operators).is_err() {
            continue;
        }
        match writer {
            Writer::Call { .. } => writer.write(part, headers, out)?,
            Writer::Results(results)
                if is_insertion && part.changes.iter().any(|new| results.record(&new.row, headers).is_err()) => {}
            _ => {
                whole.changes.append(&mut part.changes);
                whole.timestamp = part.timestamp;
            }
        }
    }
    let mut written = Vec::new();
    writer.write(whole, headers, &mut written)?;
    out.extend(written.into_iter().filter(|it| matches!(writer, Writer::Rows { .. }) || it.value == Some(None)));
    Ok(())
}
