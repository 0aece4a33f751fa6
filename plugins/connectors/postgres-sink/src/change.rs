//! Turns records into changes of rows. It does not talk to the server.

use crate::config::InsertMode;
use crate::record::{Fields, Key, Operation, Parsed};
use crate::table::Table;
use postgres_client::UNAVAILABLE_VALUE;
use std::borrow::Cow;
use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Insert,
    Upsert,
    /// Sets some columns of the row with the key, if it exists.
    Patch,
    DeleteKey,
    /// Deletes one row that has all these values.
    DeleteEqual,
    Truncate,
}

/// The value of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell<'a> {
    pub column: usize,
    pub text: Option<Cow<'a, str>>,
}

#[derive(Clone, Debug)]
pub struct Change {
    /// The index of its record. A record can have two changes.
    pub record: usize,
    pub action: Action,
    cells: Range<usize>,
}

/// The changes of a batch, in order.
#[derive(Debug, Default)]
pub struct Changes<'a> {
    pub list: Vec<Change>,
    /// The cells of all changes. Those of one change are sorted by their columns.
    cells: Vec<Cell<'a>>,
}

impl<'a> Changes<'a> {
    pub fn cells(&self, change: &Change) -> &[Cell<'a>] {
        self.cells.get(change.cells.clone()).unwrap_or_default()
    }

    /// Adds all changes of a record, or none.
    pub fn add(
        &mut self,
        record: usize,
        (operation, mode): (Operation, InsertMode),
        parsed: &Parsed<'a>,
        table: &Table,
    ) -> Result<(), String> {
        let length = self.list.len();
        let mut builder = Builder { changes: self, record, parsed, table };
        let result = match (operation, table.key.is_empty()) {
            (Operation::Message, _) => Ok(()),
            (Operation::Truncate, _) => builder.push(Action::Truncate, 0..0),
            (Operation::Create, true) => builder.insert(),
            (Operation::Update, true) => builder.delete_equal().and_then(|()| builder.insert()),
            (Operation::Delete, true) => builder.delete_equal(),
            (Operation::Create, false) if mode == InsertMode::Insert => builder.write(Action::Insert),
            (Operation::Create | Operation::Update, false) => builder.write(Action::Upsert),
            (Operation::Delete, false) => builder.delete_key(),
        };
        result.inspect_err(|_| self.list.truncate(length))
    }
}

/// Adds the changes of one record.
struct Builder<'b, 'a> {
    changes: &'b mut Changes<'a>,
    record: usize,
    parsed: &'b Parsed<'a>,
    table: &'b Table,
}

impl<'a> Builder<'_, 'a> {
    fn push(&mut self, action: Action, cells: Range<usize>) -> Result<(), String> {
        if cells.is_empty() && action != Action::Truncate {
            return Err("the record has no field that is a column".into());
        }
        self.changes.list.push(Change { record: self.record, action, cells });
        Ok(())
    }

    fn insert(&mut self) -> Result<(), String> {
        let (cells, _) = self.row(&self.parsed.after, false)?;
        self.push(Action::Insert, cells)
    }

    fn write(&mut self, action: Action) -> Result<(), String> {
        let (cells, is_partial) = self.row(&self.parsed.after, false)?;
        // A row without its key is new, because only a default such as a sequence can give it one.
        let action = match self.has_key(&cells) {
            true if is_partial => Action::Patch,
            true => action,
            false => Action::Insert,
        };
        // The key of this table can change in an update if the origin has another key or none.
        if self.parsed.before.iter().any(|old| self.is_key(&old.0) && !self.parsed.after.contains(old)) {
            self.delete_key()?;
        }
        self.push(action, cells)
    }

    fn delete_key(&mut self) -> Result<(), String> {
        let (cells, _) = self.row(&self.parsed.before, true)?;
        if !self.has_key(&cells) {
            return Err("the record does not have all columns of the table's key".into());
        }
        self.push(Action::DeleteKey, cells)
    }

    fn has_key(&self, cells: &Range<usize>) -> bool {
        let cells = self.changes.cells.get(cells.clone()).unwrap_or_default();
        self.table.key.iter().all(|column| cells.iter().any(|cell| cell.column == *column && cell.text.is_some()))
    }

    fn delete_equal(&mut self) -> Result<(), String> {
        if self.parsed.before.is_empty() {
            return Err("the table has no primary key, and the record has no row `before`; set `pk.fields`".into());
        }
        let (cells, _) = self.row(&self.parsed.before, false)?;
        self.push(Action::DeleteEqual, cells)
    }

    fn is_key(&self, name: &str) -> bool {
        self.table.find(name, 0).is_some_and(|column| self.table.key.contains(&column))
    }

    /// Appends the cells of a row with its key. Also returns whether a value is unavailable.
    fn row(&mut self, fields: &Fields<'a>, only_key: bool) -> Result<(Range<usize>, bool), String> {
        let (start, table) = (self.changes.cells.len(), self.table);
        let is_partial = self.append(fields, |column| !only_key || table.key.contains(&column))?;
        for &column in &table.key {
            if !self.changes.cells.get(start..).unwrap_or_default().iter().any(|cell| cell.column == column) {
                match self.parsed.key() {
                    Key::Object(fields) => drop(self.append(&fields, |other| other == column)?),
                    Key::Scalar(text) if table.key.len() == 1 => {
                        self.changes.cells.push(Cell { column, text: Some(text) })
                    }
                    Key::Scalar(_) | Key::Absent => {}
                }
            }
        }
        let cells = self.changes.cells.get_mut(start..).unwrap_or_default();
        cells.sort_unstable_by_key(|cell| cell.column);
        if !cells.is_sorted_by(|first, second| first.column < second.column) {
            return Err("a field occurs twice".into());
        }
        Ok((start..start + cells.len(), is_partial))
    }

    fn append(&mut self, fields: &Fields<'a>, is_wanted: impl Fn(usize) -> bool) -> Result<bool, String> {
        let mut is_partial = false;
        for (hint, (name, value)) in fields.iter().enumerate() {
            let Some(index) = self.table.find(name, hint).filter(|index| is_wanted(*index)) else { continue };
            let Some(column) = self.table.columns.get(index).filter(|column| !column.is_generated) else { continue };
            let text = value.text(column.is_array).map_err(|reason| format!("the field {name}: {reason}"))?;
            if text.as_deref() == Some(UNAVAILABLE_VALUE) && !self.table.key.is_empty() {
                is_partial = true;
            } else {
                self.changes.cells.push(Cell { column: index, text });
            }
        }
        Ok(is_partial)
    }
}
