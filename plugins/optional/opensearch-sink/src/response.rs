//! What the response to a bulk request says about each action.

use crate::action::{Action, Verb, Version};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The parts of the response that the sink asks for. The others would double its size.
pub const FILTER: &str = "items.*.status,items.*.error.type,items.*.error.reason,items.*.error.caused_by";

/// The errors with a status below 500 that every document for the target would get, by their types or reasons.
const OF_TARGET: &[(&str, &str)] = &[
    ("cluster_block_exception", ""),
    ("index_closed_exception", ""),
    ("index_not_found_exception", ""),
    ("invalid_index_name_exception", ""),
    ("security_exception", ""),
    ("validation_exception", "shards open"),
    ("illegal_argument_exception", "no write index is defined"),
    ("illegal_argument_exception", "only write ops with an op_type of create"),
    ("illegal_argument_exception", "pipeline with id"),
];

#[derive(Deserialize)]
pub struct BulkResponse {
    /// Each has one entry, under the name of the action.
    pub items: Vec<BTreeMap<String, Item>>,
}

#[derive(Deserialize)]
pub struct Item {
    status: u16,
    error: Option<Cause>,
}

#[derive(Default, Deserialize)]
struct Cause {
    #[serde(rename = "type")]
    kind: String,
    reason: Option<String>,
    caused_by: Option<Box<Self>>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// A document was created from a record that lacks some values.
    Incomplete,
    /// The document has this version, which is higher than that of the task.
    Conflict(u64),
    /// The server may accept the action later.
    Later(String),
    /// The server will never accept the action.
    Refused(String),
}

impl Item {
    pub fn outcome(&self, action: &Action<'_>) -> Outcome {
        let Some(cause) = &self.error else {
            return match (self.status, action.verb) {
                (201, _) if action.is_partial => Outcome::Incomplete,
                (200..300, _) | (404, Verb::Delete) => Outcome::Done,
                (status, _) => Outcome::Later(format!("the server responded with status {status} for the document")),
            };
        };
        let reason = cause.reason.as_deref().unwrap_or_default();
        let is_of_target = OF_TARGET.iter().any(|(kind, words)| cause.kind == *kind && reason.contains(words));
        match (self.status, action.verb, action.version) {
            (404, Verb::Delete, _) => Outcome::Done,
            // An earlier attempt has created it, or the header says that the document is newer.
            (409, Verb::Create, _) if action.id.is_some() => Outcome::Done,
            (409, _, Version::OfHeader(_)) => Outcome::Done,
            (409, _, Version::OfTask) => {
                current_version(reason).map_or_else(|| Outcome::Later(cause.describe()), Outcome::Conflict)
            }
            (409, Verb::Update, _) | (401 | 403 | 408 | 429 | 500.., ..) => Outcome::Later(cause.describe()),
            _ if is_of_target => Outcome::Later(cause.describe()),
            _ => Outcome::Refused(cause.describe()),
        }
    }
}

impl Cause {
    /// Returns the error and the deepest of its causes.
    fn describe(&self) -> String {
        let text = |it: &Self| format!("{}: {:.400}", it.kind, it.reason.as_deref().unwrap_or_default());
        let causes = std::iter::successors(self.caused_by.as_deref(), |cause| cause.caused_by.as_deref());
        causes.last().map_or_else(|| text(self), |root| format!("{} ({})", text(self), text(root)))
    }
}

/// The reason begins with the id, which may contain the same words.
fn current_version(reason: &str) -> Option<u64> {
    let (_, rest) = reason.rsplit_once("current version [")?;
    rest.split_once(']')?.0.parse().ok()
}
