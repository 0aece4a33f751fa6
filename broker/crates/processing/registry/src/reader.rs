//! Answers the questions of one caller from one image.

use crate::compare::Candidate;
use crate::parser::{parse, texts};
use crate::resolved::resolved;
use crate::rights::Rights;
use crate::{Conflict, Parser, Registration, RegistryError, contract};
use millrace_access::Operation::{Describe, DescribeConfigs, Read};
use millrace_metadata::schemas::{
    DEFAULT_CONTEXT, Definition, GLOBAL_SCOPE, Mode, SchemaRefusal, SchemaType, Schemas, StoredSchema, SubjectConfig,
    Version, qualify, split,
};
use millrace_model::{IntoOrdered as _, message};
use millrace_schema::Format;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// Whether soft-deleted versions and subjects count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// They do not.
    Without,
    /// They do, like the others.
    With,
    /// Only they do.
    Only,
}

impl Deleted {
    const fn admits(self, is_deleted: bool) -> bool {
        matches!((self, is_deleted), (Self::With, _) | (Self::Without, false) | (Self::Only, true))
    }
}

/// The registry as a caller may see it. Lists leave out what it may not, and other methods fail with [`RegistryError::Forbidden`].
///
/// A subject can be an alias. If one without a context has no such version, the other contexts are searched, as by Confluent's registry.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    pub(crate) rights: Rights<'a>,
    pub(crate) parser: &'a Parser,
}

