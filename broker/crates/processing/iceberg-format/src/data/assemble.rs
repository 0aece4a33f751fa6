//! Matches a projection with the columns of a file by field id, and assembles nested values from their levels.

use super::cursor::{ColumnCursor, Conversion};
use super::damaged;
use crate::error::{FormatError, Result};
use crate::{Cell, DefaultValue, Field, Rows, Schema, Span, Type};
use parquet::basic::Repetition;
use parquet::schema::types::{SchemaDescriptor, Type as ParquetType};
use std::ops::Range;

/// A dictionary lets a small file describe a row of any size.
const MAX_ROW_BYTES: usize = 256 << 20;

/// The fields of a row, a struct, a list's element or a map's entry.
struct Group {
    /// A field that the file does not have is `None`.
    fields: Vec<Option<Assembler>>,
    /// The values of those that have a default, with their positions.
    defaults: Vec<(usize, DefaultValue)>,
    repetition: i16,
    /// If the file has none of the fields, the cursor of another column, whose levels tell where the group is null.
    witness: Option<usize>,
}

enum Nesting {
    Primitive,
    Struct(Group),
    Repeated(Group),
}

struct Assembler {
    name: String,
    /// The definition level at which it is not null.
    definition: i16,
    cursors: Range<usize>,
    nesting: Nesting,
}

/// A place in the schema of the file.
#[derive(Clone, Copy, Default)]
struct Place {
    first_column: usize,
    definition: i16,
    repetition: i16,
}

/// How the rows of a projection are read from one file.
pub struct Assembly {
    /// The column of the file for each cursor.
    pub columns: Vec<(usize, Conversion)>,
    root: Group,
}

struct Matcher<'a> {
    file: &'a SchemaDescriptor,
    columns: Vec<(usize, Conversion)>,
}

fn column_count(stored: &ParquetType) -> usize {
    if stored.is_primitive() { 1 } else { stored.get_fields().iter().map(|it| column_count(it)).sum() }
}

impl Matcher<'_> {
    fn group(&mut self, fields: &[Field], stored: &ParquetType, place: Place) -> Result<Group> {
        let (mut by_id, mut first_column) = (std::collections::BTreeMap::new(), place.first_column);
        for child in stored.get_fields() {
            if !child.get_basic_info().has_id() {
                return Err(FormatError::Unsupported(format!(
                    "the column `{:.100}` of the Parquet file has no field id; \
                     rewrite the file with the engine that imported it",
                    child.name()
                )));
            }
            by_id.insert(child.get_basic_info().id(), (child, Place { first_column, ..place }));
            first_column += column_count(child);
        }
        let first = self.columns.len();
        let lacking = fields.iter().enumerate().filter(|(_, field)| !by_id.contains_key(&field.id.0));
        let defaults = lacking.filter_map(|(at, field)| Some((at, DefaultValue::of(field)?.1))).collect();
        let fields = fields.iter().map(|field| match by_id.get(&field.id.0) {
            Some((child, place)) if column_count(child) > 0 => self.field(field, child, *place).map(Some),
            _ if field.required => Err(damaged(format!("it lacks the required column `{}`", field.name))),
            _ => Ok(None),
        });
        let fields = fields.collect::<Result<_>>()?;
        let witness = (self.columns.len() == first).then_some(first);
        self.columns.extend(witness.map(|_| (place.first_column, Conversion::Unchanged)));
        Ok(Group { fields, defaults, repetition: place.repetition, witness })
    }

    fn field(&mut self, field: &Field, stored: &ParquetType, mut place: Place) -> Result<Assembler> {
        let (name, of, first) = (&field.name, &field.of, self.columns.len());
        let mismatch =
            || FormatError::Unsupported(format!("the column `{name}` of the Parquet file cannot be read as {of}"));
        let is_repeated = |it: &ParquetType| it.get_basic_info().repetition() == Repetition::REPEATED;
        place.definition += i16::from(stored.get_basic_info().repetition() == Repetition::OPTIONAL);
        let nesting = match of {
            _ if is_repeated(stored) || of.is_primitive() != stored.is_primitive() => return Err(mismatch()),
            Type::Struct(fields) => Nesting::Struct(self.group(fields, stored, place)?),
            Type::List(_) | Type::Map(_) => match stored.get_fields() {
                [entry] if entry.is_group() && is_repeated(entry) => {
                    let inner = Place { definition: place.definition + 1, repetition: place.repetition + 1, ..place };
                    let entry = Some(self.group(of.fields(), entry, inner)?);
                    Nesting::Repeated(entry.filter(|it| it.fields.iter().all(Option::is_some)).ok_or_else(mismatch)?)
                }
                _ => return Err(mismatch()),
            },
            _ => {
                let conversion = Conversion::between(&self.file.column(place.first_column), of).ok_or_else(mismatch)?;
                self.columns.push((place.first_column, conversion));
                Nesting::Primitive
            }
        };
        Ok(Assembler { name: name.clone(), definition: place.definition, cursors: first..self.columns.len(), nesting })
    }
}

