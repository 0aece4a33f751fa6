//! The routes with which workers receive and acknowledge the jobs of a queue.

use super::read::held_json;
use crate::RecordService;
use millrace_access::Operation::Read;
use millrace_api::{
    ErrorKind, ReceiptFault, ReceiptsAnswer, ReceiptsFailure, ReceiptsRequest, ReceiveAnswer, ReceiveRequest,
    ReleaseRequest,
};
use millrace_http::Rule::Topic;
use millrace_http::{Answer, ApiError, Call, Content, Route, StatusCode, failure, json, to_service, with_messages};
use millrace_model::{Message, message};
use millrace_protocol::jobs::JobAction;
use std::sync::Arc;

const RECEIVE: &str = "/v1/topics/{name}/queues/{group}/receive";
const ACCEPT: &str = "/v1/topics/{name}/queues/{group}/accept";
const RELEASE: &str = "/v1/topics/{name}/queues/{group}/release";
const REJECT: &str = "/v1/topics/{name}/queues/{group}/reject";
const RENEW: &str = "/v1/topics/{name}/queues/{group}/renew";

pub(super) fn routes(service: &Arc<RecordService>) -> Vec<Route> {
    let for_receipts = |path, endpoint, summary| {
        Route::post(path, endpoint, summary)
            .returns(Content::json::<ReceiptsAnswer>())
            .answers(StatusCode::CONFLICT, Content::json::<ReceiptsFailure>())
            .answers(StatusCode::SERVICE_UNAVAILABLE, Content::json::<ReceiptsFailure>())
    };
    let plain = Content::json::<ReceiptsRequest>();
    let delayed = Content::json::<ReleaseRequest>();
    vec![
        Route::post(RECEIVE, to_service(Topic(Read), service, receive), "Waits for jobs, and locks them")
            .takes(Content::json::<ReceiveRequest>())
            .returns(Content::json::<ReceiveAnswer>()),
        for_receipts(ACCEPT, to_service(Topic(Read), service, accept), "Marks jobs as done").takes(plain),
        for_receipts(RELEASE, to_service(Topic(Read), service, release), "Has jobs delivered again").takes(delayed),
        for_receipts(REJECT, to_service(Topic(Read), service, reject), "Gives jobs up").takes(plain),
        for_receipts(RENEW, to_service(Topic(Read), service, renew), "Restarts the locks of jobs").takes(plain),
    ]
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
    // The body has the reason as it is in `failed`, too.
    let error = message!(
        "{} of {} receipts have failed, and any others have taken effect; {advice}. At index {}: {}",
        failed.len(),
        receipts.len(),
        example.index,
        Message::own(example.reason.clone()),
        advice = Message::from(advice)
    );
    let answer = ReceiptsFailure { error, kind, failed };
    Ok(with_messages(failure(kind, &answer), vec![answer.error]))
}
