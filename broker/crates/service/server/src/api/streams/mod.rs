//! The requests of streams groups (KIP-1071): one file for each API key.

pub(super) mod describe;
pub(super) mod heartbeat;
pub(super) mod topology_description;

use super::RequestContext;
use super::errors::Refusal;
use millrace_access::{Operation, Resource};
use millrace_metadata::Feature;
use millrace_protocol::ErrorCode;

/// Fails unless the cluster has streams groups and the caller may do this with the group.
fn admit(cx: &RequestContext, operation: Operation, group: &str) -> Result<(), Refusal> {
    cx.require(Feature::Streams)?;
    cx.allows(operation, Resource::group(group)).then_some(()).ok_or((ErrorCode::GroupAuthorizationFailed, None))
}
