//! The files that describe a running cluster.

use std::fs;

use millrace_secrets::withheld::PLACEHOLDER;
use serde_json::{Value, json};

use crate::admin::{broker, bundle, done, get, ok, refused, run, with_removals};

const SECRET: &str = "0123456789abcdef-secret";

const ORDERS: &str = r#"
[topic]
name = "Orders"
partitions = 2
config = { "retention.ms" = 7000000, "cleanup.policy" = "delete" }
[[plugin]]
path = "own.wasm"
stage = "produce"
on-fault = "dead-letter"
dead-letter-topic = "letters"
config = { fields = ["email"], with = { hash = "0123456789abcdef-secret" } }
limits = { memory = "8MiB", time = "1s", failures = 3 }
[[plugin]]
use = "set-key"
stage = "follow"
from = "2026-01-02T03:04"
rate = 500
config = { field = "id" }
[[plugin]]
use = "count-by-window"
name = "once"
stage = "follow"
outputs = ["out"]
state = "1MiB"
partitions = 3
idle-timeout = "90s"
config = { window = { tumbling = "1d", grace = "1m" } }
[[queue]]
group = "workers/1"
from = "90m"
lock = "20s"
deliveries = 3
backoff = "1500ms"
committed-only = true
dead-letter-topic = "dlq.orders"
"#;

const OTHERS: [&str; 8] = [
    "[topic]\nname = 'orders'",
    "[topic]\nname = 'out'",
    "[topic]\nname = 'letters'",
    "[topic]\nname = 'public'\nkind = 'view'\nof = 'out'\n[[plugin]]\npath = 'own.wasm'\nstage = 'fetch'\n\
     config = { fields = ['a'], with = { hash = '${env:PATH}' } }",
    "[[schema]]\nsubject = 'a/..'\npath = 'address.avsc'\n[[schema]]\nsubject = 'person'\npath = 'person.avsc'\n\
     compatibility = 'full'\nreferences = [{ name = 'Address', subject = 'a/..' }]",
    "[user]\nname = '../shop'\nroles = ['readers']\nproduce = ['out', 'logs-*']\nquota = { produce-rate = '10MiB' }\n\
     [[deny]]\noperation = 'alter'\ncluster = true\nhost = '10.0.0.0/8'",
    "[role]\nname = 'readers'\nconsume = ['*']\ngroups = ['billing']",
    "[quota]\nuser = '*'\nclient-id = 'batch'\nrequest-percentage = 12.5",
];

/// A sink whose port is free, so it does not run.
const SINK: &str = "[connector]\nname = 'cache'\nuse = 'redis-sink'\n[connector.config]\ntopics = 'out'\n\
    'redis.type' = 'string'\n'redis.host' = '127.0.0.1'\n'redis.port' = PORT\n'redis.password' = '0123456789abcdef-secret'\n\
    [connector.grants]\nnetwork = ['127.0.0.1:PORT']\n\
    [[transform]]\npath = 'own.wasm'\nconfig = { fields = ['a'] }\nunless = { path = 'filter.wasm', config = { where = 'id == 1' } }";

/// Returns a built-in component with a custom section, so that it has another hash.
fn own_component(name: &str) -> Vec<u8> {
    let builtin = millrace_builtins::builtins().iter().find(|it| it.name == name).unwrap();
    [builtin.component, b"\0\x04\x03own"].concat()
}

