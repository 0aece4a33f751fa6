//! Tokens of identity providers. The checks of single claims and signatures are in the tests of the crate `login`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use millrace_metadata::security::ScramMechanism;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::{CreateTopicsRequest, TopicName};
use millrace_tests::client::{Commands, Library};
use millrace_tests::delay;
use millrace_tests::leash::Leashed;
use millrace_tests::node::Node;
use millrace_tests::provider::{Provider, oauth_keys};
use millrace_tests::{paths, patience, rest, session, tools};
use serde_json::{Value, json};

use crate::certificates::Certificates;
use crate::delegation::{creation, holder};
use crate::sasl_client::{FAILED, SaslClient};
use crate::sasl_libraries::java_oauth;
use crate::site::send;

const OAUTH: &str = r#"[config]
"listeners" = "SASL_PLAINTEXT://127.0.0.1:<sasl>"
"listener.security.protocol.map" = "SASL_PLAINTEXT:SASL_PLAINTEXT,HTTP:PLAINTEXT"
"sasl.enabled.mechanisms" = "OAUTHBEARER,SCRAM-SHA-256"
"delegation.token.secret.key" = "secret"
"#;
const AUTHORIZER: &str = "\"authorizer.class.name\" = \"org.apache.kafka.metadata.authorizer.StandardAuthorizer\"\n";

/// Returns the error code of a login, or `None` if the broker closes the connection so that the client tries again.
fn login(node: &Node, token: &str) -> Option<i16> {
    SaslClient::connect(node.port("sasl")).bearer(token).map(|response| response.error_code)
}

fn problems(node: &Node) -> String {
    rest::call(node.port("http"), "GET", "/v1/problems", None).unwrap().1
}

/// Starts `issuer.js`, and returns what it prints.
fn issuer(certificates: &Certificates) -> (Leashed, Value) {
    let mut command = Command::new(tools::program("node", "node"));
    command.arg(paths::root().join("tests/clients/node/issuer.js")).arg(certificates.server("issuer"));
    let (mut process, mut line) = (Leashed::spawn(command.stdout(Stdio::piped())), String::new());
    BufReader::new(process.child().stdout.take().unwrap()).read_line(&mut line).unwrap();
    (process, serde_json::from_str(&line).unwrap())
}