impl<'a> Reader<'a> {
    const fn schemas(&self) -> &'a Schemas {
        self.rights.image.schemas()
    }

    /// Returns the versions whose subjects have a prefix. That is about one context, or with `:*:` about all.
    fn with_prefix(&self, prefix: &str) -> Vec<&'a Version> {
        let schemas = self.schemas();
        if let Some(name) = prefix.strip_prefix(":*:") {
            return schemas.versions_from("").filter(|it| split(&it.subject).1.starts_with(name)).collect();
        }
        let prefix = qualify(DEFAULT_CONTEXT, prefix);
        schemas.versions_from(&prefix).filter(|it| split(&it.subject).0 == split(&prefix).0).collect()
    }

    /// Returns the subjects with a prefix, in order. `:*:` stands for all contexts.
    pub fn subjects(&self, prefix: &str, deleted: Deleted) -> Vec<&'a str> {
        let mut all: Vec<_> = self.with_prefix(prefix).into_iter().map(|version| &*version.subject).collect();
        all.dedup();
        all.retain(|name| deleted.admits(self.schemas().latest(name).is_none()) && self.rights.may(Describe, name));
        all
    }

    /// Returns the versions of the subjects with a prefix, in order.
    pub fn all_versions(&self, prefix: &str, deleted: Deleted) -> Vec<&'a Version> {
        let mut all = self.with_prefix(prefix);
        all.retain(|version| deleted.admits(version.is_deleted) && self.rights.may(Read, &version.subject));
        all
    }

    /// Returns the aliases with a prefix, by the subjects that they stand for.
    pub fn aliases(&self, prefix: &str) -> BTreeMap<String, Vec<&'a str>> {
        let (mut all, own) = (BTreeMap::<_, Vec<_>>::new(), qualify(DEFAULT_CONTEXT, prefix));
        let has_prefix = |name: &str| match prefix.strip_prefix(":*:") {
            Some(rest) => split(name).1.starts_with(rest),
            None => name.starts_with(&own) && split(name).0 == split(&own).0,
        };
        for (name, _) in self.schemas().settings().filter(|(it, _)| has_prefix(it) && self.rights.may(Describe, it)) {
            self.schemas().alias(name).into_iter().for_each(|target| all.entry(target).or_default().push(name));
        }
        all
    }

    /// Returns the default context, and those in which the caller may describe something.
    pub fn contexts(&self) -> Vec<&'a str> {
        let is_visible = |context: &&str| {
            let scope = qualify(context, "");
            scope.is_empty()
                || self.rights.may(Describe, &scope)
                || self.schemas().versions_from(&scope).any(|version| self.rights.may(Describe, &version.subject))
        };
        self.schemas().contexts().filter(is_visible).collect()
    }

    /// Returns `missing`, or that the subject is unknown if it is.
    fn unless_unknown(&self, subject: &str, deleted: Deleted, missing: RegistryError) -> RegistryError {
        match self.schemas().versions(subject).any(|version| !version.is_deleted || deleted != Deleted::Without) {
            true => missing,
            false => SchemaRefusal::UnknownSubject { subject: subject.to_owned() }.into(),
        }
    }

    /// Returns the versions of a subject, in order.
    pub fn versions(&self, subject: &str, deleted: Deleted) -> Result<Vec<&'a Version>, RegistryError> {
        let subject = self.rights.subject(subject);
        self.rights.require(Describe, &subject)?;
        let all: Vec<_> = self.schemas().versions(&subject).collect();
        if !all.iter().any(|version| !version.is_deleted || deleted != Deleted::Without) {
            return Err(SchemaRefusal::UnknownSubject { subject }.into());
        }
        Ok(all.into_iter().filter(|version| deleted.admits(version.is_deleted)).collect())
    }

    /// Returns a subject, and if it has no context, its namesakes in the others.
    fn namesakes(&self, subject: &str) -> impl Iterator<Item = String> {
        let others = self.schemas().contexts().skip(1).filter(move |_| split(subject).0 == DEFAULT_CONTEXT);
        std::iter::once(subject.to_owned()).chain(others.map(move |context| qualify(context, subject)))
    }

    fn numbered(&self, subject: &str, number: i32, deleted: Deleted) -> Option<&'a Version> {
        let found = if number == -1 { self.schemas().latest(subject) } else { self.schemas().version(subject, number) };
        found.filter(|version| deleted.admits(version.is_deleted))
    }

    /// Returns a version, with −1 the latest that is not deleted.
    pub fn version(&self, subject: &str, number: i32, deleted: Deleted) -> Result<&'a Version, RegistryError> {
        let subject = self.rights.subject(subject);
        let found = self.namesakes(&subject).filter_map(|name| self.numbered(&name, number, deleted));
        let missing =
            || self.unless_unknown(&subject, deleted, SchemaRefusal::UnknownVersion { version: number }.into());
        self.rights.choose(&subject, found)?.ok_or_else(missing)
    }

    /// Returns the latest version that has all these properties.
    pub fn with_properties(
        &self,
        subject: &str,
        properties: &[(String, String)],
        deleted: Deleted,
    ) -> Result<&'a Version, RegistryError> {
        let subject = self.rights.subject(subject);
        self.rights.require(Read, &subject)?;
        let has_all = |version: &&Version| {
            let metadata = version.schema.definition.metadata.as_ref().filter(|_| deleted.admits(version.is_deleted));
            metadata.is_some_and(|it| properties.iter().all(|(key, value)| it.properties.get(key) == Some(value)))
        };
        let found = self.schemas().versions(&subject).filter(has_all).last();
        found.ok_or_else(|| self.unless_unknown(&subject, deleted, RegistryError::UnknownSchema(None)))
    }

    /// Returns the schema with an id. `subject` gives the context, and can be only that, or empty.
    pub fn schema(&self, id: i32, subject: &str) -> Result<&'a Arc<StoredSchema>, RegistryError> {
        let (schemas, subject) = (self.schemas(), self.rights.subject(subject));
        let under =
            |name: String| schemas.schema(split(&name).0, id).filter(|it| schemas.uses_in(it, &name).count() > 0);
        let (context, name) = split(&subject);
        let mut namesakes = self.namesakes(&subject).filter(|_| !name.is_empty()).filter_map(under);
        let found = namesakes.find(|it| *it.context == *context || self.rights.reads_schema(it));
        let found = found.or_else(|| schemas.schema(context, id));
        let found = found.ok_or_else(|| self.rights.absent(context, &id.to_string()))?;
        self.rights.require_schema(found, &id.to_string()).map(|()| found)
    }

    /// Returns the highest id that a context has ever had.
    pub fn last_id(&self, context: &str) -> i32 {
        self.schemas().last_id(context)
    }

    /// Returns the schemas with a GUID, sorted by context. There is at least one.
    pub fn with_guid(&self, guid: Uuid) -> Result<Vec<&'a Arc<StoredSchema>>, RegistryError> {
        let readable: Vec<_> = self.schemas().with_guid(guid).filter(|it| self.rights.reads_schema(it)).collect();
        if !readable.is_empty() {
            return Ok(readable);
        }
        let first = self.schemas().with_guid(guid).next();
        let first = first.ok_or_else(|| self.rights.absent(DEFAULT_CONTEXT, &guid.to_string()))?;
        self.rights.require_schema(first, &guid.to_string()).map(|()| self.schemas().with_guid(guid).collect())
    }

    /// Returns the last version of each subject that has a schema.
    pub fn uses(&self, schema: &StoredSchema, deleted: Deleted) -> Vec<&'a Version> {
        let all = self.schemas().uses(schema).filter(|version| deleted.admits(version.is_deleted));
        let last = all.map(|version| (&*version.subject, version)).into_map();
        last.into_values().filter(|version| self.rights.may(Describe, &version.subject)).collect()
    }

    /// Returns the ids of the schemas that refer to a version.
    pub fn referrers(&self, version: &Version, deleted: Deleted) -> Vec<i32> {
        let all = self.schemas().referrers(version);
        all.filter(|schema| !self.uses(schema, deleted).is_empty()).map(|schema| schema.id).collect()
    }

    /// Returns the text of a schema in a format of the REST API. One of another language leaves the text as it is.
    pub fn text(&self, schema: &Arc<StoredSchema>, format: &str) -> Result<String, RegistryError> {
        let definition = &schema.definition;
        match (&*format.to_ascii_lowercase(), definition.schema_type) {
            ("serialized", SchemaType::Protobuf) => {
                Ok(self.parser.parsed(self.schemas(), schema)?.schema.serialized().unwrap_or_default())
            }
            ("resolved", SchemaType::Avro) if !definition.references.is_empty() => {
                let whole =
                    resolved(&definition.text, &texts(self.schemas(), &schema.context, &definition.references)?);
                let too_deep = || RegistryError::TooLarge("with its references, the schema nests too deeply".into());
                Ok(parse(Format::Avro, &whole.ok_or_else(too_deep)?, &[])?.canonical())
            }
            ("logical", _) | ("ignore_extensions", SchemaType::Protobuf) => {
                Err(RegistryError::NotPermitted(message!("this registry does not have the format {format}")))
            }
            _ => Ok(definition.text.clone()),
        }
    }

    /// Returns the config of a subject or a context, and with `inherits` the one in force there.
    pub fn config(&self, scope: &str, inherits: bool) -> Result<SubjectConfig, RegistryError> {
        let scope = qualify(DEFAULT_CONTEXT, scope);
        self.rights.require(DescribeConfigs, &scope)?;
        let own = self.schemas().own_config(&scope).cloned().or_else(|| has_defaults(&scope).then(Default::default));
        if inherits { Ok(self.schemas().config(&scope)) } else { own.ok_or(RegistryError::NoConfig(scope)) }
    }

    /// Returns the mode of a subject or a context, and with `inherits` the one in force there.
    pub fn mode(&self, scope: &str, inherits: bool) -> Result<Mode, RegistryError> {
        let scope = qualify(DEFAULT_CONTEXT, scope);
        self.rights.require(DescribeConfigs, &scope)?;
        let own = self.schemas().own_mode(&scope).or_else(|| has_defaults(&scope).then(Default::default));
        if inherits { Ok(self.schemas().mode(&scope)) } else { own.ok_or(RegistryError::NoMode(scope)) }
    }

    /// Returns the version of the request's subject that has its schema.
    pub(crate) fn look_up(&self, request: &Registration, deleted: Deleted) -> Result<&'a Version, RegistryError> {
        let subject = self.rights.subject(&request.subject);
        let mut found = Vec::new();
        for name in self.namesakes(&subject).filter(|name| self.rights.sees(name) && !request.text.trim().is_empty()) {
            if name == subject {
                found.extend(self.find(request, &name, deleted)?);
            } else if found.is_empty() && self.schemas().versions(&name).next().is_some() {
                // The references of the schema need not exist in another context.
                found.extend(self.find(request, &name, deleted).ok().flatten());
            }
        }
        let missing = || self.unless_unknown(&subject, deleted, RegistryError::UnknownSchema(None));
        self.rights.choose(&subject, found.into_iter())?.ok_or_else(missing)
    }

    fn find(
        &self,
        request: &Registration,
        subject: &str,
        deleted: Deleted,
    ) -> Result<Option<&'a Version>, RegistryError> {
        let (schemas, state) = (self.schemas(), (self.schemas(), self.parser));
        self.rights.require_references(subject, &request.references)?;
        let mut candidate = request.candidate(schemas, subject, None)?;
        let mut versions: Vec<_> = schemas.versions(subject).filter(|it| deleted.admits(it.is_deleted)).collect();
        versions.reverse();
        let find = |candidate: &mut Candidate| {
            candidate.find(state, versions.clone()).or_else(|| {
                contract::inherit(&mut candidate.definition, schemas.latest(subject), &schemas.config(subject));
                candidate.find(state, versions.clone())
            })
        };
        let given = candidate.definition.clone();
        Ok(find(&mut candidate).or_else(|| {
            // A serializer that only looks its schema up must still find a stored text in the normal form of
            // Confluent's registry.
            let text = request.normalizes(schemas, subject).then(|| candidate.schema.normalized_like_confluent())??;
            candidate.definition = Definition { text, ..given };
            find(&mut candidate)
        }))
    }

    /// Compares the schema of a request with one version of its subject, or with those that its level demands.
    pub(crate) fn check(&self, request: &Registration, number: Option<i32>) -> Result<Option<Conflict>, RegistryError> {
        let (schemas, subject) = (self.schemas(), self.rights.subject(&request.subject));
        self.rights.require(Read, &subject)?;
        self.rights.require_references(&subject, &request.references)?;
        let earlier = match number.map(|number| (number, self.numbered(&subject, number, Deleted::Without))) {
            None => schemas.versions(&subject).filter(|version| !version.is_deleted).collect(),
            Some((version @ 0.., None)) => return Err(SchemaRefusal::UnknownVersion { version }.into()),
            Some((_, found)) => Vec::from_iter(found),
        };
        let mut candidate = request.candidate(schemas, &subject, None)?;
        request.check_new(schemas, &subject)?;
        // A registration would compare it with the compatibility group that it inherits.
        contract::inherit(&mut candidate.definition, schemas.latest(&subject), &schemas.config(&subject));
        candidate.conflict((schemas, self.parser), &subject, &earlier)
    }
}

/// Returns true if a scope has a config and a mode even if none is set.
pub(crate) fn has_defaults(scope: &str) -> bool {
    scope.is_empty() || scope == GLOBAL_SCOPE
}
