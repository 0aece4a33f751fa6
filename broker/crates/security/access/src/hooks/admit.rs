//! Asks the `admit` hooks about what a command would do to topics.

use super::answers::Answer;
use super::attached::Question;
use super::{Client, HookFailure};
use crate::{Authorizer, Caller, Event, Identity, Operation, Resource};
use futures::future::BoxFuture;
use millrace_config::kafka_keys::describe_topic;
use millrace_metadata::{ApplyError, Change, Command, Delta, HookKind, Image, InternalTopic, Topic};
use millrace_model::{IntoOrdered as _, lock, own_words};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, Weak};
use thiserror::Error;
use tokio::sync::OwnedMutexGuard;

/// The reason why a command must not be proposed.
#[own_words]
#[derive(Clone, Debug, Error)]
pub enum NotAdmitted {
    /// A hook refuses it.
    #[error("the hook {hook} refuses to {action} the topic {topic}: {reason}")]
    Refused {
        /// The name of the hook.
        hook: String,
        /// `create`, `change` or `delete`.
        action: &'static str,
        /// The name of the topic.
        topic: String,
        /// The words of the hook.
        reason: String,
    },
    /// A hook gives no answer.
    #[error(transparent)]
    Undecided(#[from] HookFailure),
    /// It fails on this node's metadata. On newer metadata it could succeed, with an effect that no hook has seen.
    #[error(transparent)]
    Invalid(#[from] ApplyError),
}

#[derive(Serialize)]
struct Request<'a> {
    action: &'static str,
    topic: TopicFacts<'a>,
    before: Option<TopicFacts<'a>>,
    client: Client<'a>,
    totals: BTreeMap<&'a str, Total>,
}

/// What a hook learns about a topic. It is asked if these or the plugins change, and not about a new leader.
#[derive(PartialEq, Serialize)]
struct TopicFacts<'a> {
    name: &'a str,
    partitions: usize,
    replicas: usize,
    config: &'a BTreeMap<String, String>,
    defaults: BTreeMap<&'static str, String>,
    plugins: Vec<&'a str>,
    source: Option<&'a str>,
}

#[derive(Default, Serialize)]
struct Total {
    topics: usize,
    partitions: usize,
}

fn is_internal(topic: &Topic) -> bool {
    topic.internal || InternalTopic::of(&topic.name).is_some()
}

fn totals<'a>(image: &Image, name: &'a str) -> BTreeMap<&'a str, Total> {
    let prefixes = name.match_indices(['.', '-', '_']).filter_map(|(at, _)| name.get(..=at)).chain([""]);
    let mut totals = prefixes.map(|prefix| (prefix, Total::default())).into_map();
    for topic in image.topics().filter(|topic| !is_internal(topic)) {
        for (_, total) in totals.iter_mut().filter(|(prefix, _)| topic.name.starts_with(**prefix)) {
            total.topics += 1;
            total.partitions += topic.partitions.len();
        }
    }
    totals
}

