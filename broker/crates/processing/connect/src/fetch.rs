//! One fetch of a sink's task, and the reasons why it cannot get the records at an offset.

use crate::error::TaskError;
use millrace_client::{Client, ClientError, Destination, FetchOptions, FetchPosition, FetchedPartition, OffsetSpec};
use millrace_model::control::Marker;
use millrace_model::{Batch, NodeId, Offset, ProducerId, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_topic_io::chunk::{self, Chunk};
use millrace_topic_io::{TopicError, TopicIo};
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause after a fetch that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// The next records of a partition.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub at: TopicPartition,
    pub from: Offset,
    pub chunk: Chunk,
    /// The reason if the chunk stands for records that the sink cannot get.
    pub missing: Option<Missing>,
    /// The positions of records that the target does not need.
    pub needless: Vec<usize>,
    /// The batches of transactions, also after the end of the chunk.
    pub borders: Vec<Border>,
}

/// A batch of a transaction, or its marker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Border {
    pub offset: Offset,
    pub producer: ProducerId,
    pub is_end: bool,
}

impl Border {
    fn of(batch: &Batch) -> Option<Self> {
        let header = batch.header();
        let is_end = Marker::read(header, &batch.records_section()).is_some();
        // Compaction can leave an empty batch without its marker.
        let has_records = !header.attributes.is_control() && header.records_count > 0;
        let border = Self { offset: header.base_offset, producer: header.producer_id, is_end };
        (is_end || has_records && header.attributes.is_transactional()).then_some(border)
    }
}

impl Fetched {
    pub const fn new(at: TopicPartition, from: Offset, chunk: Chunk, missing: Option<Missing>) -> Self {
        Self { at, from, chunk, missing, needless: Vec::new(), borders: Vec::new() }
    }
}

/// The reason why a sink cannot get the records at its offset.
#[derive(Debug)]
pub(crate) enum Missing {
    /// The records of a batch cannot be read.
    Unreadable(TopicError),
    /// The log begins after them.
    Deleted,
    /// The log ends before them, at this offset.
    AfterEnd(Offset),
    /// The log no longer has the batch before them, as its leader epoch shows.
    Replaced,
}

/// What a leader had for each partition that it was asked for, or the reason that operators are shown.
pub(crate) type Answers = BTreeMap<TopicPartition, Result<Option<Fetched>, String>>;

/// Returns an offset of a partition of a topic or a view.
pub(crate) async fn boundary(io: &TopicIo, at: TopicPartition, spec: OffsetSpec) -> Result<Offset, TaskError> {
    let image = io.cluster.image();
    let topic = image.topic_by_id(at.topic).ok_or(TaskError::TopicDeleted)?;
    Ok(io.client.offset(image.source(topic), at.partition, spec).await?)
}

/// Returns the records that a leader has. If there are none because of errors, returns after a pause.
pub(crate) async fn fetch(
    io: &TopicIo,
    client: &Client,
    leader: NodeId,
    wanted: &[FetchPosition],
    options: FetchOptions,
    most: usize,
) -> Answers {
    let mut answers = Answers::new();
    match client.fetch(Destination::Broker(leader), wanted, options).await {
        Ok(results) => {
            for (FetchPosition { partition, offset, .. }, result) in wanted.iter().zip(results) {
                let fetched = read(io, partition.id(), *offset, result, most).await;
                answers.insert(partition.id(), fetched.map_err(|error| error.to_string()));
            }
        }
        Err(error) => answers.extend(wanted.iter().map(|it| (it.partition.id(), Err(error.to_string())))),
    }
    if answers.values().any(Result::is_err) && !answers.values().any(|answer| matches!(answer, Ok(Some(_)))) {
        tokio::time::sleep(PAUSE).await;
    }
    answers
}

async fn read(
    io: &TopicIo,
    at: TopicPartition,
    from: Offset,
    result: Result<FetchedPartition, ClientError>,
    most: usize,
) -> Result<Option<Fetched>, TaskError> {
    let code = result.as_ref().err().and_then(ClientError::code);
    if code == Some(ErrorCode::OffsetOutOfRange) {
        let start = boundary(io, at, OffsetSpec::LogStart).await?;
        if from < start {
            return Ok(Some(Fetched::new(at, from, Chunk::empty(start), Some(Missing::Deleted))));
        }
        let end = boundary(io, at, OffsetSpec::HighWatermark).await?;
        if from > end {
            return Ok(Some(Fetched::new(at, from, Chunk::empty(from), Some(Missing::AfterEnd(end)))));
        }
    }
    if code == Some(ErrorCode::UnknownServerError) && !result.as_ref().is_err_and(ClientError::is_of_object) {
        let image = io.cluster.image();
        if let Some(view) = image.topic_by_id(at.topic).filter(|topic| topic.view_of.is_some()) {
            return Err(TaskError::ViewHalted { view: view.name.clone(), offset: from });
        }
    }
    let result = result?;
    if result.diverges_at.is_some() {
        return Ok(Some(Fetched::new(at, from, Chunk::empty(from), Some(Missing::Replaced))));
    }
    let (batches, aborted) = result.into_batches();
    if batches.is_empty() {
        return Ok(None);
    }
    let borders = batches.iter().filter_map(Border::of).collect();
    let merge = move || chunk::merge(batches, aborted, from..Offset::new(i64::MAX), most);
    Ok(Some(match io.compute(merge).await?? {
        Chunk { unreadable: Some((error, after)), next, .. } if next == from => {
            Fetched::new(at, from, Chunk::empty(after), Some(Missing::Unreadable(error)))
        }
        chunk => Fetched { borders, ..Fetched::new(at, from, chunk, None) },
    }))
}
