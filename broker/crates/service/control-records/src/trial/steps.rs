//! Passes the records of a trial from step to step.

use super::results::{self, PASSED_ON, PipelineRuns, not_run};
use super::{ANSWER_BYTES, Pipeline, READ_TIME, RUN_TIME, Trial};
use crate::read::{Found, ReadOptions, Reader, panicked};
use millrace_access::{Operation, Resource, rights};
use millrace_api::{RecordOrder, RecordsQuery, TrialOutcome, TrialRecord, TrialResult};
use millrace_control::{ControlError, required};
use millrace_metadata::{Follow, REPARTITION_PREFIX, is_merged};
use millrace_model::{Batch, IntoOrdered as _, PartitionId, SharedSort as _};
use millrace_partition::{RecordOffsets, StageContext};
use millrace_plugins::{END_OF_INPUT, RecordOrigin, RecordOrigins, Stores};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// A record that a step gets.
#[derive(Clone)]
struct StepInput {
    record: Batch,
    /// The topic, the partition and the offset of the stored record that has caused it.
    origin: (String, i32, i64),
}

/// The records that wait for the pipelines, by the positions of those.
type Waiting = BTreeMap<usize, Vec<StepInput>>;

impl Pipeline {
    fn follow(&self) -> Option<&Follow> {
        self.attachments.first()?.follow.as_ref()
    }

    /// Returns true if the broker copies this topic for it.
    fn has_input(&self, topic: &str) -> bool {
        self.follow().is_some_and(|follow| follow.open_inputs().any(|input| input.topic == topic))
    }

    /// Returns the origin of a record for a plugin at the follow stage.
    fn origins(&self, (name, partition, offset): &(String, i32, i64)) -> Option<Arc<RecordOrigins>> {
        let topics: Vec<Arc<str>> = self.follow()?.input_names(&self.topic).map(Arc::from).collect();
        let topic = topics.iter().position(|it| **it == **name).and_then(|at| u32::try_from(at).ok()).unwrap_or(0);
        let records = vec![RecordOrigin { topic, partition: *partition, offset: *offset, time: 0 }];
        Some(Arc::new(RecordOrigins { topics, records }))
    }
}

fn stored(found: &Found) -> Result<Batch, String> {
    found.whole.as_ref().map(|it| it.stored.clone()).ok_or_else(|| "the record was not kept".to_owned())
}

/// Merges the records of several topics by time. Those of each keep their order.
fn merged(topics: Vec<(Option<String>, Vec<Found>)>) -> Vec<(Option<String>, Found)> {
    let mut all = Vec::new();
    for (topic, records) in topics {
        let mut time = i64::MIN;
        for found in records {
            time = found.whole.as_ref().map_or(time, |it| time.max(it.stored.header().base_timestamp.get()));
            all.push((time, topic.clone(), found));
        }
    }
    all.shared_sort_by_key(|(time, ..)| *time);
    all.into_iter().map(|(_, topic, found)| (topic, found)).collect()
}

