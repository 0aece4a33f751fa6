//! A node starts with Kafka's `server.properties`, and opens no port without the login that its settings ask for.

use std::fs;

use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::{CreateTopicsRequest, MetadataRequest, TopicName};
use millrace_tests::application::Application;
use millrace_tests::node::Node;
use millrace_tests::{kafka, patience, ports, wire};
use millrace_tls::Client;

use crate::admission::refusal;
use crate::key_stores::Files;
use crate::sasl_client::{SaslClient, text};
use crate::tls::{certificate_at, settings};
use crate::users::{has, write};

#[test]
fn no_node_starts_with_settings_whose_login_no_listener_has() {
    let open = "listen = '127.0.0.1:<kafka>'\n[config]\n";
    let file = format!("{open}'sasl.enabled.mechanisms' = 'SCRAM-SHA-256'");
    let mut node = Node::new();
    has(&node.refusal(&file), &["node.toml:5", "asks for a login with SASL, but no listener has"]);
    assert!(!node.dir().join("data").exists());

    node.start(open);
    node.stop();
    has(&refusal(&mut node, &file), &["sasl.enabled.mechanisms", "lets clients in without a login"]);
}

#[test]
fn the_data_of_kafka_is_taken_over_only_with_the_flag() {
    let (mut node, port) = (Node::new(), ports::free());
    let file = format!("node.id=3\nlisteners=PLAINTEXT://127.0.0.1:{port}\nlog.dirs=empty,logs\nnum.io.threads=8\n");
    write(&node, "server.properties", &file);
    write(&node, "logs/meta.properties", "version=1\nnode.id=3\ncluster.id=bWlsbHJhY2UtcmVmZXJlZQ\n");
    write(&node, "logs/.kafka_cleanshutdown", "");
    for arguments in [&[][..], &["--data-dir", "logs"][..]] {
        node.spawn_as_kafka(arguments);
        has(&node.ended(), &["logs has Kafka's data", "add --take-over"]);
        assert_eq!(fs::read_dir(node.dir().join("logs")).unwrap().count(), 2);
        assert!(node.dir().join("logs/.kafka_cleanshutdown").exists() && !node.dir().join("empty").exists());
    }

    // Neither an empty directory nor a later start needs the flag.
    let (taken, new) = (["--data-dir", "logs", "--take-over"], ["--data-dir", "new"]);
    for (arguments, is_kafkas) in [(&new[..], false), (&taken[..], true), (&taken[..2], true)] {
        node.spawn_as_kafka(arguments);
        node.wait();
        has(&node.log(), &["server.properties:4: num.io.threads: has no effect in Millrace"]);
        let metadata = wire::ask(&format!("127.0.0.1:{port}"), &MetadataRequest::default()).unwrap();
        assert_eq!(metadata.cluster_id.unwrap().as_str() == "bWlsbHJhY2UtcmVmZXJlZQ", is_kafkas);
        node.stop();
    }
}

const KEYTOOL: &str = r#"
keytool() { command keytool -J-XX:TieredStopAtLevel=1 -keystore own.jks -storetype JKS -storepass of-store "$@"; }
keytool -genkeypair -keypass of-the-key -keyalg RSA -dname CN=broker -ext san=ip:127.0.0.1
keytool -exportcert -file own.der
"#;

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_secured_kafka_is_replaced_with_its_own_file() {
    let (mut node, stores) = (Node::new(), Files::made_by("java", KEYTOOL));
    let [sasl, tls, controller] = [(); 3].map(|()| ports::free());
    let listeners = format!("IN://127.0.0.1:{sasl},OUT://127.0.0.1:{tls}");
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required \\\n    \
                 username=\"admin\" password=\"secret\" user_admin=\"secret\";";
    let dir = node.dir().display().to_string();
    let config = [
        ("controller.quorum.voters", &*format!("1@127.0.0.1:{controller}")),
        ("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{controller}")),
        ("advertised.listeners", &listeners),
        ("listener.security.protocol.map", "IN:SASL_PLAINTEXT,OUT:SASL_SSL,CONTROLLER:SASL_PLAINTEXT"),
        ("inter.broker.listener.name", "IN"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        ("listener.name.in.plain.sasl.jaas.config", login),
        ("listener.name.out.plain.sasl.jaas.config", login),
        ("listener.name.controller.plain.sasl.jaas.config", login),
        ("ssl.keystore.location", &stores.path("own.jks")),
        ("ssl.keystore.password", "of-store"),
        ("ssl.key.password", "of-the-key"),
        ("log.dirs", &format!("{dir}/first,{dir}/second")),
        ("metadata.log.dir", &format!("{dir}/metadata")),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let mut process = Application::spawn("Kafka", kafka::run(&kafka::format(node.dir(), 0, &config)));
    let client = Client::new(&settings(&[("ssl.truststore.location", &stores.path("own.der"))])).unwrap();
    let subject = || certificate_at(&client, &format!("127.0.0.1:{tls}")).map(|certificate| certificate.subject);
    process.wait_until("it shows its certificate", || subject().is_some());
    let topic = CreatableTopic::default().with_name(TopicName(text("orders")));
    let topics = vec![topic.with_num_partitions(2).with_replication_factor(1)];
    let created = SaslClient::of_user(sasl, "admin", "secret").ask(&CreateTopicsRequest::default().with_topics(topics));
    assert_eq!(created.topics[0].error_code, 0);
    let has_partition = |disk: &str| (0..2).any(|index| node.dir().join(format!("{disk}/orders-{index}")).exists());
    patience::until(|| has_partition("first") && has_partition("second"), |has_both| *has_both);
    process.stop();

    node.spawn_as_kafka(&["--take-over"]);
    node.wait();
    assert_eq!(subject().as_deref(), Some("CN=broker"));
    assert!(!SaslClient::connect(sasl).is_served());
    let metadata = SaslClient::of_user(sasl, "admin", "secret").ask(&MetadataRequest::default().with_topics(None));
    let orders = metadata.topics.iter().find(|topic| topic.topic_id == created.topics[0].topic_id).unwrap();
    assert_eq!(orders.partitions.len(), 2);
    let log = node.log();
    has(&log, &["sasl.mechanism.controller.protocol: has no effect"]);
    assert!(!log.contains("configs are not known") && !log.contains("of-the-key"), "{log}");
}
