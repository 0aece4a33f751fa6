//! The `[security]` table of a node file: a short form of Kafka's keys that secures all ports of the node in the same way.
//!
//! ```toml
//! [security]
//! certificate = "node.pem"             # TLS on all ports
//! authority = "ca.pem"                 # the nodes authenticate each other with certificates that it has issued
//! login = ["password"]                 # and "oidc", "certificate"
//! admins = ["admin"]
//! ```
//!
//! The table only implies keys of `[config]`, which are checked like those that the file sets. A key that the file sets takes precedence.

use crate::document::{Located, Section};
use crate::secrets::with_secrets;
use itertools::Itertools as _;
use millrace_config::kafka_keys::{COMMON_NAME, STANDARD_AUTHORIZER};
use millrace_config::listeners::{Protocol, Protocols};
use millrace_model::ContentHash;
use millrace_secrets::secret_file::read_token;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// What the table means.
#[derive(Debug, Default)]
pub(crate) struct SecurityTable {
    /// Kafka's keys, each with the place that implies it.
    pub(crate) keys: BTreeMap<String, Located<String>>,
    /// The protocols of the ports for which `[config]` names none.
    pub(crate) protocols: Protocols,
    /// Everybody who can reach the node may use it.
    pub(crate) trusted_network: bool,
    /// The files with passwords that it names.
    pub(crate) secret_files: Vec<PathBuf>,
}

/// The ways in which clients can log in.
#[derive(Clone, Copy, Debug, Default)]
struct Logins {
    password: bool,
    oidc: bool,
    certificate: bool,
}

impl SecurityTable {
    /// Reads the table. Its paths are relative to `base`. `has_listeners` is true if `[config]` has the key `listeners`.
    pub(crate) fn read(section: Section<'_, '_>, base: &Path, has_listeners: bool) -> Self {
        let mut table = Self::default();
        let has_tls = table.tls(&section, base);
        let logins = Logins::read(&section);
        let has_sasl = logins.password || logins.oidc;
        if logins.certificate && has_sasl && !has_listeners {
            let reason = "a listener takes either certificates or SASL; set \"listeners\" in [config], with one SSL:// and one SASL_SSL://";
            section.complain("login", reason);
        }
        table.logins(&section, base, logins, has_tls);
        table.authorizer(&section, has_sasl || logins.certificate);
        let has_secret = table.cluster_secret(&section, base);
        table.protocols =
            Protocols { clients: Protocol::with(has_tls, has_sasl), cluster: Protocol::with(has_tls, has_secret) };
        table.trusted_network = section.is_on("trusted-network");
        section.finish();
        table
    }

    fn imply(&mut self, section: &Section<'_, '_>, from: &str, key: &str, value: impl Into<String>) {
        self.keys.insert(key.to_owned(), Located { value: value.into(), place: section.place_of(from) });
    }

    /// Reads the first line of the file that a key names, and keeps that file from connectors.
    fn secret(&mut self, section: &Section<'_, '_>, key: &'static str, base: &Path) -> Option<String> {
        let read = |name: &str| read_token(&base.join(name)).map(|secret| (base.join(name), secret));
        let (path, secret) = section.parsed(key, read)?.value;
        self.secret_files.push(path);
        Some(secret)
    }

    /// Returns true if the nodes prove a secret to each other.
    fn cluster_secret(&mut self, section: &Section<'_, '_>, base: &Path) -> bool {
        const KEY: &str = "cluster-secret-file";
        let Some(secret) = self.secret(section, KEY, base) else { return false };
        // The hash has no character that would need an escape in the line.
        let password = ContentHash::of(secret.as_bytes());
        let line = format!(
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"node\" password=\"{password}\";"
        );
        self.imply(section, KEY, "listener.name.cluster.sasl.enabled.mechanisms", "SCRAM-SHA-512");
        self.imply(section, KEY, "listener.name.cluster.scram-sha-512.sasl.jaas.config", line);
        true
    }

    /// Returns true if the node has a certificate.
    fn tls(&mut self, section: &Section<'_, '_>, base: &Path) -> bool {
        let stores = [
            ("certificate", "ssl.keystore.location"),
            ("key", "ssl.key.location"),
            ("authority", "ssl.truststore.location"),
            ("revocation-list", "ssl.crl.location"),
        ];
        for (own, key) in stores {
            if let Some(path) = section.text(own) {
                self.imply(section, own, key, base.join(path.value).display().to_string());
            }
        }
        if let Some(password) = self.secret(section, "password-file", base) {
            self.imply(section, "password-file", "ssl.keystore.password", password.clone());
            self.imply(section, "password-file", "ssl.truststore.password", password);
        }
        if let Some(flag) = section.flag("spiffe-ids").filter(|flag| flag.value) {
            self.imply(section, "spiffe-ids", "ssl.principal.spiffe.enable", flag.value.to_string());
        }
        if !self.keys.is_empty() {
            section.require("certificate", "is missing; TLS needs the file with the certificate of this node");
        }
        section.has("certificate")
    }

