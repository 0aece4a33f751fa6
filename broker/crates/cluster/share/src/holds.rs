//! Moves a queue's hold on the retention when an administrator has replaced its state.
//!
//! The share coordinator does not tell the leader of the partition. Until that notices, retention would go by the
//! former start of the queue.

use crate::{LeaderError, QueueError, Queues, StaleHold, StateKey};
use futures::future::BoxFuture;
use millrace_config::kafka_keys::{declared_topics, held_bytes};
use millrace_model::{join_all, lock};
use millrace_protocol::queues::QueueRequest;

/// The number of queues that are checked at the same time.
const AT_ONCE: usize = 32;

impl Queues {
    /// Returns when retention no longer goes by states of a group that were replaced or deleted.
    ///
    /// # Errors
    /// Fails if a leader has not confirmed that. The others have got the request.
    pub fn refresh_holds<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<(), StaleHold>> {
        Box::pin(async move {
            let (image, mut keys, mut failure) = (self.context().node.cluster.image(), Vec::<StateKey>::new(), None);
            if let Some(configs) = image.group_config(group).filter(|configs| held_bytes(configs) > 0) {
                for topic in declared_topics(configs).filter_map(|name| image.topic(name)) {
                    let partitions = image.source(topic).numbered();
                    keys.extend(partitions.map(|(index, _)| StateKey { group: group.into(), at: topic.at(index) }));
                }
            }
            for some in keys.chunks(AT_ONCE) {
                let checks = Vec::from_iter(some.iter().map(|key| self.check_state(key)));
                let outcomes = join_all(checks).await;
                failure = failure.or_else(|| outcomes.into_iter().find_map(Result::err));
            }
            failure.map_or(Ok(()), |error| Err(StaleHold::from(error)))
        })
    }

    async fn check_state(&self, key: &StateKey) -> Result<(), LeaderError> {
        match self.forward_to_leader(key, QueueRequest::default().with_is_check(true)).await? {
            Some(response) => response.error.map_or(Ok(()), |error| Err(LeaderError::Remote(error.to_string()))),
            None => Ok(self.check_state_here(key).await?),
        }
    }

    /// Ends a queue of this node if its state was replaced. Until it runs again, it holds all records.
    ///
    /// # Errors
    /// Fails if the share coordinator does not answer.
    pub fn check_state_here<'a>(&'a self, key: &'a StateKey) -> BoxFuture<'a, Result<(), QueueError>> {
        Box::pin(async move {
            let Some(queue) = self.running(key).filter(|queue| lock(&queue.state).obstacle.is_none()) else {
                return Ok(());
            };
            let outcome = queue.confirmed(queue.ticket()).await;
            if queue.is_closed() { Ok(()) } else { outcome }
        })
    }
}
