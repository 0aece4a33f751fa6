//! `millrace plugin top`: the attached plugins of one node, by the time that they take.

use crate::cli::arguments::Connection;
use crate::cli::client::Client;
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::config::units::show_bytes;
use serde::Serialize;
use std::collections::BTreeMap;

/// The metrics of an attachment since it was started on the node.
#[derive(Default, Serialize)]
struct Usage<'a> {
    topic: &'a str,
    plugin: &'a str,
    stage: &'a str,
    seconds: f64,
    records: u64,
    kept: u64,
    refused: u64,
    failed: u64,
    bytes: u64,
    memory_bytes: u64,
}

/// `millrace plugin top`
pub fn run(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let metrics = Client::new(connection)?.get_bytes("/metrics")?;
    let metrics = String::from_utf8_lossy(&metrics);
    let mut all = BTreeMap::new();
    for line in metrics.lines() {
        add(line, &mut all);
    }
    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by(|one, other| other.seconds.total_cmp(&one.seconds));
    if connection.json {
        return output.json(&all);
    }
    let row = |one: &Usage<'_>| {
        let times =
            [format!("{:.3} s", one.seconds), format!("{:.1} µs", one.seconds * 1e6 / one.records.max(1) as f64)];
        let counts = [one.records, one.kept, one.refused, one.failed].map(|count| count.to_string());
        let sizes = [one.bytes, one.memory_bytes].map(show_bytes);
        [one.topic, one.plugin, one.stage]
            .map(str::to_owned)
            .into_iter()
            .chain(times)
            .chain(counts)
            .chain(sizes)
            .collect()
    };
    output.table(
        &["topic", "plugin", "stage", "time", "per record", "in", "out", "refused", "failed", "bytes in", "memory"],
        all.iter().map(row),
    );
    Ok(())
}

/// Adds a line of `/metrics` if it is about an attachment. The values of its labels contain no commas or quotes.
fn add<'a>(line: &'a str, all: &mut BTreeMap<[Option<&'a str>; 4], Usage<'a>>) -> Option<()> {
    let (name, rest) = line.strip_prefix("millrace_plugin_")?.split_once('{')?;
    let (labels, value) = rest.split_once("} ")?;
    let label =
        |name: &str| labels.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'));
    let key @ [topic, plugin, stage, _] = ["topic", "plugin", "stage", "attachment"].map(label);
    let usage = all.entry(key).or_insert(Usage { topic: topic?, plugin: plugin?, stage: stage?, ..Usage::default() });
    match name {
        "seconds_sum" => usage.seconds = value.parse().ok()?,
        "records_total" => usage.records = value.parse().ok()?,
        "kept_total" => usage.kept = value.parse().ok()?,
        "refused_total" => usage.refused = value.parse().ok()?,
        "failed_total" => usage.failed = value.parse().ok()?,
        "received_bytes_total" => usage.bytes = value.parse().ok()?,
        "memory_bytes" => usage.memory_bytes = value.parse().ok()?,
        _ => {}
    }
    Some(())
}
