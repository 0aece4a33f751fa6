//! `millrace dead-letters redrive` and `discard`. For a redrive, the broker counts the dead letters, and then sends
//! those that it has counted.

use super::letters::{DeadLetterTopic, original, partition_and_offset};
use crate::produce::batch;
use clap::Args;
use millrace_api::{ErrorKind, RedriveReport, RedriveRequest, RedriveStop, StatusAnswer};
use millrace_cli_base::client::Client;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{Kafka, Record};
use millrace_cli_base::output::{Output, counted_are, printable};
use millrace_config::client::path_segment;
use millrace_dead_letter_format::headers::BATCH_HEADER;
use millrace_dead_letter_format::is_without_transaction;
use millrace_metadata::redrive_group;
use millrace_model::Offset;
use millrace_model::record::encode::HeaderSource;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::DescribeAclsRequest;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const OTHER_CLUSTER: &str = "no broker of the cluster at --kafka answers at the HTTP port";

/// `millrace dead-letters redrive`
#[derive(Clone, Debug, Args)]
pub struct RedriveOptions {
    /// The topic.
    #[command(flatten)]
    pub of: DeadLetterTopic,
    /// Send only these dead letters, as `list` shows them [default: all that wait]
    #[arg(value_name = "PARTITION:OFFSET", value_parser = partition_and_offset)]
    only: Vec<(i32, Offset)>,
    /// Only say how many records would go where
    #[arg(long)]
    dry_run: bool,
    /// The plugin at the follow stage that gets the dead letters of one that was renamed
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Append the records whose plugin or sink is gone to their topic. All its plugins and consumers get them a second time
    #[arg(long)]
    reprocess: bool,
    /// Also send records for which the log no longer shows whether their transaction was committed
    #[arg(long)]
    unverified: bool,
    /// Skip dead letters that cannot be sent back, instead of stopping at the first
    #[arg(long)]
    skip: bool,
    /// Trust the dead letters that name this topic, although the broker cannot confirm where they came from
    #[arg(long, value_name = "TOPIC")]
    trust: Vec<String>,
}

/// `millrace dead-letters discard`
#[derive(Clone, Debug, Args)]
pub struct DiscardOptions {
    /// The topic.
    #[command(flatten)]
    pub of: DeadLetterTopic,
    /// The dead letters, as `list` shows them
    #[arg(value_name = "PARTITION:OFFSET", value_parser = partition_and_offset, required_unless_present = "all")]
    only: Vec<(i32, Offset)>,
    /// Discard all dead letters that wait
    #[arg(long, conflicts_with = "only")]
    all: bool,
    /// Only say how many dead letters would be discarded
    #[arg(long)]
    dry_run: bool,
}

/// Runs `discard`.
pub fn discard(options: &DiscardOptions, output: &mut Output) -> Result<(), CliError> {
    let (DiscardOptions { of, only, all, dry_run }, client) = (options, Client::new(&options.of.connection.http)?);
    if of.connection.kafka.is_some() && !is_same_cluster(&client, of)? {
        return Err(CliError::new(OTHER_CLUSTER).next("name its HTTP port with --broker"));
    }
    let only = (!*all).then(|| by_partition(only));
    let request = RedriveRequest { dry_run: *dry_run, only, discard: true, ..RedriveRequest::default() };
    let report = client.post::<RedriveReport>(&path_of(of), &request).map_err(advised)?;
    forecast(&report).into_iter().for_each(|line| output.note(line));
    let line = format!("dead letters {}discarded: {}", if *dry_run { "that would be " } else { "" }, report.discarded);
    output.result(of.connection.http.json, &json!(report), line)
}

fn path_of(of: &DeadLetterTopic) -> String {
    format!("/v1/topics/{}/redrive", path_segment(&of.topic))
}

fn by_partition(chosen: &[(i32, Offset)]) -> BTreeMap<i32, BTreeSet<i64>> {
    let mut all = BTreeMap::<i32, BTreeSet<i64>>::new();
    for (partition, offset) in chosen {
        all.entry(*partition).or_default().insert(offset.get());
    }
    all
}

