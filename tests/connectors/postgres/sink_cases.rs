//! Runs the cases in `sink_cases/` through `postgres-sink`. Each has a topic and a table of its name, and these lines:
//!
//! ```text
//! ## NAME                                  begins the case; a line with one # is a comment
//! sql STATEMENTS                           prepares the database; $t is the table
//! config JSON                              further settings of the sink
//! source JSON                              the field source of the following events
//! at TRANSACTION COMMIT LSN TIME           the same for Debezium; COMMIT is that of the transaction before
//! schema JSON                              the fields in the schema of the following rows, which get an envelope
//! row | KEY | VALUE                        a record; what is empty is null
//! OP | KEY | BEFORE | AFTER | HEADER       a change event
//! ! WORDS                                  the record above is rejected with these words; all others are accepted
//! select COLUMNS                           what is compared, instead of *
//! = ROW                                    a row of the table at the end, in the order of the first column
//! ```

use std::collections::BTreeMap;
use std::fs;

use millrace_tests::broker::Broker;
use millrace_tests::paths;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use serde_json::json;

use super::server::{Options, Postgres, Version};
use super::{sink_config, with};
use crate::runtime::{header, order};
use crate::support::{committed, deploy, produce, rest};

#[derive(Default)]
struct Case {
    name: String,
    sql: String,
    config: Option<String>,
    source: Option<String>,
    schema: Option<String>,
    records: Vec<Record>,
    /// The words for each rejected offset.
    rejected: BTreeMap<usize, String>,
    select: Option<String>,
    rows: Vec<String>,
}

