//! Appends the records that a client posts.

use super::{RecordService, append};
use bytes::Bytes;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::IngestAnswer;
use millrace_control::{ControlError, required};
use millrace_metadata::security::QuotaKey;
use millrace_model::message;
use millrace_model::record::encode::HeaderSource;
use std::time::Duration;

/// The client id under which the records of the HTTP port count towards quotas.
pub(super) const HTTP_CLIENT: &str = "millrace-http";
/// The longest time that posted records wait for the quota of their sender.
const LONGEST_THROTTLE: Duration = Duration::from_secs(10);

impl RecordService {
    /// Appends as many of the values as fit into one batch to one partition, with a common key: all of these, or none. Returns when all
    /// in-sync replicas have them.
    ///
    /// # Errors
    /// With [`IngestError::Unavailable`](millrace_control::IngestError::Unavailable), the records may be stored. With any other
    /// error, none is.
    pub async fn ingest(
        &self,
        caller: &Caller,
        topic: &str,
        (partition, key): (Option<i32>, Option<&[u8]>),
        values: &[Bytes],
    ) -> Result<IngestAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Write, Resource::topic(topic))?;
        let values = append::first_batch(required(&self.io)?, topic, key, values)?;
        self.await_quota(caller, values.iter().map(|value| value.len() + key.map_or(0, <[u8]>::len)).sum()).await?;
        let records = values.iter().map(|value| (Some(&value[..]), HeaderSource::None)).collect();
        Ok(append::ingest(required(&self.io)?, caller, topic, partition, key, records).await?)
    }

    /// Counts posted bytes towards the caller's `producer_byte_rate`, and waits until it has paid for earlier ones.
    pub(super) async fn await_quota(&self, caller: &Caller, bytes: usize) -> Result<(), ControlError> {
        let (io, quotas, Some(client)) = (required(&self.io)?, required(&self.quotas)?, caller.client()) else {
            return Ok(());
        };
        let limit = quotas.of_client(self.metadata.image().security(), QuotaKey::Produce, client, HTTP_CLIENT);
        let Some(limit) = limit else { return Ok(()) };
        let now = Duration::from_nanos(io.clock.monotonic_ns());
        let wait = quotas.reserve(&limit, bytes as f64, LONGEST_THROTTLE, now).map_err(|debt| {
            let principal = client.principal.escape_debug();
            let seconds = debt.as_secs();
            millrace_control::IngestError::NotNow(message!(
                "{principal} has exceeded its producer_byte_rate for {seconds} seconds"
            ))
        })?;
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        Ok(())
    }
}
