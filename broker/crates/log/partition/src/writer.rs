//! The steps of an append.
//!
//! 1. [`Candidate::check`] checks the checksum and the form of the batch as produced.
//! 2. The producer's sequence and transaction are checked, also on the batch as produced, so that a retry is recognised whatever
//!    plugins do to the batch.
//! 3. The produce stage processes the batch and can replace or reject it. The rules of the topic are applied to the result.
//! 4. Step 2 is repeated, offsets are assigned, and the batch is written. Before the first batch of another generation of plugins, a control
//!    record that names them is written.
//!
//! Steps 2 and 4 lock the log ([`Writer::try_write`]). The lock is never held while a guest runs, a batch is compressed or the disk
//! syncs. Between the steps, markers can be written, and the rules, the leader epoch and the partition can change. Therefore
//! step 4 repeats every check.

use super::error::AppendError;
use super::options::Incident;
use super::stage::{BatchStage, StageContext, StageOutcome};
use super::state::{AppendCondition, Appended, Origin, PartitionState, TopicRules, syncs_each_record};
use super::validate;
use futures::future::BoxFuture;
use millrace_access::Identity;
use millrace_config::kafka_keys::TopicSettings;
use millrace_model::batch::add_sequence;
use millrace_model::validate::TimestampType;
use millrace_model::{Batch, BatchHeader, LeaderEpoch, Offset, Timestamp};
use millrace_storage::{Log, ProducerError, SequenceCheck, StorageError};
use std::sync::Arc;

/// Maximum number of batches that are appended with one write. Each is compared with those before it.
const MAX_BATCHES_PER_WRITE: usize = 64;

/// A batch that is being appended.
#[derive(Clone)]
pub(super) struct Candidate {
    /// The batch as the producer sent it.
    produced: Batch,
    /// The batch to store, if it is not the produced one.
    rewritten: Option<Batch>,
    /// False if too many records would have to be decompressed or compressed on the thread that serves the connection.
    is_checked: bool,
    /// True if the produce stage has not processed the batch yet.
    needs_stage: bool,
    /// The largest timestamp, if that in the header is wrong.
    restamp: Option<Timestamp>,
    /// The version of the topic's rules under which the fields above were computed.
    rules_version: u64,
    origin: Origin,
    /// The client that has produced it.
    caller: Option<Arc<Identity>>,
    condition: AppendCondition,
    /// The leadership under which it must be appended.
    leader_epoch: LeaderEpoch,
    now: Timestamp,
}

impl Candidate {
    /// Step 1. Leaves the batch unchecked if that is too much work for the thread that serves the connection.
    pub(super) fn check(
        partition: &PartitionState,
        batch: Batch,
        origin: Origin,
        caller: Option<Arc<Identity>>,
        condition: AppendCondition,
    ) -> Result<Self, AppendError> {
        let mut candidate = Self {
            produced: batch,
            rewritten: None,
            is_checked: true,
            needs_stage: false,
            restamp: None,
            rules_version: 0,
            origin,
            caller,
            condition,
            leader_epoch: condition.epoch.unwrap_or_else(|| partition.assignment().leader_epoch),
            now: partition.options.clock.now(),
        };
        if origin == Origin::Client {
            candidate.check_again(partition, validate::SMALL)?;
        }
        Ok(candidate)
    }

    /// Makes step 1 under the current rules. The stage has to process the batch after that. Returns false, and leaves the batch
    /// unchecked, if more than `limit` bytes of records would have to be decompressed or compressed.
    pub(super) fn check_again(&mut self, partition: &PartitionState, limit: usize) -> Result<bool, AppendError> {
        self.check_under(partition, &partition.rules(), limit)
    }

