//! The defaults of fields: whether they are valid, and their bytes.

use super::binary::{write_length, write_long, write_prefixed};
use super::model::{Field, Model, Record, Shape};
use crate::json_tree::Tree;
use crate::{SchemaError, TypeId, limits};
use millrace_model::IntoOrdered as _;

/// The values and bytes in all defaults of a schema. A default of a record includes those of its fields, so a short text can mean very many.
const STEPS: usize = limits::REFERENCED_BYTES;
/// The steps that a value counts, besides its bytes.
const VALUE: usize = 8;

/// Returns [`Field::fallback`] for each of [`Model::fields`]: its default if that can be written, or else null if its type allows that.
pub(super) fn fallbacks(model: &Model) -> Result<Vec<Option<Box<[u8]>>>, SchemaError> {
    let mut writer = Writer { model, out: Vec::new(), steps: 0, accepts_any_text: false };
    let fallback = |(_, field): (_, &Field)| {
        let bytes = field.default.iter().chain([&Tree::Null]).find_map(|value| writer.whole(field.of, value));
        writer.check_steps().map(|()| bytes)
    };
    model.fields().map(fallback).collect()
}

/// Tells whether two defaults are the same value. It has one limit for all that it compares.
pub(super) struct Comparison<'a>(Writer<'a>);

impl<'a> Comparison<'a> {
    pub fn new(model: &'a Model) -> Self {
        Self(Writer { model, out: Vec::new(), steps: 0, accepts_any_text: true })
    }

    /// Returns true if both have the same bytes, or if neither has the type. In doubt it returns false.
    pub fn is_same(&mut self, id: TypeId, one: &Tree, other: &Tree) -> bool {
        one == other || self.0.whole(id, one) == self.0.whole(id, other) && self.0.check_steps().is_ok()
    }
}

/// Fails if Java refuses a default.
pub(super) fn check(model: &Model) -> Result<(), SchemaError> {
    let mut writer = Writer { model, out: Vec::new(), steps: 0, accepts_any_text: true };
    for (record, field) in model.fields() {
        if field.default.as_ref().is_some_and(|default| writer.whole(field.of, default).is_none()) {
            writer.check_steps()?;
            let (record, field) = (record.name(), &field.name);
            return Err(SchemaError::new(format!(
                "record {record:.200}: field {field:.100}: the default does not have its type"
            )));
        }
    }
    Ok(())
}

struct Writer<'a> {
    model: &'a Model,
    out: Vec<u8>,
    steps: usize,
    /// Java does not check the symbol of an enum, the size of a fixed, and the characters of bytes.
    accepts_any_text: bool,
}

impl Writer<'_> {
    fn check_steps(&self) -> Result<(), SchemaError> {
        let reason = "the defaults are too large once those of nested records are filled in";
        if self.steps > STEPS { Err(SchemaError::new(reason.to_owned())) } else { Ok(()) }
    }

    fn whole(&mut self, id: TypeId, value: &Tree) -> Option<Box<[u8]>> {
        self.out.clear();
        self.value(id, value, 0).map(|()| self.out.as_slice().into())
    }

    fn value(&mut self, id: TypeId, value: &Tree, depth: usize) -> Option<()> {
        self.steps += VALUE + value.as_str().map_or(0, str::len) + value.members().len();
        self.steps += if let Tree::Number(digits) = value { digits.len() } else { 0 };
        if self.steps > STEPS || depth > limits::DEPTH {
            return None;
        }
        match (&self.model[id].shape, value) {
            (Shape::Null, Tree::Null) => {}
            (Shape::Boolean, Tree::Bool(value)) => self.out.push(u8::from(*value)),
            (Shape::Int, _) => write_long(value.as_integer::<i32>()?.into(), &mut self.out),
            (Shape::Long, _) => write_long(value.as_integer()?, &mut self.out),
            (Shape::Float, _) => self.out.extend((value.as_double()? as f32).to_le_bytes()),
            (Shape::Double, _) => self.out.extend(value.as_double()?.to_le_bytes()),
            (Shape::Bytes | Shape::Fixed(_) | Shape::Enum(_), Tree::String(_)) if self.accepts_any_text => {}
            (Shape::String, Tree::String(text)) => self.prefixed(text.as_bytes()),
            (Shape::Bytes, Tree::String(text)) => self.prefixed(&latin1(text)?),
            (Shape::Fixed(size), Tree::String(text)) => self.out.extend(latin1(text).filter(|it| it.len() == *size)?),
            (Shape::Enum(it), Tree::String(text)) => write_length(*it.positions.get(text.as_bytes())?, &mut self.out),
            (Shape::Array(items), Tree::Array(all)) => self.block(*items, all.iter().map(|it| (None, it)), depth)?,
            (Shape::Map(values), Tree::Object(_)) => {
                self.block(*values, value.members().iter().map(|(key, value)| (Some(key), value)), depth)?;
            }
            (Shape::Record(record), Tree::Object(_)) => self.record(record, value.members(), depth)?,
            (Shape::Union(union), _) => {
                let start = self.out.len();
                return union.branches.iter().enumerate().find_map(|(position, branch)| {
                    self.out.truncate(start);
                    write_length(position, &mut self.out);
                    self.value(*branch, value, depth)
                });
            }
            _ => return None,
        }
        Some(())
    }

    fn prefixed(&mut self, bytes: &[u8]) {
        self.steps += bytes.len();
        write_prefixed(bytes, &mut self.out);
    }

    fn block<'t>(
        &mut self,
        id: TypeId,
        entries: impl ExactSizeIterator<Item = (Option<&'t String>, &'t Tree)>,
        depth: usize,
    ) -> Option<()> {
        if entries.len() > 0 {
            write_length(entries.len(), &mut self.out);
        }
        for (key, value) in entries {
            key.into_iter().for_each(|key| self.prefixed(key.as_bytes()));
            self.value(id, value, depth + 1)?;
        }
        self.out.push(0);
        Some(())
    }

    fn record(&mut self, record: &Record, members: &[(String, Tree)], depth: usize) -> Option<()> {
        self.steps += members.iter().map(|(name, _)| VALUE + name.len()).sum::<usize>();
        let given = members.iter().map(|(name, value)| (name, value)).into_map();
        record.fields.iter().try_for_each(|field| {
            self.value(field.of, given.get(&field.name).copied().or(field.default.as_ref())?, depth + 1)
        })
    }
}

/// Returns the bytes that the characters of a default stand for.
fn latin1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|character| u8::try_from(character).ok()).collect()
}
