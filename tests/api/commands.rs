//! The commands with nothing but the HTTP address of a node, as behind NAT.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use millrace_tests::broker::{Options, millrace};
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::leash::Leashed;
use millrace_tests::{patience, ports};
use serde_json::{Value, json};

/// A shell whose commands go to one HTTP port, with a directory of its own.
pub struct Shell {
    pub http: u16,
    pub dir: tempfile::TempDir,
}

impl Shell {
    pub fn new(http: u16) -> Self {
        Self { http, dir: tempfile::tempdir().unwrap() }
    }

    /// The arguments are separated by spaces, and `␣` is a space inside of one.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(millrace());
        command.args(line.split(' ').map(|word| word.replace('␣', " "))).current_dir(self.dir.path());
        command.env("MILLRACE_BROKER", format!("127.0.0.1:{}", self.http)).env("MILLRACE_CONFIG_DIR", self.dir.path());
        command
    }

    /// Returns the exit code, stdout and stderr.
    pub fn run(&self, line: &str, input: &[u8]) -> (i32, Vec<u8>, String) {
        let mut command = self.command(line);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // A command that reads no input may have ended already.
        drop(child.stdin.take().unwrap().write_all(input));
        let output = patience::during(&line, || child.wait_with_output().unwrap());
        (output.status.code().unwrap(), output.stdout, String::from_utf8(output.stderr).unwrap())
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub fn pipe(&self, line: &str, input: &[u8]) -> Vec<u8> {
        let (code, out, err) = self.run(line, input);
        assert_eq!(code, 0, "{line}: {:.2000}{err}", String::from_utf8_lossy(&out));
        out
    }

    pub fn done(&self, line: &str) -> String {
        String::from_utf8(self.pipe(line, b"")).unwrap()
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.done(&format!("{line} --json"))).unwrap()
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    /// Waits until the output of a command has a text.
    pub fn until(&self, line: &str, text: &str) {
        let said = || {
            let (_, out, err) = self.run(line, b"");
            (String::from_utf8(out).unwrap(), err)
        };
        patience::until(said, |(out, _)| out.contains(text));
    }

    /// Starts a command that goes on. Returns it with the lines of its stdout.
    pub fn follow(&self, line: &str) -> (Leashed, impl FnMut() -> String + use<>) {
        let mut process = Leashed::spawn(self.command(line).stdout(Stdio::piped()).stderr(Stdio::null()));
        let mut lines = BufReader::new(process.child().stdout.take().unwrap()).lines();
        (process, move || patience::during(&"a line", || lines.next().expect("the command goes on").unwrap()))
    }
}

/// Returns options with small internal topics.
pub fn options(config: &[(&str, &str)]) -> Options {
    let small = [
        "offsets.topic.num.partitions",
        "transaction.state.log.num.partitions",
        "share.coordinator.state.topic.num.partitions",
    ];
    let config = small.map(|key| (key, "1")).into_iter().chain(config.iter().copied());
    Options { config: config.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(), ..Options::default() }
}

/// Starts three nodes that advertise ports on which nobody listens.
pub fn behind_nat(config: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::launch(&options(config), Layout::default());
    cluster.kill_all();
    let closed = [(); 3].map(|()| ports::free());
    for (id, port) in (1..).zip(closed) {
        cluster.edit(id, "data-dir", &format!("advertised = \"127.0.0.1:{port}\"\ndata-dir"));
    }
    cluster.spawn_missing();
    for id in 1..=3 {
        cluster.wait(id, "the closed ports", |it| it.brokers.iter().map(|it| it.port).eq(closed.map(i32::from)));
    }
    cluster
}

const JOBS: &str = "[topic]\nname = 'jobs'\npartitions = 3\n[[queue]]\ngroup = 'workers'\n";
const CLICKS: &str = "[topic]\nname = 'clicks'\npartitions = 1\n\
    [[plugin]]\nuse = 'validate-json'\nstage = 'produce'\non-fault = 'dead-letter'\ndead-letter-topic = 'letters'\n\
    config = { schema = { required = ['id'] } }\n\
    [[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['unique']\nstate = '1MiB'\nconfig = { within = '1h', by = { field = 'id' } }\n";

fn sorted(text: &str) -> String {
    let mut lines = Vec::from_iter(text.lines());
    lines.sort_unstable();
    lines.join(" ")
}

