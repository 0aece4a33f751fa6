//! `millrace connector list` and `status`.

use super::rest::{RemoteConnector, saved, sink_offset};
use millrace_api::connect::ConnectorInfo;
use millrace_api::{Backlog, GroupPosition, IcebergTableInfo, StatusAnswer};
use millrace_cli_base::client::{Client, Connection, KafkaConnection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::error::DIFFERS;
use millrace_cli_base::iceberg;
use millrace_cli_base::output::or_dash;
use millrace_cli_base::output::{Output, Paint, cell, joined, printable};
use millrace_config::client::path_segment;
use millrace_config::suggest::did_you_mean;
use millrace_connector_config::{CLASS, ConnectorSettings, Topics};
use millrace_metadata::{ConnectorKind, RunState, TraceKind, kind_of_trace};
use millrace_model::IntoOrdered as _;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

/// The status of a connector itself or of one task.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RunStatus {
    /// The number of the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u32>,
    pub state: RunState,
    /// The address of its broker.
    worker_id: Option<String>,
    /// The id of that broker, which the REST API does not have.
    node: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    throttled: Option<bool>,
}

/// The answer of `/connectors/NAME/status`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Status {
    name: String,
    #[serde(rename = "type")]
    pub kind: ConnectorKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    pub connector: RunStatus,
    pub tasks: Vec<RunStatus>,
}

/// The progress of a sink in a partition.
#[derive(Debug, Serialize)]
struct PartitionLag {
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
    end_offset: i64,
    lag: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Description {
    #[serde(flatten)]
    status: Status,
    plugin: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    positions: Option<Vec<PartitionLag>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backlog: Option<Backlog>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    iceberg_tables: Vec<IcebergTableInfo>,
}

impl RunStatus {
    /// Returns `the connector` or `task N`.
    pub fn subject(&self) -> String {
        self.id.map_or_else(|| "the connector".to_owned(), |task| format!("task {task}"))
    }

    /// Returns true if it works, but only as fast as a quota allows.
    fn is_throttled(&self) -> bool {
        // A node of metadata version 13 sends only the text.
        let by_text = || self.trace.as_deref().map(kind_of_trace) == Some(TraceKind::Throttled);
        self.state == RunState::Running && self.throttled.unwrap_or_else(by_text)
    }
}

impl Status {
    pub fn runs(&self) -> impl Iterator<Item = &RunStatus> {
        std::iter::once(&self.connector).chain(&self.tasks)
    }

    /// Returns the state that needs the most attention. Kafka Connect calls a connector whose tasks have all failed RUNNING.
    pub fn state(&self) -> RunState {
        let worst = [RunState::Failed, RunState::Restarting, RunState::Unassigned];
        worst.into_iter().find(|state| self.runs().any(|run| run.state == *state)).unwrap_or(self.connector.state)
    }

