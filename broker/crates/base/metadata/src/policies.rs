//! Policies: plugins at the produce stage of all topics whose names match.
//!
//! Invariants:
//! - A topic has its policies in every image in which both exist. They are derived, and no part of its attachments, so no
//!   command for the topic can remove them.
//! - No plugin of a topic gets a record before its policies, and no dead letter has what an earlier policy has changed.
//! - A policy reaches no topic that gets records in another way than through the produce stage.

use crate::hooks::is_name;
use crate::security::Owner;
use crate::{ApplyError, Attachment, FaultPolicy, Image, InternalTopic, LinkError, Response, Stage, Topic};
use millrace_model::{Message, TopicId, message};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of policies of a cluster. Each new topic is compared with all of them.
const MAX_POLICIES: usize = 1000;

/// The policies by their names.
pub(crate) type Policies = BTreeMap<String, StoredPolicy>;

/// Attachments for all topics whose names match, present and future.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Its name.
    pub name: String,
    /// The names of its topics, in which `*` stands for any text.
    pub topics: Vec<String>,
    /// The names of the topics that it leaves out, in the same form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// Policies with lower numbers run earlier.
    #[serde(default)]
    pub order: i32,
    /// Its plugins, which are at the produce stage and have the same owner.
    pub attachments: Vec<Attachment>,
    /// False if all its plugins are filters, so that the records which pass it are those of the producer.
    pub changes_records: bool,
}

/// A policy with its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPolicy {
    /// The version in force.
    pub policy: Arc<Policy>,
    /// The index of the command that set it.
    pub generation: u64,
    /// The version before that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Arc<Policy>>,
}

/// Returns true if a name matches a pattern in which `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(between) = name.strip_prefix(first).and_then(|name| name.strip_suffix(last)) else { return false };
    middle.split('*').try_fold(between, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

impl Policy {
    /// Returns the user whose rights it has. Without one, it belongs to the cluster's administrators.
    pub fn owner(&self) -> Option<&Owner> {
        self.attachments.first()?.owner.as_ref()
    }

    /// Returns true if it names topics by a pattern.
    pub fn has_wildcard(&self) -> bool {
        self.topics.iter().any(|pattern| pattern.contains('*'))
    }

    /// Returns its dead-letter topics.
    pub fn dead_letters(&self) -> impl Iterator<Item = &str> {
        self.attachments.iter().filter_map(Attachment::dead_letters)
    }

    /// Returns true if it applies to a topic with this name. It would refuse its own dead letters again, so it leaves them alone.
    pub fn matches(&self, name: &str) -> bool {
        let has_match = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, name));
        has_match(&self.topics)
            && !has_match(&self.except)
            && InternalTopic::of(name).is_none()
            && self.dead_letters().all(|dead_letters| dead_letters != name)
    }

    /// Returns true if it applies to a topic. Nothing is produced to a view.
    pub fn reaches(&self, topic: &Topic) -> bool {
        topic.view_of.is_none() && self.matches(&topic.name)
    }

    /// Returns its place among the policies of a topic. A user's policy must not get what that of an administrator hides.
    pub fn rank(&self) -> (bool, i32, &str) {
        (self.owner().is_some(), self.order, &self.name)
    }
}

/// Returns the plugins of the produce stage as they run: those of the policies, and then those among a topic's own.
///
/// A dead letter is the record as it was produced. So after a policy that changes records, a plugin rejects them instead.
pub fn produce_stage(policies: &[Arc<Policy>], own: &[Attachment]) -> Vec<Attachment> {
    let parts = policies.iter().map(|policy| (policy.attachments.as_slice(), policy.changes_records));
    let mut stage = Vec::new();
    let mut are_changed = false;
    for (attachments, changes_records) in parts.chain([(own, false)]) {
        for attachment in attachments.iter().filter(|attachment| attachment.stage == Stage::Produce) {
            let mut attachment = attachment.clone();
            if are_changed && attachment.on_fault == FaultPolicy::DeadLetter {
                attachment.on_fault = FaultPolicy::Reject;
                attachment.dead_letter_topic = None;
            }
            stage.push(attachment);
        }
        are_changed |= changes_records;
    }
    stage
}

