//! What a node knows of its bucket without a request. The tasks of this crate write it, and the metrics, the problems
//! and the HTTP API read it.

use millrace_metadata::ClusterBucket;
use millrace_model::{IntoOrdered as _, Timestamp, TopicPartition, lock};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// The records that are in no part, in the partitions that this node leads. Packs may have them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Their size.
    pub bytes: u64,
    /// The number of partitions that have some.
    pub partitions: u64,
    /// When this node noticed the oldest of them.
    pub since: Option<Timestamp>,
}

/// The newest restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LastPoint {
    /// Its number.
    pub number: u64,
    /// The moment of its state.
    pub time: Timestamp,
    /// The last moment at which the cluster was known to have that state. It advances while nothing changes.
    pub current_at: Timestamp,
}

/// The state of the bucket as this node sees it.
#[derive(Debug, Default)]
pub struct Status(Mutex<Figures>);

#[derive(Debug, Default)]
struct Figures {
    backlog: Backlog,
    last_point: Option<LastPoint>,
    point_obstacle: Option<String>,
    writes: Writes,
    stored_bytes: Option<u64>,
    rewrites: BTreeSet<TopicPartition>,
    /// The number of jobs that write parts, for each partition that has some.
    uploads: BTreeMap<TopicPartition, usize>,
}

/// To which bucket in the metadata this node may write.
#[derive(Debug, Default)]
enum Writes {
    /// Nobody reads the head.
    #[default]
    Unchecked,
    /// The one whose head it has found in its own store, if any.
    Confirmed(Option<ClusterBucket>),
}

impl Status {
    /// Returns the records that wait for a part.
    pub fn backlog(&self) -> Backlog {
        lock(&self.0).backlog
    }

    /// Returns the newest restore point, if this node knows one.
    pub fn last_point(&self) -> Option<LastPoint> {
        lock(&self.0).last_point
    }

    /// Returns why the last attempt at a restore point has failed, or `None` if it has not.
    pub fn point_obstacle(&self) -> Option<String> {
        lock(&self.0).point_obstacle.clone()
    }

    /// Returns the size of all objects after the last sweep of this node. Only a controller sweeps.
    pub fn stored_bytes(&self) -> Option<u64> {
        lock(&self.0).stored_bytes
    }

    pub(crate) fn set_backlog(&self, backlog: Backlog) {
        lock(&self.0).backlog = backlog;
    }

    pub(crate) fn set_last_point(&self, point: Option<LastPoint>) {
        lock(&self.0).last_point = point;
    }

    pub(crate) fn set_point_obstacle(&self, reason: Option<String>) {
        lock(&self.0).point_obstacle = reason;
    }

    /// Returns false if the store that this node reaches is not known to be the cluster's bucket.
    pub(crate) fn may_write_to(&self, bucket: &ClusterBucket) -> bool {
        match &lock(&self.0).writes {
            Writes::Unchecked => true,
            Writes::Confirmed(confirmed) => confirmed.as_ref() == Some(bucket),
        }
    }

    pub(crate) fn allow_writes(&self, bucket: Option<ClusterBucket>) {
        lock(&self.0).writes = Writes::Confirmed(bucket);
    }

    pub(crate) fn set_stored_bytes(&self, bytes: u64) {
        lock(&self.0).stored_bytes = Some(bytes);
    }

    /// Notes a job that writes parts. One that is cancelled counts for ever, because its command can still take effect.
    pub(crate) fn begin_upload(&self, at: TopicPartition) {
        *lock(&self.0).uploads.entry(at).or_default() += 1;
    }

    pub(crate) fn end_upload(&self, at: TopicPartition) {
        let uploads = &mut lock(&self.0).uploads;
        if let Some(jobs) = uploads.remove(&at).filter(|jobs| *jobs > 1) {
            uploads.insert(at, jobs - 1);
        }
    }

    /// Returns the partitions for which this process may still name a part that it has written.
    pub(crate) fn uploads(&self) -> BTreeSet<TopicPartition> {
        lock(&self.0).uploads.keys().copied().into_set()
    }

    /// Tells the archiver that restore points wait for a partition, because `must_rewrite` is true at the packer's
    /// position. The packer repeats this for as long as it is true.
    pub(crate) fn request_rewrite(&self, at: TopicPartition) {
        lock(&self.0).rewrites.insert(at);
    }

    /// Returns the partitions whose rewrite was requested since the last call.
    pub(crate) fn take_rewrites(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut lock(&self.0).rewrites)
    }
}
