//! Moves groups back after a log has lost its last records (`metadata/cuts.rs`).
//!
//! OffsetFetch returns the offset of the cut. But a running consumer does not ask again, and many clients of the classic protocol do
//! not compare leader epochs (KIP-320). They would skip the new records, and commit past them. So the members of a classic group
//! are removed if one of its offsets is from before a cut. They join again and fetch their offsets. The offsets are stored again
//! with the epoch of the cut, so this happens once.

use super::machine::{Action, Group, GroupAppend, GroupMachine, GroupStep, Now};
use super::offsets::offset_record;
use super::records::{GroupRecord, OffsetValue};
use super::timers::{Due, Key};
use super::types::{GroupError, OffsetCommit};
use millrace_metadata::{CutSince, Image, Partition};
use millrace_model::{LeaderEpoch, Offset, PartitionId};
use std::sync::Arc;

impl GroupMachine {
    /// Fails if the members of a group may be beyond a cut. Heartbeats and commits must not change the membership, so a deadline
    /// removes them.
    pub(super) fn check_cuts(&mut self, id: &Arc<str>, now: Now) -> Result<(), GroupError> {
        let image = self.images.image();
        let Some(group) = self.groups.get_mut(id).filter(|group| group.cuts_checked != image.index()) else {
            return Ok(());
        };
        if has_classic_consumers(group) && !moved_offsets(&image, id, group).is_empty() {
            self.timers.set(Key::Cut(Arc::clone(id)), now.tick, Due::Cut);
            return Err(GroupError::UnknownMemberId);
        }
        group.cuts_checked = image.index();
        Ok(())
    }

    /// Like [`Self::check_cuts`]. A commit also waits for the offset of a cut, because it would count as one from after it.
    pub(super) fn check_cuts_of_commit(&mut self, commit: &OffsetCommit, now: Now) -> Result<(), GroupError> {
        if !self.groups.get(&commit.group).is_some_and(has_classic_consumers) {
            return Ok(());
        }
        let image = self.images.image();
        for topic in &commit.topics {
            let mut logs = topic.partitions.iter().filter_map(|one| log_of(&image, &topic.name, one.partition));
            if logs.any(|log| log.cut_since(LeaderEpoch::NONE) == CutSince::Unknown) {
                return Err(GroupError::Loading);
            }
        }
        self.check_cuts(&commit.group, now)
    }

    /// Removes the members of a group that has offsets from before a cut, and moves these back.
    pub(super) fn restart_after_cut(&mut self, id: &Arc<str>, now: Now) -> GroupStep {
        let Some(mut moved) = self.move_offsets_back(id) else { return GroupStep::default() };
        let Some(mut change) = self.change(id, now) else { return GroupStep::default() };
        tracing::warn!(group = ?id, "a log may have lost records, so the members must join again and fetch their offsets");
        let members = Vec::from_iter(change.group.members().map(|(member, _)| member.clone()));
        members.iter().for_each(|member| change.remove(member));
        if !members.is_empty() {
            change.rebalance_or_complete();
        }
        // The record of the empty group is in the same batch.
        moved.records.extend(change.step.pending.into_iter().flat_map(|pending| pending.records));
        GroupStep { replies: change.step.replies, pending: Some(moved) }
    }

    /// Returns the append that moves the offsets of a group back to the cuts since their commits, or `None` if there is no such cut.
    pub(super) fn move_offsets_back(&self, id: &Arc<str>) -> Option<GroupAppend> {
        let image = self.images.image();
        let group = self.groups.get(id).filter(|_| !image.is_group_of_follower(id))?;
        let records = moved_offsets(&image, id, group);
        (!records.is_empty()).then(|| GroupAppend::new(records, Vec::new(), Action::Apply))
    }
}

fn has_classic_consumers(group: &Group) -> bool {
    !group.is_empty() && group.classic().is_some_and(|classic| classic.is_consumer_group())
}

/// Returns new records for the offsets that are from before a cut whose offset is known.
fn moved_offsets(image: &Image, id: &Arc<str>, group: &Group) -> Vec<GroupRecord> {
    let mut records = Vec::new();
    for (topic, partition, stored) in group.offsets.all() {
        let Some(log) = log_of(image, topic, partition) else { continue };
        if let CutSince::At(end) = cut_since(&stored.value, log) {
            let offset = stored.value.offset.min(end);
            let value = OffsetValue { offset, cut_epoch: log.cut_epoch(), ..stored.value.clone() };
            records.push(offset_record(id, topic, partition, Some(value)));
        }
    }
    records
}

/// Returns the partition that has the records of a partition of a topic or a view.
pub(super) fn log_of<'a>(image: &'a Image, topic: &str, partition: i32) -> Option<&'a Partition> {
    image.source(image.topic(topic)?).partition(PartitionId::new(partition))
}

/// Returns a committed offset, moved back if the log has lost records before it since the commit.
pub(super) fn offset_after_cuts(committed: &OffsetValue, log: &Partition) -> Result<Offset, GroupError> {
    match cut_since(committed, log) {
        CutSince::Never => Ok(committed.offset),
        CutSince::At(end) => Ok(committed.offset.min(end)),
        CutSince::Unknown => Err(GroupError::Loading),
    }
}

/// Returns what the cuts since a commit have left of the log.
fn cut_since(committed: &OffsetValue, log: &Partition) -> CutSince {
    // The client's epoch shows a cut that this node had not learned of yet. A lower one proves nothing, because some clients
    // always send the same. One that the partition has never had is from another cluster.
    let read_at = Some(committed.leader_epoch).filter(|epoch| *epoch <= log.leader_epoch);
    log.cut_since(committed.cut_epoch.max(read_at.unwrap_or(LeaderEpoch::NONE)))
}