impl Topic {
    /// Returns the plugins of its policies, in the order in which they run.
    pub fn policy_plugins(&self) -> impl DoubleEndedIterator<Item = &Attachment> {
        self.policies.iter().flat_map(|policy| &policy.attachments)
    }

    /// Returns the plugins that its records pass before they are stored, in order. [`produce_stage`] has their fault policies.
    pub fn produce_plugins(&self) -> impl Iterator<Item = &Attachment> {
        self.policy_plugins().chain(self.attachments.iter().filter(|attachment| attachment.stage == Stage::Produce))
    }

    /// Returns the topic as if the plugins of its policies were the first of its own.
    pub fn with_policy_plugins(&self) -> Cow<'_, Self> {
        if self.policies.is_empty() {
            return Cow::Borrowed(self);
        }
        let attachments = self.policy_plugins().chain(&self.attachments).cloned().collect();
        Cow::Owned(Self { attachments, policies: Vec::new(), ..self.clone() })
    }

    /// Returns the policy of each of its [`Self::policy_plugins`].
    pub fn policies_of_plugins(&self) -> impl Iterator<Item = &Policy> {
        self.policies.iter().flat_map(|policy| policy.attachments.iter().map(|_| &**policy))
    }

    /// Returns true if its records pass a plugin before they are stored.
    pub fn has_produce_plugins(&self) -> bool {
        self.produce_plugins().next().is_some()
    }

    /// Refuses a topic for which one of its policies would not work.
    pub(crate) fn check_policies(&self) -> Result<(), ApplyError> {
        let name = &self.name;
        let is_compacted = self.has_policy("compact") == Some(true);
        for policy in &self.policies {
            let mut warnings = policy.attachments.iter().filter_map(|plugin| plugin.traits().table_warning.clone());
            let cause = if self.replica_of().is_some() {
                message!("is a read replica, whose records pass no plugin")
            } else if is_compacted && let Some(warning) = warnings.next() {
                message!("is compacted, and a plugin could delete the wrong rows: {warning}")
            } else {
                continue;
            };
            return Err(ApplyError::request(message!(
                "the policy {} matches {name}, which {cause}; give the topic another name, or add it to `except` of the policy",
                policy.name
            )));
        }
        Ok(())
    }
}

impl Image {
    /// Returns the policy with this name.
    pub fn policy(&self, name: &str) -> Option<&StoredPolicy> {
        self.policies.get(name)
    }

    /// Returns all policies, sorted by name.
    pub fn policies(&self) -> impl Iterator<Item = &Arc<Policy>> {
        self.policies.values().map(|stored| &stored.policy)
    }

    /// Returns the policies that a topic must have, in the order in which they run.
    pub(crate) fn policies_for(&self, topic: &Topic) -> Vec<Arc<Policy>> {
        let mut policies = Vec::from_iter(self.policies().filter(|policy| policy.reaches(topic)).cloned());
        policies.sort_by(|one, other| one.rank().cmp(&other.rank()));
        policies
    }

    pub(crate) fn set_policy(&mut self, name: &str, new: Option<&Policy>, seen: u64) -> Result<Response, ApplyError> {
        let old = self.policy(name);
        if old.map_or(0, |stored| stored.generation) != seen {
            return Err(ApplyError::request(message!("another request has changed the policy {name}; try again")));
        }
        let old = old.map(|stored| Arc::clone(&stored.policy));
        if old.as_deref() == new {
            return Ok(Response::Done);
        }
        if let Some(new) = new {
            self.check_form_of_policy(name, new)?;
            let stored = StoredPolicy { policy: Arc::new(new.clone()), generation: self.index, previous: old.clone() };
            Arc::make_mut(&mut self.policies).insert(name.to_owned(), stored);
            self.check_links_of_policies()?;
        } else {
            Arc::make_mut(&mut self.policies).remove(name);
        }

        let is_reached = |topic: &&Arc<Topic>| old.as_deref().into_iter().chain(new).any(|one| one.reaches(topic));
        for before in Vec::from_iter(self.topics().filter(is_reached).cloned()) {
            let policies = self.policies_for(&before);
            let topic = Topic { policies, policy_generation: self.index, ..Topic::clone(&before) };
            topic.check_policies()?;
            self.keep_links(self.links_of_topic(&before), &self.links_of_topic(&topic));
            self.put_topic(Arc::new(topic));
        }
        Ok(Response::Done)
    }

