//! Tables that stop alone, settings of single tables, and commits at the ends of transactions.

use millrace_model::{Clock as _, SystemClock};
use millrace_tests::librdkafka;
use millrace_tests::patience::{Closing, PATIENCE};
use millrace_tests::record::Record;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use serde_json::{Value, json};

use super::faults::Lake;
use super::support::Table;
use crate::support::{produce, refusal, task_in_state};

/// Returns the distinct values of `n` in each snapshot, each with its number of rows.
fn snapshots(table: &Table) -> Vec<Vec<(i64, usize)>> {
    let code = "import collections
result = []
for it in table.snapshots():
    rows = table.scan(snapshot_id=it.snapshot_id).to_arrow()
    result.append(sorted(collections.Counter(rows['n'].to_pylist()).items()))";
    serde_json::from_value(table.python(code).unwrap()).unwrap()
}

#[needs(python)]
#[test]
fn a_table_stops_alone_and_continues_with_settings_of_its_own() {
    let lake = Lake::start();
    lake.run("topic create notes -p 1");
    lake.write("notes", 0, &json!([1, {"id": 2, "text": "a"}]));
    lake.deploy(&json!({"topics": "orders,notes"}));
    lake.expect_problem("task-failed", "table millrace.notes: the record at offset 1 of notes-0 is refused");
    lake.write("orders", 0, &json!([7]));
    lake.expect("orders", &[7]);
    lake.expect("notes", &[1]);
    task_in_state(lake.http(), "lake", "RUNNING");

    let with_key = |key: &str| json!({"topics": "orders,notes", key: "id BIGINT, text TEXT"});
    let message = refusal(lake.http(), "lake", lake.config(&with_key("tables.note.columns")));
    assert!(message.contains("did you mean notes?"), "{message}");
    lake.deploy(&with_key("tables.notes.columns"));
    lake.expect("notes", &[1, 2]);

    lake.write("orders", 0, &json!([{"id": 8, "text": "b"}]));
    lake.expect_problem("task-failed", "table millrace.orders: the record at offset 1 of orders-0 is refused");
    lake.write("notes", 0, &json!([{"id": 3, "other": 1}]));
    assert!(lake.failure("lake", "offset 1 of orders-0").contains("offset 2 of notes-0"));
}

#[needs(python)]
#[test]
fn no_snapshot_has_a_part_of_a_transaction_of_kafka() {
    const KEYS: usize = 300;
    for partitions in [1, 3] {
        let lake = Lake::start();
        lake.run(&format!("topic create accounts -p {partitions}"));
        let mut config = librdkafka::config(&lake.broker.bootstrap());
        let producer: Closing<ThreadedProducer<DefaultProducerContext>> =
            Closing::new(config.set("transactional.id", "bank").create().unwrap());
        producer.init_transactions(PATIENCE).unwrap();
        let start = SystemClock::default().now().get() - 60_000;
        for n in 0..4 {
            producer.begin_transaction().unwrap();
            for id in 0..KEYS {
                let value = json!({"id": id, "n": n}).to_string();
                let record = BaseRecord::<(), _>::to("accounts").partition(id as i32 % partitions).payload(&value);
                producer.send(record.timestamp(start + 1000 * n + id as i64)).map_err(|(error, _)| error).unwrap();
            }
            producer.commit_transaction(PATIENCE).unwrap();
        }
        // The rate divides each transaction among many fetches and intervals.
        let columns = "id BIGINT, n BIGINT";
        lake.deploy(&json!({"topics": "accounts", "columns": columns, "key.columns": "id", "limits.rate": 700}));
        let table = Table::at(lake.folder("accounts"));
        table.wait_for("SELECT min(n), count(*) FROM t", &json!([[3, KEYS]]));
        let all = snapshots(&table);
        assert!(all.iter().all(|it| matches!(it[..], [(_, KEYS)])) && all.len() > 1, "{partitions}: {all:?}");
    }
}

#[needs(python)]
#[test]
fn a_table_waits_for_the_record_that_ends_a_transaction_of_its_source() {
    let lake = Lake::start();
    let event = |row: Value, is_last: bool| {
        let value = json!({"op": "c", "after": row, "source": {}}).to_string();
        let record = Record::new(None, Some(value.as_bytes()), SystemClock::default().now().get());
        if is_last { record } else { record.header("__millrace.unfinished", Some(b"transaction")) }
    };
    let row = |id: i64, n: i64| json!({"id": id, "n": n});
    let send = |records: &[Record]| produce(&lake.broker.bootstrap(), "orders", records);
    let events = Vec::from_iter((0..40).map(|id| event(row(id, id / 20), id % 20 == 19)));
    send(&events);
    lake.deploy(&json!({"columns": "id BIGINT, n BIGINT", "limits.rate": 30}));
    lake.expect("orders", &Vec::from_iter(0..40));
    let table = Table::at(lake.folder("orders"));
    assert!(snapshots(&table).concat().iter().all(|(_, rows)| *rows == 20), "{:?}", snapshots(&table));

    send(&[event(row(40, 2), false), event(json!({"id": "no number"}), true)]);
    lake.failure("lake", "offset 41 of orders-0 is refused");
    assert_eq!(table.sql("SELECT count(*) FROM t"), Ok(json!([[40]])));

    // No source of this cluster writes the topic, so a filter can have removed the end.
    lake.deploy(&json!({"columns": "id BIGINT, n BIGINT", "errors.tolerance": "all"}));
    send(&[event(row(41, 3), false)]);
    lake.expect("orders", &Vec::from_iter(0..42));
}

#[needs(python)]
#[test]
fn a_new_table_gets_its_name_in_lower_case_and_an_existing_one_keeps_its_own() {
    let lake = Lake::start();
    for topic in ["Old", "New", "Orders"] {
        lake.run(&format!("topic create {topic} -p 1"));
        lake.write(topic, 0, &json!([1]));
    }
    lake.deploy(&json!({"topics": "Old", "table.case": "keep"}));
    lake.expect("Old", &[1]);

    lake.deploy(&json!({"topics": "Old,New"}));
    lake.write("Old", 0, &json!([2]));
    lake.expect("Old", &[1, 2]);
    lake.expect("new", &[1]);
    for name in ["millrace.new", "millrace.New"] {
        Table::of_node(lake.http(), name).wait_for("SELECT id FROM t", &json!([[1]]));
    }

    lake.deploy(&json!({"topics": "Orders,orders"}));
    lake.failure("lake", "would both get the table millrace.orders");
}
