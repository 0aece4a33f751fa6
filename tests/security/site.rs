//! A node with an authorizer, whose HTTP port takes passwords. The password of a user is `NAME-password`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use base64::Engine as _;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use millrace_protocol::messages::{FetchRequest, MetadataRequest};
use millrace_tests::node::Node;
use millrace_tests::{guests, patience, wire};
use serde_json::{Value, json};

pub struct Site(pub Node);

/// Returns a node file. Anonymous clients of the Kafka port have all rights, so that tests can look at topics.
pub fn node_file(head: &str, super_users: &str) -> String {
    let users = ["admin", "alice", "bob", "eve"].map(|user| format!("user_{user}=\\\"{user}-password\\\"")).join(" ");
    format!(
        r#"listen = "127.0.0.1:<kafka>"
{head}
[config]
"listener.security.protocol.map" = "HTTP:SASL_PLAINTEXT"
"sasl.enabled.mechanisms" = "PLAIN"
"listener.name.http.plain.sasl.jaas.config" = "org.apache.kafka.common.security.plain.PlainLoginModule required {users};"
"authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"super.users" = "User:admin;User:ANONYMOUS{super_users}"
"offsets.topic.num.partitions" = 1
"transaction.state.log.num.partitions" = 1
"#
    )
}

pub fn basic(user: &str, password: &str) -> String {
    format!(
        "Authorization: Basic {}\r\n",
        base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"))
    )
}

/// Sends a request such as `GET /v1/topics` with further lines in its head. Returns the status, the head and the body of the response.
pub fn send(node: &Node, route: &str, head: &str, body: &str) -> (u16, String, String) {
    let (status, head, body) = send_bytes(node, route, head, body.as_bytes());
    (status, head, String::from_utf8_lossy(&body).into_owned())
}

/// Like [`send`], for components.
pub fn send_bytes(node: &Node, route: &str, head: &str, body: &[u8]) -> (u16, String, Vec<u8>) {
    send_to_port(node.port("http"), route, head, body)
}

/// Like [`send_bytes`], for a node of a cluster.
pub fn send_to_port(port: u16, route: &str, head: &str, body: &[u8]) -> (u16, String, Vec<u8>) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let length = body.len();
    let head = format!("{route} HTTP/1.0\r\n{head}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut response = Vec::new();
    patience::during(&route, || stream.read_to_end(&mut response)).unwrap();
    let body = response.split_off(response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4);
    let head = String::from_utf8(response).unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), head, body)
}

pub fn files(texts: &[&str]) -> Value {
    let file = |(at, text)| json!({"file": format!("{at}.toml"), "text": text});
    json!({"files": texts.iter().enumerate().map(file).collect::<Vec<_>>()})
}

/// Like [`files`], for files that may destroy or expose data by what they leave out.
pub fn with_removals(texts: &[&str]) -> Value {
    json!({"files": files(texts)["files"], "allow_removal": true})
}

/// Returns an `[[allow]]` table for each right that is written as in `read topic orders`, and a `[[deny]]` table if `no` comes first.
fn allowed(rights: &[&str]) -> String {
    let table = |right: &&str| {
        let (table, right) = right.strip_prefix("no ").map_or(("allow", *right), |right| ("deny", right));
        match right.splitn(3, ' ').collect::<Vec<_>>()[..] {
            [operation, "cluster"] => format!("[[{table}]]\noperation = '{operation}'\ncluster = true\n"),
            [operation, kind, name] => format!("[[{table}]]\noperation = '{operation}'\n{kind} = '{name}'\n"),
            _ => panic!("{right}"),
        }
    };
    rights.iter().map(table).collect()
}

impl Site {
    pub fn start() -> Self {
        Self(Node::with(&node_file("", "")))
    }

    /// Returns the status and the body of the response to a user. A body that is not JSON is a text.
    pub fn ask(&self, user: &str, route: &str, body: &Value) -> (u16, Value) {
        let (status, _, body) = send(&self.0, route, &basic(user, &format!("{user}-password")), &body.to_string());
        (status, serde_json::from_str(&body).unwrap_or(body.into()))
    }

    #[track_caller]
    pub fn ok(&self, user: &str, route: &str, body: &Value) -> Value {
        let (status, body) = self.ask(user, route, body);
        assert!((200..300).contains(&status), "{user}: {route}: {status} {body}");
        body
    }

    #[track_caller]
    pub fn get(&self, user: &str, path: &str) -> Value {
        self.ok(user, &format!("GET {path}"), &Value::Null)
    }

