//! Runs a plan in memory, as one partition, through the plugins that would run it in a cluster.
//!
//! A [`Runner`] passes the records from step to step. The stream time advances only while no step has work, task by task in the order of
//! the plan.
//!
//! The tasks that lead to one table are a *phase*, and those that lead to the results are the last one. A phase looks up
//! keys only in the tables of earlier phases.

mod start;
mod time;

use millrace_model::{Clock, own_words};
use millrace_plugin_host::CallerIdentity;
use millrace_plugin_host::CancelToken;
use millrace_plugins::sandbox::{Destination, Portion, Runner, Step, StepError, StepOutput};
use millrace_plugins::{AttachmentError, Horizon, KeyedStore, RecordOrigin, TracedRecords, WithheldRows};
pub use start::RunnerOptions;
use std::collections::BTreeSet;
use std::sync::Arc;
use time::TaskTime;

/// The stream time after the last record. No sum of times overflows there.
const END_OF_TIME: i64 = 1 << 60;
/// Maximum number of withheld rows that become faults in one piece of work.
const FAULTS_AT_ONCE: i64 = 1000;
/// Maximum number of absent fields that are named.
const NAMED_FIELDS: usize = 10;

/// The reason why a step of a plan cannot run.
#[own_words]
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum RunnerError {
    #[error("the step {step} has no plugin")]
    NoPlugin { step: String },
    #[error("the step {step} does not start: {source}")]
    Start { step: String, source: Box<AttachmentError> },
    #[error("the step {step} cannot continue: {source}")]
    Stopped { step: String, source: Box<StepError> },
}

/// A topic that a task reads. A plan can read one topic several times.
#[derive(Clone, Debug)]
pub struct PlanInput {
    /// The name of the topic.
    pub topic: Arc<str>,
    /// What the origins of its records must have as their topic.
    pub position: u32,
    /// The phase of the task, from 0.
    pub phase: usize,
    task: usize,
}

/// What a bounded piece of work has yielded.
#[derive(Debug, Default)]
pub struct RunnerOutput {
    /// The results of the query.
    pub results: TracedRecords,
    /// The records that a step cannot compute, with the reasons. If the runner halts, it returns one, after all earlier results.
    pub faults: Vec<(RecordOrigin, String)>,
    /// The number of late records.
    pub late: u64,
}

/// What the plan says about a step of the runner.
struct PlannedStep {
    name: String,
    task: usize,
    phase: usize,
    absent_fields: Vec<String>,
}

/// A started plan.
#[derive(Default)]
pub struct PlanRunner {
    runner: Runner,
    steps: Vec<PlannedStep>,
    caller: Option<Arc<CallerIdentity>>,
    tasks: Vec<TaskTime>,
    inputs: Vec<PlanInput>,
    tables: Vec<KeyedStore>,
    clock: Option<Arc<dyn Clock>>,
    follows: bool,
    halts: bool,
    /// The latest phase that has begun.
    phase: usize,
    /// The number of phases whose input has ended.
    ended: usize,
    /// The position of the step that has halted, and its fault. Only later steps continue.
    halted: Option<(usize, (RecordOrigin, String))>,
    /// The rows that fail, and that later records can still correct.
    withheld: WithheldRows,
}

fn horizon_of(clock: Option<&dyn Clock>) -> Horizon {
    clock.map(|clock| Horizon::at(clock.now())).unwrap_or_default()
}

impl PlanRunner {
    /// Returns what the plan reads, in the order of the phases.
    pub fn inputs(&self) -> &[PlanInput] {
        &self.inputs
    }

    /// Returns true if the phase of an input has begun.
    pub const fn accepts(&self, input: &PlanInput) -> bool {
        input.phase <= self.phase
    }

    /// Begins the next phase. Returns false if there is none.
    pub fn next_phase(&mut self) -> bool {
        let has_next = self.steps.iter().any(|step| step.phase > self.phase);
        self.phase += usize::from(has_next);
        for (step, planned) in self.runner.steps.iter_mut().zip(&self.steps) {
            step.is_paused = planned.phase > self.phase;
        }
        has_next
    }

    /// Lets the phases that have begun close all their windows. Returns false if they have already ended.
    pub const fn end_input(&mut self) -> bool {
        std::mem::replace(&mut self.ended, self.phase + 1) <= self.phase
    }

    /// Takes the next records of an input. The caller must have done all [work](Self::work) on the earlier ones.
    pub fn push(&mut self, input: &PlanInput, records: TracedRecords) {
        if let Some(task) = self.tasks.get_mut(input.task).filter(|task| self.follows && task.timing_step.is_none()) {
            records.raise_times(&mut task.reached, horizon_of(self.clock.as_deref()));
        }
        if let Some(first) = self.steps.iter().position(|step| step.task == input.task) {
            self.runner.push(first, Portion { records, source: (0, 0), caller: self.caller.clone() });
        }
    }

    /// Names the partitions of an input that the stream time must not pass. Returns true if they have changed.
    pub fn wait_for(&mut self, input: &PlanInput, partitions: BTreeSet<i32>) -> bool {
        let Some(task) = self.tasks.get_mut(input.task) else { return false };
        std::mem::replace(&mut task.active, partitions) != task.active
    }

