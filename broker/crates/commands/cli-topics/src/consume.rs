//! `millrace consume`: prints records as text, as JSON or in a format.

use crate::format::{self, Encoding, Format, Piece, RecordWriter, Text};
use crate::selection::Selection;
use crate::transactions::HoldNotes;
use crate::typed::Reader;
use clap::Args;
use futures::future::LocalBoxFuture;
use millrace_api::as_json;
use millrace_cli_base::client::KafkaConnection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::escape::{in_json, on_one_line, readable_json};
use millrace_cli_base::kafka::{BUCKET_ADVICE, EARLIEST, Kafka, LATEST, Record, describe};
use millrace_cli_base::output::{MOST_LISTED, Output, Paint, counted};
use millrace_cli_base::time::age;
use millrace_client::ClientError;
use millrace_config::units::timestamp;
use millrace_model::{Clock, IntoOrdered as _, Offset, SystemClock, millis};
use millrace_protocol::ErrorCode;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The number of offsets in which `--from -N` searches for N records, unless N is larger.
const SEARCH: i64 = 1_000_000;
/// The time between two attempts to reach a broker that was stopped.
const RECONNECT: Duration = Duration::from_millis(500);
/// The number of attempts for which the group's coordinator may be unavailable after a restart of the broker.
const REFUSED: u32 = 60;
/// The time for which `--follow` waits for its topic. A source creates that only with its first record.
const CREATION: Duration = Duration::from_secs(15);

/// `millrace consume`
#[derive(Clone, Debug, Args)]
pub struct ConsumeOptions {
    /// The topic
    pub topic: String,
    /// With rpk and kcat, a format follows `-f`.
    #[arg(hide = true, value_name = "FORMAT", value_parser = second_topic)]
    pub stray: Option<String>,
    /// Where to begin: beginning, end, an offset, -N for the last N records of each partition, 15m for 15 minutes ago, or a date
    /// in UTC [default: where the group has committed, else beginning]
    #[arg(long, short = 'o', alias = "offset", value_name = "WHERE", value_parser = start_offset, allow_hyphen_values = true)]
    pub from: Option<StartOffset>,
    /// Begin at the committed offsets of this group, unless --from is given, and commit the offsets of printed records
    #[arg(long, short, value_name = "NAME")]
    pub group: Option<String>,
    /// Take jobs from the queue of this group, and accept the printed ones. A new queue begins with the oldest record
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["from", "group", "partition", "uncommitted"])]
    pub queue: Option<String>,
    /// Continue with new records after the last one. A topic that does not exist gets 15 s to be created
    #[arg(long, short)]
    pub follow: bool,
    /// End after this many records
    #[arg(long, short = 'n', short_alias = 'c', alias = "num", value_name = "N")]
    pub max: Option<usize>,
    /// Read only this partition
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub partition: Option<i32>,
    /// Print only the records that meet this condition of the plugin filter-fields, such as 'amount > 100'
    #[arg(long = "where", value_name = "CONDITION", conflicts_with_all = ["queue", "uncommitted"])]
    pub condition: Option<String>,
    /// Print only the records that have this text in their key, their value or a header, in any letter case
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["queue", "uncommitted"])]
    pub search: Option<String>,
    /// Print values only
    #[arg(long, conflicts_with = "json")]
    pub values: bool,
    /// Print each record in this format, such as '%p:%o %k %v\n', or json
    #[arg(long, short = 'F', value_parser = format::to_write, allow_hyphen_values = true, conflicts_with_all = ["json", "values"])]
    pub format: Option<Format>,
    /// Print the bytes of typed keys and values, not their JSON
    #[arg(long)]
    pub raw: bool,
    /// Print typed keys and values as JSON with their schema, message type and union branches, for `produce --exact`
    #[arg(long, conflicts_with = "raw")]
    pub exact: bool,
    /// Also print the records of open and aborted transactions
    #[arg(long)]
    pub uncommitted: bool,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

fn second_topic(_: &str) -> Result<String, String> {
    Err("consume reads one topic. Its -f is --follow, and -F gives a format".to_owned())
}

/// Prints records, with JSON in place of typed keys and values.
pub(crate) struct Printer<'a> {
    options: &'a ConsumeOptions,
    /// Without one, a record is a line for people.
    format: Option<Format>,
    reader: Reader<'a>,
    writer: RecordWriter<'a>,
    /// The reason why it has stopped.
    pub outcome: Result<(), CliError>,
}

