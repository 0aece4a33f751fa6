//! The route that restores a topic.

use crate::RestoreService;
use millrace_access::Operation::Alter;
use millrace_api::{RestoreTopicAnswer, RestoreTopicRequest};
use millrace_http::Rule::Cluster;
use millrace_http::{Answer, Call, Content, Route, json, to_service, with_messages};
use std::sync::Arc;

impl RestoreService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::post(
                "/v1/topics/{name}/restore",
                to_service(Cluster(Alter), self, restore),
                "Brings a deleted topic back from the bucket",
            )
            .takes(Content::json::<RestoreTopicRequest>())
            .returns(Content::json::<RestoreTopicAnswer>()),
        ]
    }
}

async fn restore(service: Arc<RestoreService>, call: Call) -> Answer {
    let request = call.json().await?;
    let answer = service.restore_topic(&call.caller, call.name(), request).await?;
    Ok(with_messages(json(&answer), answer.warnings))
}
