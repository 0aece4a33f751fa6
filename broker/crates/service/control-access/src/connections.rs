//! Lists and ends the connections and sessions of clients on all nodes.

use super::{AccessService, refusal};
use millrace_access::{Caller, Operation, Resource};
use millrace_api::reports::ReportRequest;
use millrace_api::{ConnectionFilter, ConnectionsAnswer, ErrorKind};
use millrace_control::stats::{ClusterStats, brokers};
use millrace_control::{ControlError, required};
use std::net::IpAddr;

impl AccessService {
    /// Returns the connections and sessions that a filter selects.
    ///
    /// # Errors
    /// Fails without DESCRIBE on the cluster, and if the filter is invalid.
    pub async fn connections(
        &self,
        caller: &Caller,
        filter: ConnectionFilter,
    ) -> Result<ConnectionsAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Describe, Resource::CLUSTER)?;
        check(&filter)?;
        Ok(self.ask_nodes(required(&self.stats)?, filter, false).await)
    }

    /// Ends the connections and sessions that a filter selects, and returns them. Their clients can log in again.
    ///
    /// # Errors
    /// Fails without ALTER on the cluster, and if the filter is invalid or empty.
    pub async fn end_connections(
        &self,
        caller: &Caller,
        filter: ConnectionFilter,
    ) -> Result<ConnectionsAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Alter, Resource::CLUSTER)?;
        check(&filter)?;
        if filter == ConnectionFilter::default() {
            let reason = "name the connections to end by id, user, host, client_id or node";
            return Err(refusal(ErrorKind::InvalidRequest, reason));
        }
        let stats = required(&self.stats)?;
        // The audit comes first, because the caller may leave while the nodes act.
        drop(self.guard.changed(caller, "end-connections", &format!("connections with {}", described(&filter))));
        Ok(self.ask_nodes(stats, filter, true).await)
    }

    async fn ask_nodes(
        &self,
        stats: &ClusterStats,
        filter: ConnectionFilter,
        ends_connections: bool,
    ) -> ConnectionsAnswer {
        let mut nodes = brokers(&self.metadata.image());
        nodes.extend(self.metadata.voters().into_iter().chain([self.node_id]));
        nodes.retain(|node| filter.node.is_none_or(|only| only == node.get()));
        let request = ReportRequest { connections: Some(filter), ends_connections, ..ReportRequest::default() };
        let reports = stats.reports(nodes, request).await;
        let mut answer = ConnectionsAnswer { unanswered: reports.unanswered, ..ConnectionsAnswer::default() };
        for own in reports.of_nodes.into_values().filter_map(|report| report.connections) {
            answer.connections.extend(own.connections);
            answer.total += own.total;
        }
        answer
    }
}

fn check(filter: &ConnectionFilter) -> Result<(), ControlError> {
    match &filter.host {
        Some(host) if host.parse::<IpAddr>().is_err() => {
            Err(refusal(ErrorKind::InvalidRequest, format!("the host {:?} is no IP address", format!("{host:.100}"))))
        }
        _ => Ok(()),
    }
}

fn described(ConnectionFilter { id, user, host, client_id, node }: &ConnectionFilter) -> String {
    let node = node.map(|id| id.to_string());
    let fields = [("id", id), ("user", user), ("host", host), ("client id", client_id), ("node", &node)];
    let set = fields.into_iter().filter_map(|(name, value)| Some(format!("{name} {:.250}", value.as_ref()?)));
    Vec::from_iter(set).join(", ")
}
