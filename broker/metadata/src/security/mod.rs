//! ACLs, credentials, quotas and delegation tokens, as they are stored. The crates `access` and `login` decide by them.
//!
//! All of this needs metadata version 10.

mod acl_check;
mod acls;
#[cfg(test)]
mod acls_tests;
mod credentials;
mod owner;
mod quota_rules;
mod quotas;

pub use acl_check::InvalidAcl;
pub use acls::{Acl, AclFilter, Acls, Operation, Pattern, PatternFilter, Permission, ResourceType, Rule, Rules};
pub use credentials::{DelegationToken, Hidden, ScramCredential, ScramMechanism};
pub use owner::Owner;
pub use quota_rules::QuotaKey;
pub use quotas::{Quota, QuotaEntity, QuotaName};

use crate::{ApplyError, Image, Response};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Everything in the metadata that decides who gets in and what they may do. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Security {
    /// The ACLs.
    pub acls: Acls,
    /// The SCRAM credentials by user name.
    pub users: Arc<BTreeMap<String, Arc<BTreeMap<ScramMechanism, ScramCredential>>>>,
    /// The quotas by entity.
    #[serde(with = "quotas::as_list")]
    pub quotas: Arc<quotas::Quotas>,
    /// The delegation tokens by id.
    pub tokens: Arc<BTreeMap<String, Arc<DelegationToken>>>,
}

impl Security {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A change of [`Security`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecurityChange {
    /// Adds ACLs, which must have passed [`Acl::check`]. One that exists stays as it is.
    CreateAcls(Vec<Acl>),
    /// Removes the ACLs that match a filter when the command is applied. The response is [`Response::DeletedAcls`].
    DeleteAcls(Vec<AclFilter>),
    /// Sets a credential, or removes it.
    SetCredential {
        /// The name of the user, without `User:`.
        user: String,
        /// The mechanism.
        mechanism: ScramMechanism,
        /// The credential.
        credential: Option<ScramCredential>,
    },
    /// Changes the quotas of an entity.
    SetQuotas {
        /// The entity.
        entity: QuotaEntity,
        /// The new values by Kafka's keys. `None` removes the quota.
        set: BTreeMap<String, Option<Quota>>,
    },
    /// Adds a delegation token.
    CreateToken(DelegationToken),
    /// Sets the expiry of a delegation token. A token that was removed stays so.
    RenewToken {
        /// Its id.
        id: String,
        /// The new expiry, in milliseconds since 1970.
        expires: i64,
    },
    /// Removes delegation tokens by their ids.
    RemoveTokens(Vec<String>),
}

impl Image {
    /// Returns the ACLs, credentials, quotas and delegation tokens.
    pub const fn security(&self) -> &Security {
        &self.security
    }

    pub(crate) fn change_security(&mut self, change: &SecurityChange) -> Result<Response, ApplyError> {
        let Security { acls, users, quotas, tokens } = &mut self.security;
        match change {
            SecurityChange::CreateAcls(new) => acls.add(new)?,
            SecurityChange::DeleteAcls(filters) => return Ok(Response::DeletedAcls(acls.remove(filters)?)),
            SecurityChange::SetCredential { user, mechanism, credential } => {
                let users = Arc::make_mut(users);
                let own = Arc::make_mut(users.entry(user.clone()).or_default());
                set(own, mechanism, credential.as_ref());
                if own.is_empty() {
                    users.remove(user);
                }
            }
            SecurityChange::SetQuotas { entity, set: values } => {
                let quotas = Arc::make_mut(quotas);
                let own = Arc::make_mut(quotas.entry(entity.clone()).or_default());
                values.iter().for_each(|(key, value)| set(own, key, value.as_ref()));
                if own.is_empty() {
                    quotas.remove(entity);
                }
            }
            SecurityChange::CreateToken(token) => {
                Arc::make_mut(tokens).insert(token.id.clone(), Arc::new(token.clone()));
            }
            SecurityChange::RenewToken { id, expires } => {
                let unknown = || ApplyError::Request { reason: "the delegation token does not exist".to_owned() };
                Arc::make_mut(Arc::make_mut(tokens).get_mut(id).ok_or_else(unknown)?).expires = *expires;
            }
            SecurityChange::RemoveTokens(ids) => ids.iter().for_each(|id| drop(Arc::make_mut(tokens).remove(id))),
        }
        Ok(Response::Done)
    }
}

fn set<K: Ord + Clone, V: Clone>(map: &mut BTreeMap<K, V>, key: &K, value: Option<&V>) {
    match value {
        Some(value) => map.insert(key.clone(), value.clone()),
        None => map.remove(key),
    };
}
