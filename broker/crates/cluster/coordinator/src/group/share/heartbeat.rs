//! ShareGroupHeartbeat: members join, get their partitions, keep their sessions alive, and leave.

use super::{ShareGroup, ShareMember, all_partitions, epoch_record, without};
use crate::group::classic::Token;
use crate::group::machine::{GroupMachine, GroupStep, Kind, Now, Reply};
use crate::group::records::{GroupRecord, Partitions, ShareRecord};
use crate::group::timers::{Due, Key};
use crate::group::types::{ConsumerHeartbeatReply, ExplainedError, GroupError, ShareHeartbeat, ShareHeartbeatReply};
use crate::group::{LEFT, LONGEST};
use millrace_config::kafka_keys::own_config;
use millrace_metadata::Image;
use millrace_model::IntoOrdered as _;
use millrace_protocol::StrBytes;
use millrace_protocol::stored::share_group_current_member_assignment_value::TopicPartitions;
use millrace_protocol::stored::{ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataValue};
use std::sync::Arc;

impl GroupMachine {
    pub(in crate::group) fn share_heartbeat(&mut self, token: Token, beat: &ShareHeartbeat, now: Now) -> GroupStep {
        let outcome = validate(beat).and_then(|()| match beat.epoch {
            LEFT => self.share_leave(beat),
            _ => self.share_beat(beat, now),
        });
        match outcome {
            Ok((records, reply)) => store(&beat.group, records, [(token, Reply::ShareHeartbeat(Ok(reply)))]),
            Err(error) => GroupStep::reply(token, Reply::ShareHeartbeat(Err(error))),
        }
    }

    /// Returns a share group, or `None` if there is no group with this id.
    pub(super) fn share_group(&self, id: &str) -> Result<Option<&ShareGroup>, ExplainedError> {
        match self.groups.get(id).map(|group| &group.kind) {
            None => Ok(None),
            Some(Kind::Share(group)) => Ok(Some(group)),
            Some(_) => Err(ExplainedError::new(GroupError::WrongType, format!("Group {id} is not a share group."))),
        }
    }

    pub(super) fn existing_share_group(&self, id: &str) -> Result<&ShareGroup, ExplainedError> {
        self.share_group(id)?.ok_or_else(|| ExplainedError::unknown_group(id))
    }

    fn share_beat(
        &mut self,
        beat: &ShareHeartbeat,
        now: Now,
    ) -> Result<(Vec<ShareRecord>, ShareHeartbeatReply), ExplainedError> {
        let (image, new) = (self.images.image(), ShareGroup { epoch: 1, ..ShareGroup::default() });
        let not_found =
            || ExplainedError::new(GroupError::GroupIdNotFound, format!("Share group {} not found.", beat.group));
        let group = self.share_group(&beat.group)?.or((beat.epoch == 0).then_some(&new)).ok_or_else(not_found)?;
        let before = member(group, beat, self.options.share.max_size)?;
        let metadata = updated(&before.metadata, beat);
        let (assignment, has_all_topics) = assign(&metadata, &image);
        let is_changed = assignment != before.assignment();
        let is_subscribed_anew = metadata.subscribed_topic_names != before.metadata.subscribed_topic_names;
        let begins_epoch = is_subscribed_anew || is_changed && before.current.member_epoch >= group.epoch;
        let epoch = group.epoch.saturating_add(begins_epoch.into());

        let mut records = Vec::from_iter(begins_epoch.then(|| epoch_record(epoch)));
        if metadata != before.metadata {
            records.push(ShareRecord::Member(Arc::clone(&beat.member_id), Some(metadata)));
        }
        records.extend(group.with_partitions(&assignment, &image));
        if epoch != before.current.member_epoch {
            let current = current(epoch, before.current.member_epoch, &assignment);
            records.push(ShareRecord::Current(Arc::clone(&beat.member_id), Some(current)));
        }
        let (uninitialized, added) = (without(&assignment, &group.initialized), group.added_of(&assignment));
        // A member with its previous epoch has not got the last response.
        let is_needed = is_changed || beat.topics.is_some() || beat.epoch != before.current.member_epoch;
        let configs = image.group_config(&beat.group);
        let heartbeat_interval_ms =
            own_config(configs, "share.heartbeat.interval.ms", self.options.share.heartbeat_interval_ms);
        self.expect_share_member(&beat.group, &beat.member_id, now);
        let (member_id, assignment) = (beat.member_id.to_string(), is_needed.then_some(assignment));
        let reply = ConsumerHeartbeatReply { member_id, epoch, heartbeat_interval_ms, assignment };
        Ok((records, ShareHeartbeatReply { reply, uninitialized, added, has_all_topics }))
    }

    fn share_leave(
        &mut self,
        beat: &ShareHeartbeat,
    ) -> Result<(Vec<ShareRecord>, ShareHeartbeatReply), ExplainedError> {
        if !self.existing_share_group(&beat.group)?.members.contains_key(&beat.member_id) {
            return Err(ExplainedError::unknown_member(&beat.member_id, &beat.group));
        }
        tracing::info!(group = ?beat.group, member = ?beat.member_id, "member leaves");
        let member_id = beat.member_id.to_string();
        let reply = ConsumerHeartbeatReply { member_id, epoch: LEFT, heartbeat_interval_ms: 0, assignment: None };
        let reply = ShareHeartbeatReply {
            reply,
            uninitialized: Partitions::new(),
            added: Partitions::new(),
            has_all_topics: true,
        };
        Ok((self.remove_share_member(&beat.group, &beat.member_id), reply))
    }

