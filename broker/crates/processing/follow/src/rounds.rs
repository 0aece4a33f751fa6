//! The rounds in which the tasks of a chain on one node process a steady load.
//!
//! ```text
//! task 0 ── join ─┐          ┌─ reads, calls its plugins ── contribution ─┐
//! task 1 ── join ─┼─ pace ───┼─ reads, calls its plugins ── contribution ─┼─ one transaction (`follow/shared.rs`)
//! task 2 ── join ─┘          └─ too much: commits alone                   ┘
//! ```
//!
//! Invariants:
//! - No shared transaction waits for a plugin. The contribution of a slow task goes into the next round. If it committed
//!   alone, a busy node would get a marker for each pair of a task and an output partition, and so become busier still.
//! - A task with a backlog does not join, so it neither waits for a round nor delays one.

use crate::shared::{Contribution, Outcome, SharedProducer, shared_id};
use crate::task::Task;
use futures::FutureExt as _;
use millrace_client::GroupOffset;
use millrace_model::TopicId;
use millrace_partition::{PartitionHandle, Waiter};
use millrace_topic_io::output::OutputBatch;
use millrace_topic_io::{Pace, TopicIo};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The interval of a chain whose records come from other chains. It is shorter than theirs, so it follows each of their
/// rounds at once.
const FED_INTERVAL: Duration = Duration::from_millis(45);
/// The longest time for which such a chain waits for the rest of their markers.
const MARKER_WAIT: Duration = Duration::from_millis(12);
/// A round stops waiting for its tasks when none has contributed for this time.
const CONTRIBUTION_WAIT: Duration = Duration::from_millis(30);
/// The longest time for which it collects contributions.
const LONGEST_COLLECTION: Duration = Duration::from_millis(250);

/// The rounds of one chain. They end when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Rounds(OnceLock<(mpsc::UnboundedSender<Request>, JoinSet<()>)>);

enum Request {
    Join(JoinRequest),
    /// A contribution that has missed its round, with the generation that its task has joined.
    Late(Contribution, Option<u64>),
}

struct JoinRequest {
    /// Whether other plugins write to the topic.
    is_fed: bool,
    reply: oneshot::Sender<Participant>,
    requests: mpsc::UnboundedSender<Request>,
}

/// The place of a task in a round, which waits until this is dropped or has contributed.
#[derive(Debug)]
pub(crate) struct Participant {
    /// The generation of the shared producer, if that is ready.
    pub generation: Option<u64>,
    /// When the round has begun.
    pub began: Instant,
    contributions: mpsc::UnboundedSender<Contribution>,
    requests: mpsc::UnboundedSender<Request>,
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
        requests.send(Request::Join(JoinRequest { is_fed, reply, requests: requests.clone() })).ok()?;
        participant.await.ok()
    }
}

impl Participant {
    /// Has batches and the offsets of groups committed with those of the other tasks. The caller must have joined the
    /// generation.
    pub async fn contribute(self, batches: Vec<OutputBatch>, offsets: Vec<(String, GroupOffset)>) -> Outcome {
        let (reply, outcome) = oneshot::channel();
        if let Err(SendError(late)) = self.contributions.send(Contribution { batches, offsets, reply })
            && self.requests.send(Request::Late(late, self.generation)).is_err()
        {
            return Outcome::NotCommitted;
        }
        drop(self);
        outcome.await.unwrap_or(Outcome::Unknown)
    }
}

