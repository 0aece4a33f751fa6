//! Stock clients read a view: a topic that shows the records of another one after its plugins have processed them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Instant;

use millrace_tests::broker::{Broker, Options, skipped_on_kafka};
use millrace_tests::client::{Client, Commands as _, Library, seen};
use millrace_tests::patience::PATIENCE;
use millrace_tests::record::Record;
use millrace_tests::{guests, paths, session, tools};
use serde_json::{Value, json};

use crate::commands::{done, run};

const PARTITIONS: i32 = 2;

/// Starts a broker with the topic `orders` and its view `public`, which has only the orders of Europe and masks the customers.
fn start() -> (Broker, tempfile::TempDir) {
    let at_once = ("group.initial.rebalance.delay.ms".to_owned(), "0".to_owned());
    let broker = Broker::with(Options { config: vec![at_once], ..Options::default() });
    let files = tempfile::tempdir().expect("a temporary directory");
    let orders =
        format!("[topic]\nname = \"orders\"\npartitions = {PARTITIONS}\n[topic.config]\n\"retention.ms\" = -1\n");
    let public = r#"[topic]
name = "public"
kind = "view"
of = "orders"
[[plugin]]
use = "filter-fields"
stage = "fetch"
config = { where = "region == 'eu'" }
limits = { time = "1s" }
[[plugin]]
use = "mask-fields"
stage = "fetch"
config = { fields = ["customer"] }
limits = { time = "1s" }
"#;
    std::fs::write(files.path().join("orders.toml"), orders).expect("a file");
    std::fs::write(files.path().join("public.toml"), public).expect("a file");
    done(&broker, &["apply", files.path().to_str().expect("UTF-8")], "");
    (broker, files)
}

/// Every second order is from Europe.
fn order(number: usize) -> Record {
    let region = if number.is_multiple_of(2) { "eu" } else { "us" };
    let value = json!({"id": number, "region": region, "customer": "ada"}).to_string();
    let partition = i32::try_from(number / 2).expect("few records") % PARTITIONS;
    Record::new(None, Some(value.as_bytes()), 1_700_000_000_000).on(partition)
}

fn write(client: &mut dyn Client, numbers: std::ops::Range<usize>) {
    let records: Vec<Record> = numbers.map(order).collect();
    assert!(client.produce("orders", "gzip", &records).iter().all(Result::is_ok));
}

/// Polls a member until it has this many records. Returns the number of the order by partition and offset, and checks that the customers are masked.
fn poll(client: &mut dyn Client, member: &str, count: usize) -> BTreeMap<(i32, i64), u64> {
    let (mut numbers, deadline) = (BTreeMap::new(), Instant::now() + PATIENCE);
    while numbers.len() < count {
        assert!(Instant::now() < deadline, "{member} has {} of {count} records", numbers.len());
        for seen in seen(&client.must(json!({"op": "poll", "member": member, "timeout_ms": 200}))) {
            let value: Value = serde_json::from_slice(seen.record.value.as_deref().expect("a value")).expect("JSON");
            assert_eq!((&value["region"], &value["customer"]), (&json!("eu"), &json!("***")), "{member}");
            let again = numbers.insert((seen.record.partition, seen.offset), value["id"].as_u64().expect("a number"));
            assert_eq!(again, None, "{member} reads a record twice");
        }
    }
    numbers
}

#[needs(go, java, node, python)]
#[test]
fn groups_read_a_view_while_its_source_is_written() {
    if skipped_on_kafka("Kafka has no views") {
        return;
    }
    let (broker, _files) = start();
    let mut producer = session::open(Library::Librdkafka, &broker.bootstrap());
    let mut written = 100;
    write(&mut *producer, 0..written);
    for library in Library::ALL {
        let mut client = session::open(library, &broker.bootstrap());
        let name = library.name();
        let join = json!({"op": "join", "member": name, "group": name, "topic": "public", "committed": true});
        client.must(join.clone());
        let first = poll(&mut *client, name, written / 2);
        write(&mut *producer, written..written + 100);
        written += 100;
        let second = poll(&mut *client, name, 50);
        let numbers: BTreeSet<u64> = first.values().chain(second.values()).copied().collect();
        assert!(numbers.iter().copied().eq((0..written as u64).step_by(2)), "{name}: {numbers:?}");
        client.must(json!({"op": "commit", "member": name}));
        client.must(json!({"op": "leave", "member": name}));
        // The offsets belong to the group and the view.
        let mut later = join;
        later["member"] = json!("later");
        client.must(later);
        let committed = json!({"op": "committed", "member": "later", "topic": "public", "partition": 0});
        assert!(client.must(committed)["offset"].as_i64().is_some_and(|offset| offset > 0), "{name}");
        client.must(json!({"op": "leave", "member": "later"}));
    }
}

#[test]
fn a_group_gets_the_partitions_that_are_added_to_the_source() {
    if skipped_on_kafka("Kafka has no views") {
        return;
    }
    let (broker, files) = start();
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    client.must(json!({"op": "join", "member": "m", "group": "g", "topic": "public", "protocol": "consumer"}));
    let mut await_partitions = |partitions: usize| {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let polled = client.must(json!({"op": "poll", "member": "m", "timeout_ms": 200}));
            if polled["assigned"].as_array().is_some_and(|assigned| assigned.len() == partitions) {
                return;
            }
            assert!(Instant::now() < deadline, "{polled}");
        }
    };
    await_partitions(2);
    let orders = "[topic]\nname = \"orders\"\npartitions = 5\n[topic.config]\n\"retention.ms\" = -1\n";
    let file = files.path().join("orders.toml");
    std::fs::write(&file, orders).expect("a file");
    done(&broker, &["apply", file.to_str().expect("UTF-8")], "");
    await_partitions(5);
}

