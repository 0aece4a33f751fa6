//! Writes the descriptor of a file, which clients other than Java's load.

use super::{FILE, OPTIONS, fill};
use crate::protobuf::features;
use crate::protobuf::names::{Definition, Names, ScopeId};
use crate::protobuf::plan::{Kind, camel_case};
use crate::protobuf::sources::Sources;
use crate::protobuf::tree::{
    Block, Enum, Field, FieldType, Label, Message, SHARING_RANGES, Service, Setting, Span, Syntax, Value, Visibility,
    option,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_model::IntoOrdered as _;
use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message as _;
use std::collections::BTreeSet;

/// Returns the descriptor in Base64.
pub fn write(names: &Names<'_>, sources: &Sources) -> String {
    let file = &sources.main.file;
    let mut writer = Writer { names, syntax: file.syntax.unwrap_or(Syntax::Proto2), used: BTreeSet::new() };
    let scope = names.declared(ScopeId::default(), &file.package);
    let mut out = writer.members(scope, &file.top, "message_type").text("name", "default");
    out = out.list("service", file.services.iter().map(|service| writer.service(scope, service)));
    out = out.optional("package", Some(&file.package).filter(|package| !package.is_empty()));
    out = match file.syntax.filter(|syntax| syntax.is_edition()) {
        Some(edition) => out.text("syntax", "editions").text("edition", format!("EDITION_{}", edition.name())),
        None => out.optional("syntax", file.syntax.map(Syntax::name)),
    };

    // A client refuses a file that imports what does not exist, or that uses what it does not import.
    let mut known = sources.all().map(|source| source.name.as_str()).into_set();
    let passed_on = sources.all().flat_map(|it| &it.file.public_imports).map(String::as_str).into_set();
    let public = file.public_imports.iter().map(String::as_str).into_set();
    let used = writer.used.into_iter().filter(|path| !path.is_empty() && !passed_on.contains(path));
    for (at, path) in file.all_imports().map(String::as_str).chain(used).filter(|path| known.remove(path)).enumerate() {
        out = out.text("dependency", path).optional("public_dependency", public.contains(path).then_some(at));
    }
    for path in file.option_imports.iter().filter(|path| known.remove(path.as_str())) {
        out = out.text("option_dependency", path);
    }

    let Some(mut message) = FILE.clone().map(DynamicMessage::new) else { return String::new() };
    fill(&mut message, &Value::Map(out.0));
    STANDARD.encode(message.encode_to_vec())
}

/// The fields of a message of `descriptor.proto`.
#[derive(Default)]
struct Entries(Vec<(String, Value)>);

impl Entries {
    fn named(name: &str) -> Self {
        Self::default().text("name", name)
    }

    fn value(mut self, field: &str, value: Value) -> Self {
        self.0.push((field.to_owned(), value));
        self
    }

    fn text(self, field: &str, value: impl ToString) -> Self {
        self.value(field, Value::Text(value.to_string()))
    }

    fn optional(self, field: &str, value: Option<impl ToString>) -> Self {
        value.into_iter().fold(self, |entries, value| entries.text(field, value))
    }

    fn list(self, field: &str, messages: impl IntoIterator<Item = Self>) -> Self {
        self.value(field, Value::List(messages.into_iter().map(|it| Value::Map(it.0)).collect()))
    }

    fn options(self, options: &[Setting], syntax: Syntax) -> Self {
        let kept = options.iter().filter_map(|option| match option.name.trim_start_matches('.') {
            name if option.is_custom => {
                name.starts_with("confluent.").then(|| (format!("[{name}]"), option.aggregate()))
            }
            name => OPTIONS.split(' ').any(|it| it == name).then(|| (name.to_owned(), option.aggregate())),
        });
        let mut kept: Vec<_> = kept.collect();
        for (name, value) in features::written(options).into_iter().filter(|_| syntax.is_edition()) {
            kept.push(("features".to_owned(), Value::Map(vec![(name.to_owned(), value.clone())])));
        }
        if kept.is_empty() { self } else { self.value("options", Value::Map(kept)) }
    }

    fn visibility(self, visibility: Option<Visibility>) -> Self {
        self.optional("visibility", visibility.map(|it| format!("VISIBILITY_{}", it.name().to_ascii_uppercase())))
    }

    fn reserved(self, statements: &[Vec<Span>], highest: i32, beyond: i32) -> Self {
        statements.iter().flatten().fold(self, |entries, span| match span {
            Span::Name(name) => entries.text("reserved_name", name),
            Span::Numbers(..) => entries.list("reserved_range", range(span, highest, beyond)),
        })
    }
}

struct Writer<'a> {
    names: &'a Names<'a>,
    syntax: Syntax,
    /// The files whose types were written.
    used: BTreeSet<&'a str>,
}

