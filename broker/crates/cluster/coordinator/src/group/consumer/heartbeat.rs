//! ConsumerGroupHeartbeat: members join, get their assignments, and keep their sessions alive.

use super::ConsumerGroup;
use super::draft::Draft;
use super::group::ConsumerMember;
use super::reconcile;
use crate::group::classic::Token;
use crate::group::describe::numbers;
use crate::group::machine::{Group, GroupMachine, GroupStep, Kind, Now, Reply};
use crate::group::records::{ConsumerMemberValue, ConsumerRecord, CurrentValue, GroupRecord, MemberState};
use crate::group::timers::{Due, Key};
use crate::group::types::{ConsumerHeartbeat, ConsumerHeartbeatReply, ExplainedError, GroupError};
use crate::group::{AWAY, LEFT, LONGEST};
use millrace_metadata::HookKind;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the regular expressions of a group are resolved again while there is an `authorize` hook.
const HOOK_PERIOD_MS: i64 = 5000;

impl GroupMachine {
    pub(in crate::group) fn consumer_heartbeat(
        &mut self,
        token: Token,
        mut beat: ConsumerHeartbeat,
        now: Now,
    ) -> GroupStep {
        let refused = |refusal| GroupStep::reply(token, Reply::ConsumerHeartbeat(Err(refusal)));
        if let Err(refusal) = self.validate_beat(&beat) {
            return refused(refusal);
        }
        if beat.member_id.is_empty() {
            beat.member_id = beat.fresh.to_string();
        }
        let outcome = if matches!(beat.epoch, LEFT | AWAY) {
            self.consumer_leave(token, &beat)
        } else {
            self.consumer_beat(token, &beat, now)
        };
        outcome.unwrap_or_else(refused)
    }

    fn validate_beat(&self, beat: &ConsumerHeartbeat) -> Result<(), ExplainedError> {
        let invalid = |reason: &str| Err(ExplainedError::new(GroupError::InvalidRequest, reason));
        let is_empty = |text: &Option<String>| text.as_ref().is_some_and(String::is_empty);
        if beat.member_id.is_empty() && (beat.requires_member_id || beat.epoch != 0) {
            return invalid("MemberId can't be empty.");
        }
        if beat.group.is_empty() {
            return invalid("GroupId can't be empty.");
        }
        if is_empty(&beat.instance_id) {
            return invalid("InstanceId can't be empty.");
        }
        if is_empty(&beat.rack) {
            return invalid("RackId can't be empty.");
        }
        if beat.member_id.len() > LONGEST || beat.regex.as_ref().is_some_and(|regex| regex.len() > LONGEST) {
            return invalid("A text is longer than what can be stored.");
        }
        match beat.epoch {
            0 if beat.rebalance_timeout_ms == -1 => {
                return invalid("RebalanceTimeoutMs must be provided in first request.");
            }
            0 if beat.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => {
                return invalid("TopicPartitions must be empty when (re-)joining.");
            }
            0 if beat.topics.is_none() && beat.regex.is_none() => {
                return invalid(
                    "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
                );
            }
            AWAY if beat.instance_id.is_none() => return invalid("InstanceId can't be null."),
            ..AWAY => return invalid("MemberEpoch is invalid."),
            _ => {}
        }
        match &beat.assignor {
            Some(name) if !self.options.consumer_assignors.contains(name) => {
                let known = self.options.consumer_assignors.join(", ");
                let message = format!("ServerAssignor {name} is not supported. Supported assignors: {known}.");
                Err(ExplainedError::new(GroupError::UnsupportedAssignor, message))
            }
            _ => Ok(()),
        }
    }

