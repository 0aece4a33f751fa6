//! Carries out the verdicts of a plan. Each transaction has some dead letters of one partition, and the progress after
//! them.

use super::Handles;
use super::judge;
use super::plan::{PartitionPlan, RedrivePlan};
use super::verdict::{Reader, Target, Verdict};
use super::{RETRY, RedriveError};
use futures::{StreamExt, stream};
use millrace_api::RedriveReport;
use millrace_client::{GroupOffset, Producer, Retry};
use millrace_config::kafka_keys::TopicSettings;
use millrace_connect::Connectors;
use millrace_dead_letter_format::times::Timestamps;
use millrace_dead_letter_format::{DeadLetter, Progress};
use millrace_dead_letters::inbox;
use millrace_metadata::{Topic, redrive_group};
use millrace_model::record::OwnedRecord;
use millrace_model::{Compression, Message, Offset, PartitionId};
use millrace_plugin_host::RoutePartition;
use millrace_share::{Queues, REOPENED_AT_ONCE, StateKey};
use millrace_topic_io::output::{Batches, Output};
use millrace_topic_io::{Account, TopicError, TopicIo};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// The most different reasons that a report has for refused records.
const MOST_REASONS: usize = 20;
/// The queues that get their records at the same time.
const QUEUES_AT_ONCE: usize = 16;

/// The records for one recipient, each with the position of its dead letter among those of the transaction, and with
/// its partition.
type Delivery = Vec<(usize, PartitionId, OwnedRecord)>;

/// For each queue, the positions of its dead letters among those of the transaction, and the offsets of their records.
type Reopened = BTreeMap<StateKey, (Vec<usize>, Vec<Offset>)>;

/// Sends the dead letters of a plan, and adds those that are committed to a report.
pub(super) async fn all(
    Handles { io, connectors, queues }: &Handles,
    topic: &Topic,
    (mut producer, account): (Producer, &Account),
    plan: &RedrivePlan,
    report: &mut RedriveReport,
) -> Result<(), RedriveError> {
    let RedriveReport { topic: name, stops, ends, notes, .. } = plan.outline.clone();
    *report = RedriveReport { topic: name, stops, ends, notes, ..std::mem::take(report) };
    let image = io.cluster.image();
    let targets = plan.targets();
    // Discarding writes nothing, so it does not wait for the account.
    let sends_records = !targets.is_empty();
    for target in targets {
        let Some((inbox, source)) = target.inbox().zip(image.topic(&target.topic)) else { continue };
        inbox::prepare(io, &inbox, image.source(source), topic).await?;
    }
    // Consumers without `read_committed` would get the records of an aborted transaction twice.
    producer.set_retry(Producer::DURING_FAILOVER);
    let mut dispatcher = Dispatcher { io, connectors, queues, topic, producer, report, refusing: BTreeSet::new() };
    for (partition, planned) in &plan.partitions {
        let (mut next, mut progress) = (planned.range.start, planned.progress.clone());
        while let Some(from) = planned.next(next) {
            if sends_records {
                account.await_turn().await;
            }
            next = dispatcher.transaction((*partition, planned), from, &mut progress).await?;
        }
    }
    Ok(())
}

struct Dispatcher<'a> {
    io: &'a TopicIo,
    connectors: &'a Connectors,
    queues: &'a Queues,
    /// The dead-letter topic.
    topic: &'a Topic,
    producer: Producer,
    report: &'a mut RedriveReport,
    /// The queues that have not taken their records in time. The redrive does not wait for them again.
    refusing: BTreeSet<StateKey>,
}

