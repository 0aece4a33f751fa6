//! Reading, searching and producing records over HTTP.

use std::io::Read as _;

use millrace_config::kafka_keys::STANDARD_AUTHORIZER;
use millrace_model::Compression;
use millrace_tests::cluster::Cluster;
use millrace_tests::patience;
use serde_json::{Value, json};

use crate::commands::Shell;
use crate::records_site::{Site, append, batch, files, search, start, values};

const ALL: usize = usize::MAX;
const ORDERS: &str = "[topic]\nname = 'orders'\n";
const EVEN: &str = "[topic]\nname = 'even'\nkind = 'view'\nof = 'orders'\n\
                    [[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\nconfig = { where = 'odd == 0' }\n";

fn numbers(records: &Value) -> Vec<i64> {
    values(records).iter().map(|text| serde_json::from_str::<Value>(text).unwrap()["n"].as_i64().unwrap()).collect()
}

fn numbered(n: i64) -> (i64, Vec<u8>) {
    (1_700_000_000_000 + n, format!(r#"{{"n":{n},"odd":{}}}"#, n % 2).into_bytes())
}

#[test]
fn pages_have_each_record_once_and_in_the_order_of_time() {
    let (broker, site) = start(&[]);
    site.apply(&[&format!("{ORDERS}partitions = 300\n[topic.config]\n'retention.ms' = -1"), EVEN]);
    // Three partitions have several batches, and the others have one record each.
    for part in 0..4 {
        let of = |partition: i64| (part * 60..part * 60 + 60).filter(move |n| n % 3 == partition).map(numbered);
        append(&broker, "orders", (0..3).map(|at| (at, batch(Compression::Lz4, of(at.into())))).collect());
    }
    append(
        &broker,
        "orders",
        (3..300).map(|at| (at, batch(Compression::None, [numbered(i64::from(at) + 237)]))).collect(),
    );
    let read = |topic, query: &str| numbers(&site.read(topic, query, ALL));
    assert_eq!(read("orders", "limit=97"), Vec::from_iter(0..537));
    assert_eq!(read("orders", "limit=97&order=newest"), Vec::from_iter((0..537).rev()));
    assert_eq!(read("orders", "partition=1&offset=78"), [235, 238]);
    assert_eq!(read("orders", "partition=1&offset=1&order=newest"), [4, 1]);
    assert_eq!(read("orders", &format!("time={}", numbered(534).0)), [534, 535, 536]);
    assert_eq!(read("orders", &format!("time={}&order=newest", numbered(3).0)), [2, 1, 0]);
    assert_eq!(read("even", "partition=0&limit=7&order=newest"), Vec::from_iter((0..40).rev().map(|n| n * 6)));
    assert_eq!(read("even", "partition=0&limit=7"), Vec::from_iter((0..40).map(|n| n * 6)));

    let last = site.get("/v1/topics/orders/records?order=newest&limit=1");
    site.put("orders", r#"{"n":-1}"#);
    assert_eq!(read("orders", &format!("cursor={}", last["newer"].as_str().unwrap())), [-1]);
    let foreign = format!("even/records?cursor={}", last["next"].as_str().unwrap());
    let wrong =
        ["cursor=x", "limit=0", "offset=-1", "offset=1&time=1", "order=newest&follow=true", "max_bytes=9999999", "x=1"];
    for path in wrong.map(|query| format!("orders/records?{query}")).iter().chain([&foreign]) {
        assert_eq!(site.ask("GET", &format!("/v1/topics/{path}"), &Value::Null).0, 400, "{path}");
    }
    for path in
        ["orders/records?partition=300", "absent/records", "orders/records/0/9223372036854775807", "even/records/0/1"]
    {
        assert_eq!(site.ask("GET", &format!("/v1/topics/{path}"), &Value::Null).0, 404, "{path}");
    }
}

#[test]
fn keys_and_values_keep_their_exact_content_in_every_encoding() {
    let (_broker, site) = start(&[]);
    let schema = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
    let id = site.post("/subjects/typed-value/versions", &json!({"schema": schema}))["id"].clone();
    site.apply(&[ORDERS, "[topic]\nname = 'typed'\n[topic.config]\n'millrace.value.format' = 'registry'"]);
    let (exact, produce) = (r#"{"id":9007199254740993}"#, |topic, record| {
        site.ask("POST", &format!("/v1/topics/{topic}/produce"), &record)
    });
    let headers = json!([{"name": "by", "value": {"text": "<b>"}}, {"name": "none"}]);
    assert_eq!(produce("typed", json!({"key": {"text": "é"}, "value": {"json": exact}, "headers": headers})).0, 200);
    assert_eq!(produce("typed", json!({"value": {"base64": "AAAAAGMC"}})).0, 200);
    assert_eq!(produce("typed", json!({"key": {"base64": "/wA="}, "tombstone": true})).0, 200);
    let wrong = [
        json!({}),
        json!({"value": {"json": "{"}}),
        json!({"value": {"base64": "?"}}),
        json!({"value": {"json": "{}"}}),
    ];
    assert_eq!(wrong.map(|record| produce("typed", record).0), [400, 400, 400, 422]);

    let records = site.read("typed", "", ALL);
    let form = |part: &Value| json!([part["encoding"], part["text"], part["schema_id"]]);
    assert_eq!(form(&records[0]["value"]), json!(["avro", exact, id]));
    assert_eq!(form(&records[0]["key"]), json!(["text", "é", null]));
    assert_eq!(form(&records[0]["headers"][0]["value"]), json!(["text", "<b>", null]));
    assert_eq!(form(&records[1]["value"]), json!(["binary", "AAAAAGMC", null]));
    assert!(records[1]["value"]["problem"].as_str().unwrap().contains("no schema with the id 99"), "{records}");
    assert_eq!(
        [form(&records[2]["key"]), form(&records[2]["value"])],
        [json!(["binary", "/wA=", null]), json!(["null", "", null])]
    );
    let cut = site.get("/v1/topics/typed/records/0/0?max_bytes=1");
    assert_eq!(json!([cut["key"]["text"], cut["key"]["truncated"], cut["value"]["text"]]), json!(["", true, "{"]));

    // A topic without the setting shows framed bytes decoded, too.
    let (head, mut body) = site.open("/v1/topics/typed/records/0/0?download=value", "");
    assert!(head.contains("attachment; filename=\"typed-0-0.value\"") && head.contains("octet-stream"), "{head}");
    let mut bytes = Vec::new();
    body.reader.read_to_end(&mut bytes).unwrap();
    let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes);
    assert_eq!(produce("orders", json!({"value": {"base64": encoded}})).0, 200);
    assert_eq!(form(&site.get("/v1/topics/orders/records/0/0")["value"]), json!(["avro", exact, id]));

    let found = |condition| site.read("typed", &search(condition), ALL).as_array().unwrap().len();
    assert_eq!([found("id == 9007199254740993"), found("id == 9007199254740992")], [1, 0]);
}

#[test]
fn a_text_is_found_in_keys_values_and_headers_as_people_read_them() {
    let (_broker, site) = start(&[]);
    site.apply(&[ORDERS]);
    [r#"{"n":0,"name":"Anna M\u00fcller"}"#, r#"{"n":1,"name":"Smith"}"#].iter().for_each(|it| site.put("orders", it));
    let headers = json!([{"name": "by", "value": {"text": "ANNA MÜLLER"}}]);
    site.post("/v1/topics/orders/produce", &json!({"value": {"json": r#"{"n":2}"#}, "headers": headers}));
    site.post("/v1/topics/orders/produce", &json!({"key": {"text": "anna müller"}, "value": {"json": r#"{"n":3}"#}}));
    assert_eq!(numbers(&site.read("orders", "text=Anna%20M%C3%BCller", ALL)), [0, 2, 3]);
    assert_eq!(numbers(&site.read("orders", &format!("text=anna&{}", search("n < 3")), ALL)), [0, 2]);
}

#[test]
fn consume_prints_only_what_a_search_finds_and_names_what_it_cannot_judge() {
    let (broker, site) = start(&[]);
    site.apply(&[&format!("{ORDERS}[topic.config]\n'retention.ms' = -1")]);
    let shell = Shell::new(broker.http());
    assert!(shell.run("consume orders --where n␣>>␣1", b"").2.contains("the condition is wrong"));
    append(&broker, "orders", vec![(0, batch(Compression::None, (0..2500).map(numbered)))]);
    site.put("orders", "No JSON");
    let (code, out, notes) = shell.run("consume orders --where odd␣==␣1 --values", b"");
    assert_eq!((code, String::from_utf8(out).unwrap().lines().count()), (0, 1250), "{notes}");
    assert!(notes.contains("0:2500 is left out") && notes.contains("1 record could not be checked"), "{notes}");
    assert_eq!(shell.done("consume orders --where n␣>␣6 -n 2 -F %o,"), "7,8,");
    assert_eq!(shell.done("consume orders --search no␣json --values"), "No JSON\n");
    shell.done("topic create names");
    shell.done(r#"produce names {"name":"M\u00fcller"}"#);
    assert!(shell.done("consume names --search müller").contains("Müller"));
    for command in ["consume names", "consume names --search müller --values"] {
        assert!(shell.done(command).contains(r"M\u00fcller"), "{command}");
    }
}

#[test]
fn a_search_counts_what_it_cannot_judge_and_streams_its_progress() {
    let (_broker, site) = start(&[]);
    site.apply(&[ORDERS]);
    [r#"{"n":1}"#, "no JSON", r#"{"n":2}"#, r#"{"n":3}"#].iter().for_each(|text| site.put("orders", text));
    site.post("/v1/topics/orders/produce", &json!({"key": {"text": "${env:PATH}"}, "tombstone": true}));
    let (status, error) = site.ask("GET", &format!("/v1/topics/orders/records?{}", search("n >> 1")), &Value::Null);
    assert!(status == 400 && error["error"].as_str().unwrap().starts_with("the condition is wrong"), "{error}");
    assert_eq!(error["parameter"], "where");
    assert_eq!(values(&site.read("orders", &search("$key == '${env:PATH}'"), ALL)), [""]);

    let path = format!("/v1/topics/orders/records?order=newest&{}", search("n >= 2"));
    let (_, mut events) = site.open(&path, "Accept: text/event-stream\r\n");
    assert_eq!(numbers(&events.next("records")), [3, 2]);
    let progress = events.next("end")["progress"].clone();
    assert_eq!(["scanned", "total", "matched", "skipped"].map(|name| progress[name].as_u64().unwrap()), [5, 5, 2, 1]);
    assert!(progress["skipped_records"][0]["reason"].as_str().unwrap().contains("invalid JSON"), "{progress}");
}

#[test]
fn a_stream_continues_at_its_id_and_ends_with_its_client_or_its_node() {
    let (mut broker, site) = start(&[]);
    site.apply(&[ORDERS]);
    site.put("orders", "old");
    let mut events = site.follow("orders");
    site.put("orders", "first");
    assert_eq!(values(&events.next("records")), ["first"]);
    site.put("orders", "second");
    let path = "/v1/topics/orders/records?from=end&follow=true";
    let (_, mut resumed) = site.open(path, &format!("Last-Event-ID: {}\r\n", events.id));
    assert_eq!(values(&resumed.next("records")), ["second"]);

    let others = Vec::from_iter((2..64).map(|_| site.follow("orders")));
    assert!(site.open(path, "").0.contains(" 503 "));
    drop(others);
    patience::until(|| site.open(path, "").0, |head| head.contains(" 200 "));
    broker.stop();
    assert!(resumed.next("error")["error"].as_str().unwrap().contains("shuts down"));
}

#[test]
fn a_reader_has_its_own_rights_and_its_own_quota() {
    let users = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="admin-password" user_bob="bob-password";"#;
    let (_broker, site) = start(&[
        ("listener.security.protocol.map", "HTTP:SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.http.plain.sasl.jaas.config", users),
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", "User:admin;User:ANONYMOUS"),
    ]);
    let (admin, bob) = (site.of("admin"), site.of("bob"));
    let user = |topic: &str, more: &str| {
        format!("[user]\nname = 'bob'\npassword = false\n{more}[[allow]]\noperation = 'read'\ntopic = '{topic}'\n")
    };
    let own = EVEN.replace("odd == 0", "by == $caller.name");
    admin.apply(&[ORDERS, &own, &user("even", "")]);
    [r#"{"by":"eve"}"#, r#"{"by":"bob"}"#].iter().for_each(|text| admin.put("orders", text));
    assert_eq!(values(&bob.read("even", "", ALL)), [r#"{"by":"bob"}"#]);
    for path in ["orders/records", "orders/records/0/0", "absent/records?limit=0"] {
        assert_eq!(bob.ask("GET", &format!("/v1/topics/{path}"), &Value::Null).0, 403, "{path}");
    }
    assert_eq!(bob.ask("POST", "/v1/topics/even/trial", &json!({"bundle": files(&[&own])})).0, 403);

    let mut events = bob.follow("even");
    admin.apply(&[&user("orders", "quota = { consume-rate = '1KiB' }\n")]);
    assert_eq!(events.next("error")["kind"], "forbidden");
    admin.put("orders", &"x".repeat(200_000));
    bob.read("orders", "", ALL);
    let throttled = bob.get("/v1/topics/orders/records");
    assert!(
        throttled["progress"]["throttled_ms"].as_u64().unwrap() > 0 && throttled["records"] == json!([]),
        "{throttled}"
    );
}

#[test]
fn a_stream_of_any_node_survives_the_death_of_a_leader() {
    let mut cluster = Cluster::start();
    let site = Site(cluster.http(1), String::new());
    site.apply(&[&format!("{ORDERS}replica-assignment = [[2, 3, 1]]")]);
    site.put("orders", "before");
    assert_eq!(values(&site.read("orders", "order=newest", ALL)), ["before"]);
    let mut events = site.follow("orders");
    cluster.kill(2);
    let leader_is = |metadata: &millrace_protocol::messages::MetadataResponse| {
        let orders = metadata.topics.iter().filter(|it| it.name.as_ref().is_some_and(|name| name.as_str() == "orders"));
        metadata.brokers.len() == 2 && orders.flat_map(|it| &it.partitions).all(|it| [1, 3].contains(&it.leader_id.0))
    };
    cluster.wait(1, "another leader", leader_is);
    site.put("orders", "after");
    assert_eq!(values(&events.next("records")), ["after"]);
}

#[test]
fn a_search_finds_json_with_any_spaces_around_its_punctuation() {
    let (_broker, site) = start(&[]);
    site.apply(&["[topic]\nname = 'cities'"]);
    let stored = [r#"{"city":"Oslo","ids":[1,2]}"#, "{\n  \"city\" : \"Oslo\",\n  \"ids\": [ 1, 2 ]\n}"];
    stored.iter().chain(&[r#"{"city":"Os lo","ids":[12]}"#]).for_each(|text| site.put("cities", text));
    for text in [r#""city": "Oslo""#, r#"{"city":"oslo", "ids""#, "[1, 2]"] {
        let query = format!("text={}", millrace_config::client::path_segment(text));
        assert_eq!(values(&site.read("cities", &query, usize::MAX)), stored, "{text}");
    }
}
