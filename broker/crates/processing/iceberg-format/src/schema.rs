//! The columns of a table and their types.

use crate::error::{FormatError, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The id of a field. It is unique in a table, and never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display)]
#[serde(transparent)]
pub struct FieldId(pub i32);

impl FieldId {
    /// The id of a new field until [`Schema::assign_ids`] replaces it.
    pub const UNASSIGNED: Self = Self(-1);
}

/// A type, with the [`Cell`](crate::Cell) that holds its values. `FromStr` parses the names of the primitive types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// `Boolean`.
    Boolean,
    /// `Integer` of 32 bits.
    Int,
    /// `Integer`.
    Long,
    /// `Float` that was converted from an `f32`.
    Float,
    /// `Float`.
    Double,
    /// `Bytes`: the unscaled number as 16 big-endian bytes.
    Decimal {
        /// The number of digits, from 1 to 38.
        precision: u32,
        /// The number of digits after the point, at most `precision`.
        scale: u32,
    },
    /// `Integer` of 32 bits: days since 1970.
    Date,
    /// `Integer`: microseconds since midnight.
    Time,
    /// `Integer`: microseconds since 1970, without a time zone.
    Timestamp,
    /// `Integer`: microseconds since 1970 in UTC.
    Timestamptz,
    /// `Bytes`. The producer of the row must check that they are UTF-8.
    String,
    /// 16 `Bytes`.
    Uuid,
    /// This number of `Bytes`.
    Fixed(u32),
    /// `Bytes`.
    Binary,
    /// `Nested`: the fields by position. Missing fields at the end are null.
    Struct(Vec<Field>),
    /// `Nested`: the elements. The field is named `element`.
    List(Box<Field>),
    /// `Nested`: keys and values in turn. The fields are named `key` and `value`.
    Map(Box<[Field; 2]>),
}

impl Type {
    /// Returns a list whose element has no id yet.
    pub fn list(element: Self, required: bool) -> Self {
        Self::List(Box::new(Field::new(FieldId::UNASSIGNED, "element", element, required)))
    }

    /// Returns a map whose key and value have no ids yet.
    pub fn map(key: Self, value: Self, value_required: bool) -> Self {
        let id = FieldId::UNASSIGNED;
        Self::Map(Box::new([Field::new(id, "key", key, true), Field::new(id, "value", value, value_required)]))
    }

    /// Returns true unless it is a struct, a list or a map.
    pub const fn is_primitive(&self) -> bool {
        !matches!(self, Self::Struct(_) | Self::List(_) | Self::Map(_))
    }

    /// Returns the fields of a struct, the element of a list, or the key and the value of a map.
    pub fn fields(&self) -> &[Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(element) => std::slice::from_ref(element),
            Self::Map(entry) => entry.as_slice(),
            _ => &[],
        }
    }

    /// Like [`Self::fields`], to change them.
    pub fn fields_mut(&mut self) -> &mut [Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(element) => std::slice::from_mut(element),
            Self::Map(entry) => entry.as_mut_slice(),
            _ => &mut [],
        }
    }

    /// Returns true if `wider` is the same type, or a primitive type to which a column of this type may be promoted.
    pub fn promotes_to(&self, wider: &Self) -> bool {
        match (self, wider) {
            (Self::Int, Self::Long) | (Self::Float, Self::Double) => true,
            (Self::Decimal { precision, scale }, Self::Decimal { precision: more, scale: same }) => {
                precision <= more && scale == same
            }
            _ => self == wider,
        }
    }

    /// Returns the reason why Parquet cannot store the type.
    pub(crate) fn defect(&self) -> Option<&'static str> {
        match *self {
            Self::Struct(ref fields) if fields.is_empty() => Some("a struct needs at least one field"),
            Self::Decimal { precision, scale } if !(1..=38).contains(&precision) || scale > precision => {
                Some("a decimal needs a precision from 1 to 38, and a scale that is not larger")
            }
            Self::Fixed(length) if length.cast_signed() < 1 => Some("a fixed type needs a length from 1 to 2147483647"),
            _ => None,
        }
    }
}

/// A column, or a part of a nested type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its id.
    pub id: FieldId,
    /// Its name.
    pub name: String,
    /// Its type.
    pub of: Type,
    /// True if it cannot be null.
    pub required: bool,
    /// Its description.
    pub doc: Option<String>,
}

impl Field {
    /// Creates a field without a description.
    pub fn new(id: FieldId, name: &str, of: Type, required: bool) -> Self {
        Self { id, name: name.to_owned(), of, required, doc: None }
    }
}

/// One version of the columns of a table. Serde reads and writes it as the JSON of the specification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schema {
    /// Its id among the schemas of the table, which the catalog assigns.
    pub schema_id: i32,
    /// The fields that identify a row. They are required, primitive, not floats, and nested only in required structs.
    pub identifier_field_ids: Vec<FieldId>,
    /// The columns.
    pub fields: Vec<Field>,
}

impl Schema {
    /// How deep types can nest. A struct takes three of the 128 levels that the parser of JSON allows.
    pub const MAX_DEPTH: usize = 32;

    /// Creates a schema with the id 0 and without identifier fields.
    pub const fn new(fields: Vec<Field>) -> Self {
        Self { schema_id: 0, identifier_field_ids: Vec::new(), fields }
    }

