//! Calendar windows in a time zone.

use crate::aggregates::{apply, files, read};
use crate::commands::run;
use millrace_tests::broker::{Broker, skipped_on_kafka};
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, until};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::Value;
use std::time::Duration;

const HOUR: i64 = 3_600_000;
/// Midnights in Berlin in 2024. The clocks went forward on March 31, and back on October 27.
const MARCH_1: i64 = 1_709_247_600_000;
const MARCH_30: i64 = 1_711_753_200_000;
const APRIL_1: i64 = 1_711_922_400_000;
const OCTOBER_1: i64 = 1_727_733_600_000;
const OCTOBER_26: i64 = 1_729_893_600_000;
const DECEMBER_2: i64 = 1_733_094_000_000;
const KEEP: &str = "config = { 'retention.ms' = -1 }\n";

fn count(output: &str, window: &str) -> String {
    format!(
        "[[plugin]]\nuse = 'count-by-window'\nstage = 'follow'\noutputs = ['{output}']\nstate = '1MiB'\n\
         limits.time = '10s'\nconfig = {{ window = {{ {window}, grace = '0s' }} }}\n"
    )
}

/// Waits for the results of both keys before December, and compares their starts, their hours and their counts.
#[track_caller]
fn expect_windows(broker: &Broker, topic: &str, expected: &[(i64, i64, i64)]) {
    let parse = |(key, value): (String, String)| {
        let value: Value = serde_json::from_str(&value).unwrap();
        let [start, end, count] = ["start", "end", "count"].map(|field| value[field].as_i64().unwrap());
        (end <= DECEMBER_2).then_some((key, (start, (end - start) / HOUR, count)))
    };
    let results = || Vec::from_iter(read(&broker.bootstrap(), topic).into_iter().filter_map(parse));
    let mut found = until(results, |found| found.len() >= 2 * expected.len());
    found.sort();
    let of_key = |key: &str| Vec::from_iter(expected.iter().map(|window| (key.to_owned(), *window)));
    assert_eq!(found, ["a", "b"].map(of_key).concat());
}

#[test]
fn hours_roll_up_into_days_of_23_and_25_hours_and_these_into_months() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    let source = format!("partitions = 2\n{KEEP}");
    apply(&broker, &[("in", &source)]);
    let producer: Closing<BaseProducer> =
        config(&broker.bootstrap()).set("enable.idempotence", "true").create().map(Closing::new).unwrap();
    // Three days around each change have a record in each hour. Three later records close the windows of each step.
    for (first, records, every) in [(MARCH_30, 71, HOUR), (OCTOBER_26, 73, HOUR), (DECEMBER_2, 3, 48 * HOUR)] {
        for time in (0..records).map(|number| first + number * every) {
            for (partition, key) in [(0, "a"), (1, "b")] {
                let record = BaseRecord::<str, str>::to("in").partition(partition).key(key).payload("x");
                producer.send(record.timestamp(time)).unwrap();
            }
        }
    }
    producer.flush(Duration::from_secs(90)).unwrap();

    let source = source + &count("hours", "tumbling = '1h'");
    let [hours, days] = [("days", "day"), ("months", "month")].map(|(output, unit)| {
        KEEP.to_owned() + &count(output, &format!("calendar = '{unit}', zone = 'Europe/Berlin'"))
    });
    apply(&broker, &[("in", &source), ("hours", &hours), ("days", &days), ("months", KEEP)]);
    let spring = [(0, 24), (24, 23), (47, 24)].map(|(after, hours)| (MARCH_30 + after * HOUR, hours, hours));
    let autumn = [(0, 24), (24, 25), (49, 24)].map(|(after, hours)| (OCTOBER_26 + after * HOUR, hours, hours));
    expect_windows(&broker, "days", &[spring, autumn].concat());
    expect_windows(&broker, "months", &[(MARCH_1, 743, 2), (APRIL_1, 720, 1), (OCTOBER_1, 745, 3)]);
}

#[test]
fn a_plan_refuses_an_unknown_time_zone_at_its_line() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    let dir = files(&[("in", &count("days", "calendar = 'day', zone = 'Europe/Wien'")), ("days", "")]);
    let (code, _, error) = run(&broker, &["plan", dir.path().to_str().unwrap()], "");
    assert!(code == 1 && error.contains("in.toml:9:"), "{error}");
    assert!(error.contains("unknown time zone `Europe/Wien`; write a name of the IANA database"), "{error}");
}
