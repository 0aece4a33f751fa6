//! TOML files with the line of each value, so that errors can name it.
//!
//! A [`Section`] returns the values of one table and records which keys were read. [`Section::finish`] reports every
//! other key as unknown. Problems are collected in the [`Document`], so one run reports all problems of a file. The
//! getters return `None` for a missing and for an invalid value.

use super::config_lines::ConfigLines;
use super::durations::as_number;
use super::environment::Variable;
use super::sql_text::SqlText;
use millrace_config::suggest::nearest;
use millrace_config::units::InvalidQuantity;
use millrace_config::{FileLocation, Problem};
use millrace_model::IntoOrdered as _;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use toml::de::{DeTable, DeValue};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// The largest file that is read, in bytes.
pub const MAX_FILE: usize = 1 << 20;

/// How deep tables and lists can be nested. The parser limits the dots of one key and the brackets, but not both
/// together, and each level takes stack.
const MAX_DEPTH: usize = 64;

/// The most characters of a line that an error quotes.
const MAX_QUOTE: usize = 60;

/// The most values in the config of a plugin whose lines are kept.
const MAX_CONFIG_LINES: usize = 1000;

/// The most bytes in the name of a setting. Each key of an inner table repeats the name of that table.
const MAX_SETTING_NAME: usize = 255;

/// A value with its place in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located<T> {
    /// The value.
    pub value: T,
    /// Its place.
    pub place: FileLocation,
}

/// Returns the texts of some configs by their names.
pub fn without_places(configs: &BTreeMap<String, Located<String>>) -> BTreeMap<String, String> {
    configs.iter().map(|(name, text)| (name.clone(), text.value.clone())).into_map()
}

/// A TOML file and the problems found in it.
#[derive(Debug)]
pub struct Document<'a> {
    file: &'a str,
    text: &'a str,
    variables: &'a [Variable],
    problems: RefCell<Vec<Problem>>,
}

impl<'a> Document<'a> {
    /// Creates a document without parsing its text.
    pub fn new(file: &'a str, text: &'a str) -> Self {
        Self { file, text, variables: &[], problems: RefCell::new(Vec::new()) }
    }

    /// Lets environment variables replace keys of the text. The problems of these keys name the variables.
    pub(crate) fn with(self, variables: &'a [Variable]) -> Self {
        Self { variables, ..self }
    }

    /// Parses the text. A syntax error is added to the problems, and the result is `None`.
    pub fn parse(&self) -> Option<DeTable<'a>> {
        if self.text.len() > MAX_FILE {
            self.add(self.whole().problem(format!("the file is larger than {MAX_FILE} bytes")));
            return None;
        }
        if let Some(at) = too_deep(self.text) {
            let place = self.place(self.line(at), String::new());
            self.add(place.problem(format!("tables and lists are nested more than {MAX_DEPTH} levels deep")));
            return None;
        }
        match DeTable::parse(self.text) {
            Ok(root) => Some(root.into_inner()),
            Err(error) => {
                let line = error.span().map_or(0, |span| self.line(span.start));
                let place = self.place(line, String::new());
                let text = self.text.lines().nth(line.saturating_sub(1)).unwrap_or_default().trim();
                let text: String = millrace_secrets::hide_in_line(text).chars().take(MAX_QUOTE).collect();
                let reason = error.message().replace('\n', ", ");
                self.add(place.problem(format!("this line cannot be read as TOML: {text} ({reason})")));
                None
            }
        }
    }

    /// Parses the text and reads its top level. Keys that `read` does not ask for are problems.
    pub fn read<T>(&self, read: impl FnOnce(&Section<'_, 'a>) -> T) -> Option<T> {
        let mut table = self.parse()?;
        for variable in self.variables {
            if let Some(mistake) = variable.mistake() {
                self.add(variable.place().problem(mistake));
            }
            variable.set(&mut table);
        }
        let root = Section { document: self, table: &table, path: String::new(), line: 1, seen: RefCell::default() };
        let value = read(&root);
        root.finish();
        Some(value)
    }

    /// Returns a place that names the file without a line.
    pub fn whole(&self) -> FileLocation {
        FileLocation::file(self.file)
    }

    /// Adds a problem.
    pub fn add(&self, problem: Problem) {
        self.problems.borrow_mut().push(problem);
    }

    /// Returns the problems that were added.
    pub fn into_problems(self) -> Vec<Problem> {
        self.problems.into_inner()
    }

    fn place(&self, line: usize, key: String) -> FileLocation {
        match self.variables.iter().find(|it| join(it.table, &it.key) == key) {
            Some(variable) => variable.place(),
            None if key.is_empty() && !self.file.is_empty() => FileLocation { line, ..self.whole() },
            None if self.text.is_empty() && !self.variables.is_empty() => FileLocation::variable(&key),
            None => FileLocation { file: self.file.to_owned(), line, key },
        }
    }

    fn line(&self, at: usize) -> usize {
        let before = self.text.as_bytes().get(..at).unwrap_or(self.text.as_bytes());
        before.iter().filter(|byte| **byte == b'\n').count() + 1
    }
}

