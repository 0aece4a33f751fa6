//! A node that would open a secured cluster does not start, and a cluster with logins admits no node without a proof.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use millrace_model::NodeId;
use millrace_peer::{Introduction, Peers, TcpDial};
use millrace_protocol::messages::MetadataRequest;
use millrace_tests::node::Node;
use millrace_tests::{patience, ports};
use serde_json::Value;

use crate::site::send;
use crate::tls::block_on;

const LOGIN: &str = "login = ['password']\n";
const SECRET: &str = "cluster-secret-file = 'secret'\n";
const TOKEN: &str = "Authorization: Bearer the-token\r\n";

/// The addresses of the cluster ports. The first node is the seed.
struct Addresses([String; 3]);

impl Addresses {
    fn new() -> Self {
        Self([(); 3].map(|()| format!("127.0.0.1:{}", ports::free())))
    }

    fn file(&self, id: usize, security: &str) -> String {
        let own = &self.0[id - 1];
        let seed = &self.0[0];
        format!(
            "node-id = {id}\nlisten = '127.0.0.1:<kafka>'\nhttp-token-file = 'token'\n\
             [cluster]\nlisten = '{own}'\nseeds = ['{seed}']\n[security]\n{security}"
        )
    }

    fn start(&self, id: usize, security: &str) -> Node {
        let mut node = new_node();
        node.start(&self.file(id, security));
        node
    }

    fn restart(&self, node: &mut Node, id: usize, security: &str) {
        node.stop();
        node.start(&self.file(id, security));
    }
}

fn new_node() -> Node {
    let node = Node::new();
    fs::write(node.dir().join("token"), "the-token").unwrap();
    fs::write(node.dir().join("secret"), "a \"secret\" of the nodes").unwrap();
    node
}

/// Returns the error of a node that must end. Fails at once if it serves clients.
#[track_caller]
pub fn refusal(node: &mut Node, file: &str) -> String {
    node.spawn(file);
    let log = patience::until(|| node.log(), |log| log.contains(" serving ") || log.contains("error: "));
    assert!(!log.contains(" serving "), "{log}");
    node.ended()
}

fn get(node: &Node, path: &str) -> Value {
    serde_json::from_str(&send(node, &format!("GET {path}"), TOKEN, "").2).unwrap()
}

fn brokers(node: &Node) -> usize {
    get(node, "/v1/status")["brokers"].as_array().unwrap().len()
}

#[test]
fn a_node_without_an_authorizer_joins_a_cluster_with_acls_only_if_its_file_says_so() {
    let addresses = Addresses::new();
    let first = addresses.start(1, &format!("{LOGIN}{SECRET}"));
    let mut stranger = new_node();
    stranger.spawn(&addresses.file(3, ""));
    patience::until(|| stranger.log(), |log| log.contains("give this node the same table [security]"));
    let mut second = new_node();
    let error = refusal(&mut second, &addresses.file(2, SECRET));
    assert!(error.contains("node 1 of the cluster enforces ACLs, but this node has no authorizer"), "{error}");
    assert_eq!(brokers(&first), 1);
    second.start(&addresses.file(2, &format!("{SECRET}acls = 'off'")));
    assert_eq!(brokers(&second), 2);
}

#[test]
fn a_cluster_with_logins_and_an_open_cluster_port_admits_no_new_node() {
    let addresses = Addresses::new();
    let first = addresses.start(1, LOGIN);
    let error = refusal(&mut new_node(), &addresses.file(2, "acls = 'off'"));
    assert!(error.contains("admits no new node or disk") && error.contains("cluster-secret-file"), "{error}");
    let error = refusal(&mut new_node(), &addresses.file(2, LOGIN));
    assert!(error.contains("the cluster port asks for no proof"), "{error}");

    // A node that does not refuse itself, such as one of metadata version 13, gets nothing either.
    let cluster = get(&first, "/v1/status")["cluster_id"].as_str().map(str::to_owned);
    for claimed in [1, 2] {
        block_on(async {
            let introduction = Introduction { node: NodeId::new(claimed), cluster: cluster.clone() };
            let peers = Peers::new(Arc::new(TcpDial), introduction);
            let address = addresses.0[0].as_str();
            let limit = Duration::from_mins(1);
            assert!(peers.ask((NodeId::new(1), address), &MetadataRequest::default(), limit).await.is_err());
            let answer = peers.ask_node(address, None, (b"\"problems\"", &[]), limit).await.unwrap();
            assert!(String::from_utf8_lossy(&answer).contains("admits no new node"));
        });
    }
    assert_eq!(brokers(&first), 1);
}

#[test]
fn the_members_of_a_cluster_get_logins_and_then_a_secret_one_after_the_other() {
    let addresses = Addresses::new();
    let mut nodes = [addresses.start(1, ""), addresses.start(2, "")];
    let mut roll = |security: &str| {
        for (id, node) in (1..).zip(&mut nodes) {
            addresses.restart(node, id, security);
        }
    };
    roll(LOGIN);
    roll(&format!("{LOGIN}{SECRET}[config]\n'cluster.allow.plaintext' = true"));
    roll(&format!("{LOGIN}{SECRET}"));
    assert_eq!(brokers(&addresses.start(3, &format!("{LOGIN}{SECRET}"))), 3);
}

#[test]
fn a_member_that_was_down_while_its_cluster_was_secured_does_not_return_open() {
    let addresses = Addresses::new();
    let mut first = addresses.start(1, "");
    let mut second = addresses.start(2, "");
    second.stop();
    addresses.restart(&mut first, 1, LOGIN);
    let error = refusal(&mut second, &addresses.file(2, ""));
    assert!(error.contains("node 1 of the cluster enforces ACLs"), "{error}");
}

#[test]
fn a_secured_node_does_not_start_without_its_settings_until_its_file_says_so() {
    let file = |security: &str| format!("listen = '127.0.0.1:<kafka>'\n[security]\n{security}");
    let mut node = Node::with(&file(LOGIN));
    node.stop();
    assert!(refusal(&mut node, &file("")).contains("belongs to a node that enforces ACLs"));
    node.start(&file(&format!("{LOGIN}acls = 'off'")));
    node.stop();
    assert!(refusal(&mut node, &file("acls = 'off'")).contains("belongs to a node that asks for logins"));
    node.start(&file("acls = 'off'\ntrusted-network = true"));
    node.stop();
    node.start(&file(""));
}
