//! Runs the plugins of a topic file on stored records, and returns what they make of each. Nothing changes.
//!
//! Each pipeline gets the stored record, one record at a time. A plugin behind `repartition` gets the results of the one before it.

mod results;

use crate::files::refused;
use crate::guard::Guard;
use crate::plan::Desired;
use crate::records::read::{Found, ReadOptions, Reader, invalid, panicked, reversed};
use crate::{
    ClusterMetadata, ControlError, ControlOptions, FileService, NodeHandles, Operation, RecordService, Resource,
    required,
};
use futures::FutureExt;
use millrace_access::{Caller, RecordHolder, rights};
use millrace_api::{
    ApplyRequest, RecordOrder, RecordsQuery, TrialAnswer, TrialPipeline, TrialRecord, TrialRequest, TrialResult,
};
use millrace_config::Problems;
use millrace_metadata::{Attachment, Stage};
use millrace_model::record::Records;
use millrace_model::{Batch, Clock, PartitionId};
use millrace_partition::{RecordOffsets, StageContext};
use millrace_plugins::{KeyedStore, Plugins, SANDBOX_MEMORY, Sandbox, Stores};
use results::{PipelineRuns, not_run};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The records of a trial: by default, and at most.
const RECORDS: (u32, u32) = (20, 100);
/// The time for the plugins to be compiled and started, after the trials before this one.
const START_TIME: Duration = Duration::from_secs(120);
/// The time to find the records, and that to read a table.
const READ_TIME: Duration = Duration::from_secs(3);
/// The time for all records.
const RUN_TIME: Duration = Duration::from_secs(10);
/// A response ends after the record with which it has about so many bytes.
const ANSWER_BYTES: usize = 4 << 20;
/// The most bytes of a table, and of the states of an aggregate.
const STORE_BYTES: u64 = 32 << 20;

/// A started pipeline of the file.
struct Pipeline {
    /// The topic or view that has the plugins.
    topic: String,
    attachments: Arc<[Attachment]>,
    sandbox: Arc<Sandbox>,
    table: Option<KeyedStore>,
    /// The state of an aggregate in each partition.
    states: BTreeMap<PartitionId, KeyedStore>,
}

/// One trial.
struct Trial<'a> {
    service: &'a TrialService,
    caller: &'a Caller,
    name: &'a str,
    pipelines: Vec<Pipeline>,
    notes: Vec<String>,
    cut: usize,
}

/// Runs the plugins of a topic file on stored records.
#[derive(Debug)]
pub struct TrialService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    files: Arc<FileService>,
    records: Arc<RecordService>,
    /// Runs plugins on records that are not appended.
    sandboxes: Option<Plugins>,
    clock: Option<Arc<dyn Clock>>,
}

impl TrialService {
    pub(crate) fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        files: Arc<FileService>,
        records: Arc<RecordService>,
    ) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            files,
            records,
            sandboxes: node.map(|node| node.plugins.clone()),
            clock: node.map(|node| Arc::clone(&node.io.clock)),
        }
    }

    /// Returns what the plugins in the file of a topic make of its stored records, or of its dead letters.
    ///
    /// # Errors
    /// Fails like a plan of the file, or like [`RecordService::read_records`].
    pub async fn run(&self, caller: &Caller, name: &str, request: &TrialRequest) -> Result<TrialAnswer, ControlError> {
        self.guard.authorize_topic(caller, Operation::AlterConfigs, name)?;
        self.guard.authorize_records(caller, name, RecordHolder::Topic(name))?;
        let image = self.metadata.image();
        let source = request.dead_letters.as_deref().unwrap_or_else(|| rights::input(&image, name));
        self.guard.authorize(caller, Operation::Read, Resource::topic(source))?;
        self.metadata.topic(name)?;
        let newest = || RecordsQuery { order: RecordOrder::Newest, ..RecordsQuery::default() };
        let query = request.records.clone().unwrap_or_else(newest);
        let limit = query.limit.unwrap_or(RECORDS.0);
        if !(1..=RECORDS.1).contains(&limit) || query.stream || query.follow {
            return Err(invalid(format!(
                "a trial takes 1 to {} records, and neither `stream` nor `follow`",
                RECORDS.1
            )));
        }
        let options = ReadOptions::of(&query)?.with_whole_records();
        let mut trial =
            Trial { service: self, caller, name, pipelines: Vec::new(), notes: Vec::new(), cut: options.cut };
        let start = async {
            let permit = self.records.budget().trial().await?;
            trial.start(&request.bundle).await.map(|()| permit)
        };
        let late =
            |_| ControlError::unavailable("the plugins are still being compiled, or other trials run; try again");
        let _permit = timeout(START_TIME, start.boxed()).await.map_err(late)??;
        let mut page =
            Reader::open(&self.records, caller, source, options).await?.page(limit as usize, READ_TIME).await?;
        trial.notes.extend(results::notes_on_reading(&page.answer, page.found.len() < limit as usize));
        if page.answer.newer.is_some() {
            page.found.reverse();
        }
        let records = trial.run(page.found, request.dead_letters.is_some()).boxed().await?;
        let pipelines = trial.pipelines.iter().map(Pipeline::describe).collect();
        let again = page.answer.newer.as_deref().and_then(reversed);
        Ok(TrialAnswer { pipelines, records, next: page.answer.next, again, notes: trial.notes })
    }
}

