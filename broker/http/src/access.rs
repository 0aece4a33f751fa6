//! The routes for users, ACLs and quotas.

use crate::HttpContext;
use crate::call::{Call, json, to};
use crate::routes::Answer;
use crate::rule::Rule::{Cluster, Each};
use axum::Router;
use axum::routing::{get, post};
use millrace_access::Operation::{Describe, DescribeConfigs};
use millrace_api::PlanAnswer;
use std::sync::Arc;

pub(crate) fn router() -> Router<Arc<HttpContext>> {
    Router::new()
        .route("/v1/users", get(to(Cluster(Describe), users)))
        .route("/v1/acls", get(to(Cluster(Describe), acls)))
        .route("/v1/acls/check", post(to(Cluster(Describe), check)))
        .route("/v1/quotas", get(to(Cluster(DescribeConfigs), quotas)))
        .route("/v1/access", post(to(Each, change)))
}

async fn users(call: Call) -> Answer {
    Ok(json(&call.control().users(&call.caller)?))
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
