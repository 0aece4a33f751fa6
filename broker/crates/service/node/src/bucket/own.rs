//! Connects a node with its bucket. A node without the table `[bucket]` runs nothing of this.
//!
//! Invariants:
//! - Only a mistake in the node file stops a start. A store that is down, refuses the credentials or has no readable head
//!   delays it by seconds, and is then in the list of problems (`node/reports/problems/bucket.rs`).
//! - A failed request or a missing head is followed by checks until the store works again, so that its problem also ends in
//!   an idle cluster.

mod check;

pub use check::{BucketCheck, BucketCheckError, check_bucket};

use crate::base::tasks::keep_running;
use crate::base::{Seams, StartError};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_api::reports::BucketReport;
use millrace_api::{BucketRequestCounts, NodeBucket, RestorePointInfo, StalePartitionInfo};
use millrace_backup::{
    Backup, BucketHistory, Components, Context, NoPoint, OwnerError, Points, archive, check_owner, load_head,
};
use millrace_bucket::{Bucket, BucketError, Counts, Failure, OpenError, Operation, ProbeError, Seal, open_store};
use millrace_cluster::{ChannelReporter, ClusterHandle, Promise};
use millrace_config::bucket::BucketOptions;
use millrace_files::NodeOptions;
use millrace_metadata::{BucketAccess, Image};
use millrace_metrics::{BucketRequests, BucketSample, Metrics};
use millrace_model::{BoxError, ContentHash, Offload, Timestamp, duration_of, lock};
use millrace_partition::{History, Partitions};
use millrace_plugins::{ComponentBackup, Plugins};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// The subdirectory of the data directory for the records that were read from the bucket.
const CACHE_DIR: &str = "cache";
/// The time for which a start waits for the store, and then for the controller to claim a new bucket.
const START_TIME: Duration = Duration::from_secs(3);
/// The longest time between two checks of a store that fails.
const RECHECK: Duration = Duration::from_secs(5);
/// The kinds of requests, with their names in the metrics.
const OPERATIONS: [(Operation, &str); 4] =
    [(Operation::Put, "put"), (Operation::Get, "get"), (Operation::List, "list"), (Operation::Delete, "delete")];

/// Opens a bucket with its key. Sends no request.
pub(super) fn open(table: &BucketOptions, seams: &Seams, counts: Arc<dyn Counts>) -> Result<(Bucket, Seal), OpenError> {
    let store = match &seams.store {
        Some(store) => Arc::clone(store),
        None => open_store(&table.store, &seams.disk, &seams.offload)?,
    };
    Ok((Bucket::new(store, table.store.url(), counts), Seal::new(table)?))
}

/// The bucket of a node whose partitions are not open yet.
pub struct OpenBucket {
    options: BucketOptions,
    bucket: Bucket,
    seal: Seal,
    history: Arc<BucketHistory>,
    requests: Arc<Requests>,
    /// False if the store could not be checked.
    is_checked: bool,
}

impl OpenBucket {
    /// Opens the bucket of a node that has one, and checks that its cluster can use it.
    pub async fn of_node(
        options: &NodeOptions,
        seams: &Seams,
        cluster: &ClusterHandle,
        metrics: &Metrics,
    ) -> Result<Option<Self>, StartError> {
        let Some(table) = &options.bucket else { return Ok(None) };
        let requests = Arc::new(Requests::new(metrics));
        let (bucket, seal) = open(table, seams, Arc::<Requests>::clone(&requests))?;
        seams.progress.set("checking its bucket");
        let checked = timeout(START_TIME, check_owner(&bucket, &seal, &cluster.image(), &*seams.random)).await;
        let fault = match checked {
            Ok(Ok(())) => None,
            Ok(Err(error)) if is_mistake(&error) => return Err(StartError::Bucket(Box::new(error))),
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!("the store has not answered within {START_TIME:?}")),
        };
        if let Some(reason) = &fault {
            tracing::warn!(url = bucket.url(), %reason, "the node starts although it cannot use its bucket yet");
        }
        let (disk, offload, dir) =
            (Arc::clone(&seams.disk), Arc::clone(&seams.offload), options.data_dir.join(CACHE_DIR));
        let history = BucketHistory::new(bucket.clone(), cluster.clone(), disk, offload, dir, table.cache_bytes);
        Ok(Some(Self { options: table.clone(), bucket, seal, history, requests, is_checked: fault.is_none() }))
    }

    /// Returns what lets the partitions read their records in the bucket.
    pub fn history(&self) -> Arc<dyn History> {
        Arc::<BucketHistory>::clone(&self.history)
    }

    /// Lets the plugins read the components that no running node has from the bucket.
    pub fn offer_components(&self, plugins: &Plugins) {
        let backup = BucketComponents { bucket: self.bucket.clone(), seal: self.seal.clone() };
        plugins.components().set_backup(Box::new(backup));
    }

    /// Starts the tasks that write to the bucket, and registers its metrics.
    pub fn start(
        self,
        (cluster, partitions, plugins): (&ClusterHandle, &Partitions, &Plugins),
        seams: &Seams,
        metrics: &Metrics,
        restore_points: Promise<ChannelReporter>,
        tasks: &mut Vec<JoinHandle<()>>,
    ) -> Arc<RunningBucket> {
        let Self { options, bucket, seal, history, requests, is_checked } = self;
        let context = Context {
            options,
            bucket,
            seal,
            cluster: cluster.clone(),
            partitions: partitions.clone(),
            clock: Arc::clone(&seams.clock),
            random: Arc::clone(&seams.random),
            offload: Arc::clone(&seams.offload),
            status: history.status(),
        };
        let components = StoredComponents {
            plugins: plugins.clone(),
            cluster: cluster.clone(),
            offload: Arc::clone(&seams.offload),
        };
        // This comes before the archiver, because it holds back all writes until the node has found its cluster's head.
        let points = Points::new(context.clone(), Arc::new(components));
        restore_points.fulfill(points.reporter());
        tasks.extend([
            keep_running("restore points", Arc::clone(&points), Points::run),
            keep_running("archives", context.clone(), archive),
            keep_running("checks of the bucket", (context.clone(), Arc::clone(&history)), recheck),
        ]);
        let running =
            Arc::new(RunningBucket { context, history, points, requests, is_checked, started: Instant::now() });
        // The plugins have the metrics, so a strong reference would be a cycle.
        let weak = Arc::downgrade(&running);
        metrics.bucket_state(move || Some(weak.upgrade()?.sample()));
        running
    }
}

