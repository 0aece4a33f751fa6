//! DescribeUserScramCredentials (50), version 0: lists the mechanisms and iterations of users, and nothing secret (KIP-554).
//!
//! It needs DESCRIBE on the cluster. A request without users asks for all.

use super::{RequestContext, text};
use millrace_access::Operation;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use millrace_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use std::collections::BTreeMap;

pub(super) fn handle(
    cx: RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let (image, asked) = (cx.server.cluster.image(), request.users.unwrap_or_default());
    let failure = |user: &str, error: ErrorCode, message: String| {
        let result = DescribeUserScramCredentialsResult::default().with_user(text(user));
        result.with_error_code(error.code()).with_error_message(Some(text(message)))
    };
    let response = DescribeUserScramCredentialsResponse::default();
    if let Err((error, message)) = cx.check_cluster(Operation::Describe) {
        let results = asked.iter().map(|_| failure("", error, message.clone())).collect();
        return response.with_error_code(error.code()).with_error_message(Some(text(message))).with_results(results);
    }
    let users = &image.security().users;
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    asked.iter().for_each(|user| *counts.entry(user.name.as_str()).or_default() += 1);
    if asked.is_empty() {
        counts.extend(users.keys().map(|user| (user.as_str(), 1)));
    }
    let describe = |(user, count): (&str, usize)| match (count, users.get(user)) {
        (1, Some(own)) => {
            let infos = own.iter().map(|(mechanism, credential)| {
                let iterations = i32::try_from(credential.iterations).unwrap_or(i32::MAX);
                CredentialInfo::default().with_mechanism(*mechanism as i8).with_iterations(iterations)
            });
            DescribeUserScramCredentialsResult::default().with_user(text(user)).with_credential_infos(infos.collect())
        }
        (1, None) => {
            let message = format!("Attempt to describe a user credential that does not exist: {user}");
            failure(user, ErrorCode::ResourceNotFound, message)
        }
        _ => {
            let message =
                format!("Cannot describe SCRAM credentials for the same user twice in a single request: {user}");
            failure(user, ErrorCode::DuplicateResource, message)
        }
    };
    response.with_results(counts.into_iter().map(describe).collect())
}
