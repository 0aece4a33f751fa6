//! Users, roles, ACLs and quotas as files and by commands.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use millrace_protocol::StrBytes;
use millrace_protocol::messages::create_acls_request::AclCreation;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::{CreateAclsRequest, MetadataRequest, TopicName};
use millrace_tests::node::Node;
use millrace_tests::{broker, tools, wire};

use crate::certificates::Certificates;

/// Anonymous clients have only the rights of their ACLs.
const ENFORCING: &str = r#"listen = "127.0.0.1:<kafka>"
topics = "start"
[config]
"authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"#;
const ADMINISTERS: &str = "[[allow]]\noperation = 'all'\ncluster = true\n";

/// Runs `millrace` in the directory of a node. Returns its exit code and all that it has printed, with single spaces.
pub fn millrace_with(node: &Node, arguments: &str, input: &str) -> (i32, String) {
    let mut command = Command::new(broker::millrace());
    command.args(arguments.split(' ')).current_dir(node.dir()).env("MILLRACE_BROKER", node.address("http"));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let lines = tools::everything(&output);
    let lines = lines.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ") + "\n");
    (output.status.code().unwrap(), lines.collect())
}

#[track_caller]
pub fn millrace(node: &Node, arguments: &str) -> String {
    let (code, said) = millrace_with(node, arguments, "");
    assert_eq!(code, 0, "millrace {arguments}: {said}");
    said
}

#[track_caller]
pub fn refused(node: &Node, arguments: &str, reason: &str) {
    let (code, said) = millrace_with(node, arguments, "");
    assert!(code != 0 && said.contains(reason), "millrace {arguments}: {said}");
}

#[track_caller]
pub fn has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "{part:?} is missing in:\n{text}"));
}

