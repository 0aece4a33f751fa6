//! The ACLs, users and quotas of a real Kafka come along with a mirror, and with a takeover of its directory.

use std::fs;
use std::path::Path;

use millrace_metadata::security::ScramMechanism::{self, Sha256, Sha512};
use millrace_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use millrace_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::delete_acls_request::DeleteAclsFilter;
use millrace_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, CreateDelegationTokenRequest,
    CreateTopicsRequest, DeleteAclsRequest, ExpireDelegationTokenRequest, TopicName,
};
use millrace_tests::broker::{Broker, Kind, Options};
use millrace_tests::node::Node;
use millrace_tests::{patience, ports, tools};

use crate::sasl_client::{SaslClient, text, upsertion};
use crate::users::{about, acl, has, millrace, millrace_with, refused, write};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const ACLS: &str = "PRINCIPAL PERMISSION RESOURCE OPERATIONS HOST\nUser:alice allow topic logs-* read 127.0.0.1\n\
    User:alice deny topic logs-audit all *\nUser:alice allow topic orders read *\n";
const QUOTAS: &str = "USER CLIENT-ID IP QUOTA VALUE\n- - 10.0.0.7 connection-rate 20\nalice * - produce-rate 1MiB\n";

fn node_file(head: &str, authorizer: &str) -> String {
    format!(
        r#"{head}
[config]
"listeners" = "SASL_PLAINTEXT://127.0.0.1:<sasl>"
"listener.security.protocol.map" = "HTTP:PLAINTEXT"
"sasl.enabled.mechanisms" = "SCRAM-SHA-256,SCRAM-SHA-512"
"authorizer.class.name" = "{authorizer}"
"super.users" = "User:ANONYMOUS"
"#
    )
}

/// Starts Kafka. Returns it with the port on which `owner` can log in, because only such a client gets delegation tokens.
fn kafka() -> (Broker, u16) {
    let [sasl, controller] = [(); 2].map(|()| ports::free());
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_owner=\"secret\";";
    let config = [
        ("controller.quorum.voters", &*format!("1@127.0.0.1:{controller}")),
        (
            "listeners",
            &format!("PLAINTEXT://127.0.0.1:<port>,SASL://127.0.0.1:{sasl},CONTROLLER://127.0.0.1:{controller}"),
        ),
        ("advertised.listeners", &format!("PLAINTEXT://127.0.0.1:<port>,SASL://127.0.0.1:{sasl}")),
        ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.sasl.plain.sasl.jaas.config", jaas),
        ("delegation.token.secret.key", "of-the-test"),
        ("authorizer.class.name", AUTHORIZER),
        ("super.users", "User:ANONYMOUS"),
    ];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    (Broker::of(Kind::Kafka, Options { config, ..Options::default() }), sasl)
}

/// Sets a quota in Kafka, or removes it.
fn set_quota(admin: &mut SaslClient, entity: &[(&str, Option<&str>)], key: &str, value: Option<f64>) {
    let part = |(kind, name): &(&str, Option<&str>)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    };
    let change = OpData::default().with_key(text(key)).with_value(value.unwrap_or(0.0)).with_remove(value.is_none());
    let entry = EntryData::default().with_entity(entity.iter().map(part).collect()).with_ops(vec![change]);
    assert_eq!(admin.ask(&AlterClientQuotasRequest::default().with_entries(vec![entry])).entries[0].error_code, 0);
}

/// Gives Kafka a topic, [`ACLS`] and [`QUOTAS`], and users. What bob has is removed by [`revoke`].
fn fill(admin: &mut SaslClient) {
    let topic = CreatableTopic::default().with_name(TopicName(text("orders")));
    let topics = vec![topic.with_num_partitions(1).with_replication_factor(1)];
    assert_eq!(admin.ask(&CreateTopicsRequest::default().with_topics(topics)).topics[0].error_code, 0);
    let acls = vec![
        acl("User:alice", [2, 3, 3], "orders"),
        acl("User:alice", [2, 3, 3], "logs-").with_resource_pattern_type(4).with_host(text("127.0.0.1")),
        acl("User:alice", [2, 2, 2], "logs-audit"),
        acl("User:bob", [2, 3, 3], "orders"),
    ];
    let created = admin.ask(&CreateAclsRequest::default().with_creations(acls));
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
    for (user, mechanism) in [("alice", Sha256), ("alice", Sha512), ("bob", Sha256)] {
        let upsertions = vec![upsertion(user, mechanism, "from-kafka")];
        let response = admin.ask(&AlterUserScramCredentialsRequest::default().with_upsertions(upsertions));
        assert_eq!(response.results[0].error_code, 0);
    }
    set_quota(admin, &[("user", Some("alice")), ("client-id", None)], "producer_byte_rate", Some(1_048_576.0));
    set_quota(admin, &[("ip", Some("10.0.0.7"))], "connection_creation_rate", Some(20.0));
    set_quota(admin, &[("user", Some("bob"))], "request_percentage", Some(12.5));
}

fn revoke(admin: &mut SaslClient) {
    let filter = DeleteAclsFilter::default().with_resource_type_filter(1).with_pattern_type_filter(1);
    let filter =
        filter.with_resource_name_filter(None).with_host_filter(None).with_operation(1).with_permission_type(1);
    let filters = vec![filter.with_principal_filter(Some(text("User:bob")))];
    assert_eq!(admin.ask(&DeleteAclsRequest::default().with_filters(filters)).filter_results[0].matching_acls.len(), 1);
    let deletions = vec![ScramCredentialDeletion::default().with_name(text("bob")).with_mechanism(Sha256 as i8)];
    let response = admin.ask(&AlterUserScramCredentialsRequest::default().with_deletions(deletions));
    assert_eq!(response.results[0].error_code, 0);
    set_quota(admin, &[("user", Some("bob"))], "request_percentage", None);
}

