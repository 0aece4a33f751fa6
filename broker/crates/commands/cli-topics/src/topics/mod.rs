//! `millrace topic`: creates, describes, changes, promotes and deletes topics.

mod change;
mod copies;
mod describe;
mod list;

pub use list::list;

pub(crate) use change::{POINTS, point};

use crate::produce::pair;
use clap::{Args, Subcommand};
use millrace_api::PreviewRequest;
use millrace_cli_base::client::{Client, Connection, KafkaConnection};
use millrace_cli_base::confirm::Confirmation;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{self, TIMEOUT_MS, check};
use millrace_cli_base::output::{Output, counted, joined};
use millrace_cli_base::preview::{DryRun, warn, warn_if_changed};
use millrace_client::{ClientError, cascade_fields, text, topic_name};
use millrace_config::client::path_segment;
use millrace_files::durations::{as_number, forms};
use millrace_metadata::topic_of_file;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use serde_json::{Value, json};
use std::process::ExitCode;

/// The result of a deletion that was not committed in time.
const NOT_KNOWN: &str = "the cluster has not committed this yet, and may still do so; look at `millrace topics` later";

/// `millrace topic …`
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// List topics with their plugins, as `millrace topics` does.
    List(ListOptions),
    /// Create a topic without plugins. To create one with plugins, apply a topic file.
    #[command(after_help = "Example:\n  millrace topic create orders --partitions 6 --config retention.ms=7d")]
    Create(CreateTopicOptions),
    /// Show a topic's configs, plugins, partitions and offsets.
    Describe(TopicOptions),
    /// Show where a topic's data is, and when a deleted row has left each place.
    Copies {
        /// The topic's name
        name: String,
        /// How to reach the broker.
        #[command(flatten)]
        connection: Connection,
    },
    /// Set configs of a topic, or return them to their defaults.
    #[command(after_help = "Example:\n  millrace topic alter-config orders -c retention.ms=7d --delete segment.ms")]
    AlterConfig(change::AlterConfigOptions),
    /// Add partitions to a topic. This cannot be undone.
    #[command(after_help = "Example:\n  millrace topic add-partitions orders -p 12")]
    AddPartitions(change::AddPartitionsOptions),
    /// Delete the records of a topic before an offset or a time. This cannot be undone.
    #[command(after_help = "\
Examples:
  millrace topic trim orders --before 7d --dry-run     count the records that are older than a week
  millrace topic trim orders --before 1000 -p 0,1      delete offsets 0 to 999 of two partitions
  millrace topic trim orders --before end              delete all records")]
    Trim {
        /// The records.
        #[command(flatten)]
        options: change::TrimOptions,
        /// Whether a terminal asks first.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete topics with all their records.
    Delete(DeleteTopicOptions),
    /// Make mirror topics writable. They get no more records from the other cluster, and this cannot be undone.
    #[command(after_help = "Example:\n  millrace topic promote orders payments")]
    Promote {
        /// The topics' names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Whether it only counts.
        #[command(flatten)]
        preview: DryRun,
        /// How to reach the broker.
        #[command(flatten)]
        connection: Connection,
    },
}

