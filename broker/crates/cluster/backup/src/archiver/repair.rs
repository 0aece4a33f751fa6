//! The job that replaces damaged parts, and keeps the intact ones.
//!
//! ```text
//! before   page: A B C     D  E  F      B and D are damaged
//! after    page: A B'C'    D' E  F'     C and F are copied too, because they have the lists
//! ```
//!
//! The result is an ordinary archive with the next version. A part whose records are nowhere else stays in the list, so that an
//! operator can put its object back.

mod lists;
mod sources;

use super::job::{Job, JobError};
use super::upload::{self, PATIENCE, Stored};
use crate::damage::{Content, Damage};
use crate::offsets::offsets_of;
use millrace_bucket::{ArchiveRef, BuiltPart, Head, Manifest, Page, Part, PartBuilder, keys};
use millrace_metadata::ManifestRef;
use millrace_model::{Offset, ProblemSubject, message};
use millrace_problems::Repaired;
use millrace_storage::LogState;
use millrace_storage::io::bulk;
use sources::Sources;
use std::ops::Range;
use std::sync::Arc;

/// Replaces the damaged parts whose records it can get. Returns what it has stored if it has copied the whole log.
pub(super) async fn run(job: &Job) -> Result<Option<Stored>, JobError> {
    let context = job.context();
    let archive = job.archive;
    let offsets = offsets_of(&job.handle);
    let start = archive.start.max(offsets.log_start);
    let Some(place) = archive.manifest.filter(|_| start < archive.end) else { return Ok(None) };
    // All objects are missing on a volume that is not mounted, and nothing must be written there.
    if job.persist(PATIENCE, || Head::load(&context.bucket)).await?.is_none() {
        return Ok(None);
    }
    let mut repair = Repair { job, start, suspects: context.status.damage_of(job.at()), repaired: Vec::new() };
    // The records of a cleaned log must not be mixed with older ones.
    let may_be_cleaned = job.handle.settings().compact || offsets.cleaned_upto > offsets.log_start;
    let mut stored = None;
    if may_be_cleaned && !archive.has_history {
        if let Some(reason) = repair.find_damage().await? {
            stored = Some(upload::rewrite(job).await?);
            repair.repaired.push((start..archive.end, reason));
        }
    } else if let Some((manifest, place)) = repair.replace_parts(place).await? {
        upload::store(job, (&manifest, place), start..archive.end).await?;
    } else {
        return Ok(None);
    }
    context.status.clear_suspects(&repair.suspects);
    for (offsets, reason) in repair.repaired {
        report(job, offsets, &reason);
    }
    Ok(stored)
}

/// Lists the repair of the parts with these offsets.
pub(super) fn report(job: &Job, Range { start, end }: Range<Offset>, reason: &str) {
    let name = job.handle.name();
    let cause = message!("the offsets {start} to {last} of {name} were uploaded again: {reason}", last = end.plus(-1));
    job.context().cluster.problems().report_repair(Repaired::Object, ProblemSubject::topic(job.handle.topic()), cause);
}

struct Repair<'a> {
    job: &'a Job,
    /// The first offset that is not deleted.
    start: Offset,
    suspects: Vec<Damage>,
    /// The offsets whose parts were written again, with the errors of the former ones.
    repaired: Vec<(Range<Offset>, String)>,
}

/// The parts that one manifest lists itself.
struct Group {
    manifest: Manifest,
    /// The offset after its last record.
    end: Offset,
    /// The error of the manifest if it is unreadable. `manifest` is then an earlier one, which ends before `end`.
    loss: Option<String>,
}

