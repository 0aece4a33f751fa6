//! Gives the groups and the queues of a restored topic their positions back.
//!
//! The coordinators take positions for a topic that is being restored, also from groups that have members. So they are
//! stored before the topic exists, and no consumer finds the topic without them.

use super::coordinators::{CoordinatorStates, Positions};
use millrace_access::{Caller, Operation, Resource};
use millrace_api::RestoreTopicAnswer;
use millrace_backup::{Commits, StoredTopic};
use millrace_client::{Client, ClientError, CoordinatorKind, GroupOffset, Retry};
use millrace_control::Guard;
use millrace_coordinator::share_state::{self, ShareStates, StateError, StateKey};
use millrace_metadata::NewTopic;
use millrace_model::{Message, PartitionId, TopicId, TopicPartition, join_all, message};
use millrace_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;

/// The number of groups that are stored at the same time.
const GROUPS_AT_ONCE: usize = 64;
/// A coordinator can learn of the topic later than this node.
const RETRY: Retry<ClientError> = Retry {
    limit: Duration::from_secs(10),
    first_pause: Duration::from_millis(10),
    longest_pause: Duration::from_millis(500),
    is_retriable: |error| {
        error.is_of_failover()
            || matches!(error, ClientError::NoCoordinator(_))
            || error.code() == Some(ErrorCode::UnknownTopicOrPartition)
    },
};

/// A consumer group or a share group, with its positions in the new topic.
#[derive(Debug)]
struct Reader {
    group: Arc<str>,
    is_queue: bool,
    offsets: Vec<GroupOffset>,
    is_stored: bool,
    /// The reason why the last attempt has failed.
    error: Option<ClientError>,
}

/// The readers of a topic that is being restored.
#[derive(Debug)]
pub(super) struct Readers {
    topic: TopicId,
    all: Vec<Reader>,
    /// The number of those whose positions the caller may not set.
    forbidden: usize,
}

impl Readers {
    /// Chooses the readers of a stored topic that get their positions in the new one.
    pub fn new(
        (guard, caller): (&Guard, &Caller),
        (stored, topic): (&StoredTopic, &NewTopic),
        states: &CoordinatorStates,
        commits: &Commits,
    ) -> Self {
        let mut groups = states.groups.positions(commits);
        // A plugin at the follow stage comes back without its state, so it must not continue at its offset.
        let image = &stored.loaded.image;
        groups.retain(|group, _| !image.is_group_of_follower(group) || image.sink_of_group(group).is_some());

        let mut all: Vec<Reader> = readers(groups, &topic.name, false).collect();
        all.extend(readers(states.queues.positions(), &topic.name, true));
        let count = all.len();
        let may_read = |resource: Resource<'_>| guard.may(caller, Operation::Read, resource);
        all.retain(|reader| may_read(Resource::topic(&topic.name)) && may_read(Resource::group(&reader.group)));
        Self { topic: topic.id, forbidden: count - all.len(), all }
    }

    /// Stores the positions before the topic is created.
    pub async fn store_ahead(&mut self, client: &Client, states: &ShareStates) {
        let topic = self.topic;
        for some in self.all.chunks_mut(GROUPS_AT_ONCE) {
            let mut attempts = Vec::new();
            for reader in &mut *some {
                attempts.push(reader.store_ahead(client, states, topic));
            }
            join_all(attempts).await;
            // The coordinators are down, so the other groups would only make the restore wait longer.
            if some.iter().all(|reader| !reader.is_stored) {
                return;
            }
        }
    }

    /// Stores the remaining positions after the topic was created, as an administrator would. A queue needs that also to
    /// show the topic before its next member joins.
    pub async fn store_rest(&mut self, client: &Client) {
        for some in self.all.chunks_mut(GROUPS_AT_ONCE) {
            let mut attempts = Vec::new();
            for reader in some {
                if reader.is_queue || !reader.is_stored {
                    attempts.push(reader.store(client));
                }
            }
            join_all(attempts).await;
        }
    }

    /// Adds the readers to an answer, with a warning for each whose positions were not stored.
    pub fn describe(&self, answer: &mut RestoreTopicAnswer) {
        for reader in &self.all {
            let group = &reader.group;
            if let Some(error) = reader.error.as_ref().filter(|_| !reader.is_stored) {
                let offsets: Vec<String> =
                    reader.offsets.iter().map(|it| format!("{} in partition {}", it.offset, it.partition)).collect();
                answer.warnings.push(message!(
                    "the offsets of the group {group} are not restored: {error}; stop its members, and set them with \
                     `millrace group seek`: {}",
                    Message::own(offsets.join(", "))
                ));
            } else if reader.is_queue {
                answer.queues.push(group.to_string());
            } else {
                answer.groups.push(group.to_string());
            }
        }
        if self.forbidden > 0 {
            answer.warnings.push(message!(
                "the offsets of {} of its groups are not restored, because that needs READ on the group and on {}",
                self.forbidden,
                answer.topic
            ));
        }
    }
}

/// The offsets get no leader epoch, because those of the new topic begin anew.
fn readers(positions: Positions, topic: &str, is_queue: bool) -> impl Iterator<Item = Reader> {
    positions.into_iter().map(move |(group, partitions)| {
        let offset = |(partition, (offset, metadata))| GroupOffset::new(topic, partition, offset, metadata);
        let offsets = partitions.into_iter().map(offset).collect();
        Reader { group, is_queue, offsets, is_stored: false, error: None }
    })
}

impl Reader {
    async fn store_ahead(&mut self, client: &Client, states: &ShareStates, topic: TopicId) {
        if self.is_queue {
            self.is_stored = self.initialize(states, topic).await.is_ok();
        } else {
            self.store(client).await;
        }
    }

    async fn initialize(&self, states: &ShareStates, topic: TopicId) -> Result<(), StateError> {
        for offset in &self.offsets {
            let at = TopicPartition { topic, partition: PartitionId::new(offset.partition) };
            let key = StateKey { group: Arc::clone(&self.group), at };
            let operation = share_state::Operation::Initialize { state_epoch: 1, start: offset.offset };
            states.run_with_retries(&key, operation).await?;
        }
        Ok(())
    }

    async fn store(&mut self, client: &Client) {
        let reader: &Self = self;
        let outcome = client.retry(&RETRY, || reader.send(client)).await;
        self.is_stored |= outcome.is_ok();
        self.error = outcome.err();
    }

    async fn send(&self, client: &Client) -> Result<(), ClientError> {
        let coordinator = client.coordinator(CoordinatorKind::Group, &self.group).await?;
        match self.is_queue {
            true => client.restart_queues(coordinator, &self.group, &self.offsets).await,
            false => client.commit_offsets(coordinator, &self.group, &self.offsets).await,
        }
    }
}
