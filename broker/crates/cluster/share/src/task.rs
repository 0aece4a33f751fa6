//! The task of a queue: reads the stored state, keeps it up to date, follows the clock and the metadata, and ends the queue.

use crate::deliveries::Deliveries;
use crate::queue::{Queue, QueueState, Ticket};
use crate::resting::RestingQueue;
use crate::{QueueError, Queues, dead_letters, expiry, keys, scan};
use millrace_config::kafka_keys::{QUEUE_START, QueueSettings, QueueStart};
use millrace_coordinator::share_state::{FROM_BEGINNING, Operation, ShareState, StateError};
use millrace_metadata::{Command, Image};
use millrace_model::{Offset, ProblemSubject, lock, millis};
use millrace_partition::{OffsetQuery, Waiter};
use millrace_problems::{Code, Slot};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The longest time between two looks at the clock and at the start of the log. No lock is shorter.
const TICK: Duration = Duration::from_secs(1);
/// The time after which a queue without changes asks whether its state is still the present one.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The time after which a queue that nobody uses ends.
const IDLE_MS: u64 = 90_000;
/// The same for one without a stored state. Its group may not exist.
const STATELESS_IDLE_MS: u64 = 6_000;
/// The time for which an event stays in the list of problems.
pub(crate) const LISTED_FOR: Duration = Duration::from_secs(3600);
/// The time for which lost records or a damaged object stay in the list after a fetch has failed there.
const DAMAGE_LISTED_FOR: Duration = Duration::from_secs(10);
const FIX_DAMAGE: &str = "bring the records back as the problem records-lost or history-damaged says, or stop the \
    consumers and move the queue past these offsets with `millrace group seek`";
const FIX_STATE_TOPIC: &str = "fix the problems of the topic __share_group_state that `millrace status` lists";

/// What the parts of a queue's task share.
pub(crate) struct Task {
    pub queues: Queues,
    pub queue: Arc<Queue>,
    /// The name of the topic or of the view.
    pub topic: String,
    /// True if a loss was reported since the state was last written.
    pub has_new_loss: AtomicBool,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.queue.close(QueueError::NotLeader);
        self.queues.forget(&self.queue);
    }
}

pub(crate) async fn run(queues: Queues, queue: Arc<Queue>) {
    let cluster = queues.context().node.cluster.clone();
    let topic = cluster.image().topic_by_id(queue.key.at.topic).map(|topic| topic.name.clone()).unwrap_or_default();
    let task = Task { queues, queue, topic, has_new_loss: AtomicBool::new(false) };
    let work = async {
        let stored = task.load().await?;
        tokio::select! {
            biased;
            end = task.store(stored) => end,
            never = scan::follow_log(&task) => match never {},
            never = scan::search_delayed(&task) => match never {},
            never = dead_letters::write(&task) => match never {},
            never = keys::read_keys(&task) => match never {},
            never = expiry::sweep(&task) => match never {},
        }
    };
    let Err(end): Result<Infallible, _> = tokio::select! {
        biased;
        end = work => end,
        end = task.follow_metadata() => end,
        end = task.tick() => end,
    };
    tracing::debug!(group = ?task.queue.key.group, topic = task.topic, partition = %task.queue.key.at.partition, %end, "queue has ended");
    task.queue.close(end);
}

/// Returns the next pause between attempts.
pub(crate) fn longer(pause: Duration) -> Duration {
    (2 * pause).clamp(Duration::from_millis(5), TICK)
}

/// Returns the next step for a queue that cannot start, or cannot read its records.
pub(crate) const fn remedy(error: &QueueError, is_retriable: bool) -> &'static str {
    match error {
        QueueError::NoState(_) if is_retriable => FIX_STATE_TOPIC,
        QueueError::NoState(_) => "stop all consumers of the group and start them again, which creates a new state",
        QueueError::Damaged(_) => FIX_DAMAGE,
        _ => "fix the problems of the disk, the bucket or the partition that `millrace status` lists",
    }
}

impl Task {
    /// Returns the name of the queue in the list of problems.
    pub fn subject(&self) -> ProblemSubject {
        ProblemSubject::queue(&self.queue.key.group, &self.topic, Some(self.queue.key.at.partition))
    }

    pub fn slot(&self, code: Code) -> Slot {
        self.queues.context().node.cluster.problems().slot(code, self.subject())
    }