    fn check_under(
        &mut self,
        partition: &PartitionState,
        rules: &TopicRules,
        limit: usize,
    ) -> Result<bool, AppendError> {
        let settings = &rules.settings;
        let batch = &self.produced;
        self.rules_version = rules.version;
        self.needs_stage = rules.stage.as_ref().is_some_and(|stage| !stage.accepts_at_once(batch, validate::SMALL));
        let validated = validate::produced(batch, partition, settings, self.needs_stage, self.now, limit);
        let checked = validated.and_then(|restamp| {
            // The stored form of a batch that plugins process is computed from their result.
            let rewritten = if self.needs_stage {
                None
            } else {
                validate::as_stored(batch, restamp, settings, self.now, false, limit)?
            };
            Ok((restamp, rewritten))
        });
        let checked =
            validate::within(limit, checked).inspect_err(|error| partition.report_refused(error, self.now))?;
        self.is_checked = checked.is_some();
        (self.restamp, self.rewritten) = checked.unwrap_or_default();
        Ok(self.is_checked)
    }

    pub(super) const fn origin(&self) -> Origin {
        self.origin
    }

    pub(super) const fn is_checked(&self) -> bool {
        self.is_checked
    }

    /// Returns true if it can be written at once: it is checked, and no stage has to process it.
    pub(super) const fn is_ready(&self) -> bool {
        self.is_checked && !self.needs_stage
    }

    /// Reports that the batch was not appended. If its producer will send it again, later batches of the producer have to wait.
    pub(super) fn refused(&self, partition: &PartitionState, error: &AppendError) {
        let header = self.header();
        match error {
            AppendError::Producer(_) | AppendError::NotInTransaction { .. } => {
                partition.report_refused(error, self.now)
            }
            AppendError::NotLeader | AppendError::Storage(_) | AppendError::StageUnavailable { .. }
                if self.origin == Origin::Client && header.producer_id.is_some() =>
            {
                let now = partition.options.clock.monotonic();
                partition.gate.expect_again(header.producer_id, header.producer_epoch, header.base_sequence, now);
            }
            _ => {}
        }
    }

    /// Step 3: runs the stage on the batch as produced.
    pub(super) fn run(&self, partition: &PartitionState, stage: &dyn BatchStage) -> BoxFuture<'static, StageOutcome> {
        let context = StageContext {
            topic: Arc::clone(&partition.topic),
            partition: partition.id.partition,
            now: self.now,
            offsets: super::RecordOffsets::None,
            caller: self.caller.clone(),
        };
        stage.run(self.produced.clone(), context)
    }

    /// Step 3: applies the result of the stage of this generation, `None` if it did not change the batch. If another generation is in
    /// force by now, the result is ignored, and the next attempt to write finds that the rules have changed. Returns false, and changes
    /// nothing, if more than `limit` bytes of records would have to be decompressed or compressed.
    pub(super) fn finish_stage(
        &mut self,
        partition: &PartitionState,
        generation: u64,
        replaced: Option<&Batch>,
        limit: usize,
    ) -> Result<bool, AppendError> {
        let rules = partition.rules();
        if rules.generation.number != generation {
            return Ok(true);
        }
        // The configs of the topic can have changed while the stage ran.
        let needs_check = rules.version != self.rules_version || !self.is_checked;
        if needs_check && !self.check_under(partition, &rules, limit)? {
            return Ok(false);
        }
        // The stage has computed the largest timestamp from the new records.
        let restamp = self.restamp.filter(|_| replaced.is_none());
        let batch = replaced.unwrap_or(&self.produced);
        let is_processed = replaced.is_some();
        // A compacted topic requires keys. That check was put off, because a plugin may add them.
        let checked = if is_processed || rules.settings.compact {
            validate::processed(batch, partition, &rules.settings, self.now, limit)
        } else {
            Ok(())
        };
        let stored =
            checked.and_then(|()| validate::as_stored(batch, restamp, &rules.settings, self.now, is_processed, limit));
        let stored = validate::within(limit, stored).inspect_err(|error| partition.report_refused(error, self.now))?;
        let Some(stored) = stored else { return Ok(false) };
        self.rewritten = stored.or_else(|| replaced.cloned());
        self.needs_stage = false;
        Ok(true)
    }

    /// Returns the batch to store.
    fn stored(&self) -> &Batch {
        self.rewritten.as_ref().unwrap_or(&self.produced)
    }

    fn header(&self) -> &BatchHeader {
        self.produced.header()
    }

    /// Returns true if the batch follows its producer's last one among `before`, or `None` if there is no batch of the producer.
    fn follows(&self, before: &[Self]) -> Option<bool> {
        let header = self.header();
        let last = before.iter().rev().map(Self::header).find(|earlier| earlier.producer_id == header.producer_id)?;
        let next_sequence = add_sequence(last.last_sequence(), 1);
        Some(last.producer_epoch == header.producer_epoch && next_sequence == header.base_sequence)
    }
}

