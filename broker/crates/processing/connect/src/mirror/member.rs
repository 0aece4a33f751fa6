//! What a round does with one partition: it judges the response of the source, and advances when the target has the records.

use super::anchor::Anchor;
use super::batches::{self, Parcel};
use super::error::{MirrorError, REPLACE_COPY};
use super::pair::Pair;
use super::progress::{PartitionName, Progress};
use super::task::MirrorTask;
use super::verify::{self, Verdict};
use millrace_client::{ClientError, Destination, FetchPosition, FetchedPartition, OffsetSpec, check, topic_name};
use millrace_model::legacy::entry_len;
use millrace_model::{Offset, TopicId, lock};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::DeleteRecordsRequest;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time after which the anchor of a partition without new records is compared again.
const COMPARED: Duration = Duration::from_secs(300);
/// The least bytes that are asked for to get the batch of an anchor.
const ANCHOR_BYTES: usize = 16 << 10;

/// A partition during a round.
pub(super) struct Member {
    pub name: PartitionName,
    pub pair: Arc<Pair>,
    pub progress: Progress,
    pub parcels: VecDeque<Parcel>,
    pub outcome: Result<(), MirrorError>,
    /// Whether the source has records for it but has returned none, as for a quota or while it waits for its bucket.
    pub is_withheld: bool,
    /// Whether the original or the fetch has no topic id.
    lacks_id: bool,
    /// The log start offset of the source.
    start: i64,
}

impl Member {
    /// Returns `None` if the partition is not ready for records.
    pub fn new(task: &MirrorTask, name: &PartitionName, pair: &Arc<Pair>) -> Option<Self> {
        let progress = lock(&task.progress).get(name).filter(|it| it.ids == Some(pair.ids()) && !it.is_new)?.clone();
        let may_copy = task.may_copy(pair);
        let name = name.clone();
        let pair = Arc::clone(pair);
        let parcels = VecDeque::new();
        let differs_at = progress.differs_at;
        let lacks_id = pair.lacks_id();
        let mut member =
            Self { name, pair, progress, parcels, outcome: Ok(()), is_withheld: false, lacks_id, start: 0 };
        differs_at.into_iter().for_each(|offset| member.refute(task, offset));
        may_copy.then_some(member)
    }

    pub fn position(&self) -> FetchPosition {
        let partition = self.pair.source.partition(self.name.partition);
        let offset = Offset::new(self.progress.offset);
        FetchPosition { partition, offset, last_epoch: self.progress.epoch }
    }

    /// Continues where the log of its mirror topic ends.
    pub async fn resume(&mut self, task: &MirrorTask, end: Offset) -> Result<(), MirrorError> {
        let progress = &mut self.progress;
        let copy = self.pair.target.partition(self.name.partition);
        // The copy may be ahead of the saved progress, or another connector may have made it.
        if !progress.skips && (progress.offset < end.get() || self.lacks_id && progress.anchor.is_none()) {
            progress.anchor = verify::of_copy(task, copy).await?.or(progress.anchor);
        }
        progress.continue_at(end);
        Ok(())
    }

