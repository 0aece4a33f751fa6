//! Latencies of a topic while the plugin of another topic never returns, or has one fault after the other.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, StrBytes};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{BatchBuilder, Timestamp};
use millrace_tests::broker::{Broker, millrace};
use millrace_tests::delay;
use millrace_tests::guests::guest;

use crate::aggregates;
use crate::hostile::{FAULTS, OUTPUT_BOMB, at_stage};
use millrace_tests::librdkafka::{config, next_message};
use millrace_tests::patience::Closing;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{Offset, TopicPartitionList};
use std::sync::atomic::{AtomicBool, Ordering};

/// The records per second.
const RATE: u32 = 5_000;
const ROUND: Duration = Duration::from_secs(5);
const VERSION: i16 = 9;

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

/// Returns the frame of a request that produces one record with `acks=1`.
fn produce(topic: &'static str, value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.append(Timestamp::new(1_700_000_000_000), None, Some(value), HeaderSource::None).unwrap();
    let records = batch.build().unwrap().into_bytes();
    let partition = PartitionProduceData::default().with_index(0).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(60_000).with_topic_data(vec![topic]);
    let header = RequestHeader::default().with_request_api_key(0).with_request_api_version(VERSION);
    let mut frame = BytesMut::zeroed(4);
    header.encode(&mut frame, 2).unwrap();
    request.encode(&mut frame, VERSION).unwrap();
    let length = i32::try_from(frame.len() - 4).unwrap();
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame.freeze()
}

fn is_stored(mut answer: &[u8]) -> bool {
    ResponseHeader::decode(&mut answer, 1).unwrap();
    let answer = ProduceResponse::decode(&mut answer, VERSION).unwrap();
    answer.responses[0].partition_responses[0].error_code == 0
}

fn connect(broker: &Broker) -> TcpStream {
    let stream = TcpStream::connect(broker.bootstrap()).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// The times until the acknowledgements in one second, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Second {
    p50: f64,
    p99: f64,
    longest: f64,
    /// The CPU time that the host of a virtual machine took from it, in ticks of 10 ms.
    stolen: u64,
}

/// Returns the least stolen time with which a fifth of the seconds count. A host that stops the machine, as some do when all of its processors are busy,
/// would otherwise determine the 99th percentile.
fn tolerated(seconds: &[Second]) -> u64 {
    let mut stolen = Vec::from_iter(seconds.iter().map(|second| second.stolen));
    stolen.sort_unstable();
    stolen[(seconds.len() - 1) / 5]
}

/// Returns the medians of p50 and p99 over the seconds with at most this much stolen time, and their number.
fn medians(seconds: &[Second], stolen: u64) -> (f64, f64, usize) {
    let counted = seconds.iter().filter(|second| second.stolen <= stolen);
    let (mut p50, mut p99): (Vec<f64>, Vec<f64>) = counted.map(|second| (second.p50, second.p99)).unzip();
    (percentile(&mut p50, 50), percentile(&mut p99, 50), p99.len())
}

/// Sends single records at the constant rate for [`ROUND`]. A record that is sent late because the client had to wait counts from when it was due.
fn latencies(broker: &Broker, topic: &'static str) -> Vec<Second> {
    let frame = produce(topic, &[b'x'; 100]);
    let mut sender = connect(broker);
    let mut receiver = sender.try_clone().unwrap();
    let count = RATE * u32::try_from(ROUND.as_secs()).unwrap();
    let began = Instant::now();
    let due = move |record: u32| began + Duration::from_secs(1) / RATE * record;
    let receiving = std::thread::spawn(move || {
        let mut length = [0; 4];
        let mut answer = Vec::new();
        let wait = |record| {
            receiver.read_exact(&mut length).unwrap();
            answer.resize(u32::from_be_bytes(length) as usize, 0);
            receiver.read_exact(&mut answer).unwrap();
            let time = due(record).elapsed().as_secs_f64() * 1e3;
            assert!(is_stored(&answer), "{answer:?}");
            time
        };
        (0..count).map(wait).collect::<Vec<f64>>()
    });
    let mut stolen = vec![stolen_time()];
    for record in 0..count {
        delay::pace(due(record).saturating_duration_since(Instant::now()));
        sender.write_all(&frame).unwrap();
        if (record + 1) % RATE == 0 {
            stolen.push(stolen_time());
        }
    }
    let mut times = receiving.join().unwrap();
    let second = |(times, stolen): (&mut [f64], &[u64])| Second {
        p50: percentile(times, 50),
        p99: percentile(times, 99),
        longest: times.iter().copied().fold(0.0, f64::max),
        stolen: stolen[1] - stolen[0],
    };
    times
        .as_chunks_mut::<{ RATE as usize }>()
        .0
        .iter_mut()
        .map(|times| &mut times[..])
        .zip(stolen.windows(2))
        .map(second)
        .collect()
}

