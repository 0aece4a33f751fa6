//! A small Kafka client for the commands. It has at most one request in flight for each broker.
//!
//! It uses versions of requests that identify topics by name. Requests go to the leaders of the partitions, and are
//! repeated while another broker takes over. Batches have a producer id, so the broker stores a repeated batch only
//! once.

mod brokers;
mod error;
mod records;

use super::error::CliError;
pub use brokers::name;
use brokers::{Brokers, METADATA};
pub use error::{KafkaError, Refused, check};
use millrace_model::batch::add_sequence;
use millrace_model::rewrite::stamp_producer;
use millrace_model::{Batch, Offset, ProducerEpoch, ProducerId};
use millrace_processor::AbortedProducers;
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::metadata_response::MetadataResponsePartition;
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::produce_response::PartitionProduceResponse;
use millrace_protocol::messages::{
    BrokerId, DescribeConfigsRequest, FetchRequest, FetchResponse, FindCoordinatorRequest, GroupId,
    InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, ProduceRequest,
};
use millrace_protocol::{Request, StrBytes};
use records::MAX_BYTES;
pub use records::Record;
use std::collections::BTreeMap;
use std::ops::Range;

const PRODUCE: i16 = 11;
const FETCH: i16 = 12;
const LIST_OFFSETS: i16 = 7;
const FIND_COORDINATOR: i16 = 3;
const OFFSET_FETCH: i16 = 8;
const OFFSET_COMMIT: i16 = 8;
const DESCRIBE_CONFIGS: i16 = 4;
const INIT_PRODUCER_ID: i16 = 4;
/// The resource type of topics in DescribeConfigs.
const TOPIC_RESOURCE: i8 = 2;
/// The timeout in requests.
pub const TIMEOUT_MS: i32 = 30_000;
/// The time that a fetch waits for new records.
const FETCH_WAIT_MS: i32 = 500;

/// The timestamp that requests the first offset of a partition.
pub const EARLIEST: i64 = -2;
/// The timestamp that requests the end offset of a partition.
pub const LATEST: i64 = -1;

/// A client of a cluster.
#[derive(Debug)]
pub struct Kafka {
    brokers: Brokers,
    /// The producer id and epoch, assigned before the first batch.
    producer: Option<(ProducerId, ProducerEpoch)>,
    /// The sequence number of the next record by topic and partition.
    sequences: BTreeMap<(String, i32), i32>,
    /// The isolation level of its requests.
    isolation: i8,
}

impl Kafka {
    /// Connects to `HOST:PORT`.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`] if no Kafka broker answers.
    pub async fn connect(address: &str) -> Result<Self, KafkaError> {
        Ok(Self { brokers: Brokers::connect(address).await?, producer: None, sequences: BTreeMap::new(), isolation: 0 })
    }

    /// Leaves out the records of open and aborted transactions from now on.
    pub const fn read_committed(&mut self) {
        self.isolation = 1;
    }

    /// Calls `visit` with each record of a partition in a range of offsets.
    ///
    /// # Errors
    /// Fails like [`Kafka::fetch`].
    pub async fn read(
        &mut self,
        topic: &str,
        partition: i32,
        range: Range<Offset>,
        mut visit: impl FnMut(Record),
    ) -> Result<(), KafkaError> {
        let mut reading = BTreeMap::from([(partition, range.start)]);
        while reading.get(&partition) < Some(&range.end) {
            let records = self.fetch(topic, &mut reading).await?;
            records.into_iter().filter(|record| record.offset < range.end).for_each(&mut visit);
        }
        Ok(())
    }

    /// Returns the offsets that each partition of a topic has, or only the partition `chosen`.
    ///
    /// # Errors
    /// Fails if the topic or the partition does not exist.
    pub async fn ranges(&mut self, topic: &str, chosen: Option<i32>) -> Result<BTreeMap<i32, Range<Offset>>, CliError> {
        let count = self.partition_count(topic, chosen).await?;
        let partitions = chosen.map_or_else(|| (0..count).collect(), |partition| vec![partition]);
        let starts = self.offsets_at(topic, &partitions, EARLIEST).await?;
        let ends = self.offsets_at(topic, &partitions, LATEST).await?.into_values();
        Ok(starts.into_iter().zip(ends).map(|((partition, start), end)| (partition, start..end)).collect())
    }

    /// Connects again. If the broker does not answer, the next call tries another broker.
    ///
    /// # Errors
    /// Fails like [`Kafka::connect`].
    pub async fn reconnect(&mut self) -> Result<(), KafkaError> {
        self.brokers.reconnect().await
    }

