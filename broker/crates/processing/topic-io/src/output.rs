//! Divides records among the partitions of the output topics.
//!
//! Unless a router chooses the partition, a record with a key gets the one that Kafka's producers choose for it, and a record without a key gets the
//! one with the number of its source, modulo the number of partitions. So the records of a source partition stay in order in each partition of an
//! output.

use crate::{TopicError, TopicIo};
use futures::future::BoxFuture;
use millrace_client::{ClientError, ErrorResponse, GroupOffset, PartitionRef, Producer, RefusedBatch};
use millrace_config::kafka_keys::TopicSettings;
use millrace_metadata::{Image, Topic};
use millrace_model::builder::BatchBuilder;
use millrace_model::codec::Compression;
use millrace_model::record::{NewRecord, Records};
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{
    Batch, IntoOrdered as _, Message, PartitionId, TopicId, TopicPartition, message, partition_of_key, rewrite,
};
use millrace_partition::RecordRejection;
use millrace_plugin_host::{Route, RoutePartition};
use millrace_protocol::ErrorCode;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The largest output batch before compression.
const LARGEST_BATCH: usize = 1 << 20;

/// A topic that gets records.
#[derive(Clone, Debug)]
pub struct Output {
    /// Its id.
    pub topic: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
    /// Its `max.message.bytes`.
    pub most_bytes: usize,
}

impl Output {
    /// Returns the size that a batch has at most when it is not compressed, unless it has only one record.
    pub fn batch_bytes(&self) -> usize {
        self.most_bytes.min(LARGEST_BATCH)
    }

    fn partition_of(&self, key: Option<&[u8]>, source: PartitionId, choice: RoutePartition) -> TopicPartition {
        let same = source.get() % self.partitions.max(1);
        let partition = match (choice, key) {
            (RoutePartition::ByKey, Some(key)) => partition_of_key(key, self.partitions),
            (RoutePartition::ByKey, None) | (RoutePartition::Same, _) => same,
            (RoutePartition::Number(number), _) => {
                i32::try_from(number % self.partitions.max(1).unsigned_abs()).unwrap_or(same)
            }
        };
        TopicPartition { topic: self.topic, partition: PartitionId::new(partition) }
    }
}

/// A batch for a partition of an output. Its producer is set when it is sent.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the other fields need no explanation")]
pub struct OutputBatch {
    pub at: TopicPartition,
    pub batch: Batch,
    /// The position of each record among the records that the plugin got.
    pub sources: Vec<i32>,
}

/// The route of all records of a filter or a transform.
pub const ONLY_OUTPUT: [Route; 1] = [Route { record: 0, output: 0, partition: RoutePartition::ByKey }];

/// Returns the batches for the outputs. Those for the same partition are in order. `routes` has the outputs of each record if a router has chosen
/// them; otherwise there is only one.
pub fn distribute(
    records: &Batch,
    routes: &[Route],
    source: PartitionId,
    codec: Compression,
    outputs: &[Output],
) -> Result<Vec<OutputBatch>, TopicError> {
    let header = records.header();
    let mut routes = routes.chunk_by(|one, next| one.record == next.record);
    let mut batches = Batches::new(codec);
    for record in Records::preloaded(&records.records_section(), header.records_count) {
        let record = record?;
        let timestamp = header.base_timestamp.plus_ms(record.timestamp_delta());
        for route in routes.next().unwrap_or(&ONLY_OUTPUT) {
            let output = outputs.get(route.output).ok_or(TopicError::NoOutput)?;
            let at = output.partition_of(record.key(), source, route.partition);
            let batch = batches.with_room(output, at, record.max_copy_len())?;
            batch.records.append_copy(timestamp, &record)?;
            batch.sources.push(record.offset_delta());
        }
    }
    batches.close()
}

