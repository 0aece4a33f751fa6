//! The routes that show the whole cluster at work.

use crate::call::{Call, json, to};
use crate::routes::Answer;
use crate::rule::Rule::{Cluster, Each};
use crate::table::{Content, Route};
use axum::http::Method;
use millrace_access::Operation::{Describe, DescribeConfigs};
use millrace_api::{BrokerConfigsQuery, ConfigInfo, Flow, FlowQuery, Overview};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/v1/overview",
            to(Cluster(Describe), overview),
            "Shows the nodes, the lag and the moves",
        )
        .returns(Content::json::<Overview>()),
        Route::new(Method::GET, "/v1/flow", to(Each, flow), "Shows the flow of records as a graph")
            .query::<FlowQuery>()
            .returns(Content::json::<Flow>()),
        Route::new(
            Method::GET,
            "/v1/broker-configs",
            to(Cluster(DescribeConfigs), configs),
            "Lists a broker's configs",
        )
        .query::<BrokerConfigsQuery>()
        .returns(Content::json::<Vec<ConfigInfo>>()),
    ]
}

async fn overview(call: Call) -> Answer {
    Ok(json(&*call.control().cluster.overview(&call.caller).await?))
}

async fn flow(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().cluster.flow(&call.caller, &query).await?))
}

async fn configs(call: Call) -> Answer {
    let query = call.query()?;
    Ok(json(&call.control().cluster.broker_configs(&call.caller, query).await?))
}
