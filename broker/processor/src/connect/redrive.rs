//! What a redrive needs to know of connectors.

use super::feed::is_saved_by_task;
use super::transforms::{Rows, Transforms};
use crate::Parts;
use crate::error::FollowError;
use crate::redrive::letter::OwnedRecord;
use millrace_client::GroupOffset;
use millrace_config::connector::ConnectorSettings;
use millrace_metadata::{Connector, ConnectorKind};
use millrace_model::Offset;
use millrace_model::builder::BatchBuilder;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Where a sink is, compared with a record that it has refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SinkProgress {
    /// It does not read the record again.
    Passed,
    /// An operator has moved it before the record.
    Rewound,
    /// It has not saved a position after the record. It would read the record again after a failure.
    Unsaved,
}

/// Returns true if the connector is a sink of this topic.
pub(crate) fn reads(connector: &Connector, topic: &str) -> bool {
    let spec = &connector.spec;
    spec.kind == ConnectorKind::Sink && ConnectorSettings::read(spec.kind, &spec.settings).0.topics.contains(topic)
}

/// Compares the saved position of a sink with the offset of a record.
pub(crate) fn progress(sink: &Connector, saved: Option<&GroupOffset>, record: Offset) -> SinkProgress {
    match saved {
        Some(saved) if saved.offset > record.get() => SinkProgress::Passed,
        Some(saved) if is_saved_by_task(saved) => SinkProgress::Unsaved,
        None if ConnectorSettings::read(sink.spec.kind, &sink.spec.settings).0.begins_at_end => SinkProgress::Passed,
        _ => SinkProgress::Rewound,
    }
}

/// Runs numbered records through the transforms and converters of a source. Adds the numbers of those that are refused to `refused`.
pub(crate) async fn transform(
    parts: &Arc<Parts>,
    name: &str,
    records: Vec<(usize, OwnedRecord)>,
    refused: &mut BTreeMap<usize, String>,
) -> Result<Vec<(usize, OwnedRecord)>, FollowError> {
    let connector = parts.cluster.image().connector(name).cloned();
    let spec = &connector.ok_or_else(|| FollowError::new(format!("the connector {name} was deleted")))?.spec;
    let resolved = parts.resolve(&spec.settings).await.map_err(|failure| FollowError::new(failure.reason))?;
    let (settings, invalid) = ConnectorSettings::read(spec.kind, &resolved.settings);
    // The secrets and the grants of the source itself may exist only on its own node.
    let of_steps = resolved
        .problems
        .iter()
        .filter(|it| ["transforms.", "predicates."].iter().any(|key| it.field.starts_with(key)));
    if let Some(problem) = of_steps.chain(&invalid).next() {
        return Err(FollowError::new(format!("the setting {} of {name} cannot be used on this node", problem.field)));
    }
    let (transforms, mut results, mut rest) =
        (Transforms::new(parts, name, spec, &settings), Vec::new(), records.as_slice());
    while !rest.is_empty() {
        let mut batch = BatchBuilder::new();
        rest.iter().try_for_each(|(_, record)| record.lend(|record| record.append_to(&mut batch)))?;
        let rows = Rows::new(Some(batch.build().map_err(FollowError::new)?), (0..rest.len()).collect());
        let (rows, effects) = transforms.apply(rows).await?;
        let number = |source: usize| rest.get(source).map(|(number, _)| *number);
        let reason = |reason| format!("the source {name} refuses the record: {reason}");
        refused.extend(effects.refused.into_iter().filter_map(|it| Some((number(it.source)?, reason(it.reason)))));
        results.extend(rows.iter().filter_map(|(source, record)| Some((number(source)?, OwnedRecord::of(record)))));
        rest = effects.rest.and_then(|from| rest.get(from..)).unwrap_or_default();
    }
    // The letter of a refused record is sent again as a whole, so no part of it may be stored now.
    results.retain(|(number, _)| !refused.contains_key(number));
    Ok(results)
}
