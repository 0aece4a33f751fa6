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
use millrace_metadata::{Image, Topic};
use millrace_model::{IntoOrdered as _, TopicId};
use millrace_protocol::StrBytes;
use millrace_protocol::stored::share_group_state_partition_metadata_value::TopicPartitionsInfo;
use millrace_protocol::stored::{
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataValue, ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataValue,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A share group.
#[derive(Clone, Debug, Default)]
pub(super) struct ShareGroup {
    epoch: i32,
    members: BTreeMap<Arc<str>, ShareMember>,
    /// The partitions for which the share coordinator may have a state.
    partitions: Partitions,
    /// Those that their topics have got while the group read them. They are stored as Kafka's initializing ones.
    added: Partitions,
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
        topics.map(|it| (TopicId::new(it.topic_id), it.partitions.iter().copied().into_set())).into_map()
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

    /// Returns the number of members.
    pub fn size(&self) -> usize {
        self.members.len()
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
                let read = |topics: Vec<TopicPartitionsInfo>| {
                    topics.into_iter().map(|it| (TopicId::new(it.topic_id), it.partitions.into_set())).into_map()
                };
                (self.added, self.partitions) = (read(initializing_topics), read(initialized_topics));
                add(&mut self.partitions, &self.added);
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

    /// Returns the partitions among these that their topics have got while the group read them.
    fn added_of(&self, partitions: &Partitions) -> Partitions {
        let mut added = without(partitions, &self.partitions);
        added.retain(|topic, _| self.partitions.contains_key(topic));
        add(&mut added, &self.added);
        added
    }

    /// Returns the record that adds all partitions of some topics to those of the group, unless it has them.
    fn with_partitions(&self, more: &Partitions, image: &Image) -> Option<ShareRecord> {
        (!without(more, &self.partitions).is_empty()).then(|| {
            let mut all = self.partitions.clone();
            add(&mut all, more);
            partitions_record(&all, &self.added_of(more), image)
        })
    }
}

fn epoch_record(epoch: i32) -> ShareRecord {
    ShareRecord::Group(Some(ShareGroupMetadataValue { epoch, metadata_hash: 0 }))
}

/// Leaves out deleted topics.
fn partitions_record(all: &Partitions, added: &Partitions, image: &Image) -> ShareRecord {
    let stored = |partitions: &Partitions| {
        let existing = partitions.iter().filter(|(id, _)| all.contains_key(*id) && !image.was_deleted(**id));
        Vec::from_iter(existing.map(|(id, partitions)| TopicPartitionsInfo {
            topic_id: id.get(),
            topic_name: StrBytes::from_string(
                image.topic_by_id(*id).map(|topic| topic.name.clone()).unwrap_or_default(),
            ),
            partitions: partitions.iter().copied().collect(),
        }))
    };
    let value = ShareGroupStatePartitionMetadataValue::default().with_initializing_topics(stored(added));
    ShareRecord::Partitions(Some(value.with_initialized_topics(stored(&without(all, added)))))
}

fn all_partitions(image: &Image, topic: &Topic) -> (TopicId, BTreeSet<i32>) {
    (topic.id, (0..).take(image.source(topic).partitions.len()).into_set())
}

fn add(partitions: &mut Partitions, added: &Partitions) {
    added.iter().for_each(|(topic, added)| partitions.entry(*topic).or_default().extend(added));
}

fn without(partitions: &Partitions, others: &Partitions) -> Partitions {
    let rest =
        partitions.iter().map(|(topic, own)| (*topic, others.get(topic).map_or_else(|| own.clone(), |it| own - it)));
    rest.filter(|(_, rest)| !rest.is_empty()).into_map()
}
