//! The sources and sinks on the manual's pages for Go and JavaScript, with their real servers, through crashes of the
//! broker.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use millrace_tests::application::Application;
use millrace_tests::broker::{Broker, millrace};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::{paths, ports, tools};
use serde_json::Value;
use tempfile::TempDir;

use crate::postgres::server::{Options, Postgres};
use crate::support::{committed, produce, rest};

const MAX_LINES: usize = 40;
const CRASHES: usize = 3;
/// The records that are added before each crash. A source needs several polls for them.
const ROUND: usize = 5000;
const TOTAL: usize = CRASHES * ROUND;

/// A page of the manual, and a directory for its projects.
struct Page {
    text: String,
    /// The value of `--lang`, which is also the extension of a source file and the language of its block.
    language: &'static str,
    dir: TempDir,
}

impl Page {
    fn read(name: &str, language: &'static str) -> Self {
        let text = fs::read_to_string(paths::root().join("broker/docs/connectors").join(name)).unwrap();
        Self { text, language, dir: tempfile::tempdir().unwrap() }
    }

    /// Returns the first block in a language below the heading that begins with these words.
    fn block(&self, heading: &str, language: &str) -> &str {
        let section = self.text.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        let (_, block) = section.split_once(&format!("```{language}\n")).unwrap();
        block.split_once("```").unwrap().0
    }

    /// Builds and starts the example of a kind. `ports` has the port of the server on the page, and that in the test.
    fn deploy(&self, broker: &Broker, kind: &str, name: &str, ports: [u16; 2]) {
        let millrace_in = |dir: &Path, line: &str| {
            let mut command = Command::new(millrace());
            command.args(line.split(' ')).current_dir(dir).env("XDG_CACHE_HOME", paths::cache());
            tools::stdout(command.env("MILLRACE_BROKER", format!("127.0.0.1:{}", broker.http())));
        };
        let language = self.language;
        millrace_in(self.dir.path(), &format!("plugin new {name} --lang {language} --kind {kind}"));

        let project = self.dir.path().join(name);
        let heading = format!("A {kind}");
        let code = self.block(&heading, language);
        assert!(code.lines().count() <= MAX_LINES, "the {kind} has more than {MAX_LINES} lines");
        fs::write(project.join(format!("plugin.{language}")), code).unwrap();
        let config = self.block(&heading, "toml").replace(&ports[0].to_string(), &ports[1].to_string());
        fs::write(project.join("connector.toml"), config).unwrap();
        if language == "go" {
            let module = self.text.lines().find_map(|line| line.strip_prefix("    go get ")).unwrap();
            let mut go = Command::new(tools::program("go", "go"));
            tools::stdout(go.args(["get", module]).current_dir(&project));
        } else {
            fs::write(project.join("redis.js"), self.block("A client", language)).unwrap();
        }

        millrace_in(&project, "plugin build");
        millrace_in(&project, "connector apply connector.toml");
    }
}

/// Starts a broker with the topic that the sinks read.
fn start_broker() -> Broker {
    let broker = Broker::start();
    produce(&broker.bootstrap(), "prices", &[price(0)]);
    rest(broker.http(), "GET", "/v1/status", None);
    broker
}

/// Each key occurs twice, so a sink that changes the order leaves a wrong value.
fn price(number: usize) -> Record {
    Record::new(Some((number / 2).to_string().as_bytes()), Some(number.to_string().as_bytes()), 1)
}

/// Returns the lines `KEY|VALUE` that a target must have at the end.
fn latest_prices() -> Vec<String> {
    (0..TOTAL / 2).map(|key| format!("{key}|{}", 2 * key + 1)).collect()
}

