//! Errors of commands. The comment of a variant names the Kafka error that clients get.

use crate::dependents::HOW_TO_OVERRIDE;
use crate::names::NameFault;
use millrace_model::{LeaderEpoch, Message, NodeId, PartitionId, TopicId, own_words};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The error of a command that was rejected. The metadata has not changed.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ApplyError {
    /// TOPIC_ALREADY_EXISTS
    #[error("Topic '{name}' already exists.")]
    TopicExists {
        /// The topic's name.
        name: String,
    },
    /// INVALID_TOPIC_EXCEPTION: the name breaks Kafka's rules for topic names.
    #[error("Topic name is invalid: {0}")]
    TopicName(NameFault),
    /// INVALID_TOPIC_EXCEPTION: the name differs from an existing one only in '.' and '_'.
    #[error("Topic '{name}' collides with existing topic: {existing}")]
    TopicCollides {
        /// The requested name.
        name: String,
        /// The name of the existing topic.
        existing: String,
    },
    /// INVALID_REQUEST: another topic has this id, or the id is zero.
    #[error("topic id {} is already in use or is zero", id.get())]
    TopicIdTaken {
        /// The id.
        id: TopicId,
    },
    /// There is no such connector.
    #[error("there is no connector {name}")]
    UnknownConnector {
        /// Its name.
        name: String,
    },
    /// A connector with this name exists.
    #[error("the connector {name} already exists")]
    ConnectorExists {
        /// Its name.
        name: String,
    },
    /// The run of a connector or a task was replaced.
    #[error("the task was stopped, restarted or moved")]
    StaleRun,
    /// UNKNOWN_TOPIC_OR_PARTITION
    #[error("This server does not host this topic-partition.")]
    UnknownTopic {
        /// The topic's name.
        name: String,
    },
    /// UNKNOWN_TOPIC_OR_PARTITION: "This server does not host this topic-partition."
    #[error("topic '{topic}' has no partition {partition}")]
    UnknownPartition {
        /// The topic's name.
        topic: String,
        /// The partition's id.
        partition: PartitionId,
    },
    /// UNKNOWN_TOPIC_ID
    #[error("This server does not host this topic ID.")]
    UnknownTopicId {
        /// The id.
        id: TopicId,
    },
    /// INVALID_PARTITIONS
    #[error("Number of partitions was set to an invalid non-positive value.")]
    PartitionsNotPositive {
        /// The requested number of partitions.
        partitions: i32,
    },
    /// INVALID_PARTITIONS: the number of partitions can only increase.
    #[error("The topic {name} currently has {existing} partition(s); {asked} would not be an increase.")]
    PartitionsNotMore {
        /// The topic's name.
        name: String,
        /// The current number of partitions.
        existing: usize,
        /// The requested number of partitions.
        asked: i32,
    },
    /// INVALID_PARTITIONS: the topic already has this number of partitions.
    #[error("Topic already has {existing} partition(s).")]
    PartitionsThere {
        /// The current number of partitions.
        existing: usize,
    },
    /// POLICY_VIOLATION
    #[error("Excessively large number of partitions per request.")]
    TooManyPartitions {
        /// The largest number that is allowed.
        limit: usize,
    },
    /// INVALID_REPLICATION_FACTOR: the factor is not positive.
    #[error("Replication factor must be larger than 0, or -1 to use the default value.")]
    ReplicationNotPositive {
        /// The requested replication factor.
        factor: i16,
    },
    /// INVALID_REPLICATION_FACTOR: the factor is larger than the number of brokers, or all brokers are fenced.
    #[error("Unable to replicate the partition {factor} time(s): {}", Message::own(too_few(*factor, *brokers)))]
    NotEnoughBrokers {
        /// The requested replication factor.
        factor: i16,
        /// The number of brokers that can get a replica. 0 if all brokers are fenced.
        brokers: usize,
    },
    /// INVALID_REPLICA_ASSIGNMENT
    #[error("{reason}")]
    ReplicaAssignment {
        /// The reason.
        #[serde(flatten, with = "with_own_words")]
        reason: Message,
    },
    /// INVALID_REQUEST: a view has no partitions, configs or views of its own.
    #[error("{view} is a view of {source_topic}, which has its records, partitions and configs")]
    IsView {
        /// The view's name.
        view: String,
        /// The name of the topic whose records it shows.
        source_topic: String,
    },
    /// INVALID_REQUEST: a topic cannot be deleted before its views.
    #[error("{topic} cannot be deleted, because {view} is a view of it; delete the view first, {HOW_TO_OVERRIDE}")]
    HasView {
        /// The topic's name.
        topic: String,
        /// The name of the view.
        view: String,
    },
    /// INVALID_CONFIG: the configs of a topic break a rule of tiered storage.
    #[error("{}", Message::own(reason.clone()))]
    Tiering {
        /// The rule. It names no other topic than that of the command.
        reason: String,
    },
    /// INVALID_CONFIG
    #[error("Invalid value for configuration {key}: {reason}")]
    Config {
        /// The config's name.
        key: String,
        /// The reason.
        #[serde(flatten, with = "with_own_words")]
        reason: Message,
    },
    /// INVALID_REQUEST: the configs are not those of [`Command::ExpectConfig`](crate::Command::ExpectConfig), or what a change of the
    /// schema registry relies on has changed. The proposer must read them and try again.
    #[error("the configs have been changed by another request; try again")]
    ConfigChanged,
    /// The schema registry refuses a change.
    #[error("{0}")]
    Schemas(#[from] crate::schemas::SchemaRefusal),
    /// An attachment names a plugin that is not in the plugin store, or is there with other content.
    #[error("plugin {plugin} with content {hash} is not in the plugin store")]
    UnknownPlugin {
        /// `name@version`.
        plugin: String,
        /// The hash of the requested content.
        hash: String,
    },
    /// The plugin store has this version of the plugin with other content.
    #[error("plugin {plugin} already exists with other content ({hash}); choose another version")]
    PluginDiffers {
        /// `name@version`.
        plugin: String,
        /// The hash of the existing content.
        hash: String,
    },
    /// The plugin cannot be removed because it is attached to a topic.
    #[error("plugin {plugin} is attached to topic {topic}; detach it first")]
    PluginInUse {
        /// `name@version`.
        plugin: String,
        /// One of the topics to which it is attached.
        topic: String,
    },
    /// The name or the version of a plugin is not valid.
    #[error(
        "'{text}' is not a valid plugin name or version: use 1 to 128 letters, digits, '.', '-', '_' and '+', not starting with '.'"
    )]
    PluginName {
        /// The name or version.
        text: String,
    },
    /// BROKER_ID_NOT_REGISTERED
    #[error("broker {id} is not registered")]
    UnknownBroker {
        /// The broker's node id.
        id: NodeId,
    },
    /// STALE_BROKER_EPOCH: "Broker epoch has changed." The broker has registered again since, or was unregistered.
    #[error(
        "broker {broker} has no registration with epoch {epoch}; the current epoch is {}",
        current.map_or_else(|| "unknown".to_owned(), |current| current.to_string())
    )]
    StaleBrokerEpoch {
        /// The broker's node id.
        broker: NodeId,
        /// The epoch in the command.
        epoch: u64,
        /// The epoch of the last registration, or `None` if the broker is not registered.
        current: Option<u64>,
    },
    /// DUPLICATE_BROKER_REGISTRATION: a broker with another data directory has this node id.
    #[error("another broker is registered with node id {id}")]
    DuplicateBroker {
        /// The broker's node id.
        id: NodeId,
    },
    /// INVALID_REGISTRATION
    #[error("the broker registration is not valid: {reason}")]
    Registration {
        /// The reason.
        reason: String,
    },
    /// NOT_CONTROLLER: "This is not the correct controller for this cluster." The leader knows a later epoch of the partition than the image.
    #[error("the leader epoch or partition epoch is larger than the current one")]
    UnknownEpoch,
    /// FENCED_LEADER_EPOCH: "The leader epoch in the request is older than the epoch on the broker."
    #[error("leader epoch {epoch} has ended; the current one is {current}")]
    FencedLeaderEpoch {
        /// The epoch in the command.
        epoch: LeaderEpoch,
        /// The partition's leader epoch.
        current: LeaderEpoch,
    },
    /// INVALID_REQUEST: only the leader can change the in-sync set.
    #[error("broker {broker} does not lead the partition; the leader is {leader}")]
    NotLeader {
        /// The broker that sent the command.
        broker: NodeId,
        /// The leader, or −1.
        leader: NodeId,
    },
    /// INVALID_UPDATE_VERSION: "The given update version was invalid." The partition has changed since the leader made the proposal.
    #[error("the partition has changed: its partition epoch is {current}, not {epoch}")]
    StalePartitionEpoch {
        /// The epoch in the command.
        epoch: i32,
        /// The partition epoch.
        current: i32,
    },
    /// INVALID_REQUEST: the in-sync set lacks the leader, names a replica twice or names a broker that has no replica.
    #[error("{isr:?} cannot be the in-sync replicas of a partition with the replicas {replicas:?}")]
    InSyncReplicas {
        /// The proposed in-sync set.
        isr: Vec<NodeId>,
        /// The partition's replicas.
        replicas: Vec<NodeId>,
    },
    /// INELIGIBLE_REPLICA: "The new ISR contains at least one ineligible replica." Its broker is fenced or not registered.
    #[error("broker {replica} is fenced or not registered, so its replica cannot be in sync")]
    IneligibleReplica {
        /// The first such replica.
        replica: NodeId,
    },
    /// NO_REASSIGNMENT_IN_PROGRESS
    #[error("No partition reassignment is in progress.")]
    NoReassignment,
    /// INVALID_REPLICATION_FACTOR: the request does not allow a change of the replication factor (KIP-860).
    #[error("The replication factor is changed from {before} to {asked}")]
    ReplicationChanged {
        /// The current number of replicas.
        before: usize,
        /// The requested number of replicas.
        asked: usize,
    },
    /// ELECTION_NOT_NEEDED
    #[error("Leader election not needed for topic partition.")]
    ElectionNotNeeded,
    /// PREFERRED_LEADER_NOT_AVAILABLE
    #[error("The preferred leader was not available.")]
    PreferredLeaderNotAvailable,
    /// ELIGIBLE_LEADERS_NOT_AVAILABLE
    #[error("Eligible topic partition leaders are not available.")]
    EligibleLeadersNotAvailable,
    /// INCONSISTENT_CLUSTER_ID: the id of a cluster cannot change.
    #[error("the cluster id is {existing}, not {asked}")]
    ClusterId {
        /// The current id.
        existing: String,
        /// The requested id.
        asked: String,
    },
    /// UNKNOWN_SERVER_ERROR: all producer ids have been allocated.
    #[error("no producer ids are left")]
    ProducerIdsExhausted,
    /// INVALID_REQUEST
    #[error("{reason}")]
    Request {
        /// The reason.
        #[serde(flatten, with = "with_own_words")]
        reason: Message,
    },
}

