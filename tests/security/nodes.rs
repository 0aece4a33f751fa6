//! Nodes authenticate each other on the cluster port.

use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millrace_model::NodeId;
use millrace_peer::{Introduction, Peers, TcpDial, TlsDial};
use millrace_protocol::messages::MetadataRequest;
use millrace_protocol::node::encode_request;
use millrace_tests::delay;
use millrace_tests::node::Node;
use millrace_tests::{patience, ports, tools, wire};
use millrace_tls::Client;
use rdkafka::ClientConfig;
use rdkafka::producer::{FutureProducer, FutureRecord};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::certificates::Certificates;
use crate::tls::{block_on, certificate_at, client, connect, problems};

pub const SSL: &str = "\"listener.security.protocol.map\" = \"CLUSTER:SSL\"\n";
const ALLOW_PLAINTEXT: &str = "\"cluster.allow.plaintext\" = true\n";

/// Returns the keys of a cluster port with SASL.
fn sasl(protocol: &str, password: &str) -> String {
    format!(
        "\"listener.security.protocol.map\" = \"CLUSTER:{protocol}\"\n\"sasl.enabled.mechanisms\" = \"SCRAM-SHA-256\"\n\
         \"sasl.jaas.config\" = 'org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"node\" password=\"{password}\";'\n"
    )
}

/// Nodes whose clients have plaintext.
pub struct Cluster {
    pub nodes: Vec<Node>,
    addresses: Vec<String>,
}

impl Cluster {
    pub fn new(count: usize) -> Self {
        let addresses = (0..count).map(|_| format!("127.0.0.1:{}", ports::free())).collect();
        Self { nodes: (0..count).map(|_| Node::new()).collect(), addresses }
    }

    pub fn start(count: usize, keys: &str) -> Self {
        let mut cluster = Self::new(count);
        (0..count).for_each(|index| cluster.spawn(index, keys));
        cluster.nodes.iter_mut().for_each(Node::wait);
        cluster
    }

    pub fn file(&self, index: usize, keys: &str) -> String {
        let (id, own, seeds, count) = (index + 1, &self.addresses[index], &self.addresses, self.nodes.len());
        format!(
            "node-id = {id}\nlisten = \"127.0.0.1:<kafka>\"\n[cluster]\nlisten = \"{own}\"\nseeds = {seeds:?}\n\
             [config]\n\"default.replication.factor\" = {count}\n{keys}"
        )
    }

    pub fn spawn(&mut self, index: usize, keys: &str) {
        let file = self.file(index, keys);
        self.nodes[index].spawn(&file);
    }

    fn restart(&mut self, index: usize, keys: &str) {
        self.nodes[index].stop();
        self.spawn(index, keys);
        self.nodes[index].wait();
        let is_whole = |list: &String| {
            !["under-replicated", "node-unreachable", "broker-fenced"].iter().any(|code| list.contains(code))
        };
        patience::until(|| problems(&self.nodes[index]), is_whole);
    }

    fn roll(&mut self, keys: &str) {
        (0..self.nodes.len()).for_each(|index| self.restart(index, keys));
    }