/// Returns the CPU time that the host took from this virtual machine since its start, in ticks. It is 0 on a physical machine.
fn stolen_time() -> u64 {
    let stat = std::fs::read_to_string("/proc/stat").unwrap();
    stat.split_whitespace().nth(8).unwrap().parse().unwrap()
}

fn percentile(times: &mut [f64], percent: usize) -> f64 {
    times.sort_by(f64::total_cmp);
    times[times.len() * percent / 100]
}

/// A process that computes without end at the same priority as a plugin that exceeds its first time slice.
struct BusyProcess(std::process::Child);

impl BusyProcess {
    fn start() -> Self {
        Self(Command::new("chrt").args(["--idle", "0", "sh", "-c", "while :; do :; done"]).spawn().unwrap())
    }
}

impl Drop for BusyProcess {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Applies a topic file with these plugins.
fn apply(broker: &Broker, dir: &Path, topic: &str, plugins: &str) {
    let file = dir.join("topic.toml");
    std::fs::write(&file, format!("[topic]\nname = \"{topic}\"\n{plugins}")).unwrap();
    let address = format!("127.0.0.1:{}", broker.http());
    let output = Command::new(millrace())
        .args(["apply", "--allow-removal"])
        .arg(file)
        .args(["--broker", &address])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure neighbours"]
fn latencies_beside_a_plugin_that_never_returns() {
    const PLUGIN: &str = "[[plugin]]\npath = \"dynamic.wasm\"\nstage = \"produce\"\nlimits = { time = \"60s\" }\n";
    let rounds = std::env::var("MILLRACE_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(5);
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("dynamic.wasm"), guest("dynamic")).unwrap();
    let broker = Broker::start();
    apply(&broker, dir.path(), "quick", "");
    latencies(&broker, "quick");
    eprintln!("{RATE} records/s with acks=1, p50 and p99 in ms");
    eprintln!("| alone | | beside a busy process | | beside a busy plugin | | `millrace apply` detaches it |");
    eprintln!("|--:|--:|--:|--:|--:|--:|--:|");
    for _ in 0..rounds {
        let alone = latencies(&broker, "quick");
        let process = BusyProcess::start();
        let control = latencies(&broker, "quick");
        drop(process);
        apply(&broker, dir.path(), "looping", PLUGIN);
        let mut loops = connect(&broker);
        loops.write_all(&produce("looping", b"loop")).unwrap();
        delay::for_measurement(Duration::from_secs(1));
        let beside = latencies(&broker, "quick");
        let detaching = Instant::now();
        apply(&broker, dir.path(), "looping", "");
        let detached = detaching.elapsed().as_secs_f64() * 1e3;
        let columns = [alone, control, beside].map(|seconds| {
            let (p50, p99, _) = medians(&seconds, tolerated(&seconds));
            format!("{p50:.3} | {p99:.3}")
        });
        eprintln!("| {} | {detached:.3} |", columns.join(" | "));
    }
}

/// Returns the latencies of a topic while the plugin of `looping` is quick for a hundred batches, and then loops for one. Each has this size.
fn beside_sudden_loops(broker: &Broker, bytes: usize) -> Vec<Second> {
    let [quick, slow] = ["keep", "loop"].map(|word| produce("looping", format!("{word:bytes$}").as_bytes()));
    let (mut stream, stop) = (connect(broker), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let frames = std::iter::repeat_n(&quick, 100).chain([&slow]).cycle();
            for frame in frames.take_while(|_| !stop.load(Ordering::Relaxed)) {
                let mut length = [0; 4];
                stream.write_all(frame).and_then(|()| stream.read_exact(&mut length)).unwrap();
                let mut answer = vec![0; u32::from_be_bytes(length) as usize];
                stream.read_exact(&mut answer).unwrap();
                assert!(frame == &quick || !is_stored(&answer), "the plugin does not loop");
                delay::pace(Duration::from_millis(1));
            }
        });
        let found = latencies(broker, "quick");
        stop.store(true, Ordering::Relaxed);
        found
    })
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure neighbours"]
fn latencies_beside_a_plugin_that_is_quick_and_then_loops() {
    let broker = Broker::start();
    aggregates::apply(&broker, &[("quick", ""), ("looping", "[[plugin]]\npath = 'dynamic.wasm'\nstage = 'produce'")]);
    // Only the smaller batches run on the threads of the connections.
    let mut sides = [(100, Vec::new()), (5_000, Vec::new())];
    for _ in 0..3 {
        sides.iter_mut().for_each(|(bytes, seconds)| seconds.extend(beside_sudden_loops(&broker, *bytes)));
    }
    eprintln!("| bytes of its batches | p50, ms | p99 | the longest of a second |\n|--:|--:|--:|--:|");
    for (bytes, seconds) in sides {
        let (p50, p99, _) = medians(&seconds, tolerated(&seconds));
        let longest = percentile(&mut Vec::from_iter(seconds.iter().map(|second| second.longest)), 50);
        eprintln!("| {bytes} | {p50:.3} | {p99:.3} | {longest:.3} |");
    }
}

