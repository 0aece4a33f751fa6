//! Reads the records of a queue as its group sees them: without markers and aborted transactions, and through the plugins of a view.

use crate::deliveries::{When, common, length};
use crate::expiry::ExpiryRule;
use crate::queue::Queue;
use crate::{QueueContext, QueueError};
use millrace_access::Caller;
use millrace_client::AbortedProducers;
use millrace_dead_letter_format::queue::Cause;
use millrace_model::builder::Section;
use millrace_model::delivery::{NotATime, deliver_at, latest_delivery};
use millrace_model::record::Records;
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, Compression, IntoOrdered as _, Offset, Timestamp, rewrite};
use millrace_partition::ReadRequest;
use millrace_view::{Reading, StoredBatch, ViewError};
use rangemap::RangeSet;
use std::collections::BTreeMap;
use std::ops::Range;
use tokio::time::{Instant, timeout_at};

/// The most bytes of one read, unless a batch is larger.
const MOST_BYTES: i64 = 4 << 20;
/// A batch of more bytes is cut to the wanted records if they are less than half of it.
const WORTH_CUTTING: usize = 4 << 10;
/// Wanted records are read together if about this many bytes or fewer lie between them.
const SMALL_GAP: i64 = 8 << 10;

/// Consecutive batches of the log.
#[derive(Debug)]
pub(crate) struct LogChunk {
    /// The batches, each with whether it has records for the group.
    pub batches: Vec<(Batch, bool)>,
    /// The offset after them.
    pub end: Offset,
}

impl LogChunk {
    /// Reads the first batches of committed offsets.
    pub async fn read(
        queue: &Queue,
        offsets: Range<Offset>,
        bytes: i64,
        reads_committed: bool,
    ) -> Result<Self, QueueError> {
        let unreadable = |error: &dyn ToString| QueueError::Unreadable(error.to_string());
        let request = ReadRequest::new(offsets.start, offsets.end, bytes.clamp(1, MOST_BYTES) as u32);
        let read = queue.source.read(ReadRequest { lists_aborted: reads_committed, ..request });
        let read = read.batches().await.map_err(|error| match error.is_permanent() {
            true => QueueError::Damaged(error.to_string()),
            false => unreadable(&error),
        })?;
        let bytes = read.slice.to_bytes().map_err(|error| unreadable(&error))?;
        // The log of a follower can have other records at these offsets.
        if queue.source.leader_epoch() != queue.epoch {
            return Err(QueueError::NotLeader);
        }
        let mut aborted =
            AbortedProducers::new(read.aborted.iter().map(|it| (it.first_offset, it.producer_id)).collect());
        let is_empty = bytes.is_empty();
        let batches = Batch::all(bytes).map_while(Result::ok).map(|batch| {
            let is_visible =
                aborted.admits(&batch) && !batch.header().attributes.is_control() && batch.header().records_count > 0;
            (batch, is_visible)
        });
        let batches: Vec<_> = batches.collect();
        match batches.last().map(|(batch, _)| batch.header().next_offset()) {
            Some(end) => Ok(Self { batches, end }),
            // Compaction has removed the records.
            None if is_empty => Ok(Self { batches, end: offsets.end }),
            None => Err(unreadable(&format!("the batch at offset {} is damaged", offsets.start))),
        }
    }

    /// Returns the offsets from `from` on at which compaction may have removed all records of a batch.
    pub fn removed_batches(&self, queue: &Queue, from: Offset) -> RangeSet<Offset> {
        let offsets = common(&(from..self.end), &queue.compacted());
        if offsets.is_empty() {
            return RangeSet::new();
        }
        let headers = self.batches.iter().map(|(batch, _)| batch.header());
        let kept = headers.filter(|it| it.records_count > 0 || it.attributes.is_control());
        let kept: RangeSet<_> = kept.map(|it| it.base_offset..it.next_offset()).filter(|it| !it.is_empty()).collect();
        kept.gaps(&offsets).collect()
    }
}

