//! The routes for the plugin store and for their components.

use crate::PluginService;
use futures::FutureExt;
use millrace_access::Operation::{Delete, Write};
use millrace_api::{ErrorKind, ExpectQuery, PageQuery, PluginHelp, PluginInfo};
use millrace_http::Rule::{Each, Plugin, Upload};
use millrace_http::{
    Answer, ApiError, Call, Content, IntoResponse, Route, StatusCode, json, paged, to_service, within_limit,
};
use millrace_metadata::ContentHash;
use millrace_model::Message;
use millrace_plugin_types::MAX_COMPONENT;
use std::sync::Arc;

pub(super) fn routes(service: &Arc<PluginService>) -> Vec<Route> {
    const COMPONENT: Content = Content::of("application/octet-stream");
    let (of_version, of_hash) = ("/v1/plugins/{name}/{version}", "/v1/components/{hash}");
    vec![
        Route::get("/v1/plugins", to_service(Each, service, plugins), "Lists the plugins of the plugin store")
            .query::<PageQuery>()
            .returns(Content::json::<Vec<PluginInfo>>()),
        Route::get("/v1/plugin-help", to_service(Each, service, names), "Lists the names of the plugins")
            .returns(Content::json::<Vec<String>>()),
        Route::get("/v1/plugin-help/{name}", to_service(Each, service, help), "Explains the config of a plugin")
            .returns(Content::json::<PluginHelp>()),
        Route::put(of_version, to_service(Plugin(Write), service, push).limit(MAX_COMPONENT), "Adds a plugin")
            .takes(COMPONENT)
            .returns(Content::json::<PluginInfo>()),
        Route::delete(
            of_version,
            to_service(Plugin(Delete), service, delete_plugin),
            "Deletes a plugin that no topic uses",
        )
        .query::<ExpectQuery>(),
        Route::put(of_hash, to_service(Upload, service, store_component).limit(MAX_COMPONENT), "Uploads a component")
            .takes(COMPONENT),
        Route::get(of_hash, to_service(Each, service, component), "Downloads a component").returns(COMPONENT),
    ]
}

async fn plugins(service: Arc<PluginService>, call: Call) -> Answer {
    Ok(paged(&service.list(&call.caller, &call.page_query()?)?))
}

async fn names(service: Arc<PluginService>, call: Call) -> Answer {
    Ok(json(&service.names_with_help(&call.caller)?))
}

async fn help(service: Arc<PluginService>, call: Call) -> Answer {
    Ok(json(&within_limit(service.help(&call.caller, call.name()).boxed()).await?))
}

async fn push(service: Arc<PluginService>, call: Call) -> Answer {
    let (version, component) = (call.segment("version"), call.bytes().await?);
    Ok(json(&within_limit(service.push(&call.caller, call.name(), version, component).boxed()).await?))
}

async fn delete_plugin(service: Arc<PluginService>, call: Call) -> Answer {
    let expected = call.query()?;
    service.delete_plugin(&call.caller, call.name(), call.segment("version"), &expected).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn store_component(service: Arc<PluginService>, call: Call) -> Answer {
    // A client that is still sending the component would miss the error.
    let component = call.bytes().await;
    within_limit(service.store_component(&call.caller, hash(&call)?, component?).boxed()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn component(service: Arc<PluginService>, call: Call) -> Answer {
    Ok(service.component(&call.caller, hash(&call)?).await?.into_response())
}

fn hash(call: &Call) -> Result<ContentHash, ApiError> {
    let hash = call.segment("hash").parse::<ContentHash>();
    hash.map_err(|error| ApiError::new(ErrorKind::InvalidRequest, Message::of(&error)))
}
