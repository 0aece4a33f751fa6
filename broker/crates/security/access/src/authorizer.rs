//! The decisions of ACLs, with the semantics of Kafka's `StandardAuthorizer`.

mod explain;

pub use explain::{Explanation, Ground};

use crate::hooks::{Hooks, Opinion};
use crate::{Audit, Caller, Event, Identity, NoAudit, Operation, Proof, ResourceType};
use millrace_config::kafka_keys::{AuthorizerSettings, Enforcement};
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::Image;
use millrace_metadata::security::{Pattern, Permission, Rule, Rules};
use millrace_shares::Tenants;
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

/// Decides by the ACLs and the hooks of an image. The default one enforces no ACL.
#[derive(derive_more::Debug)]
#[debug("Authorizer")]
pub struct Authorizer {
    settings: AuthorizerSettings,
    audit: Arc<dyn Audit>,
    pub(crate) tenants: Arc<Tenants>,
    /// The grants and secrets that the node file gives to clients without a login.
    pub(crate) listed: ConnectorPolicy,
    pub(crate) hooks: Hooks,
}

impl Default for Authorizer {
    fn default() -> Self {
        Self::new(AuthorizerSettings::default(), Arc::new(NoAudit))
    }
}

impl Authorizer {
    /// Creates the authorizer of a node.
    pub fn new(settings: AuthorizerSettings, audit: Arc<dyn Audit>) -> Self {
        Self { settings, audit, tenants: Arc::default(), listed: ConnectorPolicy::default(), hooks: Hooks::default() }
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
        let began = tokio::time::Instant::now();
        self.permits(image, identity, operation, resource) || {
            let enforced = self.is_enforced();
            // Nobody has refused it if a hook gives no answer.
            if self.is_undecided(|| caller.clone(), began).is_some() {
                return !enforced;
            }
            let hook = self.denying_hook(image, identity, operation, resource);
            self.audit.record(Event::Refusal { identity, operation, resource, enforced, hook: hook.as_deref() });
            !enforced
        }
    }

    /// Decides in the same way without an audit event, for the entries of a list.
    pub fn would_allow(&self, image: &Image, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        !self.is_enforced() || self.holds(image, caller, operation, resource)
    }

    /// Returns true if the caller has the first of two alternative rights. This is decided by the ACLs even if refusals are only logged,
    /// so that [`Self::allows`] is asked for the second right, and audits its lack.
    pub fn holds(&self, image: &Image, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        self.subject(caller).is_none_or(|identity| self.permits(image, identity, operation, resource))
    }

    /// Returns true if the caller may do the operation with at least one resource of the type, whether it exists or not. Takes a time that
    /// grows with the number of ACLs. Like [`Self::holds`], it is for the first of two alternative rights.
    pub fn would_allow_some(&self, image: &Image, caller: &Caller, operation: Operation, kind: ResourceType) -> bool {
        let Some(identity) = self.subject(caller) else { return true };
        let acls = &image.security().acls;
        let has =
            |rules: &Rules, wanted| relevant(rules, image, identity, operation).any(|rule| rule.permission == wanted);
        let is_prefix_open = |prefix: &str| {
            let mut is_denied = false;
            acls.prefixes_of(kind, prefix, &mut |rules| is_denied |= has(rules, Permission::Deny));
            !is_denied
        };
        let allowed = |pattern| acls.of_type(kind, pattern).filter(|(_, rules)| has(rules, Permission::Allow));
        // No ACL has the empty name or prefix, so that name stands for those to which only `*` applies.
        let permits = |name| self.permits(image, identity, operation, Resource { kind, name });
        let mut is_all_denied = false;
        acls.applying_to(kind, "", &mut |rules| is_all_denied |= has(rules, Permission::Deny));
        !is_all_denied
            && (permits("")
                || allowed(Pattern::Literal).any(|(name, _)| permits(name))
                || allowed(Pattern::Prefixed).any(|(prefix, _)| is_prefix_open(prefix))
                || kind == ResourceType::Topic && self.hook_allows_some_topic(image, identity, operation))
    }

    /// Returns true if ACLs decide about the caller, or would if refusals were not only logged.
    pub fn is_subject(&self, caller: &Caller) -> bool {
        self.subject(caller).is_some()
    }

    /// Returns true if the node refuses what the ACLs do not permit.
    pub fn is_enforced(&self) -> bool {
        self.settings.enforcement == Enforcement::On
    }

    /// Returns true if `super.users` has the principal.
    pub fn is_super_user(&self, principal: &str) -> bool {
        self.settings.super_users.contains(principal)
    }

    /// Returns the client if ACLs decide about it.
    fn subject<'a>(&self, caller: &'a Caller) -> Option<&'a Identity> {
        let identity = caller.client().filter(|it| self.is_on() && it.proof != Proof::TokenFile)?;
        (!identity.principals().any(|principal| self.is_super_user(principal))).then_some(identity)
    }

    pub(crate) fn acls_permit(
        &self,
        image: &Image,
        identity: &Identity,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        match self.ground(image, identity, operation, resource) {
            Ground::NoAcls => self.settings.allow_without_acls,
            ground => ground == Ground::Allowed,
        }
    }

    /// Returns what the ACLs of exactly this resource and the hooks say together.
    pub(crate) fn ground(
        &self,
        image: &Image,
        identity: &Identity,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Ground {
        let of_acls = by_acls(image, identity, operation, resource);
        if of_acls == Ground::Denied {
            return of_acls;
        }
        match self.opinion(image, identity, operation, resource) {
            Opinion::None => of_acls,
            Opinion::Allow(_) => Ground::Allowed,
            Opinion::Deny(_) | Opinion::Failed(_) => Ground::Denied,
        }
    }

    /// Returns true if an ACL or a hook denies the operation, so that no other way to the resource may be tried.
    pub fn denies(&self, image: &Image, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        self.subject(caller).is_some_and(|identity| self.ground(image, identity, operation, resource) == Ground::Denied)
    }
}

/// Returns what the ACLs of exactly this resource say.
pub(crate) fn by_acls(image: &Image, identity: &Identity, operation: Operation, resource: Resource<'_>) -> Ground {
    let (mut has_acls, mut is_allowed, mut is_denied) = (false, false, false);
    image.security().acls.applying_to(resource.kind, resource.name, &mut |rules| {
        has_acls = true;
        for rule in relevant(rules, image, identity, operation) {
            is_allowed |= rule.permission == Permission::Allow;
            is_denied |= rule.permission == Permission::Deny;
        }
    });
    match (has_acls, is_denied, is_allowed) {
        (false, ..) => Ground::NoAcls,
        (_, true, _) => Ground::Denied,
        (_, _, true) => Ground::Allowed,
        _ => Ground::NotAllowed,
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

/// Returns the rules that are about the client and the operation.
fn relevant<'a>(
    rules: &'a Rules,
    image: &'a Image,
    identity: &'a Identity,
    operation: Operation,
) -> impl Iterator<Item = &'a Rule> {
    let own = identity.named_by_acls(image).flat_map(|principal| rules.of(principal));
    own.filter(move |rule| covers(rule, operation) && rule.has_host(identity.host))
}
