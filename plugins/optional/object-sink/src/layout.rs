//! The subdirectory of a record.

use jiff::SignedDuration;
use jiff::civil::DateTime;

/// The fields of `path.format`, and their notation for `strftime`.
const FIELDS: [(&str, &str); 6] =
    [("YYYY", "%Y"), ("yyyy", "%Y"), ("MM", "%m"), ("dd", "%d"), ("HH", "%H"), ("mm", "%M")];
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// By default there are no subdirectories.
#[derive(Default)]
pub struct Layout {
    /// The format for `strftime`.
    format: String,
    /// The minute of the last record, and its subdirectory.
    last: Option<(i64, String)>,
}

impl Layout {
    /// Parses `path.format`. Fails with the reason.
    pub fn by_time(text: &str) -> Result<Self, String> {
        let (mut format, mut rest, mut is_quoted) = (String::new(), text, false);
        while let Some(next) = rest.chars().next() {
            let field = FIELDS.iter().find(|(name, _)| !is_quoted && rest.starts_with(name));
            let is_literal = "/=-_.".contains(next) || next.is_ascii_digit() || (is_quoted && next.is_alphabetic());
            match field {
                Some((_, notation)) => format.push_str(notation),
                None if next == '\'' => is_quoted = !is_quoted,
                None if is_literal => format.push(next),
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
        let formatted = || match EPOCH.checked_add(SignedDuration::from_millis(timestamp)) {
            Ok(time) if time >= EPOCH => (minute, format!("{}/", time.strftime(&self.format))),
            _ => (minute, "no-time/".to_owned()),
        };
        &self.last.get_or_insert_with(formatted).1
    }
}
