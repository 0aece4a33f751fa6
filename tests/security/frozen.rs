//! The data directory of the release `9b67c7eb`, with users, schemas and queues. `tests/clients/frozen.rs` has those of the releases
//! before it, and the rules for all archives.

mod queue;
mod typed;

use std::process::Command;
use std::sync::mpsc::{self, Receiver};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millrace_metadata::MetadataVersion;
use millrace_metadata::security::ScramMechanism::{self, Sha256};
use millrace_protocol::messages::update_features_request::FeatureUpdateKey;
use millrace_protocol::messages::{DescribeDelegationTokenRequest, MetadataRequest, UpdateFeaturesRequest};
use millrace_tests::mock::{Server, reply};
use millrace_tests::node::Node;
use millrace_tests::patience::until;
use millrace_tests::{paths, tools, wire};
use serde_json::{Value, json};

use crate::delegation::creation;
use crate::sasl_client::{FAILED, SaslClient};
use crate::site::Site;

/// Records, offsets and tokens last for a century.
pub const NODE: &str = r#"[config]
"listeners" = "SASL_PLAINTEXT://127.0.0.1:<sasl>,PLAINTEXT://127.0.0.1:<kafka>"
"listener.security.protocol.map" = "SASL_PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,HTTP:SASL_PLAINTEXT"
"sasl.enabled.mechanisms" = "SCRAM-SHA-256,SCRAM-SHA-512"
"authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"super.users" = "User:admin;User:ANONYMOUS"
"delegation.token.secret.key" = "master-secret"
"delegation.token.expiry.time.ms" = 3153600000000
"delegation.token.max.lifetime.ms" = 3153600000000
"log.retention.minutes" = 52560000
"offsets.retention.minutes" = 52560000
"offsets.topic.num.partitions" = 1
"transaction.state.log.num.partitions" = 1
"share.coordinator.state.topic.num.partitions" = 1
"#;

const READERS: &str = "[role]\nname = 'readers'\nconsume = ['public-*']\n\
    [[allow]]\noperation = 'read'\nsubject = '*'";
const BOB: &str = "[user]\nname = 'bob'\nroles = ['readers']\n[[deny]]\noperation = 'all'\ntopic = 'public-secrets'";
const ALICE: &str = "[user]\nname = 'alice'\n[[allow]]\noperation = 'all'\ntopic = 'shop-*'\nconnector = 'hook'\n\
    grant = 'network:127.0.0.1:*'\n";
const SLOW: &str = "limits.time = '5s'\n";

fn router(regions: &str) -> String {
    format!(
        "[topic]\nname = 'shop-in'\n[[plugin]]\nuse = 'route-by-field'\nstage = 'follow'\noutputs = ['shop-out']\n{SLOW}\
         on-fault = 'dead-letter'\nconfig = {{ field = 'region', routes = {{ {regions} }} }}"
    )
}

fn validator(field: &str) -> String {
    format!(
        "[topic]\nname = 'shop-checked'\n[[plugin]]\nuse = 'project-fields'\nstage = 'produce'\n{SLOW}\
         on-fault = 'dead-letter'\nconfig = {{ keep = ['{field}'], missing = 'reject' }}"
    )
}

/// Returns the values of a topic or a view as a user gets them.
fn values(site: &Site, user: &str, topic: &str) -> Vec<Value> {
    let (_, answer) = site.ask(user, &format!("GET /v1/topics/{topic}/records"), &Value::Null);
    let value = |record: &Value| serde_json::from_str(record["value"]["text"].as_str().unwrap()).unwrap();
    answer["records"].as_array().into_iter().flatten().map(value).collect()
}

#[track_caller]
fn await_values(site: &Site, user: &str, topic: &str, expected: &[Value]) {
    until(|| values(site, user, topic), |found| found == expected);
}

fn post(site: &Site, topic: &str, value: &Value) {
    site.ok("admin", &format!("POST /v1/topics/{topic}/records"), value);
}

