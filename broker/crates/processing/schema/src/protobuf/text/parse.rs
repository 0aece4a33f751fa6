//! Reads the declarations of a `.proto` file.
//!
//! It accepts what protoc accepts, and what Confluent's registry accepts beyond that. Source: Protobuf's language specifications.

use super::cursor::{Cursor, Parsed, is_word};
use super::options;
use crate::protobuf::tree::{
    Block, Constant, Enum, Field, FieldType, File, Label, MAX_NUMBER, Message, Method, Service, Setting, Span, Syntax,
    Value, Visibility, option,
};

const LABELS: [Label; 3] = [Label::Optional, Label::Required, Label::Repeated];

pub fn parse(text: &str) -> Parsed<File> {
    file(&mut Cursor::new(text))
}

/// Like [`parse`], but `repeated.a.B` is a label and a type, as for protoc. Stored texts can have it as a type in the package `repeated.a`.
pub fn parse_split(text: &str) -> Parsed<File> {
    let mut cursor = Cursor::new(text);
    cursor.splits_keywords = true;
    file(&mut cursor)
}

/// Returns false if [`parse_split`] cannot differ from [`parse`].
pub fn has_keyword_before_dot(text: &str) -> bool {
    ["optional.", "required.", "repeated.", "stream.", "extend."].iter().any(|it| text.contains(it))
}

fn file(cursor: &mut Cursor<'_>) -> Parsed<File> {
    let mut file = File { syntax: syntax(cursor)?, ..File::default() };
    let syntax = file.syntax.unwrap_or(Syntax::Proto2);
    while cursor.peek().is_some() {
        if cursor.take_word("package") {
            file.package = cursor.dotted("the name of a package")?;
            cursor.require(';')?;
        } else if cursor.take_word("import") {
            import(cursor, &mut file)?;
        } else if cursor.take_word("service") {
            file.services.push(service(cursor)?);
        } else if !cursor.take(';') && !declaration(cursor, syntax, &mut file.top)? {
            return Err(cursor.expected("`message`, `enum`, `import`, `package`, `option`, `extend` or `service`"));
        }
    }
    Ok(file)
}

fn syntax(cursor: &mut Cursor<'_>) -> Parsed<Option<Syntax>> {
    let is_edition = cursor.take_word("edition");
    if !is_edition && !cursor.take_word("syntax") {
        return Ok(None);
    }
    cursor.require('=')?;
    let (before, name) = (*cursor, cursor.string()?);
    let syntax = match is_edition {
        true => Syntax::edition(&name).ok_or_else(|| before.error("the edition is neither 2023 nor 2024"))?,
        false => Syntax::named(&name).ok_or_else(|| before.error("the syntax is neither proto2 nor proto3"))?,
    };
    cursor.require(';').map(|()| Some(syntax))
}

/// Confluent's registry leaves weak imports out.
fn import(cursor: &mut Cursor<'_>, file: &mut File) -> Parsed<()> {
    if cursor.take_word("weak") {
        cursor.string()?;
    } else if file.syntax == Some(Syntax::Edition2024) && cursor.take_word("option") {
        file.option_imports.push(cursor.string()?);
    } else if cursor.take_word("public") {
        file.public_imports.push(cursor.string()?);
    } else {
        file.imports.push(cursor.string()?);
    }
    cursor.require(';')
}

/// Reads what both a file and a message can declare. Returns false if something else is next.
fn declaration(cursor: &mut Cursor<'_>, syntax: Syntax, parent: &mut Message) -> Parsed<bool> {
    let visibility = Visibility::named(cursor.peek_word()).filter(|_| syntax == Syntax::Edition2024);
    if visibility.is_some_and(|it| cursor.take_word(it.name())) && !matches!(cursor.peek_word(), "message" | "enum") {
        return Err(cursor.expected("`message` or `enum`"));
    }
    if cursor.take_word("option") {
        parent.options.push(options::statement(cursor)?);
    } else if cursor.take_word("message") {
        let name = cursor.name()?;
        parent.messages.push(Message { visibility, ..message(cursor, syntax, name)? });
    } else if cursor.take_word("enum") {
        parent.enums.push(Enum { visibility, ..enumeration(cursor, syntax)? });
    } else if cursor.take_before_type("extend") {
        let mut extend = Block { name: cursor.dotted("the name of a message")?, ..Block::default() };
        // The extensions of a message set can have higher numbers than fields.
        cursor.block(&mut |cursor| labeled_field(cursor, syntax, i32::MAX).map(|field| extend.fields.push(field)))?;
        parent.extends.push(extend);
    } else {
        return Ok(false);
    }
    Ok(true)
}

