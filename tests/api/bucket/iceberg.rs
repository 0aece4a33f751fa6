//! Iceberg tables of tiered topics, of restored clusters and of restored topics.

use super::backup::restore;
use super::connectors::{deploy, trace};
use super::*;
use crate::admin::{ask, done};

fn start_sink(store: &Store, node: &Node) {
    let config = json!({
        "connector.class": "iceberg", "topics": "orders", "warehouse": store.path("lake"), "grants.write": store.path("lake"),
        "columns": "number BIGINT, email TEXT", "commit.interval": "100ms",
    });
    deploy(node, "lake", &config);
}

/// Waits until the sink has committed an offset, and compares the number of rows.
#[track_caller]
fn expect_rows(node: &Node, offset: i64, rows: &str) {
    let offsets = || ask(http(node), "GET /connectors/lake/offsets", &Value::Null).1;
    until(|| (offsets(), trace(node, "lake")), |(it, _)| it["offsets"][0]["offset"]["kafka_offset"] == offset);
    let metadata = &get(http(node), "/iceberg/v1/millrace/namespaces/millrace/tables/orders")["metadata"];
    let mut snapshots = metadata["snapshots"].as_array().unwrap().iter();
    let current = snapshots.find(|it| it["snapshot-id"] == metadata["current-snapshot-id"]).unwrap();
    assert_eq!(current["summary"]["total-records"], rows);
}

/// Waits until the sink has failed for a cause, and takes the first way on that it names.
#[track_caller]
fn recover(node: &Node, cause: &str) {
    let error = until(|| trace(node, "lake"), |error| error.contains(cause));
    let way_on = error.split('`').find_map(|quoted| quoted.strip_prefix("millrace ")).unwrap();
    for command in ["connector stop lake", way_on, "connector resume lake"] {
        done(http(node), command);
    }
}

#[test]
fn a_table_is_filled_from_the_bucket_and_continues_after_a_restore_unless_it_is_ahead() {
    let store = Store::new();
    let first = store.start(&[TIERED]);
    tier(&first, &records(0..100));
    start_sink(&store, &first);
    expect_rows(&first, 100, "100");
    wait_for_point(&first);
    drop(first);

    let second = restore(&store, "--take-over");
    produce(&second, &records(100..110));
    done(http(&second), "connector resume lake");
    expect_rows(&second, 110, "110");
    wait_for_point(&second);
    store.set_available(false);
    produce(&second, &records(110..115));
    expect_rows(&second, 115, "115");
    drop(second);
    store.set_available(true);

    let third = restore(&store, "--take-over");
    produce(&third, &records(200..220));
    ask(http(&third), "PUT /connectors/lake/resume", &Value::Null);
    recover(&third, "restored to an earlier point, and lacks records that the table has, such as offsets 110 to 114");
    expect_rows(&third, 130, "135");

    wait_for_point(&third);
    done(http(&third), "topic delete orders");
    done(http(&third), "restore --topic orders");
    recover(&third, "orders was deleted and exists again");
    produce(&third, &records(220..221));
    expect_rows(&third, 131, "136");
}
