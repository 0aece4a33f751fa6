//! Uploads the committed records that are in no part, for the partitions that this node leads.
//!
//! The *position* of a partition is the offset from which the bucket lacks its records. The packer pins the log there.
//!
//! Invariants:
//! - The packs of a stream have each record of a leadership once, without gaps after the archive and the log start offset.
//!   A pack counts only if all packs before it were written.
//! - Packs have no records that the cleaner has changed. It may have removed a record for one that is after the cut.
//! - A stream is used only while no sweep can take it for that of an ended process ([`Basis::admits`]).

mod tails;

use crate::Context;
use crate::offsets::must_rewrite;
use crate::progress::{CopyProgress, LARGEST_BACKLOG, quota_note};
use millrace_bucket::{Extent, PackBuilder, PackRef, Stream, StreamId, keys};
use millrace_model::{IntoOrdered as _, Offset, TopicPartition, join_all};
use millrace_partition::Cut;
use millrace_storage::io::bulk;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tails::Tails;
use tokio::time::Instant;

/// The size from which a pack gets no more batches.
const PACK_BYTES: u64 = 32 << 20;
/// The most bytes of one read.
const READ_BYTES: u32 = 2 << 20;
/// The most packs that are written at once.
const UPLOADS: usize = 4;
/// The time after which an upload begins no more packs. The next one continues it.
pub(crate) const UPLOAD_TIME: Duration = Duration::from_secs(30);

/// What the nodes must know about the restore point that the next one follows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// The incarnation of the cluster.
    pub(crate) incarnation: u64,
    /// The index of that point, or 0 if the incarnation has none.
    pub(crate) index: u64,
    /// Its streams.
    pub(crate) streams: Vec<StreamId>,
    /// Its packs that are missing or damaged, by their keys.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) damaged_packs: BTreeSet<String>,
}

impl Basis {
    /// Returns true if the next point can use a stream. The packs of one that a point lacks, and that is not newer than that
    /// point, are garbage.
    fn admits(&self, stream: StreamId) -> bool {
        stream.incarnation == self.incarnation && (stream.epoch > self.index || self.streams.contains(&stream))
    }
}

/// The stream of this process.
#[derive(Debug, Default)]
pub(crate) struct Packer {
    stream: Option<StreamId>,
    /// The number of the next pack.
    next: u64,
    tails: Tails,
    progress: CopyProgress,
    /// The offsets at which partitions could not be read for a pack.
    unreadable: BTreeMap<TopicPartition, Offset>,
}

/// Returns the offset from which a restore point needs packs.
fn tail_start(cut: &Cut) -> Offset {
    cut.start.max(cut.archive.end)
}

impl Packer {
    /// Returns the stream for the next restore point, which may be a new one.
    fn stream_for(&mut self, context: &Context, basis: &Basis) -> StreamId {
        if let Some(stream) = self.stream.filter(|stream| basis.admits(*stream)) {
            // The logs have all records that are in no part, so they are packed again.
            if self.tails.packs().iter().any(|pack| basis.damaged_packs.contains(&keys::pack(stream, pack.number))) {
                self.tails = Tails::default();
            }
            return stream;
        }
        let (node, epoch) = (context.cluster.node_id(), context.cluster.image().index().max(basis.index + 1));
        let stream = StreamId { incarnation: basis.incarnation, node, epoch, random: context.random.u64() };
        *self = Self { stream: Some(stream), ..Self::default() };
        stream
    }

    fn position(&self, cut: &Cut) -> Offset {
        self.tails.end((cut.partition.id(), cut.leader_epoch)).max(tail_start(cut))
    }

    fn pin(&self, cuts: &[Cut]) {
        for cut in cuts.iter().filter(|cut| cut.is_complete && !cut.partition.is_read_replica()) {
            cut.partition.pin(self.position(cut));
        }
    }

