//! The state of a consumer group, and how its records change it.

use crate::group::LEFT;
use crate::group::records::{
    ConsumerGroupValue, ConsumerMemberValue, ConsumerRecord, CurrentValue, Epochs, GroupRecord, MemberState,
    Partitions, RegexValue, TargetEpochValue,
};
use crate::group::types::{GroupError, OffsetCommit};
use crate::group::vote::most_voted;
use millrace_metadata::Image;
use millrace_model::{IntoOrdered as _, Timestamp, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A member with its metadata and its current assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerMember {
    /// Its id.
    pub id: Arc<str>,
    /// Its metadata.
    pub metadata: ConsumerMemberValue,
    /// Its current assignment.
    pub current: CurrentValue,
}

impl ConsumerMember {
    /// Creates a member without metadata.
    pub fn new(id: Arc<str>) -> Self {
        let metadata = ConsumerMemberValue { rebalance_timeout_ms: -1, ..ConsumerMemberValue::default() };
        Self { id, metadata, current: CurrentValue::default() }
    }

    /// Returns true if it uses the classic protocol.
    pub const fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    /// Returns true if it has its whole target assignment of this epoch.
    pub fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == epoch
    }

    /// Returns the error for a stale member epoch, which depends on the protocol of the member.
    pub const fn stale(&self) -> GroupError {
        if self.is_classic() { GroupError::IllegalGeneration } else { GroupError::StaleMemberEpoch }
    }

    /// Checks a commit with an older member epoch. It is valid for a partition that the member has owned since that epoch
    /// (KIP-1251).
    ///
    /// # Errors
    /// Fails with the error for a stale member epoch.
    fn may_commit(&self, topic: TopicId, partition: i32, epoch: i32) -> Result<(), GroupError> {
        let since = |epochs: &Epochs| epochs.get(&topic).and_then(|partitions| partitions.get(&partition)).copied();
        match since(&self.current.assigned).or_else(|| since(&self.current.revoking)) {
            Some(since) if epoch >= since => Ok(()),
            _ => Err(self.stale()),
        }
    }
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Its epoch, and a hash of the subscribed topics at that epoch.
    pub value: ConsumerGroupValue,
    /// The epoch of the target assignment; 0 before the first.
    pub target_epoch: i32,
    /// When it was computed; 0 if unknown.
    pub target_at: Timestamp,
    members: BTreeMap<Arc<str>, Arc<ConsumerMember>>,
    targets: BTreeMap<Arc<str>, Arc<Partitions>>,
    static_members: BTreeMap<String, Arc<str>>,
    /// The owner of each partition: the member that has it or has not revoked it yet.
    owners: BTreeMap<TopicId, BTreeMap<i32, Arc<str>>>,
    regexes: BTreeMap<Arc<str>, Arc<RegexValue>>,
    /// There is a record of an older broker that has to be deleted.
    pub has_topics_record: bool,
}

impl Default for ConsumerGroup {
    fn default() -> Self {
        Self {
            value: ConsumerGroupValue::default(),
            target_epoch: 0,
            target_at: Timestamp::new(0),
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            static_members: BTreeMap::new(),
            owners: BTreeMap::new(),
            regexes: BTreeMap::new(),
            has_topics_record: false,
        }
    }
}

