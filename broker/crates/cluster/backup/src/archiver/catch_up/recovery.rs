//! Gives a leader that matches its archive the records in the packs of the newest restore point.
//!
//! The packs have only committed records. So they replace those of the log that differ, unless a later leader wrote these.

use super::{PATIENCE, continue_at};
use crate::archiver::job::{Job, JobError};
use crate::load_head;
use crate::packed::{PackCache, Tail, from_offset};
use millrace_config::units::timestamp_text;
use millrace_metadata::{ArchiveStep, Recovery};
use millrace_model::{BatchHeader, LeaderEpoch, Offset, ProblemSubject};
use millrace_partition::PartitionHandle;
use millrace_problems::{Code, Repaired};
use millrace_storage::LogState;
use std::sync::Arc;

pub(super) async fn run(job: &Job, packs: &Arc<PackCache>, cause: Recovery) -> Result<(), JobError> {
    let context = job.context();
    let image = context.cluster.image();
    let tail = job.persist(PATIENCE, || Tail::find(packs, &context.bucket, &image, job.at())).await?;
    let has_head = tail.is_some() || job.persist(PATIENCE, || load_head(&context.bucket, &image)).await?.is_some();
    let is_fenced = image.owned_incarnation().is_none();
    // The packs may return with the volume of the bucket. A partition that has no other records waits for that.
    if !has_head && !is_fenced && cause == Recovery::LostReplicas {
        return Err(JobError::Log(format!("{} has no head", context.bucket.url())));
    }
    let has_taken = match &tail {
        Some(tail) => download(job, tail).await?,
        None => false,
    };
    // The loss is listed first, because the next leader knows nothing of it after the command.
    if tail.is_none() && (is_fenced || context.bucket.is_lost()) {
        report_lost_packs(job);
    } else {
        report(job, tail.as_ref(), cause, has_taken);
    }
    job.propose(ArchiveStep::Recovered).await
}

/// Appends the packed records that the log lacks, up to the first one that is damaged. Returns true if there were any.
async fn download(job: &Job, tail: &Tail) -> Result<bool, JobError> {
    let handle = &job.handle;
    let bucket = &job.context().bucket;
    let state = tail.state;
    let is_empty = handle.log_end() == handle.log_start();
    // Retention has deleted what the log lacks before the point's start. A topic that is left out has no records in the point.
    if state.start > handle.log_end() && (is_empty || state.start < state.end) {
        continue_at(job, state.start, LogState::default()).await?;
    }
    // A log with a record of the leader that wrote the packs has the same records before it.
    let shared_end = handle.log_end().min(state.end);
    let is_prefix = handle.epoch_before(shared_end) == state.leader_epoch;
    let mut from = if is_prefix { shared_end } else { state.tail_start().max(job.archive.end).min(shared_end) };
    let mut has_taken = false;
    let extents = job.persist(PATIENCE, || tail.extents(bucket, from)).await?;
    for (key, extent) in extents {
        if extent.start > handle.log_end() {
            break;
        }
        if extent.chunk.end <= from {
            continue;
        }
        let batches = match job.persist(PATIENCE, || extent.chunk.load(bucket, &key)).await {
            Ok(batches) => from_offset(&batches, from),
            Err(JobError::Bucket(_)) if extent.chunk.end <= handle.log_end() => continue,
            Err(JobError::Bucket(error)) => {
                tracing::error!(%error, "a leader cannot take its records from a pack");
                break;
            }
            Err(error) => return Err(error),
        };
        if let Some(offset) = first_difference(handle, &batches) {
            if handle.latest_stored_epoch() > state.leader_epoch {
                break;
            }
            let kept = (handle.latest_stored_epoch(), offset);
            let truncated = handle.truncate(&job.context().partitions, job.epoch, kept).await;
            truncated.map_err(|error| JobError::Log(error.to_string()))?;
        }
        let lacking = from_offset(&batches, handle.log_end());
        if !lacking.is_empty() {
            let own = job.clone();
            job.offload(move || own.handle.append_archived(own.epoch, lacking)).await?;
            has_taken = true;
        }
        from = extent.chunk.end;
    }
    Ok(has_taken)
}

/// Returns the offset of the first batch in whose place the log has one of another leader epoch.
fn first_difference(handle: &PartitionHandle, mut batches: &[u8]) -> Option<Offset> {
    // The copy of a cleaned log can lack whole epochs.
    let comparable = handle.local_start().max(handle.cleaned_upto());
    let holes = handle.damage().holes;
    loop {
        let header = BatchHeader::parse(batches).ok().filter(|header| header.base_offset < handle.log_end())?;
        let end = header.base_offset.next();
        let is_in_hole = holes.iter().any(|hole| hole.contains(&header.base_offset));
        let own = if is_in_hole {
            handle.certain_epoch_before(end).unwrap_or(LeaderEpoch::NONE)
        } else {
            handle.epoch_before(end)
        };
        if header.base_offset >= comparable && own != LeaderEpoch::NONE && own != header.leader_epoch {
            return Some(header.base_offset);
        }
        batches = batches.get(header.total_len()..)?;
    }
}

fn report(job: &Job, tail: Option<&Tail>, cause: Recovery, has_taken: bool) {
    let problems = job.context().cluster.problems();
    let name = job.handle.name();
    let end = job.handle.log_end();
    let after = tail.and_then(|tail| tail.time).map(|time| format!(" after {}", timestamp_text(time.get())));
    let possible_loss =
        format!("records from offset {end} on that were acknowledged{} are lost, if any", after.unwrap_or_default());
    if has_taken {
        let cause = format!("{name} has taken its records up to offset {end} from the bucket; {possible_loss}");
        problems.report_repair(Repaired::Records, ProblemSubject::other(format!("partition {name}")), cause);
    }
    // A topic that is left out of the backup has only its end in the point.
    let known_end = tail.map(|tail| tail.state).filter(|it| it.start < it.end && it.end > end).map(|it| it.end);
    let loss = match (known_end, cause) {
        (Some(known), _) => format!(
            "the offsets {end} to {} of {name} are on no replica, and the bucket has no intact copy of the first of them",
            known.plus(-1)
        ),
        (None, Recovery::LostReplicas) => format!("{name} has come back from the bucket; {possible_loss}"),
        (None, Recovery::LostRecords) => return,
    };
    let records = known_end.map_or(1, |known| known.since(end).unsigned_abs());
    report_loss(job, records, loss);
}

fn report_lost_packs(job: &Job) {
    let loss = format!(
        "no replica of {} was known to be complete, and the bucket is lost or taken over; records from offset {} on \
         are lost, if any",
        job.handle.name(),
        job.handle.log_end(),
    );
    report_loss(job, 1, loss);
}

fn report_loss(job: &Job, records: u64, loss: String) {
    let problems = job.context().cluster.problems();
    let subject = ProblemSubject::other(format!("partition {}", job.handle.name()));
    let end = job.handle.log_end();
    let next_step = format!(
        "produce these records again; new records get their offsets, so move the groups that are beyond offset {end} back, \
         and look for hanging transactions with `millrace transaction list`"
    );
    problems.report_loss((Code::RecordsLost, subject), records, loss, next_step);
}
