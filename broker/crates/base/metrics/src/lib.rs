//! Metrics for operators, in Prometheus' text format.
//!
//! Counters and histograms are relaxed atomics. The code that updates them holds them directly. Labels are resolved
//! when a handler, a connection or an attachment is created, never per request. The lock of the registry is taken only
//! to register and to encode metrics. Counters are updated once for each batch, not for each record.
//!
//! Offsets, lag and sizes have no counters. They are read from memory for each scrape: see [`Snapshot`].
//!
//! Each record that a plugin or a connector reads has exactly one outcome (`metrics/balance.rs`). At the follow stage
//! and in connectors, the outcome counts only when it is committed (`connect/ledger.rs`).

mod access;
mod balance;
mod bucket;
mod connectors;
mod custom;
mod durations;
mod iceberg;
mod plugins;
mod process;
mod shares;
mod snapshot;
mod traffic;
mod usage;

pub use access::AccessMetrics;
pub use balance::{BalanceCounter, RecordBalance};
pub use bucket::{BucketRequests, BucketSample};
pub use connectors::{ConnectorFamilies, ConnectorMetrics, MirrorLag};
pub use durations::Durations;
pub use iceberg::{IcebergMetrics, SnapshotSample};
pub use plugins::{Count, PartitionLag, PipelineMetrics, PluginMetrics};
pub use process::ProcessUsage;
pub use snapshot::{
    ClientSample, CommittedOffset, MOST_SERIES, PartitionSample, QueueSample, ReaderSample, ReplicationSample,
    SchemaSample, Snapshot,
};
pub use traffic::{ShownPositions, TopicTraffic, TrafficCounter};
pub use usage::PluginUsage;

use bucket::BucketFamilies;
use millrace_metadata::Image;
use millrace_model::{NodeId, lock};
use plugins::PluginFamilies;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use snapshot::{gauge, single};
use std::cmp::Ordering;
use std::fmt;
use std::sync::{Arc, Mutex};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// All metrics of a node. Clones share them.
#[derive(Clone, derive_more::Debug)]
#[debug("Metrics")]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    /// Connections and bytes.
    pub network: NetworkMetrics,
    /// Records and batches appended.
    pub log: LogMetrics,
    /// Changes of in-sync sets.
    pub in_sync: InSyncMetrics,
    /// Logins, refusals and quotas.
    pub access: AccessMetrics,
    requests: Family<OneLabel, Counter>,
    request_seconds: Family<OneLabel, Durations>,
    bucket: BucketFamilies,
    plugins: Arc<PluginFamilies>,
    /// The metrics of connectors.
    pub connectors: Arc<ConnectorFamilies>,
}

/// Connections and bytes, for all listeners.
#[derive(Clone, Debug, Default)]
pub struct NetworkMetrics {
    /// Connections that are open.
    pub connections: Gauge,
    /// Connections that were accepted.
    pub accepted: Counter,
    /// Connections that were closed because they sent an invalid request, or because there were too many.
    pub refused: Counter,
    /// Bytes received.
    pub bytes_received: Counter,
    /// Bytes sent.
    pub bytes_sent: Counter,
}

/// Appended and refused batches of all partitions.
#[derive(Clone, Debug, Default)]
pub struct LogMetrics {
    /// Batches appended.
    pub batches: Counter,
    /// Records appended.
    pub records: Counter,
    /// Bytes appended.
    pub bytes: Counter,
    /// Appends that failed because of a disk error.
    pub failures: Counter,
    /// Batches that plugins made larger than `max.message.bytes`.
    pub grown: Counter,
    refused: Family<OneLabel, Counter>,
    phases: Family<OneLabel, Durations>,
}

/// Changes of in-sync sets that this node proposed as the leader. They have the names of Kafka's JMX exporter. Replicas of
/// a broker that is fenced leave without a proposal.
#[derive(Clone, Debug, Default)]
pub struct InSyncMetrics {
    shrinks: Counter,
    expands: Counter,
}

/// The name and the value of the only label of a series.
type OneLabel = [(&'static str, &'static str); 1];

/// A function that writes metrics for each scrape.
#[derive(derive_more::Debug)]
#[debug("Sampled")]
struct Sampled<F>(F);