    /// Produces numbers while `act` runs. Checks that none fails, and that a consumer gets each once.
    fn under_load(&mut self, act: impl FnOnce(&mut Self)) {
        /// Also ends the producer if `act` panics.
        struct Stop<'a>(&'a AtomicBool);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let brokers = self.nodes.iter().map(|node| node.address("kafka")).collect::<Vec<_>>().join(",");
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &brokers).set("enable.idempotence", "true").set("message.timeout.ms", "120000");
        let producer: FutureProducer = config.create().unwrap();
        let send = |number: usize| {
            let value = number.to_string();
            block_on(producer.send(FutureRecord::<(), _>::to("numbers").payload(&value), Duration::ZERO)).unwrap();
            delay::pace(Duration::from_millis(50));
        };
        send(0);
        let is_done = AtomicBool::new(false);
        let count = std::thread::scope(|scope| {
            let sending = scope.spawn(|| (1..).take_while(|_| !is_done.load(Ordering::Relaxed)).map(send).count());
            let stop = Stop(&is_done);
            act(self);
            drop(stop);
            sending.join().unwrap() + 1
        });
        send(count);
        let kcat = tools::kcat();
        let consumed = tools::stdout(Command::new(kcat).args(["-b", &brokers, "-t", "numbers", "-C", "-e"]));
        assert_eq!(consumed, (0..=count).map(|number| format!("{number}\n")).collect::<String>());
    }

    /// Returns true if the first node answers the introduction of a new node, which has TLS if there is a client.
    fn welcomes(&self, client: Option<&Client>) -> bool {
        async fn introduce(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> bool {
            let request = encode_request(0, br#"{"node":9,"cluster":null}"#, &[]).unwrap();
            stream.write_all(&request).await.is_ok() && stream.read_u32().await.is_ok()
        }
        block_on(async {
            match client {
                Some(client) => introduce(connect(client, &self.addresses[0]).await.unwrap()).await,
                None => introduce(tokio::net::TcpStream::connect(&self.addresses[0]).await.unwrap()).await,
            }
        })
    }

    pub fn wait_for_line(&self, index: usize, line: &str) {
        patience::until(|| self.nodes[index].log(), |log| log.contains(line));
    }
}

#[test]
fn only_the_certificate_of_a_node_gets_the_rights_of_one() {
    let certificates = Certificates::new();
    let keys = format!("{SSL}{}\"super.users\" = \"User:CN=admin\"\n", certificates.node_keys());
    let mut cluster = Cluster::start(1, &keys);
    let welcomes = |cluster: &Cluster, name| cluster.welcomes(Some(&client(&certificates, &certificates.server(name))));
    assert!(welcomes(&cluster, "millrace-node") && welcomes(&cluster, "admin"));
    assert!(!welcomes(&cluster, "alice"));
    cluster.wait_for_line(0, r#"User:CN=alice\" is not the principal of a node"#);
    assert!(!cluster.welcomes(None));
    assert!(!cluster.welcomes(Some(&client(&certificates, ""))));
    assert!(!cluster.welcomes(Some(&client(&certificates, &Certificates::new().server("millrace-node")))));
    cluster.restart(0, &format!("{keys}\"cluster.node.principals\" = \"User:CN=second\""));
    assert!(welcomes(&cluster, "second") && !welcomes(&cluster, "admin"));
}

#[test]
fn a_node_without_the_id_of_the_cluster_gets_no_answer_to_a_request_of_kafka() {
    let certificates = Certificates::new();
    let cluster = Cluster::start(1, &format!("{SSL}{}", certificates.node_keys()));
    let dial = TlsDial::new(Arc::new(TcpDial), client(&certificates, &certificates.path("millrace-node.pem")));
    let request = MetadataRequest::default();
    let is_answered = |id: Option<String>| {
        block_on(async {
            let peers = Peers::new(Arc::new(dial.clone()), Introduction { node: NodeId::new(9), cluster: id });
            peers.ask((NodeId::new(1), &cluster.addresses[0]), &request, Duration::from_mins(1)).await.is_ok()
        })
    };
    let id = wire::ask(&cluster.nodes[0].address("kafka"), &request).unwrap().cluster_id;
    assert!(is_answered(id.map(|id| id.to_string())));
    assert!(!is_answered(None));
    cluster.wait_for_line(0, "may only ask for the status");
}

#[test]
fn a_node_does_not_join_a_listener_with_the_certificate_of_a_client() {
    let (certificates, mut cluster) = (Certificates::new(), Cluster::new(2));
    let keys = format!("{SSL}{}", certificates.node_keys());
    cluster.spawn(0, &keys);
    let other = keys.replace(&certificates.path("millrace-node.pem"), &certificates.server("alice"));
    cluster.spawn(1, &format!("{other}\"super.users\" = \"User:CN=millrace-node\""));
    let health =
        || millrace_tests::rest::call(cluster.nodes[0].port("http"), "GET", "/health", None).unwrap_or_default().1;
    patience::until(health, |text| text.contains(r#""User:CN=alice" is not the principal of a node"#));
}

#[test]
fn only_nodes_with_the_same_password_form_a_cluster() {
    let certificates = Certificates::new();
    for protocol in ["SASL_PLAINTEXT", "SASL_SSL"] {
        let keys = |password| format!("{}{}", sasl(protocol, password), certificates.node_keys());
        let (right, wrong, mut cluster) = (keys("right-password"), keys("wrong-password"), Cluster::new(2));
        cluster.spawn(0, &right);
        cluster.spawn(1, &wrong);
        cluster.wait_for_line(0, "it has another username or password");
        assert!(!cluster.nodes[0].log().contains("-password"));
        // The old process must have left its ports.
        cluster.nodes[1] = Node::new();
        cluster.spawn(1, &right);
        cluster.nodes.iter_mut().for_each(Node::wait);
        assert!(!cluster.welcomes(None));
        if protocol == "SASL_SSL" {
            assert!(!cluster.welcomes(Some(&client(&certificates, &certificates.path("millrace-node.pem")))));
        }
    }
}

#[needs(kcat)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_running_cluster_gets_a_password_without_errors_for_a_producer() {
    let keys = sasl("SASL_PLAINTEXT", "secret");
    Cluster::start(3, "").under_load(|cluster| {
        cluster.roll(&format!("{keys}{ALLOW_PLAINTEXT}"));
        assert!(cluster.welcomes(None));
        cluster.roll(&keys);
        assert!(!cluster.welcomes(None));
    });
}

#[test]
fn a_node_that_the_others_would_refuse_does_not_start() {
    let (ours, theirs) = (Certificates::new(), Certificates::new());
    let keys = format!("{SSL}{}", ours.node_keys());
    for (keys, expected) in [
        (keys.replace(&ours.ca(), &theirs.ca()), "would refuse this one: its certificate is not issued by a trusted"),
        (keys.replace(&ours.path("millrace-node.pem"), &ours.client("a")), "does not permit server authentication"),
        ("\"cluster.node.principals\" = \"User:a\"".to_owned(), "needs the protocol SSL"),
        (sasl("SASL_PLAINTEXT", ""), "set the same username and password on all of them"),
    ] {
        let error = Node::new().refusal(&Cluster::new(1).file(0, &keys));
        assert!(error.contains(expected), "{error}");
    }
}

#[needs(kcat)]
#[test]
fn a_running_cluster_gets_tls_and_then_another_authority_without_errors_for_a_producer() {
    let (first, second) = (Certificates::new(), Certificates::new());
    let keys = format!("{SSL}{}", first.node_keys());
    Cluster::start(3, "").under_load(|cluster| {
        cluster.roll(&format!("{keys}{ALLOW_PLAINTEXT}"));
        assert!(problems(&cluster.nodes[0]).contains("plaintext-allowed") && cluster.welcomes(None));
        cluster.roll(&keys);
        assert!(!problems(&cluster.nodes[0]).contains("plaintext-allowed") && !cluster.welcomes(None));

        // A certificate that comes before the trust in its authority is not used.
        let renewed = second.server("millrace-node");
        let old = fs::read_to_string(first.path("millrace-node.pem")).unwrap();
        first.write("millrace-node.pem", &fs::read_to_string(&renewed).unwrap());
        (0..3).for_each(|index| cluster.wait_for_line(index, "the other nodes would refuse this one"));
        first.write("millrace-node.pem", &old);
        first.write("ca.pem", &format!("{}{}", first.authority.certificate(), second.authority.certificate()));
        (0..3).for_each(|index| cluster.wait_for_line(index, "loaded the changed certificates"));
        first.write("millrace-node.pem", &fs::read_to_string(&renewed).unwrap());
        let of_second = client(&second, &renewed);
        for address in &cluster.addresses {
            patience::until(|| certificate_at(&of_second, address), Option::is_some);
        }
        first.write("ca.pem", second.authority.certificate());
        let of_first = client(&second, &first.write("old.pem", &old));
        patience::until(|| cluster.welcomes(Some(&of_first)), |is_welcome| !is_welcome);
        // All connections of this node are new, and it trusts only the second authority.
        cluster.restart(1, &keys);
    });
}