impl Pipeline {
    fn describe(&self) -> TrialPipeline {
        let first = self.attachments.first();
        TrialPipeline {
            stage: first.map_or(Stage::Fetch, |attachment| attachment.stage),
            name: first.and_then(|attachment| Some(attachment.follow.as_ref()?.name.clone())),
            plugins: self.attachments.iter().map(|attachment| attachment.plugin.to_string()).collect(),
            left_out: self
                .attachments
                .iter()
                .flat_map(|it| results::notes_on_plugin(&self.topic, it, SANDBOX_MEMORY))
                .collect(),
        }
    }

    fn stores(&mut self, partition: PartitionId) -> Stores {
        let used = self.states.values().map(KeyedStore::bytes).sum::<u64>();
        let limit = self.attachments.first().and_then(|attachment| attachment.follow.as_ref()?.state_bytes);
        let new = |limit: u64| KeyedStore::new(limit.min(STORE_BYTES.saturating_sub(used)));
        let state = limit.map(|limit| self.states.entry(partition).or_insert_with(|| new(limit)).clone());
        Stores { state, table: self.table.clone(), ..Stores::default() }
    }
}

impl Trial<'_> {
    async fn start(&mut self, bundle: &ApplyRequest) -> Result<(), ControlError> {
        let (desired, planned) = self.service.files.plan_trial(self.caller, self.name, bundle).await?;
        let (plugins, mut problems) = (required(&self.service.sandboxes)?, Vec::new());
        for Desired { file, attachments, .. } in &desired {
            let (topic, all) = (&file.name.value, file.plugins.iter().zip(attachments));
            let (followers, chained): (Vec<_>, Vec<_>) = all.partition(|(_, it)| it.stage == Stage::Follow);
            let groups = Vec::from_iter([chained].into_iter().chain(followers.into_iter().map(|one| vec![one])));
            for group in groups {
                let attachments: Arc<[_]> = group.iter().map(|(_, attachment)| (*attachment).clone()).collect();
                let Some(first) = attachments.first() else { continue };
                self.notes
                    .extend(attachments.iter().flat_map(|it| results::notes_on_plugin(topic, it, SANDBOX_MEMORY)));
                match plugins.sandbox(&planned, (topic, first.stage), &attachments).await {
                    Ok(sandbox) => {
                        for (at, later) in attachments.iter().enumerate().skip(1) {
                            if let Some(table) = self.table(later).await? {
                                sandbox.set_table(at, table);
                            }
                        }
                        let (topic, sandbox, table) = (topic.clone(), Arc::new(sandbox), self.table(first).await?);
                        self.pipelines.push(Pipeline { topic, attachments, sandbox, table, states: BTreeMap::new() });
                    }
                    Err((at, error)) => problems.extend(group.get(at).map(|(plugin, _)| refused(plugin, &error))),
                }
            }
        }
        Ok(Problems::check(problems)?)
    }

    /// Reads the table of a plugin, if it has one.
    async fn table(&mut self, attachment: &Attachment) -> Result<Option<KeyedStore>, ControlError> {
        let Some(lookup) = attachment.lookup_table() else { return Ok(None) };
        let (name, table) = (&lookup.topic, KeyedStore::table(lookup.history_ms));
        // The same files may create it.
        if self.service.metadata.image().topic(name).is_none() {
            return Ok(Some(table));
        }
        let options = ReadOptions::of(&RecordsQuery { max_bytes: Some(0), ..RecordsQuery::default() })?;
        let mut reader = Reader::open(&self.service.records, self.caller, name, options.with_whole_records()).await?;
        let until = Instant::now() + READ_TIME;
        while Instant::now() < until && table.bytes() < STORE_BYTES {
            let page = reader.page(4096, READ_TIME).await?;
            for batch in page.found.iter().flat_map(|it| &it.whole).map(|it| &it.decoded) {
                let section = batch.records_section();
                let Some(record) = Records::new(&section, 1).flatten().next() else { continue };
                let Some(key) = record.key() else { continue };
                let timestamp = batch.header().base_timestamp.plus_ms(record.timestamp_delta());
                table.insert_row(key, record.value(), timestamp.get());
            }
            if page.answer.complete {
                return Ok(Some(table));
            }
            if !page.answer.progress.unanswered.is_empty() {
                break;
            }
        }
        self.notes.push(format!("only a part of the table {name} was read, so keys may be missing in this trial"));
        Ok(Some(table))
    }

    async fn run(&mut self, found: Vec<Found>, are_dead_letters: bool) -> Result<Vec<TrialRecord>, ControlError> {
        let (mut records, mut bytes, until, all) = (Vec::new(), 0, Instant::now() + RUN_TIME, found.len());
        for found in found {
            let tried = timeout_at(until, self.record(found, are_dead_letters)).await;
            let Some(record) = tried.ok().transpose()?.filter(|_| bytes < ANSWER_BYTES) else {
                let (seconds, left) = (RUN_TIME.as_secs(), all - records.len());
                self.notes
                    .push(format!("{left} records are left out, because a trial ends after {seconds} s or 4 MiB"));
                break;
            };
            bytes += results::weight(&record);
            records.push(record);
        }
        Ok(records)
    }

    async fn record(&mut self, found: Found, is_dead_letter: bool) -> Result<TrialRecord, ControlError> {
        let (topic, partition, input) = match self.input(&found, is_dead_letter).await {
            Ok(input) => input,
            Err(reason) => {
                let results = self.pipelines.iter().map(|_| not_run(reason.clone())).collect();
                return Ok(TrialRecord { stored: found.info, results });
            }
        };
        let (plugins, clock, found) =
            (required(&self.service.sandboxes)?, required(&self.service.clock)?, Arc::new(found));
        let caller = self.caller.with_roles(&self.service.metadata.image()).client().cloned().map(Arc::new);
        let (mut inputs, mut all) = (BTreeMap::from([(topic, vec![input])]), Vec::<TrialResult>::new());
        for pipeline in &mut self.pipelines {
            let (topic, now) = (pipeline.topic.as_str().into(), clock.now());
            let context = StageContext { topic, partition, now, offsets: RecordOffsets::None, caller: caller.clone() };
            let mut runs = Vec::new();
            for input in inputs.get(&pipeline.topic).cloned().unwrap_or_default() {
                let stores = pipeline.stores(partition);
                runs.push((input.clone(), pipeline.sandbox.run(input, context.clone(), stores).await));
            }
            let (attachments, found) = (Arc::clone(&pipeline.attachments), Arc::clone(&found));
            let tried = PipelineRuns { attachments, found, runs, cut: self.cut };
            let (result, passed_on) = plugins.in_background(move |_| tried.show()).await.ok_or_else(panicked)?;
            all.push(result);
            inputs.extend(passed_on);
        }
        Ok(TrialRecord { stored: found.info.clone(), results: all })
    }

    /// Returns the topic whose plugins get a stored record, its partition, and the record as they get it.
    async fn input(&self, found: &Found, is_dead_letter: bool) -> Result<(String, PartitionId, Batch), String> {
        let stored = |found: &Found| found.whole.as_ref().map(|it| it.stored.clone()).ok_or("the record was not kept");
        if !is_dead_letter {
            return Ok((self.name.to_owned(), PartitionId::new(found.info.partition), stored(found)?));
        }
        let dead_letter =
            found.info.dead_letter.as_ref().ok_or("it is not a dead letter: no headers name its topic")?;
        if rights::topic_of_file(&dead_letter.topic) != self.name {
            return Err(format!("it is a dead letter of another topic, {:.250}", dead_letter.topic));
        }
        let partition = dead_letter.partition.unwrap_or(0);
        let record = match dead_letter.offset {
            _ if dead_letter.whole => results::without_dead_letter_headers(&stored(found)?)?,
            Some(offset) => {
                let original = self
                    .service
                    .records
                    .record_at(self.caller, &dead_letter.topic, (partition, offset), (0, true))
                    .await;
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
        Ok((dead_letter.topic.clone(), PartitionId::new(partition), record))
    }
}