/// Copies the records of each list into as few batches as possible. The batches of a list are for one partition.
fn join(lists: &[Vec<OutputBatch>], outputs: &BTreeMap<TopicId, Output>) -> Result<Vec<OutputBatch>, TopicError> {
    let mut joined = Vec::new();
    for list in lists {
        let Some(last) = list.last() else { continue };
        let output = outputs.get(&last.at.topic).ok_or(TopicError::NoOutput)?;
        let same_partition = (last.at.partition, RoutePartition::Same);
        let mut batches = Batches::new(Compression::of(last.batch.header().attributes)?);
        for OutputBatch { batch, .. } in list {
            let header = batch.header();
            for record in Records::new(&rewrite::plain_records(batch, DECOMPRESSED_LIMIT)?, header.records_count) {
                batches.append(output, same_partition, NewRecord::of(header, &record?), 0)?;
            }
        }
        joined.append(&mut batches.close()?);
    }
    Ok(joined)
}

/// Collects records in batches for the partitions of outputs.
pub struct Batches {
    codec: Compression,
    open: BTreeMap<TopicPartition, OpenBatch>,
    closed: Vec<OutputBatch>,
}

impl Batches {
    /// Returns a collection without records, whose batches get this codec.
    pub const fn new(codec: Compression) -> Self {
        Self { codec, open: BTreeMap::new(), closed: Vec::new() }
    }

    /// Appends a record that comes from a partition. If the output refuses the record, it is named by `position`.
    pub fn append(
        &mut self,
        output: &Output,
        (from, choice): (PartitionId, RoutePartition),
        record: NewRecord<'_>,
        position: i32,
    ) -> Result<(), TopicError> {
        let at = output.partition_of(record.key, from, choice);
        self.with_room(output, at, record.bytes())?.append(record, position)
    }

    /// Returns the open batch of a partition. It is a new one if the last one has no room for so many bytes.
    fn with_room(&mut self, output: &Output, at: TopicPartition, bytes: usize) -> Result<&mut OpenBatch, TopicError> {
        let batch = self.open.entry(at).or_insert_with(|| OpenBatch::new(self.codec));
        if batch.records.len() + bytes > output.batch_bytes() && !batch.sources.is_empty() {
            self.closed.push(std::mem::replace(batch, OpenBatch::new(self.codec)).close(at)?);
        }
        Ok(batch)
    }

    /// Returns the batches. Those for the same partition are in order.
    pub fn close(mut self) -> Result<Vec<OutputBatch>, TopicError> {
        for (at, batch) in self.open {
            self.closed.push(batch.close(at)?);
        }
        Ok(self.closed)
    }
}

/// A batch that gets more records.
struct OpenBatch {
    records: BatchBuilder,
    sources: Vec<i32>,
}

impl OpenBatch {
    fn new(codec: Compression) -> Self {
        Self { records: BatchBuilder::new().transactional().compression(codec, None), sources: Vec::new() }
    }

    fn append(&mut self, record: NewRecord<'_>, source: i32) -> Result<(), TopicError> {
        record.append_to(&mut self.records)?;
        self.sources.push(source);
        Ok(())
    }

    fn close(self, at: TopicPartition) -> Result<OutputBatch, TopicError> {
        Ok(OutputBatch { at, batch: self.records.build()?, sources: self.sources })
    }
}

/// Returns why a topic refuses a batch for good, and the records at fault by their positions in it, if they are known.
pub fn refusal(topic: &str, response: &ErrorResponse) -> (Message, Vec<RecordRejection>) {
    let reason = |message: &Option<String>| match message {
        Some(message) if response.code() == Some(ErrorCode::InvalidTimestamp) => message!(
            "the topic {topic} refuses the record: {message}; raise its message.timestamp.after.max.ms for a time in \
             the future, or its message.timestamp.before.max.ms for one in the past"
        ),
        Some(message) => message!("the topic {topic} refuses the record: {message}"),
        None if response.code() == Some(ErrorCode::MessageTooLarge) => {
            message!("the topic {topic} refuses the record with MESSAGE_TOO_LARGE; raise its max.message.bytes")
        }
        None => {
            let code = Message::from(response.code().map_or("", ErrorCode::name));
            message!("the topic {topic} refuses the record with {code}")
        }
    };
    let records = response.records.iter().map(|(index, it)| RecordRejection { index: *index, reason: reason(it) });
    (reason(&response.message), records.collect())
}

