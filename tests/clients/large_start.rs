//! The first requests to a node with so many logs that it serves before all are open.

use crate::cluster::create_with;
use crate::probe::topics::name;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DescribeLogDirsRequest, ListOffsetsRequest};
use millrace_tests::broker::{Broker, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::wire::ask;

const PARTITIONS: i32 = 3_000;

#[test]
fn the_first_answers_about_logs_that_are_not_open_yet_are_complete() {
    if skipped_on_kafka("it opens all logs first") || skipped_on_several_nodes("no node has enough logs") {
        return;
    }
    let mut broker = Broker::start();
    assert_eq!(create_with(&broker.bootstrap(), "many", PARTITIONS, 1).unwrap().code(), 0);
    broker.stop();
    broker.restart();
    let last = ListOffsetsPartition::default().with_partition_index(PARTITIONS - 1).with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(name("many")).with_partitions(vec![last]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let found = ask(&broker.bootstrap(), &request).unwrap().topics.remove(0).partitions.remove(0);
    assert_eq!((found.error_code, found.offset), (0, 0));
    let dirs = ask(&broker.bootstrap(), &DescribeLogDirsRequest::default().with_topics(None)).unwrap().results;
    let described = dirs.iter().flat_map(|dir| &dir.topics).filter(|topic| topic.name == name("many"));
    assert_eq!(described.map(|topic| topic.partitions.len()).sum::<usize>(), PARTITIONS as usize);
}
