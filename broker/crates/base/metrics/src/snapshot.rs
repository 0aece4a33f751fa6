//! Metrics that are read for each scrape: the state of the replication, offsets and sizes of partitions, committed
//! offsets of consumer groups, and disk space.
//!
//! Offsets and lag have the names of `kafka_exporter`, and log sizes and replication those of Kafka's JMX exporter, so
//! existing dashboards and alerts work.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::TypedMetric;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::sync::Arc;

/// The most partitions, and the most committed offsets, that have series of their own. Totals include all partitions.
pub const MOST_SERIES: usize = 10_000;

/// The values of one scrape.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// The state of the replication.
    pub replication: ReplicationSample,
    /// The partitions of this node.
    pub partitions: Vec<PartitionSample>,
    /// The committed offsets of the groups that this node coordinates.
    pub committed: Vec<CommittedOffset>,
    /// The partitions of the share groups that this node coordinates.
    pub queues: Vec<QueueSample>,
    /// The readers whose groups this node coordinates.
    pub readers: Vec<ReaderSample>,
    /// The metrics that clients have sent.
    pub clients: Vec<ClientSample>,
    /// The number of their values for which there was no room.
    pub dropped_of_clients: u64,
    /// Each data directory with the size and the free space of its volume in bytes.
    pub volumes: Vec<(String, (u64, u64))>,
    /// The number of data directories that have failed or are full.
    pub offline_directories: u64,
    /// The schema registry.
    pub schemas: SchemaSample,
    /// Each kind of problem, with the subjects that have it.
    pub problems: Vec<(&'static str, Vec<String>)>,
}

/// The state of the replication. As in Kafka, every partition is counted by one node, so that operators can add the values
/// of all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationSample {
    /// The index of the last metadata change that this node has applied.
    pub metadata_index: u64,
    /// Whether this node is the controller.
    pub is_controller: bool,
    /// Partitions without a leader. Only the controller counts them.
    pub offline: u64,
    /// Fenced brokers. Only the controller counts them.
    pub fenced_brokers: u64,
    /// Partitions that this node leads.
    pub led: u64,
    /// Partitions that this node leads, with replicas that are not in sync.
    pub under_replicated: u64,
    /// Partitions that this node leads, with fewer in-sync replicas than `min.insync.replicas`.
    pub under_min_isr: u64,
}

/// The size of the schema registry. Every node has all of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct SchemaSample {
    /// The subjects that are not deleted.
    pub subjects: u64,
    /// The schemas.
    pub schemas: u64,
    /// The bytes that count towards its limit.
    pub bytes: u64,
}

/// A partition of this node.
#[derive(Clone, Debug)]
pub struct PartitionSample {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: i32,
    /// The first offset of the log.
    pub log_start: i64,
    /// The offset after the last record that consumers can read.
    pub high_watermark: i64,
    /// The size of the log's segments in bytes.
    pub bytes: u64,
}

/// An offset that a consumer group has committed.
#[derive(Clone, Debug)]
pub struct CommittedOffset {
    /// The group.
    pub group: Arc<str>,
    /// The topic.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: i32,
    /// The offset of the next record that the group will read.
    pub offset: i64,
    /// The end of the partition, if it is known.
    pub end: Option<i64>,
}

/// A partition as a share group reads it.
#[derive(Clone, Debug)]
pub struct QueueSample {
    /// The group, the topic and the partition's number.
    pub names: [String; 3],
    /// The records that are available, in flight, waiting, and behind an open transaction.
    pub records: [i64; 4],
    /// The records that were given up.
    pub dead: i64,
    /// The age of the first record that is available or in flight, or 0.
    pub oldest_ms: i64,
}

/// What waits for a group, a queue, a plugin or a sink in a topic.
#[derive(Clone, Debug)]
pub struct ReaderSample {
    /// The group, the topic and the kind of the reader.
    pub names: [String; 3],
    /// At most this many records wait.
    pub records: u64,
    /// The age of the first one, or 0.
    pub oldest_ms: i64,
    /// The reasons for which the reader is held back, each once.
    pub holds: Vec<&'static str>,
    /// True if the figures leave out a partition whose leader has not answered.
    pub is_partial: bool,
}

