//! The queries of `postgres-cdc` that find rows by their keys, and offsets without definitions.

use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use serde_json::{Value, json};

use super::capture::{operations, stop};
use super::ddl::{resume, wait_until_replayed};
use super::server::{Options, Postgres, Version};
use super::{events, source_config, source_offset, troubles, wait_until_read};
use crate::support::{committed, deploy, rest};

const TYPES: &str = "CREATE SCHEMA x; CREATE EXTENSION citext SCHEMA x; CREATE EXTENSION ltree SCHEMA x; CREATE EXTENSION btree_gist SCHEMA x;
    CREATE TYPE x.letter AS ENUM ('D', 'c', 'B', 'a'); CREATE DOMAIN x.checked AS x.letter; CREATE TYPE x.pair AS (t x.citext, n int);
    CREATE COLLATION x.blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
    CREATE FUNCTION wrapper(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT same($1)';
    CREATE TABLE indexed (id int PRIMARY KEY); CREATE INDEX ON indexed (wrapper(id));
    CREATE FUNCTION public.never(varchar, varchar) RETURNS bool LANGUAGE sql AS 'SELECT false';
    CREATE OPERATOR public.> (leftarg = varchar, rightarg = varchar, function = public.never)";
const LETTERS: &str = "('a'), ('B'), ('c'), ('D')";
const CASES_OF_TWO: &str = "('a'), ('A'), ('b'), ('B')";
/// The columns of a key, its index, and four rows.
const KEYS: [(&str, &str, &str); 12] = [
    ("k x.citext", "k", LETTERS),
    ("k x.ltree", "k", LETTERS),
    ("k varchar(1)", "k", LETTERS),
    ("k char(2)", "k DESC", LETTERS),
    ("k x.checked", "k", LETTERS),
    ("k text COLLATE x.blind", "k", LETTERS),
    ("k text COLLATE x.blind", "k COLLATE \"C\"", CASES_OF_TWO),
    ("k x.citext", "k text_pattern_ops", CASES_OF_TWO),
    ("k x.pair", "k", "('(a,1)'), ('(B,1)'), ('(c,1)'), ('(D,1)')"),
    ("k bit(2)[]", "k", "('{00}'), ('{01}'), ('{10}'), ('{11}')"),
    ("k regclass", "k", "('pg_class'), ('pg_type'), ('pg_am'), ('t00')"),
    ("j int NOT NULL, k x.citext", "j, k", "(1, 'D'), (2, 'a'), (2, 'B'), (3, 'a')"),
];

fn set_offset(http: u16, table: Option<&str>, offset: &Value) {
    let partition =
        table.map_or(json!({"server": "a"}), |table| json!({"server": "a", "schema": "public", "table": table}));
    let offsets = json!({"offsets": [{"partition": partition, "offset": offset}]});
    assert_eq!(rest(http, "PATCH", "/connectors/source/offsets", Some(offsets)).0, 200);
}

#[needs(postgres)]
#[test]
fn a_snapshot_continues_after_its_last_key_whatever_the_operators_of_the_key_are() {
    let server = Postgres::start();
    let broker = Broker::start();
    let http = broker.http();
    let keys = |name: &str| {
        Vec::from_iter(events(&broker.bootstrap(), &format!("a.public.{name}")).into_iter().map(|it| it.0))
    };
    let names = Vec::from_iter((0..KEYS.len()).map(|at| format!("t{at:02}")));
    let table = |(name, (columns, index, rows)): (&String, (&str, &str, &str))| {
        format!(
            "CREATE TABLE {name} ({columns} NOT NULL); CREATE UNIQUE INDEX {name}_i ON {name} ({index});
            ALTER TABLE {name} REPLICA IDENTITY USING INDEX {name}_i; INSERT INTO {name} VALUES {rows};"
        )
    };
    server.sql("a", &format!("{TYPES}; {}", names.iter().zip(KEYS).map(table).collect::<String>()));
    deploy(http, "source", source_config(&server, &json!({})));
    wait_until_read(http, names.last().unwrap());
    stop(http, &server);
    for name in &names {
        let (keys, mut offset) = (keys(name), source_offset(http, Some(name)));
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let bound = |at: usize| Vec::from_iter(keys[at].as_object().unwrap().values().map(text));
        offset["ranges"] = json!([{"after": bound(2), "last": null}, {"after": bound(0), "last": bound(2)}]);
        set_offset(http, Some(name), &offset);
    }
    resume(http);
    wait_until_read(http, names.last().unwrap());
    for name in &names {
        let mut keys = Vec::from_iter(keys(name).iter().map(Value::to_string));
        keys[1..4].sort();
        keys[4..].sort();
        assert_eq!(keys[1..4], keys[4..], "{name}");
    }
}

#[needs(postgres, postgres_18)]
#[test]
fn a_row_that_enters_the_row_filter_has_its_large_values() {
    let server = Postgres::with(Options { version: Version::V18, ..Options::default() });
    let broker = Broker::start();
    let http = broker.http();
    let tables = "CREATE TABLE t (region int, id x.ltree, large text STORAGE EXTERNAL, n int, PRIMARY KEY (region, id));
        CREATE TABLE heir () INHERITS (t); INSERT INTO heir VALUES (1, 'b', 'of the heir');
        INSERT INTO t VALUES (0, 'a', repeat('x', 9000)), (0, 'b', repeat('y', 9000));
        CREATE PUBLICATION millrace_a FOR TABLE ONLY t WHERE (region = 1);
        CREATE TABLE periods (id int, during int4range, large text STORAGE EXTERNAL, PRIMARY KEY (id, during WITHOUT OVERLAPS));
        INSERT INTO periods VALUES (1, '[1,2)', repeat('z', 9000))";
    server.sql(
        "a",
        &format!("CREATE SCHEMA x; CREATE EXTENSION ltree SCHEMA x; CREATE EXTENSION btree_gist SCHEMA x; {tables}"),
    );
    deploy(http, "source", source_config(&server, &json!({"table.exclude.list": "public.heir"})));
    wait_until_read(http, "t");
    server.sql("a", "UPDATE ONLY t SET region = 1; UPDATE ONLY t SET n = 1; DELETE FROM ONLY t WHERE id::text = 'b'; UPDATE periods SET id = 2");
    wait_until_replayed(&broker, &server, "periods");
    let found = events(&broker.bootstrap(), "a.public.t");
    assert_eq!((operations(&found), &found[0].1["after"]["large"]), ("ccuud-".into(), &json!("x".repeat(9000))));
    // The second row had gone when its value was to be read.
    assert_eq!(found[1].1["after"]["large"], "__debezium_unavailable_value");
    let records = committed(&broker.bootstrap(), "a.public.t");
    let is_provisional =
        |at: usize| records[at].record.headers.iter().any(|(name, _)| name == "__millrace.provisional");
    assert_eq!([0, 1, 3].map(is_provisional), [false, true, true]);
}

#[needs(postgres)]
#[test]
fn offsets_without_definitions_and_a_single_publication_are_continued() {
    let server = Postgres::start();
    let broker = Broker::start();
    let (http, topic) = (broker.http(), |table| operations(&events(&broker.bootstrap(), &format!("a.public.{table}"))));
    let tables =
        "CREATE TABLE half (id int PRIMARY KEY); INSERT INTO half VALUES (1), (2); CREATE TABLE log AS SELECT 1 n";
    server.sql("a", &format!("{tables}; CREATE PUBLICATION millrace_a FOR TABLE half, log"));
    let lsn = server.sql("a", "SELECT lsn - '0/0' FROM pg_create_logical_replication_slot('millrace_a', 'pgoutput')");
    let number = |text: &str| text.parse::<u64>().unwrap();
    let oid = |table| number(&server.sql("a", &format!("SELECT '{table}'::regclass::oid")));
    let system = server.sql("a", "SELECT system_identifier FROM pg_control_system()");
    let connector = json!({"name": "source", "config": source_config(&server, &json!({})), "initial_state": "STOPPED"});
    assert_eq!(rest(http, "POST", "/connectors", Some(connector)).0, 201);
    set_offset(
        http,
        None,
        &json!({"system": system, "timeline": 1, "slot": "millrace_a", "lsn": number(&lsn), "changes": 0}),
    );
    set_offset(
        http,
        Some("half"),
        &json!({"oid": oid("half"), "key": [["id", 23]], "ranges": [{"after": ["1"], "last": null}]}),
    );
    set_offset(http, Some("log"), &json!({"oid": oid("log"), "key": [], "ranges": []}));
    server.sql("a", "INSERT INTO log VALUES (2)");
    resume(http);
    wait_until_read(http, "half");
    assert_eq!(["half", "log"].map(topic), ["r", "c"]);
    until(
        || rest(http, "GET", "/v1/problems", None).1.to_string(),
        |all| all.contains("can refuse your application's UPDATE and DELETE"),
    );
    server.sql("a", "ALTER TABLE half ADD n int DEFAULT 1");
    until(|| (topic("half"), troubles(http)), |found| found.0 == "rrr");
}
