//! Which topics can be tiered, and how they stop being so.
//!
//! Invariants:
//! - A topic becomes tiered only while the cluster owns a bucket.
//! - No change of its configs makes a topic compacted while it is tiered or has history. The cleaner would remove tombstones, and
//!   the history would keep their keys. A read replica is exempt, because only its original is cleaned.
//! - A topic that is left out of the backup is neither tiered nor internal.
//! - History is deleted only at the request `remote.log.delete.on.disable`.

use crate::migration::Rule;
use crate::{
    ApplyError, BACKUP_ENABLE, BucketAccess, DELETE_SCOPE, Image, InternalTopic, REMOTE_STORAGE, Settings, Topic,
};

/// Kafka's message for a topic that would be both tiered and compacted.
pub const ONLY_DELETE_POLICY: &str =
    "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.";
/// Kafka's message for a topic that would be tiered in a cluster without tiered storage.
pub const NO_BUCKET: &str =
    "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.";
const WOULD_LOSE_HISTORY: &str = "It is invalid to disable remote storage without deleting remote data. If you want to keep the \
    remote data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to \
    disable remote storage and delete all remote data, please set \
    `remote.storage.enable=false,remote.log.delete.on.disable=true`.";
/// The config that deletes the history of a topic which is not tiered.
pub const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

