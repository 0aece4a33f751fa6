//! The readers of a topic with their offsets. Whatever deletes records must ask here who has not read them.

use super::sinks::SinkTopics;
use super::{ClusterStats, Reports, brokers, owner_of_group};
use futures::future::BoxFuture;
use millrace_api::reports::{GroupReport, ReportRequest};
use millrace_api::{GroupOwner, ReaderKind, TopicReader, UnansweredBroker};
use millrace_config::kafka_keys::declared_topics;
use millrace_metadata::{Image, Topic};
use std::collections::BTreeMap;
use std::sync::Arc;

impl ClusterStats {
    /// Asks the coordinators once, for the readers of any number of topics.
    pub fn all_readers<'a>(&'a self, image: &'a Image) -> BoxFuture<'a, AllReaders> {
        Box::pin(async move {
            let request = ReportRequest { groups: true, ..ReportRequest::default() };
            let Reports { of_nodes, unanswered, .. } = self.reports(brokers(image), request).await;
            let groups = of_nodes.into_values().flat_map(|report| report.groups).collect();
            AllReaders { groups, sinks: self.sink_topics(image), unanswered }
        })
    }
}

/// The groups of the cluster with their offsets.
#[derive(Debug)]
pub struct AllReaders {
    groups: Vec<GroupReport>,
    sinks: Arc<SinkTopics>,
    /// The nodes that have not answered.
    pub unanswered: Vec<UnansweredBroker>,
}

impl AllReaders {
    /// Returns all readers of a topic and of its views, by group. Plugins, sinks and declared queues are included before
    /// they have an offset. The other groups of an unanswered broker are missing.
    pub fn of(&self, image: &Image, topic: &Topic) -> Vec<TopicReader> {
        let (partitions, mut all) = (image.source(topic).partitions.len(), BTreeMap::new());
        let mut add = |group: &str, kind: ReaderKind, read: &Topic, known: &[(i32, i64)]| {
            let mut offsets = vec![None; partitions];
            for (partition, offset) in known {
                if let Some(slot) = usize::try_from(*partition).ok().and_then(|at| offsets.get_mut(at)) {
                    *slot = Some(*offset);
                }
            }
            let (group, topic) = (group.to_owned(), read.name.clone());
            all.insert((group.clone(), topic.clone()), TopicReader { group, kind, topic, offsets });
        };
        for read in image.topics().filter(|it| it.id == topic.id || it.view_of == Some(topic.id)) {
            for (_, follow) in read.followers() {
                add(&follow.group(&read.name), ReaderKind::Plugin, read, &[]);
            }
            for group in self.sinks.groups().filter(|it| self.sinks.contains(it, &read.name)) {
                add(group, ReaderKind::Sink, read, &[]);
            }
            for (group, configs) in image.group_configs() {
                if declared_topics(configs).any(|name| name == read.name) {
                    add(group, ReaderKind::Queue, read, &[]);
                }
            }
            for group in &self.groups {
                let known = group.topics.iter().find(|it| it.topic == read.name);
                if let Some(known) = known.filter(|it| !it.offsets.is_empty() || group.group.is_share()) {
                    add(&group.group.name, kind_of(image, group), read, &known.offsets);
                }
            }
        }
        all.into_values().collect()
    }

    /// Returns the topics and views in which a group has offsets.
    pub fn topics_of(&self, group: &str) -> Vec<&str> {
        let found = self.groups.iter().find(|it| it.group.name == group);
        found.into_iter().flat_map(|it| &it.topics).map(|it| it.topic.as_str()).collect()
    }
}

/// Returns what has its offsets in a group.
pub fn kind_of(image: &Image, group: &GroupReport) -> ReaderKind {
    match owner_of_group(image, &group.group.name) {
        _ if group.group.is_share() => ReaderKind::Queue,
        Some(GroupOwner::Plugin { .. }) => ReaderKind::Plugin,
        Some(GroupOwner::Connector { .. }) => ReaderKind::Sink,
        Some(GroupOwner::Redrive { .. }) => ReaderKind::Redrive,
        None => ReaderKind::Group,
    }
}
