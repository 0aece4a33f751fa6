//! How many records a fetch gets, and how long it waits for them.

use super::*;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::DeleteTopicsRequest;
use millrace_protocol::messages::delete_topics_request::DeleteTopicState;
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, delivered};

/// Sends a fetch in the mode that librdkafka uses. Returns the number of its records.
fn fetch_batches(worker: &mut Worker, max_records: i32) -> usize {
    let request = worker.member.fetch(worker.epoch, max_records, 25_000).with_share_acquire_mode(0);
    worker.ask(&request).and_then(delivered).unwrap().len()
}

#[test]
fn a_lowered_max_poll_records_is_exact_and_the_default_completes_a_batch() {
    let Some(broker) = start("lock = '60s'") else { return };
    produce(&broker, 0..1_000);
    let mut worker = join(&broker);
    assert_eq!([500; 4].map(|most| fetch_batches(&mut worker, most)), [16, 64, 256, 664]);
    produce(&broker, 0..8);
    assert_eq!([1, 1, 4].map(|most| fetch_batches(&mut worker, most)), [1, 1, 4]);
}

/// Sends a fetch that waits for `min_bytes` for as long as the worker waits for a response.
fn fetch_at_least(worker: &mut Worker, min_bytes: i32) -> Result<Vec<Got>, i16> {
    let request = worker.member.fetch(worker.epoch, 500, 30_000).with_min_bytes(min_bytes);
    worker.ask(&request).and_then(delivered)
}

#[test]
fn a_fetch_waits_for_its_min_bytes_unless_the_queue_has_all_it_can_or_is_gone() {
    let Some(broker) = start("in-flight = 100") else { return };
    let mut worker = join(&broker);
    let large = || assert_eq!(produce_batch(broker.port(), TOPIC, 0, batch([("x".repeat(1_000), None)])).error, 0);
    large();
    let got = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| fetch_at_least(&mut worker, 2_500).unwrap());
        for available in [1, 2] {
            until(|| counts(&broker, GROUP), |counts| *counts == [available, 0, 0, 0]);
            large();
        }
        waiting.join().unwrap()
    });
    assert_eq!(deliveries(&got), [(0, 1), (1, 1), (2, 1)]);
    worker.settle(&got, ACCEPT).unwrap();

    produce(&broker, 0..100);
    assert!(!fetch_at_least(&mut worker, 1 << 20).unwrap().is_empty());
    let outcome = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| fetch_at_least(&mut worker, 1 << 20));
        let topics = vec![DeleteTopicState::default().with_name(Some(name(TOPIC)))];
        ask(&broker.bootstrap(), &DeleteTopicsRequest::default().with_topics(topics).with_timeout_ms(50_000)).unwrap();
        waiting.join().unwrap()
    });
    assert_eq!(outcome, Err(ErrorCode::UnknownTopicId.code()));
}
