//! TLS on the listeners for clients and on the HTTP port.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Duration;

use millrace_config::kafka_keys::TlsSettings;
use millrace_peer::Peer;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use millrace_protocol::messages::{FetchRequest, MetadataRequest, TopicName};
use millrace_tests::node::Node;
use millrace_tests::{patience, rest, tools, wire};
use millrace_tls::{Certificate, Client, ClientStream, Validity};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::certificates::Certificates;

const LISTENER: &str = "[config]\n\"listeners\" = \"SSL://127.0.0.1:<ssl>\"\n";

pub fn settings(keys: &[(&str, &str)]) -> TlsSettings {
    let properties = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    TlsSettings::from_properties(&properties).unwrap()
}

/// Returns a client that trusts the authority, and has the key store `own` unless that is empty.
pub fn client(certificates: &Certificates, own: &str) -> Client {
    Client::new(&settings(&[("ssl.truststore.location", &certificates.ca()), ("ssl.keystore.location", own)])).unwrap()
}

/// Fails instead of hanging, for example if the end of a response stays in a buffer.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let limited = async { tokio::time::timeout(Duration::from_secs(150), future).await.unwrap() };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(limited)
}

pub async fn connect(client: &Client, address: &str) -> io::Result<ClientStream<tokio::net::TcpStream>> {
    client.connect("127.0.0.1", tokio::net::TcpStream::connect(address).await?).await
}

pub fn certificate_at(client: &Client, address: &str) -> Option<Certificate> {
    block_on(connect(client, address)).ok()?.server_certificate()
}

pub fn problems(node: &Node) -> String {
    rest::call(node.port("http"), "GET", "/v1/problems", None).unwrap().1
}

fn metadata(client: &Client, address: &str) -> Result<(), String> {
    block_on(async {
        let stream = connect(client, address).await.map_err(|error| error.to_string())?;
        let asked = async { Peer::over(stream, "test").await?.ask(&MetadataRequest::default()).await };
        asked.await.map(drop).map_err(|error| error.to_string())
    })
}

/// Cargo's search path has a librdkafka without TLS.
fn with_own_libraries(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_remove("LD_LIBRARY_PATH");
    command
}

fn wait_for_line(node: &Node, line: &str) {
    patience::until(|| node.log(), |log| log.contains(line));
}

#[needs(java, kcat)]
#[test]
fn kcat_and_java_exchange_records_as_the_users_of_their_certificates() {
    let (kcat, java) = (tools::kcat(), tools::java());
    let certificates = Certificates::new();
    let node = Node::with(&format!(
        r#"{LISTENER}{}"ssl.client.auth" = "requested"
"ssl.principal.mapping.rules" = "RULE:CN=(.*)/$1/L"
"authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"super.users" = "User:alice"
"#,
        certificates.node_keys()
    ));
    let kcat = |user: Option<&str>| {
        let mut command = with_own_libraries(kcat);
        command.args(["-b", &node.address("ssl"), "-t", "lines", "-X", "security.protocol=ssl"]);
        command.args(["-X", &format!("ssl.ca.location={}", certificates.ca())]);
        if let Some(own) = user.map(|user| certificates.client(user)) {
            command.args(["-X", &format!("ssl.certificate.location={own}"), "-X", &format!("ssl.key.location={own}")]);
        }
        command
    };
    let lines: String = (0..2000).map(|number| format!("{number}{}\n", "x".repeat(number))).collect();
    tools::stdout(kcat(Some("Alice")).args(["-P", "-l", &certificates.write("lines", &lines)]));
    assert!(tools::stdout(kcat(Some("Alice")).args(["-C", "-e"])) == lines);
    for user in [Some("bob"), None] {
        let said = tools::everything(&kcat(user).args(["-C", "-e"]).output().unwrap());
        assert!(said.contains("Topic authorization failed"), "{said:.300}");
    }
    let properties = format!("security.protocol=SSL\n{}", certificates.java_properties(Some("ALICE")));
    let mut consumer = java.tool("org.apache.kafka.tools.consumer.ConsoleConsumer");
    consumer.args(["--bootstrap-server", &node.address("ssl"), "--topic", "lines", "--partition", "0"]);
    consumer.args(["--offset", "earliest", "--max-messages", "2000", "--command-config"]);
    assert!(tools::stdout(consumer.arg(certificates.write("java.properties", &properties))) == lines);
}