fn redrive(site: &Site, user: &str, letters: &str) {
    let report = site.ok(user, &format!("POST /v1/topics/{letters}/redrive"), &json!({}));
    assert_eq!(report["records"], 1, "{report}");
}

fn log_in(site: &Site, mechanism: ScramMechanism, login: (&str, &str), extensions: &str) -> (SaslClient, i16) {
    let mut client = SaslClient::connect(site.0.port("sasl"));
    let (_, response) = client.scram(mechanism, login, extensions, str::to_owned);
    (client, response.error_code)
}

/// Starts a web server. Returns the settings with which a sink reaches it, and the bodies of its requests.
fn web_server() -> (Value, Receiver<String>) {
    let (bodies, received) = mpsc::channel();
    let server = Server::start(move |request, _| {
        drop(bodies.send(request.text().to_owned()));
        reply(200, "")
    });
    let url = server.url("/");
    (
        json!({"http.api.url": url, "grants.network": server.address, "http.header.Authorization": "Bearer of-alice"}),
        received,
    )
}

fn fill(site: &Site) {
    let mut anonymous = SaslClient::connect(site.0.port("kafka"));
    ["admin", "alice", "bob"].iter().for_each(|user| anonymous.set_password(user, &format!("{user}-password")));
    site.apply("admin", &[READERS, BOB, ALICE]);
    let token = log_in(site, Sha256, ("bob", "bob-password"), "").0.ask(&creation(":", "User:alice"));
    assert_eq!(token.error_code, 0);

    site.create(&["shop-out", "shop-in-dead-letters", "shop-checked-dead-letters", "public-secrets"]);
    site.apply("alice", &[&router("eu = 'shop-out'"), &validator("id")]);
    ["us", "eu"].iter().for_each(|region| post(site, "shop-in", &json!({"region": region})));
    post(site, "shop-checked", &json!({"name": "no id"}));
    await_values(site, "alice", "shop-out", &[json!({"region": "eu"})]);

    let (mut config, bodies) = web_server();
    (config["connector.class"], config["topics"]) = ("http-sink".into(), "shop-out".into());
    site.ok("alice", "PUT /connectors/hook/config", &config);
    until(|| bodies.try_recv(), Result::is_ok).unwrap();
    until(
        || site.get("alice", "/connectors/hook/offsets"),
        |it| it["offsets"][0]["offset"]["kafka_offset"].as_i64() > Some(0),
    );
    site.ok("alice", "PUT /connectors/hook/stop", &Value::Null);
    until(|| site.get("alice", "/connectors/hook/status"), |it| it["connector"]["state"] == "STOPPED");
    typed::fill(site);
    queue::fill(site);
}

/// Starts a node in the data directory of the archive.
pub fn continue_with_archive() -> Site {
    let (mut node, archive) = (Node::new(), paths::root().join("tests/clients/frozen-11.tar.gz"));
    let tar = |node: &Node, arguments: &[&str]| {
        tools::stdout(
            Command::new("tar").arg("-C").arg(node.dir().join("data")).arg("-f").arg(&archive).args(arguments),
        )
    };
    if !archive.exists() && std::env::var_os("MILLRACE_BLESS").is_some() {
        let mut old = Site(Node::with(NODE));
        fill(&old);
        old.0.stop();
        tar(&old.0, &["-cz", "--owner=0", "--group=0", "--exclude=compiled", "--exclude=.reserve", "."]);
    }
    std::fs::create_dir(node.dir().join("data")).unwrap();
    tar(&node, &["-xz", "--no-same-owner"]);
    node.start(NODE);
    Site(node)
}

