//! Describes what the pipelines of a trial have returned.

use super::{PASSED_ON, Pipeline};
use crate::read::show::{self, Decoded};
use crate::read::{Found, dead_letters};
use millrace_api::{Payload, RecordsAnswer, TrialOutcome, TrialOutput, TrialRecord, TrialRefusal, TrialResult};
use millrace_dead_letter_format::AttachmentMark;
use millrace_dead_letter_format::headers::ATTACHMENT_HEADER;
use millrace_follow::origin_in_header;
use millrace_metadata::{Attachment, REPARTITION_PREFIX};
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{NewRecord, RecordView, Records};
use millrace_model::{Batch, BatchBuilder, Timestamp};
use millrace_plugins::TracedRecords;
use millrace_plugins::sandbox::{Observer, Refusal, StepError, StepOutput, StepRun, Trace};
use millrace_schema::Part;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of results of a record that are shown.
const RESULTS: usize = 20;

/// What the pipelines make of one stored record, or of the end of the input.
pub(super) struct Outcomes {
    pipelines: Vec<Pipeline>,
    found: Option<Arc<Found>>,
    cut: usize,
    /// By the positions of the pipelines that have run.
    partial: BTreeMap<usize, Partial>,
    /// The results that further steps get, by their numbers, as they are shown.
    passed_on: BTreeMap<usize, Batch>,
    next_number: usize,
    notes: Vec<String>,
}

/// The runs of one pipeline so far.
#[derive(Default)]
struct Partial {
    inputs: u64,
    record_count: u64,
    records: Vec<TrialOutput>,
    refusals: Vec<TrialRefusal>,
    has_changed: bool,
    failure: Option<String>,
}

pub(super) fn not_run(reason: String) -> TrialResult {
    let refusals = vec![TrialRefusal { plugin: None, on_fault: None, reason }];
    TrialResult { outcome: TrialOutcome::NotRun, records: Vec::new(), record_count: 0, refusals }
}

/// Calls a function with the first record of a batch.
fn with_record<T>(batch: &Batch, read: impl FnOnce(&RecordView<'_>) -> T) -> Option<T> {
    let section = batch.records_section();
    Records::new(&section, 1).flatten().next().map(|record| read(&record))
}

fn single(timestamp: Timestamp, record: &RecordView<'_>, headers: HeaderSource<'_>) -> Option<Batch> {
    let mut batch = BatchBuilder::new();
    batch.append(timestamp, record.key(), record.value(), headers).ok()?;
    batch.build().ok()
}

/// Returns the first record of a batch for a step.
pub(super) fn traced(batch: &Batch, trace: Trace) -> Option<TracedRecords> {
    let mut records = TracedRecords::default();
    with_record(batch, |record| records.push(NewRecord::of(batch.header(), record), trace).ok())??;
    Some(records)
}

/// Returns the record that a dead letter has.
pub(super) fn without_dead_letter_headers(dead_letter: &Batch) -> Result<Batch, &'static str> {
    let original = with_record(dead_letter, |record| {
        let (info, own) = dead_letters::read(record, dead_letter.header().base_timestamp)?;
        let mut headers: Vec<_> = record.headers().iter().take(own).map(|header| (header.key, header.value)).collect();
        millrace_dead_letter_format::times::restore_delivery_time(&mut headers, |name| name.as_bytes());
        single(Timestamp::new(info.timestamp), record, HeaderSource::Pairs(&headers))
    });
    original.flatten().ok_or("the dead letter cannot be read")
}

/// Returns a record of a merged topic without its last header, and the topic, the partition and the offset that this
/// names.
pub(super) fn without_origin(batch: &Batch) -> Option<(Batch, (String, i32, i64))> {
    let found = with_record(batch, |record| {
        let mut headers: Vec<_> = record.headers().iter().map(|header| (header.key, header.value)).collect();
        let (name, value) = headers.pop()?;
        let (topic, partition, offset) = origin_in_header(name, value?)?;
        let plain = single(batch.header().base_timestamp, record, HeaderSource::Pairs(&headers))?;
        Some((plain, (topic.to_owned(), partition, offset)))
    });
    found.flatten()
}

