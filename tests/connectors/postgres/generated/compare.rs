//! Compares a table of the copy with the original.

use std::collections::BTreeSet;

use super::session::{Row, Session, identifier, literal};
use super::table::{Column, Relation};

/// Returns the first difference. The columns of an inferred copy are cast to the types of the original, and may be
/// missing if they have no value.
pub fn difference(
    original: &mut Session,
    copy: &mut Session,
    relation: &Relation,
    is_inferred: bool,
) -> Option<String> {
    let Relation { name, from, filter, .. } = relation;
    let columns: Vec<_> = relation.columns.iter().filter(|column| !(is_inferred && column.is_generated())).collect();
    let query =
        format!("SELECT attname FROM pg_attribute WHERE attrelid = to_regclass({})", literal(&identifier(name)));
    let present: BTreeSet<_> = copy.texts(&query).into_iter().collect();
    let copied = |column: &Column| match (present.contains(&column.name), is_inferred) {
        (false, _) => "NULL".to_owned(),
        (true, false) => column.quoted(),
        (true, true) => format!("{}::text::{}", column.quoted(), column.of.name),
    };
    let list = |each: &dyn Fn(&Column) -> String| {
        columns.iter().fold("n, p".to_owned(), |all, it| format!("{all}, {}", each(it)))
    };
    let mut expected = original.must(&format!("SELECT {} FROM {from} WHERE {filter}", list(&Column::quoted)));
    let mut found = match copy.query(&format!("SELECT {} FROM {from}", list(&copied))) {
        Ok(rows) => rows,
        Err(_) if present.is_empty() => Vec::new(),
        Err(error) => return Some(format!("the copy of {name} cannot be read: {}", error.message)),
    };
    expected.sort();
    found.sort();
    let labels: Vec<_> = columns.iter().map(|column| format!("{} {}", column.quoted(), column.of.name)).collect();
    let counts = format!("{name} has {} rows, and its copy {}", expected.len(), found.len());
    let (missing, extra) = (surplus(&expected, &found), surplus(&found, &expected));
    let describe = |row: &Row| format!("{:.600}", format!("{:?}", row.iter().map(shorten).collect::<Vec<_>>()));
    let Some(row) = missing.first() else {
        return extra.first().map(|row| format!("{counts}; only the copy has {}", describe(row)));
    };
    let unequal = |other: &Row| (0..row.len()).filter(|place| row[*place] != other[*place]).collect::<Vec<_>>();
    Some(match extra.iter().min_by_key(|other| unequal(other).len()).filter(|_| missing.len() == extra.len()) {
        Some(nearest) => unequal(nearest).into_iter().fold(counts, |all, place| {
            let label = place.checked_sub(2).map_or(["n", "p"][place % 2], |place| &labels[place]);
            format!("{all}; {label} is {:?}, and {:?} in the copy", shorten(&row[place]), shorten(&nearest[place]))
        }),
        None => format!("{counts}; the copy lacks {}", describe(row)),
    })
}

/// Returns the rows that are more often in `rows` than in `others`. Both are sorted.
fn surplus<'a>(rows: &'a [Row], others: &[Row]) -> Vec<&'a Row> {
    let mut others = others.iter().peekable();
    let is_surplus = |row: &&Row| {
        while others.next_if(|other| other < row).is_some() {}
        others.next_if(|other| other == row).is_none()
    };
    rows.iter().filter(is_surplus).collect()
}

fn shorten(text: &Option<String>) -> String {
    text.as_ref().map_or("NULL".to_owned(), |text| format!("{text:.60}"))
}
