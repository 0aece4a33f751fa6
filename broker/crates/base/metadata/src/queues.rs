//! What the metadata has of a share group beside its configs: on whose behalf it writes dead letters, and of which topics.

use crate::security::Owner;
use crate::{ContentHash, DEAD_LETTER_TOPIC, Image, Relation, Response};
use millrace_model::IntoOrdered as _;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The group config with the size up to which a queue holds back the retention of its topics.
pub const HOLD_RETENTION: &str = "millrace.hold.retention.bytes";

/// The beginning of the names of the dead-letter topics that queues get by default.
pub const DEFAULT_DEAD_LETTER_PREFIX: &str = "dlq.queue.";
/// The most characters of a group in the name of such a topic.
const GROUP_IN_NAME: usize = 200;

/// Returns the dead-letter topic of a queue whose configs name none.
///
/// A hash tells apart the groups whose names cannot be used as they are. That includes those with `_`, because the names of
/// two topics must differ in more than `_` and `.`.
pub fn default_dead_letter_topic(group: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.');
    if group.len() <= GROUP_IN_NAME && group.chars().all(is_plain) {
        return format!("{DEFAULT_DEAD_LETTER_PREFIX}{group}");
    }
    let plain: String = group.chars().map(|letter| if is_plain(letter) { letter } else { '-' }).collect();
    let hash = ContentHash::of(group.as_bytes()).to_string();
    format!("{DEFAULT_DEAD_LETTER_PREFIX}{plain:.GROUP_IN_NAME$}.{hash:.12}")
}

/// A change of one share group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum QueueChange {
    /// Names the client with whose rights its dead letters are written. `None` stands for the node.
    SetOwner(Option<Owner>),
    /// A queue reports its topic before it writes the first dead letter of it.
    GiveUp(String),
}

impl Image {
    /// Returns the client that has last changed where the dead letters of a share group go, or what they have.
    pub fn queue_owner(&self, group: &str) -> Option<&Owner> {
        self.queue_owners.get(group)
    }

    /// Returns the topics and views whose records can be in a topic because it is the default dead-letter topic of their queue.
    pub fn sources_of_default_dead_letters(&self, topic: &str) -> Vec<&str> {
        if !topic.starts_with(DEFAULT_DEAD_LETTER_PREFIX) {
            return Vec::new();
        }
        let sources = self.lineage.iter().filter_map(|link| match &link.0 {
            Relation::GivenUpByQueue(group) if default_dead_letter_topic(group) == topic => Some(link.1.as_str()),
            _ => None,
        });
        sources.collect()
    }

    /// Returns true if all groups have the same configs in another image. Parts that both share are not compared.
    pub fn has_group_configs_of(&self, other: &Self) -> bool {
        self.group_configs.is_same(&other.group_configs)
    }

    pub(crate) fn change_queue(&mut self, group: &str, change: &QueueChange) -> Response {
        match change {
            QueueChange::SetOwner(Some(owner)) => {
                Arc::make_mut(&mut self.queue_owners).insert(group.to_owned(), owner.clone());
            }
            QueueChange::SetOwner(None) => drop(Arc::make_mut(&mut self.queue_owners).remove(group)),
            QueueChange::GiveUp(topic) => {
                self.keep_links(
                    [(Relation::GivenUpByQueue(group.to_owned()), topic.clone())].into_set(),
                    &BTreeSet::new(),
                );
            }
        }
        Response::Done
    }

    /// Replaces the configs of a group. One without a dead-letter topic has no owner.
    pub(crate) fn put_group_config(&mut self, group: &str, configs: BTreeMap<String, String>) {
        if self.queue_owners.contains_key(group) && configs.get(DEAD_LETTER_TOPIC).is_none_or(|it| it.trim().is_empty())
        {
            Arc::make_mut(&mut self.queue_owners).remove(group);
        }
        let before = self.links_of_group(group);
        self.group_configs.set(group.to_owned(), configs);
        self.keep_links(before, &self.links_of_group(group));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_has_a_valid_default_dead_letter_topic_of_its_own() {
        assert_eq!(default_dead_letter_topic("mail-workers.v2"), "dlq.queue.mail-workers.v2");
        let long = "x".repeat(255);
        let groups = ["a.b", "a_b", "a-b", "a/b", "a b", "aäb", &long, &long[1..]];
        let names = groups.map(default_dead_letter_topic);
        assert!(names.iter().all(|name| crate::names::check_topic_name(name).is_ok()), "{names:?}");
        assert_eq!(names.iter().map(|name| name.replace('_', ".")).into_set().len(), groups.len());
    }
}
