//! The commands for plugins that are attached to topics.

pub mod logs;
pub mod operate;
pub mod state;
pub mod top;

use clap::Args;
use itertools::Itertools as _;
use millrace_api::{AttachmentInfo, TopicInfo};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::steps::{FileStep, no_topic, pipelines};
use millrace_metadata::{Follow, topic_of_file};

/// A plugin at the follow stage.
#[derive(Clone, Debug, Args)]
pub struct FollowerName {
    /// The topic whose file has the plugin
    pub topic: String,
    /// The name of the plugin, if the topic has several
    #[arg(long)]
    pub name: Option<String>,
}

impl FollowerName {
    /// Returns the options of the plugin among those of its topic. It must be one for which `fits` is true; `kind` describes those.
    fn find(&self, plugins: &[AttachmentInfo], kind: &str, fits: fn(&Follow) -> bool) -> Result<Follow, CliError> {
        let topic = &self.topic;
        let all: Vec<_> = plugins.iter().filter_map(|plugin| plugin.follow.clone()).filter(fits).collect();
        let found = match (&self.name, all.as_slice()) {
            (_, []) => return Err(CliError::not_found(format!("{topic} has no plugin {kind}"))),
            (None, [only]) => Some(only),
            (name, all) => all.iter().find(|follow| Some(&follow.name) == name.as_ref()),
        };
        found.cloned().ok_or_else(|| {
            let names = all.iter().map(|follow| follow.name.as_str()).join(", ");
            let error = match &self.name {
                Some(name) => format!("{topic} has no plugin {name} {kind}, only these: {names}"),
                None => format!("{topic} has these plugins {kind}: {names}"),
            };
            CliError::new(error).next("choose one with --name NAME")
        })
    }

    /// Returns a step of the topic's query, if that is meant. `topics` are those of its file.
    fn query_step(&self, topics: &[TopicInfo]) -> Option<String> {
        let topic = topics.iter().find(|topic| topic.name == self.topic)?;
        let is_plugin = |name: &String| topic.plugins.iter().flat_map(|it| &it.follow).any(|it| it.name == *name);
        let mut names = topic.query.as_ref()?.steps.iter().map(|step| &step.name);
        names.find(|name| !is_plugin(name) && self.name.as_ref().is_none_or(|chosen| chosen == *name)).cloned()
    }

    /// Returns the topic to which the plugin is attached, and its name. `steps` are those of its file. If that has one
    /// pipeline, its first step needs no name.
    fn locate(&self, steps: &[FileStep]) -> Result<(String, String), CliError> {
        let wanted = self.topic.as_str();
        let steps_of_topic = steps.iter().filter(|it| it.topic == wanted || topic_of_file(&it.topic) == wanted);
        let plugins = Vec::from_iter(steps_of_topic.clone().map(|it| it.plugin.clone()));
        if self.name.is_none()
            && let [only] = pipelines(steps, wanted).as_slice()
            && let Some(first) = only.first()
        {
            return Ok((first.topic.clone(), first.name().unwrap_or_default().to_owned()));
        }
        let name = self.find(&plugins, "at the follow stage", |_| true)?.name;
        let namesakes = steps_of_topic.filter(|it| it.name() == Some(name.as_str()));
        let topics = Vec::from_iter(namesakes.map(|it| it.topic.as_str()));
        let topic = match topics.as_slice() {
            [only] => *only,
            several if several.contains(&wanted) => wanted,
            several => {
                let error = CliError::new(format!("{wanted} has several plugins with the name {name}"));
                return Err(error.next(format!("name one of their topics instead: {}", several.join(", "))));
            }
        };
        Ok((topic.to_owned(), name))
    }
}

/// Returns a topic with its plugins.
pub fn find_topic(name: &str, connection: &Connection) -> Result<TopicInfo, CliError> {
    let topics = Client::new(connection)?.topics()?;
    topics.into_iter().find(|topic| topic.name == name).ok_or_else(|| no_topic(name))
}

/// Returns the topic that stores the records of this one: itself, or the source of a view.
///
/// # Errors
/// Fails if the broker has hidden the source from the caller.
pub fn stored_in(topic: &TopicInfo) -> Result<&str, CliError> {
    match topic.view_of.as_deref() {
        Some(millrace_secrets::HIDDEN) => {
            let error = CliError::new(format!("the command needs READ on the source of the view {}", topic.name));
            Err(error.next("ask an administrator for the right, or use other credentials"))
        }
        source => Ok(source.unwrap_or(&topic.name)),
    }
}