impl ConsumerGroup {
    /// Its members by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Arc<ConsumerMember>> + Clone {
        self.members.values()
    }

    /// A member by its id.
    pub fn member(&self, id: &str) -> Option<&Arc<ConsumerMember>> {
        self.members.get(id)
    }

    /// A static member by its instance id.
    pub fn static_member(&self, instance: &str) -> Option<&Arc<ConsumerMember>> {
        self.members.get(self.static_members.get(instance)?)
    }

    /// Returns true if the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the number of members.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns the target assignment of a member.
    pub fn target(&self, member: &str) -> Option<&Arc<Partitions>> {
        self.targets.get(member)
    }

    /// Returns the resolved regular expressions.
    pub fn regexes(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Arc<RegexValue>)> {
        self.regexes.iter()
    }

    /// Returns the topics that an expression matched.
    pub fn regex(&self, regex: &str) -> Option<&Arc<RegexValue>> {
        self.regexes.get(regex)
    }

    /// Returns the number of members that subscribe to an expression.
    pub fn subscribers(&self, regex: &str) -> usize {
        self.members().filter(|member| member.metadata.regex == regex).count()
    }

    /// Returns true if a partition has an owner.
    pub fn is_owned(&self, topic: TopicId, partition: i32) -> bool {
        self.owners.get(&topic).is_some_and(|partitions| partitions.contains_key(&partition))
    }

    /// Returns Kafka's name of the state.
    pub fn state(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.value.epoch > self.target_epoch {
            "Assigning"
        } else if self.members().all(|member| member.is_reconciled_to(self.target_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Returns true if this member subscribes to this topic.
    pub fn reads(&self, member: &ConsumerMember, topic: &str) -> bool {
        let matches =
            || self.regexes.get(member.metadata.regex.as_str()).is_some_and(|known| known.topics.contains(topic));
        member.metadata.topics.contains(topic) || !member.metadata.regex.is_empty() && matches()
    }

    /// Returns true if any member subscribes to this topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members().any(|member| self.reads(member, topic))
    }

    /// Returns all subscribed topics, even those that do not exist.
    pub fn subscribed(&self) -> BTreeSet<&str> {
        let named = self.members().flat_map(|member| member.metadata.topics.iter());
        let matched = self.regexes.values().flat_map(|regex| regex.topics.iter());
        named.chain(matched).map(String::as_str).into_set()
    }

    /// Returns a hash that changes when a subscribed topic is created or deleted or gets more partitions. Kafka's hash differs,
    /// because it includes racks. A Kafka that reads ours only computes one more assignment.
    pub fn hash_of_topics(&self, image: &Image) -> i64 {
        // FNV-1a, because the result is stored and must not depend on the build.
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut any = false;
        for topic in self.subscribed().into_iter().filter_map(|name| image.topic(name)) {
            any = true;
            let count = image.source(topic).partitions.len() as u64;
            for byte in topic.id.get().as_bytes().iter().chain(&count.to_be_bytes()) {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
            }
        }
        if any { hash as i64 } else { 0 }
    }

    /// Returns the assignor that most members prefer, if any names one. The first by name wins a tie.
    pub fn preferred_assignor(&self) -> Option<&str> {
        most_voted(self.members().filter_map(|member| member.metadata.assignor.as_deref()))
    }

    /// Returns true if all members except these use the classic protocol.
    pub fn are_all_classic_but(&self, leaving: &[Arc<str>]) -> bool {
        self.members().all(|member| member.is_classic() != leaving.contains(&member.id))
    }

    /// Returns true if a member with these protocols is compatible with the other members of the classic protocol.
    pub fn supports<'a>(&self, mut protocols: impl Iterator<Item = &'a str>) -> bool {
        let sides: Vec<_> = self.members().filter_map(|member| member.metadata.classic.as_ref()).collect();
        protocols.any(|name| sides.iter().all(|side| side.protocols.iter().any(|offered| offered.name == name)))
    }

    /// Returns true if the member waits for partitions that others own.
    pub fn waits_for_others(&self, member: &ConsumerMember) -> bool {
        let Some(target) = self.target(&member.id) else { return false };
        let has = |topic, partition| {
            member.current.assigned.get(topic).is_some_and(|has: &BTreeMap<i32, i32>| has.contains_key(partition))
        };
        member.current.state == MemberState::UnreleasedPartitions
            && target.iter().any(|(topic, partitions)| {
                partitions.iter().any(|partition| !has(topic, partition) && self.is_owned(*topic, *partition))
            })
    }

    /// Checks the member of an offset commit. If the request has an older epoch, the member must have owned each partition since
    /// then.
    ///
    /// # Errors
    /// Fails with the error for the member.
    pub fn validate_commit(&self, commit: &OffsetCommit, transactional: bool) -> Result<(), GroupError> {
        let (epoch, member_id) = (commit.generation, commit.member_id.as_str());
        if epoch < 0 && self.is_empty() {
            return Ok(());
        }
        if transactional && epoch == -1 && member_id.is_empty() && commit.instance_id.is_none() {
            return Ok(());
        }
        let member = self.member(member_id).ok_or(GroupError::UnknownMemberId)?;
        let is_old_request = !commit.knows_group_id_not_found;
        if !transactional && !member.is_classic() && is_old_request {
            return Err(GroupError::UnsupportedVersion);
        }
        match epoch.cmp(&member.current.epoch) {
            std::cmp::Ordering::Equal => Ok(()),
            std::cmp::Ordering::Greater => Err(member.stale()),
            std::cmp::Ordering::Less => commit.topics.iter().try_for_each(|topic| {
                topic.partitions.iter().try_for_each(|of| member.may_commit(topic.id, of.partition, epoch))
            }),
        }
    }

    /// Checks the member of an offset fetch.
    ///
    /// # Errors
    /// Fails with the error for the member.
    pub fn validate_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = self.member(member_id.unwrap_or_default()).ok_or(GroupError::UnknownMemberId)?;
        if member.current.epoch == epoch { Ok(()) } else { Err(member.stale()) }
    }

    /// Applies a record. Returns false if it deletes the group.
    pub fn apply(&mut self, record: &ConsumerRecord) -> bool {
        match record {
            ConsumerRecord::Group(Some(value)) => self.value = *value,
            ConsumerRecord::Group(None) => return false,
            ConsumerRecord::Topics { kept } => self.has_topics_record = *kept,
            ConsumerRecord::Member(id, Some(metadata)) => self.set_metadata(id, metadata),
            ConsumerRecord::Member(id, None) => self.remove(id),
            ConsumerRecord::TargetEpoch(Some(TargetEpochValue { epoch, at })) => {
                (self.target_epoch, self.target_at) = (*epoch, *at);
            }
            ConsumerRecord::TargetEpoch(None) => (self.target_epoch, self.target_at) = (0, Timestamp::new(0)),
            ConsumerRecord::Target(id, Some(target)) => {
                self.targets.insert(Arc::clone(id), Arc::new(target.clone()));
            }
            ConsumerRecord::Target(id, None) => {
                self.targets.remove(id);
            }
            ConsumerRecord::Current(id, Some(current)) => self.hold(id, current.clone()),
            ConsumerRecord::Current(id, None) => {
                if self.members.contains_key(id) {
                    self.hold(id, CurrentValue { epoch: LEFT, previous_epoch: LEFT, ..CurrentValue::default() });
                }
            }
            ConsumerRecord::Regex(regex, Some(value)) => {
                self.regexes.insert(Arc::clone(regex), Arc::new(value.clone()));
            }
            ConsumerRecord::Regex(regex, None) => {
                self.regexes.remove(regex);
            }
        }
        true
    }

    fn set_metadata(&mut self, id: &Arc<str>, metadata: &ConsumerMemberValue) {
        let member =
            self.members.entry(Arc::clone(id)).or_insert_with(|| Arc::new(ConsumerMember::new(Arc::clone(id))));
        if let Some(before) = &member.metadata.instance_id
            && self.static_members.get(before) == Some(id)
        {
            self.static_members.remove(before);
        }
        Arc::make_mut(member).metadata = metadata.clone();
        if let Some(instance) = &metadata.instance_id {
            self.static_members.insert(instance.clone(), Arc::clone(id));
        }
    }

    fn hold(&mut self, id: &Arc<str>, current: CurrentValue) {
        let member =
            self.members.entry(Arc::clone(id)).or_insert_with(|| Arc::new(ConsumerMember::new(Arc::clone(id))));
        release(&mut self.owners, member);
        for (topic, partitions) in current.assigned.iter().chain(&current.revoking) {
            let owners = self.owners.entry(*topic).or_default();
            owners.extend(partitions.keys().map(|partition| (*partition, Arc::clone(id))));
        }
        Arc::make_mut(member).current = current;
    }

    fn remove(&mut self, id: &Arc<str>) {
        let Some(member) = self.members.remove(id) else { return };
        release(&mut self.owners, &member);
        if let Some(instance) = &member.metadata.instance_id
            && self.static_members.get(instance) == Some(id)
        {
            self.static_members.remove(instance);
        }
    }

    /// Returns the tombstones of all records of the group, those of its members first.
    pub fn tombstones(&self, id: &Arc<str>) -> Vec<GroupRecord> {
        let ids: Vec<Arc<str>> = self.members().map(|member| Arc::clone(&member.id)).collect();
        let of_members = ids.iter().flat_map(|id| {
            [ConsumerRecord::Current(Arc::clone(id), None), ConsumerRecord::Target(Arc::clone(id), None)]
        });
        let mut records: Vec<ConsumerRecord> = of_members.collect();
        // Older brokers may have left a target assignment without its member.
        let left = self.targets.keys().filter(|id| self.member(id).is_none());
        records.extend(left.map(|id| ConsumerRecord::Target(Arc::clone(id), None)));
        records.push(ConsumerRecord::TargetEpoch(None));
        records.extend(ids.iter().map(|id| ConsumerRecord::Member(Arc::clone(id), None)));
        if self.has_topics_record {
            records.push(ConsumerRecord::Topics { kept: false });
        }
        records.extend(self.regexes().map(|(regex, _)| ConsumerRecord::Regex(Arc::clone(regex), None)));
        records.push(ConsumerRecord::Group(None));
        records.into_iter().map(|record| GroupRecord::Consumer { group: Arc::clone(id), record }).collect()
    }
}

fn release(owners: &mut BTreeMap<TopicId, BTreeMap<i32, Arc<str>>>, member: &ConsumerMember) {
    for (topic, partitions) in member.current.assigned.iter().chain(&member.current.revoking) {
        if let Some(known) = owners.get_mut(topic) {
            known.retain(|partition, owner| !(partitions.contains_key(partition) && *owner == member.id));
            if known.is_empty() {
                owners.remove(topic);
            }
        }
    }
}
