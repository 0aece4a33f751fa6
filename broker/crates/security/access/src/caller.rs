//! The sender of a request.

use millrace_model::NodeId;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// The principal of a client that has not authenticated.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The sender of a request. The port that receives the request determines it, and passes it to whatever acts on the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client of a Kafka listener or of the HTTP port.
    Client(Arc<Identity>),
    /// A node of this cluster, which may be this one.
    Node(NodeId),
}

/// Who a client is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Its principal, such as `User:alice`. The client or its identity provider has chosen the name, so it is logged with `?`.
    pub principal: String,
    /// The principals of its groups, such as `Group:sales`.
    pub groups: Vec<String>,
    /// The address from which it connects.
    pub host: IpAddr,
    /// How it has proved its principal.
    pub proof: Proof,
}

/// How a client has proved its principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Proof {
    /// It has not, so it is anonymous.
    None,
    /// It is anonymous, too, but the kernel has named it as root or as the user who runs the node. No other node learns that.
    #[serde(rename(serialize = "none"), skip_deserializing)]
    NodeUser,
    /// By a TLS client certificate.
    Certificate,
    /// By SASL PLAIN, SCRAM or HTTP Basic.
    Password,
    /// By a token of an identity provider.
    Bearer,
    /// By a delegation token.
    DelegationToken,
    /// By the content of `http-token-file`, which gives all rights.
    TokenFile,
    /// It is the owner of an attachment or a connector, and has proved its principal when it changed that.
    Owner,
}

impl Proof {
    /// Returns true if the client has not logged in.
    pub const fn is_anonymous(self) -> bool {
        matches!(self, Self::None | Self::NodeUser)
    }
}

impl Identity {
    /// Returns a user without groups. `name` is without `User:`.
    pub fn user(name: &str, host: IpAddr, proof: Proof) -> Self {
        Self { principal: format!("User:{name}"), groups: Vec::new(), host, proof }
    }

    /// Returns the principal without its type.
    pub fn name(&self) -> &str {
        self.principal.split_once(':').map_or(&self.principal, |(_, name)| name)
    }

    /// Returns its own principal and those of its groups.
    pub fn principals(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.principal).chain(&self.groups).map(String::as_str)
    }
}

impl From<Identity> for Caller {
    fn from(identity: Identity) -> Self {
        Self::Client(Arc::new(identity))
    }
}

impl Caller {
    /// Returns a client that has not authenticated.
    pub fn anonymous(host: IpAddr) -> Self {
        Identity { principal: ANONYMOUS.to_owned(), groups: Vec::new(), host, proof: Proof::None }.into()
    }

    /// Returns a client that has not authenticated, and runs on this machine as root or as the user of the node.
    pub fn node_user(host: IpAddr) -> Self {
        Identity { principal: ANONYMOUS.to_owned(), groups: Vec::new(), host, proof: Proof::NodeUser }.into()
    }

    /// Returns the node that asks, or `None` for a client.
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::Client(_) => None,
            Self::Node(node) => Some(*node),
        }
    }

    /// Returns the client that asks, or `None` for a node.
    pub fn client(&self) -> Option<&Identity> {
        match self {
            Self::Client(identity) => Some(identity),
            Self::Node(_) => None,
        }
    }
}