/// A batch that was written, and the offset up to which the log must be flushed before the append completes.
pub(super) struct Written {
    pub(super) appended: Appended,
    pub(super) flush_upto: Option<Offset>,
    /// The append has closed a segment.
    pub(super) rolled: bool,
}

/// The result of an attempt to write a batch.
pub(super) enum Attempt {
    /// The batch was written.
    Written(Written),
    /// The topic's rules have changed since the batch was checked, or it is not checked yet.
    RulesChanged,
    /// This stage, of this generation, has to process the batch first.
    NeedsStage(Arc<dyn BatchStage>, u64),
}

/// The log of a partition. Hold its lock for microseconds only.
#[derive(Debug)]
pub(super) struct Writer {
    /// `None` after the partition was closed. Appends then fail with `NotLeader`.
    pub(super) log: Option<Log>,
}

impl Writer {
    /// Returns the log, unless the partition was closed.
    pub(super) fn log(&mut self) -> Result<&mut Log, AppendError> {
        self.log.as_mut().ok_or(AppendError::NotLeader)
    }

    /// Steps 2 and 4: writes the batch, or returns what has to be done first.
    pub(super) fn try_write(
        &mut self,
        partition: &PartitionState,
        candidate: &Candidate,
    ) -> Result<Attempt, AppendError> {
        // A closed partition fails before any other check.
        self.log()?;
        // After another leader, the log can contain records that the producer or the coordinator does not know.
        let has_grown = candidate.condition.log_end.is_some_and(|end| end != partition.log_end());
        if !partition.appends_at(candidate.leader_epoch) || has_grown {
            return Err(AppendError::NotLeader);
        }
        // A retry gets the result of its first attempt, so the plugins do not run again.
        if let Some(duplicate) = self.check_producer(partition, candidate)? {
            return Ok(Attempt::Written(duplicate));
        }
        let rules = partition.rules();
        if candidate.origin == Origin::Client {
            if candidate.rules_version != rules.version || !candidate.is_checked {
                return Ok(Attempt::RulesChanged);
            }
            if candidate.needs_stage
                && let Some(stage) = &rules.stage
            {
                return Ok(Attempt::NeedsStage(Arc::clone(stage), rules.generation.number));
            }
        }
        self.write(partition, candidate, &rules).map(Attempt::Written)
    }

