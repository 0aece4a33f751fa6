//! Who asks. Every request, on every port and within the process, has a [`Caller`].

use millrace_model::NodeId;

/// The sender of a request. The port that receives the request determines it, and passes it to whatever acts on the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client of the Kafka port or of the HTTP port.
    Anonymous,
    /// A node of this cluster, which may be this one.
    Node(NodeId),
}

impl Caller {
    /// Returns the node that asks, or `None` for a client.
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::Anonymous => None,
            Self::Node(node) => Some(*node),
        }
    }
}
