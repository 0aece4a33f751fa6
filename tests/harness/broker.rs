//! A broker process on loopback with its own data directory.
//!
//! It runs Millrace, or Kafka with `MILLRACE_REFEREE=kafka`. With `MILLRACE_NODES=3` it is a cluster of three nodes, and
//! every kill hits another one. If a test fails, the last log lines of the broker are printed after the panic.
//! `MILLRACE_KEEP=1` keeps the data directory.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::cluster::Cluster;
use crate::leash::Leashed;
use crate::network::Network;
use crate::patience::{PATIENCE, within};
use crate::{kafka, paths, ports, wire};

/// The broker under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Millrace.
    Millrace,
    /// Apache Kafka, to check that a test is right.
    Kafka,
}

impl Kind {
    /// Reads the kind from `MILLRACE_REFEREE`.
    pub fn from_environment() -> Self {
        match std::env::var("MILLRACE_REFEREE").as_deref() {
            Ok("kafka") => Self::Kafka,
            Ok(other) => panic!("MILLRACE_REFEREE is {other}; the only supported value is kafka"),
            Err(_) => Self::Millrace,
        }
    }
}

/// Returns true, and prints the reason, if the test must be skipped because Kafka does not have the feature.
pub fn skipped_on_kafka(why: &str) -> bool {
    let skipped = Kind::from_environment() == Kind::Kafka;
    if skipped {
        drop(writeln!(std::io::stderr(), "\n*** SKIPPED on Kafka: {why}\n"));
    }
    skipped
}

/// Returns true if `MILLRACE_NODES` asks for a cluster of three nodes.
pub fn has_several_nodes() -> bool {
    match std::env::var("MILLRACE_NODES").as_deref() {
        Ok("3") => true,
        Ok("1") | Err(_) => false,
        Ok(other) => panic!("MILLRACE_NODES is {other}; the supported values are 1 and 3"),
    }
}

/// Returns true, and prints the reason, if the test must be skipped because it only makes sense with one node.
pub fn skipped_on_several_nodes(why: &str) -> bool {
    let skipped = has_several_nodes();
    if skipped {
        let test = std::thread::current().name().unwrap_or("a test").to_owned();
        drop(writeln!(std::io::stderr(), "\n*** SKIPPED on several nodes: {test}: {why}\n"));
    }
    skipped
}

/// The options of a broker process.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// A directory of topic files (Millrace only).
    pub topics: Option<PathBuf>,
    /// Broker settings with Kafka's names.
    pub config: Vec<(String, String)>,
    /// The log file; by default a file that [`Broker::log`] reads.
    pub log: Option<PathBuf>,
    /// Another binary than the one under test, for a comparison or an upgrade.
    pub binary: Option<PathBuf>,
    /// Further environment variables (only for a single node of Millrace).
    pub env: Vec<(&'static str, String)>,
}

/// A broker that may be running.
#[derive(Debug)]
pub struct Broker {
    kind: Kind,
    options: Options,
    port: u16,
    http: u16,
    properties: PathBuf,
    process: Option<Leashed>,
    dir: Option<tempfile::TempDir>,
    /// Runs instead of `process`.
    cluster: Option<Cluster>,
}

impl Broker {
    /// Starts a broker and waits until it responds.
    pub fn start() -> Self {
        Self::with(Options::default())
    }

    /// Starts a broker with options and waits until it responds.
    pub fn with(options: Options) -> Self {
        Self::of(Kind::from_environment(), options)
    }

    /// Starts a broker of this kind and waits until it responds.
    pub fn of(kind: Kind, options: Options) -> Self {
        if kind == Kind::Millrace && has_several_nodes() {
            return Self::clustered(options);
        }
        let dir = tempfile::Builder::new().prefix("millrace-test-").tempdir().expect("a temporary directory");
        let (port, http) = (ports::free(), ports::free());
        let properties = match kind {
            Kind::Kafka => kafka::format(dir.path(), port, &options.config),
            Kind::Millrace => node_toml(dir.path(), &options.config),
        };
        let mut broker = Self { kind, options, port, http, properties, process: None, dir: Some(dir), cluster: None };
        broker.restart();
        broker
    }

