//! Plugins at the stage follow: they read the committed records of a topic and write to other topics, exactly once.
//!
//! ```text
//! committed records ─source─▶ plugin ─output─▶ batches for the partitions of the output ─┐
//!        ▲                                                                              ├─ one transaction
//!        └────────────────────────── position: the offset of a consumer group ◀──────────┘
//! ```
//!
//! The leader of a partition runs a task for each attachment. It is an ordinary transactional producer, and sends Kafka's requests to the leaders
//! of the outputs and to the coordinators, which may be this node.
//!
//! Sources and sinks (`connect`), the records of the HTTP port (`ingest`) and the dead letters of the stage produce use the same means.
//!
//! Invariants:
//! - The outputs of records and the position after them are committed together, or neither is.
//! - Each task has a transactional id for its attachment and partition. When a task begins, it fences the one before it, on whichever node that
//!   is. After any error it begins again at the committed position.
//! - The position has the leader epoch of its task. A task with a lower one commits nothing more.
//! - A position is within the records of its leader epoch. So the next task can tell if the log has lost records before it, and goes back.
//! - Records of aborted transactions are not processed.
//! - Records for the dead-letter topic and the changes of the state are part of the same transaction.
//! - The fault policy of the attachment applies to records that its plugin refuses, and to those that an output refuses for good.
//! - A task waits for its own plugin, outputs and coordinators only.

mod backoff;
mod changelog;
mod claim;
mod connect;
mod dead_letters;
mod error;
mod history;
mod impact;
mod ingest;
mod lag;
mod lineage;
mod logs;
mod marks;
mod output;
mod portion;
mod positions;
mod progress;
mod reader;
mod redrive;
mod retraction;
mod source;
mod state_file;
mod table;
mod task;
mod timekeeper;
mod upstream;
mod watermark;

pub use changelog::{ENTRY_PREFIX, EXPIRES_HEADER};
pub use connect::{Checked, ConnectError, ConnectorOffset, Connectors, Described, connector_subject};
pub use dead_letters::{DEAD_LETTER_HEADERS, OMITTED_HEADER, TIMESTAMP_HEADER};
pub use history::VersionHistory;
pub use impact::Impact;
pub use ingest::IngestError;
pub use logs::PluginLog;
pub use marks::{BATCH_HEADER, is_without_transaction};
pub use positions::Positions;
pub use redrive::{RedriveReport, RedriveRequest, RedriveStop};
pub use state_file::StateFiles;

use changelog::StateCopy;
use claim::PositionKey;
use dead_letters::ProduceStageWriter;
use error::FollowError;
use millrace_client::{Client, OffsetSpec};
use millrace_cluster::ClusterHandle;
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::{Change, Delta, FollowControl, Image, Partition, StartAt, Topic};
use millrace_metrics::Metrics;
use millrace_model::{Clock, LeaderEpoch, Offset, PartitionId, Random, TopicId, TopicPartition};
use millrace_partition::Partitions;
use millrace_plugins::{DeadLetterWriter, Plugins, StoredValue};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use task::{Follower, Task};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// The time between two deletions of processed records. Each syncs a checkpoint file.
const DELETION_INTERVAL: Duration = Duration::from_secs(5);

/// The parts of the node that the processor uses.
#[derive(Debug)]
pub struct Parts {
    /// The cluster metadata.
    pub cluster: ClusterHandle,
    /// The partitions of this node.
    pub partitions: Partitions,
    /// The plugins of this node.
    pub plugins: Plugins,
    /// The broker's configs, which are the defaults for topics.
    pub keys: BrokerKeys,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Chooses the ids and the brokers of changelogs.
    pub random: Arc<dyn Random>,
    /// The files of large states.
    pub state_files: Arc<StateFiles>,
    /// Sends requests to all brokers.
    pub client: Client,
    /// Counts the records of connectors.
    pub metrics: Metrics,
}

impl Parts {
    /// Runs a job that reads the disk or decompresses records on another thread.
    async fn compute<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T, FollowError> {
        let done = self.partitions.heavy().call(job).await;
        done.ok_or_else(|| FollowError::new("the node stops, or it panicked while it processed records"))
    }
}

/// A partition, and the name of an attachment to its topic.
type TaskKey = (PartitionId, String);

/// The leader epoch (`None` for a standby), the index of the command that added or reset the attachment, and what operators have set.
type Leadership = (Option<LeaderEpoch>, u64, FollowControl);

/// Runs the attachments at the stage follow for the partitions that this node leads. Clones refer to the same tasks.
#[derive(Clone, Debug)]
pub struct Processor {
    parts: Arc<Parts>,
    positions: Positions,
    reading: Arc<tokio::sync::Mutex<()>>,
    /// Held by a redrive, which would fence another one of its topic.
    redriving: Arc<tokio::sync::Mutex<()>>,
    /// The plugins have only a weak reference to it.
    _dead_letters: Arc<dyn DeadLetterWriter>,
}

