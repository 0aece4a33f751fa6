//! The types of a schema in terms that all formats share. They describe the JSON of its values.

use std::collections::{BTreeMap, BTreeSet};

/// The position of a type in its [`Types`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeId(pub(crate) usize);

/// The types of a schema and of its references. Types can contain each other in a circle.
#[derive(Clone, Debug, Default)]
pub struct Types(pub(crate) Vec<Type>);

impl Types {
    /// Returns a type.
    pub fn get(&self, id: TypeId) -> &Type {
        self.0.get(id.0).unwrap_or(&Type::Any)
    }

    /// Returns all types.
    pub fn iter(&self) -> impl Iterator<Item = &Type> {
        self.0.iter()
    }

    /// Returns the branches of a union and of the unions in it, or else the type itself.
    pub fn branches(&self, id: TypeId) -> Vec<&Type> {
        self.branch_ids(&[id], false).into_iter().map(|id| self.get(id)).collect()
    }

    /// Returns the types that a value of these can have, without unions. With `elements`, those in its arrays are among them.
    pub(crate) fn branch_ids(&self, of: &[TypeId], elements: bool) -> Vec<TypeId> {
        let mut open: Vec<_> = of.iter().rev().copied().collect();
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        while let Some(id) = open.pop() {
            match self.get(id) {
                _ if !seen.insert(id) => {}
                Type::Union(branches) => open.extend(branches.iter().rev()),
                Type::Array(element) if elements => {
                    found.push(id);
                    open.push(*element);
                }
                _ => found.push(id),
            }
        }
        found
    }

    /// Returns these types and all that contain one of them.
    pub(crate) fn containing(&self, starts: Vec<TypeId>) -> BTreeSet<TypeId> {
        let mut parents = BTreeMap::<TypeId, Vec<TypeId>>::new();
        for (id, outer) in self.iter().enumerate().filter(|_| !starts.is_empty()) {
            let inner = match outer {
                Type::Array(inner) | Type::Map(inner) => vec![*inner],
                Type::Union(branches) => branches.clone(),
                Type::Record { fields, .. } => fields.iter().map(|field| field.of).collect(),
                _ => Vec::new(),
            };
            inner.into_iter().for_each(|inner| parents.entry(inner).or_default().push(TypeId(id)));
        }
        with_ancestors(starts, parents)
    }
}

/// Returns some nodes of a graph and all that lead to them. The graph can have circles and long chains.
pub(crate) fn with_ancestors<T: Copy + Ord>(mut open: Vec<T>, mut parents: BTreeMap<T, Vec<T>>) -> BTreeSet<T> {
    let mut found = BTreeSet::new();
    while let Some(node) = open.pop() {
        if found.insert(node) {
            open.extend(parents.remove(&node).unwrap_or_default());
        }
    }
    found
}

/// The unit of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// Milliseconds.
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
}

/// A type, with its form in JSON.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    /// Any JSON.
    Any,
    /// `null`.
    Null,
    /// `true` or `false`.
    Boolean,
    /// A number with all its digits.
    Integer {
        /// 32 or 64.
        bits: u8,
        /// Whether it can be negative.
        is_signed: bool,
    },
    /// A number, or `"NaN"`, `"Infinity"` or `"-Infinity"`.
    Float {
        /// 32 or 64.
        bits: u8,
    },
    /// A string such as `"12.30"`.
    Decimal {
        /// The most digits, if the schema limits them.
        precision: Option<u32>,
        /// The digits after the point, if the schema fixes them.
        scale: Option<u32>,
    },
    /// Any string.
    Text,
    /// A string of 36 characters.
    Uuid,
    /// A string in Base64.
    Bytes,
    /// One of these strings.
    Enum(Vec<String>),
    /// The number of days since 1970.
    Date,
    /// The number of units since midnight.
    Time(TimeUnit),
    /// The number of units since 1970.
    Timestamp {
        /// The unit.
        unit: TimeUnit,
        /// True if it is in no time zone. Otherwise it is in UTC.
        is_local: bool,
    },
    /// A string of RFC 3339.
    TimestampText,
    /// An array.
    Array(TypeId),
    /// An object with any names.
    Map(TypeId),
    /// An object with these fields.
    Record {
        /// Its full name. It is empty if the schema gives it none.
        name: String,
        /// Its fields.
        fields: Vec<Field>,
        /// Whether it can also have others.
        is_open: bool,
    },
    /// The JSON of one of these types, without its name.
    Union(Vec<TypeId>),
}

impl Type {
    /// Returns the name of the type for messages, with its article.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Any => "any value",
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Integer { bits: 32, .. } => "an int",
            Self::Integer { .. } => "a long",
            Self::Float { bits: 32 } => "a float",
            Self::Float { .. } => "a double",
            Self::Decimal { .. } => "a decimal",
            Self::Text => "a string",
            Self::Uuid => "a UUID",
            Self::Bytes => "bytes",
            Self::Enum(_) => "an enum",
            Self::Date => "a date",
            Self::Time(_) => "a time",
            Self::Timestamp { .. } | Self::TimestampText => "a timestamp",
            Self::Array(_) => "an array",
            Self::Map(_) => "a map",
            Self::Record { .. } => "a record",
            Self::Union(_) => "a union",
        }
    }
}

/// A field of a record.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// Its name in JSON.
    pub name: String,
    /// Its type. That of a field which can be absent is a union with [`Type::Null`].
    pub of: TypeId,
    /// True if JSON without the field cannot be encoded.
    pub is_required: bool,
    /// Its tags: `confluent:tags`, or in Protobuf `(confluent.field_meta).tags`.
    pub tags: Vec<String>,
}
