//! The open transactions of a topic. They have a route of their own, and are a part of each page of records.

use crate::requests::existing;
use crate::stats::{ClusterStats, brokers};
use crate::{ClusterMetadata, ControlError, Guard, required};
use futures::future::BoxFuture;
use millrace_access::{Caller, Operation};
use millrace_api::OpenTransaction;
use millrace_metadata::NO_LEADER;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the oldest open transaction of each partition of a topic or a view that has one.
///
/// # Errors
/// Fails if the topic does not exist.
pub fn open_transactions<'a>(
    guard: &'a Guard,
    metadata: &'a dyn ClusterMetadata,
    stats: &'a Option<Arc<ClusterStats>>,
    caller: &'a Caller,
    name: &'a str,
) -> BoxFuture<'a, Result<Vec<OpenTransaction>, ControlError>> {
    Box::pin(async move {
        guard.authorize_topic(caller, Operation::Describe, name)?;
        let image = metadata.image();
        let source = image.source(existing(&image, name)?);
        let leaders = BTreeSet::from_iter(source.partitions.iter().map(|it| it.leader).filter(|it| *it != NO_LEADER));
        let stats = required(stats)?;
        if !stats.topics_with_transactions(leaders).await.contains(&source.name) {
            return Ok(Vec::new());
        }
        let open = stats
            .transactions(brokers(&metadata.image()))
            .await
            .by_partition()
            .into_values()
            .filter(|it| it.topic == source.name);
        Ok(open.map(|it| guard.visible_transaction(caller, OpenTransaction { topic: name.to_owned(), ..it })).collect())
    })
}