/// One table of a document.
#[derive(Debug)]
pub struct Section<'s, 'a> {
    document: &'s Document<'a>,
    table: &'s DeTable<'a>,
    path: String,
    line: usize,
    seen: RefCell<Vec<&'static str>>,
}

impl<'s, 'a> Section<'s, 'a> {
    /// Returns the place of the table.
    pub fn place(&self) -> FileLocation {
        self.document.place(self.line, self.path.clone())
    }

    /// Returns the place of a key, or of the table if the key is missing.
    pub fn place_of(&self, key: &str) -> FileLocation {
        let line = self.find(key).map_or(self.line, |(line, _)| line);
        self.document.place(line, self.join(key))
    }

    /// Adds a problem.
    pub fn add(&self, problem: Problem) {
        self.document.add(problem);
    }

    /// Adds a problem with the place of the key.
    pub fn complain(&self, key: &str, reason: impl std::fmt::Display) {
        self.document.add(self.place_of(key).problem(reason));
    }

    /// Adds a problem with the place of the table.
    pub fn complain_of_table(&self, reason: impl std::fmt::Display) {
        self.document.add(self.place().problem(reason));
    }

    /// Returns true if the key exists.
    pub fn has(&self, key: &'static str) -> bool {
        self.get(key).is_some()
    }

    /// Reads `true` or `false`. A missing key counts as `false`.
    pub fn is_on(&self, key: &'static str) -> bool {
        self.flag(key).is_some_and(|flag| flag.value)
    }

    /// Returns true if the key has the value `false`. Another type is no problem.
    pub fn is_false(&self, key: &'static str) -> bool {
        self.get(key).is_some_and(|(_, value)| value.as_bool() == Some(false))
    }

    /// Returns true if the key has this string. It does not count as read.
    pub fn is_text(&self, key: &str, text: &str) -> bool {
        self.find(key).is_some_and(|(_, value)| value.as_str() == Some(text))
    }

    /// Adds a problem if the key does not exist.
    pub fn require(&self, key: &'static str, reason: impl std::fmt::Display) {
        if !self.has(key) {
            self.complain(key, reason);
        }
    }

