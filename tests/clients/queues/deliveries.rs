//! Which record is delivered to whom and when. The probe compares the basics with Kafka.

use super::*;
use crate::hostile::metrics;
use crate::problems::await_problem;
use millrace_protocol::messages::DeleteRecordsRequest;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, until};
use millrace_tests::queue::{ACCEPT, NOT_HELD, REJECT, RELEASE, RENEW};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use std::time::Duration;

#[test]
fn a_restart_keeps_what_was_acknowledged_and_delivers_the_gaps() {
    let Some(mut broker) = start(AS_IN_KAFKA) else { return };
    produce(&broker, 0..10);
    let mut worker = join(&broker);
    worker.take(10);
    worker.acknowledge(&[(1, 2, &[ACCEPT]), (4, 6, &[RELEASE, REJECT, ACCEPT]), (9, 9, &[ACCEPT])]).unwrap();
    assert_eq!(counts(&broker, GROUP), [1, 4, 0, 1]);
    broker.kill();
    broker.restart();
    let mut worker = join(&broker);
    let again = worker.take(5);
    assert_eq!(deliveries(&again), [(0, 1), (3, 1), (4, 2), (7, 1), (8, 1)]);
    worker.settle(&again, ACCEPT).unwrap();
    assert_eq!((worker.fetch(10, 100), counts(&broker, GROUP)), (Ok(Vec::new()), [0, 0, 0, 1]));
}

#[test]
fn an_acknowledgement_that_is_refused_changes_nothing() {
    let Some(broker) = start("") else { return };
    produce(&broker, 0..10);
    let (mut worker, mut other) = (join(&broker), join(&broker));
    worker.take(4);
    other.take(2);
    let invalid = 42;
    for (ranges, code) in [
        (&[(0, 1, &[ACCEPT][..]), (3, 4, &[ACCEPT])][..], NOT_HELD),
        (&[(0, 1, &[ACCEPT]), (1, 2, &[ACCEPT])], NOT_HELD),
        (&[(0, 2, &[ACCEPT]), (1, 3, &[ACCEPT])], invalid),
        (&[(2, 3, &[ACCEPT]), (0, 1, &[ACCEPT])], invalid),
        (&[(0, 1, &[ACCEPT]), (2, i64::MAX, &[ACCEPT])], invalid),
        (&[(0, 2, &[ACCEPT, ACCEPT])], invalid),
        (&[(i64::MIN, i64::MAX, &[ACCEPT, ACCEPT])], invalid),
        (&[(0, 0, &[9])], invalid),
        (&[(0, 0, &[])], invalid),
    ] {
        assert_eq!(worker.acknowledge(ranges), Err(code), "{ranges:?}");
    }
    worker.epoch -= 1;
    assert_eq!(worker.acknowledge(&[(0, 3, &[ACCEPT])]), Err(123), "a stale epoch");
    assert_eq!(counts(&broker, GROUP), [4, 6, 0, 0]);
    assert_eq!(worker.acknowledge(&[(0, 3, &[ACCEPT])]), Ok(()));
}

#[test]
fn a_lock_ends_with_its_time_or_its_connection_unless_it_is_renewed() {
    let Some(broker) = start(&format!("{AS_IN_KAFKA}lock = '6s'\ndeliveries = 3")) else { return };
    produce(&broker, 0..2);
    let (mut slow, mut other) = (join(&broker), join(&broker));
    let began = now();
    slow.take(2);
    let mut expired = Vec::new();
    while expired.is_empty() {
        slow.acknowledge(&[(0, 0, &[RENEW])]).unwrap();
        expired = other.fetch(2, 200).unwrap();
    }
    assert!(deliveries(&expired) == [(1, 2)] && now() >= began + 5_990, "{expired:?}");
    assert_eq!(slow.acknowledge(&[(1, 1, &[ACCEPT])]), Err(NOT_HELD));
    slow.acknowledge(&[(0, 0, &[ACCEPT])]).unwrap();
    other.crash();
    assert_eq!(deliveries(&slow.take(1)), [(1, 3)]);
    slow.acknowledge(&[(1, 1, &[RELEASE])]).unwrap();
    assert_eq!(counts(&broker, GROUP), [0, 0, 0, 1]);
}