/// The result of reading some offsets. Those that are neither present nor absent were not read.
#[derive(Debug, Default)]
pub(crate) struct Collected {
    /// Batches with the present records, and possibly others.
    pub batches: Vec<Batch>,
    pub bytes: usize,
    pub present: RangeSet<Offset>,
    /// The offsets at which the group has no record.
    pub absent: RangeSet<Offset>,
    /// The offsets, wanted or not, whose records compaction may have removed.
    pub compacted: RangeSet<Offset>,
    /// The absent ones that a plugin of the view has refused or failed on.
    pub faulty: RangeSet<Offset>,
    /// The records to which the view has given a delivery time.
    pub timed: Vec<(Offset, When)>,
    /// The wanted records that have expired.
    pub expired: RangeSet<Offset>,
    /// If they come from a view: whether its plugins ask who calls.
    pub is_personal: Option<bool>,
    /// Why the read has ended early.
    pub error: Option<QueueError>,
}

impl Collected {
    /// Reads the records at committed offsets for a member, until they have `most_bytes`. It does not wait for the bucket
    /// beyond `until`, but the download continues.
    pub async fn read(
        context: &QueueContext,
        queue: &Queue,
        caller: &Caller,
        wanted: RangeSet<Offset>,
        most_bytes: usize,
        until: Option<Instant>,
    ) -> Self {
        let mut reader =
            Reader { context, queue, caller, wanted, most_bytes, until, expiry: None, collected: Self::default() };
        reader.collected.error = reader.read().await.err();
        reader.collected
    }

    /// Takes the records from a member that have expired or on which the view has failed, and those that it delays.
    pub fn apply_view(&self, queue: &Queue, member: &str) {
        if !self.faulty.is_empty() || !self.timed.is_empty() || !self.expired.is_empty() {
            queue.update(|deliveries, now| {
                self.expired.iter().for_each(|offsets| deliveries.expire_unsent(member, offsets));
                self.faulty.iter().for_each(|offsets| deliveries.give_up_unsent(member, offsets, Cause::ViewFault));
                self.timed.iter().for_each(|(offset, when)| deliveries.postpone(member, *offset, *when, now));
            });
        }
    }
}

struct Reader<'a> {
    context: &'a QueueContext,
    queue: &'a Queue,
    caller: &'a Caller,
    /// The offsets that are still to be read.
    wanted: RangeSet<Offset>,
    most_bytes: usize,
    /// The end of its wait for the bucket.
    until: Option<Instant>,
    /// `None` if no record can have expired.
    expiry: Option<ExpiryRule>,
    collected: Collected,
}

