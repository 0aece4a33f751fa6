//! Finds the columns of a record's fields.
//!
//! After a restart, only the table's schema tells which fields other versions had. So the description of a column
//! has a note `Also named: NAME` for each alias of Avro, and `From schema: ID RECORD` or `From time: MILLISECONDS RECORD`.
//! Tables store these and the other notes, so they must not change.

use crate::shape::Member;
use millrace_iceberg_format::Field;
use millrace_model::IntoOrdered as _;
use millrace_schema::Writer;
use std::collections::BTreeSet;

/// Query engines show a description as a comment of one line.
const SEPARATOR: &str = " | ";
const ALIAS: &str = "Also named: ";
const SCHEMA: &str = "From schema: ";
const TIME: &str = "From time: ";
const LARGE: &str = "Has had large values";
const RECORDS: &str = "The table is made of ";
const EVENTS: &str = "change events";

fn notes<'a>(column: &'a Field, label: &'a str) -> impl Iterator<Item = &'a str> {
    column.doc.iter().flat_map(|doc| doc.split(SEPARATOR)).filter_map(move |note| note.strip_prefix(label))
}

fn add_note(column: &mut Field, label: &str, text: &str) {
    if !text.contains(['\r', '\n', '|']) && notes(column, label).all(|known| known != text) {
        let earlier = column.doc.take().map(|doc| doc + SEPARATOR).unwrap_or_default();
        column.doc = Some(format!("{earlier}{label}{text}"));
    }
}

/// Notes in a column how the field that it holds can be recognized.
pub(crate) fn note(column: &mut Field, member: &Member) {
    for name in member.aliases.iter().chain([&member.name]) {
        if name.to_lowercase() != column.name.to_lowercase() {
            add_note(column, ALIAS, name);
        }
    }
}

/// Returns whether the first record of a table was a change event, unless it has had none.
pub(crate) fn is_of_events(columns: &[Field]) -> Option<bool> {
    columns.iter().find_map(|column| notes(column, RECORDS).next()).map(|kind| kind == EVENTS)
}

/// Notes the kind of a table's first record in its first column.
pub(crate) fn note_kind(columns: &mut [Field], is_event: bool) {
    if let (None, Some(first)) = (is_of_events(columns), columns.first_mut()) {
        add_note(first, RECORDS, if is_event { EVENTS } else { "records" });
    }
}

pub(crate) fn is_large(column: &Field) -> bool {
    notes(column, LARGE).any(str::is_empty)
}

/// Notes that a column has had a large value of Debezium. Returns true for the first one.
pub(crate) fn note_large(column: &mut Field) -> bool {
    let is_first = !is_large(column);
    add_note(column, LARGE, "");
    is_first
}

/// A version of a schema. Of two with the same name of their record, that with the smaller number counts as earlier.
#[derive(Clone, Copy)]
pub(crate) struct Version<'a> {
    /// Its id in a registry, or else the time of its record.
    pub number: i64,
    pub is_time: bool,
    /// The name of its record, which can be empty.
    pub record: &'a str,
}

impl<'a> Version<'a> {
    pub fn of(Writer { registered, root, .. }: &'a Writer) -> Self {
        Self {
            number: registered.id.into(),
            is_time: false,
            record: registered.schema.record_name(*root).unwrap_or_default(),
        }
    }

    const fn label(self) -> &'static str {
        if self.is_time { TIME } else { SCHEMA }
    }

    /// Returns the number of the first schema of this record that has filled a column.
    pub fn noted_in(self, column: &Field) -> Option<i64> {
        let mut noted = notes(column, self.label()).map(|note| note.split_once(' ').unwrap_or((note, "")));
        noted.find(|(_, record)| *record == self.record.trim())?.0.parse().ok()
    }

    pub fn note(self, column: &mut Field) {
        if self.noted_in(column).is_none() {
            add_note(column, self.label(), format!("{} {}", self.number, self.record.trim()).trim_end());
        }
    }
}

/// Returns the position of each member's column: that with its name, in any case, or else with one of its other names.
/// No two members get the same column.
pub(crate) fn positions(columns: &[Field], members: &[Member]) -> Vec<Option<usize>> {
    let all = || columns.iter().enumerate();
    let exact = all().map(|(at, it)| (it.name.as_str(), at)).into_map();
    let folded = all().map(|(at, it)| (it.name.to_lowercase(), at)).into_map();
    let noted = all().flat_map(|(at, it)| notes(it, ALIAS).map(move |name| (name, at))).into_map();
    let (mut found, mut taken) = (vec![None; members.len()], BTreeSet::new());
    let mut pass = |candidates: &dyn Fn(&Member) -> Vec<usize>| {
        for (position, member) in found.iter_mut().zip(members).filter(|(position, _)| position.is_none()) {
            *position = candidates(member).into_iter().find(|at| taken.insert(*at));
        }
    };
    pass(&|member| Vec::from_iter(exact.get(member.name.as_str()).copied()));
    pass(&|member| Vec::from_iter(folded.get(&member.name.to_lowercase()).copied()));
    pass(&|member| {
        let names = [&member.name].into_iter().chain(&member.aliases);
        names.flat_map(|it| [folded.get(&it.to_lowercase()), noted.get(it.as_str())]).flatten().copied().collect()
    });
    found
}