/// Returns the error of a produce that may succeed later.
pub fn not_accepted(error: ClientError) -> TopicError {
    match error.response().and_then(|response| response.message.as_ref()) {
        Some(message) => TopicError::NotAccepted(message.clone()),
        None => error.into(),
    }
}

impl TopicIo {
    /// Returns the text of the error of a write, with the full disks that can have caused it.
    pub fn explain(&self, error: &TopicError) -> Message {
        error.explain(self.cluster.disks())
    }

    /// Returns the topic with this name as it is in an image.
    pub fn output(&self, image: &Image, name: &str) -> Result<Output, TopicError> {
        self.output_of(image, image.topic(name).ok_or_else(|| TopicError::Missing(name.to_owned()))?)
    }

    fn output_of(&self, image: &Image, topic: &Topic) -> Result<Output, TopicError> {
        let settings = TopicSettings::of(topic, &self.broker_keys(image))?;
        Ok(Output {
            topic: topic.id,
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            most_bytes: usize::try_from(settings.max_message_bytes).unwrap_or(usize::MAX),
        })
    }

    /// Joins the batches for each partition, as far as its topic allows. The records stay in order, but lose their sources.
    pub fn join_batches(&self, batches: Vec<OutputBatch>) -> BoxFuture<'_, Result<Vec<OutputBatch>, TopicError>> {
        Box::pin(async move {
            let mut by_partition = BTreeMap::<TopicPartition, Vec<OutputBatch>>::new();
            for batch in batches {
                by_partition.entry(batch.at).or_default().push(batch);
            }
            let (several, single): (Vec<_>, Vec<_>) = by_partition.into_values().partition(|same| same.len() > 1);
            let image = self.cluster.image();
            let mut outputs = BTreeMap::new();
            let mut bytes = 0;
            for OutputBatch { at, batch, .. } in several.iter().flatten() {
                bytes += batch.bytes().len();
                if let Entry::Vacant(entry) = outputs.entry(at.topic) {
                    entry.insert(self.output_of(&image, image.topic_by_id(at.topic).ok_or(TopicError::NoLeader)?)?);
                }
            }
            let mut joined = self.compute_for(bytes, move || join(&several, &outputs)).await??;
            joined.extend(single.into_iter().flatten());
            Ok(joined)
        })
    }

    /// Appends batches as part of the producer's transaction, those of a partition in order. Returns the records that
    /// the partitions refuse for good. All others are appended.
    pub fn produce<'a>(
        &'a self,
        producer: &'a mut Producer,
        mut batches: Vec<OutputBatch>,
    ) -> BoxFuture<'a, Result<Vec<RecordRejection>, TopicError>> {
        Box::pin(async move {
            let mut refused = Vec::new();
            while !batches.is_empty() {
                // A request has one batch for each partition.
                let (image, mut first, mut later) = (self.cluster.image(), BTreeMap::new(), Vec::new());
                for batch in std::mem::take(&mut batches) {
                    match first.entry(batch.at) {
                        Entry::Vacant(entry) => drop(entry.insert(batch)),
                        Entry::Occupied(_) => later.push(batch),
                    }
                }
                let (mut sent, mut origins) = (Vec::new(), Vec::new());
                for OutputBatch { at, batch, sources } in first.into_values() {
                    let topic = image.topic_by_id(at.topic).ok_or(TopicError::NoLeader)?;
                    sent.push((PartitionRef::of(topic, at.partition), batch));
                    origins.push((topic, at, sources));
                }
                let outcomes = producer.send(sent).await.map_err(not_accepted)?;
                for ((topic, at, sources), outcome) in origins.into_iter().zip(outcomes) {
                    let Err(RefusedBatch { batch, response }) = outcome else { continue };
                    let (batch, (reason, records)) =
                        (OutputBatch { at, batch, sources }, refusal(&topic.name, &response));
                    let (records, others) = self.compute(move || batch.without_refused(reason, records)).await??;
                    refused.extend(records);
                    batches.extend(others);
                }
                batches.append(&mut later);
            }
            Ok(refused)
        })
    }

    /// Commits batches with offsets of a group. Fails with [`TopicError::Refused`] if a record is refused for good, and
    /// leaves the transaction open after any error.
    pub fn commit<'a>(
        &'a self,
        producer: &'a mut Producer,
        batches: Vec<OutputBatch>,
        group: &'a str,
        offsets: &'a [GroupOffset],
    ) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move {
            match self.produce(producer, batches).await?.into_iter().next() {
                Some(refused) => Err(TopicError::Refused(refused.reason.to_string())),
                None => Ok(producer.commit_with(group, offsets).await?),
            }
        })
    }
}

