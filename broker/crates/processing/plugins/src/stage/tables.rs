//! The tables of the produce stage and of views. A batch waits briefly for their committed records, and never for those who write them.

use super::TopicStage;
use crate::Plugins;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use millrace_model::{Message, PartitionId};
use millrace_plugin_types::{Effect, RefusalInfo};
use std::sync::Arc;

/// The reason for a client, which may know nothing of the table.
pub(super) const NOT_LOADED: &str = "this node has not read the table of a plugin up to its end yet";

impl TopicStage {
    /// Returns a future that brings the tables up to date for a batch, unless there are none. Its result is a version that increases with each
    /// change of a table, or `None` if the batch must not run.
    pub(super) fn refresh_tables(&self, partition: PartitionId) -> Option<BoxFuture<'static, Option<u64>>> {
        let mut all = Vec::new();
        for (state, attachment) in self.states.iter().zip(self.attachments.iter()) {
            let Some(table) = &state.table else { continue };
            let plugins = Arc::clone(&self.plugins);
            let topic = Arc::clone(&self.topic);
            let plugin = attachment.plugin.to_string();
            let partition = partition.get();
            let report = move |reason: Message, effect: Effect| {
                let time_ms = plugins.clock.now().get();
                let plugin = plugin.clone();
                let refusal = RefusalInfo {
                    time_ms,
                    plugin,
                    partition,
                    record: None,
                    offset: None,
                    origin: None,
                    reason,
                    stack: Vec::new(),
                    effect,
                };
                plugins.refusals.keep(&topic, None, vec![refusal]);
            };
            all.push(Arc::clone(table).refresh(Plugins(Arc::clone(&self.plugins)), Box::new(report)).boxed());
        }
        if all.is_empty() {
            return None;
        }
        let newest =
            |versions: Vec<Option<u64>>| versions.into_iter().try_fold(0_u64, |newest, it| Some(newest.max(it?)));
        Some(join_all(all).map(newest).boxed())
    }
}
