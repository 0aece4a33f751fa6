//! Starts the plugins of a plan, and connects them.

use super::time::TaskTime;
use super::{PlanInput, PlanRunner, PlannedStep, RunnerError};
use crate::plan::step_config;
use millrace_metadata::{Attachment, FaultPolicy, Follow, Limits, LookupTable, PluginReference, Stage};
use millrace_model::{Clock, Timestamp};
use millrace_plugin_host::CallerIdentity;
use millrace_plugins::sandbox::{self, Destination, Purpose, Runner};
use millrace_plugins::{KeyedStore, Plugins, SANDBOX_MEMORY};
use millrace_sql::{Plan, Program, StateBound, Step, StepState, Task, TaskInput, TaskOutput};
use sql_expr::plan::Operator;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The longest time limit of a call. Other queries and searches wait for it.
const CALL_MS: u32 = 5000;

/// How a plan runs.
#[derive(Clone, Debug)]
pub struct RunnerOptions {
    /// The plugins of the functions that the query can call, by their names.
    pub functions: BTreeMap<String, Attachment>,
    /// Who runs the query.
    pub caller: Option<Arc<CallerIdentity>>,
    /// Whether records advance the stream time. Otherwise only the end of the input does.
    pub follows: bool,
    /// The broker's clock. With it, times in the future advance nothing.
    pub clock: Option<Arc<dyn Clock>>,
    /// Whether the first faulty record ends the query.
    pub halts: bool,
    /// Maximum number of bytes of each state.
    pub state_bytes: u64,
    /// The time for the conditions on the clock in the query of a topic. It does not advance.
    pub now: Timestamp,
}

impl PlanRunner {
    /// Starts the steps of a plan, and begins its first phase.
    ///
    /// # Errors
    /// Fails if a plugin does not start.
    pub async fn start(plugins: &Plugins, plan: &Plan, options: &RunnerOptions) -> Result<Self, RunnerError> {
        let phases = phases(plan);
        let (topics, inputs) = inputs(plan, &phases);
        let mut runner = Runner::default();
        let mut steps = Vec::new();
        let mut tasks = Vec::new();
        let mut tables = BTreeMap::new();
        let mut table = |name: &String| tables.entry(name.clone()).or_insert_with(|| KeyedStore::table(None)).clone();
        let first_step = |task: usize| plan.tasks.iter().take(task).map(|it| it.steps.len()).sum();
        for ((position, task), phase) in plan.tasks.iter().enumerate().zip(phases) {
            tasks.push(TaskTime {
                writes_to: readers_of(plan, task).collect(),
                timing_step: task.steps.iter().rposition(sets_time).map(|at| steps.len() + at),
                uses_time: task.steps.iter().flat_map(|step| &step.state).any(|state| state.uses_time),
                ..TaskTime::default()
            });
            for (at, step) in task.steps.iter().enumerate() {
                let name = step.name.clone();
                let attachment =
                    attachment(plugins, step, options).ok_or_else(|| RunnerError::NoPlugin { step: name.clone() })?;
                let started = plugins.sandbox(&topics, &[attachment], Purpose::Query).await;
                let mut started =
                    started.map_err(|(_, error)| RunnerError::Start { step: name.clone(), source: Box::new(error) })?;
                if let Some(name) = &step.table {
                    started.set_table(0, table(name));
                }
                let destination = match &task.output {
                    _ if at + 1 < task.steps.len() => Destination::Step(steps.len() + 1),
                    TaskOutput::Task(_) => Destination::Tasks(readers_of(plan, task).map(first_step).collect()),
                    TaskOutput::Table(name) => Destination::Table(table(name)),
                    TaskOutput::Results => Destination::Caller,
                };
                let mut running = sandbox::Step::new(started);
                running.destination = destination;
                running.is_observed = options.follows && sets_time(step);
                running.caller.clone_from(&options.caller);
                running.is_paused = phase > 0;
                running.states.extend(step.state.as_ref().map(|state| (0, new_state(state, options))));
                runner.steps.push(running);
                steps.push(PlannedStep { name, task: position, phase, absent_fields: Vec::new() });
            }
        }
        let tables = tables.into_values().collect();
        let RunnerOptions { follows, clock, halts, caller, .. } = options.clone();
        Ok(Self { runner, steps, caller, tasks, inputs, tables, clock, follows, halts, ..Self::default() })
    }
}

