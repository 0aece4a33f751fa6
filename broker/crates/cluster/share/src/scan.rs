//! Looks at the records of the log before they are delivered, to find those that have a time.

use crate::QueueError;
use crate::deliveries::{When, common, length};
use crate::expiry::{Expiries, ExpiryRule};
use crate::read::LogChunk;
use crate::task::{LISTED_FOR, Task, longer, remedy};
use millrace_model::delivery::{DELIVER_AT, EXPIRES_AT, deliver_at, latest_delivery};
use millrace_model::record::Records;
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, Offset, Timestamp, lock, rewrite};
use millrace_partition::Waiter;
use millrace_problems::{Code, Slot};
use rangemap::RangeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most bytes that one scan reads, unless a batch is larger.
pub(crate) const BYTES: i64 = 256 << 10;
/// The most entries in the result of one scan.
const MOST_FOUND: usize = 1 << 16;

/// What a part of the log has for a queue.
#[derive(Debug, Default)]
pub(crate) struct Scanned {
    /// The offsets of records. One that has a time stands alone.
    found: Vec<(Range<Offset>, When)>,
    batch_ends: Vec<Offset>,
    pub expiries: Expiries,
    /// The offsets of the batches that compaction may have removed.
    removed: RangeSet<Offset>,
    /// The offset at which the next scan begins.
    next: Option<Offset>,
}

impl Scanned {
    fn of(chunk: &LogChunk, from: Offset, retention_ms: Option<i64>, now: Timestamp, expiry: ExpiryRule) -> Self {
        let mut scanned =
            Self { expiries: Expiries { age_ms: expiry.age_ms, ..Expiries::default() }, ..Self::default() };
        for batch in chunk.batches.iter().filter(|(_, is_visible)| *is_visible).map(|(batch, _)| batch) {
            scanned.add(batch, from, latest_delivery(batch.header().max_timestamp, retention_ms, now), expiry);
            if scanned.next.is_some() {
                break;
            }
            scanned.batch_ends.push(batch.header().next_offset());
        }
        scanned
    }

    /// Adds the records of a batch. Consumers get those of a damaged one, and decide about them.
    fn add(&mut self, batch: &Batch, from: Offset, latest: Timestamp, expiry: ExpiryRule) {
        let header = batch.header();
        let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).unwrap_or_default();
        let records = Records::new(&plain, header.records_count).map_while(Result::ok);
        let mut start = header.base_offset.max(from);
        for record in records {
            self.expiries.note(expiry, header, &record);
            let Some(time) = deliver_at(record.headers()) else { continue };
            let offset = header.base_offset.plus(record.offset_delta().into());
            if !(start..header.next_offset()).contains(&offset) {
                continue;
            } else if self.found.len() >= MOST_FOUND {
                self.next = Some(start);
                return;
            }
            self.at_once(start..offset);
            self.found
                .push((offset..offset.next(), time.ok().filter(|it| *it <= latest).map_or(When::Never, When::At)));
            start = offset.next();
        }
        self.at_once(start..header.next_offset());
    }

    fn at_once(&mut self, range: Range<Offset>) {
        match self.found.last_mut() {
            _ if range.is_empty() => {}
            Some((last, When::AtOnce)) if last.end == range.start => last.end = range.end,
            _ => self.found.push((range, When::AtOnce)),
        }
    }
}

/// Scans the next records from an offset on. Returns them with the offset after them. Those that `retention_ms` would
/// delete before their time are never delivered.
pub(crate) async fn scan(
    task: &Task,
    from: Offset,
    upto: Offset,
    reads_committed: bool,
    retention_ms: Option<i64>,
) -> Result<(Scanned, Offset), QueueError> {
    let (queue, node) = (&task.queue, &task.queues.context().node);
    let (chunk, now) = (LogChunk::read(queue, from..upto, BYTES, reads_committed).await?, node.clock.now());
    let headers = || chunk.batches.iter().map(|(batch, _)| batch.header());
    let (bytes, records) = headers()
        .fold((0, 0), |(bytes, records), it| (bytes + it.total_len(), records + it.records_count.max(0) as usize));
    if let Some(average) = bytes.checked_div(records) {
        queue.record_bytes.store(u32::try_from(average + 1).unwrap_or(u32::MAX), Ordering::Relaxed);
    }
    let expiry = ExpiryRule { age_ms: queue.look(|it| it.settings.expiry_ms).unwrap_or(0), now: node.clock.earliest() };
    let (end, removed) = (chunk.end, chunk.removed_batches(queue, from));
    let is_compressed = headers().any(|header| header.attributes.codec() != 0);
    let work = move || Scanned::of(&chunk, from, retention_ms, now, expiry);
    let scanned = task.queues.context().read_records(is_compressed, work).await?;
    let next = scanned.next.unwrap_or(end);
    Ok((Scanned { removed, ..scanned }, next))
}

