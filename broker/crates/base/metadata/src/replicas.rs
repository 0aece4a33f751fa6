//! Changes leaders and in-sync sets of many partitions with one command.

use crate::election::{ElectionRules, Restart};
use crate::{AlterPartition, ApplyError, BrokerEpoch, ElectionKind, Image, NO_LEADER, Partition, Response, Topic};
use millrace_model::{IntoOrdered as _, NodeId, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The config with the smallest number of in-sync replicas with which records are committed.
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// The config that allows to elect replicas that may miss committed records.
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// The topics that a command changes. Each of them is cloned once, however many of its partitions change.
#[derive(Default)]
pub(crate) struct Drafts(BTreeMap<TopicId, Topic>);

impl Drafts {
    /// Returns a partition as the command has left it so far, and its topic.
    pub(crate) fn partition<'a>(
        &'a self,
        image: &'a Image,
        at: TopicPartition,
    ) -> Result<(&'a Topic, &'a Partition), ApplyError> {
        let topic = self.0.get(&at.topic).or_else(|| image.topic_by_id(at.topic).map(AsRef::as_ref));
        let topic = topic.ok_or(ApplyError::UnknownTopicId { id: at.topic })?;
        let unknown = || ApplyError::UnknownPartition { topic: topic.name.clone(), partition: at.partition };
        Ok((topic, topic.partition(at.partition).ok_or_else(unknown)?))
    }

    /// Pins a partition that the command has replaced.
    pub(crate) fn pin(&mut self, at: TopicPartition) {
        if let Some(topic) = self.0.get_mut(&at.topic) {
            topic.pinned.insert(at.partition);
        }
    }

    pub(crate) fn replace(&mut self, image: &Image, at: TopicPartition, partition: Partition) {
        if !self.0.contains_key(&at.topic)
            && let Some(topic) = image.topic_by_id(at.topic)
        {
            self.0.insert(at.topic, Topic::clone(topic));
        }
        let slots = self.0.get_mut(&at.topic).map(|topic| &mut topic.partitions);
        if let Some(slot) = slots.and_then(|slots| slots.get_mut(usize::try_from(at.partition.get()).ok()?)) {
            *slot = partition;
        }
    }
}

impl Image {
    /// Returns the `min.insync.replicas` of a topic. The high watermark of a partition must not advance while fewer replicas are in sync, or fewer
    /// than the partition has: see [`Partition::min_insync`]. Otherwise an eligible leader replica could miss committed records.
    pub fn min_insync_replicas(&self, topic: &Topic) -> usize {
        self.config_of(topic, MIN_INSYNC_REPLICAS).and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    /// Returns the value of a config that topics and the cluster have under the same name.
    fn config_of<'a>(&'a self, topic: &'a Topic, key: &str) -> Option<&'a str> {
        topic.config.get(key).or_else(|| self.config.get(key)).map(|value| value.trim())
    }

    pub(crate) fn election_rules(&self, topic: &Topic) -> ElectionRules<'_> {
        ElectionRules {
            brokers: &self.brokers,
            version: self.version,
            min_insync: self.min_insync_replicas(topic),
            unclean: self.allows_unclean_election(topic),
        }
    }

