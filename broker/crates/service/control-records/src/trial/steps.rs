//! Gives the records of a trial to the pipelines that would get them.

use super::results::{self, Outcomes, not_run};
use super::{ANSWER_BYTES, Pipeline, READ_TIME, RUN_TIME, Trial};
use crate::read::{Found, ReadOptions, Reader};
use millrace_access::{Operation, Resource, rights};
use millrace_api::{RecordOrder, RecordsQuery, TrialOutcome, TrialRecord, TrialResult};
use millrace_control::{ControlError, required};
use millrace_metadata::is_merged;
use millrace_model::{Batch, Message};
use millrace_plugins::RecordOrigin;
use millrace_plugins::sandbox::{Portion, Trace};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The topic, the partition and the offset of a stored record.
type Place = (String, i32, i64);

/// The pipelines that get a stored record, by their positions, each with the form in which it gets it.
type Readers = (Place, Vec<(usize, Batch)>);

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
    all.sort_by_key(|(time, ..)| *time);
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
        let others: Vec<String> = self.topics.iter().skip(1).map(ToString::to_string).collect();
        for input in others {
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
        self.runner.end_input();
        let Some(at_end) = timeout_at(until, self.drain(None)).await.ok().transpose()? else {
            self.notes.push(format!("open windows are left out, because a trial ends after {} s", RUN_TIME.as_secs()));
            return Ok(records);
        };
        for (pipeline, result) in self.pipelines.iter_mut().zip(at_end) {
            pipeline.at_end = result.filter(|it| it.outcome != TrialOutcome::Dropped);
        }
        Ok(records)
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
        let results: Vec<TrialResult> = match waiting.and_then(|readers| self.push(readers)) {
            Ok(()) => {
                let all = self.drain(Some(Arc::clone(&found))).await?;
                all.into_iter().map(|it| it.unwrap_or_else(|| not_run("no record reaches it".to_owned()))).collect()
            }
            Err(reason) => self.pipelines.iter().map(|_| not_run(reason.clone())).collect(),
        };
        Ok(TrialRecord { stored: found.info.clone(), input, results })
    }

    fn push(&mut self, ((name, partition, offset), readers): Readers) -> Result<(), String> {
        let topic = (0..).zip(&self.topics).find(|(_, topic)| ***topic == name).map_or(0, |(at, _)| at);
        let trace = Trace { origin: RecordOrigin { topic, partition, offset, time: 0 }, number: Some(0) };
        let caller = self.service.records.identity_of(self.caller);
        for (at, record) in readers {
            let records = results::traced(&record, trace).ok_or("the record cannot be read")?;
            self.runner.push(at, Portion { records, source: (topic, partition), caller: caller.clone() });
        }
        Ok(())
    }

    /// Runs the pipelines until none has work. Without a stored record, the input has ended. A pipeline that is not called has no result.
    async fn drain(&mut self, found: Option<Arc<Found>>) -> Result<Vec<Option<TrialResult>>, ControlError> {
        self.runner.next_number = Some(1);
        let outcomes = Outcomes::new(self.pipelines.clone(), found, self.cut);
        let outcomes = self.runner.run(required(&self.service.sandboxes)?, outcomes).await;
        let (results, notes) = outcomes.map_err(|error| ControlError::Unavailable(Message::of(&error)))?.finish();
        self.notes.extend(notes);
        self.notes.dedup();
        Ok(results)
    }

    /// Returns the pipelines that get a stored record of a topic.
    fn readers_of_stored(&self, topic: &str, found: &Found) -> Result<Readers, String> {
        let whole = found.whole.as_ref().ok_or("the record was not kept")?;
        let form = |pipeline: &Pipeline| {
            // The broker copies an input as JSON.
            let is_input = pipeline.follow().is_some_and(|it| it.open_inputs().any(|input| input.topic == topic));
            let is_own = pipeline.topic == topic && !pipeline.is_later_step;
            is_input.then_some(&whole.decoded).or(is_own.then_some(&whole.stored)).cloned()
        };
        let readers = self.pipelines.iter().enumerate().filter_map(|(at, pipeline)| Some((at, form(pipeline)?)));
        Ok(((topic.to_owned(), found.info.partition, found.info.offset), readers.collect()))
    }

    /// Returns the pipelines that get the record of a dead letter. That of a later step is the result of the one before
    /// it.
    async fn readers_of_dead_letter(&self, found: &Found) -> Result<Readers, String> {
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
        Ok((origin, readers.map(|(at, _)| (at, record.clone())).collect()))
    }
}