impl Case {
    fn read_line(&mut self, line: &str) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let rest = rest.replace("$t", &self.name);
        match word {
            "" | "#" => {}
            "sql" => self.sql += &(rest + ";"),
            "config" => self.config = Some(rest),
            "source" => self.source = Some(rest),
            "at" => self.source = Some(debezium_source(&rest)),
            "schema" => self.schema = Some(rest),
            "select" => self.select = Some(rest),
            "!" => drop(self.rejected.insert(self.records.len() - 1, rest)),
            "=" => self.rows.push(rest),
            _ => self.records.push(self.record(&line.split('|').map(str::trim).collect::<Vec<_>>())),
        }
    }

    fn record(&self, parts: &[&str]) -> Record {
        let part = |index: usize| parts.get(index).copied().filter(|part| !part.is_empty());
        let row = self.schema.as_ref().map(|fields| format!(r#""type":"struct","fields":{fields}"#));
        let (value, schema) = if parts[0] == "row" {
            (part(2).map(str::to_owned), row)
        } else {
            let (before, after) = (part(2).unwrap_or("null"), part(3).unwrap_or("null"));
            let (source, op) = (self.source.as_deref().unwrap_or("{}"), parts[0]);
            let schema =
                |row| format!(r#""type":"struct","fields":[{{{row},"field":"before"}},{{{row},"field":"after"}}]"#);
            (Some(format!(r#"{{"before":{before},"after":{after},"source":{source},"op":"{op}"}}"#)), row.map(schema))
        };
        let value = match (value, schema) {
            (Some(value), Some(schema)) => Some(format!(r#"{{"schema":{{{schema}}},"payload":{value}}}"#)),
            (value, _) => value,
        };
        let record = Record::new(part(1).map(str::as_bytes), value.as_deref().map(str::as_bytes), 0);
        part(4).into_iter().fold(record, |record, name| record.header(name, Some(b"{}")))
    }

    /// Returns what differs from the expectation. `reasons` has the reason for each rejected offset.
    fn faults(&self, server: &Postgres, reasons: &BTreeMap<usize, String>) -> Vec<String> {
        let query = format!("SELECT {} FROM {} t ORDER BY 1", self.select.as_deref().unwrap_or("*"), self.name);
        let output = server.psql("b").args(["-c", "SET DateStyle = ISO; SET TimeZone = UTC", "-c", &query]).output();
        let rows = String::from_utf8(output.unwrap().stdout).unwrap();
        let wrong_rows = rows.lines().ne(&self.rows).then(|| format!("the rows are {rows:?}"));
        let wrong_outcome = |offset| match (self.rejected.get(&offset), reasons.get(&offset)) {
            (None, None) => None,
            (Some(words), Some(reason)) if reason.contains(words) => None,
            (_, reason) => Some(format!("record {offset} has the rejection {reason:?}")),
        };
        let faults = (0..self.records.len()).filter_map(wrong_outcome).chain(wrong_rows);
        faults.map(|fault| format!("{}: {fault}", self.name)).collect()
    }
}

fn debezium_source(numbers: &str) -> String {
    let numbers: Vec<u64> = numbers.split(' ').map(|number| number.parse().unwrap()).collect();
    let [transaction, commit, lsn, time] = numbers[..] else { panic!("{numbers:?} are not four numbers") };
    let sequence = json!([(commit > 0).then(|| commit.to_string()), lsn.to_string()]).to_string();
    json!({"version": "3.0.0.Final", "ts_ms": time, "db": "a", "sequence": sequence, "txId": transaction, "lsn": lsn})
        .to_string()
}

fn cases(files: &[&str]) -> Vec<Case> {
    let read =
        |file| fs::read_to_string(paths::root().join(format!("tests/connectors/postgres/sink_cases/{file}.txt")));
    let mut cases = Vec::new();
    for line in files.iter().map(|file| read(file).unwrap()).collect::<String>().lines() {
        match (line.strip_prefix("## "), cases.last_mut()) {
            (Some(name), _) => cases.push(Case { name: name.to_owned(), ..Case::default() }),
            (None, Some(case)) => case.read_line(line),
            (None, None) => {}
        }
    }
    cases
}

/// How the records of a case reach the sink.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    Together,
    /// Each is a batch.
    Singly,
    /// Each is a batch of a new task.
    Restarting,
}

/// Produces the records from the second on, each when the one before it is written.
fn produce_singly(broker: &Broker, server: &Postgres, cases: &[Case], restarted: &[&str]) {
    let bootstrap = broker.bootstrap();
    for step in 1..cases.iter().map(|case| case.records.len()).max().unwrap() {
        let written: usize = cases.iter().map(|case| case.records.len().min(step)).sum();
        server.wait_for("b", "SELECT sum(next_offset) FROM millrace_offsets", &written.to_string());
        for connector in restarted {
            let query = format!("SELECT epoch FROM millrace_offsets WHERE topic = '{connector}'");
            let epoch = server.sql("b", &query);
            order(broker.http(), connector, "restart?includeTasks=true");
            until(|| server.sql("b", &query), |now| *now != epoch);
        }
        std::thread::scope(|scope| {
            for case in cases.iter().filter(|case| step < case.records.len()) {
                scope.spawn(|| produce(&bootstrap, &case.name, &case.records[step..=step]));
            }
        });
    }
}

fn run(version: Version, files: &[&str], pace: Pace) {
    let server = Postgres::with(Options { version, ..Options::default() });
    let (broker, cases) = (Broker::start(), cases(files));
    let offsets =
        "CREATE TABLE millrace_offsets (connector text, topic text, partition int, next_offset bigint, epoch bigint,
        PRIMARY KEY (connector, topic, partition)); GRANT ALL ON millrace_offsets TO PUBLIC;";
    server.sql("b", &cases.iter().fold(offsets.to_owned(), |all, case| all + &case.sql));
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for case in &cases {
        produce(
            &broker.bootstrap(),
            &case.name,
            if pace == Pace::Together { &case.records } else { &case.records[..1] },
        );
        groups.entry(case.config.as_deref().unwrap_or("{}")).or_default().push(case.name.as_str());
    }
    for (config, topics) in &groups {
        let settings =
            json!({"topics": topics.join(","), "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead"});
        deploy(broker.http(), topics[0], sink_config(&server, &with(settings, &config.parse().unwrap())));
    }
    if pace != Pace::Together {
        let restarted: Vec<_> = groups.values().map(|topics| topics[0]).filter(|_| pace == Pace::Restarting).collect();
        produce_singly(&broker, &server, &cases, &restarted);
    }
    // The broker saves a position after the dead letters before it.
    let is_done = |topics: &&Vec<&str>| {
        let get = |what| rest(broker.http(), "GET", &format!("/connectors/{}/{what}", topics[0]), None).1;
        let (status, offsets) = (get("status"), get("offsets"));
        let saved =
            offsets["offsets"].as_array().into_iter().flatten().filter_map(|it| it["offset"]["kafka_offset"].as_u64());
        let records =
            cases.iter().filter(|case| topics.contains(&case.name.as_str())).map(|case| case.records.len() as u64);
        (saved.sum::<u64>() == records.sum::<u64>(), status["tasks"][0].clone())
    };
    let mut faults = Vec::new();
    for topics in groups.values() {
        let (is_done, task) = until(|| is_done(&topics), |(is_done, task)| *is_done || task["state"] == "FAILED");
        faults.extend((!is_done).then(|| task["trace"].to_string()));
    }
    let dead = committed(&broker.bootstrap(), "dead");
    for case in &cases {
        let letters = dead.iter().filter(|letter| header(letter, "topic") == case.name);
        let reasons = letters.map(|it| (header(it, "offset").parse().unwrap(), header(it, "exception.message")));
        faults.extend(case.faults(&server, &reasons.collect()));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[needs(postgres)]
#[test]
fn a_record_changes_the_rows_that_it_describes_or_is_rejected() {
    run(Version::Debian, &["rows", "keys", "overlaps"], Pace::Together);
}

#[needs(postgres)]
#[test]
fn a_value_is_stored_as_it_is_meant_or_is_rejected() {
    run(Version::Debian, &["types", "debezium"], Pace::Together);
}

#[needs(postgres, postgres_18)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn all_cases_have_the_same_results_with_postgresql_18() {
    run(Version::V18, &["rows", "keys", "overlaps", "types", "debezium"], Pace::Together);
}

#[needs(postgres)]
#[test]
fn two_rows_with_one_key_are_noticed_across_batches() {
    run(Version::Debian, &["overlaps"], Pace::Singly);
}

#[needs(postgres, postgres_18)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn two_rows_with_one_key_are_noticed_across_restarts() {
    run(Version::V18, &["overlaps"], Pace::Restarting);
}
