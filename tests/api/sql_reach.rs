//! The results of SQL within reach: look-ups by key, many followers, and the shell.

use millrace_tests::broker::millrace;
use millrace_tests::extent;
use millrace_tests::leash::Leashed;
use millrace_tests::patience::until;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};

use crate::commands::Shell;
use crate::records_site::{Site, start};
use crate::sql::{expect, follow};

const COMPACTED: &str = "partitions = 2\n[topic.config]\n'cleanup.policy' = 'compact'";

/// Returns the rows of a query in its order, and the bytes that it has read.
fn read(site: &Site, query: &str) -> (String, u64) {
    let (status, answer) = site.ask("POST", "/v1/sql", &json!({"query": query}));
    let text = answer.as_str().unwrap_or_else(|| panic!("{query}: {status} {answer}"));
    assert!(text.contains("event: end"), "{query}: {text}");
    let data =
        Vec::from_iter(text.lines().filter_map(|it| serde_json::from_str::<Value>(it.strip_prefix("data:")?).ok()));
    let rows = data.iter().filter_map(Value::as_array).flatten().map(|row| row["value"].as_str().unwrap());
    (rows.collect(), data.last().unwrap()["scanned_bytes"].as_u64().unwrap())
}

/// Checks the rows of `SELECT … WHERE condition`, and whether it reads only a part of what a scan does.
#[track_caller]
fn check(site: &Site, select: &str, condition: &str, expected: &str, looks_up: bool) {
    let (rows, all_bytes) = read(site, &format!("{select} WHERE ({condition}) IS TRUE ORDER BY 1"));
    assert_eq!(rows, expected, "a scan for {condition}");
    // A scan stands in while the index is being built.
    let query = format!("{select} WHERE {condition} ORDER BY 1");
    let (rows, _) = until(|| read(site, &query), |(_, bytes)| (*bytes < all_bytes / 2) == looks_up);
    assert_eq!(rows, expected, "{condition}");
}

fn put(site: &Site, topic: &str, key: &str, value: Option<Value>) {
    let text = value.map(|value| json!({"text": value.to_string()}));
    let record = json!({"key": {"text": key}, "value": text, "tombstone": text.is_none()});
    site.post(&format!("/v1/topics/{topic}/produce"), &record);
}