impl OutputBatch {
    /// Returns the refused records, by their positions among the records that the plugin got, and batches with the others. If it is not known
    /// which records are refused, there are two smaller batches, of which at least one will be refused as well.
    fn without_refused(
        &self,
        reason: Message,
        refused: Vec<RecordRejection>,
    ) -> Result<(Vec<RecordRejection>, Vec<Self>), TopicError> {
        let position = |index| usize::try_from(index).ok().filter(|at| *at < self.sources.len());
        let mut reasons = refused.into_iter().filter_map(|it| Some((position(it.index)?, it.reason))).into_map();
        if reasons.is_empty() && self.sources.len() > 1 {
            let middle = self.sources.len() / 2;
            return Ok((Vec::new(), vec![self.select(|at| at < middle)?, self.select(|at| at >= middle)?]));
        }
        if reasons.is_empty() {
            reasons.insert(0, reason);
        }
        let others = (reasons.len() < self.sources.len()).then(|| self.select(|at| !reasons.contains_key(&at)));
        let rejection =
            |(at, reason): (usize, Message)| Some(RecordRejection { index: *self.sources.get(at)?, reason });
        Ok((reasons.into_iter().filter_map(rejection).collect(), Vec::from_iter(others.transpose()?)))
    }

    /// Returns a batch with some of the records, given their positions.
    fn select(&self, is_selected: impl Fn(usize) -> bool) -> Result<Self, TopicError> {
        let header = self.batch.header();
        let plain = rewrite::plain_records(&self.batch, DECOMPRESSED_LIMIT)?;
        let mut selected = OpenBatch::new(Compression::of(header.attributes)?);
        let records = Records::new(&plain, header.records_count).zip(&self.sources).enumerate();
        for (_, (record, source)) in records.filter(|(at, _)| is_selected(*at)) {
            selected.append(NewRecord::of(header, &record?), *source)?;
        }
        selected.close(self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::Timestamp;
    use millrace_model::record::encode::HeaderSource;

    fn batch(records: &[(Option<&str>, &str)]) -> Batch {
        let mut builder = BatchBuilder::new();
        for (key, value) in records {
            let key = key.map(str::as_bytes);
            builder.append(Timestamp::new(7), key, Some(value.as_bytes()), HeaderSource::None).unwrap();
        }
        builder.build().unwrap()
    }

    fn output(number: u128, partitions: i32) -> Output {
        Output { topic: TopicId::new(uuid::Uuid::from_u128(number)), partitions, most_bytes: 200 }
    }

    /// Returns the topic, the partition and the values of each batch.
    fn values(batches: &[OutputBatch]) -> Vec<(u128, i32, String)> {
        let one = |batch: &OutputBatch| {
            let plain = rewrite::plain_records(&batch.batch, 1 << 20).unwrap();
            let records = Records::new(&plain, batch.batch.header().records_count).map(Result::unwrap);
            let values = records.map(|record| String::from_utf8(record.value().unwrap().to_vec()).unwrap());
            (batch.at.topic.get().as_u128(), batch.at.partition.get(), values.collect())
        };
        batches.iter().map(one).collect()
    }

    #[test]
    fn a_router_chooses_the_outputs_and_the_partitions() {
        let records = batch(&[(Some("key"), "a"), (None, "b"), (Some("key"), "c")]);
        let route = |record, output, partition| Route { record, output, partition };
        let routes = [
            route(0, 1, RoutePartition::ByKey),
            route(0, 0, RoutePartition::Same),
            route(1, 0, RoutePartition::ByKey),
            route(1, 0, RoutePartition::Number(u32::MAX - 2)),
            route(2, 1, RoutePartition::Number(3)),
        ];
        let outputs = [output(1, 2), output(2, 5)];
        let batches = distribute(&records, &routes, PartitionId::new(3), Compression::Lz4, &outputs).unwrap();
        let by_key = partition_of_key(b"key", 5);
        let mut expected = vec![(1, 1, "abb"), (2, 3, "c"), (2, by_key, "a")];
        expected.sort_unstable();
        let expected: Vec<_> = expected.into_iter().map(|(topic, at, values)| (topic, at, values.to_owned())).collect();
        assert_eq!(values(&batches), expected);
    }

    #[test]
    fn joined_batches_keep_their_order_and_the_limit_of_their_topic() {
        let output = output(1, 3);
        let outputs = BTreeMap::from([(output.topic, output.clone())]);
        let letters = ('a'..='z').map(|letter| letter.to_string().repeat(10)).collect::<Vec<_>>();
        let mut single = Vec::new();
        for value in &letters {
            let records = batch(&[(None, value.as_str())]);
            let to = std::slice::from_ref(&output);
            single.extend(distribute(&records, &[], PartitionId::new(2), Compression::None, to).unwrap());
        }
        let joined = join(&[single], &outputs).unwrap();
        assert!(joined.len() < letters.len() / 2, "{} batches", joined.len());
        assert!(joined.iter().all(|batch| batch.batch.bytes().len() <= 200 && batch.at.partition.get() == 2));
        assert_eq!(values(&joined).into_iter().map(|(_, _, values)| values).collect::<String>(), letters.concat());
    }

    #[test]
    fn what_an_output_accepts_of_a_refused_batch_stays_in_order() {
        let records = batch(&["a", "b", "c", "d", "e"].map(|value| (None, value)));
        let batches = distribute(&records, &[], PartitionId::new(0), Compression::Zstd, &[output(1, 1)]).unwrap();
        let [whole] = &batches[..] else { panic!("{batches:?}") };
        let refuse = |batch: &OutputBatch, records: &[i32]| {
            let records = records.iter().map(|index| RecordRejection { index: *index, reason: "no key".into() });
            batch.without_refused("too large".into(), records.collect()).unwrap()
        };
        let (refused, others) = refuse(whole, &[1, 3]);
        let positions = |refused: &[RecordRejection]| refused.iter().map(|record| record.index).collect::<Vec<_>>();
        assert_eq!((positions(&refused), values(&others)), (vec![1, 3], vec![(1, 0, "ace".to_owned())]));

        // If the output does not say which record it refuses, the batch is halved until there is only one.
        let (refused, halves) = refuse(&others[0], &[]);
        assert_eq!((refused.len(), values(&halves)), (0, vec![(1, 0, "a".to_owned()), (1, 0, "ce".to_owned())]));
        let (refused, others) = refuse(&halves[0], &[]);
        assert_eq!((positions(&refused), refused[0].reason.as_str(), others.len()), (vec![0], "too large", 0));
        let (refused, others) = refuse(&halves[1], &[1]);
        assert_eq!((positions(&refused), values(&others)), (vec![4], vec![(1, 0, "c".to_owned())]));
    }
}
