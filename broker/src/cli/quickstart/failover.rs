//! `millrace quickstart --nodes 3`: kills the leader of a partition while a client produces.

use super::nodes::Nodes;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{Kafka, LATEST, TIMEOUT_MS, check};
use millrace_cli_base::output::{Output, Paint, joined};
use millrace_cli_topics::produce::batch;
use millrace_client::{ClientError, topic_name};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Clock, Offset, SystemClock};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::CreateTopicsRequest;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The topic to which the client produces.
const TOPIC: &str = "orders";
/// The only partition of the topic.
const PARTITION: i32 = 0;
/// The number of orders sent before the leader is killed, and again after that.
const ORDERS: u32 = 200;
/// The time limit for the start of the cluster, and for a restarted node to catch up.
const PATIENCE: Duration = Duration::from_secs(60);
/// The time between two checks.
const PAUSE: Duration = Duration::from_millis(50);

/// Kills the leader of a partition while a client sends orders, and prints how long the client waited. The nodes have
/// just been started.
///
/// # Errors
/// Fails if the cluster does not work as expected.
pub async fn show(nodes: &mut Nodes, output: &mut Output) -> Result<(), CliError> {
    let mut client = connect(nodes).await?;
    output.heading("Three nodes form a cluster");
    for node in nodes.iter() {
        output.line(format!("  node {}   {}   process {}", node.id, node.kafka, node.pid().unwrap_or_default()));
    }
    create(&mut client).await?;
    let first = end(&mut client).await?;
    let (leader, followers) = replicas(&mut client).await?;
    output.heading("Each node has a copy of the topic");
    output.line(format!("  {TOPIC}: node {leader} is the leader, and the nodes {followers} replicate it"));

    output.heading("A client sends orders and waits for each acknowledgement");
    let slowest = send(&mut client, 0..ORDERS).await?;
    output.line(format!("  {ORDERS} orders are stored on all nodes, the slowest took {} ms", slowest.as_millis()));

    let pid = nodes.kill(leader)?;
    output.heading(&format!("kill -9 {pid} ends node {leader} while the client goes on"));
    let slowest = send(&mut client, ORDERS..2 * ORDERS).await?;
    let (next, _) = replicas(&mut client).await?;
    let waited = output.paint(Paint::Green, format!("waited {} ms", slowest.as_millis()));
    output.line(format!("  node {next} took over: the client {waited} and then sent {ORDERS} more orders"));

    let stored = read(&mut client, first).await?;
    let acknowledged: Vec<_> = (0..2 * ORDERS).map(order).collect();
    if stored != acknowledged {
        let (sent, found) = (acknowledged.len(), stored.len());
        return Err(CliError::new(format!(
            "{TOPIC} must contain exactly the {sent} acknowledged orders, but has {found} records"
        )));
    }
    output.line(format!(
        "  {} orders are in the topic, each once and in the order in which they were sent",
        stored.len()
    ));

    let started = Instant::now();
    nodes.start()?;
    wait_until_complete(nodes, &mut client).await?;
    output.heading(&format!("Node {leader} starts again"));
    output.line(format!("  after {} ms it is in sync again", started.elapsed().as_millis()));
    invite(nodes, output);
    Ok(())
}

