//! Tells the cluster what the node's file says about the configs that decide elections (`metadata/node_configs.rs`).

use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::{ApplyError, Command, ConfigOf, Image, MetadataVersion, SHARED_CONFIGS};
use millrace_model::{IntoOrdered as _, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause after a report has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// Brings the shared configs of this node's file to the cluster. Logs a warning for each one that is not in force afterwards.
pub(super) async fn share(cluster: &ClusterHandle, file: &BrokerKeys) -> Result<(), ProposeError> {
    while let Some(command) = command_for(&cluster.image(), cluster.node_id(), file) {
        match cluster.propose_at_start(command).await {
            Ok(_) => break,
            // Another node has set configs at the same time.
            Err(ProposeError::Refused(ApplyError::ConfigChanged)) => {}
            Err(error) => return Err(error),
        }
    }
    let image = cluster.image();
    for (key, value) in shared(file) {
        if let Some(in_force) = image.cluster_config().get(&key).filter(|in_force| **in_force != value) {
            tracing::warn!(
                key,
                value,
                in_force,
                "the cluster's value takes precedence over this node's file; it comes from kafka-configs or from the file of another node",
            );
        }
    }
    Ok(())
}

/// Reports the file once the cluster has metadata version 14, unless the start of the node has done that.
pub async fn report_after_upgrade(cluster: ClusterHandle, file: BrokerKeys) {
    if cluster.watch().wait_for(|image| image.version() >= MetadataVersion::V14).await.is_err() {
        return;
    }
    while let Some(command) = command_for(&cluster.image(), cluster.node_id(), &file) {
        let Err(error) = cluster.propose(command).await else { return };
        tracing::debug!(%error, "the configs of the node file were not reported; trying again");
        tokio::time::sleep(PAUSE).await;
    }
}

fn shared(file: &BrokerKeys) -> BTreeMap<String, String> {
    let shared = file.iter().filter(|(key, _)| SHARED_CONFIGS.contains(key));
    shared.map(|(key, value)| (key.to_owned(), value.to_owned())).into_map()
}

/// Returns the command that the cluster needs in order to follow the file, if any.
fn command_for(image: &Image, node: NodeId, file: &BrokerKeys) -> Option<Command> {
    let configs = shared(file);
    if image.version() >= MetadataVersion::V14 {
        return (image.node_file_configs(node) != Some(&configs)).then_some(Command::ReportNodeFile { node, configs });
    }
    // These versions do not know who has set a value. A `min.insync.replicas` of 1 is usually the default that a first start has stored.
    let present = image.cluster_config();
    let is_open = |(key, value): &(String, String)| present.get(key).is_none_or(|stored| stored == "1" && value != "1");
    let set = configs.into_iter().filter(is_open).map(|(key, value)| (key, Some(value))).into_map();
    let expected = Command::ExpectConfig { of: ConfigOf::Cluster, configs: present.clone() };
    (!set.is_empty()).then(|| Command::All(vec![expected, Command::SetClusterConfig { set, replace: false }]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "min.insync.replicas";

    fn apply(image: &Image, command: &Command) -> Image {
        let (next, response) = image.apply(image.index() + 1, command);
        response.unwrap();
        next
    }

    fn start(image: &Image, node: i32, value: Option<&str>) -> Image {
        let file =
            BrokerKeys::new(value.map(|value| (KEY.to_owned(), value.to_owned())).into_iter().collect()).unwrap();
        command_for(image, NodeId::new(node), &file).map_or_else(|| image.clone(), |command| apply(image, &command))
    }

    fn set(image: &Image, value: &str) -> Image {
        let set = [(KEY.to_owned(), Some(value.to_owned()))].into();
        apply(image, &Command::SetClusterConfig { set, replace: false })
    }

    fn at(version: MetadataVersion, image: &Image) -> Image {
        apply(image, &Command::Upgrade(version))
    }

    #[test]
    fn the_safest_value_of_the_files_holds_until_a_command_sets_one() {
        let mut image = at(MetadataVersion::V14, &Image::default());
        let starts = [(1, None, "1"), (2, Some("3"), "3"), (1, Some("2"), "3"), (2, Some("2"), "2"), (3, None, "2")];
        for (node, value, in_force) in starts {
            image = start(&image, node, value);
            assert_eq!(image.cluster_config()[KEY], in_force, "node {node} with {value:?}");
        }
        let chosen: Image = set(&image, "1");
        assert_eq!(start(&chosen, 1, Some("3")).cluster_config()[KEY], "1");
    }

    #[test]
    fn a_stored_default_gives_way_to_a_file_and_other_values_stay() {
        for version in [MetadataVersion::V13, MetadataVersion::V14] {
            for (stored, in_force) in [("1", "2"), ("3", "3")] {
                let image = at(version, &set(&Image::default(), stored));
                let image = start(&start(&image, 1, None), 2, Some("2"));
                assert_eq!(image.cluster_config()[KEY], in_force, "{stored} at version {version}");
            }
        }
    }
}
