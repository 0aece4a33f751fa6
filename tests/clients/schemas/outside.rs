//! Another registry, which is that of a second broker: looked up live, imported, and mirrored.

use super::files::expect;
use super::{avro_record, get, ok, register, register_body, try_ask};
use crate::aggregates::files;
use crate::commands::done;
use crate::problems::await_problem;
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::client::Commands as _;
use millrace_tests::librdkafka::Librdkafka;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use serde_json::{Value, json};

/// Returns a broker whose registry has references, a soft-deleted version, a gap in its ids, a context, metadata, configs and a mode.
fn source() -> Option<Broker> {
    if skipped_on_kafka("it has no schema registry") || skipped_on_several_nodes("it needs two clusters") {
        return None;
    }
    let broker = Broker::start();
    let (http, null) = (broker.http(), &Value::Null);
    register(http, "gone", "AVRO", "\"int\"");
    ["", "?permanent=true"].iter().for_each(|query| drop(ok(http, &format!("DELETE /subjects/gone{query}"), null)));
    for context in ["", ":.eu:"] {
        register(http, &format!("{context}shared/address"), "AVRO", &avro_record("Address", &[("city", "string")]));
        for id in ["int", "long"] {
            let (schema, metadata) =
                (avro_record("Order", &[("id", id), ("to", "Address")]), json!({"tags": {"**.city": ["PII"]}}));
            let references = json!([{"name": "Address", "subject": "shared/address", "version": 1}]);
            register_body(
                http,
                &format!("{context}orders-value"),
                &json!({"schema": schema, "references": references, "metadata": metadata}),
            );
        }
    }
    register(http, "p", "PROTOBUF", "syntax = \"proto3\"; message A { int32 a = 1; }");
    register(http, "j", "JSON", r#"{"type": "string"}"#);
    ok(http, "DELETE /subjects/orders-value/versions/1", null);
    ok(http, "PUT /config/p", &json!({"compatibility": "FULL"}));
    ok(http, "PUT /config/:.eu:", &json!({"compatibility": "NONE"}));
    ok(http, "PUT /mode/j", &json!({"mode": "READONLY"}));
    Some(broker)
}

fn url(broker: &Broker) -> String {
    format!("http://127.0.0.1:{}", broker.http())
}

/// Returns all versions with their ids, GUIDs, times and texts, and the configs.
fn content(broker: &Broker) -> [Value; 3] {
    ["/schemas?subjectPrefix=:*:&deleted=true", "/config/p", "/config/:.eu:"]
        .map(|path| try_ask(broker.http(), &format!("GET {path}"), &Value::Null).unwrap().1)
}

#[test]
fn a_topic_has_the_schemas_of_an_outside_registry_also_while_that_is_down() {
    let Some(mut source) = source() else { return };
    let config = vec![("confluent.schema.registry.url".to_owned(), url(&source))];
    let broker = Broker::with(Options { config, ..Options::default() });
    let (in_context, own) = (
        "config = { 'confluent.schema.validation.context.name' = 'eu' }",
        "config = { 'millrace.schema.registry' = 'built-in' }",
    );
    let topics = files(&[("orders", in_context), ("own", own), ("lost", &own.replace("built-in", "other"))]);
    done(&broker, &["apply", topics.path().to_str().unwrap()], "");
    let ask = |topic: &str, query: &str| {
        try_ask(broker.http(), &format!("GET /v1/topics/{topic}/schema?{query}"), &Value::Null).unwrap()
    };
    let (expected, latest) =
        (get(source.http(), "/subjects/:.eu:orders-value/versions/2"), ask("orders", "subject=:.eu:orders-value").1);
    assert_eq!(
        [&latest["id"], &latest["text"], &latest["references"][0][0]],
        [&expected["id"], &expected["schema"], &json!("Address")]
    );
    assert_eq!(latest["tags"], json!({"**.city": ["PII"]}));
    assert_eq!(
        ask("orders", &format!("subject=:.eu:orders-value&id={}", expected["guid"].as_str().unwrap())).1,
        latest
    );
    assert_eq!(
        [ask("orders", "subject=:.eu:orders-value&id=1").1, ask("orders", "id=4").1, ask("own", "id=3").1],
        [Value::Null, Value::Null, Value::Null]
    );
    assert_eq!(ask("orders", "subject=p").0, 400);
    assert!(ask("lost", "id=1").1.to_string().contains("one of: confluent, built-in"));
    let with_schema = files(&[("more", "[[schema]]\npath = 'a.json'")]);
    std::fs::write(with_schema.path().join("a.json"), "{}").unwrap();
    expect(&broker, &["plan", with_schema.path().to_str().unwrap()], 1, &["the topic uses an outside registry"]);

    source.kill();
    assert_eq!(
        (ask("orders", "id=2").0, ask("orders", "id=3").1, ask("orders", "subject=:.eu:orders-value").1),
        (503, latest.clone(), latest)
    );
    await_problem(broker.http(), "registry-unavailable", "schema registry confluent");
    source.restart();
    assert_eq!(ask("orders", "id=2").1["id"], 2);
    until(|| get(broker.http(), "/v1/problems"), |all| all["problems"] == json!([]));
}

#[test]
fn an_import_copies_everything_and_can_be_repeated() {
    let Some(source) = source() else { return };
    let (broker, url) = (Broker::start(), &url(&source));
    expect(&broker, &["schema", "import", url, "--dry-run"], 0, &["would import 8 versions"]);
    assert_eq!(get(broker.http(), "/subjects?deleted=true"), json!([]));
    expect(&broker, &["schema", "import", url], 0, &["imported 8 versions", "j, the mode is now \"READONLY\""]);
    assert_eq!((content(&broker), get(broker.http(), "/mode/j")), (content(&source), json!({"mode": "READONLY"})));
    let again: Value = serde_json::from_str(&done(&broker, &["schema", "import", url, "--json"], "")).unwrap();
    assert_eq!(
        again,
        json!({"imported": 0, "present": 8, "deleted": 0, "settings": [], "conflicts": [], "skipped": []})
    );

    done(&broker, &["schema", "delete", "orders-value", "2"], "");
    expect(&broker, &["schema", "import", url], 0, &["imported 1 version;"]);
    assert_eq!(content(&broker), content(&source));

    ["orders-value", "shared%2Faddress"]
        .iter()
        .for_each(|it| drop(ok(source.http(), &format!("DELETE /subjects/{it}"), &Value::Null)));
    register(source.http(), "new", "AVRO", "\"long\"");
    expect(&broker, &["schema", "import", url, "--reserve-ids"], 0, &["imported 1 version;", "newly deleted: 2"]);
    assert_eq!(content(&broker), content(&source));
    assert_eq!(register(broker.http(), "own", "AVRO", "\"string\""), 1_000_000_001);
}

#[test]
fn an_import_changes_nothing_if_an_id_means_another_schema() {
    let Some(mut source) = source() else { return };
    let (broker, url) = (Broker::start(), &url(&source));
    assert_eq!(["\"int\"", "\"long\""].map(|schema| register(broker.http(), "own", "AVRO", schema)), [1, 2]);
    let conflict = "shared/address, version 1: its id 2 means another schema here, that of version 2 of own";
    expect(&broker, &["schema", "import", url], 1, &["nothing is imported", conflict, "--context NAME"]);
    assert_eq!(get(broker.http(), "/subjects"), json!(["own"]));
    expect(&broker, &["schema", "import", url, "--context", "east"], 0, &["imported 8 versions"]);
    assert_eq!(get(broker.http(), "/contexts"), json!([".", ".east", ".east.eu"]));
    expect(&broker, &["schema", "compare", ":.east.eu:orders-value"], 0, &["~ id int"]);

    expect(&broker, &["schema", "import", &format!("{url}/wrong")], 1, &["does not have the path /subjects"]);
    let printed = expect(
        &broker,
        &["schema", "import", &url.replace("//", "//user:hunter2@")],
        1,
        &["without a user and a password"],
    );
    assert!(!printed.contains("hunter2"));
    source.kill();
    expect(&broker, &["schema", "import", url], 1, &["has failed", "next: check the URL"]);
}

#[test]
fn a_version_that_cannot_be_imported_is_listed_with_those_that_need_it() {
    if skipped_on_kafka("it has no schema registry") {
        return;
    }
    let broker = Broker::start();
    let step = |subject: &str, id: i32, schema: &str, references: Value| {
        let definition = json!({"schemaType": "AVRO", "schema": schema, "references": references});
        json!({"version": {"subject": subject, "version": 3, "id": id, "definition": definition, "deleted": false}})
    };
    let uses_a = json!([{"name": "A", "subject": "a", "version": 3}]);
    let steps =
        [step("a", 7, "{", json!([])), step("b", 8, "\"A\"", uses_a), step("c", 9, "{ \"type\": \"int\" }", json!([]))];
    for (imported, present) in [(1, 0), (0, 1)] {
        let answer =
            millrace_tests::rest::call(broker.http(), "POST", "/v1/schemas/import", Some(&json!({"steps": steps})))
                .unwrap()
                .1;
        let answer: Value = serde_json::from_str(&answer).unwrap();
        assert_eq!((&answer["imported"], &answer["present"]), (&json!(imported), &json!(present)), "{answer}");
        assert_eq!(
            answer["skipped"][1],
            json!({"scope": "b", "text": "version 3: it refers to version 3 of a, which is not imported"})
        );
    }
    assert_eq!(register(broker.http(), "c", "AVRO", "\"int\""), 9);
}

#[test]
fn a_mirror_keeps_importing_beside_registrations_here_until_a_topic_is_promoted() {
    let Some(source) = source() else { return };
    let (broker, url) = (Broker::start(), url(&source));
    let (there, here) = (source.http(), broker.http());
    done(&source, &["topic", "create", "events"], "");
    let mut config = json!({
        "connector.class": "mirror", "source.cluster.bootstrap.servers": source.bootstrap(), "grants.network": source.bootstrap(),
        "replication.policy.class": "IdentityReplicationPolicy", "sync.schemas.enabled": true, "sync.schemas.interval.seconds": 1,
        "source.cluster.schema.registry.url": url, "source.cluster.schema.registry.basic.auth.user.info": "mirror:hunter2",
    });
    let deploy =
        |config: &Value| millrace_tests::rest::call(here, "PUT", "/connectors/in/config", Some(config)).unwrap();
    assert!(deploy(&config).1.contains("grant the schema registry"));
    config["grants.network"] = format!("{},127.0.0.1:{there}", source.bootstrap()).into();
    assert_eq!(deploy(&config).0, 201);
    assert!(!get(here, "/connectors/in/config").to_string().contains("hunter2"));
    let expected = content(&source);
    until(|| content(&broker), |found| *found == expected);
    assert_eq!(get(here, "/mode/j?defaultToGlobal=true")["mode"], "READWRITE");

    let event = |name: &str| avro_record("Event", &[(name, "int")]);
    assert_eq!(register(here, "events-value", "AVRO", &event("here")), 1_000_000_001);
    register(there, "events-value", "AVRO", &event("there"));
    let await_import = |subject: &str| {
        let id = register(there, subject, "AVRO", &event(subject));
        until(
            || try_ask(here, &format!("GET /subjects/{subject}/versions/1"), &Value::Null).unwrap().1,
            |found| found["id"] == id,
        );
    };
    await_import("later");
    let problems = || get(here, "/v1/problems")["problems"].to_string();
    until(problems, |all| all.contains("events-value") && all.contains("it has the id 7 there, and 1000000001 here"));

    done(&broker, &["topic", "promote", "events"], "");
    until(problems, |all| all == "[]");
    ok(here, "PUT /config/events-value", &json!({"compatibility": "FULL"}));
    register(there, "events-value", "AVRO", &avro_record("Event", &[]));
    until(|| get(here, "/subjects/events-value/versions"), |versions| *versions == json!([1, 2]));
    done(&broker, &["schema", "delete", "events-value", "2"], "");
    ["first", "second"].into_iter().for_each(await_import);
    assert_eq!(get(here, "/config/events-value")["compatibilityLevel"], "FULL");
    assert_eq!(get(here, "/subjects/events-value/versions"), json!([1]));
}

#[test]
fn records_are_validated_with_an_outside_registry_and_wait_while_it_is_down() {
    let Some(mut source) = source() else { return };
    let config = vec![("confluent.schema.registry.url".to_owned(), url(&source))];
    let broker = Broker::with(Options { config, ..Options::default() });
    let mut client = Librdkafka::new(&broker.bootstrap());
    client.create("orders", 1, json!({"millrace.value.validation": "payload"}));
    let mut is_stored = |id: u8, payload: &[u8]| {
        client.produce("orders", "none", &[Record::new(None, Some(&[&[0, 0, 0, 0, id], payload].concat()), 1)])[0]
            .is_ok()
    };
    // The id 2 is of another subject, 3 is deleted, and 7 is not given out yet.
    let order = b"\x0e\x02a";
    assert_eq!([2, 3, 4, 7].map(|id| is_stored(id, order)), [false, false, true, false]);
    assert_eq!(register(source.http(), "orders-value", "AVRO", &avro_record("Order", &[("id", "long")])), 7);
    source.kill();
    assert_eq!([is_stored(4, order), is_stored(4, &order[..2])], [true, false]);
    std::thread::scope(|scope| {
        let bootstrap = broker.bootstrap();
        let waiting = scope.spawn(move || {
            Librdkafka::new(&bootstrap).produce("orders", "none", &[Record::new(None, Some(&[0, 0, 0, 0, 7, 14]), 1)])
        });
        await_problem(broker.http(), "registry-unavailable", "schema registry confluent");
        source.restart();
        assert!(waiting.join().unwrap()[0].is_ok());
    });
}
