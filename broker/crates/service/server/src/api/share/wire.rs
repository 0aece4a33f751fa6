//! Shared by the requests of share groups: who may send them, their acknowledgements, and their errors.

use crate::api::errors::{self, Refusal};
use crate::api::leaders::CurrentLeaders;
use crate::api::{RequestContext, text};
use futures::future::join_all;
use millrace_access::{Operation, Resource};
use millrace_metadata::{Feature, Image};
use millrace_model::{Offset, PartitionId, TopicId, TopicPartition};
use millrace_protocol::messages::BrokerId;
use millrace_protocol::messages::share_fetch_request::AcknowledgementBatch;
use millrace_protocol::messages::share_fetch_response::{AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint};
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_share::{Acknowledgement, Acquired, QueueError, Session};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The epochs with which a request opens and closes its session.
pub(super) const OPEN: i32 = 0;
pub(super) const CLOSE: i32 = -1;

pub(super) fn refusal(error: QueueError) -> Refusal {
    let code = match error {
        QueueError::UnknownTopic => ErrorCode::UnknownTopicId,
        QueueError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        QueueError::NotLeader => ErrorCode::NotLeaderOrFollower,
        QueueError::NotHeld(_) | QueueError::Replaced => ErrorCode::InvalidRecordState,
        QueueError::Invalid(_) => ErrorCode::InvalidRequest,
        QueueError::NotStored => ErrorCode::CoordinatorNotAvailable,
        QueueError::Unreadable(_) | QueueError::Damaged(_) => ErrorCode::KafkaStorageError,
        QueueError::NoState(_) | QueueError::Halted | QueueError::Full => ErrorCode::UnknownServerError,
        QueueError::OtherReader => ErrorCode::TopicAuthorizationFailed,
        QueueError::SessionNotFound => ErrorCode::ShareSessionNotFound,
        QueueError::SessionEpoch => ErrorCode::InvalidShareSessionEpoch,
        QueueError::SessionLimit => ErrorCode::ShareSessionLimitReached,
    };
    (code, Some(text(error.to_string())))
}

/// Gives a refusal by ACLs the message that Kafka has in some responses.
pub(super) fn with_message((code, message): Refusal) -> Refusal {
    (code, message.or(Some(text(errors::GROUP_AUTHORIZATION_FAILED))))
}

pub(super) fn invalid(message: &'static str) -> Refusal {
    (ErrorCode::InvalidRequest, Some(StrBytes::from_static_str(message)))
}

pub(super) fn acquired(Acquired { offsets, count }: Acquired) -> AcquiredRecords {
    AcquiredRecords { first_offset: offsets.start.get(), last_offset: offsets.end.get() - 1, delivery_count: count }
}

impl RequestContext {
    /// Fails unless the cluster has share groups and the caller may do this with the group.
    pub(super) fn admit_to_share_group(&self, operation: Operation, group: &str) -> Result<(), Refusal> {
        self.require(Feature::Share)?;
        self.allows(operation, Resource::group(group)).then_some(()).ok_or((ErrorCode::GroupAuthorizationFailed, None))
    }

