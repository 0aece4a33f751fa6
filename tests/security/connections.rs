//! The removal of a user ends its connections, sessions and delegation tokens, and an administrator lists and ends connections.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_metadata::security::ScramMechanism;
use millrace_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use millrace_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateDelegationTokenResponse, ExpireDelegationTokenRequest,
};
use millrace_tests::node::Node;
use millrace_tests::patience;
use serde_json::{Value, json};

use crate::delegation::creation;
use crate::nodes::Cluster;
use crate::sasl_client::{FAILED, SaslClient, text, upsertion};
use crate::site::{basic, files, send};
use crate::users::{has, millrace, refused, write};

/// All users have the password `secret`. The node file has `admin`, and `carol` stands for a user without stored credentials.
const KEYS: &str = r#""sasl.enabled.mechanisms" = "PLAIN,SCRAM-SHA-256"
"sasl.jaas.config" = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="secret" user_carol="secret";'
"delegation.token.secret.key" = "a-key"
[security]
login = ["password"]
admins = ["admin"]
"#;
const NEWS: [&str; 2] = ["[topic]\nname = 'news'", "[user]\nname = '*'\nconsume = 'news'"];

fn as_admin(node: &Node, route: &str, body: &Value) -> Value {
    let (status, _, body) = send(node, route, &basic("admin", "secret"), &body.to_string());
    assert_eq!(status, 200, "{route}: {body}");
    serde_json::from_str(&body).unwrap()
}

fn kafka(node: &Node, user: &str) -> SaslClient {
    SaslClient::of_user(node.port("kafka"), user, "secret")
}

/// Waits until the node knows the user.
fn await_user(node: &Node, user: &str) {
    patience::until(|| as_admin(node, "GET /v1/users", &Value::Null).to_string(), |all| all.contains(user));
}

fn single() -> Node {
    let node = Node::with(&format!("listen = '127.0.0.1:<kafka>'\n[config]\n{KEYS}"));
    as_admin(&node, "POST /v1/apply", &files(&NEWS));
    node
}

/// Starts nodes that prove a shared secret to each other. `more` has further lines for the table `[cluster]`.
fn cluster(count: usize) -> Cluster {
    let mut cluster = Cluster::new(count);
    let keys = format!("{KEYS}cluster-secret-file = 'secret'\n");
    for index in 0..count {
        std::fs::write(cluster.nodes[index].dir().join("secret"), "a secret that only the nodes know").unwrap();
        let file = cluster.file(index, &keys);
        cluster.nodes[index].spawn(&file);
    }
    cluster.nodes.iter_mut().for_each(Node::wait);
    cluster
}

fn holder(node: &Node, token: &CreateDelegationTokenResponse) -> (SaslClient, i16) {
    let (mut client, password) = (SaslClient::connect(node.port("kafka")), BASE64_STANDARD.encode(&token.hmac));
    let login = (token.token_id.as_str(), password.as_str());
    let error = client.scram(ScramMechanism::Sha256, login, ",tokenauth=true", str::to_owned).1.error_code;
    (client, error)
}

fn deletion(user: &str, mechanisms: &[ScramMechanism]) -> AlterUserScramCredentialsRequest {
    let one = |it: &ScramMechanism| ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(*it as i8);
    AlterUserScramCredentialsRequest::default().with_deletions(mechanisms.iter().map(one).collect())
}

/// Returns the lines of a request that has a new session.
fn session(node: &Node, user: &str) -> String {
    let (_, head, _) = send(node, "POST /v1/session", "", &json!({"user": user, "password": "secret"}).to_string());
    let cookie = head.split("set-cookie: ").nth(1).unwrap().split(';').next().unwrap();
    format!("X-Millrace-Console: 1\r\nCookie: {cookie}\r\n")
}

