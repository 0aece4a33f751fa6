//! Keeps the entries of an index equal to the committed records of its topic.
//!
//! | event | how the copy notices it | consequence |
//! |---|---|---|
//! | records were deleted | the log start offset advances | their entries are hidden, and then swept |
//! | a log was truncated | it ends too early, or a new leader reports a divergence (KIP-320) | a new build |
//! | compaction removed unread tombstones | a gap in the offsets, after `delete.retention.ms` | a new build |
//! | other schemas, or other plugins in a view | [`KeyRules`] | a new build |

use super::entries::{IndexedPartition, apply, sweep};
use super::source::{EntryDecoder, IndexSource, KeyRules};
use super::{IndexContext, IndexError, ReadOffsets};
use futures::future::{try_join, try_join_all};
use millrace_client::{
    ClientError, Destination, FetchOptions, FetchPosition, FetchedPartition, OffsetSpec, PartitionRef,
};
use millrace_model::{IntoOrdered as _, LeaderEpoch, NodeId, Offset, PartitionId, Sentence, Timestamp, lock, message};
use millrace_plugins::KeyedStore;
use millrace_topic_io::chunk::{self, Chunk};
use millrace_topic_io::{TopicError, TopicIo, hidden};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time in which the leaders must name their offsets, and for which they may return no records.
const PATIENCE: Duration = Duration::from_secs(2);
/// The pause after fetches without records.
const STALL: Duration = Duration::from_millis(20);
/// The partitions that are fetched at the same time, unless they have fewer unread offsets than a job takes.
const LONG_RANGES: usize = 8;
/// The records of one job, and the bytes that are fetched for it. Other heavy work may wait for the job.
const JOB: (usize, usize) = (8192, 512 << 10);
/// The time for which the index of a view with a table is used.
const WITH_TABLE: Duration = Duration::from_secs(60);

/// The least time between two sweeps that only remove old deletions.
const TOMBSTONE_SWEEPS: Duration = Duration::from_secs(3600);

/// Why a copy has not caught up.
enum Interruption {
    /// The copy may differ from the log.
    Outdated,
    Failed(IndexError),
}

impl<E: Into<TopicError>> From<E> for Interruption {
    fn from(error: E) -> Self {
        let error: TopicError = error.into();
        Self::Failed(error.into())
    }
}

#[derive(Clone, Copy, Debug)]
struct PartitionCopy {
    indexed: IndexedPartition,
    /// The leader epoch of the last batch that was read.
    last_epoch: Option<i32>,
    /// The epoch of the leader whose log is known to have the batches that were read.
    leader_epoch: LeaderEpoch,
    /// The copy lacks no tombstone that compaction had seen before this time. It is `None` while nothing is read.
    read_since: Option<Instant>,
}

/// The batches of a partition for a range of offsets.
type FetchedRange = (PartitionId, Range<Offset>, RangeRecords);

enum RangeRecords {
    Fetched(FetchedPartition),
    /// Those of a view, with tombstones for the ones that it hides.
    WithDeletions(Chunk),
}

/// What the batches of one fetch have added to a copy.
struct AppliedRange {
    partition: PartitionId,
    next: Offset,
    last_epoch: Option<i32>,
    checkpoint: Option<(i64, i64)>,
    /// True if some offsets have no records, which compaction may have removed.
    has_gap: bool,
}

/// The entries of an index, and how far they reflect each partition that a request has wanted.
#[derive(Debug)]
pub(super) struct IndexCopy {
    pub store: KeyedStore,
    partitions: BTreeMap<PartitionId, PartitionCopy>,
    rules: Option<KeyRules>,
    built_at: Option<Instant>,
    /// The stored key at which the current sweep continues.
    sweep_at: Option<Vec<u8>>,
    needs_sweep: bool,
    /// When it was last swept, and the time for which compaction keeps a tombstone.
    swept_at: Instant,
    delete_retention: Duration,
    /// Until then, a deletion can concern a row that is still to be read.
    has_all_partitions: bool,
}

impl IndexCopy {
    pub fn new(context: &IndexContext) -> Self {
        Self {
            // The limit of a store binds only guests.
            store: context.files.store(0),
            partitions: BTreeMap::new(),
            rules: None,
            built_at: None,
            sweep_at: None,
            needs_sweep: false,
            swept_at: Instant::now(),
            delete_retention: Duration::MAX,
            has_all_partitions: false,
        }
    }

    /// Returns the partitions that it has begun to read.
    pub fn partitions(&self) -> impl Iterator<Item = IndexedPartition> {
        self.partitions.values().map(|copy| copy.indexed)
    }

