//! The metrics of the server and of the partitions.

use millrace_metrics::{Durations, LogMetrics, Metrics, NetworkMetrics};
use millrace_partition::{Counts, Incident, Phase, RefusalReason};
use millrace_protocol::ApiKey;
use millrace_server::api::TABLE;
use millrace_server::context;
use prometheus_client::metrics::counter::Counter;
use std::sync::Arc;
use std::time::Duration;

/// Counts requests by API key.
#[derive(Debug)]
pub struct Requests {
    /// In the order of the API table, which begins with the most frequent keys.
    by_key: Vec<(ApiKey, Counter, Durations)>,
    network: NetworkMetrics,
}

impl Requests {
    /// Registers the counters.
    pub fn new(metrics: &Metrics) -> Arc<Self> {
        let series = |key: ApiKey| (key, metrics.requests(key.name()), metrics.request_seconds(key.name()));
        let by_key = TABLE.iter().map(|api| series(api.key)).collect();
        Arc::new(Self { by_key, network: metrics.network.clone() })
    }
}

impl context::Metrics for Requests {
    fn received(&self, key: ApiKey, requests: u64, bytes: u64) {
        self.network.bytes_received.inc_by(bytes);
        if let Some((_, counter, _)) = self.by_key.iter().find(|(known, ..)| *known == key) {
            counter.inc_by(requests);
        }
    }

    fn answered(&self, key: ApiKey, time: Duration) {
        if let Some((.., seconds)) = self.by_key.iter().find(|(known, ..)| *known == key) {
            seconds.observe(time);
        }
    }

    fn connections(&self, change: i64) {
        self.network.connections.inc_by(change);
        if change > 0 {
            self.network.accepted.inc();
        }
    }

    fn refused(&self) {
        self.network.refused.inc();
    }

    fn sent(&self, bytes: u64) {
        self.network.bytes_sent.inc_by(bytes);
    }
}

/// Counts the appends of all partitions.
#[derive(Debug)]
pub struct Appends {
    log: LogMetrics,
    refused: [(RefusalReason, Counter); RefusalReason::ALL.len()],
    /// In the order of [`Phase`].
    phases: [Durations; 4],
}

impl Appends {
    /// Registers the counters.
    pub fn new(metrics: &Metrics) -> Self {
        let refused = RefusalReason::ALL.map(|reason| (reason, metrics.log.refused(reason.name())));
        let phases = ["queue", "plugins", "fsync", "replication"].map(|name| metrics.log.phase(name));
        Self { log: metrics.log.clone(), refused, phases }
    }
}

impl Counts for Appends {
    fn appended(&self, batches: u64, records: u64, bytes: u64) {
        self.log.batches.inc_by(batches);
        self.log.records.inc_by(records);
        self.log.bytes.inc_by(bytes);
    }

    fn waited(&self, phase: Phase, time: Duration) {
        if let Some(seconds) = self.phases.get(phase as usize) {
            seconds.observe(time);
        }
    }

    fn incident(&self, incident: Incident) {
        let counter = match incident {
            Incident::DiskFailure => Some(&self.log.failures),
            Incident::Grown => Some(&self.log.grown),
            Incident::Refused(reason) => self.refused.iter().find(|(known, _)| *known == reason).map(|(_, it)| it),
        };
        if let Some(counter) = counter {
            counter.inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_exists_for_each_reason_before_its_first_refusal() {
        let metrics = Metrics::new();
        let appends = Appends::new(&metrics);
        appends.incident(Incident::Refused(RefusalReason::TooLarge));
        let text = metrics.encode();
        for (reason, count) in [("too-large", 1), ("invalid-record", 0), ("invalid-timestamp", 0), ("corrupt", 0)] {
            let line = format!("millrace_refused_batches_total{{reason=\"{reason}\"}} {count}");
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
    }
}
