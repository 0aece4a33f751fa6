//! The errors and the lag of connectors in `/metrics`, and the names and labels of all metrics.

use crate::runtime::{Target, broker, write};
use crate::support::{command, deploy, metric, rest};
use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use serde_json::json;
use std::collections::BTreeSet;

#[test]
fn each_kind_of_error_is_counted_and_a_sink_that_is_held_up_has_a_lag() {
    let broker = broker();
    let http = broker.http();
    let counter =
        |name: &str, sink: &str| metric(http, &format!("millrace_connector_{name}_total{{connector=\"{sink}\"}}"));
    let gauges = |sink: &str| {
        let failing = format!("millrace_connector_failing{{connector=\"{sink}\",task=\"0\"}}");
        let lag =
            format!("kafka_consumergroup_lag{{consumergroup=\"connect-{sink}\",topic=\"{sink}\",partition=\"0\"}}");
        [failing, lag].map(|series| metric(http, &series))
    };
    let cases = [("retry", "retried_records"), ("uncertain", "uncertain_records"), ("fail", "failures")];
    for (sink, counted) in cases {
        let target = Target::new();
        write(&broker, sink, &[sink, "reject", "a"]);
        let config = json!({"topics": sink, "errors.tolerance": "all", "errors.retry.delay.max.ms": 100});
        deploy(http, sink, target.config(config));
        until(
            || (counter(counted, sink), gauges(sink)),
            |(count, gauges)| *count > Some(0) && *gauges == [Some(1), Some(3)],
        );
        target.accept();
        until(|| gauges(sink), |gauges| *gauges == [Some(0); 2]);
        assert_eq!([counter("records", sink), counter("skipped_records", sink)], [Some(2), Some(1)]);
        assert!(cases.iter().all(|(_, other)| *other == counted || counter(other, sink) == Some(0)));
    }
    assert!(metric(http, "millrace_connector_memory_bytes") > Some(3 << 16));
}

/// Returns each series of `/metrics` without its value and the values of its labels.
fn series(http: u16) -> BTreeSet<String> {
    let (_, text) = rest(http, "GET", "/metrics", None);
    let without_values = |line: &str| line.rsplit_once(' ').unwrap().0.split('"').step_by(2).collect::<String>();
    let lines = text.as_str().unwrap().lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| without_values(line).replace('=', "")).collect()
}

/// Dashboards and alerts depend on these names and labels. A release adds its new metrics to the list, and nothing is removed from it.
#[test]
fn every_metric_of_a_release_is_served_with_its_labels() {
    let (broker, other, target, dir) = (broker(), Broker::start(), Target::new(), tempfile::tempdir().unwrap());
    let http = broker.http();
    let plugin = "[[plugin]]\nuse = 'flatten'\nstage = 'follow'\noutputs = ['flat']";
    for (topic, plugin) in [("in", plugin), ("flat", "")] {
        let text = format!("[topic]\nname = '{topic}'\n{plugin}");
        std::fs::write(dir.path().join(format!("{topic}.toml")), text).unwrap();
    }
    assert!(command(http, &["apply", dir.path().to_str().unwrap()]).0);
    write(&broker, "in", &["{}"]);
    deploy(http, "out", target.config(json!({"topics": "flat"})));
    let remote = other.bootstrap();
    let mirror = json!({
        "connector.class": "mirror", "source.cluster.bootstrap.servers": remote, "grants.network": remote,
        "replication.policy.class": "IdentityReplicationPolicy", "topics": "none",
    });
    deploy(http, "mirror", mirror);
    target.values(1);
    let missing = |served: BTreeSet<String>| {
        Vec::from_iter(include_str!("released-metrics.txt").lines().filter(|released| !served.contains(*released)))
    };
    until(|| missing(series(http)), Vec::is_empty);
    let version = command(http, &["plugin", "top", "--json"]).1.split("flatten@").nth(1).unwrap().to_owned();
    let labels = format!("plugin=\"flatten@{}\",topic=\"in\",stage=\"follow\"", version.split('"').next().unwrap());
    assert!(metric(http, &format!("millrace_plugin_nanoseconds_total{{{labels}}}")) > Some(0));
    assert!(metric(http, r#"millrace_requests_total{api="Produce"}"#) > Some(0));
}