#[test]
fn the_commands_work_although_no_advertised_address_can_be_reached() {
    let mut cluster = behind_nat(&[("audit.enable", "true")]);
    let shell = Shell::new(cluster.http(1));
    shell.done("topic create orders --partitions 3");
    shell.pipe("produce orders -f %p␣%v\\n", b"0 a\n1 b\n2 c\n");
    let direct = shell.run(&format!("consume orders --kafka {}", cluster.address(1)), b"");
    assert!(direct.0 == 1 && direct.2.contains("refused"), "{direct:?}");
    assert_eq!(sorted(&shell.done("consume orders --values")), "a b c");
    let first = shell.done("consume orders --values -g audit -n 1");
    assert_eq!(sorted(&(first + &shell.done("consume orders --values -g audit"))), "a b c");
    assert_eq!(shell.json("group describe audit")["positions"][2]["lag"], 0);
    assert!(shell.done("group list").contains("audit"));
    assert!(!shell.run("topic describe orders", b"").2.contains("not known"));
    shell.until("audit", "CreateTopics");
    use_plugins_and_a_queue(&shell);

    let directories = |status: &Value| [0, 1, 2].map(|at| status["nodes"][at]["directories"].as_array().unwrap().len());
    assert_eq!(directories(&shell.json("cluster status")), [1, 1, 1]);
    shell.done("cluster remove-voter 3");
    assert!(shell.run("cluster unregister 3", b"").2.contains("node 3 still has"));
    shell.done("cluster add-voter 3");

    let (_consumer, mut next) = shell.follow("consume orders --values -f -o -1");
    assert_eq!(sorted(&[next(), next(), next()].join("\n")), "a b c");
    cluster.kill(2);
    shell.pipe("produce orders -f %p␣%v\\n", b"0 d\n1 e\n2 f\n");
    assert_eq!(sorted(&[next(), next(), next()].join("\n")), "d e f");
    assert_eq!(directories(&shell.json("cluster status")), [1, 0, 1]);
    assert_eq!(shell.done("topic delete orders"), "deleted orders\n");
}

fn use_plugins_and_a_queue(shell: &Shell) {
    shell.write("jobs.toml", JOBS);
    shell.write("clicks.toml", CLICKS);
    shell.done("topic create letters");
    shell.done("topic create unique");
    shell.done("apply jobs.toml clicks.toml");
    shell.pipe("produce jobs -f %p␣%v\\n", b"0 a\n1 b\n2 c\n");
    let (_, out, err) = shell.run("consume jobs --values --queue workers", b"");
    assert_eq!((&*sorted(str::from_utf8(&out).unwrap()), &*err), ("a b c", ""));
    assert_eq!(shell.done("consume jobs --values --queue workers"), "");

    shell.pipe("produce clicks -k user", b"{\"id\":1}\n{}\n");
    shell.until("dead-letters list letters", "validate-json");
    assert!(shell.done("dead-letters show letters 0:0").contains("{}"));
    shell.until("state scan clicks", "0\t");
    assert!(shell.done("plugin replay letters/0@0").contains("required"));
    shell.done("plugin shadow clicks.toml --last 5");
    shell.done("plugin logs clicks");
}

#[test]
fn a_consumer_turns_to_the_other_brokers_when_the_node_of_its_http_port_dies() {
    let mut cluster = Cluster::launch(&options(&[]), Layout::default());
    let (shell, other) = (Shell::new(cluster.http(1)), Shell::new(cluster.http(2)));
    shell.done("topic create orders --partitions 3");
    shell.done("produce orders before");
    let (_consumer, mut next) = shell.follow("consume orders --values --follow");
    assert_eq!(next(), "before");
    cluster.kill(1);
    other.pipe("produce orders -f %p␣%v\\n", b"0 a\n1 b\n2 c\n");
    assert_eq!(sorted(&[next(), next(), next()].join("\n")), "a b c");
}

#[test]
fn a_node_that_is_only_a_controller_passes_requests_on() {
    let roles = vec![&["controller"][..], BOTH, BOTH];
    let cluster =
        Cluster::launch(&options(&[("default.replication.factor", "2")]), Layout { roles, ..Layout::default() });
    let shell = Shell::new(cluster.http(1));
    shell.until("cluster status --json", "controller only");
    shell.done("topic create orders");
    shell.done("produce orders a");
    assert_eq!(shell.json("consume orders")["value"], json!("a"));
}
