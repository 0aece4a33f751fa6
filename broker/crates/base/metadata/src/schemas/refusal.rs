//! The reasons why the registry refuses a change. Clients look for the words of Confluent's registry in some of them.

use super::Schemas;
use millrace_model::own_words;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why the registry refuses a change.
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SchemaRefusal {
    #[error("Subject '{subject}' not found.")]
    UnknownSubject { subject: String },
    #[error("Version {version} not found.")]
    UnknownVersion { version: i32 },
    #[error("Subject '{subject}' was soft deleted.Set permanent=true to delete permanently")]
    SubjectDeleted { subject: String },
    #[error("Subject '{subject}' was not deleted first before being permanently deleted")]
    SubjectNotDeleted { subject: String },
    #[error("Subject '{subject}' Version {version} was soft deleted.Set permanent=true to delete permanently")]
    VersionDeleted { subject: String, version: i32 },
    #[error("Subject '{subject}' Version {version} was not deleted first before being permanently deleted")]
    VersionNotDeleted { subject: String, version: i32 },
    #[error(
        "One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={subject},version={version}}}."
    )]
    Referenced { subject: String, version: i32 },
    #[error(
        "the schema refers to version {version} of the subject '{subject:.300}', which does not exist; register that first"
    )]
    UnknownReference { subject: String, version: i32 },
    #[error("the schema uses more than {schemas} other schemas, or these have more than {references} references")]
    TooManyReferences { schemas: usize, references: usize },
    #[error("'{scope}' is in read-only mode; set its mode to READWRITE first")]
    ReadOnly { scope: String },
    #[error("Cannot import since found existing subjects; use force=true to keep them")]
    ImportIntoSubjects,
    #[error("the id {id} belongs to another schema in the context '{context}'; import into another context")]
    IdTaken { context: String, id: i32 },
    #[error("version {version} of the subject '{subject}' has another schema; delete it first")]
    VersionTaken { subject: String, version: i32 },
    #[error("the subject '{subject}' has no ids or versions left, because an import has taken the highest one")]
    Exhausted { subject: String },
    #[error("the context '{context}' is not empty; delete its subjects permanently first")]
    ContextNotEmpty { context: String },
    #[error(
        "the registry would have {bytes} bytes, and the limit is {}; delete subjects or versions permanently first",
        Schemas::MOST_BYTES
    )]
    Full { bytes: usize },
}