    fn consumer_beat(&mut self, token: Token, beat: &ConsumerHeartbeat, now: Now) -> Result<GroupStep, ExplainedError> {
        let image = self.images.image();
        let (group, records) = self.group_for(beat)?;
        let is_upgrade = !records.is_empty();
        // A hook can permit further topics without a change of the metadata.
        let period = if image.has_hook(HookKind::Authorize) { now.wall.get() / HOOK_PERIOD_MS } else { 0 };
        let is_current = |group: &Group| (group.seen, group.seen_period) == (image.index(), period);
        let topics_may_differ = !self.groups.get(&beat.group).is_some_and(is_current);
        let mut draft = Draft::new(&beat.group, group, records, &image);
        draft.check_room(&beat.member_id, beat.instance_id.as_deref(), &self.options)?;
        let before = find(&mut draft, beat)?;
        let metadata = updated(&before.metadata, beat);
        let old_assignor = (before.metadata.assignor != metadata.assignor).then(|| draft.assignor(&self.options));
        draft.set_metadata(&before, &metadata);
        let has_new_assignor = old_assignor.is_some_and(|old| old != draft.assignor(&self.options));
        let regexes = (before.metadata.regex.as_str(), metadata.regex.as_str());
        let changed_regexes =
            draft.follow_regexes(regexes, topics_may_differ, beat.visible.as_deref(), now.wall).map_err(|reason| {
                let message =
                    format!("SubscribedTopicRegex `{}` is not a valid regular expression: {reason}.", metadata.regex);
                ExplainedError::new(GroupError::InvalidRegularExpression, message)
            })?;
        let has_new_subscription = before.metadata.topics != metadata.topics || changed_regexes;
        let must = draft.group().value.epoch == 0 || has_new_subscription || has_new_assignor;
        let renewed = draft.renew(must, topics_may_differ);
        draft.retarget(&self.options, now.wall);
        let member = ConsumerMember { metadata, ..ConsumerMember::clone(&before) };
        let current = reconcile::step(draft.group(), &image, &member, beat.owned.as_ref(), has_new_subscription)?;
        if current != before.current {
            draft.push_last(ConsumerRecord::Current(Arc::clone(&member.id), Some(current.clone())));
        }
        let records = draft.into_records();
        if !renewed && let Some(group) = self.groups.get_mut(&beat.group) {
            group.seen = image.index();
            group.seen_period = period;
        }
        self.expect_signs_of_life(&beat.group, &member, &before.current, &current, now);
        let dismissed = if is_upgrade { self.dismiss_parked(&beat.group, now) } else { Vec::new() };
        let reply = Reply::ConsumerHeartbeat(Ok(self.beat_reply(beat, &before.current, current, &member)));
        let mut step = GroupStep::store(records, [(token, reply)]);
        step.replies.splice(..0, dismissed);
        Ok(step)
    }

    /// Returns the group of a member. A classic group is converted, and the records for that are returned with it.
    fn group_for(
        &self,
        beat: &ConsumerHeartbeat,
    ) -> Result<(Cow<'_, ConsumerGroup>, Vec<GroupRecord>), ExplainedError> {
        let not_found = |message| Err(ExplainedError::new(GroupError::GroupIdNotFound, message));
        match self.groups.get(&beat.group).map(|group| &group.kind) {
            Some(Kind::Consumer(group)) => Ok((Cow::Borrowed(&**group), Vec::new())),
            Some(Kind::Classic(classic)) if beat.epoch == 0 => {
                let (group, records) = self.upgraded(&beat.group, classic)?;
                Ok((Cow::Owned(group), records))
            }
            None if beat.epoch == 0 => Ok((Cow::Owned(ConsumerGroup::default()), Vec::new())),
            Some(_) => not_found(format!("Group {} is not a consumer group.", beat.group)),
            None => not_found(format!("Consumer group {} not found.", beat.group)),
        }
    }

    /// Returns the session timeout and the heartbeat interval of a group in milliseconds.
    pub(super) fn consumer_timeouts(&self, group: &str) -> (i32, i32) {
        let settings = self.options.consumer.over(self.images.image().group_config(group));
        let ms = |duration: Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
        (ms(settings.consumer_session_timeout), ms(settings.consumer_heartbeat_interval))
    }

    fn expect_signs_of_life(
        &mut self,
        group: &Arc<str>,
        member: &ConsumerMember,
        before: &CurrentValue,
        current: &CurrentValue,
        now: Now,
    ) {
        let (session_ms, _) = self.consumer_timeouts(group);
        let key = Key::Session(Arc::clone(group), member.id.to_string());
        self.timers.set(key, now.after(session_ms), Due::Session);
        if before != current {
            let key = Key::Revocation(Arc::clone(group), member.id.to_string());
            if current.state == MemberState::UnrevokedPartitions {
                let due = Due::Revocation { epoch: current.epoch };
                self.timers.set(key, now.after(member.metadata.rebalance_timeout_ms), due);
            } else {
                self.timers.cancel(&key);
            }
        }
    }

