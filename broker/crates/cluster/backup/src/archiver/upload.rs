//! The job that writes parts.
//!
//! It reads consecutive parts one after the other, and uploads them at the same time. All have the next version of the
//! archive in their names, and one command names the last of them when all are stored. So a manifest that counts never
//! lists a part of another attempt, which the sweep could take for garbage.

use super::job::{Job, JobError};
use super::plan::Upload;
use super::repair;
use super::trim::Survey;
use crate::offsets::{must_rewrite, offsets_of};
use crate::retention::Retention;
use crate::{Damage, DamagedRecords};
use bytes::Bytes;
use millrace_bucket::{BuiltPart, Manifest, PartBuilder, keys};
use millrace_metadata::{ArchiveStep, ManifestRef, PartName};
use millrace_model::batch::check_crc;
use millrace_model::{BatchHeader, IntoOrdered as _, Offset};
use millrace_storage::LogState;
use millrace_storage::io::bulk;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

/// The largest size of a chunk with several batches.
pub(super) const CHUNK_BYTES: u32 = 2 << 20;
/// The most parts that a job adds to an archive. Other partitions then get their turn, and retention its records.
const RUN: u64 = 8;
/// The most parts of a job that are uploaded at the same time.
const IN_FLIGHT: usize = 4;
/// How long a job waits for a store that is down. The cleaner waits for a rewrite, so this must be limited.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// The pause while the quota is exceeded, and before a command is repeated.
const PAUSE: Duration = Duration::from_millis(100);

/// What an upload has stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    /// The stable records that remain have become stable at about this time, or `None` if they are older.
    pub(super) rest_since: Option<Instant>,
    pub(super) survey: Option<Survey>,
}

/// The parts so far.
#[derive(Debug)]
struct Chain {
    manifest: Manifest,
    place: Option<ManifestRef>,
    /// The state of the log at `end`.
    state: LogState,
    end: Offset,
}

impl Chain {
    fn empty(start: Offset) -> Self {
        Self { manifest: Manifest::default(), place: None, state: LogState::default(), end: start }
    }
}

/// The records that a job copies.
#[derive(Clone, Copy, Debug)]
struct Scope {
    log_start: Offset,
    upto: Offset,
    most_parts: u64,
    is_rewrite: bool,
}

/// Writes the parts that are due. Returns `None` if the stable records do not fill one after all.
pub(super) async fn run(job: &Job, upload: Upload) -> Result<Option<Stored>, JobError> {
    job.context().status.begin_upload(job.at());
    let stored = write_parts(job, upload).await;
    job.context().status.end_upload(job.at());
    if upload != Upload::Repair {
        let is_stalled = stored.as_ref().is_err_and(|error| error.next_step().is_some());
        job.context().status.set_stalled(job.at(), is_stalled);
    }
    stored
}

async fn write_parts(job: &Job, upload: Upload) -> Result<Option<Stored>, JobError> {
    let _turn = job.shared.limits.uploads.acquire().await;
    job.check()?;
    let (offsets, archive) = (offsets_of(&job.handle), job.archive);
    let from = archive.end.max(offsets.log_start);
    let most_parts = match upload {
        Upload::Rewrite => return rewrite(job).await.map(Some),
        Upload::Repair => return repair::run(job).await,
        Upload::Tail if offsets.stable > from => RUN,
        Upload::Tail => 0,
        Upload::Full => {
            let (archived, stable) =
                (job.handle.sizes_around(from).await?.0, job.handle.sizes_around(offsets.stable).await?.0);
            (stable.saturating_sub(archived) / job.context().options.part_bytes.max(1)).min(RUN)
        }
    };
    if most_parts == 0 {
        return Ok(None);
    }
    let end = if from > archive.end { None } else { Some(job.load_end(PATIENCE).await) };
    let chain = match end {
        None => Chain::empty(from),
        Some(Ok((manifest, state))) => Chain { manifest, place: archive.manifest, state, end: from },
        Some(Err(JobError::Bucket(error))) if !error.is_outage() && !archive.has_history => {
            job.check()?;
            let stored = rewrite(job).await?;
            repair::report(job, archive.start..archive.end, &error.to_string());
            return Ok(Some(stored));
        }
        Some(Err(JobError::Bucket(error))) if !error.is_outage() => {
            job.check()?;
            let records = DamagedRecords { at: job.at(), start: archive.start, end: archive.end };
            if let Some(damage) = Damage::of_read(&job.context().bucket, &error, records) {
                job.context().status.suspect(damage);
            }
            return Err(error.into());
        }
        Some(Err(error)) => return Err(error),
    };
    let scope = Scope { log_start: offsets.log_start, upto: offsets.stable, most_parts, is_rewrite: false };
    copy(job, chain, scope).await.map(Some)
}

