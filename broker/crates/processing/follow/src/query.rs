//! The end of one build of a query, and the beginning of the next.
//!
//! ```text
//! new build ─▶ fence the former writers ─▶ a tombstone for each row ─▶ cleared ─▶ the new tasks write results
//! ```
//!
//! The leaders of an updating result clear their partitions. The metadata says which are left, so the next leader
//! continues after a crash.
//!
//! Invariants:
//! - Whoever writes to an updating result asks the controller *after* it has got its producer epoch. So a node whose
//!   metadata is behind is either fenced, or learns that it must not write.

use crate::FollowError;
use crate::backoff::{Attempt, Backoff};
use crate::shared::shared_id;
use crate::task::Task;
use millrace_client::{CoordinatorKind, Producer};
use millrace_metadata::{Command, Image, QueryBuild, QueryChange, Topic};
use millrace_model::record::NewRecord;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Compression, LeaderEpoch, PartitionId, ProblemSubject, Timestamp, message};
use millrace_partition::{PartitionHandle, Waiter};
use millrace_plugins::RoutePartition;
use millrace_problems::Code;
use millrace_schema::Part;
use millrace_topic_io::output::Batches;
use millrace_topic_io::{TopicError, TopicIo};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum number of bytes of keys that are collected for one transaction. A key that comes again later gets a second tombstone.
const KEY_BYTES: usize = 16 << 20;
/// The memory that a collected key takes besides its bytes, roughly.
const KEY_OVERHEAD: usize = 100;
/// How long the open transactions in a partition are awaited before that is a problem.
const OPEN_TRANSACTIONS: Duration = Duration::from_secs(15);
/// How often the offsets of a removed step are deleted in vain, before they are left to expire.
const DELETIONS: usize = 10;

/// The keys that have rows. Each has the timestamp of its row, and the header that names its schema.
type Rows = BTreeMap<Vec<u8>, (Timestamp, Option<Vec<u8>>)>;

/// Clears the partitions of a result that this node leads, until it is dropped.
#[derive(Debug)]
pub(crate) struct Clearing {
    build: u64,
    led: Vec<(PartitionId, LeaderEpoch)>,
    _running: JoinSet<()>,
}

impl Clearing {
    /// Returns the clearing that a topic needs on this node. That is the one from before, if it has the same work.
    pub fn of(io: &Arc<TopicIo>, topic: &Arc<Topic>, before: Option<Self>) -> Option<Self> {
        let build = topic.build.clone()?;
        let node = io.cluster.node_id();
        let led = topic.numbered().filter(|(index, it)| it.leader == node && build.uncleared.contains(index));
        let led = Vec::from_iter(led.map(|(index, partition)| (index, partition.leader_epoch)));
        let before = before.filter(|before| before.build == build.number && before.led == led);
        if before.is_some() || led.is_empty() {
            return before;
        }
        let mut running = JoinSet::new();
        let number = build.number;
        running.spawn(OldRows { io: Arc::clone(io), topic: Arc::clone(topic), build, led: led.clone() }.run());
        Some(Self { build: number, led, _running: running })
    }
}

/// The rows that some partitions of a result have from before a build.
struct OldRows {
    io: Arc<TopicIo>,
    topic: Arc<Topic>,
    build: QueryBuild,
    led: Vec<(PartitionId, LeaderEpoch)>,
}

impl OldRows {
    async fn run(self) {
        let halted = self.io.cluster.problems().slot(Code::PluginHalted, ProblemSubject::topic(&self.topic.name));
        let mut backoff = Backoff::new();
        loop {
            let began = Instant::now();
            let Err(error) = self.delete().await else { return };
            let (pause, is_stuck) = backoff.after(Attempt::default(), began.elapsed());
            if is_stuck {
                let error = match &error {
                    FollowError::Topic(error) => self.io.explain(error),
                    error => self.io.cluster.disks().explain(error),
                };
                let cause =
                    message!("the query writes no results, because the earlier rows cannot be deleted: {error}");
                halted.report(cause, "fix the cause; the query then continues automatically");
            }
            sleep(pause).await;
        }
    }

