//! Imports the schemas of the source's registry again and again, as `millrace schema import` does once. Only the first task does this.
//!
//! - Schemas that are registered here get ids far above those of the source, so both registries can go on at the same time.
//! - Modes are not copied: a source is often read-only while its clients move here.
//! - The subjects of a promoted topic belong to this cluster. They only get the versions whose numbers are free, because its last records may
//!   name those.

use super::task::{MirrorTask, Subject, pause};
use crate::dial::GrantedDial;
use millrace_connector_config::{CopiedSchemas, Resolved};
use millrace_metadata::Settings;
use millrace_metadata::schemas::split;
use millrace_model::IntoOrdered as _;
use millrace_plugin_host::connector::Failure;
use millrace_registry::outside::{Export, Network, Rest};
use millrace_registry::{ImportAnswer, ImportNote, ImportRequest, ImportStep, Registry};
use millrace_schema::CatalogError;
use millrace_topic_io::TopicIo;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns a client of the source's registry that uses only the granted addresses and files, and a handle to the registry of this cluster. That
/// is one of its own, so the registrations of clients do not wait for an import.
pub(super) async fn open(io: &TopicIo, stored: &Settings, config: &Resolved) -> Result<(Rest, Registry), Failure> {
    let dial = GrantedDial(Arc::new(config.grants.clone()));
    let stored = stored.clone();
    let config = config.clone();
    let settings =
        io.compute(move || CopiedSchemas::granted_registry(&stored, &config)).await?.map_err(Failure::retriable)?;
    let offload = io.partitions.heavy().offload();
    let source = Rest::new(Arc::new(Network::new(settings, Arc::new(dial), Some(Arc::clone(&offload)))));
    Ok((source, Registry::new(io.cluster.clone(), Arc::clone(&io.authorizer), Arc::clone(&io.clock), offload)))
}

/// Imports from time to time. Never returns.
pub(super) async fn run(task: &MirrorTask) {
    let (Some((source, registry)), Some(wanted)) = (&task.registries, &task.settings.schemas) else {
        return std::future::pending().await;
    };
    let mut known = Arc::default();
    loop {
        match import(task, (source, registry), wanted.context.as_deref(), &mut known).await {
            Ok(answer) => {
                task.note(Subject::Schemas, problem(&answer));
                pause(None, wanted.interval).await;
            }
            Err(error) => {
                let after_failure = task.note(Subject::Schemas, Some(format!("schemas are not imported: {error}")));
                pause(after_failure.map(|pause| 4 * pause), wanted.interval).await;
            }
        }
    }
}

async fn import(
    task: &MirrorTask,
    (source, registry): (&Rest, &Registry),
    context: Option<&str>,
    known: &mut Arc<Export>,
) -> Result<ImportAnswer, CatalogError> {
    *known = Export::read(source, known, false).await?.into();
    let export = Arc::clone(known);
    let context = context.map(str::to_owned);
    let planned =
        task.io.compute(move || (export.reservations(context.as_deref()), export.steps(context.as_deref()))).await;
    let (mut steps, (copies, skipped)) = planned.map_err(|error| CatalogError::Unavailable(error.to_string()))?;
    let promoted = promoted(task);
    let image = task.io.cluster.image();
    let is_promoted = |scope: &str| {
        let name = split(scope).1;
        name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).is_some_and(|topic| promoted.contains(topic))
    };
    steps.extend(copies.into_iter().filter_map(|step| match step {
        _ if !is_promoted(step.scope()) => Some(step),
        ImportStep::Version(mut version) => {
            // One that was deleted here stays so.
            version.deleted |= image.schemas().version(&version.subject, version.version).is_some();
            Some(ImportStep::Version(version))
        }
        _ => None,
    }));
    let mut answer = registry.import(&task.owner.caller, ImportRequest { steps, dry_run: false }).await?;
    answer.skipped.extend(skipped);
    answer.conflicts.retain(|it| !is_promoted(&it.scope));
    answer.skipped.retain(|it| !is_promoted(&it.scope));
    Ok(answer)
}

/// Returns the topics of the source whose copies were promoted.
fn promoted(task: &MirrorTask) -> BTreeSet<String> {
    let image = task.io.cluster.image();
    let topics = Arc::clone(&task.topics.borrow());
    let origins = image.topics().filter_map(|topic| topic.mirror_of.as_ref());
    origins.filter(|it| it.promoted && it.cluster == topics.source.cluster_id).map(|it| it.topic.clone()).into_set()
}

fn problem(ImportAnswer { conflicts, skipped, .. }: &ImportAnswer) -> Option<String> {
    let ImportNote { scope, text } = conflicts.first().or(skipped.first())?;
    let advice = match conflicts.is_empty() {
        true => "",
        false => "; delete what is here permanently, or set sync.schemas.context",
    };
    let count = conflicts.len() + skipped.len();
    Some(format!("{count} of the source's schemas and configs are not imported; {scope:.250?}, {text:.500}{advice}"))
}
