//! The plugins of a topic are replaced, shadowed and rolled back on three nodes, while clients write and read, and leaders are killed.
//!
//! `MILLRACE_SWAP_RATE` sets the records per second of each producer, and `MILLRACE_SWAP_KILLS` the number of rounds, each with two kills. A position names
//! at most 16 versions, which is enough for seven.

use crate::aggregates::files;
use crate::cluster_admin::run;
use millrace_model::ContentHash;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::OffsetFetchRequest;
use millrace_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use millrace_tests::broker::{millrace, skipped_on_kafka};
use millrace_tests::client::{Client, Commands as _, Library};
use millrace_tests::cluster::Cluster;
use millrace_tests::delay;
use millrace_tests::extent;
use millrace_tests::guests::guest;
use millrace_tests::librdkafka::{config, next_message};
use millrace_tests::load::{Account, Ledger};
use millrace_tests::patience::{Closing, until};
use millrace_tests::seed::Seed;
use millrace_tests::session;
use millrace_tests::wire::ask;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const PARTITIONS: i32 = 3;

/// The components of the two versions at the produce stage. The first keeps the records, and the second makes them upper case.
const PRODUCE: [&str; 2] = ["dynamic", "bench-upper"];
/// The plugins of the two versions at the stages follow and fetch. The first keeps the records, and the second adds a header.
const FOLLOW: [&str; 2] = ["path = 'dynamic.wasm'", "use = 'add-headers'\nconfig.texts.second = 'x'"];

/// Returns a directory with the topic files of a version.
fn version(number: usize) -> TempDir {
    let (assigned, limits) = ("replica-assignment = [[1, 2, 3], [2, 1, 3], [1, 3, 2]]", "limits = { time = '5s' }");
    let produce = format!("[[plugin]]\npath = 'v{number}.wasm'\nstage = 'produce'\n{limits}");
    let follow =
        format!("[[plugin]]\n{}\nname = 'copy'\nstage = 'follow'\noutputs = ['out']\n{limits}", FOLLOW[number]);
    let view = format!("kind = 'view'\nof = 'in'\n[[plugin]]\n{}\nstage = 'fetch'\n{limits}", FOLLOW[number]);
    let dir = files(&[("in", &format!("{assigned}\n{produce}\n{follow}")), ("out", assigned), ("view", &view)]);
    std::fs::write(dir.path().join(format!("v{number}.wasm")), guest(PRODUCE[number])).unwrap();
    dir
}

/// A record as a consumer got it.
struct Consumed {
    offset: i64,
    value: Vec<u8>,
    has_header: bool,
}

/// Reads the committed records of all partitions of a topic while the test runs.
struct Reader {
    count: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<[Vec<Consumed>; PARTITIONS as usize]>,
}

impl Reader {
    fn start(bootstrap: &str, topic: &str) -> Self {
        let mut settings = config(bootstrap);
        settings.set("group.id", "unused").set("enable.auto.commit", "false").set("auto.offset.reset", "error");
        let consumer: Closing<BaseConsumer> = settings.create().map(Closing::new).unwrap();
        let mut assigned = TopicPartitionList::new();
        (0..PARTITIONS).for_each(|at| assigned.add_partition_offset(topic, at, Offset::Offset(0)).unwrap());
        consumer.assign(&assigned).unwrap();
        let (count, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (counted, stopped) = (Arc::clone(&count), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            let mut found: [Vec<_>; _] = Default::default();
            while !stopped.load(Ordering::Relaxed) {
                let Some(message) = next_message(&consumer).map(Result::unwrap) else { continue };
                let (value, has_header) = (message.payload().unwrap().to_vec(), message.headers().is_some());
                found[message.partition() as usize].push(Consumed { offset: message.offset(), value, has_header });
                counted.fetch_add(1, Ordering::Relaxed);
            }
            found
        });
        Self { count, stop, thread }
    }

    fn wait_for(&self, count: u64) {
        until(|| self.count.load(Ordering::Relaxed), |found| *found >= count || self.thread.is_finished());
    }

