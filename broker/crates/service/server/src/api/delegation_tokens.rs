//! What the requests for delegation tokens share (KIP-48).

use super::{RequestContext, errors, text};
use millrace_access::{Identity, Proof};
use millrace_cluster::ProposeError;
use millrace_config::kafka_keys::DelegationSettings;
use millrace_login::delegation;
use millrace_metadata::security::{DelegationToken, SecurityChange};
use millrace_metadata::{ApplyError, Command};
use millrace_protocol::{ErrorCode, StrBytes};

/// How often a token is proposed while other requests change users or ACLs, at most.
const ATTEMPTS: usize = 20;

/// Returns the client if it has logged in, and not with a delegation token: the holder of one could otherwise keep its rights for ever.
pub(super) fn requester(cx: &RequestContext) -> Result<&Identity, ErrorCode> {
    let has_own_login = |it: &&Identity| matches!(it.proof, Proof::Certificate | Proof::Password | Proof::Bearer);
    cx.caller.client().filter(has_own_login).ok_or(ErrorCode::DelegationTokenRequestNotAllowed)
}

pub(super) fn settings(cx: &RequestContext) -> Result<&DelegationSettings, ErrorCode> {
    cx.server.settings.delegation.as_ref().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// Returns the token that has this HMAC, and whether the client may change it.
pub(super) fn find(cx: &RequestContext, hmac: &[u8]) -> Result<(DelegationToken, bool), ErrorCode> {
    let (client, image) = (requester(cx)?, cx.server.cluster.image());
    let token = delegation::with_hmac(settings(cx)?, &image, hmac).ok_or(ErrorCode::DelegationTokenNotFound)?;
    Ok((token.clone(), token.is_managed_by(&client.principal)))
}

/// Makes a change, and records it in the audit log.
pub(super) async fn store(
    cx: &RequestContext,
    token: &DelegationToken,
    change: SecurityChange,
) -> Result<(), ErrorCode> {
    cx.server.cluster.propose(Command::Security(change)).await.map_err(|error| errors::propose(&error))?;
    audit(cx, token);
    Ok(())
}

/// Adds a token, unless the user of the connection is removed first. This node may not know of that yet, so the command expects the
/// revision at which the user was still there.
pub(super) async fn add(cx: &RequestContext, token: &DelegationToken) -> Result<(), ErrorCode> {
    let cluster = &cx.server.cluster;
    for _ in 0..ATTEMPTS {
        // The presence reads the same channel afterwards, so it knows at least this revision.
        let revision = cluster.watch().borrow().security().revision;
        if cx.connection.presence.as_ref().is_some_and(|it| it.caller().is_none()) {
            return Err(ErrorCode::DelegationTokenRequestNotAllowed);
        }
        let changes = [SecurityChange::ExpectRevision(revision), SecurityChange::CreateToken(token.clone())];
        match cluster.propose(Command::All(changes.map(Command::Security).into())).await {
            Ok(_) => {
                audit(cx, token);
                return Ok(());
            }
            Err(ProposeError::Refused(ApplyError::Request { .. })) => {
                cluster.propose(Command::BARRIER).await.map_err(|error| errors::propose(&error))?;
            }
            Err(error) => return Err(errors::propose(&error)),
        }
    }
    Err(ErrorCode::RequestTimedOut)
}

fn audit(cx: &RequestContext, token: &DelegationToken) {
    cx.changed(&format!("delegation token {} of {}", token.id, token.owner));
}

/// Lets a token expire after a period, or at its latest time. Returns the new expiry.
pub(super) async fn expire_in(cx: &RequestContext, token: &DelegationToken, period_ms: i64) -> Result<i64, ErrorCode> {
    let expires = cx.server.clock.now().get().saturating_add(period_ms).min(token.latest);
    store(cx, token, SecurityChange::RenewToken { id: token.id.clone(), expires }).await?;
    Ok(expires)
}

/// Returns the period that a client has asked for if it is positive, and at most `most`.
pub(super) fn period(asked_ms: i64, most_ms: i64) -> i64 {
    if asked_ms > 0 { asked_ms.min(most_ms) } else { most_ms }
}

/// Returns the type and the name of a principal.
pub(super) fn split(principal: &str) -> (StrBytes, StrBytes) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (text(kind), text(name))
}
