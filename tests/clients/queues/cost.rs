//! The measurements of `.ci/campaign measure queues`.

use super::*;
use millrace_tests::application::Application;
use millrace_tests::broker::Kind;
use millrace_tests::cluster::Usage;
use millrace_tests::patience::until;
use millrace_tests::{ports, tools};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const CONSUMERS: [usize; 3] = [1, 8, 64];

/// A broker under the load of `go/drain`.
struct Subject {
    name: &'static str,
    address: String,
    pid: u32,
    /// The records of a run. Each takes a few seconds.
    records: usize,
}

impl Subject {
    fn drain(&self, arguments: &str) -> String {
        let mut command = Command::new(tools::go().join("drain"));
        command.args([if self.name == "RabbitMQ" { "amqp" } else { "kafka" }, &self.address]);
        tools::stdout(command.args(arguments.split(' ')))
    }

    fn fill(&self, queue: &str) {
        self.drain(&format!("{queue} fill {}", self.records));
    }

    /// Returns records a second, CPU-seconds for a million, and the share of the consumer that got the fewest.
    fn take(&self, queue: &str, consumers: usize) -> [f64; 3] {
        let printed = self.drain(&format!("{queue} take {} {consumers} {}", self.records, self.pid));
        let numbers: Vec<f64> = printed.split_whitespace().map(|number| number.parse().unwrap()).collect();
        [numbers[0] / numbers[1], numbers[2] * 1e4 / numbers[0], numbers[3]]
    }
}

fn rounds() -> usize {
    std::env::var("MILLRACE_ROUNDS").map_or(3, |text| text.parse().unwrap())
}

/// Starts Debian's RabbitMQ on loopback, with its own port mapper.
fn rabbit(dir: &Path) -> (Subject, [Application; 2]) {
    let [port, mapper, distribution] = [(); 3].map(|()| ports::free().to_string());
    let mut command = Command::new("epmd");
    command.args(["-port", &mapper, "-address", "127.0.0.1"]);
    let epmd = Application::start("epmd", dir, command);
    let mut command = Command::new("/usr/lib/rabbitmq/bin/rabbitmq-server");
    command.env("HOME", dir).env("ERL_EPMD_PORT", mapper).env("RABBITMQ_NODENAME", "rabbit@localhost");
    command.envs([
        ("RABBITMQ_NODE_IP_ADDRESS", "127.0.0.1"),
        ("RABBITMQ_NODE_PORT", &port),
        ("RABBITMQ_DIST_PORT", &distribution),
    ]);
    command.env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}");
    // With input allowed, the script becomes the server.
    command.env("RABBITMQ_ALLOW_INPUT", "1").env("RABBITMQ_SERVER_START_ARGS", "-noinput").env("RABBITMQ_LOGS", "-");
    command.envs(
        ["MNESIA_BASE", "LOG_BASE", "ENABLED_PLUGINS_FILE"].map(|name| (format!("RABBITMQ_{name}"), dir.join(name))),
    );
    let (mut server, address) = (Application::start("RabbitMQ", dir, command), format!("127.0.0.1:{port}"));
    server.wait("its port is open", Duration::from_secs(120), || TcpStream::connect(&address).ok());
    (Subject { name: "RabbitMQ", address, pid: server.pid().unwrap(), records: 400_000 }, [server, epmd])
}

#[test]
#[ignore = "run by .ci/campaign measure queues"]
fn the_cost_of_a_queue_beside_kafka_and_rabbitmq() {
    let dir = tempfile::tempdir().unwrap();
    let mut brokers = [Kind::Kafka, Kind::Millrace].map(|kind| Broker::of(kind, Options::default()));
    let named = brokers.iter_mut().zip(["Kafka", "Millrace"]);
    let mut subjects: Vec<_> = named
        .map(|(it, name)| Subject {
            name,
            address: it.bootstrap(),
            pid: it.pid().unwrap(),
            records: if name == "Kafka" { 800_000 } else { 5_000_000 },
        })
        .collect();
    let (rabbit, _running) = rabbit(dir.path());
    subjects.push(rabbit);
    // Round 0 warms Kafka up.
    for (round, consumers) in (0..=rounds()).flat_map(|round| CONSUMERS.map(|consumers| (round, consumers))) {
        for subject in subjects.iter().filter(|it| round > 0 || it.name == "Kafka") {
            let queue = format!("queue-{round}-{consumers}");
            if subject.name != "RabbitMQ" {
                create(&subject.address, (&queue, 1), &queue, &[]);
            }
            subject.fill(&queue);
            let [rate, cpu, least] = subject.take(&queue, consumers);
            let (name, mib) = (subject.name, Usage::of(subject.pid).resident_kb >> 10);
            eprintln!(
                "round {round}, {consumers} consumers, {name}: {rate:.0} records/s, {cpu:.3} CPU-s per million, {mib} MiB; the least got {least:.2} of the mean"
            );
        }
    }
}

