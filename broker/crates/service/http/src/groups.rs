//! The routes for groups of all kinds.

use crate::call::{Call, json, paged, to};
use crate::routes::Answer;
use crate::rule::Rule::{Each, Group, Topic};
use crate::table::{Content, Route};
use crate::topics::partial;
use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use millrace_access::Operation::{Delete, Describe, Read};
use millrace_api::{
    DeleteGroupQuery, GroupDetail, GroupPosition, GroupSummary, JobPosition, PageQuery, SeekAnswer, SeekRequest,
    TopicReader,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/groups", to(Each, list), "Lists the groups with their lag")
            .query::<PageQuery>()
            .partial()
            .returns(Content::json::<Vec<GroupSummary>>()),
        Route::new(Method::GET, "/v1/groups/{name}", to(Group(Describe), detail), "Describes a group")
            .returns(Content::json::<GroupDetail>()),
        Route::new(Method::DELETE, "/v1/groups/{name}", to(Group(Delete), delete), "Deletes a group without members")
            .query::<DeleteGroupQuery>(),
        Route::new(
            Method::GET,
            "/v1/groups/{name}/positions",
            to(Group(Describe), positions),
            "Lists the committed offsets of a group",
        )
        .query::<PageQuery>()
        .returns(Content::json::<Vec<GroupPosition>>()),
        Route::new(
            Method::POST,
            "/v1/groups/{name}/seek",
            to(Group(Read), seek),
            "Changes the committed offsets of a group",
        )
        .takes(Content::json::<SeekRequest>())
        .returns(Content::json::<SeekAnswer>()),
        Route::new(
            Method::POST,
            "/v1/groups/{name}/cancel",
            to(Group(Read), cancel),
            "Cancels a delayed job of a queue",
        )
        .takes(Content::json::<JobPosition>())
        .returns(Content::json::<JobPosition>()),
        Route::new(
            Method::GET,
            "/v1/topics/{name}/readers",
            to(Topic(Describe), readers),
            "Lists the readers of a topic",
        )
        .query::<PageQuery>()
        .partial()
        .returns(Content::json::<Vec<TopicReader>>()),
    ]
}

async fn list(call: Call) -> Answer {
    let page = call.query()?;
    Ok(partial(&call.control().groups.list(&call.caller, &page).await?))
}

async fn detail(call: Call) -> Answer {
    Ok(json(&call.control().groups.group_detail(&call.caller, call.name()).await?))
}

async fn delete(call: Call) -> Answer {
    let DeleteGroupQuery { dry_run } = call.query()?;
    call.control().groups.delete_group(&call.caller, call.name(), dry_run).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn positions(call: Call) -> Answer {
    let page = call.query()?;
    Ok(paged(&call.control().groups.group_offsets(&call.caller, call.name(), &page).await?))
}

async fn seek(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&call.control().groups.seek(&call.caller, call.name(), &request).await?))
}

async fn cancel(call: Call) -> Answer {
    let job: JobPosition = call.json().await?;
    call.control().groups.cancel(&call.caller, call.name(), &job).await?;
    Ok(json(&job))
}

async fn readers(call: Call) -> Answer {
    let page = call.query()?;
    Ok(partial(&call.control().readers.of_topic(&call.caller, call.name(), &page).await?))
}
