//! The schema registry, as it is stored.
//!
//! ```text
//! subject ─▶ version ─▶ schema (id and GUID, in the subject's context) ─reference─▶ version of another subject
//! ```
//!
//! Invariants:
//! - The state machine assigns ids and versions. Only an import can bring an id that its context has had before.
//! - It does not parse schemas. The proposer checks a new version, and the command fails if the [`Basis`] of that check has changed.
//! - A schema exists as long as a version has it, and a version as long as a schema refers to it. So references form no circle, and
//!   a schema keeps its meaning.
//! - Subjects and scopes are spelled as [`qualify`] returns them.

mod change;
mod definition;
mod names;
mod references;
mod refusal;
mod settings;
mod stored;

pub use change::{NewVersion, SchemaChange};
pub use definition::{DataRule, Definition, RuleSet, SchemaMetadata, SchemaReference, SchemaType};
pub use names::{DEFAULT_CONTEXT, GLOBAL_SCOPE, context_scope, qualify, split};
pub use references::Basis;
pub use refusal::SchemaRefusal;
pub use settings::{Compatibility, Mode, ScopeSettings, SubjectConfig};

use crate::migration::Rule;
use crate::sorted::{ByKey, Sorted};
use crate::{Image, MetadataVersion};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// A schema with its id.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchema {
    /// The context in which the id is unique.
    pub context: Arc<str>,
    /// Its id.
    pub id: i32,
    /// The hash of its definition. Other definitions can have the same.
    pub guid: Uuid,
    /// Its text and all that belongs to it.
    pub definition: Arc<Definition>,
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The subject.
    pub subject: Arc<str>,
    /// Its number, from 1 on.
    pub number: i32,
    /// Its schema.
    pub schema: Arc<StoredSchema>,
    /// When it was registered, in milliseconds since 1970.
    pub time: i64,
    /// True after a soft deletion.
    pub is_deleted: bool,
}

/// What is kept of a context for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Context {
    last_id: i32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

type Map<K, V> = Sorted<(K, V), ByKey>;
/// A context and an id.
type SchemaKey = (Arc<str>, i32);
/// A subject and the number of a version.
type VersionKey = (Arc<str>, i32);

/// The schemas, subjects, configs and modes of the cluster. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Schemas {
    contexts: Map<Arc<str>, Context>,
    versions: Map<VersionKey, Version>,
    settings: Map<Arc<str>, ScopeSettings>,
    /// No context assigns an id up to this one, because lost metadata may have had the context.
    skipped_ids: i32,
    // The other fields follow from those above.
    schemas: Map<SchemaKey, Arc<StoredSchema>>,
    by_guid: Map<(Uuid, SchemaKey), Arc<StoredSchema>>,
    uses: Map<(SchemaKey, VersionKey), Version>,
    /// The latest version that is not deleted, of each subject that has one.
    latest: Map<Arc<str>, Version>,
    /// The schemas that refer to each version.
    referrers: Map<(VersionKey, SchemaKey), Arc<StoredSchema>>,
    bytes: usize,
}

impl Image {
    /// Returns the schema registry.
    pub const fn schemas(&self) -> &Schemas {
        &self.schemas
    }
}

impl Version {
    fn key(&self) -> VersionKey {
        (Arc::clone(&self.subject), self.number)
    }
}

impl StoredSchema {
    fn key(&self) -> SchemaKey {
        (Arc::clone(&self.context), self.id)
    }
}

fn borrowed((name, number): &(Arc<str>, i32)) -> (&str, i32) {
    (name, *number)
}

impl Schemas {
    /// The most [`Self::bytes`]. Every node has all schemas in memory and in each snapshot.
    pub const MOST_BYTES: usize = 64 << 20;
    /// The number of ids that lost metadata is assumed to have assigned at most.
    pub const SKIPPED_IDS: i32 = 10_000;
    /// What a version, a context and the settings of a scope count apart from their texts.
    const ENTRY: usize = 256;

    /// Returns the size of the registry.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of schemas in all contexts.
    pub const fn schema_count(&self) -> usize {
        self.schemas.len()
    }

    /// Returns the number of subjects that are not deleted.
    pub const fn subject_count(&self) -> usize {
        self.latest.len()
    }

