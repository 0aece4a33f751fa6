//! The subdirectory of a record.

use chrono::format::{Item, Numeric, Pad};
use chrono::{DateTime, Datelike as _};

const FIELDS: [(&str, Numeric); 6] = [
    ("YYYY", Numeric::Year),
    ("yyyy", Numeric::Year),
    ("MM", Numeric::Month),
    ("dd", Numeric::Day),
    ("HH", Numeric::Hour),
    ("mm", Numeric::Minute),
];

/// By default there are no subdirectories.
#[derive(Default)]
pub struct Layout {
    format: Vec<Item<'static>>,
    /// The minute of the last record, and its subdirectory.
    last: Option<(i64, String)>,
}

impl Layout {
    /// Parses `path.format`. Fails with the reason.
    pub fn by_time(text: &str) -> Result<Self, String> {
        let (mut format, mut rest, mut is_quoted) = (Vec::new(), text, false);
        while let Some(next) = rest.chars().next() {
            let field = FIELDS.iter().find(|(name, _)| !is_quoted && rest.starts_with(name));
            let is_literal = "/=-_.".contains(next) || next.is_ascii_digit() || (is_quoted && next.is_alphabetic());
            match field {
                Some((_, number)) => format.push(Item::Numeric(number.clone(), Pad::Zero)),
                None if next == '\'' => is_quoted = !is_quoted,
                None if is_literal => format.push(Item::OwnedLiteral(next.to_string().into())),
                None => {
                    return Err(format!("at `{rest}`: write YYYY, MM, dd, HH, mm, /=-_. or letters in single quotes"));
                }
            }
            rest = rest.split_at(field.map_or(next.len_utf8(), |(name, _)| name.len())).1;
        }
        let mut layout = Self { format, last: None };
        let example = layout.subdirectory(0).strip_suffix('/').unwrap_or_default();
        if is_quoted || example.split('/').any(|name| name.is_empty() || object_storage::is_hidden(name)) {
            return Err("close each quote, and write no name that is empty or begins with . or _".to_owned());
        }
        Ok(layout)
    }

    /// Returns the subdirectory for a timestamp. It is empty or ends with a slash.
    pub fn subdirectory(&mut self, timestamp: i64) -> &str {
        if self.format.is_empty() {
            return "";
        }
        let minute = timestamp.div_euclid(60_000);
        self.last.take_if(|(last, _)| *last != minute);
        let formatted = || match DateTime::from_timestamp_millis(timestamp) {
            Some(time) if (1970..10_000).contains(&time.year()) => {
                (minute, format!("{}/", time.format_with_items(self.format.iter())))
            }
            _ => (minute, "no-time/".to_owned()),
        };
        &self.last.get_or_insert_with(formatted).1
    }
}
