//! How far the source has read, and its form as an offset.

use crate::cursor::Cursor;
use serde_json::{Value, json};

/// How far the source has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The cursor after the last complete round. All requests of a round have it.
    pub cursor: Cursor,
    /// The ETag of the last response, and the fingerprint of the URL to which it belongs.
    pub etag: Option<(String, u64)>,
    /// The round that has more pages.
    pub round: Option<Round>,
}

/// A round of which some pages are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The URL, token or number of the next page.
    pub next_page: String,
    /// The number of pages that are read.
    pub pages: usize,
    /// The fingerprint of the records of the last page, if pages have numbers.
    pub last_page: Option<u64>,
    /// The cursor that covers these pages. It takes effect when the round ends, because later pages may be older.
    pub cursor: Cursor,
    /// The number of records in these pages that were left out because they have the old cursor, without a fingerprint.
    pub met: usize,
}

impl Position {
    /// Returns the offset. It is flat, like the offsets of Kafka Connect, and has no null members.
    pub fn to_offset(&self) -> Value {
        let hex = |number: &u64| format!("{number:016x}");
        let seen =
            |cursor: &Cursor| cursor.seen.as_ref().map(|seen| seen.iter().map(hex).collect::<Vec<_>>().join(","));
        let (etag, round) = (self.etag.as_ref(), self.round.as_ref());
        let members = [
            ("cursor", json!(self.cursor.value)),
            ("seen", json!(seen(&self.cursor))),
            ("tied", json!(self.cursor.tied)),
            ("etag", json!(etag.map(|(etag, _)| etag))),
            ("etag_url", json!(etag.map(|(_, url)| hex(url)))),
            ("next_page", json!(round.map(|round| &round.next_page))),
            ("pages", json!(round.map(|round| round.pages))),
            ("last_page", json!(round.and_then(|round| round.last_page.as_ref().map(hex)))),
            ("next_cursor", json!(round.map(|round| &round.cursor.value))),
            ("next_seen", json!(round.map(|round| seen(&round.cursor)))),
            ("next_tied", json!(round.map(|round| round.cursor.tied))),
            ("met", json!(round.map(|round| round.met).filter(|met| *met > 0))),
        ];
        members.into_iter().filter(|(_, value)| !value.is_null()).collect()
    }

    /// Reads an offset. An operator may have written it, so each member is optional, and a number counts as its text.
    pub fn from_offset(offset: &Value) -> Self {
        let text = |name: &str| match offset.get(name)? {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            other => Some(other.to_string()),
        };
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let number = |name: &str| text(name)?.parse().ok();
        let cursor = |prefix: &str| Cursor {
            value: text(&format!("{prefix}cursor")),
            seen: text(&format!("{prefix}seen")).map(|list| list.split(',').filter_map(hex).collect()),
            tied: number(&format!("{prefix}tied")),
        };
        let round = text("next_page").map(|next_page| Round {
            next_page,
            pages: number("pages").unwrap_or(0),
            last_page: text("last_page").as_deref().and_then(hex),
            cursor: cursor(text("next_cursor").map_or("", |_| "next_")),
            met: number("met").unwrap_or(0),
        });
        let etag = text("etag").zip(text("etag_url").as_deref().and_then(hex));
        Self { cursor: cursor(""), etag, round }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_the_offset_is_frozen() {
        let cursor =
            |value: &str, seen: &[u64]| Cursor { value: Some(value.into()), seen: Some(seen.to_vec()), tied: None };
        let round = Round { next_page: "3".into(), pages: 2, last_page: Some(12), cursor: cursor("9", &[3]), met: 0 };
        let position = Position { cursor: cursor("7", &[1, 2]), etag: Some(("\"a\"".into(), 11)), round: Some(round) };
        let offset = json!({
            "cursor": "7", "seen": "0000000000000001,0000000000000002", "etag": "\"a\"", "etag_url": "000000000000000b",
            "next_page": "3", "pages": 2, "last_page": "000000000000000c", "next_cursor": "9", "next_seen": "0000000000000003",
        });
        assert_eq!((position.to_offset(), Position::from_offset(&offset)), (offset, position));
    }

    #[test]
    fn an_operator_may_write_only_a_cursor() {
        assert_eq!(Position::from_offset(&json!({"cursor": 42})).to_offset(), json!({"cursor": "42"}));
    }
}