    /// Steps 2 and 4 for several batches of producers, with one write. Returns `None` and writes nothing if any of them needs special
    /// treatment. Each must then be written separately.
    pub(super) fn write_together(
        &mut self,
        partition: &PartitionState,
        candidates: &[Candidate],
    ) -> Option<Vec<Written>> {
        if candidates.len() > MAX_BATCHES_PER_WRITE {
            return None;
        }
        let rules = partition.rules();
        let leader_epoch = candidates.first()?.leader_epoch;
        let log = self.log().ok()?;
        let has_generation = log.has_generation(rules.generation.number, &rules.generation.plugins);
        if !partition.appends_at(leader_epoch) || !has_generation {
            return None;
        }

        let mut batches = Vec::with_capacity(candidates.len());
        for (position, candidate) in candidates.iter().enumerate() {
            let header = candidate.header();
            let is_current = candidate.rules_version == rules.version && candidate.leader_epoch == leader_epoch;
            // A transactional batch depends on the open transactions.
            if !is_current || !candidate.is_ready() || header.attributes.is_transactional() {
                return None;
            }
            check_postponed(partition, log, candidate).ok()?;
            // The log does not know the earlier batches of this write yet. It checks only the first of each producer.
            let before = candidates.get(..position).unwrap_or_default();
            let in_order = !header.producer_id.is_some()
                || candidate
                    .follows(before)
                    .unwrap_or_else(|| matches!(log.check_producer(header), Ok(SequenceCheck::New)));
            if !in_order {
                return None;
            }
            batches.push(candidate.stored().clone());
        }

        // A failed append leaves the log unchanged.
        let appended = log.append(&batches, leader_epoch).ok()?;
        let end = appended.last_offset.next();
        partition.appended(log);
        for candidate in candidates {
            partition.gate.appended(candidate.header().producer_id);
        }
        partition.options.counts.appended(batches.len() as u64, batches.iter().map(record_count).sum(), appended.bytes);
        let flush_upto = must_flush(partition, &rules.settings, end).then_some(end);
        let log_start = partition.log_start();
        let has_append_time = uses_append_time(&rules.settings);

        // Each batch gets its own result, with its part of the offsets.
        let mut written = Vec::with_capacity(candidates.len());
        let mut base_offset = appended.base_offset;
        for (position, candidate) in candidates.iter().enumerate() {
            let last_offset = base_offset.plus(candidate.header().last_offset_delta.into());
            let log_append_time = has_append_time.then_some(candidate.now);
            let rolled = position == 0 && appended.rolled;
            let appended =
                Appended { base_offset, last_offset, log_append_time, log_start, leader_epoch, duplicate: false };
            written.push(Written { appended, flush_upto, rolled });
            base_offset = last_offset.next();
        }
        Some(written)
    }

    /// Step 2. Returns the result of the first append if the batch is already in the log.
    fn check_producer(
        &mut self,
        partition: &PartitionState,
        candidate: &Candidate,
    ) -> Result<Option<Written>, AppendError> {
        let log = self.log()?;
        let header = candidate.header();
        if !header.producer_id.is_some() {
            return Ok(None);
        }
        if candidate.origin == Origin::Coordinator {
            log.check_coordinators(&candidate.produced, candidate.condition.strict)?;
            check_transaction(partition, candidate)?;
            return Ok(None);
        }
        let checked = log.check_producer(header);
        // A batch must not overtake an earlier one that its producer is about to send again.
        if matches!(checked, Ok(SequenceCheck::New) | Err(ProducerError::OutOfOrder { .. })) {
            check_postponed(partition, log, candidate)?;
        }
        match checked? {
            SequenceCheck::New => check_transaction(partition, candidate).map(|()| None),
            SequenceCheck::Duplicate { base_offset, last_offset, timestamp } => Ok(Some(Written {
                appended: Appended {
                    base_offset,
                    last_offset,
                    // Kafka returns the timestamp even if the producer has set it.
                    log_append_time: Some(timestamp),
                    log_start: partition.log_start(),
                    leader_epoch: candidate.leader_epoch,
                    duplicate: true,
                },
                flush_upto: must_flush(partition, &partition.settings(), partition.log_end())
                    .then(|| last_offset.next()),
                rolled: false,
            })),
        }
    }

    /// Step 4.
    fn write(
        &mut self,
        partition: &PartitionState,
        candidate: &Candidate,
        rules: &TopicRules,
    ) -> Result<Written, AppendError> {
        let batch = candidate.stored();
        let settings = &rules.settings;
        let log = self.log()?;
        let failed = |error: &StorageError| partition.report(Incident::DiskFailure, error, candidate.now);

        // The log names each generation of plugins in a control record before its first batch.
        let generation = rules.generation.number;
        let plugins = &rules.generation.plugins;
        let note = match candidate.origin {
            Origin::Client => log.begin_generation(generation, plugins, candidate.leader_epoch).inspect_err(failed)?,
            Origin::Coordinator => None,
        };
        if note.is_some() {
            tracing::info!(partition = %partition.name, generation, %plugins, "another generation of plugins");
            partition.appended(log);
        }

        let appended = log.append(std::slice::from_ref(batch), candidate.leader_epoch).inspect_err(failed)?;
        let header = batch.header();
        partition.options.counts.appended(1, record_count(batch), appended.bytes);
        // The gate tracks open transactions, so that only their first batches need the coordinator.
        if header.attributes.is_control() {
            partition.gate.ended(header.producer_id, header.producer_epoch, candidate.condition.strict);
        } else if header.attributes.is_transactional() && header.producer_id.is_some() {
            partition.gate.opened(header.producer_id, header.producer_epoch);
        } else {
            partition.gate.appended(header.producer_id);
        }
        // Plugins can enlarge a batch beyond the limit of the topic. It is stored, and the operator is told.
        let size = batch.bytes().len();
        let limit = validate::max_message_bytes(settings);
        if size > limit && candidate.origin == Origin::Client {
            partition.report(Incident::Grown, &AppendError::TooLarge { size, limit }, candidate.now);
        }
        let end = appended.last_offset.next();
        partition.appended(log);
        Ok(Written {
            appended: Appended {
                base_offset: appended.last_offset.plus(-i64::from(header.last_offset_delta)),
                last_offset: appended.last_offset,
                log_append_time: uses_append_time(settings).then_some(candidate.now),
                log_start: partition.log_start(),
                leader_epoch: candidate.leader_epoch,
                duplicate: false,
            },
            flush_upto: must_flush(partition, settings, end).then_some(end),
            rolled: appended.rolled || note.is_some_and(|note| note.rolled),
        })
    }
}

