//! `millrace plugin test`: runs records through a plugin in the runtime of the broker, and compares the results with the expected ones.
//!
//! Line N of `test/expected.jsonl` is the result of line N of `test/input.jsonl`: the record that is stored, `{"dropped": true}`, or
//! `{"rejected": "REASON"}`. The record of a router also has the topics to which it is written: `"to": ["TOPIC"]`. If it
//! chooses the partition, that follows: `"TOPIC/3"` or `"TOPIC/same"`.
//! The result of an aggregate is `{"emitted": [RECORD]}`, unless it emits nothing. So is that of a transform with several records.
//! `test/table.jsonl` has the records of a plugin's table.

use super::records::JsonRecord;
use super::{Project, cost, load, pitfalls, properties};
use crate::cli::arguments::TestPluginOptions;
use crate::cli::error::CliError;
use crate::cli::output::{Output, Paint};
use crate::cli::run::start_log;
use millrace_config::Problems;
use millrace_config::bundle::read_component;
use millrace_config::connector::ConnectorPolicy;
use millrace_config::units::show_bytes;
use millrace_metadata::Stage;
use millrace_model::record::Records as RecordViews;
use millrace_model::record::encode::{self, HeaderSource, RecordParts};
use millrace_plugin_host::{
    Applied, Attachment, AttachmentOptions, CancelToken, Fault, KeyedStore, Kind, Limits, OnRejection, Records, Route,
    RoutePartition, StoredValue, Stores,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

/// The most differences that are printed.
pub(super) const SHOWN: usize = 20;

/// `millrace plugin test`
pub fn test(options: &TestPluginOptions, output: &mut Output) -> Result<(), CliError> {
    if options.connection.http.json {
        return Err(CliError::new("plugin test prints no JSON").next("leave out --json"));
    }
    start_log("info");
    let project = Project::open(&options.project.dir)?;
    if let Some(topic) = &options.topic {
        return properties::check(&project, topic, options, output);
    }
    let (input, expected) = (project.sources.path("test/input.jsonl"), project.sources.path("test/expected.jsonl"));
    let records = read(&input, |line| serde_json::from_str::<JsonRecord>(line))?;
    if options.cost {
        return cost::measure(&project, &records, &options.batches, output);
    }
    let attached = attach(&project)?;
    let (results, time) = run(&attached, &stores(&project)?, &records)?;
    for warning in pitfalls::warnings(&project, attached.kind(), &records, &results) {
        output.note(format!("warning: {warning}"));
    }
    if options.update {
        let lines: String = results.iter().map(|result| format!("{result}\n")).collect();
        fs::write(&expected, lines).map_err(|error| CliError::new(format!("{}: {error}", expected.display())))?;
        output.line(format!("wrote {} results to {}", results.len(), expected.display()));
        let faults = results.iter().filter(|result| result.get("fault").is_some()).count();
        if faults > 0 {
            output.note(format!("note: {faults} of them are faults, which the test now expects"));
        }
        return Ok(());
    }
    let wanted = read(&expected, result).map_err(|error| error.next("--update writes the file with the results"))?;
    let missing = Value::Null;
    let differences: Vec<_> = (0..results.len().max(wanted.len()))
        .map(|at| (at + 1, wanted.get(at).unwrap_or(&missing), results.get(at).unwrap_or(&missing)))
        .filter(|(_, wanted, result)| wanted != result)
        .collect();
    for (line, wanted, result) in differences.iter().take(SHOWN) {
        output.line(format!("{}:{line}:", input.display()));
        output.line(output.paint(Paint::Red, format!("- {wanted}")));
        output.line(output.paint(Paint::Green, format!("+ {result}")));
    }
    let (count, used) = (results.len(), format!("{time:.1?}, {} of memory", show_bytes(attached.idle_memory())));
    if !differences.is_empty() {
        let differ =
            format!("{} of {count} results are not those of {} ({used})", differences.len(), expected.display());
        return Err(CliError::new(differ).next("correct the plugin, or accept its results with --update"));
    }
    output.line(format!("{count} results are as expected ({used})"));
    Ok(())
}

/// Reads a file with JSON in each line.
pub(super) fn read<T>(path: &Path, parse: impl Fn(&str) -> serde_json::Result<T>) -> Result<Vec<T>, CliError> {
    let path_shown = path.display();
    let text = fs::read_to_string(path).map_err(|error| CliError::new(format!("{path_shown}: {error}")))?;
    let lines = text.lines().enumerate();
    lines
        .map(|(at, line)| parse(line).map_err(|error| CliError::new(format!("{path_shown}:{}: {error}", at + 1))))
        .collect()
}

/// Parses an expected result. A record gets the form of actual results, so that the two can be compared.
fn result(line: &str) -> serde_json::Result<Value> {
    let value: Value = serde_json::from_str(line)?;
    let is_record = ["dropped", "rejected", "fault", "emitted"].iter().all(|other| value.get(other).is_none());
    if is_record { serde_json::to_value(serde_json::from_value::<JsonRecord>(value)?) } else { Ok(value) }
}

/// Starts the plugin with the config and the limits of the topic file.
pub(super) fn attach(project: &Project) -> Result<Attachment, CliError> {
    let (path, use_of) = (project.sources.component_path(), &project.plugin);
    let bytes = read_component(&path)
        .map_err(|reason| CliError::new(reason).next("build the plugin with `millrace plugin build`"))?;
    let refused = |reason: String| CliError::from(Problems::from(use_of.config.place.problem(reason)));
    let (runtime, plugin) = load(&bytes)?;
    let plugin = plugin.map_err(|error| refused(format!("{}: {error}", path.display())))?;
    let mut options = AttachmentOptions {
        name: project.sources.component.as_str().into(),
        topic: project.topic.as_str().into(),
        stage: use_of.stage.name(),
        outputs: use_of.follow.as_ref().map(|follow| follow.outputs.value.clone()).unwrap_or_default(),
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

/// Returns an empty state and the table of the test, if the topic file grants them.
pub(super) fn stores(project: &Project) -> Result<Stores, CliError> {
    let Some(follow) = &project.plugin.follow else { return Ok(Stores::default()) };
    let table = follow.table.as_ref().map(|table| KeyedStore::new(table.value.memory_bytes));
    if let Some(table) = &table {
        for record in read(&project.sources.path("test/table.jsonl"), |line| serde_json::from_str::<JsonRecord>(line))?
        {
            let Some(key) = record.key else { continue };
            table.restore((
                key.0.into(),
                record.value.map(|value| StoredValue { bytes: value.0.into(), expires: None }),
            ));
        }
    }
    Ok(Stores { state: follow.state.as_ref().map(|state| KeyedStore::new(state.value)), table })
}

/// Calls the plugin with all records, in batches as the broker does. If a call fails, each of its records gets a call of its own.
pub(super) fn run(
    attached: &Attachment,
    stores: &Stores,
    input: &[JsonRecord],
) -> Result<(Vec<Value>, Duration), CliError> {
    run_in_calls(attached, stores, input, attached.call_bytes())
}

/// Like [`run`], with at most `call_bytes` in a call that has several records.
pub(super) fn run_in_calls(
    attached: &Attachment,
    stores: &Stores,
    input: &[JsonRecord],
    call_bytes: usize,
) -> Result<(Vec<Value>, Duration), CliError> {
    let (records, outputs) = (encode(input)?, &attached.options().outputs);
    let mut results = vec![json!({"dropped": true}); input.len()];
    let mut set = |at: usize, result: Value| {
        if let Some(place) = results.get_mut(at) {
            *place = result;
        }
    };
    let mut time = Duration::ZERO;
    let mut ranges: Vec<_> = records.chunks(call_bytes).collect();
    ranges.reverse();
    while let Some(range) = ranges.pop() {
        let mut applied = Applied::with_capacity(0);
        applied.may_add = attached.options().stage != Stage::Fetch.name();
        applied.outputs = outputs.len();
        let began = Instant::now();
        let called = attached.call_with(
            stores,
            attached.options().limits.time,
            &CancelToken::default(),
            &records,
            range.clone(),
        );
        time += began.elapsed();
        let called = called.and_then(|answer| {
            records.apply(range.clone(), &answer, OnRejection::Drop, &mut applied)?;
            stores.state.iter().for_each(KeyedStore::accept);
            Ok::<_, Fault>(answer)
        });
        match called {
            Ok(answer) => {
                for rejection in answer.rejected() {
                    set(range.start + rejection.index as usize, json!({"rejected": rejection.reason}));
                }
                let mut emitted = BTreeMap::<usize, Vec<Value>>::new();
                for (position, record) in RecordViews::new(applied.section(), applied.count).flatten().enumerate() {
                    let routes = applied.routes.iter().filter(|route| route.record == position);
                    let mut result = JsonRecord::from(&record);
                    result.to = routes.filter_map(|route| destination(route, outputs)).collect();
                    let result = serde_json::to_value(result).map_err(|error| CliError::new(error.to_string()))?;
                    let at = usize::try_from(record.offset_delta()).unwrap_or_default();
                    emitted.entry(at).or_default().push(result);
                }
                for (at, records) in emitted {
                    match &records[..] {
                        [only] if attached.kind() != Kind::Aggregate => set(at, only.clone()),
                        _ => set(at, json!({"emitted": records})),
                    }
                }
            }
            Err(fault) if range.len() == 1 => set(range.start, json!({"fault": fault.to_string()})),
            Err(_) => ranges.extend(range.rev().map(|at| at..at + 1)),
        }
    }
    Ok((results, time))
}

fn destination(route: &Route, outputs: &[String]) -> Option<String> {
    let topic = outputs.get(route.output)?;
    Some(match route.partition {
        RoutePartition::ByKey => topic.clone(),
        RoutePartition::Same => format!("{topic}/same"),
        RoutePartition::Number(number) => format!("{topic}/{number}"),
    })
}

pub(super) fn encode(input: &[JsonRecord]) -> Result<Records, CliError> {
    let mut section = Vec::new();
    for (offset_delta, record) in (0..).zip(input) {
        let headers = record.headers.iter();
        let headers: Vec<(&[u8], Option<&[u8]>)> =
            headers.map(|header| (header.key.as_bytes(), header.value.as_ref().map(|value| &*value.0))).collect();
        let parts = RecordParts {
            offset_delta,
            timestamp_delta: record.timestamp,
            key: record.key.as_ref().map(|key| &*key.0),
            value: record.value.as_ref().map(|value| &*value.0),
            headers: HeaderSource::Pairs(&headers),
        };
        encode::record(&mut section, &parts).map_err(|error| CliError::new(error.to_string()))?;
    }
    let mut records = Records::default();
    let count = i32::try_from(input.len()).unwrap_or(i32::MAX);
    records.parse(section.into(), count, 0).map_err(|error| CliError::new(error.to_string()))?;
    Ok(records)
}
