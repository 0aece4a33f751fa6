//! The committed offset of an attachment, and the producer that may commit the next one with its outputs.
//!
//! The offset belongs to a consumer group, so Kafka's tools and the metrics show the lag of the attachment.

use crate::progress::Progress;
use crate::{FollowError, VersionHistory};
use millrace_client::{GroupOffset, PendingOffsets, Producer};
use millrace_metadata::Command;
use millrace_model::{LeaderEpoch, Offset, PartitionId};
use millrace_topic_io::TopicIo;
use std::sync::Arc;

/// Identifies the committed offset of an attachment in a partition.
#[derive(Clone, Debug)]
pub(crate) struct OffsetKey {
    /// The consumer group.
    pub group: String,
    /// The topic's name.
    pub topic: Arc<str>,
    pub partition: i32,
    /// The index of the command that added the attachment. Offsets of earlier attachments with the same name do not
    /// count.
    pub since: u64,
    /// The leader epoch of the partition under which the task runs. It is committed with the offset.
    pub epoch: LeaderEpoch,
}

/// The committed offset and the producer of a task that has fenced the earlier ones.
#[derive(Debug)]
pub(crate) struct Claim {
    pub producer: Producer,
    /// The offset as the task has found it, if there was one, with the leader epoch under which it was committed.
    pub found: Option<(Offset, LeaderEpoch)>,
    /// The versions that are committed with each offset.
    pub history: VersionHistory,
    /// The times that are committed with each offset.
    pub progress: Progress,
}

impl OffsetKey {
    /// Returns the transactional id of the task.
    fn transactional_id(&self) -> String {
        format!("{}/{}", self.group, self.partition)
    }

    /// Fences the earlier tasks, and reads the committed offset.
    ///
    /// The producer epoch fences the producer before it, but a former leader could get a new one. So the caller must
    /// soon commit an offset that has another leader epoch again.
    ///
    /// # Errors
    /// Fails if the task of a later leader has committed.
    pub async fn claim(&self, io: &TopicIo) -> Result<Claim, FollowError> {
        // Without this first look, each attempt of a former leader would abort a transaction of its successor.
        self.committed(io, PendingOffsets::Ignore).await?;
        let producer = Producer::transactional(&io.client, &self.transactional_id()).await?;
        let saved = self.committed(io, PendingOffsets::Fail).await?;
        let history = saved.as_ref().map(|saved| VersionHistory::parse(&saved.metadata).1).unwrap_or_default();
        let progress = saved.as_ref().map(|saved| Progress::parse(&saved.metadata)).unwrap_or_default();
        let found = saved.map(|saved| (Offset::new(saved.offset), saved.leader_epoch));
        Ok(Claim { producer, found, history, progress })
    }

    /// Commits the open transaction with a new offset.
    pub async fn commit(&self, claim: &mut Claim, offset: Offset) -> Result<(), FollowError> {
        let offset = GroupOffset {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset: offset.get(),
            leader_epoch: self.epoch,
            metadata: format!("{}{}{}", self.since, claim.history, claim.progress),
        };
        Ok(claim.producer.commit_with(&self.group, &[offset]).await?)
    }

    async fn committed(&self, io: &TopicIo, pending: PendingOffsets) -> Result<Option<GroupOffset>, FollowError> {
        let wanted = [(Arc::clone(&self.topic), self.partition)];
        let Some(saved) = io.client.group_offsets(&self.group, Some(&wanted), pending).await?.pop() else {
            return Ok(None);
        };
        let (since, _) = VersionHistory::parse(&saved.metadata);
        if since > Some(self.since) && io.cluster.live_controller().is_none() {
            return Err(FollowError::ResetWithoutController);
        }
        if since != Some(self.since) {
            return Ok(None);
        }
        if saved.leader_epoch > self.epoch && !self.is_of_current_leader(io).await {
            return Err(FollowError::TakenOver(saved.leader_epoch));
        }
        Ok(Some(saved))
    }

    /// Returns true if the controller confirms the leader epoch. An offset can have a higher one after the metadata was
    /// recovered from an old copy.
    async fn is_of_current_leader(&self, io: &TopicIo) -> bool {
        io.cluster.propose(Command::BARRIER).await.is_ok()
            && (io.cluster.image().topic(&self.topic))
                .and_then(|topic| topic.partition(PartitionId::new(self.partition)))
                .is_some_and(|partition| partition.leader_epoch == self.epoch)
    }
}

/// Commits an offset in the first partition of a topic, as the task of the leader with this epoch would.
#[cfg(feature = "testing")]
pub async fn commit_as_leader(io: &TopicIo, topic: &str, epoch: LeaderEpoch) -> Result<(), FollowError> {
    let key = OffsetKey { group: "task".to_owned(), topic: topic.into(), partition: 0, since: 1, epoch };
    key.commit(&mut key.claim(io).await?, Offset::ZERO).await
}
