//! The source and the sink in Python that broker/docs/connectors/python.md shows, against Debian's PostgreSQL.

use crate::postgres::server::{PASSWORD, Postgres};
use crate::support::{command, committed, produce, rest};
use millrace_tests::broker::{Broker, Options, millrace};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::{paths, tools};
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The first id. A float cannot hold it.
const FIRST_ID: i64 = (1 << 62) + 1;
const KILLS: usize = 3;
const ROWS_PER_KILL: usize = 20_000;

/// Returns the blocks of the page that are in a language. That of the source comes before that of the sink.
fn blocks(language: &str) -> Vec<String> {
    let page = fs::read_to_string(paths::root().join("broker/docs/connectors/python.md")).unwrap();
    let head = format!("{language}\n");
    page.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(&head)).map(str::to_owned).collect()
}

/// Builds an example in a new project, and returns the path of its connector file.
fn build(dir: &Path, name: &str, kind: &str, code: &str, file: &str) -> PathBuf {
    let run = |dir: &Path, arguments: &[&str]| {
        tools::stdout(Command::new(millrace()).args(arguments).current_dir(dir).env("XDG_CACHE_HOME", paths::cache()))
    };
    run(dir, &["plugin", "new", name, "--lang", "python", "--kind", kind]);
    let project = dir.join(name);
    fs::write(project.join("plugin.py"), code).unwrap();
    fs::write(project.join("requirements.txt"), &blocks("text")[0]).unwrap();
    fs::write(project.join("connector.toml"), file).unwrap();
    run(&project, &["plugin", "build"]);
    project.join("connector.toml")
}

/// Returns a connector file of the page with the address, the user and the databases of this server.
fn for_server(file: &str, server: &Postgres) -> String {
    file.replace("db.example.com", "127.0.0.1")
        .replace("5432", &server.port().to_string())
        .replace("\"millrace\"", "\"owner\"")
        .replace("\"shop\"", "\"a\"")
        .replace("\"reports\"", "\"b\"")
}

fn apply(http: u16, file: &Path) {
    let (is_applied, printed) = command(http, &["connector", "apply", file.to_str().unwrap()]);
    assert!(is_applied, "{printed}");
}

fn copied_rows(server: &Postgres) -> usize {
    server.sql("b", "SELECT count(*) FROM orders").parse().unwrap()
}

/// Waits until the sink has written more than `count` rows. A failure shows the states of the connectors.
fn wait_for_more_than(count: usize, server: &Postgres, http: u16) {
    let status = |name: &str| rest(http, "GET", &format!("/connectors/{name}/status"), None).1;
    until(|| (copied_rows(server), status("orders-in"), status("orders-out")), |found| found.0 > count);
}

#[test]
fn the_examples_have_at_most_40_lines() {
    let lengths: Vec<_> = blocks("python").iter().map(|code| code.lines().count()).collect();
    assert!(lengths.len() == 2 && lengths.iter().all(|length| *length <= 40), "{lengths:?}");
}

#[needs(python, postgres)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_examples_neither_lose_nor_repeat_a_row_when_the_broker_is_killed() {
    let server = Postgres::start();
    let tables = blocks("sql");
    server.sql("a", &tables[0]);
    server.sql("a", &format!("ALTER SEQUENCE orders_id_seq RESTART {FIRST_ID}"));
    server.sql("b", &tables[1]);

    let dir = tempfile::tempdir().unwrap();
    let code = blocks("python");
    let files = blocks("toml");
    let source = build(dir.path(), "orders-in", "source", &code[0], &for_server(&files[0], &server));
    let sink = build(dir.path(), "orders-out", "sink", &code[1], &for_server(&files[1], &server));
    let mut broker = Broker::with(Options { env: vec![("DB_PASSWORD", PASSWORD.to_owned())], ..Options::default() });
    let http = broker.http();
    server.sql("a", "INSERT INTO orders (item) VALUES ('first')");
    apply(http, &source);
    until(|| committed(&broker.bootstrap(), "orders").len(), |count| *count == 1);
    apply(http, &sink);
    let mut rows = 1;
    wait_for_more_than(rows - 1, &server, http);

    // Each kill comes when the first of many new rows have arrived.
    for _ in 0..KILLS {
        server.sql("a", &format!("INSERT INTO orders (item) SELECT 'é' || generate_series(1, {ROWS_PER_KILL})"));
        wait_for_more_than(rows, &server, http);
        broker.kill();
        rows += ROWS_PER_KILL;
        eprintln!("killed with {} of {rows} rows copied", copied_rows(&server));
        broker.restart();
    }

    // A row commits after one with a higher id, and the source polls in between.
    let mut session = server.psql("a").stdin(Stdio::piped()).spawn().unwrap();
    let mut statements = session.stdin.take().unwrap();
    writeln!(statements, "BEGIN; INSERT INTO orders (item) VALUES ('late');").unwrap();
    let open = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND backend_xid IS NOT NULL";
    server.wait_for("a", open, "1");
    server.sql("a", "INSERT INTO orders (item) VALUES ('early')");
    wait_for_more_than(rows - 1, &server, http);
    let now = server.sql("a", "SELECT extract(epoch FROM now())");
    let has_polled = format!(
        "SELECT bool_or(query_start > to_timestamp({now})) FROM pg_stat_activity \
         WHERE usename = 'owner' AND datname = 'a'"
    );
    server.wait_for("a", &has_polled, "t");
    writeln!(statements, "COMMIT;").unwrap();
    drop(statements);
    assert!(session.wait().unwrap().success());
    rows += 2;
    wait_for_more_than(rows - 1, &server, http);

    let digest = "SELECT count(*), md5(string_agg(id || item, ',' ORDER BY id)) FROM orders";
    assert_eq!(server.sql("b", digest), server.sql("a", digest));
    let records = committed(&broker.bootstrap(), "orders");
    let keys = records.into_iter().map(|seen| String::from_utf8(seen.record.key.unwrap()).unwrap());
    let mut ids: Vec<i64> = keys.map(|key| key.parse().unwrap()).collect();
    ids.sort_unstable();
    assert!(ids.iter().copied().eq((FIRST_ID..).take(rows)), "the topic has {} records for {rows} rows", ids.len());

    // A record that PostgreSQL refuses becomes a dead letter, and the last record of an id counts.
    let values = [r#"{"id": 1, "item": "old"}"#, r#"{"id": "wrong"}"#, r#"{"id": 1, "item": "new"}"#];
    produce(&broker.bootstrap(), "orders", &values.map(|value| Record::new(None, Some(value.as_bytes()), 1)));
    server.wait_for("b", "SELECT item FROM orders WHERE id = 1", "new");
    let dead = until(|| committed(&broker.bootstrap(), "orders-dead-letters"), |dead| !dead.is_empty());
    assert_eq!(dead[0].record.value.as_deref(), Some(values[1].as_bytes()));
}