    /// Returns the names of the contexts, the default one first.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        let others = self.contexts.iter().filter(|(name, context)| !context.deleted && **name != *DEFAULT_CONTEXT);
        std::iter::once(DEFAULT_CONTEXT).chain(others.map(|(name, _)| &**name))
    }

    /// Returns the highest id that a context has ever had or reserved, or 0.
    pub fn last_id(&self, context: &str) -> i32 {
        self.contexts.run(move |(name, _)| (**name).cmp(context)).next().map_or(0, |(_, context)| context.last_id)
    }

    /// Returns the schema with an id.
    pub fn schema(&self, context: &str, id: i32) -> Option<&Arc<StoredSchema>> {
        self.schemas.run(move |(key, _)| borrowed(key).cmp(&(context, id))).next().map(|(_, schema)| schema)
    }

    /// Returns the schemas with a GUID, sorted by context and id.
    pub fn with_guid(&self, guid: Uuid) -> impl Iterator<Item = &Arc<StoredSchema>> {
        self.by_guid.run(move |((other, _), _)| other.cmp(&guid)).map(|(_, schema)| schema)
    }

    /// Returns the versions of all subjects whose names have a prefix, also deleted ones, sorted by subject and number.
    pub fn versions_from<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a Version> {
        let place = move |name: &str| if name.starts_with(prefix) { prefix.cmp(prefix) } else { name.cmp(prefix) };
        self.versions.run(move |((subject, _), _)| place(subject)).map(|(_, version)| version)
    }

    /// Returns the versions of a subject in order, also deleted ones.
    pub fn versions<'a>(&'a self, subject: &str) -> impl Iterator<Item = &'a Version> {
        self.versions.run(move |((other, _), _)| (**other).cmp(subject)).map(|(_, version)| version)
    }

    /// Returns a version, also a deleted one.
    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.versions.run(move |(key, _)| borrowed(key).cmp(&(subject, number))).next().map(|(_, version)| version)
    }

    /// Returns the latest version that is not deleted.
    pub fn latest(&self, subject: &str) -> Option<&Version> {
        self.latest.run(move |(other, _)| (**other).cmp(subject)).next().map(|(_, version)| version)
    }

    /// Returns the versions that have a schema, also deleted ones, sorted by subject and number.
    pub fn uses<'a>(&'a self, schema: &StoredSchema) -> impl Iterator<Item = &'a Version> {
        let wanted = (&*schema.context, schema.id);
        self.uses.run(move |((key, _), _)| borrowed(key).cmp(&wanted)).map(|(_, version)| version)
    }

    /// Like [`Self::uses`], for one subject.
    pub fn uses_in<'a>(&'a self, schema: &StoredSchema, subject: &str) -> impl Iterator<Item = &'a Version> {
        let wanted = ((&*schema.context, schema.id), subject);
        self.uses.run(move |((key, (name, _)), _)| (borrowed(key), &**name).cmp(&wanted)).map(|(_, version)| version)
    }

    /// Returns the schemas that refer to a version directly.
    pub fn referrers<'a>(&'a self, version: &Version) -> impl Iterator<Item = &'a Arc<StoredSchema>> {
        let wanted = (&*version.subject, version.number);
        self.referrers.run(move |((key, _), _)| borrowed(key).cmp(&wanted)).map(|(_, schema)| schema)
    }

    /// Lets each context leave out ids, because lost metadata may have given them to schemas that clients still use.
    pub(crate) fn skip_ids(&mut self, count: i32, version: MetadataVersion) {
        if version >= MetadataVersion::V14 {
            self.skipped_ids = self.skipped_ids.saturating_add(count);
        } else if version.has(Rule::Schemas) && self.last_id(DEFAULT_CONTEXT) == 0 {
            // These versions can skip ids only in the contexts that they know.
            self.put_context(&DEFAULT_CONTEXT.into(), Context::default());
        }
        for (name, context) in Vec::from_iter(self.contexts.iter().cloned()) {
            self.put_context(&name, Context { last_id: context.last_id.saturating_add(count), ..context });
        }
    }

    /// Returns the names of all contexts that have had ids, also of deleted ones. The default one is always among them.
    pub fn used_contexts(&self) -> impl Iterator<Item = &str> {
        let others = self.contexts.iter().map(|(name, _)| &**name).filter(|name| *name != DEFAULT_CONTEXT);
        std::iter::once(DEFAULT_CONTEXT).chain(others)
    }

    fn put_context(&mut self, name: &Arc<str>, context: Context) {
        if self.contexts.insert((Arc::clone(name), context)).is_none() {
            self.bytes += Self::ENTRY + name.len();
        }
    }

    /// Adds a version, or replaces one that has the same schema.
    fn put_version(&mut self, version: Version) {
        let schema = &version.schema;
        if self.schemas.insert((schema.key(), Arc::clone(schema))).is_none() {
            self.by_guid.insert(((schema.guid, schema.key()), Arc::clone(schema)));
            for target in schema.targets() {
                self.referrers.insert(((target, schema.key()), Arc::clone(schema)));
            }
            self.bytes += schema.definition.bytes();
        }
        self.uses.insert(((schema.key(), version.key()), version.clone()));
        if self.versions.insert((version.key(), version.clone())).is_none() {
            self.bytes += Self::ENTRY + version.subject.len();
        }
        let latest = self.latest(&version.subject).map(|latest| latest.number);
        if version.is_deleted && latest == Some(version.number) {
            let earlier = self.versions(&version.subject).filter(|it| !it.is_deleted).last().cloned();
            self.latest.remove(&version.subject);
            earlier.into_iter().for_each(|it| drop(self.latest.insert((Arc::clone(&it.subject), it))));
        } else if !version.is_deleted && latest <= Some(version.number) {
            self.latest.insert((Arc::clone(&version.subject), version));
        }
    }

    /// Removes a version that is soft-deleted, and its schema if no other version has that.
    fn remove_version(&mut self, version: &Version) {
        let schema = &version.schema;
        self.versions.remove(&version.key());
        self.uses.remove(&(schema.key(), version.key()));
        self.bytes -= Self::ENTRY + version.subject.len();
        if self.uses(schema).next().is_none() {
            self.schemas.remove(&schema.key());
            self.by_guid.remove(&(schema.guid, schema.key()));
            schema.targets().for_each(|target| drop(self.referrers.remove(&(target, schema.key()))));
            self.bytes -= schema.definition.bytes();
        }
    }
}
