//! Configs, JSON objects and tests for the first-party plugins that edit records.
//!
//! Every build of the broker compiles these plugins. The functions here take `dyn` closures instead of type parameters, so that they are
//! compiled once, not once for each plugin.

mod config;
mod json;
mod paths;
#[cfg(feature = "testing")]
pub mod testing;

pub use config::{Setting, Table, instantiate};
pub use json::{Json, Name, Reader, push_name, push_string, separate};
pub use json_scan::{JsonError, Kind, check, check_names};
pub use paths::{Node, Path, Paths};

use json_scan::action::{Action, TOMBSTONE};
use json_scan::tree::{self, TreeError};
use millrace::{Change, Record};

/// The reason why a value cannot be processed. It never contains a part of the value, because it is logged.
#[derive(Debug)]
pub enum ValueError {
    /// The value does not have the format that the plugin reads. The config's `invalid` decides about the record.
    Invalid(String),
    /// The record is rejected.
    Rejected(String),
}

impl From<JsonError> for ValueError {
    fn from(error: JsonError) -> Self {
        match error {
            JsonError::Syntax { .. } => Self::Invalid(error.to_string()),
            JsonError::RepeatedName { .. } => Self::Rejected(error.to_string()),
        }
    }
}

/// The keys `invalid`, `tombstones` and `missing` of a config: the answers for records that have no JSON object as their value, or one that
/// lacks a field.
#[derive(Clone, Copy, Debug)]
pub struct Fallbacks {
    invalid: Action,
    tombstones: Action,
    missing: Action,
}

impl Fallbacks {
    /// Takes these keys from a config.
    pub fn take(table: &mut Table) -> Result<Self, String> {
        let actions = [("keep", Action::Keep), ("drop", Action::Drop), ("reject", Action::Reject)];
        let mut take = |key, default| table.take(key).map_or(Ok(default), |setting| setting.one_of(&actions));
        Ok(Self {
            invalid: take("invalid", Action::Reject)?,
            tombstones: take("tombstones", Action::Keep)?,
            missing: take("missing", Action::Keep)?,
        })
    }

    /// Returns the answer of `process` for the value of a record, or the configured one if the value is null or invalid.
    pub fn with_value(self, record: &Record, process: &dyn Fn(&[u8]) -> Result<Change, ValueError>) -> Change {
        let (action, reason) = match record.value().map(process) {
            Some(Ok(change)) => return change,
            Some(Err(ValueError::Rejected(reason))) => (Action::Reject, reason),
            Some(Err(ValueError::Invalid(reason))) => (self.invalid, reason),
            None => (self.tombstones, TOMBSTONE.to_owned()),
        };
        match action {
            Action::Keep => Change::Keep,
            Action::Drop => Change::Drop,
            Action::Reject => Change::Reject(reason),
        }
    }

    /// Like [`Self::with_value`] for JSON objects. `process` must read the whole object.
    pub fn with_object(self, record: &Record, process: &dyn Fn(&mut Reader) -> Result<Change, ValueError>) -> Change {
        self.with_value(record, &|value| {
            let mut reader = Reader::new(value)?;
            if reader.kind()? != Kind::Object {
                if let Err(repeated @ JsonError::RepeatedName { .. }) = check(value) {
                    return Err(repeated.into());
                }
                return Err(ValueError::Invalid("the value is not a JSON object".to_owned()));
            }
            let change = process(&mut reader).or_else(|error| {
                // A syntax error or a repeated name after a rejected field comes first.
                Json::parse(value)?;
                Err(error)
            })?;
            reader.end()?;
            // The broker does not encode a batch again if all its records are kept.
            Ok(if matches!(&change, Change::Value(new) if new == value) { Change::Keep } else { change })
        })
    }

    /// Like [`Self::with_object`], but `missing` decides about an object that lacks one of these fields.
    pub fn with_fields(
        self,
        record: &Record,
        fields: &Paths,
        process: &dyn Fn(&mut Reader) -> Result<Change, ValueError>,
    ) -> Change {
        self.with_object(record, &|reader| {
            let change = process(reader)?;
            if self.missing == Action::Keep {
                return Ok(change);
            }
            match fields.root.missing_in(reader.text())? {
                None => Ok(change),
                Some(_) if self.missing == Action::Drop => Ok(Change::Drop),
                Some(reason) => Err(ValueError::Rejected(reason)),
            }
        })
    }
}

/// Parses a value into a tree, for plugins that need one. It accepts no text that the other plugins refuse.
pub fn parse_tree(value: &[u8]) -> Result<serde_json::Value, ValueError> {
    tree::parse(value).map_err(|error| match error {
        TreeError::Refused(error) => error.into(),
        TreeError::Unsupported(reason) => ValueError::Rejected(reason),
    })
}

/// Converts the answer of a [`Fallbacks`] method to that of a filter.
pub fn is_kept(change: Change) -> Result<bool, String> {
    match change {
        Change::Reject(reason) => Err(reason),
        change => Ok(change != Change::Drop),
    }
}

/// Rejects a record whose value grows too much. Otherwise a crafted value could exhaust the memory of the instance.
pub fn check_growth(old: &[u8], new: &[u8]) -> Result<(), ValueError> {
    if new.len() > 2 * old.len() + (1 << 20) {
        return Err(ValueError::Rejected("the value would grow to more than twice its size plus 1 MiB".to_owned()));
    }
    Ok(())
}
