//! Writes a file with the order and the layout of Confluent's registry, in which even empty lines are indented.

use super::cursor::Cursor;
use crate::SchemaError;
use crate::protobuf::tree::{
    Block, Enum, Field, FieldType, File, Message, Method, Service, Setting, Span, Syntax, Value, Visibility,
};

/// Fails if the text has more bytes than the limit. Indentation can make it much longer than its source.
pub fn print_within(file: &File, limit: usize) -> Result<String, SchemaError> {
    let is_edition = file.syntax.is_some_and(Syntax::is_edition);
    let mut printer = Printer { out: String::new(), level: 0, limit, is_edition };
    printer.file(file);
    if printer.out.len() > limit {
        return Err(SchemaError::new(format!("the canonical text of the schema has more than {limit} bytes")));
    }
    Ok(printer.out)
}

struct Printer {
    out: String,
    level: usize,
    /// Nothing more is written once `out` is longer.
    limit: usize,
    is_edition: bool,
}

impl Printer {
    /// Only the last piece of a line can have a line break, at its end.
    fn write(&mut self, pieces: &[&str]) {
        if self.out.len() <= self.limit {
            if self.out.ends_with('\n') {
                self.out.push_str(&"  ".repeat(self.level));
            }
            pieces.iter().for_each(|piece| self.out.push_str(piece));
        }
    }

    fn indented<T>(&mut self, items: impl IntoIterator<Item = T>, mut print: impl FnMut(&mut Self, T)) {
        self.level += 1;
        items.into_iter().for_each(|item| print(self, item));
        self.level -= 1;
    }

    /// Writes a line break and some indented items, unless there are none.
    fn section<T>(&mut self, items: impl IntoIterator<Item = T>, print: impl FnMut(&mut Self, T)) {
        let mut items = items.into_iter().peekable();
        self.separate(items.peek().is_some());
        self.indented(items, print);
    }

    fn separate(&mut self, is_needed: bool) {
        if is_needed {
            self.write(&["\n"]);
        }
    }

    fn file(&mut self, file: &File) {
        if let Some(syntax) = file.syntax {
            self.write(&[if self.is_edition { "edition" } else { "syntax" }, " = \"", syntax.name(), "\";\n"]);
        }
        if !file.package.is_empty() {
            self.write(&["package ", &file.package, ";\n"]);
        }
        self.separate(file.all_imports().chain(&file.option_imports).next().is_some());
        file.imports.iter().for_each(|path| self.write(&["import ", &quoted(path), ";\n"]));
        file.public_imports.iter().for_each(|path| self.write(&["import public ", &quoted(path), ";\n"]));
        file.option_imports.iter().for_each(|path| self.write(&["import option ", &quoted(path), ";\n"]));
        let Message { options, messages, enums, extends, .. } = &file.top;
        self.separate(!options.is_empty());
        options.iter().for_each(|option| self.option(option));
        self.separate(!messages.is_empty() || !enums.is_empty());
        messages.iter().for_each(|message| self.message(message));
        enums.iter().for_each(|it| self.enumeration(it));
        self.separate(!extends.is_empty());
        extends.iter().for_each(|extend| self.block("extend", extend));
        self.separate(!file.services.is_empty());
        file.services.iter().for_each(|service| self.service(service));
    }

    fn visibility(&mut self, visibility: Option<Visibility>) {
        visibility.into_iter().for_each(|it| self.write(&[it.name(), " "]));
    }

    fn message(&mut self, message: &Message) {
        self.visibility(message.visibility);
        self.write(&["message ", &message.name]);
        self.body(message);
    }

    fn body(&mut self, message: &Message) {
        self.write(&[" {"]);
        let highest = message.highest_number();
        self.section(&message.reserved, |it, spans| it.spans("reserved ", spans, highest, &[]));
        self.section(&message.options, Self::option);
        self.section(message.fields.iter().filter(|field| field.group().is_none()), Self::field);
        self.section(&message.oneofs, |it, oneof| it.block("oneof", oneof));
        self.section(message.fields.iter().filter(|field| field.group().is_some()), Self::field);
        self.section(&message.extensions, |it, (spans, options)| it.spans("extensions ", spans, highest, options));
        self.section(&message.extends, |it, extend| it.block("extend", extend));
        self.separate(!message.messages.is_empty() || !message.enums.is_empty());
        self.indented(&message.messages, Self::message);
        self.indented(&message.enums, Self::enumeration);
        self.write(&["}\n"]);
    }

    fn block(&mut self, keyword: &str, block: &Block) {
        self.write(&[keyword, " ", &block.name, " {"]);
        self.section(&block.options, Self::option);
        self.section(block.fields.iter().filter(|field| field.group().is_none()), Self::field);
        self.section(block.fields.iter().filter(|field| field.group().is_some()), Self::field);
        self.write(&["}\n"]);
    }

