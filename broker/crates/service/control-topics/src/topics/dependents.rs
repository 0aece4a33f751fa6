//! What the deletion of a topic does to others, and the check that this has not changed since it was shown.

use super::{TopicService, existing};
use millrace_access::{Caller, Operation};
use millrace_api::{ExpectQuery, Revision};
use millrace_control::ControlError;
use millrace_control::requests::require_revision;
use millrace_metadata::{Conflict, DependentPart, Image, Topic, topic_of_file};
use millrace_model::{IntoOrdered as _, message};
use serde_json::json;

impl TopicService {
    /// Returns a sentence for each dependent of a topic. It names only those whose files the caller may see.
    pub(super) fn dependents(&self, caller: &Caller, image: &Image, topic: &Topic) -> Vec<String> {
        let all = image.dependents(&[topic.id]).into_iter().map(|Conflict { dependent, .. }| dependent).into_set();
        let mut sentences = Vec::new();
        for dependent in all {
            let is_visible = self.guard.may_topic(caller, Operation::DescribeConfigs, topic_of_file(&dependent.topic));
            sentences.push(match dependent.part {
                _ if !is_visible => "a view, a query or a plugin that you may not see stops".to_owned(),
                DependentPart::View => format!("{dependent} is deleted"),
                _ => format!("{dependent} stops until its file is applied again"),
            });
        }
        sentences
    }

    /// Checks that a topic still has the revision of an earlier description, if a request names one.
    ///
    /// # Errors
    /// Fails if the topic is gone, is another one of the same name, or has other dependents.
    pub fn require_revision(&self, caller: &Caller, name: &str, expected: &ExpectQuery) -> Result<(), ControlError> {
        if expected.expect.is_none() {
            return Ok(());
        }
        self.guard.authorize_topic(caller, Operation::Describe, name)?;
        let image = self.metadata.image();
        let topic = existing(&image, name)?;
        let present = revision(topic, &self.dependents(caller, &image, topic));
        require_revision(expected, &present, &message!("the topic {name} or what depends on it"))
    }
}

/// Returns the revision of a topic with its dependents.
pub(super) fn revision(topic: &Topic, dependents: &[String]) -> Revision {
    Revision::of(&json!([topic.id.get().to_string(), dependents]))
}
