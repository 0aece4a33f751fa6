//! The task of one attachment for one partition: reads committed records, runs the plugin, and commits what it returns with the new position.

mod redriven;
mod windows;

use super::Parts;
use super::backoff::{Attempt, Backoff};
use super::changelog::{self, Changelog, StateCopy};
use super::claim::{Claim, PositionKey};
use super::dead_letters::{self, Origin};
use super::error::FollowError;
use super::marks::AttachmentMark;
use super::output::{self, Output, Outputs};
use super::portion::Portion;
use super::reader;
use super::retraction::Selection;
use super::source::{self, Chunk};
use super::table::Table;
use super::timekeeper::{SharedTime, Timekeeper};
use millrace_client::{OffsetSpec, Producer};
use millrace_metadata::{Attachment, FaultPolicy, Follow, FollowControl, Grants, MetadataVersion, StartAt};
use millrace_metrics::RecordBalance;
use millrace_model::{Batch, Compression, LeaderEpoch, LogLimiter, Offset, TopicPartition};
use millrace_partition::{PartitionHandle, RecordOffsets, RecordRejection, StageContext};
use millrace_plugins::{Effect, Processed, Stores, TopicStage};
use millrace_problems::Slot;
use redriven::InboxWatch;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

/// A transaction contains the records that were committed when it began, but gets no more of them after this time.
const LONGEST_TRANSACTION: Duration = Duration::from_millis(250);
/// Transactions begin five times their duration after each other, within these bounds. So a node with little to do has a short latency, and a busy
/// one has few transactions. The shorter one of the last two counts, so that a single delay is not multiplied.
const TRANSACTION_INTERVAL: (Duration, Duration) = (Duration::from_millis(4), Duration::from_millis(20));
/// The most partitions whose records an attachment processes at the same time, because each takes several megabytes.
const AT_ONCE: usize = 16;
/// The most records that an aggregate gets at a time, because all that it emits for them is in memory.
const RECORDS_OF_AGGREGATE: usize = 4096;

/// How often a standby reads the changelog.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);

/// An attachment, which its tasks for all partitions share.
#[derive(Debug)]
pub(super) struct Follower {
    pub attachment: Attachment,
    pub follow: Follow,
    stage: Arc<TopicStage>,
    turns: Semaphore,
    reported: LogLimiter,
    /// The problem of records that were deleted before it had read them.
    pub skipped: OnceLock<Slot>,
    /// The outputs, as they are in the metadata with this index.
    outputs: Mutex<(u64, Arc<Outputs>)>,
    table: Option<Table>,
    pub time: SharedTime,
    /// Held by the task that creates the changelog.
    creating: tokio::sync::Mutex<()>,
}

impl Follower {
    pub fn new(attachment: Attachment, follow: Follow, stage: Arc<TopicStage>) -> Arc<Self> {
        Arc::new(Self {
            table: follow.table.clone().map(Table::new),
            time: SharedTime::default(),
            creating: tokio::sync::Mutex::default(),
            attachment,
            follow,
            stage,
            turns: Semaphore::new(AT_ONCE),
            reported: LogLimiter::default(),
            skipped: OnceLock::new(),
            outputs: Mutex::default(),
        })
    }

    /// Returns the outputs as they are now.
    fn outputs(&self, parts: &Parts) -> Result<Arc<Outputs>, FollowError> {
        let image = parts.cluster.image();
        let mut known = self.outputs.lock().unwrap_or_else(PoisonError::into_inner);
        if known.0 != image.index() {
            let keys = parts.keys.with_dynamic(image.cluster_config(), image.broker_config(parts.cluster.node_id()));
            let find = |name: &String| Output::find(name, &image, &keys);
            let outputs = Outputs {
                plugin: self.attachment.outputs.iter().map(find).collect::<Result<_, _>>()?,
                dead_letters: self.follow.dead_letter_topic.as_ref().map(find).transpose()?,
            };
            *known = (image.index(), Arc::new(outputs));
        }
        Ok(Arc::clone(&known.1))
    }
}

