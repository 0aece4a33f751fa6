//! The command line as a client of a secured cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_protocol::messages::CreateDelegationTokenRequest;
use millrace_tests::node::Node;
use millrace_tests::patience;

use super::secured::{READ, Secured, TOPIC, WRITE, fill, millrace};
use crate::certificates::Certificates;
use crate::sasl_client::SaslClient;

const SCRAM: &str = "sasl.mechanism=SCRAM-SHA-512\nsasl.username=alice\nsasl.password=alice-secret\n";

/// Produces a record and reads it back.
pub fn round_trip(file: &str, value: &str) {
    millrace(&[], &format!("produce orders {value} --command-config {file}")).unwrap();
    let read = millrace(&[("MILLRACE_COMMAND_CONFIG", file)], "consume orders --from -1 --values");
    assert_eq!(read.unwrap(), format!("{value}\n"));
}

fn prepare(cluster: &Secured) {
    cluster.allow(&[READ, WRITE], TOPIC, "orders");
    fill(&cluster.address("PLAINTEXT"), "orders", &["first"]);
}

pub fn logs_in(cluster: &Secured) {
    prepare(cluster);
    let java = "sasl.mechanism=SCRAM-SHA-256\r\nacks=all\r\nsasl.jaas.config=a.ScramLoginModule required \\\r\n  \
                username=\"alice\" \\\r\n  password=\"alice-secret\";";
    let plain = format!("{SCRAM}sasl.mechanism=PLAIN");
    let certificate = format!("ssl.keystore.location={}\n", cluster.certificates.client("alice"));
    let logins = [
        ("SASL_SSL", SCRAM),
        ("SASL_SSL", java),
        ("SASL_SSL", &plain),
        ("SASL_PLAINTEXT", &plain),
        ("SSL", &certificate),
        ("SSL", &format!("{certificate}ssl.enabled.protocols=TLSv1.2")),
    ];
    for (number, (listener, lines)) in logins.into_iter().enumerate() {
        round_trip(&cluster.client_file(listener, lines), &number.to_string());
    }
}

/// Follows [`logs_in`].
pub fn logs_in_with_a_delegation_token(cluster: &Secured) {
    let mut owner = SaslClient::of_user(cluster.port("SASL_PLAINTEXT"), "alice", "alice-secret");
    let token = owner.try_ask(2, &CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1)).unwrap();
    assert_eq!(token.error_code, 0);
    let (id, hmac) = (token.token_id.as_str(), BASE64_STANDARD.encode(token.hmac));
    let jaas = format!("a.ScramLoginModule required username=\"{id}\" password=\"{hmac}\" tokenauth=\"true\";");
    let file = cluster.client_file("SASL_SSL", &format!("sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={jaas}"));
    patience::until(|| millrace(&[], &format!("consume orders --command-config {file}")), Result::is_ok).unwrap();
    round_trip(&file, "delegated");
}

pub fn names_mistakes(cluster: &Secured) {
    fill(&cluster.address("PLAINTEXT"), "payments", &[]);
    let other = Certificates::new();
    let by_name = format!("bootstrap.servers=localhost:{}", cluster.port("SASL_SSL"));
    let certificate = format!("ssl.keystore.location={}", cluster.certificates.client("alice"));
    for (listener, lines, expected) in [
        ("SASL_SSL", "", "no right on the topic payments"),
        ("SASL_SSL", "sasl.password=wrong-secret", "the login was refused (Authentication failed"),
        ("SASL_SSL", "sasl.password=wrong-secret\nsasl.mechanism=PLAIN", "Invalid username or password"),
        ("SASL_PLAINTEXT", "", "does not offer SCRAM-SHA-512; set sasl.mechanism to one of: PLAIN"),
        ("SASL_PLAINTEXT", "security.protocol=PLAINTEXT", "expects a login by SASL (PLAIN)"),
        ("SASL_SSL", "security.protocol=SSL", "expects a login by SASL"),
        ("SASL_SSL", "security.protocol=SASL_PLAINTEXT", "the listener expects TLS"),
        ("PLAINTEXT", "security.protocol=SASL_PLAINTEXT", "the listener has no SASL"),
        ("SSL", &format!("security.protocol=SASL_SSL\n{certificate}"), "the listener has no SASL"),
        ("PLAINTEXT", "security.protocol=SSL", "check that this port has TLS"),
        ("SASL_SSL", &format!("ssl.truststore.location={}", other.ca()), "is not issued by a trusted authority"),
        ("SASL_SSL", "ssl.truststore.location=missing.pem", "missing.pem (ssl.truststore.location)"),
        ("SASL_SSL", &by_name, "not for \"localhost\""),
        ("SSL", "", "certificate"),
        ("SSL", &format!("ssl.keystore.location={}", other.client("alice")), "certificate"),
    ] {
        let file = cluster.client_file(listener, &format!("{SCRAM}{lines}"));
        let error = millrace(&[], &format!("consume payments --command-config {file}")).unwrap_err();
        assert!(error.contains(expected), "{lines}: {error}");
    }
}

