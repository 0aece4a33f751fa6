//! The floor for batches of one record: what the system calls for a record cost, from its producer to its consumer.
//!
//! The server receives a record, appends it to one of ten files, sends it to a consumer, acknowledges it, and receives
//! the consumer's next request. It decodes nothing, and never asks whether the consumer waits.

use crate::Res;
use crate::log::Policy;
use crate::server::{self, ACK, Server};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

/// The number of producers, each of which has a consumer, as in `loadgen latency`.
const PAIRS: u32 = 2;
const FILES_OF_PAIR: usize = 5;
/// The time between two records of all producers: 5,000 a second.
const INTERVAL: Duration = Duration::from_micros(200);
/// The size of Kafka's requests and of a Fetch response for a record of 100 bytes, roughly.
const FRAME: usize = 240;

/// Serves the pairs. Each consumer connects just before its producer.
pub fn serve(listener: &TcpListener, dir: &Path) -> Res<()> {
    let accept = || -> Res<TcpStream> {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        Ok(stream)
    };
    for pair in 0.. {
        let (mut consumer, mut producer) = (accept()?, accept()?);
        let mut requests = consumer.try_clone()?;
        let logs = (0..FILES_OF_PAIR).map(|n| File::create(dir.join(format!("log-{pair}-{n}"))));
        let logs = logs.collect::<Result<Vec<_>, _>>()?;
        std::thread::spawn(move || while requests.read_exact(&mut [0; FRAME]).is_ok() {});
        std::thread::spawn(move || {
            let mut record = [0; FRAME];
            logs.iter().cycle().try_for_each(|mut log| {
                producer.read_exact(&mut record)?;
                log.write_all(&record)?;
                producer.write_all(&[0; ACK])?;
                consumer.write_all(&record)
            })
        });
    }
    Ok(())
}

/// Prints a line of JSON with the number of records and the CPU seconds of the server.
pub fn measure(dir: &Path, seconds: f64) -> Res<()> {
    // Sleep as exactly as `loadgen latency` does, where that is allowed.
    let _ = std::fs::write("/proc/self/timerslack_ns", "1");
    let server = Server::start("relay", dir, Policy::PLAIN, &[])?;
    let connect = || server::connect(&server.address);
    let pairs = (0..PAIRS).map(|_| Ok((connect()?, connect()?))).collect::<Res<Vec<_>>>()?;
    let (each, start) = ((seconds / INTERVAL.as_secs_f64()) as u32 / PAIRS, Instant::now());
    scope(|scope| {
        let mut threads = Vec::new();
        for (pair, (consumer, producer)) in (0..).zip(&pairs) {
            let (mut consumer, mut producer, mut acks) = (consumer, producer, producer);
            let send = move |n: u32| {
                sleep((start + INTERVAL * (n * PAIRS + pair)).saturating_duration_since(Instant::now()));
                producer.write_all(&[0; FRAME])
            };
            let fetch = move |_| consumer.write_all(&[0; FRAME]).and_then(|()| consumer.read_exact(&mut [0; FRAME]));
            threads.push(scope.spawn(move || (0..each).try_for_each(send)));
            threads.push(scope.spawn(move || (0..each).try_for_each(|_| acks.read_exact(&mut [0; ACK]))));
            threads.push(scope.spawn(move || (0..each).try_for_each(fetch)));
        }
        threads.into_iter().try_for_each(|thread| thread.join().expect("a client panicked"))
    })?;
    let (user, system) = server.cpu_seconds()?;
    println!(r#"{{"floor":"relay","sent":{},"cpu_s":{:.2}}}"#, each * PAIRS, user + system);
    Ok(())
}
