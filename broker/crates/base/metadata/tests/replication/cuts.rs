//! The offsets at which logs continue after a loss of records.

use super::*;
use millrace_model::Offset;

fn cluster(replicas: &[i32]) -> Cluster {
    let mut cluster = Cluster::new(3, &[replicas], BTreeMap::new());
    cluster.run(Command::Upgrade(MetadataVersion::V14));
    cluster
}

fn causes(partition: &Partition) -> Vec<CutCause> {
    partition.cuts.iter().map(|cut| cut.cause).collect()
}

/// Lets the only replica lose its power, and continue at an offset. Returns the epoch of the cut.
fn cut_at(cluster: &mut Cluster, offset: i64) -> LeaderEpoch {
    cluster.register_after_power_loss(1);
    let epoch = cluster.partition(0).leader_epoch;
    assert_eq!(cluster.partition(0).cut_since(LeaderEpoch::NONE), CutSince::Unknown);
    let report = CutReport { at: at(0), leader_epoch: epoch, epoch, offset: Some(Offset::new(offset)) };
    cluster.run(Command::ReportCuts(vec![report]));
    epoch
}

#[test]
fn a_partition_gets_a_cut_only_when_no_complete_replica_is_left() {
    let mut cluster = cluster(&[1, 2]);
    cluster.register_after_power_loss(1);
    cluster.register(2);
    assert_eq!(causes(cluster.partition(0)), []);
    let (recovered, _) = cluster.image.recovered(&[NodeId::new(2)].into());
    assert_eq!(causes(recovered.partition(at(0)).unwrap().1), [CutCause::LostNodes]);
    assert!(recovered.partition(at(0)).unwrap().1.may_be_recovered() && !cluster.partition(0).may_be_recovered());
    cluster.fence(&[2]);
    assert_eq!(cluster.elect(Some(&[0]), ElectionKind::Unclean), [Ok(1)]);
    assert_eq!(causes(cluster.partition(0)), [CutCause::UncleanElection]);
}

#[test]
fn an_old_copy_of_the_last_complete_replica_is_not_taken_for_a_power_loss() {
    let mut cluster = cluster(&[1, 2]);
    cluster.alter_isr(&[1]).unwrap();
    cluster.register_after_power_loss(1);
    for (node, expected) in [(2, vec![]), (1, vec![CutCause::Damage])] {
        cluster.run(Command::ReportOldLogs { node: NodeId::new(node), partitions: vec![at(0)] });
        assert_eq!(causes(cluster.partition(0)), expected);
    }
}

#[test]
fn a_power_loss_of_both_replicas_counts_as_such_although_they_are_fenced_one_after_the_other() {
    for (has_follower_lost_power, expected) in [(true, CutCause::AllReplicas), (false, CutCause::PowerLoss)] {
        let mut cluster = cluster(&[1, 2]);
        cluster.fence(&[2]);
        cluster.fence(&[1]);
        cluster.register_after_power_loss(1);
        cluster.run(Command::RegisterBroker(BrokerRegistration {
            lost_unsynced: has_follower_lost_power,
            ..registration(2)
        }));
        for node in [1, 2] {
            let end = LogEnd { epoch: LeaderEpoch::new(0), offset: Offset::new(50) };
            let ends = vec![(at(0), cluster.partition(0).leader_epoch, end)];
            cluster.run(Command::ReportLogEnds { broker: cluster.epoch(node), ends });
        }
        assert_eq!(causes(cluster.partition(0)), [expected]);
    }
}

#[test]
fn a_position_moves_back_to_the_lowest_cut_after_its_epoch() {
    let mut cluster = cluster(&[1]);
    let epochs = [50, 90, 70].map(|offset| cut_at(&mut cluster, offset));
    let back_to = |offset| CutSince::At(Offset::new(offset));
    assert_eq!(cluster.partition(0).cut_since(LeaderEpoch::NONE), back_to(50));
    assert_eq!(epochs.map(|epoch| cluster.partition(0).cut_since(epoch)), [back_to(70), back_to(70), CutSince::Never]);

    for offset in 100..200 {
        cut_at(&mut cluster, offset);
    }
    assert_eq!(cluster.partition(0).cuts.len(), 16);
    assert_eq!(cluster.partition(0).cut_since(LeaderEpoch::NONE), back_to(50));
}

#[test]
fn the_format_of_a_cut_stays() {
    let mut cluster = cluster(&[1]);
    cut_at(&mut cluster, 50);
    let frozen = serde_json::json!([{"epoch": 1, "offset": 50, "cause": "power-loss"}]);
    assert_eq!(serde_json::to_value(cluster.partition(0)).unwrap()["cuts"], frozen);
}
