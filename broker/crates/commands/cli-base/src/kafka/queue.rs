//! A member of a share group that reads one topic, and the counts of a share group.

use super::records::{self, MAX_BYTES, Record};
use super::{FETCH_WAIT_MS, Kafka, Reply, check, named};
use futures::future::BoxFuture;
use millrace_client::{ClientError, CoordinatorKind, Destination, QueueRefusal, group_id, text, topic_name};
use millrace_model::{Batch, Offset, PartitionId, Random, SystemRandom, TopicId, duration_of};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use millrace_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use millrace_protocol::messages::share_fetch_response::PartitionData;
use millrace_protocol::messages::{
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use millrace_protocol::queues::QueueCounts;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The epoch with which a member leaves, or closes a session.
const LAST: i32 = -1;
const ACCEPT: i8 = 1;
/// The mode in which a fetch gets no more records than it asks for.
const RECORD_LIMIT: i8 = 1;

impl Kafka {
    /// Creates the queue of a topic, unless the group reads that topic already.
    pub fn ensure_queue<'a>(&'a mut self, group: &'a str, topic: &'a str) -> Reply<'a, Result<(), QueueRefusal>> {
        Box::pin(async move { self.client.retry(&self.retry(), || self.client.ensure_queue(group, topic)).await })
    }

    /// Returns the counts of each partition that a share group reads. The start offset is -1 before its first fetch.
    pub fn queue_counts<'a>(&'a mut self, group: &'a str) -> Reply<'a, BTreeMap<(String, i32), QueueCounts>> {
        Box::pin(async move {
            let attempt = || async {
                let coordinator = self.client.coordinator(CoordinatorKind::Group, group).await?;
                let counted = self.client.queue_counts(coordinator, group).await?;
                let mut all = BTreeMap::new();
                for (partition, counts) in counted {
                    all.insert(partition, counts?);
                }
                Ok::<_, ClientError>(all)
            };
            self.client.retry(&self.retry(), attempt).await
        })
    }
}

/// Records that a member holds, all from one broker.
#[derive(Debug)]
pub struct Delivery {
    /// The records.
    pub records: Vec<Record>,
    leader: Destination,
    acquired: Vec<AcknowledgePartition>,
}

/// A member of a share group.
#[derive(Debug)]
pub struct Worker<'a> {
    group: &'a str,
    topic: &'a str,
    id: String,
    epoch: i32,
    next_heartbeat: Instant,
    topic_id: TopicId,
    partitions: Vec<i32>,
    /// The next epoch of the session on each broker.
    sessions: BTreeMap<Destination, i32>,
    /// The number of fetches. Each begins with another broker.
    turn: usize,
}

impl<'a> Worker<'a> {
    /// Creates a member, which joins with its first fetch.
    pub fn new(group: &'a str, topic: &'a str) -> Self {
        let (id, next_heartbeat) = (SystemRandom.uuid().to_string(), Instant::now());
        let (partitions, sessions) = (Vec::new(), BTreeMap::new());
        Self {
            group,
            topic,
            id,
            epoch: 0,
            next_heartbeat,
            topic_id: TopicId::NIL,
            partitions,
            sessions,
            turn: SystemRandom.u64() as u16 as usize,
        }
    }

    async fn heartbeat(&mut self, kafka: &mut Kafka) -> Result<(), ClientError> {
        let request = ShareGroupHeartbeatRequest {
            group_id: group_id(self.group),
            member_id: text(&self.id),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: (self.epoch == 0).then(|| vec![topic_name(self.topic)]),
        };
        let checked = |answer: &ShareGroupHeartbeatResponse| check(answer.error_code, answer.error_message.as_ref());
        let answer = kafka.ask_coordinator(self.group, &request, checked).await.inspect_err(|_| self.epoch = 0)?;
        self.epoch = answer.member_epoch;
        self.next_heartbeat = Instant::now() + duration_of(answer.heartbeat_interval_ms);
        if let Some(topic) = answer.assignment.map(|it| it.topic_partitions.into_iter().next().unwrap_or_default()) {
            (self.topic_id, self.partitions) = (TopicId::new(topic.topic_id), topic.partitions);
        }
        Ok(())
    }

