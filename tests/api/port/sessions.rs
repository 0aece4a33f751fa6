//! Sessions by passwords and tokens.

use super::{ADMIN, CONSOLE, Response, TOKEN, get, send, start};
use crate::records_site::{Events, Site, values};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use millrace_tests::node::Node;
use millrace_tests::patience;
use serde_json::{Value, json};
use std::io::Read as _;

const PASSWORDS: &str = "[security]\nlogin = ['password']";

fn log_in(port: u16, body: &Value) -> Response {
    send(port, "POST /v1/session", &[CONSOLE], body)
}

fn change(port: u16, request: &Value) {
    send(port, "POST /v1/access", &[ADMIN], request).json();
}

fn credentials(port: u16, password: &str) -> Value {
    send(port, "POST /v1/credentials", &[ADMIN], &json!({"password": password})).json()["credentials"].take()
}

/// Starts a node on which Alice may read the topic `orders`, and logs her in.
fn with_alice() -> (Node, u16, Response) {
    let node = start(PASSWORDS);
    let port = node.port("http");
    let rule = json!({"principal": "User:alice", "host": "*", "operation": "read", "permission": "allow"});
    let acl = json!({"resource": "topic", "pattern": "literal", "name": "orders", "rule": rule});
    change(port, &json!({"add-user": {"name": "alice", "credentials": credentials(port, "first"), "acls": [acl]}}));
    let login = log_in(port, &json!({"user": "alice", "password": "first"}));
    (node, port, login)
}

#[test]
fn a_session_has_the_rights_of_its_user_and_serves_no_other_page() {
    let (node, port, login) = with_alice();
    let ways = json!({"password": true, "token": true, "oidc": false});
    let expected = json!({"principal": "User:alice", "groups": [], "login": ways, "can_log_out": true});
    assert_eq!(login.json(), expected);
    assert!(login.header("set-cookie").ends_with("; Path=/; Max-Age=43200; HttpOnly; SameSite=Strict"), "{login:?}");
    let (cookie, own) = (login.cookie(), format!("Origin: http://127.0.0.1:{port}"));
    let ask = |path| get(port, path, &[CONSOLE, &cookie, &own]);
    assert_eq!(ask("/v1/session").json(), expected);
    assert_eq!(ask("/v1/rights?resource=topic&name=orders").json(), json!(["read", "describe"]));
    assert_eq!(ask("/v1/rights?resource=cluster").json(), json!([]));
    assert_eq!([ask("/v1/rights?resource=topic").status, ask("/v1/users").status], [400, 403]);
    assert_eq!(send(port, "POST /v1/credentials", &[CONSOLE, &cookie], &json!({"password": "x"})).status, 403);

    for foreign in ["Origin: https://pages.example", "Origin: http://127.0.0.1:1", "Sec-Fetch-Site: same-site"] {
        for route in ["GET /v1/topics", "DELETE /v1/session", "POST /v1/session"] {
            assert_eq!(
                send(port, route, &[CONSOLE, &cookie, foreign], &json!({"token": TOKEN})).status,
                403,
                "{route}"
            );
        }
    }
    // An image in a page on another port has the cookie, and none of the other headers.
    assert_eq!(get(port, "/v1/topics", &[&cookie]).status, 401);
    assert_eq!(get(port, "/v1/topics", &[CONSOLE, &cookie, "Authorization: Bearer wrong"]).status, 401);

    let by_proxy = ["Host: proxy.example", "Origin: https://proxy.example"];
    let of_token = send(port, "POST /v1/session", &by_proxy, &json!({"token": TOKEN}));
    assert!(of_token.header("set-cookie").ends_with("; Secure"), "{of_token:?}");
    assert_eq!(get(port, "/v1/users", &[CONSOLE, &of_token.cookie()]).status, 200);
    let is_login = |line: &str| line.contains("User:alice") && line.contains("Session/Password");
    let log = patience::until(|| node.log(), |log| log.lines().any(is_login));
    assert!(!log.contains(cookie.split_once('=').unwrap().1));
}

