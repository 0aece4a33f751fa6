//! The outbox table of broker/docs/connectors/sources-and-sinks.md.

use super::server::{PASSWORD, Postgres};
use crate::runtime::stored;
use crate::support::command;
use millrace_tests::broker::Broker;
use millrace_tests::paths;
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

#[needs(postgres)]
#[test]
fn each_row_becomes_one_event_in_the_topic_of_its_column_through_kills() {
    let (server, mut broker, dir) = (Postgres::start(), Broker::start(), tempfile::tempdir().unwrap());
    server.sql("a", &block("sql"));
    // The ids ascend, because the snapshot reads the first rows in the order of the primary key.
    let insert = |round: usize| {
        let (first, last) = (round * ROWS_PER_KILL, (round + 1) * ROWS_PER_KILL - 1);
        let row = format!(
            "lpad(n::text, 32, '0')::uuid, ('{{{}}}'::text[])[n % 3 + 1], n, jsonb_build_object('n', n)",
            TYPES.join(",")
        );
        server.sql("a", &format!("INSERT INTO outbox SELECT {row} FROM generate_series({first}, {last}) n"));
    };
    insert(0);

    let file = block("toml")
        .replace("localhost", "127.0.0.1")
        .replace("5432", &server.port().to_string())
        .replace("\"millrace\"", "\"owner\"")
        .replace("\"secret\"", &format!("{PASSWORD:?}"))
        .replace("dbname\" = \"shop\"", "dbname\" = \"a\"");
    let path = dir.path().join("outbox.toml");
    fs::write(&path, file).unwrap();
    let (is_applied, printed) = command(broker.http(), &["connector", "apply", path.to_str().unwrap()]);
    assert!(is_applied, "{printed}");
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
