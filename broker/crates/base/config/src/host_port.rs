//! The address of a port, as configs write it.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;
use thiserror::Error;

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The port; 0 lets the system choose one.
    pub port: u16,
}

impl HostPort {
    /// Creates the address of a broker from the fields of a response. A port that is out of range becomes 0.
    pub fn new(host: &str, port: impl TryInto<u16>) -> Self {
        Self { host: host.trim_matches(['[', ']']).to_owned(), port: port.try_into().unwrap_or_default() }
    }

    /// Returns true for an address like `0.0.0.0`, which means all addresses of the machine. Clients cannot connect to
    /// it.
    pub fn is_unspecified(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
    }

    /// Returns true if only this machine can connect to the address.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.parse::<Ipv6Addr>().is_ok() {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A text that is no [`HostPort`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{text:?} is not an address; write it as \"127.0.0.1:9092\"{}", example_of_ipv6(text))]
pub struct InvalidHostPort {
    text: String,
}

fn example_of_ipv6(text: &str) -> &'static str {
    if text.matches(':').count() > 1 && !text.contains('/') { " or \"[::1]:9092\"" } else { "" }
}

impl FromStr for HostPort {
    type Err = InvalidHostPort;

    fn from_str(text: &str) -> Result<Self, InvalidHostPort> {
        let wrong = || InvalidHostPort { text: text.to_owned() };
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let port = port.parse().map_err(|_| wrong())?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let inner = rest.strip_suffix(']').ok_or_else(wrong)?;
                inner.parse::<Ipv6Addr>().map_err(|_| wrong())?;
                inner
            }
            None => host,
        };
        let legal = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c) || (text.starts_with('[') && c == ':');
        if host.is_empty() || host.len() > 253 || !host.chars().all(legal) {
            return Err(wrong());
        }
        Ok(Self { host: host.to_owned(), port })
    }
}
