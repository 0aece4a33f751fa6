//! Kills the broker under load: every acknowledged record must be in the log once, in order, and at its offset.
//!
//! The tests include a short run; `.ci/campaign kills crash --seconds N` runs longer. `MILLRACE_SEED` repeats the times of
//! the kills, but not the scheduling of the processes.

use std::time::{Duration, Instant};

use millrace_tests::broker::{Broker, Options};
use millrace_tests::client::{Client, Commands as _, Library};
use millrace_tests::delay;
use millrace_tests::load::{Account, Ledger};
use millrace_tests::seed::Seed;
use millrace_tests::{extent, segments, session};
use serde_json::json;

const PARTITIONS: i32 = 4;

struct Producer {
    client: Box<dyn Client>,
    account: Account,
}

fn producers(broker: &Broker, topic: &str, dir: &std::path::Path) -> Vec<Producer> {
    let mut producers = Vec::new();
    let all = [
        (Library::Librdkafka, "none", 300),
        (Library::Librdkafka, "lz4", 3_000),
        (Library::Java, "zstd", 500),
        (Library::Go, "snappy", 200),
        (Library::Python, "gzip", 100),
    ];
    for (library, codec, bytes) in all.into_iter().take(extent::pick(2, all.len())) {
        let mut client = session::open(library, &broker.bootstrap());
        let producer = format!("{}-{codec}", library.name());
        let acks = dir.join(&producer);
        client.must(json!({
            "op": "load", "topic": topic, "partitions": PARTITIONS, "producer": producer, "codec": codec,
            "bytes": bytes, "rate": 400, "timeout_ms": 600_000, "path": acks,
        }));
        producers.push(Producer { client, account: Account { producer, sent: 0, acks } });
    }
    producers
}

/// Kills and restarts the broker until the time is over, sometimes before it has started completely. Returns the number
/// of kills.
fn kill_again_and_again(broker: &mut Broker, seed: &mut Seed, until: Instant) -> u32 {
    let mut kills = 0;
    while Instant::now() < until {
        delay::before_fault(Duration::from_millis(seed.between(200, 3_000)));
        broker.kill();
        kills += 1;
        delay::during_fault(Duration::from_millis(seed.between(0, 200)));
        while seed.between(0, 4) == 0 {
            broker.spawn();
            delay::before_fault(Duration::from_millis(seed.between(0, 120)));
            broker.kill();
            kills += 1;
        }
        broker.restart();
    }
    kills
}

#[needs(go, java, python)]
#[test]
fn a_killed_broker_keeps_every_acked_record_once_and_in_order() {
    let seconds = extent::variable("MILLRACE_CRASH_SECONDS", 4, 15);
    let mut seed = Seed::from_environment("crash");
    let mut broker = Broker::with(Options::default());
    let topic = "crash";
    let mut admin = session::open(Library::Librdkafka, &broker.bootstrap());
    // Small segments, so that some kills happen while a segment is rolled. A denser index would slow DumpLogSegments
    // down by minutes, because it searches the log for every entry.
    let preallocate = (seed.between(0, 2) == 1).to_string();
    let config = json!({"segment.bytes": "1048576", "index.interval.bytes": "2048", "preallocate": preallocate});
    admin.create(topic, PARTITIONS, config);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut producers = producers(&broker, topic, dir.path());

    let kills = kill_again_and_again(&mut broker, &mut seed, Instant::now() + Duration::from_secs(seconds));

    for producer in &mut producers {
        let done = producer.client.must(json!({"op": "stop"}));
        assert!(done["failed"].is_null(), "{}: {}", producer.account.producer, done["failed"]);
        producer.account.sent = done["sent"].as_u64().expect("a count");
    }
    let settle = |broker: &Broker| -> u64 {
        let ledger = Ledger::read(&broker.bootstrap(), topic, PARTITIONS);
        producers.iter().map(|producer| ledger.settle(&producer.account)).sum()
    };
    let acked = settle(&broker);
    broker.kill();
    broker.restart();
    assert_eq!(settle(&broker), acked, "after one more kill, with nothing under way");
    broker.stop();
    let verdict = segments::check(&broker.data_dir(), topic);
    eprintln!("crash: {kills} kills, {acked} records acked by {} producers, {verdict:?}", producers.len());
    assert!(acked > 0 && kills > 0);
    assert_eq!(verdict.records as u64, acked, "records that DumpLogSegments finds");
}
