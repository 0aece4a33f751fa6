//! DescribeAcls (29), versions 1 to 3.
//!
//! There is no authorizer, and the response is that of Kafka without one. Tools distinguish it from a broker that does not
//! know the request: MirrorMaker then copies no rules and logs that once, instead of failing repeatedly.

use super::{RequestContext, text};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

pub(super) const NO_AUTHORIZER: &str = "No Authorizer is configured.";
/// Kafka's message here differs from that of CreateAcls and DeleteAcls.
const NO_AUTHORIZER_ON_BROKER: &str = "No Authorizer is configured on the broker";

pub(super) async fn handle(_: RequestContext, _: DescribeAclsRequest) -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(ErrorCode::SecurityDisabled.code())
        .with_error_message(Some(text(NO_AUTHORIZER_ON_BROKER)))
}