/// One attachment and one partition that this node leads, or for which it is a standby.
#[derive(Debug)]
pub(super) struct Task {
    pub parts: Arc<Parts>,
    pub follower: Arc<Follower>,
    pub at: TopicPartition,
    pub position: PositionKey,
    pub control: FollowControl,
    /// The committed position, or 0 while it is not known.
    pub committed: Arc<AtomicI64>,
    /// What this task and the standby before it have read of the changelog. It is empty while the plugin uses the state.
    pub copy: Arc<tokio::sync::Mutex<StateCopy>>,
}

impl Task {
    /// Runs until it is dropped. Calls `started` when the position has been committed, so that later records are seen.
    pub async fn run(self, started: impl Fn()) {
        let (_lag, watch) = super::lag::report(&self, &self.follower.stage);
        let (mut backoff, mut stopped_at, mut timekeeper) = (Backoff::new(), None, Timekeeper::new(&self));
        let mut portion = Portion::new();
        loop {
            let (began, mut attempt) = (Instant::now(), Attempt::default());
            let Err(error) = self.follow(&started, stopped_at, &mut attempt, &mut timekeeper, &mut portion).await;
            attempt.has_advanced &= !std::mem::take(&mut timekeeper.has_failed);
            stopped_at = error.record.or(stopped_at);
            let (pause, is_stuck) = backoff.after(attempt, began.elapsed());
            if is_stuck {
                watch.note_failure(error.to_string(), pause + began.elapsed());
            }
            // The pipeline has reported the records at fault.
            if is_stuck && error.record.is_none() {
                self.follower.stage.keep_refusal(&self.context(RecordOffsets::None), error.to_string(), Effect::Halted);
            }
            if is_stuck && let Some(suppressed) = self.follower.reported.admit(self.parts.clock.now()) {
                tracing::warn!(
                    topic = &*self.position.topic, partition = self.position.partition, name = self.follower.follow.name,
                    %error, suppressed, "a plugin at the stage follow does not advance; it is tried again",
                );
            }
            sleep(pause).await;
        }
    }

    /// Keeps the copy of the state up to date until it is dropped, so that little is left to read if this node becomes the leader.
    pub async fn stand_by(self) {
        let (name, mut copy) = (self.follower.follow.changelog(&self.position.topic), self.copy.lock().await);
        loop {
            sleep(STANDBY_INTERVAL).await;
            let Some(topic) = self.parts.cluster.image().topic(&name).cloned() else { continue };
            if let Err(error) =
                copy.catch_up(&self.parts, &topic, self.at.partition, OffsetSpec::LastStable, &|_| true).await
            {
                tracing::debug!(changelog = name, partition = %self.at.partition, %error, "a standby is behind");
            }
        }
    }

