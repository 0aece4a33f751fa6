use super::*;
use millrace::serde_json::{Value, from_value, json};
use millrace::testing::{self, TestBatch, TestRecord, advance_time, clear_state, late_records, requested_wake};

const TOPICS: [&str; 2] = ["a", "b"];

fn configured(config: Value) -> Config {
    clear_state();
    testing::set_inputs(&TOPICS, &[]);
    from_value(config).unwrap()
}

#[derive(Clone, Debug)]
struct Event {
    side: usize,
    key: Option<&'static str>,
    value: Option<String>,
    time: i64,
}

fn event(side: usize, value: &str, time: i64) -> Event {
    Event { side, key: Some("k"), value: Some(value.to_owned()), time }
}

fn add(event: &Event, config: &Config) -> Result<Vec<NewRecord>, String> {
    let record = TestRecord::new().origin(TOPICS[event.side], 0, 0).timestamp(event.time);
    let record = event.key.iter().fold(record, TestRecord::key);
    let record = event.value.iter().fold(record, TestRecord::value);
    let results = TestBatch::from([record]).aggregate(|record, state| join(record, state, config)).remove(0)?;
    Ok(results.into_iter().map(|result| result.key(event.key.map(Vec::from))).collect())
}

fn advance(time: i64, config: &Config) -> Vec<NewRecord> {
    advance_time(time, |state| wake(state, config)).unwrap()
}