/// `millrace topic list`
#[derive(Clone, Debug, Args)]
pub struct ListOptions {
    /// Also list the broker's internal topics. The JSON always has them
    #[arg(short, long)]
    pub internal: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace topic create`
#[derive(Clone, Debug, Args)]
pub struct CreateTopicOptions {
    /// The topic's name
    pub name: String,
    /// How many partitions it has [default: the broker's num.partitions]
    #[arg(short, long, value_name = "N")]
    pub partitions: Option<i32>,
    /// How many replicas each partition has [default: the broker's default.replication.factor]
    #[arg(short, long, value_name = "N")]
    pub replication_factor: Option<i16>,
    /// A config of the topic; may be given several times
    #[arg(short, long, alias = "topic-config", value_name = "KEY=VALUE", value_parser = pair)]
    pub config: Vec<(String, String)>,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace topic describe`
#[derive(Clone, Debug, Args)]
pub struct TopicOptions {
    /// The topic's name
    pub name: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace topic delete`
#[derive(Clone, Debug, Args)]
pub struct DeleteTopicOptions {
    /// The topics' names
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    /// Stop the queries and plugins that use the topics, and delete their views, instead of being refused
    #[arg(long)]
    pub cascade: bool,
    /// Whether it only counts.
    #[command(flatten)]
    pub preview: DryRun,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// `millrace topic …`
pub fn run(command: &TopicCommand, output: &mut Output) -> Result<ExitCode, CliError> {
    match command {
        TopicCommand::List(options) => list(options, output),
        TopicCommand::Create(options) => create(options, output),
        TopicCommand::Describe(options) => describe::describe(options, output),
        TopicCommand::Copies { name, connection } => copies::copies(name, connection, output),
        TopicCommand::AlterConfig(options) => change::alter_config(options, output),
        TopicCommand::AddPartitions(options) => change::add_partitions(options, output),
        TopicCommand::Trim { options, confirmation } => change::trim(options, *confirmation, output),
        TopicCommand::Delete(options) => return delete(options, output),
        TopicCommand::Promote { names, preview, connection } => promote(names, *preview, connection, output),
    }
    .map(|()| ExitCode::SUCCESS)
}

fn create(options: &CreateTopicOptions, output: &mut Output) -> Result<(), CliError> {
    let config = |(key, value): &(String, String)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(&as_number(key, value))))
    };
    let topic = CreatableTopic::default()
        .with_name(topic_name(&options.name))
        .with_num_partitions(options.partitions.unwrap_or(-1))
        .with_replication_factor(options.replication_factor.unwrap_or(-1))
        .with_configs(options.config.iter().map(config).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    options.connection.run(async |mut kafka| {
        for topic in kafka.ask(&request).await?.topics {
            check(topic.error_code, topic.error_message.as_ref()).map_err(|error| not_created(error, options))?;
            let (partitions, replicas) = (topic.num_partitions, topic.replication_factor);
            let created = json!({"topic": options.name, "partitions": partitions, "replication_factor": replicas});
            let (partitions, replicas) = (counted(partitions, "partition"), counted(replicas, "replica"));
            let line = format!("created {} with {partitions}, {replicas}", options.name);
            output.result(options.connection.http.json, &created, line)?;
        }
        Ok(())
    })
}

/// Adds the next step to the reason why a topic was not created.
fn not_created(error: ClientError, CreateTopicOptions { name, config, .. }: &CreateTopicOptions) -> CliError {
    let (code, error) = (error.code(), CliError::from(error));
    match code {
        Some(ErrorCode::TopicAlreadyExists) => {
            error.next(format!("choose another name, or look at the topic with `millrace topic describe {name}`"))
        }
        Some(ErrorCode::InvalidReplicationFactor) => {
            error.next("choose a --replication-factor from 1 to the number of brokers, which `millrace status` lists")
        }
        Some(ErrorCode::InvalidTopicException) => {
            error.next("choose another name, of at most 249 ASCII letters, digits, dots, hyphens and underscores")
        }
        Some(ErrorCode::InvalidConfig) => {
            let of_duration = config.iter().find_map(|(key, value)| Some(format!("for {key}, {}", forms(key, value)?)));
            CliError { next: of_duration.or(error.next), ..error }
        }
        _ => error,
    }
}

fn promote(names: &[String], preview: DryRun, connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let request = PreviewRequest::Promote(names.to_vec());
    let Some(mut impacts) = preview.count(&request, connection, output)? else { return Ok(()) };
    let client = Client::new(connection)?;
    for name in names {
        let outcome = client.order("POST", &format!("/v1/topics/{}/promote", path_segment(name)), Some(&json!({})));
        // The impacts are those of all topics, so they are printed only once.
        warn_if_changed(&std::mem::take(&mut impacts), &outcome, output);
        outcome?;
        if !connection.json {
            output.line(format!("promoted {name}; producers can now write to it"));
        }
    }
    if connection.json { output.json(&json!({"promoted": names})) } else { Ok(()) }
}

/// Deletes topics. Some can fail while others are deleted, so each result is reported.
fn delete(options: &DeleteTopicOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    let preview = if options.cascade { PreviewRequest::DeleteTopicsCascade } else { PreviewRequest::DeleteTopics };
    let request = preview(options.names.clone());
    let Some(impacts) = options.preview.count(&request, &options.connection.http, output)? else {
        warn_of_internal_topics(&options.names, &options.connection.http, output);
        return Ok(ExitCode::SUCCESS);
    };
    let names = options.names.iter().map(|topic| topic_name(topic)).collect();
    let request = DeleteTopicsRequest::default()
        .with_topic_names(names)
        .with_timeout_ms(TIMEOUT_MS)
        .with_unknown_tagged_fields(cascade_fields(options.cascade));
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    options.connection.run(async |mut kafka| {
        for topic in kafka.ask(&request).await?.responses {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            match check(topic.error_code, topic.error_message.as_ref()) {
                Ok(()) => deleted.push(name),
                Err(error) => failed.push((name, not_deleted(error))),
            }
        }
        Ok(())
    })?;
    if !deleted.is_empty() || failed.iter().any(|(_, error)| error.class == "timed-out") {
        warn(&impacts, output);
    }
    if !deleted.is_empty() {
        warn_of_internal_topics(&deleted, &options.connection.http, output);
    }
    let code = if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if options.connection.http.json {
        output.json(&deletion_as_json(&deleted, &failed))?;
    } else {
        if !deleted.is_empty() {
            output.line(format!("deleted {}", deleted.join(", ")));
        }
        for (topic, error) in &failed {
            output.error(&CliError::new(format!("{topic} is not deleted: {}", error.error)));
        }
    }
    Ok(code)
}

/// Names the internal topics that outlast the deletion of these topics, because `millrace topics` hides them. The
/// deletion needs only the Kafka port, so it does not fail if the topics cannot be listed.
fn warn_of_internal_topics(deleted: &[String], connection: &Connection, output: &mut Output) {
    let topics = Client::new(connection).and_then(|client| client.topics());
    let names = Vec::from_iter(topics.unwrap_or_default().into_iter().map(|topic| topic.name));
    for file in deleted {
        let left = names.iter().filter(|name| topic_of_file(name) == file.as_str() && !deleted.contains(name));
        let left = joined(left, " ");
        if !left.is_empty() {
            output.note(format!(
                "warning: the internal topics of {file} remain, with their plugins; remove them with \
                 `millrace topic delete {left}`"
            ));
        }
    }
}

fn not_deleted(error: ClientError) -> CliError {
    let reason = match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition) => "there is no such topic".to_owned(),
        Some(ErrorCode::RequestTimedOut) => NOT_KNOWN.to_owned(),
        _ => kafka::describe(&error),
    };
    CliError { error: reason, ..error.into() }
}

/// If topics have failed, the result is also an error, with the kind of the first failure.
fn deletion_as_json(deleted: &[String], failed: &[(String, CliError)]) -> Value {
    let Some((_, first)) = failed.first() else { return json!({"deleted": deleted}) };
    let error = format!("not deleted: {}", joined(failed.iter().map(|(topic, _)| topic), ", "));
    let failed = Value::from_iter(failed.iter().map(|(topic, it)| json!({"topic": topic, "error": it.error})));
    CliError::new(error).of_class(first.class).to_json_with(json!({"deleted": deleted, "failed": failed}))
}