    /// Returns a text such as `2 running, 1 failed`.
    fn task_counts(&self) -> String {
        let mut counts = BTreeMap::<_, usize>::new();
        for task in &self.tasks {
            let state = match task.trace.as_ref().filter(|_| task.state == RunState::Running) {
                Some(_) if task.is_throttled() => "throttled".to_owned(),
                Some(_) => "held up".to_owned(),
                None => word(task.state),
            };
            *counts.entry(state).or_default() += 1;
        }
        joined(counts.iter().map(|(state, count)| format!("{count} {state}")), ", ")
    }
}

impl Description {
    fn new(mut status: Status, info: &ConnectorInfo, cluster: &StatusAnswer) -> Self {
        for run in status.tasks.iter_mut().chain([&mut status.connector]) {
            run.node = cluster.brokers.iter().find(|it| Some(&it.address) == run.worker_id.as_ref()).map(|it| it.id);
        }
        Self {
            status,
            plugin: info.config.get(CLASS).cloned().unwrap_or_default(),
            positions: None,
            backlog: None,
            iceberg_tables: Vec::new(),
        }
    }
}

/// Returns the name of a state or a kind in lower case.
pub(super) fn word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

pub(super) fn painted(state: RunState, output: &Output) -> String {
    let paint = match state {
        RunState::Running => Paint::Green,
        RunState::Failed => Paint::Red,
        _ => Paint::Yellow,
    };
    output.paint(paint, word(state))
}

/// `millrace connector list`
pub(super) fn list(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    #[derive(Deserialize)]
    struct Expanded {
        status: Status,
        info: ConnectorInfo,
    }
    let client = Client::new(connection)?;
    let all: BTreeMap<String, Expanded> = client.get("/connectors?expand=status&expand=info")?;
    let cluster = client.status()?;
    let all: Vec<_> = all.into_values().map(|it| Description::new(it.status, &it.info, &cluster)).collect();
    if connection.json {
        return output.json(&all);
    }
    if all.is_empty() {
        output.line("there are no connectors; deploy one with: millrace connector apply FILE");
        return Ok(());
    }
    let row = |Description { status, plugin, .. }| {
        let nodes: BTreeSet<_> = status.tasks.iter().filter_map(|task| task.node).collect();
        let nodes = or_dash(joined(nodes, ", "));
        let state = word(status.state());
        let tasks = or_dash(status.task_counts());
        vec![status.name, word(status.kind), plugin, state, tasks, nodes]
    };
    output.table(&["connector", "type", "plugin", "state", "tasks", "nodes"], all.into_iter().map(row));
    Ok(())
}

/// `millrace connector status NAME`
pub(super) fn show(name: &str, connection: &KafkaConnection, output: &mut Output) -> Result<ExitCode, CliError> {
    let connector = RemoteConnector::new(name, &connection.http)?;
    let info = connector.get("")?;
    let mut description = Description::new(connector.get("/status")?, &info, &connector.client.status()?);
    if description.status.kind == ConnectorKind::Sink {
        // The states are of use without the lag, especially while brokers are down.
        let lags = lags(&connector, &info, connection, output);
        description.positions =
            lags.map_err(|error| output.note(format!("note: the lag is unknown: {}", error.error))).ok();
        description.backlog = backlog(&connector);
        description.iceberg_tables = iceberg::tables_of(&connector.client, "connector", name);
    }
    if connection.http.json {
        output.json(&description)?;
    } else {
        print(&description, output);
    }
    if description.status.state() != RunState::Failed {
        return Ok(ExitCode::SUCCESS);
    }
    if !connection.http.json {
        output.note(format!("\nnext: {}", advice(&connector)));
    }
    Ok(ExitCode::from(DIFFERS))
}

/// Returns what to do about a connector that has failed.
pub(super) fn advice(connector: &RemoteConnector<'_>) -> String {
    format!("apply a corrected config, or remove the cause and run {}", connector.command("restart NAME --failed"))
}

fn print(Description { status, plugin, positions, backlog, iceberg_tables }: &Description, output: &mut Output) {
    let name = output.paint(Paint::Bold, printable(&status.name));
    let state = painted(status.state(), output);
    let owner = status.owner.as_ref().map(|owner| format!(", owner {}", printable(owner))).unwrap_or_default();
    output.line(format!("{name}  {state}, {} {}{owner}\n", word(status.kind), printable(plugin)));
    let row = |run: &RunStatus| {
        let task = run.id.map_or_else(|| "connector".to_owned(), |task| task.to_string());
        vec![task, word(run.state), cell(run.node), or_dash(run.worker_id.clone().unwrap_or_default())]
    };
    output.table(&["task", "state", "node", "address"], status.runs().map(row));
    if let Some(positions) = positions.as_ref().filter(|positions| !positions.is_empty()) {
        let row = |it: &PartitionLag| {
            let committed = cell(it.committed_offset);
            let end = it.end_offset.to_string();
            vec![it.topic.clone(), it.partition.to_string(), committed, end, cell(it.lag)]
        };
        output.line("");
        output.table(&["topic", "partition", "committed", "end", "lag"], positions.iter().map(row));
    }
    iceberg::list(iceberg_tables, output);
    if let Some(backlog) = backlog.as_ref().filter(|it| it.records > 0) {
        output.line(format!("\n{}", printable(&backlog.to_string())));
    }
    for (run, trace) in status.runs().filter_map(|run| Some((run, run.trace.as_ref()?))) {
        if run.is_throttled() {
            // Such a trace begins with the word "throttled".
            output.line(output.paint(Paint::Yellow, format!("\n{} is {}", run.subject(), printable(trace))));
            continue;
        }
        let (paint, what) = match run.state {
            RunState::Failed => (Paint::Red, "has failed"),
            _ => (Paint::Yellow, "is tried again"),
        };
        output.line(output.paint(paint, format!("\n{} {what}:", run.subject())));
        trace.lines().for_each(|line| output.line(format!("  {}", printable(line))));
    }
}

/// Returns what waits for a sink, unless it has no offsets, the caller may not describe its group, or a broker has not answered.
fn backlog(connector: &RemoteConnector<'_>) -> Option<Backlog> {
    let path = format!("/v1/groups/connect-{}/positions", path_segment(connector.name));
    let positions: Vec<GroupPosition> = connector.client.get(&path).ok()?;
    let all: Vec<Backlog> = positions.into_iter().map(|it| it.backlog).collect::<Option<_>>()?;
    (!all.is_empty()).then(|| Backlog::sum(&all))
}

/// Returns the progress in each partition that a sink reads, and notes the topics that it waits for.
fn lags(
    connector: &RemoteConnector<'_>,
    info: &ConnectorInfo,
    connection: &KafkaConnection,
    output: &mut Output,
) -> Result<Vec<PartitionLag>, CliError> {
    let (settings, _) = ConnectorSettings::read(ConnectorKind::Sink, &info.config);
    let topics = connector.client.topics()?;
    let names = || topics.iter().map(|topic| topic.name.as_str());
    if let Topics::Named(wanted) = &settings.topics {
        for missing in wanted.iter().filter(|wanted| !names().any(|name| name == *wanted)) {
            let hint = did_you_mean(missing, names());
            output.note(format!("note: the topic {} does not exist yet{hint}", printable(missing)));
        }
    }
    let saved = saved(connector)?;
    let saved = saved.iter().filter_map(sink_offset).into_map();
    connection.run(async |mut kafka| {
        let mut lags = Vec::new();
        for topic in names().filter(|topic| settings.topics.contains(topic)) {
            for (partition, stored) in kafka.ranges(topic, None).await? {
                let start = stored.start.get();
                let end_offset = stored.end.get();
                let committed_offset = saved.get(&(topic, partition.into())).copied();
                let next = committed_offset.or((!settings.begins_at_end).then_some(start));
                let lag = next.map(|next| (end_offset - next.max(start)).max(0));
                lags.push(PartitionLag { topic: topic.to_owned(), partition, committed_offset, end_offset, lag });
            }
        }
        Ok(lags)
    })
}
