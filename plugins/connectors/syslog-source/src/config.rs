//! The settings.

use millrace::connector::tls::{ClientAuth, Store, Stores};
use millrace::connector::{Field, Problem};
use serde::Deserialize;
use std::net::{IpAddr, SocketAddr};

pub const FIELDS: &[Field] = &[
    Field::text("topic", "The topic to which the messages are written.").required(),
    Field::texts("syslog.listener", "The protocols: `UDP`, and `TCP` or `TLS`.").default("UDP,TCP"),
    Field::text("syslog.listen.address", "The IP address on which the task listens.").default("0.0.0.0"),
    Field::integer("syslog.port", "The port on which the task listens.").default("5514"),
    Field::integer("syslog.max.message.bytes", "A longer message is truncated.").default("65536"),
    Field::integer("syslog.max.connections", "The most TCP connections. Further ones wait.").default("100"),
    Field::integer(
        "syslog.idle.timeout.ms",
        "A connection that has sent no message for this time is closed if another one waits for its place.",
    )
    .default("60000"),
    Field::text("syslog.ssl.certificate", "The certificate of the server with its issuers: a file, or PEM text."),
    Field::password("syslog.ssl.key", "The private key of the server: a file, or PEM text."),
    Field::password("syslog.ssl.key.password", "The password of an encrypted key."),
    Field::text("syslog.ssl.ca", "The authorities of the senders' certificates: a file, or PEM text."),
    Field::text(
        "syslog.ssl.client.auth",
        "none, requested or required. The default is required if syslog.ssl.ca is set.",
    ),
];

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub enum Protocol {
    #[serde(rename = "UDP", alias = "udp")]
    Udp,
    #[serde(rename = "TCP", alias = "tcp")]
    Tcp,
    #[serde(rename = "TLS", alias = "tls", alias = "TCPSSL")]
    Tls,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ClientCertificate {
    None,
    Requested,
    Required,
}

#[derive(Deserialize)]
pub struct Config {
    pub topic: String,
    pub syslog_listener: Vec<Protocol>,
    syslog_listen_address: IpAddr,
    syslog_port: u16,
    pub syslog_max_message_bytes: usize,
    pub syslog_max_connections: usize,
    pub syslog_idle_timeout_ms: u64,
    syslog_ssl_certificate: Option<String>,
    syslog_ssl_key: Option<String>,
    syslog_ssl_key_password: Option<String>,
    syslog_ssl_ca: Option<String>,
    syslog_ssl_client_auth: Option<ClientCertificate>,
}

impl Config {
    pub fn problems(&self) -> Vec<Problem> {
        let (stores, is_tls, checks_senders) =
            (self.stores(), self.has(Protocol::Tls), self.client_auth() != ClientAuth::None);
        let checks = [
            ("syslog.listener", !self.syslog_listener.is_empty(), "write UDP, TCP, TLS, UDP,TCP or UDP,TLS"),
            (
                "syslog.listener",
                !(is_tls && self.has(Protocol::Tcp)),
                "a port has either TCP or TLS; use a second connector",
            ),
            (
                "syslog.listener",
                is_tls || stores.first_set().is_none(),
                "write TLS, or remove the certificates and the key",
            ),
            (
                "syslog.listener",
                !(checks_senders && self.has(Protocol::Udp)),
                "remove UDP, whose senders have no certificate",
            ),
            (
                "syslog.ssl.certificate",
                !is_tls || stores.certificate.is_set() || stores.key.is_set(),
                "TLS needs it, with its key",
            ),
            ("syslog.ssl.ca", !checks_senders || stores.trusted.is_set(), "set it to the authority of the senders"),
            ("syslog.port", self.syslog_port > 0, "write a number from 1 to 65535"),
            (
                "syslog.max.message.bytes",
                (480..=65_536).contains(&self.syslog_max_message_bytes),
                "write a number from 480 to 65536",
            ),
            // A connection takes four of the instance's resources.
            (
                "syslog.max.connections",
                (1..=200).contains(&self.syslog_max_connections),
                "write a number from 1 to 200",
            ),
        ];
        checks
            .into_iter()
            .filter(|(_, is_valid, _)| !is_valid)
            .map(|(field, _, why)| Problem::new(field, why))
            .collect()
    }

    pub fn has(&self, protocol: Protocol) -> bool {
        self.syslog_listener.contains(&protocol)
    }

    pub fn stores(&self) -> Stores<'_> {
        Stores {
            trusted: Store::new("syslog.ssl.ca", self.syslog_ssl_ca.as_deref()),
            certificate: Store::new("syslog.ssl.certificate", self.syslog_ssl_certificate.as_deref()),
            key: Store::new("syslog.ssl.key", self.syslog_ssl_key.as_deref()),
            password: Store::new("syslog.ssl.key.password", self.syslog_ssl_key_password.as_deref()),
        }
    }

    pub fn client_auth(&self) -> ClientAuth {
        match self.syslog_ssl_client_auth {
            Some(ClientCertificate::Required) => ClientAuth::Required,
            Some(ClientCertificate::Requested) => ClientAuth::Requested,
            None if self.stores().trusted.is_set() => ClientAuth::Required,
            Some(ClientCertificate::None) | None => ClientAuth::None,
        }
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.syslog_listen_address, self.syslog_port)
    }
}
