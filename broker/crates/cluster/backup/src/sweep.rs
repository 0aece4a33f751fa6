//! Deletes the objects that no restore point needs any more, and those of uploads that never came to count.
//!
//! The sweep lists the bucket page by page, so its memory does not grow with the bucket. `backup/sweep/judge.rs`
//! decides.

mod judge;
#[cfg(test)]
mod tests;

use crate::Context;
use crate::restore::open_image;
use futures::{StreamExt, stream};
use judge::{Fate, Judge, OldestPoint, oldest_points};
use millrace_bucket::{Bucket, BucketError, FormatError, Head, Listed, Manifest, PointRef, keys};
use millrace_metadata::PartName;
use millrace_model::{TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The most requests at the same time.
const REQUESTS: usize = 16;
/// The most entries of [`Swept::undecided`].
const MOST_UNDECIDED: usize = 100_000;

/// What a sweep has done.
#[derive(Clone, Debug, Default)]
pub(crate) struct Swept {
    /// The number of objects that it has deleted.
    pub(crate) deleted: u64,
    /// The size of the others.
    pub(crate) kept_bytes: u64,
    /// A manifest that is missing or damaged. All parts of its partition are kept.
    pub(crate) damage: Option<BucketError>,
    /// The parts that would follow the archives of the oldest restore point. No point shows whether they were abandoned.
    pub(crate) undecided: Vec<(TopicPartition, PartName)>,
}

/// Deletes the garbage, and notes the size of the bucket in the status.
///
/// The caller must have written this head itself. A cluster that is taken over later then deletes nothing that the
/// chosen restore point needs, however late it runs. So the sweep may run while later restore points are made.
///
/// # Errors
/// Fails if the store does, or if one of the oldest restore points cannot be read. The next sweep deletes the rest.
pub(crate) async fn sweep(context: &Context, head: &Head) -> Result<Swept, BucketError> {
    let mut points = Vec::new();
    for point in oldest_points(head) {
        let copies = copies_in(context, point).await?;
        points.push(OldestPoint::new(point.incarnation, point.load(&context.bucket).await?, copies));
    }
    let swept = delete_garbage(&context.bucket, &Judge::new(head, points)).await?;
    context.status.set_stored_bytes(swept.kept_bytes);
    if let Some(error) = &swept.damage {
        tracing::warn!(%error, "the garbage of a partition stays in the bucket, because a restore point is incomplete");
    }
    tracing::debug!(deleted = swept.deleted, kept_bytes = swept.kept_bytes, "the bucket is swept");
    Ok(swept)
}

/// Returns the topics whose parts were being copied at a restore point.
async fn copies_in(context: &Context, point: &PointRef) -> Result<Vec<TopicId>, BucketError> {
    let download = move || async move {
        let (sealed, seal, key) =
            (context.bucket.get(&point.image).await?.bytes, context.seal.clone(), point.image.clone());
        let read = move || -> Result<Vec<TopicId>, FormatError> {
            let image = open_image(&seal, &key, &sealed)?;
            Ok(image.topics_being_restored().map(|(topic, _)| topic).collect())
        };
        let copies = context.offload.call(read).await;
        let copies = copies.ok_or_else(|| context.bucket.damaged(&point.image, "it was not read to its end"))?;
        copies.map_err(|reason| context.bucket.damaged(&point.image, reason))
    };
    millrace_bucket::until_intact(download).await
}

async fn delete_garbage(bucket: &Bucket, judge: &Judge) -> Result<Swept, BucketError> {
    let mut sweep = Sweep { bucket, judge, listed: BTreeMap::new(), swept: Swept::default() };
    for folder in [keys::POINTS, keys::IMAGES, keys::PLUGINS, keys::PACKS, keys::PARTS, keys::PROBES] {
        let mut after: Option<String> = None;
        loop {
            let page = bucket.list(folder, after.as_deref()).await?;
            let Some(last) = page.last() else { break };
            after = Some(last.key.clone());
            sweep.clear(&page).await?;
        }
    }
    Ok(sweep.swept)
}

struct Sweep<'a> {
    bucket: &'a Bucket,
    judge: &'a Judge,
    /// The parts that the restore points have, for the partitions of one page. `None` if that is not known.
    listed: BTreeMap<TopicPartition, Option<BTreeSet<PartName>>>,
    swept: Swept,
}

impl Sweep<'_> {
    /// Deletes the garbage in one page of a listing.
    async fn clear(&mut self, page: &[Listed]) -> Result<(), BucketError> {
        let fates = Vec::from_iter(page.iter().map(|object| self.judge.fate(&object.key)));
        self.read_manifests(&fates).await?;
        let (bucket, mut deletions) = (self.bucket, Vec::new());
        for (object, fate) in page.iter().zip(fates) {
            let is_garbage = match fate {
                Fate::Stays => false,
                Fate::Garbage => true,
                Fate::GarbageUnlessListed(at, name) => {
                    self.listed.get(&at).and_then(Option::as_ref).is_some_and(|parts| !parts.contains(&name))
                }
            };
            if is_garbage {
                deletions.push(bucket.delete(&object.key));
            } else {
                self.swept.kept_bytes += object.size;
                if self.swept.undecided.len() < MOST_UNDECIDED {
                    self.swept.undecided.extend(self.judge.undecided(&object.key));
                }
            }
        }
        let mut deletions = stream::iter(deletions).buffer_unordered(REQUESTS);
        while let Some(deleted) = deletions.next().await {
            deleted?;
            self.swept.deleted += 1;
        }
        Ok(())
    }

    async fn read_manifests(&mut self, fates: &[Fate]) -> Result<(), BucketError> {
        let mut wanted = BTreeSet::new();
        for fate in fates {
            if let Fate::GarbageUnlessListed(at, _) = fate {
                wanted.insert(*at);
            }
        }
        // A partition with many parts continues on the next page.
        self.listed.retain(|at, _| wanted.remove(at));
        let (bucket, judge) = (self.bucket, self.judge);
        let reads = Vec::from_iter(wanted.into_iter().map(|at| async move { (at, parts_of(bucket, judge, at).await) }));
        let mut reads = stream::iter(reads).buffer_unordered(REQUESTS);
        while let Some((at, parts)) = reads.next().await {
            match &parts {
                Err(error) if error.is_outage() => return Err(error.clone()),
                Err(error) => self.swept.damage = Some(error.clone()),
                Ok(_) => {}
            }
            self.listed.insert(at, parts.ok());
        }
        Ok(())
    }
}

async fn parts_of(bucket: &Bucket, judge: &Judge, at: TopicPartition) -> Result<BTreeSet<PartName>, BucketError> {
    let mut names = BTreeSet::new();
    for archive in judge.archives(at) {
        let parts = Manifest::all_parts(bucket, at, &archive).await?;
        names.extend(parts.iter().map(|part| part.name));
    }
    Ok(names)
}
