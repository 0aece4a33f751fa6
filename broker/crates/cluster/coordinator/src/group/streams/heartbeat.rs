//! StreamsGroupHeartbeat: members bring the topology, get their tasks, and keep their sessions alive.

use super::assign::{Candidate, Copies, assign};
use super::members::{check_epoch, known, of_group, store};
use super::plan::{self, Plan};
use super::tasks::{Phase, Task, Tasks};
use super::{AWAY, Draft, LEFT, Member, Report, StreamsGroup, Transient, describe, reconcile, validate};
use crate::group::classic::{State, Token};
use crate::group::machine::{GroupMachine, GroupStep, Now, Reply};
use crate::group::records::{GroupRecord, StreamsRecord};
use crate::group::timers::Tick;
use crate::group::types::{ExplainedError, GroupError, StreamsHeartbeat, StreamsHeartbeatReply};
use millrace_config::kafka_keys::StreamsOptions;
use millrace_metadata::Image;
use millrace_model::IntoOrdered as _;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::streams_group_heartbeat_request::{TaskOffset, Topology};
use millrace_protocol::messages::streams_group_heartbeat_response::Status;
use millrace_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use millrace_protocol::stored::streams_group_metadata_value::LastAssignmentConfig;
use millrace_protocol::stored::{StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyValue};
use std::collections::BTreeMap;
use std::sync::Arc;

const STALE_TOPOLOGY: i8 = 0;
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;
const MISSING_CLIENT_TAGS: i8 = 6;

/// The heartbeat interval of a member that is about to get tasks.
const SOON_MS: i32 = 500;
/// How often members report their offsets, and how often while they have warm-up tasks.
const REPORT_MS: [i32; 2] = [60_000, 1_000];
/// A warm-up task whose lag is not reported for this long has nothing to restore.
const UNREPORTED_MS: Tick = 15_000;

impl GroupMachine {
    pub(in crate::group) fn streams_heartbeat(&mut self, token: Token, beat: &StreamsHeartbeat, now: Now) -> GroupStep {
        let (request, id) = (&beat.request, Arc::from(beat.request.group_id.as_str()));
        let step = validate::request(request).and_then(|()| match request.member_epoch {
            LEFT | AWAY => {
                let response = StreamsGroupHeartbeatResponse::default().with_member_id(request.member_id.clone());
                let reply = StreamsHeartbeatReply {
                    response: response.with_member_epoch(request.member_epoch),
                    missing: Vec::new(),
                };
                let records = self.streams_leave(&id, request)?;
                Ok(store(&id, records, [(token, Reply::StreamsHeartbeat(Ok(Box::new(reply))))]))
            }
            _ => self.streams_beat(token, &id, beat, now),
        });
        step.unwrap_or_else(|error| GroupStep::reply(token, Reply::StreamsHeartbeat(Err(error))))
    }

