//! What no SDK does: calls in any order, and entries that only look like those of windows.

use super::*;
use crate::keyed::KeyedStore;

const MEMORY: u64 = 1 << 20;

fn windows(table: &str) -> Windows {
    Windows::parse(&format!(r#"{{"window":{{{table}}}}}"#)).unwrap()
}

fn add(windows: &Windows, entries: &mut Entries, (key, time): (&[u8], i64), value: &[u8]) -> Result<(), WindowError> {
    let merges = windows.begin_add(entries, (key.to_vec(), time, 0), MEMORY)?;
    Ok(windows.finish_add(entries, &vec![value.to_vec(); merges.len()])?)
}

#[test]
fn an_addition_is_finished_once_for_its_own_record_and_with_all_values() {
    let (store, windows) = (KeyedStore::new(MEMORY), windows(r#""tumbling":"1s""#));
    let entries = &mut *store.lock();
    let interruptions: [fn(&mut Entries); 3] = [|it| _ = it.begin_record(1), Entries::undo_record, Entries::undo_call];
    for interrupt in interruptions {
        windows.begin_add(entries, (Vec::new(), 1, 0), MEMORY).unwrap();
        interrupt(entries);
        assert!(windows.finish_add(entries, &[Vec::new()]).is_err());
    }
    windows.begin_add(entries, (Vec::new(), 1, 0), MEMORY).unwrap();
    assert!(windows.finish_add(entries, &[]).is_err());
    assert_eq!(entries.scan(b"", None, 1), Ok(Vec::new()));
    add(&windows, entries, (b"", 1), b"").unwrap();
    assert!(windows.finish_add(entries, &[Vec::new()]).is_err());
}

#[test]
fn a_record_in_a_closed_session_or_in_no_open_sliding_window_is_late() {
    for shape in ["session", "sliding"] {
        let (store, windows) = (KeyedStore::new(MEMORY), windows(&format!(r#""{shape}":"5ms","late":"reject""#)));
        let entries = &mut *store.lock();
        let is_late = [(b"a", 0), (b"b", 6), (b"a", 3), (b"a", 6)].map(|(key, time)| {
            entries.begin_record(time);
            matches!(add(&windows, entries, (key, time), b""), Err(WindowError::Rejected(_)))
        });
        assert_eq!(is_late, [false, false, true, false], "{shape}");
    }
}

#[test]
fn the_host_reads_no_more_for_a_record_than_fits_the_memory_of_the_guest() {
    let (store, windows) = (KeyedStore::new(64 << 20), windows(r#""sliding":"1h""#));
    let entries = &mut *store.lock();
    let added = (0..100).map(|time| add(&windows, entries, (b"k", time), &[0; 100 << 10]));
    let failed = added.enumerate().find(|(_, added)| added.is_err());
    assert_eq!(failed, Some((11, Err(Fault::Memory(MEMORY).into()))));
}

#[test]
fn a_call_closes_a_bounded_number_of_windows_and_asks_for_the_next_call() {
    for (count, bytes, expected) in [(10_001_u32, 1, [10_000, 1]), (30, 100 << 10, [25, 5])] {
        let (store, windows) = (KeyedStore::new(64 << 20), windows(r#""tumbling":"1s""#));
        (0..count).for_each(|key| add(&windows, &mut store.lock(), (&key.to_be_bytes(), 0), &vec![0; bytes]).unwrap());
        store.accept();
        let wake = || {
            let mut entries = store.lock();
            entries.advance(1000);
            (entries.event_time.is_waking, entries.event_time.wake_at) = (true, None);
            let closed = windows.take_closed(&mut entries).unwrap().len();
            assert_eq!(windows.take_closed(&mut entries), Ok(Vec::new()));
            drop(entries);
            store.accept();
            (closed, store.is_due(1000))
        };
        assert_eq!([wake(), wake()], [(expected[0], true), (expected[1], false)]);
    }
}

#[test]
fn extreme_times_and_foreign_entries_do_not_overflow() {
    let (most, longest) = (i64::MAX, "4294967295d");
    let foreign = [
        (format!("window/{most}/0/k"), String::new()),
        ("window/-1/x".to_owned(), String::new()),
        ("sessions/k".to_owned(), format!("[[0,{most}]]")),
        (format!("times/1/k/0000000000000000001/{most}"), String::new()),
    ];
    let hopping = format!(r#""every":"{longest}","hopping""#);
    for (shape, (name, value)) in
        [r#""session""#, r#""sliding""#, &hopping].iter().flat_map(|it| [it; 4].into_iter().zip(&foreign))
    {
        let windows = windows(&format!(r#"{shape}:"{longest}","grace":"{longest}""#));
        let store = KeyedStore::new(MEMORY);
        let entries = &mut *store.lock();
        entries.put(name.as_bytes(), value.as_bytes(), None).unwrap();
        entries.event_time.is_waking = true;
        for time in [i64::MIN, 0, keys::LARGEST, most, 0] {
            entries.begin_record(time);
            let results = [add(&windows, entries, (b"k", time), b""), windows.take_closed(entries).map(drop)];
            assert!(!results.iter().any(|it| matches!(it, Err(WindowError::Fault(_)))), "{shape} {name}: {results:?}");
        }
    }
}

#[test]
fn the_first_window_is_that_of_the_accepted_state() {
    let (store, windows) = (KeyedStore::new(MEMORY), windows(r#""tumbling":"1s""#));
    store.lock().put(b"x/1/1/k", b"", None).unwrap();
    store.accept();
    assert_eq!(store.first_window_end(), None);
    add(&windows, &mut store.lock(), (b"a", 7500), b"").unwrap();
    add(&windows, &mut store.lock(), (b"b", 2500), b"").unwrap();
    store.accept();
    add(&windows, &mut store.lock(), (b"c", 500), b"").unwrap();
    assert_eq!(store.first_window_end(), Some(3000));
}

#[test]
fn calendar_windows_are_those_of_pythons_zoneinfo() {
    let store = KeyedStore::new(MEMORY);
    for line in include_str!("../../../../../../tests/plugins/calendar/windows.txt").lines() {
        let [zone, unit, times @ ..] = <[&str; 5]>::try_from(Vec::from_iter(line.split(' '))).unwrap();
        let [time, start, end] = times.map(|time| time.parse::<i64>().unwrap());
        let windows = windows(&format!(r#""calendar":"{unit}","zone":"{zone}""#));
        for time in [time, start, end - 1] {
            let merges = windows.begin_add(&mut store.lock(), (Vec::new(), time, 0), MEMORY).unwrap();
            assert_eq!(Vec::from_iter(merges.iter().map(|it| it.bounds)), [Some((start, end))], "{line}");
        }
    }
}

#[test]
fn the_lifetime_of_calendar_windows_is_that_of_the_longest_one() {
    let hours = |(unit, zone)| longest_period(unit, Some(zone)).map(|period| period / 3_600_000);
    let calendars = [("day", "UTC"), ("day", "Europe/Berlin"), ("month", "Pacific/Apia"), ("day", "Nowhere")];
    assert_eq!(calendars.map(hours), [Some(24), Some(25), Some(31 * 24 + 1), None]);
}

#[test]
fn an_unknown_zone_gets_a_similar_one_as_its_example() {
    for (name, example) in [("Asia/Tokio", "Asia/Tokyo"), ("new york", "America/New_York"), ("GMT+1", "Europe/Berlin")]
    {
        let expected = format!("unknown time zone `{name}`; write a name of the IANA database, such as {example}");
        assert_eq!(zone_rules(name).unwrap_err().to_string(), expected);
    }
    assert!(zone_rules(&"x".repeat(10_000)).unwrap_err().to_string().len() < 200);
}

#[test]
fn a_guest_gets_the_zones_beside_a_calendar_anywhere_in_its_config() {
    let config = r#"{"zone":"Japan","a":[{"calendar":"day","zone":"utc"}],"b":{"calendar":"day","zone":"x"}}"#;
    let [known, unknown] = <[(String, String); 2]>::try_from(zones_for_guest(config)).unwrap();
    assert!(known.0 == "zone:utc" && known.1.starts_with("545a6966"), "{known:?}");
    assert_eq!(unknown, ("unknown-zone:x".to_owned(), zone_rules("x").unwrap_err().to_string()));
}
