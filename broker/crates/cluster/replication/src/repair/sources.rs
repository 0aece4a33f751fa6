//! Where a damaged replica gets its records: the other replicas, and the bucket.
//!
//! Two logs with a batch of the same leader epoch at the same offset have the same records up to there. Committed records are
//! the same in all logs. A replica takes a batch if one of these two facts shows that it had this batch itself.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_cluster::{Channel, ClusterHandle, Reporter};
use millrace_model::{Batch, BoxError, LeaderEpoch, NodeId, Offset, TopicPartition};
use millrace_partition::{BucketCopy, OtherReplicas, PartitionHandle, Partitions, ReadRequest};
use millrace_storage::ReadError;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The maximum size of the batches in one answer, unless the first is larger.
const MAX_BYTES: u32 = 1 << 20;
/// The time in which a node must answer.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which the cleaner waits for a node.
const CLEANER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time in which the bucket must answer.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks a replica for its batches from an offset on, whatever its role is.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CopyRequest {
    at: TopicPartition,
    from: Offset,
    /// The offset after a record that the asking replica has. If it is not after `from`, no batches are wanted.
    anchor: Offset,
}

/// The answer to a [`CopyRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CopyReport {
    /// Whole batches in Base64. There are none if the replica lacks the record.
    batches: String,
    /// If it lacks the record: a later offset from which it may have records.
    next_at: Option<Offset>,
    log: OtherLog,
    /// See [`PartitionHandle::held_from_cleaner`]. A node of metadata version 13 leaves it out.
    #[serde(default)]
    held_from: Option<Offset>,
}

/// The log from which batches come.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct OtherLog {
    /// The records before this offset were deleted on purpose.
    pub(super) start: Offset,
    pub(super) high_watermark: Offset,
    /// The leader epoch of the record before the anchor, if it is certain.
    anchor_epoch: Option<LeaderEpoch>,
    /// See [`PartitionHandle::first_dirty`].
    pub(super) first_dirty: Offset,
    /// Whether some of the requested offsets are in an outdated segment.
    pub(super) is_outdated: bool,
}

/// Returns what answers the other nodes on [`Channel::Copies`].
pub fn copies(partitions: Partitions) -> Arc<dyn Reporter<CopyRequest, CopyReport>> {
    Arc::new(Copies(partitions))
}

#[derive(Debug)]
struct Copies(Partitions);

impl Reporter<CopyRequest, CopyReport> for Copies {
    fn report<'a>(&'a self, request: &'a CopyRequest) -> BoxFuture<'a, Result<CopyReport, BoxError>> {
        Box::pin(async move {
            let handle = self.0.replica(request.at).ok_or("its log is not open")?;
            let leader_epoch = handle.leader_epoch();
            let is_requested =
                |offsets: &Range<Offset>| request.from < offsets.end && offsets.start.next() < request.anchor;
            let log = OtherLog {
                start: handle.log_start(),
                high_watermark: handle.high_watermark(),
                anchor_epoch: handle.certain_epoch_before(request.anchor),
                first_dirty: handle.first_dirty(),
                is_outdated: handle.damage().outdated.iter().any(is_requested),
            };
            let held_from = handle.held_from_cleaner();
            if request.from >= request.anchor {
                return Ok(CopyReport { batches: String::new(), next_at: None, log, held_from });
            }
            let read = handle.read_local(ReadRequest::new(request.from, handle.log_end(), MAX_BYTES));
            let (batches, next_at) = match read.local_batches().await {
                Ok(batches) => (batches.slice.to_bytes()?, None),
                Err(ReadError::Damaged { offsets, .. }) => (Bytes::new(), Some(offsets.end)),
                Err(ReadError::OutOfRange { .. }) => (Bytes::new(), Some(handle.local_start())),
                Err(error) => return Err(BoxError::from(error)),
            };
            // Under another leader, this log may have been truncated.
            if handle.leader_epoch() != leader_epoch {
                return Err("the partition has got another leader".into());
            }
            Ok(CopyReport { batches: STANDARD.encode(batches), next_at, log, held_from })
        })
    }
}

/// Returns what asks the other replicas for the cleaner.
pub fn other_replicas(cluster: ClusterHandle) -> Arc<dyn OtherReplicas> {
    Arc::new(Peers(cluster))
}

struct Peers(ClusterHandle);

impl OtherReplicas for Peers {
    fn have_cleaned<'a>(&'a self, handle: &'a PartitionHandle, upto: Offset) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if upto <= handle.log_start() {
                return true;
            }
            let request = CopyRequest { at: handle.id(), from: upto, anchor: upto };
            for source in Source::all(&self.0, handle) {
                let Source::Node(node) = source else { continue };
                let report: Result<CopyReport, _> =
                    self.0.ask_on_channel(Channel::Copies, node, request, CLEANER_TIMEOUT).await;
                if !report.is_ok_and(|report| report.log.first_dirty >= upto) {
                    return false;
                }
            }
            true
        })
    }

    fn finished_by_queues<'a>(&'a self, handle: &'a PartitionHandle) -> BoxFuture<'a, Option<Offset>> {
        Box::pin(async move {
            // The leader is the first source.
            let Source::Node(node) = *Source::all(&self.0, handle).first()? else { return None };
            let request = CopyRequest { at: handle.id(), from: Offset::ZERO, anchor: Offset::ZERO };
            let report: CopyReport =
                self.0.ask_on_channel(Channel::Copies, node, request, CLEANER_TIMEOUT).await.ok()?;
            // A leader that knows no hold has already cleaned this far.
            Some(report.held_from.unwrap_or(report.log.first_dirty))
        })
    }
}

