//! A shard: the task that runs the state machine of one partition during one leadership of this node.
//!
//! ```text
//! requests ──▶ state machine ──▶ records ──▶ log (offsets are known) ──▶ state machine ──▶ further requests
//!                   │                                                          │
//!                   └── replies, work ──▶ outbox ──▶ sent when the records are committed ◀──┘
//! ```
//! The state runs ahead of the commit. A round trip to the followers therefore delays the replies, but not the requests behind them,
//! and the records of many requests are replicated together.
//!
//! Why no reply can turn out to be wrong:
//! - *The state follows from the log.* Records change it in the order of the log, and only this shard appends to the partition. A new
//!   coordinator replays the same records, including all that the former one has acknowledged ([`load`](super::load)).
//! - *A reply is sent after all records that it depends on are committed.* It can depend on every record applied before it, so it waits
//!   for the commit of the last one. The same holds for replies that only read, and for work such as transaction markers
//!   ([`outbox`](super::outbox)).
//! - *A record stays in the log as long as the leadership lasts.* So the state never has to be corrected during a leadership. When the
//!   leadership ends, the shard ends with its state, and everything that waits is refused. Should a commit fail during the leadership,
//!   everything that waits is refused as well, and the shard replays the log.
//! - *A shard of an old leadership writes nothing*, because every append carries the leader epoch.
//!
//! The shard also guarantees:
//! - The state machine gets one request at a time, in the order of the queue. Consecutive requests that can share an append do.
//! - During an append, heartbeats that need no records overtake the queue ([`loan`](super::loan)).
//! - An append that exceeds its timeout can still succeed. Other requests are refused until its outcome is known.
//! - Requests that arrived before a deadline is handled are handled first, so that no member is removed because the broker
//!   was slow.
//! - The monotonic clock of the state machine stops while an append stalls. A client's heartbeat can wait behind its
//!   offset commit on the same connection, where the shard does not see it.
//!
//! The owner ends a shard by dropping its task. Waiting requests are then refused.

use super::load::{self, LoadError, Loaded};
use super::loan::{Claim, Loan, LoanTerms};
use super::log::{LogFailure, ShardLog};
use super::machine::{CoordinatorError, Envelope, KeyValue, Machine, MachineStep, Now, Token};
use super::outbox::{Outbox, Output};
use bytes::Bytes;
use millrace_model::{Batch, Clock, Offset};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// The capacity of the queue. Further callers wait.
const QUEUE: usize = 1_024;
/// The most requests that are handled before the deadlines are checked again.
const ROUND: usize = 1_024;
/// The most bytes of records that share an append.
const SHARED_APPEND: usize = 256 * 1024;
/// The time between two attempts to replay the log.
const RETRY: Duration = Duration::from_secs(1);
/// The most time of one append that counts towards deadlines. If none counted, a shard that is always appending would
/// never remove a member.
const STALL: Duration = Duration::from_millis(250);

/// A request and the sender of its reply.
#[derive(Debug)]
pub struct QueuedRequest<M: Machine> {
    /// The request.
    pub request: M::Request,
    /// Receives the reply.
    pub answer: oneshot::Sender<M::Reply>,
    /// Set for a heartbeat that may get its reply while it is queued.
    claim: Option<Claim>,
}

/// What a shard needs to run.
#[derive(Debug)]
pub struct ShardContext<M: Machine> {
    /// Its name in log lines.
    pub name: Arc<str>,
    /// Its partition.
    pub log: Arc<dyn ShardLog>,
    /// The options of the state machine.
    pub options: M::Options,
    /// The timeout of an append and of its commit.
    pub append_timeout: Duration,
    /// Receives work for other tasks.
    pub work: Option<mpsc::UnboundedSender<M::Work>>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
}

/// A handle to a shard. Clones refer to the same shard.
#[derive(Debug)]
pub struct Shard<M: Machine> {
    queue: mpsc::Sender<QueuedRequest<M>>,
    loan: Arc<Loan<M>>,
}

impl<M: Machine> Clone for Shard<M> {
    fn clone(&self) -> Self {
        Self { queue: self.queue.clone(), loan: Arc::clone(&self.loan) }
    }
}

