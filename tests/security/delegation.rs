//! Delegation tokens, and Kafka's tools for tokens and credentials.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_metadata::security::ScramMechanism::{self, Sha256, Sha512};
use millrace_protocol::messages::create_acls_request::AclCreation;
use millrace_protocol::messages::create_delegation_token_request::CreatableRenewers;
use millrace_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use millrace_protocol::messages::{
    CreateAclsRequest, CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeUserScramCredentialsRequest, ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
    SaslAuthenticateResponse,
};
use millrace_tests::node::Node;
use millrace_tests::{patience, tools};

use crate::sasl::{SASL, admin};
use crate::sasl_client::{FAILED, SaslClient, text};

const TOKENS: &str = r#""delegation.token.secret.key" = "master-secret"
"authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"super.users" = "User:admin"
"#;
const DAY: i64 = 86_400_000;
const DISABLED: i16 = 61;
const NOT_FOUND: i16 = 62;
const MISMATCH: i16 = 63;
const NOT_ALLOWED: i16 = 64;
const NOT_AUTHORIZED: i16 = 65;
const EXPIRED: i16 = 66;

pub fn creation(owner: &str, renewer: &str) -> CreateDelegationTokenRequest {
    let ((owner_type, owner), (kind, name)) = (owner.split_once(':').unwrap(), renewer.split_once(':').unwrap());
    let renewer = CreatableRenewers::default().with_principal_type(text(kind)).with_principal_name(text(name));
    let request = CreateDelegationTokenRequest::default().with_owner_principal_type(Some(text(owner_type)));
    request.with_owner_principal_name(Some(text(owner))).with_renewers(vec![renewer]).with_max_lifetime_ms(-1)
}

/// Logs in with a token.
pub fn holder(
    node: &Node,
    mechanism: ScramMechanism,
    token: &CreateDelegationTokenResponse,
) -> (SaslClient, SaslAuthenticateResponse) {
    let (mut client, password) = (SaslClient::connect(node.port("sasl")), BASE64_STANDARD.encode(&token.hmac));
    let (_, response) = client.scram(mechanism, (token.token_id.as_str(), &password), ",tokenauth=true", str::to_owned);
    (client, response)
}

fn user(node: &Node, name: &str) -> SaslClient {
    admin(node).set_password(name, "secret");
    SaslClient::of_user(node.port("sasl"), name, "secret")
}

fn renew(client: &mut SaslClient, hmac: &Bytes, period: i64) -> (i16, i64) {
    let response =
        client.ask(&RenewDelegationTokenRequest::default().with_hmac(hmac.clone()).with_renew_period_ms(period));
    (response.error_code, response.expiry_timestamp_ms)
}

fn expire(client: &mut SaslClient, hmac: &Bytes, period: i64) -> i16 {
    client
        .ask(&ExpireDelegationTokenRequest::default().with_hmac(hmac.clone()).with_expiry_time_period_ms(period))
        .error_code
}

/// Returns the number of tokens that the client sees.
fn count(client: &mut SaslClient, owner: Option<&str>) -> usize {
    let user = DescribeDelegationTokenOwner::default().with_principal_type(text("User"));
    let owners = owner.map(|name| vec![user.with_principal_name(text(name))]);
    client.ask(&DescribeDelegationTokenRequest::default().with_owners(owners)).tokens.len()
}

/// Permits an operation on a resource, both by Kafka's numbers.
fn allow(node: &Node, principal: &str, operation: i8, (kind, name): (i8, &str)) {
    let acl =
        AclCreation::default().with_resource_type(kind).with_resource_name(text(name)).with_resource_pattern_type(3);
    let acl =
        acl.with_principal(text(principal)).with_host(text("*")).with_operation(operation).with_permission_type(3);
    assert_eq!(admin(node).ask(&CreateAclsRequest::default().with_creations(vec![acl])).results[0].error_code, 0);
}

