//! Operations that write records: those that a client posts, and dead letters that are sent back.

use crate::{Control, ControlError, Operation, Resource, Services, redrive};
use bytes::Bytes;
use millrace_access::Caller;
use millrace_api::{Destination, IngestAnswer, RedriveReport, RedriveRequest};
use std::sync::Arc;

impl Control {
    /// Appends values with a common key to one partition, all or none. Returns when all in-sync replicas have them.
    ///
    /// # Errors
    /// With [`IngestError::Unavailable`](crate::IngestError::Unavailable), the records may be stored. With any other
    /// error, none is.
    pub async fn ingest(
        &self,
        caller: &Caller,
        topic: &str,
        to: &Destination,
        values: &[Bytes],
    ) -> Result<IngestAnswer, ControlError> {
        self.authorize(caller, Operation::Write, Resource::topic(topic))?;
        let key = to.key.as_deref().map(str::as_bytes);
        let (partition, offset) = self.services()?.io.ingest(caller, topic, to.partition, key, values).await?;
        Ok(IngestAnswer {
            offset: offset.get(),
            partition: partition.get(),
            records: values.len(),
            topic: topic.into(),
        })
    }

    /// Sends the letters of a dead-letter topic back, or only counts them.
    ///
    /// # Errors
    /// Fails if there is no such topic, or if a leader or a coordinator does not answer.
    pub async fn redrive(
        &self,
        caller: &Caller,
        name: &str,
        request: RedriveRequest,
    ) -> Result<RedriveReport, ControlError> {
        let is_change = !request.dry_run;
        self.authorize(caller, Operation::Read, Resource::topic(name))?;
        if is_change {
            // It moves the progress, and appends the letters of records that are refused again.
            self.authorize(caller, Operation::Write, Resource::topic(name))?;
        }
        let topic = self.image().topic(name).filter(|topic| topic.view_of.is_none()).cloned();
        let topic = topic.ok_or_else(|| ControlError::UnknownTopic(format!("{name:.250}")))?;
        let (Services { io, connectors, .. }, turn) = (self.services()?.clone(), Arc::clone(&self.redriving));
        let sender = caller.clone();
        // The task continues if this future is dropped, so no transaction stays open.
        let task = tokio::spawn(async move {
            if request.dry_run {
                return redrive::forecast(&io, &topic, (&sender, &request)).await;
            }
            let _turn = turn.lock().await;
            redrive::run(&io, &connectors, &topic, (&sender, &request)).await
        });
        let report = task.await.map_err(ControlError::unavailable)?.map_err(ControlError::unavailable)?;
        if is_change {
            let change = self.changed(caller, "redrive", name);
            tracing::info!(parent: &change, topic = name, records = report.records, "dead letters sent back");
        }
        Ok(report)
    }
}