    fn logins(&mut self, section: &Section<'_, '_>, base: &Path, logins: Logins, has_tls: bool) {
        // PLAIN shows the password to everybody who can read the connection.
        let mechanisms = [
            ("SCRAM-SHA-512", logins.password),
            ("SCRAM-SHA-256", logins.password),
            ("PLAIN", logins.password && has_tls),
            ("OAUTHBEARER", logins.oidc),
        ];
        let enabled: Vec<_> = mechanisms.into_iter().filter_map(|(name, is_on)| is_on.then_some(name)).collect();
        if !enabled.is_empty() {
            self.imply(section, "login", "sasl.enabled.mechanisms", enabled.join(","));
        }
        if logins.certificate {
            section.require("authority", "is missing; login by certificate needs the authority that issues them");
            self.imply(section, "login", "ssl.client.auth", "required");
            // The probes of an orchestrator have no certificate.
            self.imply(section, "login", "listener.name.http.ssl.client.auth", "requested");
            self.imply(section, "login", "ssl.principal.mapping.rules", COMMON_NAME);
        }
        match (section.table("oidc"), logins.oidc) {
            (Some(oidc), true) => self.oidc(oidc, base),
            (Some(_), false) => section.complain("oidc", "has no effect; add \"oidc\" to login"),
            (None, true) => {
                section.complain("login", "\"oidc\" needs the table [security.oidc] with issuer, audience and keys")
            }
            (None, false) => {}
        }
    }

    fn oidc(&mut self, section: Section<'_, '_>, base: &Path) {
        section.require("issuer", "is missing; it is the claim iss of the tokens");
        section.require("audience", "is missing; it is the claim aud of the tokens that are meant for this cluster");
        section.require("keys", "is missing; it is the URL that the provider calls jwks_uri");
        for (own, key) in [
            ("issuer", "expected.issuer"),
            ("audience", "expected.audience"),
            ("keys", "jwks.endpoint.url"),
            ("user-claim", "sub.claim.name"),
            ("fallback-user-claim", "fallback.claim.name"),
            ("user-prefix", "sub.prefix"),
            ("groups-claim", "groups.claim.name"),
            ("groups-prefix", "groups.prefix"),
        ] {
            if let Some(text) = section.text(own) {
                self.imply(&section, own, &format!("sasl.oauthbearer.{key}"), text.value);
            }
        }
        for (own, key) in [("authority", "truststore.location"), ("token-file", "jwks.endpoint.token.location")] {
            if let Some(path) = section.text(own) {
                let path = base.join(path.value).display().to_string();
                self.imply(&section, own, &format!("sasl.oauthbearer.{key}"), path);
            }
        }
        if let Some(url) = section.parsed("proxy", with_secrets) {
            self.imply(&section, "proxy", "sasl.oauthbearer.proxy.url", url.value);
        }
        section.finish();
    }

    fn authorizer(&mut self, section: &Section<'_, '_>, has_login: bool) {
        if let Some(admins) = section.texts("admins") {
            let principal = |name: &String| match name.split_once(':') {
                Some(("User" | "Group", _)) => name.clone(),
                _ => format!("User:{name}"),
            };
            if admins.value.iter().any(|name| name.contains(';') || name.trim().is_empty()) {
                section.complain("admins", "a name can neither be empty nor have a semicolon");
            }
            self.imply(section, "admins", "super.users", admins.value.iter().map(principal).join(";"));
        }
        let mode = section.text("acls").map(|text| text.value);
        match mode.as_deref().unwrap_or(if has_login { "enforce" } else { "off" }) {
            // A node of a secured cluster does without an authorizer only if its file says so.
            "off" if mode.is_some() => self.imply(section, "acls", "authorizer.class.name", ""),
            "off" => {}
            mode @ ("enforce" | "log") => {
                self.imply(section, "acls", "authorizer.class.name", STANDARD_AUTHORIZER);
                self.imply(section, "acls", "authorizer.log.only", (mode == "log").to_string());
            }
            _ => section.complain("acls", "write \"enforce\", \"log\" or \"off\""),
        }
    }
}

impl Logins {
    fn read(section: &Section<'_, '_>) -> Self {
        let mut logins = Self::default();
        for name in section.one_or_more_texts("login").into_iter().flat_map(|names| names.value) {
            match name.as_str() {
                "password" => logins.password = true,
                "oidc" => logins.oidc = true,
                "certificate" => logins.certificate = true,
                _ => section.complain("login", format!("{name:?} is not \"password\", \"oidc\" or \"certificate\"")),
            }
        }
        logins
    }
}
