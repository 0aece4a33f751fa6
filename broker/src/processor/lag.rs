//! The lag of a plugin at the stage follow. The leader of a partition reports it, because it knows both the position and the end.

use super::task::Task;
use crate::metrics::PartitionLag;
use crate::plugins::TopicStage;
use millrace_model::Offset;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Reports the offsets from the committed position of a task to the last stable offset, until the result is dropped. While the position is
/// not known, the whole partition counts.
pub(super) fn report(task: &Task, stage: &TopicStage) -> Arc<PartitionLag> {
    let (partitions, at, committed) = (task.parts.partitions.clone(), task.at, Arc::clone(&task.committed));
    let lag: Arc<PartitionLag> = Arc::new(move || {
        let Some(partition) = partitions.get(at) else { return 0 };
        let position = Offset::new(committed.load(Ordering::Relaxed)).max(partition.log_start());
        u64::try_from(partition.last_stable_offset().since(position)).unwrap_or(0)
    });
    stage.add_lag(&lag);
    lag
}
