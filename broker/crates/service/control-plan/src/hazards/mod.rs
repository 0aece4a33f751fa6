//! What a change destroys or exposes. Plans, applies, previews and the changes of a topic without a file all ask
//! [`Hazards::of`]. Kafka's own requests do not.
//!
//! It compares the metadata before and after the commands, so the result does not depend on how they were made.

pub(crate) mod beginnings;
mod configs;
mod exposure;
mod formulas;
mod order;
mod outdated;
mod records;
mod repetitions;
mod selections;

pub use exposure::is_known_to_hide;

use crate::impact::{Counter, Deletions};
use crate::{Plan, state_loss, stopped_dependents};
use futures::future::BoxFuture;
use millrace_api::{Difference, ErrorKind, Hazard, HazardKind};
use millrace_config::builtin::Builtin;
use millrace_control::requests::refusal;
use millrace_control::{ControlError, PluginStore};
use millrace_metadata::{Change, Command, ContentHash, Delta, Image, Topic, topic_of_file};
use millrace_model::{Message, message};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Where a change comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Files, which remove what they leave out.
    Files,
    /// A command, which names what it removes.
    Command,
}

/// Finds what changes of one image destroy or expose.
pub struct Hazards<'a> {
    /// The metadata in force.
    pub image: &'a Image,
    /// Knows what plugins hide.
    pub store: &'a dyn PluginStore,
    /// The plugins that are part of Millrace.
    pub builtins: &'a [Builtin],
    /// Counts records. It needs the handles of a running node.
    pub deletions: Option<Deletions<'a>>,
}

impl Hazards<'_> {
    /// Returns what these commands destroy or expose.
    pub fn of<'a>(&'a self, commands: &'a [Command], origin: Origin) -> BoxFuture<'a, Vec<Hazard>> {
        Box::pin(async move {
            let before = self.image;
            let (after, _) = before.apply(before.index() + 1, &Command::All(commands.to_vec()));
            let files = changed_files(before, &after);
            let mut hazards = Vec::new();
            if let Some(deletions) = &self.deletions {
                hazards.extend(records::deleted(deletions, &after).await);
                hazards.extend(records::of_ended_pipelines(deletions, &after).await);
                hazards.extend(order::lost(deletions, &after).await);
                if origin == Origin::Files {
                    hazards.extend(repetitions::of_plugins(deletions, &after).await);
                    hazards.extend(repetitions::of_connectors(deletions, &after));
                    hazards.extend(formulas::of_chains(deletions, &after).await);
                    hazards.extend(outdated::of_outputs(deletions, &after).await);
                    hazards.extend(outdated::of_sinks_of_views(deletions, &after).await);
                }
            }
            for topic in before.topics().filter(|topic| after.topic_by_id(topic.id).is_none()) {
                if let Some((hazard, changelogs)) = states_of_deleted(topic, before) {
                    let hazard = self.with_size_of_state(hazard, &changelogs).await;
                    hazards.extend((hazard.count != Some(0)).then_some(hazard));
                }
            }
            for file in &files {
                for (mut hazard, changelog) in state_loss::lost(file, before, &after, self.builtins, origin) {
                    hazard.omitted = self.may_have_read(file).await;
                    hazards.push(self.with_size_of_state(hazard, changelog.as_slice()).await);
                }
                if let Some((hazard, changelogs)) = state_of_query(file, before, &after) {
                    hazards.push(self.with_size_of_state(hazard, &changelogs).await);
                }
                hazards.extend(self.of_results(file, &after).await);
                hazards.extend(exposure::of_plugins(self.store, file, before, &after).await);
            }
            hazards.extend(exposure::of_connectors(self.store, before, &after).await);
            hazards.extend(exposure::of_policies(self.store, before, &after).await);
            hazards.extend(exposure::of_denials(before.security(), after.security()));
            hazards.iter_mut().for_each(|hazard| hazard.omitted &= origin == Origin::Files);
            hazards
        })
    }

    /// Returns what the results of a topic lose by a new build of its query.
    async fn of_results(&self, name: &str, after: &Image) -> Option<Hazard> {
        let counter = Counter::new(self.deletions.as_ref()?.io, self.image);
        let text = counter.loss_of_results(name, after).await?.text;
        Some(Hazard { topic: name.to_owned(), kind: HazardKind::State, omitted: true, count: None, text })
    }

    /// Returns false if no plugin of a file has ever got a record, so that their states are empty.
    async fn may_have_read(&self, file: &str) -> bool {
        let Some(deletions) = &self.deletions else { return true };
        let topics: Vec<&Topic> = self.image.topics_of_file(file).map(|topic| &**topic).collect();
        !records::are_unwritten(deletions, &topics).await
    }

    async fn with_size_of_state(&self, mut hazard: Hazard, changelogs: &[String]) -> Hazard {
        let Some(deletions) = &self.deletions else { return hazard };
        let topics: Vec<&Topic> = changelogs.iter().filter_map(|name| Some(&**self.image.topic(name)?)).collect();
        hazard.count = records::stored_in(deletions, &topics).await;
        if let Some(count) = hazard.count.filter(|count| *count > 0) {
            hazard.text = message!("{} (the state has up to {count} entries)", hazard.text);
        }
        hazard
    }
}

