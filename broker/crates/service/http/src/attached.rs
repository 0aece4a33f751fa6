//! The routes for topics with their attached plugins, and for the logs of connectors.

use crate::call::{Call, counted, json, paged, select_by, to};
use crate::routes::{Answer, within_limit};
use crate::rule::Rule::{Connector, Each, Topic};
use crate::table::{Content, Route};
use axum::http::Method;
use futures::FutureExt;
use futures::future::join;
use millrace_access::Operation::{Alter, AlterConfigs, Describe, Read};
use millrace_api::{
    AttachmentFilter, AttachmentsAnswer, FollowerAction, FollowerAnswer, LogsAnswer, LogsQuery, Page, PageQuery,
    PlanAnswer, PromoteAnswer, RedriveReport, RedriveRequest, RefusalsAnswer, SchemaQuery, Scope, ShadowRequest,
    StateAnswer, StateQuery, TopicInfo, UsageAnswer,
};
use millrace_plugin_types::ShadowReport;
use millrace_registry::SchemaAnswer;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

pub(crate) fn routes() -> Vec<Route> {
    let get = |path, endpoint, summary| Route::new(Method::GET, path, endpoint, summary);
    let mut routes = vec![
        get("/v1/topics", to(Each, topics), "Lists the topics with their configs and plugins")
            .query::<PageQuery>()
            .returns(Content::json::<Vec<TopicInfo>>()),
        get("/v1/attachments", to(Each, attachments), "Lists the attached plugins with their states")
            .query::<PageQuery>()
            .query::<AttachmentFilter>()
            .returns(Content::json::<AttachmentsAnswer>()),
        get("/v1/usage", to(Each, usage), "Lists what the attached plugins have done")
            .query::<PageQuery>()
            .returns(Content::json::<UsageAnswer>()),
        get(
            "/v1/topics/{name}/formats",
            to(Topic(Describe), formats),
            "Returns the configs that name a topic's schemas",
        )
        .returns(Content::json::<BTreeMap<String, String>>()),
        get("/v1/topics/{name}/schema", to(Each, topic_schema), "Returns a schema from the registry of a topic")
            .query::<SchemaQuery>()
            .returns(Content::json::<Option<SchemaAnswer>>()),
        get("/v1/topics/{name}/refusals", to(Topic(Read), refusals), "Lists the last records that plugins refused")
            .returns(Content::json::<RefusalsAnswer>()),
        get("/v1/topics/{name}/logs", to(Topic(Read), plugin_logs), "Returns what the plugins of a topic have logged")
            .query::<LogsQuery>()
            .returns(Content::json::<LogsAnswer>()),
        get("/v1/connectors/{name}/logs", to(Connector(Read), connector_logs), "Returns what a connector has logged")
            .query::<LogsQuery>()
            .returns(Content::json::<LogsAnswer>()),
        get("/v1/topics/{name}/plugins/{plugin}/state", to(Topic(Read), state), "Reads the state of an aggregate")
            .query::<StateQuery>()
            .returns(Content::json::<StateAnswer>()),
    ];
    routes.extend(commands());
    routes
}

fn commands() -> [Route; 5] {
    let post = |path, endpoint, summary| Route::new(Method::POST, path, endpoint, summary);
    [
        post(
            "/v1/topics/{name}/plugins/{plugin}",
            to(Topic(Alter), control_follower),
            "Pauses, resumes or resets a plugin",
        )
        .takes(Content::json::<FollowerAction>())
        .returns(Content::json::<FollowerAnswer>()),
        post("/v1/topics/{name}/rollback", to(Topic(AlterConfigs), roll_back), "Attaches the previous plugins")
            .takes(Content::json::<Map<String, Value>>())
            .returns(Content::json::<PlanAnswer>()),
        post("/v1/topics/{name}/redrive", to(Topic(Read), redrive), "Sends dead letters back, or discards them")
            .takes(Content::json::<RedriveRequest>())
            .returns(Content::json::<RedriveReport>()),
        post("/v1/topics/{name}/shadow", to(Topic(AlterConfigs), shadow), "Compares new plugins with those in force")
            .takes(Content::json::<ShadowRequest>())
            .returns(Content::json::<ShadowReport>()),
        post("/v1/topics/{name}/promote", to(Topic(Alter), promote), "Makes a mirror topic writable")
            .takes(Content::json::<Map<String, Value>>())
            .returns(Content::json::<PromoteAnswer>()),
    ]
}

async fn topics(call: Call) -> Answer {
    Ok(paged(&call.control().topics.list(&call.caller, &call.query()?)?))
}

async fn attachments(call: Call) -> Answer {
    let (filter, page): (AttachmentFilter, PageQuery) = (call.query()?, call.query()?);
    let (usage, problems) = join((call.context.plugin_usage)(), (call.context.problems)(Scope::Cluster)).await;
    let listed = call.control().plugins.attachments(&call.caller, (&filter, &page), &usage.attachments, problems);
    Ok(counted(listed.total, &AttachmentsAnswer { attachments: listed.entries, unanswered: usage.unanswered }))
}

async fn usage(call: Call) -> Answer {
    let page = call.query()?;
    let all = call.control().guard.visible_usage(&call.caller, (call.context.plugin_usage)().await);
    let Page { entries, total } = select_by(&page, all.attachments, |it| vec![it.topic.as_str(), it.plugin.as_str()]);
    Ok(counted(total, &UsageAnswer { attachments: entries, unanswered: all.unanswered }))
}

async fn formats(call: Call) -> Answer {
    Ok(json(&call.control().schemas.formats(&call.caller, call.name())?))
}

async fn topic_schema(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().schemas.topic_schema(&call.caller, call.name(), &query).await?))
}

async fn refusals(call: Call) -> Answer {
    Ok(json(&call.control().plugins.refusals(&call.caller, call.name()).await?))
}

async fn plugin_logs(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().plugins.plugin_logs(&call.caller, call.name(), query).await?))
}

async fn connector_logs(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().connectors.connector_logs(&call.caller, call.name(), query).await?))
}

async fn state(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().plugins.read_state(&call.caller, call.name(), call.segment("plugin"), &query).await?))
}

async fn control_follower(call: Call) -> Answer {
    let (topic, name, action) = (call.name(), call.segment("plugin"), call.json::<FollowerAction>().await?);
    within_limit(call.control().plugins.control_follower(&call.caller, topic, name, action.into()).boxed()).await?;
    Ok(json(&FollowerAnswer { action, name: name.to_owned(), topic: topic.to_owned() }))
}

async fn roll_back(call: Call) -> Answer {
    // A web page can post a form to this port, but not JSON.
    call.json::<Value>().await?;
    let plan = within_limit(call.control().plugins.roll_back(&call.caller, call.name()).boxed()).await?;
    Ok(json(&PlanAnswer { applied: true, ..plan.into() }))
}

async fn redrive(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&call.control().redrive.run(&call.caller, call.name(), request).await?))
}

async fn shadow(call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&within_limit(call.control().plugins.shadow(&call.caller, call.name(), &request).boxed()).await?))
}

async fn promote(call: Call) -> Answer {
    call.json::<Value>().await?;
    within_limit(call.control().topics.promote(&call.caller, call.name()).boxed()).await?;
    Ok(json(&PromoteAnswer { promoted: call.name().to_owned() }))
}