/// Waits after a scan that has failed.
pub(crate) async fn recover(task: &Task, error: &QueueError, problem: &Slot, pause: &mut Duration) {
    task.trim();
    *pause = longer(*pause);
    if *pause == longer(*pause) {
        problem.report(error.to_string(), remedy(error, true));
    }
    tokio::time::sleep(*pause).await;
}

/// Opens the records of the log as far as the queue needs them.
pub(crate) async fn follow_log(task: &Task) -> Infallible {
    let (queue, waiter, mut pause) = (&task.queue, Waiter::new(), Duration::ZERO);
    let (_waiting, unreadable, invalid) =
        (queue.source.wait(&waiter), task.slot(Code::QueueStalled), task.slot(Code::DeliveryTimeInvalid));
    loop {
        let wanted =
            queue.look(|it| (it.needs_records(), it.end()..queue.readable_end(it), it.settings.reads_committed));
        let Some((true, offsets, reads_committed)) = wanted.filter(|(_, offsets, _)| !offsets.is_empty()) else {
            lock(&queue.state).unscanned = None;
            tokio::select! {
                biased;
                () = queue.signals.scan.notified() => {}
                // Restored records can be delivered when the high watermark has passed them.
                () = waiter.woken() => drop(queue.update(|_, _| ())),
            }
            continue;
        };
        let retention_ms = queue.retention_ms();
        let scanned = scan(task, offsets.start, offsets.end, reads_committed, retention_ms).await;
        lock(&queue.state).unscanned = match &scanned {
            Err(QueueError::Damaged(reason)) => Some(reason.clone()),
            _ => None,
        };
        match scanned {
            Ok((Scanned { found, batch_ends, expiries, removed, .. }, next)) => {
                queue.update_state(|state, now| {
                    let Some(deliveries) = &mut state.deliveries else { return };
                    let from = deliveries.end();
                    deliveries.admit(&found, &batch_ends, next, now);
                    let passed = from..deliveries.end();
                    state.compacted += removed.iter().map(|it| length(&common(it, &passed)).max(0)).sum::<i64>();
                    deliveries.expire(&expiries, now);
                });
                if let Some((offsets, _)) = found.iter().find(|(_, when)| *when == When::Never) {
                    let cause = format!(
                        "the record at offset {} will not be delivered, because its header {DELIVER_AT} is invalid",
                        offsets.start
                    );
                    invalid.report_for(
                        LISTED_FOR,
                        cause,
                        "change the producer so that the header contains a time in \
                         milliseconds since 1970, at most 366 days ahead and within the topic's retention.ms \
                         after the timestamp of the record; a queue that holds the retention back can wait for longer",
                    );
                } else if let Some(offset) = expiries.invalid.filter(|offset| *offset >= offsets.start) {
                    invalid.report_for(
                        LISTED_FOR,
                        format!("the record at offset {offset} will not be delivered, because its header {EXPIRES_AT} is invalid"),
                        "change the producer so that the header contains a time in milliseconds since 1970",
                    );
                }
                if !std::mem::take(&mut pause).is_zero() {
                    unreadable.clear();
                }
            }
            Err(error) => recover(task, &error, &unreadable, &mut pause).await,
        }
        tokio::task::coop::consume_budget().await;
        if queue.look(|it| it.needs_records() && it.end() < queue.readable_end(it)) == Some(true) {
            tokio::task::yield_now().await;
        }
    }
}

/// Finds the waiting records again for which the timetable had no room, or that it had before a failover.
pub(crate) async fn search_delayed(task: &Task) -> Infallible {
    let (queue, unreadable, mut pause) = (&task.queue, task.slot(Code::QueueStalled), Duration::ZERO);
    loop {
        let wanted =
            queue.update(|it, now| Some((it.timetable.search(now.earliest, it.end())?, it.settings.reads_committed)));
        let Some((offsets, reads_committed)) = wanted.flatten() else {
            queue.signals.search.notified().await;
            continue;
        };
        let scanned = match queue.source.high_watermark() {
            _ if offsets.is_empty() => Ok((Scanned::default(), offsets.end)),
            // Admitted records still wait if the retention has become shorter since. The queue knows the refused ones.
            upto if upto > offsets.start => scan(task, offsets.start, upto, reads_committed, None).await,
            _ => Err(QueueError::Unreadable("the waiting records are not committed yet".to_owned())),
        };
        match scanned {
            Ok((scanned, next)) => {
                let timed = scanned
                    .found
                    .iter()
                    .filter_map(|(it, when)| if let When::At(time) = when { Some((*time, it.start)) } else { None });
                queue.update(|deliveries, now| deliveries.expire(&scanned.expiries, now));
                task.report_missing(queue.update(|it, _| it.found_delayed(timed, next)).unwrap_or(0));
                unreadable.clear();
                pause = Duration::ZERO;
                tokio::task::yield_now().await;
            }
            Err(error) => recover(task, &error, &unreadable, &mut pause).await,
        }
    }
}
