//! Bad records, outages, and changes of topics and tables. Where the sink stops, the tests run the command of its error.

use std::fs;
use std::path::{Path, PathBuf};

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::broker::{Broker, skipped_on_several_nodes};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::support::{RestCatalog, Table, merged};
use crate::runtime::{order, position, stored, write};
use crate::support::{command, deploy, metric, produce, refusal, rest, status_when, task_in_state};

const IDS: &str = "SELECT id FROM t ORDER BY id";

/// A broker with the topic `orders`, and a warehouse that does not exist yet.
pub struct Lake {
    pub broker: Broker,
    pub dir: TempDir,
}

impl Lake {
    pub fn start() -> Self {
        let lake = Self { broker: Broker::start(), dir: TempDir::new().unwrap() };
        lake.run("topic create orders -p 1");
        lake
    }

    pub fn http(&self) -> u16 {
        self.broker.http()
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let (is_done, printed) = command(self.http(), &Vec::from_iter(line.split(' ')));
        assert!(is_done, "{line}: {printed}");
        printed
    }

    pub fn config(&self, further: &Value) -> Value {
        let warehouse = self.dir.path().join("lake");
        let config = json!({
            "connector.class": "iceberg", "topics": "orders", "warehouse": warehouse, "grants.write": warehouse,
            "columns": "id BIGINT", "commit.interval": "100ms", "errors.retry.delay.max.ms": 500,
        });
        merged(config, further)
    }

    pub fn deploy(&self, further: &Value) {
        deploy(self.http(), "lake", self.config(further));
    }

    pub fn folder(&self, table: &str) -> PathBuf {
        self.dir.path().join("lake/millrace").join(table)
    }

    /// Produces values to a partition, each with its id as the key. A number stands for an object with this id.
    pub fn write(&self, topic: &str, partition: i32, values: &Value) {
        let record = |value: &Value| {
            let value = if value.is_number() { json!({"id": value}) } else { value.clone() };
            let (key, value) = (json!({"id": value["id"]}).to_string(), value.to_string());
            Record::new(Some(key.as_bytes()), Some(value.as_bytes()), SystemClock::default().now().get()).on(partition)
        };
        produce(&self.broker.bootstrap(), topic, &Vec::from_iter(values.as_array().unwrap().iter().map(record)));
    }

    #[track_caller]
    pub fn expect(&self, table: &str, ids: &[i64]) {
        Table::at(self.folder(table)).wait_for(IDS, &ids.iter().map(|id| json!([id])).collect());
    }

    #[track_caller]
    pub fn expect_offset(&self, offset: i64) {
        until(|| position(self.http(), "lake"), |saved| *saved == offset);
    }

    /// Waits until a problem is listed whose cause has a text.
    #[track_caller]
    pub fn expect_problem(&self, code: &str, cause: &str) {
        let is_it = |it: &Value| it["code"] == code && it["cause"].as_str().unwrap().contains(cause);
        until(
            || rest(self.http(), "GET", "/v1/problems", None).1,
            |all| all["problems"].as_array().unwrap().iter().any(is_it),
        );
    }

    /// Waits until a connector has failed for a cause, and returns its error.
    #[track_caller]
    pub fn failure(&self, name: &str, cause: &str) -> String {
        let trace = task_in_state(self.http(), name, "FAILED")["trace"].as_str().unwrap().to_owned();
        assert!(trace.contains(cause), "{trace}");
        trace
    }

    pub fn while_stopped(&self, name: &str, act: impl FnOnce()) {
        order(self.http(), name, "stop");
        status_when(self.http(), name, |status| status["connector"]["state"] == "STOPPED");
        act();
        order(self.http(), name, "resume");
    }

    /// Waits for a failure, and takes the first way on that it names.
    #[track_caller]
    pub fn recover(&self, name: &str, cause: &str) {
        let trace = self.failure(name, cause);
        let line = trace.split('`').find_map(|quoted| quoted.strip_prefix("millrace ")).unwrap();
        self.while_stopped(name, || drop(self.run(line)));
    }
}

pub fn with_dead_letters(config: Value) -> Value {
    merged(config, &json!({"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead"}))
}