    fn settings(&self, image: &Image) -> QueueSettings {
        let broker = self.queues.broker_keys(image);
        let group = &self.queue.key.group;
        let resolved = QueueSettings::of_group(group, image.group_config(group).unwrap_or(&BTreeMap::new()), &broker);
        resolved
            .inspect_err(|error| tracing::error!(%error, "a share group has invalid configs, and gets the defaults"))
            .unwrap_or_default()
    }

    /// Reads the stored state until that succeeds. Returns it without its batches.
    async fn load(&self) -> Result<ShareState, QueueError> {
        let (context, queue, mut pause) = (self.queues.context(), &self.queue, Duration::ZERO);
        let (began, stalled) = (Instant::now(), self.slot(Code::QueueStalled));
        let (log_start, compacted) = (queue.source.log_start(), queue.source.compacted_records());
        let mut begins_with_log = self.queues.is_as_old_as_its_topic(&queue.key);
        let (mut stored, is_new) = loop {
            let (error, is_retriable) =
                match context.states.run(&queue.key, Operation::Read { leader_epoch: queue.epoch.get() }).await {
                    Ok(stored) if stored.start >= 0 => break (stored, false),
                    Ok(stored) if stored.start == FROM_BEGINNING => {
                        begins_with_log = true;
                        break (ShareState { start: 0, ..stored }, true);
                    }
                    Ok(stored) => match self.first_offset(log_start).await {
                        Ok(start) => break (ShareState { start: start.get(), ..stored }, true),
                        Err(error) => (error, false),
                    },
                    Err(StateError::FencedLeaderEpoch) => return Err(QueueError::NotLeader),
                    Err(error) => (QueueError::NoState(error.to_string()), error.is_retriable()),
                };
            let has_members = queue.update_state(|state, _| {
                state.obstacle = (!is_retriable).then(|| error.clone());
                state.members > 0
            });
            // Without members, a missing state only means that the group has not begun to read.
            if began.elapsed() >= context.options.write_timeout && (is_retriable || has_members) {
                let cause = format!("the share group gets no records, because {error}");
                stalled.report(cause, remedy(&error, is_retriable));
            } else {
                stalled.clear();
            }
            pause = longer(pause);
            sleep(pause).await;
        };
        let (settings, log_end) = (self.settings(&context.node.cluster.image()), queue.source.log_end());
        if stored.start.max(stored.progress.end) > log_end.get() {
            tracing::warn!(group = ?queue.key.group, topic = self.topic, %log_end, "a share group was beyond the end of the log, and continues there");
        }
        let mut deliveries = Deliveries::restore(&stored, settings, log_end, context.node.random.u64());
        if is_new {
            // The next leader would choose another start, and not notice the records that were deleted meanwhile.
            deliveries.store_at_once();
        }
        if !begins_with_log && (is_new || stored.is_first_read()) {
            lock(&queue.state).compacted_known = Some(compacted);
        }
        lock(&queue.state).state_epoch = stored.state_epoch;
        queue.update_state(|state, _| (state.deliveries, state.obstacle) = (Some(deliveries), None));
        self.report_inherited(stored.progress.unstored_loss);
        queue.progress.set_finished(Offset::new(stored.start).min(log_end));
        self.trim();
        stored.batches = Vec::new();
        Ok(stored)
    }

    /// Returns the offset at which the group begins to read. The log began at `log_start` when the queue started.
    async fn first_offset(&self, log_start: Offset) -> Result<Offset, QueueError> {
        let (node, source) = (&self.queues.context().node, &self.queue.source);
        // A new leader learns only from its followers which of its records are committed.
        let (waiter, end) = (Waiter::new(), source.log_end());
        let _waiting = source.wait(&waiter);
        while source.high_watermark() < end && timeout(TICK, waiter.woken()).await.is_ok() {}
        let committed = source.last_stable_offset();
        let replicated = source.high_watermark();
        self.await_configs().await;
        let settings = self.settings(&node.cluster.image());
        let end = if settings.reads_committed { committed } else { replicated };
        let since = match settings.start {
            QueueStart::Earliest if self.queues.is_as_old_as_its_topic(&self.queue.key) => return Ok(Offset::ZERO),
            QueueStart::Earliest => return Ok(log_start),
            QueueStart::Latest => return Ok(end),
            QueueStart::Before(age) => node.clock.now().plus_ms(-millis(age)),
        };
        let found = source.find_offset(OffsetQuery::Since(since), end).await;
        Ok(found.map_err(|error| QueueError::Unreadable(error.to_string()))?.map_or(end, |found| found.offset))
    }

