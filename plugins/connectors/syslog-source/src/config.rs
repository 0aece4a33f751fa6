//! The settings.

use millrace::connector::{Field, Problem};
use serde::Deserialize;
use std::net::{IpAddr, SocketAddr};

pub const FIELDS: &[Field] = &[
    Field::text("topic", "The topic to which the messages are written.").required(),
    Field::texts("syslog.listener", "The protocols: `UDP`, `TCP`, or both.").default("UDP,TCP"),
    Field::text("syslog.listen.address", "The IP address on which the task listens.").default("0.0.0.0"),
    Field::integer("syslog.port", "The port on which the task listens.").default("5514"),
    Field::integer("syslog.max.message.bytes", "A longer message is truncated.").default("65536"),
    Field::integer("syslog.max.connections", "The most TCP connections. Further ones wait.").default("100"),
    Field::integer(
        "syslog.idle.timeout.ms",
        "A connection that has sent no message for this time is closed if another one waits for its place.",
    )
    .default("60000"),
];

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub enum Protocol {
    #[serde(rename = "UDP", alias = "udp")]
    Udp,
    #[serde(rename = "TCP", alias = "tcp")]
    Tcp,
}

#[derive(Debug, Deserialize)]
pub struct Config {
    pub topic: String,
    pub syslog_listener: Vec<Protocol>,
    syslog_listen_address: IpAddr,
    syslog_port: u16,
    pub syslog_max_message_bytes: usize,
    pub syslog_max_connections: usize,
    pub syslog_idle_timeout_ms: u64,
}

impl Config {
    pub fn problems(&self) -> Vec<Problem> {
        let checks = [
            ("syslog.listener", !self.syslog_listener.is_empty(), "write UDP, TCP or UDP,TCP"),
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

    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.syslog_listen_address, self.syslog_port)
    }
}
