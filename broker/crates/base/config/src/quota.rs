//! The notation of quotas in access files and commands.

use crate::units::{self, InvalidQuantity};
use millrace_metadata::security::{InvalidQuota, Quota, QuotaEntity, QuotaName};
use std::net::IpAddr;
use thiserror::Error;

/// The quotas: the key in a file or the option of a command, and Kafka's key.
pub const KEYS: [(&str, &str); 6] = [
    ("produce-rate", "producer_byte_rate"),
    ("consume-rate", "consumer_byte_rate"),
    ("request-percentage", "request_percentage"),
    ("mutation-rate", "controller_mutation_rate"),
    ("connection-rate", OF_ADDRESS),
    ("share-percentage", OF_USER),
];
/// The only quota of addresses.
const OF_ADDRESS: &str = "connection_creation_rate";
/// The quota that a client id cannot have.
pub const OF_USER: &str = "share_percentage";

/// The reason why names are no entity of a quota.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum EntityError {
    #[error("a name is empty; \"*\" is the default for all")]
    EmptyName,
    #[error("a quota is that of a user, of a client-id, of both together, or of an ip")]
    Combination,
    #[error("{start:?} is not an IP address or \"*\"")]
    Address { start: String },
}

/// The reason why an entity cannot have a quota.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum QuotaError {
    #[error(transparent)]
    Size(#[from] InvalidQuantity),
    #[error("write a number")]
    NotANumber,
    #[error("there is no such quota")]
    UnknownKey,
    #[error("an ip has only connection-rate, and nothing else has that")]
    OfOtherEntity,
    #[error("a quota is greater than 0; without one there is no limit")]
    NotPositive,
    #[error("write a whole number of connections a second")]
    Connections,
    #[error("a share is at most 100 percent")]
    ShareTooLarge,
    #[error(transparent)]
    Kafka(#[from] InvalidQuota),
}

/// Returns the entity with these names, of which `*` is the default.
///
/// # Errors
/// Fails if Kafka has no such entity.
pub fn entity(user: Option<&str>, client_id: Option<&str>, ip: Option<&str>) -> Result<QuotaEntity, EntityError> {
    if [user, client_id, ip].contains(&Some("")) {
        return Err(EntityError::EmptyName);
    }
    if user.or(client_id).is_some() == ip.is_some() {
        return Err(EntityError::Combination);
    }
    let ip = ip.map(|text| match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical().to_string()),
        Err(_) if text == "*" => Ok(text.to_owned()),
        Err(_) => Err(EntityError::Address { start: format!("{text:.100}") }),
    });
    let name = |text: &str| if text == "*" { QuotaName::Default } else { QuotaName::Named(text.to_owned()) };
    Ok(QuotaEntity { user: user.map(name), client_id: client_id.map(name), ip: ip.transpose()?.as_deref().map(name) })
}

/// Returns the entity with Kafka's types and names, or `None` if a type is unknown. A part without a name is the default.
pub fn entity_of_kafka<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Option<QuotaEntity> {
    let mut entity = QuotaEntity::default();
    for (kind, name) in parts {
        let address = name.and_then(|name| name.parse::<IpAddr>().ok()).map(|it| it.to_canonical().to_string());
        let (part, name) = match kind {
            "user" => (&mut entity.user, name),
            "client-id" => (&mut entity.client_id, name),
            "ip" => (&mut entity.ip, address.as_deref().or(name)),
            _ => return None,
        };
        *part = Some(name.map_or(QuotaName::Default, |name| QuotaName::Named(name.to_owned())));
    }
    Some(entity)
}

/// Reads the value of a quota with Kafka's `key`, for an address or for clients.
///
/// # Errors
/// Fails if it is no positive number, or if the entity does not have this quota.
pub fn parse(key: &str, text: &str, is_of_address: bool) -> Result<Quota, QuotaError> {
    let value = match key.ends_with("_byte_rate") {
        true => units::bytes(text.trim_end_matches("/s"))? as f64,
        false => text.parse().map_err(|_| QuotaError::NotANumber)?,
    };
    check_value(key, value, is_of_address).map(|()| Quota::new(value))
}

/// Checks a quota that does not come from [`entity`] and [`parse`].
///
/// # Errors
/// Fails like those.
pub fn check(of: &QuotaEntity, key: &str, value: f64) -> Result<(), QuotaError> {
    of.check()?;
    check_value(key, value, of.ip.is_some())?;
    of.quota(key, value)?;
    Ok(())
}

fn check_value(key: &str, value: f64, is_of_address: bool) -> Result<(), QuotaError> {
    match key {
        _ if KEYS.iter().all(|(_, known)| *known != key) => Err(QuotaError::UnknownKey),
        _ if is_of_address != (key == OF_ADDRESS) => Err(QuotaError::OfOtherEntity),
        _ if !(value.is_finite() && value > 0.0) => Err(QuotaError::NotPositive),
        OF_ADDRESS if value.fract() != 0.0 || value > i32::MAX.into() => Err(QuotaError::Connections),
        OF_USER if value > 100.0 => Err(QuotaError::ShareTooLarge),
        _ => Ok(()),
    }
}

/// Returns the key in a file of a quota with Kafka's key, and its value as a file has it.
pub fn show(key: &str, value: f64) -> (&str, String) {
    let name = KEYS.into_iter().find(|(_, of_kafka)| *of_kafka == key).map_or(key, |(name, _)| name);
    let bytes = value.to_string().parse().ok().filter(|_| key.ends_with("_byte_rate"));
    (name, bytes.map_or_else(|| value.to_string(), units::exact_bytes))
}
