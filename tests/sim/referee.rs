//! Checks all nodes of a cluster while they run. These rules must hold at any time, even if no client could notice a
//! violation:
//!
//! - The metadata is the same on all nodes at the same index of the metadata log.
//! - A partition has one leader at each leader epoch.
//! - Committed records remain. Every new leader has all batches below the highest high watermark that any leader has
//!   had, byte for byte.
//! - Every replica that the controller may elect reaches that high watermark, also if it is never elected.
//! - No replica deletes a record by its age, whatever its clock says. All records are less than an hour old.
//! - A node's vote is on its disk before the node acts on it.
//!
//! Until a damage is repaired, a replica is excused for the offsets of its damaged segments, and a node with damaged metadata
//! for the votes in its journal. The referee does not read these offsets, so it does not help the node to find the damage.

use crate::ballast::BALLAST;
use crate::cleaning::CLEANED;
use crate::client::Outcome;
use crate::copies::TABLE;
use crate::crossings;
use crate::node::{View, node_at};
use crate::tiering::TRIMMED;
use millrace_metadata::{Image, Partition, is_merged};
use millrace_model::{Batch, LeaderEpoch, NodeId, Offset, TopicPartition};
use millrace_partition::PartitionHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

/// The most bytes in one read.
const READ: u32 = 1 << 20;

#[derive(Default)]
pub struct Referee {
    /// The checksum of the metadata at each index.
    images: BTreeMap<u64, u32>,
    /// The index of each node's metadata at the last check.
    seen: BTreeMap<NodeId, u64>,
    /// The newest metadata that any node has had.
    newest: Arc<Image>,
    /// The term of each node's vote at the last check.
    terms: BTreeMap<NodeId, u64>,
    /// The node that has last voted or begun to lead a partition.
    pub in_transition: Option<NodeId>,
    leaders: BTreeMap<(TopicPartition, LeaderEpoch), NodeId>,
    /// The high watermark of each replica at the last check.
    watermarks: BTreeMap<(TopicPartition, NodeId), Offset>,
    committed: BTreeMap<TopicPartition, Committed>,
    /// The node that last lost its power or a disk, and its broker epoch at that time. No other node may lose records until this
    /// one is in sync again.
    lossy: Option<(NodeId, u64)>,
    /// True if the segments of internal topics roll, and are compacted.
    pub compacts_internal_topics: bool,
    /// The offsets that are damaged in each replica. Those of an active segment have no end.
    damaged: BTreeMap<(TopicPartition, NodeId), Range<Offset>>,
    /// The nodes whose metadata is damaged.
    forgetful: BTreeSet<NodeId>,
    /// True if the last records of a partition may be destroyed on all replicas, so that its leader can end before them.
    pub has_lost_end: bool,
    /// True if replicas may lack the records that the bucket has. Clients compare those with [`Self::committed_batches`].
    pub has_bucket: bool,
}

#[derive(Default)]
struct Committed {
    /// The checksum of each batch by its base offset.
    batches: BTreeMap<Offset, u32>,
    /// The highest high watermark at each leader epoch.
    ends: BTreeMap<LeaderEpoch, Offset>,
    /// The highest high watermark of a leader. That of a follower can depend on metadata that no check has seen yet.
    end: Option<Offset>,
}

impl Committed {
    /// Returns the highest high watermark of earlier leader epochs.
    fn end_before(&self, epoch: LeaderEpoch) -> Offset {
        self.ends.range(..epoch).map(|(_, end)| *end).max().unwrap_or(Offset::ZERO)
    }
}

impl Referee {
    pub fn watch(&mut self, views: &[View]) -> Outcome<()> {
        views.iter().try_for_each(|view| self.watch_metadata(view))?;
        views.iter().try_for_each(|view| self.watch_partitions(view))
    }

    /// Returns the newest metadata that any node has had.
    pub const fn newest(&self) -> &Arc<Image> {
        &self.newest
    }

    /// Returns the highest high watermark that a leader of a partition has had.
    pub fn committed_end(&self, at: TopicPartition) -> Offset {
        self.committed.get(&at).and_then(|it| it.end).unwrap_or(Offset::ZERO)
    }