fn use_users_and_token(site: &Site) {
    let topics = |mut client: SaslClient| {
        let topics = client.ask(&MetadataRequest::default().with_topics(None)).topics;
        Vec::from_iter(topics.into_iter().map(|topic| topic.name.unwrap().to_string()))
    };
    let of_role = ["public-avro", "public-json", "public-proto"];
    for mechanism in ScramMechanism::ALL {
        assert_eq!(topics(log_in(site, mechanism, ("bob", "bob-password"), "").0), of_role);
    }
    let (mut bob, _) = log_in(site, Sha256, ("bob", "bob-password"), "");
    let token = bob.ask(&DescribeDelegationTokenRequest::default().with_owners(None)).tokens.remove(0);
    let login = (token.token_id.as_str(), &*BASE64_STANDARD.encode(&token.hmac));
    assert_eq!(topics(log_in(site, Sha256, login, ",tokenauth=true").0), of_role);
    site.lacks("bob", "GET /v1/topics/shop-out/records", &Value::Null, "READ on the topic \"shop-out\"");
    assert_eq!(log_in(site, Sha256, ("bob", "alice-password"), "").1, FAILED);
}

fn use_plugins_and_letters(site: &Site) {
    let [eu, us] = ["eu", "us"].map(|region| json!({"region": region}));
    let second = json!({"region": "eu", "number": 2});
    site.apply("admin", &[&format!("{ALICE}[[deny]]\noperation = 'write'\ntopic = 'shop-out'")]);
    post(site, "shop-in", &second);
    site.await_problem("right-missing", "the owner User:alice lacks WRITE on the topic \"shop-out\"");
    let is_kept = site.apply("admin", &[ALICE])["kept"].to_string().contains("deny topic shop-out");
    // Before metadata version 14, nobody knows that a file has set the denial, so only a command removes it.
    assert_eq!(is_kept, site.get("admin", "/v1/versions")["metadata_version"] != MetadataVersion::NEWEST.level());
    if is_kept {
        let denial = json!({"pattern": "any", "principal": "User:alice", "name": "shop-out", "permission": "deny"});
        site.ok("admin", "POST /v1/access", &json!({"remove-acls": [denial]}));
    }
    await_values(site, "alice", "shop-out", &[eu.clone(), second.clone()]);

    // The sink continues after the record that it has sent.
    assert_eq!(site.get("alice", "/connectors/hook/status")["owner"], "User:alice");
    let (address, bodies) = web_server();
    site.ok("alice", "PATCH /connectors/hook/config", &address);
    site.ok("alice", "PUT /connectors/hook/resume", &Value::Null);
    let body = until(|| bodies.try_recv(), Result::is_ok).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&body).unwrap(), second);

    site.apply("alice", &[&router("eu = 'shop-out', us = 'shop-out'"), &validator("name")]);
    redrive(site, "alice", "shop-in-dead-letters");
    await_values(site, "alice", "shop-out", &[eu, second, us]);
    redrive(site, "alice", "shop-checked-dead-letters");
    await_values(site, "alice", "shop-checked", &[json!({"name": "no id"})]);
}

fn use_everything(site: &Site) {
    use_users_and_token(site);
    use_plugins_and_letters(site);
    typed::continue_with(site);
    queue::continue_with(site);
    let changes = values(site, "admin", "__millrace_audit");
    assert!(changes.iter().any(|it| it["action"] == "CreateDelegationToken"), "{changes:?}");
}

#[test]
fn a_node_continues_with_the_data_directory_of_the_third_release() {
    let site = continue_with_archive();
    assert_eq!(site.get("admin", "/v1/versions")["metadata_version"], MetadataVersion::OLDEST.level());
    use_everything(&site);
}

#[test]
fn the_data_of_the_third_release_stays_whole_when_the_metadata_version_rises() {
    let mut site = continue_with_archive();
    let level = MetadataVersion::NEWEST.level();
    let update = FeatureUpdateKey::default().with_feature("millrace.metadata.version".into());
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update.with_max_version_level(level)]);
    assert_eq!(wire::ask(&site.0.address("kafka"), &request).unwrap().error_code, 0);
    site.0.stop();
    site.0.start(NODE);
    assert_eq!(site.get("admin", "/v1/versions")["metadata_version"], level);
    use_everything(&site);
}
