//! Real identity providers on loopback.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::application::Application;
use crate::patience::PATIENCE;
use crate::{ports, rest, tools};

/// The secret of all clients of a provider.
pub const SECRET: &str = "client-secret";

/// A provider with the client `app`, whose tokens are for the audience `millrace` and have the group `sales`.
#[derive(Debug)]
pub struct Provider {
    /// Its HTTP port.
    pub port: u16,
    /// Its discovery document.
    urls: Value,
    _process: Application,
    _dir: tempfile::TempDir,
}

impl Provider {
    /// Starts mock-oauth2-server. The subject of a token is the id of the client, which can be any. A browser is logged in as
    /// `alice` at once, for the client `console`.
    pub fn mock() -> Self {
        let claims = json!({"sub": "${clientId}", "aud": ["millrace"], "groups": ["sales"]});
        let mapping = json!({"requestParam": "grant_type", "match": "client_credentials", "claims": claims});
        let claims = json!({"sub": "alice", "aud": ["millrace", "console"], "groups": ["sales"]});
        let of_browser = json!({"requestParam": "grant_type", "match": "authorization_code", "claims": claims});
        let callback = json!({"issuerId": "shop", "tokenExpiry": 3600, "requestMappings": [mapping, of_browser]});
        let config = json!({"httpServer": "NettyWrapper", "tokenCallbacks": [callback]});
        let mut command = tools::mock_oauth().application("no.nav.security.mock.oauth2.StandaloneMockOAuth2ServerKt");
        let port = ports::free();
        command.env("SERVER_HOSTNAME", "127.0.0.1").env("SERVER_PORT", port.to_string());
        command.env("JSON_CONFIG", config.to_string());
        Self::start(command, port, "/shop", tempfile::tempdir().unwrap())
    }

    /// Starts Keycloak with the realm `shop`. `app` also has the role `reader`, and may manage the realm.
    pub fn keycloak() -> Self {
        let (archive, dir, port) = (tools::keycloak(), tempfile::tempdir().unwrap(), ports::free());
        tools::stdout(Command::new("tar").args(["--strip-components=1", "-xzf"]).arg(archive).current_dir(&dir));
        let mapper = |kind: &str, mut config: Value| {
            config["access.token.claim"] = json!("true");
            json!({"name": kind, "protocol": "openid-connect", "protocolMapper": kind, "config": config})
        };
        let realm = json!({
            "realm": "shop", "enabled": true, "accessTokenLifespan": 3600,
            "groups": [{"name": "sales"}], "roles": {"realm": [{"name": "reader"}]},
            "clients": [{
                "clientId": "app", "secret": SECRET, "serviceAccountsEnabled": true,
                "protocolMappers": [
                    mapper("oidc-audience-mapper", json!({"included.custom.audience": "millrace"})),
                    mapper("oidc-group-membership-mapper", json!({"claim.name": "groups", "full.path": "false"})),
                ],
            }],
            "users": [{
                "username": "service-account-app", "enabled": true, "serviceAccountClientId": "app", "groups": ["/sales"],
                "realmRoles": ["reader"], "clientRoles": {"realm-management": ["manage-realm"]},
            }],
        });
        fs::create_dir_all(dir.path().join("data/import")).unwrap();
        fs::write(dir.path().join("data/import/shop-realm.json"), realm.to_string()).unwrap();
        let mut command = Command::new(dir.path().join("bin/kc.sh"));
        command.args(["start-dev", "--import-realm", "--http-host=127.0.0.1", &format!("--http-port={port}")]);
        command.env("JAVA_OPTS_APPEND", "-Xmx1g -XX:TieredStopAtLevel=1");
        Self::start(command, port, "/realms/shop", dir)
    }

    fn start(command: Command, port: u16, realm: &str, dir: tempfile::TempDir) -> Self {
        let mut process = Application::spawn("the identity provider", command);
        let path = format!("{realm}/.well-known/openid-configuration");
        let discover = || rest::call(port, "GET", &path, None).filter(|(status, _)| *status == 200);
        let (_, document) = process.wait("it serves its discovery document", PATIENCE, discover);
        Self { port, urls: serde_json::from_str(&document).unwrap(), _process: process, _dir: dir }
    }

    /// Returns a URL of the discovery document, such as `token_endpoint`.
    pub fn url(&self, name: &str) -> &str {
        self.urls[name].as_str().unwrap()
    }

    /// Sends a request to a URL of the provider, and returns the body of the response.
    pub fn ask(&self, method: &str, url: &str, headers: &str, body: &str) -> Value {
        let path = url.split_once(&format!(":{}", self.port)).map_or(url, |(_, path)| path);
        let (status, body) = rest::request(self.port, method, path, headers, body).unwrap();
        assert!(status < 300, "{url}: {status} {body}");
        serde_json::from_str(&body).unwrap_or_default()
    }

    /// Returns a new token of a client.
    pub fn token(&self, client: &str) -> String {
        let form = format!("grant_type=client_credentials&client_id={client}&client_secret={SECRET}");
        let headers = "Content-Type: application/x-www-form-urlencoded\r\n";
        self.ask("POST", self.url("token_endpoint"), headers, &form)["access_token"].as_str().unwrap().to_owned()
    }

    /// Returns the lines for `[config]` with which a node accepts its tokens.
    pub fn node_keys(&self) -> String {
        oauth_keys(self.url("jwks_uri"), self.url("issuer"))
    }
}

/// Returns the lines for `[config]` with which a node accepts the tokens of an issuer for the audience `millrace`.
pub fn oauth_keys(url: &str, issuer: &str) -> String {
    let keys = [("jwks.endpoint.url", url), ("expected.issuer", issuer), ("expected.audience", "millrace")];
    keys.map(|(key, value)| format!("\"sasl.oauthbearer.{key}\" = \"{value}\"\n")).concat()
}
