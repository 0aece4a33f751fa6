//! Decides whether the HTTP port serves clients that have no credentials.

use crate::NodeOptions;
use millrace_config::kafka_keys::ClientAuth;
use millrace_config::listeners::{HTTP, Port, Protocol, protocols};

/// What the HTTP port requires of its clients, apart from the token file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpLogin {
    /// Nothing, so it serves only this machine.
    #[default]
    None,
    /// It has SASL, or asks for certificates.
    Own,
    /// Kafka's clients must authenticate, and the port has no means to check the same. Anonymous local clients would bypass that.
    Missing,
}

impl NodeOptions {
    /// Returns what the HTTP port requires. `HTTP:PLAINTEXT` in the map of protocols says that it is open to this machine on purpose.
    pub fn http_login(&self) -> HttpLogin {
        let ports = &self.ports;
        let is_closed = |port: &Port| port.sasl.is_some() || port.client_auth() == ClientAuth::Required;
        let others_are_closed = match self.roles().broker {
            true => ports.clients.iter().all(|listener| is_closed(&listener.port)),
            false => ports.cluster.protocol != Protocol::Plaintext,
        };
        let is_opened = protocols(&self.keys).is_ok_and(|map| map.get(HTTP) == Some(&Protocol::Plaintext));
        match (ports.http.takes_credentials(), others_are_closed && !is_opened) {
            (true, _) => HttpLogin::Own,
            (false, true) => HttpLogin::Missing,
            (false, false) => HttpLogin::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overrides::Overrides;
    use std::path::Path;

    fn login(head: &str, listeners: &str, map: &str, client_auth: &str) -> Result<HttpLogin, String> {
        let text = format!(
            "{head}\n[config]\n'listeners' = '{listeners}'\n'listener.security.protocol.map' = '{map}'\n\
             'sasl.enabled.mechanisms' = 'SCRAM-SHA-256'\n'ssl.keystore.location' = 'node.pem'\n\
             'ssl.truststore.location' = 'ca.pem'\n'ssl.client.auth' = '{client_auth}'"
        );
        let options = NodeOptions::from_text(Some(("node.toml", &text, Path::new(""))), &Overrides::default());
        options.map(|options| options.http_login()).map_err(|problems| problems.to_string())
    }

    #[test]
    fn the_port_is_closed_where_all_other_clients_must_authenticate() {
        let (sasl, ssl) = ("SASL_SSL://localhost:1", "SSL://localhost:1");
        let (both, mixed) =
            ("SASL_SSL://localhost:1,SSL://localhost:2", "SASL_SSL://localhost:1,PLAINTEXT://localhost:2");
        for (listeners, map, client_auth, expected) in [
            (sasl, "", "none", HttpLogin::Missing),
            (sasl, "HTTP:SSL", "none", HttpLogin::Missing),
            (both, "", "required", HttpLogin::Missing),
            (sasl, "HTTP:SASL_PLAINTEXT", "none", HttpLogin::Own),
            (ssl, "HTTP:SSL", "requested", HttpLogin::Own),
            (sasl, "http:plaintext", "none", HttpLogin::None),
            (both, "", "requested", HttpLogin::None),
            (mixed, "", "required", HttpLogin::None),
        ] {
            assert_eq!(login("", listeners, map, client_auth), Ok(expected), "{listeners} {map} {client_auth}");
        }
        let controller =
            "node-id = 1\n[cluster]\nlisten = 'localhost:3'\nseeds = ['localhost:3']\nroles = ['controller']";
        assert_eq!(login(controller, mixed, "CLUSTER:SSL", "none"), Ok(HttpLogin::Missing));
        assert_eq!(login(controller, sasl, "", "none"), Ok(HttpLogin::None));
    }

    #[test]
    fn other_machines_can_connect_only_to_a_port_that_takes_credentials() {
        let public = |map, client_auth| login("http = '0.0.0.0:8092'", "SASL_SSL://localhost:1", map, client_auth);
        assert_eq!(public("HTTP:SASL_SSL", "none"), Ok(HttpLogin::Own));
        assert_eq!(public("HTTP:SSL", "requested"), Ok(HttpLogin::Own));
        for map in ["", "HTTP:PLAINTEXT", "HTTP:SSL"] {
            assert!(public(map, "none").unwrap_err().contains("other machines can connect"), "{map}");
        }
    }
}