    /// The deadline of the member stays, so that it is removed later if these records cannot be stored.
    fn remove_share_member(&mut self, id: &Arc<str>, member: &Arc<str>) -> Vec<ShareRecord> {
        let Some(group) = self.share_group_mut(id).filter(|group| group.members.contains_key(member)) else {
            return Vec::new();
        };
        if group.members.len() == 1 {
            group.doubt_states();
        }
        let tombstones =
            [ShareRecord::Current(Arc::clone(member), None), ShareRecord::Target(Arc::clone(member), None)];
        let last = [ShareRecord::Member(Arc::clone(member), None), epoch_record(group.epoch.saturating_add(1))];
        tombstones.into_iter().chain(last).collect()
    }

    pub(in crate::group) fn share_session_expired(&mut self, id: &Arc<str>, member: &str, now: Now) -> GroupStep {
        let records = self.remove_share_member(id, &member.into());
        if !records.is_empty() {
            tracing::info!(group = ?id, ?member, "member is removed: its session expired");
            self.expect_share_member(id, member, now);
        }
        store(id, records, [])
    }

    fn expect_share_member(&mut self, id: &Arc<str>, member: &str, now: Now) {
        let image = self.images.image();
        let timeout =
            own_config(image.group_config(id), "share.session.timeout.ms", self.options.share.session_timeout_ms);
        self.timers.set(Key::Session(Arc::clone(id), member.to_owned()), now.after(timeout), Due::ShareSession);
    }

    /// Begins the sessions of all members, if the group is a share group.
    pub(in crate::group) fn expect_share_members(&mut self, id: &Arc<str>, now: Now) {
        let members = self.share_group(id).ok().flatten().into_iter().flat_map(|group| group.members.keys().cloned());
        for member in members.collect::<Vec<_>>() {
            self.expect_share_member(id, &member, now);
        }
    }
}

pub(super) fn store(id: &Arc<str>, records: Vec<ShareRecord>, replies: impl Into<Vec<(Token, Reply)>>) -> GroupStep {
    let records = records.into_iter().map(|record| GroupRecord::Share { group: Arc::clone(id), record });
    GroupStep::store(records.collect(), replies)
}

fn validate(beat: &ShareHeartbeat) -> Result<(), ExplainedError> {
    let reason = match beat.epoch {
        _ if beat.group.is_empty() => "GroupId can't be empty.",
        _ if beat.group.len() > LONGEST => "GroupId is longer than what can be stored.",
        _ if beat.rack.as_ref().is_some_and(String::is_empty) => "RackId can't be empty.",
        0 if beat.topics.as_ref().is_none_or(|topics| topics.is_empty()) => {
            "SubscribedTopicNames must be set in first request."
        }
        epoch if epoch < LEFT => "MemberEpoch is invalid.",
        _ => return Ok(()),
    };
    Err(ExplainedError::new(GroupError::InvalidRequest, reason))
}

/// Returns the member as it was before the heartbeat. A new one has the defaults.
fn member(group: &ShareGroup, beat: &ShareHeartbeat, max_size: usize) -> Result<ShareMember, ExplainedError> {
    let Some(member) = group.members.get(&beat.member_id) else {
        if group.members.len() >= max_size {
            let message = format!("The share group has reached its maximum capacity of {max_size} members.");
            return Err(ExplainedError::new(GroupError::GroupMaxSizeReached, message));
        }
        return match beat.epoch {
            0 => Ok(ShareMember::default()),
            _ => Err(ExplainedError::unknown_member(&beat.member_id, &beat.group)),
        };
    };
    let (sent, known) = (beat.epoch, member.current.member_epoch);
    if ![0, known, member.current.previous_member_epoch].contains(&sent) {
        let message =
            format!("The member has the epoch {known}, not {sent}. It must abandon all its partitions and rejoin.");
        return Err(ExplainedError::new(GroupError::FencedMemberEpoch, message));
    }
    Ok(member.clone())
}

fn updated(before: &ShareGroupMemberMetadataValue, beat: &ShareHeartbeat) -> ShareGroupMemberMetadataValue {
    let text = |text: &String| StrBytes::from_string(text.clone());
    let topics = beat.topics.as_ref().map(|topics| topics.iter().map(text).collect());
    ShareGroupMemberMetadataValue {
        rack_id: beat.rack.as_ref().map(text).or_else(|| before.rack_id.clone().filter(|rack| !rack.is_empty())),
        client_id: text(&beat.client_id),
        client_host: text(&beat.client_host),
        subscribed_topic_names: topics.unwrap_or_else(|| before.subscribed_topic_names.clone()),
    }
}

/// Returns all partitions of a member's topics, and whether all of these topics exist.
fn assign(member: &ShareGroupMemberMetadataValue, image: &Image) -> (Partitions, bool) {
    let topics = member.subscribed_topic_names.iter().filter_map(|name| image.topic(name));
    let partitions: Partitions = topics.map(|topic| all_partitions(image, topic)).into_map();
    let has_all = partitions.len() == member.subscribed_topic_names.len();
    (partitions, has_all)
}

fn current(
    member_epoch: i32,
    previous_member_epoch: i32,
    assignment: &Partitions,
) -> ShareGroupCurrentMemberAssignmentValue {
    let topics = assignment.iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: topic.get(),
        partitions: partitions.iter().copied().collect(),
    });
    ShareGroupCurrentMemberAssignmentValue {
        member_epoch,
        previous_member_epoch,
        state: 0,
        assigned_partitions: topics.collect(),
    }
}
