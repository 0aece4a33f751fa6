//! A consumer group as it will be after some records are committed, together with these records.

use super::assign::{ASSIGNORS, Assignee, Share, assign};
use super::group::{ConsumerGroup, ConsumerMember};
use super::regex;
use crate::group::records::{
    ConsumerGroupValue, ConsumerMemberValue, ConsumerRecord, CurrentValue, GroupRecord, RegexValue, TargetEpochValue,
};
use crate::group::types::{GroupError, GroupOptions, TopicFilter};
use millrace_metadata::{HookKind, Image};
use millrace_model::{IntoOrdered as _, Timestamp};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The future state of a group. The group is copied when the first record changes it.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    id: &'a Arc<str>,
    image: &'a Image,
    group: Cow<'a, ConsumerGroup>,
    records: Vec<GroupRecord>,
}

impl<'a> Draft<'a> {
    pub fn new(id: &'a Arc<str>, group: Cow<'a, ConsumerGroup>, records: Vec<GroupRecord>, image: &'a Image) -> Self {
        Self { id, image, group, records }
    }

    pub fn group(&self) -> &ConsumerGroup {
        &self.group
    }

    pub fn into_records(self) -> Vec<GroupRecord> {
        self.records
    }

    /// Applies a record to the copy and adds it to the records.
    pub fn push(&mut self, record: ConsumerRecord) {
        self.group.to_mut().apply(&record);
        self.push_last(record);
    }

    /// Adds a record without applying it, because nothing reads its effect.
    pub fn push_last(&mut self, record: ConsumerRecord) {
        self.records.push(GroupRecord::Consumer { group: Arc::clone(self.id), record });
    }

    /// Stores a member's metadata if it has changed.
    pub fn set_metadata(&mut self, member: &ConsumerMember, metadata: &ConsumerMemberValue) {
        let known = self.group.member(&member.id).is_some();
        if !known || member.metadata != *metadata {
            self.push(ConsumerRecord::Member(Arc::clone(&member.id), Some(metadata.clone())));
        }
    }

    pub fn remove(&mut self, member: &Arc<str>) {
        self.push(ConsumerRecord::Current(Arc::clone(member), None));
        self.push(ConsumerRecord::Target(Arc::clone(member), None));
        self.push(ConsumerRecord::Member(Arc::clone(member), None));
    }

    /// Replaces the id of a static member, which keeps its current and its target assignment.
    pub fn replace(&mut self, old: &ConsumerMember, new: Arc<str>) -> Arc<ConsumerMember> {
        let target = self.group.target(&old.id).cloned().unwrap_or_default();
        self.remove(&old.id);
        let current = CurrentValue { epoch: 0, previous_epoch: 0, ..old.current.clone() };
        self.push(ConsumerRecord::Member(Arc::clone(&new), Some(old.metadata.clone())));
        self.push(ConsumerRecord::Target(Arc::clone(&new), Some(Arc::unwrap_or_clone(target))));
        self.push(ConsumerRecord::Current(Arc::clone(&new), Some(current.clone())));
        Arc::new(ConsumerMember { id: new, metadata: old.metadata.clone(), current })
    }

    /// Resolves the regular expressions of the subscriptions again after a member has changed its own or topics may have changed.
    /// Returns true if the set of subscribed topics has changed.
    ///
    /// # Errors
    /// Fails with a message if the new expression is invalid, or if `visible` is incomplete.
    pub(super) fn follow_regexes(
        &mut self,
        (old, new): (&str, &str),
        topics_may_differ: bool,
        visible: Option<&dyn TopicFilter>,
        now: Timestamp,
    ) -> Result<bool, String> {
        if old != new {
            if !new.is_empty() && self.group.regex(new).is_none() {
                regex::compile(new)?;
                self.resolve(&new.into(), regex::topics_matching(new, self.image, visible), now);
            }
            self.drop_unused_regex(old);
        }
        let mut changed = old != new;
        if topics_may_differ {
            let known: Vec<(Arc<str>, Arc<RegexValue>)> =
                self.group.regexes().map(|(regex, value)| (Arc::clone(regex), Arc::clone(value))).collect();
            for (regex, value) in known {
                // Members with different rights would otherwise undo each other's results without end.
                let can_only_grow = visible.is_some() && u64::try_from(value.version) == Ok(self.image.index());
                if can_only_grow && !self.image.has_hook(HookKind::Authorize) {
                    continue;
                }
                let mut topics = regex::topics_matching(&regex, self.image, visible);
                if can_only_grow {
                    topics.extend(value.topics.iter().cloned());
                }
                if value.topics != topics {
                    self.resolve(&regex, topics, now);
                    changed = true;
                }
            }
        }
        if visible.is_some_and(|visible| !visible.is_complete()) {
            return Err("the rights on its topics are not known yet".to_owned());
        }
        Ok(changed)
    }