fn new_state(planned: &StepState, options: &RunnerOptions) -> KeyedStore {
    let state = KeyedStore::new(options.state_bytes);
    state.hold_time(true);
    if planned.bound == StateBound::Clock {
        state.follow_clock(options.now.get());
    }
    // An aggregate without keys has a row even if it gets no record.
    state.request_wake();
    state
}

/// Returns the positions of the tasks to which another one writes. They are all in one phase.
fn readers_of(plan: &Plan, task: &Task) -> impl Iterator<Item = usize> {
    let reads = |other: &Task| matches!(&task.output, TaskOutput::Task(name) if name == other.merged_name());
    plan.tasks.iter().enumerate().filter(move |(_, other)| reads(other)).map(|(position, _)| position)
}

/// Returns the phase of each task.
fn phases(plan: &Plan) -> Vec<usize> {
    let fillers: Vec<_> = plan.tasks.iter().filter(|task| matches!(task.output, TaskOutput::Table(_))).collect();
    let phase_of = |task: &millrace_sql::Task| {
        let last = std::iter::successors(Some(task), |task| plan.tasks.get(readers_of(plan, task).next()?)).last();
        fillers.iter().take_while(|filler| last.is_none_or(|last| last.name != filler.name)).count()
    };
    plan.tasks.iter().map(phase_of).collect()
}

/// Returns the topics of a plan, and the tasks that read them.
fn inputs(plan: &Plan, phases: &[usize]) -> (Vec<Arc<str>>, Vec<PlanInput>) {
    let mut topics = Vec::new();
    let mut inputs = Vec::new();
    for ((task, planned), &phase) in plan.tasks.iter().enumerate().zip(phases) {
        if let TaskInput::Topic(name) = &planned.input {
            let topic = Arc::<str>::from(name.as_str());
            let position = topics.len().try_into().unwrap_or(u32::MAX);
            topics.push(Arc::clone(&topic));
            inputs.push(PlanInput { topic, position, phase, task });
        }
    }
    inputs.sort_by_key(|input| input.phase);
    (topics, inputs)
}

fn sets_time(step: &Step) -> bool {
    let Program::Sql(config) = &step.program else { return false };
    config.before.iter().chain(&config.after).any(|operator| matches!(operator, Operator::SetTime(_)))
}

fn attachment(plugins: &Plugins, step: &Step, options: &RunnerOptions) -> Option<Attachment> {
    let (plugin, config, limits, host_grants) = match &step.program {
        Program::Function(name) => {
            let Attachment { plugin, config, limits, host_grants, .. } = options.functions.get(name)?.clone();
            (plugin, config, Limits { time_ms: limits.time_ms.min(CALL_MS), ..limits }, host_grants)
        }
        Program::Sql(_) => {
            let (name, config) = step_config(step)?;
            let builtin = plugins.builtins().iter().find(|builtin| builtin.name == name)?;
            let plugin =
                PluginReference { name: name.to_owned(), version: builtin.version.to_owned(), hash: builtin.hash };
            let memory_bytes = SANDBOX_MEMORY.min(plugins.runtime().memory_limit() / 2);
            // Without host grants, `${env:NAME}` in a query stays a text, and is no reference to a secret.
            (plugin, config, Limits { memory_bytes, time_ms: CALL_MS, failures: None }, None)
        }
    };
    let follow = Follow {
        state_bytes: step.state.as_ref().map(|_| options.state_bytes),
        table: step.table.clone().map(|topic| LookupTable {
            topic,
            memory_bytes: options.state_bytes,
            history_ms: None,
        }),
        ..Follow::named(step.name.clone())
    };
    let on_fault = if options.halts { FaultPolicy::Halt } else { FaultPolicy::Drop };
    Some(Attachment {
        follow: Some(follow),
        host_grants,
        ..Attachment::new(plugin, Stage::Follow, config, limits, on_fault)
    })
}
