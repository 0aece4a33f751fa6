//! `millrace plugin logs`: what the plugins of a topic have logged on all nodes.

use super::find_topic;
use clap::Args;
use millrace_api::PluginLog;
use millrace_api::{ErrorKind, LogsAnswer};
use millrace_cli_base::client::{Client, KafkaConnection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Record;
use millrace_cli_base::output::{Output, Paint, printable};
use millrace_cli_base::steps::with_internal_topics;
use millrace_config::client::path_segment;
use millrace_metadata::{PLUGIN_LOGS, topic_of_file};
use millrace_model::Offset;
use millrace_plugins::connector_subject;
use std::collections::VecDeque;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(250);

/// `millrace plugin logs`
#[derive(Clone, Debug, Args)]
pub struct LogsOptions {
    /// The topic or view
    topic: String,
    /// The lines.
    #[command(flatten)]
    pub tail: TailOptions,
}

/// The lines of a log that are shown.
#[derive(Clone, Debug, Args)]
pub struct TailOptions {
    /// Continue with new lines
    #[arg(short, long)]
    follow: bool,
    /// The number of stored lines
    #[arg(long, short = 'n', value_name = "N", default_value_t = 100)]
    last: usize,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace plugin logs`
pub fn run(options: &LogsOptions, output: &mut Output) -> Result<(), CliError> {
    tail(&find_topic(&options.topic, &options.tail.connection.http)?.name, &options.tail, output)
}

/// Prints the log of a subject, which is `connector/NAME` or the name of a topic. That includes its internal topics.
pub fn tail(subject: &str, options: &TailOptions, output: &mut Output) -> Result<(), CliError> {
    let http = &options.connection.http;
    if find_topic(PLUGIN_LOGS, http).is_err() {
        // The topic does not exist yet, or is hidden from this user.
        return tail_over_http(subject, options, output);
    }
    options.connection.run(async |mut kafka| {
        let mut next = Offset::ZERO;
        let mut most = options.last;
        loop {
            let mut lines = VecDeque::new();
            if let Some(stored) = kafka.ranges(PLUGIN_LOGS, Some(0)).await?.remove(&0) {
                let mut keep = |record: Record| {
                    let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
                    let is_own = key == subject || topic_of_file(&key) == subject;
                    lines.extend(record.value.filter(|_| is_own));
                    lines.drain(..lines.len().saturating_sub(most));
                };
                kafka.read(PLUGIN_LOGS, 0, stored.start.max(next)..stored.end, &mut keep).await?;
                next = stored.end;
            }
            let logs = lines.iter().filter_map(|line| serde_json::from_slice(line).ok());
            let text: String = logs.map(|log| shown(&log, http.json, output)).collect();
            if !output.write(text.as_bytes()) || !options.follow {
                return Ok(());
            }
            most = usize::MAX;
            tokio::time::sleep(PAUSE).await;
        }
    })
}

/// Asks the broker for the lines of one subject, which needs no right on those of others.
fn tail_over_http(subject: &str, options: &TailOptions, output: &mut Output) -> Result<(), CliError> {
    let http = &options.connection.http;
    let connector = subject.strip_prefix(&connector_subject(""));
    let (kind, name) = connector.map_or(("topics", subject), |name| ("connectors", name));
    let names = if connector.is_some() { vec![name.to_owned()] } else { with_internal_topics(name, http)? };
    let client = Client::new(http)?;
    let mut answers = Vec::<(String, LogsAnswer)>::new();
    for other in names {
        let path = format!("/v1/{kind}/{}/logs", path_segment(&other));
        match client.get::<LogsAnswer>(&format!("{path}?last={}", options.last)) {
            // An internal topic can have the records of topics that the user may not read.
            Err(error) if other != name && error.kind == Some(ErrorKind::Forbidden) => {
                output.note(format!("note: the lines of {other} are missing: {}", error.error));
            }
            answer => answers.push((path, answer?)),
        }
    }
    if answers.iter().all(|(_, answer)| answer.next == 0) {
        output.note("no plugin has logged anything yet");
    }
    let mut most = options.last;
    loop {
        let lines = answers.iter_mut().flat_map(|(_, answer)| std::mem::take(&mut answer.lines));
        let mut logs: Vec<PluginLog> = lines.filter_map(|line| serde_json::from_value(line).ok()).collect();
        if answers.len() > 1 {
            logs.sort_by_key(|log| log.time_ms);
        }
        let last = logs.iter().skip(logs.len().saturating_sub(most));
        let text: String = last.map(|log| shown(log, http.json, output)).collect();
        if !output.write(text.as_bytes()) || !options.follow {
            return Ok(());
        }
        most = usize::MAX;
        for (path, answer) in &mut answers {
            *answer = next_lines(&client, &format!("{path}?from={}", answer.next), output)?;
        }
    }
}

/// Asks after a pause, and goes on asking while the topic of the logs has no leader.
fn next_lines(client: &Client, path: &str, output: &mut Output) -> Result<LogsAnswer, CliError> {
    let mut is_waiting = false;
    loop {
        std::thread::sleep(PAUSE);
        match client.get(path) {
            Err(error) if error.kind == Some(ErrorKind::Unavailable) => {
                if !std::mem::replace(&mut is_waiting, true) {
                    output.note("waiting, because the log cannot be read now");
                }
            }
            answer => return answer,
        }
    }
}

fn shown(log: &PluginLog, json: bool, output: &Output) -> String {
    if json {
        return format!("{}\n", serde_json::json!(log));
    }
    let PluginLog { time_ms, node, plugin, level, line, .. } = log;
    let [hour, minute, second] = [time_ms / 3_600_000 % 24, time_ms / 60_000 % 60, time_ms / 1000 % 60];
    let text = printable(&format!("{hour:02}:{minute:02}:{second:02}Z node {node} {level:5} {plugin}: {line}"));
    let painted = match level.as_str() {
        "error" => output.paint(Paint::Red, text),
        "warn" => output.paint(Paint::Yellow, text),
        _ => text,
    };
    painted + "\n"
}
