//! Replicas outside of the in-sync set, when all others may have lost records or have full disks.

use super::*;
use millrace_model::Offset;

fn cluster(min_insync: &str) -> Cluster {
    Cluster::new(3, &[&[1, 2, 3]], config("min.insync.replicas", min_insync))
}

fn end(offset: i64) -> LogEnd {
    LogEnd { epoch: LeaderEpoch::new(0), offset: Offset::new(offset) }
}

fn report(cluster: &mut Cluster, id: i32, end: LogEnd) {
    let ends = vec![(at(0), cluster.partition(0).leader_epoch, end)];
    cluster.run(Command::ReportLogEnds { broker: cluster.epoch(id), ends });
}

fn awaited(cluster: &Cluster) -> Vec<i32> {
    (1..=3).filter(|id| cluster.partition(0).awaits_log_end(NodeId::new(*id))).collect()
}

#[test]
fn an_outsider_reports_last_and_leads_if_it_has_the_most() {
    let mut cluster = cluster("2");
    cluster.alter_isr(&[1, 2]).unwrap();
    (1..=2).for_each(|id| cluster.register_after_power_loss(id));
    assert_eq!(awaited(&cluster), [1, 2]);
    report(&mut cluster, 1, end(10));
    report(&mut cluster, 2, end(20));
    assert_eq!((cluster.state().0, awaited(&cluster)), (-1, vec![3]));
    assert_eq!([2, 3].map(|id| cluster.partition(0).log_to_continue(NodeId::new(id))), [None, Some(end(20))]);

    let [mut diverged, mut impatient, mut removed] = [(); 3].map(|()| cluster.clone());
    report(&mut cluster, 3, end(30));
    assert_eq!(cluster.state(), (3, vec![3], vec![]));
    report(&mut diverged, 3, LogEnd::NONE);
    assert_eq!(impatient.elect(Some(&[0]), ElectionKind::Unclean), [Ok(2)]);
    removed.run(Command::UnregisterBroker { id: NodeId::new(3) });
    for partition in [&diverged, &impatient, &removed].map(|it| it.partition(0)) {
        assert_eq!((partition.leader.get(), &partition.outsiders), (2, &vec![]));
        assert_eq!(Vec::from_iter(partition.last_known_elr.keys().copied()), nodes(&[1]));
    }
}

#[test]
fn the_only_in_sync_replica_is_compared_with_the_others_after_a_power_loss() {
    let mut cluster = cluster("1");
    cluster.alter_isr(&[1]).unwrap();
    cluster.register_after_power_loss(1);
    report(&mut cluster, 1, end(10));
    report(&mut cluster, 2, LogEnd::NONE);
    assert_eq!((cluster.state().0, awaited(&cluster)), (-1, vec![3]));

    // The log of 2 may continue what is left after a second power loss.
    cluster.register_after_power_loss(1);
    report(&mut cluster, 1, end(5));
    assert_eq!(awaited(&cluster), [2, 3]);
    report(&mut cluster, 2, LogEnd::NONE);
    cluster.run(Command::UnregisterBroker { id: NodeId::new(1) });
    assert_eq!((awaited(&cluster), cluster.partition(0).log_to_continue(NodeId::new(2))), (vec![2, 3], None));
}

#[test]
fn replicas_on_full_disks_yield_only_as_long_as_the_others_can_commit() {
    let mut cluster = cluster("2");
    for id in 1..=3 {
        cluster.run(Command::YieldReplicas { broker: cluster.epoch(id), partitions: vec![at(0)] });
    }
    assert_eq!((cluster.state(), &cluster.partition(0).offline), ((2, vec![2, 3], vec![]), &nodes(&[1])));
}
