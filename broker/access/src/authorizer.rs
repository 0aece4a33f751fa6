//! The decisions of ACLs, with the semantics of Kafka's `StandardAuthorizer`.

use crate::{Audit, Caller, Event, Identity, NoAudit, Operation, Proof, ResourceType};
use ipnet::IpNet;
use millrace_config::kafka_keys::{AuthorizerSettings, Enforcement};
use millrace_metadata::Image;
use millrace_metadata::security::{Permission, Rule};
use std::net::IpAddr;
use std::sync::Arc;

/// What an operation concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// Its type.
    pub kind: ResourceType,
    /// Its name.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster.
    pub const CLUSTER: Self = Self { kind: ResourceType::Cluster, name: "kafka-cluster" };

    /// A topic or a view.
    pub const fn topic(name: &'a str) -> Self {
        Self { kind: ResourceType::Topic, name }
    }

    /// A group.
    pub const fn group(name: &'a str) -> Self {
        Self { kind: ResourceType::Group, name }
    }

    /// A transactional id.
    pub const fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceType::TransactionalId, name }
    }
}

/// Decides by the ACLs of an image. The default one permits everything.
#[derive(Debug)]
pub struct Authorizer {
    settings: AuthorizerSettings,
    audit: Arc<dyn Audit>,
}

impl Default for Authorizer {
    fn default() -> Self {
        Self::new(AuthorizerSettings::default(), Arc::new(NoAudit))
    }
}

impl Authorizer {
    /// Creates the authorizer of a node.
    pub const fn new(settings: AuthorizerSettings, audit: Arc<dyn Audit>) -> Self {
        Self { settings, audit }
    }

    /// Returns true if the node has an authorizer, even one that only logs.
    pub fn is_on(&self) -> bool {
        self.settings.enforcement != Enforcement::Off
    }

    /// Returns the audit log.
    pub fn audit(&self) -> &dyn Audit {
        &*self.audit
    }

    /// Decides about an operation that the caller has asked for. A refusal is audited.
    pub fn allows(&self, image: &Image, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        let Some(identity) = self.subject(caller) else { return true };
        self.permits(image, identity, operation, resource) || {
            let enforced = self.settings.enforcement == Enforcement::On;
            self.audit.record(Event::Refusal { identity, operation, resource, enforced });
            !enforced
        }
    }

    /// Decides in the same way without an audit event, for the entries of a list and for the first of two alternative rights.
    pub fn would_allow(&self, image: &Image, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        self.settings.enforcement != Enforcement::On
            || self.subject(caller).is_none_or(|identity| self.permits(image, identity, operation, resource))
    }

    /// Returns the client if ACLs decide about it.
    fn subject<'a>(&self, caller: &'a Caller) -> Option<&'a Identity> {
        let identity = caller.client().filter(|it| self.is_on() && it.proof != Proof::TokenFile)?;
        (!identity.principals().any(|principal| self.settings.super_users.contains(principal))).then_some(identity)
    }

    fn permits(&self, image: &Image, identity: &Identity, operation: Operation, resource: Resource<'_>) -> bool {
        let (mut has_acls, mut is_allowed, mut is_denied) = (false, false, false);
        image.security().acls.applying_to(resource.kind, resource.name, &mut |rules| {
            has_acls = true;
            for rule in rules.iter().filter(|rule| covers(rule, operation) && concerns(rule, identity)) {
                is_allowed |= rule.permission == Permission::Allow;
                is_denied |= rule.permission == Permission::Deny;
            }
        });
        if has_acls { is_allowed && !is_denied } else { self.settings.allow_without_acls }
    }
}

/// Returns true if the rule is about the operation. Only a rule that permits implies other operations.
fn covers(rule: &Rule, operation: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let implies = matches!(
        (rule.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    rule.operation == All || rule.operation == operation || (implies && rule.permission == Permission::Allow)
}

fn concerns(rule: &Rule, identity: &Identity) -> bool {
    (rule.principal == "User:*" || identity.principals().any(|principal| principal == rule.principal))
        && has_host(&rule.host, identity.host)
}

fn has_host(pattern: &str, host: IpAddr) -> bool {
    pattern == "*"
        || pattern.parse::<IpAddr>().is_ok_and(|address| address.to_canonical() == host)
        || pattern.parse::<IpNet>().is_ok_and(|network| network.contains(&host))
}