#[test]
fn a_fetch_at_the_limit_of_records_in_flight_goes_on_when_any_of_them_is_done_with() {
    let Some(broker) = start("in-flight = 100") else { return };
    produce(&broker, 0..1_000);
    let (mut stalled, mut worker) = (join(&broker), join(&broker));
    stalled.take(100);
    assert_eq!(worker.fetch(10, 50), Ok(Vec::new()));
    let waiting = std::thread::spawn(move || (worker.fetch(10, 25_000).unwrap(), worker));
    stalled.acknowledge(&[(1, 99, &[ACCEPT])]).unwrap();
    let (mut records, mut worker) = waiting.join().unwrap();
    assert_eq!(records[0].offset, 100);
    // The first record stays in flight, and holds up none of the others.
    for _ in 0..89 {
        worker.settle(&records, ACCEPT).unwrap();
        records = worker.take(10);
    }
    assert_eq!(records.last().unwrap().offset, 999);
}

#[test]
fn records_that_are_deleted_while_they_are_held_or_wait_are_reported_and_block_nothing() {
    let Some(broker) = start("lock = '6s'") else { return };
    produce(&broker, 0..5);
    produce(&broker, 5..10);
    produce(&broker, 10..12);
    let mut worker = join(&broker);
    worker.take(3);
    let partitions = vec![DeleteRecordsPartition::default().with_offset(10)];
    let topics = vec![DeleteRecordsTopic::default().with_name(name(TOPIC)).with_partitions(partitions)];
    ask(&broker.bootstrap(), &DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(50_000)).unwrap();
    let rest = worker.take(2);
    assert_eq!(deliveries(&rest), [(10, 1), (11, 1)]);
    worker.settle(&rest, ACCEPT).unwrap();
    await_problem(broker.http(), "records-skipped", "share group workers, jobs-0");
    until(|| counts(&broker, GROUP), |counts| *counts == [0; 4]);
}

#[test]
fn only_a_group_that_reads_committed_records_waits_for_transactions_and_skips_aborted_ones() {
    let Some(broker) = start("[[queue]]\ngroup = 'eager'\ncommitted-only = false") else { return };
    let patience = Duration::from_secs(60);
    let producer: Closing<ThreadedProducer<DefaultProducerContext>> =
        config(&broker.bootstrap()).set("transactional.id", "app").create().map(Closing::new).unwrap();
    producer.init_transactions(patience).unwrap();
    let (mut careful, mut eager) = (join(&broker), Worker::join(&broker.bootstrap(), "eager", TOPIC));
    for value in ["aborted", "committed", "aborted", "committed"] {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<str, str>::to(TOPIC).payload(value)).unwrap();
        producer.flush(patience).unwrap();
        assert_eq!(eager.take(1)[0].value, value);
        assert_eq!(careful.fetch(5, 100), Ok(Vec::new()));
        if value == "aborted" {
            producer.abort_transaction(patience).unwrap();
            continue;
        }
        producer.commit_transaction(patience).unwrap();
        let got = careful.take(1);
        assert_eq!(got[0].value, value);
        careful.settle(&got, ACCEPT).unwrap();
    }
    until(|| counts(&broker, GROUP), |counts| *counts == [0; 4]);
}

#[test]
fn records_that_wait_hold_up_no_others_and_wait_on_after_a_restart() {
    let Some(mut broker) = start("backoff = '6s'") else { return };
    let due = now() + 8_000;
    let times = [Some(due + 500), Some(due), None, None, Some(due + 3_600_000), Some(due - 60_000)];
    let records =
        batch((0..).zip(times).map(|(n, time): (i32, _)| (n.to_string(), time.map(|it: i64| it.to_string()))));
    assert_eq!(produce_batch(broker.port(), TOPIC, 0, records).error, 0);
    let mut worker = join(&broker);
    assert_eq!(deliveries(&worker.take(3)), [(2, 1), (3, 1), (5, 1)]);
    let released = now();
    worker.acknowledge(&[(2, 3, &[RELEASE, ACCEPT]), (5, 5, &[ACCEPT])]).unwrap();
    assert_eq!(counts(&broker, GROUP), [0, 0, 4, 0]);
    let series = r#"millrace_queue_records{group="workers",topic="jobs",partition="0",state="waiting"} 4"#;
    until(|| metrics(broker.http()), |text| text.contains(series));
    broker.kill();
    broker.restart();
    let (mut worker, mut seen) = (join(&broker), Vec::new());
    for _ in 0..3 {
        let got = worker.take(1);
        let earliest = [due + 500, due, released + 6_000][got[0].offset as usize];
        assert!(now() >= earliest, "{got:?} comes {} ms early", earliest - now());
        worker.settle(&got, ACCEPT).unwrap();
        seen.extend(deliveries(&got));
    }
    seen.sort_unstable();
    assert_eq!((seen, counts(&broker, GROUP)), (vec![(0, 1), (1, 1), (2, 2)], [0, 0, 1, 0]));
}