    /// Returns the number of running brokers.
    pub fn broker_count(&self) -> usize {
        self.brokers.addresses().len()
    }

    /// Returns the id of the cluster.
    ///
    /// # Errors
    /// Fails if no broker answers.
    pub async fn cluster_id(&mut self) -> Result<Option<String>, KafkaError> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        Ok(self.ask(METADATA, &request).await?.cluster_id.map(|id| id.to_string()))
    }

    /// Sends a request that any broker can answer.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`].
    pub async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, KafkaError> {
        self.brokers.ask(version, request).await
    }

    /// Sends a request to the broker at an address.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`].
    pub async fn ask_at<R: Request>(
        &mut self,
        address: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, KafkaError> {
        self.brokers.ask_at(address, version, request).await
    }

    /// Sends a request to every running broker and returns all responses.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`].
    pub async fn ask_all<R: Request + Clone>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<Vec<R::Response>, KafkaError> {
        let requests = self.brokers.addresses().into_iter().map(|address| (address, request.clone())).collect();
        self.brokers.ask_each(version, requests).await.into_iter().collect()
    }

    /// Sends a request to the coordinator of a group. `checked` returns the error in a response, so that the request is repeated while the coordinator
    /// loads or moves.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Connection`] or [`KafkaError::Refused`].
    pub async fn ask_coordinator<R: Request>(
        &mut self,
        group: &str,
        version: i16,
        request: &R,
        checked: fn(&R::Response) -> Result<(), KafkaError>,
    ) -> Result<R::Response, KafkaError> {
        let wanted = FindCoordinatorRequest::default().with_key(StrBytes::from_string(group.to_owned()));
        let ask = async |brokers: &mut Brokers| {
            let found = brokers.ask(FIND_COORDINATOR, &wanted).await?;
            check(found.error_code, found.error_message.as_ref())?;
            let address = brokers.address_of(&found.host, found.port);
            let answer = brokers.ask_at(&address, version, request).await?;
            checked(&answer).map(|()| answer)
        };
        self.brokers.retry(ask).await
    }

    /// Returns the number of partitions of a topic.
    ///
    /// # Errors
    /// Fails if the topic or the partition `chosen` does not exist.
    pub async fn partition_count(&mut self, topic: &str, chosen: Option<i32>) -> Result<i32, CliError> {
        let count = i32::try_from(self.partitions(topic).await?.len()).unwrap_or(i32::MAX);
        if chosen.is_some_and(|partition| partition >= count) {
            return Err(CliError::new(format!("{topic} has the partitions 0 to {}", count - 1)));
        }
        Ok(count)
    }

    /// Returns a numeric config of a topic.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Refused`].
    pub async fn topic_config(&mut self, topic: &str, key: &'static str) -> Result<usize, KafkaError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(StrBytes::from_string(topic.to_owned()))
            .with_configuration_keys(Some(vec![StrBytes::from_static_str(key)]));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let answer = self.ask(DESCRIBE_CONFIGS, &request).await?;
        let result = answer.results.into_iter().next().ok_or_else(|| KafkaError::Incomplete(topic.to_owned()))?;
        check(result.error_code, result.error_message.as_ref())?;
        let value = result.configs.first().and_then(|config| config.value.as_ref()?.parse().ok());
        value.ok_or_else(|| KafkaError::Incomplete(format!("{key} of {topic}")))
    }

    /// Returns the partitions of a topic. A topic that does not exist is not created.
    ///
    /// # Errors
    /// Fails with UNKNOWN_TOPIC_OR_PARTITION.
    pub async fn partitions(&mut self, topic: &str) -> Result<Vec<MetadataResponsePartition>, KafkaError> {
        self.brokers.partitions(topic).await
    }

    /// Produces a batch with `acks=all`. Returns the offset of its first record.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Refused`], which lists the invalid records.
    pub async fn produce(&mut self, topic: &str, partition: i32, batch: &Batch) -> Result<Offset, KafkaError> {
        let (id, epoch) = self.producer_id().await?;
        let sequence = self.sequences.entry((topic.to_owned(), partition)).or_default();
        let batch = stamp_producer(batch.clone(), id, epoch, *sequence);
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.bytes().clone()));
        let data = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS).with_topic_data(vec![data]);
        let produce = async |brokers: &mut Brokers| {
            let leaders = brokers.leaders(topic, [partition]).await?;
            let (leader, _) = leaders.first_key_value().ok_or_else(|| missing(topic, partition))?;
            let answer = brokers.ask_at(leader, PRODUCE, &request).await?;
            let answer = answer.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
            produced(&answer.ok_or_else(|| missing(topic, partition))?)
        };
        let offset = self.brokers.retry(produce).await?;
        *sequence = add_sequence(batch.header().last_sequence(), 1);
        Ok(offset)
    }

    /// Returns the producer id of this client. The first call requests it from the cluster.
    async fn producer_id(&mut self) -> Result<(ProducerId, ProducerEpoch), KafkaError> {
        if let Some(producer) = self.producer {
            return Ok(producer);
        }
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let assign = async |brokers: &mut Brokers| {
            let answer = brokers.ask(INIT_PRODUCER_ID, &request).await?;
            check(answer.error_code, None)?;
            Ok((ProducerId::new(answer.producer_id.0), ProducerEpoch::new(answer.producer_epoch)))
        };
        let producer = self.brokers.retry(assign).await?;
        self.producer = Some(producer);
        Ok(producer)
    }

    /// Fetches records of several partitions from their positions on, and advances the positions. If there are no
    /// records, waits for up to half a second.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Refused`] or [`KafkaError::Unreadable`].
    pub async fn fetch(
        &mut self,
        topic: &str,
        positions: &mut BTreeMap<i32, Offset>,
    ) -> Result<Vec<Record>, KafkaError> {
        let isolation = self.isolation;
        self.brokers.retry(async |brokers: &mut Brokers| fetch(brokers, topic, isolation, positions).await).await
    }

    /// Returns the first offset with at least this timestamp for each partition. [`EARLIEST`] and [`LATEST`] return the
    /// first and the end offset. If no record has such a timestamp, the result is the end offset.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Refused`].
    pub async fn offsets_at(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<BTreeMap<i32, Offset>, KafkaError> {
        let isolation = self.isolation;
        let asked = |timestamp, partitions: &[i32]| {
            let part =
                |index: &i32| ListOffsetsPartition::default().with_partition_index(*index).with_timestamp(timestamp);
            let topic = ListOffsetsTopic::default().with_name(name(topic));
            let topic = topic.with_partitions(partitions.iter().map(part).collect());
            ListOffsetsRequest::default()
                .with_isolation_level(isolation)
                .with_replica_id(BrokerId(-1))
                .with_topics(vec![topic])
        };
        let search = async |brokers: &mut Brokers| {
            let mut found = BTreeMap::new();
            for timestamp in [timestamp, LATEST] {
                for (leader, led) in brokers.leaders(topic, partitions.iter().copied()).await? {
                    let answer = brokers.ask_at(&leader, LIST_OFFSETS, &asked(timestamp, &led)).await?;
                    for part in answer.topics.into_iter().flat_map(|topic| topic.partitions) {
                        check(part.error_code, None)?;
                        if part.offset >= 0 {
                            found.entry(part.partition_index).or_insert(Offset::new(part.offset));
                        }
                    }
                }
                if found.len() == partitions.len() {
                    return Ok(found);
                }
            }
            Err(KafkaError::Incomplete(topic.to_owned()))
        };
        self.brokers.retry(search).await
    }

    /// Returns the committed offsets of a group, by topic and partition.
    ///
    /// # Errors
    /// Fails with [`KafkaError::Refused`].
    pub async fn committed(&mut self, group: &str) -> Result<BTreeMap<(String, i32), Offset>, KafkaError> {
        Ok(self.committed_with_metadata(group).await?.into_iter().map(|(at, (offset, _))| (at, offset)).collect())
    }

    /// Like [`Self::committed`], with the metadata of each offset.
    ///
    /// # Errors
    /// Fails like [`Self::committed`].
    pub async fn committed_with_metadata(
        &mut self,
        group: &str,
    ) -> Result<BTreeMap<(String, i32), (Offset, String)>, KafkaError> {
        let asked = OffsetFetchRequestGroup::default().with_group_id(group_id(group)).with_topics(None);
        let request = OffsetFetchRequest::default().with_groups(vec![asked]);
        let checked = |answer: &OffsetFetchResponse| answer.groups.iter().try_for_each(|it| check(it.error_code, None));
        let answer = self.ask_coordinator(group, OFFSET_FETCH, &request, checked).await?;
        let answer = answer.groups.into_iter().next().ok_or_else(|| KafkaError::Incomplete(group.to_owned()))?;
        let mut committed = BTreeMap::new();
        for topic in answer.topics {
            for part in topic.partitions.iter().filter(|part| part.committed_offset >= 0) {
                let key = (topic.name.to_string(), part.partition_index);
                let metadata = part.metadata.as_deref().unwrap_or_default().to_owned();
                committed.insert(key, (Offset::new(part.committed_offset), metadata));
            }
        }
        Ok(committed)
    }

    /// Commits offsets for a group without members.
    ///
    /// # Errors
    /// Fails with UNKNOWN_MEMBER_ID if the group has members.
    pub async fn commit(
        &mut self,
        group: &str,
        topic: &str,
        positions: &BTreeMap<i32, Offset>,
    ) -> Result<(), KafkaError> {
        let part = |(index, offset): (&i32, &Offset)| {
            OffsetCommitRequestPartition::default().with_partition_index(*index).with_committed_offset(offset.get())
        };
        let topic = OffsetCommitRequestTopic::default().with_name(name(topic));
        let topic = topic.with_partitions(positions.iter().map(part).collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let checked = |answer: &OffsetCommitResponse| {
            answer.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|part| check(part.error_code, None))
        };
        self.ask_coordinator(group, OFFSET_COMMIT, &request, checked).await.map(drop)
    }
}

