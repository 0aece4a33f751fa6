//! The console's login at an identity provider, from the first redirect to the logout. The test plays the browser.

use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use millrace_metadata::ContentHash;
use millrace_tests::mock::{Server, reply};
use millrace_tests::node::Node;
use millrace_tests::patience;
use serde_json::{Value, json};

use crate::issuer::Signer;
use crate::site::send;
use crate::users::{has, write};

/// What the provider answers.
struct Script {
    /// The issuer in its discovery document, if that is not its own address.
    other_issuer: Option<&'static str>,
    /// The status and the body for a code.
    tokens: (u16, Value),
    /// The PKCE challenge of the login that has begun last.
    challenge: String,
}

/// A node whose console is a client without a secret, and its provider.
struct Setup {
    node: Node,
    issuer: String,
    signer: Signer,
    script: Arc<Mutex<Script>>,
}

/// Returns the value that follows a name in a head or a form.
fn value_after<'a>(text: &'a str, name: &str) -> &'a str {
    text.split_once(name).unwrap_or_else(|| panic!("no {name} in {text}")).1.split([';', '&', '\r']).next().unwrap()
}

impl Setup {
    fn start(other_issuer: Option<&'static str>) -> Self {
        let signer = Signer::new();
        let keys = signer.keys();
        let script = Arc::new(Mutex::new(Script { other_issuer, tokens: (500, json!({})), challenge: String::new() }));
        let shared = Arc::clone(&script);
        let provider = Server::start(move |request, _| {
            let script = shared.lock().unwrap();
            let url = format!("http://{}", request.header("host"));
            let (status, body) = match request.path() {
                "/keys" => (200, keys.clone()),
                "/token" => {
                    let verifier = ContentHash::of(value_after(request.text(), "code_verifier=").as_bytes());
                    let is_proven = BASE64_URL_SAFE_NO_PAD.encode(verifier.bytes()) == script.challenge;
                    let is_console = request.text().contains("client_id=console");
                    if is_proven && is_console {
                        script.tokens.clone()
                    } else {
                        (400, json!({"error": "invalid_grant"}))
                    }
                }
                _ => {
                    let issuer = script.other_issuer.unwrap_or(&url);
                    (
                        200,
                        json!({"issuer": issuer, "authorization_endpoint": url, "token_endpoint": format!("{url}/token")}),
                    )
                }
            };
            reply(status, body.to_string())
        });
        let issuer = format!("http://{}", provider.address);
        let mut node = Node::new();
        write(&node, "token", "a-token-of-some-length");
        node.start(&format!(
            "listen = '127.0.0.1:<kafka>'\nhttp-token-file = 'token'\n[security]\nlogin = ['oidc']\nadmins = ['admin']\n\
             [security.oidc]\nissuer = '{issuer}'\naudience = 'millrace'\nkeys = '{issuer}/keys'\n[console]\nclient-id = 'console'"
        ));
        Self { node, issuer, signer, script }
    }

    fn begin(&self) -> (u16, String, String) {
        send(&self.node, "GET /v1/session/oidc", "Host: localhost\r\n", "")
    }

    /// Logs in. `answer` gets the claims of a valid ID token, and returns the provider's response for the code.
    fn log_in(&self, answer: impl FnOnce(Value) -> (u16, Value)) -> (u16, String, String) {
        let (_, begun, _) = self.begin();
        let nonce = value_after(&begun, "&nonce=");
        let claims = json!({"iss": self.issuer, "aud": "console", "nonce": nonce, "sub": "ada", "groups": ["sales"]});
        let mut script = self.script.lock().unwrap();
        script.tokens = answer(claims);
        script.challenge = value_after(&begun, "&code_challenge=").to_owned();
        drop(script);
        let callback = format!("GET /v1/session/oidc/callback?code=1&state={}", value_after(&begun, "&state="));
        send(&self.node, &callback, &format!("Cookie: {}\r\n", value_after(&begun, "set-cookie: ")), "")
    }
}

fn tokens(signer: &Signer, claims: Value) -> (u16, Value) {
    (200, json!({"access_token": "opaque", "id_token": signer.sign(claims)}))
}

#[needs(openssl)]
#[test]
fn a_session_of_the_provider_has_the_rights_of_its_groups_until_the_logout() {
    let setup = Setup::start(None);
    let role = "[role]\nname = 'sales'\n[[allow]]\noperation = 'read'\ntopic = 'orders'";
    let files = crate::site::files(&["[topic]\nname = 'orders'", "[topic]\nname = 'salaries'", role]);
    let admin = "Authorization: Bearer a-token-of-some-length\r\n";
    assert_eq!(send(&setup.node, "POST /v1/apply", admin, &files.to_string()).0, 200);

    let (status, head, body) = setup.log_in(|claims| tokens(&setup.signer, claims));
    assert_eq!(status, 303, "{body}");
    let session = format!("X-Millrace-Console: 1\r\nCookie: {}\r\n", value_after(&head, "set-cookie: "));
    let ask = |route: &str| send(&setup.node, route, &session, "");
    has(&ask("GET /v1/session").2, &["User:ada", "Group:sales"]);
    let routes = ["GET /v1/topics/orders/records", "GET /v1/topics/salaries/records", "DELETE /v1/topics/orders"];
    assert_eq!(routes.map(|route| ask(route).0), [200, 403, 403]);
    assert_eq!(ask("DELETE /v1/session").0 / 100, 2);
    assert_eq!(routes.map(|route| ask(route).0), [401; 3]);
}

#[needs(openssl)]
#[test]
fn a_provider_that_fails_or_is_set_up_wrongly_opens_no_session_and_is_used_once_it_works() {
    let setup = Setup::start(Some("https://another.example"));
    let (status, _, error) = setup.begin();
    assert!(status == 503 && error.contains("describes another issuer"), "{status} {error}");
    setup.script.lock().unwrap().other_issuer = None;
    patience::until(|| setup.begin().0, |status| *status == 303);

    let assert_refused = |(status, head, error): (u16, String, String), wanted: u16, reason: &str| {
        assert!(status == wanted && error.contains(reason), "{reason}: {status} {error}");
        assert!(!head.contains("set-cookie"), "{head}");
    };
    assert_refused(setup.log_in(|_| (502, json!({}))), 503, "the status 502");
    assert_refused(setup.log_in(|_| (401, json!({"error": "invalid_client"}))), 401, "invalid_client");
    assert_refused(setup.log_in(|_| (200, json!({"access_token": "opaque"}))), 401, "no ID token");
    assert_refused(setup.log_in(|claims| tokens(&Signer::new(), claims)), 401, "no key of the identity provider");
    assert_eq!(setup.log_in(|claims| tokens(&setup.signer, claims)).0, 303);
}
