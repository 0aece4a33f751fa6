//! A `.proto` file as it was written, without comments and white space.

/// The highest number of a field.
pub const MAX_NUMBER: i32 = (1 << 29) - 1;
/// The most ranges of extensions for which the options that they share are repeated.
pub const SHARING_RANGES: usize = 10;

#[derive(Clone, Debug, Default)]
pub struct File {
    pub syntax: Option<Syntax>,
    pub package: String,
    pub imports: Vec<String>,
    pub public_imports: Vec<String>,
    /// The files of which it uses only options.
    pub option_imports: Vec<String>,
    /// The options, messages, enums and extensions at the top level.
    pub top: Message,
    pub services: Vec<Service>,
}

impl File {
    pub fn all_imports(&self) -> impl Iterator<Item = &String> {
        self.imports.iter().chain(&self.public_imports)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Proto2,
    Proto3,
    Edition2023,
    Edition2024,
}

impl Syntax {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
            Self::Edition2023 => "2023",
            Self::Edition2024 => "2024",
        }
    }

    pub const fn is_edition(self) -> bool {
        !matches!(self, Self::Proto2 | Self::Proto3)
    }

    pub fn edition(name: &str) -> Option<Self> {
        [Self::Edition2023, Self::Edition2024].into_iter().find(|edition| edition.name() == name)
    }

    pub fn named(name: &str) -> Option<Self> {
        [Self::Proto2, Self::Proto3].into_iter().find(|syntax| syntax.name() == name)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Message {
    pub name: String,
    pub visibility: Option<Visibility>,
    /// The items of each statement `reserved`.
    pub reserved: Vec<Vec<Span>>,
    pub options: Vec<Setting>,
    /// The fields and groups outside of oneofs.
    pub fields: Vec<Field>,
    pub oneofs: Vec<Block>,
    pub extensions: Vec<(Vec<Span>, Vec<Setting>)>,
    pub extends: Vec<Block>,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
}

impl Message {
    /// Returns all fields, each with the position of its oneof.
    pub fn all_fields(&self) -> impl Iterator<Item = (&Field, Option<usize>)> {
        let oneofs = self.oneofs.iter().enumerate();
        let members = oneofs.flat_map(|(at, oneof)| oneof.fields.iter().map(move |field| (field, Some(at))));
        self.fields.iter().map(|field| (field, None)).chain(members)
    }

    /// Returns the number that `max` means in its ranges.
    pub fn highest_number(&self) -> i32 {
        if flag(&self.options, "message_set_wire_format") == Some(true) { i32::MAX - 1 } else { MAX_NUMBER }
    }

    /// Returns the types of key and value, if this message spells out the entry of a map, as a descriptor does.
    pub fn entry_types(&self) -> Option<(&str, &str)> {
        let type_of = |name: &str, number: i32| {
            let field = self.fields.iter().find(|field| field.name == name && field.number == number)?;
            if let FieldType::Named(name) = &field.of { Some(name.as_str()) } else { None }
        };
        flag(&self.options, "map_entry").filter(|is_entry| *is_entry)?;
        type_of("key", 1).zip(type_of("value", 2))
    }
}

/// A `oneof`, or an `extend` with the name of the extended message.
#[derive(Clone, Debug, Default)]
pub struct Block {
    pub name: String,
    pub options: Vec<Setting>,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug)]
pub struct Field {
    pub label: Option<Label>,
    pub of: FieldType,
    /// That of a group is the name of its message in lower case.
    pub name: String,
    pub number: i32,
    /// They include `default` and `json_name`.
    pub options: Vec<Setting>,
}

impl Field {
    pub fn group(&self) -> Option<&Message> {
        if let FieldType::Group(body) = &self.of { Some(body) } else { None }
    }

    /// Returns true if a field with the name of a message is encoded as a group. That is how the text of a descriptor has the groups of proto2.
    pub fn is_delimited(&self) -> bool {
        option(&self.options, "features.message_encoding") == Some("DELIMITED")
    }

