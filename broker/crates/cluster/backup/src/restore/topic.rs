//! Copies the records of one topic in a restore point into the parts of a new topic.
//!
//! The records keep their offsets. Three things change, because the topic has another past than the rest of the cluster:
//! - Transactions that were open are aborted, because no coordinator would end them.
//! - The batches get producer ids that nobody has. A producer of the old topic could otherwise have its first batch in the new
//!   one dropped as a retry.
//! - The batches get the first leader epoch of a new partition.

use super::pieces::Piece;
use super::source::{DOWNLOAD_BYTES, choose_history, must_be_local, settings};
use super::tails::Tails;
use super::transactions::Transactions;
use super::{AT_ONCE, Backup, LoadedPoint, PointChoice, RestoreError, Source, all, fault, in_order, patiently};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use millrace_bucket::{Head, Manifest, PartBuilder, Point, TopicPoint, keys};
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::{Archive, Image, ManifestRef, PartName, Topic};
use millrace_model::batch::ASSIGNED_LEN;
use millrace_model::control::Marker;
use millrace_model::rewrite::stamp_producer;
use millrace_model::{
    Batch, BatchHeader, IntoOrdered as _, LeaderEpoch, Offset, ProducerId, Random, Timestamp, TopicId, TopicPartition,
};
use millrace_storage::{AbortedTransaction, LogState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const PART_BYTES: u64 = 32 << 20;
const CHUNK_BYTES: usize = 1 << 20;
/// The partitions that are copied at the same time. Each has up to two parts in memory.
const PARTITIONS_AT_ONCE: usize = 4;
/// The restore points that are searched at the same time.
const POINTS_AT_ONCE: usize = 8;
/// The tails of several partitions are read together up to this size.
const TAIL_BYTES: u64 = 64 << 20;
/// A cluster never assigns a producer id with this bit.
const UNASSIGNED: i64 = 1 << 62;
const FIRST_EPOCH: LeaderEpoch = LeaderEpoch::new(0);

/// A topic in a restore point.
#[derive(Clone, Debug)]
pub struct StoredTopic {
    /// The restore point.
    pub loaded: LoadedPoint,
    /// The topic as it was then.
    pub topic: Arc<Topic>,
}

/// The topic that gets the copy.
#[derive(Debug)]
pub struct TopicCopy<'a> {
    /// Its id.
    pub id: TopicId,
    /// The incarnation of the cluster.
    pub incarnation: u64,
    /// The index of an image that has it among [`Image::topics_being_restored`].
    pub index: u64,
    /// The configs of this node.
    pub keys: &'a BrokerKeys,
    /// The time.
    pub now: Timestamp,
    /// The source of the names of parts.
    pub random: &'a dyn Random,
    /// Counts the bytes that are in new parts.
    pub copied: &'a AtomicU64,
}

/// Writes the parts of one partition.
struct Copier<'a> {
    backup: &'a Backup,
    copy: &'a TopicCopy<'a>,
    source: &'a Source,
    /// The batches of the next chunk.
    chunk: Vec<u8>,
    part: PartBuilder,
    /// The aborted transactions that can overlap the next chunks.
    aborted: Vec<AbortedTransaction>,
    state: LogState,
    manifest: Manifest,
    place: Option<ManifestRef>,
}