impl<M: Machine> Shard<M> {
    /// Creates a shard. The caller must run the returned task.
    pub fn new(context: ShardContext<M>) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (queue, requests) = mpsc::channel(QUEUE);
        let loan = Arc::new(Loan::<M>::new(context.options.clone(), Arc::clone(&context.log), context.append_timeout));
        (Self { queue, loan: Arc::clone(&loan) }, run(context, requests, loan))
    }

    /// Sends a request and waits for the reply. Requests are handled in the order in which these futures are first polled.
    /// Only a heartbeat can overtake others.
    pub async fn ask(&self, request: M::Request) -> M::Reply {
        let gone = M::refused(&request, CoordinatorError::NotCoordinator);
        // A shard that was dropped during an append has not taken its state machine back.
        let heartbeat = M::heartbeat_during_append(&request).filter(|_| !self.is_over());
        let Some((group, copy)) = heartbeat else { return self.enqueue(request, None).await.unwrap_or(gone) };
        let claim = Claim::default();
        let (reply, upto) = tokio::select! {
            biased;
            Some(early) = self.loan.answer(group, copy, claim.clone()) => early,
            reply = self.enqueue(request, Some(claim)) => return reply.unwrap_or(gone),
        };
        if self.loan.is_committed(upto).await { reply } else { gone }
    }

    /// Queues a request and waits for the reply. Returns `None` if the shard drops the request.
    async fn enqueue(&self, request: M::Request, claim: Option<Claim>) -> Option<M::Reply> {
        let (answer, answered) = oneshot::channel();
        self.queue.send(QueuedRequest { request, answer, claim }).await.ok()?;
        answered.await.ok()
    }

    /// Returns true if the shard has ended.
    pub fn is_over(&self) -> bool {
        self.queue.is_closed()
    }
}

/// Why a shard stops serving.
enum End {
    /// A commit has failed. The log has to be replayed.
    Reload,
    /// The leadership is over, or nobody has a handle to the shard.
    Over,
}

impl From<LogFailure> for End {
    fn from(failure: LogFailure) -> Self {
        match failure {
            LogFailure::Refused(_) => Self::Reload,
            LogFailure::NotLeader => Self::Over,
        }
    }
}

async fn run<M: Machine>(context: ShardContext<M>, mut requests: mpsc::Receiver<QueuedRequest<M>>, loan: Arc<Loan<M>>) {
    let started = Instant::now();
    while let Some(loaded) = load(&context, &mut requests, started).await {
        // Everything that waits is refused when it is dropped with the state.
        let Err(end) = Serving::new(&context, &mut requests, &loan, loaded, started).serve().await;
        if matches!(end, End::Over) {
            break;
        }
        tracing::warn!(shard = %context.name, content = M::CONTENT, "records could not be committed; the log is replayed");
    }
    tracing::debug!(shard = %context.name, "shard has ended");
}

/// Replays the log and refuses requests meanwhile. Returns `None` if the shard has to end.
async fn load<M: Machine>(
    context: &ShardContext<M>,
    requests: &mut mpsc::Receiver<QueuedRequest<M>>,
    started: Instant,
) -> Option<Loaded<M>> {
    loop {
        let begun = Instant::now();
        let replay = load::load(&*context.log, context.options.clone(), now(context, started));
        match refuse_until(replay, requests, CoordinatorError::Loading).await? {
            Ok(loaded) => {
                if loaded.records > 0 {
                    let (records, ms) = (loaded.records, begun.elapsed().as_millis() as u64);
                    tracing::info!(shard = %context.name, records, ms, content = M::CONTENT, "loaded");
                }
                return Some(loaded);
            }
            Err(LoadError::NotLeader) => return None,
            Err(error) => {
                tracing::error!(shard = %context.name, %error, content = M::CONTENT, "could not be loaded");
                refuse_until(tokio::time::sleep(RETRY), requests, CoordinatorError::NotAvailable).await?;
            }
        }
    }
}

/// Awaits a future and refuses requests meanwhile. Returns `None` if nobody has a handle to the shard.
async fn refuse_until<T, M: Machine>(
    what: impl Future<Output = T>,
    requests: &mut mpsc::Receiver<QueuedRequest<M>>,
    why: CoordinatorError,
) -> Option<T> {
    let mut what = std::pin::pin!(what);
    loop {
        tokio::select! {
            biased;
            done = &mut what => return Some(done),
            queued = requests.recv() => {
                let QueuedRequest { request, answer, .. } = queued?;
                let _ = answer.send(M::refused(&request, why));
            }
        }
    }
}

