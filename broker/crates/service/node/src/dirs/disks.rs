//! Full and failed disks: which files can use the reserve of a data directory, and which directories need a person.

use crate::base::{CLUSTER_DIR, PLUGINS_DIR};
use crate::dirs::space::{self, TopicSizes};
use millrace_cluster::ClusterHandle;
use millrace_files::NodeOptions;
use millrace_metadata::{CONSUMER_OFFSETS, Command, SHARE_GROUP_STATE, TRANSACTION_STATE};
use millrace_model::{IntoOrdered as _, NodeId, ProblemSubject};
use millrace_partition::{Directory, PartitionHandle, Partitions};
use millrace_problems::{Code, Repaired, Slot};
use millrace_storage::JOURNAL_PREFIX;
use millrace_storage::data_dir::{Condition, Repair, margin};
use millrace_storage::io::{Disk, Priority, ReservingDisk};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How often the directories are examined.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns the disk with a reserve in each data directory.
pub fn with_reserves(disk: Arc<dyn Disk>, options: &NodeOptions) -> Arc<dyn Disk> {
    let dirs = [&options.data_dir].into_iter().chain(&options.further_data_dirs).cloned().collect();
    Arc::new(ReservingDisk::new(disk, dirs, priority))
}

/// Tells the cluster whether all data directories are cordoned, if the node file or the directories say otherwise than the metadata.
pub async fn announce_cordon(cluster: ClusterHandle, partitions: Partitions) {
    let (mut images, id) = (cluster.watch(), cluster.node_id());
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        partitions.nearly_in_line_with(image.index()).await;
        let cordon = partitions.cordon();
        let cordoned = partitions.paths().into_iter().all(|dir| cordon.has(dir));
        let differs = image.broker(id).is_some_and(|it| it.cordoned != cordoned);
        if differs
            && !images.has_changed().unwrap_or(true)
            && cluster.propose(Command::SetCordoned { id, cordoned }).await.is_err()
        {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        } else if images.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the priority of a file, given its path within a data directory.
fn priority(path: &Path) -> Option<Priority> {
    let first = path.iter().next()?.to_str()?;
    // A consumer cannot join its group without the first, nor read past an open transaction without the second, nor acknowledge without the third.
    let is_coordinators = first
        .rsplit_once('-')
        .is_some_and(|(topic, _)| matches!(topic, CONSUMER_OFFSETS | TRANSACTION_STATE | SHARE_GROUP_STATE));
    let extension = path.extension().and_then(|it| it.to_str()).filter(|_| path.iter().count() > 1);
    match (first, extension) {
        (CLUSTER_DIR, _) => Some(Priority::Metadata),
        (PLUGINS_DIR, _) | (_, Some("cleaned")) => None,
        _ if first.starts_with(JOURNAL_PREFIX) => None,
        (_, Some("log")) if !is_coordinators => Some(Priority::Records),
        (_, Some("log" | "metadata")) => Some(Priority::Reading),
        _ => Some(Priority::Upkeep),
    }
}

/// Returns the subject of the problems of a data directory.
pub(super) fn subject(node: NodeId, directory: &Path) -> ProblemSubject {
    let path = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    ProblemSubject::NodePart { node, part: format!("directory {}", path.display()) }
}

/// Restores the reserves, and lists the directories that are full or have failed, the owners that must wait for space,
/// and the repairs of files. Runs until it is dropped.
pub async fn watch(cluster: ClusterHandle, partitions: Partitions) {
    let node = cluster.node_id();
    let problems = cluster.problems();
    let mut listed = BTreeMap::<(Code, ProblemSubject), Slot>::new();
    loop {
        let mut before = std::mem::take(&mut listed);
        let directories = partitions.directories().await;
        for directory in &directories {
            let own = problem(directory, &partitions);
            let own = own.map(|(code, cause, next_step)| ((code, subject(node, &directory.path)), cause, next_step));
            let waiting = waiting_owners(&cluster, directory, &partitions).into_iter();
            let waiting =
                waiting.map(|(owner, cause)| ((Code::DiskLow, ProblemSubject::other(owner)), cause, space::NEXT_STEP));
            for (key, cause, next_step) in own.into_iter().chain(waiting) {
                let slot = before.remove(&key).or_else(|| listed.remove(&key)).unwrap_or_else(|| {
                    let directory = directory.path.display();
                    tracing::error!(%directory, cause, next_step, "a data directory needs attention");
                    problems.slot(key.0, key.1.clone())
                });
                slot.report(cause, next_step);
                listed.insert(key, slot);
            }
        }
        let is_full = directories.iter().any(|it| it.condition == Condition::Full);
        let waiting = listed.keys().filter(|(code, _)| *code == Code::DiskLow).map(|(_, owner)| owner.to_string());
        let room = directories.iter().filter_map(|it| it.space).map(space::room).min();
        problems.disks().set_here(node, is_full, waiting.into_set(), room.unwrap_or(u64::MAX));
        for (code, subject) in before.into_keys() {
            tracing::info!(
                problem = code.name(),
                subject = subject.to_string(),
                "a problem of a data directory has ended"
            );
        }
        for Repair { path, description } in partitions.take_repaired_files() {
            let cause = format!("the file {} {description}", path.file_name().unwrap_or_default().display());
            problems.report_repair(Repaired::DerivedFile, subject(node, path.parent().unwrap_or(&path)), cause);
        }
        drop(tokio::time::timeout(INTERVAL, problems.disks().await_writes()).await);
    }
}

fn topic_sizes(directory: &Directory, partitions: &Partitions) -> TopicSizes {
    let mut sizes = TopicSizes::new();
    for it in partitions.select(|it: &PartitionHandle| Some(it.location().dir) == directory.index) {
        *sizes.entry(Arc::clone(it.topic())).or_default() += it.log_size();
    }
    sizes
}

/// Returns the subjects of the owners that must leave the rest of a directory to others, each with the cause. A full
/// directory has no rest, and other nodes may have taken over its partitions.
fn waiting_owners(cluster: &ClusterHandle, directory: &Directory, partitions: &Partitions) -> Vec<(String, String)> {
    let low = directory.space.filter(|(total, free)| directory.is_writable() && *free < margin(*total));
    let Some(low) = low else { return Vec::new() };
    let place = (cluster.node_id(), directory.path.as_path());
    space::waiting_owners(&cluster.image(), place, low, &topic_sizes(directory, partitions))
}

/// Returns the code, the cause and the next step.
fn problem(directory: &Directory, partitions: &Partitions) -> Option<(Code, String, &'static str)> {
    let is_here = |it: &PartitionHandle| Some(it.location().dir) == directory.index;
    match &directory.condition {
        Condition::Full => {
            let largest = topic_sizes(directory, partitions).into_iter().max_by_key(|(_, bytes)| *bytes);
            let largest =
                largest.map(|(topic, bytes)| format!("; the largest topic on it is {topic} with {bytes} bytes"));
            let cause = format!("the disk is full, so no records can be written to it{}", largest.unwrap_or_default());
            Some((Code::DiskFull, cause, "delete a topic, lower the retention.ms of a topic, or add disk space"))
        }
        Condition::Failed(reason) => Some((
            Code::DiskFailed,
            format!("the data directory cannot be used: {reason}"),
            "look for the disk error in the kernel log; then mount, repair \
             or replace the disk, and restart the node",
        )),
        Condition::Writable => {
            let failed = partitions.active().into_iter().find(|it| it.is_failed() && is_here(it))?;
            let cause =
                format!("writing or flushing the log of partition {}-{} has failed", failed.topic(), failed.index());
            Some((
                Code::DiskFailed,
                cause,
                "look for the disk error in the kernel log, fix its cause, and restart the node",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_records_of_coordinators_can_use_the_reserve() {
        for (path, expected) in [
            ("orders-0/00000000000000000000.log", Some(Priority::Records)),
            ("cluster-0/00000000000000000000.log", Some(Priority::Records)),
            ("__consumer_offsets-1-0/00000000000000000000.log", Some(Priority::Records)),
            ("__consumer_offsets-1/00000000000000000000.log", Some(Priority::Reading)),
            ("orders-0/00000000000000000000.index", Some(Priority::Upkeep)),
            ("orders-0/00000000000000000000.log.cleaned", None),
            ("log-start-offset-checkpoint.tmp", Some(Priority::Upkeep)),
            ("cluster/journal", Some(Priority::Metadata)),
            ("plugins/state/1", None),
            ("sync-journal.3", None),
        ] {
            assert_eq!(priority(Path::new(path)), expected, "{path}");
        }
    }
}