    fn check_form_of_policy(&self, name: &str, policy: &Policy) -> Result<(), ApplyError> {
        if !is_name(name) || policy.name != name {
            let reason = "the name of a policy has 1 to 128 letters, digits, dots, hyphens or underscores";
            return Err(ApplyError::request(reason));
        }
        let fits = |plugin: &Attachment| plugin.stage == Stage::Produce && plugin.owner.as_ref() == policy.owner();
        if policy.attachments.is_empty() || !policy.attachments.iter().all(fits) {
            return Err(ApplyError::request("a policy has plugins of one owner at the produce stage"));
        }
        if self.policy(name).is_none() && self.policies.len() >= MAX_POLICIES {
            return Err(ApplyError::request(message!("a cluster can have {MAX_POLICIES} policies; delete one first")));
        }
        self.check_attachments(&policy.attachments)
    }

    /// Checks that all policies can use their dead-letter topics and their tables.
    pub(crate) fn check_links_of_policies(&self) -> Result<(), ApplyError> {
        for policy in self.policies() {
            let refusal = |reason: Message| ApplyError::request(message!("policy {}: {reason}", policy.name));
            let of_link = |error: LinkError| refusal(Message::of(&error));
            let mut tables = policy.attachments.iter().filter_map(Attachment::lookup_table);
            tables.try_for_each(|table| self.check_table(table)).map_err(of_link)?;
            for name in policy.dead_letters() {
                // No topic has the empty name, so no output leads back to it.
                self.check_output("", name).map_err(of_link)?;
                self.check_dead_letters_of_policy(name).map_err(refusal)?;
            }
        }
        Ok(())
    }

    fn check_dead_letters_of_policy(&self, name: &str) -> Result<(), Message> {
        // Dead letters of dead letters could return to a partition that waits for them.
        if let Some(other) = self.policies().find(|other| other.dead_letters().next().is_some() && other.matches(name))
        {
            let other = &other.name;
            return Err(message!("its dead letters would pass the policy {other}; add {name} to `except` of that one"));
        }
        let Some(topic) = self.topic(name) else { return Ok(()) };
        let has_plugins = topic.attachments.iter().any(|attachment| attachment.stage == Stage::Produce);
        if has_plugins || topic.has_policy("compact") == Some(true) || InternalTopic::of(name).is_some() {
            return Err(message!(
                "its dead-letter topic {name} cannot be internal, be compacted or have plugins at the produce stage"
            ));
        }
        Ok(())
    }

    /// Returns those of these topics that are the dead-letter topic or the table of a policy, each with the refusal of its deletion.
    pub(crate) fn used_by_policies(&self, deleted: &BTreeSet<TopicId>) -> Vec<(TopicId, ApplyError)> {
        let mut used = Vec::new();
        for policy in self.policies() {
            let tables = policy.attachments.iter().filter_map(Attachment::lookup_table);
            let names = policy.dead_letters().chain(tables.map(|table| table.topic.as_str()));
            for topic in names.filter_map(|name| self.topic(name)).filter(|topic| deleted.contains(&topic.id)) {
                let reason = message!(
                    "{} cannot be deleted, because the policy {} uses it; first change or delete that policy",
                    topic.name,
                    policy.name
                );
                used.push((topic.id, ApplyError::request(reason)));
            }
        }
        used
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn a_star_stands_for_any_text_and_nothing_else_is_special() {
        for (pattern, name) in [("a.*", "a."), ("*", "x"), ("*.eu", "a.eu"), ("a*b*c", "abbc"), ("a**", "a")] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("a.*", "a_b"), ("a", "ab"), ("ab*ba", "aba"), ("a*b*c", "acc"), ("a*b*b*", "ab")] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