    /// Returns the checksums of the committed batches of a partition by their base offsets.
    pub fn committed_batches(&self, at: TopicPartition) -> BTreeMap<Offset, u32> {
        self.committed.get(&at).map(|it| it.batches.clone()).unwrap_or_default()
    }

    /// Notes that these offsets of a replica are damaged.
    pub fn excuse_records(&mut self, at: TopicPartition, node: NodeId, offsets: Range<i64>) {
        self.damaged.insert((at, node), Offset::new(offsets.start)..Offset::new(offsets.end));
    }

    /// Notes that the metadata of a node is damaged.
    pub fn excuse_metadata(&mut self, node: NodeId) {
        self.forgetful.insert(node);
    }

    /// Applies all rules again. The next check reads the whole logs of the repaired replicas.
    pub fn end_excuses(&mut self) {
        for replica in std::mem::take(&mut self.damaged).into_keys() {
            self.watermarks.remove(&replica);
        }
        self.forgetful.clear();
    }

    fn damaged_offsets(&self, partition: &PartitionHandle, node: NodeId) -> Option<&Range<Offset>> {
        self.damaged.get(&(partition.id(), node))
    }

    fn watch_metadata(&mut self, view: &View) -> Outcome<()> {
        let (image, node) = (view.cluster.image(), view.cluster.node_id());
        let index = image.index();
        if self.seen.insert(node, index) != Some(index) {
            let found = crc32c::crc32c(&serde_json::to_vec(&*image).unwrap());
            if *self.images.entry(index).or_insert(found) != found {
                return Err(format!("node {node} has other metadata than another node at index {index}"));
            }
        }
        if index > self.newest.index() {
            log_partitions(&self.newest, &image);
            self.newest = image;
        }
        let term = view.cluster.term();
        if self.terms.insert(node, term) < Some(term) {
            self.in_transition = Some(node);
            if !self.forgetful.contains(&node) && !has_synced_vote(view) {
                return Err(format!("node {node} has voted in term {term}, and would forget that with its power"));
            }
        }
        Ok(())
    }

    fn watch_partitions(&mut self, view: &View) -> Outcome<()> {
        let node = view.cluster.node_id();
        for partition in view.partitions.all() {
            let (id, assignment) = (partition.id(), partition.assignment());
            let epoch = assignment.leader_epoch;
            if assignment.is_leader() {
                match self.leaders.insert((id, epoch), node) {
                    None => {
                        self.in_transition = Some(node);
                        let end = self.committed.get(&id).map_or(Offset::ZERO, |it| it.end_before(epoch));
                        self.check(&partition, node, end)?;
                    }
                    Some(other) if other != node => {
                        return Err(format!(
                            "{} has the leaders {other} and {node} at epoch {epoch}",
                            name(&partition)
                        ));
                    }
                    Some(_) => {}
                }
            }
            let start = partition.log_start();
            // The processed records of a merged topic are deleted. A follower may not know yet what the bucket has.
            if start > Offset::ZERO
                && (assignment.is_leader() || !self.has_bucket)
                && ![CLEANED, BALLAST, TRIMMED].contains(&&**partition.topic())
                && !is_merged(partition.topic())
                && !crossings::is_cleaned(partition.topic())
            {
                return Err(format!("{}: node {node} has deleted the fresh records before {start}", name(&partition)));
            }
            self.watch_commits(&partition, node, epoch)?;
            self.check_candidate(&partition, node)?;
        }
        Ok(())
    }

    /// Checks that the controller cannot elect a replica that lacks committed records.
    fn check_candidate(&self, partition: &PartitionHandle, node: NodeId) -> Outcome<()> {
        let end = partition.reader().end_offset();
        // The controller learns of a damage only after the replica has found it.
        if self.damaged_offsets(partition, node).is_some_and(|damaged| end >= damaged.start) {
            return Ok(());
        }
        let Some(committed) = self.committed.get(&partition.id()).and_then(|it| it.end).filter(|it| end < *it) else {
            return Ok(());
        };
        match self.newest.partition(partition.id()) {
            Some((_, known)) if known.isr.contains(&node) || known.elr.contains(&node) => Err(format!(
                "{}: node {node} can be elected and ends at {end}, but {committed} was committed",
                name(partition)
            )),
            _ => Ok(()),
        }
    }

