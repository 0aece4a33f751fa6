//! Finds the topics to copy, and gives the target a topic with the same partitions and configs for each.

use super::progress::{PartitionName, Progress, Runs};
use super::{MirrorTask, Subject, lock, pause};
use crate::MirrorError;
use crate::feed::is_of_task;
use crate::topics::new_topic;
use millrace_client::{Client, ClusterMetadata, Destination, OffsetSpec, TopicMetadata, check_with, text, topic_name};
use millrace_cluster::ProposeError;
use millrace_config::connector::TopicCreation;
use millrace_metadata::{ApplyError, Command, MOST_CONNECTOR_TOPICS, MirrorSource, Settings, check_topic_name};
use millrace_model::{NodeId, Offset, PartitionId, TopicId};
use millrace_plugin_host::connector::Failure;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The type of topics among the resources that have configs.
const TOPIC: i8 = 2;
/// The most topics whose configs are read with one request.
const DESCRIBED: usize = 200;
const TIMEOUT_MS: i32 = 8_000;
/// The least time between two looks at the topics.
const LEAST_PAUSE: Duration = Duration::from_millis(100);

/// A topic and its copy.
#[derive(Debug)]
pub(super) struct Pair {
    pub source: Arc<TopicMetadata>,
    pub target: Arc<TopicMetadata>,
    /// The `max.message.bytes` of the copy.
    pub most_bytes: usize,
}

impl Pair {
    pub fn ids(&self) -> [TopicId; 2] {
        [self.source.id, self.target.id]
    }
}

/// What a task copies.
#[derive(Debug, Default)]
pub(super) struct Topics {
    /// The source cluster.
    pub source: ClusterMetadata,
    /// The partitions of the task whose copies are ready for records.
    pub partitions: BTreeMap<PartitionName, Arc<Pair>>,
}

/// Keeps the [`Topics`] of a task up to date.
pub(super) struct Planner<'a> {
    task: &'a MirrorTask,
    /// The copies that have got their configs, each with its id and `max.message.bytes`.
    configured: BTreeMap<Arc<str>, (TopicId, usize)>,
    /// When the configs of all copies are compared next.
    due: Instant,
    /// The problem with the configs at that comparison.
    config_problem: Option<String>,
    /// The pause if the last look has found a problem.
    pause: Option<Duration>,
    /// Whether the last look has failed because the other cluster does not admit the mirror.
    is_refused: bool,
}

impl<'a> Planner<'a> {
    pub fn new(task: &'a MirrorTask) -> Self {
        Self {
            task,
            configured: BTreeMap::new(),
            due: Instant::now(),
            config_problem: None,
            pause: None,
            is_refused: false,
        }
    }

    /// Looks at the topics from time to time, and when a partition has an error. Returns only if the mirror cannot work.
    pub async fn run(&mut self) -> Failure {
        loop {
            sleep(LEAST_PAUSE).await;
            tokio::select! {
                biased;
                () = self.task.outdated.notified() => {}
                () = pause(self.pause, self.task.settings.topics_interval) => {}
            }
            match self.refresh().await {
                Ok(()) => {}
                // A task that is opened again reads its secrets and stores again.
                Err(failure) if !failure.retriable || self.is_refused => return failure,
                Err(failure) => self.pause = self.task.note(Subject::Topics, Some(failure.reason)),
            }
        }
    }

