//! The broker's side of the four kinds of hooks. Their plugins only pass the questions to the test (`relay`).

use std::process::Command;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest, MetadataRequest, TopicName,
};
use millrace_tests::mock::{Server, reply};
use millrace_tests::node::Node;
use millrace_tests::{patience, tools};
use serde_json::{Value, json};

use crate::relay::{Relay, SILENCE};
use crate::sasl_client::{FAILED, SaslClient, text};
use crate::site::{Site, basic, files, node_file, numbers_in, send};
use crate::tls;

const POLICY_VIOLATION: i16 = 44;
const REQUEST_TIMED_OUT: i16 = 7;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
/// A short wait for the tests with a silent server. A slow machine can exceed it too, so these tests repeat what must succeed.
const IMPATIENT: &str = "limits = { wait = '1s', time = '200ms' }";

/// Returns a site whose listener `sasl` has its users, too.
fn site() -> Site {
    let file = node_file("", "")
        .replace("listener.name.http.plain.sasl.jaas.config", "listener.name.sasl_plaintext.plain.sasl.jaas.config");
    let of_http = node_file("", "").lines().find(|line| line.contains("jaas")).unwrap().to_owned();
    let listeners = "'listeners' = 'PLAINTEXT://127.0.0.1:<kafka>,SASL_PLAINTEXT://127.0.0.1:<sasl>'";
    let file = file
        .replace("listen = \"127.0.0.1:<kafka>\"", "")
        .replace("\"HTTP:SASL_PLAINTEXT\"", "'HTTP:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT'");
    Site(Node::with(&format!("{file}{of_http}\n{listeners}\n")))
}

fn client(site: &Site, user: &str) -> SaslClient {
    SaslClient::of_user(site.0.port("sasl"), user, &format!("{user}-password"))
}

fn name(topic: &str) -> TopicName {
    TopicName(text(topic))
}

/// Returns the error code and the message for each topic.
fn create(client: &mut SaslClient, topics: &[(&str, i32)]) -> Vec<(i16, String)> {
    let topic = |&(topic, partitions): &(&str, i32)| {
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(partitions).with_replication_factor(1)
    };
    let request =
        CreateTopicsRequest::default().with_topics(topics.iter().map(topic).collect()).with_timeout_ms(30_000);
    let results = client.ask(&request).topics.into_iter();
    results.map(|result| (result.error_code, result.error_message.unwrap_or_default().to_string())).collect()
}

/// Returns the error code of a topic, or `None` if the broker closes the connection.
fn describe(client: &mut SaslClient, topic: &str, creates: bool) -> Option<i16> {
    let topics = vec![MetadataRequestTopic::default().with_name(Some(name(topic)))];
    let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(creates);
    Some(client.try_ask(12, &request)?.topics[0].error_code)
}

fn http_sink(server: &Server, topic: &str) -> Value {
    let url = server.url("/");
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    json!({"connector.class": "http-sink", "topics": topic, "http.api.url": url, "grants.network": address})
}

fn refuse_if(condition: bool, reason: &str) -> String {
    if condition { json!({"refuse": reason}) } else { Value::Null }.to_string()
}

