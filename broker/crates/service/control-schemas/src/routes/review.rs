//! The routes with which a person reviews a change of a subject, and the precondition of that change. Confluent's API lacks them.

use super::bodies::registration;
use super::{Answer, RegistryCall};
use crate::is_subject_of;
use millrace_access::{Operation, Resource};
use millrace_api::{ExpectQuery, Revision};
use millrace_config::kafka_keys::{RecordFormat, SubjectName, TopicSchemas};
use millrace_control::requests::require_revision;
use millrace_http::{ApiError, json};
use millrace_metadata::Image;
use millrace_metadata::schemas::{SchemaRefusal, Version};
use millrace_model::message;
use millrace_registry::outside::OutsideRegistries;
use millrace_registry::{Deleted, Prepared, Reader, RegistryError};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

/// A subject with the topics that depend on it. It need not exist.
#[derive(Serialize, JsonSchema)]
pub(super) struct SubjectStatus {
    /// The numbers of its versions that are not deleted.
    versions: Vec<i32>,
    /// The topics whose keys or values have this subject, as far as the caller may describe them.
    topics: Vec<SubjectTopic>,
    /// Identifies its versions, its level and its typed topics, for the parameter `expect` of a change.
    revision: Revision,
}

/// The keys or the values of a topic.
#[derive(Serialize, JsonSchema)]
struct SubjectTopic {
    topic: String,
    /// `key` or `value`.
    part: &'static str,
    /// False if only the name fits: the broker neither encodes nor checks them.
    typed: bool,
}

/// What the registration of a schema would do.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct RegistrationPlan {
    /// The version that already has the schema. Nothing would change.
    existing: Option<i32>,
    /// Why the registry would refuse the schema.
    objections: Vec<String>,
    /// The line of the schema, from 1, if the objection is a syntax error.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<usize>,
}

pub(super) async fn status(call: RegistryCall) -> Answer {
    Ok(json(&status_of(&call).await?))
}

pub(super) async fn plan(call: RegistryCall) -> Answer {
    let request = registration(&call).await?;
    let registry = call.registry()?;
    registry.catch_up().await?;
    let image = call.service.metadata.image();
    let mut plan = RegistrationPlan::default();
    match registry.prepare(&call.caller, &image, request).await {
        Ok(Prepared::New(_)) => {}
        Ok(Prepared::Existing(version)) => plan.existing = Some(version.number),
        Err(RegistryError::Incompatible(conflict)) => plan.objections.push(conflict.to_string()),
        Err(RegistryError::InvalidSchema(error)) => {
            plan.objections.push(error.to_string());
            plan.line = error.place.map(|(line, _)| line);
        }
        Err(RegistryError::Refused(refusal @ SchemaRefusal::UnknownReference { .. })) => {
            plan.objections.push(refusal.to_string());
        }
        Err(error) => return Err(error.into()),
    }
    Ok(json(&plan))
}

/// Refuses a change whose parameter `expect` is not the revision of its subject.
pub(super) async fn check_revision(call: &RegistryCall) -> Answer<()> {
    if call.parameter("expect").is_empty() {
        return Ok(());
    }
    let expected: ExpectQuery = call.query().map_err(ApiError::from)?;
    call.registry()?.catch_up().await?;
    let present = status_of(call).await?.revision;
    Ok(require_revision(&expected, &present, &message!("the subject {} or its use", call.subject()?))?)
}

async fn status_of(call: &RegistryCall) -> Answer<SubjectStatus> {
    let given = call.subject()?;
    let asked = given.clone();
    let versions = call.registry()?.read(&call.caller, move |reader| all_versions(reader, &asked)).await?;
    // The given name can be an alias.
    let subject = versions.first().map_or(given.as_str(), |version| &version.subject);
    let image = call.service.metadata.image();
    let guard = &call.service.guard;
    let mut topics = topics_of(&image, call.service.registries.outside()?, subject);
    topics.retain(|user| guard.may_topic(&call.caller, Operation::Describe, &user.topic));

    let may_see_level = guard.may(&call.caller, Operation::DescribeConfigs, Resource::subject(subject));
    let level = may_see_level.then(|| image.schemas().config(subject).compatibility_level);
    let stored = Vec::from_iter(versions.iter().map(|version| (version.number, version.schema.id, version.is_deleted)));
    let typed = Vec::from_iter(topics.iter().filter(|user| user.typed));
    let revision = Revision::of(&json!([stored, level, typed]));
    let versions = versions.iter().filter(|version| !version.is_deleted).map(|version| version.number).collect();
    Ok(SubjectStatus { versions, topics, revision })
}

fn all_versions(reader: &Reader<'_>, subject: &str) -> Result<Vec<Version>, RegistryError> {
    match reader.versions(subject, Deleted::With) {
        Err(RegistryError::Refused(SchemaRefusal::UnknownSubject { .. })) => Ok(Vec::new()),
        found => Ok(found?.into_iter().cloned().collect()),
    }
}

fn topics_of(image: &Image, outside: &OutsideRegistries, subject: &str) -> Vec<SubjectTopic> {
    let mut users = Vec::new();
    for topic in image.topics() {
        let settings = TopicSchemas::of(&topic.name, &topic.config);
        let uses_this_registry = matches!(outside.choose(settings.registry.as_deref()), Ok(None));
        if !uses_this_registry {
            continue;
        }
        for (part, schemas) in [("key", &settings.key), ("value", &settings.value)] {
            let typed = schemas.format == RecordFormat::Registry;
            // Nobody produces to a view, and a name after the record can be that of any subject.
            let is_namesake = topic.view_of.is_none() && matches!(schemas.subject, SubjectName::Fixed(_));
            if (typed || is_namesake) && is_subject_of(schemas, subject) {
                users.push(SubjectTopic { topic: topic.name.clone(), part, typed });
            }
        }
    }
    users
}
