//! The OpenAPI description, and the pages of the lists in it.

use super::{ADMIN, TOKEN, get, send, start};
use millrace_protocol::messages::OffsetCommitRequest;
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::{FindCoordinatorRequest, GroupId, MetadataRequest, TopicName};
use millrace_tests::node::Node;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, paths, patience, tools, wire};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

const TOPICS: [&str; 3] = [
    "[topic]\nname = 'orders'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig = { fields = ['email'] }",
    "[topic]\nname = 'Payments'\npartitions = 2",
    "[topic]\nname = 'spare'",
];

/// Starts a node with topics, a group, a schema, a connector, an ACL and a quota. Its connectors can reach only one directory.
fn furnished(dir: &tempfile::TempDir) -> Node {
    let dir = dir.path();
    let node = start(&format!(
        "[connectors]\nnetwork = []\nlisten = []\nenv = []\nsecrets = []\nread = []\nwrite = [{dir:?}]\n\
         [config]\n'offsets.topic.num.partitions' = 1\n'transaction.state.log.num.partitions' = 1"
    ));
    let post = |path: &str, body| send(node.port("http"), &format!("POST {path}"), &[ADMIN], &body).json();
    let files = TOPICS.iter().enumerate().map(|(at, text)| json!({"file": format!("{at}.toml"), "text": text}));
    post("/v1/apply", json!({"files": Vec::from_iter(files)}));
    post("/v1/topics/orders/records", json!({"email": "one@example.com"}));
    for name in ["orders", "spare"] {
        post(&format!("/subjects/{name}/versions"), json!({"schema": "\"string\""}));
        let rule =
            json!({"principal": format!("User:{name}"), "host": "*", "operation": "read", "permission": "allow"});
        post(
            "/v1/access",
            json!({"add-acls": [{"resource": "topic", "pattern": "literal", "name": "a", "rule": rule}]}),
        );
        let quota = json!({"entity": {"user": {"named": name}}, "set": {"producer_byte_rate": 1e6}});
        post("/v1/access", json!({"set-quotas": quota}));
    }
    let config =
        json!({"connector.class": "file-sink", "topics": "orders", "file": dir.join("out"), "grants.write": dir});
    post("/connectors", json!({"name": "orders", "config": config}));
    commit(&node.address("kafka"));
    node
}

/// Commits an offset of the group `orders`.
fn commit(address: &str) {
    let topics = wire::ask(address, &MetadataRequest::default().with_topics(None)).unwrap().topics;
    let id = topics.iter().find(|it| it.name.as_ref().is_some_and(|name| name.as_str() == "orders")).unwrap().topic_id;
    let topic = OffsetCommitRequestTopic::default().with_name(TopicName("orders".into())).with_topic_id(id);
    let topic = topic.with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let request = OffsetCommitRequest::default().with_group_id(GroupId("orders".into())).with_topics(vec![topic]);
    wire::ask(address, &FindCoordinatorRequest::default().with_coordinator_keys(vec!["orders".into()])).unwrap();
    patience::until(|| wire::ask(address, &request).unwrap().topics[0].partitions[0].error_code, |code| *code == 0);
}