    /// Compares the batches that a replica has committed since the last check with those of the other replicas.
    fn watch_commits(&mut self, partition: &PartitionHandle, node: NodeId, epoch: LeaderEpoch) -> Outcome<()> {
        let (id, upto) = (partition.id(), partition.high_watermark());
        let before = self.watermarks.insert((id, node), upto).unwrap_or(Offset::ZERO);
        // A new leader may have learnt its high watermark from a leader that has failed between two checks.
        if partition.assignment().is_leader() && upto > Offset::ZERO {
            let end = &mut self.committed.entry(id).or_default().end;
            *end = Some(upto).max(*end);
        }
        if upto <= before {
            return Ok(());
        }
        let batches = self.batches(partition, node, before, upto)?;
        let committed = self.committed.entry(id).or_default();
        for (offset, checksum) in batches {
            if *committed.batches.entry(offset).or_insert(checksum) != checksum {
                let name = name(partition);
                return Err(format!("{name}: node {node} commits another batch at {offset} at epoch {epoch}"));
            }
        }
        let end = committed.ends.entry(epoch).or_insert(upto);
        *end = upto.max(*end);
        Ok(())
    }

    /// Checks that a replica has all committed batches below an offset.
    fn check(&self, partition: &PartitionHandle, node: NodeId, upto: Offset) -> Outcome<()> {
        let Some(committed) = self.committed.get(&partition.id()) else { return Ok(()) };
        let (name, end, epoch) = (name(partition), partition.reader().end_offset(), partition.leader_epoch());
        let is_damaged = |offset: &Offset| self.damaged_offsets(partition, node).is_some_and(|it| it.contains(offset));
        if end < upto && !(self.has_lost_end && is_damaged(&end)) {
            return Err(format!("{name}: node {node} ends at {end} at epoch {epoch}, but {upto} was committed"));
        }
        let stored = self.batches(partition, node, Offset::ZERO, upto)?;
        let from = if self.has_bucket { partition.local_start().min(upto) } else { Offset::ZERO };
        let mut due = committed.batches.range(from..upto).filter(|(offset, _)| !is_damaged(offset));
        match due.find(|(offset, checksum)| stored.get(offset) != Some(checksum)) {
            Some((offset, _)) => Err(format!("{name}: node {node} has another batch at {offset} at epoch {epoch}")),
            None => Ok(()),
        }
    }

    /// Returns true if each replica of a topic is cleaned at its own times. Clients check those topics.
    pub fn is_cleaned(&self, topic: &str) -> bool {
        [CLEANED, TABLE, BALLAST].contains(&topic)
            || is_merged(topic)
            || crossings::is_cleaned(topic)
            || self.compacts_internal_topics && topic.starts_with("__")
    }

    /// Returns the checksums of the batches that all replicas must have, but for those that are damaged in this one.
    fn batches(
        &self,
        partition: &PartitionHandle,
        node: NodeId,
        from: Offset,
        upto: Offset,
    ) -> Outcome<BTreeMap<Offset, u32>> {
        if self.is_cleaned(partition.topic()) {
            return Ok(BTreeMap::new());
        }
        let read = |from, upto| {
            checksums(partition, from, upto).map_err(|error| format!("{}: node {node} {error}", name(partition)))
        };
        let Some(damaged) = self.damaged_offsets(partition, node) else { return read(from, upto) };
        let mut found = read(from, upto.min(damaged.start))?;
        found.extend(read(from.max(damaged.end), upto)?);
        Ok(found)
    }

    /// Checks that all nodes are running and have the same records, and that all of these are committed.
    pub fn compare(&self, views: &[View], nodes: usize) -> Outcome<()> {
        let Some(first) = views.first().filter(|_| views.len() == nodes) else {
            return Err(format!("{} of {nodes} nodes serve", views.len()));
        };
        let image = first.cluster.image();
        for view in views {
            if view.cluster.image().index() != image.index() {
                return Err("the nodes have metadata of different indexes".to_owned());
            }
            for partition in view.partitions.all() {
                let (id, node) = (partition.id(), view.cluster.node_id());
                let (_, known) = image.partition(id).ok_or("a deleted partition is open")?;
                let leader = views.iter().find(|other| other.cluster.node_id() == known.leader);
                let leader = leader.and_then(|leader| leader.partitions.get(id));
                let leader = leader.ok_or_else(|| format!("{} has no leader", name(&partition)))?;
                let end = leader.reader().end_offset();
                if known.isr.len() < known.replicas.len()
                    || [partition.reader().end_offset(), partition.high_watermark()] != [end; 2]
                {
                    let (isr, own, committed) =
                        (&known.isr, partition.reader().end_offset(), partition.high_watermark());
                    return Err(format!(
                        "{}: node {node} ends at {own} and has committed {committed}, the leader ends at {end}, in sync are {isr:?}",
                        name(&partition)
                    ));
                }
                self.check(&partition, node, end)?;
            }
        }
        Ok(())
    }

