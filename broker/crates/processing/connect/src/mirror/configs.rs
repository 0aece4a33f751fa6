//! Gives the copies the configs of their originals.

use super::error::MirrorError;
use super::pair::Pair;
use super::task::MirrorTask;
use super::verify;
use millrace_client::{Client, Destination, check_with, text};
use millrace_config::kafka_keys::{Rule, parse, topic_key};
use millrace_metadata::{Command, Settings};
use millrace_model::{IntoOrdered as _, TopicId};
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The type of topics among the resources that have configs.
const TOPIC: i8 = 2;
/// Maximum number of topics whose configs are read with one request.
const DESCRIBED: usize = 200;

/// What is known about the configs of a task's copies.
pub(super) struct Configs {
    /// The copies that have got their configs, each with its id and `max.message.bytes`.
    pub configured: BTreeMap<Arc<str>, (TopicId, usize)>,
    /// When the configs of all copies are compared next.
    due: Instant,
    /// The problem at that comparison.
    pub problem: Option<String>,
}

impl Configs {
    pub fn new() -> Self {
        Self { configured: BTreeMap::new(), due: Instant::now(), problem: None }
    }

    /// Gives new copies the configs of their originals, and all copies if that is due. Retention could otherwise delete their first records.
    pub async fn copy(&mut self, task: &MirrorTask, pairs: &[Pair]) -> Result<(), MirrorError> {
        let is_due = Instant::now() >= self.due;
        let ids = pairs.iter().map(|pair| (&pair.target.name, pair.target.id)).into_map();
        self.configured.retain(|name, (id, _)| ids.get(name) == Some(&*id));
        let wanted = pairs.iter().filter(|pair| is_due || !self.configured.contains_key(&pair.target.name));
        let (wanted, mut problem): (Vec<_>, _) = (wanted.collect(), None);
        for some in wanted.chunks(DESCRIBED) {
            let mut originals = describe(&task.source, some.iter().map(|pair| &*pair.source.name).collect()).await?;
            let mut copies = describe(&task.target, some.iter().map(|pair| &*pair.target.name).collect()).await?;
            for pair in some {
                let topic = &pair.source;
                let copy = &pair.target;
                match copy_configs(task, pair, originals.remove(&*topic.name), copies.remove(&*copy.name)).await {
                    Ok(most_bytes) => drop(self.configured.insert(Arc::clone(&copy.name), (copy.id, most_bytes))),
                    Err(error) => {
                        problem = Some(MirrorError::Configs { topic: Arc::clone(&topic.name), source: error.into() });
                    }
                }
            }
        }
        if is_due {
            self.due = Instant::now() + task.settings.topics_interval;
            self.problem = None;
            // Configs of new copies are tried again at each look.
            if wanted.iter().all(|pair| self.configured.contains_key(&pair.target.name)) {
                self.problem = problem.as_ref().map(ToString::to_string);
            }
        }
        problem.map_or(Ok(()), Err)
    }
}

/// Sets the configs whose values differ, also if they are only defaults of the source. Returns the `max.message.bytes` of the copy.
async fn copy_configs(
    task: &MirrorTask,
    pair: &Pair,
    original: Option<Result<Settings, MirrorError>>,
    present: Option<Result<Settings, MirrorError>>,
) -> Result<usize, MirrorError> {
    let missing = || Err(MirrorError::NotDescribed);
    let mut wanted = original.unwrap_or_else(missing)?;
    let present = present.unwrap_or_else(missing)?;
    wanted.retain(|key, value| {
        if let Some(valid) = as_of_today(key, value) {
            *value = valid;
        }
        // The target does not list the keys that its version lacks, such as message.format.version.
        task.settings.copies_config(key) && present.get(key).is_some_and(|it| it != value)
    });
    if !wanted.is_empty() {
        if pair.lacks_id() {
            // The retention of another topic could delete the records of the copy.
            verify::check_topic(task, &pair.source, &pair.target).await?;
        }
        let planned = wanted.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).into_map();
        task.admit(&Command::SetTopicConfig { topic: pair.target.id, set: planned, replace: false }).await?;
        let set = |(key, value): (&String, &String)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let resource =
            AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text(&pair.target.name));
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource.with_configs(wanted.iter().map(set).collect())]);
        for it in task.target.ask(Destination::Controller, &request).await?.responses {
            let altered = check_with("IncrementalAlterConfigs", it.error_code, it.error_message.as_ref());
            altered.map_err(MirrorError::NotAltered)?;
        }
    }
    let most_bytes = wanted.get("max.message.bytes").or(present.get("max.message.bytes"));
    Ok(most_bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or(usize::MAX))
}

/// Returns a value as Kafka 4 writes it. A number that only older versions allow, such as a `segment.bytes` below a
/// mebibyte, becomes the least valid one.
fn as_of_today(name: &str, text: &str) -> Option<String> {
    let key = topic_key(name)?;
    match (key.rule, text.parse::<i64>()) {
        (Rule::AtLeast(least), Ok(number)) => Some(number.max(least).to_string()),
        _ => parse(key, text).ok().map(|value| value.to_string()),
    }
}

/// Returns the configs in force for each topic.
async fn describe(
    cluster: &Client,
    topics: Vec<&str>,
) -> Result<BTreeMap<String, Result<Settings, MirrorError>>, MirrorError> {
    let all = DescribeConfigsResource::default().with_resource_type(TOPIC).with_configuration_keys(None);
    let resources = topics.into_iter().map(|topic| all.clone().with_resource_name(text(topic))).collect();
    let request = DescribeConfigsRequest::default().with_resources(resources);
    let each = cluster.ask(Destination::Controller, &request).await?.results.into_iter().map(|it| {
        let checked = check_with("DescribeConfigs", it.error_code, it.error_message.as_ref());
        let configs = it.configs.into_iter().filter_map(|it| Some((it.name.to_string(), it.value?.to_string())));
        (it.resource_name.to_string(), checked.map(|()| configs.into_map()).map_err(Into::into))
    });
    Ok(each.into_map())
}