/// Runs `redrive`.
pub fn run(options: &RedriveOptions, output: &mut Output) -> Result<(), CliError> {
    let RedriveOptions { of, only, dry_run, to, reprocess, unverified, skip, trust } = options.clone();
    let (client, path) = (Client::new(&of.connection.http)?, path_of(&of));
    if of.connection.kafka.is_some() && !is_same_cluster(&client, &of)? {
        if reprocess {
            return of.connection.run(async |mut kafka| append_to_topics(options, &mut kafka, output).await);
        }
        return Err(CliError::new(OTHER_CLUSTER)
            .next("name its HTTP port with --broker, or add --reprocess to append the records to their topics"));
    }
    let (trust, only) = (trust.into_iter().collect(), (!only.is_empty()).then(|| by_partition(&only)));
    let request =
        RedriveRequest { dry_run: true, to, reprocess, unverified, skip, trust, only, ..RedriveRequest::default() };
    let ask = |request: &RedriveRequest| client.post::<RedriveReport>(&path, request).map_err(advised);
    let mut report = ask(&request)?;
    for line in forecast(&report) {
        if dry_run && !of.connection.http.json { output.line(line) } else { output.note(line) }
    }
    if !dry_run {
        report = ask(&RedriveRequest { dry_run: false, ends: report.ends, ..request })?;
    }
    for RedriveStop { partition, offset, remaining, reason, .. } in report.stops.iter().filter(|it| it.next.is_none()) {
        let reason = printable(reason);
        output.note(format!(
            "note: the dead letters from {partition}:{offset} on are still waiting \
             ({remaining}), because {reason}; run the command again later"
        ));
    }
    let failure = failure(&report);
    match (of.connection.http.json, dry_run) {
        (true, _) if dry_run || failure.is_none() => output.json(&report)?,
        (true, _) => {}
        (false, true) => output.line(format!("records that would be sent back: {}", report.records)),
        (false, false) => output.line(format!("records sent back: {}", report.records)),
    }
    match failure {
        Some(error) if !dry_run => return Err(error),
        Some(CliError { error, next, .. }) => {
            output.note(format!("warning: {}; {}", printable(&error), next.unwrap_or_default()))
        }
        None => {}
    }
    Ok(())
}

/// Returns true if the HTTP port answers, and belongs to the cluster at the Kafka port. It has a default, which may be another cluster.
fn is_same_cluster(client: &Client, of: &DeadLetterTopic) -> Result<bool, CliError> {
    let Ok(StatusAnswer { cluster_id, .. }) = client.status() else { return Ok(false) };
    of.connection.run(async |mut kafka| Ok(kafka.cluster_id().await? == cluster_id))
}

fn advised(error: CliError) -> CliError {
    match error.kind {
        Some(ErrorKind::NotFound) => error.next("list topics with `millrace topics`"),
        Some(ErrorKind::Unavailable) => error.next("run the command again; it sends no record twice"),
        _ => error,
    }
}

/// Returns the lines that say what a redrive is about to do.
fn forecast(report: &RedriveReport) -> Vec<String> {
    let sent = report.to.iter().map(|(recipient, count)| format!("{count} for {recipient}"));
    let left_out = report.left_out.iter().map(|(reason, count)| format!("{count} left out: {reason}"));
    let notes = report.notes.iter().map(|note| format!("note: {note}"));
    sent.chain(left_out).chain(notes).map(|line| printable(&line)).collect()
}

/// Returns the error for the first dead letter that needs a person.
fn failure(report: &RedriveReport) -> Option<CliError> {
    let RedriveReport { topic, records, .. } = report;
    if let Some((stop, next)) = report.stops.iter().find_map(|stop| Some((stop, stop.next.as_ref()?))) {
        let RedriveStop { partition, offset, remaining, reason, .. } = stop;
        let error = format!(
            "{partition}:{offset} cannot be sent back ({records} others are, and {remaining} remain in its partition): {reason}"
        );
        return Some(CliError::new(error).next(format!(
            "{next}; or skip all such dead letters with --skip, or give up this one with `millrace dead-letters \
             discard {topic} {partition}:{offset}`"
        )));
    }
    let (reason, refused) = (report.refused.keys().next()?, report.refused.values().sum::<u64>());
    let (refused, others) = (counted_are(refused, "record"), counted_are(records, "other"));
    let error = format!("{refused} refused again ({others} sent back): {reason}");
    Some(
        CliError::new(error)
            .next(format!("fix the cause, and run the command again; their dead letters are at the end of {topic}")),
    )
}

