//! The progress of redrives, which the list of dead letters shows, too.

use millrace_client::GroupOffset;
use millrace_dead_letter_format::Progress;
use millrace_model::{IntoOrdered as _, Offset, PartitionId};
use std::collections::BTreeMap;

/// Returns the progress in each partition of a dead-letter topic for which its group has an offset.
pub fn by_partition(topic: &str, offsets: Vec<GroupOffset>) -> BTreeMap<PartitionId, Progress> {
    let own = offsets.into_iter().filter(|it| *it.topic == *topic);
    own.map(|it| (PartitionId::new(it.partition), Progress::parse(Offset::new(it.offset), &it.metadata))).into_map()
}
