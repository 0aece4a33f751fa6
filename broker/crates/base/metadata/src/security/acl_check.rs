//! The validation of a new ACL, for requests, files and commands, and the numbers that its parts have in Kafka's protocol.

use super::{Acl, Operation, Pattern, Permission, ResourceType};
use millrace_model::own_words;
use std::net::IpAddr;
use thiserror::Error;

/// The most bytes of the name, of the principal and of the host of an ACL.
const LONGEST: usize = 1024;

/// Why an ACL cannot be stored. The messages are Kafka's where it has the same check.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidAcl {
    /// It concerns the cluster under another name.
    #[error("The only valid name for the CLUSTER resource is kafka-cluster")]
    ClusterName,
    /// Its name is empty.
    #[error("Invalid empty resource name")]
    EmptyName,
    /// Its principal has no type.
    #[error(
        "Could not parse principal from `{0}` (no colon is present separating the principal type from the principal name)"
    )]
    Principal(String),
    /// Its host is empty.
    #[error("Host pattern cannot be null or empty")]
    EmptyHost,
    /// Its host has a slash, and is no network.
    #[error("Invalid CIDR notation '{0}': write an address and the length of its prefix, such as 10.0.0.0/8")]
    Network(String),
    /// A field is too long.
    #[error("The {field} of the ACL has {bytes} bytes, and the limit is {LONGEST}")]
    TooLong {
        /// The field.
        field: &'static str,
        /// Its length.
        bytes: usize,
    },
}

impl Acl {
    /// Checks an ACL before it is stored. As in Kafka, a host that is no IP address is valid and matches no client.
    pub fn check(&self) -> Result<(), InvalidAcl> {
        let (principal, host) = (&self.rule.principal, &self.rule.host);
        for (field, text) in [("resource name", &self.name), ("principal", principal), ("host", host)] {
            if text.len() > LONGEST {
                return Err(InvalidAcl::TooLong { field, bytes: text.len() });
            }
        }
        if self.resource == ResourceType::Cluster && self.name != "kafka-cluster" {
            Err(InvalidAcl::ClusterName)
        } else if self.name.is_empty() {
            Err(InvalidAcl::EmptyName)
        } else if !principal.contains(':') {
            Err(InvalidAcl::Principal(principal.clone()))
        } else if host.is_empty() {
            Err(InvalidAcl::EmptyHost)
        } else if host.contains('/') && network(host).is_none() {
            Err(InvalidAcl::Network(host.clone()))
        } else {
            Ok(())
        }
    }
}

impl super::Rule {
    /// Returns true if the rule concerns clients with this address.
    pub fn has_host(&self, client: IpAddr) -> bool {
        if self.host == "*" {
            return true;
        }
        let client = client.to_canonical();
        let Some((address, prefix)) = network(&self.host) else {
            return self.host.parse().is_ok_and(|address: IpAddr| address.to_canonical() == client);
        };
        let common = match (address, client) {
            (IpAddr::V4(address), IpAddr::V4(client)) => (address.to_bits() ^ client.to_bits()).leading_zeros(),
            (IpAddr::V6(address), IpAddr::V6(client)) => (address.to_bits() ^ client.to_bits()).leading_zeros(),
            _ => return false,
        };
        common >= prefix
    }
}

/// Reads CIDR notation. Refuses IPv4 addresses in the form of IPv6, because no client has such an address.
fn network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, prefix) = text.split_once('/').filter(|(_, prefix)| !prefix.starts_with('+'))?;
    let (address, prefix): (IpAddr, u32) = (address.parse().ok()?, prefix.parse().ok()?);
    (address == address.to_canonical() && prefix <= if address.is_ipv4() { 32 } else { 128 })
        .then_some((address, prefix))
}

macro_rules! codes {
    ($kind:ident: $($variant:ident),+) => {
        impl $kind {
            /// The values that Kafka's protocol has.
            pub const OF_KAFKA: &[Self] = &[$(Self::$variant),+];

            /// Returns the value that has this number in Kafka's protocol.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::OF_KAFKA.iter().copied().find(|value| value.code() == code)
            }

            /// Returns its number in Kafka's protocol.
            pub const fn code(self) -> i8 {
                self as i8
            }
        }
    };
}

codes!(ResourceType: Topic, Group, Cluster, TransactionalId, DelegationToken, User);
codes!(Pattern: Literal, Prefixed);
codes!(Permission: Deny, Allow);
codes!(Operation: All, Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs,
    IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit);
