//! The route that lists the Iceberg tables of connectors.

use crate::call::{Call, paged, to};
use crate::routes::Answer;
use crate::rule::Rule::Each;
use crate::table::{Content, Route};
use axum::http::{Method, header};
use millrace_api::{IcebergTableFilter, IcebergTableInfo, PageQuery};
use millrace_control::{CatalogLogin, NodeCatalog};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/iceberg-tables", to(Each, list), "Lists the Iceberg tables that connectors write")
            .query::<PageQuery>()
            .query::<IcebergTableFilter>()
            .returns(Content::json::<Vec<IcebergTableInfo>>()),
    ]
}

async fn list(call: Call) -> Answer {
    let (filter, page, catalog) = (call.query()?, call.query()?, node_catalog(&call));
    Ok(paged(&call.control().connectors.iceberg_tables(&call.caller, (&filter, &page), &catalog).await?))
}

/// A reader is told to reach the catalog in the way in which this request has come.
fn node_catalog(call: &Call) -> NodeCatalog {
    let (admission, headers) = (&call.context.admission, call.headers());
    let scheme = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.split(' ').next());
    let login = match (&call.context.login, &admission.token) {
        (None, None) => CatalogLogin::None,
        (Some(_), _) if !scheme.is_some_and(|it| it.eq_ignore_ascii_case("bearer")) => CatalogLogin::Password,
        _ => CatalogLogin::Token,
    };
    NodeCatalog { uri: format!("{}/iceberg", admission.own_origin(headers).unwrap_or_default()), login }
}
