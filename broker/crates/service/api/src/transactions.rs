//! Transactions of producers.

use crate::Revision;
use millrace_config::units::show_age;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// The client that has written the records of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, derive_more::Display)]
#[display("{id:?} at {host}")]
pub struct TransactionClient {
    /// Its client id.
    pub id: String,
    /// Such as `User:alice`.
    pub principal: String,
    /// The address from which it connects.
    pub host: IpAddr,
}

/// A partition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TransactionPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset of the transaction's first record. It is null if there is none yet, or if the leader has not answered.
    pub first_offset: Option<i64>,
}

/// A transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TransactionInfo {
    /// Its transactional id. It is null if no coordinator has named it.
    pub id: Option<String>,
    /// Its producer id.
    pub producer_id: i64,
    /// The epoch of its producer.
    pub producer_epoch: i16,
    /// Kafka's name for its state, such as `Ongoing`. Without an id, it is `Hanging` if no coordinator knows the
    /// transaction, or `Unknown` while a coordinator does not answer.
    pub state: String,
    /// When it began, in milliseconds since 1970. It is null if it has ended, or if no coordinator has named it.
    #[serde(default)]
    pub started_ms: Option<i64>,
    /// The time since it began, in milliseconds. Without an id, it is the time since its last record.
    pub age_ms: Option<i64>,
    /// The age at which its coordinator aborts it, in milliseconds.
    pub timeout_ms: Option<i32>,
    /// Its client. It is null if no running node has got a record from that.
    pub client: Option<TransactionClient>,
    /// Its partitions, in the topics that the caller may describe.
    pub partitions: Vec<TransactionPartition>,
}

/// The oldest open transaction of a partition. Consumers with `read_committed` get no record from its first offset on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OpenTransaction {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset of its first record there.
    pub first_offset: i64,
    /// Its age in milliseconds, if that is known.
    pub age_ms: Option<i64>,
    /// Its transactional id. This and the next two fields are null unless the caller may describe the transaction.
    pub id: Option<String>,
    /// Its producer id.
    pub producer_id: Option<i64>,
    /// Its client.
    pub client: Option<TransactionClient>,
}

impl OpenTransaction {
    /// Writes whose transaction it is, and its age.
    pub(crate) fn introduce(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.id, self.producer_id) {
            (Some(id), _) => write!(f, "the transaction {:?}", format!("{id:.250}"))?,
            (None, Some(producer)) => write!(f, "a transaction with the producer id {producer}")?,
            (None, None) => f.write_str("a transaction")?,
        }
        if let Some(client) = &self.client {
            write!(f, " of the client {client}")?;
        }
        match self.age_ms {
            Some(age) => write!(f, " has been open for {}", show_age(age)),
            None => f.write_str(" is open"),
        }
    }
}

impl fmt::Display for OpenTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.introduce(f)?;
        let Self { topic, partition, first_offset, .. } = self;
        write!(f, ", and holds back partition {partition} of {topic} from offset {first_offset} on")
    }
}

/// The body of the requests that abort a transaction.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AbortRequest {
    /// Whether the transaction is only shown.
    pub dry_run: bool,
    /// The `started_ms` of the transaction that is meant. If that one has ended, nothing is aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<i64>,
}

/// The response to an [`AbortRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AbortAnswer {
    /// The transaction as it was before.
    pub transaction: TransactionInfo,
    /// False after a dry run.
    pub applied: bool,
    /// The revision of a hanging transaction, which has no start. Its abort takes that as its parameter `expect`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
}
