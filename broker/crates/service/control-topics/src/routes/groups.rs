//! The routes for groups of all kinds, and for the readers of a topic.

use crate::GroupService;
use millrace_access::Operation::{Delete, Describe, Read};
use millrace_api::{
    DeleteGroupQuery, GroupDetail, GroupPosition, GroupSummary, JobPosition, PageQuery, REVISION_HEADER, SeekAnswer,
    SeekRequest, TopicReader,
};
use millrace_http::Rule::{Each, Group, Topic};
use millrace_http::{Answer, Call, Content, IntoResponse, Route, StatusCode, json, paged, partial, to_service};
use std::sync::Arc;

impl GroupService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::get("/v1/groups", to_service(Each, self, list), "Lists the groups with their lag")
                .query::<PageQuery>()
                .partial()
                .returns(Content::json::<Vec<GroupSummary>>()),
            Route::get("/v1/groups/{name}", to_service(Group(Describe), self, detail), "Describes a group")
                .returns(Content::json::<GroupDetail>()),
            Route::delete(
                "/v1/groups/{name}",
                to_service(Group(Delete), self, delete),
                "Deletes a group without members",
            )
            .query::<DeleteGroupQuery>(),
            Route::get(
                "/v1/groups/{name}/positions",
                to_service(Group(Describe), self, positions),
                "Lists the committed offsets of a group",
            )
            .query::<PageQuery>()
            .returns(Content::json::<Vec<GroupPosition>>()),
            Route::post(
                "/v1/groups/{name}/seek",
                to_service(Group(Read), self, seek),
                "Changes the committed offsets of a group",
            )
            .takes(Content::json::<SeekRequest>())
            .returns(Content::json::<SeekAnswer>()),
            Route::post(
                "/v1/groups/{name}/cancel",
                to_service(Group(Read), self, cancel),
                "Cancels a delayed job of a queue",
            )
            .takes(Content::json::<JobPosition>())
            .returns(Content::json::<JobPosition>()),
            Route::get(
                "/v1/topics/{name}/readers",
                to_service(Topic(Describe), self, readers),
                "Lists the readers of a topic",
            )
            .query::<PageQuery>()
            .partial()
            .returns(Content::json::<Vec<TopicReader>>()),
        ]
    }
}

async fn list(service: Arc<GroupService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(partial(&service.list(&call.caller, &page).await?))
}

async fn detail(service: Arc<GroupService>, call: Call) -> Answer {
    Ok(json(&service.group_detail(&call.caller, call.name()).await?))
}

async fn delete(service: Arc<GroupService>, call: Call) -> Answer {
    let query = call.query()?;
    let revision = service.delete_group(&call.caller, call.name(), &query).await?;
    Ok((StatusCode::NO_CONTENT, [(REVISION_HEADER, revision.to_string())]).into_response())
}

async fn positions(service: Arc<GroupService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(paged(&service.group_offsets(&call.caller, call.name(), &page).await?))
}

async fn seek(service: Arc<GroupService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&service.seek(&call.caller, call.name(), &request).await?))
}

async fn cancel(service: Arc<GroupService>, call: Call) -> Answer {
    let job: JobPosition = call.json().await?;
    service.cancel(&call.caller, call.name(), &job).await?;
    Ok(json(&job))
}

async fn readers(service: Arc<GroupService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(partial(&service.readers_of(&call.caller, call.name(), &page).await?))
}