fn now<M: Machine>(context: &ShardContext<M>, started: Instant) -> Now {
    let tick = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    Now { wall: context.clock.now(), earliest: context.clock.earliest(), tick }
}

/// The encoded records of one step.
struct Encoded<M: Machine> {
    pending: M::PendingAppend,
    envelope: Envelope,
    records: Vec<KeyValue>,
    bytes: usize,
}

impl<M: Machine> Encoded<M> {
    fn new(pending: M::PendingAppend) -> Self {
        let (records, envelope) = (M::records(&pending), M::envelope(&pending));
        let bytes = records.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len) + 16).sum();
        Self { pending, envelope, records, bytes }
    }
}

type StepOf<M> = MachineStep<<M as Machine>::Reply, <M as Machine>::PendingAppend>;

struct Serving<'a, M: Machine> {
    context: &'a ShardContext<M>,
    requests: &'a mut mpsc::Receiver<QueuedRequest<M>>,
    machine: M,
    loan: &'a Loan<M>,
    /// The requests to which the state machine has not replied.
    waiting: BTreeMap<Token, oneshot::Sender<M::Reply>>,
    outbox: Outbox<M>,
    /// Why the last append failed, so that the same failure is logged once.
    failure: Option<CoordinatorError>,
    tokens: u64,
    /// The time of tick 0. Each stall moves it forward.
    started: Instant,
}

impl<'a, M: Machine> Serving<'a, M> {
    fn new(
        context: &'a ShardContext<M>,
        requests: &'a mut mpsc::Receiver<QueuedRequest<M>>,
        loan: &'a Loan<M>,
        loaded: Loaded<M>,
        started: Instant,
    ) -> Self {
        let Loaded { machine, end, .. } = loaded;
        let outbox = Outbox::new(Arc::clone(&context.log), context.work.clone(), context.append_timeout, end);
        Self { context, requests, machine, loan, waiting: BTreeMap::new(), outbox, failure: None, tokens: 0, started }
    }

    fn now(&self) -> Now {
        now(self.context, self.started)
    }

    async fn serve(&mut self) -> Result<Infallible, End> {
        for step in self.machine.loaded(self.context.log.epoch(), self.now()) {
            self.settle(step).await?;
        }
        loop {
            let deadline = self.machine.next_deadline().map(|tick| self.started + Duration::from_millis(tick));
            let first = tokio::select! {
                biased;
                sent = self.outbox.wait() => {
                    sent?;
                    None
                }
                queued = self.requests.recv() => Some(queued.ok_or(End::Over)?),
                () = sleep_until(deadline) => None,
            };
            self.round(first).await?;
            while let Some(step) = self.machine.expire(self.now()) {
                self.settle(step).await?;
            }
        }
    }

    /// Handles the requests in the queue.
    async fn round(&mut self, first: Option<QueuedRequest<M>>) -> Result<(), End> {
        let mut next = first;
        for _ in 0..ROUND {
            let Some(queued) = next.take().or_else(|| self.requests.try_recv().ok()) else { break };
            if M::shares_append(&queued.request) {
                next = self.commits(queued).await?;
            } else {
                let step = self.hand_in(queued);
                self.settle(step).await?;
            }
        }
        // The last request of the round was taken from the queue and not handled yet.
        if let Some(queued) = next {
            let step = self.hand_in(queued);
            self.settle(step).await?;
        }
        Ok(())
    }

    /// Handles a request that can share an append, and those like it directly behind it. Returns the first other request.
    async fn commits(&mut self, first: QueuedRequest<M>) -> Result<Option<QueuedRequest<M>>, End> {
        let mut shared: Vec<Encoded<M>> = Vec::new();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(queued) = next.take() {
            if !M::shares_append(&queued.request) {
                next = Some(queued);
                break;
            }
            let step = self.hand_in(queued);
            if let Some(encoded) = self.output(step)?.map(Encoded::new) {
                if bytes + encoded.bytes > SHARED_APPEND && !shared.is_empty() {
                    self.append(std::mem::take(&mut shared)).await?;
                    bytes = 0;
                }
                bytes += encoded.bytes;
                shared.push(encoded);
            }
            next = self.requests.try_recv().ok();
        }
        if !shared.is_empty() {
            self.append(shared).await?;
        }
        Ok(next)
    }