/// Replaces all parts with a copy of the log.
pub(super) async fn rewrite(job: &Job) -> Result<Stored, JobError> {
    // A copy from before and after cleanings could have a record without its tombstone.
    let _paused = job.handle.pause_cleaning().await;
    let offsets = offsets_of(&job.handle);
    if !offsets.can_replace(&job.archive) {
        return Err(JobError::Overtaken);
    }
    let scope = Scope { log_start: offsets.log_start, upto: offsets.stable, most_parts: u64::MAX, is_rewrite: true };
    copy(job, Chain::empty(offsets.log_start), scope).await
}

/// Adds parts to a chain, and makes it the archive.
async fn copy(job: &Job, mut chain: Chain, scope: Scope) -> Result<Stored, JobError> {
    let (began, mut uploads, mut parts) = (Instant::now(), JoinSet::new(), 0);
    while parts < scope.most_parts && chain.end < scope.upto {
        while uploads.len() >= IN_FLIGHT {
            uploaded(uploads.join_next().await)?;
        }
        let (builder, memory) = fill(job, &mut chain, scope).await?;
        if builder.bytes() == 0 {
            break;
        }
        let (pieces, key) = finish(job, &mut chain, builder, scope.log_start).await?;
        uploads.spawn(put(job.clone(), key, pieces, memory));
        parts += 1;
    }
    while !uploads.is_empty() {
        uploaded(uploads.join_next().await)?;
    }
    let Some(place) = chain.place.filter(|_| parts > 0) else {
        return Err(JobError::Log(format!("the log has no batch between offsets {} and {}", chain.end, scope.upto)));
    };
    let survey = store(job, (&chain.manifest, place), scope.log_start..chain.end).await?;
    Ok(Stored { rest_since: (parts < RUN || chain.end >= scope.upto).then_some(began), survey })
}

fn uploaded(result: Option<Result<Result<(), JobError>, JoinError>>) -> Result<(), JobError> {
    result.unwrap_or(Ok(Ok(()))).map_err(|error| JobError::Log(error.to_string()))?
}

/// Reads the batches of the next part. A part with several chunks gets a permit for its memory.
async fn fill(
    job: &Job,
    chain: &mut Chain,
    scope: Scope,
) -> Result<(PartBuilder, Option<OwnedSemaphorePermit>), JobError> {
    let part_bytes = job.context().options.part_bytes.max(1);
    let (mut builder, mut memory) = (PartBuilder::new(chain.end), None);
    while builder.bytes() < part_bytes && builder.end() < scope.upto {
        if memory.is_none() && builder.bytes() >= u64::from(CHUNK_BYTES / 2) {
            memory = Arc::clone(&job.shared.limits.large_parts).acquire_owned().await.ok();
        }
        job.check()?;
        let (from, room) = (builder.end(), u32::try_from(part_bytes - builder.bytes()).unwrap_or(u32::MAX));
        let (batches, aborted) = job.handle.read_stored(from, scope.upto, room.min(CHUNK_BYTES)).await?;
        if !scope.is_rewrite && must_rewrite(&job.handle, from) {
            return Err(JobError::Overtaken);
        }
        if batches.is_empty() {
            break;
        }
        await_quota(job, batches.len()).await?;
        let mut state = std::mem::take(&mut chain.state);
        let add = move || {
            state.apply(&batches)?;
            builder.push(batches, &aborted).map(|()| (builder, state))
        };
        (builder, chain.state) = job.offload(|| bulk::giving_way(add)).await?;
    }
    Ok((builder, memory))
}

/// Fails unless all batches have their checksums. Otherwise a fault of one disk could replace the records of all
/// replicas.
pub(super) fn check_batches(mut batches: &[u8]) -> Result<(), String> {
    while !batches.is_empty() {
        let header = BatchHeader::parse(batches).map_err(|error| format!("the log has a damaged batch: {error}"))?;
        let damaged = |reason: String| format!("the batch at offset {} is damaged: {reason}", header.base_offset);
        let (batch, rest) =
            batches.split_at_checked(header.total_len()).ok_or_else(|| damaged("it is incomplete".to_owned()))?;
        check_crc(&header, batch).map_err(|error| damaged(error.to_string()))?;
        batches = rest;
    }
    Ok(())
}

