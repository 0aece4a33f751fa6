//! The route of redrives.

use crate::RedriveService;
use millrace_access::Operation::Read;
use millrace_api::{RedriveReport, RedriveRequest};
use millrace_http::Rule::Topic;
use millrace_http::{Answer, Call, Content, Route, json, to_service};
use std::sync::Arc;

impl RedriveService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::post(
                "/v1/topics/{name}/redrive",
                to_service(Topic(Read), self, redrive),
                "Sends dead letters back, or discards them",
            )
            .takes(Content::json::<RedriveRequest>())
            .returns(Content::json::<RedriveReport>()),
        ]
    }
}

async fn redrive(service: Arc<RedriveService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&service.run(&call.caller, call.name(), request).await?))
}
