//! CreateAcls (30), versions 1 to 3: stores the valid ACLs of the request with one command. An ACL that exists is no error.

use super::errors::Failure;
use super::{RequestContext, acl_wire, text};
use millrace_access::{Operation, ResourceType};
use millrace_metadata::Command;
use millrace_metadata::security::{Acl, Pattern, Permission, Rule, SecurityChange};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_acls_request::AclCreation;
use millrace_protocol::messages::create_acls_response::AclCreationResult;
use millrace_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

pub(super) async fn handle(cx: RequestContext, request: CreateAclsRequest) -> CreateAclsResponse {
    if let Err(error) = acl_wire::admit_change(&cx, request.creations.len()) {
        return CreateAclsResponse::default().with_results(vec![result(Some(&error)); request.creations.len()]);
    }
    let acls: Vec<_> = request.creations.iter().map(read).collect();
    let valid: Vec<_> = acls.iter().flatten().cloned().collect();
    let failure = match valid.is_empty() {
        true => None,
        false => cx.propose(Command::Security(SecurityChange::CreateAcls(valid))).await.err(),
    };
    if failure.is_none() {
        acls.iter().flatten().for_each(|acl| cx.changed(&acl_wire::subject(acl)));
    }
    let results = acls.iter().map(|acl| result(acl.as_ref().err().or(failure.as_ref())));
    CreateAclsResponse::default().with_results(results.collect())
}

fn read(creation: &AclCreation) -> Result<Acl, Failure> {
    let invalid = |field: &str, code: i8| {
        let name = match code {
            acl_wire::ANY => "ANY",
            2 => "MATCH",
            _ => "UNKNOWN",
        };
        (ErrorCode::InvalidRequest, format!("Invalid {field} {name}"))
    };
    let AclCreation { resource_type, resource_pattern_type: pattern, operation, permission_type, .. } = *creation;
    let acl = Acl {
        resource: ResourceType::from_code(resource_type).ok_or_else(|| invalid("resourceType", resource_type))?,
        pattern: Pattern::from_code(pattern).ok_or_else(|| invalid("patternType", pattern))?,
        name: creation.resource_name.to_string(),
        rule: Rule {
            principal: creation.principal.to_string(),
            host: creation.host.to_string(),
            operation: Operation::from_code(operation).ok_or_else(|| invalid("operation", operation))?,
            permission: Permission::from_code(permission_type)
                .ok_or_else(|| invalid("permissionType", permission_type))?,
        },
    };
    acl.check().map_err(|error| (ErrorCode::InvalidRequest, error.to_string()))?;
    Ok(acl)
}

fn result(error: Option<&Failure>) -> AclCreationResult {
    let Some((code, message)) = error else { return AclCreationResult::default() };
    AclCreationResult::default().with_error_code(code.code()).with_error_message(Some(text(message)))
}