    /// Like [`Self::may_lose_records`]. All other replicas must be in sync: if the missing disk may have the only complete one, its
    /// partition waits for an operator.
    pub fn may_lose_disk(&mut self, victim: usize, views: &[View]) -> bool {
        let node = node_at(victim);
        let has_others = |it: &Partition| it.replicas.iter().all(|other| *other == node || it.isr.contains(other));
        // A node may have newer metadata than at the last check, or may have begun to serve since.
        let images = views.iter().map(|view| view.cluster.image());
        let newest = images.max_by_key(|image| image.index()).filter(|image| image.index() > self.newest.index());
        let newest = newest.unwrap_or_else(|| Arc::clone(&self.newest));
        newest.topics().flat_map(|topic| &topic.partitions).all(has_others) && self.may_lose_records(victim, views)
    }

    /// Returns true if a node can lose its power or a disk without the loss of an acknowledged record. The caller must then
    /// let that happen.
    pub fn may_lose_records(&mut self, victim: usize, views: &[View]) -> bool {
        let Some(image) = views.iter().map(|view| view.cluster.image()).max_by_key(|image| image.index()) else {
            return false;
        };
        let victim = node_at(victim);
        let is_whole = self.lossy.is_none_or(|(lossy, epoch)| {
            let partitions = || image.topics().flat_map(|topic| &topic.partitions);
            lossy == victim
                || image.broker(lossy).is_some_and(|broker| broker.epoch > epoch)
                    && partitions().all(|it| !it.replicas.contains(&lossy) || it.isr.contains(&lossy))
        });
        let Some(broker) = image.broker(victim).filter(|_| is_whole) else { return false };
        self.lossy = Some((victim, broker.epoch));
        true
    }
}

/// Returns true if the node's term is in the synced part of its journal.
pub fn has_synced_vote(view: &View) -> bool {
    let journal = view.disk.synced("/data/cluster/journal".as_ref()).unwrap_or_default();
    String::from_utf8_lossy(&journal).contains(&format!("\"term\":{},", view.cluster.term()))
}

/// Logs the partitions that have changed.
fn log_partitions(before: &Image, after: &Image) {
    for topic in after.topics() {
        for (index, partition) in topic.numbered() {
            if before.partition(topic.at(index)).is_none_or(|(_, before)| before != partition) {
                tracing::info!(target: "millrace", "{}-{index}: {}", topic.name, serde_json::json!(partition));
            }
        }
    }
}

fn name(partition: &PartitionHandle) -> String {
    format!("{}-{}", partition.topic(), partition.index())
}

fn unreadable(offset: Offset, error: impl Display) -> String {
    format!("cannot read the batch at {offset}: {error}")
}

/// Returns the checksums of the local batches by their base offsets.
pub fn checksums(partition: &PartitionHandle, from: Offset, upto: Offset) -> Outcome<BTreeMap<Offset, u32>> {
    let (mut found, mut next) = (BTreeMap::new(), from.max(partition.local_start()));
    while next < upto {
        let read = partition.reader().read(next, upto, READ, true).map_err(|error| unreadable(next, error))?;
        let bytes = read.to_bytes().map_err(|error| unreadable(next, error))?;
        if bytes.is_empty() {
            return Err(format!("has nothing at {next}, and should reach {upto}"));
        }
        for batch in Batch::all(bytes) {
            let batch = batch.map_err(|error| unreadable(next, error))?;
            found.insert(batch.header().base_offset, crc32c::crc32c(batch.bytes()));
            next = batch.header().next_offset();
        }
    }
    Ok(found)
}