    /// Processes records until an error occurs. `stopped_at` is the last record because of which the plugin did not advance.
    async fn follow(
        &self,
        started: &impl Fn(),
        stopped_at: Option<Offset>,
        attempt: &mut Attempt,
        timekeeper: &mut Timekeeper,
        portion: &mut Portion,
    ) -> Result<Infallible, FollowError> {
        let partition = self.parts.partitions.get(self.at);
        let partition = partition.ok_or_else(|| FollowError::new("the partition is not open"))?;
        self.check_epoch(&partition)?;
        let mut claim = self.position.claim(&self.parts).await?;
        self.follower.stage.plugin_metrics().inspect(|metrics| metrics.settle(self.at.partition, claim.found));
        let (mut position, changelog) = match claim.found {
            Some(found) => self.resume(&partition, &mut claim, found, started, attempt).await?,
            None => self.begin(&partition, &mut claim, attempt).await?,
        };
        started();
        self.committed.store(position.get(), Ordering::Relaxed);
        if self.control.paused {
            // The task before this one is fenced, so nothing is committed any more.
            drop(changelog);
            return std::future::pending().await;
        }
        // After an error the whole state has to be restored, so it is better to wait for new leaders of the outputs and the coordinators.
        if changelog.is_some() {
            claim.producer.set_retry(Producer::DURING_FAILOVER);
        }
        let (mut took, mut inbox) = (Duration::ZERO, InboxWatch::default());
        loop {
            attempt.has_advanced |= partition.last_stable_offset() <= position;
            let state = changelog.as_ref().map(|changelog| &changelog.state);
            tokio::select! {
                biased;
                arrival = inbox.next(self) => {
                    self.check_epoch(&partition)?;
                    let processed = self.process_redriven(arrival?, &mut claim, changelog.as_ref(), position).await;
                    attempt.has_advanced = processed.is_ok();
                    processed?;
                    continue;
                }
                waited = timekeeper.wait(self, &partition, (position, claim.progress), state) => waited?,
            }
            let turn = self.follower.turns.acquire().await.map_err(FollowError::new)?;
            let began = Instant::now();
            // The record at which the plugin stopped gets a transaction of its own, after one with the records before it.
            let end = match stopped_at {
                Some(record) if position < record => record,
                Some(record) if position == record => record.next(),
                _ => Offset::new(i64::MAX),
            };
            // With a rate, a transaction has the records of a tenth of a second.
            let (from, rate) =
                (position.max(partition.log_start()), self.follower.follow.rate.map_or(u32::MAX, |rate| rate.max(1)));
            let most = rate.div_ceil(10).min(portion.offsets());
            let end = end.min(partition.last_stable_offset()).min(from.plus(most.into()));
            self.check_epoch(&partition)?;
            // While a plugin waits, or repeats what has failed, no transaction is open that could time out.
            let is_single = !attempt.has_advanced || self.follower.attachment.grants != Grants::default();
            let time = if is_single { Duration::ZERO } else { LONGEST_TRANSACTION };
            let next =
                self.transaction(&partition, &mut claim, changelog.as_ref(), (position..end, time), timekeeper).await;
            portion.after(began.elapsed(), next.is_ok());
            let next = next?;
            attempt.has_advanced |= next > position;
            position = next;
            self.committed.store(position.get(), Ordering::Relaxed);
            drop(turn);
            let due = Duration::from_secs(position.min(end).since(from).max(0).unsigned_abs()) / rate;
            let shorter = std::mem::replace(&mut took, began.elapsed()).min(took);
            let interval = (5 * shorter).clamp(TRANSACTION_INTERVAL.0, TRANSACTION_INTERVAL.1);
            sleep_until(began + due.max(interval)).await;
        }
    }

    /// Fails if the partition has another leader epoch than the task. The offsets that the task has seen before this call belong to its epoch.
    fn check_epoch(&self, partition: &PartitionHandle) -> Result<(), FollowError> {
        let is_current = partition.leader_epoch() == self.position.epoch;
        if is_current { Ok(()) } else { Err(FollowError::new("the partition has another leader epoch")) }
    }

    /// Notes that this version of the plugin continues at a position. Older nodes could not read such a position, and would begin anew.
    fn record_version(&self, partition: &PartitionHandle, claim: &mut Claim, position: Offset) {
        if self.parts.cluster.image().version() >= MetadataVersion::V8 || !claim.history.is_empty() {
            claim.history.continue_with(&self.follower.attachment.plugin, position, partition.log_start());
        }
    }

    /// Reads the state at the committed position, if the plugin has state.
    async fn restore(&self, position: Option<Offset>, attempt: &mut Attempt) -> Result<Option<Changelog>, FollowError> {
        let Follower { follow, creating, turns, .. } = &*self.follower;
        if follow.state_bytes.is_none() {
            return Ok(None);
        }
        let creating = creating.lock().await;
        let topic = changelog::prepare(&self.parts, self.at.topic, &follow.changelog(&self.position.topic)).await?;
        drop(creating);
        let topic = if position.is_some() {
            changelog::await_leadership(&self.parts, topic, self.at.partition).await
        } else {
            topic
        };
        let _turn = turns.acquire().await.map_err(FollowError::new)?;
        let (mut copy, began) = (self.copy.lock().await, Instant::now());
        let restored = Changelog::restore(&self.parts, topic, self.at.partition, &mut copy, position).await;
        attempt.restoring = began.elapsed();
        restored.map(Some)
    }

