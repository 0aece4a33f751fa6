//! A worker's request for jobs: asks one leader after the other, and waits if none has any.

use super::member::{Member, RETRY_PAUSE};
use super::receipt::ReceiptFormat;
use super::{QueueAccess, ask, explain};
use crate::RecordService;
use crate::read::panicked;
use millrace_access::Caller;
use millrace_api::{ErrorKind, Job, ReceiveAnswer, ReceiveRequest};
use millrace_client::{Client, ClientError};
use millrace_control::requests::invalid;
use millrace_control::{ControlError, required};
use millrace_model::{IntoOrdered as _, Message, NodeId, message};
use millrace_protocol::jobs::{JobAction, JobReceipt, JobsRequest, JobsResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

/// Maximum number of jobs of a response.
const MAX_JOBS: i32 = 500;
/// How long a request waits by default, and at most.
const DEFAULT_WAIT_MS: u32 = 20_000;
const LONGEST_WAIT_MS: u32 = 30_000;

/// A response with jobs. They return to their queue if this is dropped before [`Self::mark_sent`].
#[derive(Debug, Default)]
pub struct ReceivedJobs {
    /// The response.
    pub answer: ReceiveAnswer,
    unsent: Option<UnsentJobs>,
}

impl ReceivedJobs {
    /// Leaves the locks to the worker.
    pub fn mark_sent(self) {
        if let Some(mut unsent) = self.unsent {
            unsent.request.receipts.clear();
        }
    }
}

/// Sends a request for the receipts that it still has when it is dropped.
#[derive(Debug)]
struct UnsentJobs {
    client: Client,
    leader: NodeId,
    request: JobsRequest,
}

impl UnsentJobs {
    /// Gives back the jobs that are not in the response.
    fn keep_only(&mut self, jobs: &[Job], action: JobAction) {
        if jobs.len() < self.request.receipts.len() {
            let kept = jobs.iter().map(|job| (job.record.partition, job.record.offset)).into_set();
            let others = self.request.receipts.extract_if(.., |it| !kept.contains(&(it.partition, it.offset)));
            let receipts = Vec::from_iter(others);
            let request = self.request.clone().with_action(action.code()).with_receipts(receipts);
            drop(Self { client: self.client.clone(), leader: self.leader, request });
        }
    }
}

impl Drop for UnsentJobs {
    fn drop(&mut self) {
        if !self.request.receipts.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            let client = self.client.clone();
            let leader = self.leader;
            let request = std::mem::take(&mut self.request);
            // If the leader does not get this, the locks expire.
            runtime.spawn(async move { drop(ask(&client, leader, &request).await) });
        }
    }
}

/// The result of asking all leaders once.
#[derive(Default)]
struct Round {
    received: ReceivedJobs,
    /// Why one of them has failed.
    failure: Option<Message>,
}

impl RecordService {
    /// Locks jobs of the queue that a group has on a topic. Returns as soon as there are any, or when the time is over.
    /// Dropping the future uses up no delivery.
    ///
    /// # Errors
    /// Fails if the request is invalid or the group is of another kind, or if there is no job and a leader fails.
    pub async fn receive_jobs(
        self: &Arc<Self>,
        caller: &Caller,
        names: (&str, &str),
        request: ReceiveRequest,
    ) -> Result<ReceivedJobs, ControlError> {
        let mut queue = self.queue(caller, names)?;
        let (max_jobs, wait) = limits(request)?;
        let member = self.members.of(&queue, &*required(&self.io)?.random);
        let deadline = Instant::now() + wait;
        let mut place = None;
        loop {
            member.attend(&queue).await?;
            let Round { received, failure } = self.ask_leaders(&queue, &member, (max_jobs, request)).await?;
            if !received.answer.jobs.is_empty() {
                return Ok(received);
            } else if Instant::now() >= deadline {
                let unavailable = |reason: Message| {
                    message!("no job was received, and not all partitions can be read now: {reason}; try again")
                };
                return failure.map_or(Ok(received), |reason| Err(ControlError::Unavailable(unavailable(reason))));
            }
            if place.is_none() {
                place = Some(self.members.place(&member)?);
            }
            let until = if failure.is_some() { deadline.min(Instant::now() + RETRY_PAUSE) } else { deadline };
            drop(timeout_at(until, member.await_jobs(&queue)).await);
            queue = self.queue(caller, names)?;
        }
    }