    async fn delete(&self) -> Result<(), FollowError> {
        for (group, partitions) in &self.build.former_writers {
            for partition in 0..*partitions {
                Producer::transactional(&self.io.client, &format!("{group}/{partition}")).await?;
            }
            // The offsets that name the shared ids may have been deleted already. A mere fence would not do, because the
            // new build must see all rows that the former one has committed.
            let image = self.io.cluster.image();
            let nodes: Vec<_> = image.brokers().map(|broker| broker.registration.id).collect();
            for node in nodes {
                Producer::transactional(&self.io.client, &shared_id(group, node)).await?;
            }
        }
        let mut cleared = Vec::new();
        for &(partition, epoch) in &self.led {
            let log = self.io.partitions.get(self.topic.at(partition)).ok_or(FollowError::NotOpen)?;
            if log.leader_epoch() != epoch {
                return Err(FollowError::EpochChanged);
            }
            if log.log_start() < log.log_end() {
                self.delete_in(&log, (partition, epoch)).await?;
            }
            let change = QueryChange::Cleared { build: self.build.number, partition };
            cleared.push(Command::Query { topic: self.topic.id, change });
        }
        self.io.cluster.propose(Command::All(cleared)).await?;
        Ok(())
    }

    async fn delete_in(
        &self,
        log: &PartitionHandle,
        (index, epoch): (PartitionId, LeaderEpoch),
    ) -> Result<(), FollowError> {
        let mut producer = self.claim(index, epoch).await?;
        let end = log.log_end();
        self.await_transactions(log, index).await?;
        let mut offset = log.log_start();
        let mut rows = Rows::new();
        let mut bytes = 0;
        while offset < end {
            let chunk = self.io.read(&self.topic, index, offset..end).await?;
            for (_, record) in chunk.owned_records()? {
                let Some(key) = record.key else { continue };
                let frame = record.headers.into_iter().rfind(|(name, _)| name == Part::Key.header());
                let size = key.len() + KEY_OVERHEAD;
                if record.value.is_none() {
                    bytes -= rows.remove(&key).map_or(0, |_| size);
                } else if rows.insert(key, (record.timestamp, frame.and_then(|(_, frame)| frame))).is_none() {
                    bytes += size;
                }
            }
            offset = chunk.next;
            if bytes >= KEY_BYTES || offset >= end {
                self.write_tombstones(&mut producer, index, std::mem::take(&mut rows)).await?;
                bytes = 0;
            }
        }
        // The metadata survives a power loss, so the tombstones and their markers must, too.
        self.await_transactions(log, index).await?;
        log.flush().await.map_err(|error| FollowError::NotSynced(error.to_string()))?;
        Ok(())
    }

    /// Fences whoever has cleared a partition before, and returns the producer that may do that now.
    async fn claim(&self, index: PartitionId, epoch: LeaderEpoch) -> Result<Producer, FollowError> {
        let id = format!("millrace-follow/{}/old_rows/{index}", self.topic.name);
        let mut producer = Producer::transactional(&self.io.client, &id).await?;
        // The tasks of the query pay for the tombstones. These do not wait, because they let compaction free space.
        let owners = self.build.query.owner.iter().map(Into::into).collect();
        producer.set_meter(millrace_topic_io::Account::new(&self.io, owners, ProblemSubject::topic(&self.topic.name)));
        self.io.cluster.propose(Command::BARRIER).await?;
        let image = self.io.cluster.image();
        let (topic, partition) = image.partition(self.topic.at(index)).ok_or(TopicError::Deleted)?;
        match &topic.build {
            _ if partition.leader_epoch != epoch => Err(FollowError::EpochChanged),
            Some(build) if build.number == self.build.number && build.uncleared.contains(&index) => Ok(producer),
            _ => Err(FollowError::BuildEnded),
        }
    }