    /// Reads a string and parses it. The error of `parse` is the reason of a problem.
    pub fn parsed<T, E: Display>(
        &self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<Located<T>> {
        let Located { value: text, place } = self.text(key)?;
        let value = parse(&text).map_err(|reason| self.complain(key, reason)).ok()?;
        Some(Located { value, place })
    }

    /// Reads a size or a time between two bounds. Both are included, and written as in a file.
    pub fn quantity<T: PartialOrd>(
        &self,
        key: &'static str,
        parse: fn(&str) -> Result<T, InvalidQuantity>,
        [low, high]: [&str; 2],
    ) -> Option<Located<T>> {
        let parse = |text: &str| parse(text).map_err(|error| error.to_string());
        self.parsed(key, |text| {
            let value = parse(text)?;
            let fits = (parse(low)?..=parse(high)?).contains(&value);
            if fits { Ok(value) } else { Err(format!("{text} is not between {low} and {high}")) }
        })
    }

    /// Reads a string.
    pub fn text(&self, key: &'static str) -> Option<Located<String>> {
        self.read(key, "a string", |value| value.as_str().map(str::to_owned))
    }

    /// Reads a string with SQL.
    pub fn sql(&self, key: &'static str) -> Option<SqlText> {
        self.text(key).and_then(|_| self.sql_at(key))
    }

    /// Returns the SQL of a key whose value is a string. The key does not count as read.
    pub fn sql_at(&self, key: &str) -> Option<SqlText> {
        let span = self.table.get(key).filter(|value| value.get_ref().is_str())?.span();
        let before = self.document.text.get(..span.start)?;
        let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
        let place = FileLocation { line: self.document.line(span.start), ..self.place_of(key) };
        Some(SqlText::new(self.document.text.get(span)?, place, column))
    }

    /// Returns its keys. They do not count as read.
    pub fn keys(&self) -> Vec<&str> {
        self.table.keys().map(|key| key.get_ref().as_ref()).collect()
    }

    /// Returns its values that JSON can express. They do not count as read.
    pub fn as_json(&self) -> serde_json::Map<String, serde_json::Value> {
        self.table.iter().filter_map(|(key, value)| Some((key.get_ref().to_string(), json(value.get_ref())?))).collect()
    }

    /// Reads `true` or `false`.
    pub fn flag(&self, key: &'static str) -> Option<Located<bool>> {
        self.read(key, "true or false", |value| value.as_bool())
    }

    /// Reads a list of strings.
    pub fn texts(&self, key: &'static str) -> Option<Located<Vec<String>>> {
        self.read(key, "a list of strings", |value| {
            value.as_array()?.iter().map(|item| item.get_ref().as_str().map(str::to_owned)).collect()
        })
    }

    /// Reads a string, or a list of at least one.
    pub fn one_or_more_texts(&self, key: &'static str) -> Option<Located<Vec<String>>> {
        self.read(key, "a string, or a list of at least one", |value| match value.as_array() {
            Some(items) if !items.is_empty() => {
                items.iter().map(|item| item.get_ref().as_str().map(str::to_owned)).collect()
            }
            _ => Some(vec![value.as_str()?.to_owned()]),
        })
    }

    /// Reads a list of lists of integers.
    pub fn integer_lists(&self, key: &'static str) -> Option<Located<Vec<Vec<i32>>>> {
        self.read(key, "a list of lists of integers, such as [[1, 2], [2, 3]]", |value| {
            serde_json::from_value(json(value)?).ok()
        })
    }

    /// Reads an integer between `low` and `high`, both included.
    pub fn integer<T: TryFrom<i64>>(&self, key: &'static str, low: i64, high: i64) -> Option<Located<T>> {
        let found = self.read(key, "an integer", integer)?;
        if (low..=high).contains(&found.value) {
            return Some(Located { value: found.value.try_into().ok()?, place: found.place });
        }
        self.document.add(found.place.problem(format!("{} is not between {low} and {high}", found.value)));
        None
    }

    /// Reads a positive integer.
    pub fn count(&self, key: &'static str) -> Option<u32> {
        Some(self.integer(key, 1, u32::MAX.into())?.value)
    }

    /// Reads a value of any type as JSON.
    pub fn json(&self, key: &'static str) -> Option<Located<serde_json::Value>> {
        self.read(key, "a value that JSON can express", json)
    }

    /// Returns the lines of the values inside a key, those near its top first. The key does not count as read.
    pub fn lines_in(&self, key: &str) -> ConfigLines {
        let mut waiting = VecDeque::from_iter(self.find(key).map(|(_, value)| (String::new(), value)));
        let mut lines = Vec::new();
        while let Some((path, value)) = waiting.pop_front() {
            let dot = if path.is_empty() { "" } else { "." };
            let fields = value.as_table().into_iter().flat_map(|table| table.iter());
            let fields =
                fields.map(|(name, field)| (format!("{path}{dot}{:.200}", name.get_ref()), name.span().start, field));
            let items = value.as_array().into_iter().flat_map(|items| items.iter().enumerate());
            let items = items.map(|(at, item)| (format!("{path}[{at}]"), item.span().start, item));
            for (inner, start, value) in fields.chain(items).take(MAX_CONFIG_LINES - lines.len()) {
                lines.push((inner.clone(), self.document.line(start)));
                waiting.push_back((inner, value.get_ref()));
            }
        }
        ConfigLines(lines)
    }

    /// Reads a table inside this table.
    pub fn table(&self, key: &'static str) -> Option<Section<'s, 'a>> {
        let (line, value) = self.get(key)?;
        let Some(table) = value.as_table() else {
            self.complain(key, format!("expected a table, found {}", described(value)));
            return None;
        };
        Some(self.child(self.join(key), line, table))
    }

    /// Reads and finishes a table inside this table. A missing one counts as empty.
    pub fn read_table<T>(&self, key: &'static str, read: impl FnOnce(&Section<'_, 'a>) -> T) -> T {
        let empty = DeTable::new();
        let section = self.table(key).unwrap_or_else(|| self.child(self.join(key), self.line, &empty));
        let value = read(&section);
        section.finish();
        value
    }

    /// Reads an array of tables.
    pub fn tables(&self, key: &'static str) -> Vec<Section<'s, 'a>> {
        let Some((line, value)) = self.get(key) else { return Vec::new() };
        let sections = value.as_array().and_then(|items| {
            items
                .iter()
                .enumerate()
                .map(|(at, item)| {
                    let line = self.document.line(item.span().start).max(line);
                    item.get_ref().as_table().map(|table| self.child(format!("{}[{at}]", self.join(key)), line, table))
                })
                .collect::<Option<Vec<_>>>()
        });
        sections.unwrap_or_else(|| {
            self.complain(key, format!("expected tables, written [[{key}]], found {}", described(value)));
            Vec::new()
        })
    }

    /// Does the same as [`Self::scalars`] for a table of configs. A duration for a key such as `retention.ms` becomes its number.
    pub fn configs(&self) -> Vec<(String, Located<String>)> {
        let mut all = self.scalars();
        for (name, text) in &mut all {
            text.value = as_number(name, &text.value);
        }
        all
    }

    /// Returns all strings, numbers, booleans and lists of strings in the table, as strings. Values of other types are
    /// problems.
    pub fn scalars(&self) -> Vec<(String, Located<String>)> {
        let mut all = Vec::new();
        for (key, value) in self.table {
            let line = self.document.line(key.span().start);
            let name = key.get_ref().to_string();
            let place = self.document.place(line, self.join(&name));
            match scalar(value.get_ref()) {
                Some(text) => all.push((name, Located { value: text, place })),
                None if value.get_ref().is_table() => {
                    let reason = "expected a value, found a table: a key with dots in it needs quotes around it, as in \
                                  \"retention.ms\" = 1000";
                    self.document.add(place.problem(reason));
                }
                None => {
                    let found = described(value.get_ref());
                    let reason = format!("expected a string, a number or a boolean, found {found}");
                    self.document.add(place.problem(reason));
                }
            }
        }
        all
    }

    /// Returns the keys that were not read, with values as in [`Self::scalars`]. The keys of inner tables are joined by
    /// dots, so `a.b` and `"a.b"` are the same setting.
    pub fn remaining_settings(&self) -> BTreeMap<String, Located<String>> {
        let mut all = BTreeMap::new();
        self.flatten("", &mut all);
        all
    }

    fn flatten(&self, prefix: &str, all: &mut BTreeMap<String, Located<String>>) {
        let seen = self.seen.borrow();
        for (key, value) in self.table.iter().filter(|(key, _)| seen.iter().all(|it| key.get_ref() != it)) {
            let (name, line) = (format!("{prefix}{}", key.get_ref()), self.document.line(key.span().start));
            let place = self.document.place(line, self.join(key.get_ref()));
            match (value.get_ref().as_table(), scalar(value.get_ref())) {
                _ if name.len() > MAX_SETTING_NAME => {
                    self.add(place.problem(format!("the name of a setting has at most {MAX_SETTING_NAME} bytes")));
                }
                (Some(inner), _) => self.child(place.key, line, inner).flatten(&format!("{name}."), all),
                _ if all.contains_key(&name) => self.add(place.problem("is set twice, with and without quotes")),
                (_, Some(value)) => drop(all.insert(name, Located { value, place })),
                (_, None) => self.add(place.problem("expected a string, a number, a boolean or a list of strings")),
            }
        }
    }

    /// Adds a problem for every key that was not read.
    pub fn finish(self) {
        let seen = self.seen.borrow();
        for key in self.table.keys() {
            let name: &str = key.get_ref();
            if seen.contains(&name) {
                continue;
            }
            let place = self.document.place(self.document.line(key.span().start), self.join(name));
            let hint = match nearest(name, seen.iter().copied()) {
                Some(near) => format!("did you mean {near}?"),
                None => format!("known here: {}", seen.join(", ")),
            };
            self.document.add(place.problem(format!("unknown key; {hint}")));
        }
    }

    fn child(&self, path: String, line: usize, table: &'s DeTable<'a>) -> Self {
        Section { document: self.document, table, path, line, seen: RefCell::default() }
    }

    fn find(&self, key: &str) -> Option<(usize, &'s DeValue<'a>)> {
        let (found, value) = self.table.iter().find(|(name, _)| name.get_ref() == key)?;
        Some((self.document.line(found.span().start), value.get_ref()))
    }

    fn get(&self, key: &'static str) -> Option<(usize, &'s DeValue<'a>)> {
        let mut seen = self.seen.borrow_mut();
        if !seen.contains(&key) {
            seen.push(key);
        }
        drop(seen);
        self.find(key)
    }

    fn read<T>(
        &self,
        key: &'static str,
        expected: &str,
        convert: impl FnOnce(&DeValue<'a>) -> Option<T>,
    ) -> Option<Located<T>> {
        let (_, value) = self.get(key)?;
        let converted = convert(value);
        if converted.is_none() {
            self.complain(key, format!("expected {expected}, found {}", described(value)));
        }
        Some(Located { value: converted?, place: self.place_of(key) })
    }

    fn join(&self, key: &str) -> String {
        join(&self.path, key)
    }
}

/// Returns the path of a key in a table.
fn join(table: &str, key: &str) -> String {
    let bare = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    let key = if bare { key.to_owned() } else { format!("{key:?}") };
    if table.is_empty() { key } else { format!("{table}.{key}") }
}

/// Returns the position at which the text is nested deeper than [`MAX_DEPTH`]. Each dot and each bracket is a level.
fn too_deep(text: &str) -> Option<usize> {
    let (mut depth, mut open) = (0, Vec::new());
    for token in Source::new(text).lex() {
        match token.kind() {
            TokenKind::Dot => depth += 1,
            TokenKind::LeftCurlyBracket | TokenKind::LeftSquareBracket => {
                depth += 1;
                open.push(depth);
            }
            TokenKind::RightCurlyBracket | TokenKind::RightSquareBracket => drop(open.pop()),
            TokenKind::Comma | TokenKind::Newline => depth = open.last().copied().unwrap_or(0),
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Some(token.span().start());
        }
    }
    None
}

/// Returns the string value of a key in a table, even if other parts of the text are not valid TOML.
pub fn text_at(text: &str, table: &str, key: &str) -> Option<String> {
    let root = recovered(text)?;
    let value = root.get(table)?.get_ref().as_table()?.get(key)?;
    value.get_ref().as_str().map(str::to_owned)
}

/// Like [`text_at`], for a key at the top level.
pub fn text_at_top(text: &str, key: &str) -> Option<String> {
    recovered(text)?.get(key)?.get_ref().as_str().map(str::to_owned)
}

/// Returns true if the text has a table at its top level, even if other parts of it are not valid TOML.
pub fn has_table(text: &str, table: &str) -> bool {
    recovered(text).is_some_and(|root| root.get(table).is_some_and(|it| it.get_ref().is_table()))
}

/// Like [`has_table`], for a value of any type.
pub fn has_key(text: &str, key: &str) -> bool {
    recovered(text).is_some_and(|root| root.contains_key(key))
}

/// Returns the parts of a text that are valid TOML, unless it is too large or too deep.
fn recovered(text: &str) -> Option<DeTable<'_>> {
    let is_readable = text.len() <= MAX_FILE && too_deep(text).is_none();
    is_readable.then(|| DeTable::parse_recoverable(text).0.into_inner())
}

fn integer(value: &DeValue<'_>) -> Option<i64> {
    let number = value.as_integer()?;
    i64::from_str_radix(number.as_str(), number.radix()).ok()
}

fn described(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) if text.len() <= 40 => format!("the string {text:?}"),
        DeValue::String(_) => "a string".to_owned(),
        DeValue::Integer(number) => format!("the integer {number}"),
        DeValue::Float(number) => format!("the number {number}"),
        DeValue::Boolean(flag) => format!("{flag}"),
        DeValue::Datetime(_) => "a date".to_owned(),
        DeValue::Array(_) => "a list".to_owned(),
        DeValue::Table(_) => "a table".to_owned(),
    }
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(_) => integer(value).map(|number| number.to_string()),
        DeValue::Float(number) => number.as_str().parse::<f64>().ok().map(|number| number.to_string()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        // Kafka's lists are strings with commas. A TOML file may have a list instead.
        DeValue::Array(items) => {
            let texts: Option<Vec<&str>> = items.iter().map(|item| item.get_ref().as_str()).collect();
            texts.map(|texts| texts.join(","))
        }
        DeValue::Datetime(_) | DeValue::Table(_) => None,
    }
}

