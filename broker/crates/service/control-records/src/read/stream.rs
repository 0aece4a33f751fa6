//! Reads page after page for one client, and waits for new records at the end.

use super::tail::Subscription;
use super::{ReadOptions, Reader, options};
use crate::RecordService;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{RecordsAnswer, RecordsQuery};
use millrace_control::ControlError;
use millrace_model::message;
use millrace_shares::Permit;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time after which a page ends, so that the client sees the progress.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// Maximum number of records of a page.
const PAGE_RECORDS: usize = 1000;
/// The pause before the leaders are asked again, and what each partition or follower adds to it.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_micros(500));
/// The time after which a stream that does not follow gives up on partitions that cannot be read.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// Waits before the leaders of so many partitions are asked again.
pub async fn pause(partitions: usize) {
    sleep(PAUSE.0 + PAUSE.1 * partitions.min(10_000).try_into().unwrap_or(0)).await;
}

/// The pages of a query. It reads only while [`Self::next_page`] is awaited.
pub struct RecordStream {
    reader: Reader,
    follows: bool,
    /// The records that it may still return.
    left: Option<usize>,
    /// True if the last page has read all that could be read.
    is_idle: bool,
    /// True if it has also reached the ends of all partitions.
    is_complete: bool,
    /// It is missing until the stream first waits for new records.
    tail: Option<Subscription>,
    /// The offsets that were passed, and when their number has last grown.
    scanned: (u64, Instant),
    has_ended: bool,
}

impl RecordService {
    /// Begins a stream of the records that match a query. The caller must keep the slot until its client has them.
    ///
    /// # Errors
    /// Fails like [`Self::read_records`], or if the node or the caller has too many streams.
    pub async fn stream_records(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &str,
        query: &RecordsQuery,
    ) -> Result<(RecordStream, Permit), ControlError> {
        self.guard.authorize(caller, Operation::Read, Resource::topic(topic))?;
        let left = query.limit.map(|_| options::limit(query, (1, u32::MAX))).transpose()?;
        let options = ReadOptions::of(query)?;
        let slot = self.readers.stream()?;
        let reader = Reader::open(self, caller, topic, options).await?;
        let follows = query.follow;
        let scanned = (0, Instant::now());
        Ok((
            RecordStream {
                reader,
                follows,
                left,
                is_idle: false,
                is_complete: false,
                tail: None,
                scanned,
                has_ended: false,
            },
            slot,
        ))
    }
}

impl RecordStream {
    /// Returns the next page, which may have no records.
    ///
    /// # Errors
    /// Fails if the caller may no longer read the topic, if that was deleted, or if partitions cannot be read for long. The stream has then ended.
    pub async fn next_page(&mut self) -> Result<RecordsAnswer, ControlError> {
        self.has_ended = true;
        if self.is_idle {
            if self.is_complete {
                self.await_records().await?;
            } else {
                pause(self.reader.partitions()).await;
            }
            if self.follows {
                self.reader.extend().await?;
            }
        }
        let limit = self.left.map_or(PAGE_RECORDS, |left| left.min(PAGE_RECORDS));
        let page = RecordsAnswer::from(self.reader.page(limit, PAGE_TIME).await?);
        let progress = &page.progress;
        if progress.scanned > self.scanned.0 || progress.unanswered.is_empty() {
            self.scanned = (progress.scanned, Instant::now());
        }
        if let Some(failed) =
            progress.unanswered.first().filter(|_| !self.follows && self.scanned.1.elapsed() > PATIENCE)
        {
            let count = failed.partitions.len();
            let reason = &failed.reason;
            return Err(ControlError::Unavailable(message!("{count} partitions cannot be read: {reason}")));
        }
        self.left = self.left.map(|left| left - page.records.len());
        self.is_idle = page.complete || !progress.unanswered.is_empty() && page.records.len() < limit;
        self.is_complete = page.complete;
        self.has_ended = self.left == Some(0) || page.complete && !self.follows;
        Ok(page)
    }

    async fn await_records(&mut self) -> Result<(), ControlError> {
        let mut tail = match self.tail.take() {
            Some(tail) => tail,
            None => self.reader.subscribe().await?,
        };
        tail.changed().await;
        self.tail = Some(tail);
        Ok(())
    }

    /// Returns true if no page follows.
    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }
}
