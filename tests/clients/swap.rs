//! The plugins of a topic are replaced, shadowed and rolled back on three nodes, while clients write and leaders are killed.

use crate::aggregates::files;
use crate::cluster_admin::run;
use millrace_tests::broker::{millrace, skipped_on_kafka};
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::cluster::Cluster;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::seed::Seed;
use millrace_tests::session;
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The two versions add a header with this name.
const HEADERS: [&str; 2] = ["first", "second"];

/// Produces without a pause. Returns the keys by their offsets.
fn produce(library: Library, bootstrap: &str, rounds: &AtomicUsize, stop: &AtomicBool) -> BTreeMap<i64, Vec<u8>> {
    let mut acked = BTreeMap::new();
    let Some(mut client) = session::open(library, bootstrap) else { return acked };
    while !stop.load(Ordering::Relaxed) {
        let keys = Vec::from_iter((0..50).map(|it| format!("{library:?} {}", acked.len() + it).into_bytes()));
        let records = Vec::from_iter(keys.iter().map(|key| Record::new(Some(key), Some(b"x"), 1)));
        for (ack, key) in client.produce("t", "none", &records).into_iter().zip(keys) {
            let (_, offset) = ack.unwrap();
            assert!(acked.keys().next_back() < Some(&offset), "{library:?}: the order has changed at {offset}");
            acked.insert(offset, key);
        }
        rounds.fetch_add(1, Ordering::Relaxed);
    }
    acked
}

#[test]
fn each_record_has_passed_the_recorded_plugin_through_swaps_rollbacks_and_failovers() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let mut cluster = Cluster::start();
    let topic = "replica-assignment = [[1, 2, 3]]\nconfig = { 'retention.ms' = -1 }\n\
        [[plugin]]\nuse = 'add-headers'\nstage = 'produce'\nlimits = { time = '5s' }";
    let dirs = HEADERS.map(|header| files(&[("t", &format!("{topic}\nconfig.texts.{header} = 'x'"))]));
    let [first, second] = dirs.each_ref().map(|dir| dir.path().join("t.toml").display().to_string());
    run(&cluster, 3, &["apply", &first]);
    let stop = Arc::new(AtomicBool::new(false));
    let producers = [Library::Librdkafka, Library::Java, Library::Go].map(|library| {
        let (bootstrap, rounds, stop) = (cluster.bootstrap(), Arc::new(AtomicUsize::new(0)), Arc::clone(&stop));
        (Arc::clone(&rounds), std::thread::spawn(move || produce(library, &bootstrap, &rounds, &stop)))
    });
    let all_write = || {
        for (rounds, thread) in &producers {
            let before = rounds.load(Ordering::Relaxed);
            until(|| rounds.load(Ordering::Relaxed), |now| *now > before + 1 || thread.is_finished());
        }
    };
    let mut seed = Seed::from_environment("swap");
    for leader in [1, 2] {
        all_write();
        run(&cluster, 3, &["plugin", "shadow", &second, "--last", "100"]);
        // The leader dies while the swap is under way. If that was the controller, the command may fail, and is repeated.
        let mut swap = Command::new(millrace());
        swap.args(["apply", &second, &format!("--broker=127.0.0.1:{}", cluster.http(3))]).stdout(Stdio::null());
        let mut swapping = swap.spawn().unwrap();
        std::thread::sleep(Duration::from_millis(seed.between(0, 60)));
        cluster.kill(leader);
        swapping.wait().unwrap();
        run(&cluster, 3, &["apply", &second]);
        all_write();
        cluster.spawn(leader);
        run(&cluster, 3, &["plugin", "shadow", &first, "--live", "300ms"]);
        run(&cluster, 3, &["plugin", "rollback", "t"]);
        cluster.wait_until_in_sync();
    }
    all_write();
    stop.store(true, Ordering::Relaxed);
    let acked: BTreeMap<_, _> = producers.into_iter().flat_map(|(_, thread)| thread.join().unwrap()).collect();

    // A node writes the file at the latest when it stops.
    cluster.stop(3);
    let recorded = std::fs::read_to_string(cluster.data_dir(3).join("t-0/plugin-generations")).unwrap();
    let entry = |line: &str| line.split(' ').nth(1).unwrap().parse().unwrap();
    let starts: BTreeMap<i64, _> = recorded.lines().skip(2).map(entry).zip(HEADERS.into_iter().cycle()).collect();
    assert_eq!(starts.len(), 5, "{recorded}");
    let read = session::open(Library::Librdkafka, &cluster.bootstrap()).unwrap().consume("t", 0, 0, acked.len());
    assert_eq!(read.len(), acked.len());
    for (seen, (offset, key)) in read.into_iter().zip(acked) {
        assert_eq!((seen.offset, seen.record.key), (offset, Some(key)));
        let headers = Vec::from_iter(seen.record.headers.into_iter().map(|(name, _)| name));
        assert_eq!(headers, [*starts.range(..offset).next_back().unwrap().1], "at {offset}: {recorded}");
    }
}
