//! What the response to a bulk request says about each action.

use crate::action::{Action, Verb, Version};
use crate::attempt::{Attempt, Document, Revision};
use serde::Deserialize;

/// The parts of the response that the sink asks for. The others would double its size.
pub const FILTER: &str = "items.*.status,items.*.error.type,items.*.error.reason,items.*.error.caused_by,\
                          items.*.failure_store";
/// The further parts for the actions that depend on the state of their documents.
pub const REVISIONS: &str = ",items.*._seq_no,items.*._primary_term,items.*._version";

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

#[derive(Default, Deserialize)]
pub struct BulkResponse {
    pub items: Vec<Entry>,
}

/// It has one field, with the name of the action.
#[derive(Deserialize)]
pub struct Entry {
    #[serde(rename = "index", alias = "create", alias = "update", alias = "delete")]
    pub item: Item,
}

#[derive(Deserialize)]
pub struct Item {
    status: u16,
    error: Option<Box<Cause>>,
    /// Elasticsearch can keep a refused document apart from its data stream, and then reports a success.
    failure_store: Option<String>,
    #[serde(rename = "_seq_no")]
    seq_no: Option<i64>,
    #[serde(rename = "_primary_term")]
    primary_term: Option<i64>,
    #[serde(rename = "_version")]
    version: Option<i64>,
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
    /// The sink has learned something about the document, and the action follows in the next request.
    Repeat,
    /// The document has this version, which is higher than that of the task.
    Conflict(u64),
    /// The server may accept the action later.
    Later(String),
    /// The server will never accept the action.
    Refused(String),
}

impl Item {
    pub fn outcome(&self, action: &Action<'_>, attempt: Attempt) -> Outcome {
        let Some(cause) = &self.error else {
            return match (self.status, action.verb) {
                _ if self.failure_store.as_deref() == Some("used") => Outcome::Refused(
                    "the server has refused the document, and has its reason in the stream's failure store".to_owned(),
                ),
                (200..300, _) if attempt == Attempt::Ask => match self.revision() {
                    Some(_) => Outcome::Repeat,
                    None => Outcome::Later("it has no sequence numbers; set `versions.enabled` to false".to_owned()),
                },
                (200..300, _) | (404, Verb::Delete) => Outcome::Done,
                (status, _) => Outcome::Later(format!("the server responded with status {status} for the document")),
            };
        };
        let reason = cause.reason.as_deref().unwrap_or_default();
        // The server uses these types for several causes, so only its words tell them apart.
        let is_of_target = OF_TARGET.iter().any(|(kind, words)| cause.kind == *kind && reason.contains(words));
        match (self.status, action.verb, action.version) {
            (404, Verb::Delete, _) => Outcome::Done,
            (409, _, Version::IfUnchanged) => Outcome::Repeat,
            (404, _, Version::IfUnchanged) if self.is_missing() => Outcome::Repeat,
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

    /// Returns what is known of the document after the attempt.
    pub fn document(&self, action: &Action<'_>, attempt: Attempt, before: Document) -> Document {
        let unknown = Document::Unknown { deleted: before.deleted() };
        match &self.error {
            None if action.verb == Verb::Delete && attempt != Attempt::Ask => {
                Document::Missing { deleted: self.version.and_then(|it| it.try_into().ok()).unwrap_or(0) }
            }
            None => self.revision().map_or(unknown, Document::Present),
            Some(_) if self.is_missing() => Document::Missing { deleted: before.deleted() },
            // Only a conflict shows the version of a deletion. The next question tells whether it is one.
            Some(cause) => {
                let current = cause.reason.as_deref().and_then(current_version);
                current.map_or(unknown, |deleted| Document::Unknown { deleted })
            }
        }
    }

    fn is_missing(&self) -> bool {
        self.error.as_ref().is_some_and(|cause| cause.kind == "document_missing_exception")
    }

    fn revision(&self) -> Option<Revision> {
        Some(Revision { seq_no: self.seq_no.filter(|it| *it >= 0)?, primary_term: self.primary_term? })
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

/// The server has the version only in its reason. That begins with the id, which may contain the same words.
fn current_version(reason: &str) -> Option<u64> {
    let (_, rest) = reason.rsplit_once("current version [")?;
    rest.split_once(']')?.0.parse().ok()
}
