//! Administrative requests to a cluster of one broker. Those that change something do so in partition 0.

use millrace_protocol::StrBytes;
use millrace_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::*;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, until};
use millrace_tests::wire::ask;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};
use std::ops::Range;
use std::time::Duration;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Returns the sorted names of the topics that are not internal.
pub fn topics(broker: &str) -> Vec<String> {
    let all = ask(broker, &MetadataRequest::default().with_topics(None)).unwrap().topics;
    let mut names: Vec<_> =
        all.into_iter().map(|it| it.name.unwrap().to_string()).filter(|it| !it.starts_with("__")).collect();
    names.sort();
    names
}

/// Returns the offsets that a partition has, if it exists.
pub fn range(broker: &str, topic: &str, partition: i32) -> Option<Range<i64>> {
    let offset = |timestamp| {
        let partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(TopicName(text(topic))).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
        let found = ask(broker, &request).unwrap().topics.remove(0).partitions.remove(0);
        (found.error_code == 0).then_some(found.offset)
    };
    Some(offset(-2)?..offset(-1)?)
}

pub fn delete_records(broker: &str, topic: &str, before: i64) {
    let partitions = vec![DeleteRecordsPartition::default().with_offset(before)];
    let topic = DeleteRecordsTopic::default().with_name(TopicName(text(topic))).with_partitions(partitions);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    assert_eq!(ask(broker, &request).unwrap().topics[0].partitions[0].error_code, 0);
}

pub fn add_partitions(broker: &str, topic: &str, count: i32) {
    let topic = CreatePartitionsTopic::default().with_name(TopicName(text(topic))).with_count(count);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(None)]);
    assert_eq!(ask(broker, &request.with_timeout_ms(30_000)).unwrap().results[0].error_code, 0);
}

pub fn set_config(broker: &str, topic: &str, key: &str, value: &str) {
    let configs = vec![AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))];
    let topic = AlterConfigsResource::default().with_resource_type(2).with_resource_name(text(topic));
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic.with_configs(configs)]);
    assert_eq!(ask(broker, &request).unwrap().responses[0].error_code, 0);
}

fn in_group(broker: &str, group: &str, topic: &str, offset: Offset) -> (Closing<BaseConsumer>, TopicPartitionList) {
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, offset).unwrap();
    (Closing::new(config(broker).set("group.id", group).create().unwrap()), partitions)
}

pub fn commit(broker: &str, group: &str, topic: &str, offset: i64) {
    let (consumer, offsets) = in_group(broker, group, topic, Offset::Offset(offset));
    until(|| consumer.commit(&offsets, CommitMode::Sync), Result::is_ok).unwrap();
}

pub fn group_offset(broker: &str, group: &str, topic: &str) -> Option<i64> {
    let (consumer, partitions) = in_group(broker, group, topic, Offset::Invalid);
    let found = consumer.committed_offsets(partitions, Duration::from_secs(30)).ok()?;
    found.elements()[0].offset().to_raw().filter(|offset| *offset >= 0)
}
