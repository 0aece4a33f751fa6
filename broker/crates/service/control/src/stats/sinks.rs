//! What sinks have to read. That follows from their configs, because a sink that does not run saves no offsets.

use super::{ClusterStats, REPORT_LIMIT};
use millrace_api::GroupState;
use millrace_api::reports::GroupReport;
use millrace_client::PendingOffsets;
use millrace_connect::topics_of_sink;
use millrace_connector_config::ConnectorSettings;
use millrace_metadata::{CONSUMER_OFFSETS, ConnectorKind, Image};
use millrace_model::{IntoOrdered as _, NodeId, coordinator_partition, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The topics and views that each sink reads, by its group.
#[derive(Debug, Default)]
pub struct SinkTopics(BTreeMap<String, BTreeSet<String>>);

impl ClusterStats {
    /// Returns the topics of all sinks. Their patterns are matched once for each version of the metadata.
    pub(super) fn sink_topics(&self, image: &Image) -> Arc<SinkTopics> {
        if let Some((_, known)) = lock(&self.sinks).as_ref().filter(|(index, _)| *index == image.index()) {
            return Arc::clone(known);
        }
        let mut all = BTreeMap::new();
        for sink in image.connectors().filter(|it| it.spec.kind == ConnectorKind::Sink) {
            let topics = topics_of_sink(&self.io, image, sink);
            all.insert(sink.group(), topics.iter().map(|it| it.name.clone()).collect());
        }
        Arc::clone(&lock(&self.sinks).insert((image.index(), Arc::new(SinkTopics(all)))).1)
    }

    /// Returns true if the report of a sink's group has its offsets. It has none while its coordinator changes.
    pub(super) async fn has_known_offsets(&self, image: &Image, group: &GroupReport, began: Instant) -> bool {
        if !group.topics.is_empty() || image.topic(CONSUMER_OFFSETS).is_none() {
            return true;
        }
        let offsets = Box::pin(self.io.client.group_offsets(&group.group.name, None, PendingOffsets::Ignore));
        let deadline = began + self.io.cluster.stretch(REPORT_LIMIT);
        matches!(timeout_at(deadline, offsets).await, Ok(Ok(all)) if all.is_empty())
    }
}

impl SinkTopics {
    /// Returns true if the sink with this group reads the topic.
    pub fn contains(&self, group: &str, topic: &str) -> bool {
        self.0.get(group).is_some_and(|topics| topics.contains(topic))
    }

    pub(super) fn has_group(&self, group: &str) -> bool {
        self.0.get(group).is_some_and(|topics| !topics.is_empty())
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Adds to the groups of a coordinator those of its sinks that do not exist, because they have no offsets.
    pub(super) fn add_missing_groups(&self, image: &Image, node: NodeId, groups: &mut Vec<GroupReport>) {
        for name in self.groups() {
            let coordinator = image.topic(CONSUMER_OFFSETS).map_or_else(
                || image.brokers().find(|it| !it.fenced).map(|it| it.id()),
                |topic| topic.partition(coordinator_partition(name, topic.partitions.len())).map(|it| it.leader),
            );
            if coordinator == Some(node) && groups.iter().all(|it| it.group.name != *name) {
                let group = GroupState { name: name.clone(), state: "Empty".to_owned(), protocol: String::new() };
                groups.push(GroupReport::new(group, 0, Vec::new()));
            }
        }
    }

    /// Adds to the group of a sink the partitions without an offset that it will read from their beginning.
    pub(super) fn add_uncommitted(&self, image: &Image, group: &mut GroupReport) {
        let name = &group.group.name;
        let Some((sink, topics)) = image.sink_of_group(name).zip(self.0.get(name)) else { return };
        let begins_at_end = ConnectorSettings::read(ConnectorKind::Sink, &sink.spec.settings).0.begins_at_end;
        let committed = group.topics.iter().flat_map(|it| it.offsets.iter().map(move |at| (&it.topic, at.0)));
        let committed = committed.into_set();
        // A table begins at the end only in a topic that is new to it.
        let whole =
            topics.iter().filter(|it| !begins_at_end || sink.spec.plugin.is_iceberg() && sink.topics.contains(*it));
        for topic in whole.filter_map(|it| image.topic(it)) {
            for (index, _) in image.source(topic).numbered() {
                if !committed.contains(&(&topic.name, index.get())) {
                    group.uncommitted.entry(topic.name.clone()).or_default().insert(index.get(), String::new());
                }
            }
        }
    }
}
