//! `millrace topic`: creates, describes, promotes and deletes topics.

use super::client::{Client, Connection, KafkaConnection};
use super::error::CliError;
use super::kafka::{self, EARLIEST, LATEST, TIMEOUT_MS, check};
use super::output::{Output, Paint, cell, counted, joined, printable};
use super::preview::DryRun;
use super::produce::pair;
use super::remote;
use clap::{Args, Subcommand};
use millrace_api::{PreviewRequest, TopicInfo, path_segment};
use millrace_client::{ClientError, text, topic_name};
use millrace_model::Offset;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_protocol::messages::metadata_response::MetadataResponsePartition;
use millrace_protocol::messages::{BrokerId, CreateTopicsRequest, DeleteTopicsRequest};
use serde_json::json;
use std::collections::BTreeMap;
use std::process::ExitCode;

/// The result of a deletion that was not committed in time.
const NOT_KNOWN: &str = "the cluster has not committed this yet, and may still do so; look at `millrace topics` later";

/// `millrace topic …`
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// List topics with their plugins, as `millrace topics` does.
    List(Connection),
    /// Create a topic without plugins. To create one with plugins, apply a topic file.
    #[command(after_help = "Example:\n  millrace topic create orders --partitions 6 --config retention.ms=3600000")]
    Create(CreateTopicOptions),
    /// Show a topic's configs, plugins, partitions and offsets.
    Describe(TopicOptions),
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

/// `millrace topic create`
#[derive(Clone, Debug, Args)]
pub struct CreateTopicOptions {
    /// The topic's name
    pub name: String,
    /// How many partitions it has [default: the broker's num.partitions]
    #[arg(long, value_name = "N")]
    pub partitions: Option<i32>,
    /// How many replicas each partition has [default: the broker's default.replication.factor]
    #[arg(long, value_name = "N")]
    pub replication_factor: Option<i16>,
    /// A config of the topic; may be given several times
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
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
        TopicCommand::List(connection) => remote::topics(connection, output),
        TopicCommand::Create(options) => create(options, output),
        TopicCommand::Describe(options) => describe(options, output),
        TopicCommand::Delete(options) => return delete(options, output),
        TopicCommand::Promote { names, preview, connection } => promote(names, *preview, connection, output),
    }
    .map(|()| ExitCode::SUCCESS)
}

