//! Users, roles and the entities of quotas, as files and commands name them.

use super::{Acl, AclFilter, QuotaEntity, QuotaName, Security};
use millrace_model::IntoOrdered as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// What one access file describes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    /// The principal `User:NAME`. The name `*` stands for all users.
    User(String),
    /// The principal `Group:NAME`.
    Role(String),
    /// An entity of quotas.
    Quota(QuotaEntity),
}

impl Subject {
    /// Returns the user or the role of a principal, or `None` if it has another type.
    pub fn of_principal(principal: &str) -> Option<Self> {
        match principal.split_once(':')? {
            ("User", name) => Some(Self::User(name.to_owned())),
            ("Group", name) => Some(Self::Role(name.to_owned())),
            _ => None,
        }
    }

    /// Returns the user if the entity is nothing but one, and otherwise the entity.
    pub fn of_entity(entity: &QuotaEntity) -> Self {
        match entity {
            QuotaEntity { user: Some(QuotaName::Named(name)), client_id: None, ip: None } if name != "*" => {
                Self::User(name.clone())
            }
            _ => Self::Quota(entity.clone()),
        }
    }

    /// Returns the principal of a user or a role.
    pub fn principal(&self) -> Option<String> {
        match self {
            Self::User(name) => Some(format!("User:{name}")),
            Self::Role(name) => Some(format!("Group:{name}")),
            Self::Quota(_) => None,
        }
    }

    /// Returns the entity of its quotas. Roles and the user `*` have none.
    pub fn entity(&self) -> Option<QuotaEntity> {
        match self {
            Self::User(name) if name != "*" => {
                Some(QuotaEntity { user: Some(QuotaName::Named(name.clone())), ..QuotaEntity::default() })
            }
            Self::User(_) | Self::Role(_) => None,
            Self::Quota(entity) => Some(entity.clone()),
        }
    }
}

impl fmt::Display for Subject {
    /// Writes `user alice`, `role readers` or `quota user=* client-id=batch`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entity = match self {
            Self::User(name) => return write!(f, "user {}", name.escape_debug()),
            Self::Role(name) => return write!(f, "role {}", name.escape_debug()),
            Self::Quota(entity) => entity,
        };
        f.write_str("quota")?;
        entity.parts().try_for_each(|(kind, name)| write!(f, " {kind}={}", name.unwrap_or("*").escape_debug()))
    }
}

impl Security {
    /// Returns the principals of the roles of a principal, such as `Group:readers` for `User:alice`.
    pub fn roles_of(&self, principal: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.roles.get(principal).into_iter().flat_map(|roles| roles.iter()).map(String::as_str)
    }

    /// Returns the ACLs of all resource types that name this principal. The time grows with the number of resource names.
    pub fn acls_of(&self, principal: &str) -> BTreeSet<Acl> {
        let filter = |resource| AclFilter { resource, principal: Some(principal.to_owned()), ..AclFilter::default() };
        self.acls.types().into_iter().flat_map(|resource| self.acls.matching(&filter(Some(resource)))).into_set()
    }

    /// Returns true if the subject has a credential, a role, a quota or an ACL.
    pub fn knows(&self, subject: &Subject) -> bool {
        matches!(subject, Subject::User(name) if self.users.contains_key(name))
            || subject.entity().is_some_and(|entity| self.quotas.contains_key(&entity))
            || subject.principal().is_some_and(|it| self.roles.contains_key(&it) || !self.acls_of(&it).is_empty())
    }
}
