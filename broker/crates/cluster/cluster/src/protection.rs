//! How a node protects its clients. `admission` compares that with the other nodes.

use serde::{Deserialize, Serialize};

/// What a node requires of its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protection {
    /// All of them must log in, and may then do everything.
    Login,
    /// It enforces ACLs.
    Acls,
}

impl Protection {
    /// Returns what the nodes with this protection do.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Login => "asks for logins",
            Self::Acls => "enforces ACLs",
        }
    }

    /// Returns why a node that lacks this protection does not start, and what to do.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Login => {
                "this node has no login and would serve everybody; give its file the table [security] of the cluster, or \
                 set trusted-network = true there if the node is meant to be open"
            }
            Self::Acls => {
                "this node has no authorizer and would let every client do everything; give its file the table \
                 [security] of the cluster, or set acls = \"off\" there if the node is meant to ignore ACLs"
            }
        }
    }
}

/// The security of a node, as far as it decides which nodes can be in one cluster.
#[derive(Clone, Debug, Default)]
pub struct NodeSecurity {
    /// What it requires of its clients.
    pub protection: Option<Protection>,
    /// The protections that it lacks although its file does not say so. It is in no cluster that has one of them.
    pub omitted: Vec<Protection>,
    /// True if its clients log in, while the port for nodes asks for no proof. No new node is admitted then.
    pub admits_only_members: bool,
}
