//! A member of a share group without a client library, so that a test decides about each request.

use std::time::Duration;

use millrace_model::record::Records;
use millrace_model::{Batch, rewrite};
use millrace_peer::Peer;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use millrace_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use millrace_protocol::messages::*;
use millrace_protocol::{Request, StrBytes};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use uuid::Uuid;

use crate::patience::until;
use crate::wire::ask;

/// The record is done with.
pub const ACCEPT: i8 = 1;
/// It is to be delivered again.
pub const RELEASE: i8 = 2;
/// It is given up.
pub const REJECT: i8 = 3;
/// Its lock begins again.
pub const RENEW: i8 = 4;
/// The error code for a record that the member does not hold.
pub const NOT_HELD: i16 = 121;
/// Stands for an error code if there was no response.
pub const NO_RESPONSE: i16 = -2;

/// A delivery of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Got {
    /// The offset.
    pub offset: i64,
    /// The number of the delivery.
    pub count: i16,
    /// The value.
    pub value: String,
}

/// The requests of a member for one partition.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// The group.
    pub group: String,
    /// Its id.
    pub id: String,
    /// The id of the topic.
    pub topic: Uuid,
    /// The partition.
    pub partition: i32,
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

impl Member {
    /// Returns a heartbeat. The first one subscribes to the topic.
    pub fn heartbeat(&self, epoch: i32, topic: &str) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch == 0).then(|| vec![TopicName(text(topic))]))
    }

    /// Returns a fetch for exactly this many records.
    pub fn fetch(&self, epoch: i32, records: i32, wait_ms: i32) -> ShareFetchRequest {
        let partitions = vec![FetchPartition::default().with_partition_index(self.partition)];
        ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&self.group))))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(epoch)
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_records(records)
            .with_batch_size(records)
            .with_share_acquire_mode(1)
            .with_topics(vec![FetchTopic { topic_id: self.topic, partitions }])
    }

    /// Returns the acknowledgements of ranges, each with its first and last offset and its types.
    pub fn acknowledge(&self, epoch: i32, ranges: &[(i64, i64, &[i8])]) -> ShareAcknowledgeRequest {
        let batches = ranges.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        });
        let partition =
            AcknowledgePartition { partition_index: self.partition, acknowledgement_batches: batches.collect() };
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(text(&self.group))))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(epoch)
            .with_is_renew_ack(ranges.iter().any(|(.., types)| types.contains(&RENEW)))
            .with_topics(vec![AcknowledgeTopic { topic_id: self.topic, partitions: vec![partition] }])
    }
}

/// Returns the acquired records of a response, or its error code. Panics if it lacks one of them.
pub fn delivered(response: ShareFetchResponse) -> Result<Vec<Got>, i16> {
    let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
    check([response.error_code, partition.error_code])?;
    let mut all = Vec::new();
    for batch in Batch::all(partition.records).map(|batch| batch.expect("whole batches")) {
        batch.check_crc().expect("a correct checksum");
        let plain = rewrite::plain_records(&batch, 64 << 20).expect("readable records");
        for record in Records::new(&plain, batch.header().records_count).map(|record| record.expect("a record")) {
            let offset = batch.header().base_offset.get() + i64::from(record.offset_delta());
            let acquired =
                partition.acquired_records.iter().find(|it| (it.first_offset..=it.last_offset).contains(&offset));
            let value = || String::from_utf8_lossy(record.value().unwrap_or_default()).into_owned();
            all.extend(acquired.map(|it| Got { offset, count: it.delivery_count, value: value() }));
        }
    }
    let acquired: i64 = partition.acquired_records.iter().map(|it| it.last_offset + 1 - it.first_offset).sum();
    assert_eq!(acquired, all.len() as i64, "{:?} are acquired, and these sent: {all:?}", partition.acquired_records);
    Ok(all)
}

/// Returns the error code of a response, if it has one.
pub fn confirmed(response: &ShareAcknowledgeResponse) -> Result<(), i16> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    check([response.error_code].into_iter().chain(partitions.map(|partition| partition.error_code)))
}

fn check(codes: impl IntoIterator<Item = i16>) -> Result<(), i16> {
    codes.into_iter().find(|code| *code != 0).map_or(Ok(()), Err)
}