#[needs(java)]
#[test]
fn a_provider_admits_users_and_groups_and_nobody_new_while_it_is_down() {
    let provider = Provider::mock();
    let [app, other] = ["app", "other"].map(|client| provider.token(client));
    let (late, more) = (provider.token("late"), "\"super.users\" = \"Group:sales\"");
    let file = format!("{OAUTH}{AUTHORIZER}{}{more}", provider.node_keys()).replace("HTTP:", "HTTP:SASL_");
    let mut node = Node::with(&file);
    let mut client = SaslClient::connect(node.port("sasl"));
    assert!((1..=3_630_000).contains(&client.bearer(&app).unwrap().session_lifetime_ms));
    let topic = CreatableTopic::default().with_name(TopicName("orders".into())).with_num_partitions(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
    assert_eq!(client.ask(&request).topics[0].error_code, 0);
    // A delegation token keeps the group, so its holder gets as far as TOPIC_ALREADY_EXISTS.
    let delegated = client.ask(&creation(":", "User:other"));
    assert_eq!(holder(&node, ScramMechanism::Sha256, &delegated).0.ask(&request).topics[0].error_code, 36);

    let forged = format!("{}.{}", other.rsplit_once('.').unwrap().0, app.rsplit_once('.').unwrap().1);
    assert_eq!((login(&node, &forged), login(&node, &"a".repeat(80_000))), (Some(FAILED), Some(FAILED)));
    let mut impostor = SaslClient::connect(node.port("sasl"));
    assert_eq!(impostor.handshake("OAUTHBEARER"), 0);
    assert_eq!(impostor.say(&format!("n,a=other,\x01auth=Bearer {app}\x01\x01")).error_code, FAILED);

    let get = |token: &str| send(&node, "GET /v1/status", &format!("Authorization: Bearer {token}\r\n"), "").0;
    assert_eq!([&app, &other, &format!("{app}A")].map(|token| get(token)), [200, 200, 401]);

    drop(provider);
    // For ten seconds the keys count as fresh, and admit new users without another fetch.
    delay::past_timer(std::time::Duration::from_secs(10));
    assert_eq!((login(&node, &app), login(&node, &late), login(&node, &app)), (Some(0), None, Some(0)));
    assert!(node.log().contains("nobody new is admitted"));
    assert!(client.is_served() && !node.log().contains(app.rsplit_once('.').unwrap().1));
    node.stop();
    node.start(&file);
    assert_eq!(login(&node, &app), None);
}

#[needs(node)]
#[test]
fn keys_of_all_algorithms_come_over_https_from_a_trusted_server_only() {
    let (certificates, strangers) = (Certificates::new(), Certificates::new());
    let (_issuer, issued) = issuer(&certificates);
    let start = |path: &str, ca: String| {
        let keys = oauth_keys(&format!("https://127.0.0.1:{}/{path}", issued["port"]), "issuer");
        let jaas = format!("OAuthBearerLoginModule required ssl.truststore.location=\"{ca}\";");
        Node::with(&format!("{OAUTH}{keys}\"listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config\" = '{jaas}'"))
    };
    let tokens = Vec::from_iter(issued["tokens"].as_array().unwrap().iter().map(|it| it.as_str().unwrap()));
    let node = start("keys", certificates.ca());
    assert_eq!(Vec::from_iter(tokens.iter().map(|token| login(&node, token))), [Some(0); 9]);
    for (path, ca, expected) in
        [("keys", strangers.ca(), "TLS"), ("moved", certificates.ca(), "302"), ("large", certificates.ca(), "limit")]
    {
        let node = start(path, ca);
        assert_eq!(login(&node, tokens[0]), None);
        patience::until(|| problems(&node), |it| it.contains("provider-unavailable") && it.contains(expected));
    }
}

#[needs(node)]
#[test]
fn a_file_with_keys_is_replaced_while_the_node_runs() {
    let files = Certificates::new();
    let (_issuer, issued) = issuer(&files);
    let [rsa, edwards] = [0, 8].map(|at| issued["tokens"][at].as_str().unwrap());
    let only = |at: usize| files.write("keys.json", &json!({"keys": [issued["keys"]["keys"][at]]}).to_string());
    let node = Node::with(&format!("{OAUTH}{}", oauth_keys(&format!("file://{}", only(0)), "issuer")));
    assert_eq!((login(&node, rsa), login(&node, edwards)), (Some(0), Some(FAILED)));
    only(3);
    assert_eq!((login(&node, edwards), login(&node, rsa)), (Some(0), Some(FAILED)));
    files.write("keys.json", r#"{"keys": []}"#);
    patience::until(|| problems(&node), |it| it.contains("contains no signing key"));
    assert_eq!(login(&node, edwards), Some(FAILED));
}

#[test]
fn a_node_does_not_start_with_settings_that_would_skip_a_check() {
    let file = format!("{OAUTH}{}", oauth_keys("file:///keys.json", "issuer"));
    for (from, to, expected) in [
        ("\"sasl.oauthbearer.jwks.endpoint.url\"", "#", "jwks.endpoint.url is missing"),
        ("\"sasl.oauthbearer.expected.issuer\"", "#", "expected.issuer is missing"),
        ("\"millrace\"", "\" \"", "expected.audience is missing"),
        ("file:///", "file:", "needs the whole path"),
        ("file:///", "http://provider.invalid/", "use https"),
    ] {
        let error = Node::new().refusal(&file.replace(from, to));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
#[ignore = "run by .ci/campaign security: it starts Keycloak"]
fn keycloak_gives_users_groups_and_roles_and_rotates_its_key() {
    let provider = Provider::keycloak();
    let published = provider.ask("GET", provider.url("jwks_uri"), "", "");
    assert!(published["keys"].as_array().unwrap().iter().any(|key| key["use"] == "enc"));
    let claims = "\"sasl.oauthbearer.sub.claim.name\" = \"preferred_username\"\n\
                  \"sasl.oauthbearer.groups.claim.name\" = \"groups,realm_access.roles\"\n";
    let start = |principal: &str| {
        Node::with(&format!("{OAUTH}{AUTHORIZER}{claims}{}\"super.users\" = \"{principal}\"", provider.node_keys()))
    };
    for principal in ["User:service-account-app", "Group:sales", "Group:reader", "Group:others"] {
        let node = start(principal);
        let mut security = java_oauth(&provider, "app");
        security["security.protocol"] = json!("SASL_PLAINTEXT");
        let mut client = session::open_with(Library::Java, &node.address("sasl"), &security);
        let created = client.attempt(&json!({"op": "create", "topic": "orders", "partitions": 1, "configs": {}}));
        assert_eq!(created.is_ok(), principal != "Group:others", "{principal}: {created:?}");
    }

    let (node, old) = (start("Group:sales"), provider.token("app"));
    assert_eq!(login(&node, &old), Some(0));
    let key = json!({
        "name": "next", "providerId": "rsa-generated", "providerType": "org.keycloak.keys.KeyProvider",
        "config": {"priority": ["1000"]},
    });
    let headers = format!("Content-Type: application/json\r\nAuthorization: Bearer {old}\r\n");
    provider.ask("POST", "/admin/realms/shop/components", &headers, &key.to_string());
    let new = provider.token("app");
    assert_ne!(old.split('.').next(), new.split('.').next(), "the header has the id of the key");
    assert_eq!((login(&node, &new), login(&node, &old)), (Some(0), Some(0)));
}