    /// Returns the largest time among the records of a partition so far. It is 0 unless the runner follows.
    pub fn time_of(&self, input: &PlanInput, partition: i32) -> i64 {
        self.tasks.get(input.task).map_or(0, |task| task.time_of(partition))
    }

    /// Returns the size of the states, the tables and the inboxes.
    pub fn memory(&self) -> u64 {
        self.runner.steps.iter().map(Step::memory).chain(self.tables.iter().map(KeyedStore::bytes)).sum()
    }

    /// Returns the first undeclared names that no record of their topic has had so far.
    pub fn absent_fields(&self) -> Vec<String> {
        let all = BTreeSet::from_iter(self.steps.iter().flat_map(|step| &step.absent_fields));
        all.into_iter().take(NAMED_FIELDS).cloned().collect()
    }

    /// Returns the reasons for which rows are withheld at the moment. Over stored records, such rows become faults instead.
    pub fn withheld(&self) -> impl Iterator<Item = &str> {
        self.withheld.iter().filter(|_| self.follows).map(|(reason, _)| reason)
    }

    /// Returns some of the withheld rows as faults, if the input has ended that could have corrected them.
    fn final_faults(&mut self) -> Option<RunnerOutput> {
        let (reason, rows) = self.withheld.iter().next().filter(|_| self.ended > self.phase)?;
        let reason = reason.to_owned();
        let rows = rows.min(FAULTS_AT_ONCE);
        self.withheld.add(&reason, -rows);
        let origin = RecordOrigin { topic: u32::MAX, partition: 0, offset: -1, time: 0 };
        let faults = (0..rows).map(|_| (origin, reason.clone())).collect();
        Some(RunnerOutput { faults, ..RunnerOutput::default() })
    }

    /// Returns a sentence that names a faulty record.
    pub fn describe(&self, (origin, reason): &(RecordOrigin, String)) -> String {
        let RecordOrigin { topic, partition, offset, .. } = *origin;
        match self.inputs.iter().find(|input| input.position == topic && offset >= 0) {
            Some(PlanInput { topic, .. }) => {
                format!("the record at offset {offset} of partition {partition} of {topic} fails: {reason:.500}")
            }
            None => format!("a row that comes from no single record fails: {reason:.500}"),
        }
    }

    /// Runs one step once. Returns `None` if no step has work. It blocks.
    ///
    /// # Errors
    /// Fails if a step cannot run. The runner must then not be used again, nor after it has halted.
    pub fn work(&mut self, cancel: &CancelToken) -> Result<Option<RunnerOutput>, RunnerError> {
        let busy = self.runner.busy();
        if let Some((_, fault)) = self.halted.take_if(|(halted, _)| busy <= Some(*halted)) {
            return Ok(Some(RunnerOutput { faults: vec![fault], ..RunnerOutput::default() }));
        }
        let Some((at, until)) = busy.map(|at| (at, 0)).or_else(|| self.advance()) else {
            return Ok(self.final_faults());
        };
        let run = self.runner.run_step(at, until, cancel);
        let (Some(run), Some(step), Some(planned)) = (run, self.runner.steps.get(at), self.steps.get_mut(at)) else {
            return Ok(None);
        };
        let StepOutput { mut results, refusals, late, withheld, .. } =
            run.output.map_err(|error| RunnerError::Stopped { step: planned.name.clone(), source: Box::new(error) })?;
        self.withheld.apply(&withheld);
        for plugin in step.sandbox.plugins() {
            plugin
                .field_reports()
                .if_changed(|fields| planned.absent_fields = fields.iter().map(ToString::to_string).collect());
        }
        if let Some(task) = self.tasks.get_mut(planned.task).filter(|task| self.follows && task.timing_step == Some(at))
        {
            results.raise_times(&mut task.reached, horizon_of(self.clock.as_deref()));
        }
        if !matches!(step.destination, Destination::Caller) {
            results = TracedRecords::default();
        }
        let mut faults: Vec<_> = refusals.into_iter().map(|it| (it.trace.origin, it.reason)).collect();
        if self.halts
            && let Some(first) = faults.drain(..).next()
        {
            self.halted = Some((at, first));
        }
        Ok(Some(RunnerOutput { results, faults, late }))
    }

    /// Advances the stream times up to the first step that must be woken. Returns its position and its new time.
    fn advance(&mut self) -> Option<(usize, i64)> {
        let mut watermarks = vec![None; self.tasks.len()];
        for (position, task) in self.tasks.iter().enumerate() {
            let input = task.input(watermarks.get(position).copied().flatten());
            let mut owes_results = false;
            for (at, step) in
                self.steps.iter().enumerate().filter(|(_, it)| it.task == position && it.phase <= self.phase)
            {
                let Some(state) = self.runner.steps.get(at).and_then(|it| it.states.get(&0)) else { continue };
                let time = if step.phase < self.ended { END_OF_TIME } else { input.time.min(END_OF_TIME) };
                if state.is_due(time) {
                    return Some((at, time));
                }
                state.advance_time(time);
                owes_results = task.uses_time && state.is_due(i64::MAX);
            }
            for next in &task.writes_to {
                if let Some(merged) = watermarks.get_mut(*next) {
                    *merged = Some(task.output(input, owes_results).merge(*merged));
                }
            }
        }
        None
    }
}