    /// Returns the `unclean.leader.election.enable` of a topic.
    pub fn allows_unclean_election(&self, topic: &Topic) -> bool {
        self.config_of(topic, UNCLEAN_ELECTION).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns true if the broker is registered and not fenced.
    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.fenced)
    }

    /// Returns true if a replica can lead or be in sync: its broker is registered and not fenced, and its log works.
    pub fn is_online(&self, partition: &Partition, replica: NodeId) -> bool {
        self.is_live(replica) && !partition.offline.contains(&replica)
    }

    /// Returns true if a partition has a leader, and enough in-sync replicas for a commit besides the one on this broker.
    pub fn commits_without(&self, at: TopicPartition, broker: NodeId) -> bool {
        self.partition(at).is_some_and(|(topic, partition)| {
            let others = partition.isr.iter().filter(|id| **id != broker).count();
            partition.leader != NO_LEADER && others >= partition.min_insync(self.min_insync_replicas(topic))
        })
    }

    pub(crate) fn yield_replicas(
        &mut self,
        broker: BrokerEpoch,
        partitions: &[TopicPartition],
    ) -> Result<Response, ApplyError> {
        let spare: Vec<_> = partitions.iter().copied().filter(|at| self.commits_without(*at, broker.id)).collect();
        self.set_replicas_offline(broker, &spare, true)
    }

    pub(crate) fn set_replicas_offline(
        &mut self,
        broker: BrokerEpoch,
        partitions: &[TopicPartition],
        offline: bool,
    ) -> Result<Response, ApplyError> {
        self.registered(broker)?;
        let mut drafts = Drafts::default();
        for at in partitions {
            let Ok((topic, old)) = drafts.partition(self, *at) else { continue };
            let is_offline = |id: &NodeId| if *id == broker.id { offline } else { old.offline.contains(id) };
            let next = Partition { offline: old.replicas.iter().copied().filter(is_offline).collect(), ..old.clone() };
            if next != *old {
                let next = self.election_rules(topic).after_change(&next, None).unwrap_or(next);
                let partition_epoch = old.partition_epoch.saturating_add(1);
                drafts.replace(self, *at, Partition { partition_epoch, ..next });
            }
        }
        self.put_drafts(drafts);
        Ok(Response::Done)
    }

    /// Updates the partitions that a change of brokers or configs `affects`: their in-sync sets, and their leaders if these cannot stay.
    pub(crate) fn update_partitions(&mut self, affects: impl Fn(&Partition) -> bool, restart: Option<Restart>) {
        self.note_returned_brokers();
        if let Some(restart) = restart.filter(|restart| restart.lost_records && self.can_recover_from_bucket()) {
            let all: Vec<_> = self.placed().map(|one| one.at).collect();
            self.note_lost_records(restart.broker, &all);
        }
        let mut drafts = Drafts::default();
        for topic in self.topics() {
            let rules = self.election_rules(topic);
            for (id, partition) in topic.numbered().filter(|(_, partition)| affects(partition)) {
                if let Some(next) = rules.after_change(partition, restart) {
                    drafts.replace(self, topic.at(id), next);
                }
            }
        }
        self.put_drafts(drafts);
    }

    /// Updates the partitions of one topic whose configs have changed.
    pub(crate) fn update_partitions_of(&self, topic: &mut Topic) {
        let rules = self.election_rules(topic);
        for partition in &mut topic.partitions {
            if let Some(next) = rules.after_change(partition, None) {
                *partition = next;
            }
        }
    }

    /// Changes in-sync sets, as Kafka's AlterPartition request does. The broker must lead the partitions.
    pub(crate) fn alter_partitions(
        &mut self,
        broker: BrokerEpoch,
        changes: &[AlterPartition],
    ) -> Result<Response, ApplyError> {
        self.registered(broker)?;
        let mut drafts = Drafts::default();
        let results = changes.iter().map(|change| {
            let altered = self.altered(&drafts, broker.id, change)?;
            drafts.replace(self, change.at, altered.clone());
            Ok(altered)
        });
        let results = results.collect();
        // The leader vouches for the replicas that it adds, so one of them that leads now lacks no record.
        for topic in drafts.0.into_values() {
            self.put_topic(Arc::new(topic));
        }
        Ok(Response::Altered(results))
    }

    /// Returns the partition with its new in-sync set. Makes the checks of Kafka's controller, in its order.
    fn altered(&self, drafts: &Drafts, broker: NodeId, change: &AlterPartition) -> Result<Partition, ApplyError> {
        let AlterPartition { at, leader_epoch, partition_epoch, isr } = change;
        let (topic, partition) = drafts.partition(self, *at)?;
        if *leader_epoch > partition.leader_epoch || *partition_epoch > partition.partition_epoch {
            return Err(ApplyError::UnknownEpoch);
        }
        if *leader_epoch < partition.leader_epoch {
            return Err(ApplyError::FencedLeaderEpoch { epoch: *leader_epoch, current: partition.leader_epoch });
        }
        if partition.leader != broker {
            return Err(ApplyError::NotLeader { broker, leader: partition.leader });
        }
        if *partition_epoch < partition.partition_epoch {
            let current = partition.partition_epoch;
            return Err(ApplyError::StalePartitionEpoch { epoch: *partition_epoch, current });
        }
        let distinct = isr.iter().into_set();
        let is_subset = distinct.len() == isr.len() && isr.iter().all(|id| partition.replicas.contains(id));
        if !is_subset || !isr.contains(&broker) {
            return Err(ApplyError::InSyncReplicas { isr: isr.clone(), replicas: partition.replicas.clone() });
        }
        if let Some(replica) = isr.iter().find(|id| !self.is_online(partition, **id)) {
            return Err(ApplyError::IneligibleReplica { replica: *replica });
        }
        Ok(self.election_rules(topic).with_isr(partition, isr))
    }

    /// Returns the partitions that could be led by their preferred leader, and are not.
    pub fn without_preferred_leader(&self) -> impl Iterator<Item = TopicPartition> {
        self.placed().filter(|one| self.is_displaced(one.partition)).map(|one| one.at)
    }

    /// Returns true if the preferred replica could lead the partition, and another one does.
    pub(crate) fn is_displaced(&self, partition: &Partition) -> bool {
        let preferred = partition.replicas.first().filter(|id| partition.isr.contains(id) && self.is_live(**id));
        partition.leader != NO_LEADER && preferred.is_some_and(|id| *id != partition.leader)
    }

    /// Elects leaders. If `partitions` is `None`, the response omits the partitions that need no election.
    pub(crate) fn elect_leaders(&mut self, partitions: Option<&[TopicPartition]>, kind: ElectionKind) -> Response {
        let all = || self.placed().map(|one| one.at).collect();
        let asked = partitions.map_or_else(all, <[_]>::to_vec);
        let mut drafts = Drafts::default();
        let mut results = Vec::new();
        for at in asked {
            let elected = self.elected(&drafts, at, kind);
            if partitions.is_none() && elected == Err(ApplyError::ElectionNotNeeded) {
                continue;
            }
            results.push((at, elected.as_ref().map(|partition| partition.leader).map_err(Clone::clone)));
            if let Ok(partition) = elected {
                drafts.replace(self, at, partition);
            }
        }
        self.put_drafts(drafts);
        Response::Elected(results)
    }

    fn elected(&self, drafts: &Drafts, at: TopicPartition, kind: ElectionKind) -> Result<Partition, ApplyError> {
        let (topic, partition) = drafts.partition(self, at)?;
        let rules = self.election_rules(topic);
        match kind {
            ElectionKind::Preferred if partition.replicas.first() == Some(&partition.leader) => {
                Err(ApplyError::ElectionNotNeeded)
            }
            ElectionKind::Preferred => {
                rules.with_preferred_leader(partition).ok_or(ApplyError::PreferredLeaderNotAvailable)
            }
            ElectionKind::Unclean if partition.leader != NO_LEADER => Err(ApplyError::ElectionNotNeeded),
            ElectionKind::Unclean => {
                let elected = ElectionRules { unclean: true, ..rules }.after_change(partition, None);
                let elected = elected.filter(|partition| partition.leader != NO_LEADER);
                elected.ok_or(ApplyError::EligibleLeadersNotAvailable)
            }
        }
    }

    pub(crate) fn put_drafts(&mut self, drafts: Drafts) {
        for topic in drafts.0.into_values() {
            self.note_elections(&topic);
            self.put_topic(Arc::new(topic));
        }
    }
}
