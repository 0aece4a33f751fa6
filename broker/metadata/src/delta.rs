//! The difference between two images, from which the rest of the broker updates itself.

use crate::{Broker, Connector, GroupConfigs, Image, MetadataVersion, Partition, Plugin, Topic};
use millrace_model::{NodeId, PartitionId, ProducerId, TopicId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use uuid::Uuid;

/// The change of one topic, broker or plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<T> {
    /// It was added.
    Added(T),
    /// It was removed.
    Removed(T),
    /// It was changed.
    Changed {
        /// The old value.
        before: T,
        /// The new value.
        after: T,
    },
}

impl<T> Change<T> {
    /// Returns the new value, or `None` if it was removed.
    pub const fn after(&self) -> Option<&T> {
        match self {
            Self::Added(after) | Self::Changed { after, .. } => Some(after),
            Self::Removed(_) => None,
        }
    }

    /// Returns the old value, or `None` if it was added.
    pub const fn before(&self) -> Option<&T> {
        match self {
            Self::Removed(before) | Self::Changed { before, .. } => Some(before),
            Self::Added(_) => None,
        }
    }

    fn of(before: Option<&T>, after: Option<&T>) -> Option<Self>
    where
        T: Clone + PartialEq,
    {
        match (before, after) {
            (None, Some(after)) => Some(Self::Added(after.clone())),
            (Some(before), None) => Some(Self::Removed(before.clone())),
            (Some(before), Some(after)) if before != after => {
                Some(Self::Changed { before: before.clone(), after: after.clone() })
            }
            _ => None,
        }
    }
}

impl Change<Arc<Topic>> {
    /// Returns the partitions that were added, removed or changed. All partitions of a topic that was removed were removed too.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, Change<&Partition>)> {
        let before = self.before().map_or(&[][..], |topic| &topic.partitions);
        let after = self.after().map_or(&[][..], |topic| &topic.partitions);
        let change = |at: usize| Change::of(before.get(at).as_ref(), after.get(at).as_ref());
        let changes = (0..before.len().max(after.len())).map(change);
        (0..).map(PartitionId::new).zip(changes).filter_map(|(id, change)| Some((id, change?)))
    }
}

/// The difference between two images.
///
/// Topics are compared by id: a topic that was deleted and created again under the same name
/// is a `Removed` and an `Added`. Every `Removed` precedes every `Added`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delta {
    /// The index of the newer image.
    pub index: u64,
    /// The metadata version, if it changed.
    pub version: Option<MetadataVersion>,
    /// The cluster id, if it was set.
    pub cluster_id: Option<Arc<str>>,
    /// Topics that were added, removed or changed.
    pub topics: Vec<Change<Arc<Topic>>>,
    /// Brokers that were added, removed or changed.
    pub brokers: Vec<Change<Arc<Broker>>>,
    /// Plugins that were added or removed.
    pub plugins: Vec<Change<Arc<Plugin>>>,
    /// Connectors that were added, removed or changed.
    pub connectors: Vec<Change<Arc<Connector>>>,
    /// The cluster-wide broker configs, if they changed.
    pub cluster_config: Option<Arc<BTreeMap<String, String>>>,
    /// The configs of all single brokers, if any changed.
    pub broker_configs: Option<Arc<BTreeMap<NodeId, BTreeMap<String, String>>>>,
    /// The configs of all groups, if any changed.
    pub group_configs: Option<GroupConfigs>,
    /// The next free producer id, if it changed.
    pub next_producer_id: Option<ProducerId>,
    /// The ids of recently deleted topics, if they changed.
    pub deleted: Option<Arc<VecDeque<TopicId>>>,
    /// The data directories whose topics were adopted, if any was added.
    pub directories: Option<Arc<BTreeSet<Uuid>>>,
    /// The names of deleted topics that had plugins, if they changed.
    pub guarded: Option<Arc<BTreeSet<String>>>,
    /// The nodes that have left the Raft group, if any was added.
    pub retired: Option<Arc<BTreeMap<NodeId, Uuid>>>,
    /// The index since which the replicas have to be spread, if it changed.
    pub spreading_since: Option<Change<u64>>,
}

