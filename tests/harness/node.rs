//! A broker process that is started from the whole text of a node file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use crate::application::Application;
use crate::{broker, patience, ports};

/// A node with its own directory, to which the paths in its file are relative.
#[derive(Debug)]
pub struct Node {
    /// `RUST_LOG` for the next start.
    pub log_filter: Option<&'static str>,
    process: Option<Application>,
    ports: BTreeMap<String, u16>,
    dir: tempfile::TempDir,
}

impl Default for Node {
    fn default() -> Self {
        Self::new()
    }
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

    /// Returns the id of the process.
    pub fn pid(&mut self) -> u32 {
        self.process().pid().expect("the node runs")
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the free port that `<name>` stands for in the file.
    pub fn port(&self, name: &str) -> u16 {
        self.ports[name]
    }

    /// Returns the address on loopback with that port.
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
        command.current_dir(self.dir());
        self.run(command);
    }

    fn run(&mut self, command: Command) {
        self.process = Some(Application::spawn("the node", command));
    }

    fn process(&mut self) -> &mut Application {
        self.process.as_mut().expect("the node was started")
    }

    /// Waits until the node is ready.
    pub fn wait(&mut self) {
        self.process().wait_for_output(" serving ");
    }

    /// Returns the error of a node that must not start.
    pub fn refusal(&mut self, file: &str) -> String {
        self.spawn(file);
        self.ended()
    }

    /// Waits until the node ends by itself, and returns its log.
    pub fn ended(&mut self) -> String {
        patience::until(|| self.process().is_running(), |is_running| !is_running);
        self.process().kill();
        self.log()
    }

    /// Ends the node in order.
    pub fn stop(&mut self) {
        assert!(self.process().end(Signal::TERM).success());
    }

    /// Returns the log since the last start.
    pub fn log(&self) -> String {
        self.process.as_ref().map(Application::log).unwrap_or_default()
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
        command.args(["serve", "--config"]).arg(path);
        command.envs(self.log_filter.map(|filter| ("RUST_LOG", filter)));
        command
    }
}
