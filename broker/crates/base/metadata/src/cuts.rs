//! The offsets at which logs have continued after they may have lost their last records. Needs metadata version 14.
//!
//! New records get the offsets of the lost ones, so a reader that was further would skip them. The state machine adds a *cut* to a
//! partition when no replica is left that is known to be complete. The next leader reports the offset of the cut. Whoever stores a
//! position also stores [`Partition::cut_epoch`], and asks [`Partition::cut_since`] before it continues there.
//!
//! ```text
//! epoch 3    0 ──────────── 50 ╌╌╌╌ lost ╌╌╌╌ 100     a group commits 100
//! epoch 5                   50 ─────────────────────── 150     it continues at 50
//! ```

use crate::replicas::Drafts;
use crate::{Image, MetadataVersion, NO_LEADER, Partition, Response};
use millrace_model::{LeaderEpoch, NodeId, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

/// The most cuts of a partition. Beyond that the oldest two become one, so their readers may repeat records, but skip none.
const MAX_CUTS: usize = 16;

/// Why a log may have lost its last records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CutCause {
    /// The only replica that was in sync has lost its power.
    PowerLoss,
    /// Several replicas were in sync, and none of them is known to be complete.
    AllReplicas,
    /// The last complete replica has found its log missing, too short or outdated.
    Damage,
    /// A replica that was not in sync has taken over.
    UncleanElection,
    /// The cluster continues without nodes that may have had the only complete replicas.
    LostNodes,
}

/// A leadership that began with a log which may have lacked committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The lost records had lower leader epochs. The new ones have at least this one.
    pub epoch: LeaderEpoch,
    /// The offset at which the log has continued, or `None` until a leader has reported it.
    pub offset: Option<Offset>,
    /// What has happened.
    pub cause: CutCause,
}

/// What a leader has found out about a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutReport {
    /// The partition.
    pub at: TopicPartition,
    /// The epoch of the leader that reports.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the cut.
    pub epoch: LeaderEpoch,
    /// Its offset. `None` removes the cut, because the log has lost nothing, or gets the same records again.
    pub offset: Option<Offset>,
}

/// How far a position from some leader epoch is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutSince {
    /// The log has lost no record since.
    Never,
    /// The leader is about to report it.
    Unknown,
    /// A later position must move back to this offset.
    At(Offset),
}

impl Partition {
    /// Returns the cuts after which new records can exist.
    fn effective_cuts(&self) -> impl Iterator<Item = &Cut> {
        self.cuts.iter().filter(|cut| cut.offset.is_some() || self.leader != NO_LEADER)
    }

    /// Returns the epoch of the last cut that a position of this moment takes into account, or −1.
    pub fn cut_epoch(&self) -> LeaderEpoch {
        self.effective_cuts().last().map_or(LeaderEpoch::NONE, |cut| cut.epoch)
    }

    /// Returns what the cuts after a leader epoch have left of the log.
    pub fn cut_since(&self, epoch: LeaderEpoch) -> CutSince {
        // An unknown offset is the least one.
        match self.effective_cuts().filter(|cut| cut.epoch > epoch).map(|cut| cut.offset).min() {
            None => CutSince::Never,
            Some(None) => CutSince::Unknown,
            Some(Some(offset)) => CutSince::At(offset),
        }
    }

    /// Returns the cuts whose offsets no leader has reported yet.
    pub fn unreported_cuts(&self) -> impl Iterator<Item = &Cut> {
        self.cuts.iter().filter(|cut| cut.offset.is_none())
    }

    /// Records that the log may lack records from before the present leader epoch.
    pub(crate) fn add_cut(&mut self, cause: CutCause, version: MetadataVersion) {
        if version < MetadataVersion::V14 {
            return;
        }
        let epoch = self.leader_epoch;
        let same = self.cuts.pop_if(|last| last.epoch == epoch);
        let cause = same.map_or(cause, |same| same.cause.max(cause));
        self.cuts.push(Cut { epoch, offset: None, cause });
        if self.cuts.len() > MAX_CUTS {
            let oldest = self.cuts.remove(0);
            if let Some(next) = self.cuts.first_mut() {
                next.offset = next.offset.min(oldest.offset);
            }
        }
    }

    fn take_report(&mut self, report: &CutReport) {
        let is_reported = |cut: &Cut| cut.epoch == report.epoch;
        let Some(offset) = report.offset else { return self.cuts.retain(|cut| !is_reported(cut)) };
        // Each position that such an earlier cut concerns moves back at least as far for this one.
        self.cuts.retain(|cut| cut.epoch >= report.epoch || cut.offset < Some(offset));
        self.cuts.iter_mut().filter(|cut| is_reported(cut)).for_each(|cut| cut.offset = Some(offset));
    }
}

impl Image {
    /// Returns the partition whose log has the records of a partition of a topic or a view.
    pub fn source_partition(&self, at: TopicPartition) -> Option<&Partition> {
        self.source(self.topic_by_id(at.topic)?).partition(at.partition)
    }

    /// Adds a cut to the partitions that compare their logs, and have counted on that of the node. Their election would assume a power loss.
    pub(crate) fn report_old_logs(&mut self, node: NodeId, partitions: &[TopicPartition]) -> Response {
        let mut drafts = Drafts::default();
        for at in partitions {
            let Ok((_, partition)) = drafts.partition(self, *at) else { continue };
            let was_complete = partition.last_known_elr.contains_key(&node) && !partition.outsiders.contains(&node);
            if was_complete && partition.isr.is_empty() && partition.elr.is_empty() {
                let mut next = partition.clone();
                next.add_cut(CutCause::Damage, self.version);
                next.partition_epoch = next.partition_epoch.saturating_add(1);
                drafts.replace(self, *at, next);
            }
        }
        self.put_drafts(drafts);
        Response::Done
    }

    pub(crate) fn report_cuts(&mut self, reports: &[CutReport]) -> Response {
        let mut drafts = Drafts::default();
        for report in reports {
            let Ok((_, partition)) = drafts.partition(self, report.at) else { continue };
            let is_awaited = partition.unreported_cuts().any(|cut| cut.epoch == report.epoch);
            if is_awaited && partition.leader_epoch == report.leader_epoch {
                let mut next = partition.clone();
                next.take_report(report);
                next.partition_epoch = next.partition_epoch.saturating_add(1);
                drafts.replace(self, report.at, next);
            }
        }
        self.put_drafts(drafts);
        Response::Done
    }
}
