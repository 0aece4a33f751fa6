//! Tests of a whole task on real files.

use super::*;
use crate::staging::{Commit, Staging};
use millrace::connector::read_config;
use millrace::testing::{TestBatch, TestRecord};
use std::fs;
use std::path::Path;

fn open(target: (&str, &Path), settings: &[(&str, &str)]) -> FileSink {
    let settings = [&[(target.0, target.1.to_str().unwrap())], settings].concat();
    let config: Config = read_config(FileSink::FIELDS, &settings).unwrap();
    assert_eq!(config.problems(), []);
    let task = Task { connector: "c".into(), index: 0, count: 1 };
    FileSink::open(config, &task, &[at(0, -1), at(1, -1)]).unwrap()
}

fn at(partition: i32, offset: i64) -> Position {
    Position { topic: "t".into(), partition, offset }
}

fn put_batch(sink: &mut FileSink, partition: i32, offsets: &[i64], batch: &TestBatch) -> Result<(), Error> {
    sink.put(SinkRecords { topic: "t", partition, offsets, batch: batch.batch() }, &mut Unconfirmed::default())
}

/// Puts records whose values are their offsets, and whose keys are these modulo 2.
fn put(sink: &mut FileSink, partition: i32, offsets: &[i64]) -> Result<(), Error> {
    let record = |offset: &i64| TestRecord::new().key((offset % 2).to_string()).value(offset.to_string());
    put_batch(sink, partition, offsets, &offsets.iter().map(record).collect())
}

/// Returns the path, without leading zeros, and the lines of each finished file.
fn finished(directory: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for name in disk::names(directory).unwrap().iter().filter(|name| *name != ".millrace") {
        match fs::read_to_string(directory.join(name)) {
            Ok(text) => files.push(format!("{} {}", name.replace(&"0".repeat(19), ""), text.trim().replace('\n', ","))),
            Err(_) => files.extend(finished(&directory.join(name)).iter().map(|file| format!("{name}/{file}"))),
        }
    }
    files.sort();
    files
}

#[test]
fn lines_are_appended_after_a_torn_one() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    fs::write(&path, "torn").unwrap();
    let batch = TestBatch::from([TestRecord::new().value("a"), TestRecord::new()]);
    for _ in 0..2 {
        let mut sink = open(("file", &path), &[]);
        put_batch(&mut sink, 0, &[0, 1], &batch).unwrap();
        assert_eq!(sink.flush(false), Ok(Vec::new()));
    }
    assert_eq!(fs::read_to_string(&path).unwrap(), "torn\na\nnull\na\nnull\n");
}

#[test]
fn the_partitions_of_a_round_are_written_at_its_end_or_by_a_flush() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    let written = || fs::read_to_string(&path).unwrap();
    let mut sink = open(("file", &path), &[("put.rounds", "true")]);
    put(&mut sink, 0, &[0, 1]).unwrap();
    put(&mut sink, 1, &[7]).unwrap();
    assert_eq!(written(), "");
    put(&mut sink, 1, &[]).unwrap();
    assert_eq!(written(), "0\n1\n7\n");
    put(&mut sink, 0, &[2]).unwrap();
    assert_eq!(sink.flush(false), Ok(Vec::new()));
    assert_eq!(written(), "0\n1\n7\n2\n");
}

