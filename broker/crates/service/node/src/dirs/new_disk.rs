//! The partitions of a broker that has returned with an empty first data directory.
//!
//! Its registration has told the controller that its replicas have lost their records, and the other replicas refill
//! them. This module handles the partitions for which no other replica is known to have all records.

use millrace_cluster::ClusterHandle;
use millrace_metadata::Partition;
use millrace_model::{NodeId, ProblemSubject, abridged};
use millrace_problems::Code;
use millrace_storage::StorageError;
use millrace_storage::data_dir::DataDirs;
use uuid::Uuid;

/// The maximum number of partitions that a problem names.
const MAX_NAMED: usize = 20;

/// Keeps those partitions offline, as if a further directory were missing: the disk may only be unmounted. One that has
/// records in the bucket continues with these. `directory` is the id of the first data directory.
pub(super) fn hold_lost_partitions(
    dirs: &DataDirs,
    cluster: &ClusterHandle,
    directory: Uuid,
) -> Result<(), StorageError> {
    let image = cluster.image();
    let node = cluster.node_id();
    // A broker serves only after its directory is adopted. So this also holds after a start that was interrupted.
    let has_served = image.broker(node).is_some_and(|broker| broker.served_at.is_some());
    if !has_served || image.has_adopted(directory) {
        return Ok(());
    }
    let mut held = Vec::new();
    let mut held_names = Vec::new();
    let mut archived_names = Vec::new();
    for topic in image.topics() {
        for (index, partition) in topic.numbered() {
            let at = topic.at(index);
            // A read replica has all its records in the bucket of its original.
            if !was_only_complete(partition, node) || dirs.has_log(&topic.name, index) || image.is_read_replica(at) {
                continue;
            }
            let archive = image.archive(at);
            if archive.end > archive.start {
                archived_names.push(format!("{}-{index} from offset {} on", topic.name, archive.end));
            } else {
                held.push(at);
                held_names.push(format!("{}-{index}", topic.name));
            }
        }
    }
    dirs.set_gone(&held)?;
    if !held_names.is_empty() {
        let named = abridged(&held_names, MAX_NAMED, ", ");
        let cause = format!("the lost disk had the only complete replica of {named}, now offline");
        let next_step = "stop the node, mount the former disk, and start the node; or accept the loss as \
            operating/recovery.md describes";
        cluster.report_loss_at_start(Code::RecordsLost, ProblemSubject::node(node), cause, next_step);
    }
    if !archived_names.is_empty() {
        let cause = format!(
            "the lost disk had the only complete replica of partitions that continue with their records in the \
             bucket; later records may be lost: {}",
            abridged(&archived_names, MAX_NAMED, ", "),
        );
        let next_step = "produce those records again, and give the topics more replicas";
        cluster.report_loss_at_start(
            Code::RecordsLost,
            ProblemSubject::NodePart { node, part: "partitions in the bucket".to_owned() },
            cause,
            next_step,
        );
    }
    Ok(())
}

/// Returns true if no other replica had all committed records when this node registered.
fn was_only_complete(partition: &Partition, node: NodeId) -> bool {
    let compared = partition.last_known_elr.keys().filter(|id| !partition.outsiders.contains(id));
    let mut complete = partition.isr.iter().chain(&partition.elr).chain(compared).peekable();
    complete.peek().is_some() && complete.all(|id| *id == node)
}
