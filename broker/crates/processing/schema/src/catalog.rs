//! Where schemas come from: the cluster's registry, or one outside of it.

use crate::{Format, Schema, SchemaId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use thiserror::Error;
use uuid::Uuid;

/// A schema in a registry.
#[derive(Debug)]
pub struct Registered {
    /// Its id.
    pub id: i32,
    /// Its GUID, if the registry has those.
    pub guid: Option<Uuid>,
    /// The schema.
    pub schema: Arc<Schema>,
    /// The `tags` of its metadata, by patterns for the full names of fields, such as `**.ssn`.
    pub tags: BTreeMap<String, BTreeSet<String>>,
}

/// A question to a registry. A subject in another context than the default one begins with `:.CONTEXT:`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    /// The schema with an id, also if its versions are soft-deleted.
    Id {
        /// The context: `.` for the default one, otherwise such as `.eu`.
        context: Arc<str>,
        /// The id.
        id: SchemaId,
    },
    /// The schema with an id, if it is a version of a subject that is not deleted.
    InSubject {
        /// The subject.
        subject: Arc<str>,
        /// The id.
        id: SchemaId,
    },
    /// The latest version of a subject.
    Latest {
        /// The subject.
        subject: Arc<str>,
    },
}

/// What a catalog knows without waiting.
#[derive(Clone, Debug)]
pub enum Cached {
    /// The answer is this schema.
    Found(Arc<Registered>),
    /// There was no such schema a moment ago. It may have been registered since.
    Absent,
    /// The catalog has to ask, or to parse the schema.
    Unknown,
}

/// The reason why a registry gives no answer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CatalogError {
    /// It may answer later.
    #[error("{0}")]
    Unavailable(String),
    /// It refuses the request: a right is missing, or the schema is invalid.
    #[error("{0}")]
    Refused(String),
    /// It refuses a schema that does not agree with the earlier versions of its subject.
    #[error("{0}")]
    Incompatible(String),
}

/// The ids of the versions that can describe the fields of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Relatives {
    /// Those of its topic's subject, in their order. If its schema is not among them, those of the subjects that have it follow.
    pub versions: Vec<i32>,
    /// Those of each subject that these refer to, or that the record can have got by another name.
    pub others: Vec<Vec<i32>>,
    /// Those among all of them that are soft-deleted.
    pub deleted: BTreeSet<i32>,
}

/// The subject of a record.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// Its name.
    pub name: &'a Arc<str>,
    /// What precedes the name of the record in it, if each record has a subject of its own.
    pub prefix: Option<&'a str>,
}

/// The answer of a catalog. It comes within some seconds.
pub type Fetch<T> = Pin<Box<dyn Future<Output = Result<T, CatalogError>> + Send>>;

/// A registry, with a cache of its parsed schemas.
pub trait Catalog: Send + Sync + fmt::Debug {
    /// Answers from memory. It is called for each batch, on any thread.
    fn cached(&self, query: &Query) -> Cached;

    /// Asks the registry. `None` means that it had no such schema when this was called.
    fn fetch(&self, query: &Query) -> Fetch<Option<Arc<Registered>>>;

    /// Returns true if it has all subjects in memory.
    fn is_complete(&self) -> bool {
        false
    }

    /// Returns the schemas whose tags count for a record that a subject's topic has under the schema with this id. It is `None` unless the catalog
    /// [is complete](Self::is_complete).
    fn relatives(&self, _subject: Option<Subject<'_>>, (_context, _id): (&str, i32)) -> Option<Relatives> {
        None
    }

    /// Makes a schema without references a version of a subject, unless it is one.
    fn register(&self, subject: &str, format: Format, text: &str) -> Fetch<Arc<Registered>>;
}

/// The registries that the topics of a node can use.
pub trait Catalogs: Send + Sync + fmt::Debug {
    /// Returns the outside registry with this name, or without a name the default one. The node reads it with its own rights.
    ///
    /// # Errors
    /// Fails if the node's file does not have the name.
    fn catalog(&self, registry: Option<&str>) -> Result<Arc<dyn Catalog>, CatalogError>;
}
