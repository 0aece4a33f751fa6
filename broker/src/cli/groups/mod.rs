//! `millrace group`: groups of all kinds, their members and their lag.

mod members;

use super::client::KafkaConnection;
use super::error::CliError;
use super::kafka::{Kafka, LATEST, check};
use super::output::{Output, Paint, cell, counted, printable};
use clap::{Args, Subcommand};
use members::Member;
use millrace_client::ClientError;
use millrace_protocol::messages::ListGroupsRequest;
use millrace_protocol::messages::list_groups_response::ListedGroup;
use millrace_protocol::queues::QueueCounts;
use serde::Serialize;
use std::collections::BTreeMap;

/// `millrace group …`
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups, share groups and streams groups.
    List(KafkaConnection),
    /// Show a group's committed offsets, its lag and its members, or the records of a share group by their state.
    Describe(GroupOptions),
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

#[derive(Debug, Serialize)]
struct Group {
    name: String,
    state: String,
    /// `classic`, `consumer` for the protocol of KIP-848, `share` or `streams`.
    protocol: String,
}

/// The position of a group in a partition.
#[derive(Debug, Default, Serialize)]
struct Position {
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
    end_offset: i64,
    /// The number of offsets between the committed offset and the end. It includes offsets of records that plugins
    /// dropped.
    lag: Option<i64>,
    /// The client id of the member to which the partition is assigned.
    client: Option<String>,
}

/// The records of a partition for a share group.
#[derive(Debug, Serialize)]
struct Queue {
    topic: String,
    partition: i32,
    /// All records before it are done with.
    start_offset: Option<i64>,
    available: i64,
    in_flight: i64,
    waiting: i64,
    dead: i64,
    /// The age of the first record that is available or in flight.
    oldest_ms: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Description {
    #[serde(flatten)]
    group: Group,
    members: Vec<Member>,
    positions: Vec<Position>,
    /// Only a share group has these, and it has no positions.
    #[serde(skip_serializing_if = "Option::is_none")]
    queues: Option<Vec<Queue>>,
}

/// `millrace group …`
pub fn run(command: &GroupCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        GroupCommand::List(connection) => list(connection, output),
        GroupCommand::Describe(options) => describe(options, output),
    }
}

fn list(connection: &KafkaConnection, output: &mut Output) -> Result<(), CliError> {
    connection.run(async |mut kafka| {
        let groups = groups(&mut kafka).await?;
        if connection.http.json {
            return output.json(&groups);
        }
        let rows = groups.into_iter().map(|group| vec![group.name, group.state, group.protocol]);
        output.table(&["group", "state", "protocol"], rows);
        Ok(())
    })
}

async fn groups(kafka: &mut Kafka) -> Result<Vec<Group>, ClientError> {
    // Each broker lists the groups that it coordinates.
    let answers = kafka.ask_all(&ListGroupsRequest::default()).await?;
    answers.iter().try_for_each(|answer| check(answer.error_code, None))?;
    let group = |group: ListedGroup| Group {
        name: group.group_id.to_string(),
        state: group.group_state.to_string(),
        protocol: group.group_type.to_string(),
    };
    let mut groups: Vec<Group> = answers.into_iter().flat_map(|answer| answer.groups).map(group).collect();
    groups.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(groups)
}

fn describe(options: &GroupOptions, output: &mut Output) -> Result<(), CliError> {
    options.connection.run(async |mut kafka| {
        let group = groups(&mut kafka).await?.into_iter().find(|group| group.name == options.name);
        let group = group.ok_or_else(|| {
            CliError::new(format!("there is no group {}", options.name)).next("list groups with `millrace group list`")
        })?;
        let (kafka, name, protocol) = (&mut kafka, &options.name, group.protocol.to_ascii_lowercase());
        let members = members::of(kafka, name, &protocol).await?;
        let description = match protocol.as_str() {
            "share" => Description { group, members, positions: Vec::new(), queues: Some(queues(kafka, name).await?) },
            _ => Description { positions: positions(kafka, name, &members).await?, group, members, queues: None },
        };
        if options.connection.http.json {
            return output.json(&description);
        }
        show(description, output);
        Ok(())
    })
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
        let rows = queues.into_iter().map(|one| {
            let counts = [one.available, one.in_flight, one.waiting, one.dead].map(|count| count.to_string());
            let oldest = cell(one.oldest_ms.map(|ms| format!("{:.1} s", ms as f64 / 1000.0)));
            [one.topic, one.partition.to_string(), cell(one.start_offset)]
                .into_iter()
                .chain(counts)
                .chain([oldest])
                .collect()
        });
        return output
            .table(&["topic", "partition", "start", "available", "in flight", "waiting", "dead", "oldest"], rows);
    }
    let rows = positions.into_iter().map(|one| {
        let (committed, end) = (cell(one.committed_offset), one.end_offset.to_string());
        vec![one.topic, one.partition.to_string(), committed, end, cell(one.lag), cell(one.client)]
    });
    output.table(&["topic", "partition", "committed", "end", "lag", "client"], rows);
}

async fn queues(kafka: &mut Kafka, group: &str) -> Result<Vec<Queue>, ClientError> {
    let queue = |((topic, partition), counts)| {
        let QueueCounts { start_offset, available, in_flight, waiting, dead, oldest_ms } = counts;
        let [start_offset, oldest_ms] = [start_offset, oldest_ms].map(|number| Some(number).filter(|it| *it >= 0));
        Queue { topic, partition, start_offset, available, in_flight, waiting, dead, oldest_ms }
    };
    Ok(kafka.queue_counts(group).await?.into_iter().map(queue).collect())
}

/// Returns a position for each partition with a committed offset or an assigned member.
async fn positions(kafka: &mut Kafka, group: &str, members: &[Member]) -> Result<Vec<Position>, ClientError> {
    let mut positions: BTreeMap<(String, i32), Position> = BTreeMap::new();
    for ((topic, partition), offset) in kafka.committed(group).await? {
        let position = positions.entry((topic, partition)).or_default();
        position.committed_offset = Some(offset.get());
    }
    for member in members {
        for partition in &member.partitions {
            positions.entry(partition.clone()).or_default().client = Some(member.client.clone());
        }
    }
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in positions.keys() {
        topics.entry(topic.clone()).or_default().push(*partition);
    }
    for (topic, indexes) in topics {
        for (partition, end) in kafka.offsets_at(&topic, &indexes, LATEST).await? {
            if let Some(position) = positions.get_mut(&(topic.clone(), partition)) {
                position.end_offset = end.get();
                position.lag = position.committed_offset.map(|committed| (end.get() - committed).max(0));
            }
        }
    }
    let named = |((topic, partition), position)| Position { topic, partition, ..position };
    Ok(positions.into_iter().map(named).collect())
}
