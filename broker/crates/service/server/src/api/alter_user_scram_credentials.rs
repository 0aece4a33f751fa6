//! AlterUserScramCredentials (51), version 0: sets and deletes the credentials of users (KIP-554).
//!
//! It needs ALTER on the cluster. The client sends a salted password, of which only the derived keys are stored. If one change of a user is
//! invalid, none of them is made. Unlike Kafka, a request may change both mechanisms of a user, as the KIP intends, and deleting the
//! last credential of a user ends its connections and delegation tokens.

use super::errors::Failure;
use super::{RequestContext, text};
use millrace_access::Operation;
use millrace_access::scram::{self, Keys};
use millrace_metadata::Command;
use millrace_metadata::security::{ScramCredential, ScramMechanism, Security};
use millrace_model::join_all;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use millrace_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use millrace_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use std::collections::BTreeMap;

/// The most bytes of a name and of a salt. Every node keeps all credentials in memory.
const MOST_BYTES: usize = 1024;

/// The new credentials of a user. `None` deletes one.
type Changes = BTreeMap<ScramMechanism, Option<ScramCredential>>;

pub(super) async fn handle(
    cx: RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let image = cx.server.cluster.image();
    let allowed = cx.check_cluster(Operation::Alter);
    let deletions = request.deletions.iter().map(|it| (it.name.as_str(), it.mechanism, None));
    let upsertions = request.upsertions.iter().map(|it| (it.name.as_str(), it.mechanism, Some(it)));
    let mut users: BTreeMap<&str, Result<Changes, Failure>> = BTreeMap::new();
    for (user, number, upsertion) in deletions.chain(upsertions) {
        let entry = users.entry(user).or_insert_with(|| Ok(Changes::new()));
        let add = |mut changes: Changes| {
            allowed.clone()?;
            let mechanism = mechanism(user, number)?;
            if changes.contains_key(&mechanism) {
                return fail(
                    ErrorCode::DuplicateResource,
                    "A user credential cannot be altered twice in the same request",
                );
            }
            let exists = image.security().users.get(user).is_some_and(|own| own.contains_key(&mechanism));
            if upsertion.is_none() && !exists {
                return fail(ErrorCode::ResourceNotFound, "Attempt to delete a user credential that does not exist");
            }
            changes.insert(mechanism, upsertion.map(|it| credential(mechanism, it)).transpose()?);
            Ok(changes)
        };
        *entry = entry.clone().and_then(add);
    }
    let results = join_all(users.into_iter().map(|(user, changes)| result(&cx, user, changes))).await;
    AlterUserScramCredentialsResponse::default().with_results(results)
}

fn fail<T>(error: ErrorCode, message: &str) -> Result<T, Failure> {
    Err((error, message.to_owned()))
}

fn mechanism(user: &str, number: i8) -> Result<ScramMechanism, Failure> {
    match ScramMechanism::ALL.into_iter().find(|mechanism| *mechanism as i8 == number) {
        _ if user.is_empty() => fail(ErrorCode::UnacceptableCredential, "Username must not be empty"),
        Some(mechanism) => Ok(mechanism),
        None => fail(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"),
    }
}

fn credential(mechanism: ScramMechanism, new: &ScramCredentialUpsertion) -> Result<ScramCredential, Failure> {
    let iterations = u32::try_from(new.iterations).unwrap_or(0);
    let reason = if iterations < *scram::ITERATIONS.start() {
        "Too few iterations".to_owned()
    } else if iterations > *scram::ITERATIONS.end() {
        "Too many iterations".to_owned()
    } else if new.name.len().max(new.salt.len()) > MOST_BYTES {
        format!("A user name and a salt can have at most {MOST_BYTES} bytes")
    } else if new.salted_password.is_empty() {
        // Everybody could compute its keys.
        "A salted password must not be empty".to_owned()
    } else {
        // As in Kafka, a salted password may have any length, although no password leads to one of another length than the hash.
        return Ok(Keys::of_salted_password(mechanism, &new.salted_password).credential(&new.salt, iterations));
    };
    Err((ErrorCode::UnacceptableCredential, reason))
}

async fn result(cx: &RequestContext, user: &str, changes: Result<Changes, Failure>) -> AlterUserScramCredentialsResult {
    let store = async {
        let changes = changes?;
        let subjects = Vec::from_iter(changes.iter().map(|(mechanism, credential)| {
            format!("{} {} of User:{user}", if credential.is_some() { "set" } else { "delete" }, mechanism.name())
        }));
        let changes = Security::credential_changes(user, changes);
        cx.propose(Command::All(changes.into_iter().map(Command::Security).collect())).await?;
        subjects.iter().for_each(|subject| cx.changed(subject));
        Ok::<_, Failure>(())
    };
    let (error, message) = store.await.err().map_or((ErrorCode::None, None), |(error, it)| (error, Some(text(it))));
    AlterUserScramCredentialsResult::default()
        .with_user(text(user))
        .with_error_code(error.code())
        .with_error_message(message)
}
