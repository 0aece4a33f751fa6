//! `millrace group`: groups of all kinds, their members and their lag. `list` and `describe` need only Kafka's requests.

mod change;

use super::client::KafkaConnection;
use super::error::CliError;
use super::kafka::{Kafka, named};
use super::output::{Output, Paint, cell, counted, printable};
use clap::{Args, Subcommand};
use millrace_api::{GroupMember, GroupPosition, GroupState, QueueInfo};
use millrace_client::{Client, ClientError};
use millrace_control::groups::read;
use serde::Serialize;
use std::time::Duration;

/// `millrace group …`
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups, share groups and streams groups.
    List(KafkaConnection),
    /// Show a group's committed offsets, its lag and its members, or the records of a share group by their state.
    Describe(GroupOptions),
    /// Reset the committed offsets of a group that has no members.
    #[command(after_help = "\
Examples:
  millrace group seek billing --to 2h --dry-run        show what going back two hours would repeat
  millrace group seek billing --by 1 -t orders:3       skip one offset of partition 3
  millrace group seek billing-v2 --to-group billing    begin where another group is")]
    Seek(change::SeekOptions),
    /// Delete groups without members, with their offsets.
    Delete(change::DeleteOptions),
}

/// `millrace group describe`
#[derive(Clone, Debug, Args)]
pub struct GroupOptions {
    /// The group's name
    pub name: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// The records of a partition for a share group.
#[derive(Debug, Serialize)]
struct Queue {
    topic: String,
    partition: i32,
    #[serde(flatten)]
    counts: QueueInfo,
}

#[derive(Debug, Serialize)]
struct Description {
    #[serde(flatten)]
    group: GroupState,
    members: Vec<GroupMember>,
    positions: Vec<GroupPosition>,
    /// Only a share group has these, and it has no committed offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    queues: Option<Vec<Queue>>,
}

/// `millrace group …`
pub fn run(command: &GroupCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        GroupCommand::List(connection) => list(connection, output),
        GroupCommand::Describe(options) => describe(options, output),
        GroupCommand::Seek(options) => change::seek(options, output),
        GroupCommand::Delete(options) => change::delete(options, output),
    }
}

fn list(connection: &KafkaConnection, output: &mut Output) -> Result<(), CliError> {
    connection.run(async |kafka| {
        let groups = groups(&kafka).await?;
        if connection.http.json {
            return output.json(&groups);
        }
        let rows = groups.into_iter().map(|group| vec![group.name, group.state, group.protocol]);
        output.table(&["group", "state", "protocol"], rows);
        Ok(())
    })
}

async fn groups(kafka: &Kafka) -> Result<Vec<GroupState>, ClientError> {
    read::list(kafka.client(), kafka.client().brokers()).await
}

fn describe(options: &GroupOptions, output: &mut Output) -> Result<(), CliError> {
    options.connection.run(async |kafka| {
        let group = groups(&kafka).await?.into_iter().find(|group| group.name == options.name);
        let group = group.ok_or_else(|| {
            CliError::not_found(format!("there is no group {}", options.name))
                .next("list groups with `millrace group list`")
        })?;
        let description = kafka.client().retry(&kafka.retry(), || description(kafka.client(), group.clone())).await?;
        if options.connection.http.json {
            return output.json(&description);
        }
        show(description, output);
        Ok(())
    })
}

async fn description(client: &Client, group: GroupState) -> Result<Description, ClientError> {
    let members = read::members(client, &group).await?;
    let (mut positions, error) = read::committed_offsets(client, &group, &members).await?;
    error.map_or(Ok(()), Err)?;
    if group.is_share() {
        let queue = |it: GroupPosition| Queue {
            topic: it.topic,
            partition: it.partition,
            counts: it.queue.unwrap_or_default(),
        };
        let queues = Some(positions.into_iter().map(queue).collect());
        return Ok(Description { group, members, positions: Vec::new(), queues });
    }
    let partitions: Vec<_> = positions.iter().map(|it| named(&it.topic, it.partition)).collect();
    read::add_ends(client, &mut positions, &partitions, Duration::MAX).await?;
    Ok(Description { group, members, positions, queues: None })
}

fn show(description: Description, output: &mut Output) {
    let Description { group, members, positions, queues } = description;
    let name = output.paint(Paint::Bold, printable(&group.name));
    output.line(format!(
        "{name}  {}, protocol {}, {}\n",
        group.state,
        group.protocol,
        counted(members.len(), "member")
    ));
    if let Some(queues) = queues {
        let rows = queues.into_iter().map(|Queue { topic, partition, counts: one }| {
            let counts = [one.available, one.in_flight, one.waiting, one.dead].map(|count| count.to_string());
            let oldest = cell(one.oldest_ms.map(|ms| format!("{:.1} s", ms as f64 / 1000.0)));
            [topic, partition.to_string(), cell(one.start_offset)].into_iter().chain(counts).chain([oldest]).collect()
        });
        return output
            .table(&["topic", "partition", "start", "available", "in flight", "waiting", "dead", "oldest"], rows);
    }
    let rows = positions.into_iter().map(|one| {
        let (committed, end) = (cell(one.committed_offset), cell(one.end_offset));
        vec![one.topic, one.partition.to_string(), committed, end, cell(one.lag), cell(one.client)]
    });
    output.table(&["topic", "partition", "committed", "end", "lag", "client"], rows);
}
