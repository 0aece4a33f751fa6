//! The routes that Confluent's API lacks: the schemas of a topic, and the import.

use crate::SchemaService;
use millrace_access::Operation::{Alter, Describe};
use millrace_api::SchemaQuery;
use millrace_http::Rule::{Cluster, Each, Topic};
use millrace_http::{Answer, Call, Content, Route, json, to_service};
use millrace_registry::{ImportAnswer, ImportRequest, SchemaAnswer};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn routes(service: &Arc<SchemaService>) -> Vec<Route> {
    vec![
        Route::get(
            "/v1/topics/{name}/formats",
            to_service(Topic(Describe), service, formats),
            "Returns the configs that name a topic's schemas",
        )
        .returns(Content::json::<BTreeMap<String, String>>()),
        Route::get(
            "/v1/topics/{name}/schema",
            to_service(Each, service, topic_schema),
            "Returns a schema from the registry of a topic",
        )
        .query::<SchemaQuery>()
        .returns(Content::json::<Option<SchemaAnswer>>()),
        Route::post(
            "/v1/schemas/import",
            to_service(Cluster(Alter), service, import_schemas),
            "Imports a schema registry",
        )
        .takes(Content::json::<ImportRequest>())
        .returns(Content::json::<ImportAnswer>()),
    ]
}

async fn formats(service: Arc<SchemaService>, call: Call) -> Answer {
    Ok(json(&service.formats(&call.caller, call.name())?))
}

async fn topic_schema(service: Arc<SchemaService>, call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&service.topic_schema(&call.caller, call.name(), &query).await?))
}

async fn import_schemas(service: Arc<SchemaService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&service.import_schemas(&call.caller, request).await?))
}