    fn resolve(&mut self, regex: &Arc<str>, topics: BTreeSet<String>, now: Timestamp) {
        let version = i64::try_from(self.image.index()).unwrap_or(i64::MAX);
        self.push(ConsumerRecord::Regex(Arc::clone(regex), Some(RegexValue { topics, version, at: now })));
    }

    /// Removes an expression to which no member subscribes.
    pub fn drop_unused_regex(&mut self, regex: &str) {
        if !regex.is_empty() && self.group.subscribers(regex) == 0 && self.group.regex(regex).is_some() {
            self.push(ConsumerRecord::Regex(regex.into(), None));
        }
    }

    /// Increments the group epoch if the caller demands it or the subscribed topics have changed. Returns true if it was
    /// incremented.
    pub fn renew(&mut self, must: bool, topics_may_differ: bool) -> bool {
        if !must && !topics_may_differ {
            return false;
        }
        let metadata_hash = self.group.hash_of_topics(self.image);
        let begins = must || metadata_hash != self.group.value.metadata_hash;
        if begins {
            // Kafka begins with an epoch without topics if the first subscribed topics exist.
            let is_first = self.group.value.epoch == 0 && metadata_hash != self.group.value.metadata_hash;
            let epoch = self.group.value.epoch.saturating_add(if is_first { 2 } else { 1 });
            tracing::info!(group = ?self.id, epoch, members = self.group.members().len(), "new group epoch");
            self.push(ConsumerRecord::Group(Some(ConsumerGroupValue { epoch, metadata_hash })));
        }
        if self.group.has_topics_record {
            self.push(ConsumerRecord::Topics { kept: false });
        }
        begins
    }

    /// Computes the target assignment of the group epoch if there is none yet and the assignment interval has passed. Otherwise a
    /// later heartbeat does.
    pub fn retarget(&mut self, options: &GroupOptions, now: Timestamp) {
        let group = &*self.group;
        // An assignment with a later time comes from a coordinator whose clock was wrong, and delays nothing.
        let is_recent =
            (group.target_at..group.target_at.plus_ms(options.consumer_assignment_interval_ms)).contains(&now);
        if group.target_epoch >= group.value.epoch || is_recent {
            return;
        }
        let epoch = group.value.epoch;
        let assignor = self.assignor(options);
        let (assignees, shares) = self.table();
        let given = assign(assignor, &assignees, &shares);
        tracing::info!(group = ?self.id, epoch, assignor, members = assignees.len(), topics = shares.len(), "new assignment");
        for (assignee, given) in assignees.into_iter().zip(given) {
            if self.group.target(&assignee.member).is_none_or(|before| **before != given) {
                self.push(ConsumerRecord::Target(assignee.member, Some(given)));
            }
        }
        self.push(ConsumerRecord::TargetEpoch(Some(TargetEpochValue { epoch, at: now })));
    }

    /// Returns the assignor that most members prefer, or else the default one.
    pub fn assignor<'o>(&self, options: &'o GroupOptions) -> &'o str {
        let (known, preferred) = (&options.consumer_assignors, self.group.preferred_assignor());
        let chosen = known.iter().find(|name| Some(name.as_str()) == preferred).or(known.first());
        chosen.map_or(ASSIGNORS[0], String::as_str)
    }

    /// Returns the input of the assignor: the members, and the subscribed topics that exist.
    fn table(&self) -> (Vec<Assignee>, Vec<Share>) {
        let group = &*self.group;
        let assignee = |member: &Arc<ConsumerMember>| Assignee {
            member: Arc::clone(&member.id),
            instance: member.metadata.instance_id.clone(),
            before: group.target(&member.id).cloned().unwrap_or_default(),
        };
        let mut readers = BTreeMap::<&str, Vec<usize>>::new();
        for (place, member) in group.members().enumerate() {
            let matched = group.regex(&member.metadata.regex).into_iter().flat_map(|regex| regex.topics.iter());
            let topics: BTreeSet<&str> = member.metadata.topics.iter().chain(matched).map(String::as_str).into_set();
            for topic in topics {
                readers.entry(topic).or_default().push(place);
            }
        }
        let share = |(name, readers): (&str, Vec<usize>)| {
            let topic = self.image.topic(name)?;
            let partitions = i32::try_from(self.image.source(topic).partitions.len()).unwrap_or(i32::MAX);
            Some(Share { topic: topic.id, partitions, readers })
        };
        (group.members().map(assignee).collect(), readers.into_iter().filter_map(share).collect())
    }

    /// Fails if the group is full, and would grow by this member. A static member takes the place of its instance.
    pub fn check_room(&self, member: &str, instance: Option<&str>, options: &GroupOptions) -> Result<(), GroupError> {
        let is_full = self.group.members().len() >= options.consumer_max_size;
        let place = self.group.member(member).or_else(|| self.group.static_member(instance?));
        if is_full && place.is_none() { Err(GroupError::GroupMaxSizeReached) } else { Ok(()) }
    }
}
