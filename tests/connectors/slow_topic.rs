//! What a node writes to a slow topic must not hold up what it writes to others.

use crate::support::{command, committed, metric, push};
use millrace_tests::cluster::Cluster;
use millrace_tests::delay;
use millrace_tests::guests::guest;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, until};
use millrace_tests::rest;
use rdkafka::producer::{BaseProducer, BaseRecord};
use std::thread;
use std::time::Duration;

/// The task of `orders` runs on node 1. Its output and the slow topic are on node 2.
const TOPICS: [(&str, u8, &str); 3] = [
    ("slow", 2, "[[plugin]]\nuse = 'dynamic'\nstage = 'produce'\nlimits = { time = '60s' }"),
    ("copies", 2, ""),
    ("orders", 1, "[[plugin]]\nuse = 'dynamic'\nstage = 'follow'\noutputs = ['copies']\nlimits = { time = '10s' }"),
];

#[test]
fn a_task_commits_while_posts_of_its_node_wait_for_a_slow_topic_on_the_same_broker() {
    let (cluster, files) = (Cluster::start(), tempfile::tempdir().unwrap());
    let (http, bootstrap) = (cluster.http(1), cluster.bootstrap());
    push(http, "dynamic", &guest("dynamic"));
    for (name, broker, plugin) in TOPICS {
        let text = format!("[topic]\nname = '{name}'\nreplica-assignment = [[{broker}, 3]]\n{plugin}\n");
        std::fs::write(files.path().join(format!("{name}.toml")), text).unwrap();
    }
    let (is_applied, printed) = command(http, &["apply", files.path().to_str().unwrap()]);
    assert!(is_applied, "{printed}");
    let post = move |topic: &str| {
        let path = format!("/v1/topics/{topic}/records");
        rest::send(http, "POST", &path, "application/json", "1").is_some_and(|(status, _)| status == 200)
    };
    let copy = |count| {
        assert!(post("orders"));
        until(|| committed(&bootstrap, "copies").len(), |found| *found == count);
    };
    copy(1);

    // The plugin does not return from this record, so later batches of the topic wait until their requests time out.
    let producer: Closing<BaseProducer> = config(&bootstrap).create().map(Closing::new).unwrap();
    producer.send(BaseRecord::<(), _>::to("slow").payload("loop")).unwrap();
    until(|| metric(cluster.http(2), r#"millrace_pipeline_batches_total{topic="slow"}"#), |batches| *batches > Some(0));
    let posts: Vec<_> = (0..16).map(|_| thread::spawn(move || while post("slow") {})).collect();
    delay::during_fault(Duration::from_secs(1));

    copy(2);
    assert!(!posts.iter().any(thread::JoinHandle::is_finished), "the task has waited until a post timed out");
}
