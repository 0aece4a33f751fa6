//! `millrace plugin test --topic`: checks what should hold for every record, with the stored records of a topic.
//!
//! A broker replaces instances and divides batches as it needs. So the results of a plugin must depend on neither.

use crate::exceptions;
use crate::left_out;
use crate::local::attach;
use crate::project::Project;
use crate::records::JsonRecord;
use crate::schemas::Schemas;
use crate::shadow::last_records;
use millrace_cli_base::client::KafkaConnection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Record;
use millrace_cli_base::output::{Output, Paint, printable};
use millrace_config::FileLocation;
use millrace_config::units::show_bytes;
use serde_json::{Value, json};
use std::time::Duration;

/// Maximum number of differences that are printed.
pub(crate) const SHOWN: usize = 20;
/// The class of the error if a plugin does not pass.
pub(crate) const TEST_FAILED: &str = "test-failed";
/// Maximum number of characters of a result that are shown.
const WIDTH: usize = 500;

/// The results of a new instance for the records of all partitions.
struct Pass {
    results: Vec<Value>,
    thrown: Vec<(usize, String)>,
    time: Duration,
    memory: u64,
}

/// Fails if the plugin has a fault on one of the topic's last records, or if its results vary.
pub(crate) fn check(
    project: &Project,
    topic: &str,
    connection: &KafkaConnection,
    last: i64,
    faults_only: bool,
    output: &mut Output,
) -> Result<(), CliError> {
    output.divert_text();
    let (partitions, schemas) = connection.run(async |mut kafka| {
        kafka.read_committed();
        let names = (if project.file.view_of.is_some() { &project.topic } else { topic }, topic);
        let outputs = project.plugin.follow.as_ref().map_or(&[][..], |follow| &follow.outputs.value);
        let schemas = Schemas::load((&mut kafka, &connection.http), names, outputs).await?;
        Ok((last_records(&mut kafka, topic, last, output).await?, schemas))
    })?;
    let places: Vec<_> =
        partitions.iter().flatten().map(|it| format!("{topic}/{}@{}", it.partition, it.offset)).collect();
    if places.is_empty() {
        return Err(CliError::new(format!("{topic} has no records")));
    }
    let Pass { results, thrown, time, memory } = pass((project, schemas.as_ref()), &partitions, None)?;
    exceptions::show(&thrown, |at| places.get(at).cloned().unwrap_or_default(), output);
    let [dropped, rejected] =
        ["dropped", "rejected"].map(|name| results.iter().filter(|result| result.get(name).is_some()).count());
    let count = places.len();
    let seconds = time.as_secs_f64();
    let summary = json!({
        "records": count, "dropped": dropped, "rejected": rejected, "seconds": seconds, "memory_bytes": memory,
        "left_out": left_out::of_project(project),
    });
    let memory = show_bytes(memory);
    output.line(format!("records: {count}, dropped: {dropped}, rejected: {rejected} ({time:.1?}, {memory} of memory)"));

    let faults = places.iter().zip(&results).filter(|(_, result)| result.get("fault").is_some());
    let faults: Vec<_> = faults.map(|(place, fault)| (place, format!(" {}", shown(fault)))).collect();
    report("no faults", &faults, output)?;
    let repeats =
        [("the same results in a new instance", None), ("the same results with one record in each call", Some(0))];
    for (property, call_bytes) in repeats.into_iter().filter(|_| !faults_only) {
        let others = pass((project, schemas.as_ref()), &partitions, call_bytes)?.results;
        let differences = places.iter().zip(&results).zip(&others).filter(|((_, first), other)| first != other);
        let differences: Vec<_> = differences
            .map(|((place, first), other)| (place, format!("\n- {}\n+ {}", shown(first), shown(other))))
            .collect();
        report(property, &differences, output).map_err(|error| {
            error.next("if the plugin is meant to use the clock or random numbers, add --faults-only")
        })?;
    }
    output.event(&summary);
    Ok(())
}

/// Runs all records through a new instance. Each partition begins with an empty state.
fn pass(
    (project, schemas): (&Project, Option<&Schemas>),
    partitions: &[Vec<Record>],
    call_bytes: Option<usize>,
) -> Result<Pass, CliError> {
    let mut pipeline = attach(project, schemas)?;
    pipeline.batch_bytes = call_bytes.unwrap_or(pipeline.batch_bytes);
    let mut results = Vec::new();
    for records in partitions {
        let input: Vec<_> = records.iter().cloned().map(JsonRecord::from).collect();
        pipeline.clear_states();
        results.extend(pipeline.run(&input, false)?.of_plugin(0).0);
    }
    let (time, memory) = pipeline.cost();
    Ok(Pass { thrown: exceptions::take(&mut results), results, time, memory })
}

/// Prints that a property holds, or prints the first records that violate it and fails.
fn report(property: &str, violations: &[(&String, String)], output: &mut Output) -> Result<(), CliError> {
    if violations.is_empty() {
        output.line(format!("{}: {property}", output.paint(Paint::Green, "ok")));
        return Ok(());
    }
    let error = format!("expected {property}, but this does not hold for {} of the records", violations.len());
    let mut error = CliError::new(error).of_class(TEST_FAILED);
    for (place, text) in violations.iter().take(SHOWN) {
        match output.is_json() {
            true => error.problems.push(FileLocation::file(place.as_str()).problem(text.trim())),
            false => output.line(format!("{place}:{text}")),
        }
    }
    Err(error)
}

fn shown(result: &Value) -> String {
    format!("{:.WIDTH$}", printable(&result.to_string()))
}