impl<'a> Printer<'a> {
    pub fn new(options: &'a ConsumeOptions, output: &Output) -> Self {
        let (http, topic) = (&options.connection.http, &options.topic);
        let values = || Format::Pieces(vec![Piece::Text(Text::Value, Encoding::Plain), Piece::Literal(b"\n".to_vec())]);
        let format = http.json.then_some(Format::Json).or(options.values.then(values)).or(options.format.clone());
        let (reader, writer) = (
            Reader::new(http, topic, format.is_none()).exact(options.exact),
            RecordWriter::new(topic, output.is_terminal()),
        );
        Self { options, format, reader, writer, outcome: Ok(()) }
    }

    /// Returns false if the records are not printed, because stdout is closed or they cannot be decoded now.
    pub async fn print(&mut self, kafka: &mut Kafka, records: &mut [Record], output: &mut Output) -> bool {
        if !self.options.raw {
            self.outcome = self.reader.decode(kafka, records, output).await;
        }
        let mut bytes = Vec::new();
        if self.outcome.is_ok() {
            self.outcome = records.iter().try_for_each(|record| self.append(record, &mut bytes, output));
        }
        self.outcome.is_ok() && output.write(&bytes)
    }

    fn append(&mut self, record: &Record, bytes: &mut Vec<u8>, output: &Output) -> Result<(), CliError> {
        match &self.format {
            None => bytes.extend(shown(record, self.options, output)),
            Some(Format::Json) => bytes.extend(in_json(&format!("{}\n", record_as_json(record))).as_bytes()),
            Some(Format::Pieces(pieces)) => self.writer.write(pieces, record, bytes)?,
        }
        Ok(())
    }
}

/// The offset at which `consume` begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartOffset {
    /// At the first record.
    Beginning,
    /// After the last record.
    End,
    /// At this offset.
    Offset(i64),
    /// This many records before the end.
    Last(i64),
    /// At the first record that is not older than this.
    Ago(Duration),
    /// At the first record with at least this timestamp.
    Time(i64),
}

fn start_offset(text: &str) -> Result<StartOffset, String> {
    // rpk writes `:end` for what happens without `--follow`, and `@` before each time.
    let text = if text == ":end" { "start" } else { text.strip_suffix(":end").unwrap_or(text) };
    match (text, text.parse::<i64>()) {
        ("beginning" | "start", _) => Ok(StartOffset::Beginning),
        ("end", _) => Ok(StartOffset::End),
        (_, Ok(offset)) if offset >= 0 => Ok(StartOffset::Offset(offset)),
        (_, Ok(last)) => Ok(StartOffset::Last(last.saturating_neg())),
        _ => {
            let ago = age(text.strip_prefix("@-").unwrap_or(text)).map(StartOffset::Ago);
            let time = timestamp(text).or_else(|| timestamp(text.strip_prefix('@')?));
            ago.or(time.map(StartOffset::Time)).ok_or_else(|| {
                "write beginning, end, an offset, -10 for the last ten records, 15m for 15 minutes ago, or a date such as \
                 2026-12-17 or 2026-12-17T08:30 in UTC"
                    .to_owned()
            })
        }
    }
}

/// `millrace consume TOPIC`
pub fn run(options: &ConsumeOptions, output: &mut Output) -> Result<(), CliError> {
    options.connection.run_on(&options.topic, async |mut kafka| {
        if options.follow {
            await_topic(&mut kafka, &options.topic, output).await;
        }
        if let Some(group) = &options.queue {
            return crate::queue::consume(&mut kafka, group, options, output).await;
        } else if !options.uncommitted {
            kafka.read_committed();
        }
        let (mut consumer, mut waiting_at) = (Consumer::new(kafka, options, output).await?, None);
        loop {
            match consumer.run(output).await {
                Err(error) if options.follow && consumer.outlasts(&error) && consumer.refused < REFUSED => {
                    consumer.reconnect(error, output).await?;
                }
                Err(error) if error.is_of_bucket() || error.code() == Some(ErrorCode::KafkaStorageError) => {
                    let other = "`millrace status` names the cause, such as the plugins of a view or a missing schema";
                    let cause = if error.is_of_bucket() { BUCKET_ADVICE } else { other };
                    if !options.follow {
                        return Err(CliError::from(error).next(cause));
                    } else if waiting_at.replace(consumer.next_offsets.clone()).as_ref() != Some(&consumer.next_offsets)
                    {
                        output.note(format!("note: the next records cannot be read now; {cause}"));
                    }
                    tokio::time::sleep(RECONNECT).await;
                }
                Err(error) if error.code() == Some(ErrorCode::UnknownServerError) && !error.is_of_object() => {
                    let refusals = format!("millrace plugin refusals {}", options.topic);
                    return Err(
                        CliError::from(error).next(format!("for a view, `{refusals}` shows if a plugin has halted"))
                    );
                }
                outcome => return outcome.map_err(CliError::from).and(consumer.printer.outcome),
            }
        }
    })
}