    fn streams_beat(
        &mut self,
        token: Token,
        id: &Arc<str>,
        beat: &StreamsHeartbeat,
        now: Now,
    ) -> Result<GroupStep, ExplainedError> {
        let (request, image) = (&beat.request, self.images.image());
        let (options, member_id) =
            (self.options.streams.over(image.group_config(id)), Arc::from(request.member_id.as_str()));
        // An application that has used the classic protocol keeps its offsets.
        let is_joining = request.member_epoch == 0;
        let converts = is_joining
            && self.groups.get(id).and_then(|group| group.classic()).is_some_and(|it| it.state() == State::Empty);
        let not_found = || ExplainedError::new(GroupError::GroupIdNotFound, format!("Streams group {id} not found."));
        let group = if converts { None } else { self.streams_group(id)?.cloned() };
        let mut draft = Draft {
            group: group.or_else(|| is_joining.then(StreamsGroup::default)).ok_or_else(not_found)?,
            records: Vec::new(),
        };
        let (owned, is_first) = (validate::owned(request), draft.group.is_empty());
        match is_joining {
            true => draft.admit(&member_id, request.instance_id.as_deref(), options.max_size)?,
            false => check_epoch(&known(&draft.group, request)?.current, request.member_epoch, owned.as_ref())?,
        }
        let has_changed = draft.update(&member_id, beat);
        let topology = draft.adopt(request.topology.as_ref())?;
        let plan = Plan::of(&topology.subtopologies, &image)?;
        owned.iter().filter(|_| plan.obstacle.is_none()).try_for_each(|owned| validate::tasks(owned, &plan))?;

        let transient = self.transients.entry(Arc::clone(id)).or_default();
        if is_first {
            *transient = Transient { delayed_until: now.after(options.initial_delay_ms), ..Transient::default() };
        }
        transient.hear(&member_id, request, &draft.group, &plan, now);
        let mut round = Round { draft, transient, options: &options, image: &image, plan, now };
        round.renew(&member_id, &topology, has_changed);
        round.retarget();
        let (before, member) = round.reconcile(&member_id, owned.as_ref());
        let response = round.respond(request, &before, &member);

        let (records, missing) = (round.draft.records, round.plan.missing);
        let begins_revoking = member.current.phase == Phase::Revoking && member.current != before.current;
        self.expect_streams_member(id, &member_id, begins_revoking.then_some(&*member), now);
        let former = converts.then(|| GroupRecord::Group { group: Arc::clone(id), value: None });
        let reply = Reply::StreamsHeartbeat(Ok(Box::new(StreamsHeartbeatReply { response, missing })));
        Ok(GroupStep::store(former.into_iter().chain(of_group(id, records)).collect(), [(token, reply)]))
    }
}

impl Draft {
    /// Returns the topology of the group. The first member brings it, and later ones must have the same or an older one.
    fn adopt(&mut self, brought: Option<&Topology>) -> Result<Arc<StreamsGroupTopologyValue>, ExplainedError> {
        let by_id = |topology: &StreamsGroupTopologyValue| -> BTreeMap<_, _> {
            topology.subtopologies.iter().map(|it| (it.subtopology_id.clone(), it.clone())).into_map()
        };
        let brought =
            brought.map(|it| StreamsGroupTopologyValue { epoch: it.epoch, subtopologies: it.subtopologies.clone() });
        match (&self.group.topology, brought) {
            (None, brought @ Some(_)) => self.push(StreamsRecord::Topology(brought)),
            (Some(own), Some(other))
                if other.epoch > own.epoch || other.epoch == own.epoch && by_id(own) != by_id(&other) =>
            {
                return Err(ExplainedError::new(GroupError::InvalidRequest, "Topology updates are not supported yet."));
            }
            _ => {}
        }
        let lost =
            || ExplainedError::new(GroupError::FencedMemberEpoch, "The group has no topology. The member must rejoin.");
        self.group.topology.clone().ok_or_else(lost)
    }
}

impl Transient {
    /// Notes what a heartbeat says besides the stored state of its member.
    fn hear(
        &mut self,
        member: &Arc<str>,
        beat: &StreamsGroupHeartbeatRequest,
        group: &StreamsGroup,
        plan: &Plan,
        now: Now,
    ) {
        if beat.shutdown_application {
            self.shutdown_by.get_or_insert_with(|| Arc::clone(member));
        }
        if beat.member_epoch == 0 {
            self.reports.retain(|member, _| group.members.contains_key(member));
        }
        let exists = |it: &&TaskOffset| {
            plan.shapes.get(&it.subtopology_id).is_some_and(|shape| (0..shape.tasks).contains(&it.partition))
        };
        let by_task = |offsets: &[TaskOffset]| {
            offsets.iter().filter(exists).map(|it| ((it.subtopology_id.clone(), it.partition), it.offset)).into_map()
        };
        if let Some(offsets) = &beat.task_offsets {
            self.reports.entry(Arc::clone(member)).or_default().offsets = by_task(offsets);
        }
        let Some(report) = self.reports.get_mut(member) else { return };
        if let Some(ends) = &beat.task_end_offsets {
            report.ends = by_task(ends);
        }
        let warmups = group.members.get(member).into_iter().flat_map(|member| &member.current.assigned.warmup);
        report.warming_since =
            warmups.map(|task| (task.clone(), report.warming_since.get(task).copied().unwrap_or(now.tick))).into_map();
    }
}

