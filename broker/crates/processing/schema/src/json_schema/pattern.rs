//! The regular expressions of a schema. They are read as Java reads them, and matched in linear time by the crate regex.
//!
//! That crate has no look-around and no back-references. Look-aheads at the start, as in `^(?=.*\d)(?!admin).{8,}$`, become expressions of their
//! own. Any other such pattern is valid in a schema, and gives no answer for a string.

use regex::{Regex, RegexBuilder};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The bytes of a pattern that is compiled.
const TEXT_BYTES: usize = 10_000;
/// The memory for all compiled patterns of a schema.
const MEMORY: usize = 64 << 20;
/// The sizes in which an expression is tried, since the crate does not tell how much memory one takes.
const SIZES: [usize; 5] = [4 << 10, 32 << 10, 256 << 10, 2 << 20, 10 << 20];
/// What the crate says about expressions that Java refuses too.
const MISTAKES: [&str; 4] = ["unclosed", "unopened", "missing expression", "the start must be <= the end"];

pub(super) struct Pattern {
    pub text: String,
    /// The expressions, each with whether it must match or must not. It is `None` if the pattern cannot be checked.
    tests: Option<Vec<(Regex, bool)>>,
    /// The number of characters that a string must have.
    length: Option<RangeInclusive<usize>>,
    memory: usize,
}

impl Pattern {
    /// Returns whether a string has a match, or `None` if the pattern cannot be checked.
    pub fn matches(&self, string: &str) -> Option<bool> {
        let has_length = self.length.as_ref().is_none_or(|length| length.contains(&string.chars().count()));
        Some(has_length & self.tests.as_ref()?.iter().all(|(regex, wanted)| regex.is_match(string) == *wanted))
    }

    /// Returns the expression that remains without the look-aheads at its start.
    pub fn without_look_aheads(&self) -> String {
        let last = self.tests.as_ref().and_then(|_| split_look_aheads(&translate(&self.text)).pop());
        last.map(|(expression, _)| expression).unwrap_or_default()
    }

    /// Returns the steps that matching a string counts for.
    pub fn steps(&self, string: &str) -> usize {
        1 + string.len().saturating_mul(self.memory) / (64 << 10)
    }
}

#[derive(Default)]
pub(super) struct Patterns {
    known: BTreeMap<String, Arc<Pattern>>,
    pub memory: usize,
}

impl Patterns {
    /// Fails with the reason if the pattern is invalid, or if the patterns of the schema are too large.
    pub(crate) fn compile(&mut self, text: &str) -> Result<Arc<Pattern>, String> {
        if let Some(known) = self.known.get(text) {
            return Ok(Arc::clone(known));
        }
        if let Some(mistake) = mistake(text) {
            return Err(format!("the pattern {text:.200} is no regular expression: {mistake}"));
        }
        let mut tests = Vec::new();
        let translated = translate(text);
        let (expression, length) =
            without_count(&translated).map_or((translated.clone(), None), |it| (it.0, Some(it.1)));
        let expressions = if text.len() > TEXT_BYTES { Vec::new() } else { split_look_aheads(&expression) };
        for (expression, wanted) in expressions {
            tests.push(self.regex(&expression).map(|(regex, size)| (regex, size, wanted)));
            if self.memory > MEMORY {
                return Err(format!("the patterns take more than the limit of {} MiB when compiled", MEMORY >> 20));
            }
        }
        let tests = tests.into_iter().collect::<Option<Vec<_>>>().filter(|tests| !tests.is_empty());
        let memory = tests.iter().flatten().map(|(_, size, _)| size).sum();
        let tests = tests.map(|tests| tests.into_iter().map(|(regex, _, wanted)| (regex, wanted)).collect());
        let pattern = Arc::new(Pattern { text: text.to_owned(), tests, length, memory });
        self.known.insert(text.to_owned(), Arc::clone(&pattern));
        Ok(pattern)
    }

    /// Returns a compiled expression and its size.
    fn regex(&mut self, expression: &str) -> Option<(Regex, usize)> {
        self.memory += cost_of_parsing(expression);
        if self.memory > MEMORY {
            return None;
        }
        let mut outcome = (0, None);
        for size in SIZES {
            let built = RegexBuilder::new(expression).size_limit(size).dfa_size_limit(size.max(64 << 10)).build();
            let is_too_big = matches!(built, Err(regex::Error::CompiledTooBig(_)));
            outcome = (size, built.ok());
            if !is_too_big {
                break;
            }
        }
        self.memory += outcome.0;
        Some((outcome.1?, outcome.0))
    }
}

/// Returns the memory that parsing an expression counts for. A class of Unicode takes kilobytes, and milliseconds if it ignores case.
fn cost_of_parsing(expression: &str) -> usize {
    let has_flag = |group: &str| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
    let ignores_case = expression.split("(?").skip(1).any(has_flag);
    let classes = ["[", r"\p", r"\P"].iter().map(|start| expression.matches(start).count()).sum::<usize>();
    expression.len() * 256 + if ignores_case { classes << 17 } else { 0 }
}