    fn clustered(mut options: Options) -> Self {
        // The tests expect Kafka's default, which the example files change.
        options.config.insert(0, ("min.insync.replicas".to_owned(), "1".to_owned()));
        let cluster = Cluster::with(&options, Network::Loopback);
        let port = cluster.port(1);
        let (kind, http, properties) = (Kind::Millrace, cluster.http(1), PathBuf::new());
        Self { kind, options, port, http, properties, process: None, dir: None, cluster: Some(cluster) }
    }

    /// Returns the bootstrap address `127.0.0.1:PORT`; with several nodes those of all.
    pub fn bootstrap(&self) -> String {
        self.cluster.as_ref().map_or_else(|| format!("127.0.0.1:{}", self.port), Cluster::bootstrap)
    }

    /// Returns the port of the Kafka protocol; with several nodes that of the first.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the HTTP port (Millrace only).
    pub const fn http(&self) -> u16 {
        self.http
    }

    /// Returns the kind of the broker.
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the process id if the broker is running.
    pub fn pid(&mut self) -> Option<u32> {
        self.process.as_mut().map(|process| process.child().id())
    }

    /// Returns the directory of the partitions; with several nodes that of the first.
    pub fn data_dir(&self) -> PathBuf {
        self.cluster.as_ref().map_or_else(|| kafka::data_dir(self.home()), |cluster| cluster.data_dir(1))
    }

    /// Returns the directories of the partitions of all nodes.
    pub fn data_dirs(&self) -> Vec<PathBuf> {
        let of_nodes = |cluster: &Cluster| cluster.ids().map(|id| cluster.data_dir(id)).collect();
        self.cluster.as_ref().map_or_else(|| vec![self.data_dir()], of_nodes)
    }

    fn home(&self) -> &Path {
        self.dir.as_ref().expect("the directory lives as long as the broker").path()
    }

    /// Starts the process without waiting for it. One that still runs is killed first, because it has the ports.
    pub fn spawn(&mut self) {
        if let Some(cluster) = &mut self.cluster {
            return cluster.spawn_missing();
        }
        self.process = None;
        let path = self.options.log.clone().unwrap_or_else(|| self.home().join("broker.log"));
        let log = File::options().create(true).append(true).open(path).expect("a log file");
        let mut command = match self.kind {
            Kind::Kafka => kafka::run(&self.properties),
            Kind::Millrace => self.serve(),
        };
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle")).stderr(log);
        self.process = Some(Leashed::spawn(&mut command));
    }

    fn serve(&self) -> Command {
        let mut command = Command::new(self.options.binary.as_deref().unwrap_or(millrace()));
        command.envs(self.options.env.iter().cloned());
        command.arg("serve").arg("--listen").arg(self.bootstrap());
        command.arg("--http").arg(format!("127.0.0.1:{}", self.http)).arg("--data-dir").arg(self.data_dir());
        if !self.options.config.is_empty() {
            command.arg("--config").arg(&self.properties);
        }
        if let Some(topics) = &self.options.topics {
            command.arg("--topics").arg(topics);
        }
        command
    }

    /// Replaces a stopped Kafka with Millrace, which uses its directory and port. The caller must start it.
    pub fn hand_over(&mut self, config: &[(&str, &str)]) {
        assert!(self.process.is_none(), "Kafka must be stopped before Millrace can use its directory");
        let config = config.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        self.options = Options { config, ..Options::default() };
        self.properties = node_toml(self.home(), &self.options.config);
        self.kind = Kind::Millrace;
    }

    /// Restarts the broker and waits until it responds. Returns the time this took.
    pub fn restart(&mut self) -> Duration {
        let began = Instant::now();
        self.spawn();
        self.wait();
        began.elapsed()
    }

    /// Waits until the broker responds to Metadata requests, and with several nodes until all replicas are in sync.
    pub fn wait(&mut self) {
        if let Some(cluster) = &mut self.cluster {
            return cluster.wait_until_in_sync();
        }
        let address = self.bootstrap();
        let answers = || {
            let running = self.process.as_mut().is_some_and(Leashed::is_running);
            assert!(running, "the broker ended while it started");
            wire::answers_metadata(&address)
        };
        assert!(within(PATIENCE, answers, |answers| *answers).is_ok(), "the broker does not answer after {PATIENCE:?}");
    }

