//! The outputs that a plugin names for single records. The broker appends each of them to the `outputs` of the attachment before it writes
//! there, so rights, links and erasure treat it like one from the topic file.

use crate::{ApplyError, Attachment, Image, Response, Topic, check_topic_name};
use millrace_model::{Message, TopicId, message};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use thiserror::Error;

/// The header in which a plugin names the topic of its result.
pub const OUTPUT_HEADER: &str = "millrace.output";

/// The topics that the results of an attachment may name. Its first output gets those that name none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoutedOutputs {
    /// The name of such a topic, with `*` in place of the value of the header.
    pub pattern: String,
    /// The maximum number of such topics.
    pub max: u32,
}

/// The header [`OUTPUT_HEADER`] of a result names no ordinary topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the header {OUTPUT_HEADER} gives no valid topic name; it may have letters, digits, '.', '_' and '-'")]
pub struct InvalidOutputHeader;

impl RoutedOutputs {
    /// Returns the topic for a value of the header.
    ///
    /// # Errors
    /// Fails if that is no name of an ordinary topic.
    pub fn topic(&self, value: &[u8]) -> Result<String, InvalidOutputHeader> {
        let name = self.pattern.replacen('*', &String::from_utf8_lossy(value), 1);
        if !value.is_empty() && check_topic_name(&name).is_ok() && !name.starts_with("__") {
            return Ok(name);
        }
        Err(InvalidOutputHeader)
    }

    /// Returns true if some value of the header gives this name.
    pub fn matches(&self, name: &str) -> bool {
        let (start, end) = self.pattern.split_once('*').unwrap_or_default();
        name.strip_prefix(start).and_then(|rest| rest.strip_suffix(end)).is_some_and(|value| !value.is_empty())
    }
}

impl Attachment {
    /// Returns the topics that its results may name, if there are any.
    pub fn routed(&self) -> Option<&RoutedOutputs> {
        self.follow.as_ref()?.routed.as_ref()
    }

    /// Returns the outputs that its topic file names.
    pub fn outputs_in_file(&self) -> &[String] {
        self.outputs.get(..1).filter(|_| self.routed().is_some()).unwrap_or(&self.outputs)
    }

    /// Returns the outputs that its results have named.
    pub fn routed_outputs(&self) -> &[String] {
        self.outputs.get(self.outputs_in_file().len()..).unwrap_or_default()
    }

    /// Takes over the routed outputs of the attachment that it replaces: the one with its name, or else with its first output. They still have
    /// its records, so they must get its tombstones.
    pub fn inherit_routed_outputs(&mut self, present: &[Self]) {
        let routing = || present.iter().filter(|other| other.routed().is_some());
        let namesake = routing().find(|other| self.follow.as_ref().is_some_and(|follow| other.is_step(&follow.name)));
        if let Some(before) = namesake.or_else(|| routing().find(|other| other.outputs.first() == self.outputs.first()))
        {
            self.add_routed_outputs(before.routed_outputs());
        }
    }

    /// Appends those of these topics that fit its pattern and that it lacks.
    fn add_routed_outputs(&mut self, names: &[String]) {
        for name in names {
            if self.routed().is_some_and(|routed| routed.matches(name)) && !self.outputs.contains(name) {
                self.outputs.push(name.clone());
            }
        }
    }
}

impl Image {
    pub(crate) fn add_outputs(&mut self, id: TopicId, step: &str, names: &[String]) -> Result<Response, ApplyError> {
        let topic = Arc::clone(self.existing_topic(id)?);
        let checked = names.iter().try_for_each(|name| self.check_output(&topic.name, name));
        checked.map_err(|error| ApplyError::request(Message::of(&error)))?;
        self.change_outputs(&topic, |attachment| {
            if attachment.is_step(step) {
                attachment.add_routed_outputs(names);
            }
        });
        let fits = |it: &Attachment| it.routed().is_some_and(|routed| it.routed_outputs().len() <= routed.max as usize);
        match self.topic_by_id(id).is_some_and(|topic| topic.attachments.iter().any(|it| it.is_step(step) && fits(it)))
        {
            true => Ok(Response::Done),
            false => Err(ApplyError::request(message!("the plugin {step} cannot have further outputs"))),
        }
    }

    /// Takes deleted topics from the attachments whose results have named them.
    pub(crate) fn remove_routed_outputs(&mut self, names: &BTreeSet<String>) {
        let has_named = |it: &Attachment| it.routed_outputs().iter().any(|output| names.contains(output));
        let is_writer =
            |topic: &&Arc<Topic>| topic.attachments.iter().chain(&topic.previous_attachments).any(has_named);
        let writers: Vec<_> = self.topics().filter(is_writer).cloned().collect();
        for topic in writers {
            self.change_outputs(&topic, |attachment| {
                let routed = attachment.outputs.split_off(attachment.outputs_in_file().len());
                attachment.outputs.extend(routed.into_iter().filter(|output| !names.contains(output)));
            });
        }
    }

    /// Changes the outputs of a topic's attachments. That is no new generation, and a rollback does not undo it.
    fn change_outputs(&mut self, before: &Topic, change: impl Fn(&mut Attachment)) {
        let mut topic = before.clone();
        topic.attachments.iter_mut().chain(&mut topic.previous_attachments).for_each(change);
        self.keep_links(self.links_of_topic(before), &self.links_of_topic(&topic));
        self.put_topic(Arc::new(topic));
    }
}