fn create(options: &CreateTopicOptions, output: &mut Output) -> Result<(), CliError> {
    let config = |(key, value): &(String, String)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    let topic = CreatableTopic::default()
        .with_name(topic_name(&options.name))
        .with_num_partitions(options.partitions.unwrap_or(-1))
        .with_replication_factor(options.replication_factor.unwrap_or(-1))
        .with_configs(options.config.iter().map(config).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    options.connection.run(async |mut kafka| {
        for topic in kafka.ask(&request).await?.topics {
            check(topic.error_code, topic.error_message.as_ref()).map_err(|error| not_created(error, &options.name))?;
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
fn not_created(error: ClientError, name: &str) -> CliError {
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
        _ => error,
    }
}

fn promote(names: &[String], preview: DryRun, connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    if !preview.announce(&PreviewRequest::Promote(names.to_vec()), connection, output)? {
        return Ok(());
    }
    let client = Client::new(connection)?;
    for name in names {
        client.order("POST", &format!("/v1/topics/{}/promote", path_segment(name)), Some(&json!({})))?;
        if !connection.json {
            output.line(format!("promoted {name}; producers can now write to it"));
        }
    }
    if connection.json { output.json(&json!({"promoted": names})) } else { Ok(()) }
}

/// Deletes topics. Some can fail while others are deleted, so each result is reported.
fn delete(options: &DeleteTopicOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    if let Some(internal) = options.names.iter().find(|name| millrace_metadata::is_internal_topic(name)) {
        return Err(CliError::new(format!("{internal} is an internal topic, and the broker needs its records")));
    }
    if !options.preview.announce(
        &PreviewRequest::DeleteTopics(options.names.clone()),
        &options.connection.http,
        output,
    )? {
        return Ok(ExitCode::SUCCESS);
    }
    let names = options.names.iter().map(|topic| topic_name(topic)).collect();
    let request = DeleteTopicsRequest::default().with_topic_names(names).with_timeout_ms(TIMEOUT_MS);
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    options.connection.run(async |mut kafka| {
        for topic in kafka.ask(&request).await?.responses {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            match (check(topic.error_code, topic.error_message.as_ref()), ErrorCode::from_code(topic.error_code)) {
                (Ok(()), _) => deleted.push(name),
                (_, Some(ErrorCode::UnknownTopicOrPartition)) => {
                    failed.push((name, "there is no such topic".to_owned()))
                }
                (_, Some(ErrorCode::RequestTimedOut)) => failed.push((name, NOT_KNOWN.to_owned())),
                (Err(error), _) => failed.push((name, kafka::describe(&error))),
            }
        }
        Ok(())
    })?;
    let code = if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if options.connection.http.json {
        let names: Vec<&str> = failed.iter().map(|(topic, _)| topic.as_str()).collect();
        let error = (!names.is_empty()).then(|| format!("not deleted: {}", names.join(", ")));
        let failed: Vec<_> = failed.iter().map(|(topic, error)| json!({"topic": topic, "error": error})).collect();
        let result = match error {
            Some(error) => json!({"error": error, "deleted": deleted, "failed": failed}),
            None => json!({"deleted": deleted}),
        };
        output.json(&result)?;
    } else {
        if !deleted.is_empty() {
            output.line(format!("deleted {}", deleted.join(", ")));
        }
        for (topic, error) in &failed {
            output.error(&CliError::new(format!("{topic} is not deleted: {error}")));
        }
    }
    Ok(code)
}

fn describe(options: &TopicOptions, output: &mut Output) -> Result<(), CliError> {
    let KafkaConnection { http, .. } = &options.connection;
    let name = options.name.as_str();
    let topics: Vec<TopicInfo> = Client::new(http)?.get("/v1/topics")?;
    let topic = topics.into_iter().find(|topic| topic.name == name);
    options.connection.run(async |mut kafka| {
        let partitions = kafka.partitions(name).await?;
        let led = partitions.iter().filter(|partition| partition.leader_id.0 >= 0);
        let led: Vec<i32> = led.map(|partition| partition.partition_index).collect();
        let first = kafka.offsets_at(name, &led, EARLIEST).await;
        let ends = kafka.offsets_at(name, &led, LATEST).await;
        if let Some(error) = first.as_ref().err().or(ends.as_ref().err()) {
            output.note(format!("the offsets are not known: {}", kafka::describe(error)));
        }
        let (first, ends) = (first.unwrap_or_default(), ends.unwrap_or_default());
        let offset = |of: &BTreeMap<i32, Offset>, index: i32| of.get(&index).map(|offset| offset.get());
        let ids = |nodes: &[BrokerId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        if http.json {
            let partition = |one: &MetadataResponsePartition| {
                json!({
                    "partition": one.partition_index,
                    "leader": one.leader_id.0,
                    "replicas": ids(&one.replica_nodes),
                    "in_sync_replicas": ids(&one.isr_nodes),
                    "first_offset": offset(&first, one.partition_index),
                    "end_offset": offset(&ends, one.partition_index),
                })
            };
            return output
                .json(&json!({"topic": topic, "partitions": partitions.iter().map(partition).collect::<Vec<_>>()}));
        }
        if let Some(topic) = topic {
            head(&topic, output);
        }
        let rows = partitions.iter().map(|one| {
            let index = one.partition_index;
            let [replicas, in_sync] = [&one.replica_nodes, &one.isr_nodes].map(|nodes| joined(ids(nodes), ","));
            let [first, end] = [&first, &ends].map(|offsets| cell(offset(offsets, index)));
            vec![index.to_string(), one.leader_id.0.to_string(), replicas, in_sync, first, end]
        });
        output.table(&["partition", "leader", "replicas", "in sync", "first offset", "end offset"], rows);
        Ok(())
    })
}

/// Prints a topic's id, configs and plugins.
fn head(topic: &TopicInfo, output: &mut Output) {
    let name = output.paint(Paint::Bold, &topic.name);
    output.line(format!("{name}  {}", topic.id));
    if let Some(source) = &topic.view_of {
        output.line(format!("  view of {source}, which has these records and configs"));
    }
    if let Some(source) = &topic.mirror_of {
        output.line(printable(&format!("  read-only mirror of {} in the cluster {}", source.topic, source.cluster)));
    }
    for (key, value) in &topic.config {
        output.line(format!("  {key} = {value}"));
    }
    for (at, plugin) in topic.plugins.iter().enumerate() {
        let (stage, policy) = (plugin.stage, plugin.on_fault);
        let owner = plugin.owner.as_ref().map(|owner| format!(", owner {}", printable(owner))).unwrap_or_default();
        output.line(format!(
            "  plugin[{at}] = {} (stage {stage}, on-fault {policy}{owner}) {}",
            plugin.plugin, plugin.config
        ));
    }
    output.line("");
}
