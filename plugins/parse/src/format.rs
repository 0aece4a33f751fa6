//! Chooses the parser for a format, and turns bytes into the text that it reads.

use crate::csv::Csv;
use crate::decode::GZIP_MAGIC;
use crate::error::ParseError;
use crate::grok::Grok;
use crate::logfmt;
use crate::object::json_string;
use crate::xml::Xml;
use std::borrow::Cow;
use toolkit::{Json, Table};

pub enum Format {
    Grok(Grok),
    Logfmt,
    Csv(Csv),
    Xml(Xml),
    Json,
    Text,
}

/// The keys of one format, and the function that reads them.
type Options = (&'static [&'static str], fn(&mut Table) -> Result<Format, String>);

impl Format {
    /// Takes `format` and the keys of that format. Fails if the table has others than these and `common_keys`.
    pub fn take(table: &mut Table, common_keys: &[&str]) -> Result<Self, String> {
        let formats: [(&str, Options); 6] = [
            ("grok", (&["patterns", "definitions"], |table| Grok::take(table).map(Self::Grok))),
            ("logfmt", (&[], |_| Ok(Self::Logfmt))),
            ("csv", (&["columns", "separator", "quote"], |table| Csv::take(table).map(Self::Csv))),
            ("xml", (&["arrays"], |table| Xml::take(table).map(Self::Xml))),
            ("json", (&[], |_| Ok(Self::Json))),
            ("text", (&[], |_| Ok(Self::Text))),
        ];
        let names = formats.map(|(name, _)| name).join(", ");
        let format = table.require("format").map_err(|error| format!("{error}; set it to one of {names}"))?;
        let (own_keys, take) = format.one_of(&formats)?;
        table.allow(&[common_keys, own_keys].concat())?;
        take(table)
    }

    /// Returns the JSON for a text.
    pub fn parse(&self, text: &str) -> Result<Vec<u8>, ParseError> {
        match self {
            Self::Grok(grok) => grok.parse(without_line_end(text)),
            Self::Logfmt => logfmt::parse(without_line_end(text)),
            Self::Csv(csv) => csv.parse(without_line_end(text)),
            Self::Xml(xml) => xml.parse(text),
            Self::Json => Ok(Json::parse(text.as_bytes())?.text.to_vec()),
            Self::Text => Ok(json_string(text)),
        }
    }
}

/// Returns bytes as a text without a byte order mark.
pub fn to_text(bytes: &[u8]) -> Result<Cow<'_, str>, ParseError> {
    if bytes.starts_with(GZIP_MAGIC) {
        return Err(ParseError::Malformed("is compressed with gzip; add gzip to decode".to_owned()));
    }
    text_lines::to_text(bytes).map_err(|error| ParseError::Malformed(error.to_string()))
}

/// Many shippers leave the end of a line in its record.
fn without_line_end(text: &str) -> &str {
    text.trim_end_matches(['\r', '\n'])
}