impl Backup {
    /// Finds a topic by its name: in the chosen restore point, or else in the last one that has such a topic which is deleted now.
    ///
    /// # Errors
    /// Fails if there is none, or if a restore point cannot be read.
    pub fn find_topic<'a>(
        &'a self,
        name: &'a str,
        choice: Option<PointChoice>,
        current: &'a Image,
    ) -> BoxFuture<'a, Result<StoredTopic, RestoreError>> {
        Box::pin(async move {
            let head = self.head().await?;
            let choice = match choice {
                Some(choice) => choice,
                None => PointChoice::Number(self.last_with_deleted(&head, name, current).await?),
            };
            let loaded = self.load(&head, choice).await?;
            let Some(topic) = loaded.image.topic(name).filter(|topic| topic.view_of.is_none()).cloned() else {
                let number = loaded.reference.number;
                let reason = format!("restore point {number} has no topic {name:.250} with records of its own");
                return Err(RestoreError::NotFound(reason));
            };
            Ok(StoredTopic { loaded, topic })
        })
    }

    async fn last_with_deleted(&self, head: &Head, name: &str, current: &Image) -> Result<u64, RestoreError> {
        for some in head.points.rchunks(POINTS_AT_ONCE) {
            let requests = Vec::from_iter(some.iter().map(|reference| self.point(reference)));
            let points = all(requests).await;
            let is_deleted = |topic: &TopicPoint| current.topic_by_id(topic.id).is_none();
            for (reference, point) in some.iter().zip(points).rev() {
                match point {
                    Ok(point) if named(&point, name).is_some_and(is_deleted) => return Ok(reference.number),
                    // A point that is missing has expired since the head was read.
                    Err(error) if !error.is_missing() => return Err(error.into()),
                    _ => {}
                }
            }
        }
        Err(RestoreError::NotFound(match current.topic(name) {
            Some(topic) if topic.view_of.is_none() => {
                format!("{name} was not deleted; to restore an earlier state, choose a restore point and another name")
            }
            _ => format!("no restore point has a deleted topic {name:.250} with records of its own"),
        }))
    }

    /// Writes the parts of the new topic. Returns the archives of its partitions, in their order.
    ///
    /// # Errors
    /// Fails if an object or a record is missing or damaged, or if the store fails. The parts are garbage then.
    pub fn copy_topic<'a>(
        &'a self,
        stored: &'a StoredTopic,
        copy: &'a TopicCopy<'a>,
    ) -> BoxFuture<'a, Result<Vec<Archive>, RestoreError>> {
        Box::pin(async move {
            let (point, topic) = (&stored.loaded.point, &stored.topic);
            let mut sources = named(point, &topic.name).map(Source::of_topic).unwrap_or_default();
            let is_local = must_be_local(&topic.name, &settings(topic, copy.keys)?);
            choose_history(&mut sources, |_| is_local, DOWNLOAD_BYTES);
            let (mut tails, mut pieces) = (Tails::new(point, &sources), Vec::new());
            while let Some(more) = tails.next(self).await? {
                pieces.extend(more);
            }
            tails.check()?;
            let mut copiers = Vec::from_iter(sources.iter().map(|source| Copier::new(self, copy, source)));
            let copies = Vec::from_iter(copiers.iter_mut().map(Copier::copy_parts));
            in_order(copies, PARTITIONS_AT_ONCE).try_collect::<()>().await?;
            let mut archives = Vec::<Archive>::new();
            for (count, group) in groups(sources.len(), pieces) {
                let some = Vec::from_iter(copiers.drain(..count));
                let completed = self.copy_tails(archives.len(), some, group).await?;
                archives.extend(completed);
            }
            Ok(archives)
        })
    }

    /// Completes partitions, of which the first has the position `first` among the sources. Their tails are read twice, because a part
    /// must list the aborted transactions whose markers come after it.
    async fn copy_tails(
        &self,
        first: usize,
        mut copiers: Vec<Copier<'_>>,
        pieces: Vec<Piece>,
    ) -> Result<Vec<Archive>, RestoreError> {
        let mut transactions = vec![Transactions::default(); copiers.len()];
        let mut downloads = self.download(pieces.clone());
        while let Some(downloaded) = downloads.next().await {
            for (piece, batches) in downloaded {
                let Some(seen) = transactions.get_mut(piece.source - first) else { continue };
                batches?.iter().for_each(|batch| seen.add(batch));
            }
        }
        let markers = Vec::from_iter(copiers.iter_mut().zip(transactions).map(|(copier, seen)| copier.note_tail(seen)));
        let mut downloads = self.download(pieces);
        while let Some(downloaded) = downloads.next().await {
            for (piece, batches) in downloaded {
                let Some(copier) = copiers.get_mut(piece.source - first) else { continue };
                copier.add(batches?).await?;
            }
        }
        let ends = Vec::from_iter(copiers.into_iter().zip(markers).map(|(copier, markers)| copier.finish(markers)));
        in_order(ends, AT_ONCE).try_collect().await
    }
}

fn named<'a>(point: &'a Point, name: &str) -> Option<&'a TopicPoint> {
    point.topics.iter().find(|topic| topic.name == name)
}

/// Divides consecutive partitions into groups whose tails fit into memory. Returns the number of partitions and the pieces of each.
fn groups(partitions: usize, pieces: Vec<Piece>) -> Vec<(usize, Vec<Piece>)> {
    let mut sizes = vec![0; partitions];
    for piece in &pieces {
        if let Some(size) = sizes.get_mut(piece.source) {
            *size += piece.chunk.span.len;
        }
    }
    let (mut groups, mut group_of, mut bytes) = (Vec::<(usize, Vec<Piece>)>::new(), Vec::new(), 0_u64);
    for size in sizes {
        bytes += size;
        match groups.last_mut().filter(|_| bytes <= TAIL_BYTES) {
            Some((count, _)) => *count += 1,
            None => {
                groups.push((1, Vec::new()));
                bytes = size;
            }
        }
        group_of.push(groups.len() - 1);
    }
    for piece in pieces {
        if let Some((_, group)) = group_of.get(piece.source).and_then(|number| groups.get_mut(*number)) {
            group.push(piece);
        }
    }
    groups
}

fn unassigned(id: ProducerId) -> ProducerId {
    if id.is_some() { ProducerId::new(id.get() | UNASSIGNED) } else { id }
}

impl<'a> Copier<'a> {
    fn new(backup: &'a Backup, copy: &'a TopicCopy<'a>, source: &'a Source) -> Self {
        let part = PartBuilder::new(source.archive.start);
        let (chunk, aborted, state, manifest, place) = Default::default();
        Self { backup, copy, source, chunk, part, aborted, state, manifest, place }
    }

