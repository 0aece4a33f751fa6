//! What a topic owes to the plugins, queries and Iceberg tables around it: the deadline for erasing deleted rows that it
//! inherits from its sources, and tombstones that stay for as long as they hide a row in another partition.

use super::{BrokerKeys, RecordFormat, TopicSchemas, TopicSettings};
use millrace_metadata::{Change, Connector, Delta, Image, InternalTopic, StepInput, Topic, inbox_name};
use millrace_model::{IntoOrdered as _, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub use millrace_metadata::DELETE_SCOPE;

/// The rules of a topic that do not follow from its own configs alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableRules {
    /// The shortest `max.compaction.lag.ms` of the topics whose records it has copies of.
    pub inherited_deadline: Option<Duration>,
    /// Whether it is read as one table although a key can be in several partitions, or have several forms.
    pub spans_partitions: bool,
}

impl TableRules {
    /// Returns the time within which a deleted row must have left the logs of a topic with these settings.
    pub fn deadline(self, settings: &TopicSettings) -> Option<Duration> {
        self.inherited_deadline.into_iter().chain(settings.max_compaction_lag.filter(|_| settings.compact)).min()
    }
}

/// Returns the names of the topics into which the broker copies the records of a topic, without dead letters. Some may
/// not exist yet.
pub fn copies_of(topic: &Topic) -> BTreeSet<String> {
    let mut copies = BTreeSet::new();
    for (attachment, follow) in topic.followers() {
        copies.extend(attachment.outputs.iter().cloned());
        copies.extend(follow.state_bytes.map(|_| follow.changelog(&topic.name)));
        copies.insert(inbox_name(&topic.name, &follow.group(&topic.name)));
    }
    copies
}

/// Returns the rules of the topics that have any.
pub fn table_rules(image: &Image, keys: &BrokerKeys) -> BTreeMap<TopicId, TableRules> {
    let mut all = BTreeMap::<TopicId, TableRules>::new();
    let is_compacted = |topic: &Topic| TopicSettings::of(topic, keys).is_ok_and(|it| it.compact);
    for source in image.topics().filter(|it| it.followers().next().is_some() || it.build.is_some()) {
        let Some(deadline) = TopicSettings::of(source, keys).ok().and_then(|it| it.max_compaction_lag) else {
            continue;
        };
        let of_query = source.build.iter().flat_map(|build| build.own_topics(&source.name));
        let mut open = Vec::from_iter(copies_of(source).into_iter().chain(of_query));
        while let Some(name) = open.pop() {
            // A user's stream keeps its records until its own retention, whatever is deleted in their source.
            let copy = image.topic(&name).filter(|it| InternalTopic::of(&name).is_some() || is_compacted(it));
            let Some(copy) = copy else { continue };
            let inherited = &mut all.entry(copy.id).or_default().inherited_deadline;
            if inherited.is_none_or(|known| known > deadline) {
                *inherited = Some(deadline);
                open.extend(copies_of(copy));
            }
        }
    }
    for name in read_as_tables(image) {
        let topic = image.topic(name).map(|it| image.source(it)).filter(|it| InternalTopic::of(&it.name).is_none());
        if let Some(topic) = topic.filter(|it| (it.partitions.len() > 1 || has_typed_keys(it)) && is_compacted(it)) {
            all.entry(topic.id).or_default().spans_partitions = true;
        }
    }
    all
}

/// Returns true if one key of a topic can have several forms, with the ids of different schemas.
pub fn has_typed_keys(topic: &Topic) -> bool {
    TopicSchemas::of(&topic.name, &topic.config).key.format == RecordFormat::Registry
}

fn read_as_tables(image: &Image) -> BTreeSet<&str> {
    let of_plugins = image.topics().flat_map(|it| &it.attachments).filter_map(|it| Some(&it.lookup_table()?.topic));
    let of_sinks = image.connectors().filter(|it| it.spec.plugin.is_iceberg()).flat_map(|it| &it.topics);
    let is_table = |topic: &Topic| {
        let mut marks = topic.followers().filter_map(|(step, _)| step.query_mark());
        topic.config.contains_key(DELETE_SCOPE) || marks.any(|mark| matches!(mark.input, StepInput::Table { .. }))
    };
    let others = image.topics().filter(|it| is_table(it)).map(|it| &it.name);
    of_plugins.chain(of_sinks).chain(others).map(String::as_str).into_set()
}

/// Returns false if [`table_rules`] is the same after these changes. That spares a look at all topics for each new one.
pub fn may_change_table_rules(delta: &Delta) -> bool {
    let of_topic = |change: &Change<Arc<Topic>>| match (change.before(), change.after()) {
        (Some(old), Some(new)) => {
            (&old.config, &old.attachments, &old.feeds) != (&new.config, &new.attachments, &new.feeds)
                || old.partitions.len() != new.partitions.len()
        }
        (old, new) => old.or(new).is_some_and(|it| {
            InternalTopic::of(&it.name).is_some()
                || it.config.contains_key(DELETE_SCOPE)
                || it.plugins().chain(&it.feeds).next().is_some()
        }),
    };
    let of_sink = |change: &Change<Arc<Connector>>| {
        let [old, new] = [change.before(), change.after()].map(|it| it.filter(|it| it.spec.plugin.is_iceberg()));
        old.map(|it| &it.topics) != new.map(|it| &it.topics)
    };
    delta.topics.iter().any(of_topic) || delta.connectors.iter().any(of_sink)
}