impl ApplyError {
    pub(crate) fn request(reason: impl Into<Message>) -> Self {
        Self::Request { reason: reason.into() }
    }
}

/// Sends a reason with its own words, because the node that has forwarded a command renders the error for its caller.
mod with_own_words {
    use millrace_model::{Message, OwnWords};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Parts {
        reason: String,
        #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
        own_words: OwnWords,
    }

    pub(super) fn serialize<S: Serializer>(reason: &Message, serializer: S) -> Result<S::Ok, S::Error> {
        let (reason, own_words) = reason.clone().into_parts();
        Parts { reason, own_words }.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Message, D::Error> {
        let Parts { reason, own_words } = Parts::deserialize(deserializer)?;
        Ok(Message::from_parts(reason, own_words))
    }
}

/// Returns the second half of Kafka's message for [`ApplyError::NotEnoughBrokers`].
fn too_few(factor: i16, brokers: usize) -> String {
    if brokers == 0 {
        return "All brokers are currently fenced, or have all their log directories cordoned.".to_owned();
    }
    format!(
        "The target replication factor of {factor} cannot be reached because only {brokers} broker(s) are registered or \
         some brokers have all their log directories cordoned."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::message;

    fn loud(json: &str) -> Message {
        let error: ApplyError = serde_json::from_str(json).unwrap();
        Message::of(&error).map_operands(&str::to_uppercase)
    }

    #[test]
    fn the_refusal_of_a_forwarded_command_keeps_its_own_words_and_is_an_operand_without_them() {
        let topic = "the";
        let error = ApplyError::Config { key: "key".to_owned(), reason: message!("{topic} is the table") };
        let sent = serde_json::to_string(&error).unwrap();
        assert_eq!(loud(&sent), "Invalid value for configuration KEY: THE is the table");
        assert_eq!(loud(r#"{"request":{"reason":"the table"}}"#), "THE TABLE");

        // A node that knows no own words reads the same two texts.
        let fields = &serde_json::to_value(&error).unwrap()["config"];
        assert_eq!([&fields["key"], &fields["reason"]], ["key", "the is the table"]);
    }
}
