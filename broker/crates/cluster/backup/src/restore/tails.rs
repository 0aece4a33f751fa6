//! Finds the records of partitions that are in no part, by one pass over the packs of a restore point.

use super::pieces::Piece;
use super::{AT_ONCE, Backup, Source, all};
use millrace_bucket::{BucketError, Extent, PackRef, Point, StreamId, keys};
use millrace_model::{IntoOrdered as _, Offset, TopicPartition};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A pack, with the position of its stream in the restore point.
type Pack = (usize, StreamId, PackRef);

/// The state of such a pass.
#[derive(Debug)]
pub(super) struct Tails<'a> {
    sources: &'a [Source],
    /// The packs that were not listed yet.
    packs: VecDeque<Pack>,
    /// The partitions that still lack records, each with its position among the sources and its next offset.
    lacking: BTreeMap<TopicPartition, (usize, Offset)>,
    /// The errors of the packs whose lists are missing or damaged.
    pub unreadable: Vec<BucketError>,
}

impl<'a> Tails<'a> {
    pub fn new(point: &Point, sources: &'a [Source]) -> Self {
        let with_tail = || sources.iter().enumerate().filter(|(_, source)| source.archive.end < source.end);
        let wanted = with_tail().map(|(_, source)| source.stream).into_set();
        let streams = point.streams.iter().enumerate().filter(|(number, _)| wanted.contains(number));
        let packs =
            streams.flat_map(|(number, stream)| stream.packs.iter().map(move |pack| (number, stream.id, *pack)));
        let lacking = with_tail().map(|(number, source)| (source.at, (number, source.archive.end))).into_map();
        Self { sources, packs: packs.collect(), lacking, unreadable: Vec::new() }
    }

    /// Returns the pieces in the next packs, or `None` after the last pack. Those of a partition are in the order of their offsets.
    pub async fn next(&mut self, backup: &Backup) -> Result<Option<Vec<Piece>>, BucketError> {
        let packs = Vec::from_iter(self.packs.drain(..self.packs.len().min(AT_ONCE)));
        if packs.is_empty() {
            return Ok(None);
        }
        let requests: Vec<_> = packs.iter().map(|(_, id, pack)| pack.load_extents(&backup.bucket, *id)).collect();
        let lists = all(requests).await;
        let mut pieces = Vec::new();
        for ((stream, id, pack), list) in packs.into_iter().zip(lists) {
            let key = Arc::<str>::from(keys::pack(id, pack.number));
            match list {
                Ok(list) => pieces.extend(list.iter().filter_map(|extent| self.take(stream, &key, extent))),
                Err(error) if error.is_outage() => return Err(error),
                Err(error) => self.unreadable.push(error),
            }
        }
        Ok(Some(pieces))
    }

    /// Returns the piece of an extent if that continues the records of a partition. Those of another leadership can differ.
    fn take(&mut self, stream: usize, key: &Arc<str>, extent: &Extent) -> Option<Piece> {
        let (number, from) = *self.lacking.get(&extent.at)?;
        let source = self.sources.get(number)?;
        let continues = (extent.start..extent.chunk.end).contains(&from);
        if !continues || (stream, extent.leader_epoch) != (source.stream, source.leader_epoch) {
            return None;
        }
        if extent.chunk.end < source.end {
            self.lacking.insert(extent.at, (number, extent.chunk.end));
        } else {
            self.lacking.remove(&extent.at);
        }
        Some(Piece { source: number, key: Arc::clone(key), chunk: extent.chunk, from, upto: source.end })
    }

    /// Returns the positions of the sources that have records which no pack has had.
    pub fn incomplete(&self) -> impl Iterator<Item = usize> {
        self.lacking.values().map(|(number, _)| *number)
    }
}
