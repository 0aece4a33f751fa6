//! ACLs, credentials, quotas and delegation tokens, as they are stored. The crates `access` and `login` decide by them.

mod acl_check;
mod acls;
#[cfg(test)]
mod acls_tests;
mod copied;
mod credentials;
mod owner;
mod quota_rules;
mod quotas;
mod removals;
mod subject;

pub use acl_check::InvalidAcl;
pub use acls::{Acl, AclFilter, Acls, Operation, Pattern, PatternFilter, Permission, ResourceType, Rule, Rules};
pub use copied::Copied;
pub use credentials::{DelegationToken, Hidden, ScramCredential, ScramMechanism};
pub use owner::Owner;
pub use quota_rules::{InvalidQuota, QuotaKey};
pub use quotas::{Quota, QuotaEntity, QuotaName};
pub use subject::Subject;

use crate::{ApplyError, Image, Response, migration};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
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
    /// The principals of the roles of each user, by its principal. No set is empty.
    pub roles: Arc<BTreeMap<String, BTreeSet<String>>>,
    /// What the applied access files have described.
    pub described: Arc<BTreeSet<Subject>>,
    /// What mirrors have copied, by the id of the source cluster and the prefix of the copies.
    pub copied: Arc<BTreeMap<String, Arc<Copied>>>,
    /// The principals of the users that were removed last, each with the revision of its removal.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub removed: Arc<BTreeMap<String, u64>>,
    /// The names of the users that each set of files described when it was last pruned. Needs metadata version 14.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub user_sets: Arc<BTreeMap<String, BTreeSet<String>>>,
    /// The number of changes of ACLs, credentials, roles and quotas. It is 0 only in a cluster that has never had any.
    pub revision: u64,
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
    /// Sets a credential, or removes it. Removing the last one includes [`Self::EndLogins`].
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
    /// Records that the user with this principal is removed, so that all nodes end its connections and sessions. Removes its
    /// delegation tokens, and its name from the renewers of others.
    EndLogins(String),
    /// Replaces the roles of a user.
    SetRoles {
        /// The principal of the user.
        principal: String,
        /// The principals of its roles.
        roles: BTreeSet<String>,
    },
    /// Records whether an access file describes a subject.
    SetDescribed(Subject, bool),
    /// Replaces an entry of [`Security::copied`].
    SetCopied(String, Copied),
    /// Replaces an entry of [`Security::user_sets`]. Needs metadata version 14.
    SetUserSet(String, BTreeSet<String>),
    /// Fails unless [`Security::revision`] has this value, so that a plan takes effect only on what it has seen.
    ExpectRevision(u64),
}

impl SecurityChange {
    const fn is_revision(&self) -> bool {
        !matches!(
            self,
            Self::CreateToken(_) | Self::RenewToken { .. } | Self::RemoveTokens(_) | Self::ExpectRevision(_)
        )
    }
}

impl Image {
    /// Returns the ACLs, credentials, quotas and delegation tokens.
    pub const fn security(&self) -> &Security {
        &self.security
    }

    pub(crate) fn change_security(&mut self, change: &SecurityChange) -> Result<Response, ApplyError> {
        let Security { acls, users, quotas, tokens, roles, described, copied, revision, .. } = &mut self.security;
        *revision += u64::from(change.is_revision());
        match change {
            SecurityChange::CreateAcls(new) => acls.add(new)?,
            SecurityChange::DeleteAcls(filters) => return Ok(Response::DeletedAcls(acls.remove(filters)?)),
            SecurityChange::SetCredential { user, mechanism, credential } => {
                let users = Arc::make_mut(users);
                let own = Arc::make_mut(users.entry(user.clone()).or_default());
                set(own, mechanism, credential.as_ref());
                if own.is_empty() {
                    users.remove(user);
                    if self.version.has(migration::Rule::History) {
                        self.security.end_logins(&format!("User:{user}"));
                    }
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
                let unknown = || ApplyError::request("the delegation token does not exist");
                Arc::make_mut(Arc::make_mut(tokens).get_mut(id).ok_or_else(unknown)?).expires = *expires;
            }
            SecurityChange::RemoveTokens(ids) => ids.iter().for_each(|id| drop(Arc::make_mut(tokens).remove(id))),
            SecurityChange::EndLogins(principal) => self.security.end_logins(principal),
            SecurityChange::SetRoles { principal, roles: own } => {
                set(Arc::make_mut(roles), principal, Some(own).filter(|own| !own.is_empty()));
            }
            SecurityChange::SetDescribed(subject, true) => drop(Arc::make_mut(described).insert(subject.clone())),
            SecurityChange::SetDescribed(subject, false) => {
                Arc::make_mut(described).remove(subject);
                self.forget_file(&crate::FileSubject::Access(subject.clone()));
            }
            SecurityChange::SetCopied(source, new) => set(Arc::make_mut(copied), source, Some(&Arc::new(new.clone()))),
            SecurityChange::SetUserSet(name, members) => {
                set(Arc::make_mut(&mut self.security.user_sets), name, Some(members).filter(|all| !all.is_empty()));
            }
            SecurityChange::ExpectRevision(seen) if seen == revision => {}
            SecurityChange::ExpectRevision(_) => {
                let reason = "another request has changed users, ACLs or quotas at the same time; try again".to_owned();
                return Err(ApplyError::request(reason));
            }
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
