//! The messages of a schema with their types resolved, arranged for reading and writing values.

use super::library::Library;
use super::tree::Label;
use crate::{TypeId, ValueError};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the message that has another one as bytes.
pub const ANY: &str = "google.protobuf.Any";

/// The messages of the file, and those that they use. They refer to each other by position.
#[derive(Clone, Default)]
pub struct Plan {
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub package: String,
    /// The messages at the top level of the file.
    pub declared: Vec<usize>,
    /// The messages that the first index of a record counts.
    pub roots: Vec<usize>,
    /// What JSON can name beyond the fields.
    pub library: Library,
    /// The messages that appear in the JSON of an `Any` as objects, and not in Base64. Only a [widened](super::Widened) plan has any.
    pub opened: BTreeSet<usize>,
    /// Whether the JSON that is written is that of a [`StandardMapping`](super::StandardMapping).
    pub is_standard: bool,
}

#[expect(clippy::indexing_slicing, reason = "the positions come from the plan itself")]
impl Plan {
    #[inline]
    pub fn message(&self, id: usize) -> &Message {
        &self.messages[id]
    }

    #[inline]
    pub fn enumeration(&self, id: usize) -> &Enum {
        &self.enums[id]
    }

    /// Returns the message that the indexes of a record name.
    pub fn root(&self, indexes: &[i32]) -> Result<TypeId, ValueError> {
        let mut level = &self.roots;
        let mut found = 0;
        for index in if indexes.is_empty() { &[0] } else { indexes } {
            let message = usize::try_from(*index).ok().and_then(|index| level.get(index));
            found = *message.ok_or_else(|| match indexes {
                [] => ValueError::new("the schema has no message"),
                _ => ValueError::new(format!("the schema has no message with the indexes {indexes:?}")),
            })?;
            level = &self.message(found).nested;
        }
        Ok(TypeId(found))
    }

    /// Returns the indexes of the message with this full name.
    pub fn indexes(&self, message: &str) -> Option<Vec<i32>> {
        let wanted = message.strip_prefix('.').unwrap_or(message);
        let mut level = &self.roots;
        let mut indexes = Vec::new();
        loop {
            let (index, found, rest) = level.iter().zip(0..).find_map(|(id, index)| {
                let candidate = self.message(*id);
                let rest = wanted.strip_prefix(&candidate.name)?;
                (rest.is_empty() || rest.starts_with('.')).then_some((index, candidate, rest))
            })?;
            indexes.push(index);
            if rest.is_empty() {
                return Some(indexes);
            }
            level = &found.nested;
        }
    }

    /// Returns the message that the URL of an `Any` names.
    pub fn packed(&self, url: &[u8]) -> Option<usize> {
        self.library.messages.get(str::from_utf8(url).ok()?.rsplit('/').next()?).copied()
    }

    /// Returns that message, if it appears in the JSON of the `Any`.
    pub fn opened(&self, url: &[u8]) -> Option<&Message> {
        self.packed(url).filter(|id| self.opened.contains(id)).map(|id| self.message(id))
    }

    /// Returns true for an `Any` whose content can appear in its JSON.
    #[inline]
    pub fn opens(&self, message: &Message) -> bool {
        !self.opened.is_empty() && message.is_any
    }

    /// Returns the message that the values of a field are. That of a map is its entry.
    #[inline]
    pub fn message_of(&self, field: &Field) -> Option<&Message> {
        if let Kind::Message(id) | Kind::Group(id) = field.kind { Some(&self.messages[id]) } else { None }
    }
}

#[derive(Clone, Default)]
pub struct Message {
    /// Its full name.
    pub name: String,
    /// The bytes of the package and its dot in the name.
    pub package_bytes: usize,
    /// Whether the schema's own file has it.
    pub is_own: bool,
    /// Whether it spells out the entry of a map.
    pub is_written_entry: bool,
    pub form: Form,
    /// Whether it is `google.protobuf.Any` with the usual fields.
    pub is_any: bool,
    /// In the order of their numbers.
    pub fields: Vec<Field>,
    /// The positions of the fields by their names, and by their JSON names.
    pub by_name: BTreeMap<Box<[u8]>, usize>,
    /// The positions of the required fields.
    pub required: Vec<usize>,
    pub oneofs: Vec<String>,
    /// The messages that are declared in it with `message`. The indexes of a record count these.
    pub nested: Vec<usize>,
}

impl Message {
    /// Returns its name without the package.
    pub fn local_name(&self) -> &str {
        self.name.get(self.package_bytes..).unwrap_or_default()
    }

