//! Brokers on machines with little address space, and with IPv6.

use crate::aggregates::files;
use millrace_tests::application::Application;
use millrace_tests::broker::{millrace, skipped_on_kafka};
use millrace_tests::patience::until;
use millrace_tests::{ports, tools};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use tempfile::TempDir;

/// A broker that a shell has started.
struct Node {
    process: Application,
    kafka: String,
    http: String,
    _dir: TempDir,
}

impl Node {
    /// Runs a command of the shell, and then a broker that listens on `host`.
    fn start(before: &str, host: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [kafka, http] = [(); 2].map(|()| format!("{host}:{}", ports::free()));
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{before} && exec \"$0\" \"$@\"")]).arg(millrace());
        command.args(["serve", "--listen", &kafka, "--http", &http, "--data-dir"]).arg(dir.path().join("data"));
        let mut node = Self { process: Application::spawn("the broker", command), kafka, http, _dir: dir };
        let is_ready = || {
            node.process.check();
            node.command(&["topic", "list"]).output().unwrap().status.success()
        };
        until(is_ready, |is_ready| *is_ready);
        node
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(millrace());
        command.env("MILLRACE_BROKER", &self.http).args(arguments);
        command
    }

    fn done(&self, arguments: &[&str]) -> String {
        tools::stdout(&mut self.command(arguments))
    }

    fn log(&self) -> String {
        self.process.log()
    }
}

#[test]
fn plugins_and_connectors_run_in_an_address_space_of_eight_gigabytes() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let node = Node::start("ulimit -v 8000000", "127.0.0.1");
    assert!(node.log().contains("plugins get their memory on demand"), "{}", node.log());
    // With 4 GiB for each instance, the second one would not fit.
    let masking = "[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nlimits.time = '5s'\nconfig.fields = ['card']\n";
    let (dir, out) = (files(&[("in", &masking.repeat(4))]), tempfile::tempdir().unwrap());
    let (granted, file) = (out.path().display(), out.path().join("lines"));
    let sink = format!(
        "[connector]\nname = 'sink'\nuse = 'file-sink'\nconfig = {{ topics = 'in', file = {file:?} }}\ngrants.write = ['{granted}']"
    );
    fs::write(dir.path().join("sink.toml"), sink).unwrap();
    node.done(&["apply", dir.path().to_str().unwrap()]);
    node.done(&["produce", "in", r#"{"card":4111}"#]);
    until(|| fs::read_to_string(&file).unwrap_or_default(), |lines| lines == "{\"card\":\"***\"}\n");
}

#[needs(ipv6)]
#[test]
fn an_address_of_ipv6_is_printed_with_brackets_and_can_be_read_back() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let node = Node::start("true", "[::1]");
    for command in [&["status"][..], &["status", "--json"], &["cluster", "status"], &["cluster", "status", "--json"]] {
        let shown = node.done(command);
        assert!(shown.contains(&node.kafka) && !shown.contains("::1:"), "{command:?}: {shown}");
    }
    node.done(&["topic", "create", "t", "--kafka", &node.kafka]);
    assert!(!node.log().contains("::1:"), "{}", node.log());
    // A client leaves out the port 80.
    let (mut stream, mut answer) = (TcpStream::connect(&node.http).unwrap(), String::new());
    stream.write_all(b"GET /v1/status HTTP/1.0\r\nHost: [::1]\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
}
