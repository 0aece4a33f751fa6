//! The ports of a node and their security: the listeners for Kafka clients, the HTTP port and the port for the other nodes.
//!
//! ```toml
//! [config]
//! "listeners" = "INSIDE://:9092,OUTSIDE://:9094"
//! "advertised.listeners" = "INSIDE://broker:9092,OUTSIDE://broker.example:9094"
//! "listener.security.protocol.map" = "INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL"
//! ```
//!
//! Each port has a name, and `listener.name.NAME.KEY` takes precedence over `KEY` for it. The HTTP port has the name `HTTP`. The port for the
//! other nodes has the name `CLUSTER`, or shares name and settings with the listener that `inter.broker.listener.name` names.

use crate::HostPort;
use crate::kafka_keys::{BrokerKeys, ClientAuth, KeyError, SaslSettings, TlsSettings, conflict, list_items};
use std::collections::BTreeMap;
use std::fmt;

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOLS: &str = "listener.security.protocol.map";
const INTER_BROKER: &str = "inter.broker.listener.name";
/// The name of the HTTP port.
pub const HTTP: &str = "HTTP";
/// The name of the port for the other nodes.
pub const CLUSTER: &str = "CLUSTER";

/// Kafka's security protocols.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// Neither TLS nor SASL.
    #[default]
    Plaintext,
    /// TLS, possibly with client certificates.
    Ssl,
    /// SASL without TLS.
    SaslPlaintext,
    /// SASL within TLS.
    SaslSsl,
}

impl Protocol {
    const ALL: [Self; 4] = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// Returns the protocol with or without TLS and SASL.
    pub const fn with(tls: bool, sasl: bool) -> Self {
        match (tls, sasl) {
            (false, false) => Self::Plaintext,
            (true, false) => Self::Ssl,
            (false, true) => Self::SaslPlaintext,
            (true, true) => Self::SaslSsl,
        }
    }

    /// Returns Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Returns the protocol with this name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name.trim()))
    }

    /// Returns true if it has TLS.
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Returns true if it has SASL.
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The protocols of the ports for which `[config]` names none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Protocols {
    /// Of the listener at `listen`, and of the HTTP port.
    pub clients: Protocol,
    /// Of the port for the other nodes.
    pub cluster: Protocol,
}

/// The security of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Its name, in upper case.
    pub name: String,
    /// Its protocol.
    pub protocol: Protocol,
    /// Present if the protocol has TLS.
    pub tls: Option<TlsSettings>,
    /// Present if the protocol has SASL. On the HTTP port, the mechanisms decide which passwords and tokens are accepted.
    pub sasl: Option<SaslSettings>,
}

impl Port {
    /// Returns whether the port asks for the certificates of clients.
    pub fn client_auth(&self) -> ClientAuth {
        self.tls.as_ref().map_or(ClientAuth::None, |tls| tls.client_auth)
    }

    /// Returns true if a client can prove who it is.
    pub fn takes_credentials(&self) -> bool {
        self.sasl.is_some() || self.client_auth() != ClientAuth::None
    }

    fn resolve(name: &str, protocol: Protocol, keys: &BrokerKeys) -> Result<Self, KeyError> {
        let prefix = format!("listener.name.{}.", name.to_ascii_lowercase());
        let own = keys.under(&prefix);
        let of_port = |error: KeyError| {
            let prefixed = format!("{prefix}{}", error.key());
            let key = if keys.get(&prefixed).is_some() { prefixed } else { error.key().to_owned() };
            conflict(&key, format!("listener {name}: {error}"))
        };
        let mut tls = protocol.has_tls().then(|| TlsSettings::resolve(&own)).transpose().map_err(of_port)?;
        // A listener with SASL asks for certificates only if its own key says so (KIP-684).
        let asks = !protocol.has_sasl() || keys.get(&format!("{prefix}ssl.client.auth")).is_some();
        if let Some(tls) = tls.as_mut().filter(|_| !asks) {
            tls.client_auth = ClientAuth::None;
        }
        let sasl = protocol.has_sasl().then(|| SaslSettings::resolve(&own)).transpose().map_err(of_port)?;
        Ok(Self { name: name.to_owned(), protocol, tls, sasl })
    }
}

/// A listener for Kafka clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Its name and its security.
    pub port: Port,
    /// The address on which clients are served.
    pub listen: HostPort,
    /// The address that clients connect to. Its port is 0 if the port of `listen` is 0; the system then chooses one.
    pub advertised: HostPort,
}

/// All ports of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The listeners for Kafka clients. There is at least one.
    pub clients: Vec<Listener>,
    /// The HTTP port.
    pub http: Port,
    /// The port for the other nodes.
    pub cluster: Port,
}

