//! The reasons of a decision, for people.

use super::{Authorizer, Resource, covers};
use crate::{Identity, Operation, ResourceType, subjects};
use millrace_metadata::Image;
use millrace_metadata::security::{Acl, AclFilter, PatternFilter, Permission};
use millrace_model::IntoOrdered as _;

/// What decides about an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ground {
    /// The client is in `super.users`.
    SuperUser,
    /// An ACL denies it.
    Denied,
    /// An ACL allows it, and none denies it.
    Allowed,
    /// No ACL applies to the resource, and such resources are open.
    NoAcls,
    /// No ACL allows it.
    NotAllowed,
}

/// A decision with its ACLs.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// What decides.
    pub ground: Ground,
    /// The ACLs about the client, the operation and the resource; for a subject also those on its topic and the cluster.
    pub acls: Vec<Acl>,
    /// Those that would be among them if the client had another address.
    pub of_other_hosts: Vec<Acl>,
}

impl Authorizer {
    /// Returns what the node decides if it enforces ACLs, and why. Takes a time that grows with the number of ACLs.
    pub fn explain(
        &self,
        image: &Image,
        client: &Identity,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Explanation {
        let is_own = |acl: &Acl| client.named_by_acls(image).any(|principal| principal == acl.rule.principal);
        let rights = match resource.kind {
            ResourceType::Subject => subjects::sufficient_rights(image, operation, resource.name),
            _ => vec![(operation, resource)],
        };
        let own = rights
            .into_iter()
            .flat_map(|(operation, Resource { kind, name })| {
                let (resource, name) = (Some(kind), Some(name.to_owned()));
                let filter = AclFilter { resource, pattern: PatternFilter::Match, name, ..AclFilter::default() };
                let matching = image.security().acls.matching(&filter);
                matching.into_iter().filter(move |acl| is_own(acl) && covers(&acl.rule, operation))
            })
            .into_set();
        let (acls, of_other_hosts): (Vec<_>, Vec<_>) = own.into_iter().partition(|acl| acl.rule.has_host(client.host));
        let ground = match self.permits(image, client, operation, resource) {
            _ if client.principals().any(|principal| self.settings.super_users.contains(principal)) => {
                Ground::SuperUser
            }
            true if acls.is_empty() => Ground::NoAcls,
            true => Ground::Allowed,
            false if acls.iter().any(|acl| acl.rule.permission == Permission::Deny) => Ground::Denied,
            false => Ground::NotAllowed,
        };
        Explanation { ground, acls, of_other_hosts }
    }
}
