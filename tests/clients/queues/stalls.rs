//! A queue that delivers nothing although it has records is in the list of problems.

use super::*;
use crate::problems::await_problem;
use millrace_protocol::messages::DeleteShareGroupStateRequest;
use millrace_protocol::messages::delete_share_group_state_request::{DeleteStateData, PartitionData};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, RELEASE};

fn await_stall(broker: &Broker) -> String {
    await_problem(broker.http(), "queue-stalled", "share group workers, jobs-0").to_string()
}

#[test]
fn a_queue_that_becomes_full_within_one_batch_is_listed() {
    let Some(broker) = start("backoff = '1h'") else { return };
    produce(&broker, 0..40_000);
    let mut worker = join(&broker);
    let mut got = worker.take(1);
    while let Some((first, last)) = got.first().zip(got.last()) {
        let types = Vec::from_iter(got.iter().map(|it| if it.offset % 2 == 0 { ACCEPT } else { RELEASE }));
        worker.acknowledge(&[(first.offset, last.offset, types.as_slice())]).unwrap();
        got = worker.fetch(2_000, 0).unwrap();
    }
    let problem = await_stall(&broker);
    assert!(problem.contains("backoff") && counts(&broker, GROUP)[0] > 0, "{problem}");
}

#[test]
fn a_queue_that_has_lost_its_state_is_listed_until_its_consumers_start_again() {
    let Some(broker) = start("") else { return };
    produce(&broker, 0..1);
    let mut worker = join(&broker);
    let job = worker.take(1);
    let topics = vec![DeleteStateData { topic_id: worker.member.topic, partitions: vec![PartitionData::default()] }];
    let request = DeleteShareGroupStateRequest { group_id: crate::probe::text(GROUP), topics };
    assert_eq!(ask(&broker.bootstrap(), &request).unwrap().results[0].partitions[0].error_code, 0);
    assert!(worker.settle(&job, ACCEPT).is_err());
    worker.ask(&worker.member.fetch(worker.epoch, 1, 100)).unwrap();
    let problem = await_stall(&broker);
    assert!(problem.contains("stop all consumers"), "{problem}");
    worker.leave();
    let start_again = || {
        let mut worker = join(&broker);
        let got = worker.fetch(1, 500).unwrap_or_default();
        worker.leave();
        deliveries(&got)
    };
    until(start_again, |got| *got == [(0, 1)]);
}