fn skip(topic: &str, partition: i32, offset: i64) -> String {
    let group = redrive_group(topic);
    format!(
        "skip the record with `millrace consume {topic} --group {group} --partition {partition} --from {offset} -n 1`"
    )
}

/// What `--reprocess` can do with only the Kafka port: it appends the records to their topics, one at a time.
async fn append_to_topics(options: &RedriveOptions, kafka: &mut Kafka, output: &mut Output) -> Result<(), CliError> {
    kafka.read_committed();
    let trusted = has_acls(kafka).await?.then_some(options.trust.as_slice());
    let (topic, waiting, mut count) = (&options.of.topic, options.of.waiting(kafka).await?, 0);
    // Its commits would forget the dead letters that were chosen before.
    if !options.only.is_empty() || waiting.values().any(|(_, progress)| !progress.metadata().is_empty()) {
        return Err(CliError::new(format!(
            "only a broker can tell the chosen dead letters of {topic} from the others"
        ))
        .next("name its HTTP port with --broker"));
    }
    for (partition, (range, _)) in &waiting {
        kafka.read(topic, *partition, range.clone(), &mut |_| count += 1).await?;
    }
    output.note(format!(
        "warning: this cluster does not answer at the HTTP port, so {} appended to {}; all readers get those again that were stored",
        counted_are(count, "record"),
        if count == 1 { "its topic" } else { "their topics" }
    ));
    for (partition, (range, _)) in waiting.into_iter().filter(|_| !options.dry_run) {
        let mut reading = BTreeMap::from([(partition, range.start)]);
        while reading.get(&partition) < Some(&range.end) {
            for dead_letter in
                kafka.fetch(topic, &mut reading).await?.iter().filter(|dead_letter| dead_letter.offset < range.end)
            {
                append(kafka, dead_letter, options.unverified, trusted).await.map_err(
                    |CliError { error, .. }| {
                        let skip = skip(topic, partition, dead_letter.offset.get());
                        CliError::new(format!("{partition}:{} cannot be sent back: {error}", dead_letter.offset))
                            .next(format!("name the HTTP port with --broker, or {skip}"))
                    },
                )?;
                kafka
                    .commit(&redrive_group(topic), topic, &BTreeMap::from([(partition, dead_letter.offset.next())]))
                    .await?;
            }
        }
    }
    let line = format!("records {}sent back: {count}", if options.dry_run { "that would be " } else { "" });
    output.result(options.of.connection.http.json, &json!({"topic": topic, "records": count}), line)
}

/// Returns false if the cluster has no authorizer. A forged dead letter then gets nowhere that its author could not
/// write itself.
async fn has_acls(kafka: &mut Kafka) -> Result<bool, CliError> {
    const ANY: i8 = 1;
    let request = DescribeAclsRequest::default().with_resource_type_filter(ANY).with_pattern_type_filter(ANY);
    let response = kafka.ask(&request.with_operation(ANY).with_permission_type(ANY)).await?;
    Ok(response.error_code != ErrorCode::SecurityDisabled.code())
}

/// Produces a record as it was before it became a dead letter. With `trusted`, it must be for one of these topics.
async fn append(
    kafka: &mut Kafka,
    dead_letter: &Record,
    unverified: bool,
    trusted: Option<&[String]>,
) -> Result<(), CliError> {
    let (topic, record) = original(kafka, dead_letter).await?;
    if trusted.is_some_and(|trusted| !trusted.contains(&topic)) {
        let topic = printable(&topic);
        return Err(CliError::new(format!(
            "only a broker can tell whether it came from {topic}, and --trust does not name that"
        )));
    }
    if record.offset < Offset::ZERO
        && !unverified
        && !dead_letter.header(BATCH_HEADER).is_some_and(is_without_transaction)
    {
        return Err(CliError::new("only a broker can tell whether its transaction was committed"));
    }
    let headers = super::headers(&record);
    let batch =
        batch([(record.key.as_deref(), record.value.as_deref())], HeaderSource::Pairs(&headers), record.timestamp)?;
    kafka.produce(&topic, record.partition, &batch).await?;
    Ok(())
}
