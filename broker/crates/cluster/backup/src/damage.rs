//! Finds the missing and damaged objects that a restore point needs. It only reads; `backup/points/audits.rs` decides when.
//!
//! | fault | found by |
//! |---|---|
//! | an object is missing or too short | a listing of the bucket |
//! | the list of a partition's parts is unreadable | the attempt to learn which parts are needed |
//! | bytes have changed | reading a limited sample of whole objects |

use crate::Context;
use crate::status::MAX_DAMAGED;
use futures::{StreamExt, stream};
use millrace_bucket::{
    Bucket, BucketError, Chunk, Extent, FormatError, Manifest, PackRef, Part, PartIndex, Point, PointRef, Seal, keys,
    section,
};
use millrace_metadata::{Archive, ManifestRef, Span};
use millrace_model::batch::crc;
use millrace_model::{IntoOrdered as _, Offset, Timestamp, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most manifests that are read at the same time.
const REQUESTS: usize = 8;
/// An audit stops reading whole objects after this many bytes, or this many objects.
const SAMPLE_BYTES: u64 = 128 << 20;
const SAMPLE_OBJECTS: usize = 256;
/// The rate at which whole objects are read, in bytes per millisecond.
const BYTES_PER_MS: u64 = 8 << 10;

/// An object that is missing or damaged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// Its key.
    pub key: String,
    /// The error of its read, which names it.
    pub reason: String,
    /// When it was found.
    pub found: Timestamp,
    /// The records that need it, if it is a part.
    pub records: Option<DamagedRecords>,
}

/// The records that need a damaged part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedRecords {
    /// The partition.
    pub at: TopicPartition,
    /// The first offset.
    pub start: Offset,
    /// The offset after the last record.
    pub end: Offset,
}

impl Damage {
    /// Returns the damage that the failed read of a part shows, or `None` for an outage. It gets its time when it is confirmed.
    pub(crate) fn of_read(bucket: &Bucket, error: &BucketError, records: DamagedRecords) -> Option<Self> {
        let (BucketError::Store { object, .. } | BucketError::Damaged { object, .. }) = error;
        let key = object.strip_prefix(bucket.url())?.strip_prefix('/').filter(|_| !error.is_outage())?;
        Some(Self { key: key.to_owned(), reason: error.to_string(), found: Timestamp::NONE, records: Some(records) })
    }
}

/// What an object must contain.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    Point,
    /// An image or a component.
    Sealed,
    Pack(PackRef),
    Part(TopicPartition, Part),
}

impl Content {
    /// Returns a size that the object has at least. Only the newest part of a list names the place of its own manifest.
    const fn least_size(&self) -> u64 {
        match self {
            Self::Point | Self::Sealed => 1,
            Self::Pack(pack) => pack.extents.range().end,
            Self::Part(_, part) => part.index.range().end,
        }
    }

    /// Checks all checksums of an object. Blocks.
    fn check(&self, seal: &Seal, key: &str, object: &[u8]) -> Result<(), FormatError> {
        let bytes = |span: Span| {
            let position = |position: u64| usize::try_from(position).unwrap_or(usize::MAX);
            let found = object.get(position(span.position)..position(span.range().end));
            found.ok_or(FormatError::Truncated(span.range().end))
        };
        let chunks: Vec<Chunk> = match self {
            Self::Point => return section::unframe(object).map(drop),
            Self::Sealed => return seal.open(key, object).map(drop),
            Self::Pack(pack) => {
                let extents: Vec<Extent> = section::decode(bytes(pack.extents)?)?;
                extents.into_iter().map(|extent| extent.chunk).collect()
            }
            Self::Part(_, part) => {
                section::unframe(bytes(part.state)?)?;
                // The rest is its manifest, which older points need.
                let position = part.index.range().end;
                section::unframe(bytes(Span { position, len: (object.len() as u64).saturating_sub(position) })?)?;
                section::decode::<PartIndex>(bytes(part.index)?)?.chunks
            }
        };
        for chunk in chunks {
            if crc(bytes(chunk.span)?) != chunk.crc {
                return Err(FormatError::ChunkChecksum { end: chunk.end });
            }
        }
        Ok(())
    }

    /// Reads the whole object, and checks it. Returns its size.
    pub(crate) async fn verify(self, context: &Context, key: &str) -> Result<u64, BucketError> {
        let object = context.bucket.get(key).await?.bytes;
        let size = object.len() as u64;
        let seal = context.seal.clone();
        let own_key = key.to_owned();
        let checked = context.offload.call(move || self.check(&seal, &own_key, &object)).await;
        // A node that shuts down has found no damage.
        checked.unwrap_or(Ok(())).map_err(|reason| context.bucket.damaged(key, reason))?;
        tokio::time::sleep(Duration::from_millis(size / BYTES_PER_MS)).await;
        Ok(size)
    }
}

/// Returns the objects of a restore point that are not parts, by their keys.
pub(crate) fn objects_of(reference: &PointRef, point: &Point) -> BTreeMap<String, Content> {
    let mut objects = BTreeMap::new();
    objects.insert(reference.key(), Content::Point);
    objects.insert(reference.image.clone(), Content::Sealed);
    objects.extend(point.plugins.iter().map(|(_, key)| (key.clone(), Content::Sealed)));
    for stream in &point.streams {
        objects.extend(stream.packs.iter().map(|pack| (keys::pack(stream.id, pack.number), Content::Pack(*pack))));
    }
    objects
}

