//! The routes for connectors and their Iceberg tables. Most are those of Kafka Connect's REST API.
//!
//! Its messages have Kafka's words where these are of use, because scripts look for them.
//! `tests/connectors/rest-differences.md` lists the answers that differ.

mod bodies;
mod catalog;
mod connectors;
mod iceberg_tables;
mod logs;
mod plugins;

use crate::ConnectorService;
use millrace_http::connect::RestError;
use millrace_http::{Api, Response, Route};
use std::sync::Arc;

/// The result of a route of Kafka Connect's API.
type Answer<T = Response> = Result<T, RestError>;

impl ConnectorService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let of_connect = connectors::routes(self).into_iter().chain(plugins::routes(self));
        let own = logs::routes(self).into_iter().chain(iceberg_tables::routes(self));
        own.chain(of_connect.map(|route| route.of(Api::Connect))).collect()
    }
}
