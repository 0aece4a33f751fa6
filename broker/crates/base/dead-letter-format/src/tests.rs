//! Holds the headers of each kind to their stored form, and reads them back.

use crate::connector::ErrorContext;
use crate::plugin::PluginHeaders;
use crate::queue::{Cause, Encoder};
use crate::times::Timestamps;
use crate::{DeadLetter, Sender};
use millrace_config::kafka_keys::{BrokerKeys, TopicSettings};
use millrace_metadata::PluginReference;
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{NewRecord, OwnedRecord, Records};
use millrace_model::{Batch, BatchBuilder, Offset, PartitionId, Timestamp};

const RECORD: NewRecord<'static> = NewRecord {
    timestamp: Timestamp::new(5),
    key: Some(b"k"),
    value: Some(b"value"),
    headers: HeaderSource::Pairs(&[(b"own", Some(b"1"))]),
};

fn batch() -> Batch {
    let mut batch = BatchBuilder::new();
    RECORD.append_to(&mut batch).unwrap();
    batch.build().unwrap()
}

/// Returns the timestamps for a topic that refuses records which are older than a second.
fn timestamps(now: i64) -> Timestamps {
    let config = [("message.timestamp.before.max.ms".to_owned(), "1000".to_owned())].into();
    Timestamps::of(&TopicSettings::resolve(&config, &BrokerKeys::default()).unwrap(), Timestamp::new(now))
}

