//! `millrace connector offsets`.

use super::rest::{ConnectorOptions, RemoteConnector, saved, sink_offset};
use super::status::{Status, word};
use clap::Args;
use millrace_api::PreviewRequest;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::Output;
use millrace_cli_base::preview::{DryRun, warn_if_changed};
use millrace_metadata::{ConnectorKind, RunState};
use millrace_plugin_types::ConnectorOffset;
use serde_json::{Map, Value, json};

/// `millrace connector offsets`
#[derive(Clone, Debug, Args)]
pub struct OffsetsOptions {
    /// The connector.
    #[command(flatten)]
    pub of: ConnectorOptions,
    /// Set the offset of a partition, or delete it with null; may be given several times
    #[arg(long, value_name = "PARTITION=OFFSET", value_parser = assignment)]
    set: Vec<(ConnectorKind, ConnectorOffset)>,
    /// Delete all offsets, so that the connector begins like a new one
    #[arg(long, conflicts_with = "set")]
    reset: bool,
    #[command(flatten)]
    preview: DryRun,
}

/// Parses `TOPIC/NUMBER=OFFSET` or `{…}={…}`. Also returns the kind of connector that has such offsets.
fn assignment(text: &str) -> Result<(ConnectorKind, ConnectorOffset), String> {
    let of_source = || {
        // The strings in a partition may contain `=`.
        let mut objects = serde_json::Deserializer::from_str(text).into_iter::<Map<String, Value>>();
        let partition = Some(objects.next()?.ok()?);
        let offset = text.get(objects.byte_offset()..)?.trim_start().strip_prefix('=')?;
        Some((ConnectorKind::Source, ConnectorOffset { partition, offset: serde_json::from_str(offset).ok()? }))
    };
    let of_sink = || {
        let (topic, (partition, offset)) = text.split_once('/').and_then(|(a, b)| Some((a, b.split_once('=')?)))?;
        let partition = json!({"kafka_topic": topic, "kafka_partition": partition.parse::<u32>().ok()?});
        let offset = serde_json::from_str::<Option<u64>>(offset).ok()?.map(|it| json!({"kafka_offset": it}));
        Some((ConnectorKind::Sink, serde_json::from_value(json!({"partition": partition, "offset": offset})).ok()?))
    };
    of_source().or_else(of_sink).ok_or_else(|| {
        r#"write orders/0=1500 for a sink, or two JSON objects for a source, such as {"filename":"/a"}={"position":0}"#.to_owned()
    })
}

pub(super) fn run(options: &OffsetsOptions, output: &mut Output) -> Result<(), CliError> {
    let ConnectorOptions { name, connection } = &options.of;
    let connector = RemoteConnector::new(name, connection)?;
    let status = connector.get::<Status>("/status")?;
    let changes = options.reset || !options.set.is_empty();
    if changes {
        check(&connector, &status, options)?;
        let offsets =
            (!options.reset).then(|| options.set.iter().map(|(_, offset)| offset.clone()).collect::<Vec<_>>());
        let request = PreviewRequest::Offsets { connector: name.clone(), offsets: offsets.clone() };
        let Some(impacts) = options.preview.count(&request, connection, output)? else { return Ok(()) };
        let outcome = match offsets {
            Some(offsets) => connector.send("PATCH", "/offsets", Some(&json!({"offsets": offsets}))),
            None => connector.send("DELETE", "/offsets", None),
        };
        warn_if_changed(&impacts, &outcome, output);
        outcome?;
    }
    let saved = saved(&connector)?;
    if connection.json {
        return output.json(&json!({"offsets": saved}));
    }
    let row = |it: &ConnectorOffset| match sink_offset(it).filter(|_| status.kind == ConnectorKind::Sink) {
        Some(((topic, partition), offset)) => vec![format!("{topic}/{partition}"), offset.to_string()],
        None => vec![json!(it.partition).to_string(), json!(it.offset).to_string()],
    };
    if saved.is_empty() {
        output.line(format!("{name} has no offsets"));
    } else {
        output.table(&["partition", "offset"], saved.iter().map(row));
    }
    if changes {
        output.note(format!("note: it is still stopped; continue with {}", connector.command("resume NAME")));
    }
    Ok(())
}

/// Fails if the offsets cannot be changed. A dry run does not need a stopped connector.
fn check(connector: &RemoteConnector<'_>, status: &Status, options: &OffsetsOptions) -> Result<(), CliError> {
    let name = connector.name;
    if let Some((other, _)) = options.set.iter().find(|(kind, _)| *kind != status.kind) {
        let error = format!("{name} is a {}, but --set has the offset of a {}", word(status.kind), word(other));
        return Err(CliError::new(error).next("`millrace connector offsets --help` shows both notations"));
    }
    if status.connector.state != RunState::Stopped && !options.preview.dry_run {
        let error = format!("{name} must be stopped before its offsets can be changed");
        return Err(CliError::new(error).next(format!("stop it with {}", connector.command("stop NAME"))));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_written_as_numbers_or_as_json() {
        let parsed = |text| assignment(text).ok().map(|(kind, it)| json!([kind, it.partition, it.offset]));
        let partition = json!({"kafka_topic": "orders", "kafka_partition": 2});
        assert_eq!(parsed("orders/2=7"), Some(json!(["sink", partition, {"kafka_offset": 7}])));
        assert_eq!(parsed("orders/2=null"), Some(json!(["sink", partition, null])));
        assert_eq!(parsed(r#"{"a": "/b}={"} = {"c": 1}"#), Some(json!(["source", {"a": "/b}={"}, {"c": 1}])));
        assert_eq!(parsed("{}=null"), Some(json!(["source", {}, null])));
        for text in ["", "orders=7", "orders/2=-1", "orders/x=1", "{}", "{}=1", "{}={}x"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