fn result(key: Option<&str>, [left, right]: [&str; 2], time: i64) -> NewRecord {
    let value = format!(r#"{{"left":{left},"right":{right}}}"#);
    NewRecord::new().key(key.map(Vec::from)).value(Some(value.into())).timestamp(time).without_headers()
}

/// Compares every record with every other one.
fn model(events: &[Event], kind: &str, within: i64) -> Vec<NewRecord> {
    let valued = || events.iter().filter_map(|event| Some((event, event.value.as_deref()?)));
    let mut results = Vec::new();
    for (one, value) in valued() {
        let is_near =
            |other: &Event| one.key.is_some() && one.key == other.key && (one.time - other.time).abs() <= within;
        let partners: Vec<_> = valued().filter(|(other, _)| other.side != one.side && is_near(other)).collect();
        if partners.is_empty() && (kind == "outer" || kind == "left" && one.side == 0) {
            results.push(result(one.key, if one.side == 0 { [value, "null"] } else { ["null", value] }, one.time));
        }
        let pairs = partners.iter().map(|(other, right)| result(one.key, [value, right], one.time.max(other.time)));
        results.extend(pairs.filter(|_| one.side == 0));
    }
    results
}

fn sorted(results: &[NewRecord]) -> Vec<String> {
    let mut shown: Vec<_> = results.iter().map(|result| format!("{result:?}")).collect();
    shown.sort();
    shown
}

#[test]
fn every_interleaving_has_the_results_of_the_model() {
    for seed in 0..600_u64 {
        let mut bits = seed;
        let mut below = |bound: i64| {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (bits >> 33) as i64 % bound
        };
        let (kind, within, grace) = (["inner", "left", "outer"][seed as usize % 3], below(8), below(5));
        let config = configured(json!({"kind": kind, "within": format!("{within}ms"), "grace": format!("{grace}ms")}));
        // Each side has records that are at most the grace behind its own time. One may be far ahead of the other.
        let (mut clocks, mut events, lean) = ([0; 2], Vec::new(), 1 + below(9));
        let mut found = advance(0, &config);
        for number in 0..80 {
            let side = usize::from(below(10) < if number < 40 { lean } else { 10 - lean });
            clocks[side] += below(3);
            if below(3) == 0 {
                found.extend(advance(clocks[0].min(clocks[1]), &config));
            }
            let key = [Some("k"), Some("k"), Some("kk"), Some(""), None][below(5) as usize];
            let value = (below(10) > 0).then(|| number.to_string());
            let event = Event { side, key, value, time: (clocks[side] - below(grace + 1)).max(0) };
            found.extend(add(&event, &config).unwrap());
            events.push(event);
        }
        found.extend(advance(1000, &config));
        assert_eq!(sorted(&found), sorted(&model(&events, kind, within)), "seed {seed}");
        assert_eq!((late_records(), requested_wake()), (0, None), "seed {seed}");
        assert_eq!(testing::state().scan(b"", None).count(), 0, "seed {seed}");
    }
}

const MINUTE: i64 = 60_000;

#[test]
fn an_inner_join_without_grace_pairs_every_record_that_is_not_behind_the_floor() {
    for limit in [usize::MAX, 30] {
        let config = configured(json!({"within": "20m"}));
        testing::set_state_limit(limit);
        let mut bits = 1_u64;
        let mut found = Vec::new();
        let mut timely = Vec::new();
        for number in 0..300 {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let delay = (bits >> 33) as i64 % 90;
            let event = event((bits >> 60) as usize % 2, &number.to_string(), (100 + number - delay) * MINUTE);
            let late_before = late_records();
            found.extend(add(&event, &config).unwrap());
            let is_late = late_records() > late_before;
            assert!(!is_late || event.time < testing::state().floor(), "{event:?}");
            timely.extend((!is_late).then_some(event));
        }
        assert_eq!(sorted(&found), sorted(&model(&timely, "inner", 20 * MINUTE)), "{limit}");
        assert_eq!(timely.len() < 300, limit == 30, "{} records were in time", timely.len());
    }
}

#[test]
fn entries_that_expire_are_held_from_then_on_and_a_record_whose_partners_have_expired_is_late() {
    let expiring = configured(json!({"within": "10ms", "grace": "0s"}));
    add(&event(0, "0", 80), &expiring).unwrap();
    (0..2500).for_each(|number| drop(add(&event(0, &number.to_string(), 100), &expiring).unwrap()));
    let holding: Config = from_value(json!({"within": "10ms"})).unwrap();
    // The broker makes such a call after it has restored a state.
    testing::state().wake_at(100);
    advance(100, &holding);
    advance(5000, &holding);
    add(&event(0, "2500", 100), &holding).unwrap();
    assert_eq!((add(&event(1, "1", 105), &holding).unwrap().len(), late_records()), (2501, 0));
    assert_eq!((add(&event(1, "2", 90), &holding), late_records()), (Ok(vec![]), 1));
}

#[test]
fn an_unmatched_record_is_written_when_its_last_partner_would_be_late() {
    let config = configured(json!({"kind": "left", "within": "10ms", "grace": "5ms"}));
    assert_eq!(testing::declared_ordering(), (true, Some(Duration::from_millis(15))));
    assert_eq!((add(&event(1, "0", 0), &config), requested_wake()), (Ok(vec![]), None));
    assert_eq!((add(&event(0, "1", 100), &config), requested_wake()), (Ok(vec![]), Some(116)));
    assert_eq!(advance(115, &config), []);
    assert_eq!((advance(116, &config), requested_wake()), (vec![result(Some("k"), ["1", "null"], 100)], None));
    assert_eq!((add(&event(1, "2", 110), &config), late_records()), (Ok(vec![]), 1));
}

#[test]
fn many_unmatched_records_with_one_key_and_time_are_written_in_several_calls() {
    let config = configured(json!({"kind": "outer", "within": "0s", "grace": "0s"}));
    (0..2500).for_each(|number| assert_eq!(add(&event(1, &number.to_string(), 5), &config), Ok(vec![])));
    let mut calls = 0;
    let found = advance_time(6, |state| write_unmatched(state, &config).inspect(|_| calls += 1)).unwrap();
    let expected: Vec<_> = (0..2500).map(|number| result(Some("k"), ["null", &number.to_string()], 5)).collect();
    assert_eq!((found, calls), (expected, 3));
}

#[test]
fn the_fields_can_be_renamed_and_bad_records_are_rejected() {
    let config = configured(json!({"within": "1s", "grace": "2s", "left": "order", "right": "pay\"ment"}));
    assert_eq!(testing::declared_ordering(), (true, Some(Duration::from_secs(2))));
    for (bad, reason) in [
        (event(0, "{", 1), "the value cannot be joined: invalid JSON"),
        (event(0, "1", -1), "the timestamp -1"),
        (event(0, &"1".repeat(9_000_000), 1), "a join keeps at most 8192000"),
    ] {
        assert!(add(&bad, &config).unwrap_err().contains(reason), "{reason}");
    }
    add(&event(1, " [2] ", 7), &config).unwrap();
    let renamed = result(Some("k"), ["", ""], 7).value(Some(br#"{"order":1,"pay\"ment":[2]}"#.into()));
    assert_eq!(add(&event(0, "1", 3), &config), Ok(vec![renamed]));
}

#[test]
fn a_config_that_cannot_work_is_refused_with_the_way_out() {
    let refusal = |topics: &[&str], broadcast: &[&str], config: Value| {
        testing::set_inputs(topics, broadcast);
        from_value::<Config>(config).err().unwrap().to_string()
    };
    assert!(refusal(&TOPICS, &[], json!({})).contains("within = \"1m\""));
    assert!(refusal(&[], &[], json!({"within": "1s"})).contains("inputs = [\"TOPIC\"]"));
    assert!(refusal(&["a", "b", "c"], &[], json!({"within": "1s"})).contains("two topics, not 3"));
    assert!(refusal(&TOPICS, &["b"], json!({"within": "1s"})).contains("`inputs` instead of `broadcast`"));
    assert!(refusal(&TOPICS, &[], json!({"within": "1s", "left": "right"})).contains("choose two names"));
}