pub fn write(node: &Node, path: &str, text: &str) {
    let path = node.dir().join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Starts a node whose first user is ANONYMOUS, with the rest of this file.
fn with_anonymous(rest: &str) -> Node {
    let mut node = Node::new();
    write(&node, "start/anonymous.toml", &format!("[user]\nname = 'ANONYMOUS'\n{rest}"));
    node.start(ENFORCING);
    node
}

pub fn about(topic: &'static str) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(topic))));
    MetadataRequest::default().with_allow_auto_topic_creation(false).with_topics(Some(vec![topic]))
}

fn may_describe(node: &Node, topic: &'static str) -> bool {
    wire::ask(&node.address("kafka"), &about(topic)).unwrap().topics[0].error_code != 29
}

/// Returns a literal ACL for any host, with the numbers of Kafka's protocol.
pub fn acl(principal: &'static str, [resource, operation, permission]: [i8; 3], name: &'static str) -> AclCreation {
    AclCreation::default()
        .with_principal(StrBytes::from_static_str(principal))
        .with_host(StrBytes::from_static_str("*"))
        .with_resource_type(resource)
        .with_resource_name(StrBytes::from_static_str(name))
        .with_resource_pattern_type(3)
        .with_operation(operation)
        .with_permission_type(permission)
}

#[test]
fn a_file_removes_what_it_has_given_its_user() {
    let node = with_anonymous("admin = true");
    let secret = node.dir().join("secret");
    write(&node, "secret", "\u{feff}first-password\r\n");
    let head = format!("[user]\nname = 'shop'\npassword = '${{file:{}}}'\n", secret.display());
    let rights = "roles = ['readers']\nproduce = ['orders', 'logs-*']\nquota.produce-rate = '1MiB'\n";
    write(&node, "files/shop.toml", &format!("{head}{rights}"));
    write(&node, "files/readers.toml", "[role]\nname = 'readers'\nconsume = '*'\n");
    write(&node, "files/default.toml", "[quota]\nuser = '*'\nconsume-rate = '2MiB'\n");
    write(&node, "files/orders.toml", "[topic]\nname = 'orders'\n");
    let shop = "user shop\n+ password SCRAM-SHA-256 (hidden)\n+ password SCRAM-SHA-512 (hidden)\n+ roles readers\n\
        + allow topic logs-* write, create, describe\n+ allow topic orders write, create, describe\n+ produce-rate 1MiB\n";
    let all = [shop, "role readers\n+ allow topic * read, describe\n", "quota user=*\n+ consume-rate 2MiB\n", "orders"];
    has(&millrace(&node, "plan files"), &all);
    assert!(!millrace(&node, "user list").contains("shop"), "a plan changes nothing");

    write(&node, "files/wrong.toml", "[user]\nname = 'b'\npassword = '${env:MILLRACE_NO_SUCH_VARIABLE}'\n");
    refused(
        &node,
        "apply files",
        "files/wrong.toml:3: user.password: the variable MILLRACE_NO_SUCH_VARIABLE is not set",
    );
    fs::remove_file(node.dir().join("files/wrong.toml")).unwrap();
    has(&millrace(&node, "apply files"), &all);
    has(&millrace(&node, "plan files"), &["no differences"]);
    assert!(!(millrace(&node, "metadata dump") + &node.log()).contains("first-password"));

    let by_kafka = CreateAclsRequest::default().with_creations(vec![acl("User:shop", [3, 3, 3], "extra")]);
    assert_eq!(wire::ask(&node.address("kafka"), &by_kafka).unwrap().results[0].error_code, 0);
    write(&node, "secret", "second-password");
    write(&node, "files/shop.toml", &format!("{head}produce = 'orders'\n"));
    let revoked = "user shop\n~ password SCRAM-SHA-256 (hidden) → (hidden, changed)\n\
        ~ password SCRAM-SHA-512 (hidden) → (hidden, changed)\n- roles readers\n\
        - allow topic logs-* write, create, describe\n- produce-rate 1MiB\n\ndone: 5 values changed";
    has(&millrace(&node, "apply files"), &[revoked, "user shop keeps allow group extra = read"]);

    let (_, hashed) = millrace_with(&node, "user hash", "second-password\n");
    write(&node, "files/shop.toml", &format!("[user]\nname = 'shop'\n{hashed}produce = 'orders'\n"));
    has(&millrace(&node, "apply files"), &["done: 2 values changed"]);
    write(&node, "files/shop.toml", &format!("{head}produce = 'orders'\n"));
    has(&millrace(&node, "plan files"), &["no differences"]);

    fs::remove_file(node.dir().join("files/shop.toml")).unwrap();
    has(&millrace(&node, "apply files"), &["no differences", "KEEP their", "user shop"]);
    has(&millrace(&node, "user remove shop"), &["- password SCRAM-SHA-256", "- allow topic orders"]);
    assert!(!millrace(&node, "plan files").contains("shop"));
}

#[test]
fn a_restart_with_an_old_file_brings_no_revoked_right_back() {
    let mut node = with_anonymous(&format!("consume = 'orders'\n{ADMINISTERS}"));
    assert!(may_describe(&node, "orders"));
    has(&millrace(&node, "acl remove --user ANONYMOUS --topic orders"), &["a file describes the user ANONYMOUS"]);
    node.stop();
    node.start(ENFORCING);
    assert!(!may_describe(&node, "orders"));
    has(&node.log(), &["an access file differs", "create allow topic orders: read, describe"]);
}

#[test]
fn a_cluster_with_topics_gets_its_first_user_at_a_start() {
    let mut node = Node::with("listen = '127.0.0.1:<kafka>'");
    millrace(&node, "topic create orders");
    node.stop();
    write(&node, "start/anonymous.toml", "[user]\nname = 'ANONYMOUS'\nconsume = 'orders'\n");
    node.start(ENFORCING);
    assert!(may_describe(&node, "orders") && !may_describe(&node, "other"));
}

#[test]
fn a_new_cluster_does_not_start_without_its_first_user() {
    let mut node = Node::new();
    write(&node, "start/admin.toml", "[user]\nname = 'admin'\npassword = '${env:MILLRACE_NO_SUCH_VARIABLE}'\n");
    has(&node.refusal(ENFORCING), &["admin.toml:3: user.password: the variable"]);
}

#[test]
fn files_and_commands_need_the_rights_of_kafkas_requests() {
    let node = with_anonymous("[[allow]]\noperation = 'alter'\ncluster = true\n");
    write(&node, "rights.toml", "[user]\nname = 'a'\nconsume = 'b'\n");
    write(&node, "quota.toml", "[user]\nname = 'a'\nconsume = 'b'\nquota.produce-rate = 1\n");
    write(&node, "secret.toml", "[user]\nname = 'a'\npassword = '${env:HOME}'\n");
    millrace(&node, "apply rights.toml");
    refused(&node, "plan secret.toml", "lacks READ on the secret \"env:HOME\"");
    refused(&node, "plan quota.toml", "lacks DESCRIBE_CONFIGS on the cluster");
    millrace(&node, "acl allow --user ANONYMOUS --operation describe,describe-configs --cluster");
    refused(&node, "apply quota.toml", "lacks ALTER_CONFIGS on the cluster");
    refused(&node, "quota set --user a --produce-rate 1", "lacks ALTER_CONFIGS on the cluster");

    has(&millrace(&node, "acl remove --user ANONYMOUS --operation alter --cluster"), &["you lose ALTER"]);
    has(&millrace(&node, "apply rights.toml"), &["no differences"]);
    write(&node, "rights.toml", "[user]\nname = 'a'\nadmin = true\n");
    for change in
        ["apply rights.toml", "user remove a", "user roles a --add b", "acl deny --user a --operation all --cluster"]
    {
        refused(&node, change, "lacks ALTER on the cluster");
    }
}

#[test]
fn acl_check_gives_the_decision_of_the_broker_with_its_reason() {
    let node = with_anonymous(ADMINISTERS);
    let check = |more: &str| {
        let (code, said) =
            millrace_with(&node, &format!("acl check --user ANONYMOUS --operation describe --topic logs-eu{more}"), "");
        assert!(!more.is_empty() || (code == 0) == may_describe(&node, "logs-eu"), "{said}");
        said
    };
    has(&check(""), &["refused: no ACL allows it"]);
    has(&millrace(&node, "user roles ANONYMOUS --add readers"), &["the role readers has no rights yet"]);
    millrace(&node, "acl allow --role readers --operation read --topic logs-*");
    millrace(&node, "acl deny --user * --operation all --topic * --host 10.0.0.0/8");
    has(&check(""), &["allowed", "Group:readers allow topic logs-* read *", "other addresses", "10.0.0.0/8"]);
    has(&check(" --host 10.1.2.3"), &["refused: an ACL denies it", "User:* deny topic * all 10.0.0.0/8"]);
    millrace(&node, "user roles ANONYMOUS --remove readers");
    has(&check(""), &["refused"]);

    millrace(&node, "acl allow --user ci --operation write --plugin shop-* --grant network:db:5432");
    has(&millrace(&node, "acl list --plugin shop-masks"), &["User:ci allow plugin shop-* write *"]);
    refused(&node, "acl remove --user ci --plugin shop-masks", "there is no such ACL");
    refused(&node, "acl deny --user ci --operation write --group g", "a group has no operation write");
    has(&millrace(&node, "acl remove --user ci --all"), &["- allow grant network:db:5432 write", "- allow plugin"]);
}

#[test]
fn quotas_are_set_listed_and_removed() {
    let node = Node::with("listen = '127.0.0.1:<kafka>'");
    millrace(&node, "quota set --user shop --client-id * --produce-rate 10MiB --request-percentage 12.5");
    millrace(&node, "quota set --ip 10.0.0.7 --connection-rate 20");
    millrace(&node, "quota remove --user shop --client-id * produce-rate");
    let left = "USER CLIENT-ID IP QUOTA VALUE\n- - 10.0.0.7 connection-rate 20\nshop * - request-percentage 12.5\n";
    assert_eq!(millrace(&node, "quota list"), left);
    refused(&node, "quota set --ip 10.0.0.7 --produce-rate 1", "an ip has only connection-rate");
    refused(&node, "quota remove --user shop", "there is no such quota");
    has(&millrace(&node, "acl allow --user a --operation read --topic b"), &["this node has no authorizer"]);
}

#[needs(kcat)]
#[test]
fn one_command_gives_an_application_its_user_its_rights_and_its_client_configs() {
    let mut node = Node::new();
    let certificates = Certificates::new();
    let (own, ca) = (certificates.server("node"), certificates.ca());
    write(&node, "secret", "of-admin");
    let dir = node.dir().display().to_string();
    write(
        &node,
        "start/admin.toml",
        &format!("[user]\nname = 'admin'\npassword = '${{file:{dir}/secret}}'\nadmin = true\n"),
    );
    node.start(&format!(
        r#"topics = "start"
[config]
"listeners" = "SASL_SSL://127.0.0.1:<kafka>"
"listener.security.protocol.map" = "HTTP:PLAINTEXT"
"sasl.enabled.mechanisms" = "SCRAM-SHA-256"
"ssl.keystore.location" = "{own}"
"authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"super.users" = "User:ANONYMOUS"
"#
    ));
    let (kafka, http) = (node.address("kafka"), node.address("http"));
    let admin = format!(
        "bootstrap.servers={kafka}\nmillrace.http.url=http://{http}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.username=admin\nsasl.password=of-admin\nssl.ca.location={ca}\n"
    );
    write(&node, "admin.properties", &admin);
    let as_admin = |command: &str| format!("{command} --command-config admin.properties");
    millrace(&node, &as_admin("topic create orders"));
    millrace(&node, &as_admin("topic create other"));
    has(&millrace(&node, &as_admin("user add shop --produce orders --consume orders")), &["+ allow group shop read"]);
    refused(&node, &as_admin("user add shop --out again"), "the user shop exists");
    assert_eq!(fs::read_dir(node.dir().join("again")).unwrap().count(), 0);
    for name in ["shop.properties", "shop.librdkafka.conf"] {
        assert_eq!(fs::metadata(node.dir().join(name)).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!fs::read_to_string(node.dir().join(name)).unwrap().contains("of-admin"));
    }

    let produce =
        |topic, config| millrace_with(&node, &format!("produce {topic} --command-config {config}"), "first\n");
    let (code, said) = produce("orders", "shop.properties");
    assert_eq!(code, 0, "{said}");
    assert_ne!(produce("other", "shop.properties").0, 0);
    millrace(&node, &as_admin("user password shop --out new"));
    assert_ne!(produce("orders", "shop.properties").0, 0);

    let kcat = tools::kcat();
    let arguments = ["-F", "new/shop.librdkafka.conf", "-C", "-t", "orders", "-o", "beginning", "-c", "1"];
    // Cargo puts the librdkafka of the tests on the path, and that has no TLS.
    let mut kcat = Command::new(kcat);
    kcat.env_remove("LD_LIBRARY_PATH").args(arguments).current_dir(node.dir());
    assert_eq!(tools::stdout(&mut kcat).trim(), "first");
}
