//! The producer that commits a round for all tasks of a chain on one node.
//!
//! Each task keeps its own transactional id, by which its successor fences it. The shared id must not get around that:
//!
//! 1. Each InitProducerId of the shared id begins a *generation*.
//! 2. A task *joins* a generation by a commit with its own producer, after that generation has begun. From then on, its
//!    offsets name the shared id.
//! 3. A successor fences the task's own id first, and then the shared id that the offset names.
//!
//! So every generation that the task has joined ends, and it can join no later one. The other tasks of the node lose
//! nothing by that: they still have their batches, and commit them alone.
//!
//! A successor does not wait for all markers of the last shared transaction, which may include the faulty partition of
//! another task. It waits only for those that it needs: on its offset, and on its changelog.

use futures::future::try_join;
use millrace_client::{ClientError, GroupOffset, Producer};
use millrace_metadata::MetadataVersion;
use millrace_model::NodeId;
use millrace_topic_io::output::OutputBatch;
use millrace_topic_io::{TopicError, TopicIo};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The time for the writes of a transaction, and again for its end. One slow partition delays the other tasks no longer.
const TIME_LIMIT: Duration = Duration::from_secs(1);
/// The further time for each task. A busy node must not give up a large transaction, because its tasks alone need more.
const TIME_PER_TASK: Duration = Duration::from_millis(25);
/// The time for which tasks commit alone after a failure. It doubles with each further one, up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Returns the transactional id that a node shares among the tasks with this main group.
pub(crate) fn shared_id(group: &str, node: NodeId) -> String {
    format!("{group}/node-{node}")
}

/// What one task commits in a round.
#[derive(Debug)]
pub(crate) struct Contribution {
    pub batches: Vec<OutputBatch>,
    /// Each offset with its group.
    pub offsets: Vec<(String, GroupOffset)>,
    pub reply: oneshot::Sender<Outcome>,
}

/// What has become of a contribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Committed,
    /// It never will be, because nobody has asked for the commit.
    NotCommitted,
    /// The committed offset tells, once the shared id is fenced.
    Unknown,
}

pub(crate) struct SharedProducer {
    io: Arc<TopicIo>,
    id: String,
    producer: Option<Producer>,
    generation: u64,
    /// Gets the producer of the next generation. That can take long, and rounds go on meanwhile.
    starting: JoinSet<Result<Producer, ClientError>>,
    paused_until: Instant,
    next_pause: Duration,
}

impl SharedProducer {
    pub fn new(io: Arc<TopicIo>, id: String) -> Self {
        Self {
            io,
            id,
            producer: None,
            generation: 0,
            starting: JoinSet::new(),
            paused_until: Instant::now(),
            next_pause: FIRST_PAUSE,
        }
    }

    /// Returns the generation that commits the next round, if tasks may share one now.
    pub fn generation(&mut self) -> Option<u64> {
        match self.starting.try_join_next() {
            Some(Ok(Ok(producer))) => {
                self.producer = Some(producer);
                self.generation += 1;
            }
            Some(_) => self.pause(),
            None => {}
        }
        // A node without a controller may run a task for a topic that was deleted, whose offsets name nobody any more.
        let may_share = Instant::now() >= self.paused_until && self.io.cluster.live_controller().is_some();
        (may_share && self.producer.is_some()).then_some(self.generation)
    }

    /// Begins a generation, unless there is one.
    pub fn prepare(&mut self) {
        // A successor with metadata version 13 would not fence the shared id.
        let is_known_to_all = self.io.cluster.image().version() >= MetadataVersion::V14;
        let is_needed = self.producer.is_none() && self.starting.is_empty();
        if is_known_to_all && is_needed && Instant::now() >= self.paused_until {
            self.begin_generation();
        }
    }

    fn begin_generation(&mut self) {
        let client = self.io.client.clone();
        let id = self.id.clone();
        self.starting.spawn(async move { Producer::transactional(&client, &id).await });
    }

    fn pause(&mut self) {
        if self.paused_until.elapsed() > LONGEST_PAUSE {
            self.next_pause = FIRST_PAUSE;
        }
        self.paused_until = Instant::now() + self.next_pause;
        self.next_pause = LONGEST_PAUSE.min(2 * self.next_pause);
    }

    /// Commits the contributions of a round in one transaction, and tells their tasks the outcome.
    pub async fn commit(&mut self, contributions: Vec<Contribution>) {
        let mut batches = Vec::new();
        let mut offsets = BTreeMap::<String, Vec<GroupOffset>>::new();
        let mut replies = Vec::new();
        // A task that has ended meanwhile has a successor, which is about to fence this producer.
        for mut contribution in contributions.into_iter().filter(|contribution| !contribution.reply.is_closed()) {
            batches.append(&mut contribution.batches);
            for (group, offset) in contribution.offsets {
                offsets.entry(group).or_default().push(offset);
            }
            replies.push(contribution.reply);
        }
        if replies.is_empty() {
            return;
        }
        let tasks = u32::try_from(replies.len()).unwrap_or(u32::MAX);
        let limit = self.io.cluster.stretch(TIME_LIMIT + tasks * TIME_PER_TASK);
        let outcome = self.transact(batches, offsets, limit).await;
        if outcome != Outcome::Committed {
            self.producer = None;
            self.pause();
            // This aborts the transaction, which would hold back the readers of its partitions.
            self.begin_generation();
        }
        for reply in replies {
            reply.send(outcome).unwrap_or_default();
        }
    }

    async fn transact(
        &mut self,
        batches: Vec<OutputBatch>,
        offsets: BTreeMap<String, Vec<GroupOffset>>,
        limit: Duration,
    ) -> Outcome {
        let Some(producer) = &mut self.producer else { return Outcome::NotCommitted };
        let written = timeout(limit, write(&self.io, producer, batches, &offsets)).await;
        if !matches!(written, Ok(Ok(true))) {
            tracing::debug!(id = self.id, ?written, "a shared transaction has failed, so its tasks commit alone");
            return Outcome::NotCommitted;
        }
        match timeout(limit, producer.commit()).await {
            Ok(Ok(())) => Outcome::Committed,
            ended => {
                tracing::debug!(id = self.id, ?ended, "the outcome of a shared transaction is unknown");
                Outcome::Unknown
            }
        }
    }
}

/// Adds batches and the offsets of groups to a transaction, both at once. Returns false if a record is refused.
pub(crate) async fn write(
    io: &TopicIo,
    producer: &mut Producer,
    batches: Vec<OutputBatch>,
    offsets: &BTreeMap<String, Vec<GroupOffset>>,
) -> Result<bool, TopicError> {
    let batches = io.join_batches(batches).await?;
    let requests: Vec<_> = offsets.iter().map(|(group, offsets)| producer.add_offsets(group, offsets)).collect();
    let add_offsets = async {
        for request in requests {
            request.await?;
        }
        Ok::<_, TopicError>(())
    };
    let (refused, ()) = try_join(io.produce(producer, batches), add_offsets).await?;
    Ok(refused.is_empty())
}
