//! Takes a valid payload apart, without converting it.

use super::binary::{Blocks, Input};
use super::decode;
use super::model::{Model, Shape};
use crate::{TypeId, ValueError, limits};

/// A value in a payload, behind the index of its branch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Value<'a> {
    /// Its type, which is not a union.
    pub of: TypeId,
    /// All branches of the union that it is a value of. It is empty without a union.
    pub branches: &'a [TypeId],
    pub bytes: &'a [u8],
}

impl<'a> Value<'a> {
    /// Reads the next value, which has this type.
    pub fn read(model: &'a Model, of: TypeId, input: &mut Input<'a>) -> Result<Self, ValueError> {
        let invalid = || ValueError::new("the bytes are not a value of the type");
        let (of, branches) = match &model[of].shape {
            Shape::Union(union) => (*union.branches.get(input.length()?).ok_or_else(invalid)?, &union.branches[..]),
            _ => (of, &[][..]),
        };
        let rest = decode::skip(model, of, *input).ok_or_else(invalid)?;
        Ok(Self { of, branches, bytes: input.take(input.0.len() - rest.0.len())? })
    }

    /// Returns the fields of a record, the elements of an array or the entries of a map, each with its name or key. Other values have none.
    pub fn parts(self, model: &'a Model) -> Result<Vec<(&'a [u8], Self)>, ValueError> {
        let (mut input, mut parts, shape) = (Input(self.bytes), Vec::new(), &model[self.of].shape);
        match shape {
            Shape::Record(record) => {
                for field in &record.fields {
                    let value = Self::read(model, field.of, field.absent_value().as_mut().unwrap_or(&mut input))?;
                    parts.push((field.name.as_bytes(), value));
                }
            }
            Shape::Array(of) | Shape::Map(of) => {
                let mut blocks = Blocks::default();
                while blocks.next(&mut input, limits::EMPTY_ELEMENTS)? {
                    let key = if matches!(shape, Shape::Map(_)) { input.prefixed()? } else { &[] };
                    parts.push((key, Self::read(model, *of, &mut input)?));
                }
            }
            _ => {}
        }
        Ok(parts)
    }

    pub fn json(self, model: &Model) -> Result<Vec<u8>, ValueError> {
        decode::json_of(model, self.of, Input(self.bytes))
    }

    /// Returns the other branches of its union that have the same shape, such as the other records.
    pub fn rivals(self, model: &'a Model) -> impl Iterator<Item = TypeId> + 'a {
        let shape = model[self.of].shape.keyword();
        self.branches.iter().copied().filter(move |id| *id != self.of && model[*id].shape.keyword() == shape)
    }
}
