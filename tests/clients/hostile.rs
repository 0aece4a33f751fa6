//! Plugins with faults inside a broker process. Their own topic follows the policy of the attachment, and all other
//! topics work as before.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_model::builder::Section;
use millrace_model::codec::Compression;
use millrace_model::record::encode::{HeaderSource, RecordParts};
use millrace_model::{Batch, rewrite};
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::cluster::Usage;
use millrace_tests::delay;
use millrace_tests::extent;
use millrace_tests::guests::{guest, plugin};
use millrace_tests::patience::until;
use millrace_tests::session;
use millrace_tests::wire::Wire;
use tempfile::TempDir;

use super::aggregates::files;
use super::commands::{done, run};
use super::probe::batch::Raw;
use super::probe::topics::name;
use super::probe::{frame, read};

/// Kafka's error code INVALID_RECORD.
const INVALID_RECORD: i16 = 87;
/// Kafka's error code MESSAGE_TOO_LARGE. The Java producer then splits the batch and sends the parts.
const MESSAGE_TOO_LARGE: i16 = 10;
/// The version of Produce in these tests: the first one with flexible types that has `record_errors`.
const VERSION: i16 = 9;

/// Commands that the test plugin executes, with the description of the resulting fault.
pub const FAULTS: [(&str, &str); 12] = [
    ("trap", "the plugin trapped"),
    ("panic out of cheese", "out of cheese"),
    ("overflow", "the plugin's stack overflowed"),
    ("allocate 64", "needs more memory than its limit of 4194304 bytes"),
    ("huge 40", "needs more memory than its limit of 4194304 bytes"),
    ("wrong-count", "verdicts for"),
    ("wild-span", "outside the"),
    ("bad-text", "utf-8"),
    ("connect", "the plugin trapped"),
    ("log 1000000000", "ran longer than its limit of 20ms"),
    ("shout", "ran longer than its limit of 20ms"),
    ("loop", "ran longer than its limit of 20ms"),
];

/// An answer of a megabyte that stands for a hundred.
pub const OUTPUT_BOMB: &str = "amplify 100";

fn topic_file(dir: &Path, topic: &str, plugin: &str) {
    let text = format!("[topic]\nname = \"{topic}\"\npartitions = 2\n{plugin}");
    std::fs::write(dir.join(format!("{topic}.toml")), text).expect("a topic file");
}

fn attached(policy: &str) -> String {
    format!(
        "[[plugin]]\npath = \"dynamic.wasm\"\nstage = \"produce\"\non-fault = \"{policy}\"\nlimits = {{ memory = \"4MiB\" }}\n"
    )
}

/// Starts a broker with the test plugin on one topic for each policy, a topic with a working plugin, and a topic
/// without plugins.
fn start() -> Option<(Broker, TempDir)> {
    let why = "the requests are sent to one node, which must lead all partitions";
    if skipped_on_kafka("Kafka has no plugins") || skipped_on_several_nodes(why) {
        return None;
    }
    let topics = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(topics.path().join("dynamic.wasm"), guest("dynamic")).expect("the guest");
    std::fs::write(topics.path().join("mask.wasm"), plugin("mask-fields")).expect("the plugin");
    for policy in ["reject", "drop", "pass"] {
        topic_file(topics.path(), policy, &attached(policy));
    }
    let honest = "[[plugin]]\npath = \"mask.wasm\"\nstage = \"produce\"\nconfig = { fields = [\"email\"] }\n";
    topic_file(topics.path(), "honest", honest);
    topic_file(topics.path(), "plain", "");
    let options = Options { topics: Some(topics.path().to_owned()), ..Options::default() };
    Some((Broker::with(options), topics))
}

/// The response for one batch.
#[derive(Debug, PartialEq, Eq)]
pub struct BatchResponse {
    pub error: i16,
    pub message: String,
    pub records: Vec<(i32, String)>,
}

