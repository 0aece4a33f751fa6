//! Copies the ACLs and quotas of the source cluster to this one, and names the users whose passwords Kafka's protocol does not give out.
//!
//! Only the first task does this. It copies what has changed in the source since its last look (see [`Copied`]), with one command.

use super::task::{MirrorTask, Subject, pause};
use millrace_access::{Denied, Event, Operation, Resource, ResourceType, Right};
use millrace_client::{ClientError, Destination, check_with};
use millrace_cluster::ProposeError;
use millrace_config::quota;
use millrace_metadata::Command;
use millrace_metadata::security::{
    Acl, Copied, InvalidAcl, Pattern, Permission, Quota, QuotaEntity, Security, SecurityChange,
};
use millrace_model::IntoOrdered as _;
use millrace_protocol::messages::DescribeClientQuotasRequest;
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// What the next step is for a user without a password.
const IMPORT: &str = "run `millrace user import DIR` with a copy of Kafka's __cluster_metadata-0, or set new ones with \
                      `millrace user password NAME`";
const NO_QUOTAS: &str = "quotas are not copied: Kafka gives them out only since 2.6; set them with `millrace quota set`, \
                         and turn off sync.quotas.enabled";

/// Why nothing was copied.
#[derive(Debug, Error)]
enum NotCopied {
    #[error("they can only be copied to the cluster that runs the mirror")]
    Outbound,
    #[error("the owner {0}")]
    Denied(#[from] Denied),
    #[error(transparent)]
    Source(#[from] ClientError),
    /// Without it, the others might allow too much.
    #[error("the source has an ACL that this cluster cannot store: {0}")]
    Acl(#[from] InvalidAcl),
    #[error(transparent)]
    Cluster(#[from] ProposeError),
}

/// Copies them from time to time. Never returns.
pub(super) async fn run(task: &MirrorTask) {
    let wanted = task.settings.access;
    if task.share.0 != 0 || !(wanted.acls || wanted.quotas) {
        return std::future::pending().await;
    }
    let mut logged = BTreeSet::new();
    let mut lists_users = true;
    loop {
        let copied = copy(task).await;
        let failure = match &copied {
            Ok(None) => None,
            Ok(Some(error)) if error.is_unsupported() => Some(NO_QUOTAS.to_owned()),
            Ok(Some(error)) => Some(format!("quotas are not copied: {error}")),
            Err(error) => Some(format!("ACLs and quotas are not copied: {error}")),
        };
        let pause_after_failure = task.note(Subject::Access, failure).map(|pause| 4 * pause);
        if wanted.acls && copied.is_ok() && lists_users {
            let problem = match name_users(task, &mut logged).await {
                Ok(problem) => problem,
                Err(error) if error.is_unsupported() => {
                    lists_users = false;
                    tracing::warn!(
                        connector = task.connector,
                        next = IMPORT,
                        "the source is too old to list the users that need a password here"
                    );
                    None
                }
                Err(error) => Some(format!("it is not known which users of the source need a password here: {error}")),
            };
            task.note(Subject::Passwords, problem);
        }
        pause(pause_after_failure, wanted.interval).await;
    }
}

/// Returns the reason if the quotas cannot be read. The ACLs are copied nevertheless.
async fn copy(task: &MirrorTask) -> Result<Option<ClientError>, NotCopied> {
    if !task.settings.is_inbound {
        return Err(NotCopied::Outbound);
    }
    // The image is older than the responses, so a task that was replaced cannot undo what its successor has copied.
    let image = task.io.cluster.image();
    let wanted = task.settings.access;
    let caller = &task.owner.caller;
    let needed = [(wanted.acls, Operation::Alter), (wanted.quotas, Operation::AlterConfigs)];
    let needed =
        needed.into_iter().filter(|(is_wanted, _)| *is_wanted).map(|(_, it)| Right::new(it, Resource::CLUSTER));
    task.io.authorizer.require(&image, caller, &Vec::from_iter(needed))?;

    let prefix = task.settings.prefix_of_copies();
    let here = image.security();
    let source = format!("{}/{}", task.topics.borrow().source.cluster_id, prefix.as_deref().unwrap_or_default());
    let before = here.copied.get(&source).cloned().unwrap_or_default();
    let mut copied = Copied::clone(&before);
    let mut changes = Vec::new();
    if wanted.acls {
        let acls = task.source.acls().await?.into_iter();
        let acls: BTreeSet<_> = match &prefix {
            Some(prefix) => acls.filter_map(|acl| for_renamed_copies(acl, prefix)).into_set(),
            None => acls.into_set(),
        };
        acls.iter().try_for_each(Acl::check)?;
        changes.extend(copied.follow_acls(acls, here));
    }
    let mut unread = None;
    if wanted.quotas {
        unread = quotas(task).await.map(|quotas| changes.extend(copied.follow_quotas(quotas, here))).err();
    }
    if copied == *before {
        return Ok(unread);
    }
    let subject = format!("{} from the cluster {source:.100?} by the connector {}", summary(&changes), task.connector);
    changes.insert(0, SecurityChange::ExpectRevision(here.revision));
    changes.push(SecurityChange::SetCopied(source, copied));
    task.io.cluster.propose(Command::All(changes.into_iter().map(Command::Security).collect())).await?;
    task.io.authorizer.audit().record(Event::Change { caller, action: "mirror", subject: &subject });
    tracing::info!(change = subject, "ACLs and quotas copied");
    Ok(unread)
}

fn summary(changes: &[SecurityChange]) -> String {
    let mut added = 0;
    let mut removed = 0;
    let mut quotas = 0;
    for change in changes {
        match change {
            SecurityChange::CreateAcls(acls) => added += acls.len(),
            SecurityChange::DeleteAcls(filters) => removed += filters.len(),
            _ => quotas += 1,
        }
    }
    format!("{added} new ACLs, {removed} removed ACLs and {quotas} quotas")
}

/// Returns what an ACL means for copies whose names begin with an alias. They are for consumers, so nothing else is allowed.
fn for_renamed_copies(mut acl: Acl, prefix: &str) -> Option<Acl> {
    match (acl.resource, acl.pattern, acl.name.as_str()) {
        (ResourceType::Topic, Pattern::Literal, "*") => {
            (acl.pattern, acl.name) = (Pattern::Prefixed, prefix.to_owned())
        }
        (ResourceType::Topic, ..) => acl.name.insert_str(0, prefix),
        (ResourceType::Group, ..) => {}
        _ => return None,
    }
    match (acl.rule.permission, acl.rule.operation) {
        (Permission::Deny, _) | (_, Operation::Read | Operation::Describe | Operation::DescribeConfigs) => {}
        (_, Operation::All) => acl.rule.operation = Operation::Read,
        _ => return None,
    }
    Some(acl)
}

async fn quotas(task: &MirrorTask) -> Result<BTreeMap<(QuotaEntity, String), Quota>, ClientError> {
    let response = task.source.ask(Destination::Any, &DescribeClientQuotasRequest::default()).await?;
    check_with("DescribeClientQuotas", response.error_code, response.error_message.as_ref())?;
    let mut all = BTreeMap::new();
    for entry in response.entries.iter().flatten() {
        let parts = entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
        let entity = quota::entity_of_kafka(parts).unwrap_or_default();
        for it in &entry.values {
            match quota::check(&entity, &it.key, it.value) {
                Ok(()) => drop(all.insert((entity.clone(), it.key.to_string()), Quota::new(it.value))),
                Err(error) => {
                    let reason = error.to_string();
                    tracing::warn!(?entity, key = ?it.key, reason, "a quota of the source is not copied");
                }
            }
        }
    }
    Ok(all)
}

/// Logs each user once that has a password only in the source. Returns the problem of those that have rights here.
async fn name_users(task: &MirrorTask, logged: &mut BTreeSet<String>) -> Result<Option<String>, ClientError> {
    let all = task.source.scram_users().await?;
    let image = task.io.cluster.image();
    let Security { users, acls, .. } = image.security();
    let lacking = all.into_iter().filter(|user| !users.contains_key(user)).into_set();
    for user in lacking.difference(logged) {
        tracing::warn!(connector = task.connector, ?user, next = IMPORT, "a user of the source has no password here");
    }
    let principals = acls.all().into_iter().map(|acl| acl.rule.principal).into_set();
    let with_rights: Vec<_> = lacking.iter().filter(|user| principals.contains(&format!("User:{user}"))).collect();
    let problem = format!("Kafka gives out no passwords; {IMPORT}. These users need one: {with_rights:?}");
    let problem = (!with_rights.is_empty()).then_some(problem);
    *logged = lacking;
    Ok(problem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_metadata::security::Rule;

    #[test]
    fn renamed_copies_can_only_be_read_and_keep_their_denials() {
        use {Operation::*, Pattern::*, Permission::*, ResourceType::*};
        let acl = |resource, pattern, name: &str, permission, operation| {
            let rule = Rule { principal: "User:a".to_owned(), host: "*".to_owned(), operation, permission };
            Acl { resource, pattern, name: name.to_owned(), rule }
        };
        for (original, copy) in [
            (acl(Topic, Literal, "a", Allow, All), Some(acl(Topic, Literal, "east.a", Allow, Read))),
            (acl(Topic, Literal, "*", Allow, Read), Some(acl(Topic, Prefixed, "east.", Allow, Read))),
            (acl(Topic, Prefixed, "a", Deny, All), Some(acl(Topic, Prefixed, "east.a", Deny, All))),
            (acl(Group, Literal, "g", Allow, Read), Some(acl(Group, Literal, "g", Allow, Read))),
            (acl(Topic, Literal, "a", Allow, Write), None),
            (acl(Cluster, Literal, "kafka-cluster", Allow, All), None),
        ] {
            assert_eq!(for_renamed_copies(original, "east."), copy);
        }
    }
}
