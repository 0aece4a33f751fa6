//! The readers of topics: consumer groups, queues, plugins at the follow stage and sinks.
//!
//! All of them keep their offsets in a group, and `control/stats/accounts.rs` takes the same account of each. The routes for groups show it, and
//! the [watch](GroupService::watch) turns it into problems and metrics.

mod losses;
mod progress;
mod watch;

use crate::GroupService;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{PageQuery, TopicReader};
use millrace_control::requests::existing;
use millrace_control::{ControlError, PartialPage, required};

impl GroupService {
    /// Returns a part of the readers of a topic and of its views, as far as the caller may describe their groups and the views.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn readers_of(
        &self,
        caller: &Caller,
        name: &str,
        page: &PageQuery,
    ) -> Result<PartialPage<TopicReader>, ControlError> {
        self.guard.authorize_topic(caller, Operation::Describe, name)?;
        let image = self.metadata.image();
        let stats = required(&self.stats)?;
        let topic = existing(&image, name)?;
        let all = stats.all_readers(&image).await;
        let mut readers = all.of(&image, topic);
        readers.retain(|it| {
            self.guard.may(caller, Operation::Describe, Resource::group(&it.group))
                && self.guard.may_topic(caller, Operation::Describe, &it.topic)
        });
        Ok((page.select(readers, |it| &it.group), all.unanswered))
    }
}
