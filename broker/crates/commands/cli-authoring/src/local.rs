//! Compiles a plugin and calls it in this process, with the runtime of the broker.

use crate::caller::JsonCaller;
use crate::exceptions;
use crate::project::Project;
use crate::records::JsonRecord;
use millrace_cli_base::error::CliError;
use millrace_cli_base::progress::progress;
use millrace_config::Problems;
use millrace_config::builtin::Builtin;
use millrace_connector_config::ConnectorPolicy;
use millrace_files::component::read_component;
use millrace_metadata::Stage;
use millrace_model::record::Records as RecordViews;
use millrace_model::{ContentHash, SystemClock, SystemRandom};
use millrace_plugin_host::{
    Applied, Attachment, CancelToken, Compiler, KeyedStore, Kind, LoadError, OnRejection, Plugin, RecordOrigin,
    RecordOrigins, Records, Route, RoutePartition, Runtime, RuntimeOptions, Stores,
};
use millrace_plugin_types::{AttachmentOptions, Fault, Limits};
use millrace_toolchains::cache;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often [`wake`] lets the host make thousands of calls. A timer that sets the next one would never end.
const WAKE_ROUNDS: usize = 16;

/// Compiles a component as a broker does, with the same limits. The compiled code is kept until another component is compiled.
pub(crate) fn load(component: &[u8], builtins: &[Builtin]) -> Result<(Runtime, Result<Plugin, LoadError>), CliError> {
    load_with(component, builtins, RuntimeOptions::default())
}

/// Returns a runtime that keeps compiled code in the cache of this user.
pub(crate) fn runtime(options: RuntimeOptions) -> Result<Runtime, CliError> {
    let options =
        RuntimeOptions { cache: Some(cache()?.join("compiled")), compiler: Compiler::of_this_binary(), ..options };
    Runtime::new(options, Arc::new(SystemClock::default()), Arc::new(SystemRandom)).map_err(CliError::new)
}

/// Removes the compiled code of other components than these and the built-in ones, unless all of these are built in.
pub(crate) fn retain_compiled(runtime: &Runtime, used: &[ContentHash], builtins: &[Builtin]) {
    let is_built_in = |hash: &ContentHash| builtins.iter().any(|builtin| builtin.hash == *hash);
    if !used.iter().all(is_built_in) {
        // If this fails, the directory only takes more space.
        drop(runtime.retain_compiled(|other| used.contains(&other) || is_built_in(&other)));
    }
}

pub(crate) fn load_with(
    component: &[u8],
    builtins: &[Builtin],
    options: RuntimeOptions,
) -> Result<(Runtime, Result<Plugin, LoadError>), CliError> {
    let runtime = runtime(options)?;
    let working = progress("compiling the plugin".to_owned());
    let (plugin, hash) = (runtime.load(component), ContentHash::of(component));
    working.finish_and_clear();
    retain_compiled(&runtime, &[hash], builtins);
    Ok((runtime, plugin))
}

/// Starts the plugin with the config and the limits of the topic file. Its results carry [`exceptions`], which the caller must take.
pub(crate) fn attach(project: &Project) -> Result<Attachment, CliError> {
    attach_with(project, RuntimeOptions { shows_exceptions: true, ..RuntimeOptions::default() })
}

/// Like [`attach`], in a runtime with these options.
pub(crate) fn attach_with(project: &Project, runtime: RuntimeOptions) -> Result<Attachment, CliError> {
    let (path, use_of) = (project.sources.component_path(), &project.plugin);
    let bytes = read_component(&path)
        .map_err(|reason| CliError::new(reason).next("build the plugin with `millrace plugin build`"))?;
    let refused = |reason: String| CliError::from(Problems::from(use_of.config_problem(reason)));
    let (runtime, plugin) = load_with(&bytes, project.builtins, runtime)?;
    let plugin = plugin.map_err(|error| refused(format!("{}: {error}", path.display())))?;
    let others = use_of.follow.iter().flat_map(|follow| &follow.inputs.value);
    let broadcast = others.clone().filter(|input| input.broadcast).map(|input| input.topic.clone()).collect();
    let mut inputs: Vec<String> = others.map(|input| input.topic.clone()).collect();
    if !inputs.is_empty() {
        inputs.insert(0, project.topic.clone());
    }
    let mut options = AttachmentOptions {
        name: project.sources.component.as_str().into(),
        topic: project.topic.as_str().into(),
        stage: use_of.stage.name(),
        outputs: use_of.follow.as_ref().map(|follow| follow.outputs.value.clone()).unwrap_or_default(),
        inputs,
        broadcast,
        config: use_of.config.value.clone(),
        secrets: Vec::new(),
        limits: Limits { memory: use_of.memory, time: use_of.time },
        clock: use_of.host_grants.clock,
        random: use_of.host_grants.random,
    };
    let policy = ConnectorPolicy::default();
    policy.read_secrets(&mut options).map_err(refused)?;
    let attached = match use_of.grants == millrace_metadata::Grants::default() {
        true => runtime.attach(&plugin, options, &CancelToken::default()),
        false => {
            let granted = policy.grant(&use_of.grants, &mut options.secrets).map_err(refused)?;
            runtime.attach_granted(&plugin, options, granted, &CancelToken::default())
        }
    };
    attached.map_err(|error| refused(error.to_string()))
}

