//! The mirror with what old clusters hold and do. A proxy stands in for them; `releases` has the real ones.

use super::requests::{commit, delete_records, group_offset, range};
use super::stand_in::{Behaviour, Release, StandIn};
use super::{aliases, await_problem, await_records, config_of, fill, millrace, mirror, records, turn, unsynced};
use crate::support::{command, committed, deploy, produce, rest, status_when};
use millrace_tests::broker::Broker;
use millrace_tests::client::Commands as _;
use millrace_tests::extent;
use millrace_tests::librdkafka::Librdkafka;
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use serde_json::{Value, json};
use std::ops::Range;
use std::path::PathBuf;
use uuid::Uuid;

pub const REPLACED: &str = "the topic was recreated, or it has lost records";

/// Returns records without headers, which the old message formats lack. librdkafka compresses only what gets smaller.
pub fn plain(numbers: Range<i64>) -> Vec<Record> {
    let one = |it: Record| Record { headers: Vec::new(), value: it.value.map(|value| value.repeat(50)), ..it };
    records(numbers, 1).into_iter().map(one).collect()
}

/// Returns records of a kilobyte.
pub fn large(count: i64) -> Vec<Record> {
    (0..count).map(|number| Record::new(None, Some(format!("{number:x<1000}").as_bytes()), 1000)).collect()
}

fn saved(http: u16, name: &str) -> Value {
    rest(http, "GET", &format!("/connectors/{name}/offsets"), None).1["offsets"].take()
}

/// Removes the anchors from the offsets of a stopped mirror. A stored offset can lack them.
fn forget_anchors(http: u16, name: &str) {
    let mut offsets = saved(http, name);
    for entry in offsets.as_array_mut().unwrap() {
        let offset = entry["offset"].as_object_mut().unwrap();
        offset.retain(|key, _| ["offset", "lag", "epoch", "ids"].contains(&key.as_str()));
    }
    set_offsets(http, name, &offsets);
}

fn set_offsets(http: u16, name: &str, offsets: &Value) {
    let (status, answer) =
        rest(http, "PATCH", &format!("/connectors/{name}/offsets"), Some(json!({"offsets": offsets})));
    assert_eq!(status, 200, "{answer}");
}

fn segment(broker: &Broker, topic: &str) -> PathBuf {
    broker.data_dir().join(format!("{topic}-0/00000000000000000000.log"))
}

/// Cuts partition 0 of an unsynced topic to a length, as a loss of power does.
fn cut(broker: &mut Broker, topic: &str, length: u64) {
    broker.kill();
    std::fs::File::options().write(true).open(segment(broker, topic)).unwrap().set_len(length).unwrap();
    std::fs::write(broker.data_dir().join("boot-id"), "another").unwrap();
    broker.restart();
}

#[test]
fn records_configs_and_groups_are_copied_without_topic_ids_and_after_an_upgrade_brings_them() {
    let (source, target) = (millrace(), millrace());
    let (from, to, http) = (source.bootstrap(), target.bootstrap(), target.http());
    fill(&from, "orders");
    let configs = vec![("message.format.version", "2.4-IV1"), ("segment.bytes", "1000"), ("segment.ms", "777777777")];
    let old = [("a", Release::V2_4), ("b", Release::V3_3)].map(|(name, release)| {
        let old = StandIn::before(
            &from,
            Behaviour { release, topic_id: Some(Uuid::nil()), configs: configs.clone(), ..Behaviour::default() },
        );
        deploy(http, name, mirror("source", &old.address(), aliases(name, "here")));
        old
    });
    let expect_copies = |offset| {
        commit(&from, "shop", "orders", offset);
        commit(&from, "billing", "orders", offset - 1);
        for copy in ["a.orders", "b.orders"] {
            await_records(&to, copy, &committed(&from, "orders"));
            let offsets = || ["shop", "billing"].map(|group| group_offset(&to, group, copy));
            until(offsets, |found| *found == [Some(offset), Some(offset - 1)]);
        }
    };
    expect_copies(105);
    assert_eq!(["segment.bytes", "segment.ms"].map(|key| config_of(&to, "a.orders", key)), ["1048576", "777777777"]);

    turn(http, "a", "stop");
    forget_anchors(http, "a");
    produce(&from, "orders", &records(300..320, 2));
    turn(http, "a", "resume");
    old[1].behaviour().topic_id = None;
    // When this topic is copied, the mirror has seen the ids.
    produce(&from, "later", &records(0..5, 1));
    await_records(&to, "b.later", &committed(&from, "later"));
    produce(&from, "orders", &records(320..340, 2));
    expect_copies(150);
    for name in ["a", "b"] {
        status_when(http, name, |it| it["tasks"].as_array().unwrap().iter().all(|task| task["trace"].is_null()));
    }
}

