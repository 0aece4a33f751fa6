//! Brings the log of a leader in line with its archive.
//!
//! After an unclean election, a power loss or a restore, a log can lack records of its archive, or have others. Readers
//! may have seen those of the archive, and their offsets must not be given out again. So the partition serves nothing
//! until this job has ended. It only reads the bucket, and waits for it as long as it takes.
//!
//! If no replica is known to have every committed record, the leader then also takes those in the packs.

mod recovery;

use super::job::{Job, JobError};
use crate::packed::from_offset;
use bytes::Bytes;
use futures::{StreamExt, stream};
use millrace_bucket::{Chunk, Manifest, Part, PartIndex, keys};
use millrace_model::{BatchHeader, IntoOrdered as _, LeaderEpoch, Offset};
use millrace_storage::LogState;
use std::time::Duration;

/// The number of chunks that a job downloads at the same time.
const AHEAD: usize = 3;
const PATIENCE: Duration = Duration::MAX;

pub(crate) async fn run(job: &Job) -> Result<(), JobError> {
    // It is taken before the turn, so that the jobs which wait for theirs keep it filled.
    let packs = job.context().status.pack_cache();
    let _turn = job.shared.limits.downloads.acquire().await;
    job.check()?;
    let (handle, archive) = (&job.handle, job.archive);
    if handle.matches_archive() {
        return Ok(());
    }
    let log_end = handle.log_end();
    if !handle.lacks_only_markers() {
        if archive.has_history || archive.manifest.is_none() {
            let (_, state) = job.load_end(PATIENCE).await?;
            continue_at(job, archive.end, state).await?;
        } else {
            download(job).await?;
        }
    }
    if let Some(cause) = archive.recovery.filter(|_| handle.lacks_only_markers()) {
        // The packs can have markers. The next job writes those that are still missing.
        return recovery::run(job, &packs, cause).await;
    }
    if handle.lacks_only_markers() {
        end_transactions(job).await?;
    }
    if !handle.matches_archive() {
        let (end, epoch) = (archive.end, archive.last_epoch);
        return Err(JobError::Log(format!("the log does not reach offset {end} with the leader epoch {epoch}")));
    }
    tracing::info!(
        topic = %handle.topic(), partition = %handle.index(), was_at = %log_end, end = %archive.end,
        "the log has caught up with the bucket",
    );
    Ok(())
}

async fn continue_at(job: &Job, offset: Offset, state: LogState) -> Result<(), JobError> {
    let continued = job.handle.continue_at(&job.context().partitions, job.epoch, offset, state).await;
    continued.map_err(|error| JobError::Log(error.to_string()))
}

/// Ends the transactions that are open at the end of the archive. A part has only stable records, so each of them is committed
/// unless the index of the last part has its abort.
async fn end_transactions(job: &Job) -> Result<(), JobError> {
    let (bucket, at, archive) = (&job.context().bucket, job.at(), job.archive);
    let (manifest, state) = job.load_end(PATIENCE).await?;
    let mut outcomes = state.open_transactions().map(|(producer, _)| (producer, true)).into_map();
    if let Some(last) = manifest.parts.last() {
        let index = job.persist(PATIENCE, || PartIndex::load(bucket, at, last)).await?;
        outcomes.extend(index.aborted(archive.end, archive.end).map(|aborted| (aborted.producer_id, false)));
    }
    job.check()?;
    let (handle, epoch) = (job.handle.clone(), job.epoch);
    job.offload(move || handle.end_archived_transactions(epoch, &archive, &outcomes)).await
}

