//! The routes that plan, apply and export files, and those for policies and hooks.

use crate::FileService;
use futures::FutureExt;
use millrace_access::Operation::{Alter, AlterConfigs, DescribeConfigs};
use millrace_api::{
    ApplyRequest, ConnectorRollback, DeleteHookQuery, Export, HookInfo, PlanAnswer, PolicyInfo, TopicCopies,
};
use millrace_http::Rule::{Cluster, Connector, Each, Topic};
use millrace_http::{
    Answer, Call, Content, IntoResponse, Route, StatusCode, applied, json, planned, to_service, within_limit,
};
use std::sync::Arc;

impl FileService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::post("/v1/plan", to_service(Each, self, plan), "Compares files with the cluster")
                .takes(Content::json::<ApplyRequest>())
                .returns(Content::json::<PlanAnswer>()),
            Route::post("/v1/apply", to_service(Each, self, apply), "Applies all files, or none")
                .takes(Content::json::<ApplyRequest>())
                .returns(Content::json::<PlanAnswer>()),
            Route::post(
                "/v1/connectors/{name}/rollback",
                to_service(Connector(AlterConfigs), self, roll_back_connector),
                "Gives a connector its previous plugins and config",
            )
            .takes(Content::json::<ConnectorRollback>())
            .returns(Content::json::<PlanAnswer>()),
            Route::get(
                "/v1/topics/{name}/file",
                to_service(Topic(DescribeConfigs), self, file),
                "Writes a topic's file",
            )
            .returns(Content::json::<Export>()),
            Route::get(
                "/v1/topics/{name}/copies",
                to_service(Topic(DescribeConfigs), self, copies),
                "Lists where a topic's data is, and until when",
            )
            .returns(Content::json::<TopicCopies>()),
            Route::get("/v1/export", to_service(Each, self, export), "Writes the files that describe the cluster")
                .returns(Content::json::<Export>()),
            Route::get("/v1/policies", to_service(Each, self, policies), "Lists the policies")
                .returns(Content::json::<Vec<PolicyInfo>>()),
            Route::delete("/v1/policies/{name}", to_service(Each, self, delete_policy), "Deletes a policy"),
            Route::post(
                "/v1/policies/{name}/rollback",
                to_service(Each, self, roll_back_policy),
                "Gives a policy its previous topics and plugins",
            )
            .takes(Content::json::<ConnectorRollback>())
            .returns(Content::json::<PlanAnswer>()),
            Route::get("/v1/hooks", to_service(Cluster(DescribeConfigs), self, hooks), "Lists the hooks")
                .returns(Content::json::<Vec<HookInfo>>()),
            Route::delete("/v1/hooks/{name}", to_service(Cluster(Alter), self, delete_hook), "Deletes a hook")
                .query::<DeleteHookQuery>(),
        ]
    }
}

async fn plan(service: Arc<FileService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(planned(within_limit(service.plan(&call.caller, &request).boxed()).await?))
}

async fn apply(service: Arc<FileService>, call: Call) -> Answer {
    let request = call.json().await?;
    let plan = within_limit(service.apply(&call.caller, &request).boxed()).await?;
    Ok(applied(plan.into()))
}

async fn roll_back_connector(service: Arc<FileService>, call: Call) -> Answer {
    let request: ConnectorRollback = call.json().await?;
    let answer = within_limit(service.roll_back_connector(&call.caller, call.name(), &request).boxed()).await?;
    Ok(if request.dry_run { planned(answer) } else { applied(answer) })
}

async fn file(service: Arc<FileService>, call: Call) -> Answer {
    Ok(json(&service.topic_file(&call.caller, call.name())?))
}

async fn copies(service: Arc<FileService>, call: Call) -> Answer {
    Ok(json(&service.copies(&call.caller, call.name())?))
}

async fn export(service: Arc<FileService>, call: Call) -> Answer {
    Ok(json(&service.export(&call.caller).await?))
}

async fn policies(service: Arc<FileService>, call: Call) -> Answer {
    Ok(json(&service.policies(&call.caller)?))
}

async fn delete_policy(service: Arc<FileService>, call: Call) -> Answer {
    within_limit(service.delete_policy(&call.caller, call.name()).boxed()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn roll_back_policy(service: Arc<FileService>, call: Call) -> Answer {
    let request: ConnectorRollback = call.json().await?;
    let answer = within_limit(service.roll_back_policy(&call.caller, call.name(), &request).boxed()).await?;
    Ok(if request.dry_run { planned(answer) } else { applied(answer) })
}

async fn hooks(service: Arc<FileService>, call: Call) -> Answer {
    Ok(json(&service.hooks(&call.caller)?))
}

async fn delete_hook(service: Arc<FileService>, call: Call) -> Answer {
    let DeleteHookQuery { allow_removal } = call.query()?;
    within_limit(service.delete_hook(&call.caller, call.name(), allow_removal).boxed()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