impl Dispatcher<'_> {
    /// Sends the first dead letters from an offset on. Returns the offset after them.
    async fn transaction(
        &mut self,
        (partition, planned): (PartitionId, &PartitionPlan),
        from: Offset,
        progress: &mut Progress,
    ) -> Result<Offset, RedriveError> {
        let image = self.io.cluster.image();
        let topic = image.topic_by_id(self.topic.id).ok_or(TopicError::Deleted)?;
        let chunk = self.io.read(topic, partition, from..planned.range.end).await?;
        let mut dead_letters = chunk.owned_records()?;
        let (reopened, taken) = self.for_queues(&dead_letters, planned)?;
        let next = dead_letters.split_off(taken).first().map_or(chunk.next, |(offset, _)| *offset);
        let (mut batches, mut refused) = (Batches::new(Compression::Lz4), BTreeMap::new());
        for (target, delivery) in self.deliveries(&dead_letters, planned).await? {
            self.pack(&target, delivery, &mut batches, &mut refused).await?;
        }
        let by_topics = self.io.produce(&mut self.producer, batches.close()?).await?.into_iter();
        refused.extend(by_topics.filter_map(|it| Some((usize::try_from(it.index).ok()?, it.reason.to_string()))));

        // An abort does not take back what a queue has got, so the queues come as late as possible.
        self.append_again(topic, partition, &dead_letters, &refused).await?;
        let by_queues = self.reopen(&reopened).await?;
        self.append_again(topic, partition, &dead_letters, &by_queues).await?;
        refused.extend(by_queues);

        if planned.chosen.is_none() {
            progress.pass(from..next);
        }
        // The markers after a dead letter share its fate, or they would remain as gaps.
        let ends = dead_letters.iter().skip(1).map(|(offset, _)| *offset).chain([next]);
        for ((offset, _), end) in dead_letters.iter().zip(ends) {
            let Some(verdict) = planned.verdicts.get(offset) else { continue };
            progress.pass(*offset..end);
            if matches!(verdict, Verdict::Discard | Verdict::LeaveOut(_)) {
                progress.discard(*offset..end);
            }
        }
        let offset = GroupOffset::new(&topic.name, partition, progress.offset(), progress.metadata());
        self.producer.commit_with(&redrive_group(&topic.name), &[offset]).await?;
        for (position, (offset, _)) in dead_letters.iter().enumerate() {
            match refused.remove(&position) {
                Some(reason) if self.report.refused.len() < MOST_REASONS => {
                    *self.report.refused.entry(reason).or_default() += 1
                }
                Some(_) => *self.report.refused.entry("other reasons".to_owned()).or_default() += 1,
                None => planned.verdicts.get(offset).into_iter().for_each(|verdict| verdict.count(self.report)),
            }
        }
        Ok(next)
    }

    /// Returns the records of the dead letters that are sent, by their recipients.
    async fn deliveries(
        &self,
        dead_letters: &[(Offset, OwnedRecord)],
        planned: &PartitionPlan,
    ) -> Result<BTreeMap<Arc<Target>, Delivery>, RedriveError> {
        let (image, mut deliveries) = (self.io.cluster.image(), BTreeMap::<_, Delivery>::new());
        for (position, (offset, stored)) in dead_letters.iter().enumerate() {
            let Some(Verdict::Send(target, _)) = planned.verdicts.get(offset) else { continue };
            let gone = || RedriveError::RecordDeleted(*offset);
            let mut dead_letter = DeadLetter::read(stored.clone()).ok_or_else(gone)?;
            if matches!(target.reader, Reader::Queue { .. }) {
                continue;
            } else if !dead_letter.is_whole {
                let source = image.topic(&dead_letter.topic).ok_or_else(gone)?;
                dead_letter.record = judge::original(self.io, source, &dead_letter).await?.ok_or_else(gone)?;
            }
            let record = match target.reader {
                Reader::Plugin { since, .. } => {
                    let is_result = judge::is_result(&dead_letter);
                    inbox::wrap(dead_letter.record, dead_letter.offset, (since, is_result), self.io.clock.now())
                }
                Reader::Sink { .. } => {
                    inbox::wrap(dead_letter.record, dead_letter.offset, (0, false), self.io.clock.now())
                }
                _ => dead_letter.record,
            };
            deliveries.entry(Arc::clone(target)).or_default().push((position, dead_letter.partition, record));
        }
        Ok(deliveries)
    }

    /// Returns the records for queues, and the number of dead letters that this transaction takes.
    fn for_queues(
        &self,
        dead_letters: &[(Offset, OwnedRecord)],
        planned: &PartitionPlan,
    ) -> Result<(Reopened, usize), RedriveError> {
        let (image, mut reopened) = (self.io.cluster.image(), Reopened::new());
        for (position, (offset, stored)) in dead_letters.iter().enumerate() {
            if let Some(Verdict::Send(target, _)) = planned.verdicts.get(offset)
                && let Reader::Queue { group } = &target.reader
            {
                let found = DeadLetter::read(stored.clone()).zip(image.topic(&target.topic));
                let (dead_letter, topic) = found.ok_or(RedriveError::RecordDeleted(*offset))?;
                let key = StateKey { group: group.as_str().into(), at: topic.at(dead_letter.partition) };
                let (positions, offsets) = reopened.entry(key).or_default();
                if offsets.len() == REOPENED_AT_ONCE {
                    return Ok((reopened, position));
                }
                positions.push(position);
                offsets.push(dead_letter.offset);
            }
        }
        Ok((reopened, dead_letters.len()))
    }

    /// Makes records available in their queues, each of which takes all or none. Fails if no queue takes any.
    ///
    /// Otherwise the progress must move, or the next redrive would repeat the records that are available now. So the
    /// records of the other queues are returned as refused, each with its position and the reason.
    async fn reopen(&mut self, reopened: &Reopened) -> Result<BTreeMap<usize, String>, RedriveError> {
        let (mut requests, mut failures, mut refused) = (Vec::new(), Vec::new(), BTreeMap::new());
        let now = Instant::now();
        for (key, (_, offsets)) in reopened {
            // If the only queue fails, the whole redrive is tried again.
            let waits = reopened.len() > 1 && !self.refusing.contains(key);
            requests.push(reopen_one(self.queues, key, offsets, if waits { now + RETRY } else { now }));
        }
        let outcomes: Vec<_> = stream::iter(requests).buffered(QUEUES_AT_ONCE).collect().await;
        for ((key, (positions, _)), outcome) in reopened.iter().zip(outcomes) {
            failures.extend(outcome.err().map(|reason| (key, positions, RedriveError::Queue(reason))));
        }
        let is_refused_by_all = failures.len() == reopened.len();
        for (key, positions, error) in failures {
            if is_refused_by_all {
                return Err(error);
            }
            self.refusing.insert(key.clone());
            refused.extend(positions.iter().map(|position| (*position, error.to_string())));
        }
        Ok(refused)
    }

    /// Appends the dead letters of records that are refused again to their partition.
    async fn append_again(
        &mut self,
        topic: &Topic,
        partition: PartitionId,
        dead_letters: &[(Offset, OwnedRecord)],
        refused: &BTreeMap<usize, String>,
    ) -> Result<(), RedriveError> {
        if refused.is_empty() {
            return Ok(());
        }
        let settings = TopicSettings::of(topic, &self.io.broker_keys(&self.io.cluster.image()))?;
        let timestamps = Timestamps::of(&settings, self.io.clock.now());
        let (output, mut again) = (self.output(&topic.name)?, Batches::new(Compression::Lz4));
        for (_, dead_letter) in refused.keys().filter_map(|position| dead_letters.get(*position)) {
            let renewed = timestamps.renew(dead_letter.clone());
            renewed.lend(|it| again.append(&output, (partition, RoutePartition::Same), it, 0))?;
        }
        let refused = self.io.produce(&mut self.producer, again.close()?).await?.into_iter().next();
        refused.map_or(Ok(()), |refused| Err(RedriveError::DeadLetterRefused(refused.reason.to_string())))
    }

    /// Adds records to the batches for their recipient. Adds those that a transform refuses to `refused`.
    async fn pack(
        &self,
        target: &Target,
        mut delivery: Delivery,
        batches: &mut Batches,
        refused: &mut BTreeMap<usize, String>,
    ) -> Result<(), RedriveError> {
        let (output, mut choice) =
            (self.output(&target.inbox().unwrap_or(target.topic.clone()))?, RoutePartition::Same);
        if let Reader::Source { name, polled } = &target.reader {
            let records = delivery.into_iter().map(|(position, _, record)| (position, record)).collect();
            let changed = self
                .connectors
                .transform(name, [polled, &target.topic], records, refused)
                .await
                .map_err(RedriveError::Transform)?;
            delivery = changed.into_iter().map(|(position, record)| (position, PartitionId::new(0), record)).collect();
            choice = RoutePartition::ByKey;
        }
        for (position, partition, record) in delivery {
            let position = i32::try_from(position).unwrap_or(i32::MAX);
            record.lend(|record| batches.append(&output, (partition, choice), record, position))?;
        }
        Ok(())
    }

    fn output(&self, name: &str) -> Result<Output, TopicError> {
        self.io.output(&self.io.cluster.image(), name)
    }
}

/// Makes records available in one queue. Until a deadline, it tries again while the queue is full or has no leader.
async fn reopen_one(queues: &Queues, key: &StateKey, offsets: &[Offset], until: Instant) -> Result<(), Message> {
    let retry = Retry::within(until.saturating_duration_since(Instant::now()));
    retry.run(|| queues.reopen(key, offsets)).await.map_err(|error| Message::of(&error))
}
