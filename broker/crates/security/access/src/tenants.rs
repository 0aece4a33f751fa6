//! Which callers have shares of the node's resources, and how large those are.

use crate::{Authorizer, Caller, Proof};
use millrace_config::{StateLimits, units};
use millrace_metadata::security::{QuotaEntity, QuotaKey, QuotaName, Security};
use millrace_metadata::{Attachment, Image};
use millrace_shares::{Percentages, Tenant, Tenants};
use std::sync::Arc;

impl Authorizer {
    /// Returns the tenant of a caller's work. Administrators work as the node, and so do clients that nothing restricts.
    pub fn tenant(&self, caller: &Caller) -> Tenant {
        let Some(client) = caller.client() else { return Tenant::NODE };
        let is_unrestricted = match client.proof {
            Proof::TokenFile => true,
            Proof::None | Proof::NodeUser if !self.is_enforced() => true,
            _ => client.principals().any(|principal| self.is_super_user(principal)),
        };
        if is_unrestricted { Tenant::NODE } else { self.tenants.user(client.name()) }
    }

    /// Returns the accounts of all users.
    pub const fn tenants(&self) -> &Arc<Tenants> {
        &self.tenants
    }

    /// Gives the users the shares that these quotas set.
    pub fn set_shares(&self, security: &Security) {
        let mut percentages = Percentages::default();
        for (entity, quotas) in security.quotas.iter() {
            let Some(percentage) = quotas.get(QuotaKey::Share.name()).map(|quota| quota.get()) else { continue };
            match entity {
                QuotaEntity { user: Some(QuotaName::Named(name)), client_id: None, .. } => {
                    percentages.of_users.insert(name.clone(), percentage);
                }
                QuotaEntity { user: Some(QuotaName::Default), client_id: None, .. } => {
                    percentages.default = Some(percentage);
                }
                _ => {}
            }
        }
        self.tenants.set_percentages(percentages);
    }
}

/// The states and tables of a user could need more than its share of `state-budget`.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the states and tables of your plugins could take {} on one node, and your share of its state-budget is {}; \
     lower their limits, or ask an administrator to raise your quota share-percentage",
    units::show_bytes(*needed),
    units::show_bytes(*share)
)]
pub struct StatesExceedShare {
    needed: u64,
    share: u64,
}

/// Checks a change that the current tenant makes. It counts only that tenant's plugins, so no reader can keep a topic from growing.
///
/// # Errors
/// Fails if they could need more than its share afterwards, unless that is no more than before.
pub fn check_share_of_states(limits: StateLimits, before: &Image, after: &Image) -> Result<(), StatesExceedShare> {
    let tenant = Tenant::current();
    let Some(user) = tenant.name() else { return Ok(()) };
    let is_own = |attachment: &Attachment| {
        let principal = attachment.owner.as_ref().and_then(|owner| owner.principal.split_once(':'));
        principal.is_some_and(|(_, name)| name == user)
    };
    let needed = after.state_memory_of(limits.of_partition, &is_own);
    let of_others = after.state_memory_of(limits.of_partition, &|attachment| !is_own(attachment));
    let share = tenant.share_of(limits.budget, of_others);
    if needed <= share.max(before.state_memory_of(limits.of_partition, &is_own)) {
        return Ok(());
    }
    tenant.note_shortage("state-memory-bytes");
    Err(StatesExceedShare { needed, share })
}