/// Kills the broker several times while both connectors have work, and checks that the source's topic has each number
/// once and in order. `add` writes numbers to the source's system, and `number_in` finds the number in the value of a
/// record.
fn check_source_through_crashes(
    broker: &mut Broker,
    topic: &str,
    add: impl Fn(Range<usize>),
    number_in: fn(&[u8]) -> usize,
) {
    for round in 0..CRASHES {
        let first = round * ROUND;
        add(first..first + 1);
        until(|| committed(&broker.bootstrap(), topic).len(), |count| *count > first);
        let prices: Vec<_> = (first..first + ROUND).map(price).collect();
        add(first + 1..first + ROUND);
        produce(&broker.bootstrap(), "prices", &prices);
        broker.kill();
        broker.restart();
    }
    // A source that repeats records after the last crash has done so before it reads this one.
    add(TOTAL..TOTAL + 1);
    let read = || -> Vec<usize> {
        let records = committed(&broker.bootstrap(), topic);
        records.iter().map(|seen| number_in(seen.record.value.as_deref().unwrap())).collect()
    };
    until(|| read().pop(), |last| *last == Some(TOTAL));
    let first_wrong = read().into_iter().enumerate().find(|(position, number)| position != number);
    assert_eq!(first_wrong, None);
}

#[needs(go, postgres)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_examples_in_go_neither_lose_nor_repeat_records() {
    let page = Page::read("go.md", "go");
    let server = Postgres::with(Options { access: "host all app 127.0.0.1/32 scram-sha-256", ..Options::default() });
    server.sql("a", "CREATE ROLE app LOGIN SUPERUSER PASSWORD 'secret'");
    server.sql("a", "CREATE DATABASE shop");
    server.sql("shop", page.block("A source", "sql"));
    server.sql("shop", page.block("A sink", "sql"));
    // A float would round these ids.
    server.sql("shop", "ALTER TABLE orders ALTER id RESTART WITH 4611686018427400001");
    let mut broker = start_broker();
    page.deploy(&broker, "source", "orders", [5432, server.port()]);
    page.deploy(&broker, "sink", "latest", [5432, server.port()]);

    let add = |Range { start, end }: Range<usize>| {
        server.sql("shop", &format!("INSERT INTO orders (item) SELECT generate_series({start}, {end} - 1)"));
    };
    check_source_through_crashes(&mut broker, "orders", add, |value| {
        let row: Value = serde_json::from_slice(value).unwrap();
        row["item"].as_str().unwrap().parse().unwrap()
    });

    let query = "SELECT encode(key, 'escape')::int, encode(value, 'escape') FROM latest ORDER BY 1";
    let expected = latest_prices();
    let count_right = || server.sql("shop", query).lines().zip(&expected).filter(|(row, right)| row == right).count();
    until(count_right, |count| *count == expected.len());
    assert_eq!(server.sql("shop", "SELECT count(*) FROM latest"), expected.len().to_string());
}

#[needs(node, redis)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_examples_in_javascript_neither_lose_nor_repeat_records() {
    let page = Page::read("javascript.md", "js");
    let port = ports::free();
    let mut command = Command::new(tools::program("redis", "redis-server"));
    command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--requirepass", "open-sesame", "--save", ""]);
    let _server = Application::listening("Redis", command, port);
    let redis = |arguments: &[&str]| {
        let mut client = Command::new(tools::program("redis", "redis-cli"));
        client.args(["-p", &port.to_string()]).args(arguments).env("REDISCLI_AUTH", "open-sesame");
        String::from_utf8(client.output().unwrap().stdout).unwrap().trim_end().to_owned()
    };
    let mut broker = start_broker();
    page.deploy(&broker, "source", "events", [6379, port]);
    page.deploy(&broker, "sink", "latest", [6379, port]);

    let add = |Range { start, end }: Range<usize>| {
        let script = format!("for n = {start}, {end} - 1 do redis.call('XADD', 'events', '*', 'key', n) end");
        assert_eq!(redis(&["EVAL", &script, "0"]), "");
    };
    check_source_through_crashes(&mut broker, "events", add, |value| String::from_utf8_lossy(value).parse().unwrap());

    let expected = latest_prices();
    let script = format!(
        "local rows = {{}} for key = 0, {} - 1 do \
         rows[key + 1] = key .. '|' .. (redis.call('HGET', 'latest', key) or '') end return rows",
        expected.len()
    );
    let count_right =
        || redis(&["EVAL", &script, "0"]).lines().zip(&expected).filter(|(row, right)| row == right).count();
    until(count_right, |count| *count == expected.len());
    assert_eq!(redis(&["HLEN", "latest"]), expected.len().to_string());
}