/// Returns the name of the step at the follow stage that has written a dead letter.
pub(super) fn step_of_dead_letter(dead_letter: &Batch) -> Option<String> {
    let name = with_record(dead_letter, |record| {
        let header = record.headers().last(ATTACHMENT_HEADER.as_bytes())?;
        Some(AttachmentMark::parse(str::from_utf8(header.value?).ok()?)?.name)
    });
    name.flatten()
}

impl Observer for Outcomes {
    fn observe(&mut self, StepRun { step, input, output, .. }: StepRun) {
        let Some(pipeline) = self.pipelines.get(step).cloned() else { return };
        let mut partial = self.partial.remove(&step).unwrap_or_default();
        partial.inputs += input.iter().count() as u64;
        match output {
            Ok(output) => self.add(&pipeline, &input, &output, &mut partial),
            Err(StepError::TooManyTimers) if self.found.is_some() => {}
            Err(StepError::TooManyTimers) => {
                let name = pipeline.follow().map_or("", |follow| follow.name.as_str());
                self.notes.push(format!("only the first timers of {name} have fired after the last record"));
            }
            Err(StepError::Failed(reason)) => partial.failure = Some(format!("{reason:.2000}")),
        }
        self.partial.insert(step, partial);
    }
}

impl Outcomes {
    pub const fn new(pipelines: Vec<Pipeline>, found: Option<Arc<Found>>, cut: usize) -> Self {
        let notes = Vec::new();
        Self { pipelines, found, cut, partial: BTreeMap::new(), passed_on: BTreeMap::new(), next_number: 1, notes }
    }

    /// Returns the result of each pipeline that has run, and what was left out.
    pub fn finish(mut self) -> (Vec<Option<TrialResult>>, Vec<String>) {
        let result = |Partial { inputs, record_count, records, refusals, has_changed, failure }: Partial| {
            let outcome = match record_count {
                0 if refusals.is_empty() => TrialOutcome::Dropped,
                0 => TrialOutcome::Refused,
                count if count == inputs && !has_changed => TrialOutcome::Kept,
                _ => TrialOutcome::Changed,
            };
            failure.map_or(TrialResult { outcome, records, record_count, refusals }, not_run)
        };
        ((0..self.pipelines.len()).map(|at| self.partial.remove(&at).map(result)).collect(), self.notes)
    }

    fn add(&mut self, pipeline: &Pipeline, input: &TracedRecords, output: &StepOutput, partial: &mut Partial) {
        let refusal = |Refusal { plugin, reason, .. }: &Refusal| {
            let attachment = plugin.and_then(|at| pipeline.attachments.get(at));
            TrialRefusal {
                plugin: attachment.map(|attachment| attachment.plugin.to_string()),
                on_fault: attachment.map(|attachment| attachment.on_fault),
                reason: format!("{reason:.2000}"),
            }
        };
        partial.refusals.extend(output.refusals.iter().take(RESULTS).map(refusal));
        let outputs = pipeline.attachments.first().map_or(&[][..], |attachment| &attachment.outputs);
        let has_next = pipeline.passes_on() || outputs.iter().any(|output| output.starts_with(REPARTITION_PREFIX));
        let alone =
            |record: &RecordView<'_>| single(Timestamp::new(record.timestamp_delta()), record, record.headers().into());
        for (at, (record, trace)) in output.results.iter().enumerate() {
            partial.record_count += 1;
            self.next_number += 1;
            if has_next && partial.record_count <= PASSED_ON as u64 {
                self.passed_on.extend(alone(&record).map(|record| (self.next_number - 1, record)));
            } else if has_next && partial.record_count == PASSED_ON as u64 + 1 {
                self.notes.push(format!("in a trial, a step passes on at most {PASSED_ON} results of one record"));
            }
            if partial.records.len() == RESULTS {
                continue;
            }
            let own = input.iter().find(|(_, given)| given.number == trace.number);
            let given = own.and_then(|(own, _)| self.passed_on.get(&trace.number?).cloned().or_else(|| alone(&own)));
            partial.has_changed |= !given.is_some_and(|given| self.is_unchanged(&given, &record));
            let chosen =
                output.targets.get(at).map(|all| all.iter().take(RESULTS).map(|(name, _)| name.clone()).collect());
            let [key, value] = Part::BOTH.map(|part| self.payload(&record, part));
            let headers = show::headers(record.headers(), self.cut);
            let to = chosen.unwrap_or_else(|| outputs.to_vec());
            partial.records.push(TrialOutput { to, timestamp: record.timestamp_delta(), key, value, headers });
        }
    }

