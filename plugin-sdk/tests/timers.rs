//! An aggregate with a config, timers and windows.

use millrace::testing::{TestBatch, TestRecord};
use millrace::timer::Timer;
use millrace::window::Windows;
use millrace::{NewRecord, Record, State};

#[derive(serde::Deserialize)]
struct Config {
    window: Windows,
}

/// Counts the gaps between heartbeats in windows.
#[millrace::aggregate(timer = timer, wake = close)]
fn heartbeat(record: &Record<'_>, state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    state.set_timer(record.key().unwrap_or_default(), record.timestamp() + 30, "")?;
    close(state, config)
}

fn timer(timer: &Timer, state: &mut State, config: &Config) -> Result<Option<NewRecord>, String> {
    config.window.add(state, b"gaps", timer.time, 1_u32, |a, b| a + b).map(|_| None)
}

fn close(state: &mut State, config: &Config) -> Result<Vec<NewRecord>, String> {
    let closed = config.window.take_closed::<u32>(state)?.into_iter();
    Ok(closed.map(|window| window.result().value(Some(window.value.to_string().into()))).collect())
}

#[test]
fn a_timer_is_not_late_for_a_window_that_the_next_record_closes() {
    let config: Config = serde_json::from_str(r#"{"window":{"tumbling":"100ms"}}"#).unwrap();
    let records = [("a", 1), ("b", 2), ("a", 500)].map(|(key, time)| TestRecord::new().key(key).timestamp(time));
    let answers = TestBatch::from(records).aggregate_with_timers(
        |record, state| heartbeat(record, state, &config),
        |it, state| timer(it, state, &config),
    );
    let gaps = NewRecord::new().key(Some("gaps".into())).value(Some("2".into())).timestamp(99).without_headers();
    assert_eq!(answers, [Ok(vec![]), Ok(vec![]), Ok(vec![gaps])]);
}
