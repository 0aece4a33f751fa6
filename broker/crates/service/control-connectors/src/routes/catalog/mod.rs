//! The reading half of Iceberg's REST catalog, below `/iceberg`.
//!
//! The warehouse `millrace`, which is the default, has all tables. Any other one is the name of a connector. The prefix of the
//! further paths carries that choice.

mod bodies;

use crate::CatalogService;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bodies::{
    IcebergConfig, IcebergIdentifier, IcebergIdentifiers, IcebergLoadResult, IcebergNamespace, IcebergNamespaces,
};
use millrace_http::Rule::Each;
use millrace_http::iceberg_catalog::{ROOT, RestError};
use millrace_http::{
    Api, Call, Content, IntoResponse, Method, Parameter, Response, Route, StatusCode, header, json, to_service,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

type Answer<T = Response> = Result<T, RestError>;

const NAMESPACES: &str = "/iceberg/v1/{prefix}/namespaces";
const NAMESPACE: &str = "/iceberg/v1/{prefix}/namespaces/{namespace}";
const TABLES: &str = "/iceberg/v1/{prefix}/namespaces/{namespace}/tables";
const TABLE: &str = "/iceberg/v1/{prefix}/namespaces/{namespace}/tables/{table}";
/// The warehouse with all tables, and its prefix. That of a connector is its name in base64, which no client encodes again.
const ALL: &str = "millrace";
impl CatalogService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let warehouse = Parameter::of::<String>("warehouse", "The name of a connector, or `millrace` for all of them.");
        let parent = Parameter::of::<String>("parent", "The namespace whose children are listed.");
        let all = [
            Route::get(
                "/iceberg/v1/config",
                to_service(Each, self, config),
                "Returns the prefix and the routes of the catalog",
            )
            .parameters([warehouse])
            .returns(Content::json::<IcebergConfig>()),
            Route::get(NAMESPACES, to_service(Each, self, namespaces), "Lists the namespaces of Iceberg tables")
                .parameters([parent])
                .returns(Content::json::<IcebergNamespaces>()),
            Route::get(NAMESPACE, to_service(Each, self, namespace), "Shows that a namespace exists")
                .returns(Content::json::<IcebergNamespace>()),
            Route::get(TABLES, to_service(Each, self, tables), "Lists the tables of a namespace")
                .returns(Content::json::<IcebergIdentifiers>()),
            Route::get(TABLE, to_service(Each, self, table), "Returns the metadata of a table")
                .returns(Content::json::<IcebergLoadResult>()),
        ];
        all.into_iter().map(|route| route.of(Api::Iceberg)).collect()
    }
}

fn no_warehouse() -> RestError {
    let reason = "the warehouse must be millrace, or the name of an Iceberg connector without catalog.uri whose topics you may read";
    RestError::missing("NoSuchWarehouseException", reason.to_owned())
}

/// Returns the connector to which the prefix narrows the catalog.
fn connector(call: &Call) -> Answer<Option<String>> {
    let decoded = |prefix: &str| String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(prefix).ok()?).ok();
    Some(call.segment("prefix")).filter(|it| *it != ALL).map(|it| decoded(it).ok_or_else(no_warehouse)).transpose()
}

/// No level has a dot or a percent sign. Some clients write the separator as a dot, or encode it twice.
fn levels(text: &str) -> Vec<String> {
    text.replace("%1F", ".").split(['\x1f', '.']).map(str::to_owned).collect()
}

/// Returns the levels of a namespace that exists.
fn existing(service: &CatalogService, call: &Call, text: &str) -> Answer<Vec<String>> {
    let (all, levels) = (service.namespaces(&call.caller, connector(call)?.as_deref()), levels(text));
    let reason = format!("the namespace {:.300} has no table whose topics you may read", levels.join("."));
    all.contains(&levels).then_some(levels).ok_or_else(|| RestError::missing("NoSuchNamespaceException", reason))
}

/// A client asks with HEAD whether something exists, and expects 204.
fn found(call: &Call, response: Response) -> Response {
    if call.method() == Method::HEAD { StatusCode::NO_CONTENT.into_response() } else { response }
}

async fn config(service: Arc<CatalogService>, call: Call) -> Answer {
    let only = call.parameter("warehouse").pop().filter(|name| !name.is_empty() && name != ALL);
    if only.is_some() && service.namespaces(&call.caller, only.as_deref()).is_empty() {
        return Err(no_warehouse());
    }
    let prefix = only.map_or_else(|| ALL.to_owned(), |name| BASE64_URL_SAFE_NO_PAD.encode(name));
    let served = [
        ("GET", NAMESPACES),
        ("GET", NAMESPACE),
        ("HEAD", NAMESPACE),
        ("GET", TABLES),
        ("GET", TABLE),
        ("HEAD", TABLE),
    ];
    Ok(json(&IcebergConfig {
        defaults: BTreeMap::new(),
        overrides: [("prefix".to_owned(), prefix)].into(),
        endpoints: served.map(|(method, path)| format!("{method} {}", path.trim_start_matches(ROOT))).into(),
    }))
}

async fn namespaces(service: Arc<CatalogService>, call: Call) -> Answer {
    let parent = call.parameter("parent").pop().filter(|text| !text.is_empty());
    let parent = parent.map(|text| existing(&service, &call, &text)).transpose()?.unwrap_or_default();
    let all = service.namespaces(&call.caller, connector(&call)?.as_deref());
    let children = all.into_iter().filter(|levels| levels.len() == parent.len() + 1 && levels.starts_with(&parent));
    Ok(json(&IcebergNamespaces { namespaces: children.collect() }))
}

async fn namespace(service: Arc<CatalogService>, call: Call) -> Answer {
    let namespace = existing(&service, &call, call.segment("namespace"))?;
    Ok(found(&call, json(&IcebergNamespace { namespace, properties: BTreeMap::new() })))
}

async fn tables(service: Arc<CatalogService>, call: Call) -> Answer {
    let (only, namespace) = (connector(&call)?, existing(&service, &call, call.segment("namespace"))?);
    let names = service.tables(&call.caller, only.as_deref(), &namespace).await;
    let all =
        names.iter().map(|table| IcebergIdentifier { namespace: namespace.clone(), name: table.name().to_owned() });
    Ok(json(&IcebergIdentifiers { identifiers: all.collect() }))
}

async fn table(service: Arc<CatalogService>, call: Call) -> Answer {
    let (only, namespace, name) = (connector(&call)?, levels(call.segment("namespace")), call.segment("table"));
    let Some(entry) = service.load(&call.caller, only.as_deref(), (&namespace, name)).await? else {
        let reason = format!(
            "there is no table {:.300}.{name:.300} whose topics you may read; a connector creates its table for the first record",
            namespace.join(".")
        );
        return Err(RestError::missing("NoSuchTableException", reason));
    };
    // The metadata can have megabytes, and was encoded on another thread.
    let head = format!(r#"{{"config":{{}},"metadata-location":{},"metadata":"#, Value::from(entry.metadata_location));
    let body = [head.as_bytes(), &entry.metadata, b"}"].concat();
    Ok(found(&call, ([(header::CONTENT_TYPE, "application/json")], body).into_response()))
}
