//! The commands of the registry.

use super::names::covers;
use super::{
    Basis, Context, Definition, Mode, SchemaRefusal, Schemas, StoredSchema, SubjectConfig, Version, context_scope,
    split,
};
use crate::{ApplyError, MetadataVersion, Response};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// A change of [`Schemas`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SchemaChange {
    /// Adds a version. The response is [`Response::SchemaVersion`]. Fails with [`ApplyError::ConfigChanged`] if its basis has changed.
    Register(Box<NewVersion>),
    /// Deletes a version, or all versions of a subject. The response is [`Response::DeletedVersions`].
    Delete {
        /// The subject. Its config and mode are removed with its last version.
        subject: String,
        /// The version, −1 for the latest, or `None` for all.
        version: Option<i32>,
        /// False for a soft deletion, after which the schemas are still found by their ids. It has to come first.
        permanent: bool,
    },
    /// Soft-deletes versions although other schemas may refer to them. These can still use them.
    Withdraw {
        /// The subject.
        subject: String,
        /// The version, as in [`Self::Delete`].
        version: Option<i32>,
    },
    /// Replaces or removes the config of a scope. Fails with [`ApplyError::ConfigChanged`] unless it is `before`.
    SetConfig {
        /// A subject or a context.
        scope: String,
        /// Its own config, as the proposer has seen it.
        before: Option<Arc<SubjectConfig>>,
        /// The new one.
        config: Option<Arc<SubjectConfig>>,
    },
    /// Sets or removes the mode of a scope.
    SetMode {
        /// A subject or a context.
        scope: String,
        /// The new mode.
        mode: Option<Mode>,
        /// Without this, [`Mode::Import`] is refused if the scope has versions, and removes those that are soft-deleted.
        force: bool,
    },
    /// Removes the modes of a context and of all its subjects.
    ClearModes {
        /// The scope of the context.
        scope: String,
    },
    /// Lets a context assign only higher ids, so that the others stay free for imports.
    ReserveIds {
        /// Its name.
        context: String,
        /// The highest id that it does not assign.
        last_id: i32,
    },
    /// Lets all contexts leave out ids, also those that do not exist yet. Needs metadata version 14.
    SkipIds {
        /// The number of ids that each context leaves out after its last one.
        count: i32,
        /// No context assigns an id up to this one.
        least: i32,
    },
    /// Takes an empty context off the list. Its ids stay used.
    DeleteContext {
        /// Its name.
        context: String,
    },
}

/// A version that its proposer has checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewVersion {
    /// The subject.
    pub subject: String,
    /// The schema.
    pub definition: Arc<Definition>,
    /// The GUID of the definition.
    pub guid: Uuid,
    /// The id of an import. Otherwise the schema gets that of an equal one, or the next.
    pub id: Option<i32>,
    /// The number of an imported version. Otherwise it gets the next.
    pub version: Option<i32>,
    /// The time, in milliseconds since 1970.
    pub time: i64,
    /// What the check has relied on.
    pub basis: Basis,
}

impl SchemaChange {
    pub(crate) const fn adds(&self) -> bool {
        matches!(self, Self::Register(_) | Self::SetConfig { config: Some(_), .. })
    }
}

