//! Metrics of plugins, for each attachment and for each topic.
//!
//! A pipeline holds the [`PluginMetrics`] of its attachments. When a topic file is applied again, the old and the new
//! pipeline share them, so the counters continue. Their series are removed when the last pipeline drops them.
//! A policy can have thousands of attachments, so the series exist only during a scrape.

use super::balance::{self, BalanceCounter, Labels, RecordBalance};
use super::snapshot::{family, gauge};
use super::{Durations, PluginUsage};
use millrace_metadata::topic_of_file;
use millrace_model::{LeaderEpoch, Offset, PartitionId, lock};
use millrace_plugin_types::Fault;
use millrace_plugin_types::custom_metrics::CustomMetrics;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Returns the number of offsets that a plugin at the follow stage has yet to process in one partition.
pub type PartitionLag = dyn Fn() -> u64 + Send + Sync;

/// The offset of a plugin at the follow stage in a partition, with the leader epoch under which it is committed.
type EpochOffset = (Offset, LeaderEpoch);

/// A number that needs no allocation of its own.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    /// Adds one.
    pub fn inc(&self) {
        self.inc_by(1);
    }

    /// Adds a number.
    pub fn inc_by(&self, number: u64) {
        self.0.fetch_add(number, Ordering::Relaxed);
    }

    /// Replaces the number. Only a gauge may do that.
    pub fn set(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    /// Returns the number.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The name, the description and the field of a counter.
type CounterOf<T> = (&'static str, &'static str, fn(&T) -> &Count);

const PLUGIN_COUNTERS: [CounterOf<PluginMetrics>; 9] = [
    ("calls", "Calls of a plugin", |plugin| &plugin.calls),
    ("records", "Records passed to a plugin", |plugin| &plugin.records),
    ("kept", "Records that a plugin returned", |plugin| &plugin.kept),
    ("changed", "Records that a plugin changed", |plugin| &plugin.changed),
    ("dropped", "Records that a plugin dropped", |plugin| &plugin.dropped),
    ("refused", "Records that a plugin refused", |plugin| &plugin.refused),
    ("failed", "Records on which a plugin failed", |plugin| &plugin.failed),
    ("received_bytes", "Bytes of the records passed to a plugin", |plugin| &plugin.received_bytes),
    ("returned_bytes", "Bytes of the records that a plugin returned", |plugin| &plugin.returned_bytes),
];

const PIPELINE_COUNTERS: [CounterOf<PipelineMetrics>; 5] = [
    ("batches", "Batches that a topic's plugins processed", |pipeline| &pipeline.batches),
    ("refused_batches", "Batches that a topic's plugins refused", |pipeline| &pipeline.refused),
    ("wait_nanoseconds", "Nanoseconds that batches waited for a plugin thread", |pipeline| &pipeline.waited),
    ("inline_batches", "Batches that ran on the thread of their connection", |pipeline| &pipeline.inline_batches),
    ("inline_fallbacks", "Batches that began inline and ran again on a plugin thread", |pipeline| {
        &pipeline.inline_fallbacks
    }),
];

/// The metrics of one attachment, updated once for each batch.
#[derive(Debug, Default)]
pub struct PluginMetrics {
    /// Calls of the guest.
    pub calls: Count,
    /// Records passed to the plugin.
    pub records: Count,
    /// Records that the plugin returned, changed or not. They count with their balance.
    kept: Count,
    /// Records that the plugin changed.
    pub changed: Count,
    /// Records that the plugin dropped.
    pub dropped: Count,
    /// Records that the plugin refused, under any fault policy.
    pub refused: Count,
    /// Records on which the plugin failed, under any fault policy.
    pub failed: Count,
    /// Bytes of the records that were passed to the plugin, without compression.
    pub received_bytes: Count,
    /// Bytes of those that it returned.
    pub returned_bytes: Count,
    /// The memory of its idle instances after the last batch, in bytes.
    pub memory: Count,
    /// The time that each batch spent in the plugin, over all calls.
    pub seconds: Durations,
    /// The CPU time of those calls, in nanoseconds.
    pub cpu_ns: Count,
    /// The metrics that the plugin declares itself.
    pub custom: Arc<CustomMetrics>,
    balance: BalanceCounter,
    /// The transactions whose commit has begun, and is not known to have succeeded. They outlive the tasks that began them.
    in_doubt: Mutex<BTreeMap<PartitionId, (EpochOffset, RecordBalance)>>,
    /// In the order of [`Fault::KINDS`].
    faults: [Count; Fault::KINDS.len()],
    /// They are read for each scrape, so the lag also grows while the plugin is paused or has stopped.
    lags: Mutex<Vec<Weak<PartitionLag>>>,
    label: Arc<PluginLabel>,
    families: Weak<PluginFamilies>,
}

impl PluginMetrics {
    /// Counts records whose outcomes are final.
    pub fn count(&self, balance: RecordBalance) {
        self.kept.inc_by(balance.results);
        self.balance.add(balance);
    }

    /// Notes that the records before an offset are about to be committed. [`Self::settle`] counts them.
    pub fn committing(&self, partition: PartitionId, at: EpochOffset, balance: RecordBalance) {
        lock(&self.in_doubt).insert(partition, (at, balance));
    }

    /// Counts the last transaction of a partition if its offset is the committed one, and forgets it otherwise. A
    /// commit can succeed although its task gets an error or is replaced, so each task also calls this with the offset
    /// that it finds.
    pub fn settle(&self, partition: PartitionId, committed: Option<EpochOffset>) {
        let last = lock(&self.in_doubt).remove(&partition);
        if let Some((_, balance)) = last.filter(|(at, _)| Some(*at) == committed) {
            self.count(balance);
        }
    }

    /// Counts a fault: a trap, an exception, an exceeded limit or an invalid result for a single record, or a failure of the host.
    pub fn fault(&self, kind: &'static str) {
        if let Some((_, counter)) = Fault::KINDS.iter().zip(&self.faults).find(|(known, _)| **known == kind) {
            counter.inc();
        }
    }

    /// Adds a partition to the lag of the attachment, until the caller drops `lag`.
    pub fn add_lag(&self, lag: &Arc<PartitionLag>) {
        let mut lags = lock(&self.lags);
        lags.retain(|lag| lag.strong_count() > 0);
        lags.push(Arc::downgrade(lag));
    }

    fn lag(&self) -> Option<u64> {
        let lags = lock(&self.lags).clone();
        lags.iter().filter_map(Weak::upgrade).map(|lag| lag()).reduce(u64::saturating_add)
    }

    /// Returns what the attachment has done so far.
    pub fn usage(&self) -> PluginUsage {
        let PluginLabel { plugin, topic, stage, attachment } = PluginLabel::clone(&self.label);
        PluginUsage {
            topic,
            internal_topic: None,
            plugin,
            stage: stage.to_owned(),
            attachment,
            task: None,
            balance: self.balance.get(),
            seconds: self.seconds.sum().as_secs_f64(),
            cpu_seconds: Duration::from_nanos(self.cpu_ns.get()).as_secs_f64(),
            records: self.records.get(),
            kept: self.kept.get(),
            dropped: self.dropped.get(),
            refused: self.refused.get(),
            failed: self.failed.get(),
            bytes: self.received_bytes.get(),
            memory_bytes: self.memory.get(),
            lag: self.lag(),
        }
    }
}

impl Drop for PluginMetrics {
    fn drop(&mut self) {
        if let Some(families) = self.families.upgrade() {
            forget(&mut lock(&families.attachments), &self.label);
        }
    }
}

/// Removes the entry of dropped metrics, unless another pipeline has started since the last one ended.
fn forget<L: Ord, M>(live: &mut BTreeMap<L, Weak<M>>, label: &L) {
    if live.get(label).is_some_and(|holder| holder.strong_count() == 0) {
        live.remove(label);
    }
}

/// The metrics of one topic's pipeline, updated once for each batch.
#[derive(Debug, Default)]
pub struct PipelineMetrics {
    /// Batches that entered the pipeline.
    pub batches: Count,
    /// Batches that a plugin refused.
    pub refused: Count,
    /// Nanoseconds that batches waited for a guest thread.
    pub waited: Count,
    /// Batches that ran on the thread of their connection.
    pub inline_batches: Count,
    /// Batches that began there, and ran again on a guest thread.
    pub inline_fallbacks: Count,
    topic: Arc<str>,
    families: Weak<PluginFamilies>,
}

impl Drop for PipelineMetrics {
    fn drop(&mut self) {
        if let Some(families) = self.families.upgrade() {
            forget(&mut lock(&families.pipelines), &self.topic);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct PluginLabel {
    plugin: String,
    /// The topic to which it is attached, which can be an internal one.
    topic: String,
    stage: &'static str,
    /// The position among the topic's attachments of the same plugin, from 1.
    attachment: u32,
}

impl PluginLabel {
    fn without_attachment(&self) -> Labels {
        let file = topic_of_file(&self.topic);
        vec![("plugin", self.plugin.clone()), ("topic", file.to_owned()), ("stage", self.stage.to_owned())]
    }

    fn labels(&self) -> Labels {
        let mut labels = self.without_attachment();
        labels.push(("attachment", self.attachment.to_string()));
        // Each internal topic of a file numbers its attachments by itself.
        if topic_of_file(&self.topic) != self.topic {
            labels.push(("internal_topic", self.topic.clone()));
        }
        labels
    }
}

#[derive(Debug, Default)]
pub(super) struct PluginFamilies {
    attachments: Mutex<BTreeMap<Arc<PluginLabel>, Weak<PluginMetrics>>>,
    pipelines: Mutex<BTreeMap<Arc<str>, Weak<PipelineMetrics>>>,
}

impl PluginFamilies {
    /// Returns the metrics of all attachments. Dropping them can take the lock, so they are collected first.
    pub(super) fn attachments(&self) -> Vec<Arc<PluginMetrics>> {
        lock(&self.attachments).values().filter_map(Weak::upgrade).collect()
    }

    /// Returns the metrics that the plugins declare themselves, with the labels of their attachments.
    pub(super) fn custom(&self) -> Vec<(Labels, Arc<CustomMetrics>)> {
        self.attachments().iter().map(|metrics| (metrics.label.labels(), Arc::clone(&metrics.custom))).collect()
    }

    pub(super) fn attachment(
        self: &Arc<Self>,
        plugin: &str,
        topic: &str,
        stage: &'static str,
        attachment: usize,
    ) -> Arc<PluginMetrics> {
        let attachment = u32::try_from(attachment).unwrap_or(u32::MAX);
        let label = Arc::new(PluginLabel { plugin: plugin.to_owned(), topic: topic.to_owned(), stage, attachment });
        shared(&self.attachments, label, |metrics, label| {
            metrics.label = label;
            metrics.families = Arc::downgrade(self);
        })
    }

    pub(super) fn pipeline(self: &Arc<Self>, topic: &str) -> Arc<PipelineMetrics> {
        shared(&self.pipelines, topic.into(), |metrics, topic| {
            metrics.topic = topic;
            metrics.families = Arc::downgrade(self);
        })
    }

    pub(super) fn register(self: &Arc<Self>, registry: &mut Registry) {
        registry.register_collector(Box::new(Arc::clone(self)));
    }
}

/// Returns the metrics that have a label, or new ones.
fn shared<L: Ord + Clone, M: Default>(
    live: &Mutex<BTreeMap<L, Weak<M>>>,
    label: L,
    name: impl FnOnce(&mut M, L),
) -> Arc<M> {
    let mut live = lock(live);
    live.get(&label).and_then(Weak::upgrade).unwrap_or_else(|| {
        let mut metrics = M::default();
        name(&mut metrics, label.clone());
        let metrics = Arc::new(metrics);
        live.insert(label, Arc::downgrade(&metrics));
        metrics
    })
}

impl Collector for PluginFamilies {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let attachments = self.attachments();
        let labelled = || attachments.iter().map(|metrics| (metrics.label.labels(), metrics));
        for (name, help, count) in PLUGIN_COUNTERS {
            let series = labelled().map(|(labels, metrics)| (labels, ConstCounter::new(count(metrics).get())));
            family(&mut encoder, &format!("millrace_plugin_{name}"), help, series)?;
        }
        let memory = labelled().map(|(labels, metrics)| (labels, gauge(metrics.memory.get())));
        family(&mut encoder, "millrace_plugin_memory_bytes", "Memory of a plugin after its last batch", memory)?;
        let seconds = labelled().map(|(labels, metrics)| (labels, metrics.seconds.clone()));
        family(&mut encoder, "millrace_plugin_seconds", "Time that batches spent in a plugin", seconds)?;
        // Each series exists before the first fault.
        let faults = labelled().flat_map(|(labels, metrics)| {
            let of_kinds = Fault::KINDS.into_iter().zip(&metrics.faults);
            of_kinds.map(move |(kind, count)| ((labels.clone(), [("kind", kind)]), ConstCounter::new(count.get())))
        });
        let help = "Faults of a plugin on single records, and failures of its host";
        family(&mut encoder, "millrace_plugin_faults", help, faults)?;

        let balances = Vec::from_iter(labelled().map(|(labels, metrics)| (labels, metrics.balance.get())));
        balance::encode(&mut encoder, "plugin", &balances)?;
        let mut times = BTreeMap::<Labels, Duration>::new();
        for metrics in &attachments {
            *times.entry(metrics.label.without_attachment()).or_default() += metrics.seconds.sum();
        }
        let help = "Nanoseconds that batches spent in a plugin, for all of its attachments to a topic at a stage";
        let nanoseconds = |time: Duration| ConstCounter::new(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
        let times = times.into_iter().map(|(labels, time)| (labels, nanoseconds(time)));
        family(&mut encoder, "millrace_plugin_nanoseconds", help, times)?;
        let help =
            "Offsets that a plugin at the follow stage has yet to process in the partitions that this node leads";
        let lags = attachments.iter().filter_map(|metrics| Some((metrics.label.labels(), gauge(metrics.lag()?))));
        family(&mut encoder, "millrace_plugin_lag", help, lags)?;

        let pipelines = Vec::from_iter(lock(&self.pipelines).values().filter_map(Weak::upgrade));
        PIPELINE_COUNTERS.into_iter().try_for_each(|(name, help, count)| {
            let series = pipelines.iter().map(|it| ([("topic", &*it.topic)], ConstCounter::new(count(it).get())));
            family(&mut encoder, &format!("millrace_pipeline_{name}"), help, series)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn two_pipelines_of_one_attachment_count_together_and_the_last_takes_the_labels_away() {
        let metrics = Metrics::new();
        let old = metrics.plugin("mask@1", "orders", "produce", 1);
        old.records.inc_by(3);
        let new = metrics.plugin("mask@1", "orders", "produce", 1);
        new.records.inc_by(4);
        drop(old);
        let label = r#"{plugin="mask@1",topic="orders",stage="produce",attachment="1"}"#;
        assert!(
            metrics.encode().contains(&format!("millrace_plugin_records_total{label} 7\n")),
            "{}",
            metrics.encode()
        );
        drop(new);
        assert!(!metrics.encode().contains("mask@1"));
    }

    #[test]
    fn the_name_of_a_connector_is_escaped_only_in_labels() {
        let metrics = Metrics::new();
        let subject = "connector/a\"b";
        let plugin = metrics.plugin("mask@1", subject, "produce", 1);
        let _pipeline = metrics.pipeline(subject);
        let text = metrics.encode();
        assert!(text.contains(r#"topic="connector/a\"b""#) && !text.contains(subject), "{text}");
        assert_eq!(plugin.usage().topic, subject);
    }

    #[test]
    fn a_transaction_counts_once_and_only_if_its_offset_is_committed() {
        let plugin = Metrics::new().plugin("copy@1", "orders", "follow", 1);
        let (partition, at) = (PartitionId::new(0), |offset| (Offset::new(offset), LeaderEpoch::new(2)));
        for (found, written) in [(None, 0), (Some(at(3)), 0), (Some(at(8)), 5)] {
            plugin.committing(partition, at(8), RecordBalance::all_written(5));
            plugin.settle(partition, found);
            plugin.settle(partition, Some(at(8)));
            assert_eq!((plugin.usage().balance, plugin.usage().kept), (RecordBalance::all_written(written), written));
        }
    }

    #[test]
    fn faults_are_counted_by_kind_and_waiting_by_topic() {
        let metrics = Metrics::new();
        let plugin = metrics.plugin("mask@1", "orders", "produce", 1);
        plugin.fault("trap");
        plugin.fault("time");
        plugin.fault("time");
        let pipeline = metrics.pipeline("orders");
        pipeline.waited.inc_by(1500);
        let text = metrics.encode();
        let label = r#"plugin="mask@1",topic="orders",stage="produce",attachment="1""#;
        for line in [
            format!("millrace_plugin_faults_total{{{label},kind=\"time\"}} 2\n"),
            format!("millrace_plugin_faults_total{{{label},kind=\"trap\"}} 1\n"),
            "millrace_pipeline_wait_nanoseconds_total{topic=\"orders\"} 1500\n".to_owned(),
        ] {
            assert!(text.contains(&line), "{line} in {text}");
        }
        drop((plugin, pipeline));
        assert!(!metrics.encode().contains("orders"));
    }
}