    /// Reads partitions up to their present last stable offsets. Returns the number of offsets that it has read.
    pub async fn catch_up(
        &mut self,
        context: &Arc<IndexContext>,
        source: &IndexSource,
        wanted: &[PartitionId],
        progress: &ReadOffsets,
    ) -> Result<u64, IndexError> {
        let is_old = source.has_table && self.built_at.is_some_and(|at| at.elapsed() > WITH_TABLE);
        if is_old || self.rules.as_ref() != Some(&source.rules) {
            *self = Self::new(context);
        }
        for _ in 0..2 {
            self.rules = Some(source.rules.clone());
            let outcome = self.read_to_ends(context, source, wanted, progress).await;
            *lock(progress) = None;
            match outcome {
                Ok(read) => return Ok(read),
                Err(Interruption::Failed(error)) => return Err(error),
                Err(Interruption::Outdated) => *self = Self::new(context),
            }
            tracing::info!(topic = source.topic.name, "an index is built again, because its log has lost records");
        }
        let reason = "its log may have lost records while the index was built; if this recurs, raise \
                      delete.retention.ms above the time that a build takes";
        Err(IndexError::Unavailable(reason.into()))
    }

    async fn read_to_ends(
        &mut self,
        context: &Arc<IndexContext>,
        source: &IndexSource,
        wanted: &[PartitionId],
        progress: &ReadOffsets,
    ) -> Result<u64, Interruption> {
        let began = Instant::now();
        let ends = self.locate(&context.io, source, wanted).await?;
        let total = self.unread(&ends);
        let mut left = total;
        let mut advanced = began;
        let mut decoder = source.decoder(context).map_err(Interruption::Failed)?;
        loop {
            let fetches = self.fetches(source, &ends);
            if fetches.is_empty() {
                break;
            }
            *lock(progress) = Some((total.saturating_sub(left), total));
            let bytes = JOB.1 / fetches.len();
            let mut pending = Vec::new();
            for (leader, wanted) in fetches {
                pending.push(fetch(&context.io, source, leader, wanted, bytes));
            }
            let fetched = Vec::from_iter(try_join_all(pending).await?.into_iter().flatten());
            decoder = self.apply(context, source, decoder, fetched, began).await?;
            decoder.load_schemas().await.map_err(Interruption::Failed)?;
            let before = std::mem::replace(&mut left, self.unread(&ends));
            if left < before || left == 0 {
                advanced = Instant::now();
            } else if advanced.elapsed() > PATIENCE {
                return Err(failed(
                    "a leader returns no records: it is new, or the plugins of the view need more time",
                ));
            } else {
                sleep(STALL).await;
            }
        }
        for (_, copy) in self.partitions.iter_mut().filter(|(partition, _)| ends.contains_key(*partition)) {
            copy.read_since = Some(began);
        }
        if self.built_at.is_none() {
            (self.built_at, self.delete_retention) = (Some(Instant::now()), source.delete_retention(&context.io));
        }
        self.needs_sweep |= self.swept_at.elapsed() >= self.delete_retention.max(TOMBSTONE_SWEEPS);
        self.has_all_partitions = self.partitions.len() == source.stored.partitions.len();
        Ok(total)
    }

    /// Notes where the logs begin now, and returns where they end.
    async fn locate(
        &mut self,
        io: &TopicIo,
        source: &IndexSource,
        wanted: &[PartitionId],
    ) -> Result<BTreeMap<PartitionId, Offset>, Interruption> {
        let offsets = |spec| io.client.offsets(&source.stored, wanted, spec);
        let both = timeout(
            io.cluster.stretch(PATIENCE),
            try_join(offsets(OffsetSpec::LogStart), offsets(OffsetSpec::LastStable)),
        );
        let (starts, ends) = both.await.map_err(|_| failed("a leader has not answered in time"))??;
        for (partition, start) in starts {
            let copy = self.partitions.entry(partition).or_insert(PartitionCopy {
                indexed: IndexedPartition { partition, start, end: start, checkpoint: None },
                last_epoch: None,
                leader_epoch: LeaderEpoch::NONE,
                read_since: None,
            });
            if start < copy.indexed.start || ends.get(&partition).is_some_and(|end| start.max(*end) < copy.indexed.end)
            {
                return Err(Interruption::Outdated);
            }
            self.needs_sweep |= start > copy.indexed.start;
            copy.indexed.start = start;
            if start >= copy.indexed.end {
                copy.indexed.end = start;
                copy.last_epoch = None;
            }
        }
        Ok(ends)
    }