/// Sends a GET on a connection that stays open, and reads the status.
fn http(node: &Node, path: &str, lines: &str) -> BufReader<TcpStream> {
    let mut stream = BufReader::new(TcpStream::connect(node.address("http")).unwrap());
    // The port itself closes an idle connection after 75 s.
    stream.get_ref().set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    stream.get_mut().write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{lines}\r\n").as_bytes()).unwrap();
    let mut status = String::new();
    stream.read_line(&mut status).unwrap();
    assert!(status.contains("200"), "{path}: {status}");
    stream
}

/// Everything that a user can hold open on one node.
struct Held<'a> {
    node: &'a Node,
    kafka: [SaslClient; 2],
    token: CreateDelegationTokenResponse,
    session: String,
    idle: BufReader<TcpStream>,
    streams: [BufReader<TcpStream>; 2],
}

impl<'a> Held<'a> {
    fn by(user: &str, node: &'a Node) -> Self {
        let (mut own, session, password) = (kafka(node, user), session(node, user), basic(user, "secret"));
        let token = own.ask(&creation(":", "User:admin"));
        let (holder, error) = holder(node, &token);
        assert_eq!(error, 0);
        let streams = [&password, &session].map(|lines| http(node, "/v1/topics/news/records?follow=true", lines));
        Self { node, kafka: [own, holder], token, idle: http(node, "/v1/topics", &password), session, streams }
    }

    fn assert_ended(mut self, reason: &str) {
        assert!(self.kafka.iter_mut().all(|client| client.0.is_closed()));
        self.idle.read_to_end(&mut Vec::new()).unwrap();
        for stream in self.streams {
            let events = Vec::from_iter(stream.lines().take(40).map(Result::unwrap)).join("\n");
            has(&events, &["event: error", "unauthorized", reason]);
        }
        assert_eq!(send(self.node, "GET /v1/topics", &self.session, "").0, 401);
    }

    fn assert_removed(self) {
        let (node, token) = (self.node, self.token.clone());
        self.assert_ended("its user was removed");
        assert_eq!(holder(node, &token).1, FAILED);
    }
}

#[test]
fn each_way_to_remove_a_user_ends_all_that_it_has_on_all_nodes_and_a_later_user_inherits_none() {
    let cluster = cluster(3);
    let first = &cluster.nodes[0];
    as_admin(first, "POST /v1/apply", &files(&NEWS));
    let mut admin = kafka(first, "admin");
    admin.set_password("bystander", "secret");
    let mut bystander = kafka(first, "bystander");
    for user in ["by-command", "by-file", "by-kafka"] {
        admin.set_password(user, "secret");
        cluster.nodes.iter().for_each(|node| await_user(node, user));
        let held = Vec::from_iter(cluster.nodes.iter().map(|node| Held::by(user, node)));
        let without_password = format!("[user]\nname = '{user}'\npassword = false");
        match user {
            "by-command" => drop(as_admin(first, "POST /v1/access", &json!({"remove-user": user}))),
            "by-file" => drop(as_admin(first, "POST /v1/apply", &files(&[&without_password]))),
            _ => assert_eq!(admin.ask(&deletion(user, &ScramMechanism::ALL)).results[0].error_code, 0),
        }
        // The later user has the same password and even the same salt.
        admin.set_password(user, "secret");
        held.into_iter().for_each(Held::assert_removed);
        assert!(kafka(first, user).is_served() && bystander.is_served());
    }
}

#[test]
fn a_user_without_stored_credentials_is_removed() {
    let cluster = cluster(2);
    let [first, second] = [0, 1].map(|index| &cluster.nodes[index]);
    as_admin(first, "POST /v1/apply", &files(&NEWS));
    let held = Held::by("carol", second);
    let token = held.token.clone();
    as_admin(first, "POST /v1/access", &json!({"remove-user": "carol"}));
    held.assert_ended("its user was removed");
    assert_eq!(holder(second, &token).1, FAILED);

    kafka(first, "admin").set_password("dora", "secret");
    await_user(second, "dora");
    let held = Held::by("dora", second);
    let token = held.token.token_id.to_string();
    patience::until(|| as_admin(first, "GET /v1/metadata", &Value::Null).to_string(), |it| it.contains(&token));
    kafka(first, "admin").ask(&deletion("dora", &ScramMechanism::ALL));
    held.assert_removed();
}

