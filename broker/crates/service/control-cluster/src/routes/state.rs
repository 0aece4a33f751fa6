//! The routes for the state of the cluster.

use crate::ClusterService;
use millrace_access::Operation::{Alter, Describe};
use millrace_api::{
    ErrorKind, ExpectQuery, MovesAnswer, MovesRequest, Page, PageQuery, ProblemsAnswer, Scope, StatusAnswer,
    VersionsAnswer,
};
use millrace_http::Rule::{Cluster, Each};
use millrace_http::{Answer, ApiError, Call, Content, Route, counted, json, select_by, to, to_service};
use millrace_model::{Message, message};
use serde_json::{Map, Value};
use std::sync::Arc;

pub(super) fn routes(service: &Arc<ClusterService>) -> Vec<Route> {
    vec![
        Route::get("/v1/status", to_service(Each, service, status), "Describes the node and its cluster")
            .returns(Content::json::<StatusAnswer>()),
        Route::get("/v1/problems", to(Each, problems), "Lists the problems that need an operator's attention")
            .query::<ProblemsQuery>()
            .query::<PageQuery>()
            .returns(Content::json::<ProblemsAnswer>()),
        Route::get(
            "/v1/versions",
            to_service(Cluster(Describe), service, versions),
            "Returns the versions of all nodes",
        )
        .returns(Content::json::<VersionsAnswer>()),
        Route::get(
            "/v1/metadata",
            to_service(Cluster(Alter), service, metadata),
            "Returns all metadata in its internal form",
        )
        .returns(Content::json::<Map<String, Value>>()),
        Route::post("/v1/moves", to_service(Cluster(Describe), service, moves), "Begins or lists moves of replicas")
            .query::<ExpectQuery>()
            .takes(Content::json::<MovesRequest>())
            .returns(Content::json::<MovesAnswer>()),
    ]
}

async fn status(service: Arc<ClusterService>, call: Call) -> Answer {
    Ok(json(&service.status(&call.caller, (call.context.ready)())?))
}

async fn problems(call: Call) -> Answer {
    let (known, given) = (["scope", "search", "offset", "limit"], call.query::<Vec<(String, String)>>()?);
    if let Some((name, _)) = given.iter().find(|(name, _)| !known.contains(&name.as_str())) {
        let error = message!("the parameter `{name:.100}` is unknown; use {}", Message::own(known.join(", ")));
        return Err(ApiError::new(ErrorKind::InvalidRequest, error));
    }
    let ProblemsQuery { scope } = call.query()?;
    let page = call.page_query()?;
    let all = call.context.guard.visible_problems(&call.caller, (call.context.problems)(scope).await);
    let Page { entries, total } = select_by(&page, all, |it| vec![it.subject.as_str(), it.code.as_str()]);
    Ok(counted(total, &ProblemsAnswer { problems: entries }))
}

async fn versions(service: Arc<ClusterService>, call: Call) -> Answer {
    Ok(json(&service.versions(&call.caller).await?))
}

async fn metadata(service: Arc<ClusterService>, call: Call) -> Answer {
    Ok(json(&service.metadata(&call.caller)?))
}

async fn moves(service: Arc<ClusterService>, call: Call) -> Answer {
    let expected = call.query()?;
    let request = call.json().await?;
    Ok(json(&service.move_replicas(&call.caller, &request, &expected).await?))
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct ProblemsQuery {
    /// The nodes whose problems are listed.
    #[serde(default)]
    scope: Scope,
}
