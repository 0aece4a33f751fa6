//! Without a login, only root, the user of the node and the node file give grants and secrets.

use std::fs;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use millrace_protocol::node::encode_request;
use millrace_tests::node::Node;
use millrace_tests::{patience, ports};
use serde_json::{Value, json};

use crate::site::{files, send};

const LISTEN: &str = "listen = '127.0.0.1:<kafka>'\n";
const REFUSED: &str = "without a login, only root and the user who runs the node";
const NOBODY: u32 = 65534;

/// Sends bytes to a port as another user, and returns all that comes back.
fn send_as_nobody(port: u16, bytes: &[u8]) -> String {
    let script = format!("exec 3<>/dev/tcp/127.0.0.1/{port} && cat >&3 && cat <&3");
    let mut command = Command::new("bash");
    command.args(["-c", &script]).uid(NOBODY).gid(NOBODY).current_dir("/");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(bytes).unwrap();
    let output = patience::during(&"the response", || child.wait_with_output()).unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn ask_as_nobody(node: &Node, route: &str, body: &Value) -> String {
    let body = body.to_string();
    let head = format!("{route} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    send_as_nobody(node.port("http"), format!("{head}\r\n\r\n{body}").as_bytes())
}

fn source(dir: &str) -> Value {
    json!({"connector.class": "file-source", "file": format!("{dir}/lines"), "topic": "copy", "grants.read": dir})
}

/// Returns a directory with the file `lines`, and its path without links.
fn directory() -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("lines"), "a line\n").unwrap();
    let path = dir.path().canonicalize().unwrap().display().to_string();
    (dir, path)
}

#[needs(other_users)]
#[test]
fn another_user_of_the_machine_reaches_only_what_the_node_file_lists() {
    let (_private, private) = directory();
    let (_listed, listed) = directory();
    let node = Node::with(&format!("{LISTEN}[connectors]\nwrite = ['{listed}']"));
    assert_eq!(send(&node, "POST /v1/apply", "", &files(&["[topic]\nname = 'in'"]).to_string()).0, 200);
    let plugin = |keys: &str| {
        let table = "use = 'add-headers'\nstage = 'follow'\noutputs = ['out']";
        let topic = format!("[topic]\nname = 'in'\n[[plugin]]\n{table}\n{keys}");
        files(&[&topic, "[topic]\nname = 'out'"])
    };
    let secret = format!("${{file:{private}/lines}}");
    let with_secret = format!("config = {{ headers = {{ a = '{secret}' }} }}");
    let mirror = json!({"connector.class": "mirror", "grants.network": node.address("kafka")});
    let table = format!("[topic]\nname = 'lake'\n[iceberg]\nwarehouse = '{private}/lake'\ntable = 'a.b'");
    for (route, body) in [
        ("POST /connectors", json!({"name": "in", "config": source(&private)})),
        ("PUT /connectors/in/config", source(&format!("{listed}/.."))),
        ("PUT /connector-plugins/file-source/config/validate", source(&private)),
        ("PUT /connectors/out/config", json!({"connector.class": "file-sink", "grants.write": private})),
        ("PUT /connectors/mirror/config", mirror),
        ("POST /v1/plan", plugin(&with_secret)),
        ("POST /v1/apply", plugin(&format!("dirs = ['{private}']"))),
        ("POST /v1/apply", plugin("env = { A = '${env:PATH}' }")),
        ("POST /v1/topics/in/trial", json!({"bundle": plugin(&with_secret)})),
        ("POST /v1/apply", files(&[&table])),
        ("POST /v1/apply", files(&[&format!("[user]\nname = 'a'\npassword = '{secret}'")])),
    ] {
        let response = ask_as_nobody(&node, route, &body);
        assert!(response.contains(" 403 ") && response.contains(REFUSED), "{route} {body}: {response}");
    }

    let response = ask_as_nobody(&node, "PUT /connectors/listed/config", &source(&listed));
    assert!(response.contains(" 201 "), "{response}");
    let records = || ask_as_nobody(&node, "GET /v1/topics/copy/records", &Value::Null);
    patience::until(records, |response| response.contains("a line"));

    // The connector of the node's user keeps its grant, which another user cannot point at another file.
    assert_eq!(send(&node, "PUT /connectors/own/config", "", &source(&private).to_string()).0, 201);
    let patch = json!({"file": format!("{private}/other")});
    assert!(ask_as_nobody(&node, "PATCH /connectors/own/config", &patch).contains(REFUSED));
}

#[test]
fn a_proxy_does_not_lend_its_user_to_its_clients() {
    let (_private, private) = directory();
    let body = source(&private).to_string();
    let validate =
        |node: &Node, head: &str| send(node, "PUT /connector-plugins/file-source/config/validate", head, &body);
    let mut node = Node::with(LISTEN);
    assert_eq!(validate(&node, "").0, 200);
    for head in ["X-Forwarded-For: 127.0.0.1\r\n", "Forwarded: for=127.0.0.1\r\n", "Via: 1.1 proxy\r\n"] {
        assert!(validate(&node, head).2.contains(REFUSED), "{head}");
    }
    node.stop();
    let proxied = format!("{LISTEN}[console]\norigins = ['https://kafka.example.com']");
    node.start(&proxied);
    assert!(validate(&node, "").2.contains(REFUSED));
    node.stop();
    fs::write(node.dir().join("token"), "the-token").unwrap();
    node.start(&format!("http-token-file = 'token'\n{proxied}"));
    assert_eq!(validate(&node, "Authorization: Bearer the-token\r\n").0, 200);
}

#[needs(other_users)]
#[test]
fn another_user_of_the_machine_cannot_be_a_node_without_a_proof() {
    let port = ports::free();
    let node = Node::with(&format!(
        "node-id = 1\n{LISTEN}[cluster]\nlisten = '127.0.0.1:{port}'\nseeds = ['127.0.0.1:{port}']"
    ));
    // A frame that is too large follows, so that a node which has answered closes the connection, too.
    let introduction = encode_request(0, br#"{"node":2,"cluster":null}"#, &[]).unwrap();
    let response = send_as_nobody(port, &[&introduction[..], b"\x7f\xff\xff\xff"].concat());
    assert_eq!(response, "");
    assert!(node.log().contains("another user of this machine was refused at the cluster port"), "{}", node.log());
}