impl Delta {
    /// Returns the difference between an image and a newer one. Parts that both images share are not compared.
    pub fn between(old: &Image, new: &Image) -> Self {
        let mut topics = Vec::new();
        old.by_id.differences(&new.by_id, |before, after| match (before, after) {
            // An id that is used again under another name is another topic.
            (Some(before), Some(after)) if before.name != after.name => {
                topics.extend([Change::Removed(Arc::clone(before)), Change::Added(Arc::clone(after))]);
            }
            _ => topics.extend(Change::of(before, after)),
        });
        topics.sort_by_key(|change| !matches!(change, Change::Removed(_)));
        let mut connectors = Vec::new();
        old.connectors.differences(&new.connectors, |before, after| connectors.extend(Change::of(before, after)));
        Self {
            index: new.index,
            connectors,
            version: (old.version != new.version).then_some(new.version),
            cluster_id: new.cluster_id.clone().filter(|id| old.cluster_id.as_ref() != Some(id)),
            topics,
            brokers: maps(&old.brokers, &new.brokers),
            plugins: maps(&old.plugins, &new.plugins),
            cluster_config: (old.config != new.config).then(|| Arc::clone(&new.config)),
            broker_configs: (old.broker_configs != new.broker_configs).then(|| Arc::clone(&new.broker_configs)),
            group_configs: (old.group_configs != new.group_configs).then(|| new.group_configs.clone()),
            next_producer_id: (old.next_producer_id != new.next_producer_id).then(|| new.next_producer_id()),
            deleted: (old.deleted != new.deleted).then(|| Arc::clone(&new.deleted)),
            directories: (old.directories != new.directories).then(|| Arc::clone(&new.directories)),
            guarded: (old.guarded != new.guarded).then(|| Arc::clone(&new.guarded)),
            retired: (old.retired != new.retired).then(|| Arc::clone(&new.retired)),
            spreading_since: Change::of(old.spreading_since.as_ref(), new.spreading_since.as_ref()),
        }
    }

    /// Returns true if nothing but the index changed.
    pub fn is_empty(&self) -> bool {
        *self == Self { index: self.index, ..Self::default() }
    }

    /// Applies the delta to the older image. Returns the newer image.
    #[must_use]
    pub fn applied_to(&self, old: &Image) -> Image {
        let mut image = Image { index: self.index, version: self.version.unwrap_or(old.version), ..old.clone() };
        if let Some(id) = &self.cluster_id {
            image.cluster_id = Some(Arc::clone(id));
        }
        for change in &self.topics {
            match change {
                Change::Removed(topic) => drop(image.take_topic(topic.id)),
                Change::Added(topic) | Change::Changed { after: topic, .. } => image.put_topic(Arc::clone(topic)),
            }
        }
        for change in &self.connectors {
            match change {
                Change::Removed(before) => drop(image.connectors.remove(&before.name)),
                Change::Added(after) | Change::Changed { after, .. } => {
                    drop(image.connectors.insert(Arc::clone(after)))
                }
            }
        }
        let id_of = |broker: &Arc<Broker>| -> NodeId { broker.id() };
        patch(&mut image.brokers, &self.brokers, id_of);
        patch(&mut image.plugins, &self.plugins, |plugin| (plugin.name.clone(), plugin.version.clone()));
        if let Some(config) = &self.cluster_config {
            image.config = Arc::clone(config);
        }
        if let Some(configs) = &self.broker_configs {
            image.broker_configs = Arc::clone(configs);
        }
        if let Some(configs) = &self.group_configs {
            image.group_configs = configs.clone();
        }
        if let Some(next) = self.next_producer_id {
            image.next_producer_id = next.get();
        }
        if let Some(deleted) = &self.deleted {
            image.deleted = Arc::clone(deleted);
        }
        if let Some(directories) = &self.directories {
            image.directories = Arc::clone(directories);
        }
        if let Some(since) = &self.spreading_since {
            image.spreading_since = since.after().copied();
        }
        if let Some(retired) = &self.retired {
            image.retired = Arc::clone(retired);
        }
        if let Some(guarded) = &self.guarded {
            image.guarded = Arc::clone(guarded);
        }
        image
    }
}

fn maps<K: Ord, V: PartialEq>(old: &Arc<BTreeMap<K, Arc<V>>>, new: &Arc<BTreeMap<K, Arc<V>>>) -> Vec<Change<Arc<V>>> {
    if Arc::ptr_eq(old, new) {
        return Vec::new();
    }
    let gone =
        old.iter().filter(|(key, _)| !new.contains_key(key)).filter_map(|(_, before)| Change::of(Some(before), None));
    gone.chain(new.iter().filter_map(|(key, after)| Change::of(old.get(key), Some(after)))).collect()
}

fn patch<K: Ord + Clone, V>(
    map: &mut Arc<BTreeMap<K, Arc<V>>>,
    changes: &[Change<Arc<V>>],
    key: impl Fn(&Arc<V>) -> K,
) {
    if changes.is_empty() {
        return;
    }
    let map = Arc::make_mut(map);
    for change in changes {
        match change {
            Change::Removed(before) => drop(map.remove(&key(before))),
            Change::Added(after) | Change::Changed { after, .. } => drop(map.insert(key(after), Arc::clone(after))),
        }
    }
}