#[test]
fn a_topic_without_an_id_that_is_created_anew_or_loses_records_never_joins_its_copy() {
    let (mut source, target) = (millrace(), millrace());
    let (from, to, http) = (source.bootstrap(), target.bootstrap(), target.http());
    let (old, mut client) = (StandIn::before(&from, Behaviour::default()), Librdkafka::new(&from));
    // Kafka 2.8 has ids only in its metadata, which the mirror may have from before the deletion.
    let stale = Behaviour { release: Release::V2_8, topic_id: Some(Uuid::from_u128(7)), ..Behaviour::default() };
    let stale = StandIn::before(&from, stale);
    let all = ["stale", "fewer", "running", "expired", "more", "equal", "released", "wider", "cut"];
    let topics = all[extent::pick(4, 0)..].iter().copied();
    let mut length = 0;
    for topic in topics.clone() {
        client.create(topic, 2, unsynced());
        produce(&from, topic, &records(0..5, 1));
        length = segment(&source, topic).metadata().unwrap().len();
        produce(&from, topic, &records(5..10, 1));
        if topic == "expired" {
            delete_records(&from, topic, 10);
        }
        let proxy = if topic == "stale" { &stale } else { &old };
        deploy(http, topic, mirror("source", &proxy.address(), json!({"topics": topic})));
    }
    for topic in topics.clone() {
        until(|| range(&to, topic, 0), |range| range.as_ref().is_some_and(|range| range.end == 10));
        if topic != "running" {
            turn(http, topic, "stop");
        }
    }
    forget_anchors(http, "released");
    for topic in topics.clone().filter(|topic| *topic != "cut") {
        client.must(json!({"op": "delete", "topic": topic}));
        let (partitions, configs) =
            if topic == "wider" { (3, json!({"retention.bytes": "5000000"})) } else { (2, json!({})) };
        client.create(topic, partitions, configs);
        let new = match topic {
            "equal" => records(100..110, 1),
            "fewer" => records(100..103, 1),
            "expired" => records(100..130, 1),
            _ => records(100..160, 2),
        };
        produce(&from, topic, &new);
    }
    cut(&mut source, "cut", length);
    produce(&from, "cut", &records(100..130, 1));
    commit(&from, "shop", "more", 7);
    topics.clone().for_each(|topic| turn(http, topic, "resume"));
    for topic in topics {
        await_problem(http, topic, REPLACED);
        assert_eq!(
            [0, 1, 2].map(|partition| range(&to, topic, partition).map(|it| it.end)),
            [Some(10), Some(0), None],
            "{topic}"
        );
    }
    assert_eq!(config_of(&to, "wider", "retention.bytes"), "-1");
    assert_eq!(group_offset(&to, "shop", "more"), None);

    // The problem outlasts the record that has shown it.
    turn(http, "equal", "stop");
    produce(&from, "equal", &records(110..120, 1));
    delete_records(&from, "equal", 10);
    turn(http, "equal", "resume");
    await_problem(http, "equal", REPLACED);
    assert_eq!(range(&to, "equal", 0), Some(0..10));

    assert!(command(http, &["topic", "delete", "more"]).0);
    await_records(&to, "more", &committed(&from, "more"));
}

#[test]
fn a_loss_is_noticed_among_records_that_were_copied_after_the_last_save() {
    let (mut source, target) = (millrace(), millrace());
    let (from, to, http) = (source.bootstrap(), target.bootstrap(), target.http());
    Librdkafka::new(&from).create("cut", 1, unsynced());
    produce(&from, "cut", &records(0..5, 1));
    let length = segment(&source, "cut").metadata().unwrap().len();
    deploy(http, "m", mirror("source", &from, json!({})));
    let early = until(|| saved(http, "m"), |offsets| offsets[0]["offset"]["offset"] == 5);
    produce(&from, "cut", &records(5..6, 1));
    await_records(&to, "cut", &committed(&from, "cut"));
    // This is what a killed node leaves.
    turn(http, "m", "stop");
    set_offsets(http, "m", &early);
    cut(&mut source, "cut", length);
    produce(&from, "cut", &records(100..101, 1));
    produce(&from, "cut", &records(101..110, 1));
    turn(http, "m", "resume");
    await_problem(http, "m", "the source no longer has the record that was copied at offset 5");
    assert_eq!(range(&to, "cut", 0), Some(0..6));

    // An operator accepts the difference.
    turn(http, "m", "stop");
    set_offsets(http, "m", &json!([{"partition": early[0]["partition"], "offset": {"offset": 6}}]));
    turn(http, "m", "resume");
    until(|| range(&to, "cut", 0), |range| *range == Some(0..15));
}