impl Schemas {
    /// Applies a change. After an error, the caller must discard this copy.
    pub(crate) fn change(&mut self, change: &SchemaChange) -> Result<Response, ApplyError> {
        let (bytes_before, mut response) = (self.bytes, Response::Done);
        match change {
            SchemaChange::Register(new) => {
                if self.basis(&new.subject, &new.definition.references).as_ref() != Ok(&new.basis) {
                    return Err(ApplyError::ConfigChanged);
                }
                response = self.register(new)?;
            }
            SchemaChange::Delete { subject, version, permanent } => {
                response = Response::DeletedVersions(self.delete(subject, *version, *permanent)?);
            }
            SchemaChange::Withdraw { subject, version } => {
                let versions = self.to_delete(subject, *version, false)?;
                self.check_writable(subject)?;
                response = Response::DeletedVersions(versions.iter().map(|version| version.number).collect());
                versions.into_iter().for_each(|version| self.put_version(Version { is_deleted: true, ..version }));
            }
            SchemaChange::SetConfig { scope, before, config } => {
                if self.own_config(scope) != before.as_deref() {
                    return Err(ApplyError::ConfigChanged);
                }
                self.check_writable(scope)?;
                self.change_settings(scope, |settings| settings.config.clone_from(config));
            }
            SchemaChange::SetMode { scope, mode, force } => self.set_mode(scope, *mode, *force)?,
            SchemaChange::ClearModes { scope } => {
                let before = self.clone();
                for (covered, _) in before.settings().filter(|(other, _)| covers(scope, other)) {
                    self.change_settings(covered, |settings| settings.mode = None);
                }
            }
            SchemaChange::ReserveIds { context, last_id } => {
                let last_id = self.last_id(context).max(*last_id);
                self.put_context(&context.as_str().into(), Context { last_id, deleted: false });
            }
            SchemaChange::SkipIds { count, least } => {
                self.skip_ids((*count).max(0), MetadataVersion::V14);
                self.skipped_ids = self.skipped_ids.max(*least);
            }
            SchemaChange::DeleteContext { context } => self.delete_context(context)?,
        }
        if self.bytes > Self::MOST_BYTES.max(bytes_before) {
            return Err(SchemaRefusal::Full { bytes: self.bytes }.into());
        }
        Ok(response)
    }

    /// Refuses a scope whose versions and config cannot change.
    ///
    /// # Errors
    /// Fails with [`SchemaRefusal::ReadOnly`].
    pub fn check_writable(&self, scope: &str) -> Result<(), SchemaRefusal> {
        if !self.mode(scope).is_read_only() {
            return Ok(());
        }
        Err(SchemaRefusal::ReadOnly { scope: if scope.is_empty() { ":.:" } else { scope }.to_owned() })
    }

    /// Returns the number that the next version of a subject gets, if one is left.
    pub fn next_version(&self, subject: &str) -> Option<i32> {
        self.versions(subject).last().map_or(0, |last| last.number).checked_add(1)
    }

    fn register(&mut self, new: &NewVersion) -> Result<Response, SchemaRefusal> {
        let subject = &new.subject;
        let exhausted = || SchemaRefusal::Exhausted { subject: subject.clone() };
        let number = new.version.or_else(|| self.next_version(subject)).ok_or_else(exhausted)?;
        let schema = self.schema_for(new)?.ok_or_else(exhausted)?;
        if let Some(other) = self.version(subject, number).filter(|it| it.schema.id != schema.id).cloned() {
            if !other.is_deleted {
                return Err(SchemaRefusal::VersionTaken { subject: subject.clone(), version: number });
            }
            self.check_unreferenced(&other, |_| true)?;
            self.remove_version(&other);
            // The schema may refer to the version that it replaces.
            self.resolve(&schema.context, &schema.definition.references)?;
        }
        let is_replaced = |it: &&Version| it.is_deleted && it.number < number && self.referrers(it).next().is_none();
        let replaced: Vec<_> = self.uses_in(&schema, subject).filter(is_replaced).cloned().collect();
        let (id, last_id) = (schema.id, self.last_id(&schema.context).max(schema.id));
        self.put_context(&schema.context, Context { last_id, deleted: false });
        self.put_version(Version {
            subject: subject.as_str().into(),
            number,
            schema,
            time: new.time,
            is_deleted: false,
        });
        replaced.iter().for_each(|version| self.remove_version(version));
        Ok(Response::SchemaVersion { id, version: number })
    }

    /// Returns the schema of a new version, or `None` if no id is left.
    fn schema_for(&self, new: &NewVersion) -> Result<Option<Arc<StoredSchema>>, SchemaRefusal> {
        let (context, _) = split(&new.subject);
        let existing = match new.id {
            Some(id) => self.schema(context, id),
            None => {
                self.with_guid(new.guid).filter(|it| *it.context == *context && it.definition == new.definition).last()
            }
        };
        match existing {
            Some(schema) if schema.definition == new.definition => Ok(Some(Arc::clone(schema))),
            Some(schema) => Err(SchemaRefusal::IdTaken { context: context.to_owned(), id: schema.id }),
            None => Ok(new.id.or_else(|| self.last_id(context).max(self.skipped_ids).checked_add(1)).map(|id| {
                let definition = Arc::clone(&new.definition);
                Arc::new(StoredSchema { context: context.into(), id, guid: new.guid, definition })
            })),
        }
    }

