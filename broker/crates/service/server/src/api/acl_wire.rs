//! What CreateAcls, DeleteAcls and DescribeAcls have in common.

use super::RequestContext;
use super::errors::Failure;
use millrace_access::{Operation, ResourceType};
use millrace_metadata::security::{Acl, AclFilter, Pattern, PatternFilter, Permission};
use millrace_protocol::{ErrorCode, StrBytes};

/// The number that matches every value in a filter.
pub(super) const ANY: i8 = 1;
/// The number of [`PatternFilter::Match`].
const MATCH: i8 = 2;
/// The most ACLs or filters in a request.
const MOST_AT_ONCE: usize = 10_000;

/// Refuses a request with this many ACLs or filters as a whole.
pub(super) fn admit_change(cx: &RequestContext, count: usize) -> Result<(), Failure> {
    cx.check_cluster(Operation::Alter)?;
    if !cx.server.authorizer.is_on() {
        return Err((ErrorCode::SecurityDisabled, "No Authorizer is configured.".to_owned()));
    }
    if count > MOST_AT_ONCE {
        let message =
            format!("The request has {count} entries, and the limit is {MOST_AT_ONCE}. Send several requests.");
        return Err((ErrorCode::PolicyViolation, message));
    }
    Ok(())
}

/// Reads a filter from its resource type, pattern type, operation and permission, and from its name, principal and host.
pub(super) fn filter(codes: [i8; 4], texts: [&Option<StrBytes>; 3]) -> Result<AclFilter, &'static str> {
    fn or_any<T>(code: i8, from_code: fn(i8) -> Option<T>) -> Option<Option<T>> {
        if code == ANY { Some(None) } else { from_code(code).map(Some) }
    }
    let [resource, pattern, operation, permission] = codes;
    let [name, principal, host] = texts.map(|text| text.as_deref().map(str::to_owned));
    let pattern = match pattern {
        ANY => Some(PatternFilter::Any),
        MATCH => Some(PatternFilter::Match),
        code => Pattern::from_code(code).map(PatternFilter::Only),
    };
    let (resource, pattern) = or_any(resource, ResourceType::from_code).zip(pattern).ok_or("Unknown patternFilter.")?;
    let entry = or_any(operation, Operation::from_code).zip(or_any(permission, Permission::from_code));
    let (operation, permission) = entry.ok_or("Unknown entryFilter.")?;
    Ok(AclFilter { resource, pattern, name, principal, host, operation, permission })
}

/// Describes an ACL for the audit log.
pub(super) fn subject(Acl { resource, pattern, name, rule }: &Acl) -> String {
    let (permission, operation) = (rule.permission, rule.operation);
    format!("{permission:?} {} from {} to {operation:?} {pattern:?} {resource:?} {name}", rule.principal, rule.host)
}
