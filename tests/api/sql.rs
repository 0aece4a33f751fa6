//! Ad hoc queries: `millrace sql` and its route.

use millrace_config::kafka_keys::STANDARD_AUTHORIZER;
use millrace_model::Compression;
use millrace_tests::broker::{Broker, Options, millrace, skipped_on_several_nodes};
use millrace_tests::cluster::Cluster;
use millrace_tests::leash::Leashed;
use millrace_tests::patience::{self, PATIENCE};
use millrace_tests::{librdkafka, tools};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

use crate::commands::{Shell, options};
use crate::records_site::{Events, Site, append, batch, files, start};

const ORDERS: &str = "[topic]\nname = 'orders'\npartitions = 3\n[topic.config]\n'retention.ms' = -1";
const SHOPS: &str = "[topic]\nname = 'shops'\n[topic.config]\n'cleanup.policy' = 'compact'";
const NOTES: &str = "[topic]\nname = 'notes'";
/// The first second of 2024.
const START: i64 = 1_704_067_200_000;

/// Returns the order of a second.
fn order(n: i64) -> (i64, Vec<u8>) {
    (START + 1000 * n, format!(r#"{{"n":{n},"shop":{},"at":{}}}"#, n % 2, 60 * n).into_bytes())
}

fn set_shop(site: &Site, id: i64, name: Option<&str>) {
    let value = name.map(|name| json!({"text": json!({"id": id, "name": name}).to_string()}));
    site.post(
        "/v1/topics/shops/produce",
        &json!({"key": {"text": id.to_string()}, "value": value, "tombstone": name.is_none()}),
    );
}

/// Returns the exit code, stdout and stderr.
fn run(shell: &Shell, flags: &str, query: &str) -> (i32, String, String) {
    let (code, out, err) = shell.run(format!("sql {flags}").trim_end(), query.as_bytes());
    (code, String::from_utf8(out).unwrap(), err)
}

/// Returns the lines of the CSV after its header, with spaces between them.
#[track_caller]
fn rows(shell: &Shell, flags: &str, query: &str) -> String {
    let (code, out, err) = run(shell, &format!("--csv {flags}"), query);
    assert_eq!(code, 0, "{query}: {err}");
    Vec::from_iter(out.lines().skip(1)).join(" ")
}

#[track_caller]
pub fn follow(site: &Site, query: &str) -> Events {
    open(site, &json!({"query": query, "follow": true}))
}

#[track_caller]
fn open(site: &Site, request: &Value) -> Events {
    let (head, mut events) = site.open_post("/v1/sql", request);
    assert!(head.contains("text/event-stream"), "{head}");
    events.next("plan");
    events
}

#[track_caller]
pub fn expect(events: &mut Events, expected: &[&str]) {
    let mut all = Vec::new();
    while all.len() < expected.len() {
        let shown = |row: &Value| format!("{}{}", row["change"].as_str().unwrap_or(""), row["value"].as_str().unwrap());
        all.extend(events.next("rows").as_array().unwrap().iter().map(shown));
    }
    assert_eq!(all, expected);
}

#[test]
fn a_query_over_stored_records_has_the_rows_of_a_database() {
    let (broker, site) = start(&[]);
    site.apply(&[ORDERS, SHOPS, NOTES]);
    // In each partition, the newest record comes first.
    let of = |partition: i64| (0..3000).rev().filter(move |n| n % 3 == partition).map(order);
    append(&broker, "orders", (0..3).map(|at| (at, batch(Compression::Lz4, of(at.into())))).collect());
    [(0, Some("old")), (1, Some("gone")), (0, Some("new")), (1, None)]
        .into_iter()
        .for_each(|(id, name)| set_shop(&site, id, name));
    let shell = Shell::new(broker.http());
    for (query, expected) in [
        ("SELECT count(*), sum(n) FROM notes", "0,"),
        ("SELECT shop, count(*), sum(n) FROM orders GROUP BY shop ORDER BY 3 DESC", "1,1500,2250000 0,1500,2248500"),
        ("SELECT shop FROM orders GROUP BY shop HAVING count(*) < 1500", ""),
        ("SELECT n FROM orders ORDER BY n::TEXT::ANY DESC LIMIT 2", "2999 2998"),
        ("SELECT n FROM orders QUALIFY row_number() OVER (ORDER BY n::TEXT::ANY DESC) = 1", "2999"),
        ("SELECT min(n::TEXT::ANY)::INT AS a, max(n::TEXT::ANY)::INT AS b FROM orders WHERE n > 8", "9,2999"),
        ("SELECT n, _partition, _offset FROM orders ORDER BY n DESC LIMIT 2 OFFSET 3", "2996,2,1 2995,1,1"),
        (
            "SELECT count(*) FROM TUMBLE(orders, INTERVAL '30' MINUTE) GROUP BY window_start ORDER BY window_start",
            "1800 1200",
        ),
        (
            "SELECT count(*) FROM (SELECT count(*) AS c FROM TUMBLE(orders, INTERVAL '1' SECOND) GROUP BY window_start)",
            "3000",
        ),
        ("SELECT count(*) FROM orders a JOIN orders b ON a.n = b.at", "50"),
        ("SELECT 100 * count(*) FILTER (WHERE n < 30) / count(*), count(DISTINCT shop) FROM orders", "1,2"),
        ("SELECT id, max(name) FROM shops GROUP BY id", "0,new"),
        ("SELECT * FROM shops", "0,new"),
        (
            "SELECT s.name, count(*) FROM orders o LEFT JOIN shops FOR SYSTEM_TIME AS OF PROCTIME() s ON s.id = o.shop GROUP BY 1 ORDER BY 1",
            "new,1500 ,1500",
        ),
    ] {
        assert_eq!(rows(&shell, "", query), expected, "{query}");
    }
    let times = "--from 2024-01-01T00:00:05Z --until 2024-01-01T00:00:08Z";
    assert_eq!(rows(&shell, times, "SELECT n FROM orders ORDER BY n"), "5 6 7");
    let query = "SELECT n / 2 AS half, CAST(_timestamp AS DATE) AS day FROM orders WHERE n = 3";
    assert_eq!(rows(&shell, "--zone America/Lima --columns orders=n␣INT", query), "1,2023-12-31");
    shell.write(
        "a.toml",
        &format!("[topic]\nname = 'a'\nquery = '{query}'\n[query]\nzone = 'America/Lima'\n[columns]\norders = 'n INT'"),
    );
    assert_eq!(rows(&shell, "--file a.toml", ""), "1,2023-12-31");
    for flags in [
        "--zone Asia/Tokyo --from 2024-01-01T09:00:05 --until 2024-01-01T00:00:08Z",
        "--file a.toml --from 2023-12-31T23:00:05-01:00 --until 2023-12-31T19:00:08",
    ] {
        assert_eq!(rows(&shell, &format!("{flags} SELECT␣sum(n)␣FROM␣orders"), ""), "18", "{flags}");
    }
    assert!(shell.done("sql --file a.toml --explain").contains("DATE"));

    let schema =
        r#"{"type":"record","name":"Note","fields":[{"name":"day","type":{"type":"int","logicalType":"date"}}]}"#;
    site.post("/subjects/typed-value/versions", &json!({"schema": schema}));
    site.apply(&["[topic]\nname = 'typed'\n[topic.config]\n'millrace.value.format' = 'registry'"]);
    for value in [json!({"json": r#"{"day":1}"#}), json!({"base64": "AAAAAGMC"})] {
        site.post("/v1/topics/typed/produce", &json!({"value": value}));
    }
    let (code, out, err) = run(&shell, "--csv", "SELECT * FROM typed");
    assert_eq!((code, out.as_str()), (1, "day\n1970-01-02\n"), "{err}");
    assert!(err.contains("offset 1 of partition 0 of typed") && err.contains("no schema with the id 99"), "{err}");
}

#[test]
fn the_output_is_exact_and_harmless_and_a_failure_names_its_place() {
    let (broker, site) = start(&[]);
    site.apply(&[NOTES]);
    for text in
        ["{\"n\":-9007199254740993.10,\"to\":[1,\n2]}", r#"{"n":0,"text":"=A1\u001b[31m"}"#, r#"{"n":4,"text":""}"#]
    {
        site.put("notes", text);
    }
    let shell = Shell::new(broker.http());
    assert_eq!(rows(&shell, "", "SELECT * FROM notes"), "-9007199254740993.10,\"[1, 2]\", 0,,'=A1\u{1b}[31m 4,,\"\"");
    let table = run(&shell, "", "SELECT n, text FROM notes LIMIT 2").1;
    assert_eq!(table, format!("{:>20}  text\n-9007199254740993.10  -\n{:>20}  =A1\\u{{1b}}[31m\n", "n", 0));
    let line = run(&shell, "--json", "SELECT n, '${env:PATH}' AS path FROM notes LIMIT 1").1;
    assert_eq!(line, "{\"n\":-9007199254740993.10,\"path\":\"${env:PATH}\"}\n");

    let warning = run(&shell, "", "SELECT text, txet FROM notes").2;
    assert!(warning.contains("the field txet") && warning.lines().count() == 1, "{warning}");

    let faulty = "SELECT _offset FROM notes WHERE 1 / n < 1";
    let (code, out, err) = run(&shell, "--csv", faulty);
    assert_eq!((code, out.as_str()), (1, "_offset\n0\n"));
    assert!(
        err.contains("incomplete: the record at offset 1 of partition 0 of notes") && err.contains("division by zero"),
        "{err}"
    );
    assert_eq!(rows(&shell, "", &format!("{faulty} LIMIT 1")), "0");
    let (code, out, err) = run(&shell, "--csv --on-fault drop", faulty);
    assert!(code == 0 && out == "_offset\n0\n2\n" && err.contains("leaves out 1 faulty record"), "{out}{err}");
    assert_eq!(run(&shell, "--csv", "SELECT sum(1 / n) FROM notes").1, "");

    shell.write("a.toml", "[topic]\nname = 'a'\nquery = '''\nSELECT n\nFROM ntes'''");
    for (flags, place) in [("", "query:2:6"), ("--file a.toml", "a.toml:5:6")] {
        let err = run(&shell, flags, "SELECT n\nFROM ntes").2;
        assert!(err.contains(place) && err.contains("`notes`") && err.ends_with("\n  FROM ntes\n       ^\n"), "{err}");
    }
}

#[test]
fn a_followed_query_waits_for_its_slowest_partition_shows_changes_and_counts_late_records() {
    let (broker, site) = start(&[]);
    site.apply(&[ORDERS, SHOPS]);
    // Each batch fills a fetch, so a partition is read to its end before the next one begins.
    let padded = |(time, value): (i64, Vec<u8>)| (time, [value, vec![b' '; 6000]].concat());
    for partition in 0..3 {
        append(&broker, "orders", vec![(partition, batch(Compression::None, (0..130).map(order).map(padded)))]);
    }
    let by_field = "TUMBLE(timed, t, INTERVAL '1' HOUR)";
    let mut windows = ["TUMBLE(orders, INTERVAL '1' MINUTE)", by_field].map(|windows| {
        let with = "WITH timed AS (SELECT to_timestamp(CAST(at AS BIGINT)) AS t FROM orders)";
        let query = format!("{with} SELECT count(*) AS n FROM {windows} GROUP BY window_start");
        open(&site, &json!({"query": query, "follow": true, "grace_ms": 1000}))
    });
    windows.iter_mut().for_each(|events| expect(events, &[r#"{"n":180}"#; 2]));
    append(&broker, "orders", vec![(1, batch(Compression::None, [order(1)]))]);
    windows.iter_mut().for_each(|events| drop(patience::until(|| events.next("progress"), |it| it["late"] == 1)));
    append(&broker, "orders", vec![(2, batch(Compression::None, [order(200)]))]);
    windows.iter_mut().for_each(|events| expect(events, &[r#"{"n":30}"#]));

    let shell = Shell::new(broker.http());
    let (_command, mut line) = shell.follow("sql --follow --csv SELECT␣name␣FROM␣shops");
    set_shop(&site, 1, Some("a"));
    assert_eq!([line(), line()], ["change,name", "insert,a"]);
    for (name, expected) in [(Some("b"), "update,b"), (None, "delete,b")] {
        set_shop(&site, 1, name);
        assert_eq!(line(), expected);
    }
}

#[test]
fn a_followed_window_without_a_grace_period_is_corrected() {
    let (broker, site) = start(&[]);
    site.apply(&[ORDERS]);
    let mut events =
        follow(&site, "SELECT count(*) AS n FROM TUMBLE(orders, INTERVAL '1' MINUTE) GROUP BY window_start");
    for (second, change) in [(30, r#"insert{"n":1}"#), (600, r#"insert{"n":1}"#), (10, r#"update{"n":2}"#)] {
        append(&broker, "orders", vec![(0, batch(Compression::None, [order(second)]))]);
        expect(&mut events, &[change]);
    }
}

#[test]
fn a_query_warns_of_the_committed_records_that_an_open_transaction_hides() {
    let (broker, site) = start(&[]);
    site.apply(&[ORDERS]);
    let producer: BaseProducer = librdkafka::config(&broker.bootstrap()).set("transactional.id", "t").create().unwrap();
    producer.init_transactions(PATIENCE).and_then(|()| producer.begin_transaction()).unwrap();
    producer.send(BaseRecord::<str, str>::to("orders").partition(0).payload(r#"{"n":100}"#)).unwrap();
    producer.flush(PATIENCE).unwrap();
    append(
        &broker,
        "orders",
        vec![(0, batch(Compression::None, [order(1)])), (1, batch(Compression::None, [order(2)]))],
    );
    let shell = Shell::new(broker.http());
    let sum = || run(&shell, "--csv", "SELECT sum(n) FROM orders");
    let (_, out, err) = sum();
    assert!(out == "sum\n2\n" && err.contains("after an open transaction in orders"), "{out}{err}");
    producer.abort_transaction(PATIENCE).unwrap();
    assert_eq!(patience::until(sum, |(.., err)| err.is_empty()).1, "sum\n3\n");
}

#[needs(python)]
#[test]
fn on_a_terminal_a_query_ends_with_its_summary_or_its_error() {
    let (broker, site) = start(&[]);
    site.apply(&[SHOPS]);
    set_shop(&site, 0, Some("mill"));
    for (column, expected) in [("name", ["mill", "1 row; read "]), ("1 / id", ["error", "division by zero"])] {
        let mut command = Command::new(tools::program("python", "python3"));
        command.args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])"]).arg(millrace()).env("TERM", "xterm");
        command.args(["sql", &format!("--broker=127.0.0.1:{}", broker.http()), &format!("SELECT {column} FROM shops")]);
        let mut terminal = Leashed::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let screen = terminal.child().stdout.take().unwrap();
        let shown = patience::during(&"the end of the query", || std::io::read_to_string(screen).unwrap());
        assert!(expected.iter().all(|text| shown.contains(text)), "{shown}");
    }
}

#[test]
fn the_limits_end_a_query_with_advice_and_a_client_that_leaves_frees_its_place() {
    if skipped_on_several_nodes("only one node gets the variables") {
        return;
    }
    let mut broker =
        Broker::with(Options { env: vec![("MILLRACE_PLUGINS_MEMORY", "16MiB".to_owned())], ..options(&[]) });
    let site = Site(broker.http(), String::new());
    site.apply(&[ORDERS, NOTES]);
    append(&broker, "orders", vec![(0, batch(Compression::None, (0..200).map(order)))]);
    let (shell, large) = (
        Shell::new(broker.http()),
        "SELECT repeat('0123456789', 10000 + CAST(n AS INT)) AS text FROM orders ORDER BY n",
    );
    for (flags, query, reason) in [
        ("", large, "more than its 16 MiB of memory; read a shorter time"),
        ("--follow --timeout 300ms", "SELECT * FROM notes", "its timeout of 300ms; read a shorter time"),
        ("--timeout 2h", "SELECT * FROM notes", "at most an hour"),
        ("--from 1m --until 2m", "SELECT * FROM notes", "must be before"),
    ] {
        let (code, out, err) = run(&shell, flags, query);
        assert!(code == 1 && out.is_empty() && err.contains(reason), "{err}");
    }
    assert_eq!(rows(&shell, "", &format!("{large} LIMIT 1")).len(), 100_000);

    let mut all = Vec::from_iter((0..16).map(|_| follow(&site, "SELECT DISTINCT n FROM notes")));
    assert!(run(&shell, "", "SELECT * FROM notes").2.contains("your share of the 16 queries"));
    all.truncate(1);
    patience::until(|| run(&shell, "", "SELECT * FROM notes"), |(code, ..)| *code == 0);
    broker.stop();
    assert!(all[0].next("error")["error"].as_str().unwrap().contains("shuts down"));
}

#[test]
fn followers_with_their_own_conditions_and_times_share_the_reads_of_a_topic() {
    const FOLLOWERS: i64 = 60;
    if skipped_on_several_nodes("it counts the requests of one node") {
        return;
    }
    let (broker, site) = start(&[]);
    site.apply(&[ORDERS]);
    let requests = || -> i64 {
        let metrics = site.get("/metrics");
        let count = |api: &str| -> i64 {
            let series = format!("millrace_requests_total{{api=\"{api}\"}} ");
            metrics.as_str().unwrap().lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
        };
        count("Fetch") + count("ListOffsets")
    };
    let query = |own: i64| format!("SELECT n FROM orders WHERE CAST(n AS BIGINT) % {FOLLOWERS} = {own}");
    let mut followers = Vec::from_iter((0..FOLLOWERS).map(|own| follow(&site, &query(own))));
    let from_second_round = json!({"query": query(0), "follow": true, "from": order(FOLLOWERS).0});
    let (_, mut later) = site.open_post("/v1/sql", &from_second_round);
    later.next("plan");
    let mut run_round = |round: i64| {
        let first = round * FOLLOWERS;
        let of = |partition: i32| (first..first + FOLLOWERS).filter(move |n| n % 3 == i64::from(partition)).map(order);
        append(&broker, "orders", (0..3).map(|at| (at, batch(Compression::Lz4, of(at)))).collect());
        for (n, events) in (first..).zip(&mut followers) {
            expect(events, &[&json!({"n": n}).to_string()]);
        }
    };

    // In the first round, some may still be reading the stored records.
    run_round(0);
    let before = requests();
    run_round(1);
    let made = requests() - before;
    assert!(made < FOLLOWERS, "{made} requests");
    expect(&mut later, &[&json!({"n": FOLLOWERS}).to_string()]);
}

#[test]
fn a_followed_view_of_a_table_deletes_a_row_that_leaves_it_and_shows_no_other_key() {
    let (broker, site) = start(&[]);
    let view = "[topic]\nname = 'open'\nkind = 'view'\nof = 'shops'\n\
        [[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\nconfig.where = \"name != 'closed'\"";
    site.apply(&[SHOPS, view]);
    let shell = Shell::new(broker.http());
    let (_command, mut line) = shell.follow("sql --follow --csv SELECT␣name␣FROM␣open");
    set_shop(&site, 1, Some("a"));
    assert_eq!([line(), line()], ["change,name", "insert,a"]);
    set_shop(&site, 2, Some("closed"));
    set_shop(&site, 1, Some("closed"));
    assert_eq!(line(), "delete,a");
    set_shop(&site, 2, Some("b"));
    assert_eq!(line(), "insert,b");
}

#[test]
fn a_query_has_the_rights_of_its_caller_for_as_long_as_it_runs() {
    let users = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="admin-password" user_bob="bob-password";"#;
    let (_broker, site) = start(&[
        ("listener.security.protocol.map", "HTTP:SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.http.plain.sasl.jaas.config", users),
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", "User:admin;User:ANONYMOUS"),
        ("audit.read.topics", "notes"),
    ]);
    let (admin, bob) = (site.of("admin"), site.of("bob"));
    let allow = |operation: &str, resource: &str| format!("[[allow]]\noperation = '{operation}'\n{resource}\n");
    let user = format!(
        "[user]\nname = 'bob'\npassword = false\n{}{}",
        allow("read", "topic = 'note'"),
        allow("describe", "plugin = 'sample'")
    );
    let view = "[topic]\nname = 'mine'\nkind = 'view'\nof = 'notes'\n[[plugin]]\nstage = 'fetch'\nquery = 'SELECT n WHERE author = current_user'";
    admin.apply(&[NOTES, view, &format!("{user}{}", allow("read", "topic = 'mine'"))]);
    [r#"{"n":1,"author":"eve"}"#, r#"{"n":2,"author":"bob"}"#].iter().for_each(|text| admin.put("notes", text));
    for query in ["SELECT * FROM absent", "SELECT wrong() FROM mine WHERE n IN (SELECT n FROM notes)"] {
        assert_eq!(bob.ask("POST", "/v1/sql", &json!({"query": query, "explain": true})).0, 403, "{query}");
    }
    let suggests = |site: &Site| {
        site.ask("POST", "/v1/sql", &json!({"query": "SELECT * FROM note"})).1.to_string().contains("notes")
    };
    assert_eq!([suggests(&admin), suggests(&bob)], [true, false]);
    for (plugin, right) in [
        ("path = 'f.wasm'", "WRITE"),
        ("use = 'split'", "DESCRIBE"),
        ("use = 'sample'\nconfig.a = '${env:A}'", "env:A"),
    ] {
        let file = format!("{NOTES}\n[[function]]\nname = 'f'\narguments = ''\nreturns = 'INT'\n{plugin}");
        let (status, refusal) =
            bob.ask("POST", "/v1/sql", &json!({"query": "SELECT f() FROM mine", "bundle": files(&[&file])}));
        assert!(status == 403 && refusal["error"].as_str().unwrap().contains(right), "{refusal}");
    }

    let mut events = follow(&bob, "SELECT *, current_user AS me FROM mine");
    expect(&mut events, &[r#"{"n":2,"me":"bob"}"#]);
    // Followers at the same offsets of a view share no read with another user.
    let mut of_admin = follow(&admin, "SELECT n FROM mine");
    for n in [3, 4] {
        admin.put("notes", &json!({"n": -n, "author": "admin"}).to_string());
        admin.put("notes", &json!({"n": n, "author": "bob"}).to_string());
        expect(&mut of_admin, &[&json!({"n": -n}).to_string()]);
        let of_bob = events.next("rows");
        let row: Value = serde_json::from_str(of_bob[0]["value"].as_str().unwrap()).unwrap();
        assert_eq!(row, json!({"n": n, "me": "bob"}));
    }
    admin.apply(&[&user]);
    assert_eq!(events.next("error")["kind"], "forbidden");
    patience::until(
        || admin.ask("GET", "/v1/topics/__millrace_audit/records", &Value::Null).0,
        |status| *status == 200,
    );
    let reads = "SELECT subject FROM __millrace_audit WHERE event = 'read' AND principal = 'User:bob' LIMIT 1";
    expect(&mut follow(&admin, reads), &[r#"{"subject":"Topic:mine"}"#]);
}

#[test]
fn a_query_on_any_node_survives_the_death_of_a_leader() {
    let mut cluster = Cluster::start();
    let site = Site(cluster.http(1), String::new());
    site.apply(&[&format!("{NOTES}\nreplica-assignment = [[2, 3, 1]]")]);
    let mut events = follow(&site, "SELECT count(*) AS n FROM notes");
    expect(&mut events, &[r#"insert{"n":0}"#]);
    site.put("notes", "{}");
    expect(&mut events, &[r#"update{"n":1}"#]);
    cluster.kill(2);
    assert_eq!(rows(&Shell::new(cluster.http(1)), "", "SELECT count(*) FROM notes"), "1");
    site.put("notes", "{}");
    expect(&mut events, &[r#"update{"n":2}"#]);
}