#[test]
fn an_admit_hook_is_asked_on_every_route_and_not_for_super_users() {
    let site = site();
    site.create(&["orders"]);
    site.grant("alice", &["all topic *", "all cluster", "all connector *", "all plugin *"]);
    let relay = Relay::start(|_| refuse_if(true, "ask the platform team"));
    relay.attach(&site.0, "admit", "rules", "");
    let mut alice = client(&site, "alice");

    let refusal = "the hook rules refuses to create the topic new: ask the platform team";
    assert_eq!(create(&mut alice, &[("new", 2)]), [(POLICY_VIOLATION, refusal.to_owned())]);
    let question = relay.take_questions().remove(0);
    assert_eq!(
        question["client"],
        json!({"principal": "User:alice", "name": "alice", "groups": [], "host": "127.0.0.1"})
    );
    assert_eq!(question["totals"], json!({"": {"topics": 2, "partitions": 3}}));
    assert_eq!(question["topic"]["defaults"]["retention.ms"], "604800000");
    assert_eq!(describe(&mut alice, "new", true), Some(POLICY_VIOLATION));
    patience::until(|| site.0.log(), |log| log.contains(r#"action="Create" subject="Topic:new" enforced=true"#));
    assert!(site.0.log().contains("the hook rules refuses it"));

    for validate_only in [true, false] {
        let more = CreatePartitionsTopic::default().with_name(name("orders")).with_count(2).with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![more]).with_timeout_ms(30_000);
        assert_eq!(alice.ask(&request.with_validate_only(validate_only)).results[0].error_code, POLICY_VIOLATION);
        let config = AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("5")));
        let resource = AlterConfigsResource::default().with_resource_type(2).with_resource_name(text("orders"));
        let request =
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
        assert_eq!(alice.ask(&request.with_validate_only(validate_only)).responses[0].error_code, POLICY_VIOLATION);
    }
    let question = relay.take_questions().pop().unwrap();
    let configs = [&question["before"]["config"], &question["topic"]["config"]];
    assert_eq!((&question["action"], configs), (&json!("change"), [&json!({}), &json!({"retention.ms": "5"})]));
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![name("orders")]).with_timeout_ms(30_000);
    assert_eq!(alice.try_ask(5, &delete).unwrap().responses[0].error_code, POLICY_VIOLATION);

    let new = files(&["[topic]\nname = 'new'"]);
    let masked = files(&[
        "[topic]\nname = 'orders'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig = { fields = ['email'] }",
    ]);
    for (route, body) in [
        ("POST /v1/topics", &json!({"name": "new"})),
        ("DELETE /v1/topics/orders", &Value::Null),
        ("POST /v1/plan", &new),
        ("POST /v1/apply", &new),
        ("POST /v1/apply", &masked),
    ] {
        let (status, answer) = site.ask("alice", route, body);
        assert!(
            (400..500).contains(&status) && answer.to_string().contains("ask the platform team"),
            "{route}: {status} {answer}"
        );
    }
    assert_eq!(
        site.get("admin", "/v1/topics").as_array().unwrap().iter().filter(|topic| topic["name"] == "new").count(),
        0
    );

    relay.take_questions();
    assert_eq!(create(&mut client(&site, "admin"), &[("new", 1)])[0].0, 0);
    site.ok("admin", "POST /v1/apply", &masked);
    assert_eq!(relay.take_questions(), Vec::<Value>::new());

    // Only the config of a plugin differs.
    let other_mask = masked["files"][0]["text"].as_str().unwrap().replace("'email'", "'email', 'phone'");
    assert!(
        site.ask("alice", "POST /v1/apply", &files(&[&other_mask])).1.to_string().contains("ask the platform team")
    );
}

#[test]
fn an_admit_hook_counts_the_earlier_topics_of_a_request_and_its_failure_is_retriable() {
    let site = site();
    site.grant("alice", &["all topic *"]);
    let relay =
        Relay::start(|question| refuse_if(question["totals"]["sales."]["partitions"].as_u64() > Some(4), "too many"));
    relay.attach(&site.0, "admit", "rules", "");
    let mut alice = client(&site, "alice");
    let results = create(&mut alice, &[("sales.a", 3), ("sales.b", 2), ("sales.c", 1), ("other", 9)]);
    assert_eq!(Vec::from_iter(results.iter().map(|result| result.0)), [0, POLICY_VIOLATION, 0, 0]);

    relay.answer(|_| "true".to_owned());
    assert_eq!(create(&mut alice, &[("next", 1)])[0].0, REQUEST_TIMED_OUT);
    assert_eq!(site.ask("alice", "POST /v1/topics", &json!({"name": "next"})).0, 503);
    assert_eq!(site.ask("alice", "POST /v1/apply", &files(&["[topic]\nname = 'next'"])).0, 503);
    site.await_problem("hook-failed", "its answer must be null or");
    relay.answer(|_| "null".to_owned());
    patience::until(|| create(&mut alice, &[("next", 1)]), |results| results[0].0 == 0);
}

