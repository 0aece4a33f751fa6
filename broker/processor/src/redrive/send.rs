//! Carries out the verdicts of a survey. Each transaction has some letters of one partition, and the progress after them.

use super::judge::{self, Reader, Target, Verdict};
use super::letter::{Letter, OwnedRecord};
use super::survey::{Survey, Surveyed};
use super::{RedriveReport, inbox};
use crate::Parts;
use crate::connect::redrive as connectors;
use crate::error::FollowError;
use crate::output::{self, Batches, Output};
use crate::reader;
use millrace_client::{GroupOffset, Producer};
use millrace_metadata::{Topic, redrive_group};
use millrace_model::{Compression, LeaderEpoch, Offset, PartitionId};
use millrace_plugin_host::RoutePartition;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most different reasons that a report has for refused records.
const MOST_REASONS: usize = 20;

/// The records for one recipient, each with the position of its letter among those of the transaction, and with its partition.
type Parcel = Vec<(usize, PartitionId, OwnedRecord)>;

/// Sends the letters of a survey, and adds those that are committed to a report.
pub(super) async fn all(
    parts: &Arc<Parts>,
    topic: &Topic,
    mut producer: Producer,
    survey: &Survey,
    report: &mut RedriveReport,
) -> Result<(), FollowError> {
    let RedriveReport { topic: name, stops, ends, notes, .. } = survey.outline.clone();
    *report = RedriveReport { topic: name, stops, ends, notes, ..std::mem::take(report) };
    let image = parts.cluster.image();
    for target in survey.targets() {
        let Some((inbox, source)) = target.inbox().zip(image.topic(&target.topic)) else { continue };
        inbox::prepare(parts, &inbox, image.source(source), topic).await?;
    }
    // Consumers without `read_committed` would get the records of an aborted transaction twice.
    producer.set_retry(Producer::DURING_FAILOVER);
    let mut courier = Courier { parts, topic, producer, report };
    for (partition, surveyed) in &survey.partitions {
        let mut next = surveyed.range.start;
        while next < surveyed.range.end {
            next = courier.transaction(*partition, surveyed, next).await?;
        }
    }
    Ok(())
}

struct Courier<'a> {
    parts: &'a Arc<Parts>,
    /// The dead-letter topic.
    topic: &'a Topic,
    producer: Producer,
    report: &'a mut RedriveReport,
}

impl Courier<'_> {
    /// Sends the first letters from an offset on. Returns the offset after them.
    async fn transaction(
        &mut self,
        partition: PartitionId,
        surveyed: &Surveyed,
        from: Offset,
    ) -> Result<Offset, FollowError> {
        let image = self.parts.cluster.image();
        let topic = image.topic_by_id(self.topic.id).ok_or_else(|| FollowError::new("the topic was deleted"))?;
        let chunk = reader::read(self.parts, topic, partition, from..surveyed.range.end).await?;
        let letters = OwnedRecord::all(&chunk)?;
        let (mut batches, mut refused) = (Batches::new(Compression::Lz4), BTreeMap::new());
        for (target, parcel) in self.parcels(&letters, surveyed).await? {
            self.pack(&target, parcel, &mut batches, &mut refused).await?;
        }
        let by_topics = output::produce(self.parts, &mut self.producer, batches.close()?).await?.into_iter();
        refused.extend(by_topics.filter_map(|it| Some((usize::try_from(it.index).ok()?, it.reason))));

        let (output, mut again) = (self.output(&topic.name)?, Batches::new(Compression::Lz4));
        for (_, letter) in refused.keys().filter_map(|position| letters.get(*position)) {
            letter.lend(|letter| again.append(&output, (partition, RoutePartition::Same), letter, 0))?;
        }
        if let Some(refused) = output::produce(self.parts, &mut self.producer, again.close()?).await?.first() {
            return Err(FollowError::new(format!(
                "a record is refused again, and so is its letter: {}",
                refused.reason
            )));
        }
        let progress = GroupOffset {
            topic: topic.name.as_str().into(),
            partition: partition.get(),
            offset: chunk.next.get(),
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
        };
        self.producer.commit_with(&redrive_group(&topic.name), &[progress]).await?;
        for (position, (offset, _)) in letters.iter().enumerate() {
            match refused.remove(&position) {
                Some(reason) if self.report.refused.len() < MOST_REASONS => {
                    *self.report.refused.entry(reason).or_default() += 1
                }
                Some(_) => *self.report.refused.entry("other reasons".to_owned()).or_default() += 1,
                None => surveyed.verdicts.get(offset).into_iter().for_each(|verdict| verdict.count(self.report)),
            }
        }
        Ok(chunk.next)
    }

    /// Returns the records of the letters that are sent, by their recipients.
    async fn parcels(
        &self,
        letters: &[(Offset, OwnedRecord)],
        surveyed: &Surveyed,
    ) -> Result<BTreeMap<Arc<Target>, Parcel>, FollowError> {
        let (image, mut parcels) = (self.parts.cluster.image(), BTreeMap::<_, Parcel>::new());
        for (position, (offset, stored)) in letters.iter().enumerate() {
            let Some(Verdict::Send(target, _)) = surveyed.verdicts.get(offset) else { continue };
            let gone =
                || FollowError::new(format!("the record of the letter at offset {offset} was deleted meanwhile"));
            let mut letter = Letter::read(stored.clone()).ok_or_else(gone)?;
            if !letter.is_whole {
                let source = image.topic(&letter.topic).ok_or_else(gone)?;
                letter.record = judge::original(self.parts, source, &letter).await?.ok_or_else(gone)?;
            }
            let record = match target.reader {
                Reader::Follower { since, .. } => {
                    inbox::wrap(letter.record, letter.offset, since, self.parts.clock.now())
                }
                Reader::Sink { .. } => inbox::wrap(letter.record, letter.offset, 0, self.parts.clock.now()),
                Reader::All | Reader::AllInPart | Reader::AllAgain | Reader::Source(_) => letter.record,
            };
            parcels.entry(Arc::clone(target)).or_default().push((position, letter.partition, record));
        }
        Ok(parcels)
    }

    /// Adds records to the batches for their recipient. Adds those that a transform refuses to `refused`.
    async fn pack(
        &self,
        target: &Target,
        mut parcel: Parcel,
        batches: &mut Batches,
        refused: &mut BTreeMap<usize, String>,
    ) -> Result<(), FollowError> {
        let (output, mut choice) =
            (self.output(&target.inbox().unwrap_or(target.topic.clone()))?, RoutePartition::Same);
        if let Reader::Source(name) = &target.reader {
            let records = parcel.into_iter().map(|(position, _, record)| (position, record)).collect();
            let changed = connectors::transform(self.parts, name, records, refused).await?.into_iter();
            parcel = changed.map(|(position, record)| (position, PartitionId::new(0), record)).collect();
            choice = RoutePartition::ByKey;
        }
        parcel.into_iter().try_for_each(|(position, partition, record)| {
            let position = i32::try_from(position).unwrap_or(i32::MAX);
            record.lend(|record| batches.append(&output, (partition, choice), record, position))
        })
    }

    fn output(&self, name: &str) -> Result<Output, FollowError> {
        let (parts, image) = (self.parts, self.parts.cluster.image());
        let keys = parts.keys.with_dynamic(image.cluster_config(), image.broker_config(parts.cluster.node_id()));
        Output::find(name, &image, &keys)
    }
}