    fn end_after(self, count: u64) -> [Vec<Consumed>; PARTITIONS as usize] {
        self.wait_for(count);
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

fn start_producers(bootstrap: &str, rate: u64, dir: &Path) -> Vec<(Box<dyn Client>, Account)> {
    let start = |library: Library| {
        let (mut client, acks) = (session::open(library, bootstrap), dir.join(library.name()));
        client.must(json!({
            "op": "load", "topic": "in", "partitions": PARTITIONS, "producer": library.name(), "codec": "lz4",
            "bytes": 100, "rate": rate, "timeout_ms": 600_000, "path": acks,
        }));
        Some((client, Account { producer: library.name().to_owned(), sent: 0, acks }))
    };
    [Library::Librdkafka, Library::Go, Library::Java].into_iter().take(extent::pick(2, 3)).filter_map(start).collect()
}

/// Starts a command with the node that is never killed.
fn spawn(cluster: &Cluster, arguments: &[&str]) -> Child {
    let mut command = Command::new(millrace());
    command.args(arguments).arg(format!("--broker=127.0.0.1:{}", cluster.http(3))).stdout(Stdio::piped());
    command.spawn().unwrap()
}

fn start_shadow(cluster: &Cluster, version: &TempDir, time: &str) -> Child {
    spawn(cluster, &["plugin", "shadow", version.path().join("in.toml").to_str().unwrap(), "--live", time, "--json"])
}

/// Waits for a shadow. Returns the records that the brokers have compared, those that differ, and those that they have skipped.
fn end_shadow(shadow: Child) -> [u64; 3] {
    let output = shadow.wait_with_output().unwrap();
    assert!(output.status.success(), "the shadow has failed");
    let reports: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!([&reports[0]["stage"], &reports[1]["stage"]], ["produce", "follow"], "{reports}");
    ["records", "different", "skipped"].map(|name| reports[0][name].as_u64().unwrap())
}

/// The hashes of components, by partition and first offset.
type Recorded = BTreeMap<(i32, i64), String>;

fn topic(cluster: &Cluster) -> Value {
    let topics: Vec<Value> = serde_json::from_str(&run(cluster, 3, &["topics", "--json"])).unwrap();
    topics.into_iter().find(|topic| topic["name"] == "in").unwrap()
}

/// Returns what the logs say about the produce stage.
fn recorded_at_produce(cluster: &Cluster) -> Recorded {
    let entry = |it: &Value| {
        let at = (it["partition"].as_i64().unwrap() as i32, it["first_offset"].as_i64().unwrap());
        Some((at, it["plugins"][0].as_str()?.rsplit_once(':')?.1.to_owned()))
    };
    topic(cluster)["generations"].as_array().unwrap().iter().filter_map(entry).collect()
}

/// Returns what the positions say about the follow stage.
fn recorded_at_follow(cluster: &Cluster) -> Recorded {
    let group = StrBytes::from_static_str("millrace-follow/in/copy").into();
    let group = OffsetFetchRequestGroup::default().with_group_id(group).with_topics(None);
    let request = OffsetFetchRequest::default().with_groups(vec![group]);
    let of_coordinator =
        || (1..=3).flat_map(|node| ask(cluster.address(node), &request).unwrap().groups.remove(0).topics).next();
    let mut recorded = Recorded::new();
    for position in until(of_coordinator, Option::is_some).unwrap().partitions {
        // The other words are the index of a command, and event times.
        for entry in position.metadata.unwrap().split(' ').filter(|word| word.contains(':')) {
            let [first, _, hash] = entry.split(':').collect::<Vec<_>>()[..] else { panic!("{entry}") };
            recorded.insert((position.partition_index, first.parse().unwrap()), hash.to_owned());
        }
    }
    recorded
}

#[needs(go, java)]
#[test]
fn each_record_has_passed_the_recorded_plugin_through_swaps_rollbacks_and_failovers() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let rate: u64 = extent::variable("MILLRACE_SWAP_RATE", 50, 200);
    let kills: u64 = extent::variable("MILLRACE_SWAP_KILLS", 1, 1);
    let (mut cluster, versions, acks) = (Cluster::start(), [0, 1].map(version), tempfile::tempdir().unwrap());
    let [first, second] = versions.each_ref().map(|dir| dir.path().to_str().unwrap());
    let follow_hashes = [second, first].map(|dir| {
        run(&cluster, 3, &["apply", "--allow-removal", dir]);
        topic(&cluster)["plugins"][1]["hash"].as_str().unwrap().to_owned()
    });
    let (began, mut producers) = (Instant::now(), start_producers(&cluster.bootstrap(), rate, acks.path()));
    let [stored, copied, shown] = ["in", "out", "view"].map(|topic| Reader::start(&cluster.bootstrap(), topic));
    let records_flow = || copied.wait_for(stored.count.load(Ordering::Relaxed) + rate);
    let (mut seed, mut shadows, mut repeated) = (Seed::from_environment("swap"), Vec::new(), 0);
    for leader in [1, 2].into_iter().cycle().take(kills as usize) {
        records_flow();
        // The leader dies during a shadow and a swap. If it was the controller, the outcome of `apply` may be unknown, and it is repeated.
        let shadow = start_shadow(&cluster, &versions[1], "1500ms");
        delay::before_fault(Duration::from_millis(500));
        let swap = spawn(&cluster, &["apply", "--allow-removal", second]);
        delay::before_fault(Duration::from_millis(seed.between(0, 60)));
        cluster.kill(leader);
        if !swap.wait_with_output().unwrap().status.success() {
            repeated += 1;
            run(&cluster, 3, &["apply", "--allow-removal", second]);
        }
        shadows.push(end_shadow(shadow));
        records_flow();
        cluster.spawn(leader);
        // The first version gets the records before they are made upper case, so all results differ.
        let shadow @ [compared, different, _] =
            until(|| end_shadow(start_shadow(&cluster, &versions[0], "300ms")), |[compared, ..]| *compared > 0);
        assert_eq!(different, compared);
        shadows.push(shadow);
        cluster.wait_until_in_sync();
        // A rollback does not remove a built-in plugin from a view.
        run(&cluster, 3, &["apply", "--allow-removal", &format!("{first}/view.toml")]);
        // The other one dies during a rollback. That must not be repeated, so the files are applied if its outcome is unknown.
        let rollback = spawn(&cluster, &["plugin", "rollback", "in"]);
        delay::before_fault(Duration::from_millis(seed.between(0, 60)));
        cluster.kill(3 - leader);
        if !rollback.wait_with_output().unwrap().status.success() {
            repeated += 1;
            run(&cluster, 3, &["apply", "--allow-removal", first]);
        }
        cluster.spawn(3 - leader);
        cluster.wait_until_in_sync();
    }
    records_flow();
    for (client, account) in &mut producers {
        let done = client.must(json!({"op": "stop"}));
        assert!(done["failed"].is_null(), "{}: {done}", account.producer);
        account.sent = done["sent"].as_u64().unwrap();
    }
    let (took, sent) = (began.elapsed(), producers.iter().map(|(_, account)| account.sent).sum());
    let [stored, copied, shown] = [stored, copied, shown].map(|reader| reader.end_after(sent));
    let with_header = shown.iter().flatten().filter(|it| it.has_header).count() as u64;
    assert!((1..sent).contains(&with_header), "{with_header} of {sent}");
    let [in_view, in_topic] = [&shown, &stored].map(|all| all.iter().flatten().map(|it| (it.offset, &it.value)));
    assert!(in_view.eq(in_topic), "the view differs");
    drop(shown);

    let produce_hashes = PRODUCE.map(|name| ContentHash::of(&guest(name)).to_string());
    let (at_produce, at_follow) = (recorded_at_produce(&cluster), recorded_at_follow(&cluster));
    let (mut ledger, mut of_second) = (Ledger::new("in", PARTITIONS), [0, 0]);
    for ((partition, stored), copied) in (0..).zip(stored).zip(copied) {
        assert_eq!(stored.len(), copied.len(), "partition {partition}");
        for (Consumed { offset, value, .. }, copy) in stored.into_iter().zip(copied) {
            let [is_upper, has_header] = [value[0].is_ascii_uppercase(), copy.has_header].map(usize::from);
            let recorded =
                [&at_produce, &at_follow].map(|all| all.range((partition, 0)..=(partition, offset)).next_back());
            let handled = [&produce_hashes[is_upper], &follow_hashes[1 - has_header]];
            assert_eq!(recorded.map(|entry| entry.unwrap().1), handled, "{partition}@{offset}");
            assert_eq!(copy.value, value, "{partition}@{offset}");
            ledger.add(partition, offset, &value.to_ascii_lowercase());
            of_second = [of_second[0] + is_upper as u64, of_second[1] + has_header as u64];
        }
    }
    assert_eq!(producers.iter().map(|(_, account)| ledger.settle(account)).sum::<u64>(), sent);
    assert!(of_second.iter().all(|count| (1..sent).contains(count)), "{of_second:?} of {sent}");
    let [compared, skipped] = [0, 2].map(|at| shadows.iter().map(|counts| counts[at]).sum::<u64>());
    eprintln!(
        "swap: {sent} records of {} producers in {took:.0?}, {of_second:?} of them by the second version at produce and follow; {kills} swaps \
         and rollbacks, each with a kill; {repeated} applies repeated; {} shadows compared {compared} records and skipped {skipped}",
        producers.len(),
        shadows.len(),
    );
}