#[test]
fn an_export_has_no_difference_and_makes_a_cluster_with_the_same_export() {
    let (source, empty, dir) = (broker(&[]), broker(&[]), tempfile::tempdir().unwrap());
    let (port, path) = (source.http(), dir.path().to_str().unwrap());
    let sink = SINK.replace("PORT", &millrace_tests::ports::free().to_string());
    let record =
        |name: &str, field: &str| json!({"type": "record", "name": name, "fields": [{"name": "a", "type": field}]});
    let write = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
    OTHERS
        .iter()
        .chain(&[ORDERS, &sink])
        .enumerate()
        .for_each(|(at, text)| write(&format!("{at}.toml"), text.as_bytes()));
    write("own.wasm", &own_component("mask-fields"));
    write("filter.wasm", &own_component("filter-fields"));
    write("address.avsc", record("Address", "string").to_string().as_bytes());
    write("person.avsc", record("Person", "Address").to_string().as_bytes());
    apply(port, path);
    let class = json!({"connector.class": "FileStreamSink", "topics": "out", "file": format!("{path}/out"), "grants.write": path});
    ok(port, "PUT /connectors/over%20rest/config", &class);

    let said = done(port, &format!("export {path}/export"));
    assert!(said.contains("redis.password has a secret") && said.contains("config has a secret"), "{said}");
    let export = get(port, "/v1/export")["bundle"].clone();
    assert!(!export.to_string().contains(SECRET) && export.to_string().contains("${env:PATH}"), "{export}");
    assert_eq!(export["files"].as_array().unwrap().len(), 13, "{said}");
    assert_eq!(run(port, &format!("plan {path}/export")).1, "no differences\n");
    let (succeeded, _, said) = run(empty.http(), &format!("apply {path}/export"));
    assert!(!succeeded && said.contains("stands for a secret that was not exported"), "{said}");

    for file in export["files"].as_array().unwrap() {
        let filled = file["text"].as_str().unwrap().replace(PLACEHOLDER, SECRET);
        write(&format!("export/{}", file["file"].as_str().unwrap()), filled.as_bytes());
    }
    apply(empty.http(), &format!("{path}/export"));
    assert_eq!(get(empty.http(), "/v1/export")["bundle"], export);

    let (succeeded, _, said) = run(port, &format!("export {path}/export"));
    assert!(!succeeded && said.contains("connector-cache.toml") && said.contains("--force"), "{said}");
    done(port, &format!("export {path}/export --force"));
    let cache = fs::read_to_string(dir.path().join("export/connector-cache.toml")).unwrap();
    write("export/connector-cache.toml", cache.replace("\"127.0.0.1\"", "\"localhost\"").as_bytes());
    let (succeeded, _, said) = run(port, &format!("plan {path}/export"));
    assert!(!succeeded && said.contains("redis.host changes"), "{said}");
}

/// Applies a directory. Its connectors need not run.
#[track_caller]
fn apply(port: u16, dir: &str) {
    let (succeeded, out, err) = run(port, &format!("apply {dir}"));
    assert!(succeeded || err.contains("the files are applied, but not all connectors run"), "{out}{err}");
}

#[test]
fn the_edited_file_of_a_topic_keeps_its_secret_only_for_the_same_component() {
    let broker = broker(&[]);
    let port = broker.http();
    let file = |field: &str| {
        let config = format!("{{ fields = ['{field}'], with = {{ hash = '{SECRET}' }} }}");
        format!("[topic]\nname = 'orders'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig = {config}")
    };
    ok(port, "POST /v1/apply", &bundle(&[&file("email")]));
    let export = get(port, "/v1/topics/orders/file");
    let text = export["bundle"]["files"][0]["text"].as_str().unwrap();
    assert!(text.contains(PLACEHOLDER) && !text.contains(SECRET), "{text}");
    ok(port, "POST /v1/apply", &with_removals(&[&text.replace("email", "card")]));
    assert_eq!(ok(port, "POST /v1/plan", &bundle(&[&file("card")]))["differences"], json!([]));
    for (old, new) in [("mask-fields", "hash-fields"), ("\"orders\"", "\"other\""), ("hash =", "text =")] {
        refused(port, "POST /v1/apply", &bundle(&[&text.replace(old, new)]), 422, "stands for a secret");
    }
    refused(port, "GET /v1/topics/absent/file", &Value::Null, 404, "there is no topic absent");
}