    fn field(&mut self, field: &Field) {
        if let Some(label) = field.label {
            self.write(&[label.name(), " "]);
        }
        match &field.of {
            FieldType::Named(name) => self.write(&[name, " ", &field.name]),
            FieldType::Map(key, value) => self.write(&["map<", key, ", ", value, "> ", &field.name]),
            FieldType::Group(body) => self.write(&["group ", &body.name]),
        }
        self.write(&[" = ", &field.number.to_string()]);
        self.options_in_brackets(&field.options);
        match field.group() {
            Some(body) => self.body(body),
            None => self.write(&[";\n"]),
        }
    }

    /// `highest` is the number that `max` means.
    fn spans(&mut self, keyword: &str, spans: &[Span], highest: i32, options: &[Setting]) {
        let is_edition = self.is_edition;
        let texts = spans.iter().map(|span| match span {
            Span::Name(name) if is_edition && Cursor::new(name).name().is_ok_and(|it| it == *name) => name.clone(),
            Span::Name(name) => quoted(name),
            Span::Numbers(first, None) => first.to_string(),
            Span::Numbers(first, Some(last)) if *last >= highest => format!("{first} to max"),
            Span::Numbers(first, Some(last)) => format!("{first} to {last}"),
        });
        self.write(&[keyword, &texts.collect::<Vec<_>>().join(", ")]);
        self.options_in_brackets(options);
        self.write(&[";\n"]);
    }

    fn enumeration(&mut self, Enum { name, visibility, reserved, options, constants }: &Enum) {
        self.visibility(*visibility);
        self.write(&["enum ", name, " {"]);
        self.separate(!reserved.is_empty() || !options.is_empty() || !constants.is_empty());
        self.indented(reserved, |it, spans| it.spans("reserved ", spans, i32::MAX, &[]));
        self.indented(options, Self::option);
        self.indented(constants, |it, constant| {
            it.write(&[&constant.name, " = ", &constant.number.to_string()]);
            it.options_in_brackets(&constant.options);
            it.write(&[";\n"]);
        });
        self.write(&["}\n"]);
    }

    fn service(&mut self, service: &Service) {
        self.write(&["service ", &service.name, " {"]);
        self.section(&service.options, Self::option);
        self.section(&service.methods, Self::method);
        self.write(&["}\n"]);
    }

    fn method(&mut self, method: &Method) {
        self.write(&["rpc ", &method.name]);
        for (before, (name, is_stream)) in [" (", " returns ("].into_iter().zip(&method.types) {
            self.write(&[before, if *is_stream { "stream " } else { "" }, name, ")"]);
        }
        if !method.options.is_empty() {
            self.write(&[" {"]);
            self.section(&method.options, Self::option);
            self.write(&["}"]);
        }
        self.write(&[";\n"]);
    }

    fn option(&mut self, option: &Setting) {
        self.write(&["option "]);
        self.setting(option);
        self.write(&[";\n"]);
    }

    fn options_in_brackets(&mut self, options: &[Setting]) {
        if !options.is_empty() {
            self.write(&[" "]);
            self.short_list(options, Self::setting);
        }
    }

    fn setting(&mut self, Setting { name, is_custom, path, value }: &Setting) {
        if *is_custom {
            self.write(&["(", name, ")"])
        } else {
            self.write(&[name])
        }
        path.iter().for_each(|part| self.write(&[".", part]));
        self.write(&[" = "]);
        match value {
            Value::List(elements) => self.short_list(elements, Self::value),
            _ => self.value(value),
        }
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Text(text) => self.write(&[&quoted(text)]),
            Value::Word(word) => self.write(&[word]),
            Value::List(elements) => self.lines(["[\n", "]"], elements, Self::value),
            Value::Map(entries) => self.lines(["{\n", "}"], entries, |it, (name, value)| {
                it.write(&[name, ": "]);
                it.value(value);
            }),
        }
    }

    /// Writes a list in which a single item has no line of its own.
    fn short_list<T>(&mut self, items: &[T], print: fn(&mut Self, &T)) {
        let [only] = items else { return self.lines(["[\n", "]"], items, print) };
        self.write(&["["]);
        print(self, only);
        self.write(&["]"]);
    }

    fn lines<T>(&mut self, [opening, closing]: [&str; 2], items: &[T], print: fn(&mut Self, &T)) {
        self.write(&[opening]);
        self.indented(items.iter().zip(1..), |it, (item, count)| {
            print(it, item);
            it.write(&[if count < items.len() { ",\n" } else { "\n" }]);
        });
        self.write(&[closing]);
    }
}

fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        let escape = match character {
            '\x07' => 'a',
            '\x08' => 'b',
            '\x0b' => 'v',
            '\x0c' => 'f',
            '\n' => 'n',
            '\r' => 'r',
            '\t' => 't',
            '\\' | '\'' | '"' => character,
            _ => {
                out.push(character);
                continue;
            }
        };
        out.extend(['\\', escape]);
    }
    out + "\""
}