/// Returns an empty state and the table of the test, if the topic file grants them, and the caller.
pub(crate) fn stores(project: &Project) -> Result<Stores, CliError> {
    let caller = project.caller.identity();
    let rows = project.sources.path("test/table.jsonl");
    let table = project.plugin.lookup_table().map(|table| read_table(&rows, table.value.history_ms)).transpose()?;
    let state = project.plugin.follow.as_ref().and_then(|follow| follow.state.as_ref());
    Ok(Stores { state: state.map(|state| KeyedStore::new(state.value)), table, caller, origins: None })
}

/// Returns a table with the records of a file.
pub(crate) fn read_table(path: &Path, history_ms: Option<u64>) -> Result<KeyedStore, CliError> {
    let table = KeyedStore::table(history_ms);
    for record in read(path, |line| serde_json::from_str::<JsonRecord>(line))? {
        let Some(key) = record.key else { continue };
        table.insert_row(&key.0, record.value.as_ref().map(|value| &*value.0), 0, record.timestamp);
    }
    Ok(table)
}

/// Reads a file with JSON in each line.
pub(crate) fn read<T>(path: &Path, parse: impl Fn(&str) -> serde_json::Result<T>) -> Result<Vec<T>, CliError> {
    let path_shown = path.display();
    let bytes = fs::read(path).map_err(|error| CliError::new(format!("{path_shown}: {error}")))?;
    let text = text_lines::to_text(&bytes).map_err(|error| CliError::new(format!("{path_shown} {error}")))?;
    let lines = text.trim_end().lines().enumerate();
    lines
        .map(|(at, line)| parse(line).map_err(|error| CliError::new(format!("{path_shown}:{}: {error}", at + 1))))
        .collect()
}

/// Calls the plugin with all records, in batches as the broker does. If a call fails, each of its records gets a call of its own.
pub(crate) fn run(
    attached: &Attachment,
    stores: &Stores,
    input: &[JsonRecord],
) -> Result<(Vec<Value>, Duration), CliError> {
    run_in_calls(attached, stores, input, attached.call_bytes())
}

/// Like [`run`], with at most `call_bytes` in a call that has several records.
pub(crate) fn run_in_calls(
    attached: &Attachment,
    stores: &Stores,
    input: &[JsonRecord],
    call_bytes: usize,
) -> Result<(Vec<Value>, Duration), CliError> {
    let (records, outputs) = (encode(input)?, &attached.options().outputs);
    let stores = Stores { origins: origins(attached.options(), input)?, ..stores.clone() };
    let mut results = vec![json!({"dropped": true}); input.len()];
    let mut set = |at: usize, result: Value| {
        if let Some(place) = results.get_mut(at) {
            *place = result;
        }
    };
    let mut time = Duration::ZERO;
    let mut ranges = Vec::new();
    for chunk in records.chunks(call_bytes) {
        let mut start = chunk.start;
        for of_one_caller in input.get(chunk).unwrap_or_default().chunk_by(|one, next| one.caller == next.caller) {
            ranges.push(start..start + of_one_caller.len());
            start += of_one_caller.len();
        }
    }
    ranges.reverse();
    while let Some(range) = ranges.pop() {
        let mut applied = Applied::with_capacity(0);
        applied.may_add = attached.options().stage != Stage::Fetch.name();
        applied.outputs = outputs.len();
        let own = input.get(range.start).and_then(|record| record.caller.as_ref()).map(JsonCaller::identity);
        let stores = Stores { caller: own.or_else(|| stores.caller.clone()), ..stores.clone() };
        let began = Instant::now();
        let called = attached.call_with(
            &stores,
            attached.options().limits.time,
            &CancelToken::default(),
            &records,
            range.clone(),
        );
        time += began.elapsed();
        let mut thrown = attached.take_exceptions();
        // The timers of one record have the whole call for themselves.
        if let Some(state) = stores.state.as_ref().filter(|state| range.len() > 1 && state.has_unfinished_timers()) {
            state.undo_call();
            ranges.extend(range.rev().map(|at| at..at + 1));
            continue;
        }
        let called = called.and_then(|answer| {
            records.apply(range.clone(), &answer, OnRejection::Drop, &mut applied)?;
            stores.state.iter().for_each(KeyedStore::accept);
            Ok::<_, Fault>(answer)
        });
        match called {
            Ok(answer) => {
                for rejection in answer.rejected() {
                    let (at, result) = (rejection.index as usize, json!({"rejected": rejection.reason}));
                    set(range.start + at, exceptions::add(result, thrown.remove(&at)));
                }
                let mut emitted = BTreeMap::<usize, Vec<Value>>::new();
                for (at, result) in records_of(&applied, outputs) {
                    emitted.entry(at).or_default().push(serde_json::to_value(result).map_err(CliError::new)?);
                }
                for (at, records) in emitted {
                    match &records[..] {
                        [only] if attached.kind() != Kind::Aggregate => set(at, only.clone()),
                        _ => set(at, json!({"emitted": records})),
                    }
                }
            }
            Err(fault) if range.len() == 1 => {
                set(range.start, exceptions::add(json!({"fault": fault.to_string()}), thrown.remove(&0)))
            }
            Err(_) => ranges.extend(range.rev().map(|at| at..at + 1)),
        }
    }
    Ok((results, time))
}

