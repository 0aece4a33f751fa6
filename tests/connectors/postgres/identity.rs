//! Tables whose updates and deletions PostgreSQL cannot publish. `postgres-cdc` must not make the application's statements fail.

use millrace_tests::broker::Broker;
use millrace_tests::patience::until;
use serde_json::json;

use super::ddl::wait_until_replayed;
use super::server::{Options, Postgres, Version};
use super::{events, source_config, wait_until_read};
use crate::support::{command, deploy, rest, task_in_state};

/// Tables without a usable replica identity.
const TABLES: [(&str, &str); 6] = [
    ("keyless", "CREATE TABLE @ (id int, n int)"),
    ("deferred", "CREATE TABLE @ (id int PRIMARY KEY DEFERRABLE, n int)"),
    ("nothing", "CREATE TABLE @ (id int PRIMARY KEY, n int); ALTER TABLE @ REPLICA IDENTITY NOTHING"),
    (
        "dropped",
        "CREATE TABLE @ (id int PRIMARY KEY, n int); CREATE UNIQUE INDEX i ON @ (id);
        ALTER TABLE @ REPLICA IDENTITY USING INDEX i; DROP INDEX i",
    ),
    (
        "root_only",
        "CREATE TABLE @ (id int, n int) PARTITION BY LIST (id); CREATE TABLE @_1 PARTITION OF @ DEFAULT;
        ALTER TABLE @ REPLICA IDENTITY FULL",
    ),
    (
        "leaf_key",
        "CREATE TABLE @ (id int, n int) PARTITION BY LIST (id); CREATE TABLE @_1 PARTITION OF @ (PRIMARY KEY (id)) DEFAULT",
    ),
];
/// Only its partition has the identity FULL, which is enough.
const LEAF_ONLY: &str =
    "CREATE TABLE @ (id int, n int) PARTITION BY LIST (id); CREATE TABLE @_1 PARTITION OF @ DEFAULT;
    ALTER TABLE @_1 REPLICA IDENTITY FULL";
const ROWS: &str = "INSERT INTO @ VALUES (1, 1), (2, 2)";
const CHANGES: &str = "UPDATE @ SET n = 3 WHERE id = 1; DELETE FROM @ WHERE id = 2; INSERT INTO @ VALUES (4, 4)";

fn wait_for_warning(http: u16, words: &str) {
    until(|| command(http, &["connector", "logs", "source"]).1, |log| log.contains(words));
}

fn check_tables(version: Version, mode: &str) {
    let Some(server) = Postgres::with(Options { version, ..Options::default() }) else { return };
    let broker = Broker::start();
    let (http, run) = (broker.http(), |name: &str, statements: &str| server.sql("a", &statements.replace('@', name)));
    let all = || TABLES.into_iter().chain([("leaf_only", LEAF_ONLY)]);
    all().for_each(|(name, table)| drop(run(name, &format!("{table}; {ROWS}"))));
    run("unlogged", "CREATE UNLOGGED TABLE @ (id int PRIMARY KEY)");
    deploy(http, "source", source_config(&server, &json!({"publication.autocreate.mode": mode})));
    wait_until_read(http, "root_only");
    run("later", &format!("{}; {ROWS}", TABLES[0].1));
    wait_until_read(http, "later");
    let names = || all().map(|(name, _)| name).chain(["later"]);
    names().for_each(|name| drop(run(name, CHANGES)));
    names().for_each(|name| wait_until_replayed(&broker, &server, name));
    TABLES.iter().for_each(|(name, _)| wait_for_warning(http, &format!("the table public.{name}: it")));
    wait_for_warning(http, "public.unlogged is not captured: it is unlogged");
    until(
        || rest(http, "GET", "/v1/problems", None).1.to_string(),
        |all| all.contains("only its inserts are published"),
    );

    let publication = |name| format!("SELECT pubname FROM pg_publication_tables WHERE tablename = '{name}'");
    run("keyless", "ALTER TABLE @ REPLICA IDENTITY FULL");
    server.wait_for("a", &publication("keyless"), "millrace_a");
    run("leaf_only", "CREATE TABLE @_2 PARTITION OF @ FOR VALUES IN (9); INSERT INTO @ VALUES (9, 9)");
    server.wait_for("a", &publication("leaf_only"), "millrace_a-inserts");
    for name in ["keyless", "leaf_only"] {
        run(name, "UPDATE @ SET n = 5");
        wait_until_replayed(&broker, &server, name);
    }
    run(
        "indexed",
        "CREATE TABLE @ (id int NOT NULL); CREATE UNIQUE INDEX j ON @ (id); ALTER TABLE @ REPLICA IDENTITY USING INDEX j",
    );
    wait_until_read(http, "indexed");
    run("indexed", "DROP INDEX j");
    assert!(task_in_state(http, "source", "FAILED")["trace"].to_string().contains("has changed from (id) to none"));
    run("indexed", "DELETE FROM @");
}

#[test]
fn a_table_without_a_replica_identity_is_named_and_copied_and_stays_writable() {
    check_tables(Version::Debian, "filtered");
}

#[test]
fn the_mode_all_tables_keeps_the_tables_of_postgres_18_writable() {
    check_tables(Version::V18, "all_tables");
}

#[test]
fn stored_generated_columns_of_postgres_18_are_in_keys_and_rows_and_virtual_ones_are_named() {
    let Some(server) = Postgres::with(Options { version: Version::V18, ..Options::default() }) else { return };
    let broker = Broker::start();
    let http = broker.http();
    let tables = "CREATE TABLE stored (id int, n int, twice int GENERATED ALWAYS AS (id * 2) STORED PRIMARY KEY);
        CREATE TABLE virtual (id int, n int, twice int GENERATED ALWAYS AS (id * 2)); ALTER TABLE virtual REPLICA IDENTITY FULL";
    let for_both = |statements: &str| ["stored", "virtual"].map(|name| server.sql("a", &statements.replace('@', name)));
    server.sql("a", tables);
    for_both(ROWS);
    deploy(http, "source", source_config(&server, &json!({})));
    wait_until_read(http, "virtual");
    for_both(CHANGES);
    wait_until_replayed(&broker, &server, "stored");
    server.sql("a", "ALTER TABLE stored ADD more int GENERATED ALWAYS AS (n + 1) STORED");
    wait_until_replayed(&broker, &server, "stored");
    server.sql("a", "ALTER TABLE stored ALTER more SET EXPRESSION AS (n + 2)");
    wait_until_replayed(&broker, &server, "stored");
    assert_eq!(events(&broker.bootstrap(), "a.public.stored")[0].0, json!({"twice": 2}));
    wait_for_warning(http, "public.virtual lack the generated columns twice");
}
