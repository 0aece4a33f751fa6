//! Reports where the logs that this node leads have continued after they may have lost records (`metadata/cuts.rs`), and lists the losses.

use super::selection::Selection;
use futures::future::BoxFuture;
use millrace_cluster::ClusterHandle;
use millrace_metadata::{Command, Cut, CutCause, CutReport, Image};
use millrace_model::{LeaderEpoch, Offset, ProblemSubject, TopicPartition};
use millrace_partition::{PartitionHandle, Partitions};
use millrace_problems::Code;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The pause while a log is not ready, or after a proposal has failed. Groups wait for the report.
const PAUSE: Duration = Duration::from_millis(100);
/// The most reports in one command.
const MAX_REPORTS: usize = 2_000;
/// The most partitions that an entry of the list of problems names.
const MAX_NAMED: usize = 10;

/// A cut whose offset this node knows.
struct FoundCut {
    report: CutReport,
    replica: PartitionHandle,
    cause: CutCause,
}

/// Reports the cuts of the partitions that this node leads. Runs until it is dropped.
pub fn report_cuts(cluster: ClusterHandle, partitions: Partitions) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let node = cluster.node_id();
        let mut images = cluster.watch();
        let mut unreported = Selection::default();
        let mut listed = BTreeSet::<(TopicPartition, LeaderEpoch)>::new();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let awaited = unreported
                .of(&image, |partition| partition.leader == node && partition.unreported_cuts().next().is_some());
            listed.retain(|(at, _)| awaited.contains(at));
            if awaited.is_empty() {
                if images.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let found: Vec<_> = awaited.iter().filter_map(|at| find(&image, &partitions, *at)).flatten().collect();
            // This comes first, because nothing shows the loss once the report is applied.
            let mut new = Vec::from_iter(&found);
            new.retain(|cut| listed.insert((cut.report.at, cut.report.epoch)));
            list(&cluster, &new).await;
            for part in found.chunks(MAX_REPORTS) {
                let reports = part.iter().map(|cut| cut.report).collect();
                if let Err(error) = cluster.propose(Command::ReportCuts(reports)).await {
                    tracing::warn!(%error, "the offsets at which logs continue were not reported; trying again");
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
}

/// Returns the unreported cuts of a partition, or `None` if its log is not ready to lead.
fn find(image: &Image, partitions: &Partitions, at: TopicPartition) -> Option<Vec<FoundCut>> {
    let (topic, partition) = image.partition(at)?;
    let replica = partitions.replica(at)?;
    let leader_epoch = partition.leader_epoch;
    // A mirror topic gets its records from its original again, at the same offsets.
    let is_mirror = topic.is_mirror();
    if !is_mirror && (replica.leader_epoch() != leader_epoch || replica.is_catching_up()) {
        return None;
    }
    let found = |cut: &Cut| {
        let (_, end) = replica.epoch_end(LeaderEpoch::new(cut.epoch.get().saturating_sub(1)));
        let offset = (!is_mirror && !was_synced(&replica, cut.cause)).then_some(end.max(Offset::ZERO));
        let report = CutReport { at, leader_epoch, epoch: cut.epoch, offset };
        FoundCut { report, replica: replica.clone(), cause: cut.cause }
    };
    Some(partition.unreported_cuts().map(found).collect())
}

/// Returns true if only a power loss has happened, and the log had synced all records that anybody could read.
fn was_synced(replica: &PartitionHandle, cause: CutCause) -> bool {
    let settings = replica.settings();
    let syncs_each_record = settings.flush_messages == Some(1);
    match cause {
        CutCause::PowerLoss => (syncs_each_record || settings.syncs_when_alone) && !replica.has_cut_batches(),
        CutCause::AllReplicas => syncs_each_record,
        CutCause::Damage | CutCause::UncleanElection | CutCause::LostNodes => false,
    }
}

impl FoundCut {
    /// Returns the offset from which acknowledged records may be lost, or `None` if none are.
    fn lost_from(&self) -> Option<Offset> {
        let offset = self.report.offset?;
        // The records of a hole keep their offsets, and are listed as damage.
        let is_harmless =
            self.cause == CutCause::Damage && self.replica.damage().holes.iter().any(|hole| hole.end == offset);
        (!is_harmless).then_some(offset)
    }
}

/// Adds one entry for each topic to the list of problems, and waits until the metadata has them.
async fn list(cluster: &ClusterHandle, cuts: &[&FoundCut]) {
    let mut topics = BTreeMap::<&str, (&FoundCut, BTreeMap<_, Offset>)>::new();
    for &cut in cuts {
        let Some(offset) = cut.lost_from() else { continue };
        let (worst, offsets) = topics.entry(cut.replica.topic()).or_insert_with(|| (cut, BTreeMap::new()));
        if cut.cause > worst.cause {
            *worst = cut;
        }
        offsets.entry(cut.replica.index()).or_insert(offset);
    }
    for (topic, (worst, offsets)) in &topics {
        let (reason, remedy) = explain(worst);
        let named =
            offsets.iter().take(MAX_NAMED).map(|(index, offset)| format!("{topic}-{index} from offset {offset} on"));
        let named = Vec::from_iter(named).join(", ");
        let count = offsets.len();
        let partitions = if count == 1 { "partition" } else { "partitions" };
        let cause = format!(
            "{reason}, so the last records may be lost: {named}. New records get these offsets, and readers that were \
             further move back. This concerns {count} {partitions}"
        );
        tracing::warn!(topic, cause, "a log may have lost records");
        let next_step = format!("produce the lost records again. To prevent this, {remedy}");
        cluster.problems().report_loss(
            (Code::LogTruncated, ProblemSubject::topic(topic)),
            count as u64,
            cause,
            next_step,
        );
    }
    for topic in topics.into_keys() {
        cluster.problems().await_loss(Code::LogTruncated, &ProblemSubject::topic(topic)).await;
    }
}

/// Returns what has happened, and what prevents it.
fn explain(cut: &FoundCut) -> (&'static str, &'static str) {
    match cut.cause {
        CutCause::PowerLoss if cut.replica.has_cut_batches() => (
            "after a power loss, the only replica in sync had zeros before its last batches. Either these were not synced \
             yet, or the disk has lost synced bytes",
            "add replicas",
        ),
        CutCause::PowerLoss => (
            "the only replica in sync has lost its power, and did not sync each record",
            "remove flush.messages and log.flush.interval.messages",
        ),
        CutCause::AllReplicas => {
            ("all replicas that were in sync have lost their power or their last records", "set flush.messages=1")
        }
        CutCause::Damage => ("the log of the last replica was missing, too short or an old copy", "add replicas"),
        CutCause::UncleanElection => ("a replica that was not in sync was elected", "avoid unclean elections"),
        CutCause::LostNodes => {
            ("the cluster continues without nodes that had replicas", "spread the nodes over more racks")
        }
    }
}