async fn run(io: Arc<TopicIo>, topic: TopicId, id: String, mut requests: mpsc::UnboundedReceiver<Request>) {
    let mut producer = SharedProducer::new(Arc::clone(&io), id);
    let mut pace = Pace::new();
    let mut fed_pace = Pace::with_interval(FED_INTERVAL);
    let mut is_fed = false;
    while let Some(first) = requests.recv().await {
        if let Request::Join(join) = &first {
            is_fed = join.is_fed;
        }
        if is_fed {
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
    let is_open = |log: &&PartitionHandle| log.last_stable_offset() < log.log_end();
    while let Some(log) = logs.iter().find(is_open).filter(|_| Instant::now() < deadline) {
        let waiter = Waiter::new();
        let _waiting = log.wait(&waiter);
        // A marker that came before the registration wakes nobody.
        if is_open(&log) && timeout_at(deadline, waiter.woken()).await.is_err() {
            return;
        }
    }
}

/// Admits tasks until all of them have contributed or left. Returns the contributions and the number of tasks.
async fn collect(
    first: Request,
    requests: &mut mpsc::UnboundedReceiver<Request>,
    generation: Option<u64>,
) -> (Vec<Contribution>, usize) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let began = Instant::now();
    let mut participants = 0;
    let mut admit = |request, contributions: mpsc::UnboundedSender<Contribution>| {
        participants += 1;
        match request {
            Request::Join(JoinRequest { reply, requests, .. }) => {
                drop(reply.send(Participant { generation, began, contributions, requests }));
            }
            Request::Late(late, joined) if joined == generation => drop(contributions.send(late)),
            Request::Late(late, _) => late.reply.send(Outcome::NotCommitted).unwrap_or_default(),
        }
    };
    admit(first, sender.clone());
    while let Ok(request) = requests.try_recv() {
        admit(request, sender.clone());
    }

    // The channel closes when the last participant is dropped.
    let while_open = sender.downgrade();
    drop(sender);
    let mut contributions = Vec::new();
    let latest = began + LONGEST_COLLECTION;
    let mut deadline = began + CONTRIBUTION_WAIT;
    loop {
        tokio::select! {
            biased;
            contribution = receiver.recv() => {
                let Some(contribution) = contribution else { break };
                contributions.push(contribution);
                deadline = latest.min(Instant::now() + CONTRIBUTION_WAIT);
            }
            () = sleep_until(deadline) => break,
            Some(request) = requests.recv() => match (while_open.upgrade(), request) {
                (Some(sender), request) => admit(request, sender),
                // The round has just closed, which is so rare that the task can commit alone.
                (None, Request::Late(late, _)) => late.reply.send(Outcome::NotCommitted).unwrap_or_default(),
                (None, Request::Join(_)) => {}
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

    fn request(requests: &mpsc::UnboundedSender<Request>) -> (Request, oneshot::Receiver<Participant>) {
        let (reply, participant) = oneshot::channel();
        (Request::Join(JoinRequest { is_fed: false, reply, requests: requests.clone() }), participant)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_task_contributes_to_the_next_round_unless_that_has_another_generation() {
        for (next_generation, expected) in [(Some(1), 1), (Some(2), 0), (None, 0)] {
            let (sender, mut requests) = mpsc::unbounded_channel();
            let (first, quick) = request(&sender);
            let (second, slow) = request(&sender);
            assert!(sender.send(second).is_ok());
            tokio::spawn(async move { quick.await.unwrap().contribute(Vec::new(), Vec::new()).await });

            let began = Instant::now();
            let (contributions, participants) = collect(first, &mut requests, Some(1)).await;
            assert_eq!((contributions.len(), participants), (1, 2));
            assert!(began.elapsed() < 2 * CONTRIBUTION_WAIT);

            let outcome = tokio::spawn(async move { slow.await.unwrap().contribute(Vec::new(), Vec::new()).await });
            let late = requests.recv().await.unwrap();
            let (contributions, _) = collect(late, &mut requests, next_generation).await;
            assert_eq!(contributions.len(), expected);
            if expected == 0 {
                assert_eq!(outcome.await.unwrap(), Outcome::NotCommitted);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_ends_as_soon_as_its_last_task_has_left() {
        let (sender, mut requests) = mpsc::unbounded_channel();
        let (first, participant) = request(&sender);
        tokio::spawn(async move { drop(participant.await) });
        let began = Instant::now();
        assert!(collect(first, &mut requests, None).await.0.is_empty());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
