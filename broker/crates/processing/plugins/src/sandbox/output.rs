//! What the plugins of a sandbox have made of records.

use super::traced::{Trace, TracedRecords, copied};
use super::{Sandbox, StepError};
use crate::known_faults::Snapshot;
use crate::pipeline::Processed;
use millrace_metadata::OUTPUT_HEADER;
use millrace_model::Timestamp;
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{NewRecord, Records};
use millrace_partition::RecordRejection;
use millrace_plugin_host::{Kind, RoutePartition, WithheldRows};
use std::collections::BTreeSet;

/// A record that a plugin has refused or failed on, or whose result an output would refuse.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The trace of the record.
    pub trace: Trace,
    /// The position of the plugin in its sandbox, if one is at fault.
    pub plugin: Option<usize>,
    /// Why.
    pub reason: String,
    /// Whether the record continues unchanged, under the fault policy `pass`.
    pub is_passed: bool,
    /// For an author: whether the plugin has failed, and not rejected the record.
    pub is_fault: bool,
    /// For an author: the text and the stack of the exception.
    pub exception: Option<String>,
}

/// The outcome of one run of a sandbox.
#[derive(Debug, Default)]
pub struct StepOutput {
    /// The results, with JSON in place of typed keys and values. Under the fault policy `halt` of a query, they end before the first fault.
    pub results: TracedRecords,
    /// For each of them, the topics that the plugin has chosen. It is empty if the plugin chooses none.
    pub targets: Vec<Vec<(String, RoutePartition)>>,
    /// The refused records.
    pub refusals: Vec<Refusal>,
    /// The number of late records.
    pub late: u64,
    /// How the run has changed the numbers of withheld rows.
    pub withheld: WithheldRows,
    /// For an author: the records that each plugin has got.
    pub given: Vec<TracedRecords>,
    /// The results as the next step gets them, if they differ.
    pub(super) passed_on: Option<TracedRecords>,
}

impl Sandbox {
    /// Returns the output of a run. `trace_of` gets the offset delta of a record.
    pub(super) fn output(
        &self,
        mut processed: Processed,
        trace_of: &dyn Fn(i32) -> Trace,
    ) -> Result<StepOutput, StepError> {
        let end = processed.deferred.and_then(|at| i32::try_from(at).ok()).unwrap_or(i32::MAX);
        let traced = |(section, count): &Snapshot| {
            let mut all = TracedRecords::default();
            for record in Records::new(section, *count).flatten().take_while(|record| record.offset_delta() < end) {
                all.push(copied(&record, Timestamp::new(0)), trace_of(record.offset_delta())).map_err(StepError::of)?;
            }
            Ok::<_, StepError>(all)
        };
        let mut output = StepOutput {
            late: processed.balances.iter().map(|balance| balance.late).sum(),
            given: processed.diagnosis.given.iter().map(traced).collect::<Result<_, _>>()?,
            passed_on: processed.passed_on.as_ref().map(traced).transpose()?,
            withheld: processed.withheld.clone(),
            ..StepOutput::default()
        };
        self.add_results(&processed, trace_of, &mut output)?;

        let of_plugins = processed.refused_by.into_iter().map(Some).zip(processed.dead_letters);
        let late = processed.late_dead_letters.into_iter().map(|record| (Some(0), record));
        let unfit = processed.unfit.into_iter().map(|record| (None, record));
        let passed = processed.passed.into_iter().map(|(plugin, record)| ((Some(plugin), record), true));
        let all = passed.chain(of_plugins.chain(late).chain(unfit).map(|refused| (refused, false)));
        for ((plugin, RecordRejection { index, reason }), is_passed) in all {
            let is_fault = processed.diagnosis.failed.contains(&index);
            let exception = processed.diagnosis.exceptions.remove(&index);
            output.refusals.push(Refusal {
                trace: trace_of(index),
                plugin,
                reason: reason.to_string(),
                is_passed,
                is_fault,
                exception,
            });
        }
        Ok(output)
    }

    fn add_results(
        &self,
        processed: &Processed,
        trace_of: &dyn Fn(i32) -> Trace,
        output: &mut StepOutput,
    ) -> Result<(), StepError> {
        let Some(batch) = &processed.batch else { return Ok(()) };
        let end = processed.dead_letters.first().filter(|_| self.halts).map_or(i32::MAX, |first| first.index);
        let unfit: BTreeSet<_> = processed.unfit.iter().map(|it| it.index).collect();
        let last = self.plugins().last();
        let outputs = last.map_or(&[][..], |plugin| &plugin.options().outputs);
        let copies_records =
            last.is_some_and(|plugin| plugin.kind() == Kind::Router) || self.pipeline.routing.is_some();

        let section = batch.records_section();
        let mut routes = processed.routes.chunk_by(|one, next| one.record == next.record);
        let mut before = None;
        for record in Records::new(&section, batch.header().records_count) {
            let record = record.map_err(StepError::of)?;
            let index = record.offset_delta();
            let routes = routes.next().unwrap_or_default();
            if index >= end || unfit.contains(&index) {
                continue;
            }
            let mut result = copied(&record, batch.header().base_timestamp);
            let named = routes.iter().filter_map(|route| Some((outputs.get(route.output)?.clone(), route.partition)));
            let mut targets: Vec<_> = named.collect();
            let mut headers = Vec::new();
            if let Some(routing) = &self.pipeline.routing {
                if let Some(Ok(name)) = routing.named_by(&record) {
                    targets = vec![(name, RoutePartition::ByKey)];
                }
                let own = record.headers().iter().filter(|header| header.key != OUTPUT_HEADER.as_bytes());
                headers.extend(own.map(|header| (header.key, header.value)));
                result = NewRecord { headers: HeaderSource::Pairs(&headers), ..result };
            }
            // A typed record is encoded once for each of its outputs.
            let is_copy = copies_records && before.replace(record.bytes()) == Some(record.bytes());
            match output.targets.last_mut().filter(|known| is_copy && targets.iter().all(|it| !known.contains(it))) {
                Some(known) => known.append(&mut targets),
                None => {
                    output.targets.extend((!processed.routes.is_empty()).then_some(targets));
                    output.results.push(result, trace_of(index)).map_err(StepError::of)?;
                }
            }
        }
        Ok(())
    }
}