fn message(cursor: &mut Cursor<'_>, syntax: Syntax, name: String) -> Parsed<Message> {
    let mut message = Message { name, ..Message::default() };
    cursor.block(&mut |cursor| {
        if cursor.take_word("reserved") {
            message.reserved.push(spans(cursor, Some(syntax))?);
            cursor.require(';')?;
        } else if cursor.take_word("extensions") {
            message.extensions.push(extensions(cursor)?);
        } else if cursor.take_word("oneof") {
            message.oneofs.push(oneof(cursor, syntax)?);
        } else if !declaration(cursor, syntax, &mut message)? {
            message.fields.push(labeled_field(cursor, syntax, MAX_NUMBER)?);
        }
        Ok(())
    })?;
    Ok(message)
}

fn extensions(cursor: &mut Cursor<'_>) -> Parsed<(Vec<Span>, Vec<Setting>)> {
    let (spans, options) = (spans(cursor, None)?, options::in_brackets(cursor)?);
    cursor.require(';').map(|()| (spans, options))
}

/// Reads numbers and ranges, and with `names` also names in that syntax.
fn spans(cursor: &mut Cursor<'_>, names: Option<Syntax>) -> Parsed<Vec<Span>> {
    let mut spans = Vec::new();
    loop {
        spans.push(if names.is_some() && cursor.is_at_string() {
            Span::Name(cursor.string()?)
        } else if names.is_some_and(Syntax::is_edition)
            && cursor.peek().is_some_and(|it| it.is_alphabetic() || it == '_')
        {
            Span::Name(cursor.name()?)
        } else {
            let first = cursor.integer()?;
            let is_range = cursor.take_before_number("to");
            let last = || if cursor.take_word("max") { Ok(i32::MAX) } else { cursor.integer() };
            Span::Numbers(first, is_range.then(last).transpose()?)
        });
        if !cursor.take(',') {
            return Ok(spans);
        }
    }
}

fn oneof(cursor: &mut Cursor<'_>, syntax: Syntax) -> Parsed<Block> {
    let mut oneof = Block { name: cursor.name()?, ..Block::default() };
    cursor.block(&mut |cursor| {
        if cursor.take_word("option") {
            oneof.options.push(options::statement(cursor)?);
        } else if Label::named(cursor.peek_word()).is_some() {
            return Err(cursor.error("a field of a oneof cannot have a label"));
        } else {
            oneof.fields.push(field(cursor, syntax, None, MAX_NUMBER)?);
        }
        Ok(())
    })?;
    Ok(oneof)
}

fn labeled_field(cursor: &mut Cursor<'_>, syntax: Syntax, highest: i32) -> Parsed<Field> {
    let (before, label) = (*cursor, LABELS.into_iter().find(|label| cursor.take_before_type(label.name())));
    match (label, syntax) {
        (Some(Label::Required), Syntax::Proto3) => return Err(before.error("proto3 has no required fields")),
        (Some(Label::Required | Label::Optional), _) if syntax.is_edition() => {
            return Err(before.error("editions have no `optional` and `required`; use features.field_presence"));
        }
        (None, Syntax::Proto2) if !cursor.is_at("map", '<') => {
            return Err(cursor.expected("`optional`, `required` or `repeated`, because the syntax is not proto3"));
        }
        _ => {}
    }
    if label.is_some() && cursor.is_at("map", '<') {
        return Err(cursor.error("a map cannot have a label"));
    }
    field(cursor, syntax, label, highest)
}