    /// Gets up to `most` records. If there are none, waits for up to half a second.
    ///
    /// It asks one broker after the other, because records that it gave back would count as failed.
    pub fn fetch<'f>(&'f mut self, kafka: &'f mut Kafka, most: usize) -> Reply<'f, Option<Delivery>> {
        Box::pin(async move {
            if self.epoch == 0 || Instant::now() >= self.next_heartbeat {
                self.heartbeat(kafka).await?;
            }
            let partitions = self.partitions.iter().map(|index| named(self.topic, *index)).collect();
            let mut leaders = Vec::from_iter(kafka.client.by_leader(partitions, |it| it).await?);
            let Some(turn) = self.turn.checked_rem(leaders.len()) else {
                tokio::time::sleep_until(self.next_heartbeat).await;
                return Ok(None);
            };
            leaders.rotate_left(turn);
            self.turn += 1;
            let max_wait_ms = FETCH_WAIT_MS / i32::try_from(leaders.len()).unwrap_or(i32::MAX);
            for (leader, led) in leaders {
                let partitions = led.iter().map(|it| FetchPartition::default().with_partition_index(it.index.get()));
                let max_records = i32::try_from(most).unwrap_or(i32::MAX);
                let epoch = self.sessions.remove(&leader).unwrap_or(0);
                let request = ShareFetchRequest {
                    group_id: Some(group_id(self.group)),
                    member_id: Some(text(&self.id)),
                    share_session_epoch: epoch,
                    max_wait_ms,
                    min_bytes: 1,
                    max_bytes: MAX_BYTES,
                    max_records,
                    batch_size: max_records,
                    share_acquire_mode: RECORD_LIMIT,
                    topics: vec![FetchTopic { topic_id: self.topic_id.get(), partitions: partitions.collect() }],
                    ..ShareFetchRequest::default()
                };
                let answer = kafka.client.ask(leader, &request).await?;
                check(answer.error_code, answer.error_message.as_ref())?;
                let results: Vec<_> = answer.responses.into_iter().flat_map(|topic| topic.partitions).collect();
                if results.iter().all(|it| it.acquired_records.is_empty()) {
                    // After an error, a new session has only the partitions that the broker leads then.
                    results.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))?;
                }
                self.sessions.insert(leader, epoch.checked_add(1).unwrap_or(1));
                let mut delivery = Delivery { records: Vec::new(), leader, acquired: Vec::new() };
                results.into_iter().filter(|it| !it.acquired_records.is_empty()).try_for_each(|it| delivery.add(it))?;
                if !delivery.acquired.is_empty() {
                    return Ok(Some(delivery));
                }
            }
            Ok(None)
        })
    }

    /// Tells the group that records are done with.
    pub fn accept<'f>(&'f mut self, kafka: &'f mut Kafka, delivery: Delivery) -> Reply<'f, ()> {
        Box::pin(async move {
            let epoch = self.sessions.remove(&delivery.leader).unwrap_or(LAST);
            let topics = vec![AcknowledgeTopic { topic_id: self.topic_id.get(), partitions: delivery.acquired }];
            let answer = kafka.client.ask(delivery.leader, &self.acknowledgement(epoch).with_topics(topics)).await?;
            check(answer.error_code, answer.error_message.as_ref())?;
            self.sessions.insert(delivery.leader, epoch.checked_add(1).unwrap_or(1));
            let mut results = answer.responses.iter().flat_map(|topic| &topic.partitions);
            results.try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
        })
    }

    fn acknowledgement(&self, epoch: i32) -> ShareAcknowledgeRequest {
        let (group_id, member_id) = (Some(group_id(self.group)), Some(text(&self.id)));
        ShareAcknowledgeRequest {
            group_id,
            member_id,
            share_session_epoch: epoch,
            ..ShareAcknowledgeRequest::default()
        }
    }

    /// Gives back the records that it holds, and leaves the group.
    pub fn leave<'f>(mut self, kafka: &'f mut Kafka) -> BoxFuture<'f, ()>
    where
        'a: 'f,
    {
        Box::pin(async move {
            for leader in self.sessions.keys() {
                drop(kafka.client.ask(*leader, &self.acknowledgement(LAST)).await);
            }
            if self.epoch > 0 {
                self.epoch = LAST;
                drop(self.heartbeat(kafka).await);
            }
        })
    }

    /// Returns true if the member can go on after this error. Records that it held may be delivered again.
    pub fn survives(error: &ClientError) -> bool {
        use ErrorCode::{
            FencedMemberEpoch, InvalidRecordState, InvalidShareSessionEpoch, ShareSessionNotFound, UnknownMemberId,
        };
        error.is_of_failover()
            || matches!(
                error.code(),
                Some(
                    FencedMemberEpoch
                        | InvalidRecordState
                        | InvalidShareSessionEpoch
                        | ShareSessionNotFound
                        | UnknownMemberId
                )
            )
    }
}

impl Delivery {
    fn add(
        &mut self,
        PartitionData { partition_index, records, acquired_records, .. }: PartitionData,
    ) -> Result<(), ClientError> {
        let (mut found, partition) = (Vec::new(), PartitionId::new(partition_index));
        for batch in Batch::all(records) {
            let read = batch
                .map_err(|error| error.to_string())
                .and_then(|it| records::read(&it, partition_index, Offset::ZERO, &mut found));
            read.map_err(|reason| ClientError::Unreadable { partition, reason })?;
        }
        found.retain(|record| {
            acquired_records.iter().any(|it| (it.first_offset..=it.last_offset).contains(&record.offset.get()))
        });
        self.records.append(&mut found);
        let batches = acquired_records.iter().map(|it| AcknowledgementBatch {
            first_offset: it.first_offset,
            last_offset: it.last_offset,
            acknowledge_types: vec![ACCEPT],
        });
        self.acquired.push(AcknowledgePartition { partition_index, acknowledgement_batches: batches.collect() });
        Ok(())
    }
}
