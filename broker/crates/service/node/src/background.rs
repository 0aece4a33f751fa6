//! The background tasks that maintain a node's partitions, replicas and plugins.

use crate::base::Seams;
use crate::base::tasks::{keep_running, once};
use crate::broker_configs::{cleaner_options, follow_keys};
use crate::dirs::{disks, shared_configs};
use crate::plugin_runtime::register_after_upgrade;
use millrace_cluster::{ClusterHandle, move_changelogs, spread_replicas};
use millrace_files::NodeOptions;
use millrace_metrics::Metrics;
use millrace_partition::{Intervals, Partitions};
use millrace_plugins::Plugins;
use millrace_server::Limits;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The interval at which partitions that could not be opened are tried again.
const OPEN_AGAIN: Duration = Duration::from_secs(10);

/// Starts the background tasks of a node.
pub(super) fn background_tasks(
    options: &NodeOptions,
    cluster: &ClusterHandle,
    partitions: &Partitions,
    limits: &Arc<Limits>,
    plugins: &Plugins,
    metrics: &Metrics,
    seams: &Seams,
) -> Vec<JoinHandle<()>> {
    let (cleaner, cleaner_follows) = watch::channel(cleaner_options(&options.settings));
    let intervals = Intervals {
        retention_check: options.settings.retention_check_interval,
        high_watermarks: options.settings.high_watermark_checkpoint_interval,
        checkpoint: options.settings.recovery_checkpoint_interval,
    };
    let settings = &options.settings;
    let for_partitions = || (cluster.clone(), partitions.clone());
    let for_plugins = || (cluster.clone(), plugins.clone());
    let for_configs = (cluster.clone(), options.clone(), Arc::clone(limits), Arc::new(cleaner));
    let mut tasks = vec![
        keep_running("metadata", for_partitions(), |(cluster, partitions)| follow(cluster, partitions)),
        keep_running("data directories", for_partitions(), |(cluster, partitions)| disks::watch(cluster, partitions)),
        keep_running("cordoned directories", for_partitions(), |(cluster, partitions)| {
            disks::announce_cordon(cluster, partitions)
        }),
        keep_running("broker configs", for_configs, |(cluster, options, limits, cleaner)| {
            follow_keys(cluster, options, limits, cleaner)
        }),
        keep_running("retention, flushes and checkpoints", partitions.clone(), move |it| it.keep_house(intervals)),
        // The task ends if `log.cleaner.enable` is false.
        keep_running("log cleaner", for_partitions(), move |(cluster, partitions)| {
            once(partitions.keep_clean(cleaner_follows.clone(), millrace_replication::other_replicas(cluster)))
        }),
        keep_running("truncated logs", for_partitions(), |(cluster, partitions)| {
            millrace_replication::report_cuts(cluster, partitions)
        }),
        keep_running("configs of the node file", (cluster.clone(), options.keys.clone()), |(cluster, keys)| {
            once(shared_configs::report_after_upgrade(cluster, keys))
        }),
        keep_running("first-party plugins", for_plugins(), |(cluster, plugins)| {
            once(register_after_upgrade(cluster, plugins))
        }),
        keep_running("unused plugins", for_plugins(), |(cluster, plugins)| plugins.remove_unused(cluster.watch())),
    ];
    if options.cluster.is_some() {
        let (replication, in_sync) = (settings.replication, metrics.in_sync.clone());
        let (keys, factors) = (options.keys.clone(), settings.internal_factors());
        let for_moves = || (cluster.clone(), Arc::clone(&seams.offload));
        tasks.extend([
            keep_running("replication", for_partitions(), move |(cluster, partitions)| {
                millrace_replication::run(cluster, partitions, replication, in_sync.clone())
            }),
            keep_running("moves of changelogs", for_moves(), |(cluster, offload)| move_changelogs(cluster, offload)),
            keep_running("spreading of replicas", for_moves(), move |(cluster, offload)| {
                spread_replicas(cluster, keys.clone(), factors, offload)
            }),
        ]);
    }
    if options.cluster.is_some() && options.roles().broker {
        let fetch = |(cluster, plugins): (ClusterHandle, Plugins)| plugins.fetch_missing(cluster.watch());
        tasks.push(keep_running("missing plugins", for_plugins(), fetch));
    }
    tasks
}

/// Applies each new image to the partitions. Partitions that could not be opened, for example because the disk was
/// full, are tried again.
pub(super) async fn follow(cluster: ClusterHandle, partitions: Partitions) {
    let mut images = cluster.watch();
    let mut open_again = tokio::time::interval(OPEN_AGAIN);
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        partitions.apply(&image).await;
        tokio::select! {
            biased;
            changed = images.changed() => if changed.is_err() {
                return;
            },
            _ = open_again.tick() => partitions.open_failed(),
        }
    }
}