    fn unread(&self, ends: &BTreeMap<PartitionId, Offset>) -> u64 {
        let unread = |it: IndexedPartition| u64::try_from(ends.get(&it.partition)?.since(it.end)).ok();
        self.partitions().filter_map(unread).sum()
    }

    /// Returns the next fetch from each leader, with the ends of its partitions. A new leader is asked about the last batch
    /// even if nothing is unread.
    fn fetches(
        &self,
        source: &IndexSource,
        ends: &BTreeMap<PartitionId, Offset>,
    ) -> BTreeMap<NodeId, Vec<(FetchPosition, Offset)>> {
        let mut fetches = BTreeMap::<_, Vec<_>>::new();
        let mut partitions = 0;
        let mut offsets = 0;
        for (partition, end) in ends {
            let Some((copy, led)) = self.partitions.get(partition).zip(source.stored.partition(*partition)) else {
                continue;
            };
            let offset = copy.indexed.end;
            let last_epoch = copy.last_epoch.filter(|_| copy.leader_epoch != led.leader_epoch);
            if offset >= *end && last_epoch.is_none() {
                continue;
            }
            partitions += 1;
            offsets += end.since(offset).max(0);
            if partitions > LONG_RANGES && offsets > JOB.0 as i64 {
                break;
            }
            let position = FetchPosition { partition: PartitionRef::of(&source.topic, *partition), offset, last_epoch };
            fetches.entry(led.leader).or_default().push((position, *end));
        }
        fetches
    }

    async fn apply(
        &mut self,
        context: &Arc<IndexContext>,
        source: &IndexSource,
        mut decoder: EntryDecoder,
        fetched: Vec<FetchedRange>,
        began: Instant,
    ) -> Result<EntryDecoder, Interruption> {
        let store = self.store.clone();
        let job = move || {
            // More ranges are short ones, which together have no more records than a job takes.
            let most = JOB.0 / fetched.len().clamp(1, LONG_RANGES);
            let applied: Vec<_> = fetched.into_iter().map(|it| apply_range(&store, &mut decoder, it, most)).collect();
            store.settle().map_err(crate::FollowError::State).map(|()| (decoder, applied))
        };
        let outcome = context.io.compute(job).await.map_err(crate::FollowError::from).flatten();
        let (decoder, applied) = outcome.map_err(|error| {
            *self = Self::new(context);
            Interruption::Failed(error.into())
        })?;
        // A range that is not noted is fetched and applied again, which gives the same entries.
        for range in applied {
            let AppliedRange { partition, next, last_epoch, checkpoint, has_gap } = range?;
            let (Some(copy), Some(led)) = (self.partitions.get_mut(&partition), source.stored.partition(partition))
            else {
                continue;
            };
            // Views have gaps anyway, and their readers fetch the record of each entry again.
            let is_late = |at: Instant| at.elapsed() >= source.delete_retention(&context.io);
            if has_gap && !source.is_view() && copy.read_since.is_some_and(is_late) {
                return Err(Interruption::Outdated);
            }
            copy.read_since = copy.read_since.or_else(|| (next > copy.indexed.end).then_some(began));
            (copy.indexed.end, copy.indexed.checkpoint) = (next, checkpoint.or(copy.indexed.checkpoint));
            copy.last_epoch = last_epoch.or(copy.last_epoch);
            copy.leader_epoch = led.leader_epoch;
        }
        Ok(decoder)
    }

    /// Removes a few entries whose records were deleted, if there can be any.
    pub async fn sweep_some(&mut self, context: &IndexContext) {
        let Some(from) = self.sweep_at.take().or_else(|| std::mem::take(&mut self.needs_sweep).then(Vec::new)) else {
            return;
        };
        let store = self.store.clone();
        let starts = self.partitions().map(|it| (it.partition, it.start)).into_map();
        let kept = i64::try_from(self.delete_retention.as_millis()).ok().filter(|_| self.has_all_partitions);
        let deleted_before = kept.map_or(Timestamp::new(i64::MIN), |kept| context.io.clock.now().plus_ms(-kept));
        self.swept_at = Instant::now();
        let job = move || {
            let rest = sweep(&store, (&starts, deleted_before), &from).ok()?;
            store.settle().ok().map(|()| rest)
        };
        match context.io.compute(job).await {
            Ok(Some(rest)) => self.sweep_at = rest,
            _ => *self = Self::new(context),
        }
    }
}

fn failed(reason: impl Sentence) -> Interruption {
    Interruption::Failed(IndexError::Unavailable(reason.into()))
}

