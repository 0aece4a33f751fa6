//! Finds the older parts of an archive whose manifest is lost. Each part ends with the list of those before it.

use super::readable;
use crate::archiver::job::{Job, JobError};
use crate::archiver::upload::PATIENCE;
use millrace_bucket::Manifest;
use millrace_bucket::keys::{self, Key};
use millrace_metadata::{ManifestRef, PartName};
use millrace_model::Offset;
use millrace_storage::LogState;
use std::cmp::Reverse;

/// The most versions of the archive whose parts are searched.
const MAX_VERSIONS: usize = 64;

/// Returns the longest intact manifest that precedes the one in the part `lost`, which ends at `end`. Also returns its place,
/// and the offset after its records.
pub(super) async fn find_earlier(
    job: &Job,
    lost: PartName,
    end: Offset,
) -> Result<Option<(Manifest, ManifestRef, Offset)>, JobError> {
    let bucket = &job.context().bucket;
    let version_of = |name: &PartName| (name.incarnation, name.version);
    let mut candidates = list_parts(job).await?;
    candidates
        .retain(|(name, _)| *name != lost && name.version <= lost.version && name.incarnation <= lost.incarnation);
    // Of several uploads of one version, the last one is that which the metadata has named.
    candidates.sort_by_key(|(name, _)| Reverse(*name));
    let versions: Vec<Vec<(PartName, u64)>> =
        candidates.chunk_by(|a, b| version_of(&a.0) == version_of(&b.0)).map(<[_]>::to_vec).collect();
    for version in versions.into_iter().take(MAX_VERSIONS) {
        let mut longest: Option<(Manifest, ManifestRef, Offset)> = None;
        for (name, size) in version {
            let found = readable(job.persist(PATIENCE, || Manifest::search(bucket, job.at(), name, size)).await)?;
            let Ok(Some((manifest, place))) = found else { continue };
            let Some(last) = manifest.parts.last().copied() else { continue };
            if last.end >= end || longest.as_ref().is_some_and(|(_, _, known)| *known >= last.end) {
                continue;
            }
            // An abandoned upload can have other records, after an unclean election or a restore. No epoch is used twice.
            let state = readable(job.persist(PATIENCE, || last.load_state(bucket, job.at())).await)?;
            let state = state.ok().and_then(|bytes| LogState::decode(&bytes).ok());
            if state.is_some_and(|state| state.epoch_before(last.end) == job.handle.epoch_before(last.end)) {
                longest = Some((manifest, place, last.end));
            }
        }
        if longest.is_some() {
            return Ok(longest);
        }
    }
    Ok(None)
}

/// Returns the names and the sizes of all objects in the folder of the partition.
async fn list_parts(job: &Job) -> Result<Vec<(PartName, u64)>, JobError> {
    let at = job.at();
    let folder = format!("{}/{}/{}", keys::PARTS, at.topic, at.partition);
    let mut parts = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let page = job.persist(PATIENCE, || job.context().bucket.list(&folder, after.as_deref())).await?;
        let Some(last) = page.last() else { return Ok(parts) };
        after = Some(last.key.clone());
        for object in &page {
            if let Some(Key::Part(_, name)) = Key::parse(&object.key) {
                parts.push((name, object.size));
            }
        }
    }
}