impl Report {
    fn is_caught_up(&self, task: &Task, acceptable_lag: i64, now: Now) -> bool {
        let known = |offsets: &BTreeMap<Task, i64>| offsets.get(task).copied().filter(|it| (0..i64::MAX).contains(it));
        match known(&self.ends) {
            Some(end) => end - known(&self.offsets).unwrap_or(0) <= acceptable_lag,
            None => self.warming_since.get(task).is_some_and(|since| now.tick >= since + UNREPORTED_MS),
        }
    }
}

/// The work on a valid heartbeat.
struct Round<'a> {
    draft: Draft,
    transient: &'a mut Transient,
    options: &'a StreamsOptions,
    image: &'a Image,
    plan: Plan,
    now: Now,
}

impl Round<'_> {
    /// Begins a new epoch if anything has changed on which the assignment depends.
    fn renew(&mut self, member: &str, topology: &StreamsGroupTopologyValue, has_changed: bool) {
        let (group, options) = (&self.draft.group, self.options);
        let config = |key, value: String| LastAssignmentConfig {
            key: StrBytes::from_static_str(key),
            value: StrBytes::from_string(value),
        };
        let tags = (!options.tags.is_empty()).then(|| config("rack.aware.assignment.tags", options.tags.join(",")));
        let configs = [config("num.standby.replicas", options.standbys.to_string())].into_iter().chain(tags).collect();
        let value = (group.value.clone())
            .with_metadata_hash(plan::hash(&topology.subtopologies, self.image))
            .with_validated_topology_epoch(if self.plan.obstacle.is_none() { topology.epoch } else { -1 })
            .with_last_assignment_configs(Some(configs));
        let mut warmups = group.targets.get(member).into_iter().flat_map(|target| &target.warmup);
        // A member that no longer reports gets its tasks without a warm-up.
        let report = self.transient.reports.get(member);
        let is_warm =
            warmups.any(|task| report.is_none_or(|it| it.is_caught_up(task, options.acceptable_lag, self.now)));
        if has_changed || is_warm || value != group.value {
            self.draft.renew(value);
        }
    }

    fn delay_ms(&self) -> i32 {
        i32::try_from(self.transient.delayed_until.saturating_sub(self.now.tick)).unwrap_or(i32::MAX)
    }

    /// Computes the targets for a new epoch.
    fn retarget(&mut self) {
        let group = &self.draft.group;
        if group.target_epoch >= group.value.epoch || self.delay_ms() > 0 {
            return;
        }
        let processes: Vec<_> =
            group.members.values().map(|it| &it.metadata.process_id).into_set().into_iter().collect();
        let candidates: Vec<_> =
            group.members.iter().map(|(id, member)| self.candidate(id, member, &processes)).collect();
        let targets = assign(
            &self.plan.shapes,
            &candidates,
            Copies { standbys: self.options.standbys, warmups: self.options.warmups },
        );
        let changed = group
            .members
            .keys()
            .zip(targets)
            .filter(|(id, target)| group.targets.get(*id).is_none_or(|it| **it != *target));
        let mut records: Vec<_> =
            changed.map(|(id, target)| StreamsRecord::Target(Arc::clone(id), Some(target.to_target()))).collect();
        let (assignment_epoch, assignment_timestamp) = (group.value.epoch, self.now.wall.get());
        records.push(StreamsRecord::TargetEpoch(Some(StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp,
        })));
        records.into_iter().for_each(|record| self.draft.push(record));
    }

    fn candidate(&self, id: &str, member: &Member, processes: &[&StrBytes]) -> Candidate {
        let (report, before) = (
            self.transient.reports.get(id),
            self.draft.group.targets.get(id).map(|it| Tasks::clone(it)).unwrap_or_default(),
        );
        let caught_up = report.map(|report| {
            let tasks = report.ends.keys().chain(report.warming_since.keys());
            tasks.filter(|task| report.is_caught_up(task, self.options.acceptable_lag, self.now)).cloned().into_set()
        });
        let tag = |key: &String| {
            member.metadata.client_tags.iter().find(|tag| *tag.key == **key).map(|tag| tag.value.clone())
        };
        Candidate {
            process: processes.binary_search(&&member.metadata.process_id).unwrap_or_default(),
            tags: self.options.tags.iter().map(tag).collect(),
            has_state: report.iter().flat_map(|report| report.offsets.keys().cloned()).into_set(),
            before,
            caught_up,
        }
    }

    /// Returns the member before and after its next step.
    fn reconcile(&mut self, id: &Arc<str>, owned: Option<&Tasks>) -> (Arc<Member>, Arc<Member>) {
        let member = |group: &StreamsGroup| group.members.get(id).cloned().unwrap_or_default();
        let before = member(&self.draft.group);
        let current = reconcile::step(&self.draft.group, id, &before, owned);
        if current != before.current {
            self.draft.push(StreamsRecord::Current(Arc::clone(id), Some(current.to_stored())));
        }
        (before, member(&self.draft.group))
    }

    fn respond(
        &self,
        beat: &StreamsGroupHeartbeatRequest,
        before: &Member,
        member: &Member,
    ) -> StreamsGroupHeartbeatResponse {
        let (current, options) = (&member.current, self.options);
        let soon = match self.delay_ms() {
            _ if current.phase == Phase::Awaiting || !self.plan.missing.is_empty() => SOON_MS,
            0 => i32::MAX,
            delay => delay.max(SOON_MS / 5),
        };
        let mut response = StreamsGroupHeartbeatResponse::default()
            .with_member_id(beat.member_id.clone())
            .with_member_epoch(current.epoch)
            .with_heartbeat_interval_ms(options.heartbeat_interval_ms.min(soon))
            .with_task_offset_interval_ms(if current.assigned.warmup.is_empty() { REPORT_MS[0] } else { REPORT_MS[1] })
            .with_acceptable_recovery_lag(options.acceptable_lag)
            .with_status(Some(self.statuses(member)));
        // A member that says what it owns, and lacks something, may not have got the last response.
        let is_behind = beat.member_epoch != before.current.epoch
            || validate::owned(beat).is_some_and(|owned| owned != current.assigned);
        if beat.member_epoch == 0 || is_behind || current.assigned != before.current.assigned {
            [response.active_tasks, response.standby_tasks, response.warmup_tasks] =
                current.assigned.to_ids().map(Some);
        }
        let (epoch, endpoints) = describe::endpoints(&self.draft.group, self.image);
        response
            .with_endpoint_information_epoch(epoch)
            .with_partitions_by_user_endpoint((epoch != beat.endpoint_information_epoch).then_some(endpoints))
    }

    fn statuses(&self, member: &Member) -> Vec<Status> {
        let (own, epoch) =
            (member.metadata.topology_epoch, self.draft.group.topology.as_ref().map_or(0, |it| it.epoch));
        let stale = (own < epoch).then(|| {
            (STALE_TOPOLOGY, format!("The member's topology epoch {own} is behind the group's topology epoch {epoch}."))
        });
        let delayed = (self.delay_ms() > 0).then(|| {
            (ASSIGNMENT_DELAYED, "Assignment delayed due to the configured initial rebalance delay.".to_owned())
        });
        let shutdown = self.transient.shutdown_by.as_ref().map(|member| {
            (SHUTDOWN_APPLICATION, format!("Streams group member {member} encountered a fatal error and requested a shutdown for the entire application."))
        });
        let lacking: Vec<_> = self
            .options
            .tags
            .iter()
            .filter(|key| member.metadata.client_tags.iter().all(|tag| *tag.key != ***key))
            .map(String::as_str)
            .collect();
        let untagged = (!lacking.is_empty()).then(|| {
            let keys = lacking.join(", ");
            (MISSING_CLIENT_TAGS, format!("Missing required client tags for rack-aware standby assignment: [{keys}]. Configure them via 'client.tag.<tagKey>' in your Streams config."))
        });
        let all = [stale, delayed, self.plan.obstacle.clone(), shutdown, untagged].into_iter().flatten();
        all.map(|(status_code, detail)| Status { status_code, status_detail: StrBytes::from_string(detail) }).collect()
    }
}