    /// Looks at the topics once. Fails if a cluster does not answer, but not because of a single topic.
    pub async fn refresh(&mut self) -> Result<(), Failure> {
        let task = self.task;
        let (source, mut target) = (self.metadata(&task.source).await?, self.metadata(&task.target).await?);
        if source.cluster_id == target.cluster_id {
            return Err(Failure::fatal("the bootstrap servers belong to this cluster; name those of the other one"));
        }
        let wanted = source.topics.values().filter_map(|it| Some((it, task.settings.copy_of(&it.name)?)));
        let wanted: Vec<_> = wanted.filter(|(topic, _)| self.partitions_of(topic).next().is_some()).collect();
        if wanted.len() > MOST_CONNECTOR_TOPICS {
            return Err(Failure::fatal(format!("a connector can use at most {MOST_CONNECTOR_TOPICS} topics")));
        }
        let (mut problems, mut is_changed, mut admitted) = (Vec::new(), false, Vec::new());
        let not_copied = |topic: &str, error: MirrorError| format!("{topic:.250} is not copied: {error}");
        for (topic, copy) in wanted {
            match self.admits((&source, &target), topic, &copy) {
                Ok(true) => admitted.push((topic, copy)),
                Ok(false) => {}
                Err(error) => problems.push(not_copied(&topic.name, error)),
            }
        }
        for (topic, copy) in &admitted {
            let changed = match target.topics.get(copy.as_str()).map(|copy| copy.leaders.len()) {
                None => self.create(&source, topic, copy).await,
                Some(partitions) if partitions < topic.leaders.len() => self.enlarge(topic, copy).await,
                Some(_) => continue,
            };
            is_changed |= changed.map_err(|error| problems.push(not_copied(&topic.name, error))).is_ok();
        }
        if is_changed {
            target = self.metadata(&task.target).await?;
            // The target may not show all changes yet.
            task.outdated.notify_one();
        }
        // Somebody else may have created a topic meanwhile.
        admitted.retain(|(topic, copy)| self.admits((&source, &target), topic, copy).unwrap_or(false));
        let mut pairs = Vec::new();
        for (topic, copy) in admitted.iter().filter_map(|(it, copy)| Some((*it, target.topics.get(copy.as_str())?))) {
            match self.begin(topic, copy).await {
                Ok(()) => pairs.push((topic, copy)),
                Err(error) => problems.push(not_copied(&topic.name, error)),
            }
        }
        let configured = self.configure(&pairs).await;
        problems.extend(configured.err().map(|error| error.to_string()).or_else(|| self.config_problem.clone()));
        let partitions = self.partitions(&pairs);
        for (name, progress) in lock(&task.progress).iter_mut() {
            progress.is_deleted = !source.topics.contains_key(&name.topic);
        }
        task.topics.send_replace(Arc::new(Topics { source, partitions }));
        self.pause = task.note(Subject::Topics, problems.first());
        Ok(())
    }

    async fn metadata(&mut self, cluster: &Client) -> Result<ClusterMetadata, Failure> {
        let metadata = cluster.cluster_metadata().await;
        self.is_refused = metadata.as_ref().is_err_and(|error| error.is_of_access());
        metadata.map_err(Failure::retriable)
    }

    fn partitions_of(&self, topic: &TopicMetadata) -> impl Iterator<Item = PartitionId> {
        let all = (0..).take(topic.leaders.len()).map(PartitionId::new);
        all.filter(|partition| is_of_task(&topic.name, *partition, self.task.share))
    }

    /// Returns the partitions of the task whose copies exist and have their configs.
    fn partitions(&self, pairs: &[(&Arc<TopicMetadata>, &Arc<TopicMetadata>)]) -> BTreeMap<PartitionName, Arc<Pair>> {
        let mut partitions = BTreeMap::new();
        for &(source, target) in pairs {
            let Some(&(_, most_bytes)) = self.configured.get(&target.name) else { continue };
            let pair = Arc::new(Pair { source: Arc::clone(source), target: Arc::clone(target), most_bytes });
            let existing = self.partitions_of(source).filter(|it| (it.get() as usize) < target.leaders.len());
            let name = |partition| PartitionName { topic: Arc::clone(&source.name), partition };
            partitions.extend(existing.map(|partition| (name(partition), Arc::clone(&pair))));
        }
        partitions
    }

    /// Returns false for a topic that was promoted, or that came from the target. Fails if something else has the name of its copy.
    fn admits(
        &self,
        (source, target): (&ClusterMetadata, &ClusterMetadata),
        topic: &TopicMetadata,
        copy: &str,
    ) -> Result<bool, MirrorError> {
        check_topic_name(&topic.name).and_then(|()| check_topic_name(copy)).map_err(MirrorError::Name)?;
        let image = self.task.io.cluster.image();
        let origin = image.topic(copy).and_then(|copy| copy.mirror_of.as_ref());
        let is_promoted = self.task.settings.is_inbound && origin.is_some_and(|origin| origin.promoted);
        if is_promoted || !self.task.authorize_topic(&topic.name, copy).map_err(MirrorError::Forbidden)? {
            return Ok(false);
        }
        if !self.task.settings.is_inbound {
            let origin = image.topic(&topic.name).and_then(|topic| image.source(topic).mirror_of.as_ref());
            return Ok(origin.is_none_or(|origin| origin.cluster != target.cluster_id));
        }
        let Some(existing) = image.topic(copy) else { return Ok(true) };
        let reason = match &existing.mirror_of {
            Some(origin) if origin.cluster != source.cluster_id || *origin.topic != *topic.name => {
                "is the mirror of another topic; delete or promote it"
            }
            Some(origin) if origin.id != topic.id => "mirrors an earlier topic of that name; delete or promote it",
            Some(_) => return Ok(true),
            None => "exists here and is no mirror topic; delete it, or add the topic to topics.exclude",
        };
        Err(MirrorError::NameTaken { copy: copy.to_owned(), reason })
    }

