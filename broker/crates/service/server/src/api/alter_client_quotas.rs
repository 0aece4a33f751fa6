//! AlterClientQuotas (49), versions 0 and 1: sets and removes the quotas of entities (KIP-546).
//!
//! Each entity succeeds or fails as a whole, and independently. One that the request names twice is refused, and not changed.

use super::errors::{self, Failure};
use super::once::first_of_each;
use super::{RequestContext, text};
use millrace_access::{Operation, Resource};
use millrace_metadata::Command;
use millrace_metadata::security::{Quota, QuotaEntity, SecurityChange};
use millrace_model::IntoOrdered as _;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, EntryData};
use millrace_protocol::messages::alter_client_quotas_response::{self as response, AlterClientQuotasResponse};
use std::collections::BTreeMap;

/// The new values of an entity. `None` removes one.
type Alteration = (QuotaEntity, BTreeMap<String, Option<Quota>>);

pub(super) async fn handle(cx: RequestContext, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let is_allowed = cx.allows(Operation::AlterConfigs, Resource::CLUSTER);
    let decide = |entry, is_repeated| match (is_allowed, is_repeated) {
        (false, _) => Err((ErrorCode::ClusterAuthorizationFailed, errors::CLUSTER_AUTHORIZATION_FAILED.to_owned())),
        (true, true) => Err((ErrorCode::InvalidRequest, format!("Ignoring duplicate entity {}", shown(entry)))),
        (true, false) => alteration(entry).map_err(|reason| (ErrorCode::InvalidRequest, reason)),
    };
    let entries = first_of_each(&request.entries, |&entry| Some(parts(entry))).into_iter();
    let decided: Vec<_> = entries.map(|(entry, is_repeated)| (entry, decide(entry, is_repeated))).collect();
    let changes = decided.iter().filter_map(|(_, decided)| decided.as_ref().ok());
    let stored = if request.validate_only { Ok(()) } else { store(&cx, changes.collect()).await };
    let results = decided.into_iter().map(|(entry, decided)| {
        let entity = entry.entity.iter().map(|part| {
            let echoed = response::EntityData::default().with_entity_type(part.entity_type.clone());
            echoed.with_entity_name(part.entity_name.clone())
        });
        let result = response::EntryData::default().with_entity(entity.collect());
        match decided.and_then(|_| stored.clone()) {
            Ok(()) => result.with_error_message(None),
            Err((code, reason)) => result.with_error_code(code.code()).with_error_message(Some(text(reason))),
        }
    });
    AlterClientQuotasResponse::default().with_entries(results.collect())
}

/// As in Kafka, the last name of a type counts.
fn parts(entry: &EntryData) -> BTreeMap<&str, Option<&str>> {
    entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).into_map()
}

/// Returns an entity as Kafka's messages have it.
fn shown(entry: &EntryData) -> String {
    let parts =
        parts(entry).into_iter().take(3).map(|(kind, name)| format!("{kind:.100}={:.250}", name.unwrap_or("null")));
    format!("ClientQuotaEntity(entries={{{}}})", Vec::from_iter(parts).join(", "))
}

fn alteration(entry: &EntryData) -> Result<Alteration, String> {
    let entity = QuotaEntity::from_parts(parts(entry)).map_err(|error| error.to_string())?;
    let mut set = BTreeMap::new();
    for op in &entry.ops {
        let value =
            (!op.remove).then(|| entity.quota(&op.key, op.value)).transpose().map_err(|error| error.to_string())?;
        if set.insert(op.key.to_string(), value).is_some() {
            return Err(format!(
                "Duplicate quota key {:.100} not updating quota for this entity {}",
                op.key.as_str(),
                shown(entry)
            ));
        }
    }
    // Kafka lets a client remove a key that no entity can have.
    set.retain(|key, _| entity.quota(key, 1.0).is_ok());
    Ok((entity, set))
}

async fn store(cx: &RequestContext, mut changes: Vec<&Alteration>) -> Result<(), Failure> {
    changes.retain(|(_, set)| !set.is_empty());
    if changes.is_empty() {
        return Ok(());
    }
    let commands = changes
        .iter()
        .map(|(entity, set)| Command::Security(SecurityChange::SetQuotas { entity: entity.clone(), set: set.clone() }));
    cx.propose(Command::All(commands.collect())).await?;
    for (entity, set) in changes {
        let parts = entity.parts().map(|(kind, name)| format!("{kind}={}", name.unwrap_or("<default>")));
        let values =
            set.iter().map(|(key, value)| value.map_or(format!("no {key}"), |it| format!("{key}={}", it.get())));
        cx.changed(&format!("quotas of {}: {}", Vec::from_iter(parts).join(" "), Vec::from_iter(values).join(", ")));
    }
    Ok(())
}
