//! Groups of a log that has lost its last records.

use super::*;
use millrace_metadata::{BrokerRegistration, Command, CutReport, MetadataVersion};
use millrace_model::{NodeId, PartitionId, TopicPartition};

/// Returns a stage with the topic `t`, and the only partition of that.
fn stage() -> (Stage, TopicPartition) {
    let stage = Stage::new();
    let topic = stage.metadata.create("t", 1);
    stage.metadata.change(&Command::Upgrade(MetadataVersion::V14));
    (stage, TopicPartition { topic, partition: PartitionId::new(0) })
}

fn lose_power(stage: &Stage) {
    let known = stage.metadata.image().broker(NodeId::new(1)).unwrap().registration.clone();
    stage.metadata.change(&Command::RegisterBroker(BrokerRegistration { lost_unsynced: true, ..known }));
}

fn report_cut(stage: &Stage, at: TopicPartition, offset: i64) {
    let epoch = stage.metadata.image().partition(at).unwrap().1.leader_epoch;
    let report = CutReport { at, leader_epoch: epoch, epoch, offset: Some(Offset::new(offset)) };
    stage.metadata.change(&Command::ReportCuts(vec![report]));
}

#[test]
fn running_members_cannot_commit_past_a_cut_and_join_again_once() {
    let (mut stage, at) = stage();
    let member = stage.stable(&[&consumer("a"), &fixed("b", "b")]).remove(0);
    assert_eq!(stage.commit(&member, 1, 0, 100), Ok(None));
    lose_power(&stage);
    assert_eq!(stage.commit(&member, 1, 0, 100), Err(GroupError::Loading));
    report_cut(&stage, at, 50);
    let mut restarted = stage.restarted();
    assert_eq!(restarted.beat(&member, None, 1), Err(GroupError::UnknownMemberId));
    assert_eq!(stage.commit(&member, 1, 0, 100), Err(GroupError::UnknownMemberId));
    stage.pass(0);
    assert_eq!(stage.state(), Some(State::Empty));

    let mut stage = stage.restarted();
    let member = stage.stable(&[&consumer("a")]).remove(0);
    assert_eq!(stage.offset(0), 50);
    assert_eq!(stage.commit(&member, 3, 0, 70), Ok(None));
    assert_eq!(stage.offset(0), 70);
}

#[test]
fn members_that_join_after_a_cut_stay() {
    let (mut stage, at) = stage();
    assert_eq!(stage.commit("", -1, 0, 100), Ok(None));
    lose_power(&stage);
    report_cut(&stage, at, 50);
    let member = stage.stable(&[&consumer("a")]).remove(0);
    assert_eq!(stage.beat(&member, None, 1), Ok(()));
    assert_eq!(stage.restarted().beat(&member, None, 1), Ok(()));
    assert_eq!(stage.offset(0), 50);
}