    /// Kills and restarts one of several nodes after each interval, as long as the tests run.
    pub fn keep_killing(&mut self, interval: Duration) {
        self.cluster.as_mut().expect("MILLRACE_NODES=3").keep_killing(interval);
    }

    /// Sends SIGKILL; with several nodes to another one each time.
    pub fn kill(&mut self) {
        self.process = None;
        self.cluster.iter_mut().for_each(Cluster::kill_next);
    }

    /// Sends SIGTERM and waits until the process has ended. Panics if it does not end, or ends with an error.
    pub fn stop(&mut self) {
        self.end_by(Signal::TERM);
    }

    /// Does the same with SIGHUP, which the process gets when its terminal is closed.
    pub fn hang_up(&mut self) {
        self.end_by(Signal::HUP);
    }

    fn end_by(&mut self, signal: Signal) {
        if let Some(cluster) = &mut self.cluster {
            // The first node has all records in the end.
            return (1..=3).rev().for_each(|id| cluster.stop(id));
        }
        let Some(process) = self.process.take() else { return };
        let status = process.end(signal, "the broker");
        // The JVM ends with the signal; Millrace exits with success.
        assert!(self.kind == Kind::Kafka || status.success(), "the broker ended with {status}");
    }

    /// Returns the whole log.
    pub fn log(&self) -> String {
        if let Some(cluster) = &self.cluster {
            return (1..=3).map(|id| cluster.log(id)).collect();
        }
        std::fs::read_to_string(self.home().join("broker.log")).unwrap_or_default()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if self.cluster.is_some() {
            return;
        }
        self.process = None;
        crate::postmortem::show("the broker", || self.log());
        if std::env::var_os("MILLRACE_KEEP").is_some() {
            eprintln!("kept: {}", self.dir.take().expect("not dropped yet").keep().display());
        }
    }
}

fn node_toml(dir: &Path, config: &[(String, String)]) -> PathBuf {
    let file = dir.join("node.toml");
    let lines: Vec<String> = config.iter().map(|(key, value)| format!("{key:?} = {value:?}\n")).collect();
    std::fs::write(&file, format!("[config]\n{}", lines.concat())).expect("the configuration can be written");
    file
}

/// The binary under test: `MILLRACE_BIN`, or the one that cargo has built with the tests. That one is defined in this
/// package and calls `millrace::cli::main`, so that `cargo test` always rebuilds it.
pub fn millrace() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("MILLRACE_BIN") {
        Some(path) => PathBuf::from(path),
        None => copy(&crate::guests::profile_dir().join("broker-under-test")),
    })
}

/// Copies the executable for this process, because a build in another checkout with the same target directory may
/// replace it.
fn copy(executable: &Path) -> PathBuf {
    let copies = paths::cache().join("bin");
    std::fs::create_dir_all(&copies).expect("a directory for the copy");
    let built = std::fs::metadata(executable).expect("cargo has built the binary");
    let copy = copies.join(format!("millrace-{}-{}", built.mtime(), built.mtime_nsec()));
    // Another test program must not replace a copy that is running, because a broker starts its own file again.
    let _lock = paths::lock("bin");
    if !copy.exists() {
        remove_old(&copies);
        let part = copies.join(format!("part-{}", std::process::id()));
        std::fs::copy(executable, &part).and_then(|_| std::fs::rename(&part, &copy)).expect("the binary can be copied");
    }
    copy
}

/// Removes the copies of earlier builds, but not the folders with the plugins that they have compiled. No campaign runs
/// for a day.
fn remove_old(copies: &Path) {
    for entry in std::fs::read_dir(copies).into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|it| it.modified()).ok().and_then(|time| time.elapsed().ok());
        if age.is_some_and(|age| age > Duration::from_hours(24)) {
            drop(std::fs::remove_file(entry.path()));
        }
    }
}