    /// Asserts that a request is refused for a right, and returns the whole error.
    #[track_caller]
    pub fn lacks(&self, user: &str, route: &str, body: &Value, right: &str) -> String {
        let (status, body) = self.ask(user, route, body);
        let error = ["/error", "/message", "/error/message"].iter().find_map(|at| body.pointer(at)?.as_str());
        let error = error.unwrap_or_default();
        assert!(status == 403 && error.starts_with(&format!("User:{user} lacks {right}")), "{route}: {status} {body}");
        error.to_owned()
    }

    #[track_caller]
    pub fn apply(&self, user: &str, texts: &[&str]) -> Value {
        // Many tests take away a plugin or a denial in this way, and so follow the advice of the refusal.
        let (status, answer) = self.ask(user, "POST /v1/apply", &files(texts));
        if status == 200 {
            return answer;
        }
        assert!(answer.to_string().contains("--allow-removal"), "{status} {answer}");
        self.ok(user, "POST /v1/apply", &with_removals(texts))
    }

    #[track_caller]
    pub fn create(&self, topics: &[&str]) {
        let texts: Vec<_> = topics.iter().map(|name| format!("[topic]\nname = '{name}'")).collect();
        self.apply("admin", &texts.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Registers the guest `dynamic`, which can quote records in its log and in its refusals.
    pub fn push_dynamic(&self) {
        let (route, head) = ("PUT /v1/plugins/dynamic/1.0.0", basic("admin", "admin-password"));
        let (status, _, body) = send_bytes(&self.0, route, &head, &guests::guest("dynamic"));
        assert!(status < 300, "{}", String::from_utf8_lossy(&body));
    }

    /// Waits until the administrator finds a text in the response of a route.
    #[track_caller]
    pub fn await_text(&self, path: &str, text: &str) {
        patience::until(
            || self.ask("admin", &format!("GET {path}"), &Value::Null).1.to_string(),
            |it| it.contains(text),
        );
    }

    /// Stores a record whose headers are written as in `name=value`, with commas between them. Returns the response.
    pub fn produce(&self, user: &str, topic: &str, value: &str, headers: &str) -> (u16, Value) {
        let header = |(name, text)| json!({"name": name, "value": {"text": text}});
        let headers = Vec::from_iter(headers.split(',').filter_map(|it| it.trim().split_once('=')).map(header));
        let record = json!({"key": {"text": "k"}, "value": {"text": value}, "headers": headers});
        self.ask(user, &format!("POST /v1/topics/{topic}/produce"), &record)
    }

    /// Gives a user exactly these rights.
    #[track_caller]
    pub fn grant(&self, user: &str, rights: &[&str]) {
        self.apply("admin", &[&format!("[user]\nname = '{user}'\npassword = false\n{}", allowed(rights))]);
    }

    #[track_caller]
    pub fn post(&self, topic: &str, number: u32) {
        self.ok("admin", &format!("POST /v1/topics/{topic}/records"), &json!({"email": null, "number": number}));
    }

    /// Returns the numbers in the records of a topic's first partition, or the error code.
    pub fn numbers(&self, topic: &str) -> Result<Vec<u32>, i16> {
        let address = self.0.address("kafka");
        let topics = wire::ask(&address, &MetadataRequest::default().with_topics(None)).unwrap().topics;
        let found =
            topics.iter().find(|it| it.name.as_ref().is_some_and(|name| name.as_str() == topic)).ok_or(3_i16)?;
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic_id(found.topic_id).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_isolation_level(1).with_session_epoch(-1).with_topics(vec![topic]);
        let partition = wire::ask(&address, &request).unwrap().responses.remove(0).partitions.remove(0);
        match partition.error_code {
            0 => Ok(numbers_in(&String::from_utf8_lossy(&partition.records.unwrap_or_default()))),
            code => Err(code),
        }
    }

    #[track_caller]
    pub fn await_numbers(&self, topic: &str, expected: &[u32]) {
        patience::until(|| self.numbers(topic), |found| found.as_deref() == Ok(expected)).unwrap();
    }

    /// Waits until a problem with this code has a text in its cause, as the administrator sees it.
    #[track_caller]
    pub fn await_problem(&self, code: &str, text: &str) {
        let is_it = |it: &Value| it["code"] == code && it["cause"].as_str().unwrap().contains(text);
        patience::until(
            || self.get("admin", "/v1/problems"),
            |it| it["problems"].as_array().unwrap().iter().any(is_it),
        );
    }

    #[track_caller]
    pub fn await_no_problem(&self) {
        patience::until(|| self.get("admin", "/v1/problems"), |it| it["problems"] == json!([]));
    }
}

pub fn numbers_in(text: &str) -> Vec<u32> {
    text.split("\"number\":").skip(1).map(|rest| rest.split('}').next().unwrap().parse().unwrap()).collect()
}