/// The name, the labels and the value of a series of a client. The names are valid in Prometheus.
pub type ClientSample = ((String, Vec<(String, String)>), f64);

/// Writes a family of series with fixed values.
pub(super) fn family<L: EncodeLabelSet, M: EncodeMetric + TypedMetric>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    mut series: impl Iterator<Item = (L, M)>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, M::TYPE)?;
    series.try_for_each(|(labels, metric)| metric.encode(family.encode_family(&labels)?))
}

/// Writes a metric without labels.
pub(super) fn single(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    metric: impl EncodeMetric,
) -> fmt::Result {
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

pub(super) fn gauge(value: u64) -> ConstGauge<i64> {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

fn labels<'a>(keys: [&'static str; 3], values: &'a [String; 3]) -> Vec<(&'static str, &'a str)> {
    keys.into_iter().zip(values.iter().map(String::as_str)).collect()
}

fn offset(offset: i64) -> u64 {
    u64::try_from(offset).unwrap_or(0)
}

impl Snapshot {
    fn encode_replication(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let sample = &self.replication;
        for (name, help, value) in [
            ("millrace_metadata_index", "The last metadata change that this node has applied", sample.metadata_index),
            (
                "kafka_controller_kafkacontroller_activecontrollercount",
                "1 if this node is the controller",
                sample.is_controller.into(),
            ),
            (
                "kafka_controller_kafkacontroller_offlinepartitionscount",
                "Partitions without a leader, on the controller",
                sample.offline,
            ),
            (
                "kafka_controller_kafkacontroller_fencedbrokercount",
                "Brokers that cannot lead partitions, on the controller",
                sample.fenced_brokers,
            ),
            ("kafka_server_replicamanager_leadercount", "Partitions that this node leads", sample.led),
            (
                "kafka_server_replicamanager_underreplicatedpartitions",
                "Partitions that this node leads, with replicas that are not in sync",
                sample.under_replicated,
            ),
            (
                "kafka_server_replicamanager_underminisrpartitioncount",
                "Partitions that this node leads, with fewer in-sync replicas than min.insync.replicas",
                sample.under_min_isr,
            ),
        ] {
            single(encoder, name, help, gauge(value))?;
        }
        Ok(())
    }

    fn encode_partitions(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let numbers: Vec<String> = self.partitions.iter().map(|it| it.partition.to_string()).collect();
        let each = |value: fn(&PartitionSample) -> u64| {
            let shown = self.partitions.iter().zip(&numbers).take(MOST_SERIES);
            shown.map(move |(it, number)| ([("topic", &*it.topic), ("partition", number.as_str())], gauge(value(it))))
        };
        let name = "kafka_topic_partition_current_offset";
        family(encoder, name, "End offset of a partition", each(|it| offset(it.high_watermark)))?;
        let name = "kafka_topic_partition_oldest_offset";
        family(encoder, name, "First offset of a partition", each(|it| offset(it.log_start)))?;
        family(encoder, "kafka_log_log_size", "Bytes of a partition's log", each(|it| it.bytes))?;
        single(encoder, "millrace_partitions", "Partitions of this node", gauge(self.partitions.len() as u64))?;
        let bytes = self.partitions.iter().map(|it| it.bytes).sum();
        single(encoder, "millrace_log_bytes", "Bytes of all logs of this node", gauge(bytes))
    }

    /// A kind that nothing has gets a series without a subject, so that a healthy node can be told from one that is not scraped.
    fn encode_problems(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let series = self.problems.iter().flat_map(|(code, subjects)| {
            let subjects =
                subjects.iter().map(|subject| (subject.as_str(), 1)).chain(subjects.is_empty().then_some(("", 0)));
            subjects.map(move |(subject, value)| ([("code", *code), ("subject", subject)], gauge(value)))
        });
        let help = "1 for each entry in this node's list of problems";
        family(encoder, "millrace_problems", help, series.take(MOST_SERIES))
    }

