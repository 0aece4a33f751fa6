//! The benchmark of `.ci/campaign measure sandbox`.

use std::time::{Duration, Instant};

use millrace_tests::broker::{Broker, Kind, Options};

use crate::sandbox::{Sandbox, round_trip};

/// Returns the times from the start of a process until it is ready, and until a record has been consumed in a group.
fn times<T>(start: impl Fn() -> T, bootstrap: impl Fn(&T) -> String) -> [Duration; 2] {
    let began = Instant::now();
    let started = start();
    let ready = began.elapsed();
    let (value, _consumer) = round_trip(&bootstrap(&started), "hello");
    assert_eq!(value, "hello");
    [ready, began.elapsed()]
}

fn report(what: &str, rounds: usize, measure: impl Fn() -> [Duration; 2]) {
    // The first round reads the programs from the disk.
    let all = Vec::from_iter((0..=rounds).map(|_| measure())).split_off(1);
    let [ready, consumed] = [0, 1].map(|column| {
        let mut times = Vec::from_iter(all.iter().map(|times| times[column].as_millis()));
        times.sort_unstable();
        format!("{} ms ({} to {})", times[rounds / 2], times[0], times[rounds - 1])
    });
    eprintln!("{what}, median of {rounds}: ready after {ready}, produced and consumed in a group after {consumed}");
}

#[test]
#[ignore = "a benchmark"]
fn the_start_of_a_sandbox_beside_that_of_kafka() {
    let rounds = std::env::var("MILLRACE_ROUNDS").map_or(3, |rounds| rounds.parse().unwrap());
    let bootstrap = |sandbox: &Sandbox| sandbox.bootstrap().to_owned();
    for nodes in ["1", "3"] {
        let measure = || times(|| Sandbox::start(&["--nodes", nodes]), bootstrap);
        report(&format!("sandbox --nodes {nodes}"), 7 * rounds, measure);
    }
    // A producer that makes the broker create its topic asks again after a backoff.
    let start = || Sandbox::with_topics(&["[topic]\nname = \"greetings\"\npartitions = 1\n"], &[]);
    report("sandbox --topics", 7 * rounds, || times(start, bootstrap));
    // Kafka gets the same configs for groups. Its time includes the formatting of its directory.
    let config = [("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")];
    let options =
        Options { config: config.map(|(key, value)| (key.into(), value.into())).into(), ..Options::default() };
    report("Kafka", rounds, || times(|| Broker::of(Kind::Kafka, options.clone()), Broker::bootstrap));
}
