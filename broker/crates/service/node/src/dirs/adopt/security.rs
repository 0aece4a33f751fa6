//! Adopts Kafka's ACLs, SCRAM credentials, quotas and delegation tokens.
//!
//! Each of Kafka's brokers has all of them in its directory. They are adopted only by a cluster that has never had any, so a directory that
//! joins later brings no revoked right back.

use super::Adoption;
use super::kafka::{KAFKA_METADATA_DIR, KafkaMetadata};
use super::log_error::KafkaLogError;
use crate::base::StartError;
use millrace_cluster::ProposeError;
use millrace_config::credential::Credentials;
use millrace_config::quota;
use millrace_metadata::Command;
use millrace_metadata::security::{
    Acl, DelegationToken, Hidden, Operation, Pattern, Permission, Quota, QuotaEntity, ResourceType, Rule,
    ScramCredential, ScramMechanism, SecurityChange, Subject,
};
use millrace_model::wire::{Reader, WireError};
use millrace_storage::io::Disk;
use std::collections::BTreeMap;
use std::path::Path;
use uuid::Uuid;

/// The kinds of the records that [`read`] knows, all of version 0.
pub(super) const KINDS: [u32; 7] = [10, 11, 14, 18, 19, 22, 26];

/// The content of a record. Without a value, the entry is removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SecurityRecord {
    Acl(Uuid, Option<Acl>),
    Credential(String, ScramMechanism, Option<ScramCredential>),
    Quota(QuotaEntity, String, Option<Quota>),
    Token(String, Option<DelegationToken>),
}

/// The state after all records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KafkaSecurity {
    acls: BTreeMap<Uuid, Acl>,
    credentials: BTreeMap<(String, ScramMechanism), ScramCredential>,
    quotas: BTreeMap<(QuotaEntity, String), Quota>,
    tokens: BTreeMap<String, DelegationToken>,
}

