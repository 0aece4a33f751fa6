//! Finds the records of a queue that have expired, by their header or by the setting of the queue.

use crate::QueueError;
use crate::deliveries::Deliveries;
use crate::scan::scan;
use crate::task::Task;
use millrace_model::delivery::{deliver_at, expires_at};
use millrace_model::record::{RecordView, Records};
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, BatchHeader, Offset, Timestamp, rewrite};
use rangemap::RangeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The shortest time between two sweeps.
const PAUSE: Duration = Duration::from_secs(1);
/// The most ranges in the result of one scan. A later sweep finds the others.
const MOST_EXPIRED: usize = 1 << 16;

/// Decides which records have expired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpiryRule {
    /// The setting of the queue, or 0.
    pub age_ms: i64,
    pub now: Timestamp,
}

impl ExpiryRule {
    /// Returns the time at which a record expires. With an invalid header, it has expired.
    #[inline]
    fn deadline(self, batch: &BatchHeader, record: &RecordView<'_>) -> Option<Timestamp> {
        let headers = record.headers();
        let own = if headers.is_empty() { None } else { expires_at(headers) };
        let own = own.map(|time| time.unwrap_or(Timestamp::NONE));
        if self.age_ms == 0 {
            return own;
        }
        let timestamp = match batch.attributes.is_log_append_time() {
            true => batch.max_timestamp,
            false => batch.base_timestamp.plus_ms(record.timestamp_delta()),
        };
        let due = deliver_at(headers).and_then(Result::ok).map_or(timestamp, |time| time.max(timestamp));
        own.into_iter().chain((due.get() >= 0).then(|| due.plus_ms(self.age_ms))).min()
    }

    /// Returns the wanted records of a batch that have expired.
    pub fn expired(self, batch: &Batch, wanted: &RangeSet<Offset>) -> RangeSet<Offset> {
        let (header, mut expired) = (batch.header(), RangeSet::new());
        let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).unwrap_or_default();
        for record in Records::new(&plain, header.records_count).map_while(Result::ok) {
            let offset = header.base_offset.plus(record.offset_delta().into());
            if self.deadline(header, &record).is_some_and(|time| time <= self.now) && wanted.contains(&offset) {
                expired.insert(offset..offset.next());
            }
        }
        expired
    }
}

/// When the records in a part of the log expire.
#[derive(Debug, Default)]
pub(crate) struct Expiries {
    /// The setting with which they were found.
    pub age_ms: i64,
    pub expired: Vec<Range<Offset>>,
    /// The first time at which one of the others expires.
    pub next: Option<Timestamp>,
    /// The last record whose header is not a time.
    pub invalid: Option<Offset>,
}

impl Expiries {
    #[inline]
    pub fn note(&mut self, rule: ExpiryRule, batch: &BatchHeader, record: &RecordView<'_>) {
        if let Some(time) = rule.deadline(batch, record) {
            let offset = batch.base_offset.plus(record.offset_delta().into());
            if time == Timestamp::NONE {
                self.invalid = Some(offset);
            }
            self.add(offset, time, rule.now);
        }
    }

    pub fn add(&mut self, offset: Offset, time: Timestamp, now: Timestamp) {
        if time > now || self.expired.len() >= MOST_EXPIRED {
            self.next = Some(self.next.map_or(time, |next| next.min(time)));
            return;
        }
        match self.expired.last_mut() {
            Some(last) if last.end == offset => last.end = offset.next(),
            _ => self.expired.push(offset..offset.next()),
        }
    }
}

/// Gives up the open records that have expired, also if no member fetches. It reads the log for at most a tenth of the time.
pub(crate) async fn sweep(task: &Task) -> Infallible {
    loop {
        task.queue.signals.expiry.notified().await;
        let Some(end) = task.queue.update(Deliveries::begin_sweep).flatten() else { continue };
        let began = Instant::now();
        // The sweep stays due, and fetches check their records meanwhile.
        if let Err(error) = sweep_to(task, end).await {
            tracing::debug!(group = ?task.queue.key.group, topic = task.topic, %error, "expired records were not looked for");
        }
        sleep(PAUSE.max(9 * began.elapsed())).await;
    }
}

async fn sweep_to(task: &Task, end: Offset) -> Result<(), QueueError> {
    let (queue, mut from) = (&task.queue, Offset::ZERO);
    loop {
        let (offsets, upto) = (from.max(queue.source.log_start())..end, queue.source.high_watermark());
        let next = if offsets.is_empty() { None } else { queue.look(|it| it.next_to_sweep(&offsets)).flatten() };
        let Some(start) = next else { break };
        if start >= upto {
            return Err(QueueError::Unreadable("they are not committed yet".to_owned()));
        }
        let (scanned, next) = scan(task, start, upto, false, None).await?;
        queue.update(|deliveries, now| deliveries.expire(&scanned.expiries, now));
        from = next;
        tokio::task::yield_now().await;
    }
    queue.update(|deliveries, _| deliveries.finish_sweep());
    Ok(())
}