/// Returns the offset of a produced batch, or its error.
fn produced(answer: &PartitionProduceResponse) -> Result<Offset, KafkaError> {
    check(answer.error_code, answer.error_message.as_ref()).map_err(|error| match error {
        KafkaError::Refused(refused) => {
            let records = answer.record_errors.iter();
            let reason = |text: &Option<StrBytes>| text.as_ref().map(ToString::to_string).unwrap_or_default();
            let records = records.map(|one| (one.batch_index, reason(&one.batch_index_error_message))).collect();
            KafkaError::Refused(Refused { records, ..refused })
        }
        other => other,
    })?;
    Ok(Offset::new(answer.base_offset))
}

/// Fetches from all leaders at the same time. An error is returned only if there are no records, because the positions
/// have advanced otherwise.
async fn fetch(
    brokers: &mut Brokers,
    topic: &str,
    isolation: i8,
    positions: &mut BTreeMap<i32, Offset>,
) -> Result<Vec<Record>, KafkaError> {
    let leaders = brokers.leaders(topic, positions.keys().copied()).await?;
    let request = |(leader, led): (String, Vec<i32>)| {
        let asked = led.iter().filter_map(|partition| {
            let from = positions.get(partition)?.get();
            let asked = FetchPartition::default().with_partition(*partition).with_fetch_offset(from);
            Some(asked.with_partition_max_bytes(MAX_BYTES))
        });
        let asked = FetchTopic::default().with_topic(name(topic)).with_partitions(asked.collect());
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_min_bytes(1)
            .with_isolation_level(isolation)
            .with_max_bytes(MAX_BYTES)
            .with_session_epoch(-1)
            .with_topics(vec![asked]);
        (leader, request)
    };
    let requests = leaders.into_iter().map(request).collect();
    let (mut found, mut failed) = (Vec::new(), None);
    for answer in brokers.ask_each(FETCH, requests).await {
        let taken = answer.and_then(|answer| take(answer, positions, &mut found));
        failed = failed.or(taken.err());
    }
    match failed {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found),
    }
}

/// Adds the records of a response to `found`, and advances the positions.
fn take(
    answer: FetchResponse,
    positions: &mut BTreeMap<i32, Offset>,
    found: &mut Vec<Record>,
) -> Result<(), KafkaError> {
    check(answer.error_code, None)?;
    for part in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
        check(part.error_code, None)?;
        let Some(position) = positions.get_mut(&part.partition_index) else { continue };
        let mut aborted = AbortedProducers::of_response(&part);
        // The last batch may be incomplete, because the broker fills the response up to the requested size.
        for batch in Batch::all(part.records.unwrap_or_default()).map_while(Result::ok) {
            if aborted.admits(&batch) {
                records::read(&batch, part.partition_index, *position, found)
                    .map_err(|reason| KafkaError::Unreadable { partition: part.partition_index, reason })?;
            }
            *position = batch.header().next_offset().max(*position);
        }
    }
    Ok(())
}

/// Converts a group id for requests.
pub fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}

fn missing(topic: &str, partition: i32) -> KafkaError {
    KafkaError::Incomplete(format!("partition {partition} of {topic}"))
}