/// A place that can have a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(super) enum Source {
    #[display("node {_0}")]
    Node(NodeId),
    #[display("the bucket")]
    Bucket,
}

/// What a source has from an offset on.
#[derive(Debug)]
pub(super) struct Offer {
    /// The batches that the asking replica can take.
    pub(super) batches: Vec<Batch>,
    /// Whether the next batch may be the right one, although that cannot be shown yet.
    pub(super) has_unproven: bool,
    /// Whether a later leader has written other records there, so that those of the asking replica were never committed.
    pub(super) is_superseded: bool,
    /// If there are no batches: a later offset from which the source may have records.
    pub(super) next_at: Option<Offset>,
    pub(super) log: OtherLog,
}

impl Source {
    /// Returns the sources of a replica, the most promising first.
    pub(super) fn all(cluster: &ClusterHandle, handle: &PartitionHandle) -> Vec<Self> {
        let image = cluster.image();
        let Some((_, partition)) = image.partition(handle.id()) else { return Vec::new() };
        let running = partition.replicas.iter().filter(|id| image.broker(**id).is_some_and(|broker| !broker.fenced));
        let registered = partition.replicas.iter().filter(|id| image.broker(**id).is_some());
        let leader = Some(&partition.leader).filter(|leader| partition.replicas.contains(leader));
        let mut sources = Vec::new();
        for id in leader.into_iter().chain(running).chain(registered) {
            if *id != cluster.node_id() && !sources.contains(&Self::Node(*id)) {
                sources.push(Self::Node(*id));
            }
        }
        sources.push(Self::Bucket);
        sources
    }

    /// Asks for the batches from an offset on. `gap_end` is the first offset after it that the replica has.
    pub(super) async fn ask(
        self,
        cluster: &ClusterHandle,
        handle: &PartitionHandle,
        from: Offset,
        gap_end: Offset,
    ) -> Result<Offer, String> {
        let request = CopyRequest { at: handle.id(), from, anchor: gap_end.next() };
        let (bytes, next_at, log) = match self {
            Self::Node(node) => {
                let asked = cluster.ask_on_channel(Channel::Copies, node, request, NODE_TIMEOUT).await;
                let report: CopyReport = asked.map_err(|error| error.to_string())?;
                let bytes = STANDARD.decode(report.batches).map_err(|error| error.to_string())?;
                (Bytes::from(bytes), report.next_at, report.log)
            }
            Self::Bucket => from_bucket(handle, from).await?,
        };

        // The leader epoch of a batch that the log has is right, even if a hole hides where that epoch began.
        let has_anchor = gap_end < handle.log_end() && !handle.damage().holes.iter().any(|it| it.contains(&gap_end));
        let has_same_prefix = has_anchor && log.anchor_epoch == Some(handle.epoch_before(request.anchor));
        let next_at = next_at.filter(|it| *it > from);
        let mut offer = Offer { batches: Vec::new(), has_unproven: false, is_superseded: false, next_at, log };
        let committed = handle.high_watermark().min(log.high_watermark);
        for batch in Batch::all(bytes) {
            let batch = batch.and_then(|batch| batch.check_crc().map(|()| batch)).map_err(|error| error.to_string())?;
            let header = batch.header();
            let may_be_compacted = handle.settings().compact && header.next_offset().min(gap_end) <= committed;
            let is_own = match handle.certain_epoch_before(header.next_offset()) {
                Some(epoch) if epoch == header.leader_epoch => true,
                // A copy of a compacted log knows only the epochs of its batches, and gives its gaps the one before them.
                Some(epoch) if may_be_compacted && (epoch < header.leader_epoch || header.records_count == 0) => true,
                // A batch after the gap only shows that compaction has emptied its end.
                Some(epoch) if header.base_offset < gap_end => {
                    offer.is_superseded = epoch < header.leader_epoch;
                    break;
                }
                // Above its own high watermark, this log can have had records that were never committed.
                _ if header.next_offset().min(gap_end) > handle.high_watermark() => has_same_prefix,
                _ => has_same_prefix || header.next_offset() <= log.high_watermark,
            };
            if !is_own {
                offer.has_unproven = true;
                break;
            }
            offer.batches.push(batch);
        }
        Ok(offer)
    }
}

async fn from_bucket(handle: &PartitionHandle, from: Offset) -> Result<(Bytes, Option<Offset>, OtherLog), String> {
    let copy = tokio::time::timeout(BUCKET_TIMEOUT, handle.copy_from_bucket(from)).await;
    let (bytes, next_at) = match copy.map_err(|_| "it has not answered in time")?.map_err(|error| error.to_string())? {
        BucketCopy::Batches(bytes) => (bytes, None),
        BucketCopy::NextAt(offset) => (Bytes::new(), Some(offset)),
        BucketCopy::Nothing => (Bytes::new(), None),
    };
    // It has only committed records, and does not tell how far it is compacted.
    let log = OtherLog {
        start: Offset::ZERO,
        high_watermark: Offset::new(i64::MAX),
        anchor_epoch: None,
        first_dirty: Offset::ZERO,
        is_outdated: false,
    };
    Ok((bytes, next_at, log))
}