impl Writer<'_> {
    fn message(&mut self, parent: ScopeId, message: &Message) -> Entries {
        let mut out = self.members(self.names.declared(parent, &message.name), message, "nested_type");
        let highest = message.highest_number();
        for (spans, options) in &message.extensions {
            // The options of a range matter only to a compiler, and could be copied for very many.
            let options = if spans.len() > SHARING_RANGES { &[] } else { &options[..] };
            for span in spans {
                out = out.list("extension_range", range(span, highest, 1).map(|it| it.options(options, self.syntax)));
            }
        }
        out.text("name", &message.name).visibility(message.visibility).reserved(&message.reserved, highest, 1)
    }

    /// Writes what a message or a file declares. `nested` is the field for its messages.
    ///
    /// The messages of maps and groups come last, so that the others are at their indexes.
    fn members(&mut self, scope: ScopeId, message: &Message, nested: &str) -> Entries {
        let mut messages: Vec<_> = message.messages.iter().map(|nested| self.message(scope, nested)).collect();
        let (mut out, mut oneofs, mut last_oneof) = (Entries::default(), Vec::new(), None);
        let mut optionals = Vec::new();
        let taken = message.all_fields().map(|(field, _)| &field.name).chain(message.oneofs.iter().map(|it| &it.name));
        let mut taken = taken.cloned().into_set();
        let written_oneofs = message.oneofs.iter().filter(|oneof| !oneof.fields.is_empty()).count();
        for (field, oneof) in message.all_fields() {
            let mut entries = self.field(scope, field, &mut messages);
            if let Some(block) = oneof.and_then(|at| message.oneofs.get(at)) {
                oneofs.extend((std::mem::replace(&mut last_oneof, oneof) != oneof).then(|| self.oneof(block)));
                entries = entries.text("oneof_index", oneofs.len() - 1);
            } else if self.syntax == Syntax::Proto3 && field.label == Some(Label::Optional) {
                // Such a field has a oneof of its own, after the written ones.
                entries = entries.text("oneof_index", written_oneofs + optionals.len());
                optionals.push(Entries::named(&synthetic_name(&field.name, &mut taken)));
            }
            out = out.list("field", [entries]);
        }
        for extend in &message.extends {
            let (_, extendee) = self.type_of(scope, &extend.name);
            let field = |field| self.field(scope, field, &mut messages).optional("extendee", extendee.as_ref());
            out = out.list("extension", extend.fields.iter().map(field));
        }
        out = out.list("oneof_decl", oneofs.into_iter().chain(optionals)).list(nested, messages);
        let enums = message.enums.iter().map(|it| enumeration(it, self.syntax));
        out.list("enum_type", enums).options(&message.options, self.syntax)
    }

    fn oneof(&self, oneof: &Block) -> Entries {
        Entries::named(&oneof.name).options(&features_of(&oneof.options), self.syntax)
    }

    /// Returns the `type` for a name, and the name unless it is a scalar. It stays as it was written, because a client can look up the
    /// descriptor that it was given, which then has to be the same schema.
    fn type_of(&mut self, scope: ScopeId, name: &str) -> (String, Option<String>) {
        match Kind::scalar(name).is_none().then(|| self.names.find_type(scope, name)) {
            Some(Ok((_, definition, source))) => {
                self.used.insert(&source.name);
                let kind = if matches!(definition, Definition::Enum(_)) { "TYPE_ENUM" } else { "TYPE_MESSAGE" };
                (kind.to_owned(), Some(name.to_owned()))
            }
            _ => (format!("TYPE_{}", name.to_ascii_uppercase()), None),
        }
    }

    /// Also adds the message of a map or a group to `messages`.
    fn field(&mut self, scope: ScopeId, field: &Field, messages: &mut Vec<Entries>) -> Entries {
        let (kind, type_name) = match &field.of {
            FieldType::Named(name) => self.type_of(scope, name),
            FieldType::Group(body) => {
                messages.push(self.message(scope, body));
                self.type_of(scope, &body.name)
            }
            FieldType::Map(key, value) => {
                let name = camel_case(&format!("_{}_entry", field.name));
                let parts = [("key", 1, key), ("value", 2, value)].map(|(name, number, of)| {
                    let (of, options) = (FieldType::Named(of.clone()), features_of(&field.options));
                    self.field(scope, &Field { label: None, of, name: name.to_owned(), number, options }, messages)
                });
                let is_entry = Setting::standard("map_entry", Value::Word("true".to_owned()));
                messages.push(Entries::named(&name).list("field", parts).options(&[is_entry], self.syntax));
                ("TYPE_MESSAGE".to_owned(), Some(format!(".{}", self.names.qualified(scope, &name))))
            }
        };
        // In an edition, only the features say that a message is delimited or that a field is required.
        let is_delimited = !self.syntax.is_edition() && kind == "TYPE_MESSAGE" && field.is_delimited();
        let (is_group, is_proto3) = (field.group().is_some() || is_delimited, self.syntax == Syntax::Proto3);
        let label = if let FieldType::Map(..) = field.of { Some(Label::Repeated) } else { field.label };
        let default = option(&field.options, "default").filter(|_| !is_proto3);
        Entries::named(&field.name)
            .text("number", field.number)
            .text("label", format!("LABEL_{}", label.unwrap_or(Label::Optional).name().to_ascii_uppercase()))
            .text("type", if is_group { "TYPE_GROUP" } else { &kind })
            .optional("type_name", type_name)
            .optional("default_value", default.map(|it| if kind == "TYPE_BYTES" { escaped(it) } else { it.to_owned() }))
            .optional("json_name", option(&field.options, "json_name"))
            .optional("proto3_optional", (is_proto3 && label == Some(Label::Optional)).then_some(true))
            .options(&field.options, self.syntax)
    }

    fn service(&mut self, scope: ScopeId, service: &Service) -> Entries {
        let syntax = self.syntax;
        let methods = service.methods.iter().map(|method| {
            let sides = [("input_type", "client_streaming"), ("output_type", "server_streaming")];
            let mut out = Entries::named(&method.name).options(&method.options, self.syntax);
            for ((type_field, stream_field), (name, is_stream)) in sides.into_iter().zip(&method.types) {
                out = out.optional(type_field, self.type_of(scope, name).1);
                out = out.optional(stream_field, is_stream.then_some(true));
            }
            out
        });
        Entries::named(&service.name).list("method", methods).options(&service.options, syntax)
    }
}

