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
/// The characters of `\w`: whole scripts, without their common punctuation. Unicode's exact class has hundreds of
/// ranges, and the automaton has a copy of them for each repetition.
const WORD_CHARACTERS: &str = "0-9A-Za-z_ªµºÀ-ÖØ-öø-\u{5ff}\u{620}-\u{6d3}\u{6d5}-\u{963}\u{966}-\u{1fff}\u{200c}\u{200d}\
    \u{2c00}-\u{2dff}\u{3005}-\u{3007}\u{3040}-\u{30fa}\u{30fc}-\u{d7ff}\u{f900}-\u{fdff}\u{fe70}-\u{fefc}\
    \u{ff10}-\u{ff19}\u{ff21}-\u{ff3a}\u{ff41}-\u{ff5a}\u{ff66}-\u{ffdc}\u{10000}-\u{1efff}\u{20000}-\u{3ffff}";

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
        let mut expansion = Expansion {
            definitions: self,
            regex: String::new(),
            captures: Vec::new(),
            open: Vec::new(),
            class_depth: 0,
            preceding: String::new(),
        };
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
    /// The number of character classes that have begun and not ended.
    class_depth: usize,
    /// The last character, escape or class, apart from the syntax of groups.
    preceding: String,
}

impl<'a> Expansion<'a> {
    fn add_pattern(&mut self, mut rest: &'a str) -> Result<(), String> {
        while !rest.is_empty() {
            if self.regex.len() > MAX_REGEX_BYTES {
                return Err(TOO_LARGE.to_owned());
            }
            if self.class_depth > 0 && !rest.starts_with("%{") {
                rest = self.add_token(rest);
                continue;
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
                self.add_token(rest)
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
            Some((field, "int" | "long")) => (field, Conversion::Int),
            Some((field, "float" | "double")) => (field, Conversion::Float),
            Some((field, other)) => return Err(format!("{field} has the unknown type {other}; use int or float")),
        };
        self.regex.push_str(&format!("(?<{}>", group_name(self.captures.len())));
        let preceding = self.preceding.clone();
        self.captures.push(Capture { field: field.to_owned(), conversion, is_whole_number, preceding });
        Ok(())
    }

    /// Adds the first token in the syntax of the engine. Returns the rest.
    fn add_token(&mut self, text: &'a str) -> &'a str {
        let is_in_class = self.class_depth > 0;
        let (token, rest) = text.split_at(token_length(text, is_in_class));
        if is_in_class {
            self.preceding.push_str(token);
        } else if !matches!(token, "(" | "(?:" | ")" | "?") {
            token.clone_into(&mut self.preceding);
        }
        match token {
            // In grok these are the signs themselves. The engine would take them for the borders of words.
            r"\<" => self.regex.push_str(r"\x3C"),
            r"\>" => self.regex.push_str(r"\x3E"),
            r"\h" => self.regex.push_str("[[:xdigit:]]"),
            // The class has both cases already, and folding it for `(?i)` would be slow.
            r"\w" if !is_in_class => self.regex.extend(["(?-i:[", WORD_CHARACTERS, "])"]),
            r"\w" => self.regex.extend(["[", WORD_CHARACTERS, "]"]),
            r"\W" => self.regex.extend(["[^", WORD_CHARACTERS, "]"]),
            // A brace that begins no count and a bracket that begins no class stand for themselves.
            "{" => self.regex.push_str(r"\{"),
            "[" if is_in_class && rest.starts_with(']') => self.regex.push_str(r"\["),
            _ if token.starts_with("{,") => self.regex.extend(["{0", &token[1..]]),
            _ => {
                if token.starts_with('[') {
                    self.class_depth += 1;
                } else if token == "]" && is_in_class {
                    self.class_depth -= 1;
                }
                self.regex.push_str(token);
            }
        }
        rest
    }
}

/// Returns the length of the escape, count, beginning of a class or group, or character with which a text begins.
fn token_length(text: &str, is_in_class: bool) -> usize {
    let characters = |count: usize| text.chars().take(count).map(char::len_utf8).sum();
    // The length up to the closing brace, if the bytes from `start` to there are allowed and not only a comma.
    let braces = |start: usize, is_allowed: fn(&u8) -> bool| {
        let end = start + text.bytes().skip(start).take_while(is_allowed).count();
        (text[end..].starts_with('}') && !matches!(&text[start..end], "" | ",")).then_some(end + 1)
    };
    match text.as_bytes() {
        [b'\\', b'p' | b'P' | b'x' | b'u' | b'U' | b'b', b'{', ..] => {
            braces(3, |byte| byte.is_ascii_alphanumeric() || b"-_=:!^ ".contains(byte)).unwrap_or(2)
        }
        [b'\\', ..] => characters(2),
        _ if is_in_class => characters(1),
        [b'{', ..] => braces(1, |byte| byte.is_ascii_digit() || *byte == b',').unwrap_or(1),
        // A bracket at the beginning of a class does not end it.
        [b'[', b'^', b']', ..] | [b'(', b'?', b':', ..] => 3,
        [b'[', b']', ..] => 2,
        _ => characters(1),
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