    fn hand_in(&mut self, queued: QueuedRequest<M>) -> StepOf<M> {
        if queued.claim.is_some_and(|claim| !claim.take()) {
            // The heartbeat was answered during an append.
            return MachineStep::default();
        }
        self.tokens += 1;
        let token = Token(self.tokens);
        self.waiting.insert(token, queued.answer);
        self.machine.handle(token, queued.request, self.now())
    }

    async fn settle(&mut self, step: StepOf<M>) -> Result<(), End> {
        match self.output(step)? {
            Some(pending) => self.append(vec![Encoded::new(pending)]).await,
            None => Ok(()),
        }
    }

    /// Takes the replies and the work of a step. Returns its records.
    fn output(&mut self, step: StepOf<M>) -> Result<Option<M::PendingAppend>, End> {
        for (token, reply) in step.replies {
            if let Some(answer) = self.waiting.remove(&token) {
                self.outbox.push(Output::Reply(answer, reply));
            }
        }
        for work in self.machine.take_work() {
            self.outbox.push(Output::Work(work));
        }
        self.outbox.send_committed()?;
        Ok(step.pending)
    }

    /// Appends the records of several steps as one batch, and then the records that follow from them.
    async fn append(&mut self, steps: Vec<Encoded<M>>) -> Result<(), End> {
        let mut queue = VecDeque::from([steps]);
        while let Some(steps) = queue.pop_front() {
            let outcome = self.store(&steps).await?;
            if outcome == Err(CoordinatorError::TooLarge) && steps.len() > 1 {
                // One of them is too large for the topic. They are appended separately, so that only this one fails.
                queue.extend(steps.into_iter().map(|step| vec![step]));
                continue;
            }
            let mut delta = 0;
            for Encoded { pending, records, .. } in steps {
                let outcome = outcome.map(|base: Offset| base.plus(delta));
                delta += i64::try_from(records.len()).unwrap_or(i64::MAX);
                let follows = self.machine.conclude(pending, outcome, self.now());
                queue.extend(self.output(follows)?.map(|pending| vec![Encoded::new(pending)]));
            }
        }
        Ok(())
    }

    /// Appends the records of several steps as one batch. Returns the offset of the first one, or why the log does not have them.
    async fn store(&mut self, steps: &[Encoded<M>]) -> Result<Result<Offset, CoordinatorError>, End> {
        // Steps that share a batch all have ordinary batches.
        let envelope = steps.first().map(|step| step.envelope).unwrap_or_default();
        let records = steps.iter().flat_map(|step| &step.records);
        let now = self.now();
        let Ok(batch) = envelope.seal(now.wall, records) else {
            return Ok(Err(CoordinatorError::TooLarge));
        };
        let changed = steps.iter().flat_map(|step| M::changed_groups(&step.pending)).collect();
        self.loan.begin(&mut self.machine, LoanTerms { now, applied: self.outbox.applied(), changed });
        let begun = Instant::now();
        let outcome = self.write(batch, envelope).await;
        self.loan.end(&mut self.machine);
        self.started += begun.elapsed().saturating_sub(STALL);
        match outcome.ok_or(End::Over)? {
            Ok(offsets) => {
                self.failure = None;
                self.outbox.set_applied(offsets.end);
                Ok(Ok(offsets.start))
            }
            Err(LogFailure::Refused(error)) => {
                if self.failure.replace(error) != Some(error) {
                    tracing::warn!(shard = %self.context.name, %error, content = M::CONTENT, "records could not be stored");
                }
                Ok(Err(error))
            }
            Err(LogFailure::NotLeader) => Err(End::Over),
        }
    }

    /// Appends a batch, which can block this task. Returns `None` if nobody has a handle to the shard.
    async fn write(&mut self, batch: Batch, envelope: Envelope) -> Option<Result<Range<Offset>, LogFailure>> {
        let mut append = self.context.log.append(batch, envelope.condition());
        if let Ok(outcome) = tokio::time::timeout(self.context.append_timeout, &mut append).await {
            return Some(outcome);
        }
        tracing::warn!(shard = %self.context.name, content = M::CONTENT, "an append exceeded its timeout");
        // Dropping their senders refuses the waiting requests. The clients then look for the coordinator again.
        self.waiting.clear();
        refuse_until(append, self.requests, CoordinatorError::NotAvailable).await
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
#[path = "shard_tests.rs"]
mod tests;