impl Repair<'_> {
    fn is_suspected(&self, page: &Page) -> bool {
        let mut suspected = self.suspects.iter().filter_map(|suspect| suspect.records);
        suspected.any(|records| records.start < page.end && page.start < records.end)
    }

    /// Returns the error of a part that is suspected, if it is really damaged.
    async fn fault_of(&self, part: Part) -> Result<Option<String>, JobError> {
        let key = keys::part(self.job.at(), part.name);
        if !self.suspects.iter().any(|suspect| suspect.key == key) {
            return Ok(None);
        }
        let content = Content::Part(self.job.at(), part);
        Ok(readable(self.job.persist(PATIENCE, || content.verify(self.job.context(), &key)).await)?.err())
    }

    /// Returns the error of any damaged part of the archive.
    async fn find_damage(&self) -> Result<Option<String>, JobError> {
        let job = self.job;
        let listed = job.persist(PATIENCE, || Manifest::all_parts(&job.context().bucket, job.at(), &job.archive)).await;
        let parts = match readable(listed)? {
            Ok(parts) => parts,
            Err(reason) => return Ok(Some(reason)),
        };
        for part in parts {
            if let Some(reason) = self.fault_of(part).await? {
                return Ok(Some(reason));
            }
        }
        Ok(None)
    }

    /// Reads the manifest at a place, which lists the records before `end`.
    async fn load_group(&self, place: ManifestRef, end: Offset) -> Result<Group, JobError> {
        let job = self.job;
        let loaded = job.persist(PATIENCE, || Manifest::load(&job.context().bucket, job.at(), Some(place))).await;
        let (mut manifest, loss) = match readable(loaded)? {
            Ok(manifest) => (manifest, None),
            Err(reason) => {
                let earlier = lists::find_earlier(job, place.part, end).await?;
                if let Some((_, manifest, end)) = earlier.as_ref().filter(|_| job.archive.manifest == Some(place)) {
                    let parts = ArchiveRef { at: job.at(), manifest: *manifest, end: *end };
                    job.context().status.set_readable_parts(place, parts);
                }
                (earlier.map(|(manifest, ..)| manifest).unwrap_or_default(), Some(reason))
            }
        };
        manifest.pages.retain(|page| page.end > self.start);
        manifest.parts.retain(|part| part.end > self.start);
        Ok(Group { manifest, end, loss })
    }

    /// Returns the new manifest of the archive, or `None` if nothing was repaired.
    async fn replace_parts(&mut self, place: ManifestRef) -> Result<Option<(Manifest, ManifestRef)>, JobError> {
        let mut newest = self.load_group(place, self.job.archive.end).await?;
        let mut has_new_pages = false;
        for page in &mut newest.manifest.pages {
            if !self.is_suspected(page) {
                continue;
            }
            let mut group = self.load_group(page.manifest, page.end).await?;
            group.manifest.pages.clear();
            group.manifest.parts.retain(|part| part.end > page.start);
            if let Some((manifest, place)) = self.replace_group(group, page.start, false).await? {
                let start = manifest.parts.first().map_or(page.start, |part| part.start);
                *page = Page { manifest: place, start, bytes: manifest.bytes(), ..*page };
                has_new_pages = true;
            }
        }
        let start = newest.manifest.pages.last().map_or(self.start, |page| page.end);
        self.replace_group(newest, start, has_new_pages).await
    }

    /// Replaces the damaged parts of a group that begins at `start`, and then its last part, which gets the new list. Returns `None`
    /// if the list stays the same, or if the records of the last part cannot be had.
    async fn replace_group(
        &mut self,
        Group { manifest, end, loss }: Group,
        start: Offset,
        mut is_changed: bool,
    ) -> Result<Option<(Manifest, ManifestRef)>, JobError> {
        let Manifest { pages, mut parts } = manifest;
        let last = if loss.is_some() { None } else { parts.pop() };
        let mut list = Manifest { pages, parts: Vec::new() };
        let mut repaired = Vec::new();
        for part in parts {
            let Some(reason) = self.fault_of(part).await? else {
                list.parts.push(part);
                continue;
            };
            match self.write(&list, part.start..part.end, Some(part)).await? {
                Some((longer, _)) => {
                    list = longer;
                    is_changed = true;
                    repaired.push((part.start..part.end, reason));
                }
                None => list.parts.push(part),
            }
        }
        let (from, fault) = match last {
            Some(part) => (part.start, self.fault_of(part).await?),
            None => (list.parts.last().map_or(start, |part| part.end), loss),
        };
        if fault.is_none() && !is_changed {
            return Ok(None);
        }
        let written = self.write(&list, from..end, last).await?;
        if written.is_some() {
            self.repaired.extend(repaired);
            self.repaired.extend(fault.map(|reason| (from..end, reason)));
        }
        Ok(written)
    }

    /// Writes the records of these offsets as parts that follow a list. `former` is the part that had them, if it is known.
    /// Returns the longer list, or `None` if a record cannot be had.
    async fn write(
        &self,
        before: &Manifest,
        offsets: Range<Offset>,
        former: Option<Part>,
    ) -> Result<Option<(Manifest, ManifestRef)>, JobError> {
        let job = self.job;
        let log_start = self.start;
        let _memory = Arc::clone(&job.shared.limits.large_parts).acquire_owned().await;
        let mut sources = Sources::new(job, former).await?;
        let final_state = self.state_after(former).await?;
        let mut state = self.state_after(before.parts.last().copied()).await?.unwrap_or_default();
        let mut list = before.clone();
        let mut builder = PartBuilder::new(offsets.start.max(log_start));
        loop {
            let Some((batches, aborted)) = sources.read(builder.end(), offsets.end).await? else { return Ok(None) };
            upload::await_quota(job, batches.len()).await?;
            let add = move || {
                state.apply(&batches)?;
                builder.push(batches, &aborted).map(|()| (builder, state))
            };
            (builder, state) = job.offload(|| bulk::giving_way(add)).await?;
            let end = builder.end();
            let is_last = end >= offsets.end;
            if !is_last && (former.is_some() || builder.bytes() < job.context().options.part_bytes) {
                continue;
            }
            if end > offsets.end {
                return Err(JobError::Log(format!("no batch of the log ends at offset {}", offsets.end)));
            }
            let name = upload::next_name(job)?;
            let written = former.map_or_else(|| job.context().clock.now(), |part| part.written);
            let encoded = final_state.as_ref().unwrap_or(&state).encode();
            let finish = move || builder.finish((name, written), &encoded, (&list, None), log_start);
            let BuiltPart { pieces, manifest, place } = job.offload(finish).await?;
            upload::put(job.clone(), keys::part(job.at(), name), pieces, None).await?;
            if is_last {
                return Ok(Some((manifest, place)));
            }
            list = manifest;
            builder = PartBuilder::new(end);
        }
    }

    /// Returns the state of the log at the end of a part, unless it is damaged.
    async fn state_after(&self, part: Option<Part>) -> Result<Option<LogState>, JobError> {
        let job = self.job;
        let Some(part) = part else { return Ok(None) };
        let bytes = readable(job.persist(PATIENCE, || part.load_state(&job.context().bucket, job.at())).await)?;
        Ok(bytes.ok().and_then(|bytes| LogState::decode(&bytes).ok()))
    }
}

/// Separates the damage of an object, which is the inner error, from the failures that end the job.
fn readable<T>(result: Result<T, JobError>) -> Result<Result<T, String>, JobError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(JobError::Bucket(error)) if !error.is_outage() => Ok(Err(error.to_string())),
        Err(error) => Err(error),
    }
}