/// Waits until a topic exists, or for [`CREATION`].
async fn await_topic(kafka: &mut Kafka, topic: &str, output: &mut Output) {
    let (end, mut is_first) = (tokio::time::Instant::now() + CREATION, true);
    let is_missing = |error: ClientError| error.code() == Some(ErrorCode::UnknownTopicOrPartition);
    while kafka.partitions(topic).await.is_err_and(is_missing) && tokio::time::Instant::now() < end {
        if std::mem::take(&mut is_first) {
            output.note(format!("note: the topic {topic} does not exist; waiting {} s for it", CREATION.as_secs()));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

struct Consumer<'a> {
    kafka: Kafka,
    options: &'a ConsumeOptions,
    printer: Printer<'a>,
    selection: Option<Selection>,
    /// The end offset of each partition at the start. Later records are read only with `--follow`.
    ends: BTreeMap<i32, Offset>,
    /// The next offset of each partition.
    next_offsets: BTreeMap<i32, Offset>,
    /// The leader epoch of the last batch of each partition.
    last_epochs: BTreeMap<i32, i32>,
    /// The committed offsets of the group.
    committed: BTreeMap<i32, Offset>,
    /// The number of records that may still be printed.
    left: usize,
    /// The number of attempts since the connection was lost in which the group's coordinator was not available.
    refused: u32,
}

impl<'a> Consumer<'a> {
    async fn new(mut kafka: Kafka, options: &'a ConsumeOptions, output: &mut Output) -> Result<Self, CliError> {
        let count = kafka.partition_count(&options.topic, options.partition).await?;
        let partitions = options.partition.map_or_else(|| (0..count).collect(), |partition| vec![partition]);
        let ends = kafka.offsets_at(&options.topic, &partitions, LATEST).await?;
        let next_offsets = start(&mut kafka, options, &ends, output).await?;
        let left = options.max.unwrap_or(usize::MAX);
        Ok(Self {
            kafka,
            options,
            printer: Printer::new(options, output),
            selection: Selection::new(options)?,
            ends,
            next_offsets,
            last_epochs: BTreeMap::new(),
            committed: BTreeMap::new(),
            left,
            refused: 0,
        })
    }

    /// Prints records until the last one, or until stdout is closed.
    async fn run(&mut self, output: &mut Output) -> Result<(), ClientError> {
        // The first commit includes all partitions. A partition without a committed offset would not count in the
        // group's lag.
        self.commit().await?;
        let (options, mut notes) = (self.options, HoldNotes::new());
        while self.left > 0 && self.show_next(output).await? {
            self.commit().await?;
            let standing = notes.standing(&self.next_offsets);
            if options.follow && !options.uncommitted {
                notes.check((&self.kafka, &options.connection), &options.topic, &standing, output).await;
            }
        }
        if self.left > 0 && !options.uncommitted {
            notes.check((&self.kafka, &options.connection), &options.topic, &self.next_offsets, output).await;
        }
        if let Some(selection) = &self.selection {
            selection.finish(output);
        }
        Ok(())
    }

    /// Fetches and prints records. Returns false if there are no more records to read, or if stdout is closed.
    async fn show_next(&mut self, output: &mut Output) -> Result<bool, ClientError> {
        let (options, ends) = (self.options, &self.ends);
        let is_wanted = |partition: i32, offset: Offset| options.follow || ends.get(&partition) > Some(&offset);
        let mut reading = self.next_offsets.clone();
        reading.retain(|partition, next_offset| is_wanted(*partition, *next_offset));
        if reading.is_empty() {
            return Ok(false);
        }
        let mut records = self.kafka.fetch_after(&options.topic, &mut reading, &mut self.last_epochs).await?;
        records.retain(|record| is_wanted(record.partition, record.offset));
        if !options.follow {
            for (partition, next_offset) in &mut reading {
                *next_offset = (*next_offset).min(ends.get(partition).copied().unwrap_or(*next_offset));
            }
        }
        if let Some(selection) = &mut self.selection
            && let Err(error) = selection.retain(&mut records, output).await
        {
            self.printer.outcome = Err(error);
            return Ok(false);
        }
        // Records beyond the limit are not printed. The offsets stay before them, so the group continues there.
        for record in records.drain(self.left.min(records.len())..).rev() {
            reading.insert(record.partition, record.offset);
        }
        if !self.printer.print(&mut self.kafka, &mut records, output).await {
            return Ok(false);
        }
        self.left -= records.len();
        self.next_offsets.extend(reading);
        Ok(true)
    }

    async fn commit(&mut self) -> Result<(), ClientError> {
        let Some(group) = &self.options.group else { return Ok(()) };
        let mut new = self.next_offsets.clone();
        new.retain(|partition, next_offset| self.committed.get(partition) != Some(next_offset));
        if !new.is_empty() {
            self.kafka.commit(group, &self.options.topic, &new).await?;
            self.committed.extend(new);
        }
        Ok(())
    }

    /// Returns true if the error ends when a broker is back. Another node can pass requests to a single broker that leads nothing yet.
    fn outlasts(&self, error: &ClientError) -> bool {
        error.is_of_restart() || error.is_of_failover() && !error.is_of_bucket() && self.kafka.broker_count() <= 1
    }

    /// Waits until the broker answers again. Fails if it no longer admits the client.
    async fn reconnect(&mut self, error: ClientError, output: &mut Output) -> Result<(), CliError> {
        let (mut is_lost, mut outcome) = (false, Err(error));
        self.refused += 1;
        while let Err(error) = outcome {
            if error.is_of_access() {
                return Err(error.into());
            }
            // A broker that shuts down can refuse a request before the connection is lost.
            if !is_lost && matches!(error, ClientError::NoResponse { .. }) {
                (is_lost, self.refused) = (true, 0);
                let error = describe(&error);
                output.note(format!("note: the connection to the broker is lost ({error}); waiting for the broker"));
            }
            tokio::time::sleep(RECONNECT).await;
            outcome = self.kafka.reconnect().await;
        }
        if is_lost {
            output.note("note: connected again");
        }
        Ok(())
    }
}

/// Returns the first offset in each partition: that of `--from`, otherwise the group's committed offset.
async fn start(
    kafka: &mut Kafka,
    options: &ConsumeOptions,
    ends: &BTreeMap<i32, Offset>,
    output: &mut Output,
) -> Result<BTreeMap<i32, Offset>, CliError> {
    let partitions: Vec<i32> = ends.keys().copied().collect();
    let first = kafka.offsets_at(&options.topic, &partitions, EARLIEST).await?;
    let mut next_offsets = match options.from {
        None | Some(StartOffset::Beginning) => first.clone(),
        Some(StartOffset::End) => ends.clone(),
        Some(StartOffset::Offset(offset)) => {
            let result =
                if options.follow { "waiting there for new records" } else { "--follow waits for new records" };
            for (partition, end) in ends.iter().filter(|(_, end)| end.get() < offset).take(MOST_LISTED) {
                output.note(format!("note: partition {partition} ends at offset {end}, before {offset}; {result}"));
            }
            partitions.iter().map(|partition| (*partition, Offset::new(offset))).into_map()
        }
        Some(StartOffset::Last(count)) => last(kafka, &options.topic, count, (&first, ends), output).await?,
        Some(StartOffset::Ago(time)) => {
            let since = SystemClock::default().now().plus_ms(-millis(time)).get().max(0);
            kafka.offsets_at(&options.topic, &partitions, since).await?
        }
        Some(StartOffset::Time(time)) => kafka.offsets_at(&options.topic, &partitions, time).await?,
    };
    if let Some(group) = &options.group {
        // The request is also sent if its result is not needed, because the first one creates the topic for committed
        // offsets.
        let mut committed = kafka.committed(group).await?;
        committed.retain(|(topic, partition), _| *topic == options.topic && ends.contains_key(partition));
        if options.from.is_none() {
            next_offsets.extend(committed.into_iter().map(|((_, partition), offset)| (partition, offset)));
        }
    }
    // Records below the log start offset have been deleted.
    for (partition, next_offset) in &mut next_offsets {
        let (first, end) = (first.get(partition), ends.get(partition));
        *next_offset =
            (*next_offset).max(first.copied().unwrap_or(*next_offset)).min(end.copied().unwrap_or(*next_offset));
    }
    Ok(next_offsets)
}

/// Returns the offset in each partition from which on it has `count` records. Offsets can be without a record: plugins
/// drop records, compaction removes them, and transaction markers use offsets. So the search goes back further until it
/// has found enough records.
pub fn last<'a>(
    kafka: &'a mut Kafka,
    topic: &'a str,
    count: i64,
    (first, ends): (&'a BTreeMap<i32, Offset>, &'a BTreeMap<i32, Offset>),
    output: &'a mut Output,
) -> LocalBoxFuture<'a, Result<BTreeMap<i32, Offset>, CliError>> {
    Box::pin(async move {
        let wanted = usize::try_from(count).unwrap_or(usize::MAX);
        let mut found = BTreeMap::new();
        for (partition, end) in ends {
            let first = first.get(partition).copied().unwrap_or(Offset::ZERO);
            let mut span = count;
            let offsets = loop {
                let from = end.plus(-span).max(first);
                let offsets = last_offsets(kafka, topic, *partition, from..*end, wanted).await?;
                if offsets.len() == wanted || from == first {
                    break offsets;
                }
                if span >= SEARCH {
                    let records = counted(offsets.len(), "record");
                    output.note(format!("note: the last {span} offsets of partition {partition} have only {records}"));
                    break offsets;
                }
                span = span.saturating_mul(8).min(SEARCH);
            };
            found.insert(*partition, offsets.front().copied().unwrap_or(*end));
        }
        Ok(found)
    })
}