    /// Returns true if a key or a value is that of the stored record, with or without decoding.
    fn is_stored(&self, result: &RecordView<'_>, part: Part) -> bool {
        let forms = self.found.iter().flat_map(|found| &found.whole).flat_map(|whole| [&whole.stored, &whole.decoded]);
        let is_equal = |it: &RecordView<'_>| part.of(it.key(), it.value()) == part.of(result.key(), result.value());
        forms.filter_map(|form| with_record(form, is_equal)).any(|is_equal| is_equal)
    }

    fn is_unchanged(&self, input: &Batch, result: &RecordView<'_>) -> bool {
        // The JSON of a typed record does not have the headers that name its schemas.
        let is_own = |name: &[u8]| Part::BOTH.iter().all(|part| name != part.header());
        let is_unchanged = with_record(input, |input| {
            let is_given = |part: Part| part.of(input.key(), input.value()) == part.of(result.key(), result.value());
            let given = input.headers().iter();
            let returned = result.headers().iter();
            Part::BOTH.into_iter().all(|part| is_given(part) || self.is_stored(result, part))
                && given.filter(|it| is_own(it.key)).eq(returned.filter(|it| is_own(it.key)))
        });
        is_unchanged == Some(true) && result.timestamp_delta() == input.header().base_timestamp.get()
    }

    fn payload(&self, result: &RecordView<'_>, part: Part) -> Payload {
        match self.found.as_ref().filter(|_| self.is_stored(result, part)) {
            Some(found) => part.of(&found.info.key, &found.info.value).clone(),
            None => show::payload(&Decoded::as_stored(part.of(result.key(), result.value())), self.cut),
        }
    }
}

/// Returns the bytes that the results of a record take in a response, roughly.
pub(super) fn weight(record: &TrialRecord) -> usize {
    let outputs = record.results.iter().flat_map(|result| &result.records);
    let reasons = record.results.iter().flat_map(|result| &result.refusals).map(|refusal| refusal.reason.len());
    outputs.map(|output| show::weight(&output.key, &output.value, &output.headers)).chain(reasons).sum()
}

/// Returns how a plugin of a topic runs differently in a trial. It gets at most `memory` bytes.
pub(super) fn notes_on_plugin(topic: &str, attachment: &Attachment, memory: u64) -> Vec<String> {
    let grants = &attachment.grants;
    let follow = attachment.follow.as_ref();
    let has_state = follow.is_some_and(|follow| follow.state_bytes.is_some());
    let is_repartitioned = topic.starts_with(REPARTITION_PREFIX);
    let notes = [
        (!grants.network.is_empty() || !grants.dirs.is_empty(), "reaches no network and no directory".to_owned()),
        (attachment.limits.memory_bytes > memory, format!("has {} MiB of memory", memory >> 20)),
        (has_state, "begins with an empty state, and only these records close its windows".to_owned()),
        (
            attachment.lookup_table().is_some_and(|table| table.history_ms.is_none()),
            "looks up the current rows of its table, not earlier ones".to_owned(),
        ),
        (is_repartitioned && has_state, "has one state for all partitions of its internal topic".to_owned()),
        (
            attachment.routed().is_some(),
            "names any topic of its pattern, whatever the limit, the rights and the links".to_owned(),
        ),
        (follow.is_some_and(|follow| follow.retracts), "writes no tombstones for `retract`".to_owned()),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies);
    notes.map(|(_, note)| format!("in a trial, {} {note}", attachment.plugin.name)).collect()
}

/// Returns why a trial may lack records that were asked for.
pub(super) fn notes_on_reading(
    RecordsAnswer { complete, progress, .. }: &RecordsAnswer,
    has_room: bool,
) -> Vec<String> {
    let unanswered = progress
        .unanswered
        .iter()
        .map(|it| format!("{} partitions cannot be read: {}", it.partitions.len(), it.reason));
    let skipped =
        progress.skipped_records.first().map(|it| format!("{} records were skipped: {}", progress.skipped, it.reason));
    let ended =
        (has_room && !complete).then(|| "there may be further records; continue at the cursor `next`".to_owned());
    unanswered.chain(skipped).chain(ended).collect()
}
