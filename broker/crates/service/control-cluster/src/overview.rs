//! The nodes with their figures, the sums of lag, and the moves of replicas.

use super::ClusterService;
use futures::future::join3;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::reports::ReportRequest;
use millrace_api::{
    GroupOwner, GroupTotals, MoveProgress, NodeRole, NodeState, NodeSummary, Overview, UnansweredBroker,
};
use millrace_config::HostPort;
use millrace_control::stats::{Accounts, ClusterStats, Logs, PassedRecords, Reports, brokers, merged, owner_of_group};
use millrace_control::{ControlError, required};
use millrace_metadata::{Image, Partition, Topic};
use millrace_model::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most moves that are shown. As many begin at a time.
const MOST_MOVES: usize = 100;

/// What the metadata says about the replicas.
#[derive(Default)]
struct Placement<'a> {
    /// The number of partitions that each broker leads, and that of its replicas.
    of_brokers: BTreeMap<NodeId, (usize, usize)>,
    moving: Vec<(&'a Topic, i32, &'a Partition)>,
}

impl<'a> Placement<'a> {
    fn of(image: &'a Image) -> Self {
        let mut placement = Self::default();
        for topic in image.topics() {
            for (index, partition) in topic.numbered() {
                for node in &partition.replicas {
                    let (leaders, replicas) = placement.of_brokers.entry(*node).or_default();
                    (*leaders, *replicas) = (*leaders + usize::from(*node == partition.leader), *replicas + 1);
                }
                placement.moving.extend(partition.is_reassigned().then_some((&**topic, index.get(), partition)));
            }
        }
        placement
    }
}

impl ClusterService {
    /// Returns the nodes with their figures. Callers share the result for a second or more.
    pub async fn overview(&self, caller: &Caller) -> Result<Arc<Overview>, ControlError> {
        self.guard.authorize(caller, Operation::Describe, Resource::CLUSTER)?;
        let stats = required(&self.stats)?;
        Ok(self.overview.get(|_| self.take_overview(stats)).await)
    }

    async fn take_overview(&self, stats: &ClusterStats) -> (Overview, usize) {
        let (image, mut nodes) = (self.metadata.image(), brokers(&self.metadata.image()));
        nodes.extend(self.metadata.voters());
        let placement = Placement::of(&image);
        let moving: Vec<_> = placement.moving.iter().take(MOST_MOVES).map(|(topic, ..)| *topic).collect();
        let reports = stats.reports(nodes.clone(), ReportRequest { node: true, ..ReportRequest::default() });
        let (reports, accounts, logs) = join3(reports, stats.accounts(), stats.logs(&image, &moving)).await;
        let groups = &accounts.groups;
        let passed = stats.count_passed(&self.passed_in_overview, &accounts).await;
        let nodes: Vec<_> = nodes.into_iter().map(|id| self.node_summary(id, &image, &placement, &reports)).collect();
        let mut followed = image.topics().filter(|topic| topic.followers().next().is_some());
        let overview = Overview {
            plugin_lag: nodes
                .iter()
                .filter_map(|it| Some(it.figures.as_ref()?.plugin_lag))
                .fold(0, u64::saturating_add),
            plugin_lag_partial: followed.any(|topic| UnansweredBroker::affect(&reports.unanswered, topic)),
            nodes,
            groups: totals(&image, &accounts, &passed),
            moving: placement.moving.len(),
            moves: placement.moving.iter().take(MOST_MOVES).map(|moving| progress(*moving, &logs)).collect(),
            unanswered: merged(&[&logs.unanswered, &groups.unanswered, &reports.unanswered]),
        };
        // A partition is only counted here, which costs a small part of an entry.
        (overview, image.partition_count() / 20)
    }

    fn node_summary(&self, id: NodeId, image: &Image, placement: &Placement<'_>, reports: &Reports) -> NodeSummary {
        let (broker, figures) = (image.broker(id), reports.of_nodes.get(&id).and_then(|it| it.node.clone()));
        let roles = [
            broker.map(|_| NodeRole::Broker),
            self.metadata.voters().contains(&id).then_some(NodeRole::Voter),
            (self.metadata.controller() == Some(id)).then_some(NodeRole::Controller),
        ];
        let state = match figures {
            _ if broker.is_some_and(|it| it.fenced) => NodeState::Fenced,
            Some(_) => NodeState::Running,
            None => NodeState::Unanswered,
        };
        let (leaders, replicas) = placement.of_brokers.get(&id).copied().unwrap_or_default();
        NodeSummary {
            id: id.get(),
            roles: roles.into_iter().flatten().collect(),
            state,
            drained: broker.is_some_and(|it| it.drained),
            address: broker.map(|it| HostPort::new(it.host(), it.port()).to_string()),
            rack: broker.and_then(|it| it.rack()).map(str::to_owned),
            leaders,
            replicas,
            figures,
        }
    }
}

fn totals(image: &Image, accounts: &Accounts, passed: &PassedRecords) -> GroupTotals {
    let groups = &accounts.groups;
    let mut totals = GroupTotals { partial: !groups.has_all, time_ms: groups.time_ms, ..GroupTotals::default() };
    for name in groups.by_name.keys() {
        if matches!(owner_of_group(image, name), None | Some(GroupOwner::Connector { .. })) {
            totals.count += 1;
            for topic in accounts.topics_of(name) {
                let lag = accounts.lag(name, topic);
                totals.partial |= lag.is_none();
                totals.lag = totals.lag.saturating_add(lag.unwrap_or(0));
                totals.records_out = totals.records_out.saturating_add(passed.of(name, topic).unwrap_or(0));
            }
        }
    }
    totals
}

fn progress((topic, index, partition): (&Topic, i32, &Partition), logs: &Logs) -> MoveProgress {
    let size = |node: &NodeId| logs.replica(topic, index, *node).map(|it| it.bytes);
    let [adding, removing] =
        [&partition.adding, &partition.removing].map(|all| all.iter().map(|it| it.get()).collect());
    // An unknown size is less than all others.
    let copied_bytes = partition.adding.iter().map(size).min().flatten();
    MoveProgress {
        topic: topic.name.clone(),
        partition: index,
        adding,
        removing,
        bytes: size(&partition.leader),
        copied_bytes,
    }
}
