//! A change that names what its caller has seen acts on nothing else.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use millrace_tests::cluster::Cluster;
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, PATIENCE, until};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use serde_json::{Value, json};

use crate::admin::{broker, bundle, column, done, get, ok, post, refused};

/// Returns the header `X-Revision` of the response to a request such as `GET /connectors/copy/config`.
fn revision(port: u16, route: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    write!(stream, "{route} HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.lines().find_map(|line| line.strip_prefix("x-revision: ")).expect(&response).to_owned()
}

#[test]
fn the_abort_of_a_transaction_that_has_ended_spares_the_next_one() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create parcels");
    let mut config = config(&broker.bootstrap());
    config.set("transactional.id", "packer").set("transaction.timeout.ms", "600000");
    let producer: Closing<ThreadedProducer<DefaultProducerContext>> = config.create().map(Closing::new).unwrap();
    producer.init_transactions(PATIENCE).unwrap();
    let begin = || {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<str, str>::to("parcels").payload("parcel")).unwrap();
        producer.flush(PATIENCE).unwrap();
        let shown = until(|| get(port, "/v1/transactions/packer"), |shown| shown["age_ms"].as_i64() > Some(0));
        json!({"expect": shown["started_ms"]})
    };
    let abort = "POST /v1/transactions/packer/abort";

    let first = begin();
    producer.commit_transaction(PATIENCE).unwrap();
    refused(port, abort, &first, 409, "this transaction has ended");
    begin();
    refused(port, abort, &first, 409, "this transaction has ended");
    producer.commit_transaction(PATIENCE).unwrap();

    ok(port, abort, &begin());
    assert!(producer.commit_transaction(PATIENCE).is_err(), "the producer is fenced");
}

#[test]
fn a_connector_that_was_changed_or_deleted_is_not_changed_by_an_old_form() {
    let broker = broker(&[]);
    let port = broker.http();
    let dir = tempfile::tempdir().unwrap();
    let config = |file: &str| json!({"connector.class": "file-sink", "topics": "orders", "file": dir.path().join(file), "grants.write": dir.path()});
    let shown = || revision(port, "GET /connectors/copy/config");
    let put = |revision: &str| format!("PUT /connectors/copy/config?expect={revision}");
    done(port, "topic create orders");
    ok(port, "PUT /connectors/copy/config", &config("first"));
    let first = shown();
    // Its state is no part of the form.
    ok(port, "PUT /connectors/copy/stop", &Value::Null);
    ok(port, &put(&first), &config("second"));

    refused(port, &put(&first), &config("third"), 409, "the connector copy has changed");
    for path in ["copy", "copy/offsets"] {
        refused(
            port,
            &format!("DELETE /connectors/{path}?expect={first}"),
            &Value::Null,
            409,
            "the connector copy has changed",
        );
    }
    assert_eq!(get(port, "/connectors/copy/config")["file"], config("second")["file"]);

    let second = shown();
    ok(port, &format!("DELETE /connectors/copy?expect={second}"), &Value::Null);
    refused(port, &put(&second), &config("third"), 409, "the connector copy has changed");
    assert_eq!(get(port, "/connectors"), json!([]));
}

#[test]
fn a_trim_deletes_only_the_records_that_its_dry_run_has_counted() {
    let broker = broker(&[]);
    let port = broker.http();
    let trim = "POST /v1/topics/orders/trim";
    done(port, "topic create orders");
    post(port, "orders", 0, 3);
    let request = json!({"before": "end", "expect": ok(port, trim, &json!({"before": "end", "dry_run": true}))});
    ok(port, "POST /v1/topics/orders/partitions", &json!({"total": 2}));
    (0..2).for_each(|partition| post(port, "orders", partition, 5));
    assert_eq!(column(&ok(port, trim, &request)["partitions"], "records"), json!([3, 0]));
    assert_eq!(column(&get(port, "/v1/topics/orders/partitions"), "first_offset"), json!([3, 0]));

    ok(port, "DELETE /v1/topics/orders", &Value::Null);
    done(port, "topic create orders");
    post(port, "orders", 0, 3);
    refused(port, trim, &request, 409, "was deleted and created again");
}

#[test]
fn a_group_gets_the_offsets_of_the_dry_run_unless_it_has_moved() {
    let broker = broker(&[]);
    let port = broker.http();
    let seek = "POST /v1/groups/billing/seek";
    done(port, "topic create orders");
    post(port, "orders", 0, 3);
    done(port, "group seek billing --to start -t orders");
    let request = json!({"to": "end", "expect": ok(port, seek, &json!({"to": "end", "dry_run": true}))});
    let delete =
        || format!("DELETE /v1/groups/billing?expect={}", revision(port, "DELETE /v1/groups/billing?dry_run=true"));
    post(port, "orders", 0, 5);
    assert_eq!(column(&ok(port, seek, &request)["partitions"], "skipped"), json!([3]));

    let earlier_delete = delete();
    done(port, "group seek billing --to 7");
    refused(port, seek, &request, 409, "has got other offsets");
    refused(port, &earlier_delete, &Value::Null, 409, "has got other offsets");
    assert_eq!(get(port, "/v1/groups/billing/positions")[0]["committed_offset"], 7);
    ok(port, &delete(), &Value::Null);
}

#[test]
fn a_deletion_stops_only_the_dependents_that_were_shown_and_their_topics_say_so() {
    let broker = broker(&[]);
    let port = broker.http();
    let detail = |name: &str| get(port, &format!("/v1/topics/{name}"));
    let delete = || {
        format!("DELETE /v1/topics/orders?cascade=true&expect={}", detail("orders")["revision"].as_str().unwrap_or("0"))
    };
    done(port, "topic create orders");
    let of_first_topic = delete();
    ok(port, &of_first_topic, &Value::Null);
    done(port, "topic create orders");
    refused(port, &of_first_topic, &Value::Null, 409, "the topic orders or what depends on it has changed");

    let without_query = delete();
    ok(port, "POST /v1/apply", &bundle(&["[topic]\nname = 'large'\nquery = 'SELECT id FROM orders WHERE id > 9'"]));
    refused(port, &without_query, &Value::Null, 409, "what depends on it");
    assert_eq!(detail("orders")["dependents"], json!(["the query of large stops until its file is applied again"]));

    ok(port, &delete(), &Value::Null);
    assert_eq!(detail("large")["summary"]["health"], "stopped");
    until(
        || get(port, "/v1/flow"),
        |flow| flow["parts"][0]["id"] == "topic large" && flow["parts"][0]["state"] == "halted",
    );
}

#[test]
fn a_drain_begins_only_if_its_moves_are_those_of_its_dry_run() {
    let cluster = Cluster::start();
    let port = cluster.http(1);
    let create = |name: &str| {
        let file = format!("[topic]\nname = '{name}'\nreplica-assignment = [[3, 1]]");
        ok(port, "POST /v1/apply", &bundle(&[&file]));
    };
    let shown = || {
        let plan = ok(port, "POST /v1/moves", &json!({"goal": {"drain": 3}, "dry_run": true}));
        format!("POST /v1/moves?expect={}", plan["revision"].as_str().unwrap_or("0"))
    };
    let drain = json!({"goal": {"drain": 3}, "dry_run": false});
    create("orders");
    let earlier = shown();
    create("parcels");
    refused(port, &earlier, &drain, 409, "the plan of the moves has changed");
    assert_eq!(get(port, "/v1/overview")["nodes"][2]["drained"], false);
    assert_eq!(column(&ok(port, &shown(), &drain)["moves"], "topic"), json!(["orders", "parcels"]));
}