fn produce(port: u16, topic: &str, partition: i32, values: &[&'static str]) -> BatchResponse {
    produce_batch(port, topic, partition, Raw { values: values.to_vec(), ..Raw::default() }.bytes())
}

/// Returns a request that produces the bytes of a batch.
pub fn produce_frame(topic: &str, partition: i32, records: Bytes) -> Vec<u8> {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(110_000).with_topic_data(vec![topic]);
    frame(&request, VERSION).expect("the version can say it")
}

/// Produces the bytes of a batch.
pub fn produce_batch(port: u16, topic: &str, partition: i32, records: Bytes) -> BatchResponse {
    // On a busy machine, a plugin that loops gets little processor time.
    let mut wire = Wire::connect(port, Duration::from_secs(120)).expect("a connection");
    wire.send_frame(&produce_frame(topic, partition, records)).expect("the request is sent");
    let mut response = read::<ProduceRequest>(&mut wire, VERSION).expect("an answer");
    let told = response.responses.remove(0).partition_responses.remove(0);
    let text =
        |text: Option<kafka_protocol::protocol::StrBytes>| text.map_or_else(String::new, |text| text.to_string());
    BatchResponse {
        error: told.error_code,
        message: text(told.error_message),
        records: told
            .record_errors
            .into_iter()
            .map(|record| (record.batch_index, text(record.batch_index_error_message)))
            .collect(),
    }
}

/// Returns the offsets and values of the first partition of a topic with plugins. The offsets count from the first record, because a
/// control record that names the plugins precedes it.
fn stored(broker: &Broker, topic: &str, count: usize) -> Vec<(i64, String)> {
    let mut client = session::open(Library::Librdkafka, &broker.bootstrap());
    let seen = client.consume(topic, 0, 0, count);
    let value = |value: Option<Vec<u8>>| String::from_utf8(value.unwrap_or_default()).expect("text");
    seen.into_iter().map(|seen| (seen.offset - 1, value(seen.record.value))).collect()
}

#[test]
fn plugin_faults_are_handled_by_the_policy_and_do_not_stop_the_broker() {
    let Some((mut broker, _topics)) = start() else { return };
    let (port, pid) = (broker.port(), broker.pid());
    let (mut dropped, mut passed) = (Vec::new(), Vec::new());
    for (round, (word, reason)) in (0..).zip(FAULTS) {
        let values = ["keep", word, "upper b"];

        let told = produce(port, "reject", 0, &values);
        assert_eq!(told.error, INVALID_RECORD, "{word}: {told:?}");
        assert!(told.message.contains("dynamic@") && told.message.contains(reason), "{word}: {told:?}");
        let culprits: Vec<i32> = told.records.iter().map(|record| record.0).collect();
        assert_eq!(culprits, [1], "{word}: {told:?}");
        assert!(told.records.iter().all(|record| record.1.contains(reason)), "{word}: {told:?}");

        assert_eq!(produce(port, "drop", 0, &values).error, 0, "{word}");
        assert_eq!(produce(port, "pass", 0, &values).error, 0, "{word}");
        let kept = |index: i64, value: &str| (round * 3 + index, value.to_owned());
        dropped.extend([kept(0, "keep"), kept(2, "UPPER B")]);
        passed.extend([kept(0, "keep"), kept(1, word), kept(2, "UPPER B")]);
        for others in ["honest", "plain"] {
            assert_eq!(produce(port, others, 0, &["{\"email\":\"a\"}"]).error, 0, "{others} after {word}");
        }
    }
    // The topics of the plugins still work.
    for topic in ["reject", "drop", "pass"] {
        assert_eq!(produce(port, topic, 0, &["upper c"]).error, 0, "{topic}");
    }
    let rounds = FAULTS.len() as i64;
    dropped.push((rounds * 3, "UPPER C".to_owned()));
    passed.push((rounds * 3, "UPPER C".to_owned()));
    assert_eq!(stored(&broker, "reject", 1), [(0, "UPPER C".to_owned())]);
    assert_eq!(stored(&broker, "drop", dropped.len()), dropped);
    assert_eq!(stored(&broker, "pass", passed.len()), passed);
    let masked: Vec<_> = (0..rounds).map(|offset| (offset, "{\"email\":\"***\"}".to_owned())).collect();
    assert_eq!(stored(&broker, "honest", masked.len()), masked);
    assert_eq!(broker.pid(), pid);
    broker.stop();
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn every_fault_costs_only_its_record_at_the_stages_fetch_and_follow() {
    let Some((broker, topics)) = start() else { return };
    let at = |stage| attached("drop").replace("produce", stage).replace("\"4MiB\"", "\"4MiB\", time = \"200ms\"");
    // With a grant, the plugin runs in the other engine.
    let (follow, granted) = (at("follow"), "outputs = ['granted']\nname = 'granted'\nenv.A = 'a'");
    topic_file(topics.path(), "source", &format!("{follow}outputs = ['plain']\n{follow}{granted}"));
    topic_file(topics.path(), "granted", "");
    let view = format!("[topic]\nname = \"view\"\nkind = \"view\"\nof = \"source\"\n{}", at("fetch"));
    std::fs::write(topics.path().join("view.toml"), view).expect("a topic file");
    done(&broker, &["apply", topics.path().to_str().expect("UTF-8")], "");
    let further = ["bad-headers", "wrong-verdict", "many-rejections", OUTPUT_BOMB];
    for word in FAULTS.map(|(word, _)| word).into_iter().chain(further) {
        assert_eq!(produce(broker.port(), "source", 0, &["a", word, "b"]).error, 0);
    }
    for topic in ["view", "plain"] {
        super::aggregates::expect_values(&broker, topic, "a b ".repeat(FAULTS.len() + further.len()).trim_end());
    }
    // That engine denies a connection without a trap.
    let expected = "a b ".repeat(8) + "a connect b " + &"a b ".repeat(FAULTS.len() + further.len() - 9);
    super::aggregates::expect_values(&broker, "granted", expected.trim_end());
    assert_eq!(produce(broker.port(), "drop", 0, &["a", OUTPUT_BOMB]).error, 0);
    let told = produce(broker.port(), "reject", 0, &["a", OUTPUT_BOMB]);
    assert!(told.error == INVALID_RECORD && told.message.contains("record 1: the plugin's results"), "{told:?}");
}

#[test]
fn a_broken_plugin_does_not_drop_a_whole_topic_at_the_stages_fetch_and_follow() {
    for stage in ["fetch", "follow"] {
        let Some((broker, _topics)) = start() else { return };
        let apply = |plugin| {
            let topics = at_stage(stage, &format!("{plugin}\nlimits = {{ failures = 1, time = '1s' }}"));
            super::aggregates::apply(&broker, &topics.each_ref().map(|(name, text)| (*name, text.as_str())));
        };
        let name = if stage == "follow" { "name = 'own'" } else { "" };
        apply(format!("path = 'dynamic.wasm'\n{name}"));
        produce(broker.port(), "source", 0, &["trap"; 3]);
        std::thread::scope(|scope| {
            scope.spawn(|| super::aggregates::expect_values(&broker, "result", "trap trap trap"));
            let topic = if stage == "follow" { "source" } else { "result" };
            let refusals =
                until(|| done(&broker, &["plugin", "refusals", topic], ""), |it| it.contains("limits.failures"));
            assert!(refusals.contains(&format!("{topic}/0@0")), "{refusals}");
            apply(format!("use = 'add-headers'\nconfig.texts.x = 'y'\n{name}"));
        });
    }
}

/// Returns the topic files of `source` and `result`, with a plugin at a stage between them.
pub fn at_stage(stage: &str, plugin: &str) -> [(&'static str, String); 2] {
    let plugin = format!("[[plugin]]\nstage = '{stage}'\non-fault = 'drop'\n{plugin}\n");
    let view = "kind = 'view'\nof = 'source'\n";
    match stage {
        "produce" => [
            ("source", plugin),
            ("result", format!("{view}[[plugin]]\nuse = 'add-headers'\nstage = 'fetch'\nconfig.texts.x = 'y'")),
        ],
        "fetch" => [("source", String::new()), ("result", format!("{view}{plugin}"))],
        _ => [("source", format!("{plugin}outputs = ['result']")), ("result", String::new())],
    }
}

/// Returns the number of threads for guests that run, or wait for a processor.
fn running_guests(pid: u32) -> usize {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the broker runs").flatten();
    let states = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("stat")));
    states.filter(|state| state.contains("(guest) R")).count()
}

#[test]
fn at_every_stage_bad_components_are_refused_and_a_looping_one_is_replaced_at_once() {
    if skipped_on_kafka("it has no plugins") || skipped_on_several_nodes("the metrics are those of one node") {
        return;
    }
    let good = guest("dynamic");
    // A component with a custom section of 50 MB.
    let huge = [&good[..], &[0, 0x80, 0x80, 0x80, 0x18, 1, b'x'], &vec![0; (48 << 20) - 2]].concat();
    for stage in ["produce", "fetch", "follow"] {
        let mut broker = Broker::start();
        let pid = broker.pid().expect("it runs");
        let apply = |component: &[u8], plugin: &str| {
            let dir = files(&at_stage(stage, plugin).each_ref().map(|(name, text)| (*name, text.as_str())));
            std::fs::write(dir.path().join("own.wasm"), component).expect("the component");
            run(&broker, &["apply", "--allow-removal", dir.path().to_str().expect("UTF-8")], "")
        };
        let patient = "path = 'own.wasm'\nname = 'own'\nlimits.time = '60s'";
        let patient = if stage == "follow" { patient.to_owned() } else { patient.replace("name = 'own'\n", "") };
        for (component, reason) in [(&good[..good.len() / 2], "out of bounds"), (&guest("scripted-sink"), "connector")]
        {
            let (code, _, error) = apply(component, &patient);
            assert!(code == 1 && error.contains(reason), "{stage}: {error}");
        }
        let accepted = if stage == "produce" { &huge } else { extent::pick(&good, &huge) };
        assert_eq!(apply(accepted, &patient).0, 0, "{stage}");
        let before = Usage::of(pid).cpu;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                done(&broker, &["produce", "source", "loop"], "");
                super::aggregates::expect_values(&broker, "result", "loop");
            });
            let is_running = |line: &str| line.starts_with("millrace_pipeline_batches_total") && !line.ends_with(" 0");
            until(|| metrics(broker.http()), |text| text.lines().any(is_running));
            assert_eq!(
                apply(&[], &patient.replace("path = 'own.wasm'", "use = 'add-headers'\nconfig.texts.x = 'y'")).0,
                0
            );
        });
        until(|| running_guests(pid), |count| *count == 0);
        assert!(!has_reached_its_limit(pid, before), "the former plugin has continued at the {stage} stage");
    }
}

