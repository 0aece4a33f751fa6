//! The routes that show the whole cluster at work.

use crate::ClusterService;
use millrace_access::Operation::{Describe, DescribeConfigs};
use millrace_api::{BrokerConfigsQuery, ConfigInfo, Flow, FlowQuery, Overview};
use millrace_http::Rule::{Cluster, Each};
use millrace_http::{Answer, Call, Content, Route, json, to_service};
use std::sync::Arc;

pub(super) fn routes(service: &Arc<ClusterService>) -> Vec<Route> {
    vec![
        Route::get(
            "/v1/overview",
            to_service(Cluster(Describe), service, overview),
            "Shows the nodes, the lag and the moves",
        )
        .returns(Content::json::<Overview>()),
        Route::get("/v1/flow", to_service(Each, service, flow), "Shows the flow of records as a graph")
            .query::<FlowQuery>()
            .returns(Content::json::<Flow>()),
        Route::get(
            "/v1/broker-configs",
            to_service(Cluster(DescribeConfigs), service, configs),
            "Lists a broker's configs",
        )
        .query::<BrokerConfigsQuery>()
        .returns(Content::json::<Vec<ConfigInfo>>()),
    ]
}

async fn overview(service: Arc<ClusterService>, call: Call) -> Answer {
    Ok(json(&*service.overview(&call.caller).await?))
}

async fn flow(service: Arc<ClusterService>, call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&service.flow(&call.caller, &query).await?))
}

async fn configs(service: Arc<ClusterService>, call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&service.broker_configs(&call.caller, query).await?))
}
