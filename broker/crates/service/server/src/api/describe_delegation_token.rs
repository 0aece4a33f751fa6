//! DescribeDelegationToken (41), versions 1 to 3: lists tokens with their HMACs (KIP-48).
//!
//! A client sees the tokens of which it is the owner, the requester or a renewer. Others need DESCRIBE on the token, or DESCRIBE_TOKENS on
//! its owner (KIP-373). Version 3 adds the requester.

use super::delegation_tokens::{requester, settings, split};
use super::{RequestContext, text};
use millrace_access::{Operation, Resource, ResourceType};
use millrace_config::kafka_keys::DelegationSettings;
use millrace_login::delegation;
use millrace_metadata::security::DelegationToken;
use millrace_model::IntoOrdered as _;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use millrace_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};

pub(super) fn handle(cx: RequestContext, request: DescribeDelegationTokenRequest) -> DescribeDelegationTokenResponse {
    match list(&cx, &request) {
        Ok(tokens) => DescribeDelegationTokenResponse::default().with_tokens(tokens),
        Err(error) => DescribeDelegationTokenResponse::default().with_error_code(error.code()),
    }
}

fn list(
    cx: &RequestContext,
    request: &DescribeDelegationTokenRequest,
) -> Result<Vec<DescribedDelegationToken>, ErrorCode> {
    let (client, settings, image) = (requester(cx)?, settings(cx)?, cx.server.cluster.image());
    let asked = request.owners.as_ref().map(|owners| {
        owners.iter().map(|it| format!("{}:{}", it.principal_type.as_str(), it.principal_name.as_str())).into_set()
    });
    let is_shown = |token: &DelegationToken| {
        asked.as_ref().is_none_or(|asked| token.managers().any(|principal| asked.contains(principal)))
            && (token.is_managed_by(&client.principal)
                || cx.would_allow(
                    Operation::Describe,
                    Resource { kind: ResourceType::DelegationToken, name: &token.id },
                )
                || cx.would_allow(Operation::DescribeTokens, Resource { kind: ResourceType::User, name: &token.owner }))
    };
    let shown = image.security().tokens.values().filter(|token| is_shown(token));
    Ok(shown.map(|token| describe(token, settings, cx.version)).collect())
}

fn describe(token: &DelegationToken, settings: &DelegationSettings, version: i16) -> DescribedDelegationToken {
    let renewer =
        |(kind, name)| DescribedDelegationTokenRenewer::default().with_principal_type(kind).with_principal_name(name);
    let (owner_type, owner_name) = split(&token.owner);
    let (requester_type, requester_name) = if version >= 3 { split(&token.requester) } else { Default::default() };
    DescribedDelegationToken::default()
        .with_principal_type(owner_type)
        .with_principal_name(owner_name)
        .with_token_requester_principal_type(requester_type)
        .with_token_requester_principal_name(requester_name)
        .with_issue_timestamp(token.issued)
        .with_expiry_timestamp(token.expires)
        .with_max_timestamp(token.latest)
        .with_token_id(text(&token.id))
        .with_hmac(delegation::hmac_of(settings, &token.id).0.into())
        .with_renewers(token.renewers.iter().map(|it| renewer(split(it))).collect())
}
