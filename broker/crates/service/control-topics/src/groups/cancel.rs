//! Cancels a delayed job of a queue.

use super::{GroupService, unknown};
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ErrorKind, JobPosition};
use millrace_control::requests::{existing, refusal};
use millrace_control::{ControlError, required};
use millrace_model::{Message, Offset, PartitionId, message};
use millrace_share::{CancelError, StateKey};

impl GroupService {
    /// Cancels a job that waits for its time, for one share group. The caller needs the rights with which a consumer
    /// would accept the job.
    ///
    /// # Errors
    /// Fails if the group does not read the partition, if no job waits at the offset, and if its leader does not answer.
    pub async fn cancel(&self, caller: &Caller, name: &str, job: &JobPosition) -> Result<(), ControlError> {
        let JobPosition { topic: topic_name, partition, offset } = job;
        self.guard.authorize(caller, Operation::Read, Resource::group(name))?;
        self.guard.authorize(caller, Operation::Read, Resource::topic(topic_name))?;
        let (image, index) = (self.metadata.image(), PartitionId::new(*partition));
        let topic = existing(&image, topic_name)?;
        if image.source(topic).partition(index).is_none() {
            return Err(refusal(ErrorKind::NotFound, message!("the topic {topic_name} has no partition {partition}")));
        }
        let (group, _) = self.find_group(caller, name).await?.ok_or_else(|| unknown(name))?;
        let (queues, key) = (required(&self.queues)?, StateKey { group: name.into(), at: topic.at(index) });
        let subject = message!("the job at {partition}:{offset} of {topic_name}");
        let unconfirmed = |reason: Message| {
            refusal(ErrorKind::Unavailable, message!("{subject} may not be cancelled: {reason}; try again"))
        };
        if !group.is_share() || !queues.has_begun(&key).await.map_err(|error| unconfirmed(Message::of(&error)))? {
            let reason =
                message!("the group {name:.250} does not read partition {partition} of {topic_name} as a queue");
            return Err(refusal(ErrorKind::Conflict, reason));
        }
        queues.cancel(&key, Offset::new(*offset)).await.map_err(|error| match error {
            CancelError::Refused(reason) => {
                refusal(ErrorKind::Conflict, message!("{subject} cannot be cancelled: {reason}"))
            }
            CancelError::Unconfirmed(reason) => unconfirmed(reason),
        })?;
        self.guard.changed(caller, "cancel-job", &format!("{name} {topic_name} {partition}:{offset}"));
        Ok(())
    }
}
