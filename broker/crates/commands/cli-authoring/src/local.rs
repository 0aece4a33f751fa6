//! Compiles a plugin and runs it in this process, in the pipeline that a broker would run it in.

use crate::caller::JsonCaller;
use crate::exceptions;
use crate::project::Project;
use crate::records::JsonRecord;
use millrace_cli_base::error::CliError;
use millrace_cli_base::progress::progress;
use millrace_cli_base::runtime::wait_for;
use millrace_config::Problems;
use millrace_config::builtin::Builtin;
use millrace_files::component::read_component;
use millrace_metadata::{Attachment, HostGrants, MetadataVersion, PluginReference};
use millrace_metrics::Metrics;
use millrace_model::record::Records as RecordViews;
use millrace_model::{ContentHash, SystemClock, SystemRandom};
use millrace_plugin_host::{
    CancelToken, Compiler, KeyedStore, Kind, LoadError, OsThreads, Plugin, Records, Route, RoutePartition, Runtime,
    RuntimeOptions, Stores,
};
use millrace_plugins::{AttachmentError, ComponentError, Options, Plugins, Processed, SandboxStep, TracedRecords};
use millrace_storage::io::sim::SimDisk;
use millrace_toolchains::cache;
use serde_json::{Value, json};
use std::fs;
use std::ops::Range;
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
    let plugin = runtime.load(component);
    let hash = ContentHash::of(component);
    working.finish_and_clear();
    retain_compiled(&runtime, &[hash], builtins);
    Ok((runtime, plugin))
}

/// Returns the plugins of a node that keeps its components in memory.
pub(crate) fn in_memory(builtins: &'static [Builtin], options: RuntimeOptions) -> Result<Plugins, CliError> {
    let runtime = runtime(options)?;
    let options = Options {
        dir: "/components".into(),
        // The records are in memory already.
        decompressed_limit: usize::MAX,
        cluster: None,
        policy: Arc::default(),
        host_grants: HostGrants::ALL,
        problems: millrace_problems::Problems::default(),
        node: None,
        builtins,
    };
    let clock = Arc::new(SystemClock::default());
    let opened =
        Plugins::open(options, Arc::new(SimDisk::new(0)), clock, runtime, Arc::new(OsThreads::new(2)), Metrics::new());
    opened.map_err(CliError::new)
}

/// Compiles a component for these plugins. `name` is shown meanwhile.
pub(crate) fn compile(
    plugins: &Plugins,
    name: &str,
    component: &[u8],
) -> Result<Result<Plugin, ComponentError>, CliError> {
    let hash = ContentHash::of(component);
    let working = progress(format!("compiling {name}"));
    let compiled = wait_for(async {
        plugins.components().store(hash, component.to_vec().into()).await?;
        plugins.components().plugin(hash).await
    });
    working.finish_and_clear();
    compiled
}

/// Starts an attachment of a topic. Its component must be compiled.
pub(crate) fn start(
    plugins: &Plugins,
    topic: &str,
    attachment: &Attachment,
) -> Result<Result<SandboxStep, AttachmentError>, CliError> {
    retain_compiled(plugins.runtime(), &[attachment.plugin.hash], plugins.builtins());
    let mut topics: Vec<Arc<str>> = vec![topic.into()];
    topics.extend(attachment.follow.iter().flat_map(|follow| follow.input_names(topic).skip(1)).map(Arc::from));
    wait_for(plugins.step_for_author(&topics, attachment))
}

/// Starts the plugin with the config and the limits of the topic file. Its results carry [`exceptions`], which the caller must take.
pub(crate) fn attach(project: &Project) -> Result<SandboxStep, CliError> {
    attach_with(project, RuntimeOptions { shows_exceptions: true, ..RuntimeOptions::default() })
}