#[test]
fn each_kind_of_credentials_opens_the_kafka_port() {
    logs_in(&Secured::millrace(&[]));
}

#[test]
fn each_mistake_in_the_settings_is_named() {
    names_mistakes(&Secured::millrace(&[]));
}

#[test]
fn a_profile_opens_both_ports() {
    let protocols = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,HTTP:SASL_SSL";
    let cluster = Secured::millrace(&[("listener.security.protocol.map", protocols)]);
    prepare(&cluster);
    let (home, http) = (cluster.node.dir().to_str().unwrap(), cluster.node.address("http"));
    let run = |arguments: &str| millrace(&[("HOME", home)], arguments);
    let file = cluster.client_file("SASL_SSL", SCRAM);
    assert!(run(&format!("topics --command-config {file}")).unwrap_err().contains("has no millrace.http.url"));

    run(&format!("profile add prod --command-config {file} --broker {http} --use")).unwrap();
    fs::remove_file(file).unwrap();
    let saved = fs::metadata(format!("{home}/.config/millrace/profiles/prod.properties")).unwrap();
    assert_eq!(saved.permissions().mode() & 0o777, 0o600);
    assert!(run("profile show prod").unwrap().contains("sasl.password=(hidden)\nsasl.username=alice\n"));
    assert!(run("profile list").unwrap().contains(&format!("https://{http}")));
    run("produce orders first").unwrap();
    assert!(run("topics").unwrap().contains("orders"));
    run("topic describe orders").unwrap();

    let other = Certificates::new();
    for (lines, expected) in [
        (&format!("ssl.truststore.location={}", other.ca()), "is not issued by a trusted authority"),
        (&format!("millrace.http.url=http://{http}"), "https://"),
        (&format!("millrace.http.url=https://{}", cluster.address("PLAINTEXT")), "is a broker's Kafka port"),
        (&format!("millrace.http.url=https://{}", cluster.address("SASL_SSL")), "is a broker's Kafka port"),
    ] {
        let file = cluster.client_file("SASL_SSL", &format!("{SCRAM}millrace.http.url=https://{http}\n{lines}"));
        let error = run(&format!("topics --command-config {file}")).unwrap_err();
        assert!(error.contains(expected), "{lines}: {error}");
    }
    // The default profile would have TLS.
    assert!(run(&format!("topics --broker {http}")).unwrap_err().contains("TLS"));
    run("profile remove prod").unwrap();
    assert!(run("profile list").unwrap().starts_with("no profiles"));
}

#[test]
fn an_http_port_without_tls_is_named() {
    let node = Node::with("listen = \"127.0.0.1:<kafka>\"");
    let (certificates, http) = (Certificates::new(), node.address("http"));
    let file = certificates.write("client.properties", "security.protocol=SSL\nssl.truststore.location=ca.pem");
    let error = millrace(&[], &format!("topics --broker {http} --command-config {file}")).unwrap_err();
    assert!(error.contains(&format!("the HTTP port {http} has no TLS")), "{error}");
}