#[test]
fn a_round_of_csv_has_one_header_row() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    let mut sink = open(("file", &path), &[("format", "csv"), ("put.rounds", "true")]);
    let batch = TestBatch::from([TestRecord::new().value(r#"{"a":1}"#)]);
    put_batch(&mut sink, 0, &[0], &batch).unwrap();
    put_batch(&mut sink, 1, &[0], &batch).unwrap();
    put(&mut sink, 1, &[]).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "\u{feff}\"a\"\r\n1\r\n1\r\n");
}

#[test]
fn an_envelope_keeps_any_bytes_in_one_line() {
    let line = |format: format::Format, record: TestRecord| {
        let (batch, mut out) = (TestBatch::from([record.timestamp(5)]), Vec::new());
        let records = SinkRecords { topic: "t", partition: 1, offsets: &[7], batch: batch.batch() };
        format.write(&mut out, &records, 7, batch.record(0));
        String::from_utf8(out).unwrap().replace(r#"{"topic":"t","partition":1,"offset":7,"timestamp":5,"#, "")
    };
    let record = TestRecord::new().key([255]).value("a\n").header("h", Some("x")).header("h", None);
    let expected =
        r#""key_base64":"/w==","value":"a\n","headers":[{"name":"h","value":"x"},{"name":"h","value":null}]}"#;
    assert_eq!(line(format::Format::Envelope, record), format!("{expected}\n"));
    let json = |value| line(format::Format::EnvelopeJson, TestRecord::new().value(value));
    assert_eq!(json("[1,\n2]"), "\"key\":null,\"value\":[1, 2],\"headers\":[]}\n");
    assert_eq!(json("1,2"), "\"key\":null,\"value_base64\":\"MSwy\",\"headers\":[]}\n");
}

#[test]
fn files_roll_by_count_and_size_but_not_within_an_offset() {
    for limit in [("flush.size", "2"), ("file.max.bytes", "4")] {
        let directory = tempfile::tempdir().unwrap();
        let mut sink = open(("directory", directory.path()), &[limit]);
        put(&mut sink, 0, &[0, 1, 2, 4, 4, 5]).unwrap();
        assert_eq!(sink.flush(false), Ok(vec![at(0, 5)]));
        assert_eq!(finished(directory.path()), ["t/t+0+0.txt 0,1", "t/t+0+2.txt 2,4,4"]);
        assert_eq!(sink.flush(true), Ok(Vec::new()));
        assert_eq!(finished(directory.path()).len(), 3);
    }
}

#[test]
fn files_roll_by_age() {
    let directory = tempfile::tempdir().unwrap();
    let mut sink = open(("directory", directory.path()), &[("file.max.age.ms", "0")]);
    put(&mut sink, 0, &[3]).unwrap();
    assert_eq!(sink.flush(false), Ok(Vec::new()));
    assert_eq!(finished(directory.path()), ["t/t+0+3.txt 3"]);
}

#[test]
fn too_many_files_finish_the_partition_with_the_most() {
    let directory = tempfile::tempdir().unwrap();
    let mut sink = open(("directory", directory.path()), &[("partition.by", "key"), ("max.open.files", "2")]);
    put(&mut sink, 0, &[0, 1, 2]).unwrap();
    put(&mut sink, 1, &[0]).unwrap();
    assert_eq!(finished(directory.path()), ["t/key=0/t+0+0.txt 0,2", "t/key=1/t+0+1.txt 1"]);
    assert_eq!(sink.flush(false), Ok(vec![at(1, 0)]));
}

#[test]
fn a_file_that_is_larger_than_the_buffer_is_complete() {
    let directory = tempfile::tempdir().unwrap();
    let mut sink = open(("directory", directory.path()), &[]);
    let batch = TestBatch::from([TestRecord::new().value(vec![b'x'; 999_999])]);
    (0..10).for_each(|offset| put_batch(&mut sink, 0, &[offset], &batch).unwrap());
    sink.flush(true).unwrap();
    assert_eq!(fs::metadata(directory.path().join(format!("t/t+0+{:020}.txt", 0))).unwrap().len(), 10_000_000);
}

#[test]
fn a_crash_after_the_commit_is_completed_and_later_files_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let staging = Staging::create(directory.path(), "t+0").unwrap();
    for (name, line) in [("1-1.tmp", b"1\n"), ("2-0.tmp", b"2\n")] {
        staging.append(name, line, true, true).unwrap();
    }
    // The first file was renamed before the crash, and its reader has removed it.
    let files = vec![("0-0.tmp".into(), "t/a".into()), ("1-1.tmp".into(), "t/b".into())];
    staging.save(&Commit { next: 2, files }).unwrap();
    let mut sink = open(("directory", directory.path()), &[]);
    assert_eq!(sink.positions(), [at(0, 2)]);
    put(&mut sink, 0, &[2]).unwrap();
    sink.flush(true).unwrap();
    assert_eq!(finished(directory.path()), ["t/b 1", "t/t+0+2.txt 2"]);
}

#[test]
fn a_task_that_was_replaced_cannot_commit() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = open(("directory", directory.path()), &[]);
    put(&mut old, 0, &[0]).unwrap();
    let mut new = open(("directory", directory.path()), &[]);
    put(&mut new, 1, &[0]).unwrap();
    assert!(old.flush(true).unwrap_err().reason.contains("another task has taken over"));
    assert!(put(&mut old, 1, &[0]).unwrap_err().reason.contains("another task has taken over"));
    assert_eq!(finished(directory.path()), [""; 0]);
}

const CSV: (&str, &str) = ("format", "csv");

/// Puts values from an offset on, and returns the reasons of the rejections.
fn put_values(sink: &mut FileSink, first: i64, values: &[&str]) -> Vec<String> {
    let batch: TestBatch = values.iter().map(|value| TestRecord::new().value(*value)).collect();
    let (offsets, mut unconfirmed) = (Vec::from_iter((first..).take(values.len())), Unconfirmed::default());
    let records = SinkRecords { topic: "t", partition: 0, offsets: &offsets, batch: batch.batch() };
    sink.put(records, &mut unconfirmed).unwrap();
    unconfirmed.outcomes().iter().map(|(_, _, reason)| reason.to_string()).collect()
}