#[needs(python)]
#[test]
fn a_record_that_does_not_fit_stops_the_table_after_the_earlier_ones_or_is_redriven_once() {
    let lake = Lake::start();
    lake.write("orders", 0, &json!([1, {"id": 2, "note": "SECRET"}, 3]));
    lake.deploy(&json!({"commit.interval": "1h"}));
    let trace = lake.failure("lake", "the record at offset 1 of orders-0 is refused");
    assert!(trace.contains("note") && !trace.contains("SECRET"), "{trace}");
    lake.expect("orders", &[1]);

    lake.deploy(&with_dead_letters(json!({})));
    lake.expect("orders", &[1, 3]);
    assert_eq!(stored(&lake.broker.bootstrap(), "dead", 1).len(), 1);
    let wider = with_dead_letters(json!({"columns": "id BIGINT, note TEXT"}));
    lake.deploy(&wider);
    assert!(lake.run("dead-letters redrive dead").contains("records sent back: 1"));
    lake.expect("orders", &[1, 2, 3]);
    lake.while_stopped("lake", || lake.write("orders", 0, &json!([4])));
    lake.expect("orders", &[1, 2, 3, 4]);

    // Another table gets the whole topic, and so nothing from the inbox.
    lake.deploy(&merged(wider, &json!({"table": "again"})));
    lake.expect("again", &[1, 2, 3, 4]);
    lake.expect_offset(4);
    lake.while_stopped("lake", || fs::remove_dir_all(lake.folder("again")).unwrap());
    lake.recover("lake", "was dropped");
    lake.write("orders", 0, &json!([5]));
    lake.expect("again", &[1, 2, 3, 4, 5]);

    // A table that has read the record again does not need its dead letter.
    lake.write("orders", 0, &json!([{"id": 6, "more": true}]));
    lake.expect_offset(6);
    lake.deploy(&json!({"table": "third", "ignore.other.fields": true}));
    lake.expect("third", &[1, 2, 3, 4, 5, 6]);
    let printed = lake.run("dead-letters redrive dead");
    assert!(printed.contains("records sent back: 0") && printed.contains("has started over"), "{printed}");
}

