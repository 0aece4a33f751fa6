//! Metrics of the connectors that run on this node. The lag of a sink is that of its consumer group.

use super::PluginUsage;
use super::balance::{self, BalanceCounter};
use super::snapshot::single;
use millrace_metadata::{Connector, ConnectorKind, Image, RunState};
use millrace_model::{NodeId, lock};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

/// One task's part of the lag of a mirror. It is subtracted when this is dropped.
#[derive(Debug)]
pub struct MirrorLag {
    all: Gauge,
    own: i64,
}

impl MirrorLag {
    /// Sets the lag of this task.
    pub fn set(&mut self, lag: i64) {
        self.all.inc_by(lag - std::mem::replace(&mut self.own, lag));
    }
}

impl Drop for MirrorLag {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The counters of one connector, which its tasks on this node share.
#[derive(Clone, Debug)]
pub struct ConnectorMetrics {
    /// Records that were stored or delivered.
    pub records: Counter,
    /// Records that were refused and skipped.
    pub skipped: Counter,
    /// Records that a sink got again because its target does not have them.
    pub retried: Counter,
    /// Records that a sink got again although its target may have them.
    pub uncertain: Counter,
    /// Failures of the connector and its tasks.
    pub failures: Counter,
    /// The outcomes of the records that this task has committed. It is not shared with other tasks.
    pub balance: BalanceCounter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Label {
    connector: String,
}

impl Label {
    /// The encoder does not escape the values of labels.
    fn of(name: &str) -> Self {
        Self { connector: name.replace('\\', "\\\\").replace('"', "\\\"") }
    }
}

const COUNTERS: [(&str, &str); 5] = [
    ("millrace_connector_records", "Records that a source has stored or a sink has delivered"),
    ("millrace_connector_skipped_records", "Records that were refused, and skipped because of errors.tolerance"),
    ("millrace_connector_retried_records", "Records that a sink was given again because its target does not have them"),
    ("millrace_connector_uncertain_records", "Records that a sink was given again although its target may have them"),
    ("millrace_connector_failures", "Failures of a connector and its tasks"),
];

/// The balances of tasks, by the name of the connector and the number of the task, each with the names under which it is shown.
type TaskBalances = BTreeMap<(String, u32), (PluginUsage, BalanceCounter)>;

/// The series of all connectors, in the order of [`COUNTERS`], the lags of mirrors, and the balances of tasks.
#[derive(Debug, Default)]
pub(super) struct ConnectorFamilies([Family<Label, Counter>; 5], Family<Label, Gauge>, Mutex<TaskBalances>);

impl ConnectorFamilies {
    pub(super) fn register(self: &Arc<Self>, registry: &mut Registry) {
        registry.register_collector(Box::new(Arc::clone(self)));
        COUNTERS.iter().zip(&self.0).for_each(|((name, help), family)| registry.register(*name, *help, family.clone()));
        let help = "Offsets that the tasks of a mirror on this node have not copied yet, as of their last fetches";
        registry.register("millrace_mirror_lag", help, self.1.clone());
    }

    pub(super) fn mirror_lag(&self, name: &str) -> MirrorLag {
        MirrorLag { all: self.1.get_or_create_owned(&Label::of(name)), own: 0 }
    }

    fn balances(&self) -> MutexGuard<'_, TaskBalances> {
        lock(&self.2)
    }

    /// Returns what each task has done.
    pub(super) fn tasks(&self) -> Vec<PluginUsage> {
        self.balances()
            .values()
            .map(|(names, balance)| PluginUsage { balance: balance.get(), ..names.clone() })
            .collect()
    }

    pub(super) fn of(&self, connector: &Connector, subject: String, task: Option<u32>) -> ConnectorMetrics {
        let Connector { name, spec, .. } = connector;
        let balance = task.map_or_else(BalanceCounter::default, |number| {
            let stage = if spec.kind == ConnectorKind::Source { "source" } else { "sink" }.to_owned();
            let mut balances = self.balances();
            let (names, balance) = balances.entry((name.clone(), number)).or_default();
            *names =
                PluginUsage { topic: subject, plugin: spec.plugin.to_string(), stage, task, ..PluginUsage::default() };
            balance.clone()
        });
        let [records, skipped, retried, uncertain, failures] =
            self.0.each_ref().map(|it| it.get_or_create_owned(&Label::of(name)));
        ConnectorMetrics { records, skipped, retried, uncertain, failures, balance }
    }

    pub(super) fn forget(&self, name: &str) {
        for family in &self.0 {
            family.remove(&Label::of(name));
        }
        self.1.remove(&Label::of(name));
        self.balances().retain(|(connector, _), _| connector != name);
    }
}

impl Collector for ConnectorFamilies {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let labels = |name, task: u32| vec![("connector", Label::of(name).connector), ("task", task.to_string())];
        let tasks = self.balances().clone();
        let balances: Vec<_> = tasks.iter().map(|((name, task), (_, it))| (labels(name, *task), it.get())).collect();
        balance::encode(&mut encoder, "connector", &balances)
    }
}

/// Reads the states of this node's tasks and their memory for each scrape.
pub(super) struct ConnectorStates<F> {
    pub node: NodeId,
    pub read: F,
}

impl<F> fmt::Debug for ConnectorStates<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConnectorStates")
    }
}

impl<F: Fn() -> (Arc<Image>, u64) + Send + Sync + 'static> Collector for ConnectorStates<F> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (image, memory) = (self.read)();
        single(&mut encoder, "millrace_connector_memory_bytes", "Linear memory of all connectors", memory)?;
        let help = "1 for a connector or a task on this node that has failed, or that is tried again after an error";
        let mut family = encoder.encode_descriptor("millrace_connector_failing", help, None, MetricType::Gauge)?;
        for connector in image.connectors() {
            for (id, run) in connector.runs().filter(|(_, run)| run.broker.is_some_and(|it| it.id == self.node)) {
                let labels = [
                    ("connector", Label::of(&connector.name).connector),
                    ("task", id.task.map(|it| it.to_string()).unwrap_or_default()),
                ];
                ConstGauge::new(i64::from(run.state == RunState::Failed || run.trace.is_some()))
                    .encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