/// Returns a range of numbers. `highest` is what `max` means, and `beyond` the distance from the last number to the `end`.
fn range(span: &Span, highest: i32, beyond: i32) -> Option<Entries> {
    let Span::Numbers(first, last) = span else { return None };
    let end = last.map_or(*first, |last| last.min(highest)).saturating_add(beyond);
    Some(Entries::default().text("start", first).text("end", end))
}

/// Returns the options that set features.
fn features_of(options: &[Setting]) -> Vec<Setting> {
    let setting = |(name, value): (&str, &Value)| Setting::standard(&format!("features.{name}"), value.clone());
    features::written(options).into_iter().map(setting).collect()
}

/// Returns the name that protoc gives the oneof of an optional field.
fn synthetic_name(field: &str, taken: &mut BTreeSet<String>) -> String {
    let mut name = format!("_{}", field.strip_prefix('_').unwrap_or(field));
    while !taken.insert(name.clone()) {
        name.insert(0, 'X');
    }
    name
}

fn enumeration(of: &Enum, syntax: Syntax) -> Entries {
    let constants =
        of.constants.iter().map(|it| Entries::named(&it.name).text("number", it.number).options(&it.options, syntax));
    let out = Entries::named(&of.name).visibility(of.visibility).list("value", constants);
    out.options(&of.options, syntax).reserved(&of.reserved, i32::MAX, 0)
}

/// Returns the default of bytes with the escapes of C. A character up to U+00FF is one byte, as the parser reads escapes.
fn escaped(default: &str) -> String {
    let bytes =
        default.chars().flat_map(|it| u8::try_from(it).map_or_else(|_| it.to_string().into(), |byte| vec![byte]));
    let is_plain = |byte: u8| (byte.is_ascii_graphic() || byte == b' ') && !b"\\'\"".contains(&byte);
    bytes.map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("\\{byte:03o}") }).collect()
}
