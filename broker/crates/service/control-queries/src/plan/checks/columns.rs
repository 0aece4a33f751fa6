//! Finds the columns of topics for queries, and compares the queries that are in force with them.

use super::SchemaChecks;
use crate::plan::steps::key_columns;
use crate::plan::{GivenSchema, StoredTypes, Target, TooManyTags, TopicColumns, Versions, record_name};
use futures::future::BoxFuture;
use millrace_access::{Caller, Operation, Resource, Right};
use millrace_api::{ErrorKind, Hazard, HazardKind};
use millrace_config::kafka_keys::{PartSchemas, RecordFormat, SubjectName, TopicSchemas};
use millrace_config::registries::BUILT_IN;
use millrace_control::ControlError;
use millrace_control::requests::unknown_topic;
use millrace_control_plan::Plan;
use millrace_files::query::{Definition, plugin_tables};
use millrace_metadata::{Command, Image, Property, Topic, topic_of_file};
use millrace_model::{Message, message};
use millrace_schema::{Catalog as _, Query};
use millrace_sql::KeyIndex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of versions of a subject whose types a query compares. They are the latest ones.
const VERSIONS: usize = 100;

/// The name and the configs of a topic, which may not exist yet.
type NamedConfigs<'a> = (&'a str, &'a BTreeMap<String, String>);

