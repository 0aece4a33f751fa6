//! The connectors `file-source` and `file-sink`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_tests::broker::{Broker, Options};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::seed::Seed;
use millrace_tests::{delay, extent};
use serde_json::{Value, json};

use crate::runtime;
use crate::support::{command, committed, deploy, produce, refusal, rest, task_in_state};

fn append(path: &Path, text: &str) {
    File::options().create(true).append(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
}

fn numbered(numbers: Range<u64>) -> Vec<String> {
    numbers.map(|number| format!("{number:099}")).collect()
}

fn lines(numbers: Range<u64>) -> String {
    numbered(numbers).join("\n") + "\n"
}

/// Waits until a topic has as many records as expected, and compares their values.
#[track_caller]
fn expect(broker: &Broker, topic: &str, expected: &[impl AsRef<str>]) {
    let seen = until(|| committed(&broker.bootstrap(), topic), |seen| seen.len() >= expected.len());
    for (index, seen) in seen.iter().enumerate() {
        let value = String::from_utf8_lossy(seen.record.value.as_deref().unwrap());
        assert_eq!(Some(&*value), expected.get(index).map(AsRef::as_ref), "record {index}");
    }
}

/// Returns the config of a source that follows `app.log`.
fn source(directory: &Path) -> Value {
    json!({
        "connector.class": "file-source", "file": directory.join("app.log"), "topic": "lines",
        "poll.interval.ms": "20", "grants.read": directory,
    })
}

/// Rotates `app.log` as logrotate does.
fn rotate(directory: &Path, copies: bool) {
    let numbered = |number: u32| directory.join(format!("app.log.{number}"));
    for number in (1..100).rev().filter(|&number| numbered(number).exists()) {
        fs::rename(numbered(number), numbered(number + 1)).unwrap();
    }
    let live = directory.join("app.log");
    if copies {
        fs::copy(&live, numbered(1)).unwrap();
    } else {
        fs::rename(&live, numbered(1)).unwrap();
    }
    File::create(live).unwrap();
}

#[test]
fn a_file_is_followed_from_before_it_exists_and_from_an_offset_of_kafka_connect() {
    let (broker, granted) = (Broker::start(), tempfile::tempdir().unwrap());
    let (http, directory) = (broker.http(), granted.path().join("later"));
    let (mut config, file) = (source(&directory), directory.join("app.log"));
    config["grants.read"] = json!(granted.path());
    deploy(http, "tail", config);
    task_in_state(http, "tail", "RUNNING");
    fs::create_dir(&directory).unwrap();
    append(&file, "\u{feff}one\r\ntw");
    expect(&broker, "lines", &["one"]);
    append(&file, "o\n");
    expect(&broker, "lines", &["one", "two"]);

    let offsets = || rest(http, "GET", "/connectors/tail/offsets", None).1;
    let offsets = until(offsets, |offsets| offsets["offsets"][0]["offset"]["position"] == 12);
    assert_eq!(offsets["offsets"][0]["partition"], json!({"filename": file}));
    rest(http, "PUT", "/connectors/tail/stop", None);
    let altered = json!({"offsets": [{"partition": {"filename": file}, "offset": {"position": 8}}]});
    until(|| rest(http, "PATCH", "/connectors/tail/offsets", Some(altered.clone())), |(status, _)| *status == 200);
    rest(http, "PUT", "/connectors/tail/resume", None);
    expect(&broker, "lines", &["one", "two", "two"]);
}

#[test]
fn each_line_arrives_once_and_in_order_despite_rotations_and_kills() {
    let mut seed = Seed::from_environment("file-source");
    let (mut broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let (file, mut next) = (directory.path().join("app.log"), 1);
    append(&file, &lines(0..1));
    deploy(broker.http(), "tail", source(directory.path()));
    expect(&broker, "lines", &numbered(0..1));
    let mut write_and_rotate = |steps| {
        for _ in 0..steps {
            let count = seed.between(1, 1500);
            let text = lines(next..next + count);
            let (first, second) = text.split_at(usize::try_from(seed.between(0, 100 * count)).unwrap());
            append(&file, first);
            delay::pace(Duration::from_millis(seed.between(0, 30)));
            append(&file, second);
            next += count;
            if seed.between(0, 2) == 0 {
                rotate(directory.path(), seed.between(0, 2) == 0);
            }
        }
        next
    };
    for _ in 0..extent::pick(1, 3) {
        write_and_rotate(12);
        broker.kill();
        write_and_rotate(4);
        broker.restart();
        task_in_state(broker.http(), "tail", "RUNNING");
    }
    let end = write_and_rotate(12);
    expect(&broker, "lines", &numbered(0..end));
}

#[test]
fn csv_files_become_json_and_bad_rows_become_dead_letters() {
    let (mut broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let config = json!({
        "connector.class": "file-source", "file.pattern": directory.path().join("*.csv"), "format": "csv",
        "topic": "rows", "max.line.bytes": "100", "poll.interval.ms": "20", "grants.read": directory.path(),
        "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "bad",
    });
    let (first, long) = (directory.path().join("a.csv"), "x".repeat(2_000_000));
    append(&directory.path().join("other.txt"), "not\nselected\n");
    append(&first, &format!("id,text\n1,\"two\nlines\"\nshort\n{long}\n2,b\n"));
    deploy(broker.http(), "csv", config);
    let mut rows = vec![r#"{"id":"1","text":"two\nlines"}"#, r#"{"id":"2","text":"b"}"#];
    expect(&broker, "rows", &rows);
    expect(&broker, "bad", &["short", &long[..1024]]);
    broker.kill();
    append(&first, "3,c\n");
    append(&directory.path().join("b.csv"), "name\nd\n");
    broker.restart();
    rows.extend([r#"{"id":"3","text":"c"}"#, r#"{"name":"d"}"#]);
    expect(&broker, "rows", &rows);
    assert_eq!(committed(&broker.bootstrap(), "rows")[3].record.key.as_deref(), Some(b"b.csv".as_slice()));
}

#[test]
fn mistakes_are_named_with_their_remedy() {
    let (broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let (http, path) = (broker.http(), directory.path());
    let trace = |name| task_in_state(http, name, "FAILED")["trace"].to_string();
    let relative = json!({"connector.class": "file-source", "file": "app.log", "topic": "t"});
    assert!(refusal(http, "relative", relative).contains("write the absolute path"));
    let neither = json!({"connector.class": "file-sink", "topics": "t"});
    assert!(refusal(http, "neither", neither).contains("set either `file` or `directory`"));

    deploy(http, "read", json!({"connector.class": "file-source", "file": path.join("app.log"), "topic": "t"}));
    assert!(trace("read").contains("`grants.read`"));
    produce(&broker.bootstrap(), "t", &[Record::new(None, Some(b"x"), 1)]);
    deploy(http, "write", json!({"connector.class": "file-sink", "directory": path, "topics": "t"}));
    assert!(trace("write").contains("`grants.write`"));

    let mut config = source(path);
    config["format"] = json!("json");
    append(&path.join("app.log"), "{}\nno\n");
    deploy(http, "json", config);
    assert!(trace("json").contains("the line at byte 3 of app.log is not JSON"));
}

#[test]
fn a_file_is_copied_through_a_topic_at_least_once() {
    let (mut broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let (input, output) = (directory.path().join("app.log"), directory.path().join("out/copy.txt"));
    let copied = || fs::read_to_string(&output).unwrap_or_default();
    let wait_for = |number: u64| until(|| copied().ends_with(&lines(number..number + 1)), |is_there| *is_there);
    append(&input, &lines(0..30_000));
    deploy(broker.http(), "tail", source(directory.path()));
    let sink =
        json!({"connector.class": "file-sink", "file": output, "topics": "lines", "grants.write": directory.path()});
    deploy(broker.http(), "copy", sink);
    wait_for(29_999);
    assert!(copied() == lines(0..30_000));
    append(&input, &lines(30_000..60_000));
    broker.kill();
    append(&input, &lines(60_000..60_001));
    broker.restart();
    wait_for(60_000);
    // The copy may go back, and have a line that is cut short, but it has no gap.
    let mut next = 0;
    for number in copied().lines().filter(|line| line.len() == 99).map(|line| line.parse::<u64>().unwrap()) {
        assert!(number <= next, "{number} follows {next}");
        next = number + 1;
    }
}

/// Returns the text of each finished file.
fn finished(directory: &Path) -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_file() {
            files.insert(path.clone(), fs::read_to_string(path).unwrap());
        } else if !path.ends_with(".millrace") {
            files.extend(finished(&path));
        }
    }
    files
}

#[test]
fn each_record_is_in_exactly_one_finished_file_despite_kills() {
    const KEYS: [(&str, &str); 3] = [("plain", "key=plain"), ("../../x", "key=%2E.%2F..%2Fx"), ("", "key=")];
    let options = Options { config: vec![("num.partitions".into(), "2".into())], ..Options::default() };
    let (mut broker, directory) = (Broker::with(options), tempfile::tempdir().unwrap());
    let record = |n: usize| Record::new(Some(KEYS[n % 3].0.as_bytes()), Some(n.to_string().as_bytes()), 1);
    let records: Vec<_> = (0..12_000).zip([0, 1].into_iter().cycle()).map(|(n, on)| record(n).on(on)).collect();
    let config = json!({
        "connector.class": "file-sink", "topics": "t", "tasks.max": "2", "directory": directory.path(),
        "format": "envelope-json", "partition.by": "key", "flush.size": "70", "file.max.age.ms": "300",
        "grants.write": directory.path(),
    });
    deploy(broker.http(), "export", config);
    let count = || finished(directory.path()).values().map(|text| text.lines().count()).sum::<usize>();
    let mut earlier = Vec::new();
    for (round, part) in records.chunks(4000).enumerate() {
        produce(&broker.bootstrap(), "t", part);
        until(count, |count| *count > 4000 * round);
        broker.kill();
        earlier.extend(finished(directory.path()));
        broker.restart();
    }
    produce(&broker.bootstrap(), "t", &[record(12_000), record(12_001).on(1)]);
    until(count, |count| *count >= 12_002);

    let (files, mut numbers) = (finished(directory.path()), Vec::new());
    assert!(earlier.iter().all(|(path, text)| files.get(path) == Some(text)), "a finished file has changed");
    for (path, text) in &files {
        for line in text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
            let number = usize::try_from(line["value"].as_u64().unwrap()).unwrap();
            assert_eq!((&line["partition"], &line["offset"]), (&json!(number % 2), &json!(number / 2)));
            assert_eq!(path.parent().unwrap(), directory.path().join("t").join(KEYS[number % 3].1));
            numbers.push(number);
        }
    }
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..12_002));
}

#[test]
fn records_in_any_partition_wake_a_sink_and_reach_its_file_once() {
    const PARTITIONS: i32 = 20;
    let options = Options { config: vec![("num.partitions".into(), PARTITIONS.to_string())], ..Options::default() };
    let broker = Broker::with(options);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("out");
    let config = json!({"connector.class": "file-sink", "topics": "t", "file": file, "grants.write": directory.path()});
    let mut expected = Vec::new();
    for (round, partitions) in [0..PARTITIONS, 7..8, 7..8, 3..12, 19..20].into_iter().enumerate() {
        let value = |partition: i32| format!("{round}-{partition:02}");
        let record = |partition: i32| Record::new(None, Some(value(partition).as_bytes()), 1).on(partition);
        produce(&broker.bootstrap(), "t", &Vec::from_iter(partitions.clone().map(record)));
        expected.extend(partitions.map(value));
        if round == 0 {
            deploy(broker.http(), "export", config.clone());
        }
        let read = || fs::read_to_string(&file).unwrap_or_default();
        let text = until(read, |text| text.matches('\n').count() >= expected.len());
        let mut written = Vec::from_iter(text.lines());
        written.sort_unstable();
        assert_eq!(written, expected);
    }
    let saved = || -> u64 {
        let answer = rest(broker.http(), "GET", "/connectors/export/offsets", None).1;
        let offsets = answer["offsets"].as_array().unwrap();
        offsets.iter().map(|entry| entry["offset"]["kafka_offset"].as_u64().unwrap()).sum()
    };
    until(saved, |sum| *sum == expected.len() as u64);
}

#[test]
fn a_partition_that_waits_for_another_attempt_holds_up_no_other_of_its_round() {
    let options = Options { config: vec![("num.partitions".into(), "3".into())], ..Options::default() };
    let broker = Broker::with(options);
    runtime::push_scripted(broker.http());
    let write = |values: &[(&str, i32)]| {
        let record = |(value, partition): &(&str, i32)| Record::new(None, Some(value.as_bytes()), 1).on(*partition);
        produce(&broker.bootstrap(), "t", &Vec::from_iter(values.iter().map(record)));
    };
    let target = runtime::Target::new();
    let sorted = |count: usize| {
        let mut values = target.values(count);
        values.sort_unstable();
        values
    };
    write(&[("a", 0), ("retry", 1), ("b", 1), ("c", 2)]);
    deploy(broker.http(), "out", target.config(json!({"topics": "t"})));
    assert_eq!(sorted(2), ["a", "c"]);
    write(&[("d", 1), ("e", 2)]);
    assert_eq!(sorted(3), ["a", "c", "e"]);
    target.accept();
    assert_eq!(sorted(6), ["a", "b", "c", "d", "e", "retry"]);
}

#[test]
fn files_are_partitioned_by_the_time_of_their_records() {
    let (broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let records = [("a", 1_767_225_599_999), ("b", 1_767_225_600_000), ("c", 1_767_225_599_000)];
    produce(&broker.bootstrap(), "t", &records.map(|(value, time)| Record::new(None, Some(value.as_bytes()), time)));
    let config = json!({
        "connector.class": "file-sink", "topics": "t", "directory": directory.path(), "partition.by": "time",
        "flush.size": "2", "grants.write": directory.path(),
    });
    deploy(broker.http(), "export", config);
    let expected = [
        ("t/date=2025-12-31/hour=23/t+0+00000000000000000000.txt", "a\nc\n"),
        ("t/date=2026-01-01/hour=00/t+0+00000000000000000001.txt", "b\n"),
    ];
    let files = until(|| finished(directory.path()), |files| files.len() >= 2);
    assert_eq!(files, expected.map(|(path, text)| (directory.path().join(path), text.to_owned())).into());
}

#[test]
fn bytes_that_are_no_record_yet_are_in_the_list_of_problems_until_they_are_one() {
    let (broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let file = directory.path().join("app.log");
    append(&file, "one\ntwo");
    deploy(broker.http(), "log", source(directory.path()));
    let problems = || rest(broker.http(), "GET", "/v1/problems", None).1["problems"].take();
    let problem = until(problems, |all| *all != json!([]))[0].take();
    assert!(problem["code"] == "bytes-waiting" && problem["subject"] == "connector log, task 0", "{problem}");
    assert_eq!(problem["about"], json!({"kind": "task", "connector": "log", "task": 0}));
    let cause = format!("3 bytes wait in {} from byte 4 on", file.display());
    assert!(problem["cause"].as_str().unwrap().contains(&cause), "{problem}");
    append(&file, "\n");
    expect(&broker, "lines", &["one", "two"]);
    until(problems, |all| *all == json!([]));
}

#[test]
fn a_row_of_totals_is_in_the_list_of_problems_until_its_file_is_replaced() {
    let (broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let (file, mut config) = (directory.path().join("app.log"), source(directory.path()));
    config["format"] = json!("csv");
    append(&file, "id;n\n1;2\nTotal;2\n");
    deploy(broker.http(), "log", config);
    let problems = || rest(broker.http(), "GET", "/v1/problems", None).1["problems"].take();
    let problem = until(problems, |all| *all != json!([]))[0].take();
    let cause = format!("at byte 9, {} has a row that looks like totals", file.display());
    assert!(problem["cause"].as_str().unwrap().contains(&cause), "{problem}");
    fs::write(&file, "id;n\n3;4\n").unwrap();
    until(problems, |all| *all == json!([]));
}

#[test]
fn a_missing_grant_is_found_by_the_validation_and_by_the_plan() {
    let (broker, directory) = (Broker::start(), tempfile::tempdir().unwrap());
    let (http, dir) = (broker.http(), directory.path().display());
    let validate = |config| rest(http, "PUT", "/connector-plugins/file-source/config/validate", Some(config)).1;
    let mut config = source(directory.path());
    config["name"] = "lines".into();
    assert_eq!(validate(config.clone())["error_count"], 0);
    config["grants.read"] = "".into();
    let (answer, advice) = (validate(config), format!("add {dir} to grants.read"));
    let grant = answer["configs"].as_array().unwrap().iter().find(|it| it["value"]["name"] == "grants.read").unwrap();
    assert!(answer["error_count"] == 1 && grant["value"]["errors"].to_string().contains(&advice), "{answer}");

    let file = directory.path().join("lines.toml");
    let text = "[connector]\nname = 'lines'\nuse = 'file-source'\n[connector.config]\ntopic = 'lines'";
    fs::write(&file, format!("{text}\nfile = '{dir}/app.log'")).unwrap();
    let (is_planned, printed) = command(http, &["plan", file.to_str().unwrap()]);
    assert!(!is_planned && printed.contains("lines.toml:6") && printed.contains(&advice), "{printed}");
}

#[test]
fn a_duration_becomes_a_number_only_for_a_first_party_connector() {
    let (broker, directory) = (runtime::broker(), tempfile::tempdir().unwrap());
    let stored = |name: &str, config| {
        deploy(broker.http(), name, runtime::with(config, json!({"last.line.wait.ms": "5s"})));
        rest(broker.http(), "GET", &format!("/connectors/{name}/config"), None).1["last.line.wait.ms"].take()
    };
    assert_eq!(stored("ours", source(directory.path())), "5000");
    assert_eq!(stored("theirs", runtime::source(json!({}))), "5s");
}