#[test]
fn a_batch_that_plugins_cannot_decompress_within_their_limit_is_too_large_and_not_invalid() {
    let Some((broker, _topics)) = start() else { return };
    // A few kilobytes in the request.
    let value = vec![b' '; 65 << 20];
    let headers = HeaderSource::None;
    let parts = RecordParts { offset_delta: 0, timestamp_delta: 0, key: None, value: Some(&value), headers };
    let mut section = Section::default();
    section.push(&parts).expect("the record can be encoded");
    let one = Batch::split_from(&mut Raw { values: vec!["one"], ..Raw::default() }.bytes()).expect("a batch");
    let batch = rewrite::replace_records(one.header(), section, Compression::Zstd, None).expect("a batch");
    let told = produce_batch(broker.port(), "honest", 0, batch.into_bytes());
    assert_eq!(told.error, MESSAGE_TOO_LARGE, "{told:?}");
    assert!(broker.log().contains("too large for plugins"), "{}", broker.log());
}

#[test]
fn repeated_plugin_faults_are_logged_once_a_second_with_plugin_topic_and_reason() {
    let Some((broker, _topics)) = start() else { return };
    let began = Instant::now();
    for _ in 0..40 {
        assert_eq!(produce(broker.port(), "reject", 0, &["trap"]).error, INVALID_RECORD);
    }
    let seconds = usize::try_from(began.elapsed().as_secs()).expect("few");
    let log = broker.log();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("a plugin refused or failed on records")).collect();
    assert!((1..=seconds + 2).contains(&lines.len()), "{} lines in {seconds} seconds", lines.len());
    for word in ["dynamic@", "reject", "the plugin trapped", "batch-refused", "records=1"] {
        assert!(lines[0].contains(word), "{word}: {}", lines[0]);
    }
}