    /// Returns the partitions whose records can get neither into packs nor into parts, each with the reason.
    pub(crate) async fn find_unreadable(
        &mut self,
        context: &Context,
        cuts: &[Cut],
    ) -> BTreeMap<TopicPartition, String> {
        let mut found = BTreeMap::new();
        let mut still_unreadable = BTreeMap::new();
        for (cut, position) in self.unpacked(cuts) {
            let at = cut.partition.id();
            if context.status.is_stalled(at) && must_rewrite(&cut.partition, position) {
                context.status.request_rewrite(at);
                found.insert(at, "compaction has changed its records, and they cannot be copied again".to_owned());
            } else if let Some(from) = self.unreadable.get(&at).map(|from| position.max(*from))
                && from < cut.end
                && let Err(error) = cut.partition.read_stored(from, cut.end, READ_BYTES).await
            {
                still_unreadable.insert(at, from);
                found.insert(at, format!("its leader cannot read it from offset {from} on: {error}"));
            }
        }
        self.unreadable = still_unreadable;
        found
    }

    /// Pins the logs, and fails with the reason if the archiver has to come first.
    pub(crate) async fn prepare(&mut self, context: &Context, basis: &Basis, cuts: &[Cut]) -> Result<(), String> {
        self.stream_for(context, basis);
        self.pin(cuts);
        let (mut cleaned, unpacked) = (None, self.unpacked(cuts));
        for (cut, position) in &unpacked {
            if must_rewrite(&cut.partition, *position) {
                context.status.request_rewrite(cut.partition.id());
                cleaned = Some(cut.partition.name());
            }
        }
        let quota = context.partitions.keys().copy_rate();
        if let Some(name) = cleaned {
            return Err(format!(
                "compaction has changed records of {name} that the bucket lacks, so it is copied again{}",
                quota_note(quota)
            ));
        }
        let bytes = backlog(context, unpacked).await;
        self.progress.check(bytes, quota)
    }

    /// Returns the partitions that have records to pack, with their positions.
    fn unpacked(&self, cuts: &[Cut]) -> VecDeque<(Cut, Offset)> {
        let behind = cuts.iter().filter(|cut| cut.is_complete && self.position(cut) < cut.end);
        behind.map(|cut| (cut.clone(), self.position(cut))).collect()
    }

    /// Uploads what the bucket lacks of these cuts, which must not be older than those of an earlier call. Returns the packs
    /// that a restore point needs for them. After an error, the next call continues with the records that are left.
    pub(crate) async fn upload(&mut self, context: &Context, basis: &Basis, cuts: &[Cut]) -> Result<Stream, String> {
        let (id, mut unpacked, began) = (self.stream_for(context, basis), self.unpacked(cuts), Instant::now());
        while !unpacked.is_empty() {
            if began.elapsed() >= UPLOAD_TIME {
                return Err(format!("the records of {} partitions are still being uploaded", unpacked.len()));
            }
            let mut writes = Vec::new();
            while writes.len() < UPLOADS && !unpacked.is_empty() {
                let job = move || bulk::giving_way(|| fill(&mut unpacked)).map(|pack| (pack, unpacked));
                let (pack, rest) = match context.offload.call(job).await.ok_or("the node shuts down")? {
                    Ok(filled) => filled,
                    Err(FailedRead { at, from, reason }) => {
                        self.unreadable.insert(at, from);
                        return Err(reason);
                    }
                };
                unpacked = rest;
                writes.push(write(context, (id, self.next), pack));
                self.next += 1;
            }
            for written in join_all(writes).await {
                let (pack, extents) = written?;
                self.tails.add(pack, &extents);
            }
            self.pin(cuts);
        }
        let needed_from = cuts.iter().map(|cut| ((cut.partition.id(), cut.leader_epoch), tail_start(cut))).into_map();
        Ok(Stream { id, packs: self.tails.retain(&needed_from), next: self.next })
    }
}