fn field(cursor: &mut Cursor<'_>, syntax: Syntax, label: Option<Label>, highest: i32) -> Parsed<Field> {
    let type_name = cursor.dotted("the type of a field")?;
    let mut of = FieldType::Named(type_name.clone());
    if type_name == "map" && cursor.take('<') {
        let key = cursor.word("the type of the keys")?.to_owned();
        cursor.require(',')?;
        of = FieldType::Map(key, cursor.dotted("the type of the values")?);
        cursor.require('>')?;
    }
    let mut name = cursor.name()?;
    cursor.require('=')?;
    let (before, number) = (*cursor, cursor.integer()?);
    // Confluent's registry has schemas with the number 0, although no record can have such a field.
    if !(0..=highest).contains(&number) {
        return Err(before.error(&format!("the number of the field {name} is not between 1 and {highest}")));
    }
    // Confluent's registry prints the default of bytes without quotes, which protoc refuses. Editions need not follow it.
    let is_text = type_name == "string" || type_name == "bytes" && syntax.is_edition();
    let options = field_options(options::in_brackets(cursor)?, is_text);
    if type_name == "group" && cursor.peek() == Some('{') {
        if syntax.is_edition() {
            return Err(cursor.error("editions have no groups; use a message with features.message_encoding"));
        }
        of = FieldType::Group(message(cursor, syntax, name.clone())?.into());
        name.make_ascii_lowercase();
    } else {
        cursor.require(';')?;
    }
    Ok(Field { label, of, name, number, options })
}

/// Moves `default` and `json_name` to the end. A default has quotes only if it is a text or needs them.
fn field_options(mut options: Vec<Setting>, is_text: bool) -> Vec<Setting> {
    for name in ["default", "json_name"] {
        if let Some(value) = option(&options, name).map(str::to_owned) {
            let is_bare = name == "default" && !is_text && is_word(&value);
            options.retain(|it| it.is_custom || it.name != name);
            options.push(Setting::standard(name, if is_bare { Value::Word(value) } else { Value::Text(value) }));
        }
    }
    options
}

fn enumeration(cursor: &mut Cursor<'_>, syntax: Syntax) -> Parsed<Enum> {
    let mut found = Enum { name: cursor.name()?, ..Enum::default() };
    cursor.block(&mut |cursor| {
        let is_constant = cursor.is_at(cursor.peek_word(), '=');
        if !is_constant && cursor.take_word("option") {
            return options::statement(cursor).map(|option| found.options.push(option));
        } else if !is_constant && cursor.take_before_number("reserved") {
            found.reserved.push(spans(cursor, Some(syntax))?);
        } else {
            let name = cursor.name()?;
            cursor.require('=')?;
            found.constants.push(Constant { name, number: cursor.integer()?, options: options::in_brackets(cursor)? });
        }
        cursor.require(';')
    })?;
    Ok(found)
}

fn service(cursor: &mut Cursor<'_>) -> Parsed<Service> {
    let mut service = Service { name: cursor.name()?, ..Service::default() };
    cursor.block(&mut |cursor| {
        if cursor.take_word("option") {
            service.options.push(options::statement(cursor)?);
        } else {
            keyword(cursor, "rpc")?;
            service.methods.push(method(cursor)?);
        }
        Ok(())
    })?;
    Ok(service)
}

fn method(cursor: &mut Cursor<'_>) -> Parsed<Method> {
    let argument = |cursor: &mut Cursor<'_>| {
        cursor.require('(')?;
        let is_stream = cursor.take_before_type("stream");
        let name = cursor.dotted("the name of a message")?;
        cursor.require(')').map(|()| (name, is_stream))
    };
    let (name, request) = (cursor.name()?, argument(cursor)?);
    keyword(cursor, "returns")?;
    let mut method = Method { name, types: [request, argument(cursor)?], options: Vec::new() };
    if !cursor.take(';') {
        cursor.block(&mut |cursor| {
            keyword(cursor, "option")?;
            options::statement(cursor).map(|option| method.options.push(option))
        })?;
    }
    Ok(method)
}

fn keyword(cursor: &mut Cursor<'_>, keyword: &str) -> Parsed<()> {
    if cursor.take_word(keyword) { Ok(()) } else { Err(cursor.expected(&format!("`{keyword}`"))) }
}