/// Returns true if the node file is wrong, and not the store down or damaged.
const fn is_mistake(error: &OwnerError) -> bool {
    matches!(
        error,
        OwnerError::OtherCluster { .. } | OwnerError::WrongKey { .. } | OwnerError::Probe(ProbeError::Unfit { .. })
    )
}

/// The bucket of a running node.
#[derive(Debug)]
pub struct RunningBucket {
    /// What its tasks share.
    pub context: Context,
    history: Arc<BucketHistory>,
    points: Arc<Points>,
    requests: Arc<Requests>,
    is_checked: bool,
    started: Instant,
}

impl RunningBucket {
    /// Waits a few seconds for the controller to claim a new bucket, because no topic can be tiered before that.
    pub async fn wait_for_claim(&self) {
        let mut images = self.context.cluster.watch();
        let is_settled = |image: &Arc<Image>| image.bucket().is_some();
        if self.is_checked {
            let _ = timeout(START_TIME, async { images.wait_for(is_settled).await.is_ok() }).await;
        }
    }

    /// Tries for a few seconds to get a last restore point.
    pub fn finish(&self) -> BoxFuture<'_, ()> {
        self.points.finish().boxed()
    }

    /// Returns when a restore point has all that is committed now.
    ///
    /// # Errors
    /// Fails if there is none within the limit.
    pub fn make_point_now(&self, limit: Duration) -> BoxFuture<'static, Result<(), NoPoint>> {
        Arc::clone(&self.points).make_now(limit)
    }

    /// Returns the restore points.
    pub fn backup(&self) -> Backup {
        Backup::new(self.context.bucket.clone(), self.context.seal.clone())
    }

    /// Returns the kind of request that has been failing for the longest time.
    pub fn failure(&self) -> Option<Failure> {
        failure(&self.context)
    }

    /// Returns the time since the newest restore point last had the state of the cluster, and was not known to be damaged,
    /// or else since the start. A copy has no restore points.
    pub fn point_age(&self) -> Option<Duration> {
        let Context { cluster, status, .. } = &self.context;
        let is_copy = cluster.image().bucket().is_some_and(|it| it.access == BucketAccess::Copy);
        (!is_copy).then(|| status.restorable_point().map_or_else(|| self.uptime(), |point| self.age(point.current_at)))
    }

    /// Returns the time since the tasks were started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn age(&self, time: Timestamp) -> Duration {
        duration_of(self.context.clock.now().since(time))
    }

    /// Returns the figures for the HTTP API.
    pub fn report(&self) -> BucketReport {
        let Context { bucket, status, .. } = &self.context;
        let node = NodeBucket {
            url: bucket.url().to_owned(),
            backlog_bytes: status.backlog().bytes,
            backlog_since_ms: status.backlog().since.map(Timestamp::get),
            cache_bytes: self.history.cached_bytes(),
            failure: self.failure().map(|failure| failure.error.to_string()),
            requests: *lock(&self.requests.counts),
        };
        let last_point = status.restorable_point().map(|point| RestorePointInfo {
            number: point.number,
            time_ms: point.time.get(),
            current_ms: point.current_at.get(),
        });
        let stale = status.stale_partitions().into_iter().map(|it| StalePartitionInfo {
            partition: it.name,
            reason: it.reason,
            last_point: it.last_point,
            current_ms: it.last_time.map(Timestamp::get),
        });
        BucketReport {
            node,
            last_point,
            obstacle: status.point_obstacle(),
            stored_bytes: status.stored_bytes(),
            stale_partitions: stale.collect(),
            damaged_objects: status.damaged().into_iter().map(|damage| damage.key).collect(),
        }
    }

    fn sample(&self) -> BucketSample {
        let Context { cluster, status, options, .. } = &self.context;
        let (image, backlog) = (cluster.image(), status.backlog());
        let leads = |at| image.partition(at).is_some_and(|(_, partition)| partition.leader == cluster.node_id());
        BucketSample {
            point_age: self.point_age(),
            backlog_bytes: backlog.bytes,
            backlog_age: backlog.since.map(|since| self.age(since)).unwrap_or_default(),
            archived_bytes: image.archives().filter(|(at, _)| leads(*at)).map(|(_, archive)| archive.bytes).sum(),
            cache_bytes: self.history.cached_bytes(),
            cache_limit: options.cache_bytes,
        }
    }
}

