//! A broker process that is started from the whole text of a node file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use millrace_tests::leash::Leashed;
use millrace_tests::{broker, patience, ports, postmortem};
use rustix::process::Signal;

/// A node with its own directory, to which the paths in its file are relative.
pub struct Node {
    /// `RUST_LOG` for the next start.
    pub log_filter: Option<&'static str>,
    process: Option<Leashed>,
    ports: BTreeMap<String, u16>,
    dir: tempfile::TempDir,
}

impl Node {
    /// Makes the directory. Nothing runs yet.
    pub fn new() -> Self {
        Self { log_filter: None, process: None, ports: BTreeMap::new(), dir: tempfile::tempdir().unwrap() }
    }

    /// Starts a node, as [`Self::start`] does.
    pub fn with(file: &str) -> Self {
        let mut node = Self::new();
        node.start(file);
        node
    }

    pub fn pid(&mut self) -> u32 {
        self.process.as_mut().unwrap().child().id()
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the free port that `<name>` stands for in the file.
    pub fn port(&self, name: &str) -> u16 {
        self.ports[name]
    }

    pub fn address(&self, name: &str) -> String {
        format!("127.0.0.1:{}", self.port(name))
    }

    /// Starts the node and waits until it is ready. In `file`, each word in angle brackets becomes a free port, which stays the same over
    /// restarts. The HTTP port is `<http>`.
    pub fn start(&mut self, file: &str) {
        self.spawn(file);
        self.wait();
    }

    /// Starts the node without waiting, because it needs other nodes.
    pub fn spawn(&mut self, file: &str) {
        let command = self.command(file);
        self.run(command);
    }

    /// Starts the node in its directory, with the file `server.properties` that is there, and does not wait.
    pub fn spawn_as_kafka(&mut self, arguments: &[&str]) {
        let http = format!("127.0.0.1:{}", self.ports.entry("http".to_owned()).or_insert_with(ports::free));
        let mut command = Command::new(broker::millrace());
        command.args(["serve", "--config", "server.properties", "--http", &http]).args(arguments);
        command.current_dir(self.dir()).stdin(Stdio::null());
        self.run(command);
    }

    fn run(&mut self, mut command: Command) {
        let log = File::create(self.dir().join("node.log")).unwrap();
        self.process = Some(Leashed::spawn(command.stdout(log.try_clone().unwrap()).stderr(log)));
    }

    pub fn wait(&mut self) {
        let is_ready = || {
            assert!(self.process.as_mut().unwrap().is_running(), "the node has ended");
            self.log().contains(" serving ")
        };
        patience::until(is_ready, |is_ready| *is_ready);
    }

    /// Returns the error of a node that must not start.
    pub fn refusal(&mut self, file: &str) -> String {
        self.spawn(file);
        self.ended()
    }

    /// Waits until the node ends by itself, and returns its log.
    pub fn ended(&mut self) -> String {
        patience::until(|| self.process.as_mut().unwrap().is_running(), |is_running| !is_running);
        self.process = None;
        self.log()
    }

    /// Ends the node in order.
    pub fn stop(&mut self) {
        assert!(self.process.take().unwrap().end(Signal::TERM, "the node").success());
    }

    /// Returns the log since the last start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir().join("node.log")).unwrap_or_default()
    }

    fn command(&mut self, file: &str) -> Command {
        let mut text = format!("http = \"127.0.0.1:<http>\"\ndata-dir = \"data\"\n{file}");
        let words = text.split('<').skip(1).filter_map(|rest| Some(rest.split_once('>')?.0.to_owned()));
        for word in Vec::from_iter(words.filter(|word| word.chars().all(char::is_alphanumeric))) {
            let port = self.ports.entry(word.clone()).or_insert_with(ports::free);
            text = text.replace(&format!("<{word}>"), &port.to_string());
        }
        let path = self.dir().join("node.toml");
        fs::write(&path, text).unwrap();
        let mut command = Command::new(broker::millrace());
        command.args(["serve", "--config"]).arg(path).stdin(Stdio::null());
        command.envs(self.log_filter.map(|filter| ("RUST_LOG", filter)));
        command
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process = None;
        postmortem::show("the node", || self.log());
    }
}
