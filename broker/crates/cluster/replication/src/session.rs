//! A fetch session of a follower (KIP-227): a request names only the partitions whose offset has changed since the last
//! one.

use super::ReplicationOptions;
use millrace_metadata::BrokerEpoch;
use millrace_model::{TopicId, TopicPartition};
use millrace_partition::NextFetch;
use millrace_protocol::messages::BrokerId;
use millrace_protocol::messages::fetch_request::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState,
};
use std::collections::{BTreeMap, BTreeSet};

/// The partitions that are fetched from a leader. A request costs time for those that have changed, not for all.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    positions: BTreeMap<TopicPartition, NextFetch>,
    /// The partitions whose offsets the leader does not have yet.
    changed: BTreeSet<TopicPartition>,
    /// The partitions that the leader has to remove.
    forgotten: BTreeSet<TopicPartition>,
}

impl Session {
    /// Returns true if there is nothing to fetch.
    pub(super) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Returns the offset from which a partition is fetched.
    pub(super) fn position(&self, at: TopicPartition) -> Option<NextFetch> {
        self.positions.get(&at).copied()
    }

    /// Fetches a partition from this offset on.
    pub(super) fn fetch(&mut self, at: TopicPartition, next: NextFetch) {
        if self.positions.insert(at, next) != Some(next) {
            self.forgotten.remove(&at);
            self.changed.insert(at);
        }
    }

    /// Does not fetch a partition any more.
    pub(super) fn forget(&mut self, at: TopicPartition) {
        if self.positions.remove(&at).is_some() {
            self.changed.remove(&at);
            self.forgotten.insert(at);
        }
    }

    /// Returns the next request.
    pub(super) fn request(&mut self, follower: BrokerEpoch, options: &ReplicationOptions) -> FetchRequest {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let changed = changed.filter_map(|at| Some((at, partition(at, self.positions.get(&at)?, options))));
        let topics = by_topic(changed);
        let forgotten = by_topic(std::mem::take(&mut self.forgotten).into_iter().map(|at| (at, at.partition.get())));
        let topic =
            |(id, partitions): (TopicId, _)| FetchTopic::default().with_topic_id(id.get()).with_partitions(partitions);
        let forgotten_topic = |(id, partitions): (TopicId, _)| {
            ForgottenTopic::default().with_topic_id(id.get()).with_partitions(partitions)
        };
        let replica = ReplicaState::default()
            .with_replica_id(BrokerId(follower.id.get()))
            .with_replica_epoch(i64::try_from(follower.epoch).unwrap_or(-1));
        FetchRequest::default()
            .with_replica_state(replica)
            .with_max_wait_ms(i32::try_from(options.wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(options.response_bytes)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics.into_iter().map(topic).collect())
            .with_forgotten_topics_data(forgotten.into_iter().map(forgotten_topic).collect())
    }

    /// Continues the session after a response.
    pub(super) fn answered(&mut self, id: i32) {
        self.id = id;
        if id == 0 {
            // The leader keeps no session, so every request names all partitions.
            (self.epoch, self.changed) = (0, self.positions.keys().copied().collect());
        } else {
            self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        }
    }
}

fn partition(at: TopicPartition, next: &NextFetch, options: &ReplicationOptions) -> FetchPartition {
    FetchPartition::default()
        .with_partition(at.partition.get())
        .with_current_leader_epoch(next.leader_epoch.get())
        .with_fetch_offset(next.offset.get())
        .with_last_fetched_epoch(next.last_epoch.get())
        .with_log_start_offset(next.log_start.get())
        .with_partition_max_bytes(options.partition_bytes)
}

fn by_topic<T>(partitions: impl Iterator<Item = (TopicPartition, T)>) -> BTreeMap<TopicId, Vec<T>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (at, value) in partitions {
        topics.entry(at.topic).or_default().push(value);
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::{LeaderEpoch, NodeId, Offset, PartitionId};
    use std::time::Duration;

    #[test]
    fn a_request_names_only_what_has_changed() {
        let options = ReplicationOptions {
            lag: Duration::ZERO,
            wait: Duration::from_millis(500),
            backoff: Duration::ZERO,
            partition_bytes: 1 << 20,
            response_bytes: 10 << 20,
        };
        let follower = BrokerEpoch { id: NodeId::new(2), epoch: 7 };
        let next = |offset| NextFetch {
            leader: NodeId::new(1),
            leader_epoch: LeaderEpoch::new(0),
            offset: Offset::new(offset),
            last_epoch: LeaderEpoch::NONE,
            log_start: Offset::ZERO,
        };
        let at = |partition| TopicPartition { topic: TopicId::NIL, partition: PartitionId::new(partition) };
        let mut session = Session::default();
        let mut request = |fetched: &[(i32, i64)], forgotten: &[i32]| {
            fetched.iter().for_each(|(partition, offset)| session.fetch(at(*partition), next(*offset)));
            forgotten.iter().for_each(|partition| session.forget(at(*partition)));
            let request = session.request(follower, &options);
            session.answered(77);
            let named = request.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.partition);
            let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions).copied();
            (request.session_id, request.session_epoch, named.collect::<Vec<_>>(), forgotten.collect::<Vec<_>>())
        };
        assert_eq!(request(&[(0, 0), (1, 0), (2, 0)], &[]), (0, 0, vec![0, 1, 2], vec![]));
        assert_eq!(request(&[(0, 0), (1, 5)], &[]), (77, 1, vec![1], vec![]));
        assert_eq!(request(&[(2, 1), (3, 0)], &[0]), (77, 2, vec![2, 3], vec![0]));
        assert_eq!(request(&[(2, 1)], &[0]), (77, 3, vec![], vec![]));
        assert_eq!(request(&[(0, 0)], &[]), (77, 4, vec![0], vec![]), "the leader has forgotten it");
    }
}
