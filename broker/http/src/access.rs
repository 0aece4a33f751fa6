//! The routes for users, ACLs and quotas.

use crate::call::{Call, json, paged, to};
use crate::routes::Answer;
use crate::rule::Rule::{Cluster, Each};
use crate::table::{Content, Route};
use axum::http::Method;
use millrace_access::Operation::{Describe, DescribeConfigs};
use millrace_api::{AccessRequest, CheckAnswer, CheckRequest, PageQuery, PlanAnswer, QuotaInfo, UserInfo};
use millrace_metadata::security::Acl;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/users", to(Cluster(Describe), users), "Lists the users with their roles")
            .query::<PageQuery>()
            .returns(Content::json::<Vec<UserInfo>>()),
        Route::new(Method::GET, "/v1/acls", to(Cluster(Describe), acls), "Lists the ACLs")
            .returns(Content::json::<Vec<Acl>>()),
        Route::new(Method::POST, "/v1/acls/check", to(Cluster(Describe), check), "Explains a decision of the ACLs")
            .takes(Content::json::<CheckRequest>())
            .returns(Content::json::<CheckAnswer>()),
        Route::new(Method::GET, "/v1/quotas", to(Cluster(DescribeConfigs), quotas), "Lists the quotas")
            .returns(Content::json::<Vec<QuotaInfo>>()),
        Route::new(Method::POST, "/v1/access", to(Each, change), "Changes a user, ACLs or quotas")
            .takes(Content::json::<AccessRequest>())
            .returns(Content::json::<PlanAnswer>()),
    ]
}

async fn users(call: Call) -> Answer {
    let page: PageQuery = call.query()?;
    Ok(paged(&page.select(call.control().users(&call.caller)?, |user| &user.name)))
}

async fn acls(call: Call) -> Answer {
    Ok(json(&call.control().acls(&call.caller)?))
}

async fn check(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&call.control().check_right(&call.caller, request)?))
}

async fn quotas(call: Call) -> Answer {
    Ok(json(&call.control().quotas(&call.caller)?))
}

async fn change(call: Call) -> Answer {
    let request = call.json().await?;
    let plan = call.control().change_access(&call.caller, &request).await?;
    Ok(json(&PlanAnswer { applied: true, ..plan.into() }))
}
