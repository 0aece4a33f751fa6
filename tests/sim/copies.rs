//! A plugin at the stage follow copies some of the records to another topic, whatever faults occur. Finally the other topic must have the
//! committed ones of these records, each once and in order. A second plugin with state counts all of them, and must emit each number once.
//! A router sends all of them on, and an enricher passes those. An operator pauses the first three plugins and deploys them again meanwhile.
//! No task may commit after that of a later leader.

use crate::client::{Outcome, RECORD_TIME};
use crate::node::{TOPIC, View};
use millrace::coordinator::group::records::GroupRecord;
use millrace::partition::PartitionHandle;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_model::control::Marker;
use millrace_model::record::Records;
use millrace_model::{Batch, PartitionId, ProducerId, rewrite};
use std::collections::BTreeMap;

/// The topic to which the plugin writes. It has as many partitions as the other one.
pub const COPIES: &str = "copies";
/// The topic with the counts.
pub const COUNTS: &str = "counts";
/// The output of the router, and that of the enricher behind it.
pub const ROUTED: [&str; 2] = ["routed", "enriched"];
/// The table of the enricher.
pub const TABLE: &str = "users";
/// The condition of the filter, and the text that it is about.
pub const CONDITION: &str = "$value contains '1'";
const TEXT: &str = "1";

type KeyValue = (Vec<u8>, Option<Vec<u8>>);

/// Compares the committed records of the topics.
pub fn compare(views: &[View]) -> Outcome<()> {
    let image = views.first().ok_or("no node serves")?.cluster.image();
    let partitions = image.topic(TOPIC).ok_or("the topic does not exist")?.partitions.len();
    let (mut counts, mut numbers) = (Vec::new(), Vec::new());
    for index in (0..).map(PartitionId::new).take(partitions) {
        let text = |(_, value): KeyValue| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
        let find = |topic: &str| read(views, &image, topic, index).map(|all| Vec::from_iter(all.into_iter().map(text)));
        let (all, start) = (find(TOPIC)?, RECORD_TIME.get());
        numbers.extend((1..=all.len()).map(|it| format!(r#"{{"start":{start},"end":{},"count":{it}}}"#, start + 1000)));
        counts.extend(find(COUNTS)?);
        ROUTED.iter().try_for_each(|topic| equal(&format!("{topic}-{index}"), &find(topic)?, &all))?;
        let expected: Vec<_> = all.into_iter().filter(|value| value.contains(TEXT)).collect();
        equal(&format!("{COPIES}-{index}"), &find(COPIES)?, &expected)?;
    }
    // The counts of all partitions have the same key, so they are mixed in one partition.
    counts.sort();
    numbers.sort();
    equal(COUNTS, &counts, &numbers)?;
    check_positions(views, &image)
}

/// Checks that the leader epochs in the positions of each plugin never go back, and end with the present one.
fn check_positions(views: &[View], image: &Image) -> Outcome<()> {
    let mut epochs = BTreeMap::new();
    for (index, _) in image.topic(CONSUMER_OFFSETS).ok_or("no position was committed")?.numbered() {
        for (key, value) in read(views, image, CONSUMER_OFFSETS, index)? {
            if let Ok(GroupRecord::Offset { group, topic, partition, value: Some(position) }) =
                GroupRecord::decode(&key, value.as_deref())
                && image.is_group_of_follower(&group)
                && epochs.insert((group.clone(), topic, partition), position.leader_epoch) > Some(position.leader_epoch)
            {
                return Err(format!("a former leader of partition {partition} has committed to {group}"));
            }
        }
    }
    for ((group, topic, partition), epoch) in epochs {
        let source = image.topic(&topic).and_then(|topic| topic.partition(PartitionId::new(partition)));
        if source.is_none_or(|source| source.leader_epoch != epoch) {
            return Err(format!("the leader of partition {partition} has not fenced the former ones in {group}"));
        }
    }
    Ok(())
}

fn read(views: &[View], image: &Image, topic: &str, index: PartitionId) -> Outcome<Vec<KeyValue>> {
    let at = image.locate(topic, index).ok_or("the topic does not exist")?;
    let leader = views.iter().find_map(|view| view.partitions.get(at));
    committed(&leader.ok_or_else(|| format!("{topic}-{index} has no leader"))?)
}

fn equal(name: &str, found: &[String], expected: &[String]) -> Outcome<()> {
    if found == expected {
        return Ok(());
    }
    let first = found.iter().zip(expected).find(|(found, expected)| found != expected);
    Err(format!("{name} has {} of {} records; the first other one is {first:?}", found.len(), expected.len()))
}

/// Returns the committed records in order. The markers in the log decide which ones these are.
fn committed(partition: &PartitionHandle) -> Outcome<Vec<KeyValue>> {
    // The producer of each record in a transaction without a marker.
    let mut records: Vec<(Option<ProducerId>, KeyValue)> = Vec::new();
    let (mut next, end) = (partition.log_start(), partition.reader().end_offset());
    while next < end {
        let read = partition.reader().read(next, end, 1 << 20, true).map_err(|error| error.to_string())?;
        for batch in Batch::all(read.to_bytes().map_err(|error| error.to_string())?) {
            let batch = batch.map_err(|error| error.to_string())?;
            let header = batch.header();
            next = header.next_offset();
            if let Some(Marker { producer_id, committed, .. }) = Marker::read(header, &batch.records_section()) {
                records.retain(|(producer, _)| committed || *producer != Some(producer_id));
                records.iter_mut().filter(|(producer, _)| *producer == Some(producer_id)).for_each(|it| it.0 = None);
            }
            if header.attributes.is_control() {
                continue;
            }
            let plain = rewrite::plain_records(&batch, 1 << 20).map_err(|error| error.to_string())?;
            for record in Records::new(&plain, header.records_count) {
                let record = record.map_err(|error| error.to_string())?;
                let parts = (record.key().unwrap_or_default().to_vec(), record.value().map(<[u8]>::to_vec));
                records.push((header.attributes.is_transactional().then_some(header.producer_id), parts));
            }
        }
    }
    if records.iter().any(|(producer, _)| producer.is_some()) {
        return Err(format!("{}-{} has an open transaction", partition.topic(), partition.index()));
    }
    Ok(records.into_iter().map(|(_, parts)| parts).collect())
}
