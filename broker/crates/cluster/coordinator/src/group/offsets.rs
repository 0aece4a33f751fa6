//! Offset commits, fetches, deletion and expiry.

use super::LONGEST;
use super::classic::{ClassicGroup, State, Token};
use super::cuts::{log_of, offset_after_cuts};
use super::machine::{Group, GroupMachine, GroupStep, Kind, Now, Reply};
use super::offset_store::OffsetStore;
use super::records::{GroupRecord, OffsetValue};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::timers::{Due, Key};
use super::types::{
    CommitPartition, CommitTopic, FetchedPartition, FetchedTopic, GroupError, OffsetCommit, OffsetDelete, OffsetFetch,
    TopicOutcome, TopicPartitions,
};
use crate::runtime::machine::DeletedTopic;
use millrace_metadata::{Image, Partition};
use millrace_model::{IntoOrdered as _, LeaderEpoch, Offset, Timestamp, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl GroupMachine {
    pub(super) fn commit(&mut self, token: Token, commit: OffsetCommit, now: Now) -> GroupStep {
        if let Err(error) = self.validate_commit(&commit).and_then(|()| self.check_cuts_of_commit(&commit, now)) {
            return GroupStep::reply(token, Reply::Commit(Err(error)));
        }
        if let Some(mut change) = self.change(&commit.group, now)
            && matches!(change.group.state(), State::Stable | State::PreparingRebalance)
        {
            change.alive(&commit.member_id);
        }
        self.offset_records(token, commit, now)
    }

    /// Stores the offsets of a valid commit.
    pub(super) fn offset_records(&self, token: Token, commit: OffsetCommit, now: Now) -> GroupStep {
        let expires_at = match commit.retention_time_ms {
            -1 => Timestamp::NONE,
            retention_ms => now.wall.plus_ms(retention_ms),
        };
        let image = self.images.image();
        let mut records = Vec::new();
        let mut outcomes = Vec::with_capacity(commit.topics.len());
        for CommitTopic { name, id, partitions } in commit.topics {
            let mut outcome = Vec::with_capacity(partitions.len());
            for CommitPartition { partition, offset, leader_epoch, metadata } in partitions {
                // The offset metadata of a plugin has a bound of its own, and a lower limit for clients must not stop
                // it.
                if self.is_too_long(&commit.group, metadata.as_deref()) && !image.is_group_of_follower(&commit.group) {
                    outcome.push((partition, Some(GroupError::OffsetMetadataTooLarge)));
                    continue;
                }
                outcome.push((partition, None));
                let metadata = metadata.unwrap_or_default();
                let cut_epoch = log_of(&image, &name, partition).map_or(LeaderEpoch::NONE, Partition::cut_epoch);
                let committed_at = now.wall;
                let value =
                    OffsetValue { offset, leader_epoch, metadata, committed_at, expires_at, topic_id: id, cut_epoch };
                records.push(offset_record(&commit.group, &name, partition, Some(value)));
            }
            outcomes.push(TopicOutcome { name, id, partitions: outcome });
        }
        GroupStep::store(records, [(token, Reply::Commit(Ok(outcomes)))])
    }

    fn validate_commit(&self, commit: &OffsetCommit) -> Result<(), GroupError> {
        if commit.group.len() > LONGEST {
            return Err(GroupError::InvalidGroupId);
        }
        // No member can have a partition of a topic that does not exist yet.
        let image = self.images.image();
        let is_share_group =
            || self.groups.get(&commit.group).is_some_and(|group| matches!(group.kind, Kind::Share(_)));
        if !commit.topics.is_empty()
            && commit.topics.iter().all(|topic| image.is_being_restored(topic.id))
            && !is_share_group()
        {
            return Ok(());
        }
        // A plugin at the follow stage continues from the offset that it knows, so another one would have no effect. It
        // commits its own in transactions.
        if image.is_group_of_follower(&commit.group) {
            return Err(GroupError::UnknownMemberId);
        }
        self.validate_committer(commit, false)
    }

    /// Checks that the group accepts offsets from the member and the generation that a commit names.
    pub(super) fn validate_committer(&self, commit: &OffsetCommit, is_transactional: bool) -> Result<(), GroupError> {
        let (member, instance) = (commit.member_id.as_str(), commit.instance_id.as_deref());
        match self.groups.get(&commit.group).map(|group| &group.kind) {
            Some(Kind::Classic(group)) => group.validate_commit(member, instance, commit.generation, is_transactional),
            Some(Kind::Consumer(group)) => group.validate_commit(commit, is_transactional),
            Some(Kind::Streams(group)) => group.validate_commit(commit, is_transactional),
            Some(Kind::Share(_)) => Err(GroupError::WrongType),
            // A consumer without subscription can commit offsets for a group that does not exist.
            None if commit.generation < 0 => Ok(()),
            None if commit.knows_group_id_not_found => Err(GroupError::GroupIdNotFound),
            None => Err(GroupError::IllegalGeneration),
        }
    }

    /// Kafka counts the text in UTF-16 units. A redrive lists its chosen dead letters there, whatever clients may store.
    fn is_too_long(&self, group: &str, metadata: Option<&str>) -> bool {
        let is_redrive = millrace_metadata::is_redrive_group(group);
        let max = if is_redrive { LONGEST } else { self.options.offset_metadata_max_bytes.min(LONGEST) };
        metadata.is_some_and(|text| text.len() > max && (text.len() > LONGEST || text.encode_utf16().count() > max))
    }

    pub(super) fn fetch(&self, fetch: &OffsetFetch) -> Result<Vec<FetchedTopic>, GroupError> {
        let group = self.groups.get(&fetch.group);
        match group.map(|group| &group.kind) {
            Some(Kind::Consumer(group)) => group.validate_fetch(fetch.member_id.as_deref(), fetch.member_epoch)?,
            Some(Kind::Streams(group)) => group.validate_fetch(fetch.member_id.as_deref(), fetch.member_epoch)?,
            _ => {}
        }
        let image = self.images.image();
        match &fetch.topics {
            Some(topics) => topics.iter().map(|topic| self.fetch_topic(&image, group, fetch, topic)).collect(),
            None => {
                let mut topics = BTreeMap::<&Arc<str>, Vec<i32>>::new();
                for (topic, partition, _) in group.into_iter().flat_map(|group| group.offsets.all()) {
                    topics.entry(topic).or_default().push(partition);
                }
                let named = topics.into_iter().map(|(name, partitions)| TopicPartitions {
                    name: Arc::clone(name),
                    id: TopicId::NIL,
                    partitions,
                });
                named.map(|topic| self.fetch_topic(&image, group, fetch, &topic)).collect()
            }
        }
    }

    fn fetch_topic(
        &self,
        image: &Image,
        group: Option<&Group>,
        fetch: &OffsetFetch,
        asked: &TopicPartitions,
    ) -> Result<FetchedTopic, GroupError> {
        let fetched = asked.partitions.iter().map(|&partition| {
            let unstable = fetch.require_stable && self.is_undecided(&fetch.group, &asked.name, partition);
            let stored = group.and_then(|group| group.offsets.get(&asked.name, partition));
            let stored = stored.filter(|stored| {
                // The offset may belong to a deleted topic with the same name.
                let theirs = stored.value.topic_id;
                !unstable && (asked.id == TopicId::NIL || theirs == TopicId::NIL || theirs == asked.id)
            });
            let offset = match (stored, log_of(image, &asked.name, partition)) {
                (None, _) => Offset::new(-1),
                // A plugin moves back by itself, together with its state.
                (Some(stored), Some(log)) if !log.cuts.is_empty() && !is_group_of_plugin(image, &fetch.group) => {
                    offset_after_cuts(&stored.value, log)?
                }
                (Some(stored), _) => stored.value.offset,
            };
            Ok(FetchedPartition {
                partition,
                offset,
                leader_epoch: stored.map_or(LeaderEpoch::NONE, |stored| stored.value.leader_epoch),
                metadata: stored.map(|stored| stored.value.metadata.clone()).unwrap_or_default(),
                error: unstable.then_some(GroupError::UnstableOffsetCommit),
            })
        });
        let partitions = fetched.collect::<Result<_, GroupError>>()?;
        Ok(FetchedTopic { name: Arc::clone(&asked.name), id: asked.id, partitions })
    }

    /// Returns true if an open transaction contains an offset of this partition.
    fn is_undecided(&self, group: &Arc<str>, topic: &str, partition: i32) -> bool {
        let mut open = self.open_transactions.values().filter_map(|groups| groups.get(group));
        open.any(|offsets| offsets.get(topic, partition).is_some())
    }

    pub(super) fn delete_offsets(&mut self, token: Token, delete: &OffsetDelete) -> GroupStep {
        let refused = |error| GroupStep::reply(token, Reply::DeleteOffsets(Err(error)));
        if delete.group.is_empty() {
            return refused(GroupError::InvalidGroupId);
        }
        let Some(group) = self.groups.get(&delete.group).filter(|group| !matches!(group.kind, Kind::Share(_))) else {
            return refused(GroupError::GroupIdNotFound);
        };
        if !group.is_empty() && group.classic().is_some_and(|classic| !classic.is_consumer_group()) {
            return refused(GroupError::NonEmptyGroup);
        }
        let is_followed = self.images.image().is_group_of_follower(&delete.group);
        let mut records = Vec::new();
        let mut outcomes = Vec::with_capacity(delete.topics.len());
        for TopicPartitions { name, id, partitions } in &delete.topics {
            let error = (is_followed || group.is_subscribed_to(name)).then_some(GroupError::SubscribedToTopic);
            for &partition in partitions.iter().filter(|_| error.is_none()) {
                if group.offsets.get(name, partition).is_some() || self.is_undecided(&delete.group, name, partition) {
                    records.push(tombstone(&delete.group, name, partition));
                }
            }
            let partitions = partitions.iter().map(|&partition| (partition, error)).collect();
            outcomes.push(TopicOutcome { name: Arc::clone(name), id: *id, partitions });
        }
        GroupStep::store(records, [(token, Reply::DeleteOffsets(Ok(outcomes)))])
    }

    pub(super) fn delete_groups(&mut self, token: Token, groups: Vec<Arc<str>>) -> GroupStep {
        let mut records = Vec::new();
        let mut results = Vec::with_capacity(groups.len());
        for id in groups {
            let error = match self.groups.get(&id) {
                None => Some(GroupError::GroupIdNotFound),
                Some(group) if !group.is_empty() || self.images.image().is_group_of_follower(&id) => {
                    Some(GroupError::NonEmptyGroup)
                }
                Some(group) => {
                    let mut keys = group.offsets.all().map(|(topic, p, _)| (Arc::clone(topic), p)).into_set();
                    for open in self.open_transactions.values().filter_map(|groups| groups.get(&id)) {
                        keys.extend(open.all().map(|(topic, p, _)| (Arc::clone(topic), p)));
                    }
                    records.extend(keys.iter().map(|(topic, partition)| tombstone(&id, topic, *partition)));
                    records.extend(group_tombstones(&id, group));
                    None
                }
            };
            results.push((id, error));
        }
        GroupStep::store(records, [(token, Reply::DeleteGroups(results))])
    }

    /// Removes the offsets of deleted topics. An offset that was committed for a newer topic with the same name stays.
    pub(super) fn topics_deleted(&mut self, token: Token, topics: &[DeletedTopic]) -> GroupStep {
        let records = self.offset_tombstones(|topic, of| {
            topics.iter().any(|(name, id)| **name == *topic && (of == TopicId::NIL || of == *id))
        });
        GroupStep::store(records, [(token, Reply::Done)])
    }

    /// Removes the offsets of topics that were deleted while the groups had no coordinator.
    pub(super) fn forget_deleted_topics(&self) -> GroupStep {
        let image = self.images.image();
        let kept = self.all_offsets().flat_map(|(_, offsets)| offsets.all());
        let missing: BTreeSet<TopicId> =
            kept.map(|(_, _, stored)| stored.value.topic_id).filter(|id| image.topic_by_id(*id).is_none()).into_set();
        let deleted: BTreeSet<TopicId> = missing.into_iter().filter(|id| image.was_deleted(*id)).into_set();
        GroupStep::store(self.offset_tombstones(|_, of| deleted.contains(&of)), [])
    }

    /// Returns all offsets by group, with those in open transactions.
    fn all_offsets(&self) -> impl Iterator<Item = (&Arc<str>, &OffsetStore)> {
        let committed = self.groups.iter().map(|(id, group)| (id, &group.offsets));
        committed.chain(self.open_transactions.values().flatten())
    }

    /// Returns the records that remove the offsets for which `is_deleted` returns true, given the name and the id of the topic.
    fn offset_tombstones(&self, is_deleted: impl Fn(&str, TopicId) -> bool) -> Vec<GroupRecord> {
        let mut keys = BTreeSet::new();
        for (id, offsets) in self.all_offsets() {
            let gone = offsets.all().filter(|(topic, _, stored)| is_deleted(topic, stored.value.topic_id));
            keys.extend(gone.map(|(topic, partition, _)| (Arc::clone(id), Arc::clone(topic), partition)));
        }
        keys.iter().map(|(group, topic, partition)| tombstone(group, topic, *partition)).collect()
    }

    pub(super) fn expire_offsets(&mut self, now: Now) -> GroupStep {
        let interval = self.options.offsets_retention_check_interval_ms;
        self.timers.set(Key::Expiry, now.tick.saturating_add(interval), Due::Expiry);
        let image = self.images.image();
        let mut records = Vec::new();
        // If the offset of a plugin at the follow stage expired, it would begin anew. A redrive would send its dead
        // letters again. A share group has no offsets, and stays until it is deleted.
        let is_kept = |id: &str| {
            image.is_group_of_follower(id)
                || image.sink_of_group(id).is_some()
                || millrace_metadata::is_redrive_group(id)
        };
        for (id, group) in
            self.groups.iter().filter(|(id, group)| !is_kept(id) && !matches!(group.kind, Kind::Share(_)))
        {
            let before = records.len();
            let total = group.offsets.all().count();
            let expired = group.offsets.all().filter(|(topic, partition, stored)| {
                !group.is_subscribed_to(topic)
                    && self.is_expired(group, &stored.value, now.earliest)
                    && !self.is_undecided(id, topic, *partition)
            });
            records.extend(expired.map(|(topic, partition, _)| tombstone(id, topic, partition)));
            let in_transaction = self.open_transactions.values().any(|groups| groups.contains_key(id));
            let is_deserted = group.classic().map_or_else(|| group.is_empty(), ClassicGroup::is_deserted);
            if records.len() - before == total && !in_transaction && is_deserted {
                records.extend(group_tombstones(id, group));
            }
        }
        if !records.is_empty() {
            tracing::info!(records = records.len(), "expired offsets and empty groups are removed");
        }
        GroupStep::store(records, [])
    }

    fn is_expired(&self, group: &Group, value: &OffsetValue, now: Timestamp) -> bool {
        let unused_since = match &group.kind {
            Kind::Classic(classic) => classic.unused_since(value.committed_at),
            // The caller has excluded topics to which members subscribe.
            _ => Some(value.committed_at),
        };
        let Some(unused_since) = unused_since else { return false };
        if value.expires_at.get() >= 0 {
            return now >= value.expires_at;
        }
        now.since(unused_since) >= self.options.offsets_retention_ms
    }
}

/// Returns true for the group of a plugin at the follow stage, but not for that of a sink.
fn is_group_of_plugin(image: &Image, group: &str) -> bool {
    image.is_group_of_follower(group) && image.sink_of_group(group).is_none()
}

/// Returns the records that delete a group.
pub(super) fn group_tombstones(id: &Arc<str>, group: &Group) -> Vec<GroupRecord> {
    match &group.kind {
        Kind::Classic(_) => vec![GroupRecord::Group { group: Arc::clone(id), value: None }],
        Kind::Consumer(consumer) => consumer.tombstones(id),
        Kind::Share(_) => {
            ShareGroup::tombstones().map(|record| GroupRecord::Share { group: Arc::clone(id), record }).into()
        }
        Kind::Streams(_) => {
            StreamsGroup::tombstones().map(|record| GroupRecord::Streams { group: Arc::clone(id), record }).into()
        }
    }
}

pub(super) fn offset_record(
    group: &Arc<str>,
    topic: &Arc<str>,
    partition: i32,
    value: Option<OffsetValue>,
) -> GroupRecord {
    GroupRecord::Offset { group: Arc::clone(group), topic: Arc::clone(topic), partition, value }
}

fn tombstone(group: &Arc<str>, topic: &Arc<str>, partition: i32) -> GroupRecord {
    offset_record(group, topic, partition, None)
}