#[test]
fn messages_of_the_formats_0_and_1_are_converted_and_a_damaged_or_lost_one_is_named() {
    let (mut source, target) = (millrace(), millrace());
    let (from, to, http) = (source.bootstrap(), target.bootstrap(), target.http());
    let (release, formats) = (Release::V2_8, vec![(20, 0), (41, 1)]);
    let old = StandIn::before(&from, Behaviour { release, formats, ..Behaviour::default() });
    let mut client = Librdkafka::new(&from);
    client.create("log", 1, json!({}));
    client.create("cut", 1, unsynced());
    deploy(http, "m", mirror("source", &old.address(), json!({})));
    // A single message is shorter than the header of a batch.
    let steps =
        [(0..1, "none"), (1..10, "none"), (10..20, "gzip"), (20..30, "gzip"), (30..40, "none"), (40..41, "none")];
    let originals = || {
        let mut all = committed(&from, "log");
        all.iter_mut().filter(|it| it.offset < 20).for_each(|it| it.record.timestamp = -1);
        all
    };
    old.behaviour().damaged = Some(35);
    for (numbers, codec) in steps {
        let (end, records) = (numbers.end.min(35), Vec::from_iter(plain(numbers).iter().map(Record::to_json)));
        client.must(json!({"op": "produce", "topic": "log", "codec": codec, "records": records, "linger_ms": 100}));
        until(|| range(&to, "log", 0), |range| *range == Some(0..end));
    }
    client.produce("log", "lz4", &records(41..50, 1));
    await_problem(http, "m", "log-0 is not copied: offset 35 cannot be read: the message has the checksum");
    old.behaviour().damaged = None;
    await_records(&to, "log", &originals());

    // Messages have no leader epochs.
    produce(&from, "cut", &plain(0..5));
    until(|| range(&to, "cut", 0), |range| *range == Some(0..5));
    turn(http, "m", "stop");
    cut(&mut source, "cut", 0);
    produce(&from, "cut", &plain(100..110));
    turn(http, "m", "resume");
    await_problem(http, "m", "cut-0 is not copied: the source no longer has the record that was copied at offset 4");
    assert_eq!(range(&to, "cut", 0), Some(0..5));
}

#[test]
fn a_target_without_topic_ids_gets_records_and_groups_and_a_deleted_copy_again() {
    let (source, target) = (millrace(), millrace());
    let (from, to, http) = (source.bootstrap(), target.bootstrap(), source.http());
    let old = StandIn::before(&to, Behaviour::default());
    Librdkafka::new(&from).create("orders", 1, json!({}));
    produce(&from, "orders", &records(0..10, 1));
    commit(&from, "shop", "orders", 7);
    deploy(http, "m", mirror("target", &old.address(), json!({})));
    await_records(&to, "orders", &committed(&from, "orders"));
    until(|| group_offset(&to, "shop", "orders"), |offset| *offset == Some(7));

    turn(http, "m", "stop");
    Librdkafka::new(&to).must(json!({"op": "delete", "topic": "orders"}));
    produce(&from, "orders", &records(10..30, 1));
    turn(http, "m", "resume");
    until(|| committed(&to, "orders").pop().and_then(|it| it.record.key), |last| last.as_deref() == Some(b"29"));
    assert!(committed(&to, "orders") == committed(&from, "orders"));
}

#[test]
fn a_quota_slows_a_mirror_down_and_is_no_failure() {
    let (source, target) = (millrace(), millrace());
    let (from, to, http) = (source.bootstrap(), target.bootstrap(), target.http());
    let expect_throttle = |http, name: &str, quota: &str| {
        await_problem(http, name, &format!("raise {quota}"));
        let problems = rest(http, "GET", "/v1/problems", None).1.to_string();
        assert!(!problems.contains("connector"), "{problems}");
    };
    Librdkafka::new(&from).create("orders", 1, json!({}));
    large(100).chunks(10).for_each(|some| produce(&from, "orders", some));
    let old = StandIn::before(&from, Behaviour { window: Some(0), ..Behaviour::default() });
    deploy(http, "in", mirror("source", &old.address(), json!({})));
    expect_throttle(http, "in", "consumer_byte_rate");
    let printed = command(http, &["connector", "status", "in"]).1;
    assert!(printed.contains("task 0 is throttled"), "{printed}");
    old.behaviour().window = Some(25_000);
    await_records(&to, "orders", &committed(&from, "orders"));
    assert_eq!(old.behaviour().early_fetches, 0);
    rest(http, "DELETE", "/connectors/in", None);

    // These records would take more than half an hour, and the mirror stops before.
    assert!(command(http, &["quota", "set", "--client-id", "millrace-mirror", "--produce-rate", "1KiB"]).0);
    produce(&from, "refunds", &large(2500));
    deploy(source.http(), "out", mirror("target", &to, json!({"topics": "refunds"})));
    expect_throttle(source.http(), "out", "producer_byte_rate");
    turn(source.http(), "out", "stop");
    let copied = range(&to, "refunds", 0).unwrap().end;
    assert_eq!(saved(source.http(), "out")[0]["offset"]["offset"], copied);
}