/// Returns the latencies of a topic while these batches pass the plugin of `source` again and again, and the share of a processor that the broker has used.
fn beside(broker: &mut Broker, topic: &'static str, batches: &[&[&str]]) -> (Vec<Second>, f64) {
    let mut settings = config(&broker.bootstrap());
    let producer: Closing<BaseProducer> = settings.create().map(Closing::new).unwrap();
    let consumer: Closing<BaseConsumer> =
        settings.set("group.id", "unused").set("enable.auto.commit", "false").create().map(Closing::new).unwrap();
    let (mut assigned, stop, pid) = (TopicPartitionList::new(), AtomicBool::new(false), broker.pid().unwrap());
    let (_, end) = consumer.fetch_watermarks("result", 0, ROUND).unwrap();
    assigned.add_partition_offset("result", 0, Offset::Offset(end)).and_then(|()| consumer.assign(&assigned)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                for values in batches {
                    // `poll` spins for the last millisecond of a timeout, and would take the processor from the client that measures.
                    while producer.in_flight_count() > 0 {
                        delay::pace(Duration::from_millis(1));
                        producer.poll(Duration::ZERO);
                    }
                    values.iter().for_each(|it| producer.send(BaseRecord::<(), _>::to("source").payload(*it)).unwrap());
                }
                while next_message(&consumer).is_none_or(|it| rdkafka::Message::payload(&it.unwrap()) != Some(b"keep"))
                {
                }
                producer.poll(Duration::ZERO);
            }
        });
        let (before, found) = (crate::stock::cpu_seconds(pid), latencies(broker, topic));
        stop.store(true, Ordering::Relaxed);
        (found, (crate::stock::cpu_seconds(pid) - before) / ROUND.as_secs_f64())
    })
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure neighbours"]
fn latencies_beside_a_plugin_with_all_faults_at_each_stage() {
    const KEEP: &str = "[[plugin]]\npath = 'dynamic.wasm'\nstage = 'produce'";
    // Both sides then get a short batch and one of about 200 ms, and wait equally often for the clients.
    let faults = [&FAULTS.map(|(word, _)| word).repeat(2)[..], &["keep"]].concat();
    let sides: [&[&[&str]]; 2] = [&[&["work 2"], &["work 200", "keep"]], &[&[OUTPUT_BOMB], &faults]];
    eprintln!(
        "five rounds: p99 in ms, cores of the broker, and the seconds that count, in which the host took at most the given ms"
    );
    eprintln!(
        "| stage | neighbour | beside a plugin that works | | | beside one with faults | | | stolen |\n|---|---|--:|--:|--:|--:|--:|--:|--:|"
    );
    for stage in ["produce", "fetch", "follow"] {
        let mut brokers = ["1s", "20ms"].map(|time| {
            let broker = Broker::start();
            let [source, result] = at_stage(
                stage,
                &format!("path = 'dynamic.wasm'\nclock = true\nlimits = {{ memory = '4MiB', time = '{time}' }}"),
            );
            aggregates::apply(
                &broker,
                &[("plain", ""), ("plugin", KEEP), (source.0, &source.1), (result.0, &result.1)],
            );
            broker
        });
        for topic in ["plain", "plugin"] {
            let mut rounds: [(Vec<Second>, Vec<f64>); 2] = Default::default();
            for (at, batches) in sides.into_iter().enumerate().cycle().take(2 * 5) {
                let (seconds, cores) = beside(&mut brokers[at], topic, batches);
                rounds[at].0.extend(seconds);
                rounds[at].1.push(cores);
            }
            let stolen = tolerated(&rounds[0].0).max(tolerated(&rounds[1].0));
            let columns = rounds.map(|(seconds, mut cores)| {
                let (_, p99, count) = medians(&seconds, stolen);
                format!("{p99:.3} | {:.2} | {count}", percentile(&mut cores, 50))
            });
            eprintln!("| {stage} | {topic} | {} | {} |", columns.join(" | "), 10 * stolen);
        }
    }
}
