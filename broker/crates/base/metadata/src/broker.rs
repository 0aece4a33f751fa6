//! Brokers and their registrations.

use millrace_model::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The advertised address of a listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// What a broker sends when it registers with the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistration {
    /// Its node id.
    pub id: NodeId,
    /// The advertised host of its first listener, to which clients connect.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// The advertised addresses of its listeners by name. Empty if it has only one, with the name `PLAINTEXT`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, Address>,
    /// Its rack, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// The id of its data directory. It distinguishes brokers that register with the same node id.
    pub incarnation: Uuid,
    /// The address for the other nodes, `host:port`. `None` on a node without a `[cluster]` table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_address: Option<String>,
    /// Whether the machine lost power since the last registration: records that were not synced may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost_unsynced: bool,
}

/// One process of a broker. Commands that were meant for a former process are recognised by the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BrokerEpoch {
    /// The broker's node id.
    pub id: NodeId,
    /// The epoch of its registration.
    pub epoch: u64,
}

/// Why a topic must come from a file. The stricter reason is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reservation {
    /// The file has plugins, a view or a query.
    Plugins,
    /// The file has a mistake, which may be just what hides its plugins.
    InvalidFile,
}

impl Reservation {
    /// Returns the predicate of a sentence about the file, which has named the topic before.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Plugins => "gives it plugins",
            Self::InvalidFile => "describes it, and has a mistake",
        }
    }
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    /// Its registration.
    #[serde(flatten)]
    pub registration: BrokerRegistration,
    /// Its broker epoch: the index of the command that registered it. It increases with every registration.
    pub epoch: u64,
    /// Whether it is fenced, because it has not opened its logs yet, has shut down, cannot write its disk, or the controller has not heard
    /// from it. Its replicas can neither lead nor enter an in-sync set, and it gets new replicas only if there are too few other brokers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fenced: bool,
    /// Whether an administrator has drained it. No replicas move to it, and it gets those of new partitions only if there are too few other brokers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
    /// Whether all its data directories are cordoned (KIP-1066). It keeps its replicas, and gets no others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cordoned: bool,
    /// The epoch of its last process that was unfenced. That process had the metadata up to this index on its disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_at: Option<u64>,
    /// The topics that its files reserve. No client creates one of them. Needs metadata version 14.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reserved: BTreeMap<String, Reservation>,
}

impl Broker {
    /// Returns its node id.
    pub const fn id(&self) -> NodeId {
        self.registration.id
    }

    /// Returns the node id and the epoch.
    pub const fn broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch { id: self.registration.id, epoch: self.epoch }
    }

    /// Returns true if replicas can move to it.
    pub(crate) const fn takes_replicas(&self) -> bool {
        !self.fenced && !self.drained && !self.cordoned
    }

    /// Returns false if it has registered another address for the other nodes.
    pub fn has_node_address(&self, address: &str) -> bool {
        self.registration.node_address.as_deref().is_none_or(|registered| registered == address)
    }

    /// Returns the rack, if it has one.
    pub fn rack(&self) -> Option<&str> {
        self.registration.rack.as_deref()
    }

    /// Returns the advertised host and port of the listener with this name, if the broker has one. `None` asks for its first listener.
    pub fn address(&self, listener: Option<&str>) -> Option<(&str, u16)> {
        let (first, named) = ((self.host(), self.port()), &self.registration.listeners);
        match listener {
            None => Some(first),
            Some(name) if named.is_empty() => (name == "PLAINTEXT").then_some(first),
            Some(name) => named.get(name).map(|address| (address.host.as_str(), address.port)),
        }
    }

    /// Returns the advertised host of its first listener.
    pub fn host(&self) -> &str {
        &self.registration.host
    }

    /// Returns the advertised port of its first listener.
    pub const fn port(&self) -> u16 {
        self.registration.port
    }
}
