//! What operators change about attachments at the follow stage. Topic files do not describe it, so applying them does not undo it.

use crate::{ApplyError, Image, MetadataVersion, Response, StartAt, Topic};
use millrace_model::TopicId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// An operator's command for an attachment at the follow stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FollowAction {
    /// It stops processing records.
    Pause,
    /// It continues at its offset.
    Resume,
    /// It begins anew at this record, without state. It remains paused if it is.
    Reset(StartAt),
    /// It continues with the offset and the state that it had before it was removed. They are stored under this index,
    /// which is that of the command that had added or reset it. Needs metadata version 9.
    Continue(u64),
}

/// The result of the commands for an attachment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowControl {
    /// Whether it is paused.
    pub paused: bool,
    /// Where it begins, and in how many partitions, since a reset or since partitions were added. Later ones are read from their beginning.
    pub reset: Option<(StartAt, usize)>,
}

impl Topic {
    /// Returns what operators have set for the attachment with this name.
    pub fn control(&self, name: &str) -> FollowControl {
        self.controls.get(name).copied().unwrap_or_default()
    }
}

impl Image {
    pub(crate) fn control_follower(
        &mut self,
        id: TopicId,
        name: &str,
        action: FollowAction,
    ) -> Result<Response, ApplyError> {
        let mut topic = Topic::clone(self.topic_by_id(id).ok_or(ApplyError::UnknownTopicId { id })?);
        let Some(since) = topic.followed_since.get_mut(name) else {
            return Err(ApplyError::Request {
                reason: format!("{} has no plugin {name:.64} at the follow stage", topic.name),
            });
        };
        let control = topic.controls.entry(name.to_owned()).or_default();
        match action {
            FollowAction::Pause => control.paused = true,
            FollowAction::Resume => control.paused = false,
            FollowAction::Reset(start) => (control.reset, *since) = (Some((start, topic.partitions.len())), self.index),
            FollowAction::Continue(earlier) => {
                self.require(MetadataVersion::V9)?;
                *since = earlier.min(*since);
            }
        }
        self.put_topic(Arc::new(topic));
        Ok(Response::Done)
    }
}
