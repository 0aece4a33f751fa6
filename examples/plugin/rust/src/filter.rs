//! Keeps the records whose value contains the text `contains` of the config, and tombstones.

use memchr::memmem;
use millrace::Record;

#[derive(serde::Deserialize)]
struct Config {
    contains: String,
}

#[millrace::filter]
fn keep(record: &Record, config: &Config) -> bool {
    // A record without a value is a tombstone. Without it, a compacted topic would have its key for ever.
    record.value().is_none_or(|value| memmem::find(value, config.contains.as_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};

    #[test]
    fn records_with_the_text_are_kept() {
        let config = Config { contains: "error".to_owned() };
        let batch = TestBatch::from([TestRecord::new().value("an error"), TestRecord::new().value("all is well")]);
        assert!(keep(&batch.record(0), &config));
        assert!(!keep(&batch.record(1), &config));
    }
}
