//! The queues that keep retention from deleting their unfinished records.

use super::{UNLIMITED_HOLD, declared_topics, is_queue, own_config};
use millrace_metadata::{HOLD_RETENTION, Image};
use millrace_model::TopicId;
use std::collections::BTreeMap;

/// A queue that holds back the retention of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionHold {
    /// The share group.
    pub group: String,
    /// What it reads: the topic, or a view of it.
    pub topic: TopicId,
    /// It holds only the newest records of each partition that have this size. With [`UNLIMITED_HOLD`], it holds
    /// all of them while the disk has room.
    pub bytes: u64,
}

/// Returns the size up to which the configs of a group hold back retention, or 0.
pub fn held_bytes(configs: &BTreeMap<String, String>) -> u64 {
    let default = if is_queue(configs) { UNLIMITED_HOLD } else { 0 };
    own_config(Some(configs), HOLD_RETENTION, default)
}

/// Returns the holds of all queues by the topic that stores their records.
pub fn retention_holds(image: &Image) -> BTreeMap<TopicId, Vec<RetentionHold>> {
    let mut holds = BTreeMap::<TopicId, Vec<RetentionHold>>::new();
    for (group, configs) in image.group_configs().filter(|(_, configs)| held_bytes(configs) > 0) {
        for topic in declared_topics(configs).filter_map(|name| image.topic(name)) {
            let hold = RetentionHold { group: group.clone(), topic: topic.id, bytes: held_bytes(configs) };
            holds.entry(image.source(topic).id).or_default().push(hold);
        }
    }
    holds
}
