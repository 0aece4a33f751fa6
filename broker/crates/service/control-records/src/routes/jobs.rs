//! The routes with which workers receive and acknowledge the jobs of a queue.

use super::read::held_json;
use crate::RecordService;
use millrace_access::Operation::Read;
use millrace_api::{
    ErrorKind, ReceiptFault, ReceiptsAnswer, ReceiptsFailure, ReceiptsRequest, ReceiveAnswer, ReceiveRequest,
    ReleaseRequest,
};
use millrace_http::Rule::Topic;
use millrace_http::{Answer, ApiError, Call, Content, Method, Route, StatusCode, failure, json, to_service};
use millrace_protocol::jobs::JobAction;
use std::sync::Arc;

pub(super) fn routes(service: &Arc<RecordService>) -> Vec<Route> {
    let path = "/v1/topics/{name}/queues/{group}/receive";
    let receiving =
        Route::new(Method::POST, path, to_service(Topic(Read), service, receive), "Waits for jobs, and locks them")
            .takes(Content::json::<ReceiveRequest>())
            .returns(Content::json::<ReceiveAnswer>());
    let plain = Content::json::<ReceiptsRequest>();
    let delayed = Content::json::<ReleaseRequest>();
    let others = [
        (
            "/v1/topics/{name}/queues/{group}/accept",
            to_service(Topic(Read), service, accept),
            plain,
            "Marks jobs as done",
        ),
        (
            "/v1/topics/{name}/queues/{group}/release",
            to_service(Topic(Read), service, release),
            delayed,
            "Has jobs delivered again",
        ),
        ("/v1/topics/{name}/queues/{group}/reject", to_service(Topic(Read), service, reject), plain, "Gives jobs up"),
        (
            "/v1/topics/{name}/queues/{group}/renew",
            to_service(Topic(Read), service, renew),
            plain,
            "Restarts the locks of jobs",
        ),
    ];
    let others = others.into_iter().map(|(path, endpoint, body, summary)| {
        Route::new(Method::POST, path, endpoint, summary)
            .takes(body)
            .returns(Content::json::<ReceiptsAnswer>())
            .answers(StatusCode::CONFLICT, Content::json::<ReceiptsFailure>())
            .answers(StatusCode::SERVICE_UNAVAILABLE, Content::json::<ReceiptsFailure>())
    });
    std::iter::once(receiving).chain(others).collect()
}

/// The server drops this future if the client closes its connection.
async fn receive(service: Arc<RecordService>, call: Call) -> Answer {
    let request = call.json().await?;
    let port = call.lasting();
    let names = (call.name(), call.segment("group"));
    let received = tokio::select! {
        biased;
        received = service.receive_jobs(&call.caller, names, request) => received?,
        () = port.stopped() => return Err(ApiError::new(ErrorKind::Unavailable, "the node stops; ask another node")),
    };
    let response = held_json(&service, &received.answer)?;
    received.mark_sent();
    Ok(response)
}

async fn accept(service: Arc<RecordService>, call: Call) -> Answer {
    without_delay(&service, call, JobAction::Accept).await
}

async fn reject(service: Arc<RecordService>, call: Call) -> Answer {
    without_delay(&service, call, JobAction::Reject).await
}

async fn renew(service: Arc<RecordService>, call: Call) -> Answer {
    without_delay(&service, call, JobAction::Renew).await
}

async fn release(service: Arc<RecordService>, call: Call) -> Answer {
    let ReleaseRequest { receipts, delay_ms } = call.json().await?;
    acknowledge(&service, &call, (JobAction::Release, delay_ms), &receipts).await
}

async fn without_delay(service: &Arc<RecordService>, call: Call, action: JobAction) -> Answer {
    let ReceiptsRequest { receipts } = call.json().await?;
    acknowledge(service, &call, (action, None), &receipts).await
}

/// The status is 200 only if all receipts have taken effect, so that no worker overlooks one that has failed.
async fn acknowledge(
    service: &Arc<RecordService>,
    call: &Call,
    action: (JobAction, Option<u32>),
    receipts: &[String],
) -> Answer {
    let names = (call.name(), call.segment("group"));
    let failed = service.acknowledge_jobs(&call.caller, names, action, receipts).await?;
    let (kind, example, advice) = match (failed.iter().find(|it| it.code == ReceiptFault::Unavailable), failed.first())
    {
        (Some(first), _) => (ErrorKind::Unavailable, first, "send those with the code `unavailable` again"),
        (None, Some(first)) => (ErrorKind::Conflict, first, "the failed ones have changed nothing"),
        (None, None) => return Ok(json(&ReceiptsAnswer { acknowledged: receipts.len() })),
    };
    let error = format!(
        "{} of {} receipts have failed, and any others have taken effect; {advice}. At index {}: {}",
        failed.len(),
        receipts.len(),
        example.index,
        example.reason
    );
    Ok(failure(kind, &ReceiptsFailure { error, kind, failed }))
}
