//! The settings.

use millrace::connector::{Field, Problem};
use object_storage::{self as storage, Format, StorageConfig};
use std::ops::RangeInclusive;
use std::time::Duration;

pub const FIELDS: &[Field] = &[
    Field::text("topic", "The topic for the records.").required(),
    storage::BUCKET,
    storage::REGION,
    storage::URL,
    storage::PATH_STYLE,
    storage::KEY,
    storage::SECRET,
    storage::TOKEN,
    storage::DIRECTORY,
    storage::FORMAT,
    Field::text("prefix", "The path below which objects are read. By default, all are read."),
    Field::text("suffix", "Only objects whose keys end with this text are read."),
    Field::integer("poll.interval.ms", "The pause after a listing without new objects.").default("10000"),
    Field::integer("history.size", "The number of objects that the offsets name.").default("1000"),
    Field::integer("line.max.bytes", "The most bytes of a line of JSON.").default("1048576"),
    Field::integer("row.group.max.bytes", "The most bytes of a row group of Parquet, before or after compression.")
        .default("16777216"),
];

#[derive(serde::Deserialize)]
pub struct Config {
    #[serde(flatten)]
    pub storage: StorageConfig,
    topic: String,
    format: Format,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    suffix: String,
    poll_interval_ms: u64,
    history_size: usize,
    line_max_bytes: usize,
    row_group_max_bytes: u64,
}

/// The checked settings.
pub struct Options {
    pub topic: String,
    pub format: Format,
    pub prefix: String,
    pub suffix: String,
    pub interval: Duration,
    pub history: usize,
    pub most_line_bytes: usize,
    pub most_row_group_bytes: u64,
}

impl Config {
    pub fn options(&self) -> Result<Options, Problem> {
        Ok(Options {
            topic: self.topic.clone(),
            format: self.format,
            prefix: storage::prefix("prefix", &self.prefix)?,
            suffix: self.suffix.clone(),
            interval: Duration::from_millis(within("poll.interval.ms", self.poll_interval_ms, 10..=86_400_000)?),
            history: within("history.size", self.history_size, 1..=10_000)?,
            most_line_bytes: within("line.max.bytes", self.line_max_bytes, 1..=1 << 30)?,
            most_row_group_bytes: within("row.group.max.bytes", self.row_group_max_bytes, 1..=1 << 30)?,
        })
    }
}

fn within<T: PartialOrd + std::fmt::Display>(field: &str, value: T, range: RangeInclusive<T>) -> Result<T, Problem> {
    let problem = || Problem::new(field, format!("write a number from {} to {}", range.start(), range.end()));
    range.contains(&value).then_some(value).ok_or_else(problem)
}
