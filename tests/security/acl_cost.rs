//! The CPU time of a broker with 10,000 ACLs, and of one with an `authorize` hook, beside one without an authorizer. This is a benchmark: it prints a table, and fails only if a
//! request fails.
//!
//! Each request has one small batch and is sent alone, so that the decision has the largest share that it can have. The brokers take turns
//! in short slices, so that changes of the machine's speed affect both alike.

use std::time::Duration;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateAclsRequest, CreateTopicsRequest, FetchRequest, ProduceRequest, TopicName};
use millrace_config::kafka_keys::STANDARD_AUTHORIZER;
use millrace_metadata::security::{Operation, Permission, ResourceType};
use millrace_tests::batch::Raw;
use millrace_tests::cluster::Usage;
use millrace_tests::node::Node;
use millrace_tests::patience;
use millrace_tests::rights::{ADMIN, Guarded, acl};

const TOPIC: &str = "team-1234-orders";
const SLICES: usize = 300;
const REQUESTS_PER_SLICE: usize = 100;

/// Returns 10,000 ACLs. The client has its rights by a prefix, and shares its topic with 999 other users.
fn acls() -> Vec<AclCreation> {
    let one = |user: String, pattern, name: String| {
        let acl = acl(ADMIN, Permission::Allow, Operation::All, ResourceType::Topic).with_host("127.0.0.0/8".into());
        acl.with_principal(user.into()).with_resource_pattern_type(pattern).with_resource_name(name.into())
    };
    let mut acls = vec![one("User:ANONYMOUS".to_owned(), 4, "team-1234-".to_owned())];
    acls.extend((0..4500).map(|n| one(format!("User:team-{n}"), 4, format!("team-{n}-"))));
    acls.extend((0..4500).map(|n| one(format!("User:reader-{n}"), 3, format!("team-{n}-payments"))));
    acls.extend((0..999).map(|n| one(format!("User:reader-{n}"), 3, TOPIC.to_owned())));
    acls
}

fn produce(broker: &mut Guarded) -> i16 {
    let partition = PartitionProduceData::default().with_records(Some(Raw::default().bytes()));
    let topic = TopicProduceData::default().with_name(TopicName(TOPIC.into())).with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    broker.administer(12, &request).responses[0].partition_responses[0].error_code
}

fn fetch(broker: &mut Guarded) -> i16 {
    let partition = FetchPartition::default().with_partition_max_bytes(1);
    let topic = FetchTopic::default().with_topic(TopicName(TOPIC.into())).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_topics(vec![topic]).with_session_epoch(-1);
    broker.administer(12, &request).responses[0].partitions[0].error_code
}

fn start(config: &str, acls: Vec<AclCreation>) -> (Node, Guarded) {
    let node = Node::with(&format!("listen = \"127.0.0.1:<kafka>\"\n[config]\n{config}"));
    let mut broker = Guarded::at(node.port("kafka"));
    let topic = CreatableTopic::default().with_name(TopicName(TOPIC.into())).with_num_partitions(1);
    // The records are old, and the benchmark outlasts the first check of the retention.
    let forever = CreatableTopicConfig::default().with_name("retention.ms".into()).with_value(Some("-1".into()));
    let topic = topic.with_configs(vec![forever]);
    let create = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
    assert_eq!(broker.administer(7, &create.with_timeout_ms(30_000)).topics[0].error_code, 0);
    let created = broker.administer(3, &CreateAclsRequest::default().with_creations(acls));
    assert!(created.results.iter().all(|result| result.error_code == 0), "{:?}", created.results[0]);
    patience::until(|| produce(&mut broker), |code| *code == 0);
    (node, broker)
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure acls"]
fn the_cpu_time_of_ten_thousand_acls_beside_none() {
    let rounds = std::env::var("MILLRACE_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(3);
    let guarded = format!("'authorizer.class.name' = {STANDARD_AUTHORIZER:?}\n'allow.everyone.if.no.acl.found' = true");
    let mut brokers = [start("", Vec::new()), start(&guarded, acls()), start(&guarded, Vec::new())];
    crate::relay::Relay::start(|_| r#""allow""#.to_owned()).attach(&brokers[2].0, "authorize", "all", "");
    eprintln!("CPU seconds of the broker for {} requests", SLICES * REQUESTS_PER_SLICE);
    eprintln!(
        "| request | round | no authorizer | 10,000 ACLs | cost | a hook | cost |\n|---|--:|--:|--:|--:|--:|--:|"
    );
    for (name, request) in [("Produce", produce as fn(&mut Guarded) -> i16), ("Fetch", fetch)] {
        for round in 1..=rounds {
            let before: [Duration; 3] = brokers.each_mut().map(|(node, _)| Usage::of(node.pid()).cpu);
            for slice in 0..3 * SLICES {
                (0..REQUESTS_PER_SLICE).for_each(|_| assert_eq!(request(&mut brokers[slice % 3].1), 0));
            }
            let [plain, guarded, hooked] =
                [0, 1, 2].map(|at| Usage::of(brokers[at].0.pid()).cpu.saturating_sub(before[at]));
            let [cost, of_hook] = [guarded, hooked].map(|time| 100.0 * (time.div_duration_f64(plain) - 1.0));
            eprintln!(
                "| {name} | {round} | {plain:.2?} | {guarded:.2?} | {cost:+.1} % | {hooked:.2?} | {of_hook:+.1} % |"
            );
        }
    }
}
