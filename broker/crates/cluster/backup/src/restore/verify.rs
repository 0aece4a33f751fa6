//! Checks that a restore point can be restored, without writing anything.

use super::pieces::Piece;
use super::tails::Tails;
use super::{AT_ONCE, Backup, PointChoice, RestoreError, Source, all};
use futures::StreamExt;
use futures::future::BoxFuture;
use millrace_bucket::{BucketError, Part, Point, PointRef};
use millrace_model::{Batch, Offset};
use std::collections::{BTreeMap, BTreeSet};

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
}

impl Backup {
    /// Checks every object that a restore point needs.
    ///
    /// # Errors
    /// Fails if there is no such point, or if the store fails. A missing or damaged object is no error, but a fault in the result.
    pub fn verify(&self, choice: PointChoice, depth: Depth) -> BoxFuture<'_, Result<Verification, RestoreError>> {
        Box::pin(async move {
            let reference = choice.select(&self.head().await?.points, self.bucket.url())?;
            let (faults, reached, faulty) = Default::default();
            let (mut check, mut partitions) = (Check { backup: self, depth, bytes: 0, faults, reached, faulty }, 0);
            if let Some(point) = check.note(None, self.point(&reference).await)? {
                check.note(None, self.image(&reference, &point).await)?;
                for (hash, key) in &point.plugins {
                    check.note(None, self.component(*hash, key).await)?;
                }
                let sources = Source::of_point(&point);
                partitions = sources.len();
                check.parts(&sources).await?;
                check.tails(&point, &sources).await?;
                check.ends(&sources);
            }
            if !check.faults.is_empty() && !self.head().await?.points.contains(&reference) {
                let number = reference.number;
                return Err(RestoreError::NotFound(format!("restore point {number} has expired during its check")));
            }
            Ok(Verification { point: reference, partitions, bytes: check.bytes, faults: check.faults })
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
        self.faults.extend(tails.unreadable().map(ToString::to_string));
        for (number, gap) in tails.gaps() {
            self.faults.insert(gap.to_string());
            self.faulty.insert(number);
        }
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

    /// Checks the checksums that the producers or plugins gave these batches, and that their offsets increase.
    fn batches(&mut self, piece: &Piece, batches: &[Batch]) -> Result<(), BucketError> {
        let bucket = &self.backup.bucket;
        for batch in batches {
            let offset = batch.header().base_offset;
            batch.check_crc().map_err(|error| bucket.damaged(&piece.key, format!("at offset {offset}, {error}")))?;
            if let Some(end) = self.reached.insert(piece.source, batch.header().next_offset()).filter(|it| *it > offset)
            {
                return Err(bucket.damaged(&piece.key, format!("a batch at offset {offset} follows offset {end}")));
            }
        }
        Ok(())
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
