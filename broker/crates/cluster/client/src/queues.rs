//! Creates the queue of a worker that uses the HTTP port or the command line.
//!
//! Its heartbeat alone would create a share group with Kafka's defaults, which skips the earlier jobs and drops those that fail.

use crate::topic_admin::{APPEND, SET, single};
use crate::{Client, ClientError, ConfigOwner, CoordinatorKind, Destination, check_with, text};
use futures::future::BoxFuture;
use millrace_config::kafka_keys::{QUEUE_START, Source, WORKER_TOPICS, declared_topics, is_queue};
use millrace_model::{IntoOrdered as _, own_words};
use millrace_protocol::messages::IncrementalAlterConfigsRequest;
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use std::collections::BTreeMap;
use thiserror::Error;

/// The reason why a worker cannot have a queue that does not exist yet.
#[own_words]
#[derive(Debug, Error)]
pub enum QueueRefusal {
    /// A queue holds back retention, so the right to read is not enough to create it.
    #[error(
        "the topic {topic} has no queue {group:.250}, and creating it needs ALTER_CONFIGS on the group and on the topic \
         that stores the records; ask an administrator to add a [[queue]] table to the topic's file"
    )]
    Forbidden {
        /// The share group.
        group: String,
        /// The topic or the view.
        topic: String,
    },
    /// Making the group a queue would change it for its consumers.
    #[error(
        "the share group {group:.250} has Kafka's defaults, so it would skip the jobs that are in {topic}; use another \
         group, or add a [[queue]] table for this one to the topic's file"
    )]
    WouldSkipJobs {
        /// The share group.
        group: String,
        /// The topic or the view.
        topic: String,
    },
}

impl Client {
    /// Makes a group a queue of a topic, unless it reads that topic already or is no share group.
    ///
    /// # Errors
    /// Fails if a request fails. The call can then be repeated.
    pub fn ensure_queue<'a>(
        &'a self,
        group: &'a str,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Result<(), QueueRefusal>, ClientError>> {
        Box::pin(async move {
            let coordinator = self.coordinator(CoordinatorKind::Group, group).await?;
            if self.queue_counts(coordinator, group).await?.iter().any(|((read, _), _)| read == topic) {
                return Ok(Ok(()));
            }
            let groups = self.list_groups(coordinator).await?;
            let existing = groups.iter().find(|listed| listed.group_id.as_str() == group);
            if existing.is_some_and(|listed| !listed.group_type.eq_ignore_ascii_case("share")) {
                // The heartbeat gets the error for that.
                return Ok(Ok(()));
            }
            match self.declare_queue(group, topic, existing.is_some()).await {
                Err(error) if error.lacks_right() => {
                    Ok(Err(QueueRefusal::Forbidden { group: group.to_owned(), topic: topic.to_owned() }))
                }
                outcome => outcome,
            }
        })
    }

    async fn declare_queue(
        &self,
        group: &str,
        topic: &str,
        group_exists: bool,
    ) -> Result<Result<(), QueueRefusal>, ClientError> {
        let configs = self.own_configs(group).await?;
        let has_start = configs.contains_key(QUEUE_START);
        if declared_topics(&configs).any(|declared| declared == topic) {
            return Ok(Ok(()));
        }
        if group_exists && !is_queue(&configs) {
            let refusal = QueueRefusal::WouldSkipJobs { group: group.to_owned(), topic: topic.to_owned() };
            return Ok(if has_start { Ok(()) } else { Err(refusal) });
        }
        let change = |name: &str, operation: i8, value: &str| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(operation)
                .with_value(Some(text(value)))
        };
        let mut changes = vec![change(WORKER_TOPICS, APPEND, topic)];
        if !has_start {
            // A file stores it, too. The partitions may still have leaders that know only Kafka's default.
            changes.push(change(QUEUE_START, SET, "earliest"));
        }
        let resource = AlterConfigsResource::default()
            .with_resource_type(ConfigOwner::Group as i8)
            .with_resource_name(text(group))
            .with_configs(changes);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let result = single("IncrementalAlterConfigs", group, self.ask(Destination::Any, &request).await?.responses)?;
        check_with("IncrementalAlterConfigs", result.error_code, result.error_message.as_ref()).map(Ok)
    }

    /// Returns the configs that are set for a group.
    async fn own_configs(&self, group: &str) -> Result<BTreeMap<String, String>, ClientError> {
        let all = self.describe_configs(ConfigOwner::Group, group).await?;
        let own = all.iter().filter(|config| config.config_source == Source::Group.wire());
        Ok(own.filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string()))).into_map())
    }
}
