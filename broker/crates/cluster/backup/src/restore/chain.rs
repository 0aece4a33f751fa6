//! Lists the parts of a partition although manifests are lost.
//!
//! Each part ends with the list of itself and the parts before it. So if the part with a needed manifest is lost, the
//! part before it lists all others. A listing of the partition's folder finds that part.

use super::{Backup, Source, unless_outage};
use millrace_bucket::keys::{self, Key};
use millrace_bucket::{BucketError, Manifest, Part, StoreError};
use millrace_metadata::{Archive, ManifestRef, PartName};
use millrace_model::{Offset, TopicPartition};
use millrace_storage::LogState;
use std::collections::BTreeMap;
use std::ops::Range;

/// What is known of the parts of an archive.
#[derive(Debug, Default)]
pub(super) struct Chain {
    /// The parts that an intact manifest lists, in the order of their offsets.
    pub parts: Vec<Part>,
    pub unlisted: Vec<Unlisted>,
}

/// A part whose manifest is needed, but cannot be read.
#[derive(Debug)]
pub(super) struct Unlisted {
    /// The parts before it whose manifests are damaged, too, and then the part itself.
    pub names: Vec<PartName>,
    /// The offsets that no other manifest lists.
    pub offsets: Range<Offset>,
    /// The offsets that readers of the history find only through this manifest.
    pub hidden: Range<Offset>,
    pub error: BucketError,
}

/// The result of the search for a part before a lost one.
#[derive(Default)]
struct Predecessor {
    found: Option<(Manifest, ManifestRef)>,
    /// The parts that were passed over because their manifests are damaged, the oldest first.
    damaged: Vec<PartName>,
}

fn end_of(manifest: &Manifest) -> Offset {
    manifest.parts.last().map_or(Offset::ZERO, |part| part.end)
}

impl Backup {
    /// Lists the parts of an archive. Fails only during an outage.
    pub(super) async fn chain(&self, at: TopicPartition, archive: &Archive) -> Result<Chain, BucketError> {
        let mut chain = Chain::default();
        let mut wanted: Vec<_> =
            archive.manifest.map(|place| (place, archive.start..archive.end)).into_iter().collect();
        while let Some((place, range)) = wanted.pop() {
            let manifest = match unless_outage(Manifest::load(&self.bucket, at, Some(place)).await)? {
                Ok(manifest) => manifest,
                Err(error) => {
                    let Predecessor { found, damaged: mut names } = self.predecessor(at, place.part, &range).await?;
                    names.push(place.part);
                    let older = found.map(|(manifest, _)| manifest).unwrap_or_default();
                    let offsets = end_of(&older).max(range.start)..range.end;
                    chain.unlisted.push(Unlisted { names, offsets, hidden: range.clone(), error });
                    older
                }
            };
            let overlaps = |start: Offset, end: Offset| start < range.end && end > range.start;
            for page in manifest.pages.iter().filter(|page| overlaps(page.start, page.end)) {
                wanted.push((page.manifest, page.start.max(range.start)..page.end.min(range.end)));
            }
            chain.parts.extend(manifest.parts.iter().filter(|part| overlaps(part.start, part.end)));
        }
        chain.parts.sort_by_key(|part| part.end);
        Ok(chain)
    }

    /// Lets a history whose last part is damaged end with the part before it, and returns the state of the log there.
    /// Without such a part, the partition has no history any more.
    pub(super) async fn shorten_history(&self, source: &mut Source) -> Result<Option<LogState>, BucketError> {
        let archive = source.archive;
        let offsets = archive.start..archive.end;
        if let Some(lost) = archive.manifest
            && let Some((manifest, place)) = self.predecessor(source.at, lost.part, &offsets).await?.found
            && let Some(last) = manifest.parts.last()
            && let Ok(state) = unless_outage(self.state(source, last).await)?
        {
            source.archive = Archive {
                version: archive.version + 1,
                end: last.end,
                last_epoch: state.latest_epoch(),
                bytes: manifest.bytes(),
                is_size_stale: true,
                manifest: Some(place),
                ..archive
            };
            return Ok(Some(state));
        }
        source.archive.has_history = false;
        Ok(None)
    }

    /// Returns the offsets of a history whose objects are missing or cut. It takes one request for several hundred
    /// parts.
    pub(super) async fn missing_history(
        &self,
        source: &Source,
    ) -> Result<Vec<(Range<Offset>, BucketError)>, BucketError> {
        let Chain { parts, unlisted } = self.chain(source.at, &source.archive).await?;
        let mut missing: Vec<_> = unlisted.into_iter().map(|it| (it.hidden, it.error)).collect();
        let Some(sizes) = self.sizes_of_parts(source.at).await? else { return Ok(missing) };
        for part in parts {
            let is_whole = sizes.get(&part.name).is_some_and(|size| *size > part.index.range().end);
            if !is_whole && let Err(error) = unless_outage(self.index(source, &part).await)? {
                missing.push((part.start.max(source.archive.start)..part.end, error));
            }
        }
        Ok(missing)
    }

    /// Finds the manifest that reaches furthest into these offsets, among those that were written last before a lost
    /// one.
    async fn predecessor(
        &self,
        at: TopicPartition,
        lost: PartName,
        range: &Range<Offset>,
    ) -> Result<Predecessor, BucketError> {
        // The parts of one upload have the same version.
        let upload = |name: PartName| (name.incarnation, name.version);
        let sizes = self.sizes_of_parts(at).await?.unwrap_or_default();
        let newest_first: Vec<(PartName, u64)> = sizes.into_iter().rev().collect();
        let mut previous = lost;
        let mut result = Predecessor::default();
        for (name, size) in newest_first {
            // After a take-over, the former cluster can have parts with the same versions, but with other records.
            let is_abandoned = name.incarnation < previous.incarnation && name.version >= previous.version;
            if name == lost || upload(name) > upload(lost) || is_abandoned {
                continue;
            }
            if result.found.is_some() && upload(name) != upload(previous) {
                break;
            }
            previous = name;
            let searched = unless_outage(Manifest::search(&self.bucket, at, name, size).await)?;
            let Ok(Some((manifest, place))) = searched else {
                result.damaged.insert(0, name);
                continue;
            };
            let reached = result.found.as_ref().map_or(range.start, |(best, _)| end_of(best));
            if end_of(&manifest) > reached && end_of(&manifest) <= range.end {
                result.found = Some((manifest, place));
            }
        }
        Ok(result)
    }

    /// Lists the folder of a partition. Returns `None` if the credentials may only read objects.
    async fn sizes_of_parts(&self, at: TopicPartition) -> Result<Option<BTreeMap<PartName, u64>>, BucketError> {
        let folder = format!("{}/{}/{}", keys::PARTS, at.topic, at.partition);
        let mut sizes = BTreeMap::new();
        let mut after: Option<String> = None;
        loop {
            let page = match self.bucket.list(&folder, after.as_deref()).await {
                Err(BucketError::Store { source: StoreError::Denied(_), .. }) => return Ok(None),
                page => page?,
            };
            let Some(last) = page.last() else { return Ok(Some(sizes)) };
            after = Some(last.key.clone());
            for object in &page {
                if let Some(Key::Part(_, name)) = Key::parse(&object.key) {
                    sizes.insert(name, object.size);
                }
            }
        }
    }
}
