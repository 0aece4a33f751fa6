//! The config of all first-party plugins for records that they cannot examine.

use super::ValueError;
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
    pub fn apply(self, reason: impl Into<String>) -> Result<bool, String> {
        match self {
            Self::Keep => Ok(true),
            Self::Drop => Ok(false),
            Self::Reject => Err(reason.into()),
        }
    }

    /// Like [`Self::apply`] for a value with this error, if `self` is the config's `invalid`.
    pub fn on_error(self, error: ValueError) -> Result<bool, String> {
        match error {
            ValueError::Invalid(reason) => self.apply(reason),
            ValueError::Rejected(reason) => Err(reason),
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