    fn beat_reply(
        &self,
        beat: &ConsumerHeartbeat,
        before: &CurrentValue,
        current: CurrentValue,
        member: &ConsumerMember,
    ) -> ConsumerHeartbeatReply {
        let subscribes = beat.topics.is_some() || beat.regex.is_some();
        // A member that sends all fields has lost its state, and gets its whole assignment.
        let is_full = beat.rebalance_timeout_ms != -1 && subscribes && beat.owned.is_some();
        let is_told = beat.epoch == 0 || is_full || before.assigned != current.assigned;
        ConsumerHeartbeatReply {
            member_id: member.id.to_string(),
            epoch: current.epoch,
            heartbeat_interval_ms: self.consumer_timeouts(&beat.group).1,
            assignment: is_told.then(|| numbers(&current.assigned)),
        }
    }
}

/// Returns the member that sent the heartbeat. A new member is created; a static member that comes back replaces its old id.
fn find(draft: &mut Draft<'_>, beat: &ConsumerHeartbeat) -> Result<Arc<ConsumerMember>, ExplainedError> {
    let joins = beat.epoch == 0;
    let id = beat.member_id.as_str();
    let Some(instance) = &beat.instance_id else {
        return match draft.group().member(id) {
            Some(member) => check_epoch(member, beat).map(|()| Arc::clone(member)),
            None if joins => Ok(Arc::new(ConsumerMember::new(id.into()))),
            None => Err(ExplainedError::unknown_member(id, &beat.group)),
        };
    };
    match draft.group().static_member(instance).cloned() {
        None if joins => {
            let known = draft.group().member(id).cloned();
            Ok(known.unwrap_or_else(|| Arc::new(ConsumerMember::new(id.into()))))
        }
        None => Err(ExplainedError::unknown_instance(instance)),
        Some(old) if joins && !old.is_classic() && old.current.epoch != AWAY => {
            Err(ExplainedError::unreleased_instance(id, instance, &old.id))
        }
        Some(old) if joins => Ok(draft.replace(&old, id.into())),
        Some(member) if *member.id == *id => check_epoch(&member, beat).map(|()| member),
        Some(other) => Err(ExplainedError::fenced_instance(id, instance, &other.id)),
    }
}

/// Checks the member epoch. A member may be one epoch behind if it did not get the last response; it must then own a part of its
/// current assignment.
fn check_epoch(member: &ConsumerMember, beat: &ConsumerHeartbeat) -> Result<(), ExplainedError> {
    let current = &member.current;
    let has_only_its_own = || {
        beat.owned.as_ref().is_some_and(|owned| {
            owned.iter().all(|(topic, partitions)| {
                let own = current.assigned.get(topic);
                partitions.iter().all(|partition| own.is_some_and(|own| own.contains_key(partition)))
            })
        })
    };
    let fenced = |how: &str| {
        let (theirs, ours) = (beat.epoch, current.epoch);
        let message = format!(
            "The consumer group member has a {how} member epoch ({theirs}) than the one known by the group coordinator \
             ({ours}). The member must abandon all its partitions and rejoin."
        );
        Err(ExplainedError::new(GroupError::FencedMemberEpoch, message))
    };
    match beat.epoch.cmp(&current.epoch) {
        _ if beat.epoch == 0 => Ok(()),
        Ordering::Equal => Ok(()),
        Ordering::Greater => fenced("greater"),
        Ordering::Less if beat.epoch == current.previous_epoch && has_only_its_own() => Ok(()),
        Ordering::Less => fenced("smaller"),
    }
}

/// Returns the metadata of a member after the heartbeat. Fields that the heartbeat leaves out do not change.
fn updated(before: &ConsumerMemberValue, beat: &ConsumerHeartbeat) -> ConsumerMemberValue {
    let rebalance_timeout_ms = match beat.rebalance_timeout_ms {
        -1 => before.rebalance_timeout_ms,
        timeout => timeout,
    };
    ConsumerMemberValue {
        instance_id: beat.instance_id.clone().or_else(|| before.instance_id.clone()),
        rack: beat.rack.clone().or_else(|| before.rack.clone()),
        client_id: beat.client_id.clone(),
        client_host: beat.client_host.clone(),
        topics: beat.topics.clone().map_or_else(|| before.topics.clone(), |topics| topics.into_iter().collect()),
        regex: beat.regex.clone().unwrap_or_else(|| before.regex.clone()),
        rebalance_timeout_ms,
        assignor: beat.assignor.clone().or_else(|| before.assignor.clone()),
        classic: None,
    }
}
