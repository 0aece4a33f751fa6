//! `millrace sandbox`: its start, its options and its end.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use millrace_protocol::messages::MetadataRequest;
use millrace_tests::broker::millrace;
use millrace_tests::delay;
use millrace_tests::leash::Leashed;
use millrace_tests::librdkafka::{config, next_message};
use millrace_tests::patience::{Closing, during, until};
use millrace_tests::{tools, wire};
use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::admin::{column, done, get, ok, refused};

/// A sandbox that is ready.
pub struct Sandbox {
    pub ready: Value,
    process: Leashed,
    stdout: BufReader<ChildStdout>,
    temporary: TempDir,
}

impl Sandbox {
    pub fn start(arguments: &[&str]) -> Self {
        Self::of(Command::new(millrace()).arg("sandbox").args(arguments))
    }

    /// Starts one with these topic files.
    pub fn with_topics(files: &[&str], arguments: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for (at, text) in files.iter().enumerate() {
            fs::write(dir.path().join(format!("{at}.toml")), text).unwrap();
        }
        Self::start(&[arguments, &["--topics", dir.path().to_str().unwrap()]].concat())
    }

    /// Runs a command that starts one, with a directory of its own for temporary files.
    fn of(command: &mut Command) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let (process, stdout, ready) = launch(command, temporary.path());
        Self { ready, process, stdout, temporary }
    }

    pub fn bootstrap(&self) -> &str {
        self.ready["bootstrap"].as_str().unwrap()
    }

    pub fn kafka(&self, node: usize) -> &str {
        self.ready["nodes"][node - 1]["kafka"].as_str().unwrap()
    }

    pub fn http(&self) -> u16 {
        port(self.ready["http"].as_str().unwrap())
    }

    pub fn control(&self) -> u16 {
        port(self.ready["control"].as_str().unwrap())
    }

    /// Posts to the control port.
    #[track_caller]
    pub fn post(&self, path: &str, body: Value) -> Value {
        ok(self.control(), &format!("POST {path}"), &body)
    }
}

pub fn port(address: &str) -> u16 {
    address.rsplit(':').next().unwrap().parse().unwrap()
}

fn launch(command: &mut Command, temporary: &Path) -> (Leashed, BufReader<ChildStdout>, Value) {
    let mut process = Leashed::spawn(command.env("TMPDIR", temporary).stdout(Stdio::piped()));
    let (mut stdout, mut line) = (BufReader::new(process.child().stdout.take().unwrap()), String::new());
    during(&"the start of a sandbox", || stdout.read_line(&mut line)).unwrap();
    (process, stdout, serde_json::from_str(&line).expect("the sandbox prints a line of JSON"))
}

/// Returns what is printed until all processes that have this stdout have ended.
fn rest_of(stdout: &mut BufReader<ChildStdout>) -> String {
    let mut rest = String::new();
    during(&"the end of a sandbox", || stdout.read_to_string(&mut rest)).unwrap();
    rest
}

fn entries(dir: &Path) -> usize {
    fs::read_dir(dir).unwrap().count()
}

/// Produces a record to a new topic with librdkafka. Returns the first record that a new group then gets.
pub fn round_trip(bootstrap: &str, value: &str) -> (String, Closing<BaseConsumer>) {
    let producer: BaseProducer = config(bootstrap).create().unwrap();
    producer.send(BaseRecord::<(), str>::to("greetings").payload(value)).map_err(|(error, _)| error).unwrap();
    // `flush` polls for a tenth of a second at a time.
    while producer.in_flight_count() > 0 {
        producer.poll(Duration::from_millis(1));
    }
    let consumer = config(bootstrap).set("group.id", "readers").set("auto.offset.reset", "earliest").create();
    let consumer: Closing<BaseConsumer> = Closing::new(consumer.unwrap());
    consumer.subscribe(&["greetings"]).unwrap();
    let next =
        || next_message(&consumer).map(|it| String::from_utf8_lossy(it.unwrap().payload().unwrap()).into_owned());
    (during(&"a record in a group", || std::iter::repeat_with(next).flatten().next()).unwrap(), consumer)
}

#[test]
fn a_sandbox_serves_clients_and_schemas_and_leaves_nothing_after_sigterm() {
    let sandbox = Sandbox::start(&["--config", "num.partitions=2"]);
    let node = json!({"id": 1, "kafka": sandbox.bootstrap(), "http": sandbox.ready["http"]});
    assert_eq!((&sandbox.ready["nodes"], &sandbox.ready["client_config"]), (&json!([node]), &json!({})));
    assert_eq!(round_trip(sandbox.bootstrap(), "hello").0, "hello");
    let metadata = wire::ask(sandbox.bootstrap(), &MetadataRequest::default().with_topics(None)).unwrap();
    assert_eq!(metadata.topics.iter().find(|topic| !topic.is_internal).unwrap().partitions.len(), 2);
    let registry = port(sandbox.ready["schema_registry"].as_str().unwrap());
    ok(registry, "POST /subjects/greetings-value/versions", &json!({"schema": "\"string\""}));
    assert_eq!(get(registry, "/subjects"), json!(["greetings-value"]));
    refused(sandbox.http(), "POST /clock", &json!({"advance_ms": 1}), 404, "not-found");

    let Sandbox { process, mut stdout, temporary, .. } = sandbox;
    assert_eq!(entries(temporary.path()), 1);
    assert!(process.end(Signal::TERM, "the sandbox").success());
    assert_eq!((rest_of(&mut stdout).as_str(), entries(temporary.path())), ("", 0));
}

