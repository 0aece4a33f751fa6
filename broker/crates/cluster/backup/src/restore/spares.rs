//! Finds further copies of the records of damaged partitions.
//!
//! Most records are in the bucket twice for a while: in the packs of earlier restore points, and in the parts of later
//! ones.

use super::salvage::Place;
use super::{AT_ONCE, Backup, RestoreError, Source, in_order, unless_outage};
use futures::StreamExt;
use millrace_bucket::{Extent, PackRef, Point, PointRef, StreamId, keys};
use millrace_model::{LeaderEpoch, Offset, TopicPartition, duration_of, message};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The restore points that are read at the same time.
const POINTS_AT_ONCE: usize = 8;

/// The damaged partitions, each with its `delete.retention.ms` if it is compacted.
pub(super) type Damaged = BTreeMap<TopicPartition, Option<Duration>>;

/// The copies of one partition besides the parts of its restore point.
#[derive(Clone, Debug, Default)]
pub(super) struct Spares {
    /// Its committed records in the packs of all restore points.
    pub packed: Vec<Place>,
    /// The partition in the newest other restore point. The parts of a compacted one are of no use, because records
    /// after the chosen point can have replaced theirs.
    pub other: Option<Source>,
}

/// What the restore points have shown so far.
#[derive(Default)]
struct Search {
    packs: BTreeMap<(StreamId, u64), PackRef>,
    /// For each leadership, the first pack that may be used and the end of the committed records.
    committed: BTreeMap<(TopicPartition, StreamId, LeaderEpoch), (u64, Offset)>,
    spares: BTreeMap<TopicPartition, Spares>,
}

impl Search {
    /// Adds a point that is so much older than the chosen one.
    fn add(&mut self, point: &Point, age: Duration, damaged: &Damaged) {
        for source in Source::of_point(point) {
            let Some(tombstones) = damaged.get(&source.at) else { continue };
            // Older records could bring back a key whose tombstone is gone.
            if tombstones.is_some_and(|kept| age > kept) {
                continue;
            }
            if let Some(stream) = point.streams.get(source.stream)
                && let Some(first) = stream.packs.first()
            {
                self.packs.extend(stream.packs.iter().map(|pack| ((stream.id, pack.number), *pack)));
                let leadership = (source.at, stream.id, source.leader_epoch);
                let (number, end) = self.committed.entry(leadership).or_insert((first.number, source.end));
                *number = first.number.min(*number);
                *end = source.end.max(*end);
            }
            if tombstones.is_none() {
                self.spares.entry(source.at).or_default().other.get_or_insert(source);
            }
        }
    }

    fn add_extents(&mut self, stream: StreamId, pack: u64, extents: &[Extent]) {
        let key = Arc::<str>::from(keys::pack(stream, pack));
        for extent in extents {
            let committed = self.committed.get(&(extent.at, stream, extent.leader_epoch));
            let Some((_, end)) = committed.filter(|(first, _)| *first <= pack) else { continue };
            self.spares.entry(extent.at).or_default().packed.push(Place {
                key: Arc::clone(&key),
                offsets: extent.start..extent.chunk.end.min(*end),
                chunk: Some(extent.chunk),
                has_start: true,
                epoch: extent.leader_epoch,
                is_archived: false,
            });
        }
    }
}

impl Backup {
    /// Searches all restore points of the chosen one's cluster. Sends no request if nothing is damaged.
    ///
    /// Fails during an outage, and if the chosen point has expired, because its objects are then missing for that
    /// reason.
    pub(super) async fn spares(
        &self,
        chosen: &PointRef,
        point: &Point,
        damaged: &Damaged,
    ) -> Result<BTreeMap<TopicPartition, Spares>, RestoreError> {
        if damaged.is_empty() {
            return Ok(BTreeMap::new());
        }
        let head = self.head().await?;
        if !head.points.iter().any(|it| it.number == chosen.number) {
            return Err(RestoreError::NotFound(message!(
                "restore point {} has expired while it was read",
                chosen.number
            )));
        }
        let is_other = |it: &&PointRef| it.incarnation == chosen.incarnation && it.number != chosen.number;
        let others: Vec<&PointRef> = head.points.iter().rev().filter(is_other).collect();
        let loads: Vec<_> = others.iter().map(|other| self.point(other)).collect();
        let mut loads = in_order(loads, POINTS_AT_ONCE);
        let mut search = Search::default();
        for other in &others {
            if let Some(Ok(loaded)) = loads.next().await.map(unless_outage).transpose()? {
                search.add(&loaded, duration_of(chosen.time.since(other.time)), damaged);
            }
        }
        search.add(point, Duration::ZERO, damaged);

        let packs: Vec<(StreamId, PackRef)> = search.packs.iter().map(|((stream, _), pack)| (*stream, *pack)).collect();
        let lists: Vec<_> = packs.iter().map(|(stream, pack)| pack.load_extents(&self.bucket, *stream)).collect();
        let mut lists = in_order(lists, AT_ONCE);
        for (stream, pack) in &packs {
            if let Some(Ok(extents)) = lists.next().await.map(unless_outage).transpose()? {
                search.add_extents(*stream, pack.number, &extents);
            }
        }
        Ok(search.spares)
    }
}
