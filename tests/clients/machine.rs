//! Brokers on machines with little address space, with IPv6, without the calls of Linux, and with a file system that ignores case.

use crate::aggregates::files;
use crate::commands::{done, run};
use millrace_tests::application::Application;
use millrace_tests::broker::{Broker, Options, millrace, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::patience::until;
use millrace_tests::{ports, rest, tools};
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

#[test]
fn a_broker_without_the_calls_of_linux_serves_records_and_survives_a_kill() {
    if skipped_on_kafka("it has no such switch") || skipped_on_several_nodes("the variable is for a single node") {
        return;
    }
    millrace_tests::leash::let_children_hear_hang_ups();
    let env = vec![("MILLRACE_PORTABLE_CALLS", "1".to_owned())];
    let mut broker = Broker::with(Options { env, ..Options::default() });
    done(&broker, &["topic", "create", "lines"], "");
    // Without sendfile(2), the response is sent in many pieces.
    let large: String = (0..100_000).map(|number| format!("{number} ")).collect();
    done(&broker, &["produce", "lines", "--compression", "none"], &large);
    let mut second = Command::new(millrace());
    second.args(["serve", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir"]).arg(broker.data_dir());
    let refused = second.env("MILLRACE_PORTABLE_CALLS", "1").output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is in use by another process"), "{refused:?}");

    broker.kill();
    assert_eq!(fs::read_to_string(broker.data_dir().join("boot-id")).unwrap(), "unknown\n");
    broker.restart();
    let is_complete = |(_, lines, _): &(i32, String, String)| lines.strip_suffix('\n') == Some(&large);
    until(|| run(&broker, &["consume", "lines", "--values"], ""), is_complete);
    let (_, metrics) = rest::call(broker.http(), "GET", "/metrics", None).unwrap();
    for name in ["process_cpu_seconds_total", "process_open_fds", "process_max_fds"] {
        assert!(metrics.contains(&format!("\n{name} ")), "{name}");
    }
    broker.hang_up();
}

#[test]
fn a_broker_that_was_started_with_nohup_goes_on_ignoring_the_signal() {
    if skipped_on_kafka("its start script decides") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let pid = dir.path().join("pid");
    let _node = Node::start(&format!("trap '' HUP && echo $$ > {pid:?}"), "127.0.0.1");
    let status = fs::read_to_string(format!("/proc/{}/status", fs::read_to_string(pid).unwrap().trim())).unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    // The lowest bit is signal 1, the hangup.
    assert_eq!(u64::from_str_radix(ignored.trim(), 16).unwrap() & 1, 1);
}

#[test]
fn a_node_whose_file_system_ignores_case_refuses_names_that_differ_only_in_it() {
    if skipped_on_kafka("it fails on such names") || skipped_on_several_nodes("the link is in one directory") {
        return;
    }
    let mut broker = Broker::start();
    for name in ["orders", "Orders"] {
        done(&broker, &["topic", "create", name], "");
    }
    broker.stop();
    // A node asks for this name to find out.
    std::os::unix::fs::symlink("cluster", broker.data_dir().join("CLUSTER")).unwrap();
    broker.restart();
    done(&broker, &["topic", "create", "Users"], "");
    let (code, _, err) = run(&broker, &["topic", "create", "users"], "");
    assert!(code == 1 && err.contains("only in case"), "{err}");
    let (code, _, err) = run(&broker, &["topic", "create", "Users"], "");
    assert!(code == 1 && err.contains("already exists"), "{err}");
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