impl<F: Fn(&mut DescriptorEncoder<'_>) -> fmt::Result + Send + Sync + 'static> Collector for Sampled<F> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0(&mut encoder)
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates all metrics of the broker and registers them with those of the process.
    pub fn new() -> Self {
        let metrics = Self {
            registry: Arc::default(),
            network: NetworkMetrics::default(),
            log: LogMetrics::default(),
            in_sync: InSyncMetrics::default(),
            access: AccessMetrics::default(),
            requests: Family::default(),
            request_seconds: Family::default(),
            bucket: BucketFamilies::default(),
            plugins: Arc::default(),
            connectors: Arc::default(),
        };
        metrics.register(&mut lock(&metrics.registry));
        metrics.sample(process::encode);
        let plugins = Arc::clone(&metrics.plugins);
        let connectors = Arc::clone(&metrics.connectors);
        metrics.sample(move |encoder| custom::encode(encoder, &[plugins.custom(), connectors.custom()].concat()));
        metrics
    }

    /// Names begin with `millrace_`; the encoder adds `_total` to counters.
    fn register(&self, registry: &mut Registry) {
        self.network.register(registry);
        self.log.register(registry);
        self.in_sync.register(registry);
        self.access.register(registry);
        registry.register("millrace_requests", "Requests received", self.requests.clone());
        let help = "Time from the start of a request to its response, including the time that fetches wait for records";
        registry.register("millrace_request_seconds", help, self.request_seconds.clone());
        registry.register("millrace_build", "The version of this broker", Info::new([("version", VERSION)]));
        self.bucket.register(registry);
        self.plugins.register(registry);
        self.connectors.register(registry);
    }

    fn sample(&self, encode: impl Fn(&mut DescriptorEncoder<'_>) -> fmt::Result + Send + Sync + 'static) {
        lock(&self.registry).register_collector(Box::new(Sampled(encode)));
    }

    /// Returns the counter of requests with an API key.
    pub fn requests(&self, api: &'static str) -> Counter {
        self.requests.get_or_create_owned(&[("api", api)])
    }

    /// Returns the histogram of request durations for an API key.
    pub fn request_seconds(&self, api: &'static str) -> Durations {
        self.request_seconds.get_or_create_owned(&[("api", api)])
    }

    /// Returns the series of a kind of request to the bucket. They exist from the first call on.
    pub fn bucket_requests(&self, operation: &'static str) -> BucketRequests {
        self.bucket.of(operation)
    }

    /// Registers the number of repairs by what was damaged. `read` is called for each scrape.
    pub fn repairs(&self, read: impl Fn() -> Vec<(&'static str, u64)> + Send + Sync + 'static) {
        self.sample(move |encoder| {
            let series = read().into_iter().map(|(kind, count)| ([("kind", kind)], ConstCounter::new(count)));
            let help = "Repairs of damaged records, files, metadata and objects";
            snapshot::family(encoder, "millrace_repairs", help, series)
        });
    }

    /// Registers the state of the bucket. `read` is called for each scrape.
    pub fn bucket_state(&self, read: impl Fn() -> Option<BucketSample> + Send + Sync + 'static) {
        self.sample(move |encoder| read().map_or(Ok(()), |sample| sample.encode(encoder)));
    }

    /// Returns the metrics of the `nth` attachment of a plugin to a topic, counted from 1. Their series exist until the
    /// last holder drops them.
    pub fn plugin(&self, plugin: &str, topic: &str, stage: &'static str, nth: usize) -> Arc<PluginMetrics> {
        self.plugins.attachment(plugin, topic, stage, nth)
    }

    /// Returns what each attachment and each task of a connector has done on this node.
    pub fn plugin_usage(&self) -> Vec<PluginUsage> {
        self.plugins.attachments().iter().map(|metrics| metrics.usage()).chain(self.connectors.tasks()).collect()
    }

    /// Registers the memory use of all plugins. `used` is called for each scrape.
    pub fn plugin_memory(&self, limit: u64, used: impl Fn() -> u64 + Send + Sync + 'static) {
        self.sample(move |encoder| {
            single(encoder, "millrace_plugins_memory_bytes", "Memory of all instances of plugins", gauge(used()))?;
            let help = "Memory limit of all instances of plugins";
            single(encoder, "millrace_plugins_memory_limit_bytes", help, gauge(limit))
        });
    }

    /// Registers the memory use of all states, tables and indexes. `used` is called for each scrape.
    pub fn state_memory(&self, limit: u64, used: impl Fn() -> u64 + Send + Sync + 'static) {
        self.sample(move |encoder| {
            single(encoder, "millrace_states_memory_bytes", "Memory of all states, tables and indexes", gauge(used()))?;
            let help = "Memory limit of all states, tables and indexes";
            single(encoder, "millrace_states_memory_limit_bytes", help, gauge(limit))
        });
    }

    /// Registers the states of this node's connectors. For each scrape, `read` returns the metadata and the memory of all connectors.
    pub fn connector_states(&self, node: NodeId, read: impl Fn() -> (Arc<Image>, u64) + Send + Sync + 'static) {
        self.sample(move |encoder| {
            let (image, memory) = read();
            connectors::encode_states(encoder, node, &image, memory)
        });
    }

    /// Returns the metrics of a topic's pipeline. Their series exist until the last holder drops them.
    pub fn pipeline(&self, topic: &str) -> Arc<PipelineMetrics> {
        self.plugins.pipeline(topic)
    }

    /// Encodes the registered metrics in the text format of OpenMetrics.
    pub fn encode(&self) -> String {
        self.encode_before(&Registry::default())
    }

    /// Encodes the registered metrics and a snapshot.
    pub fn encode_with(&self, snapshot: Snapshot) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(snapshot));
        self.encode_before(&registry)
    }

    fn encode_before(&self, last: &Registry) -> String {
        let mut text = String::new();
        let counted = text::encode_registry(&mut text, &lock(&self.registry));
        let encoded = counted.and_then(|()| text::encode(&mut text, last));
        // Writing to a string does not fail.
        if let Err(error) = encoded {
            tracing::warn!(%error, "the metrics could not be encoded");
        }
        text
    }
}