/// Returns the offsets of the last records in a range, at most `count`.
async fn last_offsets(
    kafka: &mut Kafka,
    topic: &str,
    partition: i32,
    range: std::ops::Range<Offset>,
    count: usize,
) -> Result<VecDeque<Offset>, ClientError> {
    let mut offsets = VecDeque::new();
    let mut keep = |record: Record| {
        offsets.push_back(record.offset);
        offsets.drain(..offsets.len().saturating_sub(count));
    };
    kafka.read(topic, partition, range, &mut keep).await?;
    Ok(offsets)
}

/// Formats a record as one line. A program may read the lines of a pipe, so they keep the escapes of JSON except in a search.
fn shown(record: &Record, options: &ConsumeOptions, output: &Output) -> Vec<u8> {
    let is_for_people = !options.raw && (output.is_terminal() || options.search.is_some());
    let readable = |bytes: &[u8]| {
        let json = if is_for_people { readable_json(bytes) } else { None };
        on_one_line(json.as_deref().map_or(bytes, str::as_bytes))
    };
    let place = output.paint(Paint::Dim, format!("{}:{}", record.partition, record.offset.get()));
    let text = |bytes: Option<&[u8]>| bytes.map_or_else(|| "null".to_owned(), readable);
    let mut line = format!("{place}\t{}\t{}", text(record.key.as_deref()), text(record.value.as_deref()));
    for (key, value) in &record.headers {
        line.push_str(&format!("\t{}={}", on_one_line(key.as_bytes()), text(value.as_deref())));
    }
    line.push('\n');
    line.into_bytes()
}

/// Returns a record in the form of `--json`.
pub(crate) fn record_as_json(record: &Record) -> Value {
    let headers = record.headers.iter().map(|(key, value)| json!({"key": key, "value": as_json(value.as_deref())}));
    json!({
        "partition": record.partition,
        "offset": record.offset.get(),
        "timestamp": record.timestamp.get(),
        "key": as_json(record.key.as_deref()),
        "value": as_json(record.value.as_deref()),
        "headers": headers.collect::<Vec<_>>(),
    })
}
