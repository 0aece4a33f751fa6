//! The first request on a connection to another node, and its response.

use super::error::PeerError;
use super::frames::{Frames, send_frame};
use millrace_model::{IntoOrdered as _, NodeId};
use millrace_protocol::node::{encode_request, response_text};
use millrace_protocol::{ApiKey, DecodeError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::io::{AsyncRead, AsyncWrite};

/// What a node says of itself before its first request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The node's id.
    pub node: NodeId,
    /// The id of its cluster; `None` if it does not belong to one yet.
    pub cluster: Option<String>,
}

/// The response: the same of the other node, and the versions of Kafka's requests that it serves. If the clusters differ, the other node closes the
/// connection after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The other node.
    pub introduction: Introduction,
    /// The first and the last version for each API key.
    #[serde(default)]
    pub versions: BTreeMap<i16, (i16, i16)>,
}

impl Welcome {
    /// Returns the response of a node that serves all requests of this build.
    pub fn new(introduction: Introduction) -> Self {
        let versions = ApiKey::ALL.iter().map(|key| (key.code(), key.understood()));
        Self { introduction, versions: versions.map(|(key, range)| (key, (range.min, range.max))).into_map() }
    }
}

impl Introduction {
    /// Returns the ids of both clusters if they differ.
    pub fn other_cluster<'a>(&'a self, other: &'a Self) -> Option<(&'a str, &'a str)> {
        let (ours, theirs) = (self.cluster.as_deref()?, other.cluster.as_deref()?);
        (ours != theirs).then_some((ours, theirs))
    }
}

/// Introduces this node on a new connection.
pub(super) async fn introduce<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    address: &str,
    introduction: &Introduction,
) -> Result<Welcome, PeerError> {
    let malformed = |error: serde_json::Error| DecodeError::Decoder(error.to_string());
    let text = serde_json::to_vec(introduction).map_err(malformed)?;
    send_frame(stream, &encode_request(0, &text, &[])?).await?;
    let frame = Frames::default().next(stream).await?;
    let welcome: Welcome = serde_json::from_slice(&response_text(frame, 0)?).map_err(malformed)?;
    match introduction.other_cluster(&welcome.introduction) {
        None => Ok(welcome),
        Some((ours, theirs)) => Err(PeerError::OtherCluster {
            address: address.to_owned(),
            ours: ours.to_owned(),
            theirs: theirs.to_owned(),
        }),
    }
}
