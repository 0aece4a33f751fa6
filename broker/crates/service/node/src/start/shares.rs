//! Keeps the shares of the users as their quotas say.

use super::member::Member;
use std::sync::Arc;

/// Sets the shares, and registers their metrics. Returns the task that follows later changes.
pub(super) fn follow(member: &Member<'_>) -> impl Future<Output = ()> + use<> {
    let authorizer = Arc::clone(&member.authorizer);
    member.metrics.shares(Arc::clone(authorizer.tenants()));
    let mut images = member.cluster.watch();
    let mut known = images.borrow_and_update().security().clone();
    authorizer.set_shares(&known);
    async move {
        while images.changed().await.is_ok() {
            let security = images.borrow_and_update().security().clone();
            if !Arc::ptr_eq(&security.quotas, &known.quotas) {
                authorizer.set_shares(&security);
            }
            known = security;
        }
    }
}
