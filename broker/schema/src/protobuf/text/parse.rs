//! Reads the declarations of a `.proto` file.
//!
//! Source: Protobuf's language specifications of proto2 and proto3.

use super::cursor::{Cursor, Parsed, is_word};
use super::options;
use crate::protobuf::tree::{
    Block, Constant, Enum, Field, FieldType, File, Label, MAX_NUMBER, Message, Method, Service, Setting, Span, Syntax,
    Value, option,
};

pub const EDITIONS: &str = "editions are not supported; use the syntax proto2 or proto3";
/// The most ranges of extensions that share options. The normalized form repeats the options for each.
const SHARING_RANGES: usize = 10;

pub fn parse(text: &str) -> Parsed<File> {
    let (cursor, mut file) = (&mut Cursor::new(text), File::default());
    if cursor.take_word("syntax") {
        cursor.require('=')?;
        let before = *cursor;
        let syntax = Syntax::named(&cursor.string()?);
        file.syntax = Some(syntax.ok_or_else(|| before.error("the syntax is neither proto2 nor proto3"))?);
        cursor.require(';')?;
    }
    let syntax = file.syntax.unwrap_or(Syntax::Proto2);
    while cursor.peek().is_some() {
        if cursor.take_word("package") {
            cursor.word("the name of a package")?.clone_into(&mut file.package);
            cursor.require(';')?;
        } else if cursor.take_word("import") {
            import(cursor, &mut file)?;
        } else if cursor.take_word("service") {
            file.services.push(service(cursor)?);
        } else if cursor.peek_word() == "edition" {
            return Err(cursor.error(EDITIONS));
        } else if !cursor.take(';') && !declaration(cursor, syntax, &mut file.top)? {
            return Err(cursor.expected("`message`, `enum`, `import`, `package`, `option`, `extend` or `service`"));
        }
    }
    Ok(file)
}

/// Confluent's registry leaves weak imports out.
fn import(cursor: &mut Cursor<'_>, file: &mut File) -> Parsed<()> {
    if cursor.take_word("weak") {
        cursor.string()?;
    } else if cursor.take_word("public") {
        file.public_imports.push(cursor.string()?);
    } else {
        file.imports.push(cursor.string()?);
    }
    cursor.require(';')
}

/// Reads what both a file and a message can declare. Returns false if something else is next.
fn declaration(cursor: &mut Cursor<'_>, syntax: Syntax, parent: &mut Message) -> Parsed<bool> {
    if cursor.take_word("option") {
        parent.options.push(options::statement(cursor)?);
    } else if cursor.take_word("message") {
        let name = cursor.name()?;
        parent.messages.push(message(cursor, syntax, name)?);
    } else if cursor.take_word("enum") {
        parent.enums.push(enumeration(cursor)?);
    } else if cursor.take_word("extend") {
        let mut extend = Block { name: cursor.word("the name of a message")?.to_owned(), ..Block::default() };
        cursor.block(&mut |cursor| labeled_field(cursor, syntax).map(|field| extend.fields.push(field)))?;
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
            message.reserved.push(spans(cursor, true)?);
            cursor.require(';')?;
        } else if cursor.take_word("extensions") {
            message.extensions.push(extensions(cursor)?);
        } else if cursor.take_word("oneof") {
            message.oneofs.push(oneof(cursor, syntax)?);
        } else if !declaration(cursor, syntax, &mut message)? {
            message.fields.push(labeled_field(cursor, syntax)?);
        }
        Ok(())
    })?;
    Ok(message)
}

fn extensions(cursor: &mut Cursor<'_>) -> Parsed<(Vec<Span>, Vec<Setting>)> {
    let (spans, options) = (spans(cursor, false)?, options::in_brackets(cursor)?);
    if spans.len() > SHARING_RANGES && !options.is_empty() {
        return Err(cursor.error(&format!("more than {SHARING_RANGES} ranges share options; split the statement")));
    }
    cursor.require(';').map(|()| (spans, options))
}

fn spans(cursor: &mut Cursor<'_>, allows_names: bool) -> Parsed<Vec<Span>> {
    let mut spans = Vec::new();
    loop {
        spans.push(if allows_names && cursor.is_at_string() {
            Span::Name(cursor.string()?)
        } else {
            let first = cursor.integer()?;
            let is_range = cursor.take_word("to");
            let last = || if cursor.take_word("max") { Ok(MAX_NUMBER) } else { cursor.integer() };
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
            oneof.fields.push(field(cursor, syntax, None)?);
        }
        Ok(())
    })?;
    Ok(oneof)
}

fn labeled_field(cursor: &mut Cursor<'_>, syntax: Syntax) -> Parsed<Field> {
    let label = Label::named(cursor.peek_word());
    match (label, syntax) {
        (Some(Label::Required), Syntax::Proto3) => return Err(cursor.error("proto3 has no required fields")),
        (Some(_), _) => _ = cursor.word("a label")?,
        (None, Syntax::Proto2) if !cursor.is_at("map", '<') => {
            return Err(cursor.expected("`optional`, `required` or `repeated`, because the syntax is not proto3"));
        }
        (None, _) => {}
    }
    if label.is_some() && cursor.is_at("map", '<') {
        return Err(cursor.error("a map cannot have a label"));
    }
    field(cursor, syntax, label)
}

fn field(cursor: &mut Cursor<'_>, syntax: Syntax, label: Option<Label>) -> Parsed<Field> {
    let type_name = cursor.word("the type of a field")?;
    let mut of = FieldType::Named(type_name.to_owned());
    if type_name == "map" && cursor.take('<') {
        let key = cursor.word("the type of the keys")?.to_owned();
        cursor.require(',')?;
        of = FieldType::Map(key, cursor.word("the type of the values")?.to_owned());
        cursor.require('>')?;
    }
    let mut name = cursor.name()?;
    cursor.require('=')?;
    let (before, number) = (*cursor, cursor.integer()?);
    // Confluent's registry has schemas with the number 0, although no record can have such a field.
    if !(0..=MAX_NUMBER).contains(&number) {
        return Err(before.error(&format!("the number of the field {name} is not between 1 and {MAX_NUMBER}")));
    }
    let options = field_options(options::in_brackets(cursor)?, type_name);
    if type_name == "group" && cursor.peek() == Some('{') {
        of = FieldType::Group(message(cursor, syntax, name.clone())?.into());
        name.make_ascii_lowercase();
    } else {
        cursor.require(';')?;
    }
    Ok(Field { label, of, name, number, options })
}

/// Moves `default` and `json_name` to the end. A default has quotes only if it is a string or needs them.
fn field_options(mut options: Vec<Setting>, type_name: &str) -> Vec<Setting> {
    for name in ["default", "json_name"] {
        if let Some(value) = option(&options, name).map(str::to_owned) {
            let is_bare = name == "default" && type_name != "string" && is_word(&value);
            options.retain(|it| it.is_custom || it.name != name);
            options.push(Setting::standard(name, if is_bare { Value::Word(value) } else { Value::Text(value) }));
        }
    }
    options
}

fn enumeration(cursor: &mut Cursor<'_>) -> Parsed<Enum> {
    let mut found = Enum { name: cursor.name()?, ..Enum::default() };
    cursor.block(&mut |cursor| {
        let is_constant = cursor.is_at(cursor.peek_word(), '=');
        if !is_constant && cursor.take_word("option") {
            return options::statement(cursor).map(|option| found.options.push(option));
        } else if !is_constant && cursor.take_word("reserved") {
            found.reserved.push(spans(cursor, true)?);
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
        let is_stream = cursor.take_word("stream");
        let name = cursor.word("the name of a message")?.to_owned();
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