/// Parses the fields of a record of one of the [`KINDS`]. The inner error describes a record with a value that Kafka 4.4 does not have.
pub(super) fn read(from: &mut Reader<'_>, kind: u32) -> Result<Result<SecurityRecord, &'static str>, WireError> {
    Ok(match kind {
        10 => Ok(token(from)?),
        11 | 22 => {
            let (user, code) = (from.string()?.to_owned(), from.i8()?);
            let credential = (kind == 11).then(|| credential(from)).transpose()?;
            let mechanism = ScramMechanism::ALL.into_iter().find(|mechanism| *mechanism as i8 == code);
            let record = mechanism.map(|mechanism| SecurityRecord::Credential(user, mechanism, credential));
            record.ok_or("credentials of an unknown mechanism")
        }
        14 => quota(from)?.ok_or("quotas of an unknown type of entity"),
        18 => acl(from)?.ok_or("ACLs with an unknown operation or resource type"),
        19 => Ok(SecurityRecord::Acl(from.uuid()?, None)),
        _ => Ok(SecurityRecord::Token(from.string()?.to_owned(), None)),
    })
}

fn acl(from: &mut Reader<'_>) -> Result<Option<SecurityRecord>, WireError> {
    let (id, resource, name, pattern) = (from.uuid()?, from.i8()?, from.string()?.to_owned(), from.i8()?);
    let (principal, host) = (from.string()?.to_owned(), from.string()?.to_owned());
    let (operation, permission) = (Operation::from_code(from.i8()?), Permission::from_code(from.i8()?));
    let acl = || {
        let rule = Rule { principal, host, operation: operation?, permission: permission? };
        Some(Acl { resource: ResourceType::from_code(resource)?, pattern: Pattern::from_code(pattern)?, name, rule })
    };
    Ok(acl().map(|acl| SecurityRecord::Acl(id, Some(acl))))
}

fn credential(from: &mut Reader<'_>) -> Result<ScramCredential, WireError> {
    let mut bytes = || from.bytes().map(|bytes| Hidden(bytes.to_vec()));
    let (salt, stored_key, server_key) = (bytes()?, bytes()?, bytes()?);
    Ok(ScramCredential { salt, stored_key, server_key, iterations: from.i32()?.unsigned_abs() })
}

fn quota(from: &mut Reader<'_>) -> Result<Option<SecurityRecord>, WireError> {
    let mut parts = Vec::new();
    for _ in 0..from.length()? {
        parts.push((from.string()?, from.nullable_string()?));
        from.skip_tagged_fields()?;
    }
    let (key, value, is_removed) = (from.string()?.to_owned(), f64::from_be_bytes(from.array()?), from.i8()? != 0);
    let value = (!is_removed).then_some(Quota::new(value));
    Ok(quota::entity_of_kafka(parts).map(|entity| SecurityRecord::Quota(entity, key, value)))
}

fn token(from: &mut Reader<'_>) -> Result<SecurityRecord, WireError> {
    let (owner, requester) = (from.string()?.to_owned(), from.string()?.to_owned());
    let renewers = (0..from.length()?).map(|_| from.string().map(str::to_owned)).collect::<Result<_, _>>()?;
    let (issued, latest, expires, id) = (from.i64()?, from.i64()?, from.i64()?, from.string()?.to_owned());
    let token =
        DelegationToken { id: id.clone(), owner, groups: Vec::new(), requester, renewers, issued, expires, latest };
    Ok(SecurityRecord::Token(id, Some(token)))
}

impl KafkaSecurity {
    pub(super) fn take(&mut self, record: SecurityRecord) {
        fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        match record {
            SecurityRecord::Acl(id, acl) => set(&mut self.acls, id, acl),
            SecurityRecord::Credential(user, mechanism, it) => set(&mut self.credentials, (user, mechanism), it),
            SecurityRecord::Quota(entity, key, value) => set(&mut self.quotas, (entity, key), value),
            SecurityRecord::Token(id, token) => set(&mut self.tokens, id, token),
        }
    }

    /// ACLs are adopted as they are, because one that is left out may be a denial.
    fn changes(&self) -> Vec<SecurityChange> {
        let mut changes = vec![SecurityChange::CreateAcls(self.acls.values().cloned().collect())];
        for ((user, mechanism), credential) in self.credentials.clone() {
            changes.push(SecurityChange::SetCredential { user, mechanism, credential: Some(credential) });
        }
        for ((entity, key), value) in self.quotas.clone() {
            match quota::check(&entity, &key, value.get()) {
                Ok(()) => changes.push(SecurityChange::SetQuotas { entity, set: [(key, Some(value))].into() }),
                Err(error) => {
                    let reason = error.to_string();
                    tracing::warn!(of = %Subject::Quota(entity), ?key, reason, "a quota of Kafka's is not adopted");
                }
            }
        }
        changes.extend(self.tokens.values().cloned().map(SecurityChange::CreateToken));
        changes
    }
}

impl Adoption<'_> {
    /// Stores all of them with one command, so that no ACL that allows is in force without one that denies.
    pub(super) async fn adopt_security(&self, kafka: &KafkaSecurity) -> Result<(), StartError> {
        if *kafka == KafkaSecurity::default() {
            return Ok(());
        }
        let changes = std::iter::once(SecurityChange::ExpectRevision(0)).chain(kafka.changes());
        let (acls, quotas) = (kafka.acls.len(), kafka.quotas.len());
        let (credentials, tokens) = (kafka.credentials.len(), kafka.tokens.len());
        match self.cluster.propose(Command::All(changes.map(Command::Security).collect())).await {
            Ok(_) => tracing::info!(acls, credentials, quotas, tokens, "adopted Kafka's ACLs, users and quotas"),
            Err(ProposeError::Refused(_)) if self.cluster.image().security().revision > 0 => tracing::warn!(
                acls,
                credentials,
                quotas,
                tokens,
                "the cluster keeps its own ACLs, users and quotas; those in this directory of Kafka's are not adopted",
            ),
            Err(error) => return Err(error.into()),
        }
        if acls > 0 && self.keys.get("authorizer.class.name").is_none_or(|class| class.trim().is_empty()) {
            tracing::error!(
                acls,
                "Kafka had ACLs, but this node has no authorizer, so EVERY CLIENT MAY READ AND WRITE EVERYTHING; copy \
                 authorizer.class.name and super.users from server.properties to [config], and restart",
            );
        }
        Ok(())
    }
}

/// Returns the SCRAM credentials by user in Kafka's metadata log. `dir` is the directory of that log, or the one that contains it.
///
/// # Errors
/// Fails if there is no such log, or if it is damaged.
pub fn kafka_credentials(disk: &dyn Disk, dir: &Path) -> Result<BTreeMap<String, Credentials>, KafkaLogError> {
    let log = if dir.ends_with(KAFKA_METADATA_DIR) { dir.to_owned() } else { dir.join(KAFKA_METADATA_DIR) };
    let kafka = KafkaMetadata::read(disk, &log)?.ok_or(KafkaLogError::NoDirectory(KAFKA_METADATA_DIR))?;
    let mut users = BTreeMap::<_, Credentials>::new();
    for ((user, mechanism), credential) in kafka.security.credentials {
        users.entry(user).or_default().insert(mechanism, credential);
    }
    Ok(users)
}
