//! The schemas of a topic's records.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The query of `GET /v1/topics/NAME/schema`. With both fields, the schema must be a version of the subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaQuery {
    /// The id or the GUID of the schema.
    pub id: Option<String>,
    /// A subject of the topic, with its context. Without an id, the answer is its latest version.
    pub subject: Option<String>,
}

/// A schema with all that is needed to parse it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaAnswer {
    /// Its id.
    pub id: i32,
    /// Its GUID, if the registry has those.
    pub guid: Option<String>,
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub format: String,
    /// Its text.
    pub text: String,
    /// The names and the texts of the schemas that it uses, directly or not, each after those that it uses itself.
    pub references: Vec<(String, String)>,
    /// The tags in its metadata, by patterns for the names of fields.
    pub tags: BTreeMap<String, BTreeSet<String>>,
}