    /// Returns the response to a fetch if it continues the copy.
    pub async fn accept(
        &mut self,
        task: &MirrorTask,
        leader: Destination,
        result: Result<FetchedPartition, ClientError>,
    ) -> Result<Option<FetchedPartition>, MirrorError> {
        self.lacks_id |= result.as_ref().is_ok_and(|data| data.is_by_name);
        match result {
            Err(ClientError::Throttled) => self.is_withheld = true,
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => self.out_of_range(task, leader).await?,
            // A partition whose log begins after the offset can answer this, too.
            Ok(data) if data.diverges_at.is_some() && data.log_start.get() > self.progress.offset => {
                self.out_of_range(task, leader).await?;
            }
            Ok(FetchedPartition { diverges_at: Some(end), .. }) => return Err(self.lost(task, end.get())),
            result => {
                let data = result?;
                self.is_withheld = data.records.is_empty() && data.last_stable.get() > self.progress.offset;
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Continues at the beginning of the source if that has deleted the records before it.
    async fn out_of_range(&mut self, task: &MirrorTask, leader: Destination) -> Result<(), MirrorError> {
        let topic = &self.pair.source;
        let name = &self.name;
        let progress = &mut self.progress;
        let find = |spec| task.source.list_offset(leader, topic.partition(name.partition), spec);
        let start = find(OffsetSpec::LogStart).await??.get();
        if start > progress.offset {
            let connector = &task.connector;
            let from = progress.offset.max(progress.end.map_or(0, Offset::get));
            if (1..start).contains(&from) {
                tracing::warn!(connector, partition = %name, from, to = start, "the source has deleted records before they were copied");
                task.metrics.skipped.inc_by(start.abs_diff(from));
            }
            progress.offset = start.max(from);
            progress.epoch = None;
            progress.skips = true;
            if self.lacks_id && progress.anchor.is_none_or(|it| it.offset < start) {
                progress.anchor = Some(Anchor { offset: start - 1, checksum: None });
            }
            return Ok(());
        }
        let end = find(OffsetSpec::HighWatermark).await??.get();
        match end >= progress.offset {
            // A source whose log is empty may not know the leader epoch any more.
            true if progress.epoch.take().is_some() => Ok(()),
            true => Ok(check("Fetch", ErrorCode::OffsetOutOfRange.code())?),
            false => Err(self.lost(task, end)),
        }
    }

    fn lost(&self, task: &MirrorTask, from: i64) -> MirrorError {
        match task.settings.is_inbound {
            true if self.lacks_id => MirrorError::Replaced(from),
            true => MirrorError::Lost { from, advice: REPLACE_COPY },
            false => MirrorError::Lost { from, advice: "stop the connector, and set that offset to continue there" },
        }
    }

    /// Stops the partition for good, because the topic in the other cluster is not the one that it was.
    fn refute(&mut self, task: &MirrorTask, offset: i64) {
        let copy = Arc::clone(&self.pair.target.name);
        let partition = self.name.partition;
        self.progress.differs_at = Some(offset);
        self.parcels.clear();
        self.outcome = Err(match task.settings.is_inbound {
            true => MirrorError::Replaced(offset),
            false => MirrorError::OtherRecords { copy, partition },
        });
    }

    /// Returns true if a response may add something to the copy.
    fn is_extended_by(&self, data: &FetchedPartition) -> bool {
        !data.records.is_empty() || self.progress.end.is_some_and(|end| end.get() < self.progress.offset)
    }

    fn must_compare(&self, data: &FetchedPartition) -> bool {
        (self.lacks_id || self.progress.anchor.is_some())
            && (self.is_extended_by(data) || self.progress.compared.is_none_or(|time| time.elapsed() > COMPARED))
    }

    /// Sets the outcome to what the comparison of its anchor means for a response.
    async fn judge(&mut self, task: &MirrorTask, data: &FetchedPartition, verdict: Result<Verdict, MirrorError>) {
        let anchor = self.progress.anchor;
        let pair = &self.pair;
        let offset = anchor.map_or(0, |it| it.offset);
        let is_set_by_operator = anchor.is_none() && self.progress.skips;
        self.outcome = match verdict {
            // Without an election nothing is lost, but a view can show a record differently each time.
            Ok(Verdict::Other(epoch)) if !self.lacks_id && self.progress.epoch == Some(epoch.get()) => Ok(()),
            Ok(Verdict::Other(_)) => return self.refute(task, offset),
            Ok(Verdict::Short) => Err(MirrorError::Replaced(offset)),
            Ok(Verdict::Unknown) if self.lacks_id && self.is_extended_by(data) && !is_set_by_operator => {
                if anchor.is_some_and(|it| it.checksum.is_some() && it.offset >= data.log_start.get()) {
                    let connector = &task.connector;
                    let partition = &self.name;
                    tracing::warn!(connector, %partition, offset, "compaction has removed the record that identifies the original");
                }
                verify::check_topic(task, &pair.source, &pair.target).await
            }
            verdict => verdict.map(drop),
        };
        self.progress.compared = Some(Instant::now());
    }

    /// Makes the parcels from the response to a fetch.
    pub async fn unpack(&mut self, task: &MirrorTask, data: FetchedPartition) -> Result<(), MirrorError> {
        let from = Offset::new(self.progress.offset);
        (self.start, self.progress.lag) = (data.log_start.get(), data.high_watermark.since(from).max(0));
        if !self.is_extended_by(&data) {
            return Ok(());
        }
        let end = self.progress.end;
        let most_bytes = self.pair.most_bytes;
        let lacks_id = self.lacks_id;
        let convert = move || match end {
            Some(end) => batches::with_offsets(data, from, end, lacks_id).map(VecDeque::from_iter),
            None => batches::as_produced(data, from, most_bytes),
        };
        self.parcels = task.io.compute(convert).await??;
        Ok(())
    }

    pub fn advance(&mut self, parcel: &Parcel) {
        let progress = &mut self.progress;
        progress.lag = progress.lag.saturating_sub(parcel.next.saturating_sub(progress.offset)).max(0);
        progress.offset = parcel.next;
        progress.epoch = parcel.epoch;
        progress.anchor = parcel.anchor.or(progress.anchor.filter(|_| self.lacks_id));
        progress.skips = false;
    }

    /// Advances after the target has acknowledged a parcel.
    pub async fn stored(&mut self, task: &MirrorTask, leader: Destination, parcel: &Parcel, base_offset: i64) {
        if self.pair.target.id == TopicId::NIL && base_offset < self.progress.runs.end() {
            return self.refute(task, base_offset);
        }
        self.advance(parcel);
        let Some(end) = &mut self.progress.end else {
            return self.progress.runs.add(&parcel.offsets, base_offset);
        };
        let was_empty = std::mem::replace(end, Offset::new(parcel.next)) == Offset::ZERO;
        if was_empty && self.start > 0 {
            // The copy begins where its original does. If this fails, consumers only skip a gap.
            let partition = DeleteRecordsPartition::default().with_partition_index(self.name.partition.get());
            let topic = DeleteRecordsTopic::default()
                .with_name(topic_name(&self.pair.target.name))
                .with_partitions(vec![partition.with_offset(self.start.min(parcel.next))]);
            drop(task.target.ask(leader, &DeleteRecordsRequest::default().with_topics(vec![topic])).await);
        }
    }
}

/// Compares the anchors of the partitions that need it, and sets their outcomes. This must follow the fetch, because the
/// source can change between the two.
pub(super) async fn compare_anchors(
    task: &MirrorTask,
    leader: Destination,
    fetched: &mut [(&mut Member, FetchedPartition)],
    most_bytes: usize,
) -> Result<(), MirrorError> {
    let due: Vec<_> = fetched.iter_mut().filter(|(member, data)| member.must_compare(data)).collect();
    let mut anchors = Vec::new();
    let mut bytes = ANCHOR_BYTES;
    for (member, data) in &due {
        let anchor = member.progress.anchor.filter(|anchor| anchor.offset >= data.log_start.get());
        anchors.push((member.position().partition, anchor));
        // The batch of an anchor is probably as large as the one after it.
        bytes = bytes.max(data.records.first_chunk().and_then(|prefix| entry_len(prefix).ok()).unwrap_or(0));
    }
    let sizes = [most_bytes, bytes].map(|bytes| i32::try_from(bytes).unwrap_or(i32::MAX));
    for ((member, data), verdict) in due.into_iter().zip(verify::compare(task, leader, &anchors, sizes.into()).await?) {
        member.judge(task, data, verdict).await;
    }
    Ok(())
}
