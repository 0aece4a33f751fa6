//! `millrace dead-letters`: shows the records of a dead-letter topic, and sends them back.
//!
//! The offsets of the consumer group `millrace-redrive/TOPIC` say which ones were sent back.

use crate::cli::arguments::KafkaConnection;
use crate::cli::client::Client;
use crate::cli::consume::{on_one_line, record_as_json};
use crate::cli::error::CliError;
use crate::cli::kafka::{Kafka, Record};
use crate::cli::output::Output;
use crate::http::TopicInfo;
use crate::processor::{DEAD_LETTER_HEADERS, OMITTED_HEADER, TIMESTAMP_HEADER};
use clap::{Args, Subcommand};
use millrace_metadata::Stage;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Compression, Offset, Timestamp};
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::Range;

/// `millrace dead-letters …`
#[derive(Debug, Subcommand)]
pub enum DeadLettersCommand {
    /// Print position, origin, plugin and reason of each record that was not sent back yet.
    List(DeadLetterTopic),
    /// Print one record with its headers.
    Show {
        /// The topic.
        #[command(flatten)]
        of: DeadLetterTopic,
        /// Its position in the dead-letter topic, as `list` shows it
        #[arg(value_name = "PARTITION:OFFSET", value_parser = position)]
        at: (i32, Offset),
    },
    /// Append the listed records to the partitions from which they came.
    #[command(after_help = "\
All consumers and plugins of that topic get the records again. If the command is interrupted, the next run may send its last
record a second time.

Example:
  millrace dead-letters redrive orders-dead-letters")]
    Redrive {
        /// The topic.
        #[command(flatten)]
        of: DeadLetterTopic,
        /// Also send records that the plugins at the stage produce have already processed. They process them a second time
        #[arg(long)]
        reprocess: bool,
    },
}

/// A dead-letter topic.
#[derive(Clone, Debug, Args)]
pub struct DeadLetterTopic {
    /// The dead-letter topic
    topic: String,
    /// How to reach the broker.
    #[command(flatten)]
    pub connection: KafkaConnection,
}

/// Parses `PARTITION:OFFSET`.
pub fn position(text: &str) -> Result<(i32, Offset), String> {
    match text.split_once(':').map(|(partition, offset)| (partition.parse(), offset.parse())) {
        Some((Ok(partition @ 0..), Ok(offset @ 0..))) => Ok((partition, Offset::new(offset))),
        _ => Err("write PARTITION:OFFSET, such as 0:17".to_owned()),
    }
}

/// Returns the record at a position.
pub async fn record_at(kafka: &mut Kafka, topic: &str, (partition, offset): (i32, Offset)) -> Result<Record, CliError> {
    let mut found = None;
    if kafka.ranges(topic, Some(partition)).await?.values().any(|range| range.contains(&offset)) {
        kafka.read(topic, partition, offset..offset.next(), |record| found = Some(record)).await?;
    }
    found.ok_or_else(|| CliError::new(format!("{topic} has no committed record at {partition}:{offset}")))
}

impl DeadLettersCommand {
    /// Returns the topic.
    pub const fn topic(&self) -> &DeadLetterTopic {
        let (Self::List(of) | Self::Show { of, .. } | Self::Redrive { of, .. }) = self;
        of
    }
}

/// Runs one of the commands.
pub fn run(command: &DeadLettersCommand, output: &mut Output) -> Result<(), CliError> {
    command.topic().connection.run(async |mut kafka| {
        kafka.read_committed();
        match command {
            DeadLettersCommand::List(of) => of.list(&mut kafka, output).await,
            DeadLettersCommand::Show { of, at } => of.show(&record_at(&mut kafka, &of.topic, *at).await?, output),
            DeadLettersCommand::Redrive { of, reprocess } => of.redrive(&mut kafka, *reprocess, output).await,
        }
    })
}

impl DeadLetterTopic {
    fn group(&self) -> String {
        format!("millrace-redrive/{}", self.topic)
    }

    /// Returns the offsets that were not sent back. They end where the partitions end now, so a record that fails again is not sent in circles.
    async fn waiting(&self, kafka: &mut Kafka) -> Result<BTreeMap<i32, Range<Offset>>, CliError> {
        let mut ranges = kafka.ranges(&self.topic, None).await?;
        for ((topic, partition), sent) in kafka.committed(&self.group()).await? {
            if let Some(range) = ranges.get_mut(&partition).filter(|_| topic == self.topic) {
                range.start = range.start.max(sent);
            }
        }
        Ok(ranges)
    }

    async fn list(&self, kafka: &mut Kafka, output: &mut Output) -> Result<(), CliError> {
        let (mut count, mut others) = (0, 0);
        for (at, range) in self.waiting(kafka).await? {
            let print = |record: Record| {
                count += 1;
                others += usize::from(record.header(DEAD_LETTER_HEADERS[0]).is_none());
                let [topic, partition, offset, plugin, _, reason] =
                    DEAD_LETTER_HEADERS.map(|name| on_one_line(record.header(name).unwrap_or("-").as_bytes()));
                match self.connection.http.json {
                    true => output.line(record_as_json(&record)),
                    false => {
                        output.line(format!("{at}:{}\t{topic} {partition}:{offset}\t{plugin}\t{reason}", record.offset))
                    }
                }
            };
            kafka.read(&self.topic, at, range, print).await?;
        }
        output.note(format!("records that were not sent back: {count}"));
        if others > 0 {
            output
                .note(format!("note: {others} of them are no dead letters; is {} the dead-letter topic?", self.topic));
        }
        Ok(())
    }