#[test]
fn another_password_or_mechanism_ends_no_connection_and_the_end_of_a_token_only_those_of_its_holders() {
    let node = single();
    let mut admin = kafka(&node, "admin");
    admin.set_password("ada", "secret");
    let Held { kafka: [mut own, mut holder], token, .. } = Held::by("ada", &node);
    assert_eq!(admin.ask(&deletion("ada", &[ScramMechanism::Sha512])).results[0].error_code, 0);
    let other = vec![upsertion("ada", ScramMechanism::Sha512, "other")];
    assert_eq!(admin.ask(&deletion("ada", &[ScramMechanism::Sha256]).with_upsertions(other)).results[0].error_code, 0);
    assert!(own.is_served() && holder.is_served());
    let expiry = ExpireDelegationTokenRequest::default().with_hmac(token.hmac).with_expiry_time_period_ms(-1);
    assert_eq!(own.ask(&expiry).error_code, 0);
    assert!(holder.0.is_closed() && own.is_served());

    // A user that deletes its own credentials learns that this has worked.
    admin.set_password("admin", "secret");
    assert_eq!(admin.ask(&deletion("admin", &ScramMechanism::ALL)).results[0].error_code, 0);
    assert!(admin.0.is_closed());
}

#[test]
fn an_administrator_lists_and_ends_connections_of_all_nodes() {
    let mut cluster = cluster(3);
    let [first, second] = [0, 1].map(|index| &cluster.nodes[index]);
    as_admin(first, "POST /v1/apply", &files(&NEWS));
    let (held, mut near) = (Held::by("carol", second), kafka(first, "carol"));
    let listed = as_admin(first, "GET /v1/connections?user=carol&node=2", &Value::Null);
    let described = listed["connections"].as_array().unwrap().iter();
    let mut kinds = Vec::from_iter(described.map(|it| format!("{} {}", it["kind"], it["login"]).replace('"', "")));
    kinds.sort();
    assert_eq!(kinds[..3], ["http password"; 3]);
    assert_eq!(kinds[3..], ["kafka delegation-token", "kafka password", "session password"]);

    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=admin\nsasl.password=secret";
    write(first, "admin.conf", login);
    let command = |rest: &str| format!("connection {rest} --command-config admin.conf");
    let shown = millrace(first, &command("list --user carol --node 1 --client-id test --host 127.0.0.1"));
    has(&shown, &["kafka User:carol password 127.0.0.1:"]);
    let id = shown.lines().nth(1).unwrap().split(' ').next().unwrap();
    as_admin(second, "POST /v1/connections/end", &json!({"id": id}));
    assert!(near.0.is_closed());
    refused(first, &command("end"), "name the connections to end");
    let end =
        |user: &str, body: Value| send(first, "POST /v1/connections/end", &basic(user, "secret"), &body.to_string()).0;
    assert_eq!([json!({"users": "carol"}), json!({"host": "localhost"})].map(|body| end("admin", body) / 100), [4, 4]);
    assert_eq!(end("carol", json!({"user": "admin"})), 403);
    has(&millrace(first, &command("end --user carol --node 2")), &["6 connections ended"]);
    held.assert_ended("an administrator has ended it");
    assert!(kafka(second, "carol").is_served());
    assert_eq!(end("admin", json!({"user": "admin"})), 200);
    patience::until(|| first.log(), |log| log.contains("connections with user carol, node 2"));

    cluster.nodes[2].stop();
    refused(&cluster.nodes[0], &command("end --user carol"), "node 3 has not answered");
}
