//! Counts the records of each key in windows of `seconds`, and emits each new count. Records of earlier windows are left out.
//! `millrace::window` has other kinds of windows.

use millrace::{NewRecord, Reads, Record, State};
use std::num::NonZeroU32;

#[derive(serde::Deserialize)]
struct Config {
    seconds: NonZeroU32,
}

#[millrace::aggregate(reads = Reads::KEY)]
fn count(record: &Record, state: &mut State, config: &Config) -> Result<Option<NewRecord>, &'static str> {
    let key = record.key().ok_or("the record has no key")?;
    let size = i64::from(config.seconds.get()) * 1000;
    let start = state.time() / size * size;
    if record.timestamp() < start {
        return Ok(None);
    }
    let before: Option<u64> = state.get(key).and_then(|text| String::from_utf8(text).ok()?.parse().ok());
    let count = (before.unwrap_or(0) + 1).to_string();
    // The count is deleted when a record of a later window arrives.
    state.put_until(key, &count, start + size);
    Ok(Some(NewRecord::new().value(Some(count.into()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};

    #[test]
    fn each_window_has_its_own_count() {
        let config = Config { seconds: NonZeroU32::MIN };
        let batch = TestBatch::from([0, 999, 1000].map(|time| TestRecord::new().key("ada").timestamp(time)));
        let counts = ["1", "2", "1"].map(|count| Ok(vec![NewRecord::new().value(Some(count.into()))]));
        assert_eq!(batch.aggregate(|record, state| count(record, state, &config)), counts);
    }
}
