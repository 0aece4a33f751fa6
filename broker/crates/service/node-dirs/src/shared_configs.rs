//! Configs that determine how the controller elects leaders, so that they must be the same on all nodes (KIP-966).
//!
//! The first node that has such a config in its file sets it for the cluster. From then on, the cluster's value takes
//! precedence over all node files.

use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::{ApplyError, Command, ConfigOf};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

const SHARED: [&str; 2] = ["min.insync.replicas", "unclean.leader.election.enable"];

/// Sets the shared configs of this node's file for the cluster, unless the cluster has them. Logs a warning for each
/// value that differs from the cluster's.
pub(super) async fn share(cluster: &ClusterHandle, file: &BrokerKeys) -> Result<(), ProposeError> {
    loop {
        let image = cluster.image();
        let (missing, different) = compare(file, image.cluster_config());
        for (key, value, in_force) in different {
            tracing::warn!(
                key,
                value,
                in_force,
                "the cluster's value takes precedence over this node's file; change it with kafka-configs",
            );
        }
        if missing.is_empty() {
            return Ok(());
        }
        let expected = Command::ExpectConfig { of: ConfigOf::Cluster, configs: image.cluster_config().clone() };
        let set = Command::SetClusterConfig { set: missing, replace: false };
        match cluster.propose_at_start(Command::All(vec![expected, set])).await {
            // Another node has set configs at the same time.
            Err(ProposeError::Refused(ApplyError::ConfigChanged)) => {}
            shared => return shared.map(drop),
        }
    }
}

/// A key with the values of the file and of the cluster.
type Different<'a> = (&'a str, &'a str, &'a str);

/// Returns the shared configs that only the file has, and those that are different.
fn compare<'a>(
    file: &'a BrokerKeys,
    cluster: &'a BTreeMap<String, String>,
) -> (BTreeMap<String, Option<String>>, Vec<Different<'a>>) {
    let shared = file.iter().filter(|(key, _)| SHARED.contains(key));
    let (known, missing): (Vec<_>, Vec<_>) = shared.partition(|(key, _)| cluster.contains_key(*key));
    let missing = missing.into_iter().map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).into_map();
    let with_cluster = known.into_iter().filter_map(|(key, value)| Some((key, value, cluster.get(key)?.as_str())));
    (missing, with_cluster.filter(|(_, value, in_force)| value != in_force).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_that_decides_elections_is_taken_from_the_first_file_that_has_it() {
        let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let file = BrokerKeys::new(map(&[("min.insync.replicas", "2"), ("log.retention.hours", "24")])).unwrap();
        let none = BTreeMap::new();
        let (missing, different) = compare(&file, &none);
        assert_eq!(missing, BTreeMap::from([("min.insync.replicas".to_owned(), Some("2".to_owned()))]));
        assert_eq!(different, []);
        let same = map(&[("min.insync.replicas", "2")]);
        assert_eq!(compare(&file, &same), (BTreeMap::new(), vec![]));
        let other = map(&[("min.insync.replicas", "1")]);
        assert_eq!(compare(&file, &other), (BTreeMap::new(), vec![("min.insync.replicas", "2", "1")]));
    }
}
