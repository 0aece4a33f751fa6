//! Makes one command of a plan, which takes effect only if what the planner has seen and checked still holds.
//!
//! Each node plans with its own image, so two plans can be valid alone and not together.

use super::Plan;
use millrace_metadata::{Command, ConfigOf, Image, Precondition};
use millrace_model::TopicId;
use std::collections::BTreeSet;

impl Plan {
    /// Returns the command of a plan that was made for this image.
    pub fn command(&self, image: &Image) -> Command {
        let changed: BTreeSet<_> = self.commands.iter().flat_map(topics).collect();
        let unchanged = changed.iter().filter_map(|id| image.topic_by_id(*id)).flat_map(|topic| {
            let generation = Precondition::Generation { topic: topic.id, generation: topic.generation };
            [
                Command::Expect(generation),
                Command::ExpectConfig { of: ConfigOf::Topic(topic.id), configs: topic.config.clone() },
            ]
        });
        let valid = changed.iter().copied().map(Precondition::Links).map(Command::Expect);
        Command::All(unchanged.chain(self.commands.iter().cloned()).chain(valid).collect())
    }
}

/// Returns the topics that a command of a plan creates or changes.
fn topics(command: &Command) -> Vec<TopicId> {
    match command.without_override() {
        Command::CreateTopics { topics } => topics.iter().map(|topic| topic.id).collect(),
        Command::CreatePartitions { topics } => topics.iter().map(|more| more.topic).collect(),
        Command::SetTopicConfig { topic, .. }
        | Command::SetAttachments { topic, .. }
        | Command::Query { topic, .. } => vec![*topic],
        _ => Vec::new(),
    }
}
