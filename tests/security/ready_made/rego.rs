//! The plugin `rego`, with the questions that a broker asks.

use std::time::Instant;

use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::{InitProducerIdRequest, MetadataRequest, TopicName};
use millrace_tests::cluster::Usage;
use millrace_tests::extent;
use serde_json::{Value, json};

use super::{client_of, create_topic, example_of, site_with};
use crate::site::files;

const UNKNOWN_TOPIC: i16 = 3;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

#[test]
#[ignore = "needs the optional plugins: .ci/run"]
fn the_policy_of_the_page_decides_on_both_ports() {
    let site = site_with("rego");
    let example = example_of("rego");
    let (status, refusal) = site.ask("admin", "POST /v1/apply", &files(&[&example.replace("startswith", "starts")]));
    assert!(status != 200 && refusal.to_string().contains("Unknown function: 'starts'"), "{refusal}");
    site.apply("admin", &[&example]);
    site.create(&["prices", "bob.orders"]);
    // A denial of the policy wins over an ACL.
    site.grant("alice", &["all topic bob.orders"]);

    let mut alice = client_of(&site, "alice");
    assert_eq!(create_topic(&mut alice, "alice.orders", 1, &[]), (0, String::new()));
    assert_eq!(create_topic(&mut alice, "bob.notes", 1, &[]).0, TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(alice.ask(&InitProducerIdRequest::default().with_transactional_id(None)).error_code, 0);

    let rights = ["alice.orders", "prices", "bob.orders"].map(|topic| {
        let write = site.ask("alice", &format!("POST /v1/topics/{topic}/records"), &json!({"number": 1})).0;
        let read = site.ask("alice", &format!("GET /v1/topics/{topic}/records"), &Value::Null).0;
        [write, read]
    });
    assert_eq!(rights, [[200, 200], [403, 200], [403, 403]]);
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure rego"]
fn the_cost_of_a_decision_that_is_not_cached() {
    const QUESTIONS: u32 = 2000;
    let mut site = site_with("rego");
    site.apply("admin", &[&example_of("rego")]);
    let mut alice = client_of(&site, "alice");
    eprintln!("| round | not cached: time | CPU time | cached: time | CPU time |\n|--:|--:|--:|--:|--:|");
    for round in 0..=extent::variable("MILLRACE_ROUNDS", 3_u32, 3) {
        let topic = |number| {
            let name = TopicName(format!("alice.{round}.{number}").into());
            MetadataRequestTopic::default().with_name(Some(name))
        };
        let request = MetadataRequest::default().with_topics(Some((0..QUESTIONS).map(topic).collect()));
        let request = request.with_allow_auto_topic_creation(false);
        let [(time, cpu), (cached_time, cached_cpu)] = [(); 2].map(|()| {
            let before = Usage::of(site.0.pid()).cpu;
            let began = Instant::now();
            let topics = alice.try_ask(12, &request).unwrap().topics;
            assert!(topics.iter().all(|topic| topic.error_code == UNKNOWN_TOPIC));
            (began.elapsed() / QUESTIONS, (Usage::of(site.0.pid()).cpu - before) / QUESTIONS)
        });
        eprintln!("| {round} | {time:.1?} | {cpu:.1?} | {cached_time:.1?} | {cached_cpu:.1?} |");
    }
}
