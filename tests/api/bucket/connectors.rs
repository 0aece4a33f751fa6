//! Sinks and mirrors whose records are only in the bucket.

use super::tiering::tier_transactions;
use super::*;
use crate::admin::ask;
use millrace_protocol::messages::IncrementalAlterConfigsRequest;
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_tests::{delay, wire};
use std::time::Duration;
use tempfile::TempDir;

pub(super) fn deploy(node: &Node, name: &str, config: &Value) {
    let route = format!("PUT /connectors/{name}/config");
    let (status, answer) = until(|| ask(http(node), &route, config), |(status, _)| *status != 503);
    assert!(status < 300, "{name}: {status} {answer}");
}

/// Returns the reason why the first task of a connector does not advance. It is empty if there is none.
pub(super) fn trace(node: &Node, name: &str) -> String {
    let status = get(http(node), &format!("/connectors/{name}/status"));
    status["tasks"][0]["trace"].as_str().unwrap_or_default().to_owned()
}

/// The connector `export`, which writes the values of `orders` to a file.
pub(super) struct FileSink(TempDir);

impl FileSink {
    pub(super) fn start(node: &Node) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("lines");
        let config =
            json!({"connector.class": "file-sink", "topics": "orders", "file": file, "grants.write": dir.path()});
        deploy(node, "export", &config);
        Self(dir)
    }

    /// Waits until the file is as long as a text, and compares them.
    #[track_caller]
    pub(super) fn expect_text(&self, expected: &str) {
        let read = || fs::read_to_string(self.0.path().join("lines")).unwrap_or_default();
        assert_eq!(until(read, |text| text.len() >= expected.len()), expected);
    }
}

fn lines(records: &[Record]) -> String {
    records.iter().map(|record| String::from_utf8(record.value.clone().unwrap()).unwrap() + "\n").collect()
}

/// Changes one bit in the value of a record. Returns the file of its part, and the former content.
fn damage(store: &Store, record: &Record) -> (PathBuf, Vec<u8>) {
    let value = record.value.as_deref().unwrap();
    let topics = fs::read_dir(store.path("volume/objects/parts")).unwrap().flatten();
    let mut parts = topics.flat_map(|topic| store.parts(topic.file_name().to_str().unwrap()));
    let found = parts.find_map(|part| {
        let original = fs::read(&part).ok()?;
        let position = original.windows(value.len()).position(|bytes| bytes == value)?;
        Some((part, original, position))
    });
    let (part, original, position) = found.unwrap();
    let mut damaged = original.clone();
    damaged[position] ^= 1;
    fs::write(&part, damaged).unwrap();
    (part, original)
}

/// Sets the milliseconds for which a fetch waits for the bucket.
fn set_bucket_wait(node: &Node, milliseconds: &'static str) {
    const BROKER: i8 = 4;
    let config =
        AlterableConfig::default().with_name("remote.fetch.max.wait.ms".into()).with_value(Some(milliseconds.into()));
    let brokers = AlterConfigsResource::default().with_resource_type(BROKER).with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![brokers]);
    assert_eq!(wire::ask(&node.address("kafka"), &request).unwrap().responses[0].error_code, 0);
}

#[test]
fn a_sink_and_a_mirror_read_committed_history_and_wait_at_a_damaged_object_with_its_name() {
    let store = Store::new();
    let (source, target) = (store.start(&[TIERED]), Node::with(NODE));
    let before = tier_transactions(&source);
    tier(&source, &records(150..160));
    // The last part lists the others, so it must be another one.
    tier(&source, &records(160..170));
    let (part, original) = damage(&store, &records(150..151)[0]);

    let (sink, address) = (FileSink::start(&source), source.address("kafka"));
    let mirror = json!({
        "connector.class": "mirror", "source.cluster.bootstrap.servers": address, "grants.network": address,
        "replication.policy.class": "IdentityReplicationPolicy",
    });
    deploy(&target, "copy", &mirror);
    let damaged = format!("{} is damaged", part.file_name().unwrap().to_str().unwrap());
    let connectors = [(&source, "export"), (&target, "copy")];
    for (node, name) in connectors {
        until(|| trace(node, name), |text| text.contains(&damaged) && text.contains("or continue at offset"));
    }
    // The fetches now end before the read fails, with neither records nor an error. A mirror reports once a second.
    set_bucket_wait(&source, "1");
    delay::past_timer(Duration::from_secs(3));
    for (node, name) in connectors {
        assert!(trace(node, name).contains(&damaged), "{name} no longer shows its error");
    }
    set_bucket_wait(&source, "500");
    sink.expect_text(&lines(&before));
    expect_records(&target, "orders", 0, &before);

    fs::write(&part, original).unwrap();
    let all = [before, records(150..170)].concat();
    sink.expect_text(&lines(&all));
    expect_records(&target, "orders", 0, &all);
    let counted = crate::commands::Shell::new(http(&source)).json("sql SELECT␣count(*)␣FROM␣orders");
    assert_eq!(counted, json!({"count": all.len()}), "a query reads the same history");
    // The target has no bucket, so the configs of tiering would be a problem of the mirror.
    for (node, name) in connectors {
        until(|| trace(node, name), String::is_empty);
    }
}
