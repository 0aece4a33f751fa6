//! Checks that a restore point can be restored, without writing anything.

use super::pieces::Piece;
use super::salvage::{Found, Salvage};
use super::source::settings;
use super::spares::Damaged;
use super::tails::Tails;
use super::{AT_ONCE, Backup, PointChoice, RestoreError, Source, all};
use futures::StreamExt;
use futures::future::BoxFuture;
use millrace_bucket::{BucketError, Part, Point, PointRef};
use millrace_config::kafka_keys::{BrokerKeys, TopicSettings};
use millrace_metadata::Image;
use millrace_model::{Batch, Offset, message};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// How much of a restore point is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The metadata, the components, and the index of each part and pack. So it finds missing objects and missing offsets.
    Quick,
    /// Also all records, with their checksums and offsets.
    Full,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// The restore point.
    pub point: PointRef,
    /// The number of its partitions.
    pub partitions: usize,
    /// The size of the records that it needs.
    pub bytes: u64,
    /// What is wrong with it. Each text names its object or its partition.
    pub faults: BTreeSet<String>,
    /// What can be lost records: the stale partitions, and the gaps that an earlier cleanup policy may have left.
    pub doubts: BTreeSet<String>,
}

/// The state of a check.
struct Check<'a> {
    backup: &'a Backup,
    depth: Depth,
    bytes: u64,
    faults: BTreeSet<String>,
    /// The offset after the last batch of each source that has had one.
    reached: BTreeMap<usize, Offset>,
    /// The sources with a fault. Their offsets are not compared, because that would only repeat it.
    faulty: BTreeSet<usize>,
    /// For each source whose batches skip offsets, the first such gap and the number of all.
    gaps: BTreeMap<usize, (Range<Offset>, usize)>,
}

impl Backup {
    /// Checks every object that a restore point needs.
    ///
    /// # Errors
    /// Fails if there is no such point, or if the store fails. A missing or damaged object is no error, but a fault in the result.
    pub fn verify(&self, choice: PointChoice, depth: Depth) -> BoxFuture<'_, Result<Verification, RestoreError>> {
        Box::pin(async move {
            let found = self.find_head().await?;
            let reference = choice.select(&found.head.points, self.bucket.url())?;
            let mut check = Check {
                backup: self,
                depth,
                bytes: 0,
                faults: BTreeSet::new(),
                reached: BTreeMap::new(),
                faulty: BTreeSet::new(),
                gaps: BTreeMap::new(),
            };
            let mut partitions = 0;
            let mut doubts = BTreeSet::new();
            if let Some(point) = check.note(None, self.point(&reference).await)? {
                let image = check.note(None, self.image(&reference, &point).await)?;
                for (hash, key) in &point.plugins {
                    check.note(None, self.component(*hash, key).await)?;
                }
                let sources = Source::of_point(&point);
                partitions = sources.len();
                check.parts(&sources).await?;
                check.tails(&point, &sources).await?;
                check.ends(&sources);
                check.losses(&reference, &point, image.as_ref(), &sources).await?;
                doubts = image.map(|image| check.judge_gaps(&image, &sources)).unwrap_or_default();
                doubts.extend(super::stale_partitions(&point));
            }
            let number = reference.number;
            if !check.faults.is_empty() && !self.head().await?.points.iter().any(|it| it.number == number) {
                return Err(RestoreError::NotFound(message!("restore point {number} has expired during its check")));
            }
            check.faults.extend(found.fault);
            Ok(Verification { point: reference, partitions, bytes: check.bytes, faults: check.faults, doubts })
        })
    }

    /// Returns the pieces of a part. A restore needs only the state of the last part.
    async fn check_part(&self, numbered: (usize, &Source), part: &Part) -> Result<Vec<Piece>, BucketError> {
        let (source, index) = (numbered.1, self.index(numbered.1, part).await?);
        if part.end == source.archive.end {
            self.state(source, part).await?;
        }
        Ok(Piece::of_part(numbered, part, &index))
    }
}