impl SchemaChecks {
    /// Returns the columns of a topic or a view.
    ///
    /// # Errors
    /// Fails if the caller may not read the topic or its schemas, if there is no such topic, or if its registry gives no answer.
    pub fn columns<'a>(
        &'a self,
        caller: &'a Caller,
        image: &'a Image,
        name: &'a str,
    ) -> BoxFuture<'a, Result<TopicColumns, ControlError>> {
        Box::pin(async move {
            self.guard.authorize(caller, Operation::Read, Resource::topic(name))?;
            let topic = image.topic(name).ok_or_else(|| unknown_topic(name))?;
            if topic.view_of.is_none() {
                self.authorize_subjects(caller, (name, &topic.config))?;
                let mut columns = self.columns_in_force(image, topic).await?;
                if let Some(repeated) = key_columns(image, topic).filter(|_| !columns.has_typed_keys) {
                    columns.source.index = KeyIndex { finds_bytes: true, finds_json: true, columns: repeated };
                }
                return Ok(columns);
            }
            let mut columns = self.columns_in_force(image, image.source(topic)).await?;
            // The plugins of a view can change its keys.
            columns.source.index = KeyIndex::default();
            let has = |property| topic.attachments.iter().any(|step| step.has(property));
            columns.source.is_table |= has(Property::UnwrapsEvents) && !has(Property::DropsDeletions);
            if columns.is_typed && TopicSchemas::of(name, &topic.config).value.format != RecordFormat::Json {
                return Ok(columns);
            }
            for table in plugin_tables(&topic.attachments) {
                match &table.query {
                    Some(definition) => StoredTypes::of(definition).pass(&mut columns),
                    None if !table.attachment.has(Property::KeepsValues) => columns.change(None),
                    None if table.attachment.has(Property::ReplacesKeys) => columns.source.key = None,
                    None => {}
                }
            }
            Ok(columns)
        })
    }

    /// Requires the right to read the subjects that a topic has in the registry of the cluster.
    pub fn authorize_subjects(&self, caller: &Caller, topic: NamedConfigs<'_>) -> Result<(), ControlError> {
        self.guard.require(caller, &self.rights_on_subjects(topic))
    }

    fn rights_on_subjects(&self, (name, configs): NamedConfigs<'_>) -> Vec<Right> {
        let TopicSchemas { registry, key, value, .. } = TopicSchemas::of(name, configs);
        let subjects = [&key, &value]
            .into_iter()
            .filter_map(subject_of)
            .filter(|_| !self.is_outside_registry(registry.as_deref()));
        let right =
            |subject| Right::new(Operation::Read, Resource::subject(subject)).needed_for("the columns of a query");
        subjects.map(right).collect()
    }

    pub(super) fn is_outside_registry(&self, registry: Option<&str>) -> bool {
        self.registries.outside().is_ok_and(|it| matches!(it.choose(registry), Ok(Some(_))))
    }

    async fn columns_in_force(&self, image: &Image, topic: &Topic) -> Result<TopicColumns, ControlError> {
        self.columns_of(image, (&topic.name, &topic.config), topic.query().map(Definition::of_topic).as_ref()).await
    }

    /// Returns the columns of a topic that has this query, or none. The caller must have authorized.
    pub fn columns_of<'a>(
        &'a self,
        image: &'a Image,
        (name, configs): NamedConfigs<'a>,
        query: Option<&'a Definition>,
    ) -> BoxFuture<'a, Result<TopicColumns, ControlError>> {
        Box::pin(async move {
            let TopicSchemas { registry, key, value, .. } = TopicSchemas::of(name, configs);
            let keys = self.versions(image, registry.as_deref(), &key).await?;
            let values = self.versions(image, registry.as_deref(), &value).await?;
            let mut columns = TopicColumns::of(configs, &keys, &values).map_err(|error| unusable(name, &error))?;
            query.into_iter().for_each(|query| StoredTypes::of(query).describe(&mut columns));
            Ok(columns)
        })
    }

    /// Returns how a typed topic stores the results of a query in the file of the topic `file`. The caller must have authorized.
    pub fn target<'a>(
        &'a self,
        image: &'a Image,
        (name, configs): NamedConfigs<'a>,
        file: &'a str,
    ) -> BoxFuture<'a, Result<Target, ControlError>> {
        Box::pin(async move {
            let TopicSchemas { registry, value, .. } = TopicSchemas::of(name, configs);
            let Some(subject) = subject_of(&value).map(str::to_owned) else {
                return Ok(Target::Refused(
                    "the results need one subject; name it with \"millrace.value.subject\"".into(),
                ));
            };
            let versions = self.versions(image, registry.as_deref(), &value).await?;
            let is_outside = self.is_outside_registry(registry.as_deref());
            Ok(match GivenSchema::new(&value, &versions).map_err(|error| unusable(name, &error))? {
                Some(given) if is_outside || given.record_name() != Some(&record_name(file)) => {
                    Target::Latest(subject, given)
                }
                None if is_outside => Target::Refused(message!(
                    "files cannot register a schema in an outside registry; register one for the results under {subject} \
                 there, set \"millrace.schema.registry\" = \"{BUILT_IN}\""
                )),
                _ => Target::Derived(subject),
            })
        })
    }

    /// Of an outside registry, only the latest version is known.
    async fn versions(
        &self,
        image: &Image,
        registry: Option<&str>,
        part: &PartSchemas,
    ) -> Result<Versions, ControlError> {
        let Some(subject) = subject_of(part) else { return Ok(Versions::default()) };
        if let Some(outside) = self.registries.outside()?.choose(registry).map_err(ControlError::unavailable)? {
            let latest = outside.fetch(&Query::Latest { subject: subject.into() }).await;
            return Ok(Vec::from_iter(latest.map_err(ControlError::unavailable)?).into());
        }
        let subject = image.schemas().alias(subject).unwrap_or_else(|| subject.to_owned());
        let own = self.registries.registry()?;
        Ok(Versions {
            read: own.versions_in(image, &subject, VERSIONS).await?,
            kin: own.kin_in(image, &subject).await?,
        })
    }

    /// Warns of the queries in force whose sources a plan changes, as far as the caller may plan them. It is a hazard if
    /// a changed query no longer writes what they read.
    pub fn check_other_queries<'a>(
        &'a self,
        caller: &'a Caller,
        before: &'a Image,
        plan: &'a mut Plan,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let changes_source = |command: &Command| {
                matches!(command.without_override(), Command::Schemas(_) | Command::SetTopicConfig { .. })
            };
            if plan.queries.is_empty() && !plan.commands.iter().any(changes_source) {
                return;
            }
            let after = plan.applied_to(before);
            let may_read = |name: &String| {
                let subjects =
                    after.topic(name).map(|it| self.rights_on_subjects((name, &it.config))).unwrap_or_default();
                self.guard.may_topic(caller, Operation::Read, name) && self.guard.has(caller, &subjects)
            };
            let has_same_schemas = before.schemas() == after.schemas();
            let is_concerned = |topic: &Topic| !(has_same_schemas && has_same_query(before, &after, topic));
            let concerned: Vec<_> = after.topics().filter(|topic| is_concerned(topic)).collect();
            for topic in concerned {
                for query in StoredTypes::of_topic(topic) {
                    let file = topic_of_file(&topic.name);
                    if !self.guard.may_topic(caller, Operation::DescribeConfigs, file)
                        || !query.sources().iter().all(may_read)
                    {
                        continue;
                    }
                    let conflicts = self.conflicts_of_query(&after, &query).await;
                    let Some(first) = conflicts.first() else { continue };
                    let describe = |conflict: &Message| {
                        message!("in {file}, {conflict}; apply the file of {file} with these files")
                    };
                    let mut caused = None;
                    if query.sources().iter().any(|source| has_other_results(before, &after, source)) {
                        let known = self.conflicts_of_query(before, &query).await;
                        caused = conflicts.iter().find(|conflict| !known.contains(conflict));
                    }
                    match caused {
                        Some(conflict) => plan.hazards.push(Hazard {
                            topic: file.to_owned(),
                            kind: HazardKind::Results,
                            omitted: true,
                            count: None,
                            text: describe(conflict),
                        }),
                        None => plan.warnings.push(describe(first)),
                    }
                }
            }
        })
    }

    /// Returns how the sources of a query have changed since it was planned.
    pub(super) async fn conflicts_of_query(&self, image: &Image, types: &StoredTypes) -> Vec<Message> {
        let mut found = Vec::new();
        for name in types.sources() {
            // A registry that gives no answer is a problem of its own.
            if let Some(source) = image.topic(&name)
                && let Ok(present) = self.columns_in_force(image, source).await
            {
                found.extend(types.conflicts(&name, present));
            }
        }
        found
    }
}