    /// Waits until all records that a partition has now are committed or aborted.
    async fn await_transactions(&self, log: &PartitionHandle, partition: PartitionId) -> Result<(), TopicError> {
        let waiter = Waiter::new();
        let end = log.log_end();
        let deadline = Instant::now() + OPEN_TRANSACTIONS;
        let _waiting = log.wait(&waiter);
        while log.last_stable_offset() < end {
            if timeout_at(deadline, waiter.woken()).await.is_err() {
                return Err(TopicError::Uncommitted {
                    topic: self.topic.name.clone(),
                    partition,
                    offset: log.last_stable_offset(),
                });
            }
        }
        Ok(())
    }

    /// Commits a tombstone for each row. It has the timestamp of the row, so the stream time of readers does not move.
    async fn write_tombstones(
        &self,
        producer: &mut Producer,
        index: PartitionId,
        rows: Rows,
    ) -> Result<(), TopicError> {
        let output = self.io.output(&self.io.cluster.image(), &self.topic.name)?;
        let encode = move || {
            let mut batches = Batches::new(Compression::None);
            for (key, (timestamp, frame)) in rows {
                let frame = frame.as_deref().map(|frame| (Part::Key.header(), Some(frame)));
                let headers = HeaderSource::Pairs(frame.as_slice());
                let tombstone = NewRecord { timestamp, key: Some(&key), value: None, headers };
                batches.append(&output, (index, RoutePartition::Same), tombstone, 0)?;
            }
            batches.close()
        };
        match self.io.produce(producer, self.io.compute(encode).await??).await?.pop() {
            Some(refused) => Err(TopicError::Refused(refused.reason.to_string())),
            None => Ok(producer.commit_records().await?),
        }
    }
}

impl Task {
    /// Waits until the task may write, if it writes the results of a query. It must have its producer epoch.
    ///
    /// A task that `has_halted` does not ask the controller, or each of its attempts would add to the metadata log.
    pub(crate) async fn await_cleared(&self, has_halted: bool) -> Result<(), FollowError> {
        let last = &self.chain.last.attachment;
        let Some(mark) = last.query_mark().filter(|mark| last.outputs.contains(&mark.topic)) else { return Ok(()) };
        let own = |image: &Image| image.topic(&mark.topic)?.build.clone().filter(|build| build.number == mark.build);
        if !has_halted && own(&self.io.cluster.image()).is_some_and(|build| build.query.is_updating) {
            self.io.cluster.propose(Command::BARRIER).await?;
        }
        let mut images = self.io.cluster.watch();
        let cleared = images.wait_for(|image| own(image).is_none_or(|build| build.uncleared.is_empty())).await;
        cleared.ok().and_then(|image| own(&image)).map(drop).ok_or(FollowError::BuildEnded)
    }
}

/// Aborts the open transaction of a removed step in a partition, which would hold back readers, and deletes its offsets.
pub(crate) async fn retire(io: Arc<TopicIo>, group: String, partition: PartitionId) {
    let mut backoff = Backoff::new();
    for _ in 0..DELETIONS {
        sleep(backoff.after(Attempt::default(), Duration::ZERO).0).await;
        // A further change can have added the step again.
        if io.cluster.image().is_group_of_follower(&group) {
            return;
        }
        let deleted = async {
            Producer::transactional(&io.client, &format!("{group}/{partition}")).await?;
            Producer::fence(&io.client, &shared_id(&group, io.cluster.node_id())).await?;
            io.client.delete_group(io.client.coordinator(CoordinatorKind::Group, &group).await?, &group).await
        };
        match deleted.await {
            Err(error) if error.code() != Some(millrace_protocol::ErrorCode::GroupIdNotFound) => {
                tracing::debug!(group, %error, "the offsets of a removed step cannot be deleted now");
            }
            _ => return,
        }
    }
}
