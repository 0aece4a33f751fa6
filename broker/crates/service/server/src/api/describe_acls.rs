//! DescribeAcls (29), versions 1 to 3: the ACLs that match a filter, by resource.
//!
//! Without an authorizer the error is SECURITY_DISABLED. Tools distinguish it from a broker that does not know the request: MirrorMaker then
//! copies no rules and logs that once, instead of failing repeatedly.

use super::{RequestContext, acl_wire, text};
use millrace_access::Operation;
use millrace_metadata::security::Acl;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use millrace_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

pub(super) async fn handle(cx: RequestContext, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let failed = |code: ErrorCode, message: &str| {
        DescribeAclsResponse::default().with_error_code(code.code()).with_error_message(Some(text(message)))
    };
    if let Err((code, message)) = cx.check_cluster(Operation::Describe) {
        return failed(code, &message);
    }
    if !cx.server.authorizer.is_on() {
        return failed(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker");
    }
    let codes = [request.resource_type_filter, request.pattern_type_filter, request.operation, request.permission_type];
    let filter =
        acl_wire::filter(codes, [&request.resource_name_filter, &request.principal_filter, &request.host_filter]);
    // A number without a meaning matches nothing.
    let acls = filter.map(|filter| cx.server.cluster.image().security().acls.matching(&filter)).unwrap_or_default();
    let resources = acls.chunk_by(|a, b| (a.resource, a.pattern, &a.name) == (b.resource, b.pattern, &b.name));
    DescribeAclsResponse::default().with_resources(resources.filter_map(resource).collect())
}

/// Describes the ACLs of one resource.
fn resource(acls: &[Acl]) -> Option<DescribeAclsResource> {
    let rules = acls.iter().map(|Acl { rule, .. }| {
        AclDescription::default()
            .with_principal(text(&rule.principal))
            .with_host(text(&rule.host))
            .with_operation(rule.operation.code())
            .with_permission_type(rule.permission.code())
    });
    acls.first().map(|first| {
        DescribeAclsResource::default()
            .with_resource_type(first.resource.code())
            .with_resource_name(text(&first.name))
            .with_pattern_type(first.pattern.code())
            .with_acls(rules.collect())
    })
}
