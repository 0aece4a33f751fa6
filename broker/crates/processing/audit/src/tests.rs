use super::*;
use millrace_access::{Caller, Identity, Operation, Proof, Resource};
use millrace_model::SystemClock;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(10);

fn audit_log() -> AuditLog {
    let settings = AuditSettings { enabled: None, in_topic: true, window: WINDOW, max_events: 40 };
    AuditLog::new(Some(settings), NodeId::new(1), Arc::new(SystemClock::default()), AccessMetrics::default())
}

fn user(name: &str) -> Identity {
    Identity::user(name, [10, 0, 0, 1].into(), Proof::Password)
}

fn refuse(audit: &AuditLog, name: &str, topic: &str) {
    let (identity, resource) = (&user(name), Resource::topic(topic));
    audit.record(Event::Refusal { identity, operation: Operation::Read, resource, enforced: true, hook: None });
}

/// Takes the records that wait for the topic.
fn take(audit: &AuditLog, kind: EventKind) -> Vec<AuditRecord> {
    let (mut queues, mut records) = (lock(&audit.queues), Vec::new());
    let queue = queues.entry(kind).or_default();
    while let batch @ [_, ..] = &queue.batch()[..] {
        records.extend(batch.iter().map(|(_, value)| serde_json::from_slice::<AuditRecord>(value).unwrap()));
        queue.stored(batch.len(), kind, 1);
    }
    records
}

fn counts(records: &[AuditRecord]) -> Vec<u64> {
    records.iter().map(|record| record.count).collect()
}

#[tokio::test(start_paused = true)]
async fn the_first_of_equal_events_is_recorded_at_once_and_its_repeats_as_one() {
    let audit = audit_log();
    (0..1000).for_each(|_| refuse(&audit, "alice", "orders"));
    let first = take(&audit, EventKind::Refusal);
    assert_eq!(counts(&first), [1]);
    assert_eq!(first[0].details.subject.as_deref(), Some("Topic:orders"));
    tokio::time::advance(WINDOW).await;
    refuse(&audit, "alice", "orders");
    let later = take(&audit, EventKind::Refusal);
    assert_eq!(counts(&later), [999, 1]);
    assert_eq!(later[0].details, first[0].details);
    assert_eq!((audit.metrics.refusals.get(), audit.metrics.omitted.get()), (1001, 0));
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_counted_and_hides_neither_other_clients_nor_changes() {
    let audit = audit_log();
    (0..5000).for_each(|n| refuse(&audit, "mallory", &format!("topic-{n}")));
    refuse(&audit, "alice", "orders");
    (0..5000).for_each(|n| refuse(&audit, &format!("user-{n}"), "orders"));
    let caller = &Caller::from(user("admin"));
    (0..100).for_each(|_| audit.record(Event::Change { caller, action: "DeleteTopics", subject: "topic orders" }));
    (0..9).for_each(|_| audit.record(Event::Change { caller, action: "RenewDelegationToken", subject: "token" }));
    audit.close_windows(true);

    assert_eq!(counts(&take(&audit, EventKind::Change)), [1; 100]);
    assert_eq!(counts(&take(&audit, EventKind::Routine)), [1; 9]);
    let records = take(&audit, EventKind::Refusal);
    assert_eq!((records.len(), counts(&records).iter().sum::<u64>()), (42, 10_001));
    assert!(records.iter().any(|it| it.details.principal.as_deref() == Some("User:alice")));
    let omitted = records.iter().filter(|it| it.details.omitted.is_some());
    let omitted: Vec<_> = omitted.map(|it| (it.details.principal.as_deref(), it.count)).collect();
    assert_eq!(omitted, [(None, 4971), (Some("User:mallory"), 4990)]);
    assert_eq!(audit.metrics.omitted.get(), 4971 + 4990);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_statements_does_not_hide_which_topics_a_client_reads() {
    let audit = audit_log();
    let caller = &Caller::from(user("bob"));
    let read = |topic: &str, sql: &str| {
        audit.record(Event::Read { caller, action: "sql", topic, source: None, statement: Some(sql) });
    };
    (0..100).for_each(|n| read("orders", &format!("SELECT {n} FROM orders")));
    read("patients", "SELECT * FROM patients");
    let records = take(&audit, EventKind::Read);
    let last = &records.last().unwrap().details;
    assert_eq!((last.subject.as_deref(), last.statement.as_deref()), (Some("Topic:patients"), Some("(omitted)")));
    assert_eq!((records.len(), audit.metrics.omitted.get()), (7, 0));
}

#[tokio::test(start_paused = true)]
async fn failed_logins_of_one_address_share_a_limit_and_their_texts_are_bounded() {
    let audit = audit_log();
    for n in 0..100 {
        let (name, host) = (format!("{n:03}{}", "ä".repeat(10_000)), [10, 0, 0, 1].into());
        audit.record(Event::FailedLogin { user: Some(&name), host, listener: "A", mechanism: "PLAIN", reason: "no" });
    }
    let records = take(&audit, EventKind::FailedLogin);
    assert_eq!(records.len(), 10);
    assert!(records[0].details.principal.as_ref().unwrap().ends_with("ä… (19492 more bytes)"));
}

#[tokio::test(start_paused = true)]
async fn what_the_queue_has_no_room_for_is_counted_in_the_topic() {
    let audit = audit_log();
    let (caller, subject) = (&Caller::Node(NodeId::new(1)), &"x".repeat(16_000));
    (0..600).for_each(|_| audit.record(Event::Change { caller, action: "apply", subject }));
    let records = take(&audit, EventKind::Change);
    let last = records.last().unwrap();
    assert!(records.len() < 600 && last.details.omitted.is_some());
    assert_eq!((counts(&records).iter().sum::<u64>(), audit.metrics.unstored.get()), (600, last.count));
}