    /// Catches up with the metadata if the group has no start. Another node may just have created it as a queue, and with
    /// Kafka's default this node would skip its jobs.
    async fn await_configs(&self) {
        let cluster = &self.queues.context().node.cluster;
        let has_start = cluster
            .image()
            .group_config(&self.queue.key.group)
            .is_some_and(|configs| configs.contains_key(QUEUE_START));
        if has_start || cluster.is_alone() {
            return;
        }
        // A proposal returns when this node has all earlier changes. Without a controller, there are no new ones.
        if let Err(error) = cluster.propose(Command::All(Vec::new())).await {
            tracing::debug!(group = ?self.queue.key.group, %error, "a share group begins with the configs that this node has");
        }
    }

    /// Makes one exchange with the share coordinator after the other. `last` has the epochs, and the last sequence
    /// number, dead records and unstored loss.
    async fn store(&self, mut last: ShareState) -> Result<Infallible, QueueError> {
        let (queue, stalled) = (&self.queue, self.slot(Code::QueueStalled));
        let (mut succeeded, mut pause) = (Instant::now(), Duration::ZERO);
        // Changes that are not urgent are stored once in each tick. Requests that only check the state do not delay that.
        let mut next_flush = succeeded + TICK;
        loop {
            if pause.is_zero() {
                drop(timeout_at(next_flush, queue.signals.store.notified()).await);
            }
            let began = Instant::now();
            let flushes = began >= next_flush;
            if flushes {
                next_flush = began + TICK;
            }
            let is_due = !pause.is_zero() || succeeded.elapsed() >= CHECK_INTERVAL;
            let Some(outcome) = self.exchange(&mut last, flushes, is_due).await else { continue };
            match outcome {
                Ok(ticket) => {
                    queue.confirmation.send_modify(|it| it.ticket = ticket);
                    if !pause.is_zero() {
                        stalled.clear();
                    }
                    (succeeded, pause) = (began, Duration::ZERO);
                }
                Err(StateError::FencedLeaderEpoch) => return Err(QueueError::NotLeader),
                Err(error) if !error.is_retriable() => return Err(QueueError::Replaced),
                Err(error) => {
                    if pause >= TICK {
                        let cause =
                            format!("the share group gets no records, because its state cannot be stored: {error}");
                        stalled.report(cause, FIX_STATE_TOPIC);
                    }
                    pause = longer(pause);
                    sleep(pause).await;
                }
            }
        }
    }

    /// Writes the changes that are urgent, or all if it `flushes`. Without any, checks that the state is the present one if
    /// somebody waits for that or it `is_due`. Returns `None` if there is nothing to do.
    async fn exchange(&self, last: &mut ShareState, flushes: bool, is_due: bool) -> Option<Result<Ticket, StateError>> {
        let (states, queue) = (&self.queues.context().states, &self.queue);
        if last.progress.unstored_loss > 0 && self.unstored_loss() == 0 {
            // Otherwise the next leader would count these records again.
            queue.update(|deliveries, _| deliveries.store_at_once());
        }
        let (ticket, change) = {
            let QueueState { deliveries, begun, wanted, .. } = &mut *lock(&queue.state);
            let change = deliveries
                .as_mut()
                .filter(|it| it.must_store() || flushes && it.has_unstored())
                .map(Deliveries::take_change);
            (change.is_some() || wanted > begun || is_due).then_some(())?;
            *begun += 1;
            (*begun, change)
        };
        let Some((mut change, unstored)) = change else {
            return Some(states.run(&queue.key, Operation::Summary).await.and_then(|present| match present {
                _ if present.state_epoch == last.state_epoch && present.leader_epoch == last.leader_epoch => Ok(ticket),
                _ if present.leader_epoch > last.leader_epoch => Err(StateError::FencedLeaderEpoch),
                _ => Err(StateError::FencedStateEpoch),
            }));
        };
        self.report_given_up(change.progress.dead - std::mem::replace(&mut last.progress.dead, change.progress.dead));
        self.store_losses().await;
        last.progress.unstored_loss = self.unstored_loss();
        change.progress.unstored_loss = last.progress.unstored_loss;
        last.progress.sequence += 1;
        (change.state_epoch, change.leader_epoch) = (last.state_epoch, last.leader_epoch);
        change.progress.sequence = last.progress.sequence;
        let start = Offset::new(change.start);
        let outcome = states.run(&queue.key, Operation::Write(change)).await;
        if outcome.is_err() {
            queue.update(|deliveries, _| deliveries.not_stored(unstored));
        } else {
            queue.progress.set_finished(start);
        }
        Some(outcome.map(|_| ticket))
    }

