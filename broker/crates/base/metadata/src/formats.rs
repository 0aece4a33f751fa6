//! The topic configs that say which schemas the records have. Nodes of metadata version 10 and before do not know them.

use crate::{Command, Image, MetadataVersion, Topic};
use std::collections::BTreeMap;

/// The configs that a view can have: the format of keys and that of values.
pub const VIEW_KEYS: [&str; 2] = ["millrace.key.format", "millrace.value.format"];

fn is_about_schemas(key: &str) -> bool {
    key.starts_with("millrace.") || key.starts_with("confluent.")
}

impl Command {
    /// Returns a topic config about schemas that it sets.
    fn schema_config(&self) -> Option<&String> {
        match self {
            Self::CreateTopics { topics } => {
                topics.iter().flat_map(|it| it.config.keys()).find(|key| is_about_schemas(key))
            }
            Self::SetTopicConfig { set, .. } => set.keys().find(|key| is_about_schemas(key)),
            Self::All(commands) => commands.iter().find_map(Self::schema_config),
            _ => None,
        }
    }
}

impl Image {
    /// Returns the reason if a command must not be proposed yet. The state machine cannot refuse it, because that of an earlier release stores any
    /// config. Its node would then ignore all configs of the topic.
    pub fn too_early_for(&self, command: &Command) -> Option<String> {
        let version = self.version;
        if version >= MetadataVersion::V12 {
            return None;
        }
        let (key, needed) = match command.queue_config_of_v12() {
            Some(key) => (key, MetadataVersion::V12),
            None if version == MetadataVersion::V11 => return None,
            None => (command.schema_config()?.as_str(), MetadataVersion::V11),
        };
        Some(format!(
            "the config {key} needs metadata version {needed}, and the cluster has {version}; upgrade it first"
        ))
    }

    /// Returns true if a change of the configs of a view has only its formats.
    pub(crate) fn changes_formats(&self, view: &Topic, set: &BTreeMap<String, Option<String>>) -> bool {
        let mut keys = set.keys().chain(view.config.keys()).peekable();
        self.version >= MetadataVersion::V11
            && keys.peek().is_some()
            && keys.all(|key| VIEW_KEYS.contains(&key.as_str()))
    }
}
