//! The figures of the whole cluster, from the reports of its nodes. They ignore all rights, so an operation must filter them.
//!
//! Invariants:
//! - A node that does not answer within a second and a few round trips is listed as unanswered. It fails nothing.
//! - What costs more the larger the cluster is, is in a [`Cache`] for all callers. The logs of a page of topics
//!   are not.

mod accounts;
mod cache;
mod change_events;
mod groups;
mod holds;
mod passed;
mod plugins;
mod readers;
mod sinks;
mod transactions;
mod unread;

pub use accounts::{AccountScope, Accounts, PartitionAccount, SinkPositions};
pub use cache::Cache;
pub use groups::{GroupStats, has_all_partitions_waiting, other_partitions, owner_of_group, step_of_group};
pub use passed::{PassedCounter, PassedRecords};
pub use plugins::{halts, usage_of, usage_with_policies};
pub use readers::{has_letters_of_connector, kind_of};
pub use transactions::{HANGING, Transactions};

use crate::{ClusterMetadata, NodeHandles};
use futures::future::BoxFuture;
use millrace_api::UnansweredBroker;
use millrace_api::reports::{ReplicaReport, Report, ReportRequest};
use millrace_cluster::Reporter;
use millrace_metadata::{CONSUMER_OFFSETS, Image, Topic, topic_of_file};
use millrace_model::{BoxError, IntoOrdered as _, NodeId, TopicId, join_all};
use millrace_problems::Problem;
use millrace_topic_io::TopicIo;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The time in which a node must answer on a fast network.
pub const REPORT_LIMIT: Duration = Duration::from_millis(800);
/// The same for a fenced broker, which is probably down.
const FENCED_LIMIT: Duration = Duration::from_millis(200);
/// The same for the offsets that `keep = false` asks for. No client waits for them, and without them it deletes nothing.
const DELETION_LIMIT: Duration = Duration::from_secs(5);

/// Collects the figures from all nodes. The services for topics, groups, access and the cluster share it.
#[derive(Debug)]
pub struct ClusterStats {
    metadata: Arc<dyn ClusterMetadata>,
    io: Arc<TopicIo>,
    reporter: Arc<dyn Reporter<ReportRequest, Report>>,
    accounts: Cache<Accounts>,
    /// With the index of the metadata from which they are.
    sinks: Mutex<Option<(u64, Arc<sinks::SinkTopics>)>>,
    /// The topics in which change events were found.
    with_events: Mutex<BTreeSet<TopicId>>,
}

/// The responses of several nodes.
#[derive(Debug, Default)]
pub struct Reports {
    /// The report of each node that has answered.
    pub of_nodes: BTreeMap<NodeId, Report>,
    /// The nodes that have not answered.
    pub unanswered: Vec<UnansweredBroker>,
    /// When they were asked for.
    pub time_ms: i64,
}

impl Reports {
    /// Returns true if the reports have all groups of the cluster. A broker that is down can have left its groups to others.
    fn has_all_groups(&self, image: &Image) -> bool {
        let mut partitions = image.topic(CONSUMER_OFFSETS).into_iter().flat_map(|topic| topic.numbered());
        partitions.all(|(index, partition)| {
            let Some(report) = self.of_nodes.get(&partition.leader) else { return false };
            report.group_partitions.as_ref().is_some_and(|listed| listed.contains(&index.get()))
        })
    }
}

/// The replicas of some topics.
#[derive(Debug, Default)]
pub struct Logs {
    replicas: BTreeMap<(TopicId, i32, NodeId), ReplicaReport>,
    /// The bytes that clients have produced and fetched.
    traffic: BTreeMap<TopicId, (u64, u64)>,
    /// The topics whose files have a halted plugin.
    halted: BTreeSet<String>,
    /// The nodes that have not answered.
    pub unanswered: Vec<UnansweredBroker>,
    /// When the nodes were asked.
    pub time_ms: i64,
}

impl Logs {
    /// Returns what a node has reported about its replica of a partition.
    pub fn replica(&self, topic: &Topic, partition: i32, node: NodeId) -> Option<ReplicaReport> {
        self.replicas.get(&(topic.id, partition, node)).copied()
    }

    /// Returns the sum of a figure over the leaders of a topic's partitions, if all have answered.
    pub fn sum(&self, topic: &Topic, figure: fn(ReplicaReport) -> u64) -> Option<u64> {
        let mut leaders = topic.numbered().map(|(index, it)| self.replica(topic, index.get(), it.leader));
        leaders.try_fold(0_u64, |sum, leader| Some(sum.saturating_add(figure(leader?))))
    }

    /// Returns true if a plugin of the topic processes no records on one of its replicas.
    pub fn has_halted_plugin(&self, topic: &Topic) -> bool {
        self.halted.contains(topic_of_file(&topic.name))
    }