    /// Refuses a version to which another one refers that `counts`.
    fn check_unreferenced(&self, version: &Version, counts: impl Fn(&Version) -> bool) -> Result<(), SchemaRefusal> {
        match self.referrers(version).any(|schema| self.uses(schema).any(&counts)) {
            true => Err(SchemaRefusal::Referenced { subject: version.subject.to_string(), version: version.number }),
            false => Ok(()),
        }
    }

    /// Returns the versions that a deletion concerns.
    fn to_delete(&self, name: &str, number: Option<i32>, permanent: bool) -> Result<Vec<Version>, SchemaRefusal> {
        let subject = name.to_owned();
        if self.versions(name).next().is_none() {
            return Err(SchemaRefusal::UnknownSubject { subject });
        }
        let Some(version) = number else {
            let all: Vec<_> = self.versions(name).filter(|it| permanent || !it.is_deleted).cloned().collect();
            return if all.is_empty() { Err(SchemaRefusal::SubjectDeleted { subject }) } else { Ok(all) };
        };
        match if version == -1 { self.latest(name) } else { self.version(name, version) } {
            None => Err(SchemaRefusal::UnknownVersion { version }),
            Some(found) if found.is_deleted && !permanent => Err(SchemaRefusal::VersionDeleted { subject, version }),
            Some(found) => Ok(vec![found.clone()]),
        }
    }

    fn delete(&mut self, subject: &str, number: Option<i32>, permanent: bool) -> Result<Vec<i32>, SchemaRefusal> {
        let versions = self.to_delete(subject, number, permanent)?;
        self.check_writable(subject)?;
        for version in &versions {
            let stays = |other: &Version| number.is_some() || *other.subject != *subject;
            self.check_unreferenced(version, |other| stays(other) && (permanent || !other.is_deleted))?;
            if permanent && !version.is_deleted {
                let subject = subject.to_owned();
                return Err(match number {
                    Some(_) => SchemaRefusal::VersionNotDeleted { subject, version: version.number },
                    None => SchemaRefusal::SubjectNotDeleted { subject },
                });
            }
        }
        for version in &versions {
            match permanent {
                true => self.remove_version(version),
                false => self.put_version(Version { is_deleted: true, ..version.clone() }),
            }
        }
        if self.versions(subject).next().is_none() {
            self.change_settings(subject, |settings| *settings = Default::default());
        }
        Ok(versions.iter().map(|version| version.number).collect())
    }

    fn set_mode(&mut self, scope: &str, mode: Option<Mode>, force: bool) -> Result<(), SchemaRefusal> {
        if mode == Some(Mode::Import) && self.mode(scope) != Mode::Import && !force {
            let before = self.clone();
            let prefix = if scope == super::GLOBAL_SCOPE { "" } else { scope };
            let covered = || before.versions_from(prefix).filter(|version| covers(scope, &version.subject));
            if covered().any(|version| !version.is_deleted) {
                return Err(SchemaRefusal::ImportIntoSubjects);
            }
            for version in covered() {
                before.check_unreferenced(version, |other| !covers(scope, &other.subject))?;
                self.remove_version(version);
            }
        }
        self.change_settings(scope, |settings| settings.mode = mode);
        Ok(())
    }

    fn delete_context(&mut self, context: &str) -> Result<(), SchemaRefusal> {
        let scope = context_scope(&format!(":{context}:"));
        if self.versions_from(&scope).any(|version| covers(&scope, &version.subject)) {
            return Err(SchemaRefusal::ContextNotEmpty { context: context.to_owned() });
        }
        if let Some((name, kept)) = self.contexts.get(&Arc::from(context)).cloned() {
            self.put_context(&name, Context { deleted: true, ..kept });
        }
        Ok(())
    }
}