/// Returns true if a topic of `after` has no plugins, and if its query and the sources of that are as in `before`.
pub(super) fn has_same_query(before: &Image, after: &Image, topic: &Topic) -> bool {
    let is_same = |name: &str| match (before.topic(name), after.topic(name)) {
        (Some(old), Some(new)) => Arc::ptr_eq(old, new) || old.config == new.config && old.query() == new.query(),
        (old, new) => old.is_none() && new.is_none(),
    };
    topic.attachments.is_empty()
        && topic.policies.is_empty()
        && topic.query().is_none_or(|query| is_same(&topic.name) && query.sources().into_iter().all(is_same))
}

/// Returns true if a topic has a query in both images, and these differ.
fn has_other_results(before: &Image, after: &Image, name: &str) -> bool {
    let old = before.topic(name).and_then(|topic| topic.query());
    let new = after.topic(name).and_then(|topic| topic.query());
    old.zip(new).is_some_and(|(old, new)| old != new)
}

/// Returns the one subject of typed keys or values.
fn subject_of(part: &PartSchemas) -> Option<&str> {
    match (&part.subject, part.format) {
        (SubjectName::Fixed(subject), RecordFormat::Registry) => Some(subject),
        _ => None,
    }
}

fn unusable(topic: &str, reason: &TooManyTags) -> ControlError {
    ControlError::Other { kind: ErrorKind::Conflict, reason: message!("a query cannot use {topic}, because {reason}") }
}