    /// Gives the partitions of a copy their first progress. Fails if one of another cluster has records that may not be this mirror's, because
    /// the topic would get other configs, and its groups other offsets.
    async fn begin(&self, topic: &TopicMetadata, copy: &TopicMetadata) -> Result<(), MirrorError> {
        let (task, ids) = (self.task, Some([topic.id, copy.id]));
        let name = |partition| PartitionName { topic: Arc::clone(&topic.name), partition };
        let mut leaders = BTreeMap::<NodeId, Vec<PartitionId>>::new();
        for partition in (0..).take(copy.leaders.len()).map(PartitionId::new) {
            if is_of_task(&topic.name, partition, task.share)
                && lock(&task.progress).get(&name(partition)).is_none_or(|progress| progress.ids != ids)
            {
                leaders.entry(copy.leader(partition)).or_default().push(partition);
            }
        }
        for (leader, partitions) in leaders {
            let ends = match task.settings.is_inbound {
                true => vec![0; partitions.len()],
                false => {
                    let asked: Vec<_> = partitions.iter().map(|index| copy.partition(*index)).collect();
                    let ends = task.target.list_offsets(Destination::Broker(leader), &asked, OffsetSpec::HighWatermark);
                    ends.await?.into_iter().map(|end| end.map(Offset::get)).collect::<Result<_, _>>()?
                }
            };
            let mut all = lock(&task.progress);
            for (partition, end) in partitions.into_iter().zip(ends) {
                let by_operator = all.get(&name(partition)).filter(|it| it.ids.is_none()).map(|it| it.offset);
                if end > 0 && by_operator.is_none() {
                    return Err(MirrorError::OtherRecords { copy: Arc::clone(&copy.name), partition });
                }
                let (offset, skips) = (by_operator.unwrap_or(0), by_operator.is_some());
                let runs = if task.settings.is_inbound { Runs::default() } else { Runs::new(offset, end) };
                all.insert(name(partition), Progress { offset, ids, skips, runs, is_new: true, ..Progress::default() });
            }
        }
        Ok(())
    }

