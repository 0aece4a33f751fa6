//! Entries from before the oldest version at which a node serves are replayed by the rules of their time.

use super::connectors::spec;
use super::*;

#[test]
fn a_log_of_the_first_release_is_replayed_with_the_elections_and_moves_of_that_release() {
    let mut cluster = Cluster::founded(Image::default(), 3, &[&[1, 2, 3]], config("min.insync.replicas", "2"));
    cluster.fence(&[3]);
    cluster.fence(&[2]);
    cluster.register_after_power_loss(1);
    cluster.register_after_power_loss(2);
    assert_eq!(cluster.state(), (2, vec![2], vec![]), "no logs are compared");

    let mut cluster = Cluster::founded(Image::default(), 5, &[&[1, 2]], BTreeMap::new());
    cluster.reassign(Some(&[3, 4]), false).unwrap();
    cluster.alter_isr(&[1, 2, 3]).unwrap();
    cluster.reassign(Some(&[1, 5]), false).unwrap();
    cluster.reassign(None, false).unwrap();
    assert_eq!(cluster.partition(0).replicas, nodes(&[1, 3, 2]), "the former replicas are not restored");
}

#[test]
fn a_connector_that_the_first_release_has_refused_is_refused_again_in_a_replay() {
    let refused =
        Cluster::founded(Image::default(), 1, &[&[1]], BTreeMap::new()).change("a", ConnectorChange::Put(spec(None)));
    assert_eq!(refused.unwrap_err().to_string(), "the command needs metadata version 6");
}

#[test]
fn the_migration_of_a_cluster_of_the_first_release_moves_nothing() {
    let mut cluster = Cluster::founded(Image::default(), 2, &[&[1], &[1], &[1]], BTreeMap::new());
    cluster.register(3);
    assert!(!cluster.image.needs_spreading() && cluster.image.topic("orders").unwrap().pinned.is_empty());
    cluster.run(Command::Upgrade(MetadataVersion::OLDEST));
    cluster.reach(&Goal::Spread);
    assert_eq!(cluster.share("orders", 1), (3, 3));
}
