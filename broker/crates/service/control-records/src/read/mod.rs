//! Reads and searches the records of topics and views for clients of the HTTP port.
//!
//! ```text
//! leaders ─fetch, as the caller─▶ batches ─scan, on a guest thread─▶ decode ─▶ search ─▶ selection ─▶ a page
//! ```
//!
//! Invariants:
//! - Every fetch has the rights of the caller, reads only committed records, and counts towards the caller's quota.
//!   Followers that would read the same share one (`control-records/read/sequential/shared.rs`), and a [`tail`] wakes them.
//! - A cursor passes only records that were returned, that do not meet the condition, or that are counted as skipped.
//! - Batches are in memory only during a turn of the [`budget`]. Between two pages, a reader keeps no record.
//!   Only the [`sequential`] reader of a query keeps one fetch, and the budget limits the number of those that may.
//! - No thread that serves sockets decompresses or decodes a record.

pub(crate) mod budget;
mod chosen;
mod cursor;
pub(crate) mod dead_letters;
mod decode;
pub(crate) mod follower_jobs;
mod internal;
mod jobs;
mod keys;
mod leaders;
mod letter_problems;
mod options;
mod phrase;
mod reader;
mod scan;
mod search;
mod selection;
mod sequential;
pub(crate) mod show;
mod stream;
pub(crate) mod tail;

pub use budget::ReadLane;
pub(crate) use cursor::reversed;
pub(crate) use options::{LONGEST_CUT, ReadOptions};
pub(crate) use reader::{Page, Reader};
pub(crate) use selection::Found;
pub use sequential::{SequentialReader, WriterCheck};
pub use stream::RecordStream;
pub use stream::pause;

use super::RecordService;
use bytes::Bytes;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ErrorKind, RecordInfo, RecordPart, RecordQuery, RecordsAnswer, RecordsQuery};
use millrace_control::requests::invalid;
use millrace_control::{ControlError, required};
use millrace_model::record::Records;
use millrace_model::{Message, Offset, message};
use millrace_plugin_host::CancelToken;
use std::sync::Arc;
use std::time::Duration;

/// The time after which a response ends with the records that it has.
const RESPONSE_TIME: Duration = Duration::from_secs(2);
/// The time in which one record must be found.
const RECORD_TIME: Duration = Duration::from_secs(10);
/// The records of a response: by default, and at most.
const RESPONSE_RECORDS: (u32, u32) = (100, 1000);

