//! The metadata of a cluster that is restored from its bucket, and of the topics that are being restored in a running one.
//!
//! The original cluster may have run on after the restore point. Its clients can know epochs and producer ids from that time, so the
//! restored metadata continues far above those of the point, as after a recovery.

mod deletions;

pub use deletions::DeletionStep;

use crate::recover::{SKIPPED_EPOCHS, SKIPPED_PRODUCER_IDS};
use crate::schemas::Schemas;
use crate::{
    ApplyError, Archive, Broker, BrokerEpoch, BrokerRegistration, ClusterBucket, Connector, Image, InternalTopic,
    NO_LEADER, Partition, Response, RunState, Settings, Sorted, TargetState, Topic,
};
use deletions::Deletions;
use millrace_model::{IntoOrdered as _, LeaderEpoch, NodeId, ProducerId, TopicId, TopicPartition, message};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Broker epochs, generations of plugins and the names of parts are indexes of the log, and must not be used twice.
const SKIPPED_INDEXES: u64 = 1_000_000_000;

/// The cluster that a restore makes of the metadata of a restore point.
#[derive(Clone, Debug)]
pub struct RestoredCluster {
    /// Its new id.
    pub cluster_id: String,
    /// Its only broker, which gets all partitions.
    pub broker: BrokerRegistration,
    /// Its bucket. The incarnation must be above that of every cluster which has owned the bucket before.
    pub bucket: ClusterBucket,
    /// The index of the restore point.
    pub index: u64,
    /// The archives of the partitions.
    pub archives: Vec<(TopicPartition, Archive)>,
    /// The highest replication factor that topics regain.
    pub most_replicas: usize,
}

/// What restores have left in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Restores {
    /// Lower producer ids are from before the cluster was restored.
    first_producer_id: i64,
    /// The replication factors that topics had before that, until they have them again.
    factors: BTreeMap<TopicId, usize>,
    /// The topics whose parts are being copied, each with its name and the process that copies them.
    copies: BTreeMap<TopicId, (String, BrokerEpoch)>,
    /// Only in the image of a restore point: the broker configs that decide what is deleted, as they were in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    defaults: Option<Settings>,
    /// `offsets.retention.minutes` from before the cluster was restored, for the nodes whose files lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    offsets_minutes: Option<i64>,
    /// The topic of the newest copy. So the metadata changes even if a copy begins and fails between two restore points. Only a
    /// later point shows that its parts are garbage.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_copy: Option<TopicId>,
    /// The topics that are about to be deleted, and the deleted ones that can be restored with all their records.
    #[serde(skip_serializing_if = "Deletions::is_empty")]
    deletions: Deletions,
    /// Whether the first node has been the only voter since the cluster was restored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    awaits_voters: bool,
}