/// Returns the size of the records that the archiver is about to put into full parts. Those of open transactions do not
/// count, because only packs can have them.
async fn backlog(context: &Context, unpacked: VecDeque<(Cut, Offset)>) -> u64 {
    let (part_bytes, mut sum) = (context.options.part_bytes, 0);
    let count = |from: Offset, upto: Offset| u128::try_from(upto.since(from)).unwrap_or(0);
    for (Cut { partition, stable, .. }, position) in unpacked {
        if context.status.is_stalled(partition.id()) {
            continue;
        }
        // An estimate spares most partitions the look at their files.
        let records = count(partition.local_start(), partition.log_end()).max(1);
        let estimate = u128::from(partition.log_size()) * count(position, stable) / records;
        let mut bytes = u64::try_from(estimate).unwrap_or(0);
        // Beyond the limit the sum is only shown, and thousands of looks would outlast the controller's patience.
        if bytes >= part_bytes && sum <= LARGEST_BACKLOG {
            let after_position = partition.sizes_around(position).await.map_or(0, |(_, after)| after);
            let after_stable = partition.sizes_around(stable).await.map_or(0, |(_, after)| after);
            bytes = after_position.saturating_sub(after_stable);
        }
        sum += if bytes / 2 >= part_bytes { bytes } else { 0 };
    }
    sum
}

/// Records that could not be added to a pack.
struct FailedRead {
    at: TopicPartition,
    from: Offset,
    reason: String,
}

/// Reads the next pack, and advances the positions. Blocks, because a way to another thread for each of many partitions would
/// cost more than their reads.
fn fill(unpacked: &mut VecDeque<(Cut, Offset)>) -> Result<PackBuilder, FailedRead> {
    let mut pack = PackBuilder::default();
    while pack.bytes() < PACK_BYTES {
        let Some((cut, from)) = unpacked.pop_front() else { break };
        let next = add_batches(&mut pack, &cut, from).map_err(|why| {
            let reason = format!("{} cannot be packed from offset {from}: {why}", cut.partition.name());
            FailedRead { at: cut.partition.id(), from, reason }
        })?;
        if next < cut.end {
            unpacked.push_front((cut, next));
        }
    }
    Ok(pack)
}

/// Adds the batches of one read to a pack. Returns the offset after them.
fn add_batches(pack: &mut PackBuilder, cut: &Cut, from: Offset) -> Result<Offset, String> {
    let partition = &cut.partition;
    let (batches, _) = partition.find_stored(from, cut.end, READ_BYTES).map_err(|error| error.to_string())?;
    let next = pack.push((partition.id(), cut.leader_epoch), from, batches);
    // These checks follow the read, because either can happen during it. A follower may have replaced its records.
    if !partition.assignment().leads_at(cut.leader_epoch) {
        return Err("its leader has changed".to_owned());
    }
    if must_rewrite(partition, from) {
        return Err("compaction has changed its records".to_owned());
    }
    let next = next.map_err(|error| error.to_string())?;
    if next <= from { Err(format!("the batches end at offset {next}")) } else { Ok(next) }
}

async fn write(
    context: &Context,
    (stream, number): (StreamId, u64),
    pack: PackBuilder,
) -> Result<(PackRef, Vec<Extent>), String> {
    let extents = pack.extents().to_vec();
    let finished = context.offload.call(move || pack.finish(number)).await.ok_or("the node shuts down")?;
    let (pieces, written) = finished.map_err(|error| error.to_string())?;
    context.bucket.create(&keys::pack(stream, number), pieces).await.map_err(|error| error.to_string())?;
    Ok((written, extents))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::NodeId;

    #[test]
    fn a_stream_that_a_restore_point_has_left_out_is_not_used_again() {
        let stream = |incarnation, epoch| StreamId { incarnation, node: NodeId::new(1), epoch, random: 7 };
        let basis = Basis { incarnation: 2, index: 50, streams: vec![stream(2, 10)], damaged_packs: BTreeSet::new() };
        let streams = [stream(2, 10), stream(2, 51), stream(2, 50), stream(1, 51)];
        assert_eq!(streams.map(|it| basis.admits(it)), [true, true, false, false]);
    }
}