    fn encode_queues(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        const KEYS: [&str; 3] = ["group", "topic", "partition"];
        let each = || self.queues.iter().take(MOST_SERIES);
        let records = each().flat_map(|it| {
            let names = ["available", "in_flight", "waiting", "behind_transaction", "dead"];
            let states = names.into_iter().zip(it.records.into_iter().chain([it.dead]));
            states.map(|(state, count)| ((labels(KEYS, &it.names), [("state", state)]), ConstGauge::new(count)))
        });
        let help = "Records of a partition for a share group, by delivery state";
        family(encoder, "millrace_queue_records", help, records)?;
        let ages = each().map(|it| (labels(KEYS, &it.names), ConstGauge::new(it.oldest_ms as f64 / 1000.0)));
        family(encoder, "millrace_queue_oldest_seconds", "Age of the first record that is available or in flight", ages)
    }

    fn encode_readers(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        const KEYS: [&str; 3] = ["group", "topic", "kind"];
        let each = || self.readers.iter().take(MOST_SERIES);
        // A 0 would say that nothing waits, which only the leaders of all partitions together can tell.
        let known = || each().filter(|it| it.records > 0 || !it.is_partial);
        let records = known().map(|it| (labels(KEYS, &it.names), gauge(it.records)));
        let help = "Upper bound of the records that wait for a reader";
        family(encoder, "millrace_reader_waiting_records", help, records)?;
        let ages = known().map(|it| (labels(KEYS, &it.names), ConstGauge::new(it.oldest_ms as f64 / 1000.0)));
        family(encoder, "millrace_reader_oldest_seconds", "Age of the first record that waits for a reader", ages)?;
        let partial = each().map(|it| (labels(KEYS, &it.names), gauge(it.is_partial.into())));
        let help = "1 if the figures of a reader leave out a partition whose leader does not answer";
        family(encoder, "millrace_reader_partial", help, partial)?;
        let holds = each().flat_map(|it| {
            it.holds.iter().map(move |reason| ((labels(KEYS, &it.names), [("reason", *reason)]), gauge(1)))
        });
        family(encoder, "millrace_reader_held", "1 for each reason for which a reader is held back", holds)
    }

    fn encode_clients(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let mut sorted: Vec<_> = self.clients.iter().collect();
        sorted.sort_by_key(|((name, _), _)| name);
        for series in sorted.chunk_by(|((one, _), _), ((other, _), _)| one == other) {
            let Some(((name, _), _)) = series.first() else { continue };
            let each = series.iter().map(|((_, labels), value)| {
                let labels: Vec<_> = labels.iter().map(|(key, text)| (key.as_str(), text.as_str())).collect();
                (labels, ConstGauge::new(*value))
            });
            family(encoder, name, "Sent by clients", each)?;
        }
        let dropped = prometheus_client::metrics::counter::ConstCounter::new(self.dropped_of_clients);
        let help = "Client metric values that were dropped because the limit was reached";
        single(encoder, "millrace_client_metrics_dropped", help, dropped)
    }