impl Restores {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A change that belongs to a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreChange {
    /// A broker begins to write the parts of a topic that does not exist yet. They are no garbage until the copy ends, or the
    /// broker starts again.
    BeginCopy {
        /// The id that the topic gets.
        topic: TopicId,
        /// The name that it gets.
        name: String,
        /// The broker.
        broker: NodeId,
    },
    /// Ends a copy, in the same [`Command::All`](crate::Command::All) that creates its topic, or else to give it up. Fails if it
    /// has ended before, because its parts may be deleted then.
    EndCopy(TopicId),
    /// A topic does not regain the replication factor that it had before the cluster was restored.
    ForgetFactor(TopicId),
    /// The restored cluster has its voters. From now on, only an administrator changes them.
    EndFounding,
    /// Lets topics get a last restore point before they are deleted.
    Deletion(DeletionStep),
}

impl Partition {
    /// Returns it with one complete replica, which leads as soon as its broker runs.
    fn restored(&self, broker: NodeId, skipped_epochs: i32) -> Self {
        let leader_epoch = LeaderEpoch::new(self.leader_epoch.get().saturating_add(skipped_epochs));
        let partition_epoch = self.partition_epoch.saturating_add(skipped_epochs);
        Self {
            partition_epoch,
            cuts: self.cuts.clone(),
            ..Self::new(NO_LEADER, leader_epoch, vec![broker], vec![broker])
        }
    }
}

impl Connector {
    /// Returns it paused and on no broker. Its offsets are older than what it has done in other systems.
    fn restored(&self, index: u64) -> Self {
        let mut connector = self.clone();
        if connector.target == TargetState::Running {
            connector.target = TargetState::Paused;
        }
        for (run, _) in self.runs() {
            connector.begin(run.task, None, index, RunState::Unassigned);
        }
        connector.ending.clear();
        connector
    }
}

impl Image {
    /// Returns the first metadata of a cluster that is restored from this one. Its broker is registered with its data directory, so
    /// that its replicas count as complete, and is fenced until it starts.
    #[must_use]
    pub fn restored(&self, cluster: RestoredCluster) -> Self {
        let RestoredCluster { cluster_id, broker, bucket, index, archives, most_replicas } = cluster;
        // If the same point is restored twice, the second cluster continues above the first.
        let restores = bucket.incarnation.saturating_sub(self.bucket().map_or(0, |own| own.incarnation)).max(1);
        let restores = u16::try_from(restores).unwrap_or(u16::MAX);
        let index = index.max(self.index).saturating_add(SKIPPED_INDEXES * u64::from(restores));
        let first_producer_id = self.next_producer_id.saturating_add(SKIPPED_PRODUCER_IDS * i64::from(restores));
        let factors = self.topics().filter(|topic| self.has_own_factor(topic));
        let factors = factors.map(|topic| (topic.id, self.intended_factor(topic).min(most_replicas)));
        let factors = factors.filter(|(_, factor)| *factor > 1).into_map();
        let (id, directory) = (broker.id, broker.incarnation);
        let broker = Broker {
            registration: broker,
            epoch: index,
            fenced: true,
            drained: false,
            cordoned: false,
            served_at: None,
            reserved: [].into(),
        };
        let mut image = Self {
            index,
            cluster_id: Some(cluster_id.into()),
            brokers: Arc::new([(id, Arc::new(broker))].into_map()),
            bucket: Some(Arc::new(bucket)),
            archives: Sorted::default(),
            restores: Arc::new(Restores { first_producer_id, factors, awaits_voters: true, ..Restores::default() }),
            next_producer_id: first_producer_id,
            directories: Arc::new([directory].into_set()),
            retired: Arc::default(),
            spreading_since: None,
            ..self.clone()
        };
        image.schemas.skip_ids(Schemas::SKIPPED_IDS * i32::from(restores), self.version);
        Arc::make_mut(&mut image.node_configs).files.clear();
        for topic in self.topics() {
            let partitions = topic.partitions.iter().map(|it| it.restored(id, SKIPPED_EPOCHS * i32::from(restores)));
            let (partitions, pinned) = (partitions.collect(), BTreeSet::new());
            image.put_topic(Arc::new(Topic { partitions, pinned, ..Topic::clone(topic) }));
        }
        for connector in self.connectors() {
            image.connectors.insert(Arc::new(connector.restored(index)));
        }
        for archive in archives.into_iter().filter(|(_, archive)| *archive != Archive::EMPTY) {
            image.archives.insert(archive);
        }
        image
    }

    /// Returns it for a restore point, with the broker configs that decide what is deleted.
    #[must_use]
    pub fn with_defaults(mut self, defaults: Option<Settings>) -> Self {
        Arc::make_mut(&mut self.restores).defaults = defaults;
        self
    }

    /// Returns these configs if this is the image of a restore point that has them.
    pub fn defaults(&self) -> Option<&Settings> {
        self.restores.defaults.as_ref()
    }

    /// Returns the first metadata of a restored cluster with further configs of the cluster, and with the retention of
    /// offsets for the nodes whose files have none.
    #[must_use]
    pub fn inheriting(mut self, configs: &Settings, offsets_minutes: Option<i64>) -> Self {
        Arc::make_mut(&mut self.config).extend(configs.clone());
        Arc::make_mut(&mut self.restores).offsets_minutes = offsets_minutes;
        self
    }

    /// Returns the `offsets.retention.minutes` that the cluster had before it was restored, unless that was the
    /// default.
    pub fn inherited_offsets_minutes(&self) -> Option<i64> {
        self.restores.offsets_minutes
    }

