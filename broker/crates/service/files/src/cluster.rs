//! The `[cluster]` table of a node's file: how the nodes of a cluster find each other.
//!
//! ```toml
//! [cluster]
//! listen = "10.0.0.1:9192"             # for the other nodes only
//! advertised = "node-1.example:9192"   # the address that the others connect to; the default is `listen`
//! seeds = ["node-1.example:9192", "node-2.example:9192", "node-3.example:9192"]   # the same list on every node
//! rack = "a"
//! roles = ["broker", "controller"]     # the default: the node has partitions, and a vote in elections of the controller
//! max-metadata-version = 13            # holds a new cluster at this version; the default is the newest version
//! ```

use super::document::Section;
use millrace_config::HostPort;
use millrace_metadata::MetadataVersion;

/// The default address for the other nodes.
pub const DEFAULT_NODE_LISTEN: &str = "127.0.0.1:9192";

/// The roles of a node in its cluster. It has at least one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// It serves clients and has replicas of partitions.
    pub broker: bool,
    /// It has a vote in elections of the controller, and can be elected.
    pub controller: bool,
}

impl Roles {
    /// Both roles.
    pub const ALL: Self = Self { broker: true, controller: true };

    /// Returns the value of Kafka's `process.roles`.
    pub const fn name(self) -> &'static str {
        match (self.broker, self.controller) {
            (true, false) => "broker",
            (false, true) => "controller",
            _ => "broker,controller",
        }
    }

    fn read(section: &Section<'_, '_>) -> Self {
        let Some(texts) = section.texts("roles") else { return Self::ALL };
        let has = |role: &str| texts.value.iter().any(|text| text == role);
        let roles = Self { broker: has("broker"), controller: has("controller") };
        let is_known = texts.value.iter().all(|text| text == "broker" || text == "controller");
        if !is_known || !(roles.broker || roles.controller) {
            section.complain("roles", "write [\"broker\"], [\"controller\"] or both");
            return Self::ALL;
        }
        roles
    }

    /// The seeds form a new cluster, and only they get votes.
    fn check(self, is_seed: bool, section: &Section<'_, '_>) {
        if self != Self::ALL && self.controller != is_seed {
            let reason = match is_seed {
                true => {
                    "the seeds elect the controller, and this node is one of them; add \"controller\", or remove it from the seeds of all nodes"
                }
                false => {
                    "only the seeds have votes, and this node is none of them; add its address to the seeds of all nodes"
                }
            };
            section.complain("roles", reason);
        }
    }
}

/// The `[cluster]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterTable {
    /// The address on which this node serves the other nodes.
    pub listen: HostPort,
    /// The address that the other nodes connect to.
    pub advertised: HostPort,
    /// The addresses at which the cluster can be found. A new cluster is formed by these nodes.
    pub seeds: Vec<HostPort>,
    /// The rack of this node. Replicas of a partition are placed in different racks.
    pub rack: Option<String>,
    /// The roles of this node.
    pub roles: Roles,
    /// The newest metadata version that this node accepts.
    pub max_metadata_version: MetadataVersion,
}

impl ClusterTable {
    /// Reads the table and adds its problems to the document. If there are problems, the result is incomplete or
    /// `None`.
    pub(super) fn read(section: Section<'_, '_>) -> Option<Self> {
        let address = |key| section.text(key).map(|text| parse(&section, key, &text.value));
        let listen = address("listen").unwrap_or_else(|| DEFAULT_NODE_LISTEN.parse().ok());
        let advertised = address("advertised").unwrap_or_else(|| listen.clone());
        if advertised.as_ref().is_some_and(HostPort::is_unspecified) {
            let reason = "the other nodes cannot connect to this address; set advertised = \"HOST:PORT\" in this table";
            section.complain(if section.has("advertised") { "advertised" } else { "listen" }, reason);
        }
        let seeds = Self::seeds(&section);
        let rack = section.text("rack").map(|text| text.value);
        let roles = Roles::read(&section);
        if let (Some(advertised), Some(seeds)) = (&advertised, &seeds) {
            roles.check(seeds.contains(advertised), &section);
        }
        let [oldest, newest] = [MetadataVersion::OLDEST, MetadataVersion::NEWEST].map(|version| version.level().into());
        let level = section.integer::<i16>("max-metadata-version", oldest, newest);
        let version = level.and_then(|level| level.value.try_into().ok());
        let max_metadata_version = version.unwrap_or(MetadataVersion::NEWEST);
        section.finish();
        Some(Self { listen: listen?, advertised: advertised?, seeds: seeds?, rack, roles, max_metadata_version })
    }

    fn seeds(section: &Section<'_, '_>) -> Option<Vec<HostPort>> {
        let reason = "is missing; list the addresses of the nodes that form the cluster, the same on every node";
        section.require("seeds", reason);
        let texts = section.texts("seeds")?;
        if texts.value.is_empty() {
            section.complain("seeds", "needs at least one address");
            return None;
        }
        texts.value.iter().map(|text| parse(section, "seeds", text)).collect()
    }
}

fn parse(section: &Section<'_, '_>, key: &str, text: &str) -> Option<HostPort> {
    let address = text.parse::<HostPort>().map_err(|error| section.complain(key, error)).ok()?;
    if address.port == 0 {
        section.complain(key, format!("{text:?} needs a port, because the other nodes must know it"));
        return None;
    }
    Some(address)
}
