//! Secrets in the config of a connector, and the permissions of the files that can have secrets.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_tests::node::Node;
use millrace_tests::{broker, ports, tools};
use serde_json::json;

use crate::site::{Site, files};

#[test]
fn the_keys_in_the_headers_and_the_url_of_a_sink_are_hidden_and_survive_a_round_trip() {
    let (site, address) = (Site::start(), format!("127.0.0.1:{}", ports::free()));
    // The topic stays empty, so the sink sends nothing.
    site.create(&["orders"]);
    let config = json!({
        "connector.class": "http-sink", "topics": "orders", "grants.network": address,
        "http.api.url": format!("http://{address}/?api_key=SEKRET-1"), "http.header.Authorization": "Bearer SEKRET-2",
        "http.header.X-Api-Key": "SEKRET-3", "http.header.Accept": "text/plain",
        "http.header.X-Authkey": "SEKRET-4",
    });
    let answer = site.ok("admin", "PUT /connectors/hook/config", &config);
    assert!(
        answer["config"]["http.header.Accept"] == "text/plain" && !answer.to_string().contains("SEKRET"),
        "{answer}"
    );
    for path in ["/connectors?expand=info", "/connectors/hook/tasks", "/v1/export", "/v1/metadata", "/v1/flow"] {
        let answer = site.get("admin", path).to_string();
        assert!(!answer.contains("SEKRET"), "{path}: {answer}");
    }

    let mut shown = answer["config"].clone();
    shown.as_object_mut().unwrap().remove("name");
    let (status, copy) = site.ask("admin", "PUT /connectors/copy/config", &shown);
    assert!(status == 400 && copy.to_string().contains("give the value itself"), "{copy}");
    shown["http.api.url"] = json!(format!("http://{address}/elsewhere"));
    let (status, moved) = site.ask("admin", "PUT /connectors/hook/config", &shown);
    assert!(status == 400 && moved.to_string().contains("because http.api.url changes"), "{moved}");

    // A change would make Alice the owner.
    site.grant("alice", &["all connector hook", "read topic orders", "all grant *"]);
    site.ok("alice", "PUT /connectors/hook/config", &site.get("alice", "/connectors/hook/config"));
    assert_eq!(site.get("alice", "/connectors/hook/status")["owner"], "User:admin");
    let export = site.get("alice", "/v1/export")["bundle"]["files"].take();
    let file = export.as_array().unwrap().iter().find(|it| it["file"] == "connector-hook.toml").unwrap();
    assert_eq!(site.ok("alice", "POST /v1/plan", &files(&[file["text"].as_str().unwrap()]))["differences"], json!([]));
}

/// Returns the files and directories at and below a path that others than their owner may use.
fn open_to_others(path: &Path) -> Vec<PathBuf> {
    let below = path.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path());
    // The machine code of plugins has no secret.
    let mut open = Vec::from_iter(below.filter(|it| !it.ends_with("compiled")).flat_map(|it| open_to_others(&it)));
    open.extend((path.metadata().unwrap().permissions().mode() & 0o077 != 0).then(|| path.to_owned()));
    open
}

#[test]
fn a_data_directory_and_an_export_belong_to_their_owner_alone() {
    let mut node = Node::with("listen = '127.0.0.1:<kafka>'");
    let (http, export) = (node.address("http"), node.dir().join("export"));
    let run = |words: &[&str]| tools::stdout(Command::new(broker::millrace()).args(words).args(["--broker", &http]));
    run(&["topic", "create", "orders"]);
    run(&["produce", "orders", "private"]);
    run(&["export", export.to_str().unwrap()]);
    node.stop();
    assert!(export.join("topic-orders.toml").exists() && node.dir().join("data/cluster/journal").exists());
    assert_eq!([open_to_others(&node.dir().join("data")), open_to_others(&export)].concat(), Vec::<PathBuf>::new());
}
