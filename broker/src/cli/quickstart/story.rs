//! Produces the quickstart's records and shows the work of its plugins: one refused batch, and some records as sent and
//! as stored.

use super::data::{self, TOPIC};
use indicatif::{ProgressBar, ProgressStyle};
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{Kafka, LATEST, Record};
use millrace_cli_base::output::{Output, Paint};
use millrace_cli_topics::produce::batch;
use millrace_client::{ClientError, ErrorResponse};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, Clock, IntoOrdered as _, Offset, SystemClock, Timestamp};
use millrace_protocol::ErrorCode;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

/// The number of partitions in the topic file.
const PARTITIONS: i32 = 3;
/// The number of records in one batch.
const BATCH: usize = 250;
/// A record that is not a flight: it has no origin and no destination.
const BAD: &str = r#"{"carrier":"UA","flight":"none"}"#;
/// The number of stored flights that are shown.
const SAMPLES: usize = 3;

/// A record that was sent, with the partition and offset it gets if it is stored.
#[derive(Clone, Debug)]
struct Sent<'a> {
    line: &'a str,
    partition: i32,
    offset: Offset,
}

/// Produces the records, reads them back and shows some of them, unless the topic has those of an earlier start.
///
/// # Errors
/// Fails if the broker does not work as expected.
pub async fn run(kafka: SocketAddr, output: &mut Output) -> Result<(), CliError> {
    let mut client = Kafka::connect(&kafka.to_string()).await?;
    let records: i64 = ends(&mut client).await?.values().map(|end| end.get()).sum();
    if records > 0 {
        output.line(format!("the topic {TOPIC} already has {records} offsets, so no records were produced"));
        return Ok(());
    }
    let lines = data::lines()?;
    let lines: Vec<&str> = lines.lines().collect();
    let now = SystemClock::default().now();
    refuse(&mut client, &lines, now, output).await?;
    let sent = send(&mut client, &lines, now, output).await?;
    let stored = read(&mut client).await?;
    show(&sent, &stored, output);
    Ok(())
}

/// Returns the end offset of each partition.
async fn ends(client: &mut Kafka) -> Result<BTreeMap<i32, Offset>, ClientError> {
    client.offsets_at(TOPIC, &(0..PARTITIONS).collect::<Vec<_>>(), LATEST).await
}

/// Produces a batch with one invalid record. The broker refuses the batch and reports the record with the reason.
async fn refuse(client: &mut Kafka, lines: &[&str], now: Timestamp, output: &mut Output) -> Result<(), CliError> {
    let mut records: Vec<&str> = lines.iter().take(2).copied().collect();
    records.push(BAD);
    match client.produce(TOPIC, 0, &keyed(&records, now)?).await {
        Err(ClientError::Refused { response: refused, .. }) => {
            output.heading("A batch with an invalid record");
            output.line(format!("  sent     {BAD} as record {} (counted from 0)", records.len() - 1));
            show_refusal(&refused, output);
            Ok(())
        }
        Err(error) => Err(error.into()),
        Ok(offset) => Err(CliError::new(format!("an invalid record was stored at offset {offset}"))
            .next("the topic flights does not have the plugins of its file: run `millrace apply examples/quickstart`")),
    }
}

fn show_refusal(refused: &ErrorResponse, output: &mut Output) {
    let name = output.paint(Paint::Red, refused.code().map_or("refused", ErrorCode::name));
    if refused.records.is_empty() {
        output.line(format!("  answer   {name}: {}", refused.message.as_deref().unwrap_or("the batch is refused")));
        return;
    }
    output.line(format!("  answer   {name}, nothing of the batch is stored"));
    for (index, reason) in &refused.records {
        output.line(format!("           record {index}: {}", reason.as_deref().unwrap_or_default()));
    }
}

async fn send<'a>(
    client: &mut Kafka,
    lines: &[&'a str],
    now: Timestamp,
    output: &mut Output,
) -> Result<Vec<Sent<'a>>, CliError> {
    let bar = ProgressBar::new(lines.len() as u64);
    if let Ok(style) = ProgressStyle::with_template("producing {bar:40} {pos}/{len}") {
        bar.set_style(style);
    }
    let started = Instant::now();
    let mut sent = Vec::with_capacity(lines.len());
    for (chunk, partition) in lines.chunks(BATCH).zip((0..PARTITIONS).cycle()) {
        let base = client.produce(TOPIC, partition, &keyed(chunk, now)?).await?;
        let place = |(at, line): (i64, &&'a str)| Sent { line, partition, offset: base.plus(at) };
        sent.extend((0..).zip(chunk).map(place));
        bar.inc(chunk.len() as u64);
    }
    bar.finish_and_clear();
    let took = started.elapsed();
    output.heading(&format!("{} flights, in batches of {BATCH}, acks=all, lz4", sent.len()));
    output.line(format!("  acked in {} ms, every record through three plugins", took.as_millis()));
    Ok(sent)
}

/// Returns all stored records, by partition and offset.
async fn read(client: &mut Kafka) -> Result<BTreeMap<(i32, Offset), Record>, CliError> {
    let ends = ends(client).await?;
    let mut next_offsets = ends.keys().map(|partition| (*partition, Offset::ZERO)).into_map();
    let mut stored = BTreeMap::new();
    while next_offsets.iter().any(|(partition, next_offset)| ends.get(partition) > Some(next_offset)) {
        let records = client.fetch(TOPIC, &mut next_offsets).await?;
        stored.extend(records.into_iter().map(|record| ((record.partition, record.offset), record)));
    }
    Ok(stored)
}

fn show(sent: &[Sent<'_>], stored: &BTreeMap<(i32, Offset), Record>, output: &mut Output) {
    let found = |one: &Sent<'_>| stored.get(&(one.partition, one.offset)).and_then(|record| record.value.as_deref());
    let kept = stored.len();
    output
        .line(format!("  {kept} are stored; the plugins dropped {} cancelled ones", sent.len() - kept.min(sent.len())));
    output.heading("Some of them, as sent and as stored");
    let ordinary = sent.iter().filter(|one| !data::is_cancelled(one.line)).take(SAMPLES);
    let cancelled = sent.iter().filter(|one| data::is_cancelled(one.line)).take(1);
    for one in ordinary.chain(cancelled) {
        output.line(format!("  sent     {}", data::shown(one.line.as_bytes())));
        let after = found(one).map_or_else(|| "nothing: the flight was cancelled".to_owned(), data::shown);
        let after = output.paint(Paint::Green, after);
        output.line(format!("  stored   {after}"));
    }
}

fn keyed(lines: &[&str], now: Timestamp) -> Result<Batch, CliError> {
    let keys: Vec<String> = lines.iter().map(|line| data::key(line)).collect();
    let records = keys.iter().zip(lines).map(|(key, line)| (Some(key.as_bytes()), Some(line.as_bytes())));
    batch(records, HeaderSource::None, now)
}
