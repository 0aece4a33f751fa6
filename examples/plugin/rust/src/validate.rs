//! Rejects the records whose value is longer than `limit` of the config.

use millrace::Record;

#[derive(serde::Deserialize)]
struct Config {
    limit: usize,
}

#[millrace::filter]
fn validate(record: &Record, config: &Config) -> Result<bool, String> {
    let length = record.value().unwrap_or_default().len();
    if length > config.limit {
        // The producer gets the reason. It is also logged, so it should not contain the value.
        return Err(format!("the value has {length} bytes, and the limit is {}", config.limit));
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};

    #[test]
    fn long_values_are_rejected() {
        let batch = TestBatch::from([TestRecord::new().value("hey")]);
        assert_eq!(validate(&batch.record(0), &Config { limit: 3 }), Ok(true));
        assert!(validate(&batch.record(0), &Config { limit: 2 }).is_err());
    }
}
