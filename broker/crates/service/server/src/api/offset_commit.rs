//! OffsetCommit (8), versions 2 to 10: stores offsets. The response is sent when they are committed.
//!
//! - In versions 2 to 4 the client can set a retention time. Version 6 adds leader epochs, 7 group instance ids. From version 9
//!   on the error for a missing group is GROUP_ID_NOT_FOUND instead of ILLEGAL_GENERATION. Version 10 identifies topics by id
//!   (KIP-848).
//! - Partitions that do not exist are refused before the group coordinator is asked. The exception is a topic that is being
//!   restored, whose groups get their offsets before it exists.

use super::group_wire::{number, optional};
use super::once::merge_topics;
use super::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_coordinator::group::{CommitPartition, CommitTopic, GroupError, OffsetCommit, TopicOutcome};
use millrace_metadata::{Command, Image, NO_LEADER};
use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicId};
use millrace_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use millrace_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use millrace_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, TopicName};
use std::sync::Arc;
use std::time::Duration;

/// From this version on topics are identified by id.
const BY_ID: i16 = 10;
/// The longest time for which a commit waits for the newest metadata, on a fast network.
const CATCH_UP_TIME: Duration = Duration::from_millis(500);

pub(super) async fn handle(cx: RequestContext, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let version = cx.version;
    let image = cx.server.cluster.image();
    let mut outcomes = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    let refusal = cx.check_group(Operation::Read, &request.group_id).err();
    let is_administrative = refusal.is_none() && request.generation_id_or_member_epoch < 0;
    for topic in &request.topics {
        if is_administrative && let Some(ahead) = ahead_of_restore(&cx, &image, topic) {
            topics.push(ahead);
            continue;
        }
        let (refused, known) = sort_out(&cx, &image, offered(topic), version >= BY_ID, refusal);
        if !refused.partitions.is_empty() {
            outcomes.push(refused);
        }
        topics.extend(known);
    }
    if !topics.is_empty() {
        cx.note_consumer(&request.group_id);
        learn_of_new_leaders(&cx, &image, &topics).await;
        let commit = OffsetCommit {
            group: request.group_id.as_str().into(),
            generation: request.generation_id_or_member_epoch,
            member_id: request.member_id.as_str().to_owned(),
            instance_id: optional(request.group_instance_id.as_ref()),
            retention_time_ms: if version <= 4 { request.retention_time_ms } else { -1 },
            knows_group_id_not_found: version >= 9,
            topics: topics.clone(),
        };
        outcomes.extend(cx.server.groups.commit(commit).await.unwrap_or_else(|error| refuse_all(topics, error)));
    }
    // A topic that the request names several times gets one result, in which the refused partitions come first.
    let merged = merge_topics(outcomes.into_iter().map(|topic| ((topic.name, topic.id), topic.partitions)));
    let topics =
        merged.into_iter().map(|((name, id), partitions)| wire(TopicOutcome { name, id, partitions }, version));
    OffsetCommitResponse::default().with_topics(topics.collect())
}

/// Waits for the newest metadata if this node knows no leader of a partition.
///
/// The client may already have read from a new leader, whose log can have a cut. A commit that is stored without that cut would
/// count as one from before it, and move back.
pub(super) async fn learn_of_new_leaders(cx: &RequestContext, image: &Image, topics: &[CommitTopic]) {
    let lacks_leader = |topic: &CommitTopic| {
        let Some(source) = image.topic_by_id(topic.id).map(|known| image.source(known)) else { return false };
        let mut logs =
            topic.partitions.iter().filter_map(|commit| source.partition(PartitionId::new(commit.partition)));
        logs.any(|log| log.leader == NO_LEADER)
    };
    let cluster = &cx.server.cluster;
    if topics.iter().any(lacks_leader) && cluster.live_controller().is_some() {
        // Without an answer the commit is stored all the same. At worst, the group then reads some records again.
        let _ = tokio::time::timeout(cluster.stretch(CATCH_UP_TIME), cluster.propose(Command::BARRIER)).await;
    }
}

/// Returns the offsets of a topic that is being restored, if the caller could have begun that.
fn ahead_of_restore(cx: &RequestContext, image: &Image, topic: &OffsetCommitRequestTopic) -> Option<CommitTopic> {
    let name = topic.name.as_str();
    let (id, _) = image.topics_being_restored().find(|(_, restored)| *restored == name)?;
    if image.topic(name).is_some()
        || !cx.holds_on_cluster(Operation::Alter)
        || !cx.allows(Operation::Read, Resource::topic(name))
    {
        return None;
    }
    let mut ahead = CommitTopic { id, ..offered(topic) };
    // The leader epochs of the new topic begin anew.
    for partition in &mut ahead.partitions {
        partition.leader_epoch = LeaderEpoch::NONE;
    }
    Some(ahead)
}

fn offered(topic: &OffsetCommitRequestTopic) -> CommitTopic {
    let partitions = topic.partitions.iter().map(|partition| CommitPartition {
        partition: partition.partition_index,
        offset: Offset::new(partition.committed_offset),
        leader_epoch: LeaderEpoch::new(partition.committed_leader_epoch),
        metadata: optional(partition.committed_metadata.as_ref()),
    });
    CommitTopic { name: topic.name.as_str().into(), id: TopicId::new(topic.topic_id), partitions: partitions.collect() }
}

/// Returns the refused partitions of a topic, and those to store, both with its name and its id. `refusal` is that of the
/// group.
pub(super) fn sort_out(
    cx: &RequestContext,
    image: &Image,
    mut offered: CommitTopic,
    is_by_id: bool,
    refusal: Option<GroupError>,
) -> (TopicOutcome, Option<CommitTopic>) {
    let topic = if is_by_id { image.topic_by_id(offered.id) } else { image.topic(&offered.name) };
    match topic {
        Some(topic) if is_by_id => offered.name = topic.name.as_str().into(),
        Some(topic) => offered.id = topic.id,
        None => {}
    }
    let refusal = refusal.or_else(|| match topic {
        None if is_by_id => Some(GroupError::UnknownTopicId),
        _ => (!cx.allows(Operation::Read, Resource::topic(&offered.name))).then_some(GroupError::TopicNotAuthorized),
    });
    let exists = |index| topic.is_some_and(|topic| image.source(topic).partition(PartitionId::new(index)).is_some());
    let refused = offered.partitions.extract_if(.., |it| refusal.is_some() || !exists(it.partition));
    let partitions = refused.map(|it| (it.partition, refusal.or(Some(GroupError::UnknownTopic)))).collect();
    let outcome = TopicOutcome { name: Arc::clone(&offered.name), id: offered.id, partitions };
    (outcome, Some(offered).filter(|topic| !topic.partitions.is_empty()))
}

fn refuse_all(topics: Vec<CommitTopic>, error: GroupError) -> Vec<TopicOutcome> {
    let refused = |topic: CommitTopic| TopicOutcome {
        name: topic.name,
        id: topic.id,
        partitions: topic.partitions.into_iter().map(|partition| (partition.partition, Some(error))).collect(),
    };
    topics.into_iter().map(refused).collect()
}

fn wire(topic: TopicOutcome, version: i16) -> OffsetCommitResponseTopic {
    let partition = |(partition, error): (i32, Option<GroupError>)| {
        OffsetCommitResponsePartition::default().with_partition_index(partition).with_error_code(number(error))
    };
    let response = OffsetCommitResponseTopic::default();
    let response = if version >= BY_ID {
        response.with_topic_id(topic.id.get())
    } else {
        response.with_name(TopicName(text(&topic.name)))
    };
    response.with_partitions(topic.partitions.into_iter().map(partition).collect())
}