impl Processor {
    /// Creates a processor without tasks. It writes the dead letters of the stage produce as long as it exists.
    pub fn new(parts: Parts, positions: Positions) -> Self {
        let parts = Arc::new(parts);
        let dead_letters: Arc<dyn DeadLetterWriter> = Arc::new(ProduceStageWriter::new(Arc::clone(&parts)));
        parts.plugins.set_dead_letter_writer(&dead_letters);
        Self { parts, positions, reading: Arc::default(), redriving: Arc::default(), _dead_letters: dead_letters }
    }

    /// Returns the connectors, without tasks. They use the same parts of the node.
    pub fn connectors(&self) -> Connectors {
        Connectors::new(Arc::clone(&self.parts))
    }

    /// Returns the offset in each partition at which a plugin would begin now, or `None` if a leader does not answer.
    pub async fn start_offsets(&self, topic: &Topic, from: StartAt) -> Option<Vec<Offset>> {
        let partitions: Vec<_> = topic.numbered().map(|(partition, _)| partition).collect();
        reader::starts(&self.parts, topic, &partitions, from).await.ok()
    }

    /// Commits a position in the first partition of a topic, as the task of the leader with this epoch would.
    #[doc(hidden)]
    pub async fn commit_as_leader(&self, topic: &str, epoch: i32) -> Result<(), String> {
        let (group, epoch) = ("task".to_owned(), LeaderEpoch::new(epoch));
        let key = PositionKey { group, topic: topic.into(), partition: 0, since: 1, epoch };
        let committed = async { key.commit(&mut key.claim(&self.parts).await?, Offset::ZERO).await };
        committed.await.map_err(|error| error.to_string())
    }

    /// Stores what the plugins of all stages log, until it is dropped.
    pub async fn store_logs(self) {
        logs::store(&self.parts).await;
    }

