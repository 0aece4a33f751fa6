//! Windows give the results of a computation over all records.

use millrace::NewRecord;
use millrace::testing::{self, TestBatch, TestRecord};
use millrace::window::Windows;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// End, start, key and count of a window.
type Count = (i64, i64, String, usize);

/// Counts records, followed by one that closes all windows. Returns the windows, and the positions of the rejected records.
fn count(config: Value, records: &[(&str, i64)]) -> (Vec<Count>, Vec<usize>) {
    let windows: Windows = serde_json::from_value(config).unwrap();
    testing::clear_state();
    let records = records.iter().chain(&[("last", 1_000_000)]);
    let batch: TestBatch = records.map(|(key, time)| TestRecord::new().key(key).timestamp(*time)).collect();
    let mut counts = Vec::new();
    let answers = batch.aggregate(|record, state| {
        windows.add(state, record.key().unwrap(), record.timestamp(), 1, |a, b| a + b)?;
        let closed = windows.take_closed(state)?.into_iter();
        counts.extend(closed.map(|it| (it.end, it.start, String::from_utf8(it.key).unwrap(), it.value)));
        Ok::<Option<NewRecord>, String>(None)
    });
    (counts, (0..answers.len()).filter(|at| answers[*at].is_err()).collect())
}

#[test]
fn records_out_of_order_within_the_grace_period_are_counted_as_if_they_were_sorted() {
    let keys = ["a", "a/0", ""];
    let records: Vec<_> = (0..400_i64).map(|i| (keys[(i * i / 7 % 3) as usize], i * 2 + i * i * 31 % 47)).collect();
    type WindowsOf = fn(i64, &[i64]) -> Vec<(i64, i64)>;
    let shapes: [(Value, WindowsOf); 4] = [
        (json!({"tumbling": "10ms"}), |time, _| vec![(time / 10 * 10, time / 10 * 10 + 10)]),
        (json!({"hopping": "10ms", "every": "3ms"}), |time, _| {
            (0..=time).step_by(3).map(|start| (start, start + 10)).filter(|(_, end)| time < *end).collect()
        }),
        (json!({"sliding": "10ms"}), |time, _| vec![((time - 9).max(0), time + 1)]),
        (json!({"session": "10ms"}), |time, all| {
            let start =
                all.iter().rfold(time, |start, other| if start - other < 10 { start.min(*other) } else { start });
            let last = all.iter().fold(time, |last, other| if other - last < 10 { last.max(*other) } else { last });
            vec![(start, last + 10)]
        }),
    ];
    for (mut config, windows_of) in shapes {
        let mut expected = BTreeSet::new();
        for key in keys {
            let mut times: Vec<_> = records.iter().filter(|record| record.0 == key).map(|record| record.1).collect();
            times.sort_unstable();
            for (start, end) in times.iter().flat_map(|time| windows_of(*time, &times)) {
                expected.insert((
                    end,
                    start,
                    key.to_owned(),
                    times.iter().filter(|time| (start..end).contains(time)).count(),
                ));
            }
        }
        assert!(expected.len() > 30, "{config}");
        config["grace"] = "47ms".into();
        assert_eq!(count(config.clone(), &records), (Vec::from_iter(expected), Vec::new()), "{config}");
        for (key, _) in testing::state().scan(b"", None) {
            assert!(String::from_utf8(key).unwrap().contains("last"), "{config}: closed windows leave nothing");
        }
    }
}

#[test]
fn a_record_is_late_when_the_grace_period_of_its_windows_has_ended() {
    for (shape, time) in [("tumbling", 0), ("sliding", 9), ("session", 0)] {
        let records = [("b", 14), ("a", time), ("b", 15), ("a", time), ("a", -1)];
        let dropped = count(json!({shape: "10ms", "grace": "5ms"}), &records);
        let rejected = count(json!({shape: "10ms", "grace": "5ms", "late": "reject"}), &records);
        assert_eq!((dropped.1, rejected.1), (vec![4], vec![3, 4]), "{shape}");
        assert_eq!(dropped.0, count(json!({shape: "10ms", "grace": "5ms"}), &records[..3]).0, "{shape}");
    }
}

