//! `millrace transaction`: the transactions of producers, and the notes of other commands about open ones.

use clap::{Args, Subcommand};
use itertools::Itertools as _;
use millrace_api::{AbortAnswer, AbortRequest, OpenTransaction, TransactionInfo};
use millrace_cli_base::client::{Client, Connection, KafkaConnection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{Kafka, named};
use millrace_cli_base::output::{MOST_LISTED, Output, Paint, cell, counted, printable};
use millrace_client::OffsetSpec;
use millrace_config::client::path_segment;
use millrace_config::units::show_age;
use millrace_metadata::is_plugin_transaction;
use millrace_model::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The time for which `consume --follow` must stand at an offset before it looks for a transaction.
pub(crate) const STANDSTILL: Duration = Duration::from_secs(5);

/// `millrace transaction …`
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// List the unfinished transactions, the oldest first.
    List(Connection),
    /// Show the state, the client and the partitions of a transaction.
    Describe(DescribeOptions),
    /// Abort an open transaction, so that consumers get the records after it. Its producer is fenced.
    #[command(after_help = "\
Examples:
  millrace transaction abort packer-7 --dry-run      show the transaction, and change nothing
  millrace transaction abort --producer-id 4711      abort a transaction that the list calls Hanging")]
    Abort(AbortOptions),
}