#[test]
fn the_holder_of_a_token_acts_as_its_owner_until_it_expires() {
    let file = format!("{SASL}{TOKENS}");
    let mut node = Node::with(&file);
    let token = user(&node, "alice").ask(&creation(":", "User:bob"));
    let times = [token.expiry_timestamp_ms, token.max_timestamp_ms].map(|time| time - token.issue_timestamp_ms);
    assert_eq!((token.error_code, token.principal_name.as_str(), times), (0, "alice", [DAY, 7 * DAY]));
    assert!(!node.log().contains(&BASE64_STANDARD.encode(&token.hmac)) && !node.log().contains("master-secret"));

    node.stop();
    node.start(&file.replace("master-secret", "another"));
    assert_eq!(holder(&node, Sha256, &token).1.error_code, FAILED);
    node.stop();
    node.start(&file);
    let describe = DescribeUserScramCredentialsRequest::default();
    let (mut client, response) = holder(&node, Sha256, &token);
    assert!((1..=DAY).contains(&response.session_lifetime_ms));
    assert_eq!(client.ask(&describe).error_code, 31);
    allow(&node, "User:alice", 8, (4, "kafka-cluster"));
    assert_eq!(holder(&node, Sha512, &token).0.ask(&describe).error_code, 0);
    assert_eq!(client.ask(&creation(":", "User:bob")).error_code, NOT_ALLOWED);
    assert_eq!((renew(&mut client, &token.hmac, -1).0, count(&mut client, None)), (NOT_ALLOWED, 0));
    assert_eq!(holder(&node, Sha256, &token.clone().with_hmac("wrong".into())).1.error_code, FAILED);

    let (mut bob, mut eve) = (user(&node, "bob"), user(&node, "eve"));
    assert_eq!((renew(&mut eve, &token.hmac, -1).0, expire(&mut eve, &token.hmac, -1)), (MISMATCH, MISMATCH));
    let (error, expires) = renew(&mut bob, &token.hmac, i64::MAX);
    assert!(error == 0 && (token.expiry_timestamp_ms + 1..token.expiry_timestamp_ms + DAY).contains(&expires));
    assert_eq!(expire(&mut bob, &token.hmac, 0), 0);
    assert!(holder(&node, Sha256, &token).1.error_message.unwrap().ends_with("the delegation token has expired"));
    assert_eq!((renew(&mut bob, &token.hmac, -1).0, expire(&mut bob, &token.hmac, DAY)), (EXPIRED, EXPIRED));
    assert_eq!((expire(&mut bob, &token.hmac, -1), expire(&mut bob, &token.hmac, -1)), (0, NOT_FOUND));
}

#[test]
fn tokens_for_others_and_of_others_need_rights() {
    let node = Node::with(&format!("{SASL}{TOKENS}"));
    let [mut alice, mut bob, mut eve, mut auditor] = ["alice", "bob", "eve", "auditor"].map(|name| user(&node, name));
    assert_eq!(bob.ask(&creation("User:alice", "User:bob")).error_code, NOT_AUTHORIZED);
    allow(&node, "User:bob", 13, (7, "User:alice"));
    let token = bob.ask(&creation("User:alice", "User:carol"));
    assert_eq!((token.principal_name.as_str(), token.token_requester_principal_name.as_str()), ("alice", "bob"));
    assert_eq!(alice.try_ask(1, &CreateDelegationTokenRequest::default()).unwrap().error_code, 0);
    assert_eq!([&mut alice, &mut bob, &mut eve].map(|client| count(client, None)), [2, 1, 0]);
    allow(&node, "User:eve", 8, (6, &token.token_id));
    allow(&node, "User:auditor", 14, (7, "User:alice"));
    assert_eq!([None, Some("carol"), Some("eve")].map(|owner| count(&mut auditor, owner)), [2, 1, 0]);
    let described = eve.try_ask(1, &DescribeDelegationTokenRequest::default().with_owners(None)).unwrap().tokens;
    assert_eq!(Vec::from_iter(described.iter().map(|it| &it.hmac)), [&token.hmac]);

    let large = format!("User:{}", "x".repeat(5000));
    for (owner, renewer, error) in [("Group:admins", "User:a", 67), (":", "Group:admins", 67), (":", &large, 44)] {
        assert_eq!(admin(&node).ask(&creation(owner, renewer)).error_code, error);
    }
    assert_eq!(SaslClient::connect(node.port("open")).ask(&creation(":", "User:a")).error_code, NOT_ALLOWED);
}