#[test]
fn a_record_in_a_closed_session_is_late_and_begins_none_that_overlaps_it() {
    let config = json!({"session": "5ms", "late": "reject"});
    let (counts, late) = count(config, &[("a", 0), ("b", 8), ("a", 4), ("a", 8), ("a", 4), ("a", 5)]);
    let expected = [(5, 0, "a", 1), (13, 5, "a", 2), (13, 8, "b", 1)];
    assert_eq!(counts, expected.map(|(end, start, key, count)| (end, start, key.to_owned(), count)));
    assert_eq!(late, [2, 4]);
}

#[test]
fn a_record_in_no_open_sliding_window_is_reported_as_late_and_stays_for_later_windows() {
    let (counts, _) = count(json!({"sliding": "10ms"}), &[("b", 20), ("a", 18), ("a", 21), ("a", 19)]);
    assert_eq!(counts, [(21, 11, "b".to_owned(), 1), (22, 12, "a".to_owned(), 3)]);
    assert_eq!(testing::late_records(), 1);
}

#[test]
fn windows_beyond_the_limit_of_a_call_stay_in_the_state() {
    let keys: Vec<_> = (0..10_005).map(|number| number.to_string()).collect();
    let records: Vec<_> = keys.iter().map(|key| (key.as_str(), 0)).collect();
    assert_eq!(count(json!({"tumbling": "1s"}), &records).0.len(), 10_000);
    let windows: Windows = serde_json::from_value(json!({"tumbling": "1s"})).unwrap();
    assert_eq!(windows.take_closed::<usize>(&mut testing::state()).unwrap().len(), 5);
}

#[test]
fn windows_close_as_fast_as_they_open() {
    let windows: Windows = serde_json::from_value(json!({"hopping": "100ms", "every": "1ms"})).unwrap();
    testing::clear_state();
    // Each call opens 15,000 windows, and about 5,000 have not ended at any time.
    for call in 0..3 {
        let times = call * 150..(call + 1) * 150;
        let batch: TestBatch =
            times.map(|time| TestRecord::new().key(time.to_string()).timestamp(100 + time)).collect();
        batch.aggregate(|record, state| {
            windows.add(state, record.key().unwrap(), record.timestamp(), 1, |a, b| a + b)?;
            windows.take_closed::<u64>(state).map(|_| None::<NewRecord>)
        });
    }
    assert!(testing::state().scan(b"", None).count() < 6000);
}

#[test]
fn calendar_windows_are_those_of_pythons_zoneinfo() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/plugins/calendar/windows.txt");
    for line in std::fs::read_to_string(path).unwrap().lines() {
        let [zone, unit, times @ ..] = <[&str; 5]>::try_from(Vec::from_iter(line.split(' '))).unwrap();
        let [time, start, end] = times.map(|time| time.parse::<i64>().unwrap());
        let config = if zone == "UTC" { json!({"calendar": unit}) } else { json!({"calendar": unit, "zone": zone}) };
        let records = [start, time, end - 1, end].map(|time| ("k", time));
        assert_eq!(count(config, &records).0, [(end, start, "k".to_owned(), 3)], "{line}");
    }
}

#[test]
fn invalid_configs_are_refused_with_the_reason() {
    for (config, reason) in [
        (json!({"tumbling": "0s"}), "only `grace` can be 0"),
        (json!({"tumbling": "-1s"}), "write a time such as"),
        (json!({"tumbling": "1s", "session": "1s"}), "set one of"),
        (json!({"hopping": "1s"}), "set one of"),
        (json!({"hopping": "1h", "every": "1s"}), "1 to 100 times"),
        (json!({"calendar": "hour"}), "expected one of `day`, `week`, `month`, `year`"),
        (json!({"calendar": "day", "tumbling": "1d"}), "set one of"),
        (json!({"tumbling": "1d", "zone": "Europe/Berlin"}), "only `calendar` windows have a `zone`"),
        (json!({"calendar": "day", "zone": "Berlin"}), "unknown time zone `Berlin`"),
    ] {
        let error = serde_json::from_value::<Windows>(config).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