/// Like [`attach`], in a runtime with these options.
pub(crate) fn attach_with(project: &Project, runtime: RuntimeOptions) -> Result<SandboxStep, CliError> {
    let path = project.sources.component_path();
    let bytes = read_component(&path)
        .map_err(|reason| CliError::new(reason).next("build the plugin with `millrace plugin build`"))?;
    let refused = |reason: String| CliError::from(Problems::from(project.plugin.config_problem(reason)));
    let plugins = in_memory(project.builtins, runtime)?;
    let plugin =
        compile(&plugins, "the plugin", &bytes)?.map_err(|error| refused(format!("{}: {error}", path.display())))?;
    let name = project.plugin.component.value.name();
    let reference = PluginReference { name, version: "0.0.0".to_owned(), hash: plugin.hash() };
    let attachment =
        millrace_control_plan::attachment(&project.topic, &project.plugin, reference, MetadataVersion::NEWEST);
    start(&plugins, &project.topic, &attachment)?.map_err(|error| refused(error.cause.to_string()))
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

/// Returns the result of each record, and the time that they have taken.
pub(crate) fn run(
    step: &SandboxStep,
    stores: &Stores,
    input: &[JsonRecord],
) -> Result<(Vec<Value>, Duration), CliError> {
    run_in_batches(step, stores, input, step.plugin().call_bytes())
}

/// Like [`run`], with at most `batch_bytes` in a batch that has several records.
pub(crate) fn run_in_batches(
    step: &SandboxStep,
    stores: &Stores,
    input: &[JsonRecord],
    batch_bytes: usize,
) -> Result<(Vec<Value>, Duration), CliError> {
    let mut results = Vec::with_capacity(input.len());
    let mut time = Duration::ZERO;
    let chunks: Vec<Range<usize>> = encode(input)?.chunks(batch_bytes).collect();
    let chunks = chunks.into_iter().filter_map(|chunk| input.get(chunk));
    // A batch has one caller.
    for mut batch in chunks.flat_map(|chunk| chunk.chunk_by(|one, next| one.caller == next.caller)) {
        while let Some(first) = batch.first() {
            let mut records = TracedRecords::default();
            for (position, record) in (results.len()..).zip(batch) {
                record.push_to(&mut records, topic_of(step, record, position)?, position)?;
            }
            let caller = first.caller.as_ref().map(JsonCaller::identity);
            let stores = Stores { caller: caller.or_else(|| stores.caller.clone()), ..stores.clone() };
            let began = Instant::now();
            let processed = step.process(records, &stores, &CancelToken::default()).map_err(CliError::new)?;
            time += began.elapsed();
            // A run that takes long, or has large results, leaves records for the next one.
            let handled = processed.deferred.unwrap_or(batch.len());
            results.extend(results_of(step, processed, handled));
            batch = batch.get(handled..).unwrap_or_default();
        }
    }
    Ok((results, time))
}

/// Returns the result of each record of a batch.
fn results_of(step: &SandboxStep, mut processed: Processed, count: usize) -> Vec<Value> {
    let mut emitted = vec![Vec::new(); count];
    for (cause, record) in records_of(step, &processed) {
        if let Some(of_cause) = emitted.get_mut(cause) {
            of_cause.push(json!(record));
        }
    }
    let show = |mut records: Vec<Value>| match records.len() {
        0 => json!({"dropped": true}),
        1 if step.plugin().kind() != Kind::Aggregate => records.remove(0),
        _ => json!({"emitted": records}),
    };
    let mut results: Vec<Value> = emitted.into_iter().map(show).collect();
    for refusal in processed.dead_letters {
        let kind = if processed.diagnosis.failed.contains(&refusal.index) { "fault" } else { "rejected" };
        let exception = processed.diagnosis.exceptions.remove(&refusal.index);
        if let Some(result) = usize::try_from(refusal.index).ok().and_then(|at| results.get_mut(at)) {
            *result = exceptions::add(json!({kind: refusal.reason}), exception);
        }
    }
    results
}

/// Returns the records of a result, each with the position of the record that has caused it.
fn records_of(step: &SandboxStep, processed: &Processed) -> Vec<(usize, JsonRecord)> {
    let Some(batch) = &processed.batch else { return Vec::new() };
    let section = batch.records_section();
    let mut routes = processed.routes.iter().peekable();
    let mut all = Vec::new();
    for (position, record) in RecordViews::new(&section, batch.header().records_count).flatten().enumerate() {
        let mut result = JsonRecord::from(&record);
        result.timestamp = result.timestamp.saturating_add(batch.header().base_timestamp.get());
        while let Some(route) = routes.next_if(|route| route.record == position) {
            result.to.extend(destination(route, &step.plugin().options().outputs));
        }
        all.push((usize::try_from(record.offset_delta()).unwrap_or_default(), result));
    }
    all
}

/// Makes the calls without records that are due up to a time. Returns what an aggregate emits in them, and then why
/// they have ended early.
pub(crate) fn wake(step: &SandboxStep, stores: &Stores, until: i64) -> Vec<Result<JsonRecord, Value>> {
    let is_due = || stores.state.as_ref().is_some_and(|state| state.is_due(until));
    let mut all = Vec::new();
    for _ in (0..WAKE_ROUNDS).take_while(|_| is_due()) {
        match step.process_timers(stores, until, &CancelToken::default()) {
            Ok(woken) => all.extend(records_of(step, &woken).into_iter().map(|(_, record)| Ok(record))),
            Err(error) => {
                all.push(Err(json!({"fault": error.to_string()})));
                return all;
            }
        }
    }
    if is_due() {
        all.push(Err(json!({"not run": "further timers are left out, because there are too many"})));
    }
    all
}

/// Returns the position of a record's topic among the inputs of a plugin. Fails if the plugin does not read it.
fn topic_of(step: &SandboxStep, record: &JsonRecord, position: usize) -> Result<u32, CliError> {
    let Some(named) = record.topic.as_deref() else { return Ok(0) };
    let found = (0..).zip(step.topics()).find(|(_, topic)| ***topic == *named);
    found.map(|(at, _)| at).ok_or_else(|| {
        let topics = step.topics().join(", ");
        CliError::new(format!("record {} has the topic {named}, but the plugin reads {topics}", position + 1))
            .next("correct the record, or add its topic to `inputs` in topic.toml")
    })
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