/// Returns the changes of topics, without those of their policies. A policy has hazards of its own, and can reach thousands.
fn changed_topics(before: &Image, after: &Image) -> Vec<Change<Arc<Topic>>> {
    let mut changes = Delta::between(before, after).topics;
    changes.retain(|change| {
        let Some((old, new)) = change.before().zip(change.after()) else { return true };
        **old != Topic { policies: old.policies.clone(), policy_generation: old.policy_generation, ..Topic::clone(new) }
    });
    changes
}

/// Returns the topics that exist before and after a change of themselves or of one of their internal topics.
fn changed_files(before: &Image, after: &Image) -> BTreeSet<String> {
    let changes = changed_topics(before, after);
    let names = changes.iter().filter_map(|change| change.after().or(change.before()));
    let files = names.map(|topic| topic_of_file(&topic.name));
    files.filter(|file| before.topic(file).is_some() && after.topic(file).is_some()).map(str::to_owned).collect()
}

/// Returns the loss of the states of a deleted topic, with the names of their changelogs. They can outlast all its records.
fn states_of_deleted(topic: &Topic, image: &Image) -> Option<(Hazard, Vec<String>)> {
    let name = &topic.name;
    if topic_of_file(name) != name {
        return None;
    }
    let mut changelogs = changelogs_of_query(topic, image);
    for input in image.topics_of_file(name) {
        let aggregates = input.followers().filter(|(_, step)| step.query.is_none() && step.state_bytes.is_some());
        changelogs.extend(aggregates.map(|(_, step)| step.changelog(&input.name)));
    }
    let text = message!("{name} is deleted with the state of its query or its plugins");
    let hazard = Hazard { topic: name.clone(), kind: HazardKind::State, omitted: false, count: None, text };
    (!changelogs.is_empty()).then_some((hazard, changelogs))
}

fn changelogs_of_query(topic: &Topic, image: &Image) -> Vec<String> {
    let steps = image.query_steps(topic).into_iter().filter(|(.., step)| step.state_bytes.is_some());
    steps.map(|(input, _, step)| step.changelog(&input.name)).collect()
}

/// Returns the loss of the state of a query that is removed from its topic, with the names of its changelogs.
fn state_of_query(name: &str, before: &Image, after: &Image) -> Option<(Hazard, Vec<String>)> {
    let changelogs = changelogs_of_query(before.topic(name)?, before);
    if changelogs.is_empty() || after.topic(name)?.build.is_some() {
        return None;
    }
    let text = message!("the query of {name} is removed, and its state is deleted");
    Some((Hazard { topic: name.to_owned(), kind: HazardKind::State, omitted: true, count: None, text }, changelogs))
}

/// Refuses a change that destroys or exposes something because files leave something out. The error advises to repeat
/// `command` with `--allow-removal`.
///
/// # Errors
/// Fails with a line for each such hazard.
pub fn refuse_omissions(hazards: &[Hazard], command: &'static str) -> Result<(), ControlError> {
    let Some(harm) = Hazard::harm_of_omissions(hazards) else { return Ok(()) };
    let lines: Vec<_> = hazards.iter().filter(|hazard| hazard.omitted).map(|hazard| &hazard.text).collect();
    let reason = message!(
        "nothing has changed, because the files would {harm}:\n  {}\n\
         Correct the files; `millrace plan` shows what they change. If that is intended, use \
         `millrace {command} --allow-removal`",
        Message::join(lines, "\n  "),
        harm = Message::from(harm),
        command = Message::from(command)
    );
    Err(ControlError::Other { kind: ErrorKind::Conflict, reason })
}

/// Returns a text that identifies a change of an image, with the dependents that it stops. Counts have no part in it, because
/// producers go on.
pub fn version(image: &Image, differences: &[Difference], hazards: &[Hazard], stops: &[Message]) -> String {
    let names =
        differences.iter().map(|difference| &difference.topic).chain(hazards.iter().map(|hazard| &hazard.topic));
    let topics: Vec<_> = names.map(|name| Some(image.topic(name)?.id.get().to_string())).collect();
    let hazards: Vec<_> = hazards.iter().map(|hazard| json!([hazard.topic, hazard.kind, hazard.omitted])).collect();
    let shown = json!([differences, topics, hazards, stops]).to_string();
    ContentHash::of(shown.as_bytes()).to_string().chars().take(16).collect()
}

impl Plan {
    /// Returns the [`version`] of a plan that was made for this image.
    pub fn version(&self, image: &Image) -> String {
        let stops = self.commands.iter().flat_map(|command| stopped_dependents(image, command));
        version(image, &self.differences, &self.hazards, &Vec::from_iter(stops))
    }
}

/// Refuses a change that is not the one which the caller has seen.
///
/// # Errors
/// Fails if the caller expects another version.
pub fn check_version(expected: Option<&str>, version: &str) -> Result<(), ControlError> {
    if expected.is_none_or(|expected| expected == version) {
        return Ok(());
    }
    let reason = "nothing has changed, because the change would be another one than was shown: the cluster has changed \
                  in the meantime; look at the change again";
    Err(refusal(ErrorKind::Conflict, reason))
}
