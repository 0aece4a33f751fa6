//! The requests that create, change and delete topics, and that describe configs.

use crate::{Client, ClientError, Destination, check, check_with, text, topic_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{IntoOrdered as _, NodeId};
use millrace_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest,
};
use millrace_protocol::node::CASCADE_TAG;
use std::collections::BTreeMap;

/// The timeout in requests. The client of a node waits a little longer for the response.
const TIMEOUT_MS: i32 = 8_000;
/// The last version of DeleteTopics that has only names.
const DELETION_BY_NAME: i16 = 5;
/// The operations of IncrementalAlterConfigs.
pub(crate) const SET: i8 = 0;
const DELETE: i8 = 1;
pub(crate) const APPEND: i8 = 2;

/// What has configs. The numbers are Kafka's resource types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOwner {
    /// A topic.
    Topic = 2,
    /// A broker, whose name is its id.
    Broker = 4,
    /// A group.
    Group = 32,
}

/// Returns the result of a request about one resource.
pub(crate) fn single<T>(request: &'static str, name: &str, results: Vec<T>) -> Result<T, ClientError> {
    results.into_iter().next().ok_or_else(|| ClientError::Incomplete { request, missing: name.to_owned() })
}

/// Returns the tagged fields of a request that changes topics, and with `cascade` overrides their dependents.
pub fn cascade_fields(cascade: bool) -> BTreeMap<i32, Bytes> {
    cascade.then(|| (CASCADE_TAG, Bytes::new())).into_map()
}

impl Client {
    /// Creates a topic. A number that is missing is the broker's default.
    pub fn create_topic<'a>(
        &'a self,
        name: &'a str,
        (partitions, replicas): (Option<i32>, Option<i16>),
        configs: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let config = |(key, value): &(String, String)| {
                CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
            };
            let topic = CreatableTopic::default()
                .with_name(topic_name(name))
                .with_num_partitions(partitions.unwrap_or(-1))
                .with_replication_factor(replicas.unwrap_or(-1))
                .with_configs(configs.iter().map(config).collect());
            let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
            let result = single("CreateTopics", name, self.ask(Destination::Controller, &request).await?.topics)?;
            check_with("CreateTopics", result.error_code, result.error_message.as_ref())
        })
    }

    /// Deletes a topic. With `cascade`, here and below, the change stops the dependents that it breaks.
    pub fn delete_topic<'a>(&'a self, name: &'a str, cascade: bool) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = |_| {
                DeleteTopicsRequest::default()
                    .with_topic_names(vec![topic_name(name)])
                    .with_timeout_ms(TIMEOUT_MS)
                    .with_unknown_tagged_fields(cascade_fields(cascade))
            };
            let (answer, _) = self.ask_by_version(Destination::Controller, DELETION_BY_NAME, request).await?;
            let result = single("DeleteTopics", name, answer.responses)?;
            check_with("DeleteTopics", result.error_code, result.error_message.as_ref())
        })
    }

    /// Raises the number of a topic's partitions to `total`, or only checks that.
    pub fn add_partitions<'a>(
        &'a self,
        name: &'a str,
        total: i32,
        validate_only: bool,
        cascade: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let topic =
                CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(total).with_assignments(None);
            let request = CreatePartitionsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(TIMEOUT_MS)
                .with_unknown_tagged_fields(cascade_fields(cascade));
            let answer = self.ask(Destination::Controller, &request.with_validate_only(validate_only)).await?;
            let result = single("CreatePartitions", name, answer.results)?;
            check_with("CreatePartitions", result.error_code, result.error_message.as_ref())
        })
    }

    /// Sets configs of a topic, and deletes those without a value, or only checks that.
    pub fn alter_topic_configs<'a>(
        &'a self,
        name: &'a str,
        changes: &'a [(&'a str, Option<&'a str>)],
        validate_only: bool,
        cascade: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let config = |(key, value): &(&str, Option<&str>)| {
                let operation = if value.is_some() { SET } else { DELETE };
                AlterableConfig::default()
                    .with_name(text(key))
                    .with_config_operation(operation)
                    .with_value(value.map(text))
            };
            let resource = AlterConfigsResource::default()
                .with_resource_type(ConfigOwner::Topic as i8)
                .with_resource_name(text(name))
                .with_configs(changes.iter().map(config).collect());
            let request = IncrementalAlterConfigsRequest::default()
                .with_resources(vec![resource])
                .with_unknown_tagged_fields(cascade_fields(cascade));
            let answer = self.ask(Destination::Controller, &request.with_validate_only(validate_only)).await?;
            let result = single("IncrementalAlterConfigs", name, answer.responses)?;
            check_with("IncrementalAlterConfigs", result.error_code, result.error_message.as_ref())
        })
    }

    /// Returns all configs of a topic, a group or a broker, with their documentation.
    pub fn describe_configs<'a>(
        &'a self,
        owner: ConfigOwner,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<DescribeConfigsResourceResult>, ClientError>> {
        Box::pin(async move {
            let resource = DescribeConfigsResource::default()
                .with_resource_type(owner as i8)
                .with_resource_name(text(name))
                .with_configuration_keys(None);
            let request =
                DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_documentation(true);
            let broker = name.parse::<i32>().ok().filter(|_| owner == ConfigOwner::Broker);
            let destination = broker.map_or(Destination::Any, |id| Destination::Broker(NodeId::new(id)));
            let result = single("DescribeConfigs", name, self.ask(destination, &request).await?.results)?;
            check_with("DescribeConfigs", result.error_code, result.error_message.as_ref()).map(|()| result.configs)
        })
    }

    /// Deletes the records before an offset in each of these partitions of one leader. Fails with the first error of one.
    pub fn delete_records<'a>(
        &'a self,
        leader: Destination,
        topic: &'a str,
        offsets: &'a [(i32, i64)],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let partition = |(index, offset): &(i32, i64)| {
                DeleteRecordsPartition::default().with_partition_index(*index).with_offset(*offset)
            };
            let partitions = offsets.iter().map(partition).collect();
            let wanted = DeleteRecordsTopic::default().with_name(topic_name(topic)).with_partitions(partitions);
            let request = DeleteRecordsRequest::default().with_topics(vec![wanted]).with_timeout_ms(TIMEOUT_MS);
            let results = single("DeleteRecords", topic, self.ask(leader, &request).await?.topics)?.partitions;
            results.iter().try_for_each(|it| check("DeleteRecords", it.error_code))
        })
    }
}
