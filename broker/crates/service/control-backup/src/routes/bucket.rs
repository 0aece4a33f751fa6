//! The routes for the cluster's bucket.

use crate::BucketService;
use millrace_access::Operation::{Alter, Describe};
use millrace_api::BucketStatus;
use millrace_http::Rule::Cluster;
use millrace_http::{Answer, Call, Content, IntoResponse, Route, StatusCode, json, to_service};
use std::sync::Arc;

impl BucketService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::get(
                "/v1/bucket",
                to_service(Cluster(Describe), self, bucket),
                "Describes the bucket and its last backup",
            )
            .returns(Content::json::<BucketStatus>()),
            Route::delete(
                "/v1/bucket",
                to_service(Cluster(Alter), self, detach_bucket),
                "Gives up a bucket that no node has",
            ),
        ]
    }
}

async fn bucket(service: Arc<BucketService>, call: Call) -> Answer {
    Ok(json(&service.bucket(&call.caller).await?))
}

async fn detach_bucket(service: Arc<BucketService>, call: Call) -> Answer {
    service.detach_bucket(&call.caller).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
