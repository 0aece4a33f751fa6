//! Dead letters that wait: the list of problems, redrives of chosen ones, and what a redrive costs.

use super::*;
use crate::commands::run;
use crate::problems::{await_problem, list};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, REJECT};
use millrace_tests::rest;

const LETTERS: &str = "dlq.jobs";

fn get(broker: &Broker, path: &str) -> String {
    rest::call(broker.http(), "GET", path, None).unwrap().1
}

/// Returns the offsets of the waiting dead letters, on which the command and the HTTP API must agree.
fn waiting(broker: &Broker) -> Vec<i64> {
    let listed = done(broker, &["dead-letters", "list", LETTERS], "");
    let offsets =
        Vec::from_iter(listed.lines().map(|line| line.split([':', '\t']).nth(1).unwrap().parse::<i64>().unwrap()));
    let json = |path: &str| serde_json::from_str::<Value>(&get(broker, path)).unwrap();
    let page = json("/v1/topics/dlq.jobs/records?waiting=true");
    let mut read = Vec::from_iter(page["records"].as_array().unwrap().iter().map(|it| it["offset"].as_i64().unwrap()));
    read.sort_unstable();
    assert_eq!(read, offsets);
    until(|| json("/v1/dead-letters"), |all| all[0]["waiting"] == offsets.len());
    offsets
}

/// Starts a broker whose queue has dead letters of the jobs from 0 on.
fn with_dead_letters(count: i64) -> Option<(Broker, Worker)> {
    let broker = start("dead-letter-topic = 'dlq.jobs'")?;
    produce(&broker, 0..count);
    let mut worker = join(&broker);
    let got = worker.take(count as usize);
    worker.settle(&got, REJECT).unwrap();
    until(|| counts(&broker, GROUP), |counts| counts[3] == count);
    Some((broker, worker))
}

#[test]
fn chosen_dead_letters_are_sent_back_or_discarded_once_and_the_others_stay_listed() {
    let Some((mut broker, mut worker)) = with_dead_letters(5) else { return };
    let problem = await_problem(broker.http(), "redrive-pending", "topic dlq.jobs");
    assert!(problem["next_step"].as_str().unwrap().contains("redrive dlq.jobs"), "{problem}");
    let (code, _, err) = run(&broker, &["dead-letters", "discard", LETTERS, "0:1", "0:5"], "");
    assert!(code != 0 && err.contains("no dead letter at 0:5"), "{err}");
    assert_ne!(run(&broker, &["dead-letters", "discard", LETTERS], "").0, 0);
    done(&broker, &["dead-letters", "discard", LETTERS, "--all", "--dry-run"], "");
    assert_eq!(waiting(&broker), [0, 1, 2, 3, 4]);

    for expected in ["records sent back: 1\n", "records sent back: 0\n"] {
        assert_eq!(done(&broker, &["dead-letters", "redrive", LETTERS, "0:3"], ""), expected);
    }
    let got = worker.take(1);
    assert_eq!(deliveries(&got), [(3, 1)]);
    worker.settle(&got, ACCEPT).unwrap();
    assert_eq!(done(&broker, &["dead-letters", "discard", LETTERS, "0:1"], ""), "dead letters discarded: 1\n");
    assert_eq!(waiting(&broker), [0, 2, 4]);
    crate::readers::await_backlog(&broker, "millrace-redrive%2Fdlq.jobs", |it| it["records"] == 3);

    broker.kill();
    broker.restart();
    let mut worker = join(&broker);
    assert_eq!(done(&broker, &["dead-letters", "redrive", LETTERS], ""), "records sent back: 3\n");
    assert_eq!(deliveries(&worker.take(3)), [(0, 1), (2, 1), (4, 1)]);
    assert!(waiting(&broker).is_empty());
}

#[test]
fn dead_letters_that_are_deleted_while_they_wait_are_listed() {
    let Some((broker, _worker)) = with_dead_letters(2) else { return };
    await_problem(broker.http(), "redrive-pending", "topic dlq.jobs");
    let trim = serde_json::json!({"before": "end"});
    assert_eq!(rest::call(broker.http(), "POST", "/v1/topics/dlq.jobs/trim", Some(&trim)).unwrap().0, 200);
    await_problem(broker.http(), "records-skipped", "topic dlq.jobs");
    until(|| list(broker.http(), ""), |all| all.iter().all(|problem| problem["code"] != "redrive-pending"));
}

#[test]
fn a_job_that_is_given_up_without_a_dead_letter_is_listed_also_after_a_restart() {
    let Some(mut broker) = start(AS_IN_KAFKA) else { return };
    produce(&broker, 0..1);
    let mut worker = join(&broker);
    let got = worker.take(1);
    worker.settle(&got, REJECT).unwrap();
    await_problem(broker.http(), "jobs-given-up", "share group workers, jobs-0");
    broker.kill();
    broker.restart();
    await_problem(broker.http(), "jobs-given-up", "share group workers, jobs-0");
}

#[test]
fn dead_letters_that_alternate_between_queues_go_back_in_one_transaction() {
    let queues = "dead-letter-topic = 'dlq.jobs'\n[[queue]]\ngroup = 'others'\ndead-letter-topic = 'dlq.jobs'";
    let Some(broker) = start(queues) else { return };
    let mut workers = [join(&broker), Worker::join(&broker.bootstrap(), "others", TOPIC)];
    for number in 0..20 {
        produce(&broker, number..number + 1);
        for worker in &mut workers {
            let got = worker.take(1);
            worker.settle(&got, REJECT).unwrap();
        }
    }
    until(|| [GROUP, "others"].map(|group| counts(&broker, group)[3]), |dead| *dead == [20, 20]);
    let offsets_written = || {
        let partitions = get(&broker, "/v1/topics/__consumer_offsets/partitions");
        let partitions: Vec<Value> = serde_json::from_str(&partitions).unwrap();
        partitions.iter().filter_map(|it| it["end_offset"].as_i64()).sum::<i64>()
    };
    let before = offsets_written();
    assert_eq!(done(&broker, &["dead-letters", "redrive", LETTERS], ""), "records sent back: 40\n");
    assert_eq!([GROUP, "others"].map(|group| counts(&broker, group)), [[20, 0, 0, 0]; 2]);
    let written = until(offsets_written, |after| *after > before) - before;
    assert!(written < 20, "{written} records and markers for the progress");
}
