//! Reads the records before the local start, which only the bucket has.
//!
//! Local retention can pass an offset at any time. So a read looks at the log first, and at the archive if the log
//! lacks the offset. The archive is read last, and then has everything that the log has deleted.

use super::{Batches, FoundOffset};
use crate::ReadRequest;
use crate::{BucketCopy, History, PartitionHandle, ReplicaArchive};
use futures::future::BoxFuture;
use millrace_model::batch::HEADER_LEN;
use millrace_model::{Batch, Offset, Timestamp};
use millrace_storage::{FileSlice, ReadError, StorageError, scan_records};
use std::time::Duration;

/// How long a reader of statistics waits for the bucket.
const GLANCE: Duration = Duration::from_millis(250);

impl PartitionHandle {
    /// Returns true if the record at an offset is part of the log, but only the bucket has it.
    pub fn is_in_history(&self, offset: Offset) -> bool {
        self.archive_with(offset).is_some()
    }

    /// Returns about how many bytes of records only the bucket has. With [`Self::log_size`], this is the size of the partition.
    pub fn history_size(&self) -> u64 {
        let Some(ReplicaArchive { archive, local_start, .. }) = self.archive_with(self.log_start()) else { return 0 };
        // The log and the archive share some records. Their size is estimated from the smaller of the two.
        let (local, shared) = (self.log_size(), archive.end.since(local_start));
        let (bytes, offsets) = match local < archive.bytes {
            true => (local, self.log_end().since(local_start)),
            false => (archive.bytes, archive.end.since(archive.start)),
        };
        let shared = i128::from(bytes) * i128::from(shared) / i128::from(offsets.max(1));
        archive.bytes.saturating_sub(u64::try_from(shared).unwrap_or(0))
    }