#[needs(kcat)]
#[test]
fn on_a_listener_with_sasl_the_login_gives_the_name_and_a_certificate_does_not() {
    let kcat = tools::kcat();
    let certificates = Certificates::new();
    let node = Node::with(&format!(
        r#"[config]
"listeners" = "SASL_SSL://127.0.0.1:<sasl>"
"sasl.enabled.mechanisms" = "PLAIN"
"sasl.jaas.config" = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_bob="secret";'
"listener.name.sasl_ssl.ssl.client.auth" = "required"
{}"#,
        certificates.node_keys()
    ));
    let (address, alice) = (node.address("sasl"), certificates.client("alice"));
    assert!(metadata(&client(&certificates, &alice), &address).is_err());
    let mut command = with_own_libraries(kcat);
    command.args(["-L", "-m", "60", "-b", &address]);
    for setting in ["security.protocol=sasl_ssl", "sasl.mechanism=PLAIN", "sasl.username=bob", "sasl.password=secret"] {
        command.args(["-X", setting]);
    }
    for (key, path) in [("ca", &certificates.ca()), ("certificate", &alice), ("key", &alice)] {
        command.args(["-X", &format!("ssl.{key}.location={path}")]);
    }
    assert!(tools::stdout(&mut command).contains(&address));
    wait_for_line(&node, r#"login principal="User:bob""#);
    assert!(!node.log().contains("User:CN=alice"));
}

#[needs(kcat)]
#[test]
fn a_response_that_is_larger_than_the_buffers_of_the_sockets_arrives_whole() {
    let kcat = tools::kcat();
    let certificates = Certificates::new();
    let node = Node::with(&format!(
        "[config]\n\"listeners\" = \"PLAINTEXT://127.0.0.1:<plain>,SSL://127.0.0.1:<ssl>\"\n\"num.partitions\" = 8\n\
         \"socket.send.buffer.bytes\" = 16384\n{}",
        certificates.node_keys()
    ));
    let lines: String = (0..1500).map(|number| format!("{number}:{}\n", number.to_string().repeat(300))).collect();
    let mut producer = with_own_libraries(kcat);
    producer.args([
        "-b",
        &node.address("plain"),
        "-t",
        "lines",
        "-P",
        "-K:",
        "-l",
        &certificates.write("lines", &lines),
    ]);
    tools::stdout(&mut producer);
    let partition = |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(1 << 20);
    let topic =
        FetchTopic::default().with_topic(TopicName("lines".into())).with_partitions((0..8).map(partition).collect());
    let fetch = FetchRequest::default().with_topics(vec![topic]).with_max_bytes(8 << 20);
    block_on(async {
        let mut plain = Peer::connect(node.address("plain"), "test").await.unwrap();
        let stream = connect(&client(&certificates, ""), &node.address("ssl")).await.unwrap();
        let mut encrypted = Peer::over(stream, "test").await.unwrap();
        // The socket is full while this client does not read.
        let sent =
            [encrypted.send_version(12, &fetch).await.unwrap(), encrypted.send_version(12, &fetch).await.unwrap()];
        let in_plain = plain.send_version(12, &fetch).await.unwrap();
        let expected = plain.receive(in_plain).await.unwrap();
        let sizes = expected.responses[0].partitions.iter().map(|it| it.records.as_ref().unwrap().len());
        assert!(sizes.sum::<usize>() > lines.len());
        for sent in sent {
            assert!(encrypted.receive(sent).await.unwrap() == expected);
        }
    });
}

#[needs(kcat)]
#[test]
fn a_client_without_a_trusted_certificate_is_refused_and_both_sides_say_why() {
    let certificates = Certificates::new();
    let node = Node::with(&format!("{LISTENER}{}\"ssl.client.auth\" = \"required\"", certificates.node_keys()));
    let ask = |own: &str| metadata(&client(&certificates, own), &node.address("ssl"));
    assert_eq!(ask(&certificates.client("alice")), Ok(()));
    assert!(ask("").unwrap_err().contains("it requires a client certificate"));
    wait_for_line(&node, "it has presented no certificate");
    assert!(ask(&Certificates::new().client("alice")).unwrap_err().contains("does not trust the authority"));
    wait_for_line(&node, "its certificate is not issued by a trusted authority");
    // The own client does not present a certificate that has expired.
    let kcat = tools::kcat();
    let old = certificates.issue("old", &[], Validity { not_before: 0, not_after: 1_000_000_000 });
    let mut command = with_own_libraries(kcat);
    command.args(["-L", "-m", "1", "-b", &node.address("ssl"), "-X", "security.protocol=ssl"]);
    for (key, path) in [("ca", &certificates.ca()), ("certificate", &old), ("key", &old)] {
        command.args(["-X", &format!("ssl.{key}.location={path}")]);
    }
    let refusal = || (command.output().unwrap().status.success(), node.log());
    let (has_succeeded, _) = patience::until(refusal, |(_, log)| log.contains("has expired at 2001-09-09 01:46 UTC"));
    assert!(!has_succeeded);
}

#[needs(openssl)]
#[test]
fn certificates_of_openssl_are_named_by_their_uri_or_refused_with_the_next_step() {
    let certificates = Certificates::new();
    let (ca, key, own) = (certificates.path("other.pem"), certificates.path("other.key"), certificates.path("own.pem"));
    let request = |arguments: &str| {
        let common = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        tools::stdout(with_own_libraries("openssl").args(common.split(' ')).args(arguments.split(' ')))
    };
    request(&format!("-subj /CN=other -keyout {key} -out {ca}"));
    let keys =
        certificates.node_keys().replace("ssl.truststore.location", "listener.name.http.ssl.truststore.location");
    let node =
        Node::with(&format!("{LISTENER}{keys}'ssl.truststore.location' = {ca:?}\n'ssl.client.auth' = 'required'"));
    let ask = |arguments: &str| {
        std::fs::write(&own, request(&format!("-CA {ca} -CAkey {key} -keyout /dev/stdout {arguments}"))).unwrap();
        metadata(&client(&certificates, &own), &node.address("ssl"))
    };
    assert!(ask("-subj /CN=alice").is_err());
    wait_for_line(&node, "issue it with basicConstraints = CA:FALSE");
    let spiffe = "-subj / -addext basicConstraints=CA:FALSE -addext subjectAltName=critical,URI:spiffe://shop/app";
    assert_eq!(ask(spiffe), Ok(()));
    wait_for_line(&node, "User:spiffe://shop/app");
}

#[test]
fn half_handshakes_and_plaintext_neither_keep_clients_out_nor_flood_the_log() {
    let certificates = Certificates::new();
    let node = Node::with(&format!("{LISTENER}{}\"max.connections\" = 40", certificates.node_keys()));
    let address = node.address("ssl");
    assert!(wire::ask(&address, &MetadataRequest::default()).is_err());
    wait_for_line(&node, "it has sent plaintext to a port with TLS");
    let half = |_| {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(&[0x16, 3, 1, 2, 0, 1]).unwrap();
        stream
    };
    let halves: Vec<_> = (0..100).map(half).collect();
    assert_eq!(metadata(&client(&certificates, ""), &address), Ok(()));
    wait_for_line(&node, "too many handshakes are incomplete");
    assert!(node.log().matches("connection refused").count() < 50, "{}", node.log());
    // The last ones end by their timeout.
    halves
        .into_iter()
        .for_each(|mut stream| assert!(stream.read(&mut [0]).is_err() || stream.read(&mut [0]).unwrap() == 0));
}

#[test]
fn changed_files_are_loaded_when_they_fit_together_and_an_old_certificate_is_a_problem() {
    let (certificates, mut node) = (Certificates::new(), Node::new());
    let dir = node.dir().to_owned();
    let hosts = ["127.0.0.1"];
    let old = certificates.authority.issue("old", &hosts, Validity::seconds_from_now(-100 * 86_400, 86_400)).unwrap();
    let new = certificates.authority.issue("new", &hosts, Validity::days(7)).unwrap();
    // As Kubernetes changes a secret: it fills another directory, and replaces the link to it.
    let mount = |name: &str, certificate: &str, key: &str| {
        fs::create_dir(dir.join(name)).unwrap();
        fs::write(dir.join(name).join("tls.crt"), certificate).unwrap();
        fs::write(dir.join(name).join("tls.key"), key).unwrap();
        symlink(name, dir.join("next")).unwrap();
        fs::rename(dir.join("next"), dir.join("tls")).unwrap();
    };
    mount("1", &old.certificate, &old.key);
    node.start(&format!(
        "{LISTENER}\"ssl.keystore.location\" = \"tls/tls.crt\"\n\"ssl.key.location\" = \"tls/tls.key\""
    ));
    let (client, address) = (client(&certificates, ""), node.address("ssl"));
    let subject = || certificate_at(&client, &address).unwrap().subject;
    patience::until(|| problems(&node), |list| list.contains("certificate-expiring") && list.contains("CN=old"));

    mount("2", &new.certificate, &old.key);
    let list = patience::until(|| problems(&node), |list| list.contains("certificate-unusable"));
    assert!(list.contains("the private key does not belong to the certificate"), "{list}");
    assert_eq!(subject(), "CN=old");

    block_on(async {
        let mut open = Peer::over(connect(&client, &address).await.unwrap(), "test").await.unwrap();
        fs::write(dir.join("2/tls.key"), &new.key).unwrap();
        patience::until(|| problems(&node), |list| !list.contains("certificate-"));
        open.ask(&MetadataRequest::default()).await.unwrap();
    });
    assert_eq!(subject(), "CN=new");
    assert!(!node.log().contains(new.key.lines().nth(1).unwrap()));
}

#[test]
fn the_http_port_speaks_tls_and_tells_a_client_without_it() {
    let certificates = Certificates::new();
    let node = Node::with(&format!(
        "listen = \"127.0.0.1:<plain>\"\n[config]\n\"listener.security.protocol.map\" = \"HTTP:SSL\"\n\
         \"listener.name.http.ssl.client.auth\" = \"required\"\n{}",
        certificates.node_keys()
    ));
    let get = |own: &str| {
        block_on(async {
            let mut stream = connect(&client(&certificates, own), &node.address("http")).await?;
            stream.write_all(b"GET /v1/status HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.map(|_| answer)
        })
    };
    let silent: Vec<_> = (0..260).map(|_| TcpStream::connect(node.address("http")).unwrap()).collect();
    assert!(get(&certificates.client("alice")).unwrap().starts_with("HTTP/1.1 200 OK"));
    drop(silent);
    assert!(get("").unwrap_err().to_string().contains("it requires a client certificate"));
    let is_audited = |line: &str| line.contains("audit") && line.contains("it has presented no certificate");
    patience::until(|| node.log(), |log| log.lines().any(is_audited));
    let answer = rest::call(node.port("http"), "GET", "/health", None);
    assert_eq!(answer, Some((400, "this port has TLS; use https://\n".to_owned())));
}

#[test]
fn a_connector_reaches_neither_a_key_nor_a_node_file_with_a_password() {
    let certificates = Certificates::new();
    let dir = certificates.path("");
    let node = Node::with(&format!("{LISTENER}{}\"ssl.key.password\" = \"unused\"", certificates.node_keys()));
    let secret = |path: &str| format!("${{file:{path}}}");
    for (file, read, private) in [
        (certificates.ca(), dir.as_str(), "millrace-node.pem"),
        (secret(&certificates.path("millrace-node.pem")), "", "millrace-node.pem"),
        (secret(node.dir().join("node.toml").to_str().unwrap()), "", "node.toml"),
    ] {
        let config = json!({"connector.class": "file-source", "file": file, "topic": "a", "grants.read": read});
        let (status, text) = rest::call(node.port("http"), "PUT", "/connectors/a/config", Some(&config)).unwrap();
        assert!(status == 400 && text.contains(&format!("{private}, which no connector may reach")), "{status} {text}");
    }
}

#[test]
fn a_node_with_incomplete_settings_does_not_start() {
    let certificates = Certificates::new();
    let own = format!("\"ssl.keystore.location\" = \"{}\"\n", certificates.server("node"));
    for (keys, expected) in [
        (String::new(), "listener SSL: TLS needs a certificate and its key"),
        ("\"ssl.keystore.location\" = \"absent.pem\"".to_owned(), "absent.pem (ssl.keystore.location): No such file"),
        (
            format!("{own}\"ssl.client.auth\" = \"requested\""),
            "listener SSL: ssl.truststore.location: this port checks",
        ),
        (format!("{own}\"ssl.principal.mapping.rules\" = \"RULE:x\""), "\"RULE:x\" is no rule"),
    ] {
        let error = Node::new().refusal(&format!("{LISTENER}{keys}"));
        assert!(error.contains(expected), "{error}");
    }
}
