//! Writes the parts of one partition of a restored topic.

use super::read::Cursor;
use super::{CopiedTopic, TopicCopy};
use crate::restore::pieces::Piece;
use crate::restore::salvage::{Found, Salvage};
use crate::restore::spares::Spares;
use crate::restore::transactions::{Commits, Transactions};
use crate::restore::{Backup, Depth, LostRange, RestoreError, Source, fault};
use futures::StreamExt;
use millrace_bucket::{Manifest, PartBuilder, keys};
use millrace_metadata::{Archive, ManifestRef, PartName};
use millrace_model::batch::ASSIGNED_LEN;
use millrace_model::control::Marker;
use millrace_model::rewrite::{placeholder, stamp_producer};
use millrace_model::{Batch, BatchHeader, IntoOrdered as _, LeaderEpoch, Offset, ProducerId, TopicPartition};
use millrace_storage::{AbortedTransaction, LogState};
use std::ops::Range;
use std::sync::atomic::Ordering;

const PART_BYTES: u64 = 32 << 20;
const CHUNK_BYTES: usize = 1 << 20;
/// A cluster never assigns a producer id with this bit.
const UNASSIGNED: i64 = 1 << 62;
const FIRST_EPOCH: LeaderEpoch = LeaderEpoch::new(0);

pub(super) struct Copier<'a> {
    backup: &'a Backup,
    copy: &'a TopicCopy<'a>,
    source: &'a Source,
    /// It must have seen all batches before [`Self::decide`].
    pub transactions: Transactions,
    /// The markers for the transactions that are open at the end.
    markers: Vec<Marker>,
    /// The offsets that [`Self::survey`] has not found.
    lost: Vec<Range<Offset>>,
    /// The batches of the next chunk.
    chunk: Vec<u8>,
    part: PartBuilder,
    /// The aborted transactions that can overlap the next chunks.
    aborted: Vec<AbortedTransaction>,
    state: LogState,
    manifest: Manifest,
    place: Option<ManifestRef>,
}

fn unassigned(id: ProducerId) -> ProducerId {
    if id.is_some() { ProducerId::new(id.get() | UNASSIGNED) } else { id }
}

impl<'a> Copier<'a> {
    pub fn new(backup: &'a Backup, copy: &'a TopicCopy<'a>, source: &'a Source) -> Self {
        Self {
            backup,
            copy,
            source,
            transactions: Transactions::new(source.archive.end),
            markers: Vec::new(),
            lost: Vec::new(),
            chunk: Vec::new(),
            part: PartBuilder::new(source.archive.start),
            aborted: Vec::new(),
            state: LogState::default(),
            manifest: Manifest::default(),
            place: None,
        }
    }

    /// Copies the records in parts, unless one of these is damaged. Afterwards no batch is in memory.
    pub async fn copy_parts(&mut self) -> Result<Cursor, RestoreError> {
        let archive = self.source.archive;
        match self.copy_intact_parts().await {
            Ok(()) => Ok(Cursor { next: archive.end, is_stuck: false }),
            Err(error) if error.is_outage() => Err(error),
            Err(_) => {
                *self = Self::new(self.backup, self.copy, self.source);
                Ok(Cursor { next: archive.start, is_stuck: true })
            }
        }
    }

    async fn copy_intact_parts(&mut self) -> Result<(), RestoreError> {
        let Self { backup, source, .. } = *self;
        for part in backup.parts(source).await? {
            let index = backup.index(source, &part).await?;
            self.note_aborted(index.aborted(source.archive.start, part.end));
            let mut downloads = backup.download(Piece::of_part((0, source), &part, &index));
            while let Some(downloaded) = downloads.next().await {
                for (_, batches) in downloaded {
                    let batches = batches?;
                    for batch in &batches {
                        self.transactions.add(batch);
                    }
                    self.add(batches).await?;
                }
            }
        }
        self.end_part().await
    }

