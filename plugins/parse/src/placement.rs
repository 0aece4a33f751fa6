//! Finds the inputs in a value, and puts their results where the config says.

use crate::config::Config;
use crate::error::ParseError;
use crate::format::{Format, to_text};
use json_scan::action::Action;
use millrace::Change;
use std::borrow::Cow;
use std::collections::BTreeSet;
use toolkit::{Json, Kind, Path, Paths, Scanner, ValueError, push_name, push_plain_name};

/// Parses the whole value.
pub fn replace_value(config: &Config, value: &[u8], target: Option<&str>) -> Result<Change, ValueError> {
    let mut parser = RecordParser::new(config, value);
    let result = match (target, &config.format) {
        // A whole value needs no quotes to be a text.
        (None, Format::Text) => parser.decode(value).and_then(|bytes| Ok(to_text(&bytes)?.as_bytes().to_vec())),
        (None, _) => parser.parse(value),
        (Some(target), _) => parser.parse(value).and_then(|json| checked(wrap(target, &json))),
    };
    let result = result.map_err(|error| error.about(None))?;
    parser.check_size(&result)?;
    Ok(if result == value { Change::Keep } else { Change::Value(result) })
}

/// Replaces each occurrence of a field by its result.
pub fn replace_field(config: &Config, scanner: &mut Scanner, paths: &Paths) -> Result<Change, ValueError> {
    let field = &paths.list[0];
    let value = scanner.text();
    let mut parser = RecordParser::new(config, value);
    let mut out = Vec::with_capacity(value.len());
    let mut copied = 0;
    paths.visit(scanner, &paths.root, &mut |_, input, end| {
        out.extend_from_slice(&value[copied..end - input.text.len()]);
        out.extend(parser.parse_field(field, input)?);
        copied = end;
        parser.check_size(&out)
    })?;
    // With `keep`, the elements of an array that have the field are parsed although others lack it.
    if config.missing != Action::Keep && paths.root.missing_in(value)?.is_some() {
        return on_missing(config, field);
    }
    out.extend_from_slice(&value[copied..]);
    parser.finish(field, out)
}

/// Adds the result for a field at the top level: as the field `target`, or else field by field.
pub fn add_result(
    config: &Config,
    scanner: &mut Scanner,
    field: &Path,
    target: Option<&str>,
) -> Result<Change, ValueError> {
    let value = scanner.text();
    let Some(input) = scanner.find(&field.names)? else { return on_missing(config, field) };
    if input.kind == Kind::Null {
        return Ok(Change::Keep);
    }
    // Without the new fields, a sink would take their old values for deleted.
    if input.is_unavailable() {
        return Err(field.rejects("is a placeholder for an unavailable value; parse it in place"));
    }
    let mut parser = RecordParser::new(config, value);
    let result = parser.parse_field(field, input)?;
    let added = match target {
        Some(target) => wrap(target, &result),
        None if result.starts_with(b"{") => result,
        None => return Err(ParseError::Malformed("has no JSON object to merge".to_owned()).about(Some(field))),
    };
    let added = checked(added).map_err(|error| error.about(Some(field)))?;
    parser.finish(field, merge(config, field, value, &added)?)
}

/// Returns the fields of the object `value`, followed by those of the object `added`.
fn merge(config: &Config, field: &Path, value: &[u8], added: &[u8]) -> Result<Vec<u8>, ValueError> {
    let mut added_names = BTreeSet::new();
    let mut scanner = Scanner::new(added)?;
    scanner.enter()?;
    while let Some(name) = scanner.next_field()? {
        added_names.insert(name.plain);
        scanner.skip()?;
    }

    let mut out = vec![b'{'];
    for (object, is_old) in [(value, true), (added, false)] {
        let mut scanner = Scanner::new(object)?;
        scanner.kind()?;
        scanner.enter()?;
        while let Some(name) = scanner.next_field()? {
            let offset = scanner.offset();
            let json = scanner.value()?;
            if !is_old || !added_names.contains(&name.plain) {
                push_name(&mut out, name.written);
                out.extend_from_slice(json.text);
                continue;
            }
            // A line in `message` usually has a part with that name, which may always replace it.
            let is_source = matches!(&field.names[..], [source] if *source.as_bytes() == *name.plain);
            if !is_source && !config.overwrites {
                let reason = format!("would replace the field at byte {offset}; set overwrite, or another target");
                return Err(field.rejects(&reason));
            }
        }
    }
    out.push(b'}');
    Ok(out)
}

fn on_missing(config: &Config, field: &Path) -> Result<Change, ValueError> {
    match config.missing {
        Action::Keep => Ok(Change::Keep),
        Action::Drop => Ok(Change::Drop),
        Action::Reject => Err(field.rejects("is missing; correct field, or set missing to keep")),
    }
}

/// Returns an object with one field.
fn wrap(name: &str, json: &[u8]) -> Vec<u8> {
    let mut out = vec![b'{'];
    push_plain_name(&mut out, name);
    out.extend_from_slice(json);
    out.push(b'}');
    out
}

/// Fails if a result is too deep for the next plugin, now that it is inside an object.
fn checked(json: Vec<u8>) -> Result<Vec<u8>, ParseError> {
    match Json::parse(&json) {
        Err(ValueError::Invalid(reason)) => Err(ParseError::Unsupported(format!("would give {reason}"))),
        // A repeated name is in the old value, whose scanner reports it with the right offset.
        Ok(_) | Err(ValueError::Rejected(_)) => Ok(json),
    }
}

/// Returns the most bytes that may result from an input of this size.
const fn max_size(config: &Config, input_bytes: usize) -> usize {
    // A control character becomes six bytes of JSON, and the field that has it may stay.
    input_bytes.saturating_mul(8).saturating_add(config.max_growth)
}

/// Parses the inputs of one record, which share its limits.
struct RecordParser<'a> {
    config: &'a Config,
    value_bytes: usize,
    /// The number of bytes that gzip may still produce.
    budget: usize,
}

impl<'a> RecordParser<'a> {
    fn new(config: &'a Config, value: &[u8]) -> Self {
        Self { config, value_bytes: value.len(), budget: max_size(config, value.len()) }
    }

    fn decode<'i>(&mut self, input: &'i [u8]) -> Result<Cow<'i, [u8]>, ParseError> {
        let mut bytes = Cow::Borrowed(input);
        for encoding in &self.config.encodings {
            bytes = encoding.decode(&bytes, &mut self.budget)?.into();
        }
        Ok(bytes)
    }

    fn parse(&mut self, input: &[u8]) -> Result<Vec<u8>, ParseError> {
        let bytes = self.decode(input)?;
        self.config.format.parse(&to_text(&bytes)?)
    }

    fn parse_field(&mut self, field: &Path, input: Json) -> Result<Vec<u8>, ValueError> {
        let result = match input.kind {
            Kind::String => self.parse(&input.content_bytes()),
            _ => Err(ParseError::Malformed("is not a string".to_owned())),
        };
        result.map_err(|error| error.about(Some(field)))
    }

    fn check_size(&self, new_value: &[u8]) -> Result<(), ValueError> {
        // A text may give the same result whether or not it was compressed.
        let unpacked_bytes = max_size(self.config, self.value_bytes) - self.budget;
        if new_value.len() > max_size(self.config, self.value_bytes + unpacked_bytes) {
            return Err(ParseError::too_large().about(None));
        }
        Ok(())
    }

    fn finish(&self, field: &Path, new_value: Vec<u8>) -> Result<Change, ValueError> {
        self.check_size(&new_value)?;
        checked(new_value).map(Change::Value).map_err(|error| error.about(Some(field)))
    }
}
