//! The routes below `/schemas`.

use super::bodies::{ContextId, Form, Shown, SubjectVersion};
use super::{Answer, RegistryCall, RestError};
use millrace_http::{StatusCode, json};
use millrace_metadata::schemas::{Schemas, Version, split};
use millrace_registry::{Deleted, RegistryError};

/// The most entries of `GET /schemas`, as in Confluent's registry.
const MOST_LISTED: usize = 1000;

pub(super) async fn list(call: RegistryCall) -> Answer {
    call.refuse_parameters(&["resourceType", "associationType", "lifecycle"])?;
    let (prefix, deleted, mut page) = (call.in_context(&call.text("subjectPrefix"))?, call.deleted()?, call.page()?);
    let (latest_only, with_aliases, rule_type) =
        (call.flag("latestOnly")?, call.flag("aliases")?, call.text("ruleType"));
    page.limit = page.limit.min(MOST_LISTED);
    call.read(move |reader| {
        let aliases = if with_aliases { reader.aliases(&prefix) } else { Default::default() };
        let mut all = reader.all_versions(&prefix, deleted);
        for target in aliases.keys() {
            all.extend(reader.all_versions(target, deleted).into_iter().filter(|it| *it.subject == **target));
        }
        all.sort_by_key(|&version| std::cmp::Reverse((&version.subject, version.number)));
        all.dedup_by(|one, other| one.subject == other.subject && (latest_only || one.number == other.number));
        let has_rule = |version: &&Version| {
            let mut rules = version.schema.definition.rule_set.iter().flat_map(|set| set.rules());
            rule_type.is_empty() || rules.any(|rule| rule.executor == rule_type)
        };
        let listed = page.of(all.into_iter().rev().filter(has_rule));
        // One schema can be a version of many subjects.
        if listed.iter().map(|version| version.schema.definition.bytes()).sum::<usize>() > Schemas::MOST_BYTES {
            return Err(RegistryError::TooLarge("the list is too large; ask for it with offset and limit".into()));
        }
        let mut shown = Vec::new();
        for version in listed {
            let aliases = aliases.get(&*version.subject).map(Vec::as_slice);
            shown.push(Shown { aliases, ..Form::default().version(reader, version)? });
        }
        Ok(json(&shown))
    })
    .await
}

/// Returns the id of the path, and the subject that gives its context.
fn id(call: &RegistryCall) -> Answer<(i32, String)> {
    let id = call.segment("id").parse().map_err(|_| RestError::plain(StatusCode::NOT_FOUND))?;
    Ok((id, call.in_context(&call.text("subject"))?))
}

pub(super) async fn schema(call: RegistryCall) -> Answer {
    let ((id, subject), form, with_max_id) = (id(&call)?, Form::of(&call)?, call.flag("fetchMaxId")?);
    call.read(move |reader| {
        let schema = reader.schema(id, &subject)?;
        let is_other = |version: &Version| split(&version.subject).1 != split(&subject).1;
        let version = reader.uses(schema, Deleted::With).into_iter().min_by_key(|it| (is_other(it), it.is_deleted));
        let max_id = with_max_id.then(|| reader.last_id(&schema.context));
        Ok(json(&Shown { id: None, max_id, ..form.schema(reader, schema, version)? }))
    })
    .await
}

pub(super) async fn text(call: RegistryCall) -> Answer {
    let ((id, subject), form) = (id(&call)?, Form::of(&call)?);
    call.read(move |reader| Ok(form.schema(reader, reader.schema(id, &subject)?, None)?.into_text())).await
}

pub(super) async fn subjects(call: RegistryCall) -> Answer {
    let ((id, subject), deleted, page) = (id(&call)?, call.deleted()?, call.page()?);
    call.read(move |reader| {
        let uses = reader.uses(reader.schema(id, &subject)?, deleted);
        Ok(json(&page.of(uses.iter().map(|version| &*version.subject))))
    })
    .await
}

pub(super) async fn versions(call: RegistryCall) -> Answer {
    let ((id, subject), deleted, page) = (id(&call)?, call.deleted()?, call.page()?);
    call.read(move |reader| {
        let uses = reader.uses(reader.schema(id, &subject)?, deleted);
        Ok(json(&page.of(uses.iter().map(|it| SubjectVersion { subject: &it.subject, version: it.number }))))
    })
    .await
}

pub(super) async fn with_guid(call: RegistryCall) -> Answer {
    let (guid, form) = (call.segment("guid").parse().map_err(|_| no_guid())?, Form::of(&call)?);
    call.read(move |reader| {
        let schema = reader.with_guid(guid)?.into_iter().next().ok_or(RegistryError::UnknownSchema(None))?;
        Ok(json(&Shown { id: None, ..form.schema(reader, schema, None)? }))
    })
    .await
}

pub(super) async fn of_guid(call: RegistryCall) -> Answer {
    let guid = call.segment("guid").parse().map_err(|_| no_guid())?;
    let listed = call.registry()?.read(&call.caller, move |reader| {
        Ok(Vec::from_iter(
            reader.with_guid(guid)?.iter().map(|it| ContextId { context: it.context.to_string(), id: it.id }),
        ))
    });
    match listed.await {
        Err(RegistryError::UnknownSchema(_) | RegistryError::Hidden(_)) => Ok(json(&Vec::<ContextId>::new())),
        listed => Ok(json(&listed?)),
    }
}

fn no_guid() -> RestError {
    RestError::coded(40403, "Schema not found: the path has no GUID")
}