/// A check of the objects that one restore point needs. Its methods fail only during an outage of the store.
#[derive(Debug)]
pub(crate) struct Audit<'a> {
    context: &'a Context,
    /// The objects that have not been found damaged.
    needed: BTreeMap<String, Content>,
    found: Vec<Damage>,
}

impl<'a> Audit<'a> {
    /// Reads the lists of the parts of the chosen partitions.
    pub(crate) async fn begin(
        context: &'a Context,
        reference: &PointRef,
        point: &Point,
        only: Option<&BTreeSet<TopicPartition>>,
    ) -> Result<Self, BucketError> {
        let mut audit = Self { context, needed: objects_of(reference, point), found: Vec::new() };
        let mut reads = Vec::new();
        for (at, partition) in point.partitions().filter(|(at, _)| only.is_none_or(|only| only.contains(at))) {
            let archive = partition.archive.trimmed(partition.start, None);
            reads.extend(archive.manifest.map(|place| list_parts(context, at, archive, place)));
        }
        let mut reads = stream::iter(reads).buffered(REQUESTS);
        while let Some(listed) = reads.next().await {
            let PartList { at, parts, unreadable } = listed?;
            audit.needed.extend(parts.into_iter().map(|part| (keys::part(at, part.name), Content::Part(at, part))));
            for damage in unreadable {
                audit.needed.remove(&damage.key);
                audit.found.push(damage);
            }
        }
        Ok(audit)
    }

    /// Returns the damaged objects.
    pub(crate) fn finish(self) -> Vec<Damage> {
        self.found
    }

    /// Reads an object if the point needs it. Returns the number of bytes that this has cost.
    pub(crate) async fn verify(&mut self, key: &str) -> Result<u64, BucketError> {
        let Some(content) = self.needed.get(key).copied() else { return Ok(0) };
        let error = match content.verify(self.context, key).await {
            Ok(size) => return Ok(size),
            Err(error) if error.is_outage() => return Err(error),
            Err(error) => error,
        };
        let records = match content {
            Content::Part(at, part) => Some(DamagedRecords { at, start: part.start, end: part.end }),
            _ => None,
        };
        self.needed.remove(key);
        let found = self.context.clock.now();
        self.found.push(Damage { key: key.to_owned(), reason: error.to_string(), found, records });
        Ok(content.least_size())
    }

    /// Looks for the objects that are missing or too short.
    pub(crate) async fn compare_with_listing(&mut self) -> Result<(), BucketError> {
        let mut unseen = self.needed.keys().cloned().into_set();
        for folder in [keys::POINTS, keys::IMAGES, keys::PLUGINS, keys::PACKS, keys::PARTS] {
            let mut after: Option<String> = None;
            loop {
                let page = self.context.bucket.list(folder, after.as_deref()).await?;
                let Some(last) = page.last() else { break };
                after = Some(last.key.clone());
                for object in &page {
                    if self.needed.get(&object.key).is_some_and(|content| object.size >= content.least_size()) {
                        unseen.remove(&object.key);
                    }
                }
            }
        }
        for key in unseen.into_iter().take(MAX_DAMAGED) {
            self.verify(&key).await?;
        }
        Ok(())
    }

    /// Reads the objects that all partitions need, and then others from a random one on, until the sample is full.
    pub(crate) async fn read_sample(&mut self) -> Result<(), BucketError> {
        let mut shared = Vec::new();
        let mut others = Vec::new();
        for (key, content) in &self.needed {
            if matches!(content, Content::Point) || key.starts_with(keys::IMAGES) {
                shared.push(key.clone());
            } else {
                others.push(key.clone());
            }
        }
        let first = self.context.random.u64() % (others.len() as u64).max(1);
        others.rotate_left(usize::try_from(first).unwrap_or(0));
        let mut bytes = 0;
        for key in shared.into_iter().chain(others).take(SAMPLE_OBJECTS) {
            bytes += self.verify(&key).await?;
            if bytes >= SAMPLE_BYTES {
                break;
            }
        }
        Ok(())
    }
}

/// What the manifests of an archive show.
struct PartList {
    at: TopicPartition,
    parts: Vec<Part>,
    /// The parts whose manifests are needed, and cannot be read.
    unreadable: Vec<Damage>,
}

async fn list_parts(
    context: &Context,
    at: TopicPartition,
    archive: Archive,
    newest: ManifestRef,
) -> Result<PartList, BucketError> {
    let mut list = PartList { at, parts: Vec::new(), unreadable: Vec::new() };
    let mut places = vec![(newest, DamagedRecords { at, start: archive.start, end: archive.end })];
    while let Some((place, records)) = places.pop() {
        let manifest = match Manifest::load(&context.bucket, at, Some(place)).await {
            Ok(manifest) => manifest,
            Err(error) => {
                let Some(damage) = Damage::of_read(&context.bucket, &error, records) else { return Err(error) };
                list.unreadable.push(Damage { found: context.clock.now(), ..damage });
                continue;
            }
        };
        // The pages of a page are among those of the newest manifest.
        for page in manifest.pages.iter().filter(|page| place == newest && page.end > archive.start) {
            places.push((page.manifest, DamagedRecords { at, start: page.start, end: page.end }));
        }
        list.parts.extend(manifest.parts.into_iter().filter(|part| part.end > archive.start));
    }
    Ok(list)
}