#[test]
fn a_session_ends_at_a_logout_with_its_password_and_with_its_user() {
    let (_node, port, login) = with_alice();
    let status = |login: &Response| get(port, "/v1/topics", &[CONSOLE, &login.cookie()]).status;
    let other = log_in(port, &json!({"user": "alice", "password": "first"}));
    let logout = send(port, "DELETE /v1/session", &[CONSOLE, &other.cookie()], &Value::Null);
    assert!(logout.status == 204 && logout.header("set-cookie").contains("Max-Age=0"), "{logout:?}");
    change(port, &json!({"change-roles": {"name": "alice", "add": ["readers"]}}));
    assert_eq!([status(&login), status(&other)], [200, 401]);

    change(port, &json!({"set-password": {"name": "alice", "credentials": credentials(port, "second")}}));
    let again = log_in(port, &json!({"user": "alice", "password": "second"}));
    assert_eq!([status(&login), status(&again)], [401, 200]);
    change(port, &json!({"remove-user": "alice"}));
    assert_eq!(status(&again), 401);
    assert_eq!(get(port, "/v1/session", &[CONSOLE, &again.cookie()]).json()["principal"], Value::Null);
}

#[test]
fn a_stream_ends_with_its_session_and_with_its_password() {
    let (_node, port, login) = with_alice();
    let admin = Site(port, format!("{ADMIN}\r\n"));
    admin.post("/v1/topics", &json!({"name": "orders"}));
    admin.put("orders", "before the streams");
    let other = log_in(port, &json!({"user": "alice", "password": "first"}));
    let of_session = |login: &Response| format!("{CONSOLE}\r\n{}\r\n", login.cookie());
    let basic = format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode("alice:first"));
    let [logged_out, mut of_other, mut of_password] =
        [of_session(&login), of_session(&other), basic].map(|lines| Site(port, lines).follow("orders"));
    let assert_ends = |mut events: Events| {
        assert_eq!(events.next("error")["kind"], "unauthorized");
        let mut rest = String::new();
        events.reader.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "\n");
    };

    assert_eq!(send(port, "DELETE /v1/session", &[CONSOLE, &login.cookie()], &Value::Null).status, 204);
    admin.put("orders", "after the logout");
    assert_ends(logged_out);
    for events in [&mut of_other, &mut of_password] {
        assert_eq!(values(&events.next("records")), ["after the logout"]);
    }

    change(port, &json!({"set-password": {"name": "alice", "credentials": credentials(port, "second")}}));
    admin.put("orders", "after the new password");
    assert_ends(of_other);
    assert_ends(of_password);
}

#[test]
fn wrong_logins_are_delayed_and_audited_and_open_no_dialog() {
    let (node, port, login) = with_alice();
    for wrong in [json!({"user": "alice", "password": "wrong-secret"}), json!({"token": "wrong-secret"})] {
        let began = std::time::Instant::now();
        let refused = log_in(port, &wrong);
        assert_eq!((refused.status, refused.header("set-cookie")), (401, ""));
        assert_eq!(refused.header("www-authenticate"), "Bearer");
        assert!(began.elapsed().as_millis() >= 100);
    }
    let is_audited = |log: &String| ["wrong password", "the token is wrong"].iter().all(|reason| log.contains(reason));
    assert!(!patience::until(|| node.log(), is_audited).contains("wrong-secret"));
    let malformed = [json!({"user": "alice"}), json!({"user": "alice", "password": "first", "token": TOKEN})];
    assert_eq!(malformed.map(|body| log_in(port, &body).status), [400, 400]);
    assert_eq!(send(port, "POST /v1/credentials", &[ADMIN], &json!({"password": ""})).status, 400);
    assert!(get(port, "/v1/topics", &[]).header("www-authenticate").contains("Basic"));
    assert_eq!(get(port, "/v1/topics", &[CONSOLE]).header("www-authenticate"), "Bearer");

    let neighbour = start("");
    let name = |login: &Response| login.cookie().split_once('=').unwrap().0.to_owned();
    assert_ne!(name(&log_in(neighbour.port("http"), &json!({"token": TOKEN}))), name(&login));
}
