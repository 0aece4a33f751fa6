//! What each user holds of the node's shared resources.

use crate::Metrics;
use crate::snapshot::{family, gauge};
use millrace_shares::Tenants;
use prometheus_client::metrics::counter::ConstCounter;
use std::sync::Arc;

impl Metrics {
    /// Registers the shares of the users.
    pub fn shares(&self, tenants: Arc<Tenants>) {
        self.sample(move |encoder| {
            let all = tenants.usage();
            let series =
                || all.iter().map(|(user, resource, usage)| (vec![("user", &**user), ("resource", *resource)], usage));
            let held = series().map(|(labels, usage)| (labels, gauge(usage.held)));
            family(encoder, "millrace_share_held", "What a user holds of a shared resource", held)?;
            let shortages = series().map(|(labels, usage)| (labels, ConstCounter::new(usage.shortages)));
            let help = "Times that a user had to wait for a shared resource, or was refused";
            family(encoder, "millrace_share_shortages", help, shortages)
        });
    }
}