/// `millrace transaction describe`
#[derive(Clone, Debug, Args)]
pub struct DescribeOptions {
    /// The transactional id
    pub id: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace transaction abort`
#[derive(Clone, Debug, Args)]
pub struct AbortOptions {
    /// The transactional id
    #[arg(required_unless_present = "producer_id")]
    pub id: Option<String>,
    /// The producer id of a hanging transaction, which has no transactional id
    #[arg(long, value_name = "N", conflicts_with = "id")]
    pub producer_id: Option<i64>,
    /// Show the transaction, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: Connection,
}

/// `millrace transaction …`
pub fn run(command: &TransactionCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        TransactionCommand::List(connection) => list(connection, output),
        TransactionCommand::Describe(DescribeOptions { id, connection }) => {
            let transaction: TransactionInfo =
                Client::new(connection)?.get(&format!("/v1/transactions/{}", path_segment(id)))?;
            if connection.json {
                return output.json(&transaction);
            }
            show(&transaction, output);
            Ok(())
        }
        TransactionCommand::Abort(options) => abort(options, output),
    }
}

fn list(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let all: Vec<TransactionInfo> = Client::new(connection)?.get("/v1/transactions")?;
    if connection.json {
        return output.json(&all);
    }
    let rows = all.into_iter().map(|it| {
        let topics = it.partitions.iter().map(|it| it.topic.as_str()).sorted().dedup().join(", ");
        vec![cell(it.id), it.producer_id.to_string(), it.state, cell(it.age_ms.map(show_age)), cell(it.client), topics]
    });
    output.table(&["transaction", "producer", "state", "age", "client", "topics"], rows);
    Ok(())
}

fn abort(options: &AbortOptions, output: &mut Output) -> Result<(), CliError> {
    let path = match (&options.id, options.producer_id) {
        (Some(id), _) => format!("/v1/transactions/{}/abort", path_segment(id)),
        (None, Some(producer)) => format!("/v1/producers/{producer}/abort"),
        (None, None) => return Err(CliError::new("give a transactional id, or --producer-id")),
    };
    let answer: AbortAnswer =
        Client::new(&options.connection)?.post(&path, &AbortRequest { dry_run: options.dry_run, expect: None })?;
    if options.connection.json {
        return output.json(&answer);
    }
    show(&answer.transaction, output);
    output.line(match answer.applied {
        true => "\naborted the transaction; consumers with read_committed do not get its records",
        false => "\nthe transaction would be aborted; this was a dry run, and nothing has changed",
    });
    Ok(())
}

fn show(transaction: &TransactionInfo, output: &mut Output) {
    let TransactionInfo { id, producer_id, producer_epoch, state, age_ms, timeout_ms, client, partitions, .. } =
        transaction;
    let name = output.paint(Paint::Bold, printable(id.as_deref().unwrap_or("without an id")));
    output.line(format!("{name}  {}, producer {producer_id}, epoch {producer_epoch}", printable(state)));
    let (age, timeout) = (cell(age_ms.map(show_age)), cell(timeout_ms.map(|ms| show_age(ms.into()))));
    output.line(format!("  age {age}, timeout {timeout}"));
    if let Some(client) = client {
        output.line(printable(&format!("  client {client}, {}", client.principal)));
    }
    if !partitions.is_empty() {
        output.line("");
        let rows = partitions.iter().map(|it| vec![it.topic.clone(), it.partition.to_string(), cell(it.first_offset)]);
        output.table(&["topic", "partition", "first offset"], rows);
    }
}

/// Returns the open transactions of a topic, or `None` without an HTTP port that has the route.
pub(crate) fn of_topic(connection: &KafkaConnection, topic: &str) -> Option<Vec<OpenTransaction>> {
    if connection.is_only_kafka().unwrap_or(true) {
        return None;
    }
    let path = format!("/v1/topics/{}/transactions", path_segment(topic));
    Client::new(&connection.http).and_then(|client| client.get(&path)).ok()
}

/// Returns true for the short transactions in which plugins and connectors write all the time.
pub(crate) fn is_routine(open: &OpenTransaction) -> bool {
    let is_young = open.age_ms.is_some_and(|ms| Duration::from_millis(ms.unsigned_abs()) < STANDSTILL);
    is_young && open.id.as_deref().is_some_and(is_plugin_transaction)
}

/// Writes a note for each open transaction.
pub fn note(open: &[OpenTransaction], output: &mut Output) {
    for transaction in open.iter().take(MOST_LISTED) {
        output.note(format!("note: {}", printable(&transaction.to_string())));
    }
    if open.len() > MOST_LISTED {
        output.note(format!(
            "note: transactions also hold back {}",
            counted(open.len() - MOST_LISTED, "other partition")
        ));
    }
}

/// Tells the user of `consume` about the open transactions at which it has stopped, each once.
#[derive(Debug)]
pub(crate) struct HoldNotes {
    /// The partitions and the first offsets of the transactions that were named.
    named: BTreeSet<(i32, i64)>,
    /// The offsets of the consumer at the last check, and the time of that.
    last: (BTreeMap<i32, Offset>, Instant),
}

impl HoldNotes {
    pub(crate) fn new() -> Self {
        Self { named: BTreeSet::new(), last: (BTreeMap::new(), Instant::now()) }
    }

    /// Returns the offsets that have not moved for [`STANDSTILL`], at most once in that time.
    pub(crate) fn standing(&mut self, offsets: &BTreeMap<i32, Offset>) -> BTreeMap<i32, Offset> {
        if self.last.1.elapsed() < STANDSTILL {
            return BTreeMap::new();
        }
        let (mut before, _) = std::mem::replace(&mut self.last, (offsets.clone(), Instant::now()));
        before.retain(|partition, offset| offsets.get(partition) == Some(&*offset));
        before
    }

    /// Writes a note for each of these offsets at which an open transaction begins. Errors are ignored, because the records matter more.
    pub(crate) async fn check(
        &mut self,
        (kafka, connection): (&Kafka, &KafkaConnection),
        topic: &str,
        offsets: &BTreeMap<i32, Offset>,
        output: &mut Output,
    ) {
        let ends = |spec| kafka.client().offsets_of(offsets.keys().map(|it| named(topic, *it)).collect(), spec);
        // In this order, the last stable offset is lower only if a transaction is open.
        let Ok(high) = ends(OffsetSpec::HighWatermark).await else { return };
        let Ok(stable) = ends(OffsetSpec::LastStable).await else { return };
        let mut held = Vec::new();
        for (index, first) in stable {
            let (partition, first_offset) = (index.get(), first.get());
            let is_held = offsets.get(&partition) == Some(&first) && high.get(&index) > Some(&first);
            if is_held && self.named.insert((partition, first_offset)) {
                held.push(OpenTransaction { topic: topic.to_owned(), partition, first_offset, ..Default::default() });
            }
        }
        if !held.is_empty()
            && let Some(mut known) = of_topic(connection, topic)
        {
            let is_held = |open: &OpenTransaction| {
                held.iter().any(|it| it.partition == open.partition && open.first_offset <= it.first_offset)
            };
            known.retain(|open| is_held(open) && !is_routine(open));
            held = known;
        }
        if !held.is_empty() {
            note(&held, output);
            output.note("note: --uncommitted also prints the records of open transactions, and those after them");
        }
    }
}
