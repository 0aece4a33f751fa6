//! Lets a change act only on the state that its caller has seen, for example in a dialog of the console.

use millrace_metadata::ContentHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The header with the revision of what a response shows, if its body has no field for that.
pub const REVISION_HEADER: &str = "x-revision";

/// The digits of a revision. They only have to tell two states of one thing apart.
const DIGITS: usize = 16;

/// Identifies a state of something. What does not exist has the revision `none`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, derive_more::Display)]
pub struct Revision(String);

impl Revision {
    /// Returns the revision of a state. A reader can try out guesses, so the state must have no secret.
    pub fn of(state: &Value) -> Self {
        let mut digits = ContentHash::of(state.to_string().as_bytes()).to_string();
        digits.truncate(DIGITS);
        Self(digits)
    }
}

impl Default for Revision {
    fn default() -> Self {
        Self("none".to_owned())
    }
}

/// The query of a change that can have a precondition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExpectQuery {
    /// The `revision` that the caller has seen. If there is another one by now, the request gets 409 and changes nothing.
    pub expect: Option<Revision>,
}