fn shown(record: &OwnedRecord) -> String {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let pairs = record.headers.iter().map(|(name, value)| format!("{}={}", text(name), text(value.as_ref().unwrap())));
    pairs.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_dead_letter_of_a_plugin_ends_with_the_timestamp_the_mark_and_the_reason() {
    let (plugin, section) = (PluginReference::mirror(), batch().records_section());
    let record = Records::new(&section, 1).next().unwrap().unwrap();
    let headers = PluginHeaders::new("orders", PartitionId::new(2), &plugin);
    let stored = |pairs: Vec<_>| OwnedRecord::of(NewRecord { headers: HeaderSource::Pairs(&pairs), ..RECORD });
    let origin = |offset: i64| {
        let component = format!("millrace.plugin=mirror@1.0.0 millrace.component={}", plugin.hash);
        format!("millrace.topic=orders millrace.partition=2 millrace.offset={offset} {component}")
    };

    let produce = stored(headers.at_produce(&record, "4", "bad", "m"));
    assert_eq!(
        shown(&produce),
        format!("own=1 {} millrace.timestamp=4 millrace.batch=m millrace.reason=bad", origin(-1))
    );
    assert!(matches!(DeadLetter::read(produce).unwrap().sender, Sender::Produce(None)));

    let follow = stored(headers.at_follow(&record, "7", "4", "bad", "m"));
    let end = "millrace.timestamp=4 millrace.attachment=m millrace.reason=bad";
    assert_eq!(shown(&follow), format!("own=1 {} {end}", origin(7)));
    let read = DeadLetter::read(follow).unwrap();
    assert_eq!((read.offset.get(), read.record.timestamp.get(), shown(&read.record)), (7, 4, "own=1".to_owned()));

    let omitted = stored(headers.without_record("7", "bad", "m"));
    assert_eq!(
        shown(&omitted),
        format!("{} millrace.reason=bad millrace.attachment=m millrace.omitted=true", origin(7))
    );
    assert!(!DeadLetter::read(omitted).unwrap().is_whole);
}

#[test]
fn the_dead_letter_of_a_connector_has_the_headers_of_kafka_connect_and_is_cut_if_it_is_too_large() {
    let context = ErrorContext {
        topic: "orders",
        read_from: Some((PartitionId::new(2), Offset::new(7))),
        connector: "out",
        task: Some(1),
        stage: "TASK_PUT",
        plugin: &PluginReference::mirror(),
        reason: "bad",
    };
    let added = "topic=orders partition=2 offset=7 connector.name=out task.id=1 stage=TASK_PUT \
                 class.name=mirror@1.0.0 exception.message=bad";
    let added = Vec::from_iter(added.split(' ').map(|it| format!("__connect.errors.{it}"))).join(" ");

    let whole = context.with_dead_letter(RECORD, (1 << 20, &timestamps(9)), OwnedRecord::of);
    assert_eq!(shown(&whole), format!("own=1 {added}"));
    let read = DeadLetter::read(whole).unwrap();
    assert!(read.is_whole && read.offset.get() == 7 && matches!(read.sender, Sender::Sink(name) if name == "out"));

    let cut = context.with_dead_letter(RECORD, (100, &timestamps(9)), OwnedRecord::of);
    assert_eq!(shown(&cut), format!("{added} __connect.errors.truncated=5"));
    assert!(!DeadLetter::read(cut).unwrap().is_whole);
}

#[test]
fn the_dead_letter_of_a_share_group_has_the_headers_of_kafka_and_the_id_of_the_topic() {
    let (origin, now) = (["orders", "2", "workers", "id"].map(str::to_owned), Timestamp::new(9_000));
    let encoder = Encoder { origin, timestamps: timestamps(now.get()), copies_record: true, is_view: false };
    let (stored, _) = encoder.encode(&[(Offset::ZERO, 3, Cause::Rejected)], &[batch()]).unwrap();
    let section = stored.records_section();
    let record = OwnedRecord::of(NewRecord::of(stored.header(), &Records::new(&section, 1).next().unwrap().unwrap()));
    let expected = "own=1 __dlq.errors.topic=orders __dlq.errors.partition=2 __dlq.errors.offset=0 \
                    __dlq.errors.group=workers __dlq.errors.delivery.count=3 \
                    __dlq.errors.message=Offset rejected by client. millrace.topic-id=id millrace.timestamp=5";
    assert_eq!(shown(&record), expected);
    let read = DeadLetter::read(record).unwrap();
    assert!(
        read.is_whole
            && read.written == now
            && matches!(read.sender, Sender::Queue { group, .. } if group == "workers")
    );
}

#[test]
fn the_dead_letter_of_an_expired_job_does_not_have_the_age_of_that_job() {
    for (cause, written) in [(Cause::Rejected, 5), (Cause::Expired, 100)] {
        let origin = ["orders", "2", "workers", "id"].map(str::to_owned);
        let encoder = Encoder { origin, timestamps: timestamps(100), copies_record: true, is_view: false };
        let (stored, _) = encoder.encode(&[(Offset::ZERO, 0, cause)], &[batch()]).unwrap();
        let section = stored.records_section();
        let record = Records::new(&section, 1).next().unwrap().unwrap();
        let read = DeadLetter::read(OwnedRecord::of(NewRecord::of(stored.header(), &record))).unwrap();
        assert_eq!((read.written.get(), read.record.timestamp.get()), (written, 5));
    }
}

const DELAYED: NewRecord<'static> =
    NewRecord { headers: HeaderSource::Pairs(&[(b"millrace.deliver-at", Some(b"soon"))]), ..RECORD };

#[test]
fn the_times_of_a_record_are_not_those_of_its_dead_letter_and_come_back_in_a_redrive() {
    let (plugin, mut batch) = (PluginReference::mirror(), BatchBuilder::new());
    DELAYED.append_to(&mut batch).unwrap();
    let section = batch.build().unwrap().records_section();
    let record = Records::new(&section, 1).next().unwrap().unwrap();
    let headers = PluginHeaders::new("orders", PartitionId::new(2), &plugin);
    let pairs = headers.at_follow(&record, "7", "5", "bad", "m");
    let of_plugin = NewRecord { timestamp: Timestamp::new(9_000), headers: HeaderSource::Pairs(&pairs), ..RECORD };
    let context = ErrorContext {
        topic: "orders",
        read_from: Some((PartitionId::new(2), Offset::new(7))),
        connector: "out",
        task: None,
        stage: "TASK_PUT",
        plugin: &plugin,
        reason: "bad",
    };
    let of_sink = |now| context.with_dead_letter(DELAYED, (1 << 20, &timestamps(now)), OwnedRecord::of);
    for dead_letter in [OwnedRecord::of(of_plugin), of_sink(9_000), timestamps(9_000).renew(of_sink(9))] {
        assert!(shown(&dead_letter).starts_with("millrace.was-due-at=soon "), "{}", shown(&dead_letter));
        assert_eq!(dead_letter.timestamp.get(), 9_000);
        let record = DeadLetter::read(dead_letter).unwrap().record;
        assert_eq!((record.timestamp.get(), shown(&record).as_str()), (5, "millrace.deliver-at=soon"));
    }
}

#[test]
fn a_dead_letter_does_not_expire_with_its_record() {
    let (name, _) = crate::times::undelayed((b"millrace.expires-at", None));
    assert_eq!(name, b"millrace.was-expiring-at");
    let mut headers = [(name.to_vec(), ())];
    crate::times::restore_delivery_time(&mut headers, Vec::from);
    assert_eq!(headers[0].0, b"millrace.expires-at");
}
