//! Millrace's own request to the leader of partitions: takes, awaits or acknowledges jobs for a worker of an HTTP port.
//! Only nodes get it served, and its caller is the worker.

use super::wire::{self, invalid, refusal};
use crate::api::RequestContext;
use crate::api::errors::Refusal;
use futures::future::join_all;
use millrace_access::Operation;
use millrace_model::{Offset, TopicId, TopicPartition, duration_of};
use millrace_protocol::jobs::{JobAction, JobRecords, JobsRequest, JobsResponse, ReceiptError};
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_share::{Delivered, JobVerdict, QueueError, StateKey};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(in crate::api) async fn handle(cx: RequestContext, request: JobsRequest) -> JobsResponse {
    let response = JobsResponse::default();
    serve(&cx, &request)
        .await
        .unwrap_or_else(|(code, message)| response.with_error_code(code.code()).with_error_message(message))
}

async fn serve(cx: &RequestContext, request: &JobsRequest) -> Result<JobsResponse, Refusal> {
    let action = JobAction::from_code(request.action).ok_or_else(|| invalid("The action is unknown."))?;
    let group = Arc::<str>::from(request.group_id.as_str());
    let partitions = Vec::from_iter(request.partitions.iter().map(|index| wire::partition(request.topic_id, *index)));
    // Jobs that were not sent must also return if the worker has lost its rights meanwhile.
    if action != JobAction::Withdraw {
        confirm_acls(cx).await?;
        cx.admit_to_share_group(Operation::Read, &group)?;
        let image = cx.server.cluster.image();
        let of_receipts = request.receipts.iter().map(|it| wire::partition(request.topic_id, it.partition));
        // All partitions of a topic have the same rights, and the queues check that they exist.
        if let Some(at) = partitions.iter().copied().chain(of_receipts).next() {
            cx.check_shared(&image, at)?;
        }
    }
    let verdict = match action {
        JobAction::Take => return take(cx, request, (&group, &partitions)).await,
        JobAction::Watch => return watch(cx, request, (&group, &partitions)).await,
        JobAction::Accept => JobVerdict::Accept,
        JobAction::Release => JobVerdict::Release(Some(request.time_ms).filter(|delay| *delay >= 0)),
        JobAction::Reject => JobVerdict::Reject,
        JobAction::Renew => JobVerdict::Renew,
        JobAction::Withdraw => JobVerdict::Withdraw,
    };
    Ok(JobsResponse::default().with_errors(judge(cx, request, &group, verdict).await))
}

/// Fails if this node may have missed a change of the ACLs. The worker's node cannot know that.
async fn confirm_acls(cx: &RequestContext) -> Result<(), Refusal> {
    if cx.server.doubts_acls(&cx.caller) {
        let brokers = Vec::from_iter(cx.server.cluster.image().brokers().map(|broker| broker.id()));
        if !cx.server.cluster.confirm_unreplaced(&brokers).await {
            let reason = "the leader hears from no controller, so its ACLs may be outdated";
            return Err((ErrorCode::NotLeaderOrFollower, Some(StrBytes::from_static_str(reason))));
        }
    }
    Ok(())
}

async fn take(
    cx: &RequestContext,
    request: &JobsRequest,
    queues: (&Arc<str>, &[TopicPartition]),
) -> Result<JobsResponse, Refusal> {
    let charge = |bytes: usize| {
        let pause = cx.server.charge_jobs(&cx.caller, &request.client_id, bytes);
        i64::try_from(pause.as_micros().div_ceil(1000)).unwrap_or(i64::MAX)
    };
    let response = JobsResponse::default().with_lock_ms(cx.lock_ms(&cx.server.cluster.image(), queues.0));
    let throttled_ms = charge(0);
    if throttled_ms > 0 {
        return Ok(response.with_throttled_ms(throttled_ms));
    }
    let (max_jobs, mut partitions, mut failure) = (u32::try_from(request.max_jobs).unwrap_or(0), Vec::new(), None);
    for (at, outcome) in cx.server.queues.take_jobs(queues, (&cx.caller, request.lease), max_jobs).await {
        match outcome {
            Ok(delivered) => partitions.push(records(at, delivered)),
            Err(error) => failure = Some(error),
        }
    }
    if partitions.is_empty() {
        return failure.map_or(Ok(response), |error| Err(refusal(error)));
    }
    cx.server.audit_read(&cx.caller, "ShareFetch", TopicId::new(request.topic_id));
    let throttled_ms = charge(partitions.iter().map(|it| it.records.len()).sum());
    Ok(response.with_throttled_ms(throttled_ms).with_partitions(partitions))
}

fn records(at: TopicPartition, Delivered { records, acquired }: Delivered) -> JobRecords {
    let acquired = acquired.into_iter().map(wire::acquired);
    JobRecords { partition: at.partition.get(), records, acquired: acquired.collect() }
}

async fn watch(
    cx: &RequestContext,
    request: &JobsRequest,
    queues: (&Arc<str>, &[TopicPartition]),
) -> Result<JobsResponse, Refusal> {
    let max_wait = duration_of(request.time_ms);
    let pause = cx.server.charge_jobs(&cx.caller, &request.client_id, 0);
    if pause.is_zero() {
        cx.server.queues.await_jobs(queues, &cx.caller, max_wait).await.map_err(refusal)?;
    } else {
        tokio::time::sleep(pause.min(max_wait)).await;
    }
    Ok(JobsResponse::default())
}

/// Applies a verdict to all receipts. Returns those that have failed, when the others are stored.
async fn judge(cx: &RequestContext, request: &JobsRequest, group: &Arc<str>, verdict: JobVerdict) -> Vec<ReceiptError> {
    let mut by_partition = BTreeMap::<i32, (Vec<i32>, Vec<(Offset, i64)>)>::new();
    for (index, receipt) in (0..).zip(&request.receipts) {
        let (indexes, receipts) = by_partition.entry(receipt.partition).or_default();
        indexes.push(index);
        receipts.push((Offset::new(receipt.offset), receipt.lease));
    }
    let mut storing = Vec::new();
    for (partition, (indexes, receipts)) in by_partition {
        let key = StateKey { group: Arc::clone(group), at: wire::partition(request.topic_id, partition) };
        let judged = cx.server.queues.judge_jobs(&key, &cx.caller, &receipts, verdict);
        storing.push(async move {
            let (results, stored) = match judged {
                Ok((results, stored)) => (results, stored.await),
                Err(error) => (vec![Ok(()); indexes.len()], Err(error)),
            };
            let errors = results.into_iter().map(|result| result.and_then(|()| stored.clone()).err());
            Vec::from_iter(indexes.into_iter().zip(errors).filter_map(|(index, error)| Some(failed(index, error?))))
        });
    }
    join_all(storing).await.into_iter().flatten().collect()
}

fn failed(index: i32, error: QueueError) -> ReceiptError {
    let (code, error_message) = refusal(error);
    ReceiptError { index, error_code: code.code(), error_message }
}