    /// Returns the tags in the option `(confluent.field_meta)`. `is_meta` says whether a shorter name means that option.
    pub fn tags(&self, is_meta: impl Fn(&str) -> bool) -> impl Iterator<Item = &str> {
        let metas = self.options.iter().filter(move |it| {
            it.name.trim_start_matches('.') == "confluent.field_meta" || it.is_custom && is_meta(&it.name)
        });
        metas.flat_map(|meta| meta.values_of("tags")).map(Value::as_str)
    }
}

#[derive(Clone, Debug)]
pub enum FieldType {
    /// A scalar, an enum or a message.
    Named(String),
    Map(String, String),
    Group(Box<Message>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    Optional,
    Required,
    Repeated,
}

impl Label {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        [Self::Optional, Self::Required, Self::Repeated].into_iter().find(|label| label.name() == name)
    }
}

/// Whether other files can use a type. It is not enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    Local,
    Export,
}

impl Visibility {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Export => "export",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        [Self::Local, Self::Export].into_iter().find(|visibility| visibility.name() == name)
    }
}

/// An item of `reserved` or `extensions`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Span {
    /// The first number, and the last one if it is written as a range. `max` is the highest `i32`.
    Numbers(i32, Option<i32>),
    Name(String),
}

#[derive(Clone, Debug, Default)]
pub struct Enum {
    pub name: String,
    pub visibility: Option<Visibility>,
    pub reserved: Vec<Vec<Span>>,
    pub options: Vec<Setting>,
    pub constants: Vec<Constant>,
}

#[derive(Clone, Debug)]
pub struct Constant {
    pub name: String,
    pub number: i32,
    pub options: Vec<Setting>,
}

#[derive(Clone, Debug, Default)]
pub struct Service {
    pub name: String,
    pub options: Vec<Setting>,
    pub methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub struct Method {
    pub name: String,
    /// The types of request and response, each with true if it is a stream.
    pub types: [(String, bool); 2],
    pub options: Vec<Setting>,
}

/// An option, such as `(name).path = value`.
#[derive(Clone, Debug)]
pub struct Setting {
    pub name: String,
    /// Whether the name is in parentheses.
    pub is_custom: bool,
    pub path: Vec<String>,
    pub value: Value,
}

impl Setting {
    pub fn standard(name: &str, value: Value) -> Self {
        Self { name: name.to_owned(), is_custom: false, path: Vec::new(), value }
    }

    /// Returns the value with the path in it: `{ path: value }`.
    pub fn aggregate(&self) -> Value {
        self.path.iter().rev().fold(self.value.clone(), |value, name| Value::Map(vec![(name.clone(), value)]))
    }

    /// Returns what it gives to one field of the option, in either notation.
    pub fn values_of(&self, field: &str) -> &[Value] {
        match self.path.as_slice() {
            [] => self.value.all(field),
            [name] if name == field => self.value.elements(),
            _ => &[],
        }
    }
}

/// Returns the last value of a standard option.
pub fn option<'a>(options: &'a [Setting], name: &str) -> Option<&'a str> {
    options.iter().rfind(|it| !it.is_custom && it.name == name).map(|it| it.value.as_str())
}

/// Like [`option`], for a boolean.
pub fn flag(options: &[Setting], name: &str) -> Option<bool> {
    option(options, name).map(|value| value.eq_ignore_ascii_case("true"))
}

/// A value in Protobuf's text format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    Text(String),
    /// A number, a boolean or a constant of an enum.
    Word(String),
    List(Vec<Value>),
    /// Each name is there once. That of an extension has its brackets.
    Map(Vec<(String, Value)>),
}

impl Value {
    /// Returns a text or a word. It is empty for other values.
    pub fn as_str(&self) -> &str {
        if let Self::Text(text) | Self::Word(text) = self { text } else { "" }
    }

    pub fn get(&self, field: &str) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(name, _)| name == field).map(|(_, value)| value)
    }

    /// Returns the elements of a list, or else the value itself.
    pub fn elements(&self) -> &[Self] {
        if let Self::List(elements) = self { elements } else { std::slice::from_ref(self) }
    }

    pub fn into_elements(self) -> Vec<Self> {
        if let Self::List(elements) = self { elements } else { vec![self] }
    }

    /// Returns the values of a field of a map.
    pub fn all(&self, field: &str) -> &[Self] {
        self.get(field).map_or(&[], Self::elements)
    }
}
