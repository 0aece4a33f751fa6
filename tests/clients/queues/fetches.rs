//! How many records a fetch gets, and how long it waits for them.

use super::*;
use millrace_tests::queue::delivered;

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
