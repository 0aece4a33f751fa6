//! The calls of an aggregate without records, in which it closes windows.

use super::{Halt, TopicStage, halt};
use crate::job;
use crate::pipeline::{Pipeline, Processed};
use crate::typed::{Encoded, Session, TypedError};
use futures::future::BoxFuture;
use millrace_model::builder::{BatchBuilder, Section};
use millrace_model::codec::Compression;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Timestamp, message, rewrite};
use millrace_partition::RecordRejection;
use millrace_plugin_host::{CancelToken, ResultOrdering, Stores, Woken};
use std::time::Duration;

impl TopicStage {
    /// Returns true if the plugin accepts calls without records.
    ///
    /// # Errors
    /// Fails if the plugin does not start.
    pub fn can_wake(&self) -> BoxFuture<'_, Result<bool, Halt>> {
        Box::pin(async move {
            Ok(self.started().await.map_err(halt)?.attachments.iter().any(|(attached, _)| attached.can_wake()))
        })
    }

    /// Returns what an aggregate has declared about its results.
    ///
    /// # Errors
    /// Fails if the plugin does not start.
    pub fn ordering(&self) -> BoxFuture<'_, Result<ResultOrdering, Halt>> {
        Box::pin(async move {
            let pipeline = self.started().await.map_err(halt)?;
            Ok(pipeline.attachments.first().map(|(attached, _)| attached.ordering()).unwrap_or_default())
        })
    }

    /// Calls an aggregate at the times up to `until` for which it has asked, or at the first ones if there are many. Returns what it emits, the routes
    /// of that, and the results that do not fit the schema of their output. There is no batch if it emits nothing.
    ///
    /// # Errors
    /// Fails under every fault policy if a call fails, because there is no record to leave out. The state must then be restored.
    pub fn wake(&self, stores: Stores, until: i64) -> BoxFuture<'_, Result<Processed, Halt>> {
        Box::pin(async move {
            let pipeline = self.started().await.map_err(halt)?;
            let mut session = self.batch_types().map_err(halt)?.session;
            // The schema of the output is fetched first, because the calls cannot be repeated.
            while let Some(session) = &mut session
                && let Err(TypedError::Pending) = session.decode(&[], 0, 0)
            {
                session.fetch().await.map_err(halt)?;
            }
            let wake = move |cancel: &CancelToken| wake(&pipeline, (&stores, session), until, cancel);
            let woken = job::run_within(self.attached.token(), &*self.plugins.threads, &self.lane, wake).await;
            woken.unwrap_or_else(|| Err(halt(message!("the broker panicked while it ran the plugin"))))
        })
    }
}

pub(crate) fn wake(
    pipeline: &Pipeline,
    (stores, session): (&Stores, Option<Session>),
    until: i64,
    cancel: &CancelToken,
) -> Result<Processed, Halt> {
    let Some((attached, state)) = pipeline.attachments.first() else { return Ok(Processed::default()) };
    let clock = &pipeline.plugins.clock;
    let metrics = &state.metrics;
    let began = clock.monotonic_ns();
    let Woken { mut emitted, base_timestamp, calls, withheld } =
        attached.wake(stores, until, cancel).map_err(|fault| {
            metrics.fault(fault.kind());
            if state.is_for_author {
                return halt(fault);
            }
            halt(message!("{} cannot close its windows or fire its timers: {fault}", attached.options().name))
        })?;
    metrics.calls.inc_by(calls);
    metrics.seconds.observe(Duration::from_nanos(clock.monotonic_ns().saturating_sub(began)));
    metrics.returned_bytes.inc_by(emitted.section().len() as u64);
    if emitted.count == 0 {
        return Ok(Processed { withheld, ..Processed::default() });
    }
    // The results take the place of the record that the calls stand for.
    let mut original = BatchBuilder::new();
    original.append(Timestamp::new(base_timestamp), None, None, HeaderSource::None).map_err(halt)?;
    let count = emitted.count;
    let latest = emitted.max_timestamp.saturating_sub(base_timestamp);
    let routes = std::mem::take(&mut emitted.routes);
    let (section, routes, unfit) = match session {
        Some(mut session) => {
            let mut none = session.decode(&[], 0, 0).map_err(halt)?;
            let Encoded { bytes, count, latest, routes, unfit } =
                none.encode(&mut session, emitted.section(), count, &routes).map_err(halt)?;
            (Section::encoded(bytes, count, latest), routes, unfit)
        }
        None => (Section::encoded(emitted.into_bytes(), count, Some(latest)), routes, Vec::new()),
    };
    let unfit = unfit.into_iter().map(|it| RecordRejection { index: it.index, reason: it.reason }).collect();
    if section.is_empty() {
        return Ok(Processed { unfit, withheld, ..Processed::default() });
    }
    let results = rewrite::replace_records(original.build().map_err(halt)?.header(), section, Compression::None, None);
    Ok(Processed { batch: Some(results.map_err(halt)?), routes, unfit, withheld, ..Processed::default() })
}
