//! Checks the form of a StreamsGroupHeartbeat request. The messages are Kafka's.

use super::AWAY;
use super::plan::Plan;
use super::tasks::{Tasks, from_ids};
use crate::group::LONGEST;
use crate::group::types::{ExplainedError, GroupError};
use millrace_model::IntoOrdered as _;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::StreamsGroupHeartbeatRequest;
use millrace_protocol::messages::streams_group_heartbeat_request::Subtopology;

/// The most subtopologies, and the most repartition topics that they read. Each heartbeat derives the topics from them.
const MOST_SUBTOPOLOGIES: usize = 1_000;

pub(super) fn request(beat: &StreamsGroupHeartbeatRequest) -> Result<(), ExplainedError> {
    let is_empty = |text: &Option<StrBytes>| text.as_ref().is_some_and(|text| text.is_empty());
    let roles = [&beat.active_tasks, &beat.standby_tasks, &beat.warmup_tasks];
    let lacks = roles.map(|tasks| tasks.as_ref().is_some_and(Vec::is_empty));
    let reason = match beat.member_epoch {
        _ if beat.member_id.is_empty() => "MemberId can't be empty.",
        _ if beat.group_id.is_empty() => "GroupId can't be empty.",
        _ if is_empty(&beat.instance_id) => "InstanceId can't be empty.",
        _ if is_empty(&beat.rack_id) => "RackId can't be empty.",
        _ if beat.member_id.len().max(beat.group_id.len()) > LONGEST => "A text is longer than what can be stored.",
        0 if beat.rebalance_timeout_ms == -1 => "RebalanceTimeoutMs must be provided in first request.",
        0 if !lacks[0] => "ActiveTasks must be empty when (re-)joining.",
        0 if !lacks[1] => "StandbyTasks must be empty when (re-)joining.",
        0 if !lacks[2] => "WarmupTasks must be empty when (re-)joining.",
        0 => match &beat.topology {
            Some(it) => return topology(&it.subtopologies),
            None => "Topology must be non-null when (re-)joining.",
        },
        AWAY if beat.instance_id.is_none() => "InstanceId can't be null.",
        epoch @ ..AWAY => &format!("MemberEpoch is {epoch}, but must be greater than or equal to -2."),
        _ if roles.iter().any(|it| it.is_some() != beat.active_tasks.is_some()) => {
            "If one task-type is non-null, all must be non-null."
        }
        _ if beat.topology.is_some() => "Topology can only be provided when (re-)joining.",
        _ => return Ok(()),
    };
    Err(ExplainedError::new(GroupError::InvalidRequest, reason))
}

fn topology(subtopologies: &[Subtopology]) -> Result<(), ExplainedError> {
    let invalid = |reason: String| Err(ExplainedError::new(GroupError::InvalidTopology, reason));
    if let Some(topic) =
        subtopologies.iter().flat_map(|it| &it.state_changelog_topics).find(|topic| topic.partitions != 0)
    {
        let (name, partitions) = (topic.name.as_str(), topic.partitions);
        return invalid(format!(
            "Changelog topic {name} must have an undefined partition count, but it is set to {partitions}."
        ));
    }
    if subtopologies.iter().any(|it| !it.source_topic_regex.is_empty()) {
        let reason = "Regular expressions for source topics are not supported yet.";
        return Err(ExplainedError::new(GroupError::InvalidRequest, reason));
    }
    match subtopologies.iter().map(|it| &it.subtopology_id).into_set().len() {
        ids if ids < subtopologies.len() => invalid("Two subtopologies have the same id.".to_owned()),
        ids if ids.max(subtopologies.iter().map(|it| it.repartition_source_topics.len()).sum())
            > MOST_SUBTOPOLOGIES =>
        {
            invalid(format!("The topology has more than {MOST_SUBTOPOLOGIES} subtopologies or repartition topics."))
        }
        _ => Ok(()),
    }
}

/// Returns the tasks that a member owns, if it says so.
pub(super) fn owned(beat: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    let [active, standby, warmup] =
        [&beat.active_tasks, &beat.standby_tasks, &beat.warmup_tasks].map(|it| it.as_deref().map(from_ids));
    Some(Tasks { active: active?, standby: standby?, warmup: warmup? })
}

/// Checks that the tasks which a member owns exist.
pub(super) fn tasks(owned: &Tasks, plan: &Plan) -> Result<(), ExplainedError> {
    for (id, partition) in owned.active.iter().chain(owned.copies()) {
        let reason = match plan.shapes.get(id).map(|shape| shape.tasks) {
            None => format!("Subtopology {id} does not exist in the topology."),
            Some(tasks) if (0..tasks).contains(partition) => continue,
            Some(tasks) => format!(
                "Task {partition} for subtopology {id} is invalid. Number of tasks for this subtopology: {tasks}"
            ),
        };
        return Err(ExplainedError::new(GroupError::InvalidRequest, reason));
    }
    Ok(())
}
