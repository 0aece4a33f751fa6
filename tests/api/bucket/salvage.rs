//! Restores that must not lose what the bucket has: from damaged objects, and with another node file.

use super::backup::restore;
use super::*;

/// A topic with the retention of the node file. Its records are years old.
const DEFAULTS: &str = "[topic]\nname = 'orders'\npartitions = 1\n";

#[test]
fn a_restore_keeps_the_old_retention_and_the_records_around_a_damaged_part() {
    let store = Store::new();
    let old = Node::with(&store.file().replace("[config]\n", "[config]\n'log.retention.hours' = -1\n"));
    until(|| status(&old), |it| it["state"] == "owner");
    apply(&old, &[DEFAULTS]);
    let mut archived = 0;
    for numbers in [0..10, 10..20] {
        produce(&old, &records(numbers));
        let now = until(|| partition(&old), |it| it["remote_bytes"].as_u64() > Some(archived));
        archived = now["remote_bytes"].as_u64().unwrap();
    }
    wait_for_point(&old);
    drop(old);
    // The last bytes of a part are its manifest.
    for part in store.parts(&store.only_topic()) {
        let bytes = fs::read(&part).unwrap();
        fs::write(&part, &bytes[..bytes.len() - 1]).unwrap();
    }
    let mut new = Node::new();
    let (succeeded, said) = offline(new.dir(), &store.file(), "restore --take-over");
    assert!(succeeded && said.contains("is damaged") && said.contains("log.retention.ms=-1"), "{said}");
    new.start(&store.file());
    produce(&new, &records(20..30));
    wait_for_point(&new);
    expect_records(&new, "orders", 0, &records(0..30));
}

#[test]
fn a_point_without_its_metadata_is_restored_only_on_request() {
    let store = Store::new();
    let old = store.start(&[PLAIN]);
    produce(&old, &records(0..10));
    wait_for_point(&old);
    drop(old);
    fs::remove_dir_all(store.path("volume/objects/images")).unwrap();
    let head = || fs::read(store.path("volume/objects/head")).unwrap();
    let before = head();

    let new = Node::new();
    let (succeeded, said) = offline(new.dir(), &store.file(), "restore --take-over");
    assert!(
        !succeeded && said.contains("lack plugins that hide data") && said.contains("--accept-data-loss"),
        "{said}"
    );
    assert!(head() == before && !new.dir().join("data").exists(), "the refusal has changed nothing");
    expect_records(&restore(&store, "--take-over --accept-data-loss"), "orders", 0, &records(0..10));
}

#[test]
fn a_point_that_can_tear_transactions_is_restored_only_on_request() {
    let store = Store::new();
    let cluster = "[cluster]\nlisten = '127.0.0.1:<nodes>'\n";
    let first = Node::with(&format!("node-id = 1\n{}{cluster}seeds = ['127.0.0.1:<nodes>']\n", store.file()));
    until(|| status(&first), |it| it["state"] == "owner");
    apply(&first, &[PLAIN]);
    client(&first).must(json!({"op": "init", "producer": "p", "transactional": "orders"}));
    let seeds = format!("seeds = ['{}']\nroles = ['broker']\n", first.address("nodes"));
    let second = Node::with(&format!("node-id = 2\n{}{cluster}{seeds}", store.file()));
    apply(&first, &["[topic]\nname = 'payments'\nreplica-assignment = [[2]]\n"]);
    produce(&first, &records(0..10));
    wait_for_point(&first);
    drop(second);
    until(|| status(&first), |status| status["stale_partitions"][0].is_object());
    produce(&first, &records(10..20));
    wait_for_point(&first);
    drop(first);

    let (succeeded, said) = offline(Node::new().dir(), &store.file(), "restore --copy");
    assert!(!succeeded && said.contains("older state of payments-0"), "{said}");
    let whole = said.split("--point ").nth(1).unwrap().split(' ').next().unwrap();
    assert_eq!(partition(&restore(&store, &format!("--copy --point {whole}")))["end_offset"], 10);
    expect_records(&restore(&store, "--copy --accept-data-loss"), "orders", 0, &records(0..20));
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_restored_read_replica_is_not_served_as_empty_and_shows_its_age() {
    let store = Store::new();
    let own = Store::new();
    let source = store.start(&[PLAIN]);
    produce(&source, &records(0..10));
    wait_for_point(&source);
    let url = format!("file://{}", store.path("link/objects").display());
    let table = format!("[[read-replica]]\nurl = '{url}'\ntopics = ['orders']\nraw-records = true\nmax-age = '1s'\n");
    let old = Node::with(&format!("{}{table}", own.file()));
    expect_problems(&old, &["read-replica-old"]);
    assert!(metric(&old, "millrace_read_replica_age_seconds{topic=\"orders\"}") >= 1);
    assert!(partition(&old)["restore_point_ms"].is_i64());
    wait_for_point(&old);
    drop(old);

    store.set_available(false);
    let mut new = restore(&own, "--take-over");
    new.stop();
    new.start(&format!("{}{table}", own.file()));
    let described = crate::admin::done_json(http(&new), "topic describe orders");
    assert!(described["partitions"][0]["end_offset"].is_null(), "{described}");
    store.set_available(true);
    expect_records(&new, "orders", 0, &records(0..10));
}
