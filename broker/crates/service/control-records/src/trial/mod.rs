//! Runs the plugins of a topic file on stored records, and returns what they make of each. Nothing changes.
//!
//! Each pipeline gets the stored record, one record at a time. A later step at the follow stage gets the results of the
//! one before it, from a [`Runner`].

mod results;
mod steps;

use crate::RecordService;
use crate::read::{ReadOptions, Reader, reversed};
use futures::FutureExt;
use millrace_access::{Caller, Operation, RecordHolder, Resource, rights};
use millrace_api::{ApplyRequest, RecordOrder, RecordsQuery, TrialAnswer, TrialPipeline, TrialRequest, TrialResult};
use millrace_config::Problems;
use millrace_control::requests::invalid;
use millrace_control::{ClusterMetadata, ControlError, ControlOptions, Guard, NodeHandles, required};
use millrace_control_plan::planner::refused;
use millrace_control_plan::{Desired, FilePlanner};
use millrace_metadata::{Attachment, Follow, REPARTITION_PREFIX, Stage};
use millrace_model::message;
use millrace_model::record::Records;
use millrace_plugins::sandbox::{Destination, Purpose, Runner, Step};
use millrace_plugins::typed::Typing;
use millrace_plugins::{KeyedStore, Plugins, SANDBOX_MEMORY};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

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
/// Maximum number of bytes of a table, and of the states of an aggregate.
const STORE_BYTES: u64 = 32 << 20;
/// Maximum number of results of a record that the next step gets.
const PASSED_ON: usize = 200;

/// A pipeline of the file. It has the position of its step in the runner.
#[derive(Clone)]
struct Pipeline {
    /// The topic or view that has the plugins.
    topic: String,
    attachments: Arc<[Attachment]>,
    /// Whether it gets the results of the pipeline before it, without a topic between them.
    is_later_step: bool,
    at_end: Option<TrialResult>,
}

/// One trial.
struct Trial<'a> {
    service: &'a TrialService,
    caller: &'a Caller,
    name: &'a str,
    /// That topic, and then the other inputs of its plugins.
    topics: Vec<Arc<str>>,
    pipelines: Vec<Pipeline>,
    runner: Runner,
    has_query: bool,
    notes: Vec<String>,
    cut: usize,
}

/// Runs the plugins of a topic file on stored records.
#[derive(Debug)]
pub struct TrialService {
    guard: Arc<Guard>,
    metadata: Arc<dyn ClusterMetadata>,
    files: Arc<dyn FilePlanner>,
    /// The responses of trials count towards its budget.
    pub(crate) records: Arc<RecordService>,
    /// Runs plugins on records that are not appended.
    sandboxes: Option<Plugins>,
}

impl TrialService {
    /// Returns the service of a node.
    pub fn new(
        options: &ControlOptions,
        node: Option<&NodeHandles>,
        guard: Arc<Guard>,
        files: Arc<dyn FilePlanner>,
        records: Arc<RecordService>,
    ) -> Self {
        Self {
            guard,
            metadata: Arc::clone(&options.metadata),
            files,
            records,
            sandboxes: node.map(|node| node.plugins.clone()),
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
            return Err(invalid(message!(
                "a trial takes 1 to {} records, and neither `stream` nor `follow`",
                RECORDS.1
            )));
        }
        let options = ReadOptions::of(&query)?.with_whole_records();
        let mut trial = Trial {
            service: self,
            caller,
            name,
            topics: vec![name.into()],
            pipelines: Vec::new(),
            runner: Runner::default(),
            has_query: false,
            notes: Vec::new(),
            cut: options.cut,
        };
        let start = async {
            let permit = self.records.budget().trial().await;
            trial.start(&request.bundle).await.map(|()| permit)
        };
        let late = |_| {
            ControlError::Unavailable("the plugins are still being compiled, or other trials run; try again".into())
        };
        let _permit = timeout(START_TIME, start.boxed()).await.map_err(late)??;
        let mut page =
            Reader::open(&self.records, caller, source, options).await?.page(limit as usize, READ_TIME).await?;
        trial.notes.extend(results::notes_on_reading(&page.answer, page.found.len() < limit as usize));
        if page.answer.newer.is_some() {
            page.found.reverse();
        }
        let records = trial.run(page.found, request.dead_letters.is_some(), limit as usize).boxed().await?;
        let pipelines =
            trial.pipelines.iter().zip(&trial.runner.steps).map(|(pipeline, step)| pipeline.describe(step)).collect();
        let again = page.answer.newer.as_deref().and_then(reversed);
        Ok(TrialAnswer {
            pipelines,
            records,
            next: page.answer.next,
            again,
            has_query: trial.has_query,
            notes: trial.notes,
        })
    }
}