    /// Applies changed configs, and returns when the leadership or the topic has ended.
    async fn follow_metadata(&self) -> Result<Infallible, QueueError> {
        let (node, queue) = (&self.queues.context().node, &self.queue);
        let mut images = node.cluster.watch();
        let mut known = Arc::clone(&images.borrow_and_update());
        loop {
            known.topic_by_id(queue.key.at.topic).ok_or(QueueError::UnknownTopic)?;
            if node.leads(&known, queue.source.id()) != Some(queue.epoch) {
                return Err(QueueError::NotLeader);
            }
            images.changed().await.map_err(|_| QueueError::NotLeader)?;
            let image = Arc::clone(&images.borrow_and_update());
            if image.group_config(&queue.key.group) != known.group_config(&queue.key.group)
                || image.cluster_config() != known.cluster_config()
                || image.broker_config(node.node) != known.broker_config(node.node)
            {
                let settings = self.settings(&image);
                queue.update(|deliveries, _| deliveries.configure(settings));
            }
            known = image;
        }
    }

    /// Ends locks and waits at their time, and returns when nobody has used the queue for a while.
    async fn tick(&self) -> Result<Infallible, QueueError> {
        let (queue, full, mut trimmed) = (&self.queue, self.slot(Code::QueueStalled), Instant::now());
        let (mut is_counted, mut resting, damaged) = (false, None, self.slot(Code::QueueStalled));
        loop {
            if trimmed.elapsed() >= TICK {
                trimmed = Instant::now();
                self.trim();
                self.report_deleted();
                self.report_compacted();
                self.report_damage(&damaged);
                queue.update(Deliveries::shorten_backoffs);
                match queue.look(|it| it.is_stalled(queue.readable_end(it), queue.now())) {
                    Some(true) if queue.look(|it| it.settings.is_ordered) == Some(true) => {
                        keys::report_full(self, &full)
                    }
                    Some(true) => full.report(
                        "the share group gets no new records from this partition, because too many earlier records are \
                         waiting for their backoff to end or to be written to the dead-letter topic",
                        "find out why the consumers release or reject so many records, or shorten the queue's \
                         `backoff`, which is the group config share.delivery.backoff.ms",
                    ),
                    _ => full.clear(),
                }
            }
            let pause = queue.update_state(|state, now| {
                let is_busy = |it: &Deliveries| it.has_unstored() || it.counts().held + it.counts().dying > 0;
                let is_used = state.members > 0
                    || now.tick < state.used + if state.obstacle.is_some() { STATELESS_IDLE_MS } else { IDLE_MS }
                    || state.deliveries.as_ref().is_some_and(is_busy);
                state.deliveries.iter_mut().for_each(|deliveries| deliveries.advance(now));
                let next_ms = state.deliveries.as_ref().map_or(u64::MAX, |deliveries| deliveries.next_event_ms(now));
                let pause = Duration::from_millis(next_ms.max(1)).min(TICK);
                // A difference of one millisecond can come from the two clocks.
                state.next_tick = now.tick + pause.as_millis() as u64 - 1;
                is_used.then_some(pause)
            });
            match pause {
                Some(pause) => drop(timeout(pause, queue.signals.tick.notified()).await),
                // Somebody may begin to use the queue while it is counted, so the next round decides.
                None if !is_counted => resting = RestingQueue::of(queue).await,
                None => {
                    if let Some(resting) = resting {
                        self.queues.rest(&queue.key, resting);
                    }
                    return Err(QueueError::Replaced);
                }
            }
            is_counted = pause.is_none();
        }
    }

    fn report_damage(&self, problem: &Slot) {
        let damage = lock(&self.queue.state).damage.take();
        if let Some(reason) = damage {
            let cause = format!("the share group gets no records, because {reason}");
            problem.report_for(DAMAGE_LISTED_FOR, cause, FIX_DAMAGE);
        }
    }

    /// Forgets the records that retention has deleted.
    pub fn trim(&self) {
        let log_start = self.queue.source.log_start();
        self.report_lost(self.queue.update(|deliveries, _| deliveries.trim(log_start)).unwrap_or(0));
    }
}
