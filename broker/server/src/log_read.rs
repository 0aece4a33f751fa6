//! A read from a partition's log for a Fetch request.
//!
//! Batches without records remain when a plugin drops all records of a batch, and when a log is compacted. Some consumers do not advance
//! past them: kafkajs ignores them and requests the same offset again at once. So a consumer gets the batches after them, if there are any,
//! and otherwise the request waits as if there were no new batches.

use arc_swap::ArcSwap;
use millrace_model::batch::HEADER_LEN;
use millrace_model::{BatchHeader, Offload, Offset, TopicPartition};
use millrace_storage::{AbortedTransaction, FileSlice, LogReader, ReadError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// The most bytes of batches without records that one read skips.
const MOST_SKIPPED: u64 = 16 << 20;
/// The number of headers that are read at once.
const HEADERS: usize = 128;

/// A read from a partition's log.
pub(super) struct LogRead {
    pub(super) at: TopicPartition,
    pub(super) reader: LogReader,
    pub(super) from: Offset,
    pub(super) upto: Offset,
    pub(super) most: u32,
    pub(super) committed: bool,
    /// False if the reader needs every batch, as followers do.
    pub(super) skips_emptied: bool,
}

/// The result of a read.
pub(super) struct Batches {
    pub(super) slice: FileSlice,
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The offset of the last batch, if no batch has records and none follows.
    pub(super) emptied: Option<Offset>,
}

/// A sequence of batches without records.
struct EmptiedBatches {
    /// The base offset of the last one.
    last: Offset,
    /// The offset after it.
    end: Offset,
}

impl LogRead {
    /// Reads with another reader of the same log, which may be one that does not wait for the disk.
    pub(super) fn read(&self, reader: &LogReader) -> Result<Batches, ReadError> {
        let (mut from, mut skipped) = (self.from, 0);
        loop {
            let (slice, aborted) = if self.committed {
                reader.read_committed(from, self.upto, self.most, true)?
            } else {
                (reader.read(from, self.upto, self.most, true)?, Vec::new())
            };
            let emptied = if self.skips_emptied { EmptiedBatches::all_of(&slice) } else { None };
            match emptied {
                Some(emptied) if emptied.end < self.upto && skipped < MOST_SKIPPED => {
                    skipped += u64::from(slice.len());
                    from = emptied.end;
                }
                emptied => {
                    let emptied = emptied.filter(|emptied| emptied.end >= self.upto).map(|emptied| emptied.last);
                    return Ok(Batches { slice, aborted, emptied });
                }
            }
        }
    }

    /// Brings the needed pages into the page cache. An error here occurs again in the read for the response.
    pub(super) fn warm(&self) {
        if let Ok(batches) = self.read(&self.reader) {
            let _ = batches.slice.warm();
        }
    }
}

/// Brings the reads of one connection into the page cache, with at most one job at a time.
#[derive(Debug, Default)]
pub(super) struct Warming {
    is_running: AtomicBool,
    /// The partitions and offsets of the last job that has ended.
    warmed: ArcSwap<BTreeSet<(TopicPartition, Offset)>>,
    end: Notify,
}

impl Warming {
    /// Begins a job for these reads, unless one is running.
    pub(super) fn begin(self: &Arc<Self>, reads: Vec<LogRead>, offload: &dyn Offload) {
        if reads.is_empty() || self.is_running.swap(true, Ordering::Acquire) {
            return;
        }
        let warming = Arc::clone(self);
        offload.run(Box::new(move || {
            reads.iter().for_each(LogRead::warm);
            warming.warmed.store(Arc::new(reads.iter().map(|read| (read.at, read.from)).collect()));
            warming.is_running.store(false, Ordering::Release);
            warming.end.notify_one();
        }));
    }

    /// Returns when a job has ended.
    pub(super) async fn ended(&self) {
        self.end.notified().await;
    }

    /// Returns true if the last job has made this read.
    pub(super) fn has_warmed(&self, read: &LogRead) -> bool {
        self.warmed.load().contains(&(read.at, read.from))
    }
}

impl EmptiedBatches {
    /// Returns the batches of a slice if none of them has records. Does not wait for the disk: what is not in the page cache counts as
    /// records.
    fn all_of(slice: &FileSlice) -> Option<Self> {
        let len = slice.len() as usize;
        if !len.is_multiple_of(HEADER_LEN) {
            return None;
        }
        let file = slice.file()?;
        let mut buffer = [0; HEADER_LEN * HEADERS];
        // Nearly all slices begin with a batch that has records.
        let (mut read, mut next) = (0, HEADER_LEN);
        let mut batches = None;
        while read < len {
            let headers = buffer.get_mut(..next.min(len - read))?;
            if file.read_resident_at(slice.position() + read as u64, headers).ok()? < headers.len() {
                return None;
            }
            for header in headers.chunks_exact(HEADER_LEN) {
                let header = BatchHeader::parse(header).ok().filter(|header| header.total_len() == HEADER_LEN)?;
                batches = Some(Self { last: header.base_offset, end: header.next_offset() });
            }
            read += headers.len();
            next = HEADER_LEN * HEADERS;
        }
        batches
    }
}
