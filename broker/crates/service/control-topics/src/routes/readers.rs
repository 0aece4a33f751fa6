//! The route that lists the readers of a topic.

use crate::ReaderService;
use millrace_access::Operation::Describe;
use millrace_api::{PageQuery, TopicReader};
use millrace_http::Rule::Topic;
use millrace_http::{Answer, Call, Content, Route, partial, to_service};
use std::sync::Arc;

impl ReaderService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::get(
                "/v1/topics/{name}/readers",
                to_service(Topic(Describe), self, readers),
                "Lists the readers of a topic",
            )
            .query::<PageQuery>()
            .partial()
            .returns(Content::json::<Vec<TopicReader>>()),
        ]
    }
}

async fn readers(service: Arc<ReaderService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(partial(&service.of_topic(&call.caller, call.name(), &page).await?))
}