#[test]
fn a_delivery_time_that_is_none_or_too_far_is_refused_with_the_reason() {
    let Some(broker) = start("hold-retention = false") else { return };
    let century = now() + 100 * 365 * 86_400_000;
    let after_retention = now() + 8 * 86_400_000;
    for time in [century.to_string(), after_retention.to_string(), (now() / 1000).to_string(), "tomorrow".to_owned()] {
        let response = produce_batch(broker.port(), TOPIC, 0, batch([("job".to_owned(), Some(time.clone()))]));
        assert!(
            response.error == 87 && format!("{response:?}").contains("millrace.deliver-at"),
            "{time}: {response:?}"
        );
    }
    let (code, _, err) =
        crate::commands::run(&broker, &["produce", TOPIC, "--header", "millrace.deliver-at=soon"], &"job\n".repeat(99));
    assert!(code == 1 && err.contains("millrace.deliver-at"), "a compressed batch: {err}");
    assert_eq!(join(&broker).fetch(1, 100), Ok(Vec::new()));
}

#[test]
fn a_partition_that_is_added_is_read_from_its_beginning() {
    use millrace_protocol::messages::CreatePartitionsRequest;
    let Some(mut broker) = start("") else { return };
    produce(&broker, 0..1);
    let mut worker = Worker::join(&broker.bootstrap(), "late", TOPIC);
    assert_eq!(worker.fetch(1, 500), Ok(Vec::new()));
    let topics = vec![crate::probe::admin::grow(TOPIC, 2, None)];
    ask(&broker.bootstrap(), &CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(50_000)).unwrap();
    done(&broker, &["produce", TOPIC, "new", "--partition", "1"], "");
    Worker::join(&broker.bootstrap(), "late", TOPIC).leave();
    broker.kill();
    broker.restart();
    assert_eq!(done(&broker, &["consume", TOPIC, "--queue", "late", "--values"], ""), "new\n");
}

#[test]
fn the_last_delivery_of_a_record_is_without_those_of_any_partition() {
    use millrace_protocol::messages::share_fetch_request::FetchPartition;
    let Some(broker) = start("") else { return };
    crate::aggregates::apply(&broker, &[(TOPIC, "partitions = 2\n[[queue]]\ngroup = 'workers'\ndeliveries = 2")]);
    ["0", "1"].into_iter().for_each(|it| drop(done(&broker, &["produce", TOPIC, "--partition", it], "a\nb\n")));
    until(|| counts(&broker, GROUP), |counts| counts[0] == 2);
    let (mut worker, mut sizes) = (join(&broker), Vec::new());
    while sizes.iter().sum::<i64>() < 8 {
        let mut request = worker.member.fetch(0, 10, 5_000);
        request.topics[0].partitions.push(FetchPartition::default().with_partition_index(1));
        let response = worker.ask(&request).unwrap();
        let ranges = response.responses.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.acquired_records);
        let (size, last) = ranges.fold((0, 0), |(size, last), it| {
            (size + it.last_offset + 1 - it.first_offset, it.delivery_count.max(last))
        });
        assert!(last < 2 || size == 1, "{response:?}");
        sizes.push(size);
        worker.ask(&worker.member.acknowledge(-1, &[])).unwrap();
        worker.crash();
    }
}

#[test]
fn a_shorter_backoff_also_holds_for_the_records_that_wait() {
    let Some(broker) = start("backoff = '1h'") else { return };
    produce(&broker, 0..1);
    let mut worker = join(&broker);
    worker.take(1);
    worker.acknowledge(&[(0, 0, &[RELEASE])]).unwrap();
    crate::aggregates::apply(&broker, &[(TOPIC, "[[queue]]\ngroup = 'workers'\nbackoff = '10ms'")]);
    assert_eq!(deliveries(&worker.take(1)), [(0, 2)]);
}

