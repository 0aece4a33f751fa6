//! The graph of the records' way through the cluster.
//!
//! ```text
//! producers ─┬▶ plugins at the produce stage ─▶ topic ─┬▶ groups, queues, sinks
//! sources ───┘              │                          ├▶ plugins at the fetch stage ─▶ view ─▶ groups, queues, sinks
//!                           ▼                          └▶ plugin at the follow stage ─▶ outputs, as a producer
//!                   dead-letter topic                          ▲ table
//! ```
//!
//! `build` makes one graph for all callers, and `select` takes from it what one caller may see and has asked for.

mod build;
mod graph;
mod select;

pub(crate) use graph::Graph;

use super::ClusterService;
use futures::future::join;
use graph::Part;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::reports::ReportRequest;
use millrace_api::{Flow, FlowQuery, PartKind};
use millrace_control::requests::existing;
use millrace_control::stats::{AccountScope, ClusterStats, brokers, merged};
use millrace_control::{ControlError, required};
use std::sync::Arc;

impl ClusterService {
    /// Returns the part of the flow that the caller may see and asks for.
    ///
    /// # Errors
    /// Fails if the query names a topic that does not exist.
    pub async fn flow(&self, caller: &Caller, query: &FlowQuery) -> Result<Flow, ControlError> {
        self.guard.admit(caller)?;
        if let Some(topic) = &query.topic {
            self.guard.authorize_topic(caller, Operation::Describe, topic)?;
            existing(&self.metadata.image(), topic)?;
        }
        let stats = required(&self.stats)?;
        let graph = self.flow.get(|previous| self.take_flow(stats, previous)).await;
        let sees_clients = self.guard.may(caller, Operation::Describe, Resource::CLUSTER);
        let visible = graph.parts.iter().map(|part| self.may_see_part(caller, part, sees_clients)).collect();
        let mut flow = select::select(&graph, visible, query);
        for part in flow.parts.iter_mut().filter(|part| part.problem.is_some()) {
            part.problem = self.guard.visible_problems(caller, part.problem.take().into_iter().collect()).pop();
        }
        Ok(flow)
    }

    async fn take_flow(&self, stats: &ClusterStats, previous: Option<Arc<Graph>>) -> (Graph, usize) {
        let image = self.metadata.image();
        let uncounted = build::uncounted_targets(&image);
        let reports = stats.reports(brokers(&image), ReportRequest { flow: true, ..ReportRequest::default() });
        let with_accounts = async {
            let reports = reports.await;
            let accounts = stats.take_accounts(AccountScope::Taken(&build::sink_positions(&image, &reports))).await;
            (reports, accounts)
        };
        let ((reports, accounts), logs) = join(with_accounts, stats.logs(&image, &uncounted)).await;
        let unanswered = merged(&[&logs.unanswered, &accounts.groups.unanswered, &reports.unanswered]);
        let passed = stats.count_passed(&self.passed_in_flow, &accounts).await;
        let mut graph = build::build(&image, reports, &accounts, &passed, &logs);
        graph.unanswered = unanswered;
        graph.rank(previous.as_deref());
        // Parts and edges have texts, so they cost twice as much as the entries of other results.
        let entries = 2 * (graph.parts.len() + graph.edges.len()) + accounts.groups.entries;
        (graph, entries)
    }

    fn may_see_part(&self, caller: &Caller, Part { shown, .. }: &Part, sees_clients: bool) -> bool {
        let name = shown.name.as_str();
        match shown.kind {
            PartKind::Producer => {
                sees_clients || caller.client().is_some_and(|it| Some(&it.principal) == shown.principal.as_ref())
            }
            PartKind::Source | PartKind::Sink => self.guard.may(caller, Operation::Describe, Resource::connector(name)),
            PartKind::Topic | PartKind::View => self.guard.may_topic(caller, Operation::Describe, name),
            PartKind::Plugin => {
                shown.topic.as_ref().is_some_and(|it| self.guard.may_topic(caller, Operation::DescribeConfigs, it))
            }
            PartKind::Group | PartKind::Queue => self.guard.may(caller, Operation::Describe, Resource::group(name)),
        }
    }
}
