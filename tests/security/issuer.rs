//! An identity provider on loopback whose responses a test chooses, and a proxy in front of it. openssl makes the signatures.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use millrace_tests::mock::{Reply, Request, Server, reply, response};
use millrace_tls::Material;
use serde_json::{Value, json};

use crate::key_stores::Files;
use crate::tls::settings;

/// An RSA key.
pub struct Signer(Files);

impl Signer {
    pub fn new() -> Self {
        let script = "openssl genrsa -out key 2048; openssl rsa -in key -noout -modulus | cut -d= -f2 > modulus";
        Self(Files::made_by("openssl", script))
    }

    /// Returns the set with the public key.
    pub fn keys(&self) -> Value {
        let modulus = BASE64_URL_SAFE_NO_PAD.encode(millrace_api::from_hex(self.0.text("modulus").trim()).unwrap());
        json!({"keys": [{"kty": "RSA", "use": "sig", "kid": "1", "n": modulus, "e": "AQAB"}]})
    }

    /// Returns a token with these claims that is valid for an hour.
    pub fn sign(&self, mut claims: Value) -> String {
        claims["exp"] = json!(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 3600);
        let parts = [json!({"alg": "RS256", "typ": "JWT", "kid": "1"}), claims];
        let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let mut command = Command::new("openssl");
        command.args(["dgst", "-sha256", "-sign", &self.0.path("key")]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(child.wait_with_output().unwrap().stdout))
    }
}

/// Starts an HTTPS server with this key store, and returns its port. `answer` returns the status and the body.
pub fn serve(keystore: &str, answer: impl Fn(&Request) -> (u16, Value) + Send + 'static) -> u16 {
    let material = Material::read(&settings(&[("ssl.keystore.location", keystore)])).unwrap();
    let server = Server::start(move |request, _| {
        let (status, body) = answer(request);
        reply(status, body.to_string())
    });
    server.set_tls(millrace_tls::Server::of(&material).unwrap().config());
    server.port
}

/// Starts a proxy for the user `node` with the password `p@ss`, which leads every tunnel to one port of this machine.
pub fn proxy(target: u16) -> Server {
    Server::start(move |request, _| match request.header("proxy-authorization") {
        "Basic bm9kZTpwQHNz" => Reply::Tunnel(target),
        _ => Reply::Close(response(407, &[], "")),
    })
}