/// Appends what the log lacks. Unless it is a prefix of the archive, it begins anew.
async fn download(job: &Job) -> Result<(), JobError> {
    let (bucket, at, archive) = (&job.context().bucket, job.at(), job.archive);
    let parts = job.persist(PATIENCE, || Manifest::all_parts(bucket, at, &archive)).await?;
    let mut is_prefix = can_continue(job, &parts).await?;
    // A backup is trimmed some time after its log, and the records that were deleted meanwhile must not return.
    let from = if is_prefix { job.handle.log_end() } else { archive.start.max(job.handle.log_start()) };
    for part in parts {
        if part.end <= from {
            continue;
        }
        let loads =
            Vec::from_iter(chunks_after(job, part, from).await?.into_iter().map(|chunk| load(job, part, chunk)));
        let mut loads = stream::iter(loads).buffered(AHEAD);
        while let Some(batches) = loads.next().await {
            let batches = from_offset(&batches?, from);
            if !is_prefix {
                // The log is given up only now that its replacement has begun to arrive.
                continue_at(job, from, LogState::default()).await?;
                is_prefix = true;
            }
            let (handle, epoch) = (job.handle.clone(), job.epoch);
            job.offload(move || handle.append_archived(epoch, batches)).await?;
        }
    }
    Ok(())
}

/// Returns true if the rest of the archive can be appended to the log.
async fn can_continue(job: &Job, parts: &[Part]) -> Result<bool, JobError> {
    let (handle, end) = (&job.handle, job.handle.log_end());
    // A rewritten archive can lack the tombstones for records that this log still has.
    let may_be_cleaned = handle.settings().compact || handle.cleaned_upto() > handle.log_start();
    let part = parts.iter().find(|part| part.end >= end).copied();
    let Some(part) = part.filter(|_| !may_be_cleaned && end > job.archive.start) else { return Ok(false) };
    let Some(chunk) = chunks_after(job, part, end.plus(-1)).await?.first().copied() else { return Ok(false) };
    Ok(has_batch_ending(&load(job, part, chunk).await?, end, handle.epoch_before(end)))
}

async fn chunks_after(job: &Job, part: Part, from: Offset) -> Result<Vec<Chunk>, JobError> {
    let (bucket, at) = (&job.context().bucket, job.at());
    let mut chunks = job.persist(PATIENCE, || PartIndex::load(bucket, at, &part)).await?.chunks;
    chunks.retain(|chunk| chunk.end > from);
    Ok(chunks)
}

async fn load(job: &Job, part: Part, chunk: Chunk) -> Result<Bytes, JobError> {
    let (bucket, key) = (&job.context().bucket, keys::part(job.at(), part.name));
    job.persist(PATIENCE, || chunk.load(bucket, &key)).await
}

/// Returns true if a batch of this leader epoch ends at this offset. A log with the same batch has the same ones before
/// it.
fn has_batch_ending(batches: &Bytes, end: Offset, epoch: LeaderEpoch) -> bool {
    let header = BatchHeader::parse(&from_offset(batches, end.plus(-1)));
    header.is_ok_and(|header| header.next_offset() == end && header.leader_epoch == epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored_batch;

    /// Returns batches of two records from offset 10 on, with these leader epochs.
    fn batches(epochs: &[i32]) -> Bytes {
        (10..).step_by(2).zip(epochs).flat_map(|(base, epoch)| stored_batch(base, 2, *epoch)).collect()
    }

    #[test]
    fn a_download_begins_with_the_batch_that_has_the_offset() {
        let first = |from| {
            let rest = from_offset(&batches(&[1, 1, 2]), Offset::new(from));
            BatchHeader::parse(&rest).ok().map(|header| header.base_offset.get())
        };
        assert_eq!([0, 11, 12, 15, 16].map(first), [Some(10), Some(10), Some(12), Some(14), None]);
    }

    #[test]
    fn a_log_is_continued_only_at_the_end_of_a_batch_of_its_last_epoch() {
        let continues = |end, epoch| has_batch_ending(&batches(&[1, 1, 2]), Offset::new(end), LeaderEpoch::new(epoch));
        assert!(continues(14, 1) && continues(16, 2));
        assert!(!continues(16, 1), "the former leader has appended records that were never committed");
        assert!(!continues(13, 1) && !continues(10, 1) && !continues(18, 2));
    }
}
