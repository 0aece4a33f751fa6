//! The connectors that are part of the broker. They have no component, and are not in the plugin store.

use crate::{ConnectorSpec, PluginReference};
use millrace_model::ContentHash;

/// The name of the connector that copies topics between clusters.
pub const MIRROR: &str = "mirror";
/// The name of the sink that writes Iceberg tables. A plugin in the plugin store can have this name, too.
pub const ICEBERG: &str = "iceberg";
/// The setting of an Iceberg sink that is `true` if `[iceberg]` in the file of its topic defines it.
pub const IN_TOPIC_FILE: &str = "topic.file";
/// No component has this hash.
const NO_COMPONENT: ContentHash = ContentHash::new([0; 32]);

impl PluginReference {
    /// Returns the plugin of the connector [`MIRROR`].
    pub fn mirror() -> Self {
        Self { name: MIRROR.to_owned(), version: "1.0.0".to_owned(), hash: NO_COMPONENT }
    }

    /// Returns the plugin of the connector [`ICEBERG`]. No plugin in the plugin store can have its version.
    pub fn iceberg() -> Self {
        Self { name: ICEBERG.to_owned(), version: "native".to_owned(), hash: NO_COMPONENT }
    }

    /// Returns true if this is the plugin of the connector [`MIRROR`].
    pub fn is_mirror(&self) -> bool {
        self.hash == NO_COMPONENT && self.name == MIRROR
    }

    /// Returns true if this is the plugin of the connector [`ICEBERG`].
    pub fn is_iceberg(&self) -> bool {
        self.hash == NO_COMPONENT && self.name == ICEBERG
    }

    /// Returns true if this is a connector that is part of the broker.
    pub fn is_native(&self) -> bool {
        self.is_mirror() || self.is_iceberg()
    }
}

impl ConnectorSpec {
    /// Returns the topic or the view whose file defines this connector with `[iceberg]`.
    pub fn iceberg_of(&self) -> Option<&str> {
        let is_in_file = self.plugin.is_iceberg() && self.settings.get(IN_TOPIC_FILE).is_some_and(|it| it == "true");
        self.settings.get("topics").filter(|_| is_in_file).map(String::as_str)
    }
}