    /// Continues at a position that was committed under a leader epoch. Returns the position and the state.
    async fn resume(
        &self,
        partition: &PartitionHandle,
        claim: &mut Claim,
        (found, epoch): (Offset, LeaderEpoch),
        started: &impl Fn(),
        attempt: &mut Attempt,
    ) -> Result<(Offset, Option<Changelog>), FollowError> {
        // After an unclean election or a power loss, new records can have offsets before the position (KIP-320).
        let (_, end) = partition.epoch_end(epoch);
        let position = found.min(if end < Offset::ZERO { partition.log_end() } else { end });
        self.check_epoch(partition)?;
        self.record_version(partition, claim, position);
        if position < found {
            let (topic, index, name) = (&*self.position.topic, self.position.partition, &self.follower.follow.name);
            tracing::warn!(
                topic, partition = index, name, %found, %position,
                "the log has lost records that a plugin at the stage follow has processed; it continues with the new ones",
            );
            let changelog = self.restore(Some(found), attempt).await?;
            if let Some(changelog) = &changelog {
                changelog.write(&self.parts, &mut claim.producer, position).await?;
            }
            return self.position.commit(claim, position).await.map(|()| (position, changelog));
        }
        if epoch != self.position.epoch {
            self.position.commit(claim, position).await?;
        }
        self.committed.store(position.get(), Ordering::Relaxed);
        // A change of the topic file does not wait until the state is restored.
        started();
        Ok((position, if self.control.paused { None } else { self.restore(Some(position), attempt).await? }))
    }

    /// Commits the first position. Returns it and the empty state.
    async fn begin(
        &self,
        partition: &PartitionHandle,
        claim: &mut Claim,
        attempt: &mut Attempt,
    ) -> Result<(Offset, Option<Changelog>), FollowError> {
        let changelog = self.restore(None, attempt).await?;
        let from = match self.control.reset {
            None => self.follower.follow.from,
            Some((from, partitions)) if usize::try_from(self.position.partition).is_ok_and(|at| at < partitions) => {
                from
            }
            Some(_) => StartAt::Beginning,
        };
        let image = self.parts.cluster.image();
        let topic = image.topic_by_id(self.at.topic).ok_or_else(|| FollowError::new("the topic was deleted"))?;
        let start = reader::starts(&self.parts, topic, &[self.at.partition], from).await?.pop();
        let start = start.ok_or_else(|| FollowError::new("the response to ListOffsets has no partition"))?;
        self.check_epoch(partition)?;
        self.record_version(partition, claim, start);
        if let Some(changelog) = &changelog {
            // Deleting a large state takes too long for one transaction. As long as there is no position, the next task would continue it.
            while !changelog.write_part(&self.parts, &mut claim.producer, start).await? {
                claim.producer.commit_records().await?;
            }
        }
        self.position.commit(claim, start).await?;
        Ok((start, changelog))
    }

    /// Processes records with offsets in `range` in one transaction, and returns the next position. After `time`, it reads no further records.
    async fn transaction(
        &self,
        partition: &PartitionHandle,
        claim: &mut Claim,
        changelog: Option<&Changelog>,
        (range, time): (Range<Offset>, Duration),
        timekeeper: &mut Timekeeper,
    ) -> Result<Offset, FollowError> {
        let mut stores = Stores { state: changelog.map(|changelog| changelog.state.clone()), table: None };
        if let Some(table) = &self.follower.table {
            stores.table = Some(table.current(&self.parts).await?);
        }
        let (began, producer) = (Instant::now(), &mut claim.producer);
        let closed = self.close_windows(producer, (range.start, Compression::None), timekeeper, &stores).await?;
        if let Some(changelog) = changelog.filter(|_| closed.is_some()) {
            changelog.write(&self.parts, producer, range.start).await?;
        }
        let (mut position, mut halted, mut balance) = (range.start, None, closed.unwrap_or_default());
        while position < range.end && (position == range.start || began.elapsed() < time) {
            let Chunk { records, offsets, codec, mut next, unreadable } =
                self.read_in_time(partition, position..range.end, timekeeper, &stores).await?;
            if next == position {
                let Some((error, after)) = unreadable else { break };
                (halted, next) = (self.skip(producer, position, &error).await?, after);
                if halted.is_some() {
                    break;
                }
                // The number of its records is not known, so its offsets count.
                let is_letter = self.follower.attachment.on_fault == FaultPolicy::DeadLetter;
                balance += RecordBalance::all_faulty(next.since(position).unsigned_abs(), is_letter);
            }
            if let Some(records) = records {
                let offsets = Arc::from(offsets);
                match self.call_plugin(&records, &offsets, &stores).await {
                    Ok(processed) => {
                        next = processed.deferred.and_then(|at| offsets.get(at).copied()).unwrap_or(next);
                        timekeeper.note_records(&records, &processed)?;
                        let retracts = self.follower.follow.retracts;
                        balance += self.produce(producer, (records, offsets), processed, codec, retracts).await?;
                    }
                    Err(error) => {
                        // The records before these do not wait until the plugin accepts these.
                        halted = Some(error);
                        break;
                    }
                }
            }
            if let Some(changelog) = changelog {
                balance += self.close_windows(producer, (next, codec), timekeeper, &stores).await?.unwrap_or_default();
                changelog.write(&self.parts, producer, next).await?;
            }
            position = next;
        }
        let progress = timekeeper.progress(position, stores.state.as_ref());
        if position > range.start || closed.is_some() || halted.is_none() && progress != claim.progress {
            claim.progress = progress;
            self.commit(claim, position, balance).await?;
            timekeeper.list_late(self, balance.late);
        }
        halted.map_or(Ok(position), Err)
    }

