//! Which callers have shares of the node's resources, and how large those are.

use crate::{Authorizer, Caller, Proof};
use millrace_metadata::security::{QuotaEntity, QuotaKey, QuotaName, Security};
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