    /// Returns the group and the member of a request, if the caller may read as them.
    pub(super) fn share_member<'a>(
        &self,
        group: Option<&'a str>,
        member: Option<&'a str>,
    ) -> Result<(&'a str, &'a str), Refusal> {
        let group = group.ok_or_else(|| invalid("Invalid group id in the request."))?;
        self.admit_to_share_group(Operation::Read, group)?;
        if group.len() > i16::MAX as usize {
            return Err(invalid("Invalid group id in the request."));
        }
        let member = member.filter(|member| (1..=36).contains(&member.encode_utf16().count()));
        Ok((group, member.ok_or_else(|| invalid("Invalid member id in the request."))?))
    }

    /// Fails unless the caller may read a partition that exists.
    pub(super) fn check_shared(&self, image: &Image, at: TopicPartition) -> Result<(), Refusal> {
        let (server, topic) = (&self.server, image.topic_by_id(at.topic).ok_or((ErrorCode::UnknownTopicId, None))?);
        let known = server.authorizer.is_on().then(|| server.partitions.topic(at.topic)).flatten();
        match server.refuses_records(
            (&self.connection, &self.caller),
            Operation::Read,
            known.as_deref(),
            (at.topic, Some(&topic.name)),
        ) {
            Some(error) => Err((error, None)),
            None => {
                image.source(topic).partition(at.partition).map(drop).ok_or((ErrorCode::UnknownTopicOrPartition, None))
            }
        }
    }

    /// Applies acknowledgements now. The future returns the outcome for each partition when they are stored.
    pub(super) fn acknowledge(
        &self,
        session: &Session,
        all: BTreeMap<TopicPartition, Vec<Acknowledgement>>,
        may_renew: bool,
    ) -> impl Future<Output = Vec<(TopicPartition, Result<(), Refusal>)>> + use<> {
        let image = self.server.cluster.image();
        let each = all.into_iter().map(|(at, acknowledgements)| {
            let stored = self.check_shared(&image, at).and_then(|()| {
                Acknowledgement::check(&acknowledgements, may_renew).map_err(refusal)?;
                self.server.queues.acknowledge(&session.key(at), &session.member, &acknowledgements).map_err(refusal)
            });
            async move { (at, async { stored?.await.map_err(refusal) }.await) }
        });
        join_all(each.collect::<Vec<_>>())
    }

    /// Returns the lock duration of a group.
    pub(super) fn lock_ms(&self, image: &Image, group: &str) -> i32 {
        let default = self.server.settings.groups.share.lock_ms;
        millrace_config::kafka_keys::own_config(image.group_config(group), "share.record.lock.duration.ms", default)
    }
}

pub(super) const fn partition(topic: Uuid, index: i32) -> TopicPartition {
    TopicPartition { topic: TopicId::new(topic), partition: PartitionId::new(index) }
}

/// Returns the acknowledgements of each partition that has some. Those of one that is named twice follow each other.
pub(super) fn acknowledgements(
    partitions: impl Iterator<Item = (TopicPartition, Vec<AcknowledgementBatch>)>,
) -> BTreeMap<TopicPartition, Vec<Acknowledgement>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (at, batches) in partitions.filter(|(_, batches)| !batches.is_empty()) {
        all.entry(at).or_default().extend(batches.into_iter().map(|batch| Acknowledgement {
            first: Offset::new(batch.first_offset),
            last: Offset::new(batch.last_offset),
            types: batch.acknowledge_types,
        }));
    }
    all
}

/// Returns the leader of a partition if the error says that the client knows another one.
pub(super) fn leader(leaders: &mut CurrentLeaders<'_>, at: TopicPartition, error: i16) -> LeaderIdAndEpoch {
    let found = match ErrorCode::from_code(error) {
        Some(ErrorCode::None) => return LeaderIdAndEpoch::default(),
        Some(error @ ErrorCode::NotLeaderOrFollower) => leaders.for_error(error, (at.topic, ""), at.partition),
        // Kafka leaves 0 here. With that, franz-go moves the partition to a broker 0 and stalls.
        _ => None,
    };
    let (leader_id, leader_epoch) = found.map_or((-1, -1), |(node, epoch)| (node.get(), epoch.get()));
    LeaderIdAndEpoch { leader_id, leader_epoch }
}

pub(super) fn endpoints(leaders: &CurrentLeaders<'_>) -> Vec<NodeEndpoint> {
    let endpoints = leaders.endpoints().into_iter();
    endpoints
        .map(|it| NodeEndpoint {
            node_id: BrokerId(it.node.get()),
            host: text(it.host),
            port: it.port.into(),
            rack: it.rack.map(text),
        })
        .collect()
}

/// Groups results by their topics. They must be in order.
pub(super) fn by_topic<P>(results: impl IntoIterator<Item = (TopicPartition, P)>) -> Vec<(Uuid, Vec<P>)> {
    let mut topics = Vec::<(Uuid, Vec<P>)>::new();
    for (at, result) in results {
        match topics.last_mut().filter(|(id, _)| *id == at.topic.get()) {
            Some((_, partitions)) => partitions.push(result),
            None => topics.push((at.topic.get(), vec![result])),
        }
    }
    topics
}
