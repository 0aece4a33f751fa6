//! The entities and the values that quotas can have. The messages are Kafka's, because tools and tests compare them.

use super::{Quota, QuotaEntity, QuotaName};
use std::net::IpAddr;
use thiserror::Error;

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKey {
    /// The bytes of Produce requests in a second.
    Produce,
    /// The bytes of Fetch responses in a second.
    Fetch,
    /// The percentage of one thread's time that requests take.
    RequestTime,
    /// The partitions that are created or deleted in a second.
    Mutations,
    /// The new connections of an address in a second.
    Connections,
    /// The percentage of each shared resource of a node that a user may hold. Kafka does not have it.
    Share,
}

impl QuotaKey {
    /// All keys.
    pub const ALL: [Self; 6] =
        [Self::Produce, Self::Fetch, Self::RequestTime, Self::Mutations, Self::Connections, Self::Share];

    /// Returns Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::RequestTime => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
            Self::Share => "share_percentage",
        }
    }

    /// Returns the key with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|key| key.name() == name)
    }
}

/// An entity or a value that no quota can have. Clients get INVALID_REQUEST.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum InvalidQuota {
    #[error("Unhandled client quota entity type: {0:.100}")]
    UnknownType(String),
    #[error("Invalid client quota entity, duplicate entity entry {0}")]
    RepeatedType(String),
    #[error("Empty {0} not supported")]
    EmptyName(&'static str),
    #[error("Invalid empty client quota entity")]
    EmptyEntity,
    #[error("Invalid quota entity combination, IP entity should not be combined with User or ClientId")]
    Combination,
    #[error("{0:.100} is not a valid IP. Write an address such as 10.0.0.1, not the name of a host.")]
    Address(String),
    #[error("Invalid configuration key {0:.100}")]
    UnknownKey(String),
    #[error("Quota {} applies to a user, and not to a client id.", QuotaKey::Share.name())]
    ShareOfClient,
    #[error("Quota {} must be at most 100", QuotaKey::Share.name())]
    ShareTooLarge,
    #[error("Quota {} must be greater than 0", .0.name())]
    NotPositive(QuotaKey),
    #[error("Proposed value for {} is too large for {kind}.", key.name())]
    TooLarge { key: QuotaKey, kind: &'static str },
    #[error("{} cannot be a fractional value.", .0.name())]
    Fractional(QuotaKey),
}

impl QuotaEntity {
    /// Returns the entity with these types and names. `None` is the default of a type.
    ///
    /// # Errors
    /// Fails for an unknown or repeated type, and like [`Self::check`].
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self, InvalidQuota> {
        let mut entity = Self::default();
        for (kind, name) in parts {
            let part = match kind {
                "user" => &mut entity.user,
                "client-id" => &mut entity.client_id,
                "ip" => &mut entity.ip,
                _ => return Err(InvalidQuota::UnknownType(kind.to_owned())),
            };
            if part.replace(name.map_or(QuotaName::Default, |name| QuotaName::Named(name.to_owned()))).is_some() {
                return Err(InvalidQuota::RepeatedType(kind.to_owned()));
            }
        }
        entity.check().map(|()| entity)
    }

    /// Returns its types and names. `None` is the default of a type.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let all = [("user", &self.user), ("client-id", &self.client_id), ("ip", &self.ip)];
        all.into_iter().filter_map(|(kind, name)| match name.as_ref()? {
            QuotaName::Default => Some((kind, None)),
            QuotaName::Named(name) => Some((kind, Some(name.as_str()))),
        })
    }

    /// Checks the combination of its types, and its names.
    ///
    /// # Errors
    /// Fails if Kafka has no such entity.
    pub fn check(&self) -> Result<(), InvalidQuota> {
        if let Some((kind, _)) = self.parts().find(|(_, name)| *name == Some("")) {
            return Err(InvalidQuota::EmptyName(kind));
        }
        match (&self.ip, self.parts().count()) {
            (_, 0) => Err(InvalidQuota::EmptyEntity),
            (Some(_), 2..) => Err(InvalidQuota::Combination),
            // Kafka also takes the name of a host, and each broker resolves it once.
            (Some(QuotaName::Named(ip)), _) if ip.parse::<IpAddr>().is_err() => Err(InvalidQuota::Address(ip.clone())),
            _ => Ok(()),
        }
    }

    /// Returns the quota with this value, if the entity can have it under this key.
    ///
    /// # Errors
    /// Fails if the entity does not have the key, or if the value is out of its range.
    pub fn quota(&self, key: &str, value: f64) -> Result<Quota, InvalidQuota> {
        let known = QuotaKey::named(key).filter(|known| (*known == QuotaKey::Connections) == self.ip.is_some());
        let key = known.ok_or_else(|| InvalidQuota::UnknownKey(key.to_owned()))?;
        let integer = match key {
            QuotaKey::Produce | QuotaKey::Fetch => Some(("a LONG", 2_f64.powi(63))),
            QuotaKey::Connections => Some(("an INT", f64::from(i32::MAX))),
            QuotaKey::Share if self.client_id.is_some() => return Err(InvalidQuota::ShareOfClient),
            QuotaKey::Share if value > 100.0 => return Err(InvalidQuota::ShareTooLarge),
            QuotaKey::RequestTime | QuotaKey::Mutations | QuotaKey::Share => None,
        };
        match integer {
            _ if value <= 0.0 || value.is_nan() => Err(InvalidQuota::NotPositive(key)),
            Some((kind, most)) if value > most => Err(InvalidQuota::TooLarge { key, kind }),
            Some(_) if value.fract() > 1e-6 || value < 1.0 => Err(InvalidQuota::Fractional(key)),
            _ => Ok(Quota::new(value)),
        }
    }
}