    /// Returns about the time of a record in the bucket, without downloading it: the largest timestamp in its chunk.
    /// Returns `None` if the record is not there, or if the bucket is slow or fails.
    pub fn time_in_history(&self, offset: Offset) -> BoxFuture<'_, Option<Timestamp>> {
        Box::pin(async move {
            let (archive, history) = (self.archive_with(offset)?, self.bucket_history().ok()?);
            let found = tokio::time::timeout(GLANCE, history.seek(archive, offset, Timestamp::NONE)).await;
            found.ok()?.ok()?.map(|(_, time)| time)
        })
    }

    /// Returns when a read at an offset does not have to wait for the bucket. So a reader can wait before it takes what others
    /// need. The download continues if the future is dropped.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub fn download(&self, from: Offset) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async move {
            if !self.is_in_history(from) {
                return Ok(());
            }
            match self.read_anywhere(ReadRequest::new(from, self.log_end(), 1)).await {
                Ok(_) | Err(ReadError::OutOfRange { .. }) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    /// Returns what the bucket has from an offset on, for the repair of this replica.
    ///
    /// # Errors
    /// Fails during an outage of the store.
    pub fn copy_from_bucket(&self, from: Offset) -> BoxFuture<'_, Result<BucketCopy, ReadError>> {
        match &self.inner().options.history {
            Some(history) => history.copy(self.id(), from),
            None => Box::pin(std::future::ready(Ok(BucketCopy::Nothing))),
        }
    }

    /// Returns the archive, and the first offset from `from` on that only the bucket has. A trim can pass `from` at any time.
    fn archive_from(&self, mut from: Offset) -> Option<(ReplicaArchive, Offset)> {
        loop {
            from = from.max(self.archive().start);
            let archive = self.archive_with(from);
            if archive.is_some() || from >= self.archive().start {
                return archive.map(|archive| (archive, from));
            }
        }
    }

    fn archive_with(&self, offset: Offset) -> Option<ReplicaArchive> {
        let local_start = self.local_start();
        if !(self.log_start()..local_start).contains(&offset) {
            return None;
        }
        let archive = self.archive();
        let has_offset = archive.has_history && (archive.start..archive.end).contains(&offset);
        has_offset.then_some(ReplicaArchive { at: self.id(), archive, local_start })
    }

    fn bucket_history(&self) -> Result<&dyn History, ReadError> {
        let missing = || ReadError::RemoteUnavailable("the records are in a bucket, but this node has none".to_owned());
        self.inner().options.history.as_deref().ok_or_else(missing)
    }

    /// Reads from the log or from the bucket, whichever has the offset.
    pub(super) fn read_anywhere(&self, mut request: ReadRequest) -> BoxFuture<'_, Result<Batches, ReadError>> {
        Box::pin(async move {
            let mut skipped = 0;
            loop {
                let Some(archive) = self.archive_with(request.from) else {
                    match self.read_local(request).local_batches().await {
                        Err(ReadError::OutOfRange { .. }) if self.is_in_history(request.from) => continue,
                        result => return result,
                    }
                };
                let (slice, aborted) = match self.bucket_history()?.read(archive, request).await {
                    Ok(read) => read,
                    // The records were deleted meanwhile.
                    Err(_) if !self.is_in_history(request.from) => continue,
                    Err(error) => return Err(error),
                };
                if let Some(batches) = request.finish(slice, aborted, &mut skipped) {
                    return Ok(batches);
                }
            }
        })
    }

    /// Returns the first record in the bucket with this timestamp or a later one. It looks at least at those before the
    /// local start.
    pub(super) async fn search_history(&self, time: Timestamp) -> Result<Option<FoundOffset>, ReadError> {
        let mut unsearched = self.log_start();
        while let Some((archive, from)) = self.archive_from(unsearched) {
            let history = self.bucket_history()?;
            let Some((start, _)) = history.seek(archive, from, time).await? else { break };
            let (slice, _) = history.read(archive, ReadRequest::new(start, archive.archive.end, u32::MAX)).await?;
            let searched = self.inner().lanes().searches.call(move || search(&slice, start, time));
            let (found, next) = searched.await.ok_or(ReadError::Abandoned)??;
            if found.is_some() {
                return Ok(found);
            }
            unsearched = next;
        }
        Ok(None)
    }

    /// Returns the first record in the bucket with the largest timestamp, unless that is below `least`, which must not be
    /// negative. The manifest alone shows that no record is that late.
    pub(super) async fn latest_in_history(&self, least: i64) -> Result<Option<FoundOffset>, ReadError> {
        // The largest timestamp of the first chunk can be that of a deleted record. Only the records themselves tell then.
        for reads_records in [false, true] {
            let (mut largest, mut next, mut most) = (None, Some(least), i64::MAX);
            while let Some(time) = next {
                match self.timestamp_since(Timestamp::new(time), reads_records).await? {
                    Some(found) => largest = Some(found),
                    None => most = time - 1,
                }
                next = largest.map(Timestamp::get).filter(|low| *low < most).map(|low| most - (most - low) / 2);
            }
            let Some(largest) = largest else { break };
            if let Some(found) = self.search_history(largest).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the timestamp of a record in the bucket that is not before a time. Unless it reads records, it can be deleted.
    async fn timestamp_since(&self, time: Timestamp, reads_records: bool) -> Result<Option<Timestamp>, ReadError> {
        if reads_records {
            return Ok(self.search_history(time).await?.map(|found| found.timestamp));
        }
        let Some((archive, from)) = self.archive_from(self.log_start()) else { return Ok(None) };
        Ok(self.bucket_history()?.seek(archive, from, time).await?.map(|(_, largest)| largest))
    }
}

/// Returns the first matching record in some batches from an offset on, or else the offset after them. Blocks.
fn search(slice: &FileSlice, from: Offset, time: Timestamp) -> Result<(Option<FoundOffset>, Offset), ReadError> {
    let unreadable = |error: StorageError| ReadError::RemoteUnavailable(format!("the bucket's cache fails: {error}"));
    let mut next = from.next();
    for batch in Batch::all(slice.to_bytes().map_err(unreadable)?).map_while(Result::ok) {
        let (header, section) = (batch.header(), batch.bytes().get(HEADER_LEN..).unwrap_or_default());
        next = next.max(header.next_offset());
        // As in the log, the search skips a batch whose records nobody can read.
        if header.max_timestamp >= time
            && let Ok(Some((offset, timestamp))) = scan_records(header, section, |it, at| it >= from && at >= time)
        {
            return Ok((Some(FoundOffset { offset, timestamp, epoch: header.leader_epoch }), next));
        }
    }
    Ok((None, next))
}