impl Reader<'_> {
    fn next(&self) -> Option<Range<Offset>> {
        self.wanted.first().cloned().filter(|_| self.collected.bytes < self.most_bytes)
    }

    /// Estimates the bytes of the first wanted records and of those that follow closely, as far as there is room.
    fn bytes_to_read(&self, first: &Range<Offset>) -> i64 {
        let room = i64::try_from(self.most_bytes.saturating_sub(self.collected.bytes)).unwrap_or(i64::MAX);
        let (queue, mut end) = (self.queue, first.end);
        for next in self.wanted.iter().skip(1) {
            let bytes = queue.bytes_of(next.end.since(first.start));
            if queue.bytes_of(next.start.since(end)) > SMALL_GAP || bytes > room.min(MOST_BYTES) {
                break;
            }
            end = next.end;
        }
        queue.bytes_of(end.since(first.start))
    }

    async fn read(&mut self) -> Result<(), QueueError> {
        let (queue, partitions) = (self.queue, &self.context.node.partitions);
        let view = match queue.key.at.topic == queue.source.id().topic {
            true => None,
            false => {
                Some(partitions.topic(queue.key.at.topic).and_then(|it| it.view()).ok_or(QueueError::UnknownTopic)?)
            }
        };
        let reading =
            view.as_ref().map(|view| Reading::new(view, &self.caller.with_roles(&self.context.node.cluster.image())));
        let outcome = self.read_through(reading.as_ref()).await;
        // Plugins can tell only when they have started.
        self.collected.is_personal = view.as_ref().map(|view| view.stage.may_use_caller());
        outcome
    }

    async fn read_through(&mut self, reading: Option<&Reading<'_>>) -> Result<(), QueueError> {
        let queue = self.queue;
        let rules = queue.look(|it| (it.settings.reads_committed, it.due_expiry(queue.now())));
        let (reads_committed, expiry) = rules.ok_or(QueueError::NotLeader)?;
        self.expiry = expiry;
        while let Some(range) = self.next() {
            let (log_start, upto) = (queue.source.log_start(), queue.source.high_watermark());
            if range.start < log_start {
                self.wanted.remove(range.start..log_start);
                continue;
            } else if range.start >= upto {
                return Err(QueueError::Unreadable("they are not committed yet".to_owned()));
            }
            let read = LogChunk::read(queue, range.start..upto, self.bytes_to_read(&range), reads_committed);
            let chunk = match self.until.filter(|_| queue.source.is_in_history(range.start)) {
                Some(until) => timeout_at(until, read).await.ok().transpose()?,
                None => Some(read.await?),
            };
            let Some(chunk) = chunk else { break };
            self.collected.compacted.extend(chunk.removed_batches(queue, range.start));
            if chunk.batches.is_empty() {
                self.add(None, chunk.end, &RangeSet::new());
            }
            for (batch, is_visible) in chunk.batches {
                let end = batch.header().next_offset();
                // The result of a view can end before its batch does.
                while let Some(from) = self.next().map(|range| range.start).filter(|from| *from < end) {
                    match is_visible {
                        true => self.add_visible(batch.clone(), from, reading).await?,
                        false => self.add(None, end, &RangeSet::new()),
                    }
                }
            }
        }
        Ok(())
    }

    async fn add_visible(
        &mut self,
        mut batch: Batch,
        from: Offset,
        reading: Option<&Reading<'_>>,
    ) -> Result<(), QueueError> {
        if let Some(rule) = self.expiry {
            let is_compressed = batch.header().attributes.codec() != 0;
            let batch = batch.clone();
            let wanted = self.wanted.clone();
            let expired = self.context.read_records(is_compressed, move || rule.expired(&batch, &wanted)).await?;
            self.collected.expired.extend(expired);
        }
        let mut offsets = self.offsets(&batch).await?;
        let compacted = common(&(from..batch.header().next_offset()), &self.queue.compacted());
        if !compacted.is_empty() {
            self.collected.compacted.extend(offsets.gaps(&compacted));
        }
        if let Some(reading) = reading {
            batch = self.show(batch, from, reading).await?;
            offsets = self.offsets(&batch).await?;
        }
        let end = batch.header().next_offset().max(from.next());
        self.add(Some(batch), end, &offsets);
        Ok(())
    }

    /// Returns the offsets of the records of a batch.
    async fn offsets(&self, batch: &Batch) -> Result<RangeSet<Offset>, QueueError> {
        let header = *batch.header();
        match (header.records_count > header.last_offset_delta, header.attributes.codec()) {
            (true, _) => Ok(RangeSet::from_iter([header.base_offset..header.next_offset()])),
            (false, 0) => Ok(offsets_of(batch)),
            (false, _) => {
                let batch = batch.clone();
                self.context.node.partitions.heavy().call(move || offsets_of(&batch)).await.ok_or(QueueError::NotLeader)
            }
        }
    }

    /// Returns a stored batch as the view shows it. Notes the wanted records that the view fails on or delays.
    async fn show(&mut self, stored: Batch, from: Offset, reading: &Reading<'_>) -> Result<Batch, QueueError> {
        let (context, at) = (self.context, (self.queue.key.at.partition, from));
        let outcome = context.views.outcome_with_faults(reading, at, StoredBatch::Read(stored.clone())).await;
        let (shown, faulty) = outcome.map_err(|error| match error {
            ViewError::Halted => QueueError::Halted,
            _ => QueueError::Unreadable("the plugins of the view cannot run at the moment".to_owned()),
        })?;
        if shown.header() != stored.header() {
            let retention_ms = self.queue.retention_ms();
            let latest = latest_delivery(stored.header().max_timestamp, retention_ms, context.node.clock.now());
            let is_compressed = stored.header().attributes.codec() != 0;
            let copy = shown.clone();
            let timed = context.read_records(is_compressed, move || new_times(&stored, &copy, latest)).await?;
            self.collected.timed.extend(timed.into_iter().filter(|(offset, _)| self.wanted.contains(offset)));
        }
        for offsets in &faulty {
            self.collected.faulty.extend(self.wanted.overlapping(offsets).map(|range| common(range, offsets)));
        }
        Ok(shown)
    }

    /// Decides about all wanted offsets before `end`. The batch has records at `existing`.
    fn add(&mut self, batch: Option<Batch>, end: Offset, existing: &RangeSet<Offset>) {
        let (before, mut present) = (Offset::ZERO..end, RangeSet::new());
        for wanted in self.wanted.overlapping(&before).map(|range| common(range, &before)) {
            present.extend(existing.overlapping(&wanted).map(|range| common(range, &wanted)));
            self.collected.absent.extend(existing.gaps(&wanted));
        }
        self.wanted.remove(before);
        if let Some(batch) = batch.filter(|_| !present.is_empty()) {
            let batch = cut(&batch, &present).unwrap_or(batch);
            self.collected.bytes += batch.bytes().len();
            self.collected.batches.push(batch);
            self.collected.present.extend(present);
        }
    }
}

