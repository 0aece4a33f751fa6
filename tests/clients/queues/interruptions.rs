//! Deliveries that the broker interrupts. They do not count, because the consumer has not failed.

use super::*;
use crate::probe::data::produce_to;
use millrace_tests::patience::PATIENCE;
use millrace_tests::queue::{ACCEPT, NO_RESPONSE, RELEASE};
use std::io::Read as _;
use std::net::TcpStream;

/// Returns a worker that holds the only record in its second delivery.
fn at_second_delivery(broker: &Broker) -> Worker {
    produce(broker, 0..1);
    let mut worker = join(broker);
    worker.take(1);
    worker.acknowledge(&[(0, 0, &[RELEASE])]).unwrap();
    assert_eq!(deliveries(&worker.take(1)), [(0, 2)]);
    worker
}

#[test]
fn an_orderly_restart_does_not_use_up_the_last_delivery() {
    let Some(mut broker) = start("backoff = '0s'\ndeliveries = 2\nlock = '60s'") else { return };
    let mut workers = vec![at_second_delivery(&broker)];
    for _ in 0..3 {
        broker.stop();
        broker.restart();
        let mut worker = join(&broker);
        assert_eq!(deliveries(&worker.take(1)), [(0, 2)]);
        // Its connection must be open when the broker stops.
        workers.push(worker);
    }
}

#[test]
fn a_delivery_counts_if_the_consumer_closes_the_connection_but_not_if_the_broker_does() {
    let Some(broker) = start("backoff = '0s'\ndeliveries = 3\nlock = '60s'") else { return };
    let mut worker = at_second_delivery(&broker);
    // Closing the connection is the only way to refuse a request that gets no response.
    let refused = produce_to("unknown", 0, Some(batch([("job".to_owned(), None)])), 0);
    assert_eq!(worker.ask(&refused).err(), Some(NO_RESPONSE));
    let mut next = join(&broker);
    assert_eq!(deliveries(&next.take(1)), [(0, 2)]);
    next.crash();
    assert_eq!(deliveries(&join(&broker).take(1)), [(0, 3)]);
}

#[test]
fn a_connection_is_not_idle_while_it_holds_locks() {
    let mut options = options();
    options.config.push(("connections.max.idle.ms".to_owned(), "1000".to_owned()));
    let Some(broker) = start_with(options, "lock = '60s'") else { return };
    produce(&broker, 0..1);
    let (mut busy, mut idle) = (join(&broker), join(&broker));
    let job = busy.take(1);
    assert_eq!(idle.fetch(1, 0), Ok(Vec::new()));
    // The job lasts until the broker has closed three later connections as idle.
    for _ in 0..3 {
        let mut silent = TcpStream::connect(broker.bootstrap()).unwrap();
        silent.set_read_timeout(Some(PATIENCE)).unwrap();
        assert_eq!(silent.read(&mut [0]).unwrap(), 0);
    }
    assert_eq!(busy.settle(&job, ACCEPT), Ok(()));
    assert_eq!(idle.fetch(1, 0), Err(NO_RESPONSE));
}