impl Pipeline {
    fn describe(&self, step: &Step) -> TrialPipeline {
        let mut absent_fields = Vec::new();
        for plugin in step.sandbox.plugins() {
            plugin.field_reports().if_changed(|fields| absent_fields.extend(fields.iter().map(ToString::to_string)));
        }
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
            absent_fields,
            at_end: self.at_end.clone(),
        }
    }

    fn follow(&self) -> Option<&Follow> {
        self.attachments.first()?.follow.as_ref()
    }

    fn passes_on(&self) -> bool {
        self.attachments.iter().any(Attachment::passes_on)
    }

    fn is_internal(&self) -> bool {
        self.topic.starts_with(REPARTITION_PREFIX)
    }
}

impl Trial<'_> {
    async fn start(&mut self, bundle: &ApplyRequest) -> Result<(), ControlError> {
        let (desired, planned) = self.service.files.plan_trial(self.caller, self.name, bundle).await?;
        let plugins = required(&self.service.sandboxes)?;
        let follows = desired.iter().flat_map(|it| &it.attachments).flat_map(|it| &it.follow);
        for input in follows.flat_map(Follow::open_inputs).map(|input| Arc::from(input.topic.as_str())) {
            if !self.topics.contains(&input) {
                self.topics.push(input);
            }
        }
        let mut problems = Vec::new();
        for Desired { file, attachments, .. } in &desired {
            let left_out = "a trial does not run the query that defines the topic; `millrace sql --file FILE` does";
            self.notes.extend(file.query.as_ref().map(|_| left_out.to_owned()));
            self.has_query |= file.query.is_some();
            let topic = &file.name.value;
            let all = file.plugins.iter().zip(attachments);
            let (followers, chained): (Vec<_>, Vec<_>) = all.partition(|(_, it)| it.stage == Stage::Follow);
            let groups = Vec::from_iter([chained].into_iter().chain(followers.into_iter().map(|one| vec![one])));
            for group in groups {
                let attachments: Arc<[_]> = group.iter().map(|(_, attachment)| (*attachment).clone()).collect();
                let Some(first) = attachments.first() else { continue };
                self.notes
                    .extend(attachments.iter().flat_map(|it| results::notes_on_plugin(topic, it, SANDBOX_MEMORY)));
                let mut sandbox = match plugins.sandbox(&self.topics, &attachments, Purpose::Trial).await {
                    Ok(sandbox) => sandbox,
                    Err((at, error)) => {
                        problems.extend(group.get(at).map(|(plugin, _)| refused(plugin, &error)));
                        continue;
                    }
                };
                sandbox.set_typing(Typing::in_image(&planned, topic, first.stage, sandbox.attachments()), None);
                for (at, attachment) in attachments.iter().enumerate() {
                    if let Some(table) = self.table(attachment).await? {
                        sandbox.set_table(at, table);
                    }
                }
                let is_later_step = self.pipelines.last().is_some_and(Pipeline::passes_on);
                self.pipelines.push(Pipeline { topic: topic.clone(), attachments, is_later_step, at_end: None });
                self.runner.steps.push(Step::new(sandbox));
            }
        }
        self.connect_steps();
        Ok(Problems::check(problems)?)
    }

    fn connect_steps(&mut self) {
        for ((at, pipeline), step) in self.pipelines.iter().enumerate().zip(&mut self.runner.steps) {
            let outputs = pipeline.attachments.first().map_or(&[][..], |first| &first.outputs);
            let behind_topic =
                self.pipelines.iter().position(|next| next.is_internal() && outputs.contains(&next.topic));
            let next = pipeline.passes_on().then_some(at + 1).or(behind_topic);
            step.destination = next.map_or(Destination::Caller, Destination::Step);
            step.merges = pipeline.is_internal();
            step.max_state_bytes = STORE_BYTES;
            step.max_passed_on = PASSED_ON;
            step.max_wakes = 1;
        }
    }

    /// Reads the table of a plugin, if it has one.
    async fn table(&mut self, attachment: &Attachment) -> Result<Option<KeyedStore>, ControlError> {
        let Some(lookup) = attachment.lookup_table() else { return Ok(None) };
        let name = &lookup.topic;
        let table = KeyedStore::table(lookup.history_ms);
        // The same files may create it.
        if self.service.metadata.image().topic(name).is_none() {
            return Ok(Some(table));
        }
        let options = ReadOptions::of(&RecordsQuery { max_bytes: Some(0), ..RecordsQuery::default() })?;
        let mut reader = Reader::open(&self.service.records, self.caller, name, options.with_whole_records()).await?;
        let until = Instant::now() + READ_TIME;
        while Instant::now() < until && table.bytes() < STORE_BYTES {
            let page = reader.page(4096, READ_TIME).await?;
            for (found, batch) in page.found.iter().filter_map(|it| Some((it, &it.whole.as_ref()?.decoded))) {
                let section = batch.records_section();
                let Some(record) = Records::new(&section, 1).flatten().next() else { continue };
                let Some(key) = record.key() else { continue };
                let timestamp = batch.header().base_timestamp.plus_ms(record.timestamp_delta());
                table.insert_row(key, record.value(), found.info.partition, timestamp.get());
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
}