    /// Returns the fields at all depths with their full names, such as `address.city` or `tags.element`.
    pub fn all_fields(&self) -> Vec<(String, &Field)> {
        fn visit<'a>(prefix: &str, fields: &'a [Field], all: &mut Vec<(String, &'a Field)>) {
            for field in fields {
                all.push((format!("{prefix}{}", field.name), field));
                visit(&format!("{prefix}{}.", field.name), field.of.fields(), all);
            }
        }
        let mut all = Vec::new();
        visit("", &self.fields, &mut all);
        all
    }

    /// Returns the field with an id, at any depth.
    pub fn field(&self, id: FieldId) -> Option<&Field> {
        fn find(fields: &[Field], id: FieldId) -> Option<&Field> {
            fields.iter().find_map(|field| if field.id == id { Some(field) } else { find(field.of.fields(), id) })
        }
        find(&self.fields, id)
    }

    /// Returns the field with a full name.
    pub fn field_named(&self, name: &str) -> Option<&Field> {
        self.all_fields().into_iter().find(|it| it.0 == name).map(|it| it.1)
    }

    /// Returns the full name of a field.
    pub fn name_of(&self, id: FieldId) -> Option<String> {
        self.all_fields().into_iter().find(|it| it.1.id == id).map(|it| it.0)
    }

    /// Returns the positions that lead to a field, for [`crate::Rows::at`]. A field in a list or a map has none.
    pub fn path(&self, id: FieldId) -> Option<Vec<usize>> {
        fn find(fields: &[Field], id: FieldId) -> Option<Vec<usize>> {
            fields.iter().enumerate().find_map(|(position, field)| match &field.of {
                _ if field.id == id => Some(vec![position]),
                Type::Struct(inner) => find(inner, id).map(|rest| [vec![position], rest].concat()),
                _ => None,
            })
        }
        find(&self.fields, id)
    }

    /// Returns the highest id of its fields, or 0.
    pub fn highest_field_id(&self) -> FieldId {
        self.all_fields().iter().map(|it| it.1.id).fold(FieldId(0), Ord::max)
    }

    /// Gives the ids after `last` to the fields that are [`FieldId::UNASSIGNED`], and returns the new last id.
    /// It numbers them as Java's catalogs number the fields of a new table.
    pub fn assign_ids(&mut self, mut last: FieldId) -> FieldId {
        fn assign(fields: &mut [Field], last: &mut FieldId) {
            for field in fields.iter_mut().filter(|it| it.id == FieldId::UNASSIGNED) {
                last.0 = last.0.saturating_add(1);
                field.id = *last;
            }
            fields.iter_mut().for_each(|field| assign(field.of.fields_mut(), last));
        }
        assign(&mut self.fields, &mut last);
        last
    }

    /// Returns a projection with only these fields and the structs around them, in the order of this schema.
    #[must_use]
    pub fn select(&self, ids: &[FieldId]) -> Self {
        fn select(fields: &[Field], ids: &[FieldId]) -> Vec<Field> {
            let selected = fields.iter().filter_map(|field| match &field.of {
                _ if ids.contains(&field.id) => Some(field.clone()),
                Type::Struct(inner) => Some(select(inner, ids))
                    .filter(|inner| !inner.is_empty())
                    .map(|inner| Field::new(field.id, &field.name, Type::Struct(inner), field.required)),
                _ => None,
            });
            selected.collect()
        }
        Self::new(select(&self.fields, ids))
    }

    /// Returns true if the schemas differ at most in their own ids and in the order of their identifier fields.
    pub fn same_as(&self, other: &Self) -> bool {
        self.fields == other.fields
            && BTreeSet::from_iter(&self.identifier_field_ids) == BTreeSet::from_iter(&other.identifier_field_ids)
    }

    /// Returns true if the specification allows a field among the identifier fields.
    pub fn can_identify(&self, id: FieldId) -> bool {
        fn allows(fields: &[Field], id: FieldId) -> bool {
            fields.iter().filter(|it| it.required).any(|field| match &field.of {
                Type::Struct(inner) => allows(inner, id),
                Type::Float | Type::Double | Type::List(_) | Type::Map(_) => false,
                _ => field.id == id,
            })
        }
        allows(&self.fields, id)
    }

    /// Checks that a table can have this schema.
    ///
    /// # Errors
    /// Fails if ids or full names are not unique, Parquet cannot store a type, or an identifier field is not allowed.
    pub fn check(&self) -> Result<()> {
        fn depth(fields: &[Field]) -> usize {
            fields.iter().map(|field| 1 + depth(field.of.fields())).max().unwrap_or(0)
        }
        match depth(&self.fields) {
            0 => return Err(FormatError::Invalid("a table needs at least one column".into())),
            1..=Self::MAX_DEPTH => {}
            _ => return Err(FormatError::Invalid(format!("the columns nest deeper than {} levels", Self::MAX_DEPTH))),
        }
        let (mut ids, mut names) = (BTreeSet::new(), BTreeSet::new());
        for (name, field) in self.all_fields() {
            let defect = (field.of.defect())
                .or((field.id.0 < 0 || !ids.insert(field.id)).then_some("it has no id of its own"))
                .or((!names.insert(name.clone())).then_some("another column has the same full name"));
            if let Some(defect) = defect {
                return Err(FormatError::Invalid(format!("the column `{name}` is not valid: {defect}")));
            }
        }
        self.identifier_field_ids.iter().find(|id| !self.can_identify(**id)).map_or(Ok(()), |id| {
            Err(FormatError::Invalid(format!(
                "the column `{}` cannot identify rows: it must be required, primitive and not a float",
                self.name_of(*id).unwrap_or_else(|| id.to_string())
            )))
        })
    }
}