/// Knows Ada by a password, by a token, and under any spelling of her name.
#[test]
fn the_simultaneous_requests_of_a_user_do_not_exceed_a_limit_together() {
    let site = site();
    site.grant("alice", &["all topic *"]);
    let relay =
        Relay::start(|question| refuse_if(question["totals"]["sales."]["topics"].as_u64() > Some(3), "too many"));
    relay.attach(&site.0, "admit", "rules", "");
    let clients = Vec::from_iter((0..12).map(|_| client(&site, "alice")));
    let together = std::sync::Barrier::new(clients.len());
    std::thread::scope(|scope| {
        for (number, mut alice) in clients.into_iter().enumerate() {
            let together = &together;
            scope.spawn(move || {
                let topic = format!("sales.{number}");
                together.wait();
                if number % 2 == 0 {
                    patience::until(|| create(&mut alice, &[(&topic, 1)])[0].0, |code| *code != REQUEST_TIMED_OUT);
                } else {
                    let is_decided = |code: &Option<i16>| matches!(code, Some(0 | POLICY_VIOLATION));
                    patience::until(|| describe(&mut alice, &topic, true), is_decided);
                }
            });
        }
    });
    assert_eq!(site.get("admin", "/v1/topics").to_string().matches(r#""name":"sales."#).count(), 3);
}

#[test]
fn a_mirror_asks_before_it_gives_a_copy_configs_or_partitions() {
    let (here, there) = (site(), Site(Node::with("listen = '127.0.0.1:<kafka>'")));
    there.apply("admin", &["[topic]\nname = 'in'\nconfig = { 'retention.ms' = -1 }"]);
    there.post("in", 1);
    let address = there.0.address("kafka");
    here.grant("alice", &["all connector *", &format!("write grant network:{address}"), "all topic *"]);
    let relay = Relay::start(|question| refuse_if(question["topic"]["config"]["retention.ms"] == "-1", "too long"));
    relay.attach(&here.0, "admit", "rules", "");
    let config = json!({
        "connector.class": "mirror", "source.cluster.bootstrap.servers": address, "grants.network": address,
        "replication.policy.class": "IdentityReplicationPolicy", "topics": "in", "refresh.topics.interval.seconds": "1",
    });
    here.ok("alice", "POST /connectors", &json!({"name": "in", "config": config}));
    here.await_problem("task-failed", "too long");
    relay.answer(|question| refuse_if(question["topic"]["partitions"] != 1, "too many"));
    here.await_numbers("in", &[1]);
    there.ok("admin", "POST /v1/topics/in/partitions", &json!({"total": 2}));
    here.await_problem("task-failed", "too many");
}

#[test]
fn no_partition_of_a_refused_reassignment_gets_its_replicas() {
    use kafka_protocol::messages::AlterPartitionReassignmentsRequest;
    use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let cluster = millrace_tests::cluster::Cluster::start();
    let relay = Relay::start(|question| refuse_if(question["topic"]["replicas"] != 1, "too many"));
    relay.attach_at(cluster.http(1), "admit", "rules", "");
    let mut anonymous = SaslClient::connect(cluster.port(1));
    assert_eq!(create(&mut anonymous, &[("orders", 2)])[0].0, 0);
    let to_all = |index| {
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(Some([1, 2, 3].map(Into::into).into()))
    };
    let topic = ReassignableTopic::default().with_name(name("orders")).with_partitions([0, 1].map(to_all).into());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    let results = anonymous.ask(&request).responses.remove(0).partitions;
    assert_eq!([results[0].error_code, results[1].error_code], [POLICY_VIOLATION; 2]);
}

#[test]
fn a_refused_deletion_is_asked_about_once() {
    let site = site();
    site.create(&["kept", "deleted"]);
    site.grant("alice", &["all topic *"]);
    let relay = Relay::start(|question| refuse_if(question["topic"]["name"] == "kept", "it stays"));
    relay.attach(&site.0, "admit", "rules", "");
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![name("kept"), name("deleted")]);
    let results = client(&site, "alice").try_ask(5, &delete.with_timeout_ms(30_000)).unwrap().responses;
    assert_eq!([results[0].error_code, results[1].error_code], [POLICY_VIOLATION, 0]);
    assert_eq!(relay.take_questions().len(), 2);
}

#[test]
fn a_wrong_or_missing_grant_is_named_by_the_key_of_the_hook_file() {
    let site = site();
    site.grant("alice", &["all topic *"]);
    let relay = Relay::start(|_| "null".to_owned());
    relay.attach(&site.0, "admit", "rules", "");
    let address = site.get("admin", "/v1/hooks")[0]["network"][0].clone();
    let file =
        |more| format!("[hook]\nname = 'rules'\nuse = 'relay-admit'\nconfig = {{ address = {address} }}\n{more}");
    let refusal = site.ask("admin", "POST /v1/apply", &files(&[&file("network = ['no address']")])).1;
    assert_eq!((&refusal["problems"][0]["line"], &refusal["problems"][0]["key"]), (&json!(5), &json!("hook.network")));
    site.apply("admin", &[&file("")]);
    assert_eq!(create(&mut client(&site, "alice"), &[("new", 1)])[0].0, REQUEST_TIMED_OUT);
    site.await_problem("hook-failed", "`network` in the hook file does not have");
}

fn directory(question: &Value) -> String {
    let user = question["user"].as_str().map(str::to_lowercase);
    match (user.as_deref(), &question["password"], &question["token"]) {
        (Some(name), password, _) if password == "of-the-directory" => json!({"name": name, "groups": ["sales"]}),
        (Some("ada"), ..) => json!({"refuse": "wrong password"}),
        (None, _, token) if token == "of-ada" => json!({"name": "ada", "groups": ["sales"]}),
        _ => Value::Null,
    }
    .to_string()
}

/// Returns the client unless the broker closes the connection, and otherwise the error code.
fn log_in(site: &Site, user: &str, password: &str) -> Result<SaslClient, Option<i16>> {
    use kafka_protocol::messages::SaslAuthenticateRequest;
    let mut client = SaslClient::connect(site.0.port("sasl"));
    assert_eq!(client.handshake("PLAIN"), 0);
    let request = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into());
    match client.try_ask(2, &request).map(|response| response.error_code) {
        Some(0) => Ok(client),
        other => Err(other),
    }
}

