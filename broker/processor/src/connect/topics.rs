//! The topics to which connectors write: their creation, and the records of dead-letter topics.

use super::worker::{Worker, retried};
use crate::Parts;
use crate::error::FollowError;
use crate::output::{Batches, NewRecord, Output, OutputBatch};
use millrace_client::OffsetSpec;
use millrace_cluster::ProposeError;
use millrace_config::connector::{ConnectorSettings, TopicCreation};
use millrace_config::kafka_keys::BrokerSettings;
use millrace_metadata::{ApplyError, Command, NewTopic, Placement, Response};
use millrace_model::batch::HEADER_LEN;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Offset, PartitionId, TopicId};
use millrace_plugin_host::RoutePartition;
use millrace_plugin_host::connector::Failure;

/// A dead letter that is too large has this header with the size of the value, and only the first bytes of key and value.
const TRUNCATED: &str = "__connect.errors.truncated";
const KEPT: usize = 1024;

/// Returns a topic as an output. Creates it if it does not exist.
pub(super) async fn output(parts: &Parts, name: &str, creation: &TopicCreation) -> Result<Output, Failure> {
    let image = parts.cluster.image();
    let keys = parts.keys.with_dynamic(image.cluster_config(), image.broker_config(parts.cluster.node_id()));
    if image.topic(name).is_some_and(|topic| topic.view_of.is_some()) {
        return Err(Failure::fatal(format!("{name} is a view, to which nothing can be written")));
    }
    if image.topic(name).is_some() {
        return Ok(Output::find(name, &image, &keys)?);
    }
    if image.is_guarded(name) {
        return Err(Failure::retriable(format!("the topic {name} had plugins and was deleted; apply its topic file")));
    }
    if !creation.is_set && !defaults(parts)?.auto_create_topics {
        let advice = "create it, or set topic.creation.default.partitions";
        return Err(Failure::retriable(format!("the topic {name} does not exist; {advice}")));
    }
    let topics = vec![new_topic(parts, name, creation)?];
    let created = match parts.cluster.propose(Command::CreateTopics { topics }).await {
        Ok(Response::Created(mut topics)) => topics.pop().transpose().map(drop).map_err(ProposeError::Refused),
        other => other.map(drop),
    };
    match created {
        Ok(()) | Err(ProposeError::Refused(ApplyError::TopicExists { .. })) => {
            // Records for a partition that is not open yet would abort their transaction.
            retried(|| check_open(parts, name)).await?;
            Ok(Output::find(name, &parts.cluster.image(), &keys)?)
        }
        Err(error) => Err(Failure::retriable(format!("the topic {name} cannot be created: {error}"))),
    }
}

fn defaults(parts: &Parts) -> Result<BrokerSettings, FollowError> {
    let image = parts.cluster.image();
    let keys = parts.keys.with_dynamic(image.cluster_config(), image.broker_config(parts.cluster.node_id()));
    BrokerSettings::resolve(&keys).map_err(FollowError::new)
}

/// Returns a topic that is to be created, with the broker's defaults for what is not set.
pub(super) fn new_topic(parts: &Parts, name: &str, creation: &TopicCreation) -> Result<NewTopic, FollowError> {
    let defaults = defaults(parts)?;
    let placement = Placement::Spread {
        partitions: creation.partitions.unwrap_or(defaults.default_partitions.try_into().unwrap_or(i32::MAX)),
        factor: creation.factor.unwrap_or(defaults.default_replication_factor.try_into().unwrap_or(i16::MAX)),
        seed: parts.random.u64(),
    };
    let (id, config) = (TopicId::random(&*parts.random), creation.config.clone());
    Ok(NewTopic { id, name: name.to_owned(), placement, config, attachments: Vec::new() })
}

/// Fails unless the leaders of all partitions of a topic answer.
async fn check_open(parts: &Parts, name: &str) -> Result<(), FollowError> {
    let image = parts.cluster.image();
    let topic = image.topic(name).ok_or_else(|| FollowError::new(format!("the topic {name} is not known")))?;
    let partitions: Vec<_> = topic.numbered().map(|(partition, _)| partition).collect();
    parts.client.offsets(topic, &partitions, OffsetSpec::HighWatermark).await?;
    Ok(())
}

