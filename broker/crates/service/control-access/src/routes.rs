//! The routes for users, their connections, ACLs and quotas.

use crate::AccessService;
use millrace_access::Operation::{self, Alter, Describe, DescribeConfigs};
use millrace_access::Resource;
use millrace_api::{
    AccessRequest, CheckAnswer, CheckRequest, ConnectionFilter, ConnectionsAnswer, CredentialsAnswer,
    CredentialsRequest, ErrorKind, ExpectQuery, PageQuery, PlanAnswer, QuotaInfo, RightsQuery, UserInfo,
};
use millrace_http::Rule::{Cluster, Each, Identified};
use millrace_http::{Answer, ApiError, Call, Content, Route, applied, json, paged, select_by, to, to_service};
use millrace_metadata::security::Acl;
use millrace_model::message;
use std::sync::Arc;

/// The longest password that is turned into credentials, in bytes.
const LONGEST_PASSWORD: usize = 1024;

impl AccessService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::get("/v1/users", to_service(Cluster(Describe), self, users), "Lists the users with their roles")
                .query::<PageQuery>()
                .returns(Content::json::<Vec<UserInfo>>()),
            Route::get("/v1/acls", to_service(Cluster(Describe), self, acls), "Lists the ACLs")
                .query::<PageQuery>()
                .returns(Content::json::<Vec<Acl>>()),
            Route::post(
                "/v1/acls/check",
                to_service(Cluster(Describe), self, check),
                "Explains a decision of the ACLs",
            )
            .takes(Content::json::<CheckRequest>())
            .returns(Content::json::<CheckAnswer>()),
            Route::get("/v1/quotas", to_service(Cluster(DescribeConfigs), self, quotas), "Lists the quotas")
                .query::<PageQuery>()
                .returns(Content::json::<Vec<QuotaInfo>>()),
            Route::post("/v1/access", to_service(Each, self, change), "Changes a user, ACLs or quotas")
                .query::<ExpectQuery>()
                .takes(Content::json::<AccessRequest>())
                .returns(Content::json::<PlanAnswer>()),
            Route::post("/v1/credentials", to(Cluster(Alter), credentials), "Turns a password into credentials")
                .takes(Content::json::<CredentialsRequest>())
                .returns(Content::json::<CredentialsAnswer>()),
            Route::get(
                "/v1/connections",
                to_service(Cluster(Describe), self, connections),
                "Lists connections and sessions",
            )
            .query::<ConnectionFilter>()
            .returns(Content::json::<ConnectionsAnswer>()),
            Route::post("/v1/connections/end", to_service(Cluster(Alter), self, end), "Ends connections and sessions")
                .takes(Content::json::<ConnectionFilter>())
                .returns(Content::json::<ConnectionsAnswer>()),
            Route::get(
                "/v1/rights",
                to_service(Identified, self, rights),
                "Lists what the caller may do with a resource",
            )
            .query::<RightsQuery>()
            .returns(Content::json::<Vec<Operation>>()),
        ]
    }
}

async fn users(service: Arc<AccessService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(paged(&page.select(service.users(&call.caller)?, |user| &user.name)))
}

async fn acls(service: Arc<AccessService>, call: Call) -> Answer {
    let all = service.acls(&call.caller)?;
    Ok(paged(&select_by(&call.page_query()?, all, |acl| vec![acl.rule.principal.as_str(), acl.name.as_str()])))
}

async fn check(service: Arc<AccessService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&service.check_right(&call.caller, request)?))
}

async fn quotas(service: Arc<AccessService>, call: Call) -> Answer {
    let all = service.quotas(&call.caller)?;
    Ok(paged(&select_by(&call.page_query()?, all, |quota| quota.entity.parts().filter_map(|(_, name)| name).collect())))
}

async fn change(service: Arc<AccessService>, call: Call) -> Answer {
    let request = call.json().await?;
    let expected = call.query()?;
    let plan = service.change_access(&call.caller, &request, &expected).await?;
    Ok(applied(plan.into()))
}

async fn credentials(call: Call) -> Answer {
    call.context.guard.authorize(&call.caller, Alter, Resource::CLUSTER)?;
    let CredentialsRequest { password } = call.json().await?;
    if !(1..=LONGEST_PASSWORD).contains(&password.len()) {
        return Err(ApiError::new(ErrorKind::InvalidRequest, message!("a password has 1 to {LONGEST_PASSWORD} bytes")));
    }
    let host = call.caller.client().map_or(std::net::Ipv4Addr::LOCALHOST.into(), |client| client.host);
    Ok(json(&CredentialsAnswer { credentials: call.context.environment.credentials(password, host).await? }))
}

async fn connections(service: Arc<AccessService>, call: Call) -> Answer {
    Ok(json(&service.connections(&call.caller, call.query()?).await?))
}

async fn end(service: Arc<AccessService>, call: Call) -> Answer {
    let filter = call.json().await?;
    Ok(json(&service.end_connections(&call.caller, filter).await?))
}

async fn rights(service: Arc<AccessService>, call: Call) -> Answer {
    Ok(json(&service.rights(&call.caller, &call.query()?)?))
}
