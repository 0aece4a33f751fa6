//! Turns a descriptor into the file that Confluent's registry makes of it. The entries of maps stay messages.

use super::{FILE, OPTIONS, value_of};
use crate::protobuf::text::{self, Cursor};
use crate::protobuf::tree::{
    Block, Constant, Enum, Field, FieldType, File, Label, Message, Method, Service, Setting, Span, Syntax, Value,
    Visibility,
};
use crate::{SchemaError, limits};
use prost_reflect::DynamicMessage;
use std::collections::{BTreeMap, BTreeSet};

pub fn read(bytes: &[u8]) -> Result<File, SchemaError> {
    let invalid = |reason: &str| {
        SchemaError::new(format!(
            "the schema is neither the text of a .proto file nor a FileDescriptorProto in Base64: {reason:.300}"
        ))
    };
    let descriptor = FILE.clone().ok_or_else(|| invalid("its type is missing"))?;
    let message = DynamicMessage::decode(descriptor, bytes).map_err(|error| invalid(&error.to_string()))?;
    if message.fields().next().is_none() {
        return Err(invalid("it has none of its fields"));
    }
    // A registry stores the text, so the text decides what the schema is. The parser also checks names and numbers.
    let text = text::print_within(&file(&value_of(&message))?, limits::SCHEMA_BYTES)?;
    text::parse(&text).map_err(|error| SchemaError::new(format!("the descriptor is not valid as text: {error}")))
}

fn string(of: &Value, field: &str) -> String {
    of.get(field).map_or("", Value::as_str).to_owned()
}

fn number(of: &Value, field: &str) -> i32 {
    string(of, field).parse().unwrap_or_default()
}

fn file(of: &Value) -> Result<File, SchemaError> {
    let edition = || Syntax::edition(string(of, "edition").trim_start_matches("EDITION_"));
    let syntax = match &*string(of, "syntax") {
        "editions" => {
            Some(edition().ok_or_else(|| SchemaError::new("the edition is neither 2023 nor 2024".to_owned()))?)
        }
        other => Syntax::named(other),
    };
    let mut file = File { syntax, package: string(of, "package"), ..File::default() };
    let positions = |field| of.all(field).iter().filter_map(|it| it.as_str().parse().ok()).collect::<BTreeSet<usize>>();
    let (public, weak) = (positions("public_dependency"), positions("weak_dependency"));
    for (at, path) in of.all("dependency").iter().enumerate().filter(|(at, _)| !weak.contains(at)) {
        if public.contains(&at) { &mut file.public_imports } else { &mut file.imports }.push(path.as_str().to_owned());
    }
    file.option_imports = of.all("option_dependency").iter().map(|path| path.as_str().to_owned()).collect();
    file.top = message(of, "message_type", file.syntax.unwrap_or(Syntax::Proto2))?;
    file.services = of.all("service").iter().map(service).collect();
    Ok(file)
}

/// Reads a message, or the top level of a file. `nested` is the field that has the messages in it.
fn message(of: &Value, nested: &str, syntax: Syntax) -> Result<Message, SchemaError> {
    let block = |of| Block { name: string(of, "name"), options: features(of), fields: Vec::new() };
    let mut found = Message {
        name: string(of, "name"),
        visibility: visibility(of),
        reserved: reserved(of, 1),
        options: options(of),
        fields: Vec::new(),
        oneofs: of.all("oneof_decl").iter().map(block).collect(),
        extensions: of.all("extension_range").iter().map(|it| (vec![span(it, 1)], options(it))).collect(),
        extends: extends(of, syntax),
        messages: of.all(nested).iter().map(|it| message(it, "nested_type", syntax)).collect::<Result<_, _>>()?,
        enums: of.all("enum_type").iter().map(enumeration).collect(),
    };
    for of in of.all("field") {
        let field = field(of, syntax);
        if of.get("oneof_index").is_none() || string(of, "proto3_optional") == "true" {
            found.fields.push(field);
        } else {
            let oneof = usize::try_from(number(of, "oneof_index")).ok().and_then(|at| found.oneofs.get_mut(at));
            let missing =
                || SchemaError::new(format!("the field {:.100} is in a oneof that is not declared", field.name));
            oneof.ok_or_else(missing)?.fields.push(Field { label: None, ..field });
        }
    }
    found.oneofs.retain(|oneof| !oneof.fields.is_empty());
    Ok(found)
}

fn extends(of: &Value, syntax: Syntax) -> Vec<Block> {
    let (mut extends, mut positions) = (Vec::<Block>::new(), BTreeMap::new());
    for of in of.all("extension") {
        let (name, field) = (string(of, "extendee"), field(of, syntax));
        let position = *positions.entry(name.clone()).or_insert(extends.len());
        match extends.get_mut(position) {
            Some(extend) => extend.fields.push(field),
            None => extends.push(Block { name, options: Vec::new(), fields: vec![field] }),
        }
    }
    extends
}