#[test]
fn members_that_wait_get_the_records_in_turn() {
    let Some(broker) = start("") else { return };
    let mut workers: Vec<_> = (0..4).map(|_| join(&broker)).collect();
    workers.iter_mut().for_each(|worker| assert_eq!(worker.fetch(500, 200), Ok(Vec::new())));
    produce(&broker, 0..40);
    // With Kafka, the first one gets the whole batch.
    let counts: Vec<_> = workers.iter_mut().map(|worker| worker.fetch(500, 5_000).unwrap().len()).collect();
    assert_eq!(counts, [10; 4]);
}

#[test]
fn a_queue_on_a_view_gets_only_what_its_plugins_let_through() {
    let Some(broker) = start("") else { return };
    let view = "kind = 'view'\nof = 'jobs'\n[[queue]]\ngroup = 'urgent'\ndead-letter-topic = 'dlq.urgent'\n\
                [[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\nconfig.where = 'priority > 1'\n\
                [[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig.fields = ['card']\n";
    crate::aggregates::apply(&broker, &[("urgent", view)]);
    let lines: String =
        (0..900).map(|n| format!("{{\"priority\":{},\"card\":\"secret\"}}\n", n % 300 / 299 * 2)).collect();
    done(&broker, &["produce", TOPIC], &lines);
    let mut worker = Worker::join(&broker.bootstrap(), "urgent", "urgent");
    let got = worker.take(3);
    assert_eq!(deliveries(&got), [(299, 1), (599, 1), (899, 1)]);
    worker.settle(&got, REJECT).unwrap();
    until(|| counts(&broker, "urgent"), |counts| *counts == [0, 0, 0, 3]);
    let letters = done(&broker, &["consume", "dlq.urgent", "--values"], "");
    assert!(letters.lines().count() == 3 && !format!("{got:?}{letters}").contains("secret"), "{letters}");
    done(&broker, &["dead-letters", "redrive", "dlq.urgent"], "");
    assert_eq!(worker.take(3), got);
}

#[test]
fn a_member_over_its_quota_is_throttled_and_gets_no_records_meanwhile() {
    let Some(broker) = start("") else { return };
    use millrace_protocol::messages::alter_client_quotas_request::*;
    let entity =
        vec![EntityData::default().with_entity_type("client-id".into()).with_entity_name(Some("worker".into()))];
    let ops = vec![OpData::default().with_key("consumer_byte_rate".into()).with_value(100.0)];
    let entries = vec![EntryData::default().with_entity(entity).with_ops(ops)];
    ask(&broker.bootstrap(), &AlterClientQuotasRequest::default().with_entries(entries)).unwrap();
    assert_eq!(produce_batch(broker.port(), TOPIC, 0, batch(vec![("x".repeat(9_000), None); 9])).error, 0);
    let (mut first, mut second) = (join(&broker), join(&broker));
    let throttled = |worker: &mut Worker| {
        let response = worker.ask(&worker.member.fetch(worker.epoch, 1, 500)).unwrap();
        (response.throttle_time_ms > 0, millrace_tests::queue::delivered(response).unwrap().len())
    };
    until(|| throttled(&mut first), |(is_throttled, _)| *is_throttled);
    assert_eq!(throttled(&mut second), (true, 0));
}

#[test]
fn share_groups_can_be_switched_off_and_continue_when_they_are_on_again() {
    use millrace_protocol::messages::update_features_request::*;
    let Some(broker) = start("") else { return };
    produce(&broker, 0..2);
    let consume = || crate::commands::run(&broker, &["consume", TOPIC, "--queue", GROUP, "--values", "-n", "1"], "");
    let set = |level, upgrade_type| {
        let update = FeatureUpdateKey::default().with_feature("share.version".into()).with_max_version_level(level);
        let request =
            UpdateFeaturesRequest::default().with_feature_updates(vec![update.with_upgrade_type(upgrade_type)]);
        ask(&broker.bootstrap(), &request).unwrap().error_code
    };
    assert_eq!(consume().1, "0\n");
    assert_eq!([set(0, 1), set(3, 1), set(0, 2)], [95, 95, 0]);
    let (code, _, err) = consume();
    assert!(code == 1 && err.contains("share.version has the level 0"), "{err}");
    assert_eq!((set(2, 1), consume().1), (0, "1\n".to_owned()));
}