    fn show(&self, record: &Record, output: &mut Output) -> Result<(), CliError> {
        if self.connection.http.json {
            return output.json(&record_as_json(record));
        }
        let row = |name: &str, bytes: &Option<Vec<u8>>| {
            vec![name.to_owned(), on_one_line(bytes.as_deref().unwrap_or(b"null"))]
        };
        let time = vec!["timestamp".to_owned(), record.timestamp.get().to_string()];
        let rows = [row("key", &record.key), row("value", &record.value), time].into_iter();
        output.table(&["part", "content"], rows.chain(record.headers.iter().map(|(name, value)| row(name, value))));
        Ok(())
    }

    async fn redrive(&self, kafka: &mut Kafka, reprocess: bool, output: &mut Output) -> Result<(), CliError> {
        let (topic, group, mut sent) = (&self.topic, self.group(), 0);
        let advice =
            "name the HTTP port with --broker, or add --reprocess to skip the check for plugins at the stage produce";
        let topics: Vec<TopicInfo> = match reprocess {
            true => Vec::new(),
            false => Client::new(&self.connection.http)?.get("/v1/topics").map_err(|error| error.next(advice))?,
        };
        for (partition, range) in self.waiting(kafka).await? {
            let mut reading = BTreeMap::from([(partition, range.start)]);
            while reading.get(&partition) < Some(&range.end) {
                for record in kafka.fetch(topic, &mut reading).await?.iter().filter(|record| record.offset < range.end)
                {
                    check_unprocessed(record, &topics)?;
                    send_back(kafka, record).await.map_err(|CliError { error, .. }| {
                        let offset = record.offset;
                        let skip = format!(
                            "millrace consume {topic} --group {group} --partition {partition} --from {offset} -n 1"
                        );
                        CliError::new(format!(
                            "{partition}:{offset} cannot be sent back ({sent} before it were): {error}"
                        ))
                        .next(format!("correct the cause, or skip the record with `{skip}`"))
                    })?;
                    kafka.commit(&group, topic, &BTreeMap::from([(partition, record.offset.next())])).await?;
                    sent += 1;
                }
            }
        }
        if self.connection.http.json {
            return output.json(&json!({"topic": topic, "records": sent}));
        }
        output.line(format!("records sent back: {sent}"));
        Ok(())
    }
}

/// Refuses a letter that would pass the plugins at the stage produce twice. A hashed or encrypted field would get a wrong value.
fn check_unprocessed(letter: &Record, topics: &[TopicInfo]) -> Result<(), CliError> {
    let [topic, _, offset, ..] = DEAD_LETTER_HEADERS.map(|name| letter.header(name).unwrap_or_default());
    let mut plugins = topics.iter().filter(|it| it.name == topic).flat_map(|it| &it.plugins);
    let Some(plugin) = plugins.find(|it| it.stage == Stage::Produce && offset != "-1") else { return Ok(()) };
    let (at, plugin) = (format!("{}:{}", letter.partition, letter.offset), &plugin.plugin);
    Err(CliError::new(format!("{at} was stored in {topic}, so {plugin} would process it a second time")).next(
        "add --reprocess if that leaves a record as it is, as masks and filters do; hashes and encryption do not",
    ))
}

/// Returns the topic from which a dead letter came, and the record as it was there.
pub async fn original(kafka: &mut Kafka, letter: &Record) -> Result<(String, Record), CliError> {
    let [topic, partition, offset, ..] = DEAD_LETTER_HEADERS.map(|name| letter.header(name).unwrap_or_default());
    // A record that was refused at the stage produce has the offset -1.
    let (Ok(partition @ 0..), Ok(offset @ -1..), false) = (partition.parse(), offset.parse(), topic.is_empty()) else {
        return Err(CliError::new("it is not a dead letter: no headers name its topic, partition and offset"));
    };
    let at = (partition, Offset::new(offset));
    if letter.headers.last().is_some_and(|(name, _)| name == OMITTED_HEADER) {
        return Ok((topic.to_owned(), record_at(kafka, topic, at).await?));
    }
    let mut record = Record { partition: at.0, offset: at.1, ..letter.clone() };
    let own = letter.headers.iter().rposition(|(name, _)| name == DEAD_LETTER_HEADERS[0]).unwrap_or(0);
    let time = record.headers.split_off(own).into_iter().find(|(name, _)| name == TIMESTAMP_HEADER);
    let time = time.and_then(|(_, value)| String::from_utf8(value?).ok()?.parse().ok());
    record.timestamp = time.map_or(letter.timestamp, Timestamp::new);
    Ok((topic.to_owned(), record))
}

/// Produces a record as it was before it became a dead letter.
async fn send_back(kafka: &mut Kafka, letter: &Record) -> Result<(), CliError> {
    let (topic, record) = original(kafka, letter).await?;
    let headers: Vec<_> = record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
    let mut batch = BatchBuilder::new().compression(Compression::Lz4, None);
    let appended =
        batch.append(record.timestamp, record.key.as_deref(), record.value.as_deref(), HeaderSource::Pairs(&headers));
    let batch = appended.and_then(|()| batch.build()).map_err(|error| CliError::new(error.to_string()))?;
    kafka.produce(&topic, record.partition, &batch).await?;
    Ok(())
}
