//! Makes a mirror topic an ordinary topic.

use super::TopicService;
use millrace_access::{Caller, Operation};
use millrace_control::ControlError;
use millrace_control::rollout::confirm;
use millrace_control_plan::promotion;

impl TopicService {
    /// Makes a mirror topic an ordinary topic. It does no harm to repeat this.
    ///
    /// # Errors
    /// Fails if the topic never was a mirror topic. With [`ControlError::Unconfirmed`], the change was made.
    pub async fn promote(&self, caller: &Caller, name: &str) -> Result<(), ControlError> {
        self.guard.authorize_topic(caller, Operation::Alter, name)?;
        let topic = self.metadata.topic(name)?;
        self.metadata.propose(promotion(&topic)?).await?;
        let change = self.guard.changed(caller, "promote", name);
        confirm(&*self.metadata, &*self.store, vec![topic.id]).await?;
        tracing::info!(parent: &change, topic = name, "mirror topic promoted");
        Ok(())
    }
}
