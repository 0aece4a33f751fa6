//! Opens the plugins of a node, and waits until they run.

use crate::base::{PLUGINS_DIR, Seams, StartError};
use crate::security::gates;
use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_config::builtin::Builtin;
use millrace_files::NodeOptions;
use millrace_metadata::{Command, Image};
use millrace_metrics::Metrics;
use millrace_model::join_all;
use millrace_plugin_host::{Runtime, RuntimeOptions};
use millrace_plugins::{CODECS_VERSION, NodeAccess, Plugins};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The most bytes to which the records of a batch may be decompressed for plugins. This is less than without plugins, because the index of many small
/// records takes eight times as much memory as the records, on each guest thread.
const DECOMPRESSED_LIMIT: usize = 64 << 20;

/// Opens the plugins of this node, and adds missing first-party plugins to the cluster's registry.
pub(super) async fn open_plugins(
    options: &NodeOptions,
    seams: &Seams,
    cluster: &ClusterHandle,
    metrics: &Metrics,
    node: Option<NodeAccess>,
) -> Result<Plugins, StartError> {
    let failed = |error: &dyn std::fmt::Display| StartError::Plugins(error.to_string());
    let dir = options.data_dir.join(PLUGINS_DIR);
    let runtime_options = RuntimeOptions {
        cache: Some(seams.compiled_plugins.clone().unwrap_or_else(|| dir.join("compiled"))),
        shared_cache: seams.compiled_plugins.as_ref().map(|_| 1 << 30),
        compiler: seams.compiler,
        interruption: seams.interruption,
        memory: options.plugins.memory,
        connector_memory: options.connectors.memory,
        certificates: Some(Arc::new(millrace_tls::ConnectorCertificates)),
        ..RuntimeOptions::default()
    };
    let runtime = Runtime::new(runtime_options, Arc::clone(&seams.clock), Arc::clone(&seams.random))
        .map_err(|error| failed(&error))?;
    let plugin_options = millrace_plugins::Options {
        dir,
        decompressed_limit: DECOMPRESSED_LIMIT,
        cluster: options.cluster.is_some().then(|| cluster.clone()),
        policy: Arc::new(options.connectors.clone().without(private_paths(options))),
        problems: cluster.problems().clone(),
        host_grants: options.plugins.host_grants,
        node,
        builtins: seams.builtins,
    };
    let (disk, clock) = (Arc::clone(&seams.disk), Arc::clone(&seams.clock));
    let plugins = Plugins::open(plugin_options, disk, clock, runtime, Arc::clone(&seams.guests), metrics.clone())
        .map_err(|error| failed(&error))?;
    register_builtins(cluster, &plugins).await?;
    Ok(plugins)
}

async fn register_builtins(cluster: &ClusterHandle, plugins: &Plugins) -> Result<(), ProposeError> {
    let commands = plugins.register_builtins(&cluster.image());
    if !commands.is_empty() {
        match cluster.propose_at_start(Command::All(commands)).await {
            // Another node has changed the registry, or attached one of the plugins, in the meantime.
            Err(ProposeError::Refused(error)) => tracing::warn!(%error, "the first-party plugins were not registered"),
            outcome => drop(outcome?),
        }
    }
    Ok(())
}

/// Registers the first-party plugins that the start has left out, once the cluster has their metadata version.
pub(super) async fn register_after_upgrade(cluster: ClusterHandle, plugins: Plugins) {
    const PAUSE: Duration = Duration::from_secs(1);
    if cluster.watch().wait_for(|image| image.version() >= CODECS_VERSION).await.is_err() {
        return;
    }
    let is_absent = |builtin: &Builtin| {
        let image = cluster.image();
        image.plugin(builtin.name, &builtin.entry(&image).version).is_none()
    };
    while plugins.builtins().iter().any(is_absent) {
        let Err(error) = register_builtins(&cluster, &plugins).await else { return };
        tracing::debug!(%error, "the first-party plugins were not registered; trying again");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the files and directories of a node that no connector may reach.
fn private_paths(options: &NodeOptions) -> impl Iterator<Item = PathBuf> {
    let own = [&options.data_dir].into_iter().chain(&options.further_data_dirs).chain(&options.http_token_file);
    let of_registries = options.registries.named.values().flat_map(|registry| registry.tls.files());
    own.cloned().chain(gates::files(options)).chain(of_registries)
}

/// Waits until the plugins of this node's replicas are fetched, compiled and started, so that producers do not wait for that when it leads. One
/// that fails or takes long does not keep the node from leading other topics.
pub(super) async fn warm(plugins: &Plugins, image: &Image) {
    const LIMIT: Duration = Duration::from_secs(10);
    let topics = image.topics().filter(|topic| !topic.attachments.is_empty());
    let of_policies = image.policies().flat_map(|policy| &policy.attachments);
    let compiled = join_all(of_policies.map(|attachment| plugins.components().plugin(attachment.plugin.hash)));
    let started = join_all(topics.map(|topic| plugins.ready(topic.id)));
    if tokio::time::timeout(LIMIT, futures::future::join(compiled, started)).await.is_err() {
        tracing::warn!(
            waited = ?LIMIT,
            "some plugins are still being fetched, compiled or started; the clients of their topics wait until they run",
        );
    }
}