/// Returns the delivery times that a view shows and that the stored records do not have.
fn new_times(stored: &Batch, shown: &Batch, latest: Timestamp) -> Vec<(Offset, When)> {
    let times = times_of(shown);
    let known = if times.is_empty() { BTreeMap::new() } else { times_of(stored) };
    let new = times.into_iter().filter(|(offset, time)| known.get(offset) != Some(time));
    new.map(|(offset, time)| (offset, time.ok().filter(|it| *it <= latest).map_or(When::Never, When::At))).collect()
}

pub(crate) fn times_of(batch: &Batch) -> BTreeMap<Offset, Result<Timestamp, NotATime>> {
    let header = batch.header();
    let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).unwrap_or_default();
    let records = Records::new(&plain, header.records_count).map_while(Result::ok);
    records
        .filter_map(|it| Some((header.base_offset.plus(it.offset_delta().into()), deliver_at(it.headers())?)))
        .into_map()
}

/// Returns the offsets of the records of a batch, or all of its offsets if it is damaged.
fn offsets_of(batch: &Batch) -> RangeSet<Offset> {
    let header = batch.header();
    let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).unwrap_or_default();
    let offsets = Records::new(&plain, header.records_count).map(|record| {
        record.map(|record| header.base_offset.plus(record.offset_delta().into())).map(|offset| offset..offset.next())
    });
    offsets
        .collect::<Result<_, _>>()
        .unwrap_or_else(|_| RangeSet::from_iter([header.base_offset..header.next_offset()]))
}

/// Returns a batch with only these records, if that is much smaller. Damaged records must not get a correct checksum.
fn cut(batch: &Batch, offsets: &RangeSet<Offset>) -> Option<Batch> {
    let header = *batch.header();
    let is_little = 2 * offsets.iter().map(length).sum::<i64>() < header.records_count.into();
    if header.attributes.codec() != 0 || batch.bytes().len() <= WORTH_CUTTING || !is_little {
        return None;
    }
    batch.check_crc().ok()?;
    let (records, mut section) = (batch.records_section(), Section::with_capacity(0));
    let mut wanted = offsets.iter().peekable();
    for record in Records::new(&records, header.records_count) {
        let record = record.ok()?;
        let offset = header.base_offset.plus(record.offset_delta().into());
        while wanted.next_if(|range| range.end <= offset).is_some() {}
        let Some(range) = wanted.peek() else { break };
        if range.start <= offset {
            section.copy(&record).ok()?;
        }
    }
    section.seal(header, Compression::None, None).ok()
}
