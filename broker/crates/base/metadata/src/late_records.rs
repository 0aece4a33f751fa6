//! The topics that get late records by default: `__late.TOPIC.NAME` for a plugin, and `__late.TOPIC.query` for a query.
//!
//! The task that finds the first late record creates the topic, so a plugin or a query without any has none. The command
//! that makes it read all its records again deletes the topic, and so does the one that deletes `TOPIC`.

use crate::names::{LATE_RECORDS, compare_loosely};
use crate::{Follow, Image, MetadataVersion, Relation, Topic, topic_of_file};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What stands for the name of a plugin in the topic that all steps of a query share.
const QUERY: &str = "query";

/// Whose late records a topic has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateSender<'a> {
    /// The topic whose file has the plugin or the query.
    pub topic: &'a str,
    /// The name of the plugin, or `query`.
    pub name: &'a str,
}

impl<'a> LateSender<'a> {
    /// Returns the sender in the name of a topic, if that is an automatic one for late records.
    pub fn of(late_topic: &'a str) -> Option<Self> {
        // The name of an attachment contains no dot.
        let (topic, name) = late_topic.strip_prefix(LATE_RECORDS)?.rsplit_once('.')?;
        Some(Self { topic, name })
    }

    /// Returns the sender that stands for the query of a topic.
    pub const fn query(topic: &'a str) -> Self {
        Self { topic, name: QUERY }
    }

    /// Returns true if it is the query of its topic. A plugin can have the same name.
    pub fn is_query(self, image: &Image) -> bool {
        self.name == QUERY && image.topic(self.topic).is_some_and(|topic| topic.build.is_some())
    }

    /// Returns the name of the topic for its late records.
    pub fn late_topic(self) -> String {
        format!("{LATE_RECORDS}{}.{}", self.topic, self.name)
    }
}

impl Follow {
    /// Returns the automatic topic for the late records of this attachment to a topic. It need not exist.
    pub fn late_topic(&self, topic: &str) -> String {
        match &self.query {
            Some(mark) => LateSender::query(&mark.topic).late_topic(),
            None => LateSender { topic: topic_of_file(topic), name: &self.name }.late_topic(),
        }
    }
}

impl Image {
    /// Returns true if all nodes know who may read an automatic topic for late records, so that one can be created.
    pub fn has_late_topics(&self) -> bool {
        self.version >= MetadataVersion::V14
    }

    /// Returns all automatic topics for late records, each with its sender.
    pub fn late_topics(&self) -> impl Iterator<Item = (&Arc<Topic>, LateSender<'_>)> {
        let place = |topic: &Arc<Topic>| {
            compare_loosely(topic.name.get(..LATE_RECORDS.len()).unwrap_or(&topic.name), LATE_RECORDS)
        };
        self.topics.run(place).filter_map(|topic| Some((topic, LateSender::of(&topic.name)?)))
    }

    /// Returns the other topics that the query and the plugins of a file read, or ever did. A late record can be a row
    /// that is made of any of them.
    pub fn read_by_file(&self, file: &str) -> BTreeSet<String> {
        let present = self.topics_of_file(file).flat_map(|topic| self.links_of_topic(topic));
        let ended = self.lineage.iter().map(|link| (**link).clone());
        let is_read = |relation: &Relation| match relation {
            Relation::CopiedInto(reader) | Relation::TableOf(reader) | Relation::QueriedBy(reader) => {
                topic_of_file(reader) == file
            }
            _ => false,
        };
        present.chain(ended).filter(|(relation, _)| is_read(relation)).map(|(_, topic)| topic).into_set()
    }

    /// Deletes the late records of a chain, and of the chains behind its internal topics, which start over with it.
    pub(crate) fn discard_late_records_of_pipeline(&mut self, topic: &Topic, name: &str) {
        let mut open = Vec::from_iter(topic.chain_of(name).into_iter().map(|step| (topic, step)));
        let mut seen = BTreeSet::new();
        let mut names = BTreeSet::new();
        while let Some((input, step)) = open.pop() {
            names.extend(step.follow.as_ref().map(|follow| follow.late_topic(&input.name)));
            for next in step.next_steps(&input.name).filter_map(|next| self.topic(next)) {
                if seen.insert(next.id) {
                    open.extend(next.followers().map(|(later, _)| (&**next, later)));
                }
            }
        }
        self.discard_late_records(&|sender| names.contains(&sender.late_topic()));
    }

    /// Deletes the automatic topics of some senders.
    pub(crate) fn discard_late_records(&mut self, is_meant: &dyn Fn(LateSender<'_>) -> bool) {
        if !self.has_late_topics() {
            return;
        }
        let meant = self.late_topics().filter(|(_, sender)| is_meant(*sender));
        for topic in Vec::from_iter(meant.map(|(topic, _)| Arc::clone(topic))) {
            self.discard_topic(&topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topic_of_a_plugin_behind_a_repartition_is_named_after_its_file() {
        let name = Follow::named("count".to_owned()).late_topic("__repartition.shop.orders.set-key");
        assert_eq!(name, "__late.shop.orders.count");
        assert_eq!(LateSender::of(&name), Some(LateSender { topic: "shop.orders", name: "count" }));
        assert_eq!(LateSender::of("__state.orders.count"), None);
    }
}
