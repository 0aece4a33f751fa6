//! The options of a node. `files/node.rs` reads them.

use crate::cluster::{ClusterTable, Roles};
use crate::document::Located;
use crate::follow::StateLimits;
use crate::log_format::LogFormat;
use itertools::Itertools as _;
use millrace_config::bucket::{BucketOptions, ReadReplicaOptions};
use millrace_config::console::ConsoleSettings;
use millrace_config::kafka_keys::{BrokerKeys, BrokerSettings, TIERED_STORAGE};
use millrace_config::listeners::{Listener, Ports};
use millrace_config::registries::Registries;
use millrace_config::{HostPort, Problem};
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::HostGrants;
use millrace_model::{IntoOrdered as _, NodeId};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The validated options of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeOptions {
    /// The id of the node.
    pub node_id: NodeId,
    /// The listeners for Kafka clients, and the security of all ports.
    pub ports: Ports,
    /// True if ports without authentication are no problem, because everybody who reaches them may use the cluster.
    pub trusted_network: bool,
    /// The address on which HTTP is served.
    pub http: HostPort,
    /// True if `http` was set. If it was not, the node also starts when the default port is in use.
    pub http_required: bool,
    /// The file with the token that HTTP requests must carry.
    pub http_token_file: Option<PathBuf>,
    /// The directory of the logs and the cluster metadata.
    pub data_dir: PathBuf,
    /// More directories for logs.
    pub further_data_dirs: Vec<PathBuf>,
    /// The directory of the topic files, with the place that names it.
    pub topics: Option<Located<PathBuf>>,
    /// More directories with topic files. The node does not apply these, and only reserves their topics.
    pub reserve_topics: Vec<PathBuf>,
    /// The format of the log.
    pub log_format: LogFormat,
    /// The `[cluster]` table. `None` means a single-node cluster.
    pub cluster: Option<ClusterTable>,
    /// The `[plugins]` table.
    pub plugins: PluginsTable,
    /// The `[connectors]` table.
    pub connectors: ConnectorPolicy,
    /// The `[console]` table.
    pub console: ConsoleSettings,
    /// The `[bucket]` table.
    pub bucket: Option<BucketOptions>,
    /// The `[[read-replica]]` tables.
    pub read_replicas: Vec<ReadReplicaOptions>,
    /// The schema registries outside of the cluster.
    pub registries: Registries,
    /// Kafka's broker configs, as the file sets them.
    pub keys: BrokerKeys,
    /// The settings that follow from the keys.
    pub settings: BrokerSettings,
    /// True if a first start may take over the data that Kafka has left. With Kafka's own file, that needs `--take-over`.
    pub may_take_over: bool,
    /// A setting that asks for a login, while a port lets clients in without one. The node then does not start.
    pub ignored_login: Option<Problem>,
    /// The entries of Kafka's file that have no effect, or another one than in Kafka.
    pub warnings: Vec<Problem>,
}

impl NodeOptions {
    /// Returns the roles of this node in its cluster.
    pub fn roles(&self) -> Roles {
        self.cluster.as_ref().map_or(Roles::ALL, |cluster| cluster.roles)
    }

    /// Returns the values of the Kafka configs that options of the node determine, for DescribeConfigs.
    pub fn kafka_configs(&self) -> BTreeMap<&'static str, String> {
        let rack = self.cluster.as_ref().and_then(|cluster| cluster.rack.clone());
        let dirs = std::iter::once(&self.data_dir).chain(&self.further_data_dirs);
        let list = |address: fn(&Listener) -> &HostPort| {
            self.ports.clients.iter().map(|it| format!("{}://{}", it.port.name, address(it))).join(",")
        };
        let mut configs = [
            ("node.id", self.node_id.to_string()),
            ("broker.id", self.node_id.to_string()),
            ("listeners", list(|listener| &listener.listen)),
            ("advertised.listeners", list(|listener| &listener.advertised)),
            ("log.dirs", dirs.map(|dir| dir.display().to_string()).join(",")),
            ("log.dir", self.data_dir.display().to_string()),
            ("process.roles", self.roles().name().to_owned()),
        ]
        .into_map();
        configs.extend(rack.map(|rack| ("broker.rack", rack)));
        if self.bucket.is_some() && self.keys.tiered_storage().is_none() {
            configs.insert(TIERED_STORAGE, "true".to_owned());
        }
        configs
    }
}

/// The `[plugins]` table of a node file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PluginsTable {
    /// The memory limit of all plugin instances together, in bytes.
    pub memory: u64,
    /// The memory for states and tables.
    pub state: StateLimits,
    /// The number of threads that run guest code. `None` is the number of cores.
    pub threads: Option<usize>,
    /// Whether plugins may be granted the clock and random numbers.
    pub host_grants: HostGrants,
}