#[test]
fn tokens_need_a_secret_and_are_removed_after_their_expiry() {
    let mut node = Node::with(SASL);
    assert_eq!(admin(&node).ask(&creation(":", "User:a")).error_code, DISABLED);
    node.stop();
    node.start(&format!("{SASL}{TOKENS}\"delegation.token.expiry.check.interval.ms\" = 100"));
    let mut client = admin(&node);
    let [_, kept] = [1, DAY].map(|lifetime| client.ask(&creation(":", "User:a").with_max_lifetime_ms(lifetime)));
    patience::until(|| count(&mut client, None), |count| *count == 1);
    assert_eq!(renew(&mut client, &kept.hmac, -1), (0, kept.max_timestamp_ms));
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn kafkas_tools_manage_credentials_and_tokens() {
    let java = tools::java();
    let node = Node::with(&format!("{SASL}{TOKENS}"));
    let run = |class: &str, (mechanism, jaas): (&str, &str), arguments: &str| {
        let path = node.dir().join("client.properties");
        let jaas = format!("sasl.jaas.config=org.apache.kafka.common.security.{jaas};");
        std::fs::write(&path, format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n{jaas}")).unwrap();
        let mut tool = java.tool(class);
        tool.args(["--bootstrap-server", &node.address("sasl"), "--command-config"]).arg(path);
        tools::stdout(tool.args(arguments.split(' ')))
    };
    let configs = |login: (&str, &str), arguments: &str| run("org.apache.kafka.tools.ConfigCommand", login, arguments);
    let plain = ("PLAIN", "plain.PlainLoginModule required username=admin password=\"admin-secret\"");
    configs(plain, "--alter --user alice --add-config SCRAM-SHA-512=[iterations=8192,password=secret]");
    let alice = ("SCRAM-SHA-512", "scram.ScramLoginModule required username=alice password=secret");
    let tokens = |arguments: &str| run("org.apache.kafka.tools.DelegationTokenCommand", alice, arguments);
    let created = tokens("--create --max-life-time-period -1 --renewer-principal User:bob");
    let row = Vec::from_iter(created.lines().last().unwrap().split_whitespace());
    let (id, hmac) = (row[0], row[1]);
    assert_eq!(row[2..5], ["User:alice", "User:alice", "[User:bob]"], "{created}");
    assert!(tokens("--describe --owner-principal User:alice").contains(hmac));
    assert!(tokens(&format!("--renew --renew-time-period -1 --hmac {hmac}")).contains("Completed renew operation"));

    allow(&node, "User:alice", 2, (4, "kafka-cluster"));
    let jaas = format!("scram.ScramLoginModule required username=\"{id}\" password=\"{hmac}\" tokenauth=\"true\"");
    let credentials = || admin(&node).ask(&DescribeUserScramCredentialsRequest::default()).results;
    configs(("SCRAM-SHA-256", &jaas), "--alter --user bob --add-config SCRAM-SHA-256=[password=secret]");
    assert_eq!(Vec::from_iter(credentials().iter().map(|it| it.credential_infos[0].iterations)), [8192, 4096]);

    assert!(tokens(&format!("--expire --expiry-time-period -1 --hmac {hmac}")).contains("Completed expire operation"));
    assert_eq!(count(&mut admin(&node), None), 0);
}
