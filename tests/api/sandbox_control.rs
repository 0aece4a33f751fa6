//! Leaders, nodes and the clock of `millrace sandbox`. The times are hours, so a test ends only if the clock has moved.

use millrace_model::{Clock as _, SystemClock};
use millrace_protocol::messages::MetadataRequest;
use millrace_tests::client::Commands as _;
use millrace_tests::librdkafka::Librdkafka;
use millrace_tests::patience::until;
use millrace_tests::queue::Worker;
use millrace_tests::record::Record;
use millrace_tests::wire;
use serde_json::{Value, json};

use crate::admin::{done, get, refused, run};
use crate::sandbox::Sandbox;

const HOUR: i64 = 3_600_000;

fn record(value: &str) -> Record {
    Record::new(Some(b"key"), Some(value.as_bytes()), SystemClock::default().now().get())
}

/// Returns the leader and the number of replicas of the first partition of a topic, as a node knows them.
fn leader(sandbox: &Sandbox, node: usize, topic: &str) -> (i32, usize) {
    let topics = wire::ask(sandbox.kafka(node), &MetadataRequest::default().with_topics(None)).unwrap().topics;
    let found = topics.iter().find(|it| it.name.as_ref().is_some_and(|name| name.as_str() == topic)).unwrap();
    (found.partitions[0].leader_id.0, found.partitions[0].replica_nodes.len())
}

#[test]
fn a_leader_moves_with_its_records_also_to_a_node_without_a_replica() {
    let files = [("orders", 3), ("single", 1)].map(|(name, replicas)| {
        format!("[topic]\nname = \"{name}\"\npartitions = 1\nreplication-factor = {replicas}\n")
    });
    let sandbox = Sandbox::with_topics(&[&files[0], &files[1]], &["--nodes", "3"]);
    let mut client = Librdkafka::new(sandbox.bootstrap());
    for (topic, replicas) in [("orders", 3), ("single", 1)] {
        for (offset, node) in (0..).zip([2, 3, 1, 1]) {
            sandbox.post("/leader", json!({"topic": topic, "partition": 0, "node": node}));
            assert_eq!([1, 2, 3].map(|asked| leader(&sandbox, asked, topic)), [(node, replicas); 3]);
            assert_eq!(client.produce(topic, "none", &[record("one")]), [Ok((0, offset))]);
        }
    }
    let beyond = json!({"topic": "orders", "partition": 1, "node": 1});
    refused(sandbox.control(), "POST /leader", &beyond, 404, "has no partition 1");
}

#[test]
fn killed_nodes_are_replaced_and_come_back_with_their_records() {
    let sandbox = Sandbox::with_topics(&["[topic]\nname = \"orders\"\npartitions = 1\n"], &["--nodes", "3"]);
    let mut client = Librdkafka::new(sandbox.bootstrap());
    let to_first = json!({"topic": "orders", "partition": 0, "node": 1});
    sandbox.post("/leader", to_first.clone());
    assert_eq!(client.produce("orders", "none", &[record("one")]), [Ok((0, 0))]);
    sandbox.post("/nodes/1/kill", json!({}));
    assert!(std::net::TcpStream::connect(sandbox.kafka(1)).is_err());
    refused(sandbox.control(), "POST /leader", &to_first, 409, "node 1 is killed");
    until(|| leader(&sandbox, 2, "orders").0, |leader| *leader > 1);
    assert_eq!(client.produce("orders", "none", &[record("two")]), [Ok((0, 1))]);

    for node in [2, 3] {
        sandbox.post(&format!("/nodes/{node}/kill"), Value::Null);
    }
    let serving = [1, 2, 3].map(|node| sandbox.post(&format!("/nodes/{node}/start"), json!({}))["serving"].clone());
    assert_eq!(serving, [false, true, true]);
    sandbox.post("/leader", to_first);
    assert_eq!(client.consume("orders", 0, 0, 2).len(), 2);
}