impl NetworkMetrics {
    fn register(&self, registry: &mut Registry) {
        registry.register("millrace_connections", "Open client connections", self.connections.clone());
        registry.register("millrace_connections_accepted", "Accepted client connections", self.accepted.clone());
        registry.register("millrace_connections_refused", "Connections closed by the broker", self.refused.clone());
        registry.register("millrace_received_bytes", "Bytes of requests", self.bytes_received.clone());
        registry.register("millrace_sent_bytes", "Bytes of responses", self.bytes_sent.clone());
    }
}

impl LogMetrics {
    /// Returns the histogram of a phase of appends.
    pub fn phase(&self, phase: &'static str) -> Durations {
        self.phases.get_or_create_owned(&[("phase", phase)])
    }

    /// Returns the counter of batches that were refused for this reason. Its series exists from the first call on.
    pub fn refused(&self, reason: &'static str) -> Counter {
        self.refused.get_or_create_owned(&[("reason", reason)])
    }

    fn register(&self, registry: &mut Registry) {
        registry.register("millrace_appended_batches", "Batches appended", self.batches.clone());
        registry.register("millrace_appended_records", "Records appended", self.records.clone());
        registry.register("millrace_appended_bytes", "Bytes appended", self.bytes.clone());
        registry.register("millrace_append_failures", "Appends that failed because of the disk", self.failures.clone());
        let help = "Batches appended that plugins made larger than max.message.bytes";
        registry.register("millrace_appended_grown_batches", help, self.grown.clone());
        let help = "Time of the phases of appends that had to wait: queue, plugins, fsync, replication";
        registry.register("millrace_append_phase_seconds", help, self.phases.clone());
        let help = "Batches refused because they break the rules of their topic";
        registry.register("millrace_refused_batches", help, self.refused.clone());
    }
}

impl InSyncMetrics {
    /// Counts a change of the number of replicas in a set.
    pub fn changed(&self, before: usize, after: usize) {
        let counter = match after.cmp(&before) {
            Ordering::Less => &self.shrinks,
            Ordering::Greater => &self.expands,
            Ordering::Equal => return,
        };
        counter.inc();
    }

    fn register(&self, registry: &mut Registry) {
        let help = "In-sync sets that lost a replica because it lagged";
        registry.register("kafka_server_replicamanager_isrshrinks", help, self.shrinks.clone());
        let help = "In-sync sets that a replica joined";
        registry.register("kafka_server_replicamanager_isrexpands", help, self.expands.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn what_was_counted_is_scraped() {
        let metrics = Metrics::new();
        metrics.log.batches.inc_by(3);
        metrics.log.batches.inc();
        metrics.network.connections.set(2);
        let text = metrics.encode();
        assert!(text.contains("millrace_appended_batches_total 4\n"), "{text}");
        assert!(text.contains("millrace_connections 2\n"), "{text}");
    }

    #[test]
    fn request_times_are_cumulative_buckets_with_a_sum() {
        let metrics = Metrics::new();
        let times = metrics.request_seconds("Fetch");
        for milliseconds in [0, 2, 2, 500, 60_000] {
            times.observe(Duration::from_millis(milliseconds));
        }
        let text = metrics.encode();
        for line in [
            r#"millrace_request_seconds_sum{api="Fetch"} 60.504"#,
            r#"millrace_request_seconds_count{api="Fetch"} 5"#,
            r#"millrace_request_seconds_bucket{le="0.00025",api="Fetch"} 1"#,
            r#"millrace_request_seconds_bucket{le="0.0025",api="Fetch"} 3"#,
            r#"millrace_request_seconds_bucket{le="1.0",api="Fetch"} 4"#,
            r#"millrace_request_seconds_bucket{le="+Inf",api="Fetch"} 5"#,
            &format!("millrace_build_info{{version=\"{VERSION}\"}} 1"),
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
    }

    #[test]
    fn in_sync_sets_shrink_and_expand() {
        let metrics = Metrics::new();
        for (before, after) in [(3, 2), (2, 1), (1, 3), (3, 3)] {
            metrics.in_sync.changed(before, after);
        }
        let text = metrics.encode();
        assert!(text.contains("kafka_server_replicamanager_isrshrinks_total 2\n"), "{text}");
        assert!(text.contains("kafka_server_replicamanager_isrexpands_total 1\n"), "{text}");
    }

    #[test]
    fn the_process_tells_its_memory_time_and_descriptors() {
        let text = Metrics::new().encode();
        let value = |name: &str| -> f64 {
            let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("{name} in {text}"));
            line.rsplit(' ').next().unwrap().parse().unwrap()
        };
        assert!(value("process_resident_memory_bytes ") > 1e6);
        assert!(value("process_cpu_seconds_total ") >= 0.0);
        assert!(value("process_open_fds ") >= 3.0);
        assert!(value("process_max_fds ") >= value("process_open_fds "));
        assert!(value("process_threads ") >= 1.0);
    }
}