impl Assembly {
    pub fn new(projection: &Schema, file: &SchemaDescriptor) -> Result<Self> {
        let mut matcher = Matcher { file, columns: Vec::new() };
        let root = matcher.group(&projection.fields, file.root_schema(), Place::default())?;
        Ok(Self { columns: matcher.columns, root })
    }

    /// Pushes the next row of the cursors.
    pub fn read_row(&self, cursors: &mut [ColumnCursor], rows: &mut Rows) -> Result<()> {
        let mut builder = RowBuilder { max_size: rows.size() + MAX_ROW_BYTES, cursors, rows };
        let row = builder.groups(&self.root, 1).map_err(|name| {
            damaged(format!("a value of the column `{name}` is missing, is too large or does not fit its type"))
        })?;
        rows.push(row);
        Ok(())
    }
}

struct RowBuilder<'a> {
    cursors: &'a mut [ColumnCursor],
    rows: &'a mut Rows,
    max_size: usize,
}

/// Its functions fail with the name of the field.
impl RowBuilder<'_> {
    fn groups<'a>(&mut self, group: &'a Group, count: usize) -> std::result::Result<Span, &'a str> {
        let (span, mut position) = (self.rows.reserve(count * group.fields.len()), 0);
        for _ in 0..count {
            for (at, default) in &group.defaults {
                let cell = default.add_to(self.rows);
                self.rows.set(span, position + at, cell);
            }
            for field in &group.fields {
                if let Some(field) = field {
                    let cell = self.value(field)?;
                    self.rows.set(span, position, cell);
                }
                position += 1;
            }
            if let Some(witness) = group.witness.and_then(|it| self.cursors.get_mut(it)) {
                witness.pass(1 + witness.later_repetitions().iter().take_while(|it| **it > group.repetition).count());
            }
        }
        Ok(span)
    }

    #[inline(always)]
    fn value<'a>(&mut self, field: &'a Assembler) -> std::result::Result<Cell, &'a str> {
        let name = field.name.as_str();
        let room = self.max_size.checked_sub(self.rows.size()).ok_or(name)?;
        let cursor = self.cursors.get_mut(field.cursors.start).ok_or(name)?;
        let without_values = match &field.nesting {
            _ if cursor.definition() < field.definition => Cell::Null,
            Nesting::Primitive => return cursor.take(self.rows).ok_or(name),
            Nesting::Struct(group) => return self.groups(group, 1).map(Cell::Nested),
            Nesting::Repeated(_) if cursor.definition() == field.definition => Cell::Nested(Span::EMPTY),
            Nesting::Repeated(group) => {
                let within = cursor.later_repetitions().iter().take_while(|it| **it >= group.repetition);
                let count = 1 + within.filter(|it| **it == group.repetition).count();
                return if count > room / size_of::<Cell>() {
                    Err(name)
                } else {
                    self.groups(group, count).map(Cell::Nested)
                };
            }
        };
        self.cursors.get_mut(field.cursors.clone()).ok_or(name)?.iter_mut().for_each(|it| it.pass(1));
        Ok(without_values)
    }
}
