//! `millrace state` and `millrace lookup`: read the state of an aggregate, or a compacted topic, from a node's index.

use super::FollowerName;
use clap::{Args, Subcommand};
use itertools::Itertools as _;
use millrace_api::{IndexProgress, KeysAnswer, StateAnswer, TopicInfo, from_hex};
use millrace_cli_base::client::error_answer;
use millrace_cli_base::client::{Client, Connection, KafkaConnection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::escape::{on_one_line, printable};
use millrace_cli_base::output::Output;
use millrace_cli_base::steps::no_topic;
use millrace_config::client::path_segment;
use millrace_metadata::topic_of_file;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// `millrace state …`
#[derive(Debug, Subcommand)]
pub enum StateCommand {
    /// Print partition, key and value for each partition whose state has a key.
    Get {
        /// The state.
        #[command(flatten)]
        of: StateOptions,
        /// The key, as `millrace state scan` shows it
        key: String,
    },
    /// Print partition, key and value of all entries, in this order.
    #[command(after_help = "Example:\n  millrace state scan clicks --prefix window/")]
    Scan {
        /// The state.
        #[command(flatten)]
        of: StateOptions,
        /// The keys.
        #[command(flatten)]
        range: KeyRange,
    },
}

/// The state that is read.
#[derive(Clone, Debug, Args)]
pub struct StateOptions {
    #[command(flatten)]
    plugin: FollowerName,
    /// Read only the state of this partition
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// The keys that are printed.
#[derive(Clone, Debug, Default, Args)]
pub struct KeyRange {
    /// Print only the keys that begin with this text
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Print only this key and greater ones
    #[arg(long, value_name = "KEY")]
    from: Option<String>,
    /// Print only the keys that are smaller than this one
    #[arg(long, value_name = "KEY")]
    before: Option<String>,
}

/// `millrace lookup`
#[derive(Debug, Args)]
pub struct LookupOptions {
    /// A compacted topic, or a view of one
    topic: String,
    /// The key, as JSON if it is typed. Without it, all keys are printed
    #[arg(allow_negative_numbers = true)]
    key: Option<String>,
    #[command(flatten)]
    range: KeyRange,
    /// The keys in the arguments are hexadecimal digits
    #[arg(long)]
    hex: bool,
    /// Read only this partition
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace state get` and `scan`
pub fn run(command: &StateCommand, output: &mut Output) -> Result<(), CliError> {
    let (of, key, range) = match command {
        StateCommand::Get { of, key } => (of, Some(key.as_str()), KeyRange::default()),
        StateCommand::Scan { of, range } => (of, None, range.clone()),
    };
    let client = Client::new(&of.connection.http)?;
    let (topic, name) = find_aggregate(&client, &of.plugin)?;
    // A backslash may begin an escape or stand for itself, so the node gets only the text before it.
    let exact = key.filter(|key| !key.contains('\\'));
    let text = key.or(range.prefix.as_deref());
    let prefix = text.and_then(|text| text.split('\\').next()).map(str::to_owned);
    let query = query(exact, &KeyRange { prefix, ..range.clone() }, of.partition, false);
    let path = format!("/v1/topics/{}/plugins/{}/state?{query}", path_segment(&topic), path_segment(&name));
    let found = print_pages(&client, &path, output, |page: StateAnswer| {
        let lines = page.entries.iter().filter_map(|entry| {
            let shown = text_of(&entry.key);
            let is_wanted = key.is_none_or(|key| shown == key) && text.is_none_or(|text| shown.starts_with(text));
            is_wanted.then(|| match of.connection.http.json {
                true => format!("{}\n", json!(entry)),
                false => format!("{}\t{shown}\t{}\n", entry.partition, text_of(&entry.value)),
            })
        });
        (lines.collect(), page.next)
    })?;
    match key.filter(|_| !found) {
        Some(key) => Err(CliError::not_found(format!("the state of {name} has no key {key}"))
            .next("list its keys with `millrace state scan`")),
        None => Ok(()),
    }
}

/// `millrace lookup`
pub fn lookup(options: &LookupOptions, output: &mut Output) -> Result<(), CliError> {
    let LookupOptions { topic, key, range, hex, partition, connection } = options;
    let client = Client::new(connection)?;
    let query = query(key.as_deref(), range, *partition, *hex);
    let path = format!("/v1/topics/{}/keys?{query}", path_segment(topic));
    let found = print_pages(&client, &path, output, |page: KeysAnswer| {
        let lines = page.records.iter().map(|record| {
            let [key, value] = [&record.key, &record.value]
                .map(|part| printable(&part.text) + if part.truncated { "…" } else { "" });
            match connection.json {
                true => format!("{}\n", json!(record)),
                false => format!("{}\t{key}\t{value}\n", record.partition),
            }
        });
        (lines.collect(), page.next)
    })?;
    match key.as_ref().filter(|_| !found) {
        Some(key) => Err(CliError::not_found(format!("{topic} has no value for the key {key}"))
            .next(format!("list its keys with `millrace lookup {topic}`"))),
        None => Ok(()),
    }
}

/// Returns the topic to which an aggregate is attached, and its name. That may be an internal topic of the file.
fn find_aggregate(client: &Client, plugin: &FollowerName) -> Result<(String, String), CliError> {
    let mut topics = client.topics()?;
    let wanted = plugin.topic.as_str();
    topics.retain(|topic| topic.name == wanted || topic_of_file(&topic.name) == wanted);
    topics.sort_by_key(|topic| topic.name != wanted);
    let is_chosen = |name: &String| plugin.name.as_ref().is_none_or(|chosen| chosen == name);
    let has_it = |topic: &&TopicInfo| {
        let mut steps = topic.plugins.iter().filter_map(|attached| attached.follow.as_ref());
        steps.any(|follow| follow.state_bytes.is_some() && is_chosen(&follow.name))
    };
    let own = topics.first().filter(|topic| topic.name == wanted).ok_or_else(|| no_topic(wanted))?;
    if own.query.is_some() && !topics.iter().any(|topic| has_it(&topic)) {
        let error = CliError::new(format!("the state of the query of {wanted} has a binary form of its own"));
        return Err(error.next(format!("read its results with `millrace consume {wanted}`")));
    }
    // The aggregates of the topic itself come first, so that a later step does not make its name necessary.
    let searched = if has_it(&own) { std::slice::from_ref(own) } else { topics.as_slice() };
    let plugins: Vec<_> = searched.iter().flat_map(|topic| topic.plugins.iter().cloned()).collect();
    let follow = plugin.find(&plugins, "with state", |follow| follow.state_bytes.is_some())?;
    Ok((topics.iter().find(has_it).unwrap_or(own).name.clone(), follow.name))
}

fn query(key: Option<&str>, range: &KeyRange, partition: Option<i32>, is_hex: bool) -> String {
    let partition = partition.map(|partition| partition.to_string());
    let parameters = [
        ("key", key),
        ("prefix", range.prefix.as_deref()),
        ("from", range.from.as_deref()),
        ("before", range.before.as_deref()),
        ("partition", partition.as_deref()),
        ("hex", is_hex.then_some("true")),
    ];
    parameters.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", path_segment(value?)))).join("&")
}

/// Prints all pages, and returns true if they had a line. `read` returns the lines of a page and the token of the next.
fn print_pages<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    output: &mut Output,
    read: impl Fn(T) -> (Vec<String>, Option<String>),
) -> Result<bool, CliError> {
    let mut found = false;
    let mut page = get_page(client, path, output)?;
    loop {
        let (lines, next) = read(page);
        found |= !lines.is_empty();
        if !lines.iter().all(|line| output.write(line.as_bytes())) {
            return output.check().map(|()| found);
        }
        let Some(next) = next else { return Ok(found) };
        page = get_page(client, &format!("{path}&next={}", path_segment(&next)), output)?;
    }
}

/// Returns a page. While the node builds its index, it shows the progress and asks again; each request waits a while.
fn get_page<T: DeserializeOwned>(client: &Client, path: &str, output: &mut Output) -> Result<T, CliError> {
    loop {
        let (status, body) = client.exchange("GET", path, "application/json", Vec::new())?;
        if status.is_success() {
            return serde_json::from_slice(&body)
                .map_err(|error| CliError::new(format!("the response is invalid: {error}")));
        }
        let progress = error_answer(&body).and_then(|answer| answer.progress);
        let IndexProgress { read, total } = progress.ok_or_else(|| client.refused(status, &body))?;
        output.note(format!("the node builds its index, and has read {read} of {total} offsets"));
    }
}

/// Returns a key or a value of a state on one line. It is a string, or `{"hex": "…"}`.
fn text_of(bytes: &Value) -> String {
    match bytes.as_str() {
        Some(text) => printable(text),
        None => on_one_line(&bytes.get("hex").and_then(Value::as_str).and_then(from_hex).unwrap_or_default()),
    }
}