pub(crate) fn is_set(configs: &Settings, key: &str) -> bool {
    configs.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns true if the configs leave a topic out of the backup.
pub(crate) fn disables_backup(configs: &Settings) -> bool {
    configs.get(BACKUP_ENABLE).is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}

impl Image {
    /// Checks whether a new or an existing topic can get these configs.
    ///
    /// # Errors
    /// Fails with [`ApplyError::Tiering`], with Kafka's message if Kafka has the rule.
    pub fn check_tiering(&self, name: &str, configs: &Settings) -> Result<(), ApplyError> {
        if configs.contains_key(BACKUP_ENABLE) || configs.contains_key(DELETE_SCOPE) {
            self.version.require(Rule::Declarations)?;
        }
        let obstacle = self.obstacle_to_backup(name, configs).or_else(|| self.obstacle_to_tiering(name, configs));
        obstacle.map_or(Ok(()), |reason| Err(ApplyError::Tiering { reason }))
    }

    fn obstacle_to_backup(&self, name: &str, configs: &Settings) -> Option<String> {
        if !disables_backup(configs) {
            return None;
        }
        if let Some(internal) = InternalTopic::of(name) {
            return Some(internal.refusal(name, "it cannot be left out of the backup"));
        }
        let has_history = self.topic(name).is_some_and(|topic| self.has_own_history(topic));
        (has_history || is_set(configs, REMOTE_STORAGE)).then(|| {
            format!(
                "{name} cannot be left out of the backup, because it can have records that are only in the bucket. Set \
                 {REMOTE_STORAGE}=false and {DELETE_ON_DISABLE}=true to delete them, and {BACKUP_ENABLE}=false afterwards."
            )
        })
    }

    fn obstacle_to_tiering(&self, name: &str, configs: &Settings) -> Option<String> {
        let before = self.topic(name);
        let (was_tiered, is_tiered) = (before.is_some_and(|topic| topic.is_tiered()), is_set(configs, REMOTE_STORAGE));
        if is_tiered && !was_tiered {
            let Some(bucket) = self.bucket() else { return Some(NO_BUCKET.to_owned()) };
            if bucket.access != BucketAccess::Owner {
                return Some(format!(
                    "{name} cannot be tiered, because this cluster only reads the bucket {}",
                    bucket.url
                ));
            }
            if let Some(internal) = InternalTopic::of(name) {
                return Some(internal.refusal(name, "it cannot be tiered"));
            }
        }
        if is_tiered {
            return self.is_compacted_with(configs).then(|| ONLY_DELETE_POLICY.to_owned());
        }
        if was_tiered && !is_set(configs, DELETE_ON_DISABLE) {
            return Some(WOULD_LOSE_HISTORY.to_owned());
        }
        let topic = before?;
        if !self.is_compacted_with(configs) || self.is_compacted_with(&topic.config) {
            return None;
        }
        self.has_own_history(topic).then(|| {
            format!(
                "{name} cannot be compacted, because it has records that are only in the bucket. Set {REMOTE_STORAGE}=false \
                 and {DELETE_ON_DISABLE}=true to delete them, and change cleanup.policy afterwards."
            )
        })
    }

    /// Returns true if records of the topic may be only in the bucket, and it is no read replica.
    fn has_own_history(&self, topic: &Topic) -> bool {
        topic.replica_of().is_none() && topic.numbered().any(|(id, _)| self.archive(topic.at(id)).has_history)
    }

    fn is_compacted_with(&self, configs: &Settings) -> bool {
        let policy = configs.get("cleanup.policy").or_else(|| self.cluster_config().get("log.cleanup.policy"));
        policy.is_some_and(|policy| policy.split(',').any(|word| word.trim() == "compact"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataVersion;
    use crate::{
        AUDIT_TOPIC, ArchiveChange, ArchiveStep, BrokerRegistration, BucketChange, ClusterBucket, Command, NewTopic,
        Placement,
    };
    use millrace_model::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId};

    const TIERED: (&str, &str) = (REMOTE_STORAGE, "true");
    const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
    const DELETES: (&str, &str) = (DELETE_ON_DISABLE, "true");

    struct Cluster(Image);

    impl Cluster {
        /// Returns a cluster with the topic `t`, and without a bucket.
        fn new() -> Self {
            let mut cluster = Self(Image::default());
            let broker = BrokerRegistration {
                id: NodeId::new(1),
                host: "localhost".to_owned(),
                port: 9092,
                listeners: Default::default(),
                rack: None,
                incarnation: uuid::Uuid::from_u128(1),
                node_address: None,
                lost_unsynced: false,
            };
            assert_eq!(cluster.said(Command::RegisterBroker(broker)), "");
            assert_eq!(cluster.said(Command::Upgrade(MetadataVersion::OLDEST)), "");
            assert_eq!(cluster.create("t", &[]), "");
            cluster
        }

        fn with_bucket() -> Self {
            let bucket = ClusterBucket { url: "file:///b".to_owned(), incarnation: 1, access: BucketAccess::Owner };
            let mut cluster = Self::new();
            assert_eq!(cluster.said(Command::Bucket(BucketChange::Begin(bucket))), "");
            cluster
        }

        /// Applies a command, and returns its error or nothing.
        fn said(&mut self, command: Command) -> String {
            let (image, result) = self.0.apply(self.0.index() + 1, &Command::All(vec![command]));
            self.0 = image;
            result.map_or_else(|error| error.to_string(), |_| String::new())
        }

        fn create(&mut self, name: &str, configs: &[(&str, &str)]) -> String {
            let topic = NewTopic {
                id: TopicId::new(uuid::Uuid::from_u128(self.0.index().into())),
                name: name.to_owned(),
                placement: Placement::Spread { partitions: 1, factor: 1, seed: 0 },
                config: configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
                attachments: Vec::new(),
            };
            self.said(Command::CreateTopics { topics: vec![topic] })
        }

        fn set(&mut self, configs: &[(&str, &str)]) -> String {
            let set = configs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
            let topic = self.0.topic("t").unwrap().id;
            self.said(Command::SetTopicConfig { topic, set, replace: true })
        }

        fn step(&mut self, step: ArchiveStep) {
            let at = self.0.topic("t").unwrap().at(PartitionId::new(0));
            let change = ArchiveChange { at, leader_epoch: LeaderEpoch::new(0), step };
            assert_eq!(self.said(Command::Bucket(BucketChange::Archives(vec![change]))), "");
        }
    }

    #[test]
    fn only_a_cluster_that_owns_a_bucket_begins_to_tier_a_topic() {
        let mut cluster = Cluster::new();
        assert_eq!([cluster.set(&[TIERED]), cluster.create("new", &[TIERED])], [NO_BUCKET; 2]);
        let mut cluster = Cluster::with_bucket();
        assert_eq!(cluster.set(&[TIERED]), "");
        assert!(cluster.create(AUDIT_TOPIC, &[TIERED]).ends_with("so it cannot be tiered"));
        assert_eq!(cluster.said(Command::Bucket(BucketChange::Fence { incarnation: 1 })), "");
        assert!(cluster.create("new", &[TIERED]).ends_with("only reads the bucket file:///b"));
        assert_eq!(cluster.set(&[TIERED, ("retention.ms", "5")]), "", "its other configs can still change");
    }

    #[test]
    fn only_a_topic_that_is_neither_tiered_nor_internal_is_left_out_of_the_backup() {
        let mut cluster = Cluster::with_bucket();
        let left_out = (BACKUP_ENABLE, "false");
        assert!(cluster.set(&[left_out, TIERED]).starts_with("t cannot be left out"));
        assert!(cluster.create(AUDIT_TOPIC, &[left_out]).ends_with("cannot be left out of the backup"));
        assert_eq!(cluster.set(&[left_out]), "");
        assert!(!cluster.0.is_backed_up(cluster.0.topic("t").unwrap().at(PartitionId::new(0))));
    }

    #[test]
    fn tiering_ends_only_with_the_deletion_of_the_history_and_compaction_waits_for_that() {
        let mut cluster = Cluster::with_bucket();
        assert_eq!(cluster.set(&[TIERED, COMPACT]), ONLY_DELETE_POLICY);
        assert_eq!(cluster.set(&[TIERED]), "");
        cluster.step(ArchiveStep::BeginHistory { start: Offset::ZERO });
        assert_eq!(cluster.set(&[]), WOULD_LOSE_HISTORY);
        assert!(cluster.set(&[DELETES, COMPACT]).starts_with("t cannot be compacted"));
        assert_eq!(cluster.set(&[DELETES]), "");
        cluster.step(ArchiveStep::EndHistory { start: Offset::ZERO });
        assert_eq!(cluster.set(&[COMPACT]), "");
    }
}