    /// Begins a damaged partition anew, and finds its lost records and its transactions. Any index can be lost, so the markers
    /// decide all of these. The parts that were written so far are garbage.
    pub async fn survey(
        &mut self,
        spares: &Spares,
        is_compacted: bool,
        copied: &mut CopiedTopic,
    ) -> Result<(), RestoreError> {
        let Self { backup, copy, source, .. } = *self;
        *self = Self { transactions: Transactions::new(Offset::ZERO), ..Self::new(backup, copy, source) };
        let mut salvage =
            Salvage::begin(backup, source, source.archive.start, spares.clone(), is_compacted, Depth::Full).await?;
        while let Some(found) = salvage.next().await? {
            match found {
                Found::Batches(batches) => batches.iter().for_each(|batch| self.transactions.add(batch)),
                Found::Lost(offsets) => {
                    let outcome = |producer, first| salvage.outcome(producer, first, offsets.start);
                    let in_doubt = self.transactions.skip_lost(offsets.end, outcome);
                    copied.in_doubt.extend(in_doubt.into_iter().map(|first| (source.at.partition, first)));
                    copied.lost.push(LostRange::new(source, offsets.clone(), true));
                    self.lost.push(offsets);
                }
            }
        }
        copied.faults.extend(salvage.faults);
        Ok(())
    }

    /// Ends the transactions that are open at the end of the partition.
    pub fn decide(&mut self, commits: &Commits) {
        let (markers, aborted) = self.transactions.finish(self.source.end, commits);
        self.markers = markers;
        self.note_aborted(aborted.into_iter());
    }

    /// Copies all that [`Self::survey`] has found. Afterwards no batch is in memory.
    pub async fn copy_salvaged(&mut self, spares: &Spares, is_compacted: bool) -> Result<(), RestoreError> {
        let Self { backup, source, .. } = *self;
        let mut salvage =
            Salvage::begin(backup, source, source.archive.start, spares.clone(), is_compacted, Depth::Full).await?;
        let mut lost = Vec::new();
        while let Some(found) = salvage.next().await? {
            match found {
                Found::Batches(batches) => self.add(batches).await?,
                Found::Lost(offsets) => {
                    self.add_lost(offsets.end).await?;
                    lost.push(offsets);
                }
            }
        }
        if lost != self.lost {
            return Err(fault(source, "its objects have changed during the copy; run the restore again"));
        }
        self.end_part().await
    }

    /// A transaction that is known already keeps its first offset, because it may have begun in an earlier part.
    fn note_aborted(&mut self, aborted: impl Iterator<Item = AbortedTransaction>) {
        let known = self.aborted.iter().map(|it| it.last_offset).into_set();
        let new = aborted.filter(|it| !known.contains(&it.last_offset));
        self.aborted.extend(new.map(|it| AbortedTransaction { producer_id: unassigned(it.producer_id), ..it }));
    }

    pub async fn add(&mut self, batches: Vec<Batch>) -> Result<(), RestoreError> {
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
        self.write_part(true).await
    }

    /// Writes a part for the lost records before an offset. Its index, its state and its manifest are intact, but its chunk
    /// does not match its checksum. So all readers get the error for a damaged object, with these offsets.
    async fn add_lost(&mut self, upto: Offset) -> Result<(), RestoreError> {
        self.end_part().await?;
        let last = upto.plus(-1);
        self.push(last, placeholder(last).map_err(|error| fault(self.source, error))?)?;
        self.write_part(false).await
    }

    async fn write_part(&mut self, is_readable: bool) -> Result<(), RestoreError> {
        self.end_chunk()?;
        let Self { backup, copy, source, .. } = *self;
        let bytes = self.part.bytes();
        if bytes == 0 {
            return Ok(());
        }
        let next = PartBuilder::new(self.part.end());
        let part = std::mem::replace(&mut self.part, next);
        let name = PartName { incarnation: copy.incarnation, version: 1, index: copy.index, random: copy.random.u64() };
        self.state.retain(source.archive.start, |_| false);
        let before = (&self.manifest, self.place);
        let built = part.finish((name, copy.now), &self.state.encode(), before, source.archive.start);
        let mut built = built.map_err(|reason| fault(source, reason))?;
        if let Some(chunk) = built.pieces.first_mut().filter(|_| !is_readable) {
            *chunk = vec![0; chunk.len()].into();
        }
        let key = keys::part(TopicPartition { topic: copy.id, ..source.at }, name);
        backup.bucket.create(&key, built.pieces.clone()).await?;
        (self.manifest, self.place) = (built.manifest, Some(built.place));
        copy.copied.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Appends the markers, and writes the last part.
    pub async fn finish(mut self) -> Result<Archive, RestoreError> {
        let source = self.source;
        let markers = std::mem::take(&mut self.markers);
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
            // A log would skip the lost offsets.
            has_history: has_history || !self.lost.is_empty(),
            ..Archive::EMPTY
        })
    }
}