/// A node that only reads its bucket repeats no other request, so their failures would never end.
fn failure(context: &Context) -> Option<Failure> {
    let is_guest = context.cluster.image().bucket().is_some_and(|it| it.access != BucketAccess::Owner);
    let only_reads = is_guest || context.bucket.is_lost();
    let is_read = |it: &Failure| matches!(it.error, BucketError::Store { operation: Operation::Get, .. });
    context.bucket.failures().into_iter().filter(|it| !only_reads || is_read(it)).min_by_key(|it| it.since)
}

/// Repeats the requests of the start while one kind of request fails, or objects are missing. The bucket records their outcomes.
async fn recheck((context, history): (Context, Arc<BucketHistory>)) {
    let Context { bucket, seal, cluster, random, options, .. } = &context;
    loop {
        sleep(options.interval.min(RECHECK)).await;
        let (error, image) = (failure(&context).map(|failure| failure.error), cluster.image());
        let is_of_read = matches!(error, Some(BucketError::Store { operation: Operation::Get, .. }));
        if error.is_some() && !is_of_read {
            drop(check_owner(bucket, seal, &image, &**random).await);
        } else if is_of_read || bucket.is_lost() || history.take_missed_object() {
            drop(load_head(bucket, &image).await);
        }
    }
}

/// Counts the requests to the store, for the metrics and for the HTTP API.
#[derive(Debug)]
struct Requests {
    series: [BucketRequests; OPERATIONS.len()],
    counts: Mutex<BucketRequestCounts>,
}

impl Requests {
    fn new(metrics: &Metrics) -> Self {
        Self { series: OPERATIONS.map(|(_, name)| metrics.bucket_requests(name)), counts: Mutex::default() }
    }
}

impl Counts for Requests {
    fn request(&self, operation: Operation, bytes: Option<u64>, time: Duration) {
        if let Some((_, series)) = OPERATIONS.iter().zip(&self.series).find(|((known, _), _)| *known == operation) {
            series.count(bytes, time);
        }
        let mut counts = lock(&self.counts);
        counts.failed += u64::from(bytes.is_none());
        match operation {
            Operation::Put => counts.put += 1,
            Operation::Get => counts.get += 1,
            Operation::List => counts.list += 1,
            Operation::Delete => counts.delete += 1,
        }
    }
}

/// Gives the plugins the components of the restore points.
struct BucketComponents {
    bucket: Bucket,
    seal: Seal,
}

impl ComponentBackup for BucketComponents {
    fn find(&self, hash: ContentHash) -> BoxFuture<'_, Result<Option<Bytes>, BoxError>> {
        let found = Backup::find_component(self.bucket.clone(), self.seal.clone(), hash);
        found.map(|found| found.map_err(BoxError::from)).boxed()
    }
}

/// Gives the restore points the components of the plugins.
#[derive(Debug)]
struct StoredComponents {
    plugins: Plugins,
    cluster: ClusterHandle,
    offload: Arc<dyn Offload>,
}

impl Components for StoredComponents {
    fn load(&self, hash: ContentHash) -> BoxFuture<'_, Result<Option<Bytes>, BoxError>> {
        Box::pin(async move {
            if !self.plugins.needs_backup(&self.cluster.image(), hash) {
                return Ok(None);
            }
            let components = Arc::clone(self.plugins.components());
            Arc::clone(&components).obtain(hash).await?;
            let read = self.offload.call(move || components.bytes(hash)).await;
            Ok(Some(read.ok_or("the node shuts down")??))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_their_kind_and_failures_also_apart() {
        let requests = Requests::new(&Metrics::new());
        for (count, (operation, _)) in (1..=4).zip(OPERATIONS) {
            for _ in 0..count {
                requests.request(operation, Some(0), Duration::ZERO);
            }
        }
        requests.request(Operation::Delete, None, Duration::ZERO);
        let counts = *lock(&requests.counts);
        assert_eq!(counts, BucketRequestCounts { put: 1, get: 2, list: 3, delete: 5, failed: 1 });
    }
}
