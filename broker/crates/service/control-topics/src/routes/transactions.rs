//! The routes for transactions.

use crate::TransactionService;
use millrace_access::Operation::{Alter, Describe, Write};
use millrace_api::{AbortAnswer, AbortRequest, ErrorKind, ExpectQuery, OpenTransaction, PageQuery, TransactionInfo};
use millrace_http::Rule::{Cluster, Each, Topic, Transaction};
use millrace_http::{Answer, ApiError, Call, Content, Route, json, partial, to_service};
use std::sync::Arc;

impl TransactionService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let (one, by_id, by_producer) =
            ("/v1/transactions/{name}", "/v1/transactions/{name}/abort", "/v1/producers/{name}/abort");
        vec![
            Route::get("/v1/transactions", to_service(Each, self, list), "Lists the unfinished transactions")
                .query::<PageQuery>()
                .partial()
                .returns(Content::json::<Vec<TransactionInfo>>()),
            Route::get(one, to_service(Transaction(Describe), self, describe), "Describes a transaction")
                .returns(Content::json::<TransactionInfo>()),
            Route::post(by_id, to_service(Transaction(Write), self, abort), "Aborts a transaction")
                .takes(Content::json::<AbortRequest>())
                .returns(Content::json::<AbortAnswer>()),
            Route::post(by_producer, to_service(Cluster(Alter), self, abort_hanging), "Aborts a hanging transaction")
                .query::<ExpectQuery>()
                .takes(Content::json::<AbortRequest>())
                .returns(Content::json::<AbortAnswer>()),
            Route::get(
                "/v1/topics/{name}/transactions",
                to_service(Topic(Describe), self, of_topic),
                "Lists the open transactions that hold back the partitions of a topic",
            )
            .returns(Content::json::<Vec<OpenTransaction>>()),
        ]
    }
}

async fn list(service: Arc<TransactionService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(partial(&service.list(&call.caller, &page).await?))
}

async fn describe(service: Arc<TransactionService>, call: Call) -> Answer {
    Ok(json(&service.describe(&call.caller, call.name()).await?))
}

async fn abort(service: Arc<TransactionService>, call: Call) -> Answer {
    let request = call.json().await?;
    Ok(json(&service.abort(&call.caller, call.name(), request).await?))
}

async fn abort_hanging(service: Arc<TransactionService>, call: Call) -> Answer {
    let expected = call.query()?;
    let AbortRequest { dry_run, expect } = call.json().await?;
    if expect.is_some() {
        let reason = "a hanging transaction has no start; give the `revision` of a dry run as the parameter `expect`";
        return Err(ApiError::new(ErrorKind::InvalidRequest, reason));
    }
    let Ok(producer_id) = call.name().parse() else {
        return Err(ApiError::new(ErrorKind::NotFound, "there is no such producer, because a producer id is a number"));
    };
    Ok(json(&service.abort_hanging(&call.caller, producer_id, dry_run, &expected).await?))
}

async fn of_topic(service: Arc<TransactionService>, call: Call) -> Answer {
    Ok(json(&service.of_topic(&call.caller, call.name()).await?))
}
