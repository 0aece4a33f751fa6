//! A plugin at the stage follow copies some of the records to another topic, whatever faults occur. Finally the other topic must have the
//! committed ones of these records, each once and in order. A second plugin with state counts all of them, and must emit each number once.
//! A router sends all of them on, and an enricher passes those. An operator pauses the first three plugins and deploys them again meanwhile.

use crate::client::{Outcome, RECORD_TIME};
use crate::node::{TOPIC, View};
use millrace::partition::PartitionHandle;
use millrace_model::control::Marker;
use millrace_model::record::Records;
use millrace_model::{Batch, PartitionId, ProducerId, rewrite};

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

/// Compares the committed records of the topics.
pub fn compare(views: &[View]) -> Outcome<()> {
    let image = views.first().ok_or("no node serves")?.cluster.image();
    let partitions = image.topic(TOPIC).ok_or("the topic does not exist")?.partitions.len();
    let (mut counts, mut numbers) = (Vec::new(), Vec::new());
    for index in (0..).map(PartitionId::new).take(partitions) {
        let find = |topic: &str| {
            let at = image.locate(topic, index).ok_or("the topic does not exist")?;
            let leader = views.iter().find_map(|view| view.partitions.get(at));
            committed(&leader.ok_or_else(|| format!("{topic}-{index} has no leader"))?)
        };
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
    equal(COUNTS, &counts, &numbers)
}

fn equal(name: &str, found: &[String], expected: &[String]) -> Outcome<()> {
    if found == expected {
        return Ok(());
    }
    let first = found.iter().zip(expected).find(|(found, expected)| found != expected);
    Err(format!("{name} has {} of {} records; the first other one is {first:?}", found.len(), expected.len()))
}

/// Returns the values of the committed records in order. The markers in the log decide which ones these are.
fn committed(partition: &PartitionHandle) -> Outcome<Vec<String>> {
    // The producer of each record in a transaction without a marker.
    let mut records: Vec<(Option<ProducerId>, String)> = Vec::new();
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
                let value = String::from_utf8_lossy(record.value().unwrap_or_default()).into_owned();
                records.push((header.attributes.is_transactional().then_some(header.producer_id), value));
            }
        }
    }
    if records.iter().any(|(producer, _)| producer.is_some()) {
        return Err(format!("{}-{} has an open transaction", partition.topic(), partition.index()));
    }
    Ok(records.into_iter().map(|(_, value)| value).collect())
}
