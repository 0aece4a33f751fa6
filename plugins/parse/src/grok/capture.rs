//! Writes the captures of a match as a JSON object.

use crate::error::ParseError;
use crate::object::{Object, json_string};
use json_scan::number::Decimal;
use regex_automata::PatternID;
use regex_automata::util::captures::{Captures, GroupInfo};
use std::ops::Range;

const MAX_FIELD_DEPTH: usize = 16;

/// A named part of a pattern.
pub struct Capture {
    /// The field as the pattern has it: `status`, `http.status` or `[http][status]`.
    pub field: String,
    pub conversion: Conversion,
    /// True if it must neither begin nor end inside a number.
    pub is_whole_number: bool,
    /// The character, escape or class before it in the pattern. A separator written there is no part of a number.
    pub preceding: String,
}

#[derive(Clone, Copy)]
pub enum Conversion {
    None,
    Int,
    Float,
}

/// Returns the name of the group for the capture at a position. Fields can repeat, but names of groups cannot.
pub fn group_name(position: usize) -> String {
    format!("c{position}")
}

/// A field of the result, or the result itself. It has captures or children, never both.
#[derive(Default)]
pub struct Field {
    name: String,
    /// Each capture with the index of its group.
    captures: Vec<(usize, Capture)>,
    children: Vec<Self>,
}

impl Field {
    /// Returns the result that has these captures.
    pub fn tree(captures: Vec<Capture>, groups: &GroupInfo) -> Result<Self, String> {
        let mut root = Self::default();
        for (position, capture) in captures.into_iter().enumerate() {
            let text = &capture.field;
            let group = groups.to_index(PatternID::ZERO, &group_name(position));
            let group = group.ok_or_else(|| format!("{text} can never match; move it out of [] and {{0}}"))?;
            let conflict = || format!("{text} makes a field both a value and an object; rename one of them");
            let mut field = &mut root;
            for name in split_names(text)? {
                if !field.captures.is_empty() {
                    return Err(conflict());
                }
                field = field.child(name);
            }
            if !field.children.is_empty() {
                return Err(conflict());
            }
            field.captures.push((group, capture));
        }
        Ok(root)
    }

    /// Returns the child with a name, which is added if there is none.
    fn child(&mut self, name: &str) -> &mut Self {
        let position = self.children.iter().position(|child| child.name == name).unwrap_or(self.children.len());
        if position == self.children.len() {
            self.children.push(Self { name: name.to_owned(), ..Self::default() });
        }
        &mut self.children[position]
    }

    /// Returns the object with the children of this field, or `None` if none of them has captured anything.
    pub fn to_json(&self, text: &str, groups: &Captures) -> Result<Option<Vec<u8>>, ParseError> {
        let mut object = Object::default();
        for child in &self.children {
            for (group, capture) in &child.captures {
                if let Some(span) = groups.get_group(*group).filter(|span| !span.is_empty()) {
                    object.add(&child.name, capture.to_json(text, span.range())?, false);
                }
            }
            if let Some(json) = child.to_json(text, groups)? {
                object.add(&child.name, json, false);
            }
        }
        Ok((object.name_count() > 0).then(|| object.into_json()))
    }
}

impl Capture {
    fn to_json(&self, text: &str, range: Range<usize>) -> Result<Vec<u8>, ParseError> {
        let error = |reason: &str| {
            ParseError::Malformed(format!(
                "matches a grok pattern, but {} at byte {} {reason}",
                self.field, range.start
            ))
        };
        if self.is_whole_number && cuts_number(text, &range, &self.preceding) {
            return Err(error("is only a part of a number"));
        }
        let captured = &text[range.clone()];
        match self.conversion {
            Conversion::None => Ok(json_string(captured)),
            Conversion::Int => {
                let integer = json_number(captured).filter(|_| !captured.contains(['.', 'e', 'E']));
                integer.ok_or_else(|| error("is not an integer"))
            }
            Conversion::Float => json_number(captured).ok_or_else(|| error("is not a number")),
        }
    }
}

/// Returns true if a capture leaves out a part of a number at one of its ends.
fn cuts_number(text: &str, range: &Range<usize>, preceding: &str) -> bool {
    let captured = &text[range.clone()];
    // Addresses and times have no sign and no exponent.
    let is_number = || json_number(captured).is_some();
    let cuts_start = match (&text.as_bytes()[..range.start], captured.as_bytes()) {
        ([.., b'0'..=b'9'], [b'0'..=b'9' | b'.', ..]) => true,
        ([.., separator], _) if preceding.as_bytes().contains(separator) => false,
        ([.., b'0'..=b'9', b'.'], [b'0'..=b'9', ..]) => !captured.contains(':'),
        ([.., b'0'..=b'9', b'e' | b'E'] | [.., b'0'..=b'9', b'e' | b'E', b'+' | b'-'], _) => is_number(),
        // A minus after a word or a number is a hyphen.
        ([b'-'] | [.., b' ' | b'\t' | b'=' | b':' | b',' | b'(', b'-'], [b'0'..=b'9', ..]) => is_number(),
        _ => false,
    };
    let is_digit = |next: char| next.is_ascii_digit();
    cuts_start || (captured.ends_with(is_digit) && text[range.end..].starts_with(is_digit))
}

/// Returns a number as JSON spells it. It works on the digits, so nothing is rounded.
fn json_number(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_ascii();
    let sign = if text.starts_with('-') { "-" } else { "" };
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return None;
    }
    // JSON has a zero at the beginning only if no digit follows, and needs one before a point.
    let digits = unsigned.trim_start_matches('0');
    let zero = if digits.starts_with(|first: char| first.is_ascii_digit()) { "" } else { "0" };
    let number = [sign, zero, digits].concat();
    Decimal::parse(&number).map(|_| number.into_bytes())
}

fn split_names(field: &str) -> Result<Vec<&str>, String> {
    let names: Vec<&str> = match field.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) => inner.split("][").collect(),
        None => field.split('.').collect(),
    };
    if names.len() > MAX_FIELD_DEPTH || names.iter().any(|name| name.is_empty() || name.contains(['[', ']'])) {
        return Err(format!("`{field}` is not a field; write up to {MAX_FIELD_DEPTH} names as a.b or as [a][b]"));
    }
    Ok(names)
}