impl Ports {
    /// Reads the ports. Without the key `listeners`, there is one at `listen` and `advertised`.
    ///
    /// # Errors
    /// Fails with the first key that is wrong.
    pub fn resolve(
        keys: &BrokerKeys,
        (listen, advertised): (HostPort, HostPort),
        defaults: Protocols,
    ) -> Result<Self, KeyError> {
        let protocols = protocols(keys)?;
        let protocol_of = |name: &str| protocols.get(name).copied().or_else(|| Protocol::named(name));
        let addresses = match keys.get(LISTENERS) {
            Some(_) => client_addresses(keys)?,
            None if keys.get(ADVERTISED).is_some() => {
                return Err(conflict(ADVERTISED, format!("{ADVERTISED} needs {LISTENERS}")));
            }
            None => vec![(defaults.clients.name().to_owned(), listen, advertised)],
        };
        let port_named_in = |key: &str, name: &str| {
            let unknown = || conflict(key, format!("listener {name} has no protocol; add it to {PROTOCOLS}"));
            Port::resolve(name, protocol_of(name).ok_or_else(unknown)?, keys)
        };
        let mut clients = Vec::new();
        for (name, listen, advertised) in addresses {
            clients.push(Listener { port: port_named_in(LISTENERS, &name)?, listen, advertised });
        }
        let http = Port::resolve(HTTP, protocol_of(HTTP).unwrap_or(defaults.clients), keys)?;
        let shared = keys.get(INTER_BROKER).or_else(|| keys.get("security.inter.broker.protocol"));
        let cluster = match (protocol_of(CLUSTER), shared.map(|name| name.trim().to_ascii_uppercase())) {
            (None, Some(name)) => port_named_in(INTER_BROKER, &name)?,
            (protocol, _) => Port::resolve(CLUSTER, protocol.unwrap_or(defaults.cluster), keys)?,
        };
        let ports = Self { clients, http, cluster };
        ports.check_prefixes(keys)?;
        Ok(ports)
    }

    /// Returns all ports.
    pub fn iter(&self) -> impl Iterator<Item = &Port> {
        self.clients.iter().map(|listener| &listener.port).chain([&self.http, &self.cluster])
    }

    /// A setting for a misspelled listener would leave the real one without it.
    fn check_prefixes(&self, keys: &BrokerKeys) -> Result<(), KeyError> {
        let names: Vec<_> = self.iter().map(|port| port.name.clone()).chain(controller_names(keys)).collect();
        for (key, _) in keys.iter() {
            let Some(name) = listener_of(key) else { continue };
            if !names.iter().any(|known| known.to_ascii_lowercase() == name) {
                let names = names.join(", ").to_ascii_lowercase();
                return Err(conflict(key, format!("there is no listener {name}; the names are {names}")));
            }
        }
        Ok(())
    }
}

fn items<'a>(keys: &'a BrokerKeys, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    list_items(keys.get(key).unwrap_or_default())
}

/// Returns the listener that the prefix of a key names.
pub fn listener_of(key: &str) -> Option<&str> {
    Some(key.strip_prefix("listener.name.")?.split_once('.')?.0)
}

/// Returns the names of Kafka's listeners for controllers, in upper case.
pub fn controller_names(keys: &BrokerKeys) -> impl Iterator<Item = String> {
    items(keys, "controller.listener.names").map(str::to_ascii_uppercase)
}

/// Returns the protocols that `listener.security.protocol.map` gives to the names of listeners.
///
/// # Errors
/// Fails if an entry is wrong.
pub fn protocols(keys: &BrokerKeys) -> Result<BTreeMap<String, Protocol>, KeyError> {
    let mut protocols = BTreeMap::new();
    for item in items(keys, PROTOCOLS) {
        let pair = item.split_once(':').and_then(|(name, protocol)| Some((name.trim(), Protocol::named(protocol)?)));
        let wrong = || format!("{item:?} is not NAME:PROTOCOL, with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL");
        let (name, protocol) = pair.ok_or_else(|| conflict(PROTOCOLS, wrong()))?;
        if protocols.insert(name.to_ascii_uppercase(), protocol).is_some_and(|other| other != protocol) {
            return Err(conflict(PROTOCOLS, format!("listener {name} has two protocols")));
        }
    }
    Ok(protocols)
}

/// Parses a list of `NAME://HOST:PORT`. An empty host means all addresses. Kafka's listeners for controllers are left out, because the
/// nodes use the port of `[cluster]`.
fn addresses(keys: &BrokerKeys, key: &str) -> Result<Vec<(String, HostPort)>, KeyError> {
    let mut found: Vec<(String, HostPort)> = Vec::new();
    for item in items(keys, key) {
        let wrong = || conflict(key, format!("{item:?} is not a listener; write it as \"PLAINTEXT://127.0.0.1:9092\""));
        let (name, address) = item.split_once("://").ok_or_else(wrong)?;
        let address = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.to_owned() };
        let (name, address) = (name.to_ascii_uppercase(), address.parse::<HostPort>().map_err(|_| wrong())?);
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            return Err(wrong());
        }
        if [HTTP, CLUSTER].contains(&name.as_str()) {
            return Err(conflict(key, format!("{name} is the name of another port of the node; choose another name")));
        }
        if found.iter().any(|(other, _)| *other == name) {
            return Err(conflict(key, format!("two listeners have the name {name}")));
        }
        found.push((name, address));
    }
    found.retain(|(name, _)| controller_names(keys).all(|controller| controller != *name));
    Ok(found)
}

/// Returns the name, the address and the advertised address of each listener.
fn client_addresses(keys: &BrokerKeys) -> Result<Vec<(String, HostPort, HostPort)>, KeyError> {
    let (listeners, advertised) = (addresses(keys, LISTENERS)?, addresses(keys, ADVERTISED)?);
    if listeners.is_empty() {
        return Err(conflict(LISTENERS, "there is no listener for clients"));
    }
    if let Some((name, _)) = advertised.iter().find(|(name, _)| listeners.iter().all(|(known, _)| known != name)) {
        return Err(conflict(ADVERTISED, format!("{name} is not among the {LISTENERS}")));
    }
    let complete = |(name, listen): (String, HostPort)| {
        let public =
            advertised.iter().find(|(other, _)| *other == name).map_or(&listen, |(_, address)| address).clone();
        if public.is_unspecified() {
            let reason =
                format!("clients cannot connect to {public}; add {name}://HOST:{} to {ADVERTISED}", public.port);
            return Err(conflict(LISTENERS, reason));
        }
        Ok((name, listen, public))
    };
    listeners.into_iter().map(complete).collect()
}
