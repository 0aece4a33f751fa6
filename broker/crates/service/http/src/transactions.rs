//! The routes for transactions.

use crate::call::{Call, json, to};
use crate::error::ApiError;
use crate::routes::Answer;
use crate::rule::Rule::{Cluster, Each, Topic, Transaction};
use crate::table::{Content, Route};
use crate::topics::partial;
use axum::http::Method;
use millrace_access::Operation::{Alter, Describe, Write};
use millrace_api::{AbortAnswer, AbortRequest, ErrorKind, OpenTransaction, PageQuery, TransactionInfo};

pub(crate) fn routes() -> Vec<Route> {
    let (one, by_id, by_producer) =
        ("/v1/transactions/{name}", "/v1/transactions/{name}/abort", "/v1/producers/{name}/abort");
    vec![
        Route::new(Method::GET, "/v1/transactions", to(Each, list), "Lists the unfinished transactions")
            .query::<PageQuery>()
            .partial()
            .returns(Content::json::<Vec<TransactionInfo>>()),
        Route::new(Method::GET, one, to(Transaction(Describe), describe), "Describes a transaction")
            .returns(Content::json::<TransactionInfo>()),
        Route::new(Method::POST, by_id, to(Transaction(Write), abort), "Aborts a transaction")
            .takes(Content::json::<AbortRequest>())
            .returns(Content::json::<AbortAnswer>()),
        Route::new(Method::POST, by_producer, to(Cluster(Alter), abort_hanging), "Aborts a hanging transaction")
            .takes(Content::json::<AbortRequest>())
            .returns(Content::json::<AbortAnswer>()),
        Route::new(
            Method::GET,
            "/v1/topics/{name}/transactions",
            to(Topic(Describe), of_topic),
            "Lists the open transactions that hold back the partitions of a topic",
        )
        .returns(Content::json::<Vec<OpenTransaction>>()),
    ]
}

async fn list(call: Call) -> Answer {
    let page = call.query()?;
    Ok(partial(&call.control().transactions.list(&call.caller, &page).await?))
}

async fn describe(call: Call) -> Answer {
    Ok(json(&call.control().transactions.describe(&call.caller, call.name()).await?))
}

async fn abort(call: Call) -> Answer {
    let AbortRequest { dry_run } = call.json().await?;
    Ok(json(&call.control().transactions.abort(&call.caller, call.name(), dry_run).await?))
}

async fn abort_hanging(call: Call) -> Answer {
    let AbortRequest { dry_run } = call.json().await?;
    let Ok(producer_id) = call.name().parse() else {
        return Err(ApiError::new(ErrorKind::NotFound, "there is no such producer, because a producer id is a number"));
    };
    Ok(json(&call.control().transactions.abort_hanging(&call.caller, producer_id, dry_run).await?))
}

async fn of_topic(call: Call) -> Answer {
    Ok(json(&call.control().transactions.of_topic(&call.caller, call.name()).await?))
}