#[test]
fn a_text_stays_a_text_in_a_spreadsheet() {
    let cells = [
        (r#""=HYPERLINK(\"x\")""#, r#""'=HYPERLINK(""x"")""#),
        (r#""007""#, r#""'007""#),
        (r#""2026-01-31""#, r#""'2026-01-31""#),
        (r#""Zoë,\r\n😀""#, "\"Zoë,\r\n😀\""),
        ("-1.5", "-1.5"),
        ("9007199254740993", r#""'9007199254740993""#),
        ("true", "true"),
        ("null", r#""""#),
        (r#"{"b":[1]}"#, r#""{""b"":[1]}""#),
    ];
    for (value, cell) in cells {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out");
        assert!(put_values(&mut open(("file", &path), &[CSV]), 0, &[&format!(r#"{{"@a":{value}}}"#)]).is_empty());
        assert_eq!(fs::read_to_string(path).unwrap(), format!("\u{feff}\"'@a\"\r\n{cell}\r\n"));
    }
}

#[test]
fn a_csv_file_is_continued_with_its_columns_wherever_a_crash_has_cut_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    let rows = ["\u{feff}\"a\",\"b\"\"\"\r\n", "1,\"x\"\"\r\n\"\r\n", "2,\"y\"\r\n"];
    let whole = rows.concat();
    for length in 0..=whole.len() {
        fs::write(&path, &whole.as_bytes()[..length]).unwrap();
        assert!(put_values(&mut open(("file", &path), &[CSV]), 0, &[r#"{"a":3,"b\"":4}"#]).is_empty());
        let kept = (1..=3).map(|count| rows[..count].concat()).rfind(|kept| kept.len() <= length);
        assert_eq!(fs::read_to_string(&path).unwrap(), kept.unwrap_or(rows[0].into()) + "3,4\r\n", "{length}");
    }
    let mut sink = open(("file", &path), &[CSV]);
    let reasons = put_values(&mut sink, 0, &[r#"{"c":1}"#, "[]", r#"{"a":1,"a":2}"#, r#"{"b\"":5}"#]);
    assert!(reasons.len() == 3 && reasons[0].contains("no column for the field \"c\""), "{reasons:?}");
    assert!(fs::read_to_string(&path).unwrap().ends_with("3,4\r\n,5\r\n"));
    fs::write(&path, "").unwrap();
    put_values(&mut sink, 0, &[r#"{"a":6}"#]);
    assert_eq!(fs::read_to_string(&path).unwrap(), format!("{}6,\r\n", rows[0]));
}

#[test]
fn a_file_with_another_header_is_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    for content in ["a\n1", "a", "\u{feff}\"b\"\r\n1"] {
        fs::write(&path, content).unwrap();
        let config = read_config(FileSink::FIELDS, &[("file", path.to_str().unwrap()), CSV, ("csv.columns", "a")]);
        let error = SingleFile::open(path.clone(), &config.unwrap()).err().unwrap();
        assert!(error.reason.contains("another header row") && fs::read_to_string(&path).unwrap() == content);
    }
}

#[test]
fn a_new_field_begins_a_new_rolling_file_unless_the_columns_are_listed() {
    let written = |settings: &[(&str, &str)]| {
        let directory = tempfile::tempdir().unwrap();
        let mut sink = open(("directory", directory.path()), settings);
        assert!(put_values(&mut sink, 0, &[r#"{"a":"1"}"#, r#"{"b":2,"a":3}"#, r#"{"a":4}"#]).is_empty());
        sink.flush(true).unwrap();
        finished(directory.path()).join(" ").replace(['\u{feff}', '\r', '"'], "")
    };
    let semicolon = ("csv.separator", ";");
    assert_eq!(written(&[CSV, semicolon]), "t/t+0+0.csv a,'1 t/t+0+1.csv a;b,3;2,4;");
    assert_eq!(written(&[CSV, ("csv.columns", "a"), ("csv.escape.text", "false")]), "t/t+0+0.csv a,1,3,4");
}

#[test]
fn no_file_is_finished_after_a_rejected_record_before_the_broker_has_seen_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut sink = open(("directory", directory.path()), &[CSV, ("flush.size", "1")]);
    assert_eq!(put_values(&mut sink, 0, &[r#"{"a":0}"#, "text", r#"{"a":2}"#]).len(), 1);
    drop(sink);
    assert_eq!(open(("directory", directory.path()), &[CSV]).positions(), [at(0, 1)]);
}