fn field(of: &Value, syntax: Syntax) -> Field {
    let label = match (string(of, "label").as_str(), syntax) {
        ("LABEL_REPEATED", _) => Some(Label::Repeated),
        ("LABEL_REQUIRED", Syntax::Proto2) => Some(Label::Required),
        _ if syntax.is_edition() => None,
        (_, Syntax::Proto3) if string(of, "proto3_optional") != "true" => None,
        _ => Some(Label::Optional),
    };
    let (kind, mut options) = (string(of, "type").trim_start_matches("TYPE_").to_ascii_lowercase(), options(of));
    if kind == "group" {
        // The syntax of a group would hide its message from the indexes that the producer writes. This is how editions say it.
        options.push(Setting::standard("features.message_encoding", Value::Word("DELIMITED".to_owned())));
    }
    if syntax.is_edition() && string(of, "label") == "LABEL_REQUIRED" {
        options.push(Setting::standard("features.field_presence", Value::Word("LEGACY_REQUIRED".to_owned())));
    }
    if let Some(default) = of.get("default_value").filter(|_| syntax != Syntax::Proto3).map(Value::as_str) {
        let unescaped = (kind == "bytes").then(|| Cursor::new(&format!("\"{default}\"")).string().ok()).flatten();
        options.push(Setting::standard("default", Value::Text(unescaped.unwrap_or_else(|| default.to_owned()))));
    }
    options.extend(of.get("json_name").map(|name| Setting::standard("json_name", name.clone())));
    let type_name = Some(string(of, "type_name")).filter(|name| !name.is_empty()).unwrap_or(kind);
    Field { label, of: FieldType::Named(type_name), name: string(of, "name"), number: number(of, "number"), options }
}

/// `beyond` is the distance from the last number of a range to its `end`.
fn span(of: &Value, beyond: i32) -> Span {
    let (first, last) = (number(of, "start"), number(of, "end").saturating_sub(beyond));
    Span::Numbers(first, Some(last).filter(|last| *last != first))
}

fn reserved(of: &Value, beyond: i32) -> Vec<Vec<Span>> {
    let names = of.all("reserved_name").iter().map(|name| Span::Name(name.as_str().to_owned()));
    of.all("reserved_range").iter().map(|range| span(range, beyond)).chain(names).map(|span| vec![span]).collect()
}

fn visibility(of: &Value) -> Option<Visibility> {
    Visibility::named(&string(of, "visibility").trim_start_matches("VISIBILITY_").to_ascii_lowercase())
}

fn enumeration(of: &Value) -> Enum {
    let constant = |of| Constant { name: string(of, "name"), number: number(of, "number"), options: options(of) };
    let constants = of.all("value").iter().map(constant).collect();
    Enum {
        name: string(of, "name"),
        visibility: visibility(of),
        reserved: reserved(of, 0),
        options: options(of),
        constants,
    }
}

fn service(of: &Value) -> Service {
    let method = |of| {
        let sides = [("input_type", "client_streaming"), ("output_type", "server_streaming")];
        let types = sides.map(|(name, is_stream)| (string(of, name), string(of, is_stream) == "true"));
        Method { name: string(of, "name"), types, options: options(of) }
    };
    Service { name: string(of, "name"), options: options(of), methods: of.all("method").iter().map(method).collect() }
}

fn options(of: &Value) -> Vec<Setting> {
    let Some(options @ Value::Map(entries)) = of.get("options") else { return Vec::new() };
    let values = |name| options.all(name).iter().map(move |value| Setting::standard(name, value.clone()));
    let metas = entries.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix('[')?.strip_suffix(']')?;
        Some(Setting { is_custom: true, ..Setting::standard(name, meta(value)?) })
    });
    OPTIONS.split(' ').flat_map(values).chain(features(of)).chain(metas).collect()
}

fn features(of: &Value) -> Vec<Setting> {
    let Some(Value::Map(all)) = of.get("options").and_then(|options| options.get("features")) else {
        return Vec::new();
    };
    all.iter().map(|(name, value)| Setting::standard(&format!("features.{name}"), value.clone())).collect()
}

/// Returns a `confluent.Meta`, unless it is empty.
fn meta(of: &Value) -> Option<Value> {
    let param = |of| {
        let mut entries = ["key", "value"].map(|name| (name.to_owned(), Value::Text(string(of, name))));
        // Confluent's registry has this order for the parameters of a decimal.
        if matches!(string(of, "key").as_str(), "precision" | "scale") {
            entries.reverse();
        }
        Value::Map(entries.into())
    };
    let Value::Map(mut entries) = of.clone() else { return None };
    if let Some((_, params)) = entries.iter_mut().find(|(name, _)| name == "params") {
        *params = Value::List(of.all("params").iter().map(param).collect());
    }
    (!entries.is_empty()).then_some(Value::Map(entries))
}
