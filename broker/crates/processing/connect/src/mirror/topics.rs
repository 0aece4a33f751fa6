//! Finds the topics to copy, and gives the target a topic with the same partitions and configs for each.

use super::configs::Configs;
use super::error::MirrorError;
use super::pair::{Pair, Topics};
use super::progress::{PartitionName, Progress, Runs};
use super::task::{MirrorTask, Subject, pause};
use super::verify;
use crate::topics::{is_of_task, new_topic};
use millrace_client::{Client, ClusterMetadata, Destination, OffsetSpec, TopicMetadata, check_with, topic_name};
use millrace_cluster::ProposeError;
use millrace_connector_config::TopicCreation;
use millrace_metadata::{ApplyError, Command, MOST_CONNECTOR_TOPICS, MirrorSource, NewPartitions, check_topic_name};
use millrace_model::{NodeId, Offset, PartitionId, TopicId, lock};
use millrace_plugin_host::connector::Failure;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const TIMEOUT_MS: i32 = 8_000;
/// The least time between two looks at the topics.
const LEAST_PAUSE: Duration = Duration::from_millis(100);

/// Keeps the [`Topics`] of a task up to date.
pub(super) struct Planner<'a> {
    task: &'a MirrorTask,
    configs: Configs,
    /// The pause if the last look has found a problem.
    pause: Option<Duration>,
    /// Whether the last look has failed because the other cluster does not admit the mirror.
    is_refused: bool,
}

