//! DeleteAcls (31), versions 1 to 3: removes the ACLs that match the filters with one command, and returns them.

use super::errors::Failure;
use super::{RequestContext, acl_wire, text};
use millrace_metadata::security::{Acl, AclFilter, SecurityChange};
use millrace_metadata::{Command, Response};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_acls_request::DeleteAclsFilter;
use millrace_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use millrace_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

pub(super) async fn handle(cx: RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse {
    if let Err(error) = acl_wire::admit_change(&cx, request.filters.len()) {
        return DeleteAclsResponse::default().with_filter_results(vec![failed(&error); request.filters.len()]);
    }
    let filters: Vec<_> = request.filters.iter().map(read).collect();
    let valid: Vec<_> = filters.iter().flatten().cloned().collect();
    let outcome = match valid.is_empty() {
        true => Ok(Response::Done),
        false => cx.propose(Command::Security(SecurityChange::DeleteAcls(valid))).await,
    };
    let mut deleted = match &outcome {
        Ok(Response::DeletedAcls(deleted)) => deleted.iter(),
        _ => [].iter(),
    };
    deleted.clone().flatten().for_each(|acl| cx.changed(&acl_wire::subject(acl)));
    let results = filters.iter().map(|filter| match filter.as_ref().and(outcome.as_ref()) {
        Ok(_) => DeleteAclsFilterResult::default()
            .with_error_message(None)
            .with_matching_acls(deleted.next().into_iter().flatten().map(matching).collect()),
        Err(error) => failed(error),
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

fn read(filter: &DeleteAclsFilter) -> Result<AclFilter, Failure> {
    let codes = [filter.resource_type_filter, filter.pattern_type_filter, filter.operation, filter.permission_type];
    acl_wire::filter(codes, [&filter.resource_name_filter, &filter.principal_filter, &filter.host_filter])
        .map_err(|message| (ErrorCode::InvalidRequest, message.to_owned()))
}

fn failed((code, message): &Failure) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default().with_error_code(code.code()).with_error_message(Some(text(message)))
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource.code())
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern.code())
        .with_principal(text(&acl.rule.principal))
        .with_host(text(&acl.rule.host))
        .with_operation(acl.rule.operation.code())
        .with_permission_type(acl.rule.permission.code())
}