/// Fetches from the leader that `source` names, so that its epoch belongs to the batches.
async fn fetch(
    io: &TopicIo,
    source: &IndexSource,
    leader: NodeId,
    wanted: Vec<(FetchPosition, Offset)>,
    bytes: usize,
) -> Result<Vec<FetchedRange>, Interruption> {
    let [max_bytes, partition_max_bytes] =
        [bytes, bytes / wanted.len().clamp(1, LONG_RANGES)].map(|bytes| i32::try_from(bytes).unwrap_or(i32::MAX));
    let options = FetchOptions { max_bytes, partition_max_bytes, ..FetchOptions::COMMITTED };
    let (positions, ends): (Vec<_>, Vec<_>) = wanted.into_iter().unzip();
    let answers = source.client.fetch(Destination::Broker(leader), &positions, options).await?;
    let mut ranges = Vec::new();
    for ((position, end), answer) in positions.iter().zip(ends).zip(answers) {
        // The client waits for the bucket only in the first partition. The others get their turns.
        if ranges.is_empty() || !answer.as_ref().is_err_and(ClientError::is_of_bucket) {
            ranges.push(accept(io, source, position, end, answer).await?);
        }
    }
    Ok(ranges)
}

/// Returns the records in the answer for a partition, if it continues the copy.
async fn accept(
    io: &TopicIo,
    source: &IndexSource,
    position: &FetchPosition,
    end: Offset,
    answer: Result<FetchedPartition, ClientError>,
) -> Result<FetchedRange, Interruption> {
    let partition = position.partition.index;
    let offset = position.offset;
    let asks_for_epoch = position.last_epoch.is_some();
    match answer {
        Ok(fetched) if fetched.diverges_at.is_some() => Err(Interruption::Outdated),
        Ok(fetched) if source.deletes_hidden_rows && !fetched.records.is_empty() => {
            let (batches, aborted) = fetched.into_batches();
            let shown = io.compute(move || chunk::merge(batches, aborted, offset..end, usize::MAX)).await??;
            let all = hidden::with_deletions(io, (&source.stored, partition), offset, shown).await?;
            Ok((partition, offset..end, RangeRecords::WithDeletions(all)))
        }
        Ok(fetched) => Ok((partition, offset..end, RangeRecords::Fetched(fetched))),
        Err(error) if error.is_of_object() => Err(error.into()),
        // A leader that does not know the epoch at all answers with an error.
        Err(error) if asks_for_epoch && !error.is_of_failover() => Err(Interruption::Outdated),
        Err(error) if source.is_view() && !error.is_of_failover() => Err(failed(message!(
            "{error}; a plugin of the view may have halted at a record, which its refusals would show"
        ))),
        Err(error) => Err(error.into()),
    }
}

/// Applies at most `most` records, or none if their schemas are not loaded yet. Blocks.
fn apply_range(
    store: &KeyedStore,
    decoder: &mut EntryDecoder,
    (partition, range, fetched): FetchedRange,
    most: usize,
) -> Result<AppliedRange, TopicError> {
    let from = range.start;
    let (headers, mut chunk) = match fetched {
        RangeRecords::WithDeletions(chunk) => (Vec::new(), chunk),
        RangeRecords::Fetched(fetched) => {
            let (batches, aborted) = fetched.into_batches();
            (Vec::from_iter(batches.iter().map(|batch| *batch.header())), chunk::merge(batches, aborted, range, most)?)
        }
    };
    if let Some((error, _)) = chunk.unreadable.take().filter(|_| chunk.next == from) {
        let topic = "the topic".to_owned();
        return Err(TopicError::Unreadable { topic, partition, offset: from, source: Box::new(error) });
    }
    let mut applied = AppliedRange { partition, next: from, last_epoch: None, checkpoint: None, has_gap: false };
    let Some(decoded) = decoder.decode(partition, &chunk)? else { return Ok(applied) };
    decoded.changes.iter().for_each(|change| apply(store, change, decoder.is_of_state()));
    let mut expected = from;
    applied.last_epoch = chunk.last_epoch.filter(|_| headers.is_empty());
    for header in headers {
        let is_thinned = i64::from(header.records_count) < header.next_offset().since(header.base_offset);
        applied.has_gap |= expected < chunk.next && (header.base_offset > expected || is_thinned);
        expected = header.next_offset();
        if header.base_offset <= chunk.next {
            applied.last_epoch = Some(header.leader_epoch.get());
        }
    }
    Ok(AppliedRange { next: chunk.next, checkpoint: decoded.checkpoint, ..applied })
}