/// The turn of each principal that has one, or waits for it.
#[derive(Debug, Default)]
pub(super) struct AdmissionTurns(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Authorizer {
    /// Waits until the caller's other additions of topics and partitions on this node are done, so that the hooks' totals include them.
    /// The caller reads the metadata afterwards, and keeps the result until its own change is done.
    pub async fn admission_turn(&self, image: &Image, caller: &Caller) -> Option<OwnedMutexGuard<()>> {
        let client = self.under_hooks(caller).filter(|_| image.has_hook(HookKind::Admit))?;
        let turn = {
            let mut turns = lock(&self.hooks.admission_turns.0);
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(&client.principal).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(client.principal.clone(), Arc::downgrade(&turn));
            turn
        };
        Some(turn.lock_owned().await)
    }

    /// Asks about each topic that a command would create, change or delete. Afterwards `image` has the effect of the command if there are
    /// such hooks, so that the next command of a request counts it.
    ///
    /// # Errors
    /// Fails with the first objection.
    pub fn admit<'a>(
        &'a self,
        image: &'a mut Arc<Image>,
        caller: &'a Caller,
        command: &'a Command,
    ) -> BoxFuture<'a, Result<(), NotAdmitted>> {
        Box::pin(async move {
            let Some(client) = self.under_hooks(caller).filter(|_| image.has_hook(HookKind::Admit)) else {
                return Ok(());
            };
            let (after, response) = image.apply(image.index() + 1, command);
            if let Some(error) = response?.first_error() {
                return Err(error.clone().into());
            }
            for change in &Delta::between(image, &after).topics {
                self.admit_change(image, &after, client, change).await?;
            }
            *image = Arc::new(after);
            Ok(())
        })
    }

    /// Like [`Self::admit`], for what a plugin or a connector does. Without ACLs these have no owner, and count as anonymous.
    ///
    /// # Errors
    /// Fails with the first objection.
    pub fn admit_for_owner<'a>(
        &'a self,
        mut image: Arc<Image>,
        owner: &'a Caller,
        command: &'a Command,
    ) -> BoxFuture<'a, Result<(), NotAdmitted>> {
        Box::pin(async move {
            let anonymous = Caller::anonymous(Ipv4Addr::UNSPECIFIED.into());
            let caller = if owner.node().is_some() && !self.is_enforced() { &anonymous } else { owner };
            self.admit(&mut image, caller, command).await
        })
    }

    async fn admit_change(
        &self,
        before: &Image,
        after: &Image,
        client: &Identity,
        change: &Change<Arc<Topic>>,
    ) -> Result<(), NotAdmitted> {
        if change.after().or(change.before()).is_some_and(|topic| is_internal(topic)) {
            return Ok(());
        }
        let (action, topic, earlier) = match change {
            Change::Added(topic) => ("create", self.facts(after, topic), None),
            Change::Removed(topic) => ("delete", self.facts(before, topic), None),
            Change::Changed { before: old, after: new } => {
                let mut facts = [self.facts(before, old), self.facts(after, new)];
                // A reassignment changes one partition at a time, which the least number would not show.
                let mut counts = old
                    .partitions
                    .iter()
                    .zip(&new.partitions)
                    .map(|(old, new)| [old, new].map(|one| one.target().len()));
                if let Some(counts) = counts.find(|[old, new]| old != new) {
                    facts.iter_mut().zip(counts).for_each(|(facts, count)| facts.replicas = count);
                }
                let [old, new] = facts;
                ("change", new, Some(old))
            }
        };
        let [old_plugins, new_plugins] =
            [change.before(), change.after()].map(|topic| topic.map(|topic| (&topic.attachments, topic.query())));
        if earlier.as_ref() == Some(&topic) && old_plugins == new_plugins {
            return Ok(());
        }
        let name = topic.name;
        let request =
            Request { action, topic, before: earlier, client: Client::of(client, before), totals: totals(after, name) };
        let question = Question::new(&request, &client.principal);
        for attached in self.hooks.of(before, HookKind::Admit)? {
            if let Answer::Refuse(reason) = &*attached.ask(&question).await? {
                let operation = match change {
                    Change::Added(_) => Operation::Create,
                    Change::Removed(_) => Operation::Delete,
                    Change::Changed { .. } => Operation::Alter,
                };
                let resource = Resource::topic(name);
                let hook = Some(attached.hook.name.as_str());
                self.audit().record(Event::Refusal { identity: client, operation, resource, enforced: true, hook });
                return Err(NotAdmitted::Refused {
                    hook: attached.hook.name.clone(),
                    action,
                    topic: name.to_owned(),
                    reason: reason.clone(),
                });
            }
        }
        Ok(())
    }

    fn facts<'a>(&self, image: &'a Image, topic: &'a Topic) -> TopicFacts<'a> {
        let source = image.source(topic);
        let keys =
            self.hooks.node.get().map(|node| node.keys.with_dynamic(image.cluster_config(), None)).unwrap_or_default();
        let inherited = describe_topic(&topic.config, &keys).unwrap_or_default().into_iter();
        let inherited = inherited.filter(|entry| !topic.config.contains_key(entry.name));
        TopicFacts {
            name: &topic.name,
            partitions: source.partitions.len(),
            replicas: source.partitions.iter().map(|partition| partition.target().len()).min().unwrap_or(0),
            config: &topic.config,
            defaults: inherited.filter_map(|entry| Some((entry.name, entry.value?))).into_map(),
            plugins: topic.attachments.iter().map(|attachment| attachment.plugin.name.as_str()).collect(),
            source: topic.view_of.map(|_| source.name.as_str()),
        }
    }
}