#[test]
#[ignore = "run by .ci/campaign measure queues"]
fn the_cost_of_a_million_records_that_wait() {
    let mut broker = Broker::start();
    let subject =
        Subject { name: "Millrace", address: broker.bootstrap(), pid: broker.pid().unwrap(), records: 4_000_000 };
    for (round, waiting) in (0..rounds()).flat_map(|round| [0, 1_000_000].map(|waiting| (round, waiting))) {
        let queue = format!("queue-{round}-{waiting}");
        create(&subject.address, (&queue, 1), &queue, &[]);
        for first in (0..waiting).step_by(5_000) {
            // The times are scattered over a day.
            let times = (first..first + 5_000)
                .map(|n: i64| ("later".to_owned(), Some((now() + 3_600_000 + n * 7_919 % 86_400_000).to_string())));
            assert_eq!(produce_batch(broker.port(), &queue, 0, batch(times)).error, 0);
        }
        let (before, mut worker) = (Usage::of(subject.pid), Worker::join(&subject.address, &queue, &queue));
        assert_eq!(worker.fetch(1, 100), Ok(Vec::new()));
        until(|| counts(&broker, &queue), |counts| counts[2] == waiting);
        let after = Usage::of(subject.pid);
        let (megabytes, seconds) =
            ((after.heap_kb as f64 - before.heap_kb as f64) / 1e3, (after.cpu - before.cpu).as_secs_f64());
        worker.leave();
        subject.fill(&queue);
        let [rate, cpu, _] = subject.take(&queue, 8);
        eprintln!(
            "round {round}, {waiting} wait: {megabytes:+.1} MB and {seconds:.2} CPU-s to find them; the others {rate:.0} records/s, {cpu:.3} CPU-s per million"
        );
    }
}

/// Posts JSON on a connection that stays open, and returns the body of the response.
fn post(connection: &mut BufReader<TcpStream>, path: &str, body: &str) -> Vec<u8> {
    let head = format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    connection.get_mut().write_all(format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let head = Vec::from_iter(connection.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    connection.read_exact(&mut body).unwrap();
    assert!(head[0].contains(" 200 "), "{}: {}", head[0], String::from_utf8_lossy(&body));
    body
}

/// Receives and accepts ten jobs at a time, until all workers together have accepted `total`.
fn work(port: u16, queue: &str, accepted: &AtomicUsize, total: usize) {
    let mut connection = BufReader::new(TcpStream::connect(("127.0.0.1", port)).unwrap());
    connection.get_ref().set_nodelay(true).unwrap();
    let [receive, accept] = ["receive", "accept"].map(|action| format!("/v1/topics/{queue}/queues/{queue}/{action}"));
    while accepted.load(Ordering::Relaxed) < total {
        let answer = post(&mut connection, &receive, r#"{"max_jobs":10,"wait_ms":100}"#);
        let answer: Value = serde_json::from_slice(&answer).unwrap();
        let receipts = Vec::from_iter(answer["jobs"].as_array().unwrap().iter().map(|job| &job["receipt"]));
        if !receipts.is_empty() {
            post(&mut connection, &accept, &serde_json::json!({"receipts": receipts}).to_string());
            accepted.fetch_add(receipts.len(), Ordering::Relaxed);
        }
    }
}

#[test]
#[ignore = "run by .ci/campaign measure queues"]
fn the_cost_of_jobs_over_http_in_batches_of_ten() {
    const JOBS: usize = 200_000;
    let mut broker = Broker::start();
    let (pid, port) = (broker.pid().unwrap(), broker.http());
    for (round, workers) in (0..rounds()).flat_map(|round| CONSUMERS.map(|workers| (round, workers))) {
        let queue = format!("queue-{round}-{workers}");
        create(&broker.bootstrap(), (&queue, 1), &queue, &[]);
        for first in (0..JOBS).step_by(100) {
            let values = (first..first + 100).map(|number| (format!("job {number:096}"), None));
            assert_eq!(produce_batch(broker.port(), &queue, 0, batch(values)).error, 0);
        }
        let (accepted, before, began) = (AtomicUsize::new(0), Usage::of(pid), Instant::now());
        std::thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(|| work(port, &queue, &accepted, JOBS));
            }
        });
        let (rate, after) = (JOBS as f64 / began.elapsed().as_secs_f64(), Usage::of(pid));
        assert_eq!(accepted.into_inner(), JOBS);
        let (cpu, mib) = ((after.cpu - before.cpu).as_secs_f64() * 1e6 / JOBS as f64, after.resident_kb >> 10);
        eprintln!("round {round}, {workers} HTTP workers: {rate:.0} jobs/s, {cpu:.1} CPU-s per million, {mib} MiB");
    }
}

#[test]
#[ignore = "run by .ci/campaign measure queues"]
fn the_cost_of_order_for_each_key() {
    let mut broker = Broker::start();
    let subject =
        Subject { name: "Millrace", address: broker.bootstrap(), pid: broker.pid().unwrap(), records: 2_000_000 };
    for (round, keys) in (0..rounds()).flat_map(|round| [1_000, 100_000].map(|keys| (round, keys))) {
        let [unordered, ordered] = ["none", "key"].map(|order| {
            let queue = format!("queue-{round}-{keys}-{order}");
            create(&subject.address, (&queue, 1), &queue, &[("share.delivery.order", order)]);
            subject.drain(&format!("{queue} fill {} {keys}", subject.records));
            subject.take(&queue, 64)[0]
        });
        eprintln!(
            "round {round}, {keys} keys, 64 consumers: {ordered:.0} records/s with order, {unordered:.0} without, a ratio of {:.2}",
            ordered / unordered
        );
    }
}
