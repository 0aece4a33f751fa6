//! The members of share groups (KIP-932).
//!
//! Every member gets all partitions of its topics, because their leaders spread the records. So there is no target assignment and no
//! rebalance, and a member that stalls holds up no partition.
//!
//! A partition is recorded as one of the group before the share coordinator gets a state for it. So the deletion of a group finds all
//! of its states.

mod admin;
mod heartbeat;

use super::records::{Partitions, ShareRecord};
use super::types::ShareMemberDescription;
use millrace_metadata::Image;
use millrace_model::TopicId;
use millrace_protocol::StrBytes;
use millrace_protocol::stored::share_group_state_partition_metadata_value::TopicPartitionsInfo;
use millrace_protocol::stored::{
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataValue, ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataValue,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A share group.
#[derive(Clone, Debug, Default)]
pub(super) struct ShareGroup {
    epoch: i32,
    members: BTreeMap<Arc<str>, ShareMember>,
    /// The partitions for which the share coordinator may have a state.
    partitions: Partitions,
    /// Those for which it certainly has one. This is not stored.
    initialized: Partitions,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ShareMember {
    metadata: ShareGroupMemberMetadataValue,
    current: ShareGroupCurrentMemberAssignmentValue,
}

impl ShareMember {
    fn assignment(&self) -> Partitions {
        let topics = self.current.assigned_partitions.iter();
        topics.map(|it| (TopicId::new(it.topic_id), it.partitions.iter().copied().collect())).collect()
    }

    fn describe(&self, id: &Arc<str>) -> ShareMemberDescription {
        let (epoch, metadata) = (self.current.member_epoch, self.metadata.clone());
        ShareMemberDescription { member_id: Arc::clone(id), epoch, metadata, assignment: self.assignment() }
    }
}

impl ShareGroup {
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns Kafka's name of the state.
    pub fn state(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Makes the next heartbeats create the states that are missing, because some may have been deleted.
    pub fn doubt_states(&mut self) {
        self.initialized.clear();
    }

    /// Applies a record. Returns false if the group is deleted.
    pub fn apply(&mut self, record: ShareRecord) -> bool {
        match record {
            ShareRecord::Group(Some(value)) => self.epoch = value.epoch,
            ShareRecord::Group(None) => return false,
            ShareRecord::Partitions(value) => {
                let ShareGroupStatePartitionMetadataValue { initializing_topics, initialized_topics, .. } =
                    value.unwrap_or_default();
                self.partitions.clear();
                for topic in initializing_topics.into_iter().chain(initialized_topics) {
                    self.partitions.entry(TopicId::new(topic.topic_id)).or_default().extend(topic.partitions);
                }
            }
            ShareRecord::Member(id, Some(value)) => self.members.entry(id).or_default().metadata = value,
            ShareRecord::Member(id, None) => drop(self.members.remove(&id)),
            ShareRecord::Current(id, Some(value)) => self.members.entry(id).or_default().current = value,
            ShareRecord::Current(_, None) | ShareRecord::Target(..) | ShareRecord::TargetEpoch(_) => {}
        }
        true
    }

    /// Returns the records that delete a group without members.
    pub fn tombstones() -> [ShareRecord; 3] {
        [ShareRecord::TargetEpoch(None), ShareRecord::Partitions(None), ShareRecord::Group(None)]
    }

    /// Returns the record that adds partitions to those of the group, unless it has them all.
    fn with_partitions(&self, added: &Partitions, image: &Image) -> Option<ShareRecord> {
        (!without(added, &self.partitions).is_empty()).then(|| {
            let mut all = self.partitions.clone();
            add(&mut all, added);
            partitions_record(&all, image)
        })
    }
}

fn epoch_record(epoch: i32) -> ShareRecord {
    ShareRecord::Group(Some(ShareGroupMetadataValue { epoch, metadata_hash: 0 }))
}

/// Leaves out deleted topics.
fn partitions_record(partitions: &Partitions, image: &Image) -> ShareRecord {
    let existing = partitions.iter().filter(|(id, _)| !image.was_deleted(**id));
    let topics = existing.map(|(id, partitions)| TopicPartitionsInfo {
        topic_id: id.get(),
        topic_name: StrBytes::from_string(image.topic_by_id(*id).map(|topic| topic.name.clone()).unwrap_or_default()),
        partitions: partitions.iter().copied().collect(),
    });
    ShareRecord::Partitions(Some(
        ShareGroupStatePartitionMetadataValue::default().with_initialized_topics(topics.collect()),
    ))
}

fn add(partitions: &mut Partitions, added: &Partitions) {
    added.iter().for_each(|(topic, added)| partitions.entry(*topic).or_default().extend(added));
}

fn without(partitions: &Partitions, others: &Partitions) -> Partitions {
    let rest =
        partitions.iter().map(|(topic, own)| (*topic, others.get(topic).map_or_else(|| own.clone(), |it| own - it)));
    rest.filter(|(_, rest)| !rest.is_empty()).collect()
}
