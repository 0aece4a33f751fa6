//! Passes a worker's receipts to the leaders of their partitions.

use super::receipt::ReceiptFormat;
use super::{QueueAccess, ask, explain};
use crate::RecordService;
use millrace_access::Caller;
use millrace_api::{FailedReceipt, ReceiptFault};
use millrace_control::requests::invalid;
use millrace_control::{ControlError, required};
use millrace_model::{NodeId, PartitionId, join_all, message};
use millrace_protocol::ErrorCode;
use millrace_protocol::jobs::{JobAction, JobReceipt, JobsRequest, ReceiptError};
use std::collections::BTreeMap;

/// Maximum number of receipts of a request.
const MAX_RECEIPTS: usize = 1000;
/// The longest delay of a released job. It uses one of the offset ranges of its partition meanwhile.
const LONGEST_DELAY_MS: u32 = 12 * 3_600_000;

impl RecordService {
    /// Accepts, releases, rejects or renews jobs. `delay_ms` is for a release. Returns the receipts that have failed,
    /// when the others are stored.
    ///
    /// # Errors
    /// Fails if the request is invalid or the topic does not exist, and then changes nothing.
    pub async fn acknowledge_jobs(
        &self,
        caller: &Caller,
        names: (&str, &str),
        (action, delay_ms): (JobAction, Option<u32>),
        receipts: &[String],
    ) -> Result<Vec<FailedReceipt>, ControlError> {
        let queue = self.queue(caller, names)?;
        if !(1..=MAX_RECEIPTS).contains(&receipts.len()) {
            return Err(invalid(message!("`receipts` must have from 1 to {MAX_RECEIPTS} receipts")));
        } else if delay_ms > Some(LONGEST_DELAY_MS) {
            return Err(invalid(message!("`delay_ms` can be {LONGEST_DELAY_MS} at most, which is 12 hours")));
        }
        let format = ReceiptFormat::new(names.0, names.1);
        let mut failed = Vec::new();
        let mut by_leader = BTreeMap::<NodeId, (Vec<usize>, Vec<JobReceipt>)>::new();
        for (index, text) in receipts.iter().enumerate() {
            match locate(&queue, &format, text) {
                Ok((leader, receipt)) => {
                    let (indexes, led) = by_leader.entry(leader).or_default();
                    indexes.push(index);
                    led.push(receipt);
                }
                Err((code, reason)) => failed.push(FailedReceipt { index, code, reason: reason.to_owned() }),
            }
        }
        let mut sending = Vec::new();
        for (leader, (indexes, led)) in by_leader {
            let request = queue.request(action).with_time_ms(delay_ms.map_or(-1, i64::from)).with_receipts(led);
            sending.push(send(&queue, leader, request, indexes));
        }
        failed.extend(join_all(sending).await.into_iter().flatten());
        failed.sort_by_key(|it| it.index);
        if action == JobAction::Renew && failed.len() < receipts.len() {
            // A worker with a long job still is a consumer. The locks are renewed whatever the coordinator says.
            let member = self.members.of(&queue, &*required(&self.io)?.random);
            drop(member.attend(&queue).await);
        }
        Ok(failed)
    }
}

/// Reads a receipt, and returns it with the leader of its partition.
fn locate(
    queue: &QueueAccess<'_>,
    format: &ReceiptFormat,
    text: &str,
) -> Result<(NodeId, JobReceipt), (ReceiptFault, &'static str)> {
    let receipt = format.read(text).ok_or((ReceiptFault::Invalid, "this is no receipt of this topic and group"))?;
    let partition = queue.image.source(&queue.topic).partition(PartitionId::new(receipt.partition));
    let partition = partition.ok_or((ReceiptFault::Stale, "the topic does not have the partition of this receipt"))?;
    Ok((partition.leader, receipt))
}

/// Returns the receipts that have failed at a leader. `indexes` has their positions in the worker's request.
async fn send(
    queue: &QueueAccess<'_>,
    leader: NodeId,
    request: JobsRequest,
    indexes: Vec<usize>,
) -> Vec<FailedReceipt> {
    match ask(&queue.client, leader, &request).await {
        Ok(response) => response.errors.iter().filter_map(|error| failure(error, &indexes)).collect(),
        Err(error) => {
            let code = ReceiptFault::Unavailable;
            let reason = explain(&error).to_string();
            indexes.into_iter().map(|index| FailedReceipt { index, code, reason: reason.clone() }).collect()
        }
    }
}

fn failure(error: &ReceiptError, indexes: &[usize]) -> Option<FailedReceipt> {
    let code = match ErrorCode::from_code(error.error_code) {
        Some(ErrorCode::InvalidRecordState) => ReceiptFault::Stale,
        Some(ErrorCode::InvalidRequest) => ReceiptFault::Invalid,
        // The present leader may know the receipt, if this node has asked a former one.
        _ => ReceiptFault::Unavailable,
    };
    let reason = error.error_message.as_ref().map(ToString::to_string).unwrap_or_default();
    Some(FailedReceipt { index: *indexes.get(usize::try_from(error.index).ok()?)?, code, reason })
}