    /// Returns the jobs of the first leader that has some.
    async fn ask_leaders(
        self: &Arc<Self>,
        queue: &QueueAccess<'_>,
        member: &Member,
        (max_jobs, request): (i32, ReceiveRequest),
    ) -> Result<Round, ControlError> {
        let mut leaders = queue.leaders();
        let mut round = Round::default();
        let first = member.next_turn().checked_rem(leaders.len()).unwrap_or(0);
        leaders.rotate_left(first);
        for (leader, partitions) in leaders {
            let lease = required(&self.io)?.random.u64().cast_signed();
            let asked = queue.request(JobAction::Take).with_partitions(partitions).with_max_jobs(max_jobs);
            // The task goes on if the worker leaves, and its result then gives the jobs back.
            let taking = tokio::spawn(take(queue.client.clone(), leader, asked.with_lease(lease)));
            let (response, mut unsent) = match taking.await.map_err(|_| panicked())? {
                Ok(taken) => taken,
                Err(error) if error.lacks_right() => {
                    return Err(ControlError::Other { kind: ErrorKind::Forbidden, reason: Message::of(&error) });
                }
                Err(error) => {
                    round.failure = Some(explain(&error));
                    continue;
                }
            };
            let answer = &mut round.received.answer;
            answer.lock_ms = u64::try_from(response.lock_ms).unwrap_or(0);
            answer.throttled_ms = answer.throttled_ms.max(u64::try_from(response.throttled_ms).unwrap_or(0));
            if !response.partitions.is_empty() {
                answer.jobs = self.jobs_of(queue, (response, &mut unsent), lease, request).await?;
                round.received.unsent = Some(unsent);
                break;
            }
        }
        Ok(round)
    }

    /// Decodes the jobs of a response, and gives back those that are too many or cannot be read.
    async fn jobs_of(
        self: &Arc<Self>,
        queue: &QueueAccess<'_>,
        (response, unsent): (JobsResponse, &mut UnsentJobs),
        lease: i64,
        request: ReceiveRequest,
    ) -> Result<Vec<Job>, ControlError> {
        let source = (&queue.image, &queue.topic);
        let decoded = self.decode_jobs(queue.caller, source, response.partitions, request).await?;
        // The delivery of an unreadable record counts, as with a share consumer. Otherwise it would come back for ever.
        let action = if decoded.is_full() { JobAction::Withdraw } else { JobAction::Release };
        let format = ReceiptFormat::new(&queue.topic.name, queue.group);
        let jobs: Vec<_> = decoded
            .jobs
            .into_iter()
            .map(|(record, delivery)| {
                let receipt = format.write(&JobReceipt { partition: record.partition, offset: record.offset, lease });
                Job { receipt, delivery, record }
            })
            .collect();
        unsent.keep_only(&jobs, action);
        let Some(reason) = decoded.fault else { return Ok(jobs) };
        tracing::warn!(group = ?queue.group, topic = queue.topic.name, reason, "jobs cannot be read, and are released");
        if jobs.is_empty() {
            return Err(ControlError::Unavailable(message!(
                "the next jobs cannot be read ({reason}), so they were released; try again for other jobs",
                reason = Message::own(reason)
            )));
        }
        Ok(jobs)
    }
}

/// Returns the number of jobs and the time to wait.
fn limits(request: ReceiveRequest) -> Result<(i32, Duration), ControlError> {
    let max_jobs = i32::try_from(request.max_jobs.unwrap_or(1)).ok().filter(|jobs| (1..=MAX_JOBS).contains(jobs));
    let max_jobs = max_jobs.ok_or_else(|| invalid(message!("`max_jobs` must be from 1 to {MAX_JOBS}")))?;
    let wait_ms = request.wait_ms.unwrap_or(DEFAULT_WAIT_MS);
    if wait_ms > LONGEST_WAIT_MS {
        return Err(invalid(message!("`wait_ms` can be {LONGEST_WAIT_MS} at most")));
    }
    Ok((max_jobs, Duration::from_millis(wait_ms.into())))
}

async fn take(client: Client, leader: NodeId, request: JobsRequest) -> Result<(JobsResponse, UnsentJobs), ClientError> {
    let response = ask(&client, leader, &request).await?;
    let lease = request.lease;
    let mut receipts = Vec::new();
    for taken in &response.partitions {
        let offsets = taken.acquired.iter().flat_map(|it| it.first_offset..=it.last_offset);
        receipts.extend(offsets.map(|offset| JobReceipt { partition: taken.partition, offset, lease }));
    }
    let request = request.with_action(JobAction::Withdraw.code()).with_partitions(Vec::new()).with_receipts(receipts);
    Ok((response, UnsentJobs { client, leader, request }))
}
