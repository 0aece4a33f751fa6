//! The rounds in which the tasks of a chain on one node process a steady load.
//!
//! ```text
//! task 0 ── join ─┐          ┌─ reads, calls its plugins ── contribution ─┐
//! task 1 ── join ─┼─ pace ───┼─ reads, calls its plugins ── contribution ─┼─ one transaction (`follow/shared.rs`)
//! task 2 ── join ─┘          └─ too slow, or too much: commits alone      ┘
//! ```
//!
//! Invariants:
//! - No shared transaction is open while a plugin runs. A task that is slow or has stopped only misses the round.
//! - A task with a backlog does not join, so it neither waits for a round nor delays one.

use crate::shared::{Contribution, Outcome, SharedProducer, shared_id};
use crate::task::Task;
use futures::FutureExt as _;
use millrace_client::GroupOffset;
use millrace_model::TopicId;
use millrace_topic_io::output::OutputBatch;
use millrace_topic_io::{Pace, TopicIo};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// The interval of a chain whose records come from other chains. It is shorter than theirs, so it follows each of their
/// rounds at once.
const FED_INTERVAL: Duration = Duration::from_millis(45);
/// The longest time for which such a chain waits for the rest of their markers, and how often it looks.
const MARKER_WAIT: Duration = Duration::from_millis(12);
const MARKER_CHECK: Duration = Duration::from_millis(1);
/// A round stops waiting for its tasks when none has contributed for this time.
const CONTRIBUTION_WAIT: Duration = Duration::from_millis(30);
/// The longest time for which it collects contributions.
const LONGEST_COLLECTION: Duration = Duration::from_millis(250);

/// The rounds of one chain. They end when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Rounds(OnceLock<(mpsc::UnboundedSender<JoinRequest>, JoinSet<()>)>);

struct JoinRequest {
    /// Whether other plugins write to the topic.
    is_fed: bool,
    reply: oneshot::Sender<Participant>,
}

/// The place of a task in a round, which waits until this is dropped or has contributed.
#[derive(Debug)]
pub(crate) struct Participant {
    /// The generation of the shared producer, if that is ready.
    pub generation: Option<u64>,
    contributions: mpsc::UnboundedSender<Contribution>,
}

impl Rounds {
    /// Waits for the next round.
    pub async fn join(&self, task: &Task, is_fed: bool) -> Option<Participant> {
        let (requests, _) = self.0.get_or_init(|| {
            let (sender, requests) = mpsc::unbounded_channel();
            let id = shared_id(&task.keys.main.group, task.io.cluster.node_id());
            let rounds = run(Arc::clone(&task.io), task.at.topic, id, requests);
            let mut running = JoinSet::new();
            running.spawn(task.chain.main.stage.tenant().run(rounds.boxed()));
            (sender, running)
        });
        let (reply, participant) = oneshot::channel();
        requests.send(JoinRequest { is_fed, reply }).ok()?;
        participant.await.ok()
    }
}

impl Participant {
    /// Has batches and the offsets of groups committed with those of the other tasks. The caller must have joined the
    /// generation.
    pub async fn contribute(self, batches: Vec<OutputBatch>, offsets: Vec<(String, GroupOffset)>) -> Outcome {
        let (reply, outcome) = oneshot::channel();
        if self.contributions.send(Contribution { batches, offsets, reply }).is_err() {
            return Outcome::NotCommitted;
        }
        drop(self);
        outcome.await.unwrap_or(Outcome::Unknown)
    }
}

async fn run(io: Arc<TopicIo>, topic: TopicId, id: String, mut requests: mpsc::UnboundedReceiver<JoinRequest>) {
    let mut producer = SharedProducer::new(Arc::clone(&io), id);
    let mut pace = Pace::new();
    let mut fed_pace = Pace::with_interval(FED_INTERVAL);
    while let Some(first) = requests.recv().await {
        if first.is_fed {
            fed_pace.wait().await;
            await_markers(&io, topic).await;
        } else {
            pace.wait_for_tick(io.clock.now()).await;
        }
        let (contributions, participants) = collect(first, &mut requests, producer.generation()).await;
        producer.commit(contributions).await;
        if participants > 1 {
            producer.prepare();
        }
    }
}

/// Waits a moment while transactions are open in the partitions that this node leads. The markers of an upstream round
/// arrive one by one, and the task that got the last one would otherwise miss the round.
async fn await_markers(io: &TopicIo, topic: TopicId) {
    let image = io.cluster.image();
    let Some(topic) = image.topic_by_id(topic) else { return };
    let deadline = Instant::now() + MARKER_WAIT;
    let led = topic.numbered().filter(|(_, partition)| partition.leader == io.cluster.node_id());
    let logs: Vec<_> = led.filter_map(|(index, _)| io.partitions.get(topic.at(index))).collect();
    while Instant::now() < deadline && logs.iter().any(|log| log.last_stable_offset() < log.log_end()) {
        sleep(MARKER_CHECK).await;
    }
}

/// Admits tasks until all of them have contributed or left. Returns the contributions and the number of tasks.
async fn collect(
    first: JoinRequest,
    requests: &mut mpsc::UnboundedReceiver<JoinRequest>,
    generation: Option<u64>,
) -> (Vec<Contribution>, usize) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let mut participants = 0;
    let mut admit = |request: JoinRequest, contributions| {
        participants += 1;
        drop(request.reply.send(Participant { generation, contributions }));
    };
    admit(first, sender.clone());
    while let Ok(request) = requests.try_recv() {
        admit(request, sender.clone());
    }

    // The channel closes when the last participant is dropped.
    let while_open = sender.downgrade();
    drop(sender);
    let mut contributions = Vec::new();
    let latest = Instant::now() + LONGEST_COLLECTION;
    let mut deadline = Instant::now() + CONTRIBUTION_WAIT;
    loop {
        tokio::select! {
            biased;
            contribution = receiver.recv() => {
                let Some(contribution) = contribution else { break };
                contributions.push(contribution);
                deadline = latest.min(Instant::now() + CONTRIBUTION_WAIT);
            }
            () = sleep_until(deadline) => break,
            // If the round has just closed, the request is dropped, and its task commits alone.
            Some(request) = requests.recv() => if let Some(sender) = while_open.upgrade() {
                admit(request, sender);
            },
        }
    }
    receiver.close();
    while let Some(contribution) = receiver.recv().await {
        contributions.push(contribution);
    }
    (contributions, participants)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> (JoinRequest, oneshot::Receiver<Participant>) {
        let (reply, participant) = oneshot::channel();
        (JoinRequest { is_fed: false, reply }, participant)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_task_misses_the_round_and_is_told_to_commit_alone() {
        let (sender, mut requests) = mpsc::unbounded_channel();
        let (first, quick) = request();
        let (second, slow) = request();
        assert!(sender.send(second).is_ok());
        tokio::spawn(async move { quick.await.unwrap().contribute(Vec::new(), Vec::new()).await });

        let began = Instant::now();
        let (contributions, participants) = collect(first, &mut requests, Some(1)).await;
        assert_eq!((contributions.len(), participants), (1, 2));
        assert!(began.elapsed() < 2 * CONTRIBUTION_WAIT);
        assert_eq!(slow.await.unwrap().contribute(Vec::new(), Vec::new()).await, Outcome::NotCommitted);
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_ends_as_soon_as_its_last_task_has_left() {
        let (_sender, mut requests) = mpsc::unbounded_channel();
        let (first, participant) = request();
        tokio::spawn(async move { drop(participant.await) });
        let began = Instant::now();
        assert!(collect(first, &mut requests, None).await.0.is_empty());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
