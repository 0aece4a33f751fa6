//! Carries out the verdicts of a plan. Each transaction has some dead letters of one partition, and the progress after
//! them.

use super::Handles;
use super::RedriveError;
use super::judge;
use super::plan::{PartitionPlan, RedrivePlan};
use super::verdict::{Reader, Target, Verdict};
use millrace_api::RedriveReport;
use millrace_client::{GroupOffset, Producer};
use millrace_connect::Connectors;
use millrace_dead_letter_format::DeadLetter;
use millrace_dead_letters::inbox;
use millrace_metadata::{Topic, redrive_group};
use millrace_model::record::OwnedRecord;
use millrace_model::{Compression, Offset, PartitionId};
use millrace_plugin_host::RoutePartition;
use millrace_share::{Queues, REOPENED_AT_ONCE, StateKey};
use millrace_topic_io::output::{Batches, Output};
use millrace_topic_io::{TopicError, TopicIo};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most different reasons that a report has for refused records.
const MOST_REASONS: usize = 20;

/// The records for one recipient, each with the position of its dead letter among those of the transaction, and with
/// its partition.
type Delivery = Vec<(usize, PartitionId, OwnedRecord)>;

/// A queue, and the offsets that become available in it.
type Reopened = (StateKey, Vec<Offset>);

/// Sends the dead letters of a plan, and adds those that are committed to a report.
pub(super) async fn all(
    Handles { io, connectors, queues }: &Handles,
    topic: &Topic,
    mut producer: Producer,
    plan: &RedrivePlan,
    report: &mut RedriveReport,
) -> Result<(), RedriveError> {
    let RedriveReport { topic: name, stops, ends, notes, .. } = plan.outline.clone();
    *report = RedriveReport { topic: name, stops, ends, notes, ..std::mem::take(report) };
    let image = io.cluster.image();
    for target in plan.targets() {
        let Some((inbox, source)) = target.inbox().zip(image.topic(&target.topic)) else { continue };
        inbox::prepare(io, &inbox, image.source(source), topic).await?;
    }
    // Consumers without `read_committed` would get the records of an aborted transaction twice.
    producer.set_retry(Producer::DURING_FAILOVER);
    let mut dispatcher = Dispatcher { io, connectors, queues, topic, producer, report };
    for (partition, planned) in &plan.partitions {
        let mut next = planned.range.start;
        while next < planned.range.end {
            next = dispatcher.transaction(*partition, planned, next).await?;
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
}

impl Dispatcher<'_> {
    /// Sends the first dead letters from an offset on. Returns the offset after them.
    async fn transaction(
        &mut self,
        partition: PartitionId,
        planned: &PartitionPlan,
        from: Offset,
    ) -> Result<Offset, RedriveError> {
        let image = self.io.cluster.image();
        let topic = image.topic_by_id(self.topic.id).ok_or(TopicError::Deleted)?;
        let chunk = self.io.read(topic, partition, from..planned.range.end).await?;
        let mut dead_letters = chunk.owned_records()?;
        let (reopened, taken) = self.first_of_queue(&dead_letters, planned)?;
        let next = dead_letters.split_off(taken).first().map_or(chunk.next, |(offset, _)| *offset);
        let (mut batches, mut refused) = (Batches::new(Compression::Lz4), BTreeMap::new());
        for (target, delivery) in self.deliveries(&dead_letters, planned).await? {
            self.pack(&target, delivery, &mut batches, &mut refused).await?;
        }
        let by_topics = self.io.produce(&mut self.producer, batches.close()?).await?.into_iter();
        refused.extend(by_topics.filter_map(|it| Some((usize::try_from(it.index).ok()?, it.reason))));

        let (output, mut again) = (self.output(&topic.name)?, Batches::new(Compression::Lz4));
        for (_, dead_letter) in refused.keys().filter_map(|position| dead_letters.get(*position)) {
            dead_letter.lend(|dead_letter| again.append(&output, (partition, RoutePartition::Same), dead_letter, 0))?;
        }
        if let Some(refused) = self.io.produce(&mut self.producer, again.close()?).await?.first() {
            return Err(RedriveError::DeadLetterRefused(refused.reason.clone()));
        }
        if let Some((key, offsets)) = reopened {
            self.queues.reopen(&key, &offsets).await.map_err(RedriveError::Queue)?;
        }
        let progress = GroupOffset::new(&topic.name, partition, next, String::new());
        self.producer.commit_with(&redrive_group(&topic.name), &[progress]).await?;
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

    /// Returns the first records for a queue, and the number of dead letters that this transaction takes. A queue gets
    /// all of these or none, so the progress never stays before records that are available again.
    fn first_of_queue(
        &self,
        dead_letters: &[(Offset, OwnedRecord)],
        planned: &PartitionPlan,
    ) -> Result<(Option<Reopened>, usize), RedriveError> {
        let (image, mut first) = (self.io.cluster.image(), None);
        for (position, (offset, stored)) in dead_letters.iter().enumerate() {
            if let Some(Verdict::Send(target, _)) = planned.verdicts.get(offset)
                && let Reader::Queue { group } = &target.reader
            {
                let found = DeadLetter::read(stored.clone()).zip(image.topic(&target.topic));
                let (dead_letter, topic) = found.ok_or(RedriveError::RecordDeleted(*offset))?;
                let key = StateKey { group: group.as_str().into(), at: topic.at(dead_letter.partition) };
                let (queue, offsets) = first.get_or_insert_with(|| (key.clone(), Vec::new()));
                if *queue != key || offsets.len() == REOPENED_AT_ONCE {
                    return Ok((first, position));
                }
                offsets.push(dead_letter.offset);
            }
        }
        Ok((first, dead_letters.len()))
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
