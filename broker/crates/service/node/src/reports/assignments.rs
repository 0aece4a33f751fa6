//! Finds the partitions that the members of a group have been assigned, and in which the group has not committed an offset yet.

use crate::reports::scrape::Scraper;
use millrace_api::reports::GroupReport;
use millrace_coordinator::group::consumer_protocol::Assignment;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The client id of a member, a topic, and its partitions of that topic.
type AssignedPartitions = (String, String, Vec<i32>);

/// Returns [`GroupReport::uncommitted`] for a group that this node coordinates.
pub(super) async fn uncommitted(node: &Scraper, group: &GroupReport) -> BTreeMap<String, BTreeMap<i32, String>> {
    let name = group.group.name.as_str();
    let assigned = match group.group.protocol.to_ascii_lowercase().as_str() {
        _ if group.members == 0 => Vec::new(),
        "classic" => of_classic(node, name).await,
        "consumer" => of_consumer(node, name).await,
        "streams" => of_streams(node, name).await,
        _ => Vec::new(),
    };
    let mut all = BTreeMap::<String, BTreeMap<i32, String>>::new();
    for (client, topic, partitions) in assigned {
        all.entry(topic).or_default().extend(partitions.into_iter().map(|partition| (partition, client.clone())));
    }
    for committed in &group.topics {
        let Some(partitions) = all.get_mut(&committed.topic) else { continue };
        for (partition, _) in &committed.offsets {
            partitions.remove(partition);
        }
    }
    // The leader of a classic group can assign anything.
    let image = node.cluster.image();
    all.retain(|topic, partitions| {
        let count = image.topic(topic).map_or(0, |topic| image.source(topic).partitions.len());
        partitions.retain(|partition, _| usize::try_from(*partition).is_ok_and(|index| index < count));
        !partitions.is_empty()
    });
    all
}

async fn of_classic(node: &Scraper, group: &str) -> Vec<AssignedPartitions> {
    let (described, mut all) = (node.groups.describe(vec![Arc::from(group)]).await, Vec::new());
    for member in described.iter().filter(|it| it.protocol_type == "consumer").flat_map(|it| &it.members) {
        let topics = Assignment::read(&member.assignment).unwrap_or_default().partitions;
        all.extend(topics.into_iter().map(|(topic, partitions)| (member.client_id.clone(), topic, partitions)));
    }
    all
}

async fn of_consumer(node: &Scraper, group: &str) -> Vec<AssignedPartitions> {
    let described = node.groups.describe_consumer(vec![Arc::from(group)]).await;
    let (image, mut all) = (node.cluster.image(), Vec::new());
    for member in described.iter().flat_map(|it| &it.members) {
        for (topic, partitions) in &member.assignment {
            let Some(topic) = image.topic_by_id(*topic) else { continue };
            all.push((member.metadata.client_id.clone(), topic.name.clone(), partitions.iter().copied().collect()));
        }
    }
    all
}

async fn of_streams(node: &Scraper, group: &str) -> Vec<AssignedPartitions> {
    let Ok(described) = node.groups.describe_streams(group).await else { return Vec::new() };
    let subtopologies = || described.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    let mut all = Vec::new();
    for member in &described.members {
        for tasks in &member.assignment.active_tasks {
            for own in subtopologies().filter(|it| it.subtopology_id == tasks.subtopology_id) {
                for topic in own.source_topics.iter().chain(own.repartition_source_topics.iter().map(|it| &it.name)) {
                    all.push((member.client_id.to_string(), topic.to_string(), tasks.partitions.clone()));
                }
            }
        }
    }
    all
}