/// Waits until the cluster is formed.
async fn connect(nodes: &mut Nodes) -> Result<Kafka, CliError> {
    let until = Instant::now() + PATIENCE;
    let address = nodes.iter().next().map(|node| node.kafka.clone()).unwrap_or_default();
    loop {
        nodes.check()?;
        match Kafka::connect(&address).await {
            Ok(client) if client.broker_count() == nodes.iter().count() => return Ok(client),
            Err(error) if Instant::now() >= until => return Err(error.into()),
            _ if Instant::now() >= until => return Err(CliError::new("the nodes have not formed a cluster in time")),
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Creates the topic if it does not exist.
async fn create(client: &mut Kafka) -> Result<(), ClientError> {
    let topic =
        CreatableTopic::default().with_name(topic_name(TOPIC)).with_num_partitions(1).with_replication_factor(3);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let created = client.ask(&request).await?.topics;
    let mut failed = created.iter().filter(|topic| topic.error_code != ErrorCode::TopicAlreadyExists.code());
    failed.try_for_each(|topic| check(topic.error_code, topic.error_message.as_ref()))
}

async fn end(client: &mut Kafka) -> Result<Offset, ClientError> {
    let ends = client.offsets_at(TOPIC, &[PARTITION], LATEST).await?;
    Ok(ends.get(&PARTITION).copied().unwrap_or(Offset::ZERO))
}

/// Returns the leader of the partition, and the other replicas as text.
async fn replicas(client: &mut Kafka) -> Result<(i32, String), CliError> {
    let partition = client.partitions(TOPIC).await?.into_iter().next();
    let partition = partition.ok_or_else(|| CliError::new(format!("{TOPIC} has no partition")))?;
    let leader = partition.leader_id.0;
    let others = partition.replica_nodes.iter().map(|node| node.0).filter(|node| *node != leader);
    Ok((leader, joined(others, " and ")))
}

fn order(number: u32) -> String {
    format!("{{\"order\":{number}}}")
}

/// Sends orders one after the other. Returns the longest time until an acknowledgement.
async fn send(client: &mut Kafka, numbers: std::ops::Range<u32>) -> Result<Duration, CliError> {
    let mut slowest = Duration::ZERO;
    for number in numbers {
        let value = order(number);
        let record = [(None, Some(value.as_bytes()))];
        let batch = batch(record, HeaderSource::None, SystemClock::default().now())?;
        let sent = Instant::now();
        client.produce(TOPIC, PARTITION, &batch).await?;
        slowest = slowest.max(sent.elapsed());
    }
    Ok(slowest)
}

/// Returns the values of all records from an offset on.
async fn read(client: &mut Kafka, from: Offset) -> Result<Vec<String>, CliError> {
    let end = end(client).await?;
    let mut next_offsets = BTreeMap::from([(PARTITION, from)]);
    let mut values = Vec::new();
    while next_offsets.get(&PARTITION) < Some(&end) {
        let records = client.fetch(TOPIC, &mut next_offsets).await?.into_iter();
        values.extend(records.map(|it| String::from_utf8_lossy(&it.value.unwrap_or_default()).into_owned()));
    }
    Ok(values)
}

/// Waits until all replicas of the topic are in sync.
async fn wait_until_complete(nodes: &mut Nodes, client: &mut Kafka) -> Result<(), CliError> {
    let until = Instant::now() + PATIENCE;
    loop {
        nodes.check()?;
        let partitions = client.partitions(TOPIC).await?;
        if partitions.iter().all(|partition| partition.isr_nodes.len() == partition.replica_nodes.len()) {
            return Ok(());
        }
        if Instant::now() >= until {
            return Err(CliError::new("the node that was started again does not catch up"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn invite(nodes: &Nodes, output: &mut Output) {
    let Some(node) = nodes.iter().next() else { return };
    let millrace = std::env::args().next().unwrap_or_else(|| "millrace".to_owned());
    let all: Vec<_> = nodes.iter().map(|node| node.kafka.as_str()).collect();
    output.heading("Try it yourself, in another terminal");
    output.line(format!("  {millrace} consume {TOPIC} --follow --broker {}", node.http));
    output.line(format!("  {millrace} topic describe {TOPIC} --broker {}", node.http));
    output.line(format!("  kcat -b {} -t {TOPIC} -C -o beginning -c 5", all.join(",")));
    output.line(format!("  kill -9 {}", node.pid().unwrap_or_default()));
    output.line(format!("  {millrace} serve --config {}", node.file.display()));
    super::show_console(nodes.iter().map(|node| format!("http://{}/ui", node.http)), output);
    output.line("\nCtrl-C stops the nodes. The records remain.");
}