/// Returns true if the broker has used enough processor time since `before` for a loop to end at its limit of a minute.
fn has_reached_its_limit(pid: u32, before: Duration) -> bool {
    Usage::of(pid).cpu - before >= Duration::from_secs(50)
}

/// Waits until the plugins of a topic have got a batch.
fn await_first_batch(broker: &Broker, topic: &str) {
    let series = format!("millrace_pipeline_batches_total{{topic=\"{topic}\"}} ");
    let has_batch = |line: &str| line.strip_prefix(&series).is_some_and(|count| count != "0");
    until(|| metrics(broker.http()), |text| text.lines().any(has_batch));
}

/// The kind of redpanda-data/redpanda#30836: a transform hangs, counts as running, and its partition makes no progress until somebody steps in.
#[test]
fn an_apply_that_detaches_a_looping_plugin_does_not_wait_for_it_and_the_waiting_batch_is_stored() {
    let Some((mut broker, topics)) = start() else { return };
    let pid = broker.pid().expect("it runs");
    let patient = attached("reject").replace("\"4MiB\"", "\"4MiB\", time = \"60s\"");
    topic_file(topics.path(), "patient", &patient);
    let file = topics.path().join("patient.toml");
    let apply = ["apply", "--allow-removal", file.to_str().expect("UTF-8")];
    done(&broker, &apply, "");
    let before = Usage::of(pid).cpu;
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| done(&broker, &["produce", "patient"], "loop\n"));
        await_first_batch(&broker, "patient");
        topic_file(topics.path(), "patient", "");
        done(&broker, &apply, "");
        waiting.join().expect("the record is acknowledged");
    });
    assert!(!has_reached_its_limit(pid, before), "the apply has waited for the plugin");
    assert_eq!(done(&broker, &["consume", "patient", "--values"], ""), "loop\n");
}