#[needs(python)]
#[test]
fn a_redriven_record_neither_replaces_a_newer_row_nor_revives_a_deleted_one() {
    let lake = Lake::start();
    let config = |columns| with_dead_letters(json!({"mode": "upsert", "key.columns": "id", "columns": columns}));
    let old = |id, note| json!({"id": id, "note": note});
    lake.write("orders", 0, &json!([old(1, "a"), old(2, "a"), old(3, "a"), old(3, "b"), 1]));
    produce(&lake.broker.bootstrap(), "orders", &[Record::new(Some(br#"{"id":2}"#), None, 1)]);
    // The key of the table counts, and not that of the records.
    write(&lake.broker, "orders", &[&old(4, "a").to_string(), &old(5, "a").to_string(), r#"{"id":5}"#]);
    lake.deploy(&config("id BIGINT"));
    lake.expect_offset(9);
    lake.deploy(&config("id BIGINT, note TEXT"));
    assert!(lake.run("dead-letters redrive dead").contains("leaves out each record whose key has a later one"));
    Table::at(lake.folder("orders"))
        .wait_for("SELECT id, note FROM t ORDER BY id", &json!([[1, null], [3, "b"], [4, "a"], [5, null]]));
}

#[needs(python)]
#[test]
fn a_key_that_moves_to_an_added_partition_keeps_its_order() {
    let lake = Lake::start();
    lake.deploy(&json!({"mode": "upsert", "key.columns": "id", "columns": "id BIGINT, note TEXT", "limits.rate": 10}));
    lake.write("orders", 0, &json!([1]));
    lake.expect_offset(1);
    lake.while_stopped("lake", || {
        lake.write("orders", 0, &json!([1, 1, 1, 2]));
        lake.run("topic add-partitions orders -p 2");
        lake.write("orders", 1, &json!([{"id": 1, "note": "new"}]));
    });
    Table::at(lake.folder("orders")).wait_for("SELECT id, note FROM t ORDER BY id", &json!([[1, "new"], [2, null]]));
}

#[needs(python)]
#[test]
fn a_truncation_stops_a_table_of_several_topics_whatever_the_fault_policy() {
    let lake = Lake::start();
    lake.run("topic create returns -p 1");
    lake.deploy(&with_dead_letters(json!({"topics": "orders,returns", "table": "orders"})));
    let send = |topic, operation, after: Value| {
        let event = json!({"op": operation, "before": null, "after": after, "source": {"connector": "postgresql"}});
        lake.run(&format!("produce {topic} {event}"));
    };
    send("orders", "c", json!({"id": 1}));
    send("orders", "t", Value::Null);
    lake.expect_offset(2);
    send("returns", "c", json!({"id": 2}));
    send("orders", "t", Value::Null);
    lake.recover("lake", "has no order with the rows of other topics");
    send("orders", "c", json!({"id": 3}));
    lake.expect("orders", &[2, 3]);
}

#[needs(python)]
#[test]
fn tables_follow_new_partitions_and_topics_and_have_one_writer() {
    let lake = Lake::start();
    let pattern = json!({"topics": "", "topics.regex": "orders.*", "tasks.max": 3});
    lake.deploy(&pattern);
    lake.write("orders", 0, &json!([1, 2]));
    lake.expect("orders", &[1, 2]);
    lake.run("topic add-partitions orders -p 3");
    lake.write("orders", 2, &json!([3]));
    lake.write("orders.eu-1", 0, &json!([9]));
    lake.expect("orders", &[1, 2, 3]);
    lake.expect("orders_eu_1", &[9]);
    lake.run("topic delete orders");
    lake.write("orders", 0, &json!([4]));
    lake.expect("orders", &[1, 2, 3, 4]);

    deploy(lake.http(), "second", lake.config(&json!({})));
    lake.recover("second", "only one writer");
    lake.write("orders", 0, &json!([5]));
    lake.expect_problem("task-failed", r#"the connector "second""#);
    lake.expect("orders", &[1, 2, 3, 4, 5]);
}

#[needs(python)]
#[test]
fn views_and_transforms_mask_typed_records_and_an_incompatible_schema_is_no_dead_letter() {
    let lake = Lake::start();
    let register = |id: &str| {
        let fields = json!([{"name": "id", "type": id}, {"name": "email", "type": "string"}]);
        let schema = json!({"schema": json!({"type": "record", "name": "Order", "fields": fields}).to_string()});
        assert_eq!(rest(lake.http(), "POST", "/subjects/orders-value/versions", Some(schema)).0, 200);
    };
    rest(lake.http(), "PUT", "/config", Some(json!({"compatibility": "NONE"})));
    register("long");
    lake.run("topic alter-config orders -c millrace.value.format=registry");
    let file = lake.dir.path().join("view.toml");
    let mask = "[[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig = { fields = ['email'] }";
    fs::write(&file, format!("[topic]\nname = 'public'\nkind = 'view'\nof = 'orders'\n{mask}")).unwrap();
    let apply = || drop(lake.run(&format!("apply {}", file.display())));
    apply();
    lake.deploy(&with_dead_letters(json!({"topics": "public", "columns": ""})));
    let mask = json!({"columns": "", "transforms": "m", "transforms.m.type": "mask-fields", "transforms.m.fields": r#"["email"]"#});
    deploy(lake.http(), "transformed", lake.config(&mask));
    lake.run(r#"produce orders {"id":1,"email":"ann@example.com"}"#);
    for table in ["public", "orders"] {
        Table::at(lake.folder(table)).wait_for("SELECT id, email LIKE 'ann%' FROM t", &json!([[1, false]]));
    }

    lake.run("topic delete public");
    apply();
    lake.recover("lake", "public was deleted and exists again");
    lake.run(r#"produce orders {"id":2,"email":""}"#);
    register("boolean");
    lake.run(r#"produce orders {"id":true,"email":""}"#);
    lake.expect_problem("task-failed", "cannot take the record at offset 2 of public-0");
    lake.expect("public", &[1, 2]);
}

#[needs(python, java)]
#[test]
fn an_outage_of_the_catalog_is_listed_and_costs_no_record_and_foreign_changes_stop_the_sink() {
    let lake = Lake::start();
    let catalog = RestCatalog::start(lake.dir.path().join("lake"));
    let table = catalog.table("millrace.orders");
    lake.deploy(&json!({"catalog.uri": catalog.uri(), "warehouse": "", "grants.network": catalog.address()}));
    lake.write("orders", 0, &json!([1]));
    lake.expect_offset(1);
    let first = table.metadata()["current-snapshot-id"].clone();

    catalog.control(json!({"down": true}));
    lake.write("orders", 0, &json!([2]));
    lake.expect_problem("task-failed", "table millrace.orders");
    lake.write("orders", 0, &json!([3]));
    catalog.control(json!({"down": false}));
    table.wait_for(IDS, &json!([[1], [2], [3]]));
    status_when(lake.http(), "lake", |status| status["tasks"][0]["trace"].is_null());

    table.python(&format!("table.manage_snapshots().rollback_to_snapshot({first}).commit(); result = 0")).unwrap();
    lake.write("orders", 0, &json!([4]));
    lake.recover("lake", "was rolled back");
    table.wait_for(IDS, &json!([[1], [2], [3], [4]]));

    let harmless =
        "update_schema().rename_column('id', 'other').add_column('more', table.schema().fields[0].field_type)";
    table.python(&format!("table.{harmless}.commit(); result = 0")).unwrap();
    table.python("table.update_schema().update_column('other', doc='Ours').commit(); result = 0").unwrap();
    lake.write("orders", 0, &json!([5]));
    table.wait_for("SELECT count(other), count(more) FROM t", &json!([[5, 0]]));

    table.python("table.update_schema().delete_column('other').commit(); result = 0").unwrap();
    lake.write("orders", 0, &json!([6]));
    lake.failure("lake", "was altered");
}

fn first_segment(data_dir: &Path) -> fs::File {
    fs::OpenOptions::new().write(true).open(data_dir.join(format!("orders-0/{:020}.log", 0))).unwrap()
}

#[needs(python)]
#[test]
fn a_pause_commits_what_the_task_has_and_a_log_that_uses_offsets_again_stops_it() {
    if skipped_on_several_nodes("only a single replica loses records") {
        return;
    }
    let mut lake = Lake::start();
    // A power loss removes only records that were not synced.
    assert!(command(lake.http(), &["topic", "alter-config", "orders", "-c", "flush.messages=1000000"]).0);
    lake.deploy(&json!({"commit.interval": "1h"}));
    lake.write("orders", 0, &json!([1]));
    lake.expect_offset(1);
    let files = r#"millrace_iceberg_data_files{connector="lake",table="millrace.orders"}"#;
    until(|| metric(lake.http(), files), |count| *count == Some(1));
    let length = first_segment(&lake.broker.data_dir()).metadata().unwrap().len();
    lake.write("orders", 0, &json!([2]));
    until(|| metric(lake.http(), r#"millrace_connector_records_total{connector="lake"}"#), |count| *count == Some(2));
    lake.expect_offset(1);
    order(lake.http(), "lake", "pause");
    lake.expect_offset(2);

    lake.broker.kill();
    first_segment(&lake.broker.data_dir()).set_len(length).unwrap();
    fs::write(lake.broker.data_dir().join("boot-id"), "before the power failed").unwrap();
    lake.broker.restart();
    lake.write("orders", 0, &json!([3, 4]));
    order(lake.http(), "lake", "resume");
    lake.recover("lake", "the log was truncated");
    lake.expect("orders", &[1, 2, 3, 4]);
}

#[test]
fn a_config_that_cannot_work_is_refused_and_creates_nothing() {
    let lake = Lake::start();
    let inside = lake.broker.data_dir().join("lake");
    for (further, reason) in [
        (json!({"warehouse": ""}), "catalog.uri"),
        (json!({"warehouse": inside, "grants.write": inside}), "no connector may reach"),
        (json!({"topics": "a.b,a-b"}), "would both get the table millrace.a_b"),
        (json!({"table": "../x"}), "is not the name of a table"),
    ] {
        let message = refusal(lake.http(), "lake", lake.config(&further));
        assert!(message.contains(reason), "{message}");
    }
    assert!(!lake.dir.path().join("lake").exists());
}
