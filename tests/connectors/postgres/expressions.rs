//! Generated SQL expressions have the types, the values and the errors that they have in PostgreSQL 18.
//!
//! Each is planned and evaluated in this process. Those of the first tables and of every ninth also run in the plugin
//! `sql` of a broker, where `usize` has 32 bits and the mathematical functions come from another library.

mod differences;
mod generate;
mod native;
mod round;

use super::server::{Options, Postgres, Version, run};
use crate::support::produce;
use millrace_tests::broker::Broker;
use millrace_tests::record::Record;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, flights, paths, rest};
use round::{Answer, CASES, Case, Oracle, Table};
use serde_json::{Value, json};

/// Runs expressions in one query, which drops the rows on which any of them fails.
fn ask_broker(broker: &Broker, topic: &str, table: &Table, cases: &[&Case]) -> Vec<Answer> {
    let columns = cases.iter().enumerate().map(|(number, case)| format!(", ({})::text AS r{number}", case.expression));
    let query = format!("SELECT id{} FROM {topic}", String::from_iter(columns));
    let request =
        json!({ "query": query, "columns": { topic: table.columns }, "zone": table.zone, "on_fault": "drop" });
    let (status, events) = rest::call(broker.http(), "POST", "/v1/sql", Some(&request)).unwrap();
    assert!(status == 200 && events.contains("event: end"), "{query}: {events}");
    let dropped = |case: &&Case| Answer {
        of: case.expected.of.clone(),
        cells: vec![Err("the broker has dropped the row".to_owned()); generate::ROWS],
    };
    let mut answers = Vec::from_iter(cases.iter().map(dropped));
    let batches =
        events.lines().filter_map(|line| serde_json::from_str::<Vec<Value>>(line.strip_prefix("data:")?).ok());
    for row in batches.flatten() {
        let row: Value = serde_json::from_str(row["value"].as_str().unwrap()).unwrap();
        let index = usize::try_from(row["id"].as_u64().unwrap()).unwrap() - 1;
        for (number, answer) in answers.iter_mut().enumerate() {
            answer.cells[index] = Ok(row[format!("r{number}")].as_str().map(str::to_owned));
        }
    }
    answers
}

/// Runs all expressions that never fail, and some that do, since each of those needs its own query. Returns their number.
fn compare_in_broker(oracle: &mut Oracle, broker: &Broker, topic: &str, table: &Table, cases: &[Case]) -> usize {
    let records = table.records.iter().map(|record| Record::new(None, Some(record.as_bytes()), 0));
    produce(&broker.bootstrap(), topic, &Vec::from_iter(records));
    let (sound, failing): (Vec<_>, Vec<_>) = cases
        .iter()
        .filter(|case| case.expected.of.is_some())
        .partition(|case| case.expected.cells.iter().all(Result::is_ok));
    let mut compared = 0;
    for together in sound.chunks(100).chain(failing.chunks(1).take(5)) {
        for (case, answer) in together.iter().zip(ask_broker(broker, topic, table, together)) {
            oracle.judge(table, case, &answer);
            compared += 1;
        }
    }
    compared
}

/// `.ci/campaign sql` sets more cases and a random seed.
#[needs(postgres_18)]
#[test]
fn generated_expressions_agree_with_postgres() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let (seed, rounds) = (number("MILLRACE_SEED", 1), number("MILLRACE_CASES", 2000).div_ceil(CASES as u64));
    eprintln!("replay with MILLRACE_SEED={seed}");
    let server = Postgres::with(Options {
        version: Version::V18,
        settings: "datestyle = 'ISO'\ntimezone = 'UTC'\njit = off",
        initdb: &["--locale-provider=builtin", "--builtin-locale=C.UTF-8"],
        ..Options::default()
    });
    let psql = |script: &str| run(server.psql("a").arg("-f").arg(server.write("script.sql", script)));
    let (broker, flights) = (Broker::start(), flights::lines());
    let (mut oracle, mut in_broker) = (Oracle::new(Seed::new(seed), &psql), 0);
    for round in 0..rounds {
        let table = if round % 4 == 3 { oracle.table_of_flights(&flights) } else { oracle.generated_table() };
        let agreed = oracle.round(&table);
        if round < extent::pick(1, 4) || round % 9 == 0 {
            in_broker += compare_in_broker(&mut oracle, &broker, &format!("t{round}"), &table, &agreed);
        }
    }
    eprintln!("{:#?}\n{in_broker} expressions also ran in the broker", oracle.verdicts);
    assert!(oracle.mistakes.is_empty(), "{}", oracle.mistakes.join("\n"));
    assert!(rounds < 100 || oracle.unproven.is_empty(), "these forms never gave a value: {:#?}", oracle.unproven);

    let total: usize = oracle.verdicts.values().sum();
    let manual = std::fs::read_to_string(paths::root().join("broker/docs/sql/expressions.md")).unwrap();
    for (difference, count) in oracle.verdicts.iter().filter(|(verdict, _)| !verdict.starts_with("same")) {
        assert!(manual.contains(&format!("| {difference} |")), "the manual lacks the difference `{difference}`");
        assert!(*count < total / 25, "the difference `{difference}` excuses too many expressions");
    }
}
