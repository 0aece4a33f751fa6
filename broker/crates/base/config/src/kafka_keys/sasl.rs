//! The `sasl.*` settings of a port.

use super::keys::Values;
use super::{BrokerKeys, KeyError, OAuthSettings, conflict};
use crate::jaas::Jaas;
use millrace_metadata::security::ScramMechanism;
use std::fmt;
use std::time::Duration;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";
const HANDLER: &str = "sasl.server.callback.handler.class";
/// The handler of a port whose bearer tokens only hooks check, so that it needs no identity provider.
const HOOK: &str = "hook";

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// A name and a password (RFC 4616).
    Plain,
    /// A proof of a password or of a delegation token (RFC 5802).
    Scram(ScramMechanism),
    /// A token of an identity provider (RFC 7628).
    OAuthBearer,
}

impl Mechanism {
    /// All mechanisms.
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(ScramMechanism::Sha256), Self::Scram(ScramMechanism::Sha512), Self::OAuthBearer];

    /// Returns the name in SASL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Returns the mechanism with this name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name.trim()))
    }

    /// Returns the names of Kafka's own callback handlers, whose work this broker does.
    const fn handlers(self) -> &'static [&'static str] {
        match self {
            Self::Plain => &["org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler"],
            Self::Scram(_) => &["org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler"],
            Self::OAuthBearer => &[
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
                "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
            ],
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The settings of one mechanism on one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MechanismSettings {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// `sasl.jaas.config`. It has no options if the key is not set.
    pub jaas: Jaas,
    /// `connections.max.reauth.ms`
    pub max_session: Option<Duration>,
    /// Present if the mechanism is OAUTHBEARER.
    pub oauth: Option<OAuthSettings>,
}

/// The SASL settings of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslSettings {
    /// `sasl.enabled.mechanisms`. There is at least one.
    pub mechanisms: Vec<MechanismSettings>,
    /// `sasl.plain.stored.users.enable`
    pub plain_takes_stored_users: bool,
    /// `sasl.server.max.receive.size`
    pub max_receive_size: usize,
    /// `connection.failed.authentication.delay.ms`
    pub failure_delay: Duration,
    /// `connection.failed.authentication.delay.max.ms`
    pub max_failure_delay: Duration,
}

impl SaslSettings {
    /// Reads the keys of one port, whose prefix is already removed.
    pub(crate) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        const CHOICE: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER";
        let mut mechanisms: Vec<MechanismSettings> = Vec::new();
        for name in keys.get(MECHANISMS).unwrap_or_default().split(',').filter(|name| !name.trim().is_empty()) {
            let unknown = || conflict(MECHANISMS, format!("the mechanism {name:?} is not among {CHOICE}"));
            let mechanism = Mechanism::named(name).ok_or_else(unknown)?;
            if mechanisms.iter().all(|known| known.mechanism != mechanism) {
                mechanisms.push(MechanismSettings::resolve(mechanism, keys)?);
            }
        }
        if mechanisms.is_empty() {
            return Err(conflict(MECHANISMS, format!("SASL needs {MECHANISMS}, with some of {CHOICE}")));
        }
        Ok(Self {
            mechanisms,
            plain_takes_stored_users: keys.flag("sasl.plain.stored.users.enable")?,
            max_receive_size: keys.number("sasl.server.max.receive.size")?,
            failure_delay: keys.ms("connection.failed.authentication.delay.ms")?,
            max_failure_delay: keys.ms("connection.failed.authentication.delay.max.ms")?,
        })
    }

    /// Returns the settings of a mechanism if it is enabled.
    pub fn get(&self, mechanism: Mechanism) -> Option<&MechanismSettings> {
        self.mechanisms.iter().find(|it| it.mechanism == mechanism)
    }
}

impl MechanismSettings {
    fn resolve(mechanism: Mechanism, of_port: &BrokerKeys) -> Result<Self, KeyError> {
        let prefix = format!("{}.", mechanism.name().to_ascii_lowercase());
        let keys = of_port.under(&prefix);
        let refuse = |key: &str, reason: String| {
            let prefixed = format!("{prefix}{key}");
            conflict(if of_port.get(&prefixed).is_some() { &prefixed } else { key }, format!("{mechanism}: {reason}"))
        };
        let handler = keys.get(HANDLER).map(str::trim);
        let has_only_hooks = mechanism == Mechanism::OAuthBearer && handler == Some(HOOK);
        if let Some(class) = handler.filter(|class| !has_only_hooks && !mechanism.handlers().contains(class)) {
            let step = if mechanism == Mechanism::OAuthBearer {
                format!("set {HANDLER} to {HOOK}")
            } else {
                format!("remove {HANDLER}")
            };
            return Err(refuse(
                HANDLER,
                format!(
                    "this broker runs no Java classes, such as {class}; {step}, and attach an authenticate hook in its place"
                ),
            ));
        }
        let jaas = keys.get(JAAS).map(str::parse::<Jaas>).transpose();
        let jaas = jaas.map_err(|error| refuse(JAAS, error.to_string()))?.unwrap_or_default();
        let max_session = u64::try_from(keys.integer("connections.max.reauth.ms")?).ok().filter(|ms| *ms > 0);
        let oauth = (mechanism == Mechanism::OAuthBearer && !has_only_hooks)
            .then(|| OAuthSettings::resolve(&keys, &jaas))
            .transpose();
        let oauth = oauth.map_err(|error| refuse(error.key(), error.to_string()))?;
        Ok(Self { mechanism, jaas, max_session: max_session.map(Duration::from_millis), oauth })
    }
}