pub(super) async fn await_quota(job: &Job, mut bytes: usize) -> Result<(), JobError> {
    while let Some(rate) = job.context().partitions.keys().copy_rate()
        && job.shared.limits.quota.exceeds(std::mem::take(&mut bytes), rate)
    {
        tokio::time::sleep(PAUSE).await;
        job.check()?;
    }
    Ok(())
}

/// Completes a part, and adds it to the chain. Returns its bytes and its key.
async fn finish(
    job: &Job,
    chain: &mut Chain,
    builder: PartBuilder,
    log_start: Offset,
) -> Result<(Vec<Bytes>, String), JobError> {
    let (context, handle) = (job.context(), job.handle.clone());
    let name = next_name(job)?;
    let (written, end) = (context.clock.now(), builder.end());
    let Chain { manifest, place, mut state, .. } = std::mem::replace(chain, Chain::empty(end));
    let complete = move || {
        let producers = handle.producers().map_err(|error| error.to_string())?;
        let known = producers.iter().map(|producer| producer.id).into_set();
        let may_be_hidden = handle.holds_appends();
        state.retain(log_start, |producer| may_be_hidden || known.contains(&producer));
        let built = builder.finish((name, written), &state.encode(), (&manifest, place), log_start);
        built.map(|part| (part, state)).map_err(|error| error.to_string())
    };
    let (BuiltPart { pieces, manifest, place }, state) = job.offload(complete).await?;
    *chain = Chain { manifest, place: Some(place), state, end };
    Ok((pieces, keys::part(job.at(), name)))
}

/// Returns a new name with the next version of the archive.
pub(super) fn next_name(job: &Job) -> Result<PartName, JobError> {
    let context = job.context();
    let incarnation = job.incarnation.ok_or(JobError::Overtaken)?;
    let index = context.cluster.image().index();
    // The image with this index has the topic, and the version before that of the part.
    job.check()?;
    Ok(PartName { incarnation, version: job.archive.version + 1, index, random: context.random.u64() })
}

pub(super) async fn put(
    job: Job,
    key: String,
    pieces: Vec<Bytes>,
    _memory: Option<OwnedSemaphorePermit>,
) -> Result<(), JobError> {
    let bucket = &job.context().bucket;
    match job.persist(PATIENCE, || bucket.create(&key, pieces.clone())).await {
        // The conflict was with an earlier attempt, which has failed. The next job uses another key.
        Err(JobError::Bucket(error)) if error.is_missing() => Err(JobError::Overtaken),
        result => result,
    }
}

/// Names the manifest of the parts with these offsets in the metadata.
pub(super) async fn store(
    job: &Job,
    (manifest, place): (&Manifest, ManifestRef),
    Range { start, end }: Range<Offset>,
) -> Result<Option<Survey>, JobError> {
    let (context, at) = (job.context(), job.at());
    let start = start.max(job.handle.archive().start);
    let left = Retention::UNLIMITED.remainder((&context.bucket, at), manifest, start).await.ok();
    // If the first page cannot be read, only the size from its start on is known. The trim is then repeated.
    let listed = manifest.pages.first().map_or(start, |page| page.start.min(start));
    let (start, bytes) = left.map_or_else(|| (listed, manifest.bytes()), |left| (start, left.bytes));
    // After a repair the end is the same, and the log may not know its epoch any more.
    let is_same_end = end == job.archive.end && job.archive.manifest.is_some();
    let last_epoch = if is_same_end { job.archive.last_epoch } else { job.handle.epoch_before(end) };
    let step = ArchiveStep::Store { manifest: place, start, end, last_epoch, bytes };
    loop {
        let result = job.propose(step).await;
        // If an earlier attempt has taken effect, this one is refused.
        if result.is_ok() || context.cluster.image().archive(at).manifest == Some(place) {
            return Ok(left.map(|remainder| Survey { version: place.part.version, remainder }));
        }
        if !matches!(result, Err(JobError::Unanswered(_))) {
            return result.map(|()| None);
        }
        job.check()?;
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored_batch;

    #[test]
    fn a_batch_with_a_changed_record_is_not_archived() {
        let mut batches = [stored_batch(0, 1, 0), stored_batch(1, 1, 0)].concat();
        assert_eq!(check_batches(&batches), Ok(()));
        let last = batches.len() - 2;
        batches[last] ^= 1;
        assert!(check_batches(&batches).unwrap_err().contains("the batch at offset 1 is damaged"));
    }
}
