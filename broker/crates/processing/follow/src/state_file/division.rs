//! Divides memory among tenants, and the part of each tenant among its stores.
//!
//! Both divisions are max-min fair: small claims are met, and the large ones get equal parts of the rest. A user also leaves
//! a quarter of what the others leave, as with [`Tenant::share_of`]. The idle stores of a tenant get what its others leave.

use millrace_shares::Tenant;
use std::collections::BTreeMap;

/// Maximum number of bytes that an idle store keeps in any case. A file for each small one would free little.
const KEPT_BY_IDLE: u64 = 1 << 20;

/// The memory that a store holds or wishes for.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub tenant: Tenant,
    pub bytes: u64,
    pub is_idle: bool,
}

/// The claims of one tenant.
struct TenantClaims<'a> {
    tenant: &'a Tenant,
    bytes: u64,
    of_active: Vec<u64>,
    of_idle: Vec<u64>,
}

/// The most bytes that each store of a tenant gets.
#[derive(Clone, Copy, Default)]
struct Levels {
    active: u64,
    idle: u64,
}

/// Returns the bytes that each claim gets. Their sum is at most `whole`.
pub(super) fn divide(whole: u64, claims: &[Claim]) -> Vec<u64> {
    let mut tenants = BTreeMap::new();
    for Claim { tenant, bytes, is_idle } in claims.iter().filter(|claim| claim.bytes > 0) {
        let empty = || TenantClaims { tenant, bytes: 0, of_active: Vec::new(), of_idle: Vec::new() };
        let own = tenants.entry(tenant.name()).or_insert_with(empty);
        own.bytes += *bytes;
        if *is_idle {
            own.of_idle.push(*bytes);
        } else {
            own.of_active.push(*bytes);
        }
    }

    // The smallest claim comes first, so that the larger ones get what it leaves.
    let mut by_size = BTreeMap::new();
    for (name, own) in tenants {
        by_size.insert((own.bytes.min(own.tenant.quota_of(whole).unwrap_or(whole)), name), own);
    }
    let mut levels = BTreeMap::new();
    let mut left = whole;
    while let Some(((wanted, name), own)) = by_size.pop_first() {
        let waiting = by_size.len() as u64 + 1;
        // With a third of a part left free, each part is three quarters of what the others leave.
        let leaves_reserve = own.tenant.is_user() && own.tenant.quota_of(whole).is_none();
        let equal_part = if leaves_reserve { left / (3 * waiting + 1) * 3 } else { left / waiting };
        let part = wanted.min(equal_part);
        left -= part;
        levels.insert(name, own.levels(part));
    }

    let allot = |claim: &Claim| {
        let Levels { active, idle } = levels.get(&claim.tenant.name()).copied().unwrap_or_default();
        claim.bytes.min(if claim.is_idle { idle } else { active })
    };
    claims.iter().map(allot).collect()
}

impl TenantClaims<'_> {
    fn levels(mut self, part: u64) -> Levels {
        let stores = (self.of_active.len() + self.of_idle.len()) as u64;
        let kept = sum_up_to(KEPT_BY_IDLE.min(part / 4 / stores), &self.of_idle);
        let active = level(part - kept, &mut self.of_active);
        let idle = level(part - sum_up_to(active, &self.of_active), &mut self.of_idle);
        Levels { active, idle }
    }
}

fn sum_up_to(level: u64, claims: &[u64]) -> u64 {
    claims.iter().map(|bytes| level.min(*bytes)).sum()
}

/// Returns the highest limit for each claim with which all fit into `whole`.
fn level(whole: u64, claims: &mut [u64]) -> u64 {
    claims.sort_unstable();
    let mut left = whole;
    for (position, bytes) in claims.iter().enumerate() {
        let equal_part = left / (claims.len() - position) as u64;
        if *bytes > equal_part {
            return equal_part;
        }
        left -= bytes;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_shares::{Percentages, Tenants};

    fn active(tenant: &Tenant, bytes: u64) -> Claim {
        Claim { tenant: tenant.clone(), bytes, is_idle: false }
    }

    #[test]
    fn large_stores_get_equal_parts_of_what_the_small_ones_leave() {
        let claims = [900, 0, 40, 500, 60].map(|bytes| active(&Tenant::NODE, bytes));
        assert_eq!(divide(700, &claims), [300, 0, 40, 300, 60]);
        assert_eq!(divide(1500, &claims), [900, 0, 40, 500, 60]);
    }

    #[test]
    fn an_idle_store_gives_way_unless_it_is_small() {
        let idle = |bytes| Claim { tenant: Tenant::NODE, bytes, is_idle: true };
        assert_eq!(divide(1200, &[idle(900), idle(10), active(&Tenant::NODE, 700)]), [490, 10, 700]);
        assert_eq!(divide(1200, &[idle(900), idle(10), active(&Tenant::NODE, 9000)]), [100, 10, 1090]);
    }

    #[test]
    fn a_user_gets_three_quarters_of_what_the_others_leave_with_any_number_of_stores() {
        let tenants = Tenants::default();
        let [bob, hr] = ["bob", "hr"].map(|name| tenants.user(name));
        assert_eq!(divide(2800, &[active(&bob, 9000)]), [2100]);
        assert_eq!(divide(2800, &[active(&bob, 9000), active(&hr, 400)]), [1800, 400]);
        assert_eq!(divide(2800, &[active(&bob, 9000), active(&bob, 9000), active(&hr, 9000)]), [600, 600, 1200]);
        assert_eq!(divide(2800, &[active(&Tenant::NODE, 9000), active(&hr, 400)]), [2400, 400]);
    }

    #[test]
    fn a_quota_replaces_the_three_quarters() {
        let tenants = Tenants::default();
        tenants.set_percentages(Percentages { of_users: [("bob".to_owned(), 10.0)].into(), default: Some(100.0) });
        let claims = ["bob", "hr"].map(|name| active(&tenants.user(name), 9000));
        assert_eq!(divide(1000, &claims), [100, 900]);
    }
}
