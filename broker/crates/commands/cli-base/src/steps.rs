//! The plugins of a topic file, on whichever of its topics they are attached.

use crate::client::{Client, Connection};
use crate::error::CliError;
use millrace_api::{AttachmentInfo, TopicInfo};
use millrace_metadata::{Follow, REPARTITION_PREFIX, query_of_internal, topic_of_file};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

/// A plugin of a topic file.
#[derive(Clone, Debug)]
pub struct FileStep {
    /// The topic to which it is attached: that of the file, or an internal one.
    pub topic: String,
    /// The plugin.
    pub plugin: AttachmentInfo,
}

impl FileStep {
    /// Returns the plugins of these topics.
    pub fn all(topics: &[TopicInfo]) -> Vec<Self> {
        let mut all = Vec::new();
        for topic in topics {
            all.extend(topic.plugins.iter().map(|plugin| Self { topic: topic.name.clone(), plugin: plugin.clone() }));
        }
        all
    }

    /// Returns its name at the follow stage.
    pub fn name(&self) -> Option<&str> {
        self.plugin.follow.as_ref().map(|follow| follow.name.as_str())
    }

    /// Returns true if it is attached to an internal topic.
    pub fn is_internal(&self) -> bool {
        self.topic.starts_with(REPARTITION_PREFIX)
    }

    /// Returns true if it is an aggregate.
    pub fn has_state(&self) -> bool {
        self.plugin.follow.as_ref().is_some_and(|follow| follow.state_bytes.is_some())
    }

    /// Returns the topics that it reads besides that of its file.
    pub fn other_inputs(&self) -> impl Iterator<Item = &str> {
        self.copied().filter(|input| *input != topic_of_file(&self.topic))
    }

    fn copied(&self) -> impl Iterator<Item = &str> {
        self.plugin.follow.iter().flat_map(Follow::open_inputs).map(|input| input.topic.as_str())
    }
}

/// Returns a topic, and then the other topics of its file.
pub fn topics_of_file(name: &str, connection: &Connection) -> Result<Vec<TopicInfo>, CliError> {
    let mut topics = Client::new(connection)?.topics()?;
    topics.retain(|topic| topic_of_file(&topic.name) == topic_of_file(name));
    topics.sort_by_key(|topic| topic.name != name);
    if topics.first().is_none_or(|topic| topic.name != name) {
        return Err(no_topic(name));
    }
    Ok(topics)
}

/// Returns the error for a topic that the cluster does not list.
pub fn no_topic(name: &str) -> CliError {
    CliError::not_found(format!("there is no topic {name}")).next("list topics with `millrace topics`")
}

/// Returns the name of a topic, and then those of its internal topics.
pub fn with_internal_topics(name: &str, connection: &Connection) -> Result<Vec<String>, CliError> {
    let names = topics_of_file(name, connection)?.into_iter().map(|topic| topic.name);
    // The steps of a query report under its own topic.
    let names = names.filter(|other| other == name || query_of_internal(other).is_none());
    Ok(names.filter(|other| other == name || topic_of_file(other) == name).collect())
}

/// Returns the plugins on the internal topics of each topic file, in their order, and then which of them are paused.
pub fn behind_internal_topics(topics: &[TopicInfo]) -> BTreeMap<String, Vec<String>> {
    let steps = FileStep::all(topics);
    let internal = Vec::from_iter(topics.iter().filter(|topic| topic.name.starts_with(REPARTITION_PREFIX)));
    let mut all = BTreeMap::new();
    for file in internal.iter().map(|topic| topic_of_file(&topic.name)).into_set() {
        let of_file = pipelines(&steps, file).into_iter().flatten();
        let of_file = of_file.filter(|step| step.is_internal() && topic_of_file(&step.topic) == file);
        let paused = internal.iter().filter(|topic| topic_of_file(&topic.name) == file).flat_map(|topic| &topic.paused);
        let shown = of_file.map(|step| step.plugin.plugin).chain(paused.map(|name| format!("({name} is paused)")));
        all.insert(file.to_owned(), Vec::from_iter(shown));
    }
    for (topic, query) in topics.iter().filter_map(|topic| Some((topic, topic.query.as_ref()?))) {
        all.entry(topic.name.clone())
            .or_default()
            .push(if query.paused { "query (paused)" } else { "query" }.to_owned());
    }
    all
}

/// Returns the pipelines at the follow stage that get the records of a topic. Each has its steps in their order, up to
/// the one whose outputs are not internal.
pub fn pipelines(steps: &[FileStep], topic: &str) -> Vec<Vec<FileStep>> {
    let steps = Vec::from_iter(steps.iter().filter(|step| step.name().is_some()).cloned());
    let chains = Vec::from_iter(steps.chunk_by(|one, next| one.topic == next.topic && one.plugin.outputs.is_empty()));
    let mut all = Vec::new();
    for chain in &chains {
        if !chain.first().is_some_and(|first| first.topic == topic || first.copied().any(|input| input == topic)) {
            continue;
        }
        let mut pipeline = chain.to_vec();
        loop {
            let outputs = pipeline.last().map(|last| last.plugin.outputs.clone()).unwrap_or_default();
            let is_next = |first: &FileStep| {
                first.is_internal()
                    && outputs.contains(&first.topic)
                    && pipeline.iter().all(|it| it.topic != first.topic)
            };
            let Some(next) = chains.iter().find(|next| next.first().is_some_and(is_next)) else { break };
            pipeline.extend_from_slice(next);
        }
        all.push(pipeline);
    }
    all
}
