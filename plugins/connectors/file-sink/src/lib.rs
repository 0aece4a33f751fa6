//! A sink that appends records to a file, or writes rolling files to a directory. README.md describes it.

mod config;
mod csv;
mod disk;
mod format;
mod layout;
mod rolling;
mod single;
mod staging;
#[cfg(test)]
mod tests;

use config::{Config, Target};
use millrace::connector::{
    Access, Description, Error, Field, Position, Problem, Settings, Sink, SinkRecords, Task, Unconfirmed,
};
use rolling::RollingFiles;
use single::SingleFile;

enum FileSink {
    Single(SingleFile),
    Rolling(RollingFiles),
}

impl Sink for FileSink {
    type Config = Config;
    const FIELDS: &[Field] = config::FIELDS;
    const JAVA_CLASSES: &[&str] = &["org.apache.kafka.connect.file.FileStreamSinkConnector"];

    fn describe(description: &mut Description) {
        description.reads_json = description.get("format") != Some("envelope");
        if !description.needs_file("file", Access::Write) {
            description.needs_directory("directory", Access::Write);
        }
    }

    fn validate(config: &Config) -> Vec<Problem> {
        config.problems()
    }

    fn split(config: &Config, most: u32) -> Result<Vec<Settings>, Error> {
        let tasks = if matches!(config.target()?, Target::File(_)) { 1 } else { most };
        Ok((0..tasks).map(|_| Settings::new()).collect())
    }

    fn open(config: Config, _: &Task, assigned: &[Position]) -> Result<Self, Error> {
        match config.target()? {
            Target::File(path) => SingleFile::open(path, &config).map(Self::Single),
            Target::Directory(path) => RollingFiles::open(path, &config, assigned).map(Self::Rolling),
        }
    }

    fn positions(&self) -> Vec<Position> {
        match self {
            Self::Single(_) => Vec::new(),
            Self::Rolling(files) => files.positions(),
        }
    }

    fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        match self {
            Self::Single(file) => file.put(records, unconfirmed),
            // The end of a round means nothing to files that appear only when they are finished.
            Self::Rolling(_) if records.offsets.is_empty() => Ok(()),
            Self::Rolling(files) => files.put(records, unconfirmed),
        }
    }

    fn flush(&mut self, force: bool) -> Result<Vec<Position>, Error> {
        match self {
            Self::Single(file) => file.flush().map(|()| Vec::new()),
            Self::Rolling(files) => files.flush(force),
        }
    }
}

millrace::sink!(FileSink);
