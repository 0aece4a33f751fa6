//! Pauses, resumes and resets the query of a topic. A command for any of its steps applies to all.

use super::PluginService;
use millrace_access::{Caller, Operation, Right};
use millrace_control::rollout::confirm;
use millrace_control::{BEFORE_START, ControlError};
use millrace_metadata::{Command, FollowAction, QueryChange, StartAt, Topic};
use std::collections::BTreeSet;

impl PluginService {
    /// Returns the command for the query of a topic, if `name` is one of its steps. The caller may alter the topic.
    pub(crate) fn query_command(
        &self,
        caller: &Caller,
        (topic, name): (&Topic, &str),
        action: FollowAction,
    ) -> Result<Option<Command>, ControlError> {
        let Some(query) = topic.query().filter(|it| it.task_of(name).is_some() && topic.chain_of(name).is_empty())
        else {
            return Ok(None);
        };
        if query.from != StartAt::Beginning && matches!(action, FollowAction::Reset(to) if to != StartAt::Now) {
            let right = |source| Right::topic(Operation::Read, source).needed_for(BEFORE_START);
            self.guard.require(caller, &Vec::from_iter(query.sources().into_iter().map(right)))?;
        }
        Ok(Some(Command::Query { topic: topic.id, change: QueryChange::Control(action) }))
    }

    /// Waits until a change of the query of a topic is in force for all its steps.
    pub(super) async fn confirm_query(&self, name: &str) -> Result<(), ControlError> {
        let (image, topic) = (self.metadata.image(), self.metadata.topic(name)?);
        let inputs = BTreeSet::from_iter(image.query_steps(&topic).iter().map(|(input, ..)| input.id));
        confirm(&*self.metadata, &*self.store, inputs.into_iter().collect()).await
    }
}