    /// Returns a field and its position.
    #[inline]
    pub fn numbered(&self, number: u32) -> Option<(usize, &Field)> {
        let guess = (number as usize).wrapping_sub(1);
        let at = match self.fields.get(guess) {
            Some(field) if field.number == number => guess,
            _ => self.fields.binary_search_by_key(&number, |field| field.number).ok()?,
        };
        Some((at, self.fields.get(at)?))
    }

    /// Returns a field and its position. `guess` is the likely position.
    #[inline]
    pub fn named(&self, name: &[u8], guess: usize) -> Option<(usize, &Field)> {
        let at = match self.fields.get(guess) {
            Some(field) if field.name.as_bytes() == name => guess,
            _ => *self.by_name.get(name)?,
        };
        Some((at, self.fields.get(at)?))
    }

    /// Adds a field to the path of an error, if the JSON has its name.
    #[cold]
    pub fn locate(&self, field: &Field, error: ValueError) -> ValueError {
        if matches!(self.form, Form::Entry | Form::Wrapper | Form::Value) { error } else { error.in_field(&field.name) }
    }
}

/// How a message appears in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// An object with its fields.
    #[default]
    Object,
    /// A name and a value in the object of a map.
    Entry,
    /// The JSON of its only field: a wrapper of a scalar, `Struct` or `ListValue`.
    Wrapper,
    /// `google.protobuf.Value`: the JSON of the field that is set.
    Value,
    /// A string, or an object if no string means its value.
    Text(TextForm),
}

impl Form {
    /// Returns true if different messages can have the same JSON, such as decimals of different precision.
    pub const fn is_ambiguous(self) -> bool {
        matches!(self, Self::Value | Self::Text(TextForm::Decimal))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextForm {
    Timestamp,
    Duration,
    FieldMask,
    Decimal,
}

#[derive(Clone)]
pub struct Field {
    pub name: String,
    /// The name with its quotes and the colon.
    pub key: Box<[u8]>,
    pub number: u32,
    pub kind: Kind,
    pub shape: Shape,
    /// Whether it is a string that can have any bytes.
    pub skips_utf8: bool,
    /// The label as it was written, or in an edition the one that its presence stands for.
    pub label: Option<Label>,
    /// The position of its oneof.
    pub oneof: Option<usize>,
    pub tags: Vec<String>,
    pub visibility: Visibility,
}

/// When the JSON of a message has a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// Always, because the message declares it.
    Always,
    /// If it is set. It is an extension, or a field of another version.
    IfSet,
    /// Only if a plugin adds it. Otherwise it stays like an unknown field.
    Never,
}

/// How many values a field has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One. If the bytes lack it, it is the zero of its type.
    Implicit,
    Optional,
    Required,
    /// Any number. Both encodings are read; the packed one is written if it is true.
    Repeated(bool),
    /// Any number of entries, of which the last one for each key counts.
    Map,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    Enum(usize),
    Message(usize),
    Group(usize),
}

impl Kind {
    const SCALARS: [(&str, Self); 15] = [
        ("double", Self::Double),
        ("float", Self::Float),
        ("int32", Self::Int32),
        ("int64", Self::Int64),
        ("uint32", Self::Uint32),
        ("uint64", Self::Uint64),
        ("sint32", Self::Sint32),
        ("sint64", Self::Sint64),
        ("fixed32", Self::Fixed32),
        ("fixed64", Self::Fixed64),
        ("sfixed32", Self::Sfixed32),
        ("sfixed64", Self::Sfixed64),
        ("bool", Self::Bool),
        ("string", Self::String),
        ("bytes", Self::Bytes),
    ];

    pub fn scalar(name: &str) -> Option<Self> {
        Self::SCALARS.iter().find(|(known, _)| *known == name).map(|(_, kind)| *kind)
    }

    /// Returns the name of a scalar, or else `enum`, `message` or `group`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Enum(_) => "enum",
            Self::Message(_) => "message",
            Self::Group(_) => "group",
            _ => Self::SCALARS.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name),
        }
    }

    /// Returns true if its values can be packed.
    #[inline]
    pub const fn is_numeric(self) -> bool {
        !matches!(self, Self::String | Self::Bytes | Self::Message(_) | Self::Group(_))
    }
}

#[derive(Clone)]
pub struct Enum {
    /// Its full name.
    pub name: String,
    /// Whether an edition says that it has no other numbers.
    pub is_closed: bool,
    /// The first name of each number.
    pub names: BTreeMap<i32, String>,
    pub numbers: BTreeMap<Box<[u8]>, i32>,
}

impl Enum {
    /// Returns true if null is its value in ProtoJSON.
    pub fn is_null(&self) -> bool {
        self.name == "google.protobuf.NullValue"
    }
}

/// Removes underscores, and makes the letters after them upper case.
pub fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for mut letters in parts.map(str::chars) {
        out.extend(letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters));
    }
    out
}