fn json(value: &DeValue<'_>) -> Option<serde_json::Value> {
    Some(match value {
        DeValue::String(text) => text.as_ref().into(),
        DeValue::Integer(_) => integer(value)?.into(),
        DeValue::Float(number) => serde_json::Number::from_f64(number.as_str().replace('_', "").parse().ok()?)?.into(),
        DeValue::Boolean(flag) => (*flag).into(),
        DeValue::Datetime(date) => date.to_string().into(),
        DeValue::Array(items) => {
            serde_json::Value::Array(items.iter().map(|item| json(item.get_ref())).collect::<Option<_>>()?)
        }
        DeValue::Table(table) => serde_json::Value::Object(
            table
                .iter()
                .map(|(key, value)| Some((key.get_ref().to_string(), json(value.get_ref())?)))
                .collect::<Option<_>>()?,
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_nested_too_deeply_are_refused_before_they_overflow_the_stack() {
        let dotted = |key: &str, value: &str| format!("{}={value}", vec![key; 70].join("."));
        let nested = (0..70).fold("1".to_owned(), |value, _| format!("{{{}}}", dotted("a", &value)));
        let header = format!("\n[{}]", vec!["a"; 70].join("."));
        for text in [format!("ok = 1\nb = {nested}"), format!("ok = 1\n{}", dotted("a", "1")), header] {
            let document = Document::new("node.toml", &text);
            assert!(document.parse().is_none());
            let problem = document.into_problems().remove(0).to_string();
            assert_eq!(problem, "node.toml:2: tables and lists are nested more than 64 levels deep");
            assert_eq!(text_at(&text, "b", "a"), None);
        }
        assert_eq!(too_deep(&"a.b = [1.5, { c = [[2.5]] }]\n".repeat(100)), None, "levels end with their line");
    }
}
