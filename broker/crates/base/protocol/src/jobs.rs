//! The request with which a node takes and acknowledges the jobs of a queue for a worker of its HTTP port.
//!
//! It goes to the leader of the partitions, with the worker as its caller. Unlike Kafka's requests for share groups, it
//! needs no session: a lock belongs to the caller's principal and to a *lease*, which is a random number for each take.
#![expect(missing_docs, reason = "the macro that declares the fields takes only plain comments")]

use crate::codec::{self, since};
use crate::declare::{api, structs};
use crate::messages::share_fetch_response::AcquiredRecords;
use crate::{ApiKey as Key, StrBytes, shape};
use bytes::Bytes;
use kafka_protocol::protocol;
use uuid::Uuid;

/// What a [`JobsRequest`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum JobAction {
    /// Locks and returns available jobs of `partitions`. It does not wait for new ones.
    Take = 0,
    /// Marks the jobs of `receipts` as done.
    Accept = 1,
    /// Has them delivered again after `time_ms`, or after the queue's backoff if that is negative.
    Release = 2,
    /// Gives them up.
    Reject = 3,
    /// Restarts their locks.
    Renew = 4,
    /// Returns jobs that have not reached their worker. The deliveries do not count.
    Withdraw = 5,
    /// Waits for up to `time_ms` until one of `partitions` has jobs, and locks none.
    Watch = 6,
}

impl JobAction {
    /// Returns the number on the wire.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// Returns the action with this number.
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Take, Self::Accept, Self::Release, Self::Reject, Self::Renew, Self::Withdraw, Self::Watch];
        all.into_iter().find(|action| action.code() == code)
    }
}

structs! {
    // One delivery of a job.
    JobReceipt {
        partition, with_partition: i32 = 0, since(0);
        offset, with_offset: i64 = 0, since(0);
        lease, with_lease: i64 = 0, since(0);
    }
    JobsRequest {
        group_id, with_group_id: StrBytes = <_>::default(), since(0);
        topic_id, with_topic_id: Uuid = <_>::default(), since(0);
        // The client id under which the jobs count towards the caller's quota.
        client_id, with_client_id: StrBytes = <_>::default(), since(0);
        action, with_action: i8 = 0, since(0);
        partitions, with_partitions: Vec<i32> = <_>::default(), since(0);
        lease, with_lease: i64 = 0, since(0);
        max_jobs, with_max_jobs: i32 = 0, since(0);
        time_ms, with_time_ms: i64 = -1, since(0);
        receipts, with_receipts: Vec<JobReceipt> = <_>::default(), since(0);
    }
    // The jobs of one partition. The batches can have other records, too.
    JobRecords {
        partition, with_partition: i32 = 0, since(0);
        records, with_records: Bytes = <_>::default(), since(0);
        acquired, with_acquired: Vec<AcquiredRecords> = <_>::default(), since(0);
    }
    // A receipt that has failed, by its position in the request.
    ReceiptError {
        index, with_index: i32 = 0, since(0);
        error_code, with_error_code: i16 = 0, since(0);
        error_message, with_error_message: Option<StrBytes> = None, since(0).nullable(0);
    }
    JobsResponse {
        // A take has the error of one of its partitions only if it has no jobs.
        error_code, with_error_code: i16 = 0, since(0);
        error_message, with_error_message: Option<StrBytes> = None, since(0).nullable(0);
        lock_ms, with_lock_ms: i32 = 0, since(0);
        // The time for which the caller's quota allows no further jobs.
        throttled_ms, with_throttled_ms: i64 = 0, since(0);
        partitions, with_partitions: Vec<JobRecords> = <_>::default(), since(0);
        errors, with_errors: Vec<ReceiptError> = <_>::default(), since(0);
    }
}

api!(Jobs, JobsRequest, JobsResponse);