    /// Returns the bytes that clients have produced to a topic, and those that they have fetched.
    pub fn traffic(&self, topic: &Topic) -> (u64, u64) {
        self.traffic.get(&topic.id).copied().unwrap_or_default()
    }
}

/// Returns an offset or a difference of offsets as a number that can be added up.
pub fn count(offsets: i64) -> u64 {
    offsets.max(0).unsigned_abs()
}

/// Returns the nodes of several lists, each once.
pub fn merged(lists: &[&[UnansweredBroker]]) -> Vec<UnansweredBroker> {
    let by_id = lists.iter().copied().flatten().map(|node| (node.id, node)).into_map();
    by_id.into_values().cloned().collect()
}

/// Returns the ids of all brokers.
pub fn brokers(image: &Image) -> BTreeSet<NodeId> {
    image.brokers().map(|broker| broker.id()).collect()
}

/// Returns the brokers that are worth asking again.
fn answering(image: &Image, unanswered: &[UnansweredBroker]) -> BTreeSet<NodeId> {
    brokers(image).into_iter().filter(|node| unanswered.iter().all(|it| it.id != node.get())).collect()
}

impl ClusterStats {
    /// Returns the collector of a node.
    pub fn new(metadata: &Arc<dyn ClusterMetadata>, NodeHandles { io, reporter, .. }: &NodeHandles) -> Self {
        Self {
            metadata: Arc::clone(metadata),
            io: Arc::clone(io),
            sinks: Mutex::default(),
            with_events: Mutex::default(),
            reporter: Arc::clone(reporter),
            accounts: Cache::default(),
        }
    }

    /// Asks these nodes at the same time.
    pub fn reports(&self, nodes: BTreeSet<NodeId>, request: ReportRequest) -> BoxFuture<'_, Reports> {
        Box::pin(async move {
            let mut reports = Reports { time_ms: self.io.clock.now().get(), ..Reports::default() };
            let asked: Vec<_> = nodes.iter().map(|node| self.report_of(*node, &request)).collect();
            for (node, report) in nodes.iter().zip(join_all(asked).await) {
                match report {
                    Ok(report) => drop(reports.of_nodes.insert(*node, report)),
                    Err(reason) => reports.unanswered.push(UnansweredBroker { id: node.get(), reason }),
                }
            }
            reports
        })
    }

    async fn report_of(&self, node: NodeId, request: &ReportRequest) -> Result<Report, String> {
        let cluster = &self.io.cluster;
        let is_fenced = cluster.image().broker(node).is_some_and(|broker| broker.fenced);
        let usual = if request.offsets_in.is_empty() { REPORT_LIMIT } else { DELETION_LIMIT };
        // The pool adds the round trips of this request. For its queues, a coordinator asks further nodes.
        let usual = if request.groups { cluster.stretch(usual) } else { usual };
        let limit = if is_fenced { FENCED_LIMIT } else { usual };
        self.report_within(node, request, limit).await.map_err(|error| error.to_string())
    }

    /// Asks one node. Another node than this one must answer within the limit.
    pub fn report_within<'a>(
        &'a self,
        node: NodeId,
        request: &'a ReportRequest,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Report, BoxError>> {
        let cluster = &self.io.cluster;
        if node == cluster.node_id() {
            return self.reporter.report(request);
        }
        Box::pin(async move {
            Ok(cluster.ask_on_channel(millrace_cluster::Channel::Figures, node, request.clone(), limit).await?)
        })
    }

    /// Asks the brokers with replicas of these topics or views for their offsets and sizes.
    pub fn logs<'a>(&'a self, image: &'a Image, topics: &'a [&'a Topic]) -> BoxFuture<'a, Logs> {
        Box::pin(async move {
            let (mut ids, mut nodes) = (BTreeSet::new(), BTreeSet::new());
            for topic in topics {
                let source = image.source(topic);
                ids.extend([topic.id, source.id]);
                nodes.extend(source.partitions.iter().flat_map(|it| it.replicas.iter().copied()));
            }
            let request = ReportRequest { logs: ids.into_iter().collect(), problems: true, ..ReportRequest::default() };
            let Reports { of_nodes, unanswered, time_ms } = self.reports(nodes, request).await;
            let mut logs = Logs { unanswered, time_ms, ..Logs::default() };
            for (node, report) in of_nodes {
                let halted = report.problems.iter().filter(|problem| halts(problem)).filter_map(Problem::topic);
                logs.halted.extend(halted.map(|topic| topic_of_file(topic).to_owned()));
                for log in report.logs {
                    let (bytes_in, bytes_out) = logs.traffic.entry(log.topic).or_default();
                    (*bytes_in, *bytes_out) = (*bytes_in + log.bytes_in, *bytes_out + log.bytes_out);
                    logs.replicas.extend(log.replicas.iter().map(|it| ((log.topic, it.partition, node), *it)));
                }
            }
            logs
        })
    }
}
