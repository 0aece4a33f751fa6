//! A parsed schema: a list of types that name each other by position. It has what reading and writing values needs at hand.

use crate::json_tree::{Members, Tree, member};
use crate::{Type, TypeId, Types};
use json_scan::Kind;
use std::collections::{BTreeMap, BTreeSet};

/// The types of a schema and its references.
#[derive(Clone, Debug)]
pub struct Model {
    pub(super) nodes: Vec<Node>,
    pub(super) root: TypeId,
    /// The outermost types of the references.
    pub referenced: BTreeSet<TypeId>,
}

impl std::ops::Index<TypeId> for Model {
    type Output = Node;

    #[inline]
    #[expect(clippy::indexing_slicing, reason = "the parser gives out only positions of nodes")]
    fn index(&self, id: TypeId) -> &Node {
        &self.nodes[id.0]
    }
}

/// One type.
#[derive(Clone, Debug)]
pub struct Node {
    /// What decides its bytes.
    pub shape: Shape,
    /// A `decimal` has a precision and a scale, and a `big-decimal` has neither.
    pub(super) logical: Option<Box<Type>>,
    /// A record, an enum and a fixed have one.
    pub(super) title: Option<Box<Title>>,
    /// The attributes that Avro does not reserve, in their order.
    pub(super) properties: Members,
}

/// What decides the bytes of a type.
#[derive(Clone, Debug)]
#[repr(u8)]
pub enum Shape {
    /// `null`.
    Null,
    /// `boolean`.
    Boolean,
    /// `int`.
    Int,
    /// `long`.
    Long,
    /// `float`.
    Float,
    /// `double`.
    Double,
    /// `bytes`.
    Bytes,
    /// `string`.
    String,
    /// A `fixed` of this size.
    Fixed(usize),
    /// An `enum`.
    Enum(Box<Enum>),
    /// An `array` with these items.
    Array(TypeId),
    /// A `map` with these values.
    Map(TypeId),
    /// A `record`.
    Record(Box<Record>),
    /// A union.
    Union(Box<Union>),
}

pub(super) const PRIMITIVES: [Shape; 8] =
    [Shape::Null, Shape::Boolean, Shape::Int, Shape::Long, Shape::Float, Shape::Double, Shape::Bytes, Shape::String];

/// The names and the description of a named type.
#[derive(Clone, Debug)]
pub(super) struct Title {
    pub name: Name,
    pub aliases: Vec<Name>,
    pub doc: Option<String>,
}

/// A full name. It does not begin with the dot of an empty namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(pub String);

/// The definition of an enum.
#[derive(Clone, Debug)]
pub struct Enum {
    /// Its symbols, in their order.
    pub symbols: Vec<String>,
    pub(super) positions: Positions,
    pub(super) default: Option<String>,
}

/// The definition of a record.
#[derive(Clone, Debug)]
pub struct Record {
    /// Its fields, in their order.
    pub fields: Vec<Field>,
    pub(super) positions: Positions,
    /// True if its type is written as `error`.
    pub is_error: bool,
}

/// The positions of fields or symbols by their names.
pub(super) type Positions = BTreeMap<Box<[u8]>, usize>;

/// A field of a record.
#[derive(Clone, Debug)]
pub struct Field {
    /// Its name.
    pub name: String,
    /// Its type.
    pub of: TypeId,
    /// What precedes its value in JSON: a comma unless it is the first field, the name in quotes, and a colon.
    pub key: Box<[u8]>,
    /// The bytes that are written if the JSON lacks the field.
    pub fallback: Option<Box<[u8]>>,
    /// True if only a later version has it. Payloads then lack it, and its value is the fallback.
    pub(super) is_absent: bool,
    pub(super) default: Option<Tree>,
    /// Its description.
    pub doc: Option<String>,
    /// The sort order, unless it is `ascending`.
    pub order: Option<&'static str>,
    /// Its earlier names.
    pub aliases: Vec<String>,
    pub(super) properties: Members,
}

/// The definition of a union.
#[derive(Clone, Debug)]
pub struct Union {
    /// Its branches, in their order.
    pub branches: Vec<TypeId>,
    /// For each kind of JSON, the branches that can have it, with their positions.
    pub by_kind: [Vec<(usize, TypeId)>; 7],
}

impl Union {
    /// Returns the branches that can have a kind of JSON.
    #[inline]
    pub fn candidates(&self, kind: Kind) -> &[(usize, TypeId)] {
        self.by_kind.get(kind as usize).map_or(&[], Vec::as_slice)
    }
}

impl Name {
    pub fn namespace(&self) -> Option<&str> {
        self.0.rsplit_once('.').map(|(namespace, _)| namespace)
    }

    /// Returns the name without its namespace.
    pub fn simple(&self) -> &str {
        self.0.rsplit_once('.').map_or(&self.0, |(_, simple)| simple)
    }
}

impl Title {
    /// Returns an alias as Java compares and sorts it: with a leading dot if only the alias has no namespace.
    pub fn spell(&self, alias: &Name) -> String {
        let dot = if alias.namespace().is_none() && self.name.namespace().is_some() { "." } else { "" };
        format!("{dot}{}", alias.0)
    }
}

