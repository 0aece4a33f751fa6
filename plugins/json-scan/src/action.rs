//! The config of all first-party plugins for records that they cannot examine.

use super::JsonError;
use serde::Deserialize;

/// The answer for a record without a JSON value: a tombstone, or a value that is not JSON.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Stores the record unchanged.
    Keep,
    /// Drops the record.
    Drop,
    /// Rejects the record.
    Reject,
}

impl Action {
    /// Returns whether the record is kept, or `reason` if it is rejected.
    ///
    /// # Errors
    /// Fails for [`Action::Reject`].
    pub fn apply<E>(self, reason: E) -> Result<bool, E> {
        match self {
            Self::Keep => Ok(true),
            Self::Drop => Ok(false),
            Self::Reject => Err(reason),
        }
    }

    /// Returns the action for a value with this error, if `self` is the config's `invalid`. That applies only to values which are not JSON:
    /// consumers can read one with a repeated name, so it must not pass unmasked or unchecked.
    #[must_use]
    pub fn for_error(self, error: JsonError) -> Self {
        match error {
            JsonError::Syntax { .. } => self,
            JsonError::RepeatedName { .. } => Self::Reject,
        }
    }
}

/// The default for tombstones. A compacted topic needs them: they delete the values of their keys.
pub fn keep() -> Action {
    Action::Keep
}

/// The default for values that are not JSON.
pub fn reject() -> Action {
    Action::Reject
}

/// The reason for a rejected tombstone.
pub const TOMBSTONE: &str = "the record has no value (a tombstone)";
