//! The jobs of queues, for workers that use the HTTP port.

use crate::{ErrorKind, PayloadDecoder, RecordInfo};
use millrace_model::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of `POST /v1/topics/NAME/queues/GROUP/receive`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReceiveRequest {
    /// The maximum number of jobs, from 1, which is the default, to 500.
    #[schemars(range(min = 1, max = 500))]
    pub max_jobs: Option<u32>,
    /// How long the request waits for the first job, in milliseconds: 20,000 by default, and 30,000 at most.
    #[schemars(range(max = 30_000))]
    pub wait_ms: Option<u32>,
    /// Returns typed keys and values as exact JSON, with their schema, message type and union branches.
    pub exact: bool,
    /// How keys are decoded.
    pub key_decoder: PayloadDecoder,
    /// How values are decoded.
    pub value_decoder: PayloadDecoder,
}

/// The jobs that are now locked for a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReceiveAnswer {
    /// The jobs. There are none if the time was over.
    pub jobs: Vec<Job>,
    /// How long a lock lasts after a receive or a renewal, in milliseconds.
    pub lock_ms: u64,
    /// The time for which the caller's `consumer_byte_rate` allows no further jobs of a broker, in milliseconds.
    pub throttled_ms: u64,
}

/// One delivery of a record. Its key and its value are never cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    /// Names this delivery when the same user accepts, releases, rejects or renews it, on any node.
    pub receipt: String,
    /// The number of this delivery, from 1 on.
    pub delivery: i16,
    /// The record.
    #[serde(flatten)]
    pub record: RecordInfo,
}

/// The body with which a worker accepts, rejects or renews jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReceiptsRequest {
    /// From 1 to 1,000 receipts.
    #[schemars(length(min = 1, max = 1000))]
    pub receipts: Vec<String>,
}

/// The body with which a worker releases jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseRequest {
    /// From 1 to 1,000 receipts.
    #[schemars(length(min = 1, max = 1000))]
    pub receipts: Vec<String>,
    /// The time until the next delivery, in milliseconds, up to 12 hours. It replaces the queue's backoff.
    #[serde(default)]
    #[schemars(range(max = 43_200_000))]
    pub delay_ms: Option<u32>,
}

/// The response if all receipts have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReceiptsAnswer {
    /// Their number.
    pub acknowledged: usize,
}

/// The error response for receipts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReceiptsFailure {
    /// The message, for people.
    pub error: Message,
    /// The kind, for programs.
    pub kind: ErrorKind,
    /// The receipts that have failed. All others have taken effect. Without this field, none has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedReceipt>,
}

/// A receipt that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedReceipt {
    /// Its position in the request, from 0 on.
    pub index: usize,
    /// The cause, for programs.
    pub code: ReceiptFault,
    /// The cause, for people.
    pub reason: String,
}

/// Why a receipt has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReceiptFault {
    /// It is no receipt of this queue, or the queue allows no renewals. Nothing has changed.
    Invalid,
    /// The caller does not hold the lock that it names. Nothing has changed.
    Stale,
    /// The leader has not confirmed it, so it may have taken effect. Send it again.
    Unavailable,
}
