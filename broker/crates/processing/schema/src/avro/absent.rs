//! Gives an earlier version the fields that later ones have added, so that its JSON shows their defaults.
//!
//! Such an *absent* field takes no bytes. So the schema still reads and writes the payloads of the earlier version.

use super::AvroSchema;
use super::binary::Input;
use super::model::{Field, Model, Node, Shape};
use crate::{TypeId, ValueError};
use std::collections::BTreeMap;

/// A field of a later version, and the record of the earlier one that lacks it.
pub(crate) struct AddedField<'a> {
    pub record: TypeId,
    pub later: &'a AvroSchema,
    pub later_record: TypeId,
    pub name: &'a str,
}

impl AvroSchema {
    /// Returns the same schema with those of the fields that have a default, unless none has.
    pub fn with_absent(&self, added: &[AddedField<'_>]) -> Option<Self> {
        let mut model = self.model.clone();
        let count = added.iter().filter_map(|field| model.add_absent(field)).count();
        (count > 0).then(|| Self::new(model))
    }
}

impl Model {
    fn add_absent(&mut self, &AddedField { record, later, later_record, name }: &AddedField<'_>) -> Option<()> {
        let Shape::Record(theirs) = &later.model[later_record].shape else { return None };
        let field = theirs.fields.get(*theirs.positions.get(name.as_bytes())?)?;
        field.default.as_ref().and(field.fallback.as_ref())?;
        let of = self.import(&later.model, field.of, &mut BTreeMap::new());
        let Shape::Record(own) = &mut self.nodes.get_mut(record.0)?.shape else { return None };
        own.positions.insert(name.as_bytes().into(), own.fields.len());
        let key = Field::key(name, own.fields.is_empty());
        own.fields.push(Field { of, key, is_absent: true, aliases: Vec::new(), ..field.clone() });
        Some(())
    }

    /// Copies a type of another model with its parts. `copied` has the new positions of those that are here already.
    fn import(&mut self, other: &Self, id: TypeId, copied: &mut BTreeMap<TypeId, TypeId>) -> TypeId {
        if let Some(own) = copied.get(&id) {
            return *own;
        }
        let (own, mut node) = (TypeId(self.nodes.len()), other[id].clone());
        copied.insert(id, own);
        self.nodes.push(Node::plain(Shape::Null));
        let parts = match &mut node.shape {
            Shape::Array(part) | Shape::Map(part) => vec![part],
            Shape::Record(record) => record.fields.iter_mut().map(|field| &mut field.of).collect(),
            Shape::Union(union) => {
                let candidates = union.by_kind.iter_mut().flatten().map(|(_, branch)| branch);
                union.branches.iter_mut().chain(candidates).collect()
            }
            _ => Vec::new(),
        };
        for part in parts {
            *part = self.import(other, *part, copied);
        }
        self.nodes.splice(own.0..=own.0, [node]);
        own
    }
}

impl Field {
    /// Returns the bytes of its value if it is absent.
    #[inline]
    pub(super) fn absent_value(&self) -> Option<Input<'_>> {
        if self.is_absent { self.fallback.as_deref().map(Input) } else { None }
    }

    /// Takes back the value that was written from `start` on, if the field is absent. It must be the default.
    pub(super) fn unwrite(&self, out: &mut Vec<u8>, start: usize) -> Result<(), ValueError> {
        match self.absent_value() {
            Some(default) if out.split_off(start) != default.0 => {
                Err(ValueError::new("only a later version of the schema has this field"))
            }
            _ => Ok(()),
        }
    }
}