/// Returns the ids of a delegation token that is valid, and of one that was removed.
fn tokens(sasl: u16) -> [String; 2] {
    let mut owner = SaslClient::of_user(sasl, "owner", "secret");
    let request = CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1);
    let request = request.with_owner_principal_type(None).with_owner_principal_name(None);
    let [kept, removed] = [(); 2].map(|()| owner.ask(&request));
    assert_eq!((kept.error_code, removed.error_code), (0, 0));
    let expiry = ExpireDelegationTokenRequest::default().with_hmac(removed.hmac.clone()).with_expiry_time_period_ms(-1);
    // Kafka's controller finds a token by its cache, which it fills after the response.
    patience::until(|| owner.ask(&expiry).error_code, |code| *code == 0);
    [kept, removed].map(|token| token.token_id.to_string())
}

fn log_in(node: &Node, user: &str, mechanism: ScramMechanism) -> Option<SaslClient> {
    let mut client = SaslClient::connect(node.port("sasl"));
    assert_eq!(client.handshake(mechanism.name()), 0);
    let is_known = client.say(&format!("n,,n={user},r=mine")).error_code == 0;
    let mut client = SaslClient::connect(node.port("sasl"));
    (is_known && client.scram(mechanism, (user, "from-kafka"), "", str::to_owned).1.error_code == 0).then_some(client)
}

/// Checks that alice has her password and her rights, and that bob has neither.
fn has_kafkas_users(node: &Node) {
    assert_eq!([millrace(node, "acl list"), millrace(node, "quota list")], [ACLS, QUOTAS]);
    for mechanism in ScramMechanism::ALL {
        let mut alice = log_in(node, "alice", mechanism).unwrap();
        let codes = ["orders", "logs-eu", "logs-audit", "other"].map(|it| alice.ask(&about(it)).topics[0].error_code);
        assert_eq!(codes, [0, 3, 29, 29]);
    }
    assert!(log_in(node, "bob", Sha256).is_none());
}

fn start_mirror(kafka: &str) -> Node {
    let node = Node::with(&node_file("", AUTHORIZER));
    let file = format!(
        "[connector]\nname = 'copy'\nuse = 'mirror'\n[connector.config]\n'source.cluster.bootstrap.servers' = '{kafka}'\n\
         'replication.policy.class' = 'IdentityReplicationPolicy'\n'sync.topic.acls.enabled' = true\n\
         'sync.quotas.enabled' = true\n'sync.topic.acls.interval.seconds' = 1\n[connector.grants]\nnetwork = ['{kafka}']\n"
    );
    write(&node, "copy.toml", &file);
    millrace(&node, "apply copy.toml");
    node
}

fn take_over(data: &Path, [kept, removed]: &[String; 2]) {
    let mut node = Node::new();
    fs::rename(data, node.dir().join("data")).unwrap();
    node.start(&node_file("node-id = 1", ""));
    has(&node.log(), &["acls=3 credentials=2 quotas=2 tokens=1", "EVERY CLIENT MAY READ AND WRITE EVERYTHING"]);
    patience::until(|| millrace_with(&node, "status", "").1, |status| status.contains("this node has no authorizer"));
    node.stop();

    node.start(&node_file("node-id = 1", AUTHORIZER));
    has_kafkas_users(&node);
    let dump = millrace(&node, "metadata dump");
    assert!(dump.contains(kept) && !dump.contains(removed), "{dump}");

    millrace(&node, "user remove alice");
    node.stop();
    node.start(&node_file("node-id = 1", AUTHORIZER));
    assert!(log_in(&node, "alice", Sha256).is_none(), "Kafka's log is still there, and is not read again");
}

/// One test does both, because Kafka takes long to start.
#[needs(java)]
#[test]
fn a_mirror_and_a_takeover_bring_acls_users_and_quotas_along() {
    let _ = tools::java();
    let (mut kafka, sasl) = kafka();
    let mut admin = SaslClient::connect(kafka.port());
    fill(&mut admin);
    let tokens = tokens(sasl);

    let mirror = start_mirror(&kafka.bootstrap());
    let wait_for = |command: &str, is_reached: &dyn Fn(&str) -> bool| {
        patience::until(|| millrace_with(&mirror, command, "").1, |said| is_reached(said))
    };
    wait_for("quota list", &|said| said.contains("bob - - request-percentage 12.5"));
    let status = wait_for("connector status copy", &|said| said.contains("[\"alice\", \"bob\"]"));
    has(&status, &["millrace user import DIR"]);
    has(&mirror.log(), &["user=\"alice\"", "user=\"bob\""]);
    revoke(&mut admin);
    wait_for("acl list", &|said| said == ACLS);
    wait_for("quota list", &|said| said == QUOTAS);
    wait_for("topic list", &|said| said.contains("orders"));
    assert!(log_in(&mirror, "alice", Sha256).is_none());

    kafka.stop();
    let import = format!("user import {}", kafka.data_dir().display());
    refused(&mirror, &format!("{import} --user bob"), "Kafka has no password for bob");
    refused(&mirror, "user import .", "it has no directory __cluster_metadata-0");
    assert_eq!(millrace(&mirror, &import), "USER PASSWORD\nalice imported\n");
    has(&millrace(&mirror, &import), &["alice keeps the password"]);
    has_kafkas_users(&mirror);

    take_over(&kafka.data_dir(), &tokens);
}
