//! `millrace group`: consumer groups, their members and their lag.

use super::client::KafkaConnection;
use super::error::CliError;
use super::kafka::{Kafka, LATEST, check};
use super::output::{Output, Paint, cell, counted, printable};
use clap::{Args, Subcommand};
use millrace_client::{ClientError, group_id};
use millrace_coordinator::group::consumer_protocol::Assignment;
use millrace_protocol::messages::list_groups_response::ListedGroup;
use millrace_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    ListGroupsRequest,
};
use serde::Serialize;
use std::collections::BTreeMap;

/// `millrace group …`
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups.
    List(KafkaConnection),
    /// Show a group's committed offsets, its lag and its members.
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
    /// `classic`, or `consumer` for the protocol of KIP-848.
    protocol: String,
}

#[derive(Debug, Serialize)]
struct Member {
    id: String,
    client: String,
    host: String,
    /// The assigned partitions.
    partitions: Vec<(String, i32)>,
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

#[derive(Debug, Serialize)]
struct Description {
    #[serde(flatten)]
    group: Group,
    members: Vec<Member>,
    positions: Vec<Position>,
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
        let members = if group.protocol.eq_ignore_ascii_case("consumer") {
            consumer_members(&mut kafka, &options.name).await?
        } else {
            classic_members(&mut kafka, &options.name).await?
        };
        let positions = positions(&mut kafka, &options.name, &members).await?;
        let description = Description { group, members, positions };
        if options.connection.http.json {
            return output.json(&description);
        }
        show(description, output);
        Ok(())
    })
}

fn show(description: Description, output: &mut Output) {
    let Description { group, members, positions } = description;
    let name = output.paint(Paint::Bold, printable(&group.name));
    output.line(format!(
        "{name}  {}, protocol {}, {}\n",
        group.state,
        group.protocol,
        counted(members.len(), "member")
    ));
    let rows = positions.into_iter().map(|one| {
        let (committed, end) = (cell(one.committed_offset), one.end_offset.to_string());
        vec![one.topic, one.partition.to_string(), committed, end, cell(one.lag), cell(one.client)]
    });
    output.table(&["topic", "partition", "committed", "end", "lag", "client"], rows);
}

async fn classic_members(kafka: &mut Kafka, group: &str) -> Result<Vec<Member>, ClientError> {
    let request = DescribeGroupsRequest::default().with_groups(vec![group_id(group)]);
    let mut members = Vec::new();
    let checked = |answer: &DescribeGroupsResponse| {
        answer.groups.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
    };
    for group in kafka.ask_coordinator(group, &request, checked).await?.groups {
        members.extend(group.members.into_iter().map(|member| {
            let assigned = Assignment::read(&member.member_assignment).unwrap_or_default().partitions;
            let each = |(topic, partitions): (String, Vec<i32>)| {
                partitions.into_iter().map(move |partition| (topic.clone(), partition))
            };
            Member {
                id: member.member_id.to_string(),
                client: member.client_id.to_string(),
                host: member.client_host.to_string(),
                partitions: assigned.into_iter().flat_map(each).collect(),
            }
        }));
    }
    Ok(members)
}

async fn consumer_members(kafka: &mut Kafka, group: &str) -> Result<Vec<Member>, ClientError> {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(group)]);
    let mut members = Vec::new();
    let checked = |answer: &ConsumerGroupDescribeResponse| {
        answer.groups.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
    };
    for group in kafka.ask_coordinator(group, &request, checked).await?.groups {
        members.extend(group.members.into_iter().map(|member| {
            let assigned = member.assignment.topic_partitions.iter();
            let partitions = assigned
                .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_name.to_string(), *partition)));
            Member {
                id: member.member_id.to_string(),
                client: member.client_id.to_string(),
                host: member.client_host.to_string(),
                partitions: partitions.collect(),
            }
        }));
    }
    Ok(members)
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
