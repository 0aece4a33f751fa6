//! Users, roles, ACLs and quotas. No request has a password, and no response has a credential.

use crate::Revision;
use millrace_metadata::security::{Acl, AclFilter, Operation, QuotaEntity, ResourceType, ScramMechanism};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The body of `POST /v1/access`. The response is a [`PlanAnswer`](crate::PlanAnswer). Names of users and roles are without their type.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum AccessRequest {
    /// Creates a user that has no password yet.
    AddUser {
        /// Its name.
        name: String,
        /// Its credentials, as an access file has them. A user who logs in by a certificate or a token has none.
        #[serde(default)]
        credentials: Vec<String>,
        /// Its roles.
        #[serde(default)]
        roles: Vec<String>,
        /// Its ACLs.
        #[serde(default)]
        acls: Vec<Acl>,
    },
    /// Replaces the credentials of a user.
    SetPassword {
        /// Its name.
        name: String,
        /// The credentials, as an access file has them.
        credentials: Vec<String>,
    },
    /// Changes the roles of a user.
    ChangeRoles {
        /// Its name.
        name: String,
        /// The roles that it gets.
        #[serde(default)]
        add: Vec<String>,
        /// The roles that it loses.
        #[serde(default)]
        remove: Vec<String>,
    },
    /// Removes the credentials, roles, ACLs, quotas and delegation tokens of the user with this name. One without a password
    /// keeps its denials.
    RemoveUser(String),
    /// Removes the users that a set of files described at the last such request, and describes no longer. Their denials stay.
    PruneUsers {
        /// The name of the set, which the client chooses.
        set: String,
        /// The users that its files describe.
        users: Vec<String>,
    },
    /// Adds ACLs.
    AddAcls(Vec<Acl>),
    /// Removes the ACLs that match a filter.
    RemoveAcls(Vec<AclFilter>),
    /// Changes the quotas of an entity.
    SetQuotas {
        /// The entity.
        entity: QuotaEntity,
        /// The values by Kafka's keys. `None` removes a quota.
        set: BTreeMap<String, Option<f64>>,
    },
}

impl std::fmt::Debug for AccessRequest {
    /// Leaves out the credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl AccessRequest {
    /// Returns the name of the change in JSON and in the audit log.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::AddUser { .. } => "add-user",
            Self::SetPassword { .. } => "set-password",
            Self::ChangeRoles { .. } => "change-roles",
            Self::RemoveUser(_) => "remove-user",
            Self::PruneUsers { .. } => "prune-users",
            Self::AddAcls(_) => "add-acls",
            Self::RemoveAcls(_) => "remove-acls",
            Self::SetQuotas { .. } => "set-quotas",
        }
    }
}

/// An entry of `GET /v1/users`: a user that has a password, a role or an ACL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserInfo {
    /// Its name.
    pub name: String,
    /// The mechanisms for which it has a password.
    pub mechanisms: Vec<ScramMechanism>,
    /// Its roles.
    pub roles: Vec<String>,
    /// The number of ACLs that name it.
    pub acls: usize,
    /// True if an access file has described it.
    pub has_file: bool,
    /// Identifies this state, for the parameter `expect` of a change.
    #[serde(default)]
    pub revision: Revision,
}

/// An entry of `GET /v1/quotas`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QuotaInfo {
    /// Those to whom the quotas apply.
    pub entity: QuotaEntity,
    /// The values by Kafka's keys.
    pub values: BTreeMap<String, f64>,
    /// Identifies this state, for the parameter `expect` of a change.
    #[serde(default)]
    pub revision: Revision,
}

/// The body of `POST /v1/acls/check`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    /// Such as `User:alice`.
    pub principal: String,
    /// The principals of the groups that its token would name. The stored roles count anyway.
    #[serde(default)]
    pub groups: Vec<String>,
    /// The address from which it connects. The default is one that no ACL names.
    #[serde(default)]
    pub host: Option<IpAddr>,
    /// What it wants to do.
    pub operation: Operation,
    /// The type of the resource.
    pub resource: ResourceType,
    /// The name of the resource.
    pub name: String,
}

/// The response to `POST /v1/acls/check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckAnswer {
    /// True if the ACLs permit the operation. A node without an authorizer answers as if it had one.
    pub allowed: bool,
    /// False if the node permits the operation anyway.
    pub enforced: bool,
    /// Why.
    pub reason: String,
    /// The ACLs that decide.
    pub acls: Vec<Acl>,
    /// The ACLs that would count if the client had another address.
    pub of_other_hosts: Vec<Acl>,
}