/// Sends a request to the coordinator of a group, which one of these brokers names.
pub fn ask_coordinator<R: Request>(bootstrap: &str, group: &str, request: &R) -> Option<R::Response> {
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
    let found = bootstrap.split(',').find_map(|address| ask(address, &find).ok()?.coordinators.pop())?;
    ask(&format!("{}:{}", found.host.as_str(), found.port), request).ok()
}

/// A member with a session on the leader of its partition.
#[derive(Debug)]
pub struct Worker {
    /// Its requests.
    pub member: Member,
    /// The next epoch of its session.
    pub epoch: i32,
    bootstrap: String,
    topic: String,
    connection: Option<Peer<TcpStream>>,
    runtime: Runtime,
}

impl Worker {
    /// Joins a group, and returns when it has its partitions. It sends no further heartbeats.
    pub fn join(bootstrap: &str, group: &str, topic: &str) -> Self {
        let id = format!("{:x}", millrace_model::Random::u64(&millrace_model::SystemRandom));
        let mut member = Member { group: group.to_owned(), id, ..Member::default() };
        let assigned = || {
            let response = ask_coordinator(bootstrap, group, &member.heartbeat(0, topic))?;
            Some(response.assignment?.topic_partitions.pop()?.topic_id)
        };
        member.topic = until(assigned, Option::is_some).expect("an assignment");
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        Self { member, epoch: 0, bootstrap: bootstrap.to_owned(), topic: topic.to_owned(), connection: None, runtime }
    }

    fn leader(&self) -> Option<String> {
        let wanted = MetadataRequestTopic::default().with_name(Some(TopicName(text(&self.topic))));
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        let metadata = self.bootstrap.split(',').find_map(|address| ask(address, &request).ok())?;
        let partition =
            metadata.topics.first()?.partitions.iter().find(|it| it.partition_index == self.member.partition)?;
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
        Some(format!("{}:{}", broker.host.as_str(), broker.port))
    }

    /// Sends a request of its session, and advances the epoch.
    pub fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, i16> {
        let (connection, leader) = (self.connection.take(), self.epoch.eq(&0).then(|| self.leader()).flatten());
        let exchange = async {
            let mut peer = match connection {
                Some(peer) => peer,
                None => Peer::connect(leader?, "worker").await.ok()?,
            };
            let response = peer.ask(request).await.ok()?;
            Some((peer, response))
        };
        let outcome = self.runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), exchange).await });
        let (peer, response) = outcome.ok().flatten().ok_or(NO_RESPONSE)?;
        (self.connection, self.epoch) = (Some(peer), self.epoch + 1);
        Ok(response)
    }

    /// Fetches up to this many records. After an error it begins a new session.
    pub fn fetch(&mut self, records: i32, wait_ms: i32) -> Result<Vec<Got>, i16> {
        self.ask(&self.member.fetch(self.epoch, records, wait_ms)).and_then(delivered).inspect_err(|_| self.crash())
    }

    /// Fetches until it has this many records.
    #[track_caller]
    pub fn take(&mut self, records: usize) -> Vec<Got> {
        let mut all = Vec::new();
        let more = || {
            all.extend(self.fetch((records - all.len()) as i32, 500).unwrap_or_default());
            all.len()
        };
        until(more, |count| *count == records);
        all
    }

    /// Acknowledges ranges, as [`Member::acknowledge`] takes them.
    pub fn acknowledge(&mut self, ranges: &[(i64, i64, &[i8])]) -> Result<(), i16> {
        confirmed(&self.ask(&self.member.acknowledge(self.epoch, ranges))?)
    }

    /// Gives these deliveries the same acknowledgement.
    pub fn settle(&mut self, records: &[Got], kind: i8) -> Result<(), i16> {
        let (mut offsets, types) = (Vec::from_iter(records.iter().map(|it| it.offset)), [kind]);
        offsets.sort_unstable();
        let runs = offsets.chunk_by(|a, b| a + 1 == *b).map(|run| (run[0], run[run.len() - 1], &types[..]));
        self.acknowledge(&runs.collect::<Vec<_>>())
    }

    /// Closes its connection. The next fetch opens a new session.
    pub fn crash(&mut self) {
        (self.connection, self.epoch) = (None, 0);
    }

    /// Closes its connection, and leaves the group.
    pub fn leave(self) {
        let response = ask_coordinator(&self.bootstrap, &self.member.group, &self.member.heartbeat(-1, &self.topic));
        assert_eq!(response.map(|it| it.error_code), Some(0));
    }
}