#[test]
fn a_killed_parent_leaves_no_process_and_no_directory() {
    let mut sandbox = Sandbox::of(Command::new("sh").args(["-c", "\"$0\" sandbox --nodes 3 & wait"]).arg(millrace()));
    assert_eq!(column(&sandbox.ready["nodes"], "id"), json!([1, 2, 3]));
    assert_eq!(round_trip(sandbox.bootstrap(), "hello").0, "hello");
    sandbox.process.kill();
    assert_eq!((rest_of(&mut sandbox.stdout).as_str(), entries(sandbox.temporary.path())), ("", 0));
    assert!(!wire::answers_metadata(sandbox.kafka(1)));
}

#[test]
fn a_sandbox_outlives_the_thread_that_has_started_it() {
    let sandbox = std::thread::spawn(|| Sandbox::start(&[])).join().unwrap();
    // The sandbox checks every 50 ms whether its parent runs.
    delay::past_timer(Duration::from_millis(300));
    assert!(wire::answers_metadata(sandbox.bootstrap()));
}

#[test]
fn a_sandbox_removes_the_directory_of_a_killed_one_but_not_of_one_that_runs() {
    let first = Sandbox::start(&[]);
    let dir = first.temporary.path();
    let another = || launch(Command::new(millrace()).arg("sandbox"), dir);
    another().0.kill();
    assert_eq!(entries(dir), 2);
    let (third, _stdout, ready) = another();
    // The control port answers after the removal.
    get(port(ready["control"].as_str().unwrap()), "/faults");
    assert!(third.end(Signal::TERM, "the sandbox").success());
    assert_eq!(entries(dir), 1);
    done(first.http(), "topic create orders");
}

#[test]
fn an_empty_tmpdir_does_not_put_the_data_into_the_working_directory() {
    let project = tempfile::tempdir().unwrap();
    let (process, _stdout, _) = launch(Command::new(millrace()).arg("sandbox").current_dir(&project), Path::new(""));
    assert_eq!(entries(project.path()), 0);
    assert!(process.end(Signal::TERM, "the sandbox").success());
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn fifty_at_once_do_not_collide() {
    let dir = tempfile::tempdir().unwrap();
    let start = |number: usize| {
        let (process, stdout, ready) = launch(Command::new(millrace()).arg("sandbox"), dir.path());
        let http = port(ready["http"].as_str().unwrap());
        ok(http, &format!("POST /subjects/of-{number}/versions"), &json!({"schema": "\"string\""}));
        (process, stdout, ready)
    };
    let all: Vec<_> = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..50).map(|number| scope.spawn(move || start(number))));
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let ports = |key: &'static str| all.iter().map(move |(.., ready)| port(ready[key].as_str().unwrap()));
    assert_eq!(BTreeSet::from_iter(["bootstrap", "http", "control"].into_iter().flat_map(ports)).len(), 150);
    for (number, (kafka, http)) in ports("bootstrap").zip(ports("http")).enumerate() {
        assert!(wire::answers_metadata(&format!("127.0.0.1:{kafka}")));
        assert_eq!(get(http, "/subjects"), json!([format!("of-{number}")]));
    }
    assert_eq!(entries(dir.path()), 50);
    for (process, ..) in all {
        assert!(process.end(Signal::TERM, "a sandbox").success());
    }
    assert_eq!(entries(dir.path()), 0);
}

#[needs(kcat)]
#[test]
fn a_secure_sandbox_has_its_topics_and_serves_only_clients_with_its_credentials() {
    let sandbox =
        Sandbox::with_topics(&["[topic]\nname = \"orders\"\npartitions = 1\n"], &["--secure", "--nodes", "3"]);
    assert!(!wire::answers_metadata(sandbox.kafka(1)));
    let credentials = ["--command-config", sandbox.ready["command_config"].as_str().unwrap()];
    tools::stdout(Command::new(millrace()).args(["produce", "orders", "secret"]).args(credentials));
    let kcat = tools::kcat();
    let mut kcat = Command::new(kcat);
    // Otherwise it would load the librdkafka of the tests, which has no TLS.
    kcat.env_remove("LD_LIBRARY_PATH");
    for (key, value) in sandbox.ready["client_config"].as_object().unwrap() {
        kcat.arg("-X").arg(format!("{key}={}", value.as_str().unwrap()));
    }
    kcat.args(["-b", sandbox.bootstrap(), "-t", "orders", "-C", "-e"]);
    until(|| tools::stdout(&mut kcat), |read| read.trim() == "secret");
}

#[test]
fn wrong_options_are_named_and_leave_no_directory() {
    let (dir, topics) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file =
        "[topic]\nname = \"orders\"\npartitions = 1\n[[plugin]]\nuse = \"no-such-plugin\"\nstage = \"produce\"\n";
    fs::write(topics.path().join("orders.toml"), file).unwrap();
    for (arguments, expected) in [
        (["--nodes", "0"], "0 is not in 1..=9"),
        (["--config", "num.partitions"], "KEY=VALUE"),
        (["--config", "num.partition=3"], "did you mean num.partitions?"),
        (["--config", "num.partitions=many"], "command line: --config num.partitions: "),
        (["--config", "log.dirs=/data"], "a sandbox chooses log.dirs itself"),
        (["--config", "default.replication.factor=3"], "needs 3 nodes, but the sandbox has 1"),
        (["--topics", "/no/such/directory"], "--topics"),
        (["--topics", topics.path().to_str().unwrap()], "no-such-plugin"),
    ] {
        let ended = Command::new(millrace()).arg("sandbox").args(arguments).env("TMPDIR", dir.path()).output().unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && ended.stdout.is_empty() && said.contains(expected), "{arguments:?}: {said}");
        assert_eq!(entries(dir.path()), 0);
    }
}
