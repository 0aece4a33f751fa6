//! The timers as a guest uses them.

use super::*;

/// Fires the timers that are due. That of the key `p` sets itself again, 10 ms later. Returns `KEY@TIME` for each.
fn fire(entries: &mut Entries) -> Result<Vec<String>, Fault> {
    let mut fired = Vec::new();
    while let Some(Timer { key, time, stream_time, .. }) = entries.next_timer()? {
        assert_eq!((entries.time, entries.record_time()), (stream_time, stream_time));
        if key == b"p" {
            entries.set_timer(&key, time + 10, b"")?.unwrap();
        }
        fired.push(format!("{}@{time}", key.escape_ascii()));
    }
    Ok(fired)
}

/// Makes a call with one record, which sets the timer of a key or cancels it. Returns the timers that fire before it.
fn record(store: &KeyedStore, timestamp: i64, key: &str, time: Option<i64>) -> Vec<String> {
    let mut entries = store.lock();
    entries.undo_call();
    let stream_time = entries.begin_record(timestamp);
    let fired = fire(&mut entries).unwrap();
    assert_eq!(entries.time, stream_time);
    entries.change_timer(key.as_bytes(), time.map(|time| (time, &b""[..]))).unwrap();
    drop(entries);
    store.accept();
    fired
}

/// Makes the calls without records up to a time, and returns the timers of each call that has some.
fn wake(store: &KeyedStore, until: i64) -> Vec<Vec<String>> {
    let mut calls = Vec::new();
    while store.take_due(until).is_some() {
        let mut entries = store.lock();
        entries.event_time.is_waking = true;
        entries.begin_record(0);
        calls.push(fire(&mut entries).unwrap());
        entries.event_time.is_waking = false;
        drop(entries);
        store.accept();
    }
    calls.retain(|fired| !fired.is_empty());
    calls
}

fn store() -> KeyedStore {
    KeyedStore::new(64 << 20)
}

#[test]
fn timers_fire_in_the_order_of_time_and_key_with_a_record_and_without() {
    let [with_record, without] = [(); 2].map(|()| {
        let store = store();
        for (key, time) in [("b", 20), ("a", 20), ("p", 15), ("moved", 5), ("moved", 30), ("later", 31), ("gone", 9)] {
            record(&store, 1, key, Some(time));
        }
        record(&store, 1, "gone", None);
        store
    });
    let expected = ["p@15", "a@20", "b@20", "p@25", "moved@30"];
    assert_eq!(record(&with_record, 30, "none", None), expected);
    assert_eq!(wake(&without, 30).concat(), expected);
    assert_eq!(with_record.take_changes().unwrap().1.iter().len(), 4, "two entries each for `later` and `p`");
}

#[test]
fn a_heartbeat_that_is_ahead_of_the_stream_time_does_not_hide_a_gap() {
    let store = store();
    store.hold_time(true);
    // The heartbeat at 120 comes from a slower partition, and the one at 150 is too late by a millisecond.
    for timestamp in [100, 150, 300, 120] {
        assert!(record(&store, timestamp, "k", Some(timestamp + 30)).is_empty());
    }
    record(&store, 310, "k", None);
    assert_eq!(wake(&store, 1000).concat(), ["k@150", "k@180"]);
    assert_eq!(store.bytes(), 0);
}

#[test]
fn timers_that_fired_for_a_rejected_record_fire_again() {
    let store = store();
    record(&store, 1, "k", Some(10));
    let mut entries = store.lock();
    entries.begin_record(50);
    assert_eq!(fire(&mut entries).unwrap(), ["k@10"]);
    entries.undo_record();
    drop(entries);
    assert!(!store.has_unfinished_timers());
    store.accept();
    assert!(record(&store, 9, "none", None).is_empty());
    assert_eq!(record(&store, 10, "none", None), ["k@10"]);
}

#[test]
fn a_timer_sees_the_entries_that_expire_between_it_and_the_record() {
    let store = store();
    record(&store, 1, "k", Some(10));
    let entries = &mut *store.lock();
    entries.put(b"entry", b"", Some(11)).unwrap();
    entries.begin_record(50);
    let seen = [(); 2].map(|()| (entries.next_timer().unwrap().is_some(), entries.get(b"entry").unwrap().is_some()));
    assert_eq!(seen, [(true, true), (false, false)]);
}

#[test]
fn too_many_timers_for_one_record_fire_in_bounded_calls_without_records() {
    let store = store();
    (0..10_001).for_each(|key| drop(record(&store, 1, &key.to_string(), Some(10))));
    store.lock().begin_record(50);
    assert!(fire(&mut store.lock()).is_err());
    assert!(store.has_unfinished_timers());
    store.undo_call();
    assert!(!store.is_due(0));
    assert!(store.await_timers() && store.is_due(0));
    let sizes = Vec::from_iter(wake(&store, 0).iter().map(Vec::len));
    assert_eq!(sizes, [vec![1000; 10], vec![1]].concat());
    assert!(record(&store, 50, "none", None).is_empty());
}

#[test]
fn a_failed_timer_is_noticed_and_awaited_only_if_the_caller_wakes_the_guest() {
    let store = store();
    record(&store, 1, "k", Some(10));
    let mut entries = store.lock();
    entries.begin_record(50);
    entries.next_timer().unwrap().unwrap();
    assert!(entries.set_timer(b"k", 10, b"").unwrap().unwrap_err().contains("a later time"));
    entries.undo_record();
    entries.begin_record(2);
    assert!(fire(&mut entries).unwrap().is_empty());
    drop(entries);
    assert!(store.has_unfinished_timers());
    assert_eq!([store.await_timers(), store.await_timers()], [true, false]);
}

#[test]
fn wrong_timers_and_foreign_entries_are_errors() {
    let store = store();
    let entries = &mut *store.lock();
    assert!(entries.set_timer(b"k", -1, b"").unwrap().is_err());
    assert!(entries.set_timer(b"k", 1, &vec![0; LARGEST]).unwrap().is_err());
    assert_eq!(entries.set_timer(b"k", i64::MAX, b""), Ok(Ok(())));
    entries.put(b"timers/0", b"", None).unwrap();
    assert_eq!(entries.next_timer(), Err(foreign()));
}