#[test]
fn a_consumer_of_committed_records_gets_no_record_of_an_aborted_transaction_from_a_view() {
    if skipped_on_kafka("Kafka has no views") {
        return;
    }
    let (broker, _files) = start();
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    client.must(json!({"op": "init", "producer": "p", "transactional": "t"}));
    for (numbers, commit) in [(0..4, true), (4..8, false), (8..12, true)] {
        let records: Vec<Value> = numbers.map(|number| order(number).to_json()).collect();
        client.must(json!({"op": "begin", "producer": "p"}));
        client.must(json!({"op": "send", "producer": "p", "topic": "orders", "records": records}));
        client.must(json!({"op": "end", "producer": "p", "commit": commit}));
    }
    client.must(json!({"op": "join", "member": "m", "group": "g", "topic": "public", "committed": true}));
    let numbers: BTreeSet<u64> = poll(&mut *client, "m", 4).into_values().collect();
    assert_eq!(numbers, [0, 2, 8, 10].into());
}

#[needs(kcat)]
#[test]
fn kcat_and_the_commands_read_a_view_and_cannot_write_to_it() {
    if skipped_on_kafka("Kafka has no views") {
        return;
    }
    let (broker, _files) = start();
    let mut producer = session::open(Library::Librdkafka, &broker.bootstrap());
    write(&mut *producer, 0..10);
    let shown = done(&broker, &["consume", "public", "--values"], "");
    assert_eq!(shown.lines().count(), 5, "{shown}");
    assert!(shown.lines().all(|line| line.contains("***")), "{shown}");
    let described = done(&broker, &["topic", "describe", "public"], "");
    assert!(described.contains("view of orders") && described.contains("PARTITION"), "{described}");
    let (code, _, error) = run(&broker, &["produce", "public", "{}"], "");
    assert!(code == 1 && error.contains("public is a view of orders and stores nothing"), "{error}");
    let (code, _, error) = run(&broker, &["topic", "delete", "orders"], "");
    assert!(code == 1 && error.contains("public is a view of it"), "{error}");

    let kcat = tools::kcat();
    let mut consume = Command::new(kcat);
    consume.args([
        "-q",
        "-b",
        &broker.bootstrap(),
        "-X",
        "auto.offset.reset=earliest",
        "-c",
        "5",
        "-G",
        "kcat",
        "public",
    ]);
    let text = tools::stdout(&mut consume);
    assert!(text.lines().count() == 5 && text.lines().all(|line| line.contains("***")), "{text}");
}

#[test]
fn the_example_of_a_view_can_be_planned_and_applied() {
    if skipped_on_kafka("Kafka has no views") {
        return;
    }
    let broker = Broker::start();
    let example = paths::root().join("examples/view");
    for command in ["plan", "apply"] {
        let out = done(&broker, &[command, example.to_str().expect("UTF-8")], "");
        assert!(out.contains("orders-public"), "{out}");
    }
}

#[test]
fn faults_of_a_view_affect_neither_its_source_nor_other_views() {
    if skipped_on_kafka("Kafka has no views") {
        return;
    }
    let (broker, files) = start();
    std::fs::write(files.path().join("dynamic.wasm"), guests::guest("dynamic")).expect("a file");
    for policy in ["drop", "halt"] {
        let view = format!(
            "[topic]\nname = \"faulty-{policy}\"\nkind = \"view\"\nof = \"orders\"\n[[plugin]]\npath = \"dynamic.wasm\"\n\
             stage = \"fetch\"\non-fault = \"{policy}\"\nlimits = {{ time = \"200ms\" }}\n"
        );
        std::fs::write(files.path().join(format!("{policy}.toml")), view).expect("a file");
    }
    done(&broker, &["apply", files.path().to_str().expect("UTF-8")], "");
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    let record = |value: &str| Record::new(None, Some(value.as_bytes()), 1_700_000_000_000);
    let records = ["keep 1", "trap", "loop", "keep 2"].map(record);
    assert!(client.produce("orders", "none", &records).iter().all(Result::is_ok));
    let values = |seen: Vec<millrace_tests::record::Seen>| -> Vec<(i64, String)> {
        let value = |bytes: Option<Vec<u8>>| String::from_utf8(bytes.expect("a value")).expect("UTF-8");
        seen.into_iter().map(|seen| (seen.offset, value(seen.record.value))).collect()
    };
    let kept = [(0, "keep 1".to_owned()), (3, "keep 2".to_owned())];
    assert_eq!(values(client.consume("faulty-drop", 0, 0, 2)), kept, "only the records at fault are missing");
    let halted = client.attempt(&json!({
        "op": "consume", "topic": "faulty-halt", "partition": 0, "offset": 1, "count": 1, "timeout_ms": 60_000,
    }));
    assert!(halted.is_err(), "{halted:?}");
    assert_eq!(client.consume("orders", 0, 0, 4).len(), 4);
    let refusals = done(&broker, &["plugin", "refusals", "faulty-drop"], "");
    assert!(refusals.contains("record dropped"), "{refusals}");
}
