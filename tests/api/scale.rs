//! Measures the routes of the console on a node with 10,000 topics of 10 partitions. `MILLRACE_TOPICS` sets another number.

use std::time::{Duration, Instant};

use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::{CreateTopicsRequest, TopicName};
use millrace_tests::broker::Broker;
use millrace_tests::cluster::Usage;
use millrace_tests::patience::until;
use millrace_tests::wire;
use serde_json::{Value, json};

use crate::admin::{ask, broker, get, post};

/// The time between two requests of an open page, and the number that is measured.
const POLLING: (Duration, u32) = (Duration::from_secs(2), 15);

/// Creates the topics `topic-00000` and on, with 10 partitions each. For every hundred of them, the first has records, and a group
/// such as `group-00000` reads the first ten.
pub fn fill(broker: &Broker, topics: usize) {
    let port = broker.http();
    for first in (0..topics).step_by(100) {
        let names = Vec::from_iter((first..topics.min(first + 100)).map(|it| format!("topic-{it:05}")));
        let topic = |name: &String| {
            CreatableTopic::default()
                .with_name(TopicName(name.clone().into()))
                .with_num_partitions(10)
                .with_replication_factor(1)
        };
        let request =
            CreateTopicsRequest::default().with_topics(names.iter().map(topic).collect()).with_timeout_ms(60_000);
        // After a timeout, the topics exist. That is error 36.
        let exist = || {
            wire::ask(&broker.bootstrap(), &request)
                .is_ok_and(|it| it.topics.iter().all(|it| matches!(it.error_code, 0 | 36)))
        };
        until(exist, |exist| *exist);
        post(port, &names[0], 0, 100);
        let seek =
            json!({"to": "start", "topics": Value::from_iter(names.iter().take(10).map(|it| json!({"topic": it})))});
        until(|| ask(port, &format!("POST /v1/groups/group-{first:05}/seek"), &seek), |(status, _)| *status == 200);
    }
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure console"]
fn the_cost_of_the_routes_of_the_console() {
    let mut broker = broker(&[]);
    fill(&broker, std::env::var("MILLRACE_TOPICS").map_or(10_000, |text| text.parse().expect("a number")));
    let (port, pid) = (broker.http(), broker.pid().expect("a single node"));
    eprintln!("| route | slowest response | CPU of the broker at one request in {:?} |\n|---|---|---|", POLLING.0);
    for path in [
        "/health",
        "/v1/overview",
        "/v1/flow",
        "/v1/flow?topic=topic-00000",
        "/v1/topic-summaries?limit=50",
        "/v1/topic-summaries?limit=50&search=00",
        "/v1/topics/topic-00000",
        "/v1/topics/topic-00000/partitions?limit=50",
        "/v1/topics/topic-00000/file",
        "/v1/groups?limit=50",
        "/v1/groups/group-00000",
        "/v1/groups/group-00000/positions?limit=50",
        "/v1/export",
    ] {
        let (began, before, mut slowest) = (Instant::now(), Usage::of(pid).cpu, Duration::ZERO);
        for _ in 0..POLLING.1 {
            let asked = Instant::now();
            get(port, path);
            slowest = slowest.max(asked.elapsed());
            std::thread::sleep(POLLING.0.saturating_sub(asked.elapsed()));
        }
        let share = (Usage::of(pid).cpu - before).div_duration_f64(began.elapsed());
        eprintln!("| `GET {path}` | {} ms | {:.2} % |", slowest.as_millis(), 100.0 * share);
    }
}