#[test]
fn an_authenticate_hook_gives_users_and_groups_on_both_ports_but_none_of_the_brokers_own() {
    let site = site();
    site.create(&["orders", "payments"]);
    site.apply("admin", &["[role]\nname = 'sales'\n[[allow]]\noperation = 'describe'\ntopic = 'orders'"]);
    let relay = Relay::start(directory);
    relay.attach(&site.0, "authenticate", "directory", "");

    let mut ada = log_in(&site, "ADA", "of-the-directory").unwrap();
    assert_eq!(
        ["orders", "payments"].map(|topic| describe(&mut ada, topic, false)),
        [Some(0), Some(TOPIC_AUTHORIZATION_FAILED)]
    );
    let expected = json!({"kind": "password", "user": "ADA", "password": "of-the-directory", "listener": "SASL_PLAINTEXT", "host": "127.0.0.1"});
    assert_eq!(relay.take_questions(), [expected]);
    for credentials in [basic("ada", "of-the-directory"), "Authorization: Bearer of-ada\r\n".to_owned()] {
        let (status, _, body) = send(&site.0, "GET /v1/topics", &credentials, "");
        assert!(status == 200 && body.contains("orders") && !body.contains("payments"), "{status} {body}");
    }
    for credentials in [basic("ada", "guess"), basic("ada", ""), "Authorization: Bearer guess\r\n".to_owned()] {
        assert_eq!(send(&site.0, "GET /v1/topics", &credentials, "").0, 401);
    }
    for user in ["admin", "Admin", "alice", "ALICE"] {
        assert_eq!(log_in(&site, user, "of-the-directory").err(), Some(Some(FAILED)), "{user}");
    }
    relay.take_questions();
    assert!(client(&site, "alice").is_served());
    assert!(relay.take_questions().iter().all(|question| question["user"] != "alice"));
}

