//! Describes share groups, and keeps the list of the partitions for which the share coordinator has their states.

use super::heartbeat::store;
use super::{ShareGroup, add, all_partitions, epoch_record, partitions_record};
use crate::group::classic::Token;
use crate::group::machine::{Group, GroupMachine, GroupStep, Kind, Now, Reply};
use crate::group::records::{Partitions, ShareRecord};
use crate::group::types::{ExplainedError, GroupError, ShareGroupDescription, SharePartitions};
use millrace_model::IntoOrdered as _;
use std::sync::Arc;

impl GroupMachine {
    pub(in crate::group) fn share_group_mut(&mut self, id: &str) -> Option<&mut ShareGroup> {
        match &mut self.groups.get_mut(id)?.kind {
            Kind::Share(group) => Some(group),
            _ => None,
        }
    }

    /// Applies a record from the log.
    pub(in crate::group) fn apply_to_share_group(&mut self, id: &Arc<str>, record: ShareRecord, now: Now) {
        if self.share_group_mut(id).is_none() && !record.is_tombstone() {
            self.groups.entry(Arc::clone(id)).or_insert_with(|| Group::new(now.wall)).kind =
                Kind::Share(Box::default());
        }
        if self.share_group_mut(id).is_some_and(|group| !group.apply(record)) {
            self.forget(id, now);
        }
    }

    pub(in crate::group) fn describe_share(&self, id: &str) -> Result<ShareGroupDescription, ExplainedError> {
        if id.is_empty() {
            return Err(GroupError::InvalidGroupId.into());
        }
        let group = self.existing_share_group(id)?;
        let members = group.members.iter().map(|(id, member)| member.describe(id)).collect();
        Ok(ShareGroupDescription { state: group.state(), epoch: group.epoch, members })
    }

    pub(in crate::group) fn share_partitions(
        &mut self,
        token: Token,
        id: &Arc<str>,
        request: SharePartitions,
    ) -> GroupStep {
        match self.change_partitions(id, request) {
            Ok((records, partitions)) => store(id, records, [(token, Reply::SharePartitions(Ok(partitions)))]),
            Err(error) => GroupStep::reply(token, Reply::SharePartitions(Err(error))),
        }
    }

    /// Returns the records for a request, and the partitions of the group before it.
    fn change_partitions(
        &mut self,
        id: &str,
        request: SharePartitions,
    ) -> Result<(Vec<ShareRecord>, Partitions), ExplainedError> {
        if id.is_empty() || id.len() > i16::MAX as usize {
            return Err(GroupError::InvalidGroupId.into());
        }
        match (self.share_group_mut(id), &request) {
            (Some(group), SharePartitions::Initialized(partitions)) => add(&mut group.initialized, partitions),
            (Some(group), SharePartitions::Remove(_)) => group.doubt_states(),
            _ => {}
        }
        let (image, new) = (self.images.image(), ShareGroup { epoch: 1, ..ShareGroup::default() });
        let group = match request {
            SharePartitions::Add(_) => self.share_group(id)?.unwrap_or(&new),
            _ => self.existing_share_group(id)?,
        };
        let records = match request {
            SharePartitions::List | SharePartitions::Initialized(_) => Vec::new(),
            _ if !group.is_empty() => {
                return Err(ExplainedError::new(GroupError::NonEmptyGroup, "The group is not empty."));
            }
            SharePartitions::Add(added) => {
                // Otherwise the other partitions of these topics would later seem to have been added.
                let whole =
                    added.keys().filter_map(|id| Some(all_partitions(&image, image.topic_by_id(*id)?))).into_map();
                [epoch_record(group.epoch)].into_iter().chain(group.with_partitions(&whole, &image)).collect()
            }
            SharePartitions::Remove(topics) if topics.is_empty() => Vec::new(),
            SharePartitions::Remove(topics) => {
                let mut rest = group.partitions.clone();
                rest.retain(|topic, _| !topics.contains(topic));
                vec![partitions_record(&rest, &group.added, &image)]
            }
        };
        let mut partitions = group.partitions.clone();
        partitions.retain(|topic, _| !image.was_deleted(*topic));
        Ok((records, partitions))
    }
}