impl RecordService {
    /// Returns the first records that match a query.
    ///
    /// # Errors
    /// Fails if there is no such topic or partition, or if the query is invalid.
    pub async fn read_records(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &str,
        query: &RecordsQuery,
    ) -> Result<RecordsAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Read, Resource::topic(topic))?;
        let (options, limit) = (ReadOptions::of(query)?, options::limit(query, RESPONSE_RECORDS)?);
        let _request = self.readers.request().await;
        let mut reader = Reader::open(self, caller, topic, options).await?;
        Ok(reader.page(limit, RESPONSE_TIME).await?.into())
    }

    /// Returns the record at an offset.
    ///
    /// # Errors
    /// Fails if there is none, or if its partition cannot be read now.
    pub async fn read_record(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &str,
        at: (i32, i64),
        query: RecordQuery,
    ) -> Result<RecordInfo, ControlError> {
        let _request = self.readers.request().await;
        Ok(self.read_at(caller, topic, at, (query.max_bytes.unwrap_or(LONGEST_CUT), false), query).await?.info)
    }

    /// Returns the stored bytes of the key or the value at an offset.
    ///
    /// # Errors
    /// Fails like [`Self::read_record`], if that part is null, or like [`Self::hold_response`].
    pub async fn download(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &str,
        at: (i32, i64),
        part: RecordPart,
    ) -> Result<Bytes, ControlError> {
        let _request = self.readers.request().await;
        let whole = self.record_at(caller, topic, at, (0, true)).await?.whole;
        let section = whole.map(|whole| whole.stored.records_section()).unwrap_or_default();
        let record = Records::new(&section, 1).flatten().next();
        let (name, bytes) = match part {
            RecordPart::Key => ("key", record.and_then(|record| record.key())),
            RecordPart::Value => ("value", record.and_then(|record| record.value())),
        };
        let bytes = bytes.ok_or_else(|| {
            not_found(message!("the {name} of the record is null, so it has no bytes", name = Message::from(name)))
        })?;
        self.readers.hold(section.slice_ref(bytes), section.len())
    }

    /// Counts a response towards the memory of all readers, until the returned bytes are dropped.
    ///
    /// # Errors
    /// Fails if clients have left too many large responses unread.
    pub fn hold_response(&self, body: Vec<u8>) -> Result<Bytes, ControlError> {
        let size = body.capacity();
        self.readers.hold(body.into(), size)
    }

    /// Runs a job on a guest thread, within the half of one processor that the searches and queries of a tenant share.
    pub async fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce(&CancelToken) -> T + Send + 'static,
    ) -> Result<T, ControlError> {
        self.compute_in(ReadLane::Searches, job).await
    }

    /// Like [`Self::compute`], within the half of a processor that a tenant has in this lane.
    pub async fn compute_in<T: Send + 'static>(
        &self,
        lane: ReadLane,
        job: impl FnOnce(&CancelToken) -> T + Send + 'static,
    ) -> Result<T, ControlError> {
        let plugins = required(&self.sandboxes)?;
        if lane == ReadLane::Followers {
            return self.follower_jobs.run(plugins, job).await.ok_or_else(panicked);
        }
        let _turn = self.readers.search().await;
        let began = tokio::time::Instant::now();
        let result = plugins.in_background(job).await.ok_or_else(panicked)?;
        tokio::time::sleep(began.elapsed()).await;
        Ok(result)
    }

    pub(crate) async fn record_at(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &str,
        at: (i32, i64),
        kept: (u32, bool),
    ) -> Result<Found, ControlError> {
        self.read_at(caller, topic, at, kept, RecordQuery::default()).await
    }

    async fn read_at(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &str,
        (partition, offset): (i32, i64),
        (max_bytes, keeps_whole): (u32, bool),
        RecordQuery { exact, key_decoder, value_decoder, .. }: RecordQuery,
    ) -> Result<Found, ControlError> {
        self.guard.authorize(caller, Operation::Read, Resource::topic(topic))?;
        let partition = Some(partition);
        let max_bytes = Some(max_bytes);
        let query = RecordsQuery {
            partition,
            offset: Some(offset),
            max_bytes,
            exact,
            key_decoder,
            value_decoder,
            ..RecordsQuery::default()
        };
        let until = Some(Offset::new(offset.saturating_add(1)));
        let options = ReadOptions { keeps_whole, until, ..ReadOptions::of(&query)? };
        let Page { mut found, answer } = Reader::open(self, caller, topic, options).await?.page(1, RECORD_TIME).await?;
        let progress = answer.progress;
        let place = message!("the offset {offset} of this partition of {topic}");
        found.pop().ok_or_else(|| match (progress.unanswered.first(), progress.skipped_records.first()) {
            (Some(failed), _) => {
                ControlError::Unavailable(message!("{place} cannot be read now: {}", shown_in_pages(&failed.reason)))
            }
            (None, Some(skipped)) => ControlError::Other {
                kind: ErrorKind::Conflict,
                reason: message!("the record at {place} cannot be shown: {}", shown_in_pages(&skipped.reason)),
            },
            (None, None) if answer.complete => not_found(message!("there is no committed record at {place}")),
            (None, None) => ControlError::Unavailable(message!(
                "{place} was not read in time, because of the caller's consumer_byte_rate or other readers; try again"
            )),
        })
    }
}

/// Takes the reason why records were not read. The `progress` of a page shows it to the same caller as it is.
fn shown_in_pages(reason: &str) -> Message {
    Message::own(reason.to_owned())
}

fn not_found(reason: Message) -> ControlError {
    ControlError::Other { kind: ErrorKind::NotFound, reason }
}

/// Returns the error for a job on a guest thread that has returned nothing.
pub fn panicked() -> ControlError {
    ControlError::Unavailable("the node stops, or it panicked while it read records".into())
}