impl<'a> Planner<'a> {
    pub fn new(task: &'a MirrorTask) -> Self {
        Self { task, configs: Configs::new(), pause: None, is_refused: false }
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
        let source = self.metadata(&task.source).await?;
        let mut target = self.metadata(&task.target).await?;
        if source.cluster_id == target.cluster_id {
            return Err(Failure::fatal("the bootstrap servers belong to this cluster; name those of the other one"));
        }
        let wanted = source.topics.values().filter_map(|it| Some((it, task.settings.copy_of(&it.name)?)));
        let wanted: Vec<_> = wanted.filter(|(topic, _)| self.partitions_of(topic).next().is_some()).collect();
        if wanted.len() > MOST_CONNECTOR_TOPICS {
            return Err(Failure::fatal(format!("a connector can use at most {MOST_CONNECTOR_TOPICS} topics")));
        }
        let mut problems = Vec::new();
        let mut is_changed = false;
        let mut admitted = Vec::new();
        let not_copied = |topic: &str, error: MirrorError| format!("{topic:.250} is not copied: {error}");
        for (topic, copy) in wanted {
            match self.admits((&source, &target), topic, &copy) {
                Ok(true) => admitted.push((topic, copy)),
                Ok(false) => {}
                Err(error) => problems.push(not_copied(&topic.name, error)),
            }
        }
        for (topic, copy) in &admitted {
            let changed = match target.topics.get(copy.as_str()) {
                None => {
                    self.configs.configured.remove(copy.as_str());
                    self.create(&source, topic, copy).await
                }
                Some(copy) if copy.leaders.len() < topic.leaders.len() => self.enlarge(&self.pair(topic, copy)).await,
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
            let pair = self.pair(topic, copy);
            match self.begin(&pair).await {
                Ok(()) => pairs.push(pair),
                Err(error) => problems.push(not_copied(&topic.name, error)),
            }
        }
        let configured = self.configs.copy(task, &pairs).await;
        problems.extend(configured.err().map(|error| error.to_string()).or_else(|| self.configs.problem.clone()));
        let partitions = self.partitions(pairs);
        let image = task.io.cluster.image();
        // Without an id, the progress tells a later topic of that name from the original, as long as the copy exists.
        let is_needed =
            |[id, copy]: [TopicId; 2]| id == TopicId::NIL && image.topic_by_id(copy).is_some_and(|it| it.is_mirror());
        for (name, progress) in lock(&task.progress).iter_mut() {
            progress.is_deleted = !source.topics.contains_key(&name.topic) && !progress.ids.is_some_and(is_needed);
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

    /// Returns a topic with its copy, whose configs are not known yet.
    fn pair(&self, source: &Arc<TopicMetadata>, target: &Arc<TopicMetadata>) -> Pair {
        let image = self.task.io.cluster.image();
        let origin = image.topic(&target.name).and_then(|copy| copy.mirror_of.as_ref());
        let id = origin.filter(|_| self.task.settings.is_inbound).map_or(source.id, |origin| origin.id);
        let own_origin = image.topic(&source.name).and_then(|topic| topic.mirror_of.as_ref());
        let is_returning = !self.task.settings.is_inbound
            && own_origin.is_some_and(|origin| origin.id == target.id && origin.id != TopicId::NIL);
        Pair { source: Arc::clone(source), target: Arc::clone(target), id, most_bytes: 0, is_returning }
    }

    /// Returns the partitions of the task whose copies exist and have their configs.
    fn partitions(&self, pairs: Vec<Pair>) -> BTreeMap<PartitionName, Arc<Pair>> {
        let mut partitions = BTreeMap::new();
        for pair in pairs {
            let Some(&(_, most_bytes)) = self.configs.configured.get(&pair.target.name) else { continue };
            let pair = Arc::new(Pair { most_bytes, ..pair });
            let existing =
                self.partitions_of(&pair.source).filter(|it| (it.get() as usize) < pair.target.leaders.len());
            let name = |partition| PartitionName { topic: Arc::clone(&pair.source.name), partition };
            partitions.extend(existing.map(|partition| (name(partition), Arc::clone(&pair))));
        }
        partitions
    }

    /// Returns false for a copy that was promoted, and for a topic that came from the target, unless it was promoted and
    /// an operator has set offsets for it. Fails if something else has the name of its copy.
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
            let has_offsets = self.task.topics_with_offsets.contains(&topic.name);
            return Ok(
                origin.is_none_or(|origin| origin.cluster != target.cluster_id || (origin.promoted && has_offsets))
            );
        }
        let Some(existing) = image.topic(copy) else { return Ok(true) };
        let reason = match &existing.mirror_of {
            Some(origin) if origin.cluster != source.cluster_id || *origin.topic != *topic.name => {
                "is the mirror of another topic; delete or promote it"
            }
            Some(origin) if origin.id != topic.id && ![origin.id, topic.id].contains(&TopicId::NIL) => {
                "mirrors an earlier topic of that name; delete or promote it"
            }
            Some(_) => return Ok(true),
            None => "exists here and is no mirror topic; delete it, or add the topic to topics.exclude",
        };
        Err(MirrorError::NameTaken { copy: copy.to_owned(), reason })
    }

    /// Gives the partitions of a copy their first progress. Fails if one of another cluster has records that may not be this mirror's, because
    /// the topic would get other configs, and its groups other offsets.
    async fn begin(&self, pair: &Pair) -> Result<(), MirrorError> {
        let task = self.task;
        let ids = Some(pair.ids());
        let Pair { source: topic, target: copy, .. } = pair;
        let name = |partition| PartitionName { topic: Arc::clone(&topic.name), partition };
        let mut leaders = BTreeMap::<NodeId, Vec<(PartitionId, Option<i64>)>>::new();
        let all = (0..).take(copy.leaders.len()).map(PartitionId::new);
        for partition in all.filter(|partition| is_of_task(&topic.name, *partition, task.share)) {
            let all = lock(&task.progress);
            let known = all.get(&name(partition)).filter(|it| it.ids.is_some_and(|[id, _]| id == pair.id));
            // A copy without an id counts as the same while it has the offsets that were written to it.
            let lacks_id = |it: &&Progress| it.ids.is_some_and(|[_, id]| [id, copy.id].contains(&TopicId::NIL));
            let written = known.filter(lacks_id).filter(|it| it.differs_at.is_none()).map(|it| it.runs.end());
            if known.is_none_or(|it| it.ids != ids || lacks_id(&it)) {
                leaders.entry(copy.leader(partition)).or_default().push((partition, written));
            }
        }
        for (leader, partitions) in leaders {
            let ends = match task.settings.is_inbound {
                true => vec![0; partitions.len()],
                false => {
                    let asked: Vec<_> = partitions.iter().map(|(index, _)| copy.partition(*index)).collect();
                    let ends = task.target.list_offsets(Destination::Broker(leader), &asked, OffsetSpec::HighWatermark);
                    ends.await?.into_iter().map(|end| end.map(Offset::get)).collect::<Result<_, _>>()?
                }
            };
            let mut all = lock(&task.progress);
            for ((partition, written), end) in partitions.into_iter().zip(ends) {
                if written.is_some_and(|written| written <= end) {
                    all.entry(name(partition)).and_modify(|progress| progress.ids = ids);
                    continue;
                }
                let by_operator = all.get(&name(partition)).filter(|it| it.ids.is_none()).map(|it| it.offset);
                if end > 0 && by_operator.is_none() {
                    return Err(MirrorError::OtherRecords { copy: Arc::clone(&copy.name), partition });
                }
                let offset = by_operator.unwrap_or(0);
                let skips = by_operator.is_some();
                let runs = if task.settings.is_inbound { Runs::default() } else { Runs::new(offset, end) };
                all.insert(name(partition), Progress { offset, ids, skips, runs, is_new: true, ..Progress::default() });
            }
        }
        Ok(())
    }

    /// Creates a copy. Other tasks may do the same.
    async fn create(&self, source: &ClusterMetadata, topic: &TopicMetadata, copy: &str) -> Result<(), MirrorError> {
        let task = self.task;
        let partitions = i32::try_from(topic.leaders.len()).unwrap_or(i32::MAX);
        if task.settings.is_inbound {
            let creation =
                TopicCreation { partitions: Some(partitions), factor: task.settings.factor, ..Default::default() };
            task.io.cluster.check_unreserved(copy).map_err(ProposeError::from)?;
            let new = new_topic(&task.io, copy, &creation)?;
            let cluster = source.cluster_id.clone();
            let name = topic.name.to_string();
            let source = MirrorSource { cluster, topic: name, id: topic.id, promoted: false, incarnation: None };
            let mark = Command::SetMirror { topic: new.id, source };
            let both = Command::All(vec![Command::CreateTopics { topics: vec![new] }, mark]);
            task.admit(&both).await?;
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

    async fn enlarge(&self, pair: &Pair) -> Result<(), MirrorError> {
        let topic = &pair.source;
        let copy = &pair.target;
        if pair.lacks_id() {
            verify::check_topic(self.task, topic, copy).await?;
        }
        let count = i32::try_from(topic.leaders.len()).unwrap_or(i32::MAX);
        let planned = NewPartitions { topic: copy.id, total: count, assignment: None, seed: 0 };
        self.task.admit(&Command::CreatePartitions { topics: vec![planned] }).await?;
        let more = CreatePartitionsTopic::default().with_name(topic_name(&copy.name)).with_count(count);
        let request = CreatePartitionsRequest::default().with_topics(vec![more.with_assignments(None)]);
        let response = self.task.target.ask(Destination::Controller, &request.with_timeout_ms(TIMEOUT_MS)).await?;
        let mut results = response.results.iter();
        Ok(results.try_for_each(|it| check_with("CreatePartitions", it.error_code, it.error_message.as_ref()))?)
    }
}