impl Check<'_> {
    /// Returns the value, or records the error as a fault. Only an outage of the store ends the check.
    fn note<T>(
        &mut self,
        source: Option<usize>,
        result: Result<T, impl Into<RestoreError>>,
    ) -> Result<Option<T>, RestoreError> {
        match result.map_err(Into::<RestoreError>::into) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_outage() => Err(error),
            Err(error) => {
                self.faults.insert(error.to_string());
                self.faulty.extend(source);
                Ok(None)
            }
        }
    }

    async fn parts(&mut self, sources: &[Source]) -> Result<(), RestoreError> {
        let backup = self.backup;
        let requests = Vec::from_iter(sources.iter().map(|source| backup.parts(source)));
        let lists = all(requests).await;
        let mut parts = Vec::new();
        for (numbered, list) in sources.iter().enumerate().zip(lists) {
            parts.extend(self.note(Some(numbered.0), list)?.into_iter().flatten().map(|part| (numbered, part)));
        }
        for some in parts.chunks(AT_ONCE) {
            let requests = Vec::from_iter(some.iter().map(|(numbered, part)| backup.check_part(*numbered, part)));
            let (lists, mut pieces) = (all(requests).await, Vec::new());
            for (((number, _), _), list) in some.iter().zip(lists) {
                pieces.extend(self.note(Some(*number), list)?.into_iter().flatten());
            }
            self.records(pieces).await?;
        }
        Ok(())
    }

    async fn tails(&mut self, point: &Point, sources: &[Source]) -> Result<(), RestoreError> {
        let mut tails = Tails::new(point, sources);
        while let Some(pieces) = tails.next(self.backup).await? {
            self.records(pieces).await?;
        }
        self.faults.extend(tails.unreadable.iter().map(ToString::to_string));
        self.faulty.extend(tails.incomplete());
        Ok(())
    }

    async fn records(&mut self, pieces: Vec<Piece>) -> Result<(), RestoreError> {
        self.bytes += pieces.iter().map(|piece| piece.chunk.span.len).sum::<u64>();
        if self.depth == Depth::Quick {
            return Ok(());
        }
        let backup = self.backup;
        let mut downloads = backup.download(pieces);
        while let Some(downloaded) = downloads.next().await {
            for (piece, batches) in downloaded {
                let checked = batches.and_then(|batches| self.batches(&piece, &batches));
                self.note(Some(piece.source), checked)?;
            }
        }
        Ok(())
    }

    /// Checks that the offsets of these batches increase, and notes those that they skip.
    fn batches(&mut self, piece: &Piece, batches: &[Batch]) -> Result<(), BucketError> {
        for batch in batches {
            let offset = batch.header().base_offset;
            let reached = self.reached.insert(piece.source, batch.header().next_offset());
            if let Some(end) = reached.filter(|end| *end > offset) {
                let reason = format!("a batch at offset {offset} follows offset {end}");
                return Err(self.backup.bucket.damaged(&piece.key, reason));
            }
            let expected = reached.unwrap_or(piece.from);
            if offset > expected && !self.faulty.contains(&piece.source) {
                self.gaps.entry(piece.source).or_insert((expected..offset, 0)).1 += 1;
            }
        }
        Ok(())
    }

    /// Reads the faulty sources as a restore does. That finds the damage behind their first fault, and what is lost.
    async fn losses(
        &mut self,
        reference: &PointRef,
        point: &Point,
        image: Option<&Image>,
        sources: &[Source],
    ) -> Result<(), RestoreError> {
        let backup = self.backup;
        let faulty: Vec<&Source> = self.faulty.iter().filter_map(|number| sources.get(*number)).collect();
        let mut damaged = Damaged::new();
        for source in &faulty {
            // A topic with unknown configs may be compacted.
            let settings = image.and_then(|image| former_settings(image, source));
            let tombstones = settings.map_or(Some(Duration::ZERO), |it| it.compact.then_some(it.delete_retention));
            damaged.insert(source.at, tombstones);
        }
        let mut spares = backup.spares(reference, point, &damaged).await?;
        for source in faulty {
            let spares = spares.remove(&source.at).unwrap_or_default();
            let is_compacted = damaged.get(&source.at).is_some_and(Option::is_some);
            let from = source.archive.start;
            let mut salvage = Salvage::begin(backup, source, from, spares, is_compacted, self.depth).await?;
            let mut is_whole = true;
            while let Some(found) = salvage.next().await? {
                if let Found::Lost(offsets) = found {
                    self.faults.insert(source.gap(offsets.start, offsets.end).to_string());
                    is_whole = false;
                }
            }
            if is_whole && self.faults.is_empty() && salvage.faults.is_empty() {
                self.faults.insert(format!("only other restore points have some of the records of {source}"));
            }
            self.faults.extend(salvage.faults);
        }
        Ok(())
    }

    /// Adds the gaps that neither compaction nor a mirror explains to the faults. Returns those of topics that set a
    /// cleanup policy, because they may have had another one.
    fn judge_gaps(&mut self, image: &Image, sources: &[Source]) -> BTreeSet<String> {
        let mut doubts = BTreeSet::new();
        for (number, (first, count)) in &self.gaps {
            let Some(source) = sources.get(*number) else { continue };
            let Some(topic) = image.topic_by_id(source.at.topic) else { continue };
            if topic.mirror_of.is_some() || former_settings(image, source).is_none_or(|it| it.compact) {
                continue;
            }
            let more = if *count > 1 { format!(", and has {} more gaps", count - 1) } else { String::new() };
            let gap = source.gap(first.start, first.end);
            let text = format!(
                "{gap}{more}; these records were lost before their upload, unless the topic was once compacted"
            );
            if topic.config.contains_key("cleanup.policy") {
                doubts.insert(text);
            } else {
                self.faults.insert(text);
            }
        }
        doubts
    }

    fn ends(&mut self, sources: &[Source]) {
        if self.depth == Depth::Quick {
            return;
        }
        for (number, source) in sources.iter().enumerate().filter(|(number, _)| !self.faulty.contains(number)) {
            let reached = self.reached.get(&number).copied().unwrap_or(source.archive.start);
            self.faults.extend(source.check_end(reached).err().map(|error| error.to_string()));
        }
    }
}

/// Returns the settings that the topic of a source had in its cluster.
fn former_settings(image: &Image, source: &Source) -> Option<TopicSettings> {
    let keys = BrokerKeys::default().with_dynamic(image.cluster_config(), image.defaults());
    settings(image.topic_by_id(source.at.topic)?, &keys).ok()
}
