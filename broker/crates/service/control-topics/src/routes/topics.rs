//! The routes that list, describe and change topics without a file.

use crate::TopicService;
use futures::FutureExt;
use millrace_access::Operation::{Alter, AlterConfigs, Delete, Describe};
use millrace_api::{
    AddPartitionsRequest, AlterConfigsRequest, CreateTopicRequest, CreatedTopic, DeleteTopicQuery, ExpectQuery,
    PageQuery, PartitionInfo, PlanAnswer, PromoteAnswer, TopicDetail, TopicFilter, TopicInfo, TopicSummary, TrimAnswer,
    TrimRequest,
};
use millrace_http::Rule::{Each, Topic};
use millrace_http::{
    Answer, Call, Content, IntoResponse, Route, StatusCode, json, paged, partial, planned, to_service, with_messages,
    within_limit,
};
use serde_json::{Map, Value};
use std::sync::Arc;

impl TopicService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::get(
                "/v1/topics",
                to_service(Each, self, with_plugins),
                "Lists the topics with their configs and plugins",
            )
            .query::<PageQuery>()
            .returns(Content::json::<Vec<TopicInfo>>()),
            Route::post(
                "/v1/topics/{name}/promote",
                to_service(Topic(Alter), self, promote),
                "Makes a mirror topic writable",
            )
            .takes(Content::json::<Map<String, Value>>())
            .returns(Content::json::<PromoteAnswer>()),
            Route::get("/v1/topic-summaries", to_service(Each, self, list), "Lists the topics with their statistics")
                .query::<PageQuery>()
                .query::<TopicFilter>()
                .partial()
                .returns(Content::json::<Vec<TopicSummary>>()),
            Route::post("/v1/topics", to_service(Each, self, create), "Creates a topic")
                .takes(Content::json::<CreateTopicRequest>())
                .returns(Content::json::<CreatedTopic>()),
            Route::get("/v1/topics/{name}", to_service(Topic(Describe), self, detail), "Describes a topic")
                .returns(Content::json::<TopicDetail>()),
            // DELETE on the cluster is enough, too.
            Route::delete("/v1/topics/{name}", to_service(Each, self, delete), "Deletes a topic with its records")
                .query::<DeleteTopicQuery>()
                .query::<ExpectQuery>(),
            Route::get(
                "/v1/topics/{name}/partitions",
                to_service(Topic(Describe), self, partitions),
                "Lists partitions",
            )
            .query::<PageQuery>()
            .partial()
            .returns(Content::json::<Vec<PartitionInfo>>()),
            Route::post(
                "/v1/topics/{name}/partitions",
                to_service(Topic(Alter), self, add_partitions),
                "Adds partitions",
            )
            .takes(Content::json::<AddPartitionsRequest>())
            .returns(Content::json::<PlanAnswer>()),
            Route::post("/v1/topics/{name}/configs", to_service(Topic(AlterConfigs), self, alter), "Changes configs")
                .takes(Content::json::<AlterConfigsRequest>())
                .returns(Content::json::<PlanAnswer>()),
            Route::post(
                "/v1/topics/{name}/trim",
                to_service(Topic(Delete), self, trim),
                "Deletes the oldest records of a topic",
            )
            .takes(Content::json::<TrimRequest>())
            .returns(Content::json::<TrimAnswer>()),
        ]
    }
}

async fn with_plugins(service: Arc<TopicService>, call: Call) -> Answer {
    Ok(paged(&service.list(&call.caller, &call.page_query()?)?))
}

async fn promote(service: Arc<TopicService>, call: Call) -> Answer {
    call.json::<Value>().await?;
    within_limit(service.promote(&call.caller, call.name()).boxed()).await?;
    Ok(json(&PromoteAnswer { promoted: call.name().to_owned() }))
}

async fn list(service: Arc<TopicService>, call: Call) -> Answer {
    let page = call.page_query()?;
    let filter = call.query()?;
    Ok(partial(&service.topic_summaries(&call.caller, &page, filter).await?))
}

async fn create(service: Arc<TopicService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&service.create_topic(&call.caller, request).await?))
}

async fn detail(service: Arc<TopicService>, call: Call) -> Answer {
    Ok(json(&service.topic_detail(&call.caller, call.name()).await?))
}

async fn delete(service: Arc<TopicService>, call: Call) -> Answer {
    let DeleteTopicQuery { cascade } = call.query()?;
    service.require_revision(&call.caller, call.name(), &call.query()?)?;
    service.delete_topic(&call.caller, call.name(), cascade).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn partitions(service: Arc<TopicService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(partial(&service.topic_partitions(&call.caller, call.name(), &page).await?))
}

async fn add_partitions(service: Arc<TopicService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(planned(service.add_partitions(&call.caller, call.name(), request).await?))
}

async fn alter(service: Arc<TopicService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(planned(service.alter_topic_configs(&call.caller, call.name(), &request).await?))
}

async fn trim(service: Arc<TopicService>, call: Call) -> Answer {
    let request = call.json().await?;
    let answer = service.trim(&call.caller, call.name(), &request).await?;
    Ok(with_messages(json(&answer), answer.warnings))
}