/// Returns the reason if a text is certainly no regular expression.
pub(super) fn mistake(text: &str) -> Option<&'static str> {
    if text.len() > TEXT_BYTES || text.contains(r"\Q") {
        return None;
    }
    // The unknown class stops the crate after it has checked the syntax, and before its costly part.
    let Err(regex::Error::Syntax(message)) = Regex::new(&format!(r"\p{{none}}|{}", translate(text))) else {
        return None;
    };
    // The crate regex has the kind of a syntax error only in its text.
    let reason = message.lines().last()?;
    let is_mistake = MISTAKES.iter().any(|mistake| reason.contains(mistake));
    is_mistake.then_some("a bracket has no partner, a range is reversed, or a repetition follows nothing")
}

/// Rewrites what the crate would read differently.
fn translate(text: &str) -> String {
    let (mut out, mut characters, mut classes) = (String::new(), text.chars().peekable(), 0_usize);
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('d') => out.push_str("[0-9]"),
                Some('D') => out.push_str("[^0-9]"),
                Some('w') => out.push_str("[0-9A-Za-z_]"),
                Some('W') => out.push_str("[^0-9A-Za-z_]"),
                Some('b') if classes == 0 => out.push_str(r"(?-u:\b)"),
                Some(plain @ ('<' | '>' | '\u{80}'..)) => out.push(plain),
                Some('c') if characters.peek().is_some_and(char::is_ascii_alphabetic) => {
                    out.extend(characters.next().and_then(|letter| char::from_u32(u32::from(letter) % 32)));
                }
                other => out.extend(['\\'].into_iter().chain(other)),
            },
            '[' => {
                classes += 1;
                out.extend(['['].into_iter().chain(characters.next_if_eq(&'^')));
                out.push_str(characters.next_if_eq(&']').map_or("", |_| r"\]"));
            }
            ']' => {
                classes = classes.saturating_sub(1);
                out.push(']');
            }
            // In a class, `~~` and `--` are operators of the crate.
            '~' if classes > 0 => out.push_str(r"\~"),
            '-' if classes > 0 && out.ends_with('-') && !out.ends_with(r"\-") => out.push_str(r"\-"),
            _ => out.push(character),
        }
    }
    out
}

/// Splits `^CLASS{1,255}$` into `^CLASS*$` and a length. The crate would compile the class once for each repetition, and one of Unicode is large.
fn without_count(expression: &str) -> Option<(String, RangeInclusive<usize>)> {
    let (class, count) = expression.strip_prefix('^')?.strip_suffix("}$")?.rsplit_once('{')?;
    let named = class.strip_prefix(r"\p{").and_then(|name| name.strip_suffix('}'));
    let listed =
        class.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).filter(|inner| !inner.ends_with('\\'));
    let is_class = named.is_some_and(|it| it.chars().all(char::is_alphanumeric))
        || listed.is_some_and(|it| !it.contains(['[', ']']));
    let (least, most) = count.split_once(',').unwrap_or((count, count));
    let length = least.parse().ok()?..=if most.is_empty() { usize::MAX } else { most.parse().ok()? };
    is_class.then(|| (format!("^{class}*$"), length))
}

/// Returns expressions that together mean the same, each with whether it must match.
fn split_look_aheads(expression: &str) -> Vec<(String, bool)> {
    let whole = vec![(expression.to_owned(), true)];
    let Some(mut rest) = expression.strip_prefix('^') else { return whole };
    let mut parts = Vec::new();
    while let Some((start @ ("(?=" | "(?!"), inner)) = rest.split_at_checked(3) {
        let Some((ahead, after)) = split_outside_groups(inner, ')') else { return whole };
        parts.push((format!("^(?:{ahead})"), start == "(?="));
        rest = after;
    }
    if parts.is_empty() || split_outside_groups(rest, '|').is_some() {
        return whole;
    }
    parts.push((format!("^(?:{rest})"), true));
    parts
}

/// Splits an expression at the first `wanted` that is in no group or class.
fn split_outside_groups(expression: &str, wanted: char) -> Option<(&str, &str)> {
    let (mut characters, mut groups, mut classes) = (expression.char_indices(), 0_usize, 0_usize);
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => _ = characters.next(),
            '[' => classes += 1,
            ']' => classes = classes.saturating_sub(1),
            _ if classes > 0 => {}
            _ if character == wanted && groups == 0 => return Some((expression.get(..at)?, expression.get(at + 1..)?)),
            '(' => groups += 1,
            ')' => groups = groups.saturating_sub(1),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_of_unicode_can_be_repeated_hundreds_of_times() {
        let mut patterns = Patterns::default();
        let name = patterns.compile(r"^[\p{L}\p{N} ]{1,255}$").unwrap();
        let strings = ["é 7".to_owned(), "é".repeat(255), "é".repeat(256), String::new(), "a!".to_owned()];
        assert_eq!(strings.map(|it| name.matches(&it)), [true, true, false, false, false].map(Some));
        assert_eq!(patterns.compile("^[a][b]{2}$").unwrap().matches("abb"), Some(true));
        assert!(patterns.memory < 1 << 20);
    }
}
