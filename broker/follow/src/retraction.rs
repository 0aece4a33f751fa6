//! Keeps the outputs of a filter or a router free of outdated values (`retract = true`).
//!
//! An earlier record of a key may be in any output. So each output gets either the new record, or a tombstone for its key. This needs no state,
//! and is what Kafka Streams does when it filters a table.

use millrace_model::codec::Compression;
use millrace_model::record::Records;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, PartitionId};
use millrace_plugins::{Route, RoutePartition};
use millrace_writers::TopicError;
use millrace_writers::output::{Batches, NewRecord, ONLY_OUTPUT, Output, OutputBatch};

/// Like [`millrace_writers::output::distribute`] for the records that a filter or a router has `kept`, with a tombstone
/// in each output that does not get a record which has a key. It has handled those of `read` before `deferred`.
pub(crate) fn distribute(
    (read, deferred): (&Batch, Option<usize>),
    kept: &Batch,
    routes: &[Route],
    source: PartitionId,
    codec: Compression,
    outputs: &[Output],
) -> Result<Vec<OutputBatch>, TopicError> {
    let (all, selected) = (read.records_section(), kept.records_section());
    let selected =
        Records::new(&selected, kept.header().records_count).map(|record| record.map(|it| it.offset_delta()));
    let mut selected = selected.collect::<Result<Vec<_>, _>>()?.into_iter().peekable();
    let (mut routes, mut batches) = (routes.chunk_by(|one, next| one.record == next.record), Batches::new(codec));
    for record in Records::new(&all, read.header().records_count) {
        let record = record?;
        let (position, record) = (record.offset_delta(), NewRecord::of(read.header(), &record));
        if deferred.is_some_and(|first| usize::try_from(position).is_ok_and(|position| position >= first)) {
            break;
        }
        let copies = selected.next_if_eq(&position).map_or(&[][..], |_| routes.next().unwrap_or(&ONLY_OUTPUT));
        let tombstone = NewRecord { value: None, headers: HeaderSource::None, ..record };
        for (at, output) in outputs.iter().enumerate() {
            let mut copies = copies.iter().filter(|route| route.output == at).peekable();
            if copies.peek().is_none() && record.key.is_some() {
                batches.append(output, (source, RoutePartition::ByKey), tombstone, position)?;
            }
            copies.try_for_each(|route| batches.append(output, (source, route.partition), record, position))?;
        }
    }
    batches.close()
}