    /// Starts and stops tasks as the metadata changes. The tasks end when this is dropped.
    pub async fn run(self) {
        let mut images = self.parts.cluster.watch();
        let mut known = Arc::<Image>::default();
        let mut topics = BTreeMap::<TopicId, FollowedTopic>::new();
        let mut deletion = Instant::now();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            self.parts.partitions.in_line_with(image.index()).await;
            for change in Delta::between(&known, &image).topics {
                self.apply(&mut topics, &change);
            }
            self.positions.advance(image.index());
            known = image;
            tokio::select! {
                biased;
                () = sleep_until(deletion), if topics.values().any(FollowedTopic::deletes_processed) => {
                    self.delete_processed(&topics).await;
                    deletion = Instant::now() + DELETION_INTERVAL;
                }
                changed = images.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    /// Deletes the records that all attachments have processed, from topics with `keep = false`. No task starts meanwhile, so none loses records.
    async fn delete_processed(&self, topics: &BTreeMap<TopicId, FollowedTopic>) {
        let mut slowest = BTreeMap::new();
        for (id, topic) in topics.iter().filter(|(_, topic)| topic.deletes_processed()) {
            for ((partition, _), task) in &topic.tasks {
                let position = slowest.entry(TopicPartition { topic: *id, partition: *partition }).or_insert(i64::MAX);
                *position = task.committed.load(Ordering::Relaxed).min(*position);
            }
        }
        let open = slowest.into_iter().filter_map(|(at, position)| Some((self.parts.partitions.get(at)?, position)));
        let wanted: Vec<_> = open.filter(|(partition, position)| partition.log_start().get() < *position).collect();
        if wanted.is_empty() {
            return;
        }
        // A deletion survives a power loss, so the outputs, the state and the commit must, too. Those on other nodes rely on their replicas.
        let followers = topics.values().filter(|topic| topic.deletes_processed()).flat_map(|topic| &topic.followers);
        let outputs: Vec<_> = followers.flat_map(|follower| follower.attachment.targets()).collect();
        for partition in self.parts.partitions.all() {
            let topic = &**partition.topic();
            if (topic.starts_with("__") || outputs.contains(&topic))
                && let Err(error) = partition.flush().await
            {
                return tracing::warn!(topic, %error, "processed records are not deleted, because this topic cannot be synced");
            }
        }
        if let Some(error) = self.parts.partitions.delete_records(wanted).await.into_iter().find_map(Result::err) {
            tracing::warn!(%error, "records that plugins have processed cannot be deleted; it is tried again");
        }
    }

    fn apply(&self, topics: &mut BTreeMap<TopicId, FollowedTopic>, change: &Change<Arc<Topic>>) {
        let Some(id) = change.after().or(change.before()).map(|topic| topic.id) else { return };
        let before = topics.remove(&id).unwrap_or_default();
        if let Some(topic) = change.after().filter(|topic| topic.followers().next().is_some()) {
            topics.insert(id, self.follow(topic, before));
        }
    }

    /// Returns the tasks for a topic. Tasks that have not changed continue; the others end.
    fn follow(&self, topic: &Arc<Topic>, mut before: FollowedTopic) -> FollowedTopic {
        let mut now = FollowedTopic::default();
        let node = self.parts.cluster.node_id();
        for (attachment, follow) in topic.followers() {
            let since = topic.followed_since.get(&follow.name).copied().unwrap_or_default();
            let known = before.followers.iter().find(|follower| follower.attachment == *attachment).cloned();
            let follower = known.unwrap_or_else(|| {
                let stage = self.parts.plugins.follow_stage(topic, attachment);
                Follower::new(attachment.clone(), follow.clone(), stage)
            });
            let has_task = |it: &Partition| it.leader == node || follow.standby && it.replicas.contains(&node);
            for (index, partition) in topic.numbered().filter(|(_, partition)| has_task(partition)) {
                let key = (index, follow.name.clone());
                let leadership =
                    ((partition.leader == node).then_some(partition.leader_epoch), since, topic.control(&follow.name));
                let running =
                    match before.tasks.remove(&key).filter(|running| Arc::ptr_eq(&running.follower, &follower)) {
                        Some(running) if running.leadership == leadership => running,
                        former => self.start(topic, index, Arc::clone(&follower), leadership, former),
                    };
                now.tasks.insert(key, running);
            }
            now.followers.push(follower);
        }
        now
    }

    /// Starts a task. It takes over the copy of the state from the former one.
    fn start(
        &self,
        topic: &Topic,
        index: PartitionId,
        follower: Arc<Follower>,
        leadership @ (epoch, since, control): Leadership,
        former: Option<RunningTask>,
    ) -> RunningTask {
        let empty = || Arc::new(StateCopy::new(follower.follow.state_bytes.unwrap_or(0)).into());
        let (copy, committed) = (former.map_or_else(empty, |former| Arc::clone(&former.copy)), Arc::default());
        let group = follower.follow.group(&topic.name);
        let task = Task {
            parts: Arc::clone(&self.parts),
            follower: Arc::clone(&follower),
            at: topic.at(index),
            position: PositionKey {
                group,
                topic: topic.name.as_str().into(),
                partition: index.get(),
                since,
                epoch: epoch.unwrap_or(LeaderEpoch::NONE),
            },
            control,
            committed: Arc::clone(&committed),
            copy: Arc::clone(&copy),
        };
        let task = match epoch.map(|_| self.positions.start(topic.id)) {
            Some(starting) => tokio::spawn(async move { task.run(|| starting.has_position()).await }),
            None => tokio::spawn(task.stand_by()),
        };
        RunningTask { leadership, follower, committed, copy, task }
    }

    /// Returns the committed entries of one partition of a changelog whose keys are wanted, in order and at most `most`. It reads the whole
    /// partition, so one call runs at a time. `limit` is that of the state.
    ///
    /// # Errors
    /// Returns the reason if the changelog cannot be read now.
    pub async fn read_state(
        &self,
        (changelog, limit): (&Topic, u64),
        partition: PartitionId,
        is_wanted: &(dyn Fn(&[u8]) -> bool + Sync),
        most: usize,
    ) -> Result<Vec<(Arc<[u8]>, StoredValue)>, String> {
        let (_turn, mut copy) = (self.reading.lock().await, StateCopy::new(limit));
        let read = copy.catch_up(&self.parts, changelog, partition, OffsetSpec::LastStable, is_wanted).await;
        read.map_err(|error| error.to_string())?;
        let first = self.parts.compute(move || copy.state.first(most).map_err(FollowError::new)).await;
        first.flatten().map_err(|error| error.to_string())
    }
}

/// The attachments of a topic, and their tasks for the partitions that this node leads.
#[derive(Debug, Default)]
struct FollowedTopic {
    followers: Vec<Arc<Follower>>,
    tasks: BTreeMap<TaskKey, RunningTask>,
}

impl FollowedTopic {
    fn deletes_processed(&self) -> bool {
        self.followers.iter().any(|follower| follower.follow.deletes_processed)
    }
}

/// A running task, which ends when this is dropped.
#[derive(Debug)]
struct RunningTask {
    leadership: Leadership,
    copy: Arc<tokio::sync::Mutex<StateCopy>>,
    follower: Arc<Follower>,
    committed: Arc<AtomicI64>,
    task: JoinHandle<()>,
}

impl Drop for RunningTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}
