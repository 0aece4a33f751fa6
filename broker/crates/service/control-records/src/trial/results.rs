//! Describes what the pipelines of a trial have returned.

use crate::read::show::{self, Decoded};
use crate::read::{Found, dead_letters};
use millrace_api::{Payload, RecordsAnswer, TrialOutcome, TrialOutput, TrialRecord, TrialRefusal, TrialResult};
use millrace_dead_letter_format::AttachmentMark;
use millrace_dead_letter_format::headers::ATTACHMENT_HEADER;
use millrace_follow::origin_in_header;
use millrace_metadata::{Attachment, REPARTITION_PREFIX};
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{RecordView, Records};
use millrace_model::{Batch, BatchBuilder, Timestamp};
use millrace_plugins::{Route, SandboxOutput};
use millrace_schema::Part;
use std::sync::Arc;

/// Maximum number of results of a record that are shown.
const RESULTS: usize = 20;
/// Maximum number of results of a record that the next step gets.
pub(super) const PASSED_ON: usize = 200;

/// The runs of one pipeline for one stored record, or for the end of the input.
pub(super) struct PipelineRuns {
    pub attachments: Arc<[Attachment]>,
    pub found: Option<Arc<Found>>,
    /// Each record that the pipeline has got, with its output. Calls without records have only that.
    pub runs: Vec<(Option<Batch>, Result<SandboxOutput, String>)>,
    pub cut: usize,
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
        let header = record.headers().iter().filter(|header| header.key == ATTACHMENT_HEADER.as_bytes()).last()?;
        Some(AttachmentMark::parse(str::from_utf8(header.value?).ok()?)?.name)
    });
    name.flatten()
}

impl PipelineRuns {
    /// Returns the result, and the first records for the next step, each as a batch.
    pub fn show(&self) -> (TrialResult, Vec<Batch>) {
        let mut passed_on = Vec::new();
        let mut is_same = true;
        let mut result = not_run("no record reaches it".to_owned());
        if self.runs.is_empty() {
            return (result, passed_on);
        }
        result.refusals.clear();
        for (input, output) in &self.runs {
            let SandboxOutput { batch, routes, refusals } = match output {
                Ok(output) => output,
                Err(reason) => return (not_run(format!("{reason:.2000}")), Vec::new()),
            };
            result.refusals.extend(refusals.iter().take(RESULTS).map(|(at, it)| self.refusal(*at, &it.reason)));
            let Some(batch) = batch else { continue };
            let section = batch.records_section();
            let header = batch.header();
            result.record_count += u64::from(header.records_count.unsigned_abs());
            let room = PASSED_ON.saturating_sub(passed_on.len());
            for (at, record) in Records::new(&section, header.records_count).flatten().take(room).enumerate() {
                let timestamp = header.base_timestamp.plus_ms(record.timestamp_delta());
                passed_on.extend(single(timestamp, &record, record.headers().into()));
                if result.records.len() == RESULTS {
                    continue;
                }
                let is_input =
                    |input: &Batch| timestamp == input.header().base_timestamp && self.is_unchanged(input, &record);
                is_same &= input.as_ref().is_some_and(is_input);
                let to = self.outputs(routes, at);
                let [key, value] = Part::BOTH.map(|part| self.payload(&record, part));
                let headers = show::headers(record.headers(), self.cut);
                result.records.push(TrialOutput { to, timestamp: timestamp.get(), key, value, headers });
            }
        }
        // A typed record that a router writes to several outputs is one result for each.
        let is_routed = self.attachments.iter().any(|attachment| attachment.outputs.len() > 1);
        result.outcome = match result.record_count {
            0 if result.refusals.is_empty() => TrialOutcome::Dropped,
            0 => TrialOutcome::Refused,
            count
                if is_same
                    && (count == self.runs.iter().filter(|(input, _)| input.is_some()).count() as u64 || is_routed) =>
            {
                TrialOutcome::Kept
            }
            _ => TrialOutcome::Changed,
        };
        (result, passed_on)
    }

    fn refusal(&self, position: Option<usize>, reason: &str) -> TrialRefusal {
        let attachment = position.and_then(|at| self.attachments.get(at));
        TrialRefusal {
            plugin: attachment.map(|attachment| attachment.plugin.to_string()),
            on_fault: attachment.map(|attachment| attachment.on_fault),
            reason: format!("{reason:.2000}"),
        }
    }

    /// Returns the topics that get the result at a position.
    fn outputs(&self, routes: &[Route], at: usize) -> Vec<String> {
        let outputs = self.attachments.first().map_or(&[][..], |attachment| &attachment.outputs);
        if routes.is_empty() {
            return outputs.to_vec();
        }
        let own = routes.iter().filter(|route| route.record == at).take(RESULTS);
        own.filter_map(|route| outputs.get(route.output).cloned()).collect()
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
        is_unchanged.unwrap_or(false)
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
