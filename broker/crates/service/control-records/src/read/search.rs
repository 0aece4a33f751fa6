//! Judges records by a condition. The plugin `filter-fields` does that, so a search finds what a filter would keep.

use super::decode::Decoded;
use crate::RecordService;
use millrace_access::Caller;
use millrace_config::builtin::CONDITION;
use millrace_control::{ControlError, required};
use millrace_metadata::{Attachment, FaultPolicy, Limits, PluginReference, Stage};
use millrace_model::record::{NewRecord, Records};
use millrace_model::{Batch, message};
use millrace_plugin_host::{AttachError, CallerIdentity, CancelToken};
use millrace_plugins::sandbox::{Purpose, Sandbox, Trace};
use millrace_plugins::{AttachmentFault, SANDBOX_MEMORY, Stores, TracedRecords};
use std::sync::Arc;

/// The time limit of a call. It is enough for the largest record that fits into the memory of the plugin.
const CALL_MS: u32 = 5000;

/// Whether a record meets the condition, or why that is unknown.
pub(super) type Verdict = Result<bool, String>;

/// A started condition.
pub(super) struct Search {
    sandbox: Sandbox,
    stores: Stores,
}

impl Search {
    /// # Errors
    /// Fails with the place and the reason if the condition is wrong.
    pub async fn start(
        service: &RecordService,
        caller: &Caller,
        topic: &str,
        condition: &str,
    ) -> Result<Self, ControlError> {
        // The errors are about the text as it was written.
        drop(sandbox(service, topic, condition).await?);
        // The plugin applies a condition to tombstones only if it names the caller.
        let sandbox = sandbox(service, topic, &format!("({condition}) and $caller.principal != ''")).await?;
        Ok(Self { sandbox, stores: Stores { caller: service.identity_of(caller), ..Stores::default() } })
    }

    /// Returns the header with the types that the condition needs of a decoded key and value.
    pub fn types(&self, parts: &[Decoded<'_>; 2]) -> Option<Vec<u8>> {
        self.sandbox.describer()?.header(parts.each_ref().map(|part| part.writer.as_deref().zip(part.bytes.as_deref())))
    }

    /// Returns the verdict on each record of a batch. Blocks.
    ///
    /// # Errors
    /// Fails with the reason if the plugin cannot run.
    pub(crate) fn judge(&self, batch: &Batch, cancel: &CancelToken) -> Result<Vec<Verdict>, String> {
        let mut verdicts = Vec::new();
        let mut records = TracedRecords::default();
        for record in Records::new(&batch.records_section(), batch.header().records_count).flatten() {
            let trace = Trace { number: Some(verdicts.len()), ..Trace::NONE };
            records.push(NewRecord::of(batch.header(), &record), trace).map_err(|error| error.to_string())?;
            verdicts.push(Ok(false));
        }
        while !records.is_empty() {
            let output;
            (output, records) =
                self.sandbox.run_untyped(&mut records, &self.stores, cancel).map_err(|error| error.to_string())?;
            let kept = output.results.iter().map(|(_, trace)| (*trace, Ok(true)));
            for (trace, verdict) in kept.chain(output.refusals.into_iter().map(|it| (it.trace, Err(it.reason)))) {
                if let Some(place) = trace.number.and_then(|at| verdicts.get_mut(at)) {
                    *place = verdict;
                }
            }
        }
        Ok(verdicts)
    }
}

async fn sandbox(service: &RecordService, topic: &str, condition: &str) -> Result<Sandbox, ControlError> {
    let plugins = required(&service.sandboxes)?;
    let builtin = plugins.builtins().iter().find(|builtin| builtin.name == CONDITION);
    let builtin = builtin.ok_or_else(|| ControlError::UnknownPlugin(CONDITION.to_owned()))?;
    let memory_bytes = SANDBOX_MEMORY.min(plugins.runtime().memory_limit() / 2);
    let plugin =
        PluginReference { name: CONDITION.to_owned(), version: builtin.version.to_owned(), hash: builtin.hash };
    let config = serde_json::json!({"where": condition}).to_string();
    let limits = Limits { memory_bytes, time_ms: CALL_MS, failures: None };
    let attachment = Attachment::new(plugin, Stage::Fetch, config, limits, FaultPolicy::Drop);
    let started = plugins.sandbox(&[topic.into()], &[attachment], Purpose::Trial).await;
    started.map_err(|(_, error)| match error.cause {
        AttachmentFault::Attach(AttachError::Configure(reason)) => {
            ControlError::Condition(millrace_files::serde_text::plain(&reason))
        }
        cause => ControlError::Unavailable(message!("the search does not start: {cause}")),
    })
}

impl RecordService {
    /// Returns who calls the plugins of a search or a trial.
    pub(crate) fn identity_of(&self, caller: &Caller) -> Option<Arc<CallerIdentity>> {
        let caller = caller.with_roles(&self.metadata.image());
        caller.client().map(|client| Arc::new(CallerIdentity::new(&client.principal, &client.groups)))
    }
}