    /// Commits a transaction, and then counts the outcomes of its records.
    async fn commit(&self, claim: &mut Claim, position: Offset, balance: RecordBalance) -> Result<(), FollowError> {
        let (metrics, committed) = (self.follower.stage.plugin_metrics(), (position, self.position.epoch));
        metrics.inspect(|metrics| metrics.committing(self.at.partition, committed, balance));
        self.position.commit(claim, position).await?;
        metrics.inspect(|metrics| metrics.settle(self.at.partition, Some(committed)));
        Ok(())
    }

    async fn read(&self, partition: &PartitionHandle, range: Range<Offset>) -> Result<Chunk, FollowError> {
        let (position, from) = (range.start, range.start.max(partition.log_start()));
        if from != position {
            super::lag::report_skipped(self, &self.position.topic, position..from);
        }
        let most = self.follower.follow.state_bytes.map_or(usize::MAX, |_| RECORDS_OF_AGGREGATE);
        source::read(&self.parts, partition, from..range.end, most).await
    }

    fn context(&self, offsets: RecordOffsets) -> StageContext {
        let topic = Arc::clone(&self.position.topic);
        StageContext { topic, partition: self.at.partition, now: self.parts.clock.now(), offsets }
    }

    async fn call_plugin(
        &self,
        records: &Batch,
        offsets: &Arc<[Offset]>,
        stores: &Stores,
    ) -> Result<Processed, FollowError> {
        let context = self.context(RecordOffsets::Each(Arc::clone(offsets)));
        let processed = self.follower.stage.follow(records.clone(), context, stores.clone()).await;
        processed.map_err(|halt| FollowError::new(halt.reason).at(halt.record, offsets))
    }

