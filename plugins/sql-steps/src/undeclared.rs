//! Tells the broker which undeclared names of a query no record has had. `plan` cannot know that they are misspelt.

use json_scan::hiding::SeenPaths;
use json_scan::path::Path;
use millrace::Level;
use sql_expr::json::{self, Field, Shape};
use sql_expr::{Type, Value};
use std::cell::{Cell, RefCell};

/// Only a second pass over a record finds a field that is null or is not read. So many first records get one, and then one in so many.
const SEARCHED: usize = 128;

/// The undeclared names of a scan.
pub struct UndeclaredNames {
    paths: SeenPaths,
    /// Those that no record has had, each with its position in `paths` and its column.
    unseen: RefCell<Vec<(String, usize, Option<usize>)>>,
    records: Cell<usize>,
}

impl UndeclaredNames {
    /// Watches the fields of the type `ANY` that are not optional, and the names after `EXCEPT`.
    pub fn new(fields: &[(usize, Field)], excepted: &[String]) -> Self {
        let undeclared =
            fields.iter().filter(|(_, field)| matches!(field.shape, Shape::Plain(Type::Any) | Shape::Member(..)));
        let names = undeclared
            .map(|(column, field)| (&field.name, Some(*column)))
            .chain(excepted.iter().map(|name| (name, None)));
        let unseen =
            Vec::from_iter(names.enumerate().map(|(position, (name, column))| (name.clone(), position, column)));
        let paths =
            Vec::from_iter(unseen.iter().map(|(name, ..)| Path { text: name.clone(), names: vec![name.clone()] }));
        Self { paths: SeenPaths::new(&paths), unseen: unseen.into(), records: Cell::new(0) }
    }

    /// Notes the value of a record, and the row that was read from it.
    #[inline]
    pub fn note(&self, value: &[u8], row: &[Value]) {
        if !self.unseen.borrow().is_empty() {
            self.search(value, row);
        }
    }

    fn search(&self, value: &[u8], row: &[Value]) {
        let settle = |is_seen: &dyn Fn(&str, Option<usize>) -> bool| {
            let unseen = &mut *self.unseen.borrow_mut();
            let seen = unseen.extract_if(.., |(name, _, column)| is_seen(name, *column));
            seen.for_each(|(_, position, _)| self.paths.note(position));
        };
        settle(&|_, column| column.is_some_and(|column| !row[column].is_null()));
        let number = self.records.replace(self.records.get().wrapping_add(1));
        let is_searched = number < SEARCHED || number.is_multiple_of(SEARCHED);
        // A value that is no object is rejected later, and says nothing about the names.
        if !is_searched || json::members(value, &mut |found, _| settle(&|name, _| name == found)).is_ok() {
            self.paths.report(|line| millrace::log(Level::Trace, line));
        }
    }
}