/// Fails if an earlier batch of the producer got a retriable error and was not sent again yet. Within a transaction the error is Kafka's.
/// Otherwise it is a retriable one, because after an error about the sequence librdkafka numbers all batches anew, also those of other
/// partitions that may be in their logs.
fn check_postponed(partition: &PartitionState, log: &Log, candidate: &Candidate) -> Result<(), AppendError> {
    if !partition.gate.has_postponed() {
        return Ok(());
    }
    let header = candidate.header();
    let id = header.producer_id;
    let epoch = header.producer_epoch;
    let got = header.base_sequence;
    let now = partition.options.clock.monotonic();
    let Some(expected) = partition.gate.postponed(id, epoch, now) else { return Ok(()) };
    if got <= expected {
        return Ok(());
    }
    // The log can already have the postponed batch.
    if log
        .producers()
        .any(|producer| producer.id == id && producer.epoch == epoch && producer.last_sequence >= expected)
    {
        return Ok(());
    }
    if header.attributes.is_transactional() {
        Err(ProducerError::OutOfOrder { id, epoch, expected, got }.into())
    } else {
        Err(AppendError::Overtaking { id, expected, got })
    }
}

/// Checks that the transaction of a batch is open on this partition or was verified by its coordinator, unless
/// `transaction.partition.verification.enable` is false.
fn check_transaction(partition: &PartitionState, candidate: &Candidate) -> Result<(), AppendError> {
    let header = candidate.header();
    if !header.attributes.is_transactional() || header.attributes.is_control() {
        return Ok(());
    }
    if !partition.settings().verifies_transactions {
        return Ok(());
    }
    let id = header.producer_id;
    let epoch = header.producer_epoch;
    let guard = candidate.condition.guard;
    if partition.gate.admits(id, epoch, guard) {
        return Ok(());
    }
    // The end of a move raises the leader epoch, also if the leader stays. A coordinator would take this error for
    // the end of its own leadership, so only clients get it.
    if candidate.origin == Origin::Client && guard.is_some_and(|guard| partition.gate.is_former(guard)) {
        return Err(AppendError::NotLeader);
    }
    Err(AppendError::NotInTransaction { id, epoch })
}

/// Returns true if the log must be flushed before the records up to `end` are acknowledged.
pub(super) fn must_flush(partition: &PartitionState, settings: &TopicSettings, end: Offset) -> bool {
    let interval = if syncs_each_record(settings, &partition.assignment()) { Some(1) } else { settings.flush_messages };
    let Some(interval) = interval else { return false };
    let unflushed = end.since(partition.flushed());
    unflushed >= i64::try_from(interval).unwrap_or(i64::MAX)
}

fn record_count(batch: &Batch) -> u64 {
    u64::try_from(batch.header().records_count).unwrap_or(0)
}

fn uses_append_time(settings: &TopicSettings) -> bool {
    settings.timestamp_type == TimestampType::LogAppendTime
}
