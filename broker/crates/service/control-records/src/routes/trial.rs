//! The route of trials.

use super::read::held_json;
use crate::TrialService;
use millrace_access::Operation::AlterConfigs;
use millrace_api::{TrialAnswer, TrialRequest};
use millrace_http::Rule::Topic;
use millrace_http::{Answer, Call, Content, Route, to_service};
use std::sync::Arc;

impl TrialService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::post(
                "/v1/topics/{name}/trial",
                to_service(Topic(AlterConfigs), self, trial),
                "Tries a file's plugins",
            )
            .takes(Content::json::<TrialRequest>())
            .returns(Content::json::<TrialAnswer>()),
        ]
    }
}

async fn trial(service: Arc<TrialService>, call: Call) -> Answer {
    let request = call.json().await?;
    held_json(&service.records, &service.run(&call.caller, call.name(), &request).await?)
}