    /// Produces the results of the plugin for records with these offsets. Returns what has become of those.
    async fn produce(
        &self,
        producer: &mut Producer,
        (records, offsets): (Batch, Arc<[Offset]>),
        processed: Processed,
        codec: Compression,
        retracts: bool,
    ) -> Result<RecordBalance, FollowError> {
        let partition = self.at.partition;
        let outputs = self.follower.outputs(&self.parts)?;
        let Processed { batch: kept, mut dead_letters, late_letters, routes, balances, deferred, .. } = processed;
        dead_letters.extend(late_letters);
        let mut balance = balances.first().copied().unwrap_or_default();
        let (kept, to) = (kept.unwrap_or_else(|| records.clone()), Arc::clone(&outputs));
        let retracted = retracts.then(|| records.clone());
        let distribute = move || match &retracted {
            None => output::distribute(&kept, &routes, partition, codec, &to.plugin),
            Some(read) => {
                Selection { read, deferred, kept: &kept, routes: &routes }.distribute(partition, codec, &to.plugin)
            }
        };
        let batches = self.parts.compute(distribute).await??;
        let refused = output::produce(&self.parts, producer, batches).await?;
        let context = self.context(RecordOffsets::Each(Arc::clone(&offsets)));
        let sources = BTreeSet::from_iter(refused.iter().map(|record| record.index)).len() as u64;
        let (results, is_letter) = (refused.len() as u64, self.follower.attachment.on_fault == FaultPolicy::DeadLetter);
        balance.refuse(sources, results, is_letter);
        let refused = self.follower.stage.refused_by_output(refused, &context);
        dead_letters.extend(refused.map_err(|halt| FollowError::new(halt.reason).at(halt.record, &offsets))?);
        if dead_letters.is_empty() {
            return Ok(balance);
        }
        // Several outputs may refuse the same record.
        dead_letters.sort_by_key(|refusal| refusal.index);
        dead_letters.dedup_by_key(|refusal| refusal.index);
        let (now, from, letters) = (self.parts.clock.now(), self.origin(Arc::clone(&offsets)), dead_letters.clone());
        let refused =
            self.send_letters(producer, codec, move || dead_letters::collect(now, &records, &letters, &from)).await?;
        for RecordRejection { index, reason } in refused {
            let error = FollowError::new(format!("a dead letter is refused: {reason}"));
            let Some(letter) = usize::try_from(index).ok().and_then(|it| dead_letters.get(it)) else {
                return Err(error);
            };
            self.send_reference(producer, &letter.reason, error.at(Some(letter.index), &offsets)).await?;
        }
        Ok(balance)
    }

    /// Applies the fault policy to the batch at an offset, whose records cannot be read. Returns the error if the plugin must stop before it.
    async fn skip(
        &self,
        producer: &mut Producer,
        at: Offset,
        error: &FollowError,
    ) -> Result<Option<FollowError>, FollowError> {
        let reason = format!("the batch at offset {at} cannot be read: {error}");
        match self.follower.stage.unreadable(&reason, &self.context(RecordOffsets::From(at))) {
            Ok(true) => self.send_reference(producer, &reason, FollowError::new(&reason).at(Some(0), &[at])).await?,
            Ok(false) => {}
            Err(halt) => return Ok(Some(FollowError::new(halt.reason))),
        }
        Ok(None)
    }

    /// Writes a dead letter that only names the record of an error. Fails with that error if this is impossible, too, or if the record would be deleted.
    async fn send_reference(
        &self,
        producer: &mut Producer,
        reason: &str,
        error: FollowError,
    ) -> Result<(), FollowError> {
        let image = self.parts.cluster.image();
        let is_kept =
            image.topic_by_id(self.at.topic).is_some_and(|it| it.followers().all(|(_, it)| !it.deletes_processed));
        let Some(offset) = error.record.filter(|_| is_kept) else { return Err(error) };
        let letter = dead_letters::reference(self.parts.clock.now(), reason, &self.origin([offset].into()));
        let refused = self.send_letters(producer, Compression::None, move || letter).await?;
        if refused.is_empty() { Ok(()) } else { Err(error) }
    }

    /// Produces a batch to the dead-letter topic. Returns the records that it refuses.
    async fn send_letters(
        &self,
        producer: &mut Producer,
        codec: Compression,
        letters: impl FnOnce() -> Result<Batch, FollowError> + Send + 'static,
    ) -> Result<Vec<RecordRejection>, FollowError> {
        let (partition, output) = (self.at.partition, self.follower.outputs(&self.parts)?.dead_letters.clone());
        let output = output.ok_or_else(|| FollowError::new("there is no dead-letter topic"))?;
        let distribute = move || output::distribute(&letters()?, &[], partition, codec, &[output]);
        output::produce(&self.parts, producer, self.parts.compute(distribute).await??).await
    }

    fn origin(&self, offsets: Arc<[Offset]>) -> Origin {
        let (topic, plugin) = (Arc::clone(&self.position.topic), self.follower.attachment.plugin.clone());
        let mark = AttachmentMark {
            topic: self.at.topic,
            since: self.position.since,
            name: self.follower.follow.name.clone(),
        };
        Origin { topic, partition: self.at.partition, offsets, plugin, mark }
    }
}