impl Trial<'_> {
    /// Returns the results of records, and of the newest `limit` records of each other input.
    pub(super) async fn run(
        &mut self,
        found: Vec<Found>,
        are_dead_letters: bool,
        limit: usize,
    ) -> Result<Vec<TrialRecord>, ControlError> {
        let mut topics = vec![(None, found)];
        for input in self.other_inputs() {
            if are_dead_letters {
                self.notes.push(format!("a trial of dead letters has no other records of the input {input}"));
            } else {
                let records = self.newest(&input, limit).await?;
                topics.push((Some(input), records));
            }
        }
        let found = merged(topics);
        let mut records = Vec::new();
        let mut bytes = 0;
        let until = Instant::now() + RUN_TIME;
        let all = found.len();
        for (input, found) in found {
            let tried = timeout_at(until, self.record(input, found, are_dead_letters)).await;
            let Some(record) = tried.ok().transpose()?.filter(|_| bytes < ANSWER_BYTES) else {
                let seconds = RUN_TIME.as_secs();
                let left = all - records.len();
                self.notes
                    .push(format!("{left} records are left out, because a trial ends after {seconds} s or 4 MiB"));
                return Ok(records);
            };
            bytes += results::weight(&record);
            records.push(record);
        }
        let Some(at_end) = timeout_at(until, self.pass(Waiting::new(), None)).await.ok().transpose()? else {
            self.notes.push(format!("open windows are left out, because a trial ends after {} s", RUN_TIME.as_secs()));
            return Ok(records);
        };
        for (pipeline, result) in self.pipelines.iter_mut().zip(at_end) {
            pipeline.at_end = result.filter(|it| it.outcome != TrialOutcome::Dropped);
        }
        Ok(records)
    }

    fn other_inputs(&self) -> BTreeSet<String> {
        let inputs = self.pipelines.iter().filter_map(Pipeline::follow).flat_map(Follow::open_inputs);
        inputs.map(|input| input.topic.clone()).filter(|topic| topic != self.name).collect()
    }

    /// Returns the newest records of another input, oldest first.
    async fn newest(&mut self, topic: &str, limit: usize) -> Result<Vec<Found>, ControlError> {
        // The same files may create it.
        if self.service.metadata.image().topic(topic).is_none() {
            return Ok(Vec::new());
        }
        self.service.guard.authorize(self.caller, Operation::Read, Resource::topic(topic))?;
        let options = ReadOptions::of(&RecordsQuery { order: RecordOrder::Newest, ..RecordsQuery::default() })?;
        let mut reader = Reader::open(&self.service.records, self.caller, topic, options.with_whole_records()).await?;
        let mut found = reader.page(limit, READ_TIME).await?.found;
        found.reverse();
        self.notes.push(format!("a trial has at most the newest {limit} records of the input {topic}"));
        Ok(found)
    }

    async fn record(
        &mut self,
        input: Option<String>,
        found: Found,
        is_dead_letter: bool,
    ) -> Result<TrialRecord, ControlError> {
        let waiting = match is_dead_letter {
            true => self.readers_of_dead_letter(&found).await,
            false => self.readers_of_stored(input.as_deref().unwrap_or(self.name), &found),
        };
        let found = Arc::new(found);
        let results: Vec<TrialResult> = match waiting {
            Ok(waiting) => {
                let all = self.pass(waiting, Some(Arc::clone(&found))).await?;
                all.into_iter().map(|it| it.unwrap_or_else(|| not_run("no record reaches it".to_owned()))).collect()
            }
            Err(reason) => self.pipelines.iter().map(|_| not_run(reason.clone())).collect(),
        };
        Ok(TrialRecord { stored: found.info.clone(), input, results })
    }

    /// Gives each pipeline its records, and its results to the next step. Without a stored record, the input has ended.
    /// A pipeline that is not called has no result.
    async fn pass(
        &mut self,
        mut waiting: Waiting,
        found: Option<Arc<Found>>,
    ) -> Result<Vec<Option<TrialResult>>, ControlError> {
        let service = self.service;
        let plugins = required(&service.sandboxes)?;
        let clock = required(&service.clock)?;
        let caller = self.caller.with_roles(&service.metadata.image()).client().cloned().map(Arc::new);
        let until = if found.is_some() { 0 } else { END_OF_INPUT };
        let mut all = Vec::new();
        for at in 0..self.pipelines.len() {
            let next = self.step_after(at);
            let Some(pipeline) = self.pipelines.get_mut(at) else { break };
            let is_internal = pipeline.topic.starts_with(REPARTITION_PREFIX);
            let mut runs = Vec::new();
            let mut last = (self.name.to_owned(), 0, 0);
            for StepInput { record, origin } in waiting.remove(&at).unwrap_or_default() {
                let partition = PartitionId::new(if is_internal { 0 } else { origin.1 });
                let topic = pipeline.topic.as_str().into();
                let now = clock.now();
                let context =
                    StageContext { topic, partition, now, offsets: RecordOffsets::None, caller: caller.clone() };
                let stores = Stores { origins: pipeline.origins(&origin), ..pipeline.stores(partition) };
                runs.push((Some(record.clone()), pipeline.sandbox.run(record, context, stores).await));
                last = (self.name.to_owned(), origin.1, origin.2);
            }
            let partitions: Vec<PartitionId> = pipeline.states.keys().copied().collect();
            for partition in partitions {
                let stores = pipeline.stores(partition);
                let is_due = || stores.state.as_ref().is_some_and(|state| state.is_due(until));
                if is_due() {
                    runs.push((None, pipeline.sandbox.wake(stores.clone(), until).await));
                }
                if found.is_none() && is_due() {
                    let name = pipeline.follow().map_or("", |follow| follow.name.as_str());
                    self.notes.push(format!("only the first timers of {name} have fired after the last record"));
                }
            }
            if runs.is_empty() {
                all.push(None);
                continue;
            }
            let attachments = Arc::clone(&pipeline.attachments);
            let tried = PipelineRuns { attachments, found: found.clone(), runs, cut: self.cut };
            let (result, passed_on) = plugins.in_background(move |_| tried.show()).await.ok_or_else(panicked)?;
            if let Some(next) = next {
                if result.record_count > PASSED_ON as u64 {
                    self.notes.push(format!("in a trial, a step passes on at most {PASSED_ON} results of one record"));
                }
                let inputs = passed_on.into_iter().map(|record| StepInput { record, origin: last.clone() });
                waiting.entry(next).or_default().extend(inputs);
            }
            all.push(Some(result));
        }
        self.notes.dedup();
        Ok(all)
    }

    /// Returns the position of the pipeline that gets the results of another one.
    fn step_after(&self, at: usize) -> Option<usize> {
        let pipeline = self.pipelines.get(at)?;
        if pipeline.passes_on() {
            return Some(at + 1);
        }
        let outputs = &pipeline.attachments.first()?.outputs;
        self.pipelines
            .iter()
            .position(|next| next.topic.starts_with(REPARTITION_PREFIX) && outputs.contains(&next.topic))
    }

    /// Returns the pipelines that get a stored record of a topic.
    fn readers_of_stored(&self, topic: &str, found: &Found) -> Result<Waiting, String> {
        let whole = found.whole.as_ref().ok_or("the record was not kept")?;
        let origin = (topic.to_owned(), found.info.partition, found.info.offset);
        let mut waiting = Waiting::new();
        for (at, pipeline) in self.pipelines.iter().enumerate() {
            let record = match pipeline.has_input(topic) {
                true => whole.decoded.clone(),
                false if pipeline.topic == topic && !pipeline.is_later_step => whole.stored.clone(),
                false => continue,
            };
            waiting.insert(at, vec![StepInput { record, origin: origin.clone() }]);
        }
        Ok(waiting)
    }

    /// Returns the pipelines that get the record of a dead letter. That of a later step is the result of the one before
    /// it.
    async fn readers_of_dead_letter(&self, found: &Found) -> Result<Waiting, String> {
        let dead_letter =
            found.info.dead_letter.as_ref().ok_or("it is not a dead letter: no headers name its topic")?;
        let topic = dead_letter.topic.as_str();
        let partition = dead_letter.partition.unwrap_or(0);
        if rights::topic_of_file(topic) != self.name {
            return Err(format!("it is a dead letter of another topic, {topic:.250}"));
        }
        let record = match dead_letter.offset {
            _ if dead_letter.whole => results::without_dead_letter_headers(&stored(found)?)?,
            Some(offset) => {
                let original = self.service.records.record_at(self.caller, topic, (partition, offset), (0, true)).await;
                stored(
                    &original.map_err(|error| format!("the dead letter does not contain the whole record: {error}"))?,
                )?
            }
            None => {
                return Err(
                    "the dead letter does not contain the whole record, and the record was never stored".to_owned()
                );
            }
        };
        let own = (self.name.to_owned(), partition, dead_letter.offset.unwrap_or(0));
        let (record, origin) = results::without_origin(&record).filter(|_| is_merged(topic)).unwrap_or((record, own));
        let writer = results::step_of_dead_letter(&stored(found)?);
        let is_writer = |it: &Pipeline| it.is_later_step && it.follow().map(|it| &it.name) == writer.as_ref();
        let of_topic = || self.pipelines.iter().enumerate().filter(|(_, it)| it.topic == topic);
        let later = of_topic().find(|(_, it)| is_writer(it)).map(|(at, _)| at);
        let readers = of_topic().filter(|(at, it)| later.map_or(!it.is_later_step, |later| later == *at));
        Ok(readers.map(|(at, _)| (at, vec![StepInput { record: record.clone(), origin: origin.clone() }])).into_map())
    }
}
