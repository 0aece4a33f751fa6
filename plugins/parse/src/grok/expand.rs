//! Turns a grok pattern into a regular expression.

use super::TOO_LARGE;
use super::capture::{Capture, Conversion, group_name};
use std::collections::BTreeMap;
use toolkit::Table;

/// One definition in each line: its name, a space and its pattern.
const STANDARD: &str = include_str!("standard.txt");

/// Definitions that each use the next one twice grow exponentially.
const MAX_REGEX_BYTES: usize = 64 << 10;
const MAX_NESTING: usize = 32;

/// The standard patterns that grok guards with look-around, so that they never match a part of a number.
const WHOLE_NUMBERS: [&str; 7] = ["NUMBER", "BASE10NUM", "IP", "IPV4", "IPORHOST", "SYSLOGHOST", "TIME"];
/// The beginnings of look-around and of atomic groups.
const BACKTRACKING_GROUPS: [&str; 5] = ["(?=", "(?!", "(?<=", "(?<!", "(?>"];

/// The definitions of a config. They take precedence over the standard ones.
pub struct Definitions(BTreeMap<String, String>);

impl Definitions {
    pub fn take(table: &mut Table) -> Result<Self, String> {
        let mut definitions = BTreeMap::new();
        for (name, setting) in table.take("definitions").map_or(Ok(Vec::new()), |setting| setting.entries())? {
            if !is_name(&name) {
                return Err(setting.error("a name consists of letters, digits and _"));
            }
            definitions.insert(name, setting.text()?.to_owned());
        }
        Ok(Self(definitions))
    }

    /// Returns the regular expression and its captures. The group of each is named after its position in the list.
    pub fn expand(&self, pattern: &str) -> Result<(String, Vec<Capture>), String> {
        let mut expansion =
            Expansion { definitions: self, regex: String::new(), captures: Vec::new(), open: Vec::new() };
        expansion.add_pattern(pattern)?;
        Ok((expansion.regex, expansion.captures))
    }

    fn get(&self, name: &str) -> Option<&str> {
        let standard = || STANDARD.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        self.0.get(name).map(String::as_str).or_else(standard)
    }
}

struct Expansion<'a> {
    definitions: &'a Definitions,
    regex: String,
    captures: Vec<Capture>,
    /// The names of the definitions that are being expanded.
    open: Vec<&'a str>,
}

impl<'a> Expansion<'a> {
    fn add_pattern(&mut self, mut rest: &'a str) -> Result<(), String> {
        while !rest.is_empty() {
            if self.regex.len() > MAX_REGEX_BYTES {
                return Err(TOO_LARGE.to_owned());
            }
            if let Some(group) = BACKTRACKING_GROUPS.iter().find(|group| rest.starts_with(**group)) {
                return Err(format!("{group} is not supported; remove the group, or use \\b or (?: instead"));
            }
            rest = if let Some(after) = rest.strip_prefix("%{") {
                let (reference, after) = after.split_once('}').ok_or("%{ is never closed; add }, or write %\\{")?;
                self.add_reference(reference)?;
                after
            } else if let Some(after) = rest.strip_prefix("(?<").or_else(|| rest.strip_prefix("(?P<")) {
                let (label, after) = after.split_once('>').ok_or("the name of a group is never closed; add >")?;
                self.open_group(label, false)?;
                after
            } else {
                self.add_character(rest)
            };
        }
        Ok(())
    }

    /// Adds `NAME`, `NAME:field` or `NAME:field:type`.
    fn add_reference(&mut self, reference: &'a str) -> Result<(), String> {
        let (name, label) = reference.split_once(':').map_or((reference, None), |(name, label)| (name, Some(label)));
        let pattern = Some(name).filter(|name| is_name(name)).and_then(|name| self.definitions.get(name));
        let pattern = pattern.ok_or_else(|| format!("unknown pattern {name}; add it to `definitions`"))?;
        if self.open.contains(&name) {
            return Err(format!("the definition of {name} uses itself; use a repetition instead"));
        }
        if self.open.len() == MAX_NESTING {
            return Err(format!("{name} is inside {MAX_NESTING} other definitions; write some of them out"));
        }
        match label {
            Some(label) => {
                let is_whole = WHOLE_NUMBERS.contains(&name) && !self.definitions.0.contains_key(name);
                self.open_group(label, is_whole)?;
            }
            None => self.regex.push_str("(?:"),
        }
        self.open.push(name);
        self.add_pattern(pattern)?;
        self.open.pop();
        self.regex.push(')');
        Ok(())
    }

    /// Begins the group for `field` or `field:type`.
    fn open_group(&mut self, label: &str, is_whole_number: bool) -> Result<(), String> {
        let (field, conversion) = match label.split_once(':') {
            None => (label, Conversion::None),
            Some((field, "int")) => (field, Conversion::Int),
            Some((field, "float")) => (field, Conversion::Float),
            Some((field, other)) => return Err(format!("{field} has the unknown type {other}; use int or float")),
        };
        self.regex.push_str(&format!("(?<{}>", group_name(self.captures.len())));
        self.captures.push(Capture { field: field.to_owned(), conversion, is_whole_number });
        Ok(())
    }

    /// Adds the first character, with the next one if it is a backslash. Returns the rest.
    fn add_character(&mut self, text: &'a str) -> &'a str {
        let mut characters = text.chars();
        match characters.next() {
            Some('\\') => match characters.next() {
                // In grok these are the signs themselves. The engine would take them for the borders of words.
                Some(sign @ ('<' | '>')) => self.regex.push_str(&format!("\\x{:X}", u32::from(sign))),
                escaped => {
                    self.regex.push('\\');
                    self.regex.extend(escaped);
                }
            },
            plain => self.regex.extend(plain),
        }
        characters.as_str()
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
