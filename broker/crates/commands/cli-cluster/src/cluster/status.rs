//! `millrace cluster status`: the nodes, and the partitions that are not completely replicated.

use clap::Args;
use millrace_api::VersionsAnswer;
use millrace_cli_base::client::{Client, KafkaConnection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::error::DIFFERS;
use millrace_cli_base::kafka::{Kafka, TIMEOUT_MS, check, named};
use millrace_cli_base::output::{MOST_LISTED, Output, Paint, cell, counted, joined, or_dash};
use millrace_cli_base::problems;
use millrace_client::{ClientError, OffsetSpec, PartitionRef, topic_name};
use millrace_cluster::VersionInfo;
use millrace_config::HostPort;
use millrace_config::units::show_bytes;
use millrace_model::{IntoOrdered as _, NodeId};
use millrace_problems::{Code, Problem};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use millrace_protocol::messages::describe_quorum_response::ReplicaState;
use millrace_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeLogDirsRequest, DescribeQuorumRequest, ListPartitionReassignmentsRequest,
    MetadataRequest,
};
use serde::Serialize;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The time for the details of a broker. With TLS and a login, they take about ten round trips.
const PATIENCE: Duration = Duration::from_secs(15);
/// The same for a fenced broker, which is probably down.
const FENCED_PATIENCE: Duration = Duration::from_secs(2);
/// The topic of the metadata log.
const METADATA_LOG: &str = "__cluster_metadata";
/// How long commands wait for the election of a controller.
const ELECTION: Duration = Duration::from_secs(5);
/// The time between two requests during an election.
const PAUSE: Duration = Duration::from_millis(500);
/// A node counts as down if it has not had all metadata for this time.
const SILENCE_MS: i64 = 1000;

/// `millrace cluster status`
#[derive(Clone, Debug, Args)]
pub struct StatusOptions {
    /// Exit with 3 if the cluster has a problem
    #[arg(long)]
    pub exit_code: bool,
    /// For a rolling restart: exit with 3 only if a voter is down, a directory is offline, or a partition has no leader or replicas that are not in sync
    #[arg(long, requires = "exit_code")]
    pub only_replicas: bool,
    /// How to reach the cluster.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// A node, and what it does in the cluster.
#[derive(Debug, Default, Serialize)]
pub(super) struct Node {
    pub id: i32,
    address: Option<String>,
    rack: Option<String>,
    /// `running`, `drained`, `fenced` (it is down or starting), `controller only`, or `silent` if such a node is down or behind.
    state: &'static str,
    /// `controller`, `voter` or `observer`.
    metadata: &'static str,
    /// The number of entries of the metadata log that it does not have yet. `None` if it is not known.
    metadata_lag: Option<i64>,
    pub replicas: usize,
    leaders: usize,
    version: Option<VersionInfo>,
    directories: Vec<Directory>,
}

impl Node {
    pub(super) fn votes(&self) -> bool {
        self.metadata != "observer"
    }