    /// Copies the records in parts. Afterwards no batch is in memory.
    async fn copy_parts(&mut self) -> Result<(), RestoreError> {
        let (backup, source) = (self.backup, self.source);
        for part in backup.parts(source).await? {
            let index = backup.index(source, &part).await?;
            self.note_aborted(index.aborted(source.archive.start, part.end));
            let mut downloads = backup.download(Piece::of_part((0, source), &part, &index));
            while let Some(downloaded) = downloads.next().await {
                for (_, batches) in downloaded {
                    self.add(batches?).await?;
                }
            }
        }
        self.end_part().await
    }

    /// Notes the aborted transactions of the tail. Returns the markers for those that are open at its end.
    fn note_tail(&mut self, transactions: Transactions) -> Vec<Marker> {
        let (markers, aborted) = transactions.finish(self.source.end);
        self.note_aborted(aborted.into_iter());
        markers
    }

    /// A transaction that is known already keeps its first offset, because it may have begun in an earlier part.
    fn note_aborted(&mut self, aborted: impl Iterator<Item = AbortedTransaction>) {
        let known = self.aborted.iter().map(|it| it.last_offset).into_set();
        let new = aborted.filter(|it| !known.contains(&it.last_offset));
        self.aborted.extend(new.map(|it| AbortedTransaction { producer_id: unassigned(it.producer_id), ..it }));
    }

    async fn add(&mut self, batches: Vec<Batch>) -> Result<(), RestoreError> {
        for batch in batches {
            self.push(batch.header().base_offset, batch)?;
        }
        if self.part.bytes() >= PART_BYTES { self.end_part().await } else { Ok(()) }
    }

    fn push(&mut self, offset: Offset, batch: Batch) -> Result<(), RestoreError> {
        // A new checksum must not hide that the old one was wrong.
        batch.check_crc().map_err(|error| fault(self.source, format_args!("at offset {offset}, {error}")))?;
        let header = *batch.header();
        let batch = stamp_producer(batch, unassigned(header.producer_id), header.producer_epoch, header.base_sequence);
        self.chunk.extend(BatchHeader::assigned(offset, header.batch_length, FIRST_EPOCH));
        self.chunk.extend_from_slice(batch.bytes().get(ASSIGNED_LEN..).unwrap_or_default());
        if self.chunk.len() >= CHUNK_BYTES { self.end_chunk() } else { Ok(()) }
    }

    fn end_chunk(&mut self) -> Result<(), RestoreError> {
        let (mut chunk, source) = (std::mem::take(&mut self.chunk), self.source);
        if chunk.is_empty() {
            return Ok(());
        }
        chunk.shrink_to_fit();
        self.state.apply(&chunk).map_err(|reason| fault(source, reason))?;
        self.part.push(chunk.into(), &self.aborted).map_err(|reason| fault(source, reason))?;
        let end = self.part.end();
        self.aborted.retain(|it| it.last_offset >= end);
        Ok(())
    }

    async fn end_part(&mut self) -> Result<(), RestoreError> {
        self.end_chunk()?;
        let (backup, copy, source, bytes) = (self.backup, self.copy, self.source, self.part.bytes());
        if bytes == 0 {
            return Ok(());
        }
        let next = PartBuilder::new(self.part.end());
        let part = std::mem::replace(&mut self.part, next);
        let name = PartName { incarnation: copy.incarnation, version: 1, index: copy.index, random: copy.random.u64() };
        self.state.retain(source.archive.start, |_| false);
        let before = (&self.manifest, self.place);
        let built = part.finish((name, copy.now), &self.state.encode(), before, source.archive.start);
        let built = built.map_err(|reason| fault(source, reason))?;
        let key = keys::part(TopicPartition { topic: copy.id, ..source.at }, name);
        patiently(|| backup.bucket.create(&key, built.pieces.clone())).await?;
        (self.manifest, self.place) = (built.manifest, Some(built.place));
        copy.copied.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    async fn finish(mut self, markers: Vec<Marker>) -> Result<Archive, RestoreError> {
        let source = self.source;
        self.end_chunk()?;
        source.check_end(self.part.end())?;
        for (marker, delta) in markers.iter().zip(0..) {
            self.push(source.end.plus(delta), marker.batch(self.copy.now).map_err(|error| fault(source, error))?)?;
        }
        self.end_part().await?;
        let Archive { start, has_history, .. } = source.archive;
        if self.place.is_none() {
            return Ok(Archive::EMPTY.trimmed(start, None));
        }
        let (end, bytes) = (self.part.end(), self.manifest.bytes());
        Ok(Archive {
            version: 1,
            start,
            end,
            last_epoch: FIRST_EPOCH,
            bytes,
            manifest: self.place,
            has_history,
            ..Archive::EMPTY
        })
    }
}
