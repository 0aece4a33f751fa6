//! The queues in which the jobs of a key can overtake each other after a change.
//!
//! A hazard does not name the group, which the caller may not be allowed to describe.

use crate::impact::Deletions;
use crate::impact::deletions::Deletion;
use millrace_api::reports::ReportRequest;
use millrace_api::{Hazard, HazardKind};
use millrace_config::kafka_keys::declared_topics;
use millrace_metadata::{Image, Topic};
use millrace_model::message;
use std::collections::BTreeMap;
use tokio::time::Instant;

const ORDER: &str = "share.delivery.order";

/// Returns a hazard for each topic of an ordered queue that loses its order or gets more partitions.
pub(super) async fn lost(deletions: &Deletions<'_>, after: &Image) -> Vec<Hazard> {
    let before = deletions.image;
    let is_ordered = |configs: &BTreeMap<String, String>| configs.get(ORDER).is_some_and(|order| order.trim() == "key");
    let mut hazards = Vec::new();
    for (group, configs) in before.group_configs().filter(|(_, configs)| is_ordered(configs)) {
        let planned = after.group_config(group);
        for topic in declared_topics(configs).filter_map(|name| before.topic(name)) {
            let source = before.source(topic);
            let name = &source.name;
            let grows = after.topic_by_id(source.id).is_some_and(|new| new.partitions.len() > source.partitions.len());
            let change = if !planned.is_some_and(is_ordered) {
                message!("a queue of {name} no longer delivers the jobs of each key in order")
            } else if grows {
                message!(
                    "a queue keeps the order of each key of {name} only within a partition, so with more partitions a new job \
                     can overtake an unfinished job of its key; stop the producers and let the queue finish its jobs first"
                )
            } else {
                continue;
            };
            let count = unfinished(deletions, group, topic).await;
            let text = match count {
                Some(jobs) => message!("{change} (up to {jobs} jobs are unfinished)"),
                None => change,
            };
            let omitted = planned.is_none_or(|configs| !configs.contains_key(ORDER));
            hazards.push(Hazard { topic: name.clone(), kind: HazardKind::Order, omitted, count, text });
        }
    }
    hazards
}

async fn unfinished(deletions: &Deletions<'_>, group: &str, topic: &Topic) -> Option<u64> {
    let image = deletions.image;
    let source = image.source(topic);
    let readers = deletions.stats.readers_for_deletion(image, &[source], ReportRequest::default()).await;
    let mut readers = readers.for_deletion(image, source);
    readers.retain(|reader| reader.group == group && reader.topic == topic.name);
    let logs = deletions.stats.logs(image, &[source]).await;
    // They are those that the deletion of the topic would take from the queue.
    deletions.count(source, &Deletion::Topic, readers, (&logs, image), Instant::now()).await.first()?.1
}
