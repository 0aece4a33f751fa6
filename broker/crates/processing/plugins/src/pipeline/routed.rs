//! The part of a pipeline that gives each result the output which its header names.

use super::{BatchRun, Changed, Processed, as_changed, count_of, unencodable};
use crate::typed::fields_to_encode;
use millrace_metadata::{Attachment, InvalidOutputHeader, OUTPUT_HEADER, RoutedOutputs};
use millrace_model::builder::Section;
use millrace_model::record::encode::{HeaderSource, RecordParts};
use millrace_model::record::{self, RecordView};
use millrace_partition::{RecordRejection, StageOutcome};
use millrace_plugin_host::{Records, Route, RoutePartition};
use std::collections::{BTreeMap, BTreeSet};

/// The outputs of an attachment whose results may name them.
#[derive(Debug)]
pub(crate) struct Routing {
    routed: RoutedOutputs,
    /// Their positions by their names.
    outputs: BTreeMap<String, usize>,
}

impl Routing {
    pub fn of(attachment: &Attachment) -> Option<Self> {
        Some(Self {
            routed: attachment.routed()?.clone(),
            outputs: attachment.outputs.iter().cloned().zip(0..).collect(),
        })
    }

    /// Returns the topic that a result names, or why it is none.
    pub(crate) fn named_by(&self, record: &RecordView<'_>) -> Option<Result<String, InvalidOutputHeader>> {
        Some(self.routed.topic(record.headers().last(OUTPUT_HEADER.as_bytes())?.value?))
    }
}

impl BatchRun<'_> {
    /// Routes the results, and takes the header from them. A record has none if the topic of one of them is no output, so that a redrive
    /// does not repeat the others.
    pub(super) fn route(
        &self,
        routing: &Routing,
        records: &mut Records,
        processed: &mut Processed,
    ) -> Result<Changed, StageOutcome> {
        let results = record::Records::new(records.data(), count_of(records));
        let mut chosen = Vec::new();
        let mut held = BTreeSet::new();
        for record in results {
            let record = record.map_err(unencodable)?;
            let index = record.offset_delta();
            let outputs = match routing.named_by(&record) {
                // Any of the outputs may have the key of a tombstone.
                None if record.key().is_some() && record.value().is_none() => Some(0..routing.outputs.len()),
                None => Some(0..1),
                Some(Ok(name)) => match routing.outputs.get(&name) {
                    Some(&output) => Some(output..output + 1),
                    None if self.pipeline.is_shadow => Some(0..1),
                    None => {
                        processed.unrouted.entry(name).or_default().push(index);
                        None
                    }
                },
                Some(Err(error)) => {
                    processed.unfit.push(RecordRejection { index, reason: error.to_string().into() });
                    None
                }
            };
            match outputs {
                Some(outputs) => chosen.push((record, outputs)),
                None => _ = held.insert(index),
            }
        }

        let mut routed = Section::with_capacity(records.data().len());
        for (record, outputs) in chosen.into_iter().filter(|(record, _)| !held.contains(&record.offset_delta())) {
            let mut headers: Vec<_> = record.headers().iter().map(|header| (header.key, header.value)).collect();
            // A sandbox adds no outputs, so it shows the topic by the header.
            headers.retain(|(name, _)| self.pipeline.is_shadow || *name != OUTPUT_HEADER.as_bytes());
            let position = usize::try_from(routed.count()).unwrap_or_default();
            processed.routes.extend(outputs.map(|output| Route {
                record: position,
                output,
                partition: RoutePartition::ByKey,
            }));
            let parts = RecordParts { headers: HeaderSource::Pairs(&headers), ..fields_to_encode(&record) };
            routed.push(&parts).map_err(unencodable)?;
        }
        records.parse(routed.records().to_vec().into(), routed.count(), self.base).map_err(unencodable)?;
        as_changed(records, self.base)
    }
}
