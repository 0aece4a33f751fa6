//! The mirror as a client of a secured cluster, with the rights that the manual lists.

use millrace_tests::node::Node;
use millrace_tests::patience;

use super::secured::{
    ALTER, ALTER_CONFIGS, CREATE, DESCRIBE, DESCRIBE_CONFIGS, GROUP, READ, SMALL, Secured, TOPIC, WRITE, fill,
    millrace, shown,
};

/// Applies a mirror that is named like its topic. `side` is the role of the other cluster, and the keys of `settings` get its prefix.
fn deploy(node: &Node, other: &Secured, (side, topic): (&str, &str), protocol: &str, settings: &[(&str, &str)]) {
    let (address, ca) = (other.address(protocol), other.certificates.ca());
    let common = [("bootstrap.servers", &*address), ("security.protocol", protocol), ("ssl.truststore.location", &ca)];
    let line = |(key, value): &(&str, &str)| format!("'{side}.cluster.{key}' = '{value}'\n");
    let (lines, dir) = (String::from_iter(common.iter().chain(settings).map(line)), other.certificates.path(""));
    let text = format!(
        "[connector]\nname = '{topic}'\nuse = 'mirror'\n[connector.grants]\nnetwork = ['{address}']\nread = ['{dir}']\n\
         [connector.config]\ntopics = '{topic}'\n'replication.policy.class' = 'IdentityReplicationPolicy'\n\
         'sync.group.offsets.interval.seconds' = 1\n'refresh.topics.interval.seconds' = 1\n{lines}"
    );
    let file = other.certificates.write("mirror.toml", &text);
    millrace(&[], &format!("apply {file} --broker {}", node.address("http"))).unwrap();
}

fn wait_for(arguments: &str, text: &str) {
    patience::until(|| shown(arguments), |shown| shown.contains(text));
}

/// Fills a topic at one address, and waits until its records and the offset of its group are at another.
fn expect_copy(from: &str, topic: &str, to: &str, deploy: impl FnOnce()) {
    fill(from, topic, &["a", "b"]);
    let consume = format!("consume {topic} --group {topic}-reader --kafka {from}");
    patience::until(|| millrace(&[], &consume), Result::is_ok).unwrap();
    deploy();
    wait_for(&format!("consume {topic} --values --kafka {to}"), "a\nb\n");
    wait_for(&format!("group describe {topic}-reader --json --kafka {to}"), "\"committed_offset\": 2");
}

/// The sessions of `other` must have an end, or else the mirror would not notice a new password.
pub fn copies_in_both_directions(other: &Secured) {
    let node = Node::with(&format!("listen = \"127.0.0.1:<kafka>\"\n[config]\n{SMALL}"));
    let (here, there, http) = (node.address("kafka"), other.address("PLAINTEXT"), node.address("http"));

    other.allow(&[READ, DESCRIBE_CONFIGS], TOPIC, "in");
    other.allow(&[DESCRIBE], GROUP, "in-reader");
    let password = format!("${{file:{}:password}}", other.certificates.write("secrets", "password=alice-secret"));
    let scram = [("sasl.mechanism", "SCRAM-SHA-512"), ("sasl.username", "alice"), ("sasl.password", &password)];
    expect_copy(&there, "in", &here, || deploy(&node, other, ("source", "in"), "SASL_SSL", &scram));

    other.allow(&[CREATE, WRITE, READ, ALTER, DESCRIBE_CONFIGS, ALTER_CONFIGS], TOPIC, "out");
    other.allow(&[READ], GROUP, "out-reader");
    let pem = other.certificates.client("alice");
    let own = [("ssl.keystore.location", &*pem), ("ssl.key.password", "key-secret")];
    expect_copy(&here, "out", &there, || deploy(&node, other, ("target", "out"), "SSL", &own));
    wait_for(&format!("connector status out --json --broker {http}"), "RUNNING");

    other.set_password("new-secret");
    wait_for(&format!("connector status in --broker {http}"), "the login was refused");
    millrace(&[], &format!("produce in c --kafka {there}")).unwrap();
    other.certificates.write("secrets", "password=new-secret");
    wait_for(&format!("consume in --values --kafka {here}"), "a\nb\nc\n");

    let config = millrace_tests::rest::call(node.port("http"), "GET", "/connectors/out/config", None).unwrap().1;
    assert!(config.contains("(hidden)") && !(config + &node.log()).contains("-secret"));
}

#[test]
fn a_mirror_copies_from_and_to_a_secured_millrace_and_takes_a_new_password() {
    copies_in_both_directions(&Secured::millrace(&[("connections.max.reauth.ms", "3000")]));
}