/// A record that was refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Refused {
    /// Its position among the records that were polled or fetched.
    pub source: usize,
    /// Who refused it, by the names of Kafka Connect's stages.
    pub stage: &'static str,
    pub reason: String,
}

/// A refused record as it was polled or fetched.
pub(super) struct DeadLetter<'a> {
    pub refused: &'a Refused,
    pub record: NewRecord<'a>,
    pub topic: &'a str,
    /// Where a sink has read it.
    pub place: Option<(PartitionId, Offset)>,
}

/// Applies `errors.tolerance` to refused records. Returns the batches for the dead-letter topic.
pub(super) async fn tolerate(
    worker: &Worker,
    settings: &ConnectorSettings,
    letters: &[DeadLetter<'_>],
) -> Result<Vec<OutputBatch>, Failure> {
    let Some(DeadLetter { refused: Refused { reason, .. }, topic, place, .. }) = letters.first() else {
        return Ok(Vec::new());
    };
    let record = match place {
        Some((partition, offset)) => format!("the record at offset {offset} of {topic}-{partition}"),
        None => format!("a record for {topic}"),
    };
    skip(worker, settings, &record, reason)?;
    let Some(name) = &settings.dead_letter_topic else { return Ok(Vec::new()) };
    let output = output(&worker.parts, name, &TopicCreation { is_set: true, ..settings.creation.clone() }).await?;
    let mut batches = Batches::new(settings.codec);
    for letter in letters {
        letter.append_to(&mut batches, &output, worker)?;
    }
    Ok(batches.close()?)
}

/// Fails unless the connector skips refused records.
pub(super) fn skip(worker: &Worker, settings: &ConnectorSettings, record: &str, reason: &str) -> Result<(), Failure> {
    if !settings.tolerates {
        return Err(Failure::fatal(format!(
            "{record} is refused: {reason}; with errors.tolerance=all, it would be skipped"
        )));
    }
    if let Some(suppressed) = worker.skipped.admit(worker.parts.clock.now()) {
        tracing::warn!(
            connector = worker.connector.name,
            first = record,
            reason,
            suppressed,
            "a connector skips refused records"
        );
    }
    Ok(())
}

/// Returns the failure for a record that the dead-letter topic refuses.
pub(super) fn letter_refused(reason: &str) -> Failure {
    Failure::fatal(format!("a dead letter cannot be stored: {reason}"))
}

impl DeadLetter<'_> {
    /// Appends the record with the headers that Kafka Connect adds (KIP-298).
    fn append_to(&self, batches: &mut Batches, output: &Output, worker: &Worker) -> Result<(), FollowError> {
        let context = [
            ("__connect.errors.topic", Some(self.topic.to_owned())),
            ("__connect.errors.partition", self.place.map(|(partition, _)| partition.to_string())),
            ("__connect.errors.offset", self.place.map(|(_, offset)| offset.to_string())),
            ("__connect.errors.connector.name", Some(worker.connector.name.clone())),
            ("__connect.errors.task.id", worker.id.task.map(|task| task.to_string())),
            ("__connect.errors.stage", Some(self.refused.stage.to_owned())),
            ("__connect.errors.class.name", Some(worker.connector.spec.plugin.to_string())),
            ("__connect.errors.exception.message", Some(self.refused.reason.clone())),
        ];
        let added = context.iter().filter_map(|(name, text)| Some((name.as_bytes(), Some(text.as_ref()?.as_bytes()))));
        let headers: Vec<_> = self.record.headers.to_pairs().into_iter().chain(added.clone()).collect();
        let mut record = NewRecord { headers: HeaderSource::Pairs(&headers), ..self.record };
        // A record that was refused for its size is also too large for this topic, unless that has a higher limit.
        let (size, shortened);
        if HEADER_LEN + record.bytes() > output.most_bytes {
            size = record.value.map_or(0, <[u8]>::len).to_string();
            shortened = added.chain([(TRUNCATED.as_bytes(), Some(size.as_bytes()))]).collect::<Vec<_>>();
            let [key, value] = [record.key, record.value].map(|part| part.map(|part| part.get(..KEPT).unwrap_or(part)));
            record = NewRecord { key, value, headers: HeaderSource::Pairs(&shortened), ..record };
        }
        let from = self.place.map_or(PartitionId::new(0), |(partition, _)| partition);
        batches.append(output, (from, RoutePartition::ByKey), record, 0)
    }
}
