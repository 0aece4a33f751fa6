//! Shows and changes the levels of the log on all nodes. The metadata has no part in it, so it needs no controller.

use super::ClusterService;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::reports::ReportRequest;
use millrace_api::{ErrorKind, LogLevelChange, LogLevelsAnswer, NodeQuery};
use millrace_config::suggest::did_you_mean;
use millrace_control::requests::{invalid, refusal};
use millrace_control::stats::brokers;
use millrace_control::{ControlError, required};
use millrace_diagnostics::{Level, LogLevels};
use millrace_model::{Message, NodeId, message};
use std::collections::BTreeSet;

impl ClusterService {
    /// Returns the levels of one node or of all.
    ///
    /// # Errors
    /// Fails without DESCRIBE_CONFIGS on the cluster, and if there is no such node.
    pub async fn log_levels(&self, caller: &Caller, query: NodeQuery) -> Result<LogLevelsAnswer, ControlError> {
        self.guard.authorize(caller, Operation::DescribeConfigs, Resource::CLUSTER)?;
        self.ask_for_levels(self.nodes(query)?, None).await
    }

    /// Changes the levels of one node or of all, and returns them.
    ///
    /// # Errors
    /// Fails without ALTER_CONFIGS on the cluster, and if there is no such node, logger or level.
    pub async fn change_log_levels(
        &self,
        caller: &Caller,
        query: NodeQuery,
        change: LogLevelChange,
    ) -> Result<LogLevelsAnswer, ControlError> {
        self.guard.authorize(caller, Operation::AlterConfigs, Resource::CLUSTER)?;
        let nodes = self.nodes(query)?;
        let change = validated(change)?;
        let place = query.node.map_or_else(|| "all nodes".to_owned(), |node| format!("node {node}"));
        let described = match &change {
            LogLevelChange::Set { logger, level } => format!("{logger}={level}"),
            LogLevelChange::Reset { logger } => format!("{}=reset", logger.as_deref().unwrap_or("all")),
        };
        // The audit comes first, because the change may keep its line out of the log.
        drop(self.guard.changed(caller, "set-log-level", &format!("log levels of {place}: {described}")));
        self.ask_for_levels(nodes, Some(change)).await
    }

    /// Returns the node that a query names, or else all brokers and voters.
    pub(crate) fn nodes(&self, query: NodeQuery) -> Result<BTreeSet<NodeId>, ControlError> {
        let mut nodes = brokers(&self.metadata.image());
        nodes.extend(self.metadata.voters());
        nodes.insert(self.node_id);
        let Some(id) = query.node else { return Ok(nodes) };
        nodes.retain(|node| node.get() == id);
        if nodes.is_empty() {
            let reason = message!("the cluster has no node {id}; `millrace cluster status` lists its nodes");
            return Err(refusal(ErrorKind::NotFound, reason));
        }
        Ok(nodes)
    }

    async fn ask_for_levels(
        &self,
        nodes: BTreeSet<NodeId>,
        log_level_change: Option<LogLevelChange>,
    ) -> Result<LogLevelsAnswer, ControlError> {
        let request = ReportRequest { log_levels: true, log_level_change, ..ReportRequest::default() };
        let reports = required(&self.stats)?.reports(nodes, request).await;
        let levels = reports.of_nodes.into_values().filter_map(|report| report.log_levels);
        Ok(LogLevelsAnswer { nodes: levels.collect(), unanswered: reports.unanswered })
    }
}

/// Returns a change with the names under which its logger and its level are listed.
fn validated(change: LogLevelChange) -> Result<LogLevelChange, ControlError> {
    let levels = LogLevels::lock().map_err(ControlError::unavailable)?;
    let find = |logger: String| {
        levels.find(&logger).ok_or_else(|| {
            let logger = format!("{logger:.200}");
            let hint = Message::own(did_you_mean(&logger, levels.effective().keys().map(String::as_str)));
            let reason = message!(
                "there is no logger {logger:?}, and `millrace log-level list --all` has those that exist{hint}"
            );
            refusal(ErrorKind::NotFound, reason)
        })
    };
    Ok(match change {
        LogLevelChange::Set { logger, level } => {
            let unknown = || invalid(message!("{level:.20} is no level; use off, error, warn, info, debug or trace"));
            let level = Level::named(&level).ok_or_else(unknown)?.name.to_owned();
            LogLevelChange::Set { logger: find(logger)?, level }
        }
        LogLevelChange::Reset { logger } => LogLevelChange::Reset { logger: logger.map(find).transpose()? },
    })
}
