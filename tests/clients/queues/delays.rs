//! Delivery times that plugins set, or that the retention of the topic would outlast.

use super::*;
use crate::aggregates::apply;
use crate::commands::run;
use millrace_model::Compression;
use millrace_tests::patience::until;

const DAY: i64 = 86_400_000;
const QUEUE: &str = "[[queue]]\ngroup = 'delayed'\ndead-letter-topic = 'dlq.delayed'\nhold-retention = false\n";

/// Returns a plugin that takes the delivery time from the field `due`.
fn scheduler(stage: &str) -> String {
    format!("[[plugin]]\nuse = 'add-headers'\nstage = '{stage}'\nconfig.fields.'millrace.deliver-at' = 'due'\n")
}

fn job(delay: i64) -> String {
    format!("{{\"due\":{}}}\n", now() + delay)
}

#[test]
fn a_time_that_a_plugin_sets_at_the_produce_stage_is_refused_like_that_of_a_producer() {
    let Some(broker) = start("") else { return };
    apply(&broker, &[("in", &format!("{QUEUE}{}", scheduler("produce")))]);
    let (code, _, err) = run(&broker, &["produce", "in"], &job(10 * DAY));
    assert!(code == 1 && err.contains("millrace.deliver-at"), "{err}");
    done(&broker, &["produce", "in"], &job(DAY));
    until(|| counts(&broker, "delayed"), |counts| *counts == [0, 0, 1, 0]);
}

#[test]
fn a_time_that_a_view_sets_delays_the_job_or_makes_it_a_dead_letter() {
    let Some(broker) = start("") else { return };
    apply(&broker, &[("view", &format!("kind = 'view'\nof = 'jobs'\n{QUEUE}{}", scheduler("fetch")))]);
    done(&broker, &["produce", TOPIC], &[job(DAY), job(10 * DAY), job(-DAY)].concat());
    let mut worker = Worker::join(&broker.bootstrap(), "delayed", "view");
    assert_eq!(deliveries(&worker.take(1)), [(2, 1)]);
    until(|| counts(&broker, "delayed"), |counts| *counts == [0, 1, 1, 1]);
    let listed = done(&broker, &["dead-letters", "list", "dlq.delayed"], "");
    assert!(listed.contains("view 0:1") && listed.contains("millrace.deliver-at"), "{listed}");
}

#[test]
fn an_old_job_that_retention_would_delete_before_its_time_is_refused_or_becomes_a_dead_letter() {
    let Some(broker) = start("hold-retention = false") else { return };
    let (mut builder, due) = (BatchBuilder::new().compression(Compression::Zstd, None), (now() + 3 * DAY).to_string());
    let headers = [(&b"millrace.deliver-at"[..], Some(due.as_bytes()))];
    builder.append(Timestamp::new(now() - 5 * DAY), None, Some(b"job"), HeaderSource::Pairs(&headers)).unwrap();
    let records = builder.build().unwrap().bytes().clone();
    assert_eq!(produce_batch(broker.port(), TOPIC, 0, records.clone()).error, 87);

    // Without a queue, the broker does not open the compressed batch.
    apply(&broker, &[("in", "")]);
    assert_eq!(produce_batch(broker.port(), "in", 0, records).error, 0);
    apply(&broker, &[("in", QUEUE)]);
    until(|| counts(&broker, "delayed"), |counts| *counts == [0, 0, 0, 1]);
}

#[test]
fn a_time_that_the_output_of_a_plugin_refuses_does_not_keep_the_record_from_its_dead_letter() {
    let Some(broker) = start("hold-retention = false") else { return };
    let copy = "[[plugin]]\nuse = 'add-headers'\nstage = 'follow'\noutputs = ['jobs']\non-fault = 'dead-letter'\n\
                dead-letter-topic = 'failed'\nconfig.texts.v = '2'\n";
    apply(&broker, &[("in", &format!("config.'retention.ms' = -1\n{copy}")), ("failed", "")]);
    let due = (now() + 10 * DAY).to_string();
    assert_eq!(produce_batch(broker.port(), "in", 0, batch([("job".to_owned(), Some(due))])).error, 0);
    let letter = until(|| done(&broker, &["consume", "failed", "--json"], ""), |letter| !letter.is_empty());
    assert!(letter.contains("millrace.was-due-at") && !letter.contains("millrace.omitted"), "{letter}");

    done(&broker, &["topic", "alter-config", TOPIC, "-c", "retention.ms=-1"], "");
    done(&broker, &["dead-letters", "redrive", "failed"], "");
    until(|| counts(&broker, GROUP), |counts| *counts == [0, 0, 1, 0]);
}