    /// Creates a copy. Other tasks may do the same.
    async fn create(&self, source: &ClusterMetadata, topic: &TopicMetadata, copy: &str) -> Result<(), MirrorError> {
        let (task, partitions) = (self.task, i32::try_from(topic.leaders.len()).unwrap_or(i32::MAX));
        if task.settings.is_inbound {
            let creation =
                TopicCreation { partitions: Some(partitions), factor: task.settings.factor, ..Default::default() };
            let new = new_topic(&task.io, copy, &creation)?;
            let (cluster, name) = (source.cluster_id.clone(), topic.name.to_string());
            let source = MirrorSource { cluster, topic: name, id: topic.id, promoted: false };
            let mark = Command::SetMirror { topic: new.id, source };
            let both = Command::All(vec![Command::CreateTopics { topics: vec![new] }, mark]);
            return match task.io.cluster.propose(both).await {
                Ok(_) | Err(ProposeError::Refused(ApplyError::TopicExists { .. })) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
        let new = CreatableTopic::default()
            .with_name(topic_name(copy))
            .with_num_partitions(partitions)
            .with_replication_factor(task.settings.factor.unwrap_or(-1));
        let request = CreateTopicsRequest::default().with_topics(vec![new]).with_timeout_ms(TIMEOUT_MS);
        let results = task.target.ask(Destination::Controller, &request).await?.topics;
        let mut new = results.iter().filter(|it| it.error_code != ErrorCode::TopicAlreadyExists.code());
        Ok(new.try_for_each(|it| check_with("CreateTopics", it.error_code, it.error_message.as_ref()))?)
    }

    async fn enlarge(&self, topic: &TopicMetadata, copy: &str) -> Result<(), MirrorError> {
        let count = i32::try_from(topic.leaders.len()).unwrap_or(i32::MAX);
        let more = CreatePartitionsTopic::default().with_name(topic_name(copy)).with_count(count);
        let request = CreatePartitionsRequest::default().with_topics(vec![more.with_assignments(None)]);
        let response = self.task.target.ask(Destination::Controller, &request.with_timeout_ms(TIMEOUT_MS)).await?;
        let mut results = response.results.iter();
        Ok(results.try_for_each(|it| check_with("CreatePartitions", it.error_code, it.error_message.as_ref()))?)
    }

    /// Gives new copies the configs of their originals, and all copies if that is due. Retention could otherwise delete their first records.
    async fn configure(&mut self, pairs: &[(&Arc<TopicMetadata>, &Arc<TopicMetadata>)]) -> Result<(), MirrorError> {
        let (task, is_due) = (self.task, Instant::now() >= self.due);
        let ids: BTreeMap<_, _> = pairs.iter().map(|(_, copy)| (&copy.name, copy.id)).collect();
        self.configured.retain(|name, (id, _)| ids.get(name) == Some(&*id));
        let wanted = pairs.iter().filter(|(_, copy)| is_due || !self.configured.contains_key(&copy.name));
        let (wanted, mut problem): (Vec<_>, _) = (wanted.copied().collect(), None);
        for some in wanted.chunks(DESCRIBED) {
            let mut originals = describe(&task.source, some.iter().map(|(topic, _)| &*topic.name).collect()).await?;
            let mut copies = describe(&task.target, some.iter().map(|(_, copy)| &*copy.name).collect()).await?;
            for (topic, copy) in some {
                match self.copy_configs(originals.remove(&*topic.name), copies.remove(&*copy.name), &copy.name).await {
                    Ok(most_bytes) => drop(self.configured.insert(Arc::clone(&copy.name), (copy.id, most_bytes))),
                    Err(error) => {
                        problem = Some(MirrorError::Configs { topic: Arc::clone(&topic.name), source: error.into() });
                    }
                }
            }
        }
        if is_due {
            (self.due, self.config_problem) = (Instant::now() + task.settings.topics_interval, None);
            // Configs of new copies are tried again at each look.
            if wanted.iter().all(|(_, copy)| self.configured.contains_key(&copy.name)) {
                self.config_problem = problem.as_ref().map(ToString::to_string);
            }
        }
        problem.map_or(Ok(()), Err)
    }

    /// Sets the configs whose values differ, also if they are only defaults of the source. Returns the `max.message.bytes` of the copy.
    async fn copy_configs(
        &self,
        original: Option<Result<Settings, MirrorError>>,
        present: Option<Result<Settings, MirrorError>>,
        copy: &str,
    ) -> Result<usize, MirrorError> {
        let missing = || Err(MirrorError::NotDescribed);
        let (mut wanted, present) = (original.unwrap_or_else(missing)?, present.unwrap_or_else(missing)?);
        wanted.retain(|key, value| {
            self.task.settings.copies_config(key) && present.get(key).is_some_and(|it| it != value)
        });
        if !wanted.is_empty() {
            let set = |(key, value): (&String, &String)| {
                AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
            };
            let resource = AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text(copy));
            let request = IncrementalAlterConfigsRequest::default()
                .with_resources(vec![resource.with_configs(wanted.iter().map(set).collect())]);
            for it in self.task.target.ask(Destination::Controller, &request).await?.responses {
                let altered = check_with("IncrementalAlterConfigs", it.error_code, it.error_message.as_ref());
                altered.map_err(MirrorError::NotAltered)?;
            }
        }
        let most_bytes = wanted.get("max.message.bytes").or(present.get("max.message.bytes"));
        Ok(most_bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or(usize::MAX))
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
        (it.resource_name.to_string(), checked.map(|()| configs.collect()).map_err(Into::into))
    });
    Ok(each.collect())
}
