//! Tokens and key sets in the forms that Google, Auth0, Entra ID, Keycloak and Kubernetes give them.

use std::sync::{Arc, Mutex};

use millrace_tests::node::Node;
use millrace_tests::{patience, rest};
use serde_json::{Value, json};

use crate::certificates::Certificates;
use crate::issuer::{Signer, proxy, serve};
use crate::sasl_client::{FAILED, SaslClient};
use crate::site::send;
use crate::users::{has, write};

/// Returns the file of a node whose table `[security.oidc]` has these lines.
fn file(issuer: &str, lines: &str) -> String {
    format!(
        "listen = '127.0.0.1:<kafka>'\nhttp-token-file = 'token'\n[security]\nlogin = ['oidc']\nadmins = ['admin']\n\
         [security.oidc]\nissuer = '{issuer}'\naudience = 'millrace'\n{lines}"
    )
}

fn start(issuer: &str, lines: &str) -> Node {
    let mut node = Node::new();
    write(&node, "token", "a-token-of-some-length");
    node.start(&file(issuer, lines));
    node
}

fn with_keys(signer: &Signer, files: &Certificates, issuer: &str, lines: &str) -> Node {
    start(issuer, &format!("keys = 'file://{}'\n{lines}", files.write("keys.json", &signer.keys().to_string())))
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

/// Returns the principal and the groups for the lines of a request, or the error.
fn caller(node: &Node, lines: &str) -> String {
    let answer: Value = serde_json::from_str(&send(node, "GET /v1/session", lines, "").2).unwrap();
    let all =
        [&answer["principal"], &answer["error"]].into_iter().chain(answer["groups"].as_array().into_iter().flatten());
    Vec::from_iter(all.filter_map(Value::as_str)).join(" ")
}

fn await_problem(node: &Node, parts: &[&str]) {
    let get = || rest::request(node.port("http"), "GET", "/v1/problems", &bearer("a-token-of-some-length"), "");
    patience::until(|| get().unwrap().1, |list| parts.iter().all(|part| list.contains(part)));
}

#[needs(openssl)]
#[test]
fn the_console_takes_the_id_token_if_the_access_token_is_opaque() {
    let signer = Signer::new();
    let (files, keys, tokens) = (Certificates::new(), signer.keys(), Arc::<Mutex<Value>>::default());
    let issued = Arc::clone(&tokens);
    let port = serve(&files.server("provider"), move |request| {
        let url = format!("https://{}", request.headers["host"]);
        match request.target.as_str() {
            "/keys" => (200, keys.clone()),
            "/token" => (200, issued.lock().unwrap().clone()),
            _ => (200, json!({"issuer": url, "authorization_endpoint": url, "token_endpoint": format!("{url}/token")})),
        }
    });
    let issuer = format!("https://127.0.0.1:{port}");
    let console = "[console]\nclient-id = 'console'\naudience = 'https://kafka'";
    let node = start(
        &issuer,
        &format!("keys = '{issuer}/keys'\nauthority = '{}'\nuser-claim = 'email'\n{console}", files.ca()),
    );
    let header =
        |head: &str, name: &str| head.split(name).nth(1).unwrap().split([';', '&', '\r']).next().unwrap().to_owned();
    let log_in = |access_token: &str, changes: Value| {
        let (_, begun, _) = send(&node, "GET /v1/session/oidc", "Host: localhost\r\n", "");
        assert_eq!(header(&begun, "&audience="), "https%3A%2F%2Fkafka");
        let mut claims =
            json!({"iss": issuer, "aud": "console", "nonce": header(&begun, "&nonce="), "email": "ada@example.com"});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let id_token = signer.sign(claims);
        assert!(caller(&node, &bearer(&id_token)).contains("the claim aud"), "an ID token is no bearer token");
        *tokens.lock().unwrap() = json!({"access_token": access_token, "id_token": id_token, "token_type": "Bearer"});
        let callback = format!("GET /v1/session/oidc/callback?code=1&state={}", header(&begun, "&state="));
        match send(&node, &callback, &format!("Cookie: {}\r\n", header(&begun, "set-cookie: ")), "") {
            (303, head, _) => {
                caller(&node, &format!("X-Millrace-Console: 1\r\nCookie: {}\r\n", header(&head, "set-cookie: ")))
            }
            (_, _, error) => error,
        }
    };
    let of_google = "ya29.a0AfB_opaque";
    // An encrypted token has five parts. Its header is {"alg":"dir","enc":"A256GCM"}.
    let of_auth0 = "eyJhbGciOiJkaXIiLCJlbmMiOiJBMjU2R0NNIn0..AAAA.AAAA.AAAA";
    let of_entra =
        signer.sign(json!({"iss": "https://sts.windows.net/1/", "aud": "00000003-0000-0000-c000-000000000000"}));
    for opaque in [of_google, of_auth0, &of_entra] {
        assert_eq!(
            log_in(opaque, json!({"email_verified": true, "groups": ["sales"]})),
            "User:ada@example.com Group:sales"
        );
    }
    let access = |audience: &str| signer.sign(json!({"iss": issuer, "aud": audience, "email": "bob@example.com"}));
    assert_eq!(log_in(&access("millrace"), json!({})), "User:bob@example.com");
    has(&log_in(&access("account"), json!({})), &["the claim aud"]);
    has(&log_in(of_auth0, json!({"email_verified": false})), &["has not verified the email address"]);
    has(&log_in(of_google, json!({"aud": "another-client"})), &["the claim aud of the ID token"]);
    has(&log_in(of_google, json!({"nonce": "another"})), &["the claim nonce of the ID token"]);
}

#[needs(openssl)]
#[test]
fn an_application_of_entra_gets_its_name_from_the_fallback_and_no_token_is_the_super_user() {
    let signer = Signer::new();
    let (files, issuer) = (Certificates::new(), "https://login.microsoftonline.com/tenant/v2.0");
    let lines = "user-claim = 'preferred_username'\nfallback-user-claim = 'upn, oid'\nuser-prefix = 'entra-'\n\
                 groups-claim = 'roles'\ngroups-prefix = 'role-'";
    let node = with_keys(&signer, &files, issuer, lines);
    let token = |name: Value| {
        let mut claims =
            json!({"iss": issuer, "aud": "millrace", "ver": "2.0", "sub": "s", "oid": "0b1d", "roles": ["Write"]});
        claims["preferred_username"] = name;
        signer.sign(claims)
    };
    assert_eq!(caller(&node, &bearer(&token(Value::Null))), "User:entra-0b1d Group:role-Write");
    has(&caller(&node, &bearer(&token(json!("")))), &["has no name in the claim preferred_username or upn or oid"]);
    let admin = token(json!("admin"));
    assert_eq!(caller(&node, &bearer(&admin)), "User:entra-admin Group:role-Write");
    assert_eq!(send(&node, "GET /v1/users", &bearer(&admin), "").0, 403);
    for (acts_as, error) in [("admin", 0), ("entra-admin", 0), ("other", FAILED)] {
        let mut client = SaslClient::connect(node.port("kafka"));
        assert_eq!(client.handshake("OAUTHBEARER"), 0);
        assert_eq!(client.say(&format!("n,a={acts_as},\x01auth=Bearer {admin}\x01\x01")).error_code, error);
    }
}

#[needs(openssl)]
#[test]
fn a_nested_claim_may_have_dots_in_its_names_and_google_has_two_issuers() {
    let signer = Signer::new();
    let claims = r"groups-claim = 'resource_access.shop.example.com.roles, resource_access.a\.b.roles, https://example.com/roles'";
    let files = Certificates::new();
    let node = with_keys(&signer, &files, "https://accounts.google.com", claims);
    let roles = |name: &str| json!({"roles": [name]});
    let clients = json!({"shop.example.com": roles("buyer"), "shop": roles("no"), "a.b": roles("dotted"), "a": {"b": roles("no")}});
    let of = |issuer: &str| {
        let claims = json!({"iss": issuer, "aud": "millrace", "sub": "ada", "resource_access": clients, "https://example.com/roles": ["flat"]});
        caller(&node, &bearer(&signer.sign(claims)))
    };
    for issuer in ["https://accounts.google.com", "accounts.google.com"] {
        assert_eq!(of(issuer), "User:ada Group:buyer Group:dotted Group:flat");
    }
    has(&of("http://accounts.google.com"), &["the claim iss"]);
}

#[needs(openssl)]
#[test]
fn the_keys_of_kubernetes_need_its_media_type_its_authority_and_a_token_and_come_through_a_proxy() {
    let signer = Signer::new();
    let (files, keys, issuer) = (Certificates::new(), signer.keys(), "https://kubernetes.default.svc.cluster.local");
    let port = serve(&files.server("apiserver"), move |request| {
        let has_proxy_header = request.headers.keys().any(|name| name.starts_with("proxy-"));
        if request.header("authorization") != "Bearer second" || has_proxy_header {
            (401, Value::Null)
        } else if request.header("accept").contains("application/jwk-set+json") {
            (200, keys.clone())
        } else {
            (406, Value::Null)
        }
    });
    let keys = format!("keys = 'https://127.0.0.1:{port}/openid/v1/jwks'\n");
    await_problem(&start(issuer, &keys), &["sasl.oauthbearer.truststore.location (in [security.oidc]: authority)"]);

    let server = proxy(port);
    let proxy = server.port;
    let requests = || -> Vec<String> {
        server.requests().iter().map(|it| format!("{} {} {}", it.method, it.target, it.version)).collect()
    };
    let keys = format!("{keys}authority = '{}'\ntoken-file = '{}'\n", files.ca(), files.write("token", "first"));
    await_problem(&start(issuer, &format!("{keys}proxy = 'http://127.0.0.1:{proxy}'")), &["the proxy answers 407"]);
    let node = start(issuer, &format!("{keys}proxy = 'http://node:p%40ss@127.0.0.1:{proxy}'"));
    await_problem(&node, &["the server answers 401", "token-file"]);
    files.write("token", "second");
    let name = "system:serviceaccount:shop:orders";
    let token =
        signer.sign(json!({"iss": issuer, "aud": ["millrace"], "sub": name, "kubernetes.io": {"namespace": "shop"}}));
    patience::until(|| caller(&node, &bearer(&token)), |caller| *caller == format!("User:{name}"));
    assert!(requests().iter().all(|line| *line == format!("CONNECT 127.0.0.1:{port} HTTP/1.1")));
    assert!(!node.log().contains("p%40ss") && !node.log().contains("Bearer second"));

    let plain = format!("keys = 'http://127.0.0.1:{port}/keys'\nproxy = 'http://127.0.0.1:{proxy}'");
    await_problem(&start(issuer, &plain), &["the proxy answers 407"]);
    assert!(requests().contains(&format!("GET http://127.0.0.1:{port}/keys HTTP/1.1")));
    let mut node = Node::new();
    write(&node, "token", "a-token-of-some-length");
    let error = node.refusal(&file(issuer, &format!("{keys}proxy = 'socks5://node:hidden@127.0.0.1:{proxy}'")));
    assert!(error.contains("must be http://HOST:PORT") && !error.contains("hidden"), "{error}");
}