fn lists_are_paged(port: u16) {
    let entries = |path: &str| {
        let response = get(port, path, &[ADMIN]);
        let body = response.json();
        let list = ["problems", "attachments"].iter().find_map(|key| body.get(key)).unwrap_or(&body);
        let entries = list.as_array().cloned().unwrap_or_else(|| list.as_object().unwrap().values().cloned().collect());
        (entries, response.header("x-total-count").parse::<usize>().unwrap())
    };
    for path in ["/v1/topics", "/v1/plugins", "/v1/acls", "/v1/quotas", "/subjects"] {
        let (all, total) = entries(path);
        assert!(total == all.len() && total > 1, "{path}");
        assert_eq!(entries(&format!("{path}?offset=1&limit=1")).0, all[1..2], "{path}");
        assert_eq!(entries(&format!("{path}?limit=1")).0.len(), 1, "{path}");
    }
    for (path, total) in [
        ("/v1/topics?search=paym", 1),
        ("/v1/plugins?search=MASK", 1),
        ("/v1/acls?search=user:spare", 1),
        ("/v1/quotas?search=spa", 1),
        ("/subjects?search=ORD", 1),
        ("/v1/usage?search=mask", 1),
        ("/v1/attachments?search=mask", 1),
        ("/connectors?search=ord", 1),
        ("/connectors?expand=status&expand=info", 1),
        ("/connectors?expand=status&search=none", 0),
        ("/v1/problems?scope=node&search=none", 0),
    ] {
        let (found, counted) = entries(path);
        assert_eq!((found.len(), counted), (total, total), "{path}");
        assert_eq!(entries(&format!("{path}&offset=1")), (Vec::new(), total), "{path}");
    }
    assert_eq!(
        ["/v1/topics?limit=-1", "/v1/problems?scop=node"].map(|path| get(port, path, &[ADMIN]).status),
        [400; 2]
    );
}

#[test]
fn lists_have_pages_and_the_description_is_complete() {
    let dir = tempfile::tempdir().unwrap();
    let node = furnished(&dir);
    lists_are_paged(node.port("http"));
    let description = get(node.port("http"), "/v1/openapi.json", &[ADMIN]).json();
    for reference in description.to_string().split("\"$ref\":\"#").skip(1).map(|it| it.split('"').next().unwrap()) {
        assert!(description.pointer(reference).is_some(), "{reference}");
    }
    let mut ids = BTreeSet::new();
    for operation in description["paths"].as_object().unwrap().values().flat_map(|it| it.as_object().unwrap().values())
    {
        assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{operation}");
    }
    // A field with a default is optional only in a request.
    let required = |name: &str| description["components"]["schemas"][name].get("required").cloned();
    assert_eq!(required("QuotaEntity"), Some(json!(["user", "client-id", "ip"])));
    assert_eq!(required("QuotaEntityInput"), None::<Value>);
    let schemas = &description["components"]["schemas"];
    assert_eq!(schemas["ReceiveRequest"]["properties"]["max_jobs"]["minimum"], 1);
    assert_eq!(schemas["ReleaseRequest"]["properties"]["receipts"]["maxItems"], 1000);
}

/// Fails if a response has the status 500 or contradicts the description.
fn schemathesis(arguments: &[&str]) {
    let python = tools::schemathesis();
    let (dir, own) = (tempfile::tempdir().unwrap(), paths::root().join("tests/api/port"));
    let node = furnished(&dir);
    let mut command = Command::new(python.with_file_name("schemathesis"));
    command.arg("--config-file").arg(own.join("schemathesis.toml")).arg("run").args(arguments);
    command.arg(format!("http://{}/v1/openapi.json", node.address("http")));
    command.args(["--header", &format!("Authorization: Bearer {TOKEN}")]).current_dir(&dir);
    command.env("SCHEMATHESIS_HOOKS", own.join("hooks.py")).env("PYTHONDONTWRITEBYTECODE", "1").env("NO_PROXY", "*");
    eprintln!("{}", tools::stdout(&mut command));
    assert!(!node.log().contains("panicked"));
}

#[needs(python)]
#[test]
fn schemathesis_finds_no_contradiction() {
    schemathesis(&["--seed", "1", "--phases", "fuzzing", "--max-examples", extent::pick("1", "5"), "--no-shrink"]);
}

#[test]
#[ignore = "run by .ci/campaign api: it takes minutes"]
fn schemathesis_finds_none_in_a_long_run() {
    let seed = Seed::from_environment("schemathesis").number().to_string();
    let seconds = std::env::var("MILLRACE_SECONDS").unwrap_or_else(|_| "600".to_owned());
    schemathesis(&["--seed", &seed, "--phases", "coverage,fuzzing", "--max-time", &seconds]);
}
