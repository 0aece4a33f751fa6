//! The request with which a node asks the other brokers what their plugins have done.
//!
//! It has the form of the requests in `cluster/messages.rs`, so a node of an older release answers that it does not know it.

use crate::cluster::ClusterHandle;
use crate::metrics::{Metrics, PluginUsage};
use futures::future::join_all;
use millrace_metadata::Broker;
use millrace_model::NodeId;
use serde_json::{Value, json};
use std::time::Duration;

/// The text of the request.
pub(super) const REQUEST: &[u8] = br#""plugin-usage""#;
/// The time for the response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the text of the response.
pub(super) fn answer(metrics: &Metrics) -> Vec<u8> {
    json!({"Ok": metrics.plugin_usage()}).to_string().into()
}

/// Asks all other brokers. Returns the response of each, or the reason why there is none.
pub async fn usage_of_other_brokers(cluster: &ClusterHandle) -> Vec<(NodeId, Result<Vec<PluginUsage>, String>)> {
    let image = cluster.image();
    let others: Vec<_> = image.brokers().filter(|broker| broker.id() != cluster.node_id()).cloned().collect();
    join_all(others.into_iter().map(|broker| async move { (broker.id(), ask(cluster, &broker).await) })).await
}

async fn ask(cluster: &ClusterHandle, broker: &Broker) -> Result<Vec<PluginUsage>, String> {
    let address = broker.registration.node_address.as_deref().ok_or("it has no address for other nodes")?;
    let response = cluster.peers().ask_node(address, Some(broker.id()), (REQUEST, &[]), TIMEOUT).await;
    let response = serde_json::from_slice::<Result<_, Value>>(&response.map_err(|error| error.to_string())?);
    response
        .map_err(|error| error.to_string())?
        .map_err(|_| "it is still starting, or runs an older release".to_owned())
}
