//! Finds the versions whose tags count for a record.

use millrace_metadata::schemas::{Schemas, Version};
use millrace_model::IntoOrdered as _;
use millrace_schema::{Relatives, Subject};
use std::collections::BTreeSet;

/// Returns the relatives of the schema with an id of a context.
pub(crate) fn relatives(schemas: &Schemas, subject: Option<Subject<'_>>, (context, id): (&str, i32)) -> Relatives {
    let alias = subject.and_then(|subject| schemas.alias(subject.name));
    let (name, own) = (alias.as_deref().or(subject.map(|it| &**it.name)), schemas.schema(context, id));
    let is_version = own.zip(name).is_some_and(|(own, name)| schemas.uses_in(own, name).next().is_some());
    // A copy keeps its schema, so its tags are in the subject of the topic that it comes from.
    let origins = own.into_iter().filter(|_| !is_version).flat_map(|own| schemas.uses(own)).map(|it| &*it.subject);
    let mut seen = BTreeSet::new();
    let mut versions_of = |subject| match seen.insert(subject) {
        true => Vec::from_iter(schemas.versions(subject).filter(|it| *it.schema.context == *context)),
        false => Vec::new(),
    };
    let versions = Vec::from_iter(name.into_iter().chain(origins).flat_map(&mut versions_of));
    let mut others = Vec::from_iter(subject.into_iter().flat_map(|it| siblings(schemas, it)).map(&mut versions_of));
    let mut open = Vec::from_iter(versions.iter().chain(others.iter().flatten()).map(|it| &it.schema).chain(own));
    while let Some(schema) = open.pop() {
        for target in schema.definition.references.iter().filter_map(|it| schemas.target(context, it).ok()) {
            let referenced = versions_of(&target.subject);
            open.extend(referenced.iter().map(|it| &it.schema));
            others.push(referenced);
        }
    }
    let all = || versions.iter().chain(others.iter().flatten());
    let live = all().filter(|it| !it.is_deleted).map(|it| it.schema.id).into_set();
    Relatives {
        versions: ids(&versions),
        others: others.iter().filter(|it| !it.is_empty()).map(|it| ids(it)).collect(),
        deleted: all().map(|it| it.schema.id).filter(|id| !live.contains(id)).collect(),
    }
}

/// Returns the subjects in which a record can have another name, if each record has its own: those of its topic, or without a topic in the name, those
/// that differ only in the namespace.
fn siblings<'a>(schemas: &'a Schemas, Subject { name, prefix }: Subject<'_>) -> BTreeSet<&'a str> {
    let Some(prefix) = prefix else { return BTreeSet::new() };
    let (short, is_of_topic) = (name.rsplit(['.', ':']).next(), prefix.ends_with('-'));
    let is_sibling = |subject: &&str| match subject.strip_prefix(prefix) {
        Some(record) if is_of_topic => !record.contains('-') && !matches!(record, "key" | "value"),
        Some(record) => record.rsplit('.').next() == short,
        None => false,
    };
    let subjects = schemas.versions_from(prefix).map(|it| &*it.subject).take_while(|it| it.starts_with(prefix));
    subjects.filter(is_sibling).into_set()
}

fn ids(versions: &[&Version]) -> Vec<i32> {
    let mut seen = BTreeSet::new();
    versions.iter().map(|it| it.schema.id).filter(|id| seen.insert(*id)).collect()
}
