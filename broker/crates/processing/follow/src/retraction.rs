//! Keeps the outputs of a filter or a router free of outdated values (`retract = true`).
//!
//! An earlier record of a key may be in any output. So each output gets either the new record, or a tombstone for its key. This needs no state,
//! and is what Kafka Streams does when it filters a table.

use millrace_model::codec::Compression;
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{NewRecord, Records};
use millrace_model::{Batch, PartitionId};
use millrace_plugins::{Route, RoutePartition};
use millrace_schema::Part;
use millrace_topic_io::TopicError;
use millrace_topic_io::output::{Batches, ONLY_OUTPUT, Output, OutputBatch};

/// Like [`millrace_topic_io::output::distribute`] for the records that a filter or a router has `kept`, with a tombstone
/// in each output that does not get a record which has a key. It has handled those of `read` before `deferred`.
pub(crate) fn distribute(
    (read, deferred): (&Batch, Option<usize>),
    kept: &Batch,
    routes: &[Route],
    source: PartitionId,
    codec: Compression,
    outputs: &[Output],
) -> Result<Vec<OutputBatch>, TopicError> {
    let all = read.records_section();
    let selected = kept.records_section();
    let selected = Records::new(&selected, kept.header().records_count).collect::<Result<Vec<_>, _>>()?;
    let mut routes = routes.chunk_by(|one, next| one.record == next.record);
    // A typed record is there once for each of its outputs.
    let selected: Vec<_> = selected.into_iter().map(|it| (it, routes.next().unwrap_or(&ONLY_OUTPUT))).collect();
    let mut selected = selected.chunk_by(|one, next| one.0.offset_delta() == next.0.offset_delta()).peekable();
    let mut batches = Batches::new(codec);
    for record in Records::new(&all, read.header().records_count) {
        let record = record?;
        let offset_delta = record.offset_delta();
        if deferred.is_some_and(|first| usize::try_from(offset_delta).is_ok_and(|delta| delta >= first)) {
            break;
        }
        let copies = selected.next_if(|copies| copies.iter().all(|(it, _)| it.offset_delta() == offset_delta));
        let copies = copies.into_iter().flatten().flat_map(|(copy, routes)| routes.iter().map(move |it| (copy, it)));
        let frame = record.headers().last(Part::Key.header()).map(|header| (header.key, header.value));
        let headers = HeaderSource::Pairs(frame.as_slice());
        let tombstone = NewRecord { value: None, headers, ..NewRecord::of(read.header(), &record) };
        for (at, output) in outputs.iter().enumerate() {
            let mut copies = copies.clone().filter(|(_, route)| route.output == at).peekable();
            if copies.peek().is_none() && tombstone.key.is_some() {
                batches.append(output, (source, RoutePartition::ByKey), tombstone, offset_delta)?;
            }
            for (copy, route) in copies {
                batches.append(output, (source, route.partition), NewRecord::of(kept.header(), copy), offset_delta)?;
            }
        }
    }
    batches.close()
}
