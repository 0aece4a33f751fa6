//! Users, roles, ACLs and quotas, by files and by commands. Both make a list of changes, which `review` turns into a plan.
//!
//! Invariants:
//! - A plan takes effect only on the revision that it was made for.
//! - A change needs the rights that it needs over Kafka's protocol, whatever has made it.
//! - A revoked right does not come back. The files of a start and Kafka's data directory count only in a cluster that
//!   has never had a user, an ACL or a quota (`control-access/start.rs`, `node/dirs/adopt/security.rs`). A mirror copies only
//!   what has changed in its source (`metadata/security/copied.rs`).
//! - The ACLs of another cluster arrive in one command, so those that allow are never in force without those that deny.

mod commands;
mod connections;
mod describe;
mod differences;
mod files;
mod routes;
mod start;
#[cfg(test)]
mod tests;

pub use differences::audited;

use futures::future::BoxFuture;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::ErrorKind;
use millrace_connect::Connectors;
use millrace_control::stats::ClusterStats;
use millrace_control::{ClusterMetadata, ControlError, ControlOptions, Guard, NodeHandles, PluginStore};
use millrace_control_plan::Plan;
use millrace_metadata::security::{Security, SecurityChange, Subject};
use millrace_metadata::{Command, Image};
use millrace_model::{IntoOrdered as _, Message, NodeId, Random};
use millrace_topic_io::TopicIo;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Manages users, roles, ACLs, quotas and the connections of clients.
#[derive(Debug)]
pub struct AccessService {
    node_id: NodeId,
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    store: Arc<dyn PluginStore>,
    random: Arc<dyn Random>,
    io: Option<Arc<TopicIo>>,
    connectors: Option<Connectors>,
    stats: Option<Arc<ClusterStats>>,
}

impl AccessService {
    /// Returns the service of a node.
    pub fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        stats: Option<Arc<ClusterStats>>,
    ) -> Self {
        Self {
            node_id: options.node_id,
            guard,
            metadata: Arc::clone(&options.metadata),
            store: Arc::clone(&options.store),
            random: Arc::clone(&options.random),
            io: node.map(|node| Arc::clone(&node.io)),
            connectors: node.map(|node| node.connectors.clone()),
            stats,
        }
    }

    /// Authorizes changes, tries them on a copy of the image, and returns their plan.
    fn review(&self, caller: &Caller, image: &Image, changes: Vec<SecurityChange>) -> Result<Plan, ControlError> {
        for operation in changes.iter().map(needed_right).into_set() {
            self.guard.authorize(caller, operation, Resource::CLUSTER)?;
        }
        let expected = SecurityChange::ExpectRevision(image.security().revision);
        let commands: Vec<_> = std::iter::once(expected).chain(changes).map(Command::Security).collect();
        let (after, tried) = image.apply(image.index(), &Command::All(commands.clone()));
        tried.map_err(|error| refusal(ErrorKind::Conflict, error))?;
        let differences = differences::between(image.security(), after.security());
        let warnings = self.warnings(caller, image, &after).into_iter().map(Message::own).collect();
        Ok(Plan { differences, commands, warnings, ..Plan::default() })
    }

    fn warnings(&self, caller: &Caller, before: &Image, after: &Image) -> Vec<String> {
        let (old, new, mut warnings) = (before.security(), after.security(), Vec::new());
        if !self.guard.authorizer().is_enforced() && old.acls != new.acls {
            warnings.push(match self.guard.authorizer().is_on() {
                true => "this node only logs what ACLs would refuse (authorizer.log.only)".to_owned(),
                false => "this node has no authorizer, so it does not enforce ACLs (authorizer.class.name)".to_owned(),
            });
        }
        let administers =
            |image| self.guard.authorizer().would_allow(image, caller, Operation::Alter, Resource::CLUSTER);
        if administers(before) && !administers(after) {
            warnings.push("you lose ALTER on the cluster by this change, so you cannot undo it".to_owned());
        }
        let roles = |security: &Security| BTreeSet::from_iter(security.roles.values().flatten().cloned());
        for role in roles(new).difference(&roles(old)).filter(|role| new.acls_of(role).is_empty()) {
            warnings.extend(Subject::of_principal(role).map(|role| format!("the {role} has no rights yet")));
        }
        warnings
    }

    /// Waits until all running brokers act on the changes of access in a plan.
    pub fn spread_access<'a>(&'a self, plan: &'a Plan) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if plan.commands.iter().any(|command| matches!(command, Command::Security(_))) {
                self.store.metadata_propagated().await;
            }
        })
    }
}

/// Returns the right on the cluster that a change needs.
const fn needed_right(change: &SecurityChange) -> Operation {
    match change {
        SecurityChange::SetQuotas { .. } | SecurityChange::SetDescribed(Subject::Quota(_), _) => {
            Operation::AlterConfigs
        }
        _ => Operation::Alter,
    }
}

/// The reason must be about users, ACLs and quotas. It then has only those topics that the request names.
fn refusal(kind: ErrorKind, reason: impl ToString) -> ControlError {
    ControlError::Other { kind, reason: Message::own(reason.to_string()) }
}