    /// Returns false for the internal topics that get their replicas from a config or from another topic.
    fn has_own_factor(&self, topic: &Topic) -> bool {
        match InternalTopic::of(&topic.name) {
            None
            | Some(
                InternalTopic::Repartition
                | InternalTopic::QueryTable
                | InternalTopic::Inbox
                | InternalTopic::LateRecords,
            ) => true,
            Some(InternalTopic::Changelog) => self.source_of_changelog(topic).is_none(),
            Some(_) => false,
        }
    }

    /// Returns the first producer id that was assigned after the cluster was restored, or 0 if it never was.
    pub fn first_producer_id(&self) -> ProducerId {
        ProducerId::new(self.restores.first_producer_id)
    }

    /// Returns true if the cluster was restored, and its seeds have not got their votes yet.
    pub fn awaits_voters(&self) -> bool {
        self.restores.awaits_voters
    }

    /// Returns the replication factor of a topic, or the one that it had before the cluster was restored and has not regained yet.
    pub fn intended_factor(&self, topic: &Topic) -> usize {
        self.restores.factors.get(&topic.id).copied().unwrap_or_else(|| topic.replication_factor())
    }

    /// Returns the topics that have fewer replicas than before the cluster was restored, each with its former replication factor.
    pub fn lacking_replicas(&self) -> impl Iterator<Item = (&Topic, usize)> {
        let topics = self.restores.factors.iter().filter_map(|(id, factor)| Some((&**self.topic_by_id(*id)?, *factor)));
        topics.filter(|(topic, factor)| topic.partitions.iter().any(|it| it.target().len() < *factor))
    }

    /// Forgets the replication factors that topics have regained, so that a lower one which is chosen later remains.
    pub(crate) fn forget_regained_factors(&mut self) {
        if !self.restores.factors.is_empty() {
            let factors = self.lacking_replicas().map(|(topic, factor)| (topic.id, factor)).into_map();
            Arc::make_mut(&mut self.restores).factors = factors;
        }
    }

    /// Returns the ids and the names of the topics that do not exist yet, because their parts are being copied.
    pub fn topics_being_restored(&self) -> impl Iterator<Item = (TopicId, &str)> {
        let copies = self.restores.copies.iter().filter(|(_, (_, broker))| self.registered(*broker).is_ok());
        copies.map(|(id, (name, _))| (*id, name.as_str()))
    }

    pub(crate) fn change_restores(&mut self, change: &RestoreChange) -> Result<Response, ApplyError> {
        let current = self.topics_being_restored().map(|(id, _)| id).into_set();
        Arc::make_mut(&mut self.restores).copies.retain(|id, _| current.contains(id));
        match change {
            RestoreChange::BeginCopy { topic, name, broker } => self.begin_copy(*topic, name, *broker)?,
            RestoreChange::EndCopy(topic) => {
                if Arc::make_mut(&mut self.restores).copies.remove(topic).is_none() {
                    return Err(ApplyError::request("the restore of the topic was given up; run it again"));
                }
            }
            RestoreChange::ForgetFactor(topic) => {
                Arc::make_mut(&mut self.restores).factors.remove(topic);
            }
            RestoreChange::Deletion(step) => self.step_deletion(step),
            RestoreChange::EndFounding => Arc::make_mut(&mut self.restores).awaits_voters = false,
        }
        Ok(Response::Done)
    }

    /// Ends all copies, because their parts are in a bucket, or of an incarnation, that the cluster no longer owns.
    pub(crate) fn give_up_copies(&mut self) {
        Arc::make_mut(&mut self.restores).copies.clear();
    }

    /// Replaces an earlier copy with this name, unless another broker is still at work on it.
    fn begin_copy(&mut self, topic: TopicId, name: &str, id: NodeId) -> Result<(), ApplyError> {
        let broker = self.broker(id).ok_or(ApplyError::UnknownBroker { id })?.broker_epoch();
        let mut others = self.restores.copies.values().filter(|(other, _)| other == name).map(|(_, broker)| broker.id);
        if let Some(other) = others.find(|other| *other != id && self.is_live(*other)) {
            let reason = message!("node {other} is restoring {name}; wait until the topic exists");
            return Err(ApplyError::request(reason));
        }
        let restores = Arc::make_mut(&mut self.restores);
        restores.copies.retain(|_, (other, _)| other != name);
        restores.copies.insert(topic, (name.to_owned(), broker));
        restores.last_copy = Some(topic);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
