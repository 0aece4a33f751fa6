//! Files that a component carries, and that its plugin reads at the produce stage.

use crate::support::{command, committed, produce};
use millrace_tests::broker::Broker;
use millrace_tests::cluster::Cluster;
use millrace_tests::guests::guest;
use millrace_tests::record::Record;
use std::path::Path;

/// Pushes the guest that reads files, with `zones.db`.
fn push(http: u16, dir: &Path, version: &str, content: &[u8]) {
    let [component, file] = ["reader.wasm", "zones.db"].map(|name| dir.join(name).to_str().unwrap().to_owned());
    std::fs::write(&component, guest("granted")).unwrap();
    std::fs::write(&file, content).unwrap();
    let (is_pushed, printed) = command(http, &["plugin", "push", &component, "--version", version, "--bundle", &file]);
    assert!(is_pushed && printed.contains("zones.db is added to"), "{printed}");
}

fn apply(http: u16, dir: &Path, keys: &str) -> (bool, String) {
    let file = dir.join("in.toml");
    std::fs::write(&file, format!("[topic]\nname = 'in'\npartitions = 3\n[[plugin]]\nuse = 'reader'\n{keys}")).unwrap();
    command(http, &["apply", file.to_str().unwrap()])
}

/// Sends a value to each partition, and returns the values that they then have, without repetitions.
fn send(bootstrap: &str, values: &[&str]) -> Vec<String> {
    let record = |partition, value: &str| Record::new(None, Some(value.as_bytes()), 1).on(partition);
    let records = values.iter().flat_map(|value| (0..3).map(move |partition| record(partition, value)));
    produce(bootstrap, "in", &records.collect::<Vec<_>>());
    let stored = committed(bootstrap, "in").into_iter();
    let mut values: Vec<_> = stored.map(|seen| String::from_utf8(seen.record.value.unwrap()).unwrap()).collect();
    values.sort();
    values.chunks(3).inspect(|of_all| assert!(of_all[0] == of_all[2], "{of_all:?}")).map(|it| it[0].clone()).collect()
}

#[test]
fn a_bundled_file_reaches_all_nodes_is_replaced_by_a_new_version_and_outlasts_a_restart() {
    let mut cluster = Cluster::start();
    cluster.wait_for_brokers(1, 3);
    let dir = tempfile::tempdir().unwrap();
    let attach = |http| {
        let (is_applied, printed) = apply(http, dir.path(), "stage = 'produce'\non-fault = 'drop'\n");
        assert!(is_applied, "{printed}");
    };
    push(cluster.http(1), dir.path(), "1.0.0", b"first");
    attach(cluster.http(1));
    // A write, a missing file and a file of the node are rejected.
    let outside = ["write /bundled/zones.db", "read /bundled/other", "read /bundled/../etc/hosts", "read /etc/hosts"];
    assert_eq!(send(&cluster.bootstrap(), &[&outside[..], &["read /bundled/zones.db"]].concat()), ["first"]);

    push(cluster.http(1), dir.path(), "1.0.1", &[&[b'.'; 3_000_000][..], b"last"].concat());
    attach(cluster.http(1));
    cluster.kill_all();
    cluster.spawn_missing();
    cluster.wait_for_brokers(1, 3);
    // Each opens a stream, and an instance can have only 256 at once.
    let mut stored = send(&cluster.bootstrap(), &["tail /bundled/zones.db"; 300]);
    assert_eq!(stored.len(), 301);
    stored.dedup();
    assert_eq!(stored, ["3000004 last", "first"]);
}

#[test]
fn a_plugin_that_would_not_find_its_files_is_refused() {
    let broker = Broker::start();
    let dir = tempfile::tempdir().unwrap();
    push(broker.http(), dir.path(), "1.0.0", b"first");
    assert!(command(broker.http(), &["topic", "create", "out"]).0);
    let (is_applied, printed) =
        apply(broker.http(), dir.path(), "stage = 'follow'\noutputs = ['out']\nenv = { A = 'b' }\n");
    assert!(!is_applied && printed.contains("cannot have bundled files; grant it a directory"), "{printed}");
}