/// Produces to a topic repeatedly. Returns the duration of each request.
fn pace(port: u16, topic: &str, value: &'static str, batches: usize) -> Vec<Duration> {
    let one = |_| {
        let began = Instant::now();
        let told = produce(port, topic, 0, &[value; 10]);
        assert_eq!(told.error, 0, "{topic}: {told:?}");
        delay::pace(Duration::from_millis(2));
        began.elapsed() - Duration::from_millis(2)
    };
    let mut took: Vec<Duration> = (0..batches).map(one).collect();
    took.sort();
    took
}

/// Produces to a topic without plugins and to one with a working plugin, while the plugins of two others loop.
/// Returns the median time of a request to each.
fn beside_endless_loops(broker: &Broker) -> [Duration; 2] {
    let port = broker.port();
    let running = AtomicBool::new(true);
    let others = [("plain", "record"), ("honest", "{\"id\":1,\"email\":\"a@b\"}")];
    let alone = others.map(|(topic, value)| pace(port, topic, value, 100));
    let (beside, looped) = std::thread::scope(|scope| {
        let running = &running;
        // Two topics with two partitions each: with two processors, there are as many endless loops as threads for
        // plugins.
        let loops = [("reject", 0), ("reject", 1), ("drop", 0), ("drop", 1)].map(|(topic, partition)| {
            scope.spawn(move || {
                let mut count = 0;
                while running.load(Ordering::Relaxed) {
                    let expected = if topic == "reject" { INVALID_RECORD } else { 0 };
                    assert_eq!(produce(port, topic, partition, &["loop"]).error, expected);
                    count += 1;
                }
                count
            })
        });
        ["reject", "drop"].into_iter().for_each(|topic| await_first_batch(broker, topic));
        let beside = others.map(|(topic, value)| pace(port, topic, value, 100));
        running.store(false, Ordering::Relaxed);
        (beside, loops.map(|handle| handle.join().expect("no panic")))
    });
    for ((topic, _), (alone, beside)) in others.iter().zip(alone.iter().zip(&beside)) {
        eprintln!(
            "{topic}: median {:?} alone and {:?} with the loops; maximum {:?} and {:?}",
            alone[50], beside[50], alone[99], beside[99]
        );
    }
    assert!(looped.iter().all(|&count: &i32| count > 0), "{looped:?}");
    let metrics = metrics(broker.http());
    assert!(metrics.contains("millrace_plugin_seconds_bucket{"), "{metrics}");
    let is_time = |line: &&str| line.contains("topic=\"reject\"") && line.contains("kind=\"time\"");
    let faults = metrics.lines().filter(|line| line.starts_with("millrace_plugin_faults_total")).find(is_time);
    assert!(faults.is_some_and(|line| !line.ends_with(" 0")), "{faults:?} in {metrics}");
    beside.map(|times| times[50])
}

#[test]
fn plugins_in_endless_loops_do_not_block_other_topics() {
    let Some((broker, topics)) = start() else { return };
    beside_endless_loops(&broker);

    // These loops last for a minute of processor time each, so the other topics must be served before they end.
    let patient = attached("reject").replace("\"4MiB\"", "\"4MiB\", time = \"60s\"");
    let apply = |plugin: &str| {
        for topic in ["one", "two"] {
            topic_file(topics.path(), topic, plugin);
            done(
                &broker,
                &["apply", "--allow-removal", topics.path().join(format!("{topic}.toml")).to_str().expect("UTF-8")],
                "",
            );
        }
    };
    apply(&patient);
    let port = broker.port();
    std::thread::scope(|scope| {
        let loops = ["one", "two"].map(|topic| scope.spawn(move || produce(port, topic, 0, &["loop"])));
        ["one", "two"].into_iter().for_each(|topic| await_first_batch(&broker, topic));
        pace(port, "plain", "record", 10);
        pace(port, "honest", "{\"id\":1,\"email\":\"a@b\"}", 10);
        assert!(!loops.iter().any(|it| it.is_finished()), "the other topics have waited for a loop");
        apply("");
    });
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure neighbours"]
fn latencies_beside_endless_loops_stay_low() {
    let Some((broker, _topics)) = start() else { return };
    let [plain, honest] = beside_endless_loops(&broker);
    // The plugins use 20 ms per batch, four of them at once on two processors, so their own batches take at least twice
    // as long. Topics without plugins do not wait for them, and topics with other plugins wait for a free thread, but
    // not for all loops.
    assert!(plain < Duration::from_millis(60), "plain: {plain:?}");
    assert!(honest < Duration::from_millis(250), "honest: {honest:?}");
}

/// Returns the text of `/metrics`.
pub fn metrics(port: u16) -> String {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).expect("the HTTP port");
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").expect("a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}
