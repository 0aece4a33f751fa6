//! All groups with their lag. The coordinators report the offsets, and then the leaders the ends of the topics that are
//! read.

use super::{ClusterStats, Reports, brokers, count, merged};
use crate::groups::read::lag_in;
use millrace_api::reports::{GroupReport, ReportRequest, TopicOffsetsReport};
use millrace_api::{GroupOwner, UnansweredBroker};
use millrace_metadata::{Image, redrive_group};
use millrace_model::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The groups of the cluster.
#[derive(Debug)]
pub(crate) struct GroupStats {
    /// The groups by name, with their lag in each topic whose leaders have answered.
    pub by_name: BTreeMap<String, GroupReport>,
    pub unanswered: Vec<UnansweredBroker>,
    pub time_ms: i64,
}

/// The offsets from the log start to the high watermark, by topic and partition.
type Ends = BTreeMap<TopicId, BTreeMap<i32, Range<i64>>>;

impl ClusterStats {
    /// Returns all groups with their lag. The result can be some seconds old.
    pub(crate) async fn groups(&self) -> Arc<GroupStats> {
        self.groups.get(|_| take(self, self.metadata.image())).await
    }

    /// Makes the next call of [`Self::groups`] ask the nodes again.
    pub(crate) async fn expire_groups(&self) {
        self.groups.expire().await;
    }
}

async fn take(stats: &ClusterStats, image: Arc<Image>) -> (GroupStats, usize) {
    let request = ReportRequest { groups: true, ..ReportRequest::default() };
    let Reports { of_nodes, unanswered, time_ms } = stats.reports(brokers(&image), request).await;
    let (answering, mut read) = (BTreeSet::from_iter(of_nodes.keys().copied()), BTreeSet::new());
    let (mut groups, mut entries) = (BTreeMap::new(), 0);
    for mut group in of_nodes.into_values().flat_map(|report| report.groups) {
        group
            .topics
            .retain(|it| image.topic(&it.topic).is_some_and(|_| !it.offsets.is_empty() || group.group.is_share()));
        read.extend(group.topics.iter().filter_map(|it| Some(image.source(image.topic(&it.topic)?).id)));
        // A group costs as much as ten of its offsets.
        entries += 10 + group.topics.iter().map(|it| 2 + it.offsets.len()).sum::<usize>();
        groups.insert(group.group.name.clone(), group);
    }
    let nodes = if read.is_empty() { BTreeSet::new() } else { answering };
    let leaders =
        stats.reports(nodes, ReportRequest { ends: read.into_iter().collect(), ..ReportRequest::default() }).await;
    let mut ends = Ends::new();
    for (topic, led) in leaders.of_nodes.into_values().flat_map(|report| report.ends) {
        ends.entry(topic).or_default().extend(led);
    }
    for group in groups.values_mut().filter(|it| !it.group.is_share()) {
        group.topics.iter_mut().for_each(|committed| committed.lag = lag(&image, committed, &ends));
    }
    (GroupStats { by_name: groups, unanswered: merged(&[&unanswered, &leaders.unanswered]), time_ms }, entries)
}

fn lag(image: &Image, committed: &TopicOffsetsReport, ends: &Ends) -> Option<u64> {
    let ends = ends.get(&image.source(image.topic(&committed.topic)?).id)?;
    committed.offsets.iter().try_fold(0_u64, |sum, (partition, offset)| {
        Some(sum.saturating_add(count(lag_in(ends.get(partition)?, *offset))))
    })
}

/// Returns the part of the brokers that keeps its offsets in a group, if there is one.
pub(crate) fn owner_of_group(image: &Image, group: &str) -> Option<GroupOwner> {
    if let Some(sink) = image.sink_of_group(group) {
        return Some(GroupOwner::Connector { name: sink.name.clone() });
    }
    // The names of the other two kinds have a topic after their first slash.
    let topic = image.topic(group.split('/').nth(1)?)?;
    if redrive_group(&topic.name) == group {
        return Some(GroupOwner::Redrive { topic: topic.name.clone() });
    }
    let (attachment, follow) = topic.followers().find(|(_, follow)| follow.group(&topic.name) == group)?;
    let (topic, name) = attachment.fed_aggregate().unwrap_or((topic.name.as_str(), follow.name.as_str()));
    Some(GroupOwner::Plugin { topic: topic.to_owned(), name: name.to_owned() })
}
