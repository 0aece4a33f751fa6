//! Starts the tasks that need only the logs: replication, retention, and the work with buckets.

use super::Tasks;
use super::logs::Buckets;
use super::member::Member;
use super::processing::Processing;
use crate::background::background_tasks;
use crate::base::tasks::keep_running;
use crate::base::{StartError, clock};
use crate::broker_configs::limits;
use crate::bucket::{OpenBucket, RunningBucket};
use millrace_backup::NewestPoints;
use millrace_cluster::{ChannelReporter, Promise};
use millrace_partition::Partitions;
use millrace_problems::Repaired;
use millrace_registry::outside::OutsideRegistries;
use millrace_server::Limits;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// What these tasks keep current.
pub(super) struct Upkeep {
    /// The limits on the connections of clients.
    pub(super) limits: Arc<Limits>,
    pub(super) bucket: Option<Arc<RunningBucket>>,
    /// The restore points that read replicas follow.
    pub(super) source_points: NewestPoints,
}

impl Upkeep {
    pub(super) async fn start(
        member: &Member<'_>,
        partitions: &Partitions,
        processing: &Processing,
        buckets: Buckets,
        restore_points: Promise<ChannelReporter>,
        tasks: &mut Tasks,
    ) -> Result<Self, StartError> {
        let Member { options, seams, cluster, metrics, .. } = member;
        let Processing { plugins, schemas, outside } = processing;
        let limits = limits(&options.settings).await.map_err(|error| StartError::Config(error.to_string()))?;
        let limits = Arc::new(limits);
        tasks.extend(background_tasks(options, cluster, partitions, &limits, plugins, metrics, seams));
        let start = |own: OpenBucket| own.start((cluster, partitions, plugins), seams, metrics, restore_points, tasks);
        let bucket = buckets.own.map(start);
        let source_points = buckets.sources.points();
        tasks.extend(buckets.sources.start(partitions, schemas, seams, metrics));
        if let Some(guarded) = &member.guarded_clock {
            let handles = (Arc::clone(guarded), cluster.clone());
            tasks.push(keep_running("clocks", handles, |(guarded, cluster)| clock::watch(guarded, cluster)));
        }
        tasks.push(keep_running("outside schema registries", Arc::clone(outside), OutsideRegistries::watch));
        Ok(Self { limits, bucket, source_points })
    }
}

/// Starts the tasks that find and repair the damage of logs, and lets other nodes copy records for their repairs.
pub(super) fn start_repairs(
    member: &Member<'_>,
    partitions: &Partitions,
    promise: Promise<ChannelReporter>,
) -> [JoinHandle<()>; 2] {
    let problems = member.cluster.problems().clone();
    member.metrics.repairs(move || Repaired::ALL.map(|kind| (kind.name(), problems.repairs(kind))).to_vec());
    let copies = millrace_replication::copies(partitions.clone());
    promise.fulfill(ChannelReporter::new(&copies));
    // The other nodes are answered as long as this task has the reporter.
    let handles = (member.cluster.clone(), partitions.clone(), copies);
    [
        keep_running("repairs", handles, |(cluster, partitions, _)| millrace_replication::repair(cluster, partitions)),
        keep_running("scrubber", partitions.clone(), Partitions::keep_scrubbing),
    ]
}
