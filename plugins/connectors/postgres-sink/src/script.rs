//! Statements that are sent together, and the number of rows that each must affect.

use crate::transaction::WriteError;
use postgres_client::{PostgresError, Response};

/// The meaning of a wrong number of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    NotWritten,
    /// Like `NotWritten`, but the cause may also be a different row with an equal key.
    OtherRow,
    /// The row from which an unchanged large value, or the values of a deleted row, would come is missing.
    NoRowToComplete,
    NoRowToUpdate,
    NoEqualRow,
    NotDeleted,
    Hidden,
    Cut,
    Erased,
    Cascade,
    Overlap,
}

const OVERLAP: &str = "a new row of the same transaction has replaced another row with this key, so the deletion could remove the \
    wrong one; if the original can have two rows with one key, as with a deferrable key, give the copy no key, and in any case copy the \
    table again";

const TRIGGERS: &str = "remove the trigger or rule that interferes, or unset `verify.row.counts`";

impl Mismatch {
    fn error(self) -> WriteError {
        WriteError::Rejected(match self {
            Self::NotWritten => format!("the row was not written; {TRIGGERS}"),
            Self::OtherRow => {
                return WriteError::Duplicate(format!(
                    "the row was not written: a different row has an equal key (written in another way, or with another identity or key \
                     in the original), or a trigger has intervened; give the table the key and the types of the original, {TRIGGERS}"
                ));
            }
            Self::NoRowToUpdate => format!(
                "no row with the record's key was updated, and none is added because `insert.mode` is update; add the row, set \
                 `insert.mode` to upsert, or {TRIGGERS}"
            ),
            Self::NoRowToComplete => format!(
                "the record lacks the value of an unchanged large column or of a deleted row, and no row with its key was updated; \
                 copy that row, give the original table REPLICA IDENTITY FULL, or {TRIGGERS}"
            ),
            Self::NoEqualRow => format!(
                "no row that equals `before` was deleted; if the copy differs from the original, copy the table again, or else {TRIGGERS}"
            ),
            Self::NotDeleted => format!(
                "a row with an equal key remains after the deletion; if its key is written in another way, give the key the type of \
                 the original, or else {TRIGGERS}"
            ),
            Self::Hidden => "no row was deleted, and row security may hide it; give the role BYPASSRLS, or unset `verify.row.counts`".into(),
            Self::Erased => "a null would replace an array in a large row, and Debezium also writes null if such an array is unchanged; \
                give the original table REPLICA IDENTITY FULL, or unset `verify.row.counts`".into(),
            Self::Cascade => "the row has a new key or is found without one, so it is deleted and inserted, and a foreign key would pass \
                that deletion on to rows that refer to it or that the role cannot read; drop the foreign keys of the copy".into(),
            Self::Overlap => return WriteError::Overlap(OVERLAP.into()),
            Self::Cut => "the declared type of an interval or an array would lose a part of the value; change the type, or set \
                          `rounding.enabled`"
                .into(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    Any,
    /// The rows count for the next statement.
    AddedToNext,
    Exactly(usize, Mismatch),
    AtMost(usize),
}

#[derive(Debug, Default)]
pub struct Script {
    statements: Vec<String>,
    /// For each statement, its rows, and whether it changes them in the table.
    expected: Vec<(Expected, bool)>,
}

impl Script {
    /// Adds a statement that changes rows of the table.
    pub fn change(&mut self, statement: String, expected: Expected) {
        self.statements.push(statement);
        self.expected.push((expected, true));
    }

    /// Adds any other statement. It must not return columns.
    pub fn other(&mut self, statement: String, expected: Expected) {
        self.statements.push(statement);
        self.expected.push((expected, false));
    }

    /// Returns the statements, between two readings of the table's counter if there is one.
    pub fn sql(&self, counter: Option<&str>) -> String {
        counter
            .into_iter()
            .chain(self.statements.iter().map(String::as_str))
            .chain(counter)
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// Checks the response to [`Self::sql`].
    pub fn verify(&self, response: &Response, has_counter: bool) -> Result<(), WriteError> {
        if response.counts.len() != self.expected.len() + 2 * usize::from(has_counter) {
            return Err(PostgresError::malformed("another number of results than there were statements").into());
        }
        let (mut carried, mut changed) = (0, 0);
        for (count, (expected, is_change)) in response.counts.iter().skip(has_counter.into()).zip(&self.expected) {
            changed += if *is_change { *count } else { 0 };
            let count = count + std::mem::take(&mut carried);
            match *expected {
                Expected::AddedToNext => carried = count,
                Expected::Exactly(rows, _) | Expected::AtMost(rows) if count > rows as u64 && *is_change => {
                    let reason =
                        format!("{count} rows have the record's key; give the columns of `pk.fields` a unique index");
                    return Err(WriteError::Rejected(reason));
                }
                Expected::Exactly(rows, mismatch) if count != rows as u64 => return Err(mismatch.error()),
                _ => {}
            }
        }
        if let (true, [first, .., last]) = (has_counter, response.rows.as_slice()) {
            let counted = last.get::<u64>(0)?.saturating_sub(first.get(0)?);
            if counted != changed {
                let reason = format!("{counted} rows of the table have changed instead of {changed}; {TRIGGERS}");
                return Err(WriteError::Rejected(reason));
            }
        }
        Ok(())
    }
}