#[test]
fn a_condition_on_the_key_of_a_table_reads_only_the_rows_of_that_key() {
    let (_broker, site) = start(&[]);
    let typed = "'millrace.key.format' = 'registry'";
    let schema = json!({"type": "record", "name": "Key", "fields": [{"name": "id", "type": "long"}]});
    site.post("/subjects/by-id-key/versions", &json!({"schema": schema.to_string()}));
    site.post("/subjects/by-name-key/versions", &json!({"schema": "\"string\""}));
    let topics = [("plain", ""), ("by-id", typed), ("by-name", typed)];
    let files = topics.map(|(name, rest)| format!("[topic]\nname = '{name}'\n{COMPACTED}\n{rest}"));
    site.apply(&files.each_ref().map(String::as_str));
    for n in 0..24 {
        let id = n % 12;
        let value = (n != 14).then(|| json!({"n": n}));
        put(&site, "plain", &format!("k{id}"), value.clone());
        put(&site, "by-id", &json!({"id": id}).to_string(), value.clone());
        put(&site, "by-name", &format!("k{id}"), value);
    }
    let plain = "SELECT n FROM plain";
    for (select, condition, expected, looks_up) in [
        (plain, "_key = 'k1'", r#"{"n":13}"#, true),
        (plain, "_key IN ('k0', 'k2', 'k11', 'none') AND n > 0", r#"{"n":12}{"n":23}"#, true),
        (plain, r"_key::bytea = '\x6b33'", r#"{"n":15}"#, true),
        (plain, "_key = 'k1' OR n = 12", r#"{"n":12}{"n":13}"#, false),
        ("SELECT b.n FROM plain a JOIN plain b ON b.n::INT = a.n::INT + 2", "a._key = 'k1'", r#"{"n":15}"#, false),
        ("SELECT n FROM by-id", "_key.id = 3", r#"{"n":15}"#, true),
        ("SELECT n FROM by-name", "_key = 'k3'", r#"{"n":15}"#, true),
    ] {
        check(&site, select, condition, expected, looks_up);
    }
}

#[test]
fn the_results_of_a_query_are_looked_up_by_the_columns_of_their_groups() {
    let (_broker, site) = start(&[]);
    let query = |name, list| {
        format!(
            "[topic]\nname = '{name}'\nquery = 'SELECT {list} FROM sales GROUP BY shop, day'\n[columns]\nsales = 'shop TEXT, day INT'"
        )
    };
    let (totals, shifted) = (query("totals", "shop, day, count(*) AS n"), query("shifted", "shop, day + 1 AS day"));
    site.apply(&["[topic]\nname = 'sales'", &totals, &shifted]);
    for day in 1..=8 {
        site.put("sales", &json!({"shop": "Ö", "day": day}).to_string());
        // Each result gets a batch of its own.
        for topic in ["totals", "shifted"] {
            until(
                || read(&site, &format!("SELECT count(*) AS n FROM {topic}")).0,
                |it| *it == format!("{{\"n\":{day}}}"),
            );
        }
    }
    check(&site, "SELECT day FROM totals", "day IN (2, 77) AND shop = 'Ö'", r#"{"day":2}"#, true);
    check(&site, "SELECT day FROM totals", "day = 2", r#"{"day":2}"#, false);
    // The key has the day before the addition, under the same name.
    check(&site, "SELECT day FROM shifted", "day = 2 AND shop = 'Ö'", r#"{"day":2}"#, false);
    // A changed query that keeps its state also keeps those results.
    site.apply(&[&query("shifted", "shop, day")]);
    check(&site, "SELECT day FROM shifted", "day = 9 AND shop = 'Ö'", r#"{"day":9}"#, false);
}

#[test]
fn a_row_that_compaction_removes_before_a_query_reads_it_is_a_fault() {
    let (broker, site) = start(&[("log.cleaner.backoff.ms", "50")]);
    let eager = "'cleanup.policy' = 'compact'\n'segment.ms' = 1\n'min.cleanable.dirty.ratio' = 0.01";
    site.apply(&["[topic]\nname = 'first'", &format!("[topic]\nname = 'hot'\n[topic.config]\n{eager}")]);
    site.put("first", &json!({"n": "x".repeat(500_000)}).to_string());
    put(&site, "hot", "k", Some(json!({"n": "old"})));
    let shell = Shell::new(broker.http());
    let run = |line: &str| {
        let (code, _, err) = shell.run(line, b"");
        assert_eq!(code, 0, "{line}: {err}");
    };

    // The first topic uses up the quota, so the query waits before it reads the row that it has chosen.
    run("quota set --user * --consume-rate 1000");
    let query = "SELECT length(n) FROM first UNION ALL SELECT length(n) FROM hot WHERE _key = 'k'";
    let (_, mut events) = site.open_post("/v1/sql", &json!({"query": query}));
    until(|| events.next_after(&["plan"], "progress"), |progress| progress["waiting"].is_string());
    let log = || {
        put(&site, "hot", "k", Some(json!({"n": "new"})));
        broker.log()
    };
    until(log, |log| log.contains("log cleaned partition=hot-0 from=1"));
    run("quota remove --user *");
    let error = events.next_after(&["rows", "progress"], "error").to_string();
    assert!(error.contains("it was replaced and compacted while the query ran"), "{error}");
}

#[test]
fn many_clients_follow_a_topic_with_their_own_conditions_beside_other_queries() {
    let (_broker, site) = start(&[]);
    site.apply(&["[topic]\nname = 'notes'"]);
    let clients = extent::pick(40, 1000);
    let mut all = Vec::from_iter((0..clients).map(|n| follow(&site, &format!("SELECT n FROM notes WHERE n = {n}"))));
    (0..clients).for_each(|n| site.put("notes", &json!({"n": n}).to_string()));
    assert_eq!(read(&site, "SELECT count(*) AS n FROM notes").0, format!("{{\"n\":{clients}}}"));
    for (n, events) in all.iter_mut().enumerate() {
        expect(events, &[&format!("{{\"n\":{n}}}")]);
    }
}

/// `millrace sql` on a terminal, which `script` provides.
struct Terminal {
    _process: Leashed,
    keys: ChildStdin,
    screen: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    fn open(port: u16, flags: &str, config: &std::path::Path) -> Self {
        let line =
            format!("stty cols 200 rows 50; exec '{}' sql --broker 127.0.0.1:{port} {flags}", millrace().display());
        let mut command = Command::new("script");
        command.args(["-qfec", &line, "/dev/null"]).env("MILLRACE_CONFIG_DIR", config).env("TERM", "xterm");
        let mut process = Leashed::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let (keys, mut shown) = (process.child().stdin.take().unwrap(), process.child().stdout.take().unwrap());
        let screen = Arc::<Mutex<Vec<u8>>>::default();
        let written = Arc::clone(&screen);
        std::thread::spawn(move || {
            let mut part = [0; 4096];
            while let Ok(length @ 1..) = shown.read(&mut part) {
                written.lock().unwrap().extend(&part[..length]);
            }
        });
        let mut terminal = Self { _process: process, keys, screen };
        terminal.press("", &["sql> "]);
        terminal
    }

    /// Types, and waits until these texts have appeared in their order.
    #[track_caller]
    fn press(&mut self, keys: &str, texts: &[&str]) {
        self.keys.write_all(keys.as_bytes()).unwrap();
        let has_all = |screen: &String| {
            texts.iter().try_fold(screen.as_str(), |rest, text| Some(rest.split_once(text)?.1)).is_some()
        };
        until(|| String::from_utf8_lossy(&self.screen.lock().unwrap()).into_owned(), has_all);
        self.screen.lock().unwrap().clear();
    }
}

#[test]
fn the_shell_completes_words_survives_errors_and_remembers_statements() {
    let (broker, site) = start(&[]);
    site.apply(&["[topic]\nname = 'shop.orders-v2'"]);
    site.put("shop.orders-v2", r#"{"customer": "Ada", "cust\u001bom": 1}"#);
    let config = tempfile::tempdir().unwrap();
    let mut terminal = Terminal::open(broker.http(), "", config.path());
    terminal.press("show tables;\r", &["shop.orders-v2", "one for each record", "sql> "]);
    terminal.press("DESCRIBE sh\t;\r", &["customer", "ANY", "_key", "sql> "]);
    terminal.press("EXPLAIN SELECT wrong();\r", &["query:1:16", "sql> "]);
    terminal.press("SELECT count(*) AS n\rFROM sh\t WHERE cus\t = 'Ada'; SELECT 6 * 7;\r", &["1 row", "42", "sql> "]);
    drop(terminal);

    let mut terminal = Terminal::open(broker.http(), "--follow", config.path());
    terminal.press("\x1b[A", &["WHERE customer = 'Ada'"]);
    terminal.press("\r", &["insert"]);
    terminal.press("\x03", &["the query was stopped", "sql> "]);
    terminal.press("\\d\r", &["one for each record", "sql> "]);

    let (code, out, _) = Shell::new(broker.http()).run("sql --json", b"SHOW TABLES");
    assert_eq!((code, serde_json::from_slice::<Value>(&out).unwrap()[0]["name"].take()), (0, json!("shop.orders-v2")));
}