    /// Returns true for a voter that is down or starting. The controller has just answered.
    pub(super) fn is_missing_voter(&self) -> bool {
        self.metadata == "voter" && matches!(self.state, "fenced" | "silent")
    }
}

/// A data directory.
#[derive(Debug, Serialize)]
struct Directory {
    path: String,
    /// False if it has failed or is full.
    online: bool,
    replicas: usize,
    log_bytes: u64,
    free_bytes: Option<u64>,
}

/// A partition that is not as it should be.
#[derive(Debug, Serialize)]
pub(super) struct Degraded {
    pub topic: String,
    pub partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    pub in_sync_replicas: Vec<i32>,
    /// The offsets that each of the other replicas lacks, if it and the leader answer.
    lag: BTreeMap<i32, Option<i64>>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Status {
    cluster_id: String,
    metadata_version: Option<i16>,
    pub nodes: Vec<Node>,
    partitions: usize,
    /// Partitions that have no leader.
    offline: usize,
    /// Partitions with replicas that are not in sync.
    under_replicated: usize,
    /// Partitions that refuse producers with `acks=all`.
    under_min_isr: usize,
    /// Partitions whose replicas are being moved.
    moving: usize,
    pub degraded: Vec<Degraded>,
    /// The highest replication factor, and a topic that has it.
    #[serde(skip)]
    pub most_replicas: (usize, String),
    problems: Vec<Problem>,
}

pub(super) fn run(options: &StatusOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    // Kafka's protocol does not say which brokers are drained, nor their versions and problems. With `--kafka`, the HTTP port is not needed.
    let is_only_kafka = options.connection.is_only_kafka()?;
    let (brokers, versions, problems) = match is_only_kafka {
        true => (Vec::new(), None, Vec::new()),
        false => {
            let client = Client::new(&options.connection.http)?;
            let brokers = client.status()?.brokers;
            // Only the versions need DESCRIBE on the cluster.
            (brokers, client.get::<VersionsAnswer>("/v1/versions").ok(), problems::read(&client)?)
        }
    };
    let is_degraded = options.connection.run(async |mut kafka| {
        let mut status = Status { problems: problems.clone(), ..read_status(&mut kafka).await? };
        let is_drained = |id| brokers.iter().any(|broker| broker.id == id && broker.drained && !broker.fenced);
        status.nodes.iter_mut().filter(|node| is_drained(node.id)).for_each(|node| node.state = "drained");
        if let Some(mut versions) = versions {
            status.metadata_version = Some(versions.metadata_version);
            status
                .nodes
                .iter_mut()
                .for_each(|node| node.version = versions.nodes.remove(&NodeId::new(node.id)).flatten());
        }
        add_details(&mut kafka, &mut status).await;
        let lacks_voter = status.nodes.iter().any(Node::is_missing_voter);
        let lacks_directory = status.nodes.iter().flat_map(|it| &it.directories).any(|it| !it.online);
        if options.connection.http.json {
            output.json(&status)?;
        } else {
            show(&status, output);
        }
        Ok(lacks_voter || lacks_directory || !status.degraded.is_empty())
    });
    // The list also explains why the rest cannot be shown.
    if !options.connection.http.json {
        problems::show(&problems, output);
    }
    let is_degraded = is_degraded?;
    if is_only_kafka && !options.only_replicas {
        output.note("note: with --kafka, the list of problems is not read; name the HTTP port with --broker instead");
    }
    // Scripts wait for the code 0 between restarts, also in a cluster that has never had authentication.
    let has_problems = problems.iter().any(|problem| problem.code != Code::Unauthenticated.name());
    let needs_a_person = is_degraded || (has_problems && !options.only_replicas);
    Ok(if needs_a_person && options.exit_code { ExitCode::from(DIFFERS) } else { ExitCode::SUCCESS })
}

pub(super) async fn read_status(kafka: &mut Kafka) -> Result<Status, CliError> {
    let cluster =
        kafka.ask(&DescribeClusterRequest::default().with_endpoint_type(1).with_include_fenced_brokers(true)).await?;
    check(cluster.error_code, cluster.error_message.as_ref())?;
    let (controller, members) = quorum(kafka).await?;
    let mut nodes: BTreeMap<i32, Node> = BTreeMap::new();
    let end = members.iter().map(|(member, _)| member.log_end_offset).max().unwrap_or(-1);
    let now = members.iter().map(|(member, _)| member.last_caught_up_timestamp).max().unwrap_or(0);
    for (member, votes) in &members {
        let id = member.replica_id.0;
        let metadata = match votes {
            _ if id == controller => "controller",
            true => "voter",
            false => "observer",
        };
        let metadata_lag = (member.log_end_offset >= 0).then(|| end - member.log_end_offset);
        let state = if now - member.last_caught_up_timestamp > SILENCE_MS { "silent" } else { "controller only" };
        let node = Node { id, state, metadata, metadata_lag, ..Node::default() };
        nodes.insert(id, node);
    }
    for broker in cluster.brokers {
        let Some(node) = nodes.get_mut(&broker.broker_id.0) else { continue };
        node.address = Some(HostPort::new(&broker.host, broker.port).to_string());
        node.rack = broker.rack.map(|rack| rack.to_string());
        node.state = if broker.is_fenced { "fenced" } else { "running" };
    }
    let metadata = kafka.ask(&MetadataRequest::default().with_topics(None)).await?;
    let moving = moving(kafka).await?;
    let mut status = Status { cluster_id: cluster.cluster_id.to_string(), moving: moving.len(), ..Status::default() };
    for topic in metadata.topics {
        let topic_name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        for one in topic.partitions {
            let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
            let (replicas, in_sync_replicas) = (ids(&one.replica_nodes), ids(&one.isr_nodes));
            let leader = Some(one.leader_id.0).filter(|leader| *leader >= 0);
            for replica in &replicas {
                if let Some(node) = nodes.get_mut(replica) {
                    node.replicas += 1;
                    node.leaders += usize::from(leader == Some(*replica));
                }
            }
            status.partitions += 1;
            status.offline += usize::from(leader.is_none());
            // As in KIP-352, replicas that a move adds are not missing.
            let adding = moving.get(&(topic_name.clone(), one.partition_index)).copied().unwrap_or(0);
            let factor = replicas.len().saturating_sub(adding);
            if factor > status.most_replicas.0 {
                status.most_replicas = (factor, topic_name.clone());
            }
            let is_under_replicated = in_sync_replicas.len() < factor;
            status.under_replicated += usize::from(is_under_replicated);
            if leader.is_none() || is_under_replicated {
                let (topic, partition) = (topic_name.clone(), one.partition_index);
                status.degraded.push(Degraded {
                    topic,
                    partition,
                    leader,
                    replicas,
                    in_sync_replicas,
                    lag: BTreeMap::new(),
                });
            }
        }
    }
    status.nodes = nodes.into_values().collect();
    Ok(status)
}

/// Returns the controller and the members of the metadata group, each with whether it votes.
pub(super) async fn quorum(kafka: &mut Kafka) -> Result<(i32, Vec<(ReplicaState, bool)>), CliError> {
    let partition = PartitionData::default().with_partition_index(0);
    let topic = TopicData::default().with_topic_name(topic_name(METADATA_LOG)).with_partitions(vec![partition]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let began = Instant::now();
    let partition = loop {
        let answer = match kafka.ask(&request).await {
            // A node without a controller closes the connections of its clients now and then.
            Err(ClientError::NoResponse { .. }) => kafka.ask(&request).await?,
            answer => answer?,
        };
        check(answer.error_code, answer.error_message.as_ref())?;
        let partition = answer.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition
            .ok_or_else(|| ClientError::Incomplete { request: "DescribeQuorum", missing: METADATA_LOG.to_owned() })?;
        if ErrorCode::from_code(partition.error_code) != Some(ErrorCode::NotLeaderOrFollower) {
            break partition;
        }
        if began.elapsed() > ELECTION {
            return Err(CliError::new("the cluster has no controller")
                .next("a majority of the voters must run; `millrace status` lists them"));
        }
        tokio::time::sleep(PAUSE).await;
    };
    check(partition.error_code, partition.error_message.as_ref())?;
    let voters = partition.current_voters.into_iter().map(|member| (member, true));
    let members = voters.chain(partition.observers.into_iter().map(|member| (member, false)));
    Ok((partition.leader_id.0, members.collect()))
}

/// Returns the partitions that are moving, each with the number of replicas that its move adds.
async fn moving(kafka: &mut Kafka) -> Result<BTreeMap<(String, i32), usize>, ClientError> {
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topics(None);
    let answer = kafka.ask(&request).await?;
    check(answer.error_code, answer.error_message.as_ref())?;
    let partitions = answer.topics.into_iter().flat_map(|topic| {
        let name = topic.name.to_string();
        topic.partitions.into_iter().map(move |it| ((name.clone(), it.partition_index), it.adding_replicas.len()))
    });
    Ok(partitions.into_map())
}

/// The log end offsets of one broker by topic and partition.
type Ends = BTreeMap<(String, i32), i64>;

/// Adds the directories of the nodes, and the lag and the `min.insync.replicas` of degraded partitions.
/// They are missing for a broker that does not answer.
async fn add_details(kafka: &mut Kafka, status: &mut Status) {
    let degraded: Vec<_> = status.degraded.iter().map(|one| named(&one.topic, one.partition)).collect();
    let mut ends = BTreeMap::new();
    for node in &mut status.nodes {
        let limit = if node.state == "fenced" { FENCED_PATIENCE } else { PATIENCE };
        ends.insert(node.id, tokio::time::timeout(limit, ask(kafka, node, &degraded)).await.ok().flatten());
    }
    let mut least = BTreeMap::new();
    for one in &mut status.degraded {
        let end = |node: &i32| ends.get(node)?.as_ref()?.get(&(one.topic.clone(), one.partition)).copied();
        let behind = one.replicas.iter().filter(|node| !one.in_sync_replicas.contains(node));
        let lag = |node| Some((end(&one.leader?)? - end(node)?).max(0));
        one.lag = behind.map(|node| (*node, lag(node))).into_map();
        if !least.contains_key(&one.topic) {
            least.insert(one.topic.clone(), kafka.topic_config(&one.topic, "min.insync.replicas").await.unwrap_or(1));
        }
        let is_short =
            least.get(&one.topic).is_some_and(|least| one.in_sync_replicas.len() < one.replicas.len().min(*least));
        status.under_min_isr += usize::from(is_short || one.leader.is_none());
    }
}

async fn ask(kafka: &Kafka, node: &mut Node, partitions: &[PartitionRef]) -> Option<Ends> {
    let (client, broker) = kafka.broker(node.id, node.address.as_ref()?);
    for dir in client.ask(broker, &DescribeLogDirsRequest::default().with_topics(None)).await.ok()?.results {
        let logs = || dir.topics.iter().flat_map(|topic| &topic.partitions);
        node.directories.push(Directory {
            path: dir.log_dir.to_string(),
            online: dir.error_code == 0,
            replicas: logs().filter(|log| !log.is_future_key).count(),
            log_bytes: logs().map(|log| log.partition_size.unsigned_abs()).sum(),
            free_bytes: dir.usable_bytes.try_into().ok(),
        });
    }
    let ends = client.list_offsets(broker, partitions, OffsetSpec::LogEnd).await.ok()?;
    let ends = partitions.iter().zip(ends);
    Some(ends.filter_map(|(it, end)| Some(((it.topic.to_string(), it.index.get()), end.ok()?.get()))).into_map())
}

fn show(status: &Status, output: &mut Output) {
    let version = status.metadata_version.map(|level| format!(", metadata version {level}")).unwrap_or_default();
    let problems = problems::count(&status.problems, output).map(|count| format!(": {count}")).unwrap_or_default();
    output.line(format!("cluster {}{version}{problems}", output.paint(Paint::Bold, &status.cluster_id)));
    let counts = [
        (status.offline, "without a leader", Paint::Red),
        (status.under_min_isr, "below min.insync.replicas", Paint::Red),
        (status.under_replicated, "under-replicated", Paint::Yellow),
        (status.moving, "moving", Paint::Yellow),
    ];
    let counts = counts.into_iter().filter(|(count, ..)| *count > 0);
    let counts: Vec<_> = counts.map(|(count, what, paint)| output.paint(paint, format!("{count} {what}"))).collect();
    let counts = if counts.is_empty() { output.paint(Paint::Green, "all in sync") } else { counts.join(", ") };
    output.line(format!("{}: {counts}\n", counted(status.partitions, "partition")));
    let rows = status.nodes.iter().map(|node| {
        let (id, lag) = (node.id.to_string(), cell(node.metadata_lag));
        let (address, rack) = (cell(node.address.as_ref()), cell(node.rack.as_ref()));
        let (state, metadata) = (node.state.to_owned(), node.metadata.to_owned());
        let version = cell(node.version.as_ref().and_then(|version| version.release.as_ref()));
        vec![id, address, rack, version, state, metadata, lag, node.leaders.to_string(), node.replicas.to_string()]
    });
    let head = ["node", "address", "rack", "version", "state", "metadata", "metadata lag", "leaders", "replicas"];
    output.table(&head, rows);
    output.line("");
    let directories = status.nodes.iter().flat_map(|node| node.directories.iter().map(|dir| (node.id, dir)));
    let rows = directories.map(|(node, dir)| {
        let state = if dir.online { "online" } else { "offline: see the log" };
        let (logs, free) = (show_bytes(dir.log_bytes), cell(dir.free_bytes.map(show_bytes)));
        vec![node.to_string(), dir.path.clone(), state.to_owned(), dir.replicas.to_string(), logs, free]
    });
    output.table(&["node", "data directory", "state", "replicas", "logs", "free"], rows);
    if !status.degraded.is_empty() {
        output.line("");
        let rows = status.degraded.iter().take(MOST_LISTED).map(|one| {
            let name = format!("{}/{}", one.topic, one.partition);
            let lag = one.lag.iter().filter_map(|(node, lag)| Some(format!("{} on {node}", (*lag)?)));
            let lag = or_dash(joined(lag, ", "));
            vec![name, cell(one.leader), joined(&one.replicas, ","), joined(&one.in_sync_replicas, ","), lag]
        });
        output.table(&["partition", "leader", "replicas", "in sync", "lag"], rows);
        if let Some(more @ 1..) = status.degraded.len().checked_sub(MOST_LISTED) {
            output.line(format!("and {more} more"));
        }
    }
}
