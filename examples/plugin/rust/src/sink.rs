//! Writes each record as a line to the log of the connector. Replace the standard output with the other system.

use millrace::connector::{Error, Field, Position, Sink, SinkRecords, Task, Unconfirmed};
use std::io::Write as _;

#[derive(serde::Deserialize)]
struct Config {
    prefix: String,
}

struct Printer {
    config: Config,
    buffer: String,
}

impl Sink for Printer {
    type Config = Config;
    const FIELDS: &[Field] = &[Field::text("prefix", "The beginning of each line.").default("received")];

    fn open(config: Config, _: &Task, _: &[Position]) -> Result<Self, Error> {
        Ok(Self { config, buffer: String::new() })
    }

    fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        for (index, (offset, record)) in records.iter().enumerate() {
            match record.text() {
                Some(text) => self.buffer += &format!("{} {offset}: {text}\n", self.config.prefix),
                // The setting `errors.tolerance` decides whether the task fails or skips the record.
                None => unconfirmed.reject(index, "the value is not text"),
            }
        }
        Ok(())
    }

    /// The broker saves the offset only after this call, so no record is lost in the buffer.
    fn flush(&mut self, _force: bool) -> Result<Vec<Position>, Error> {
        std::io::stdout().write_all(std::mem::take(&mut self.buffer).as_bytes())?;
        Ok(Vec::new())
    }
}

millrace::sink!(Printer);

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};

    #[test]
    fn text_becomes_a_line_and_other_values_are_rejected() {
        let mut sink = Printer { config: Config { prefix: "got".to_owned() }, buffer: String::new() };
        let batch = TestBatch::from([TestRecord::new().value("hello"), TestRecord::new().value([0xff])]);
        let records = SinkRecords { topic: "words", partition: 0, offsets: &[7, 8], batch: batch.batch() };
        let mut unconfirmed = Unconfirmed::default();
        sink.put(records, &mut unconfirmed).unwrap();
        assert_eq!(sink.buffer, "got 7: hello\n");
        assert_eq!(unconfirmed.outcomes(), [(1, "rejected", "the value is not text")]);
    }
}