/// Returns the results of calls, each with the position of the record that has caused it.
fn records_of(applied: &Applied, outputs: &[String]) -> Vec<(usize, JsonRecord)> {
    let mut all = Vec::new();
    for (position, record) in RecordViews::new(applied.section(), applied.count).flatten().enumerate() {
        let routes = applied.routes.iter().filter(|route| route.record == position);
        let mut result = JsonRecord::from(&record);
        result.to = routes.filter_map(|route| destination(route, outputs)).collect();
        all.push((usize::try_from(record.offset_delta()).unwrap_or_default(), result));
    }
    all
}

/// Makes the calls without records that are due up to a time. Returns what an aggregate emits in them, and then why
/// they have ended early.
pub(crate) fn wake(attached: &Attachment, stores: &Stores, until: i64) -> Vec<Result<JsonRecord, Value>> {
    let is_due = || stores.state.as_ref().is_some_and(|state| state.is_due(until));
    let mut all = Vec::new();
    for _ in 0..WAKE_ROUNDS {
        if !is_due() {
            return all;
        }
        let woken = match attached.wake(stores, until, &CancelToken::default()) {
            Ok(woken) => woken,
            Err(fault) => {
                all.push(Err(json!({"fault": fault.to_string()})));
                return all;
            }
        };
        for (_, mut record) in records_of(&woken.emitted, &attached.options().outputs) {
            record.timestamp = record.timestamp.saturating_add(woken.base_timestamp);
            all.push(Ok(record));
        }
    }
    if is_due() {
        all.push(Err(json!({"not run": "further timers are left out, because there are too many"})));
    }
    all
}

/// Returns the origins of records at the follow stage. Fails if a record names a topic that the plugin does not read.
fn origins(options: &AttachmentOptions, input: &[JsonRecord]) -> Result<Option<Arc<RecordOrigins>>, CliError> {
    let mut topics: Vec<Arc<str>> = options.inputs.iter().map(|topic| topic.as_str().into()).collect();
    if topics.is_empty() {
        topics.push(Arc::clone(&options.topic));
    }
    let mut records = Vec::with_capacity(input.len());
    for (position, record) in (0_i64..).zip(input) {
        let is_its = |name: &Arc<str>| record.topic.as_deref().is_none_or(|topic| *topic == **name);
        let Some(topic) = topics.iter().position(is_its).and_then(|at| u32::try_from(at).ok()) else {
            let (line, named) = (position + 1, record.topic.as_deref().unwrap_or_default());
            let reason = format!("record {line} has the topic {named}, but the plugin reads {}", topics.join(", "));
            return Err(CliError::new(reason).next("correct the record, or add its topic to `inputs` in topic.toml"));
        };
        let offset = record.offset.unwrap_or(position);
        records.push(RecordOrigin { topic, partition: record.partition, offset, time: 0 });
    }
    Ok((options.stage == Stage::Follow.name()).then(|| Arc::new(RecordOrigins { topics, records })))
}

fn destination(route: &Route, outputs: &[String]) -> Option<String> {
    let topic = outputs.get(route.output)?;
    Some(match route.partition {
        RoutePartition::ByKey => topic.clone(),
        RoutePartition::Same => format!("{topic}/same"),
        RoutePartition::Number(number) => format!("{topic}/{number}"),
    })
}

pub(crate) fn encode(input: &[JsonRecord]) -> Result<Records, CliError> {
    let mut section = Vec::new();
    for (offset_delta, record) in (0..).zip(input) {
        record.append_to(offset_delta, &mut section)?;
    }
    let mut records = Records::default();
    let count = i32::try_from(input.len()).unwrap_or(i32::MAX);
    records.parse(section.into(), count, 0).map_err(CliError::new)?;
    Ok(records)
}
