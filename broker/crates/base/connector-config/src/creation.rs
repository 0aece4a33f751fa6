//! The settings `topic.creation.*`, with which a source creates its topics (KIP-158).

use super::{Reader, whole_names};
use itertools::Itertools as _;
use millrace_config::kafka_keys::{self, list_items};
use millrace_metadata::Settings;
use regex::Regex;

pub(super) const TOPIC_CREATION: &str = "topic.creation.default.";
const GROUPS: &str = "topic.creation.groups";
const MAX_GROUPS: usize = 64;

/// The settings of topics that a source creates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicCreation {
    /// Whether the config has any. Otherwise `auto.create.topics.enable` decides whether topics are created.
    pub is_set: bool,
    /// The number of partitions, unless it is the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor, unless it is the broker's default.
    pub factor: Option<i16>,
    /// The topic configs.
    pub config: Settings,
}

/// Topics that are created with settings of their own.
#[derive(Clone, Debug)]
pub(super) struct CreationGroup {
    included: Option<Regex>,
    excluded: Option<Regex>,
    pub creation: TopicCreation,
}

impl CreationGroup {
    pub fn contains(&self, topic: &str) -> bool {
        let [is_included, is_excluded] =
            [&self.included, &self.excluded].map(|it| it.as_ref().is_some_and(|pattern| pattern.is_match(topic)));
        is_included && !is_excluded
    }
}

/// Returns true if the key is a setting of a group that the config lists.
pub fn is_of_creation_group(settings: &Settings, key: &str) -> bool {
    let mut groups = list_items(settings.get(GROUPS).map_or("", String::as_str));
    groups.any(|group| key.starts_with(&format!("topic.creation.{group}.")))
}

impl Reader<'_> {
    pub(super) fn creation(&mut self, prefix: &str) -> TopicCreation {
        let mut config = self.below(prefix);
        let is_set = !config.is_empty();
        let of_group = |key: &str| prefix != TOPIC_CREATION && ["include", "exclude"].contains(&key);
        config.retain(|key, _| key != "partitions" && key != "replication.factor" && !of_group(key));
        if let Err(error) = kafka_keys::validate_topic(&config) {
            self.complain(&format!("{prefix}{}", error.key()), error.to_string());
        }
        let partitions = self.integer(&format!("{prefix}partitions"), -1, 10_000).filter(|it| *it > 0);
        let factor = self.integer(&format!("{prefix}replication.factor"), -1, 1000).filter(|it| *it > 0);
        TopicCreation { is_set, partitions, factor, config }
    }

    /// A group has the default settings, except those that it names.
    pub(super) fn creation_groups(&mut self, default: &TopicCreation) -> Vec<CreationGroup> {
        let names = Vec::from_iter(list_items(self.text(GROUPS).unwrap_or_default()).filter(|name| *name != "default"));
        if names.len() > MAX_GROUPS {
            self.complain(GROUPS, format!("a connector can have {MAX_GROUPS}"));
            return Vec::new();
        }
        let group = |name| {
            let prefix = format!("topic.creation.{name}.");
            let [included, excluded] = ["include", "exclude"]
                .map(|key| self.parsed(&format!("{prefix}{key}"), |text| whole_names(&list_items(text).join("|"))));
            let own = self.creation(&prefix);
            let creation = TopicCreation {
                is_set: true,
                partitions: own.partitions.or(default.partitions),
                factor: own.factor.or(default.factor),
                config: default.config.clone().into_iter().chain(own.config).collect(),
            };
            CreationGroup { included, excluded, creation }
        };
        names.into_iter().map(group).collect()
    }
}