impl Shape {
    /// Returns its name in a schema.
    pub const fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Fixed(_) => "fixed",
            Self::Enum(_) => "enum",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Record(_) => "record",
            Self::Union(_) => "union",
        }
    }
}

impl Node {
    /// Creates a type without a name and properties.
    pub const fn plain(shape: Shape) -> Self {
        Self { shape, logical: None, title: None, properties: Vec::new() }
    }

    /// Returns its full name, or else its keyword.
    pub fn name(&self) -> &str {
        self.title.as_ref().map_or(self.shape.keyword(), |title| &title.name.0)
    }

    pub(super) fn is_decimal(&self) -> bool {
        matches!(self.logical.as_deref(), Some(Type::Decimal { .. }))
    }

    pub(super) fn is_uuid(&self) -> bool {
        matches!(self.logical.as_deref(), Some(Type::Uuid))
    }

    /// Returns the kinds of JSON that can be its values.
    pub fn kinds(&self) -> &'static [Kind] {
        match self.shape {
            Shape::Null => &[Kind::Null],
            Shape::Boolean => &[Kind::True, Kind::False],
            Shape::Int | Shape::Long => &[Kind::Number],
            Shape::Float | Shape::Double => &[Kind::Number, Kind::String],
            _ if self.is_decimal() => &[Kind::Number, Kind::String],
            Shape::Bytes | Shape::String | Shape::Fixed(_) | Shape::Enum(_) => &[Kind::String],
            Shape::Array(_) => &[Kind::Array],
            Shape::Map(_) | Shape::Record(_) => &[Kind::Object],
            Shape::Union(_) => &[],
        }
    }

    fn common_type(&self, model: &Model) -> Type {
        match &self.shape {
            _ if let Some(logical) = self.logical.as_deref() => logical.clone(),
            Shape::Null => Type::Null,
            Shape::Boolean => Type::Boolean,
            Shape::Int => Type::Integer { bits: 32, is_signed: true },
            Shape::Long => Type::Integer { bits: 64, is_signed: true },
            Shape::Float => Type::Float { bits: 32 },
            Shape::Double => Type::Float { bits: 64 },
            Shape::Bytes | Shape::Fixed(_) => Type::Bytes,
            Shape::String => Type::Text,
            Shape::Enum(choice) => Type::Enum(choice.symbols.clone()),
            Shape::Array(items) => Type::Array(*items),
            Shape::Map(values) => Type::Map(*values),
            Shape::Record(record) => {
                let fields = record.fields.iter().map(|field| field.common_field(model)).collect();
                Type::Record { name: self.name().to_owned(), fields, is_open: false }
            }
            Shape::Union(union) => Type::Union(union.branches.clone()),
        }
    }
}

impl Record {
    /// Gives the field at a position another name, and keeps the old one as an alias.
    pub(super) fn rename(&mut self, at: usize, name: &str) {
        let Some(field) = self.fields.get_mut(at) else { return };
        self.positions.remove(field.name.as_bytes());
        self.positions.insert(name.as_bytes().into(), at);
        field.key = Field::key(name, at == 0);
        field.aliases.push(std::mem::replace(&mut field.name, name.to_owned()));
    }
}

impl Field {
    /// Returns the [`Field::key`] for a name.
    pub(super) fn key(name: &str, is_first: bool) -> Box<[u8]> {
        format!("{}\"{name}\":", if is_first { "" } else { "," }).into_bytes().into()
    }

    /// Tags select what is masked, so they also count if they are one text, or stand in the field's type, its items or its values. Those of a record
    /// are not its fields'.
    fn common_field(&self, model: &Model) -> crate::Field {
        let (mut open, mut properties) = (vec![self.of], Vec::new());
        while let Some(node) = open.pop().map(|id| &model[id]) {
            match &node.shape {
                Shape::Record(_) => continue,
                Shape::Union(union) => open.extend(union.branches.iter().rev()),
                Shape::Array(inner) | Shape::Map(inner) => open.push(*inner),
                _ => {}
            }
            properties.push(&node.properties);
        }
        let lists = properties.into_iter().chain([&self.properties]).filter_map(|it| member(it, "confluent:tags"));
        let tags = lists.flat_map(|list| list.as_array().unwrap_or(std::slice::from_ref(list)));
        let tags = tags.map(|tag| tag.as_str().map_or_else(|| tag.to_string(), str::to_owned)).collect();
        crate::Field { name: self.name.clone(), of: self.of, is_required: self.fallback.is_none(), tags }
    }
}

impl Model {
    /// Returns its types in the terms of all formats, at the same positions.
    pub fn types(&self) -> Types {
        Types(self.nodes.iter().map(|node| node.common_type(self)).collect())
    }

    /// Returns the fields of all records, each with its record.
    pub fn fields(&self) -> impl Iterator<Item = (&Node, &Field)> {
        self.nodes.iter().flat_map(|node| {
            let fields = if let Shape::Record(record) = &node.shape { &record.fields[..] } else { &[] };
            fields.iter().map(move |field| (node, field))
        })
    }
}
