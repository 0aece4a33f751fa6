//! Parses stored schemas, and keeps the results that were used last.

use crate::RegistryError;
use millrace_metadata::ContentHash;
use millrace_metadata::schemas::{SchemaReference, SchemaType, Schemas, StoredSchema};
use millrace_model::{IntoOrdered as _, lock};
use millrace_schema::{Format, Reference, Registered, Schema};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

/// The most bytes of the texts whose results are kept, each with all that it refers to. The results are several times as large.
const MOST_BYTES: usize = 16 << 20;
/// What an entry counts apart from its texts.
const ENTRY: usize = 1024;
/// Maximum number of hashes of normal forms that are kept.
const MAX_HASHES: usize = 50_000;

/// Returns the format for a stored type.
pub const fn format_of(schema_type: SchemaType) -> Format {
    match schema_type {
        SchemaType::Avro => Format::Avro,
        SchemaType::Protobuf => Format::Protobuf,
        SchemaType::Json => Format::Json,
    }
}

/// Returns the stored type for a format.
pub const fn type_of(format: Format) -> SchemaType {
    match format {
        Format::Avro => SchemaType::Avro,
        Format::Protobuf => SchemaType::Protobuf,
        Format::Json => SchemaType::Json,
    }
}

/// A cache of parsed schemas. It can be used with any image, also with the copy of a plan.
#[derive(Debug, Default)]
pub struct Parser(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    entries: BTreeMap<(Arc<str>, i32), Entry>,
    bytes: usize,
    uses: u64,
    /// Each is valid for one allocation, like an [`Entry`].
    normal_hashes: BTreeMap<(Arc<str>, i32, NormalForm), (Weak<StoredSchema>, ContentHash)>,
}

/// How the normal form of a schema has the types to which it refers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NormalForm {
    /// It names them.
    WithReferences,
    /// It defines them.
    Resolved,
}

#[derive(Debug)]
struct Entry {
    /// An import or a plan can give its id to another schema, so the entry is valid only for this allocation.
    stored: Arc<StoredSchema>,
    parsed: Arc<Registered>,
    bytes: usize,
    last_use: u64,
}

/// Returns the texts that a schema with these references uses.
pub(crate) fn texts<'a>(
    schemas: &'a Schemas,
    context: &str,
    references: &'a [SchemaReference],
) -> Result<Vec<Reference<'a>>, RegistryError> {
    let used = schemas.resolve(context, references)?.into_iter();
    Ok(used.map(|(name, version)| Reference { name, text: &version.schema.definition.text }).collect())
}

pub(crate) fn parse(format: Format, text: &str, used: &[Reference<'_>]) -> Result<Schema, RegistryError> {
    Schema::parse(format, text, used).map_err(RegistryError::InvalidSchema)
}

impl Parser {
    /// Returns a schema if it need not be parsed.
    pub fn cached(&self, stored: &Arc<StoredSchema>) -> Option<Arc<Registered>> {
        let Cache { entries, uses, .. } = &mut *lock(&self.0);
        let entry = entries.get_mut(&(Arc::clone(&stored.context), stored.id));
        let entry = entry.filter(|entry| Arc::ptr_eq(&entry.stored, stored))?;
        *uses += 1;
        entry.last_use = *uses;
        Some(Arc::clone(&entry.parsed))
    }

    /// Returns a schema of `schemas`. This can take some hundred milliseconds.
    ///
    /// # Errors
    /// Fails if this release cannot parse it.
    pub fn parsed(&self, schemas: &Schemas, stored: &Arc<StoredSchema>) -> Result<Arc<Registered>, RegistryError> {
        if let Some(parsed) = self.cached(stored) {
            return Ok(parsed);
        }
        let StoredSchema { context, id, guid, definition } = &**stored;
        let used = texts(schemas, context, &definition.references)?;
        let schema = Schema::parse(format_of(definition.schema_type), &definition.text, &used)
            .map_err(|error| RegistryError::invalid_schema(format!("the stored schema {id}: {error}")))?;
        let tags = definition.metadata.as_ref().map(|metadata| metadata.tags.clone()).unwrap_or_default();
        let parsed = Arc::new(Registered { id: *id, guid: Some(*guid), schema: Arc::new(schema), tags });
        let bytes =
            ENTRY + parsed.schema.surcharge() + definition.bytes() + used.iter().map(|it| it.text.len()).sum::<usize>();
        let entry = Entry { stored: Arc::clone(stored), parsed: Arc::clone(&parsed), bytes, last_use: 0 };
        // Large schemas take long to drop, so that is done without the lock.
        let evicted = lock(&self.0).insert(entry);
        drop(evicted);
        Ok(parsed)
    }

    /// Returns the hash of the text that `normalize` returns for a schema. The hash is kept, because each registration
    /// is compared with all versions of its subject.
    pub(crate) fn normal_hash(
        &self,
        stored: &Arc<StoredSchema>,
        form: NormalForm,
        normalize: &dyn Fn() -> Option<String>,
    ) -> Option<ContentHash> {
        let key = (Arc::clone(&stored.context), stored.id, form);
        if let Some((known, hash)) = lock(&self.0).normal_hashes.get(&key)
            && known.as_ptr() == Arc::as_ptr(stored)
        {
            return Some(*hash);
        }
        let hash = ContentHash::of(normalize()?.as_bytes());
        let mut cache = lock(&self.0);
        if cache.normal_hashes.len() >= MAX_HASHES {
            cache.normal_hashes.clear();
        }
        cache.normal_hashes.insert(key, (Arc::downgrade(stored), hash));
        Some(hash)
    }

    /// Returns how often a stored schema was parsed or taken from the cache.
    #[cfg(test)]
    pub(crate) fn uses(&self) -> u64 {
        lock(&self.0).uses
    }
}

impl Cache {
    /// Returns the entries that had to make room. It frees an eighth of the cache at once, so that it rarely has to sort.
    fn insert(&mut self, entry: Entry) -> Vec<Entry> {
        let key = (Arc::clone(&entry.stored.context), entry.stored.id);
        let mut evicted = Vec::from_iter(self.remove(&key));
        if self.bytes + entry.bytes > MOST_BYTES {
            let by_age = self.entries.iter().map(|(key, it)| (it.last_use, key.clone())).into_map();
            for oldest in by_age.values() {
                if self.bytes + entry.bytes > MOST_BYTES / 8 * 7 {
                    evicted.extend(self.remove(oldest));
                }
            }
        }
        self.uses += 1;
        self.bytes += entry.bytes;
        self.entries.insert(key, Entry { last_use: self.uses, ..entry });
        evicted
    }

    fn remove(&mut self, key: &(Arc<str>, i32)) -> Option<Entry> {
        self.entries.remove(key).inspect(|entry| self.bytes -= entry.bytes)
    }
}
