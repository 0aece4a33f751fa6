//! The errors of the Kafka client in the words of the commands.

use crate::error::CliError;
use millrace_client::{ClientError, TransportError, check_with};
use millrace_protocol::{ErrorCode, StrBytes};

/// What to do about records that wait for the bucket.
pub const BUCKET_ADVICE: &str = "the bucket with these records is slow or down; `millrace status` names the cause";

/// Fails for all error codes except 0.
pub fn check(code: i16, message: Option<&StrBytes>) -> Result<(), ClientError> {
    check_with("the request", code, message)
}

/// Returns the text of an error. It does not name the request, because the user has not chosen it.
pub fn describe(error: &ClientError) -> String {
    match error {
        ClientError::NoResponse { broker, source } => match source {
            TransportError::Connect(source) => format!("{broker}: connect: {source}"),
            TransportError::Handshake(source) => format!("{broker}: {source}"),
            source => format!("{broker}: {source}"),
        },
        ClientError::Refused { response, .. } => response.to_string(),
        ClientError::Incomplete { missing, .. } => format!("the broker's response does not contain {missing}"),
        error => error.to_string(),
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let plain = Self::new(describe(&error)).of_class(class(&error));
        let next = match error.code() {
            _ if error.lacks_right() => match &error {
                ClientError::Refused { request: "Fetch", .. } => {
                    "ask an administrator for an ACL that allows READ on the topic"
                }
                ClientError::Refused { request: "Produce", .. } => {
                    "ask an administrator for an ACL that allows WRITE on the topic"
                }
                ClientError::Refused { request: "CreateTopics", .. } => {
                    "ask an administrator for an ACL that allows CREATE on the topic"
                }
                _ => {
                    "ask an administrator for an ACL that allows it; `millrace audit --event refusal` shows them the missing right"
                }
            },
            _ if error.is_of_bucket() => BUCKET_ADVICE,
            _ if error.is_of_object() => "`millrace status` lists the problem for the operators",
            None if error.is_of_access() => "the settings come from --command-config FILE or --profile NAME",
            Some(ErrorCode::UnknownTopicOrPartition) => {
                "list topics with `millrace topics`, or create one with `millrace topic create NAME`"
            }
            Some(ErrorCode::NotLeaderOrFollower | ErrorCode::LeaderNotAvailable) => {
                "the partition has no leader; `millrace topic describe NAME` shows its replicas"
            }
            Some(ErrorCode::OffsetNotAvailable) => {
                "a new leader waits for enough in-sync replicas; `millrace topic describe NAME` shows them"
            }
            Some(ErrorCode::RequestTimedOut) => "look whether it took effect before you repeat the command",
            Some(ErrorCode::GroupIdNotFound) => {
                "`millrace group list` shows the kinds of the groups; `consume` reads a share group with --queue, and others with --group"
            }
            Some(ErrorCode::UnknownTopicId) => "the topic has been deleted; `millrace topics` lists the others",
            Some(ErrorCode::UnknownMemberId) => "the group has active members; choose another --group, or stop them",
            _ => return plain,
        };
        plain.next(next)
    }
}

/// Returns the kind that the HTTP API has for such an error.
fn class(error: &ClientError) -> &'static str {
    use ErrorCode::{GroupIdNotFound, MessageTooLarge, TopicAlreadyExists, UnknownTopicId, UnknownTopicOrPartition};
    match (error, error.code()) {
        (ClientError::Http { status: 403, .. }, _) => "forbidden",
        _ if error.lacks_right() => "forbidden",
        _ if error.is_of_access() => "unauthorized",
        (ClientError::Http { status: 404, .. }, _)
        | (_, Some(UnknownTopicOrPartition | UnknownTopicId | GroupIdNotFound)) => "not-found",
        (ClientError::Http { status: 413, .. }, _) | (_, Some(MessageTooLarge)) => "too-large",
        (_, Some(TopicAlreadyExists | ErrorCode::UnknownMemberId)) => "conflict",
        (_, Some(ErrorCode::RequestTimedOut)) => "timed-out",
        (ClientError::NoResponse { .. }, _) | (_, Some(ErrorCode::NotEnoughReplicas)) => "unavailable",
        _ if error.is_of_failover() => "unavailable",
        (_, Some(_)) => "refused",
        _ => "failed",
    }
}