#[test]
fn the_clock_moves_retention_delayed_records_and_locks_also_after_a_restart() {
    let locks = ["group.share.record.lock.duration.ms=3600000", "group.share.max.record.lock.duration.ms=3600000"];
    let sandbox = Sandbox::start(&["--config", locks[0], "--config", locks[1]]);
    let mut client = Librdkafka::new(sandbox.bootstrap());
    client.create("events", 1, json!({"retention.ms": (3 * HOUR).to_string()}));
    client.create("jobs", 1, json!({}));
    client.produce("events", "none", &[record("old")]);
    sandbox.post("/nodes/1/kill", json!({}));
    sandbox.post("/nodes/1/start", json!({}));

    let mut worker = Worker::join(sandbox.bootstrap(), "workers", "jobs");
    until(|| worker.fetch(1, 10), Result::is_ok).unwrap();
    let due = (record("").timestamp + HOUR).to_string();
    client.produce(
        "jobs",
        "none",
        &[record("later").header("millrace.deliver-at", Some(due.as_bytes())), record("now")],
    );
    let now = worker.take(1);
    assert_eq!((now[0].value.as_str(), worker.settle(&now, 1)), ("now", Ok(())));
    assert_eq!(worker.fetch(1, 100), Ok(Vec::new()));

    let events = || done(sandbox.http(), "consume events --values");
    let moved = sandbox.post("/clock", json!({"advance_ms": 2 * HOUR}));
    assert!(moved["now_ms"].as_i64().unwrap() > due.parse::<i64>().unwrap());
    assert_eq!(worker.take(1)[0].value, "later");
    assert!(events().contains("old"));
    sandbox.post("/clock", json!({"advance_ms": 2 * HOUR}));
    assert!(!events().contains("old"));
    let again = worker.take(1).remove(0);
    assert_eq!((again.value.as_str(), again.count), ("later", 2));
}

#[test]
fn the_clock_admits_and_retracts_the_rows_of_queries_also_after_a_downtime() {
    let queries = [
        ("recent", "SELECT n FROM events WHERE at BETWEEN now() - INTERVAL '10' HOUR AND now()"),
        ("total", "SELECT sum(n) AS n FROM events WHERE at + INTERVAL '10' HOUR > current_timestamp"),
        ("days", "SELECT at::date AS day, sum(n) AS n FROM events WHERE at::date > current_date - 3 GROUP BY 1"),
    ];
    let columns = "[columns]\nevents = 'n INT, at TIMESTAMPTZ'";
    let files = queries.map(|(name, sql)| format!("[topic]\nname = '{name}'\nquery = \"{sql}\"\n{columns}"));
    let source = "[topic]\nname = 'events'\npartitions = 1";
    let sandbox = Sandbox::with_topics(&[source, &files[0], &files[1], &files[2]], &[]);
    let event =
        |(n, hours): (i64, i64)| record(&json!({"n": n, "at": record("").timestamp + hours * HOUR}).to_string());
    Librdkafka::new(sandbox.bootstrap()).produce("events", "none", &[(1, -20), (2, -8), (4, -1), (8, 3)].map(event));
    let expect_sums = |sums: [Value; 3]| {
        for ((topic, _), sum) in queries.iter().zip(sums) {
            // The words of a command are divided at spaces.
            let command = format!("sql SELECT\tsum(n)::int\tAS\tn\tFROM\t{topic} --json");
            let expected = json!({"n": sum}).to_string();
            until(|| run(sandbox.http(), &command).1, |rows| rows.trim() == expected);
        }
    };
    expect_sums([json!(6), json!(14), json!(15)]);
    sandbox.post("/clock", json!({"advance_ms": 4 * HOUR}));
    expect_sums([json!(12), json!(12), json!(15)]);

    sandbox.post("/nodes/1/kill", json!({}));
    sandbox.post("/clock", json!({"advance_ms": 100 * HOUR}));
    sandbox.post("/nodes/1/start", json!({}));
    expect_sums([Value::Null, Value::Null, Value::Null]);
}

#[test]
fn the_clock_closes_windows_in_a_cluster_also_after_a_repartition() {
    let topic = |name: &str| format!("[topic]\nname = \"{name}\"\npartitions = 1\n");
    let count = |output: &str| {
        format!(
            "[[plugin]]\nuse = \"count-by-window\"\nstage = \"follow\"\noutputs = [\"{output}\"]\nstate = \"1MiB\"\n\
             idle-timeout = \"1h\"\nconfig = {{ window = {{ tumbling = \"1h\", grace = \"0s\" }} }}\n"
        )
    };
    let by_user = "[[plugin]]\nuse = \"set-key\"\nstage = \"follow\"\nconfig = { field = \"user\" }\n";
    let files = [
        topic("views") + &count("a"),
        topic("clicks") + by_user + &count("b") + "partitions = 2",
        topic("a"),
        topic("b"),
    ];
    let sandbox = Sandbox::with_topics(&files.each_ref().map(String::as_str), &["--nodes", "3"]);
    let (mut client, click) = (Librdkafka::new(sandbox.bootstrap()), record(r#"{"user":"ann"}"#));
    for topic in ["views", "clicks"] {
        client.produce(topic, "none", &[click.clone(), click.clone()]);
    }
    assert_eq!(sandbox.post("/clock", json!({"advance_ms": 3 * HOUR}))["plugins_behind"], json!([]));
    for output in ["a", "b"] {
        until(|| done(sandbox.http(), &format!("consume {output} --values")), |read| read.contains("\"count\":2"));
    }
    assert!(!get(sandbox.http(), "/v1/problems").to_string().contains("clock-skewed"));
}
