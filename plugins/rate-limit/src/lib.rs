//! The plugin `rate-limit`: copies at most a number of records for each key and period. `README.md` is its reference.

use millrace::window::Period;
use millrace::{NewRecord, Record, State};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::num::NonZeroU64;
use std::time::Duration;

/// The most bytes of an id in the state. An entry may have 512 KiB, including its count.
const LONGEST_ID: usize = 511 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    records: NonZeroU64,
    per: Period,
    #[serde(default)]
    by: Scope,
    #[serde(default)]
    excess: Excess,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Scope {
    #[default]
    Key,
    Partition,
    Header(String),
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Excess {
    #[default]
    Drop,
    Reject,
}

#[millrace::aggregate]
fn limit(record: &Record, state: &mut State, config: &Config) -> Result<Option<NewRecord>, &'static str> {
    if record.value().is_none() {
        return Ok(Some(NewRecord::new()));
    }
    let id = match &config.by {
        Scope::Key => record.key(),
        Scope::Partition => None,
        Scope::Header(name) => record.header(name).and_then(|header| header.value),
    };
    let hash = id.filter(|id| id.len() > LONGEST_ID).map(Sha256::digest);
    let id = hash.as_deref().or(id).unwrap_or_default();
    let count = state.get(id).and_then(|text| String::from_utf8(text).ok()?.parse().ok()).unwrap_or(0);
    if count >= config.records.get() {
        return match config.excess {
            Excess::Drop => Ok(None),
            Excess::Reject => Err("the record exceeds the rate limit"),
        };
    }
    let period = i64::try_from(Duration::from(config.per).as_millis()).unwrap_or(i64::MAX).max(1);
    state.put_until(id, (count + 1).to_string(), (state.time() - state.time() % period).saturating_add(period));
    Ok(Some(NewRecord::new()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::serde_json::{from_value, json};
    use millrace::testing::{TestBatch, TestRecord, clear_state};

    #[test]
    fn each_id_has_its_records_in_each_period() {
        let record = |(id, time)| TestRecord::new().key(id).value("v").header("id", Some(id)).timestamp(time);
        let records = [("a", 1), ("a", 2), ("b", 3), ("a", 9), ("a", 10), ("a", 0), ("a", 19)].map(record);
        let batch: TestBatch = records.into_iter().chain([TestRecord::new().key("a")]).collect();
        for (by, excess, expected) in [
            (json!("key"), "drop", "11101101"),
            (json!({"header": "id"}), "reject", "111-11-1"),
            (json!("partition"), "drop", "11001101"),
        ] {
            clear_state();
            let config = from_value(json!({"records": 2, "per": "10ms", "by": by, "excess": excess})).unwrap();
            let answers = batch.aggregate(|record, state| limit(record, state, &config)).into_iter();
            assert_eq!(
                answers.map(|it| it.map_or("-".to_owned(), |it| it.len().to_string())).collect::<String>(),
                expected
            );
        }
    }
}
