//! The plugin `count-by-window`: counts the records of each key in windows of time. `README.md` is its reference.

use millrace::window::{Window, Windows};
use millrace::{NewRecord, Record, State};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    window: Windows,
    /// Whether every change of a count is emitted, instead of the final count.
    #[serde(default)]
    updates: bool,
}

#[millrace::aggregate]
fn count(record: &Record, state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    let changed = config.window.add(state, record.key().unwrap_or_default(), record.timestamp(), 1, |a, b| a + b)?;
    let closed = config.window.take_closed(state)?;
    Ok(if config.updates { changed } else { closed }.into_iter().map(result).collect())
}

fn result(Window { key, start, end, value: count }: Window<u64>) -> NewRecord {
    let value = format!(r#"{{"start":{start},"end":{end},"count":{count}}}"#);
    NewRecord::new().key(Some(key)).value(Some(value.into_bytes())).without_headers()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::serde_json::{from_value, json};
    use millrace::testing::{TestBatch, TestRecord, clear_state};

    #[test]
    fn a_count_is_emitted_when_its_window_closes_or_with_each_update() {
        let batch = TestBatch::from([1, 9, 10].map(|time| TestRecord::new().key("k").timestamp(time)));
        let of = |start, value| Ok(vec![result(Window { key: b"k".to_vec(), start, end: start + 10, value })]);
        for (updates, expected) in
            [(false, [Ok(vec![]), Ok(vec![]), of(0, 2)]), (true, [of(0, 1), of(0, 2), of(10, 1)])]
        {
            clear_state();
            let config = from_value(json!({"window": {"tumbling": "10ms"}, "updates": updates})).unwrap();
            assert_eq!(batch.aggregate(|record, state| count(record, state, &config)), expected);
        }
    }
}