#[test]
fn a_login_by_a_hook_ends_with_a_revocation_and_with_an_outage_and_then_works_again() {
    let site = site();
    let relay = Relay::start(directory);
    relay.attach(&site.0, "authenticate", "directory", &format!("cache = '1s'\n{IMPATIENT}"));
    let connect = || {
        patience::within(patience::PATIENCE, || log_in(&site, "ada", "of-the-directory").ok(), Option::is_some)
            .ok()
            .unwrap()
            .unwrap()
    };
    let answers: [&str; 4] = [r#"{"refuse": "locked"}"#, r#"{"name": "ada", "groups": []}"#, SILENCE, "quote"];
    for answer in answers {
        relay.answer(directory);
        let mut ada = connect();
        relay.answer(move |_| answer.to_owned());
        assert!(ada.0.is_closed(), "{answer}");
    }
    // Clients give up at an error code, and try again when the connection is closed.
    assert_eq!(log_in(&site, "ben", "of-the-directory").err(), Some(None));
    assert_eq!(send(&site.0, "GET /v1/topics", &basic("ben", "of-the-directory"), "").0, 503);
    site.await_problem("hook-failed", "cannot decide");
    assert!(client(&site, "alice").is_served());
    assert!(!(site.get("admin", "/v1/problems").to_string() + &site.0.log()).contains("of-the-directory"));
    relay.answer(directory);
    assert!(connect().is_served());
}

/// Gives each user the topics that begin with its name.
#[test]
fn a_login_that_waits_does_not_hold_up_the_others_of_its_address() {
    let site = site();
    let (asked, is_asked) = std::sync::mpsc::channel();
    let relay = Relay::start(move |question| match question["user"] == "slow" {
        true => asked.send(()).map(|()| SILENCE.to_owned()).unwrap_or_default(),
        false => directory(question),
    });
    relay.attach(&site.0, "authenticate", "directory", "limits = { wait = '60s' }");
    let port = site.0.port("sasl");
    std::thread::spawn(move || {
        let mut client = SaslClient::connect(port);
        client.handshake("PLAIN");
        let request =
            kafka_protocol::messages::SaslAuthenticateRequest::default().with_auth_bytes("\0slow\0any".into());
        client.try_ask(2, &request)
    });
    is_asked.recv().unwrap();
    for user in ["ada", "adb", "adc", "add"] {
        assert!(log_in(&site, user, "of-the-directory").is_ok(), "{user}");
    }
    assert!(!site.get("admin", "/v1/problems").to_string().contains("hook-failed"), "the first login still waits");
}

#[test]
fn a_new_hook_ends_the_connection_of_a_certificate_that_it_refuses() {
    let certificates = crate::certificates::Certificates::new();
    let keys = certificates.node_keys();
    let node = Node::with(&format!(
        "[config]\nlisteners = 'SSL://127.0.0.1:<ssl>'\n'ssl.client.auth' = 'required'\n\
         'listener.security.protocol.map' = 'SSL:SSL,HTTP:PLAINTEXT'\n{keys}"
    ));
    let client = tls::client(&certificates, &certificates.client("ada"));
    let relay = Relay::start(|question| refuse_if(question["kind"] == "certificate", "revoked"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let stream = runtime.block_on(tls::connect(&client, &node.address("ssl"))).unwrap();
    let mut ada = runtime.block_on(millrace_peer::Peer::over(stream, "test")).unwrap();
    let mut is_served = || runtime.block_on(ada.ask(&MetadataRequest::default())).is_ok();
    assert!(is_served());
    relay.attach(&node, "authenticate", "revocations", "cache = '1s'");
    patience::until(is_served, |is_served| !is_served);
    assert!(relay.take_questions().iter().any(|question| question["user"] == "CN=ada"));
}

fn by_prefix(question: &Value) -> String {
    let resource = question["resource"]["name"].as_str().unwrap();
    let is_own =
        question["resource"]["type"] == "topic" && resource.starts_with(question["client"]["name"].as_str().unwrap());
    if resource.ends_with("secret") {
        json!("deny")
    } else if is_own {
        json!("allow")
    } else {
        Value::Null
    }
    .to_string()
}

#[test]
fn a_denial_of_an_acl_or_of_a_hook_wins_and_the_check_of_a_right_names_the_one_that_decides() {
    let site = site();
    site.create(&["alice.orders", "alice.closed", "shared", "shared.secret", "other"]);
    site.grant("alice", &["describe topic shared", "describe topic shared.secret", "no describe topic alice.closed"]);
    let relay = Relay::start(by_prefix);
    relay.attach(&site.0, "authorize", "teams", "");
    let mut alice = client(&site, "alice");
    for (topic, is_allowed, reason) in [
        ("alice.orders", true, "the hook teams allows it"),
        ("alice.closed", false, "an ACL denies it"),
        ("shared", true, "an ACL allows it"),
        ("shared.secret", false, "the hook teams denies it"),
        ("other", false, "no ACL and no hook allows it"),
    ] {
        let code = if is_allowed { 0 } else { TOPIC_AUTHORIZATION_FAILED };
        assert_eq!(describe(&mut alice, topic, false), Some(code), "{topic}");
        let check = json!({"principal": "User:alice", "host": "127.0.0.1", "operation": "describe", "resource": "topic", "name": topic});
        let answer = site.ok("admin", "POST /v1/acls/check", &check);
        assert!(
            answer["allowed"] == is_allowed && answer["reason"].as_str().unwrap().starts_with(reason),
            "{topic}: {answer}"
        );
    }
    assert_eq!(relay.take_questions().len(), 5, "each decision is asked for once");
    let log = patience::until(|| site.0.log(), |log| log.contains("Topic:other"));
    let named = Vec::from_iter(log.lines().filter(|line| line.contains("the hook teams refuses it")));
    assert!(matches!(named[..], [line] if line.contains("Topic:shared.secret")), "{log}");

    // Producers are idempotent by default, which needs WRITE on some topic.
    let init = InitProducerIdRequest::default().with_transactional_id(None);
    patience::until(|| alice.try_ask(4, &init).unwrap().error_code, |code| *code == 0);
    assert_eq!(client(&site, "bob").try_ask(4, &init).unwrap().error_code, 31);
}

#[test]
fn a_revocation_by_a_hook_reaches_a_connection_a_plugin_and_a_sink_which_also_outlast_an_outage() {
    let site = site();
    site.create(&["alice.orders", "alice.copy"]);
    site.grant("alice", &["all plugin *", "all connector *", "all grant *"]);
    let relay = Relay::start(by_prefix);
    relay.attach(&site.0, "authorize", "teams", "cache = '1s'");
    let copy =
        "[[plugin]]\nuse = 'mask-fields'\nstage = 'follow'\noutputs = ['alice.copy']\nconfig = { fields = ['email'] }";
    site.apply("alice", &[&format!("[topic]\nname = 'alice.orders'\n{copy}")]);
    let server = Server::start(|_, _| reply(200, ""));
    site.ok("alice", "PUT /connectors/out/config", &http_sink(&server, "alice.orders"));
    let await_copies = |numbers: &[u32]| {
        site.await_numbers("alice.copy", numbers);
        let last = || server.requests().last().map(|request| numbers_in(request.text()));
        patience::until(last, |last| last.as_deref() == numbers.last().map(std::slice::from_ref));
    };
    site.post("alice.orders", 1);
    await_copies(&[1]);
    let mut alice = client(&site, "alice");
    assert_eq!(describe(&mut alice, "alice.orders", false), Some(0));

    relay.answer(|_| "null".to_owned());
    patience::until(|| describe(&mut alice, "alice.orders", false), |code| *code == Some(TOPIC_AUTHORIZATION_FAILED));
    site.await_problem("right-missing", "User:alice lacks");
    site.post("alice.orders", 2);
    relay.answer(by_prefix);
    await_copies(&[1, 2]);

    relay.answer(|_| "quote".to_owned());
    patience::until(|| describe(&mut client(&site, "alice"), "alice.orders", false), Option::is_none);
    site.await_problem("right-missing", "User:alice lacks a decision of the hook teams about");
    site.post("alice.orders", 3);
    relay.answer(by_prefix);
    await_copies(&[1, 2, 3]);
}

#[test]
fn a_hook_that_waits_or_loops_for_one_client_refuses_it_retriably_and_serves_the_others() {
    let site = site();
    site.create(&["alice.orders", "bob.orders"]);
    let relay = Relay::start(by_prefix);
    relay.attach(&site.0, "authorize", "teams", &format!("cache = '0s'\n{IMPATIENT}"));
    for (answer, cause) in [(SILENCE, "limits.wait"), ("loop", "limits.")] {
        relay.answer(
            move |question| if question["client"]["name"] == "bob" { answer.to_owned() } else { by_prefix(question) },
        );
        std::thread::scope(|scope| {
            // They outnumber the instances of the hook, and the threads of the broker.
            let waiting = Vec::from_iter(
                (0..20).map(|_| scope.spawn(|| describe(&mut client(&site, "bob"), "bob.orders", false))),
            );
            patience::until(|| describe(&mut client(&site, "alice"), "alice.orders", false), |code| *code == Some(0));
            assert!(waiting.into_iter().all(|bob| bob.join().unwrap().is_none()));
        });
        let (status, body) = site.ask("bob", "GET /v1/topics", &Value::Null);
        assert!(status == 503 && body.to_string().contains("the hook teams gives no answer"), "{status} {body}");
        site.await_problem("hook-failed", cause);
    }
    site.ok("admin", "DELETE /v1/hooks/teams", &Value::Null);
    patience::until(
        || describe(&mut client(&site, "bob"), "bob.orders", false),
        |code| *code == Some(TOPIC_AUTHORIZATION_FAILED),
    );
    site.await_no_problem();
}

#[test]
fn a_failure_on_one_question_is_logged_and_does_not_refuse_the_next_one() {
    let site = site();
    site.create(&["alice.broken", "alice.orders"]);
    let relay = Relay::start(|question| match question["resource"]["name"].as_str() {
        Some("alice.broken") => "true".to_owned(),
        _ => by_prefix(question),
    });
    relay.attach(&site.0, "authorize", "teams", "");
    let [mut first, mut second] = [client(&site, "alice"), client(&site, "alice")];
    assert_eq!(describe(&mut first, "alice.broken", false), None);
    assert_eq!(describe(&mut second, "alice.orders", false), Some(0));
    patience::until(|| site.0.log(), |log| log.contains(r#"hook="teams" cause="its answer must be"#));
}

#[test]
fn an_expression_of_a_consumer_waits_for_the_answers_of_a_hook_and_follows_them() {
    let site = site();
    site.create(&["alice.orders", "other"]);
    site.grant("alice", &["read group readers"]);
    let relay =
        Relay::start(|question| if question["resource"]["type"] == "topic" { "quote" } else { "null" }.to_owned());
    relay.attach(&site.0, "authorize", "teams", "cache = '1s'");
    let find = FindCoordinatorRequest::default().with_key(text("readers"));
    patience::until(|| client(&site, "admin").try_ask(3, &find).unwrap().error_code, |code| *code == 0);
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("readers").into())
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_regex(Some(text(".*")))
        .with_topic_partitions(Some(Vec::new()));
    let assigned =
        || Some(client(&site, "alice").try_ask(1, &join)?.assignment.map_or(0, |all| all.topic_partitions.len()));
    patience::until(assigned, Option::is_none);
    relay.answer(by_prefix);
    patience::until(assigned, |topics| *topics == Some(1));

    // The metadata stays as it is.
    relay.answer(|question| {
        if question["resource"]["name"] == "other" { json!("allow").to_string() } else { by_prefix(question) }
    });
    patience::until(assigned, |topics| *topics == Some(2));
}

fn secrets(value: &'static str) -> impl Fn(&Value) -> String {
    move |question| {
        if *question == json!({"path": "team/a", "key": "text"}) { json!(value) } else { Value::Null }.to_string()
    }
}

#[test]
fn a_plugin_gets_its_secret_from_a_hook_and_then_its_new_value() {
    let site = site();
    let file = |reference: &str| {
        let config = format!("{{ fields = ['email'], with = {{ text = '${{{reference}}}' }} }}");
        format!("[topic]\nname = 'orders'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig = {config}")
    };
    let refusal = |user, reference| site.ask(user, "POST /v1/apply", &files(&[&file(reference)])).1.to_string();
    assert!(refusal("admin", "vault:team/a:text").contains("no secrets hook has the name vault"));
    let relay = Relay::start(secrets("first-value"));
    relay.attach(&site.0, "secrets", "vault", "cache = '1s'");
    assert!(refusal("admin", "vault:team/a:other").contains("there is no secret vault:team/a:other"));
    assert!(refusal("admin", "vault:team/b/../a:text").contains("is empty or has .."));
    site.grant("alice", &["all topic *", "all plugin *"]);
    assert!(refusal("alice", "vault:team/a:text").contains("lacks READ on the secret"));

    site.apply("admin", &[&file("vault:team/a:text")]);
    let stored = || {
        site.ok("admin", "POST /v1/topics/orders/records", &json!({"email": "ada@example.com"}));
        site.get("admin", "/v1/topics/orders/records?order=newest&limit=1").to_string()
    };
    assert!(stored().contains("first-value"));
    relay.answer(|_| "quote".to_owned());
    site.await_problem("hook-failed", "cannot start");
    assert!(stored().contains("first-value"));
    assert_eq!(site.ask("admin", "POST /v1/apply", &files(&[&file("vault:team/a:new")])).0, 503);
    relay.answer(secrets("second-value"));
    patience::until(stored, |records| records.contains("second-value"));
    assert!(!site.get("admin", "/v1/metadata").to_string().contains("-value\""));

    let (status, refusal) = site.ask("admin", "DELETE /v1/hooks/vault", &Value::Null);
    assert!(status == 409 && refusal.to_string().contains("a plugin of the topic orders would fail"), "{refusal}");
    site.ok("admin", "DELETE /v1/hooks/vault?allow_removal=true", &Value::Null);
}

#[test]
fn a_connector_is_opened_again_with_the_new_value_of_a_secret() {
    let site = site();
    site.create(&["orders"]);
    let relay = Relay::start(secrets("first-value"));
    relay.attach(&site.0, "secrets", "vault", "cache = '1s'");
    let server = Server::start(|_, _| reply(200, ""));
    let mut config = http_sink(&server, "orders");
    config["http.secret.header.Authorization"] = "Bearer ${vault:team/a:text}".into();
    site.ok("admin", "PUT /connectors/out/config", &config);
    let last_token = || {
        site.post("orders", 1);
        server.requests().last().map(|request| request.header("authorization").to_owned())
    };
    patience::until(last_token, |token| token.as_deref() == Some("Bearer first-value"));
    relay.answer(secrets("second-value"));
    patience::until(last_token, |token| token.as_deref() == Some("Bearer second-value"));
}

#[needs(java, kcat)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn kafkas_tools_and_librdkafka_name_the_errors_of_hooks() {
    let site = site();
    site.create(&["ada.orders", "other"]);
    let relays = [
        ("authenticate", Relay::start(directory)),
        ("authorize", Relay::start(by_prefix)),
        ("admit", Relay::start(|_| refuse_if(true, "ask the platform team"))),
    ];
    for (kind, relay) in &relays {
        relay.attach(&site.0, kind, kind, "");
    }
    let address = site.0.address("sasl");
    let properties = site.0.dir().join("client.properties");
    let java = |password: &str, arguments: &str| {
        let jaas = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"ada\" password=\"{password}\";"
        );
        std::fs::write(
            &properties,
            format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={jaas}\n"),
        )
        .unwrap();
        let mut tool = tools::java().tool("org.apache.kafka.tools.TopicCommand");
        tool.args(["--bootstrap-server", &address, "--command-config"]).arg(&properties).args(arguments.split(' '));
        tools::everything(&tool.output().unwrap())
    };
    let kcat = |password: &str, topic: &str| {
        let mut kcat = Command::new(tools::kcat());
        kcat.args([
            "-L",
            "-m",
            "5",
            "-b",
            &address,
            "-t",
            topic,
            "-X",
            "security.protocol=SASL_PLAINTEXT",
            "-X",
            "sasl.mechanism=PLAIN",
        ]);
        kcat.args([
            "-X",
            "allow.auto.create.topics=true",
            "-X",
            "sasl.username=ada",
            "-X",
            &format!("sasl.password={password}"),
        ]);
        tools::everything(&kcat.output().unwrap())
    };
    for (output, expected) in [
        (java("guess", "--list"), "Invalid username or password"),
        (java("of-the-directory", "--list"), "ada.orders"),
        (java("of-the-directory", "--create --topic else"), "Authorization failed"),
        (java("of-the-directory", "--create --topic ada.new"), "ask the platform team"),
        (kcat("guess", "ada.orders"), "Invalid username or password"),
        (kcat("of-the-directory", "other"), "Topic authorization failed"),
        (kcat("of-the-directory", "ada.new"), "Policy violation"),
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
}
