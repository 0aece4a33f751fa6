//! The outbox table of broker/docs/connectors/sources-and-sinks.md.

use super::server::{PASSWORD, Postgres};
use crate::runtime::stored;
use crate::support::{command, rest};
use millrace_tests::broker::Broker;
use millrace_tests::paths;
use serde_json::json;
use std::fs;

const ROWS_PER_KILL: usize = 300;
const KILLS: usize = 2;
const TYPES: [&str; 3] = ["order", "customer", "invoice"];

/// Returns the first block of the section that is in a language.
fn block(language: &str) -> String {
    let page = fs::read_to_string(paths::root().join("broker/docs/connectors/sources-and-sinks.md")).unwrap();
    let (_, section) = page.split_once("### An outbox table").unwrap();
    section.split("```").find_map(|block| block.strip_prefix(language)).unwrap().to_owned()
}

/// Deploys the connector of the manual, and waits until it streams. `settings` replace its list of transforms, unless they are empty.
fn deploy(server: &Postgres, broker: &Broker, settings: &str) {
    let file = block("toml")
        .replace("localhost", "127.0.0.1")
        .replace("5432", &server.port().to_string())
        .replace("\"millrace\"", "\"owner\"")
        .replace("\"secret\"", &format!("{PASSWORD:?}"))
        .replace("dbname\" = \"shop\"", "dbname\" = \"a\"")
        .replace("transforms = \"outbox\"", if settings.is_empty() { "transforms = \"outbox\"" } else { settings });
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("outbox.toml");
    fs::write(&path, file).unwrap();
    let (is_applied, printed) = command(broker.http(), &["connector", "apply", path.to_str().unwrap()]);
    assert!(is_applied, "{printed}");
    server.wait_for(
        "a",
        "SELECT count(*) FROM pg_replication_slots WHERE active AND NOT temporary AND confirmed_flush_lsn IS NOT NULL",
        "1",
    );
}

#[needs(postgres)]
#[test]
fn each_row_becomes_one_event_in_the_topic_of_its_column_through_kills() {
    let (server, mut broker) = (Postgres::start(), Broker::start());
    server.sql("a", &block("sql"));
    let insert = |round: usize| {
        let (first, last) = (round * ROWS_PER_KILL, (round + 1) * ROWS_PER_KILL - 1);
        let row = format!(
            "lpad(n::text, 32, '0')::uuid, ('{{{}}}'::text[])[n % 3 + 1], n, jsonb_build_object('n', n)",
            TYPES.join(",")
        );
        server.sql("a", &format!("INSERT INTO outbox SELECT {row} FROM generate_series({first}, {last}) n"));
    };
    deploy(&server, &broker, "");
    insert(0);
    stored(&broker.bootstrap(), "outbox.event.order", ROWS_PER_KILL / 3);
    for round in 1..=KILLS {
        insert(round);
        server.sql("a", "DELETE FROM outbox");
        broker.kill();
        broker.restart();
    }

    let count = (KILLS + 1) * ROWS_PER_KILL;
    for (at, name) in TYPES.iter().enumerate() {
        let events = stored(&broker.bootstrap(), &format!("outbox.event.{name}"), count / 3);
        let text = |part: &Option<Vec<u8>>| String::from_utf8(part.clone().unwrap()).unwrap();
        let found = Vec::from_iter(events.iter().map(|it| (text(&it.record.key), text(&it.record.value))));
        let expected = Vec::from_iter((at..count).step_by(3).map(|n| (n.to_string(), format!(r#"{{"n": {n}}}"#))));
        assert_eq!(found, expected);
        for event in &events {
            let names = Vec::from_iter(event.record.headers.iter().map(|(name, _)| name.as_str()));
            assert_eq!(names, ["id"]);
        }
    }
}

#[needs(postgres)]
#[test]
fn bytes_and_times_of_a_table_without_a_key_reach_the_partitions_of_their_keys_in_a_renamed_topic() {
    let (server, broker) = (Postgres::start(), Broker::start());
    server.sql("a", "CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, payload bytea, at bigint)");
    server.sql("a", "ALTER TABLE outbox REPLICA IDENTITY FULL");
    let (status, answer) =
        rest(broker.http(), "POST", "/v1/topics", Some(json!({"name": "prod.order", "partitions": 4})));
    assert!(status < 300, "{answer}");
    let settings = r#"
        transforms = "outbox,rename"
        "transforms.outbox.table.field.event.timestamp" = "at"
        "transforms.rename.type" = "RegexRouter"
        "transforms.rename.regex" = 'outbox\.event\.(.*)'
        "transforms.rename.replacement" = "prod.$1"
        "key.converter" = "StringConverter"
        "value.converter" = "io.debezium.converters.BinaryDataConverter"
    "#;
    deploy(&server, &broker, settings);
    server.sql(
        "a",
        r"INSERT INTO outbox SELECT n, 'order', 'k' || n, '\x0001ff', 1556890294344 FROM generate_series(0, 7) n",
    );
    for event in stored(&broker.bootstrap(), "prod.order", 8) {
        assert_eq!(event.record.value.as_deref(), Some(&[0, 1, 255][..]));
        assert_eq!(event.record.timestamp, 1_556_890_294_344);
        assert_eq!(event.record.partition, millrace_model::partition_of_key(event.record.key.as_ref().unwrap(), 4));
    }
}
