//! The configs that decide elections, and so must be the same on all nodes (KIP-966). Needs metadata version 14.
//!
//! Each node reports what its file has. The configs of the cluster follow the files, unless a command has set them. While the files
//! differ, the safest value holds.

use crate::replicas::{MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION};
use crate::{ApplyError, Image, MetadataVersion, Response};
use millrace_model::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The keys of a node file that hold for the whole cluster.
pub const SHARED_CONFIGS: [&str; 2] = [MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION];

type Configs = BTreeMap<String, String>;

/// Where the values of the [`SHARED_CONFIGS`] come from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeConfigs {
    /// What the file of each node has.
    pub(crate) files: BTreeMap<NodeId, Configs>,
    /// The keys that a command has set.
    chosen: BTreeSet<String>,
}

/// Returns the value that the cluster has without a file or a command. Kafka's tools expect `min.insync.replicas` among its configs.
fn default_of(key: &str) -> Option<&'static str> {
    (key == MIN_INSYNC_REPLICAS).then_some("1")
}

impl NodeConfigs {
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.chosen.is_empty()
    }

    /// Returns the safest value that a file has, or else the default.
    fn value_of(&self, key: &str) -> Option<&str> {
        let values = self.files.values().filter_map(|file| file.get(key)).map(String::as_str);
        let safest = if key == MIN_INSYNC_REPLICAS {
            values.max_by_key(|value| value.trim().parse::<u32>().ok())
        } else {
            values.min_by_key(|value| value.trim().eq_ignore_ascii_case("true"))
        };
        safest.or_else(|| default_of(key))
    }
}

impl Image {
    /// Returns the [`SHARED_CONFIGS`] in the file of a node, if it has reported them.
    pub fn node_file_configs(&self, node: NodeId) -> Option<&BTreeMap<String, String>> {
        self.node_configs.files.get(&node)
    }

    /// Applies a command that sets configs of the cluster. The files no longer decide those that it names.
    pub(crate) fn choose_cluster_config(
        &mut self,
        set: &BTreeMap<String, Option<String>>,
        replace: bool,
    ) -> Result<Response, ApplyError> {
        let mut set = set.clone();
        for key in SHARED_CONFIGS.into_iter().filter(|_| self.version >= MetadataVersion::V14) {
            let sources = Arc::make_mut(&mut self.node_configs);
            match set.get(key) {
                // A request that replaces all configs has to repeat those that it does not mean.
                Some(Some(value)) if replace && self.config.get(key) == Some(value) => {}
                Some(Some(_)) => drop(sources.chosen.insert(key.to_owned())),
                None if !replace => {}
                Some(None) | None => {
                    sources.chosen.remove(key);
                    set.insert(key.to_owned(), sources.value_of(key).map(str::to_owned));
                }
            }
        }
        self.set_cluster_config(&set, replace)
    }

    /// Records what the file of a node has. `None` forgets a node that has left.
    pub(crate) fn set_node_file(&mut self, node: NodeId, configs: Option<&Configs>) -> Result<Response, ApplyError> {
        if self.node_configs.files.get(&node) == configs {
            return Ok(Response::Done);
        }
        let before = Arc::clone(&self.node_configs);
        let files = &mut Arc::make_mut(&mut self.node_configs).files;
        files.remove(&node);
        files.extend(configs.map(|configs| (node, configs.clone())));

        let mut set = BTreeMap::new();
        for key in SHARED_CONFIGS.into_iter().filter(|key| !before.chosen.contains(*key)) {
            // Any other value is from before version 14, and a command may have set it. It stays until the files have it, too.
            let present = self.config.get(key).map(String::as_str);
            if [None, default_of(key), before.value_of(key)].contains(&present) {
                set.insert(key.to_owned(), self.node_configs.value_of(key).map(str::to_owned));
            }
        }
        self.set_cluster_config(&set, false)
    }
}
