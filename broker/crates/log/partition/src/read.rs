//! Reads the log of a partition. This is the only code that knows whether data is in the page cache, and which thread waits
//! for the disk.
//!
//! A read of data in the page cache is complete when [`PartitionHandle::read`] returns. Any other read takes one blocking
//! thread while it is awaited. In both cases the caller can send or copy the result without waiting for the disk.
//! The same holds for records that only the bucket has, except that their download begins at once (`history`).

mod emptied;
mod history;
mod offsets;
mod prefetch;

pub use offsets::{FoundOffset, OffsetQuery};
pub use prefetch::Prefetcher;

use crate::{PartitionHandle, ReadRequest};
use emptied::EmptiedBatches;
use futures::FutureExt;
use millrace_model::Offset;
use millrace_storage::{AbortedTransaction, FileSlice, LogReader, ReadError};

/// The most bytes of batches without records that one read skips.
const MOST_SKIPPED: u64 = 16 << 20;

impl ReadRequest {
    /// Reads the batches, and brings them into the page cache if the reader may wait for the disk.
    fn run(mut self, reader: &LogReader) -> Result<Batches, ReadError> {
        let mut skipped = 0;
        loop {
            let Self { from, upto, max_bytes, at_least_one_batch, .. } = self;
            let (slice, aborted) = if self.lists_aborted {
                reader.read_committed(from, upto, max_bytes, at_least_one_batch)?
            } else {
                (reader.read(from, upto, max_bytes, at_least_one_batch)?, Vec::new())
            };
            let slice = reader.load(slice)?;
            if let Some(batches) = self.finish(slice, aborted, &mut skipped) {
                return Ok(batches);
            }
        }
    }

    /// Returns the result of a read, or else advances the request past batches without records and counts their bytes.
    fn finish(&mut self, slice: FileSlice, aborted: Vec<AbortedTransaction>, skipped: &mut u64) -> Option<Batches> {
        let emptied = if self.skips_emptied { EmptiedBatches::all_of(&slice) } else { None };
        match emptied {
            Some(emptied) if emptied.end < self.upto && *skipped < MOST_SKIPPED => {
                *skipped += u64::from(slice.len());
                self.from = emptied.end;
                None
            }
            emptied => {
                let emptied = emptied.filter(|emptied| emptied.end >= self.upto).map(|emptied| emptied.last);
                Some(Batches { slice, aborted, emptied })
            }
        }
    }
}

/// Consecutive batches of one segment, or of one chunk in the bucket.
#[derive(Clone, Debug)]
pub struct Batches {
    /// Their bytes.
    pub slice: FileSlice,
    /// The aborted transactions that overlap them, and possibly later ones. See [`ReadRequest::lists_aborted`].
    pub aborted: Vec<AbortedTransaction>,
    /// The offset of the last batch, if no batch has records and none follows. See [`ReadRequest::skips_emptied`].
    pub emptied: Option<Offset>,
}

/// A read that is complete or has to wait.
#[derive(Debug)]
#[must_use]
pub enum Read {
    /// The result.
    Done(Result<Batches, ReadError>),
    /// The data has to be loaded first.
    Pending(PendingRead),
}

impl Read {
    /// Returns the batches.
    ///
    /// # Errors
    /// Fails if the offset is outside of the log, if the disk or the bucket fails, or if the node stops.
    pub async fn batches(self) -> Result<Batches, ReadError> {
        match self {
            Self::Done(result) => result,
            Self::Pending(read) => read.batches().await,
        }
    }

    /// Returns the batches without waiting for the bucket.
    ///
    /// # Errors
    /// Fails like [`PendingRead::local_batches`].
    pub async fn local_batches(self) -> Result<Batches, ReadError> {
        match self {
            Self::Done(result) => result,
            Self::Pending(read) => read.local_batches().await,
        }
    }
}

/// A read that has to wait for its data. The disk is not read until it is awaited or given to a [`Prefetcher`].
#[derive(Debug)]
pub struct PendingRead {
    partition: PartitionHandle,
    request: ReadRequest,
}

impl PendingRead {
    /// Loads the batches.
    ///
    /// # Errors
    /// Fails like [`Read::batches`].
    pub async fn batches(self) -> Result<Batches, ReadError> {
        self.partition.read_anywhere(self.request).await
    }

    /// Loads the batches from the disk.
    ///
    /// # Errors
    /// Fails like [`Read::batches`], and with [`ReadError::OutOfRange`] if only the bucket has them.
    pub async fn local_batches(self) -> Result<Batches, ReadError> {
        let partition = self.partition.clone();
        let job = partition.inner().lanes().reads.call(move || self.run());
        job.await.unwrap_or(Err(ReadError::Abandoned))
    }

    /// Blocks.
    fn run(&self) -> Result<Batches, ReadError> {
        self.request.run(self.partition.reader())
    }
}

impl PartitionHandle {
    /// Begins a read. Never waits for the disk, for the bucket or for the writer.
    pub fn read(&self, request: ReadRequest) -> Read {
        match self.read_local(request) {
            Read::Done(Err(ReadError::OutOfRange { .. })) if self.is_in_history(request.from) => {
                let pending = || Read::Pending(PendingRead { partition: self.clone(), request });
                self.read_anywhere(request).now_or_never().map_or_else(pending, Read::Done)
            }
            read => read,
        }
    }

    /// Like [`Self::read`], but an offset that only the bucket has is out of range.
    pub fn read_local(&self, request: ReadRequest) -> Read {
        // The log's own error would name the local start.
        let start = self.log_start();
        if request.from < start {
            return Read::Done(Err(ReadError::OutOfRange { offset: request.from, start, end: self.log_end() }));
        }
        match request.run(&self.reader().without_waiting()) {
            Err(ReadError::Cold) => Read::Pending(PendingRead { partition: self.clone(), request }),
            result => Read::Done(result),
        }
    }
}
