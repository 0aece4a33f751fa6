//! The requests that list the ACLs and the users of a cluster.

use crate::{Client, ClientError, Destination, check, check_with};
use futures::future::BoxFuture;
use millrace_metadata::security::{Acl, Operation, Pattern, Permission, ResourceType, Rule};
use millrace_protocol::messages::{DescribeAclsRequest, DescribeUserScramCredentialsRequest};

/// The number that matches every value in a filter of ACLs.
const ANY: i8 = 1;

impl Client {
    /// Returns all ACLs, except those with an operation or a resource type that concerns no request of Millrace.
    pub fn acls(&self) -> BoxFuture<'_, Result<Vec<Acl>, ClientError>> {
        Box::pin(async move {
            let request = DescribeAclsRequest::default()
                .with_resource_type_filter(ANY)
                .with_resource_name_filter(None)
                .with_pattern_type_filter(ANY)
                .with_principal_filter(None)
                .with_host_filter(None)
                .with_operation(ANY)
                .with_permission_type(ANY);
            let response = self.ask(Destination::Any, &request).await?;
            check_with("DescribeAcls", response.error_code, response.error_message.as_ref())?;
            let all = response.resources.iter().flat_map(|on| on.acls.iter().map(move |rule| (on, rule)));
            let known = all.filter_map(|(on, it)| {
                let (operation, permission) =
                    (Operation::from_code(it.operation)?, Permission::from_code(it.permission_type)?);
                let rule =
                    Rule { principal: it.principal.to_string(), host: it.host.to_string(), operation, permission };
                let (resource, pattern) =
                    (ResourceType::from_code(on.resource_type)?, Pattern::from_code(on.pattern_type)?);
                Some(Acl { resource, pattern, name: on.resource_name.to_string(), rule })
            });
            Ok(known.collect())
        })
    }

    /// Returns the names of the users that have a SCRAM password.
    pub fn scram_users(&self) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = DescribeUserScramCredentialsRequest::default().with_users(None);
            let response = self.ask(Destination::Any, &request).await?;
            check("DescribeUserScramCredentials", response.error_code)?;
            Ok(response.results.iter().map(|result| result.user.to_string()).collect())
        })
    }
}