    fn encode_groups(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let numbers: Vec<String> = self.committed.iter().map(|it| it.partition.to_string()).collect();
        let each = || {
            self.committed.iter().zip(&numbers).take(MOST_SERIES).map(|(it, number)| {
                let group = ("consumergroup", &*it.group);
                ([group, ("topic", &*it.topic), ("partition", number.as_str())], it)
            })
        };
        let offsets = each().map(|(labels, it)| (labels, gauge(offset(it.offset))));
        family(encoder, "kafka_consumergroup_current_offset", "Offset that a group has committed", offsets)?;
        let lags = each().filter_map(|(labels, it)| Some((labels, gauge(offset(it.end?.saturating_sub(it.offset))))));
        let help = "Lag from the committed offset to the end offset, including the offsets of dropped records";
        family(encoder, "kafka_consumergroup_lag", help, lags)
    }
}

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_replication(&mut encoder)?;
        self.encode_partitions(&mut encoder)?;
        self.encode_groups(&mut encoder)?;
        self.encode_queues(&mut encoder)?;
        self.encode_readers(&mut encoder)?;
        self.encode_clients(&mut encoder)?;
        self.encode_problems(&mut encoder)?;
        let SchemaSample { subjects, schemas, bytes } = self.schemas;
        single(&mut encoder, "millrace_schema_subjects", "Subjects in the schema registry", gauge(subjects))?;
        single(&mut encoder, "millrace_schemas", "Schemas in the schema registry", gauge(schemas))?;
        single(&mut encoder, "millrace_schema_bytes", "Bytes of the schema registry", gauge(bytes))?;
        let each = |value: fn(&(u64, u64)) -> u64| {
            self.volumes.iter().map(move |(path, space)| ([("directory", path.as_str())], gauge(value(space))))
        };
        family(&mut encoder, "millrace_disk_bytes", "Size of a data directory's volume", each(|space| space.0))?;
        let help = "Free space of a data directory's volume";
        family(&mut encoder, "millrace_disk_free_bytes", help, each(|space| space.1))?;
        let name = "kafka_log_logmanager_offlinelogdirectorycount";
        single(&mut encoder, name, "Data directories that have failed or are full", gauge(self.offline_directories))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn lag_is_the_distance_to_the_end_and_labels_cannot_forge_a_line() {
        let partition = |topic: &str, partition, high_watermark| PartitionSample {
            topic: topic.into(),
            partition,
            log_start: 3,
            high_watermark,
            bytes: 70,
        };
        let committed = |group: &str, topic: &str, partition, offset| CommittedOffset {
            group: group.into(),
            topic: topic.into(),
            partition,
            offset,
            end: (topic != "elsewhere").then_some(10),
        };
        let reader = |topic: &str, records| ReaderSample {
            names: ["g", topic, "group"].map(str::to_owned),
            records,
            oldest_ms: 1500,
            holds: vec!["quota"],
            is_partial: true,
        };
        let text = Metrics::new().encode_with(Snapshot {
            partitions: vec![partition("orders", 0, 10), partition("orders", 1, 12)],
            committed: vec![
                committed("g", "orders", 0, 4),
                // The log was truncated since the commit.
                committed("g", "orders", 1, 20),
                committed("g", "elsewhere", 0, 5),
                committed("\"} 1\nforged 2 \\", "orders", 0, 10),
            ],
            readers: vec![reader("orders", 4), reader("elsewhere", 0)],
            volumes: vec![("/data".to_owned(), (1000, 400))],
            ..Snapshot::default()
        });
        for line in [
            r#"kafka_topic_partition_current_offset{topic="orders",partition="1"} 12"#,
            r#"kafka_topic_partition_oldest_offset{topic="orders",partition="0"} 3"#,
            r#"kafka_log_log_size{topic="orders",partition="0"} 70"#,
            "millrace_partitions 2",
            "millrace_log_bytes 140",
            r#"kafka_consumergroup_lag{consumergroup="g",topic="orders",partition="0"} 6"#,
            r#"kafka_consumergroup_lag{consumergroup="g",topic="orders",partition="1"} 0"#,
            r#"kafka_consumergroup_current_offset{consumergroup="g",topic="elsewhere",partition="0"} 5"#,
            r#"kafka_consumergroup_lag{consumergroup="\"} 1\nforged 2 \\",topic="orders",partition="0"} 0"#,
            r#"millrace_reader_waiting_records{group="g",topic="orders",kind="group"} 4"#,
            r#"millrace_reader_oldest_seconds{group="g",topic="orders",kind="group"} 1.5"#,
            r#"millrace_reader_held{group="g",topic="orders",kind="group",reason="quota"} 1"#,
            r#"millrace_reader_partial{group="g",topic="elsewhere",kind="group"} 1"#,
            r#"millrace_disk_free_bytes{directory="/data"} 400"#,
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
        assert!(!text.contains(r#"lag{consumergroup="g",topic="elsewhere""#), "{text}");
        assert!(!text.contains(r#"waiting_records{group="g",topic="elsewhere""#), "{text}");
        assert!(text.ends_with("# EOF\n") && text.matches("# EOF").count() == 1);
    }

    #[test]
    fn the_number_of_series_is_bounded_and_the_totals_are_not() {
        let partition =
            |partition| PartitionSample { topic: "t".into(), partition, log_start: 0, high_watermark: 0, bytes: 1 };
        let partitions = (0..MOST_SERIES as i32 + 5).map(partition).collect();
        let text = Metrics::new().encode_with(Snapshot { partitions, ..Snapshot::default() });
        assert_eq!(text.lines().filter(|line| line.starts_with("kafka_log_log_size{")).count(), MOST_SERIES);
        assert!(text.contains(&format!("millrace_log_bytes {}\n", MOST_SERIES + 5)));
    }
}
