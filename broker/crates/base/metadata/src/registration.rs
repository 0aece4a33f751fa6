//! Registers, fences and unregisters brokers.

use crate::election::Restart;
use crate::migration::Rule;
use crate::{ApplyError, Broker, BrokerEpoch, BrokerRegistration, Image, Response};
use millrace_model::{IntoOrdered as _, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Image {
    /// Registers a new process of a broker. The former process leads no longer: other in-sync replicas take over. A replica without another
    /// one in sync stays the leader unless the broker is fenced, so a cluster of one node restarts without a change of its partitions.
    pub(crate) fn register_broker(
        &mut self,
        registration: &BrokerRegistration,
        fenced: bool,
    ) -> Result<Response, ApplyError> {
        let id = registration.id;
        let has_node_address = registration.node_address.as_ref().is_none_or(|address| !address.is_empty());
        if id.get() < 0 || registration.host.is_empty() || !has_node_address {
            let node_address = registration.node_address.as_deref().unwrap_or("none");
            let reason =
                format!("node id {id}, host '{}', address for other nodes '{node_address}'", registration.host);
            return Err(ApplyError::Registration { reason });
        }
        let known = self.broker(id);
        let has_new_disk = known.is_some_and(|known| known.registration.incarnation != registration.incarnation);
        // Only a node with other nodes starts fenced. It has made sure that no other process has its id.
        if has_new_disk && !(fenced && self.version.has(Rule::Returns)) {
            return Err(ApplyError::DuplicateBroker { id });
        }
        if let Some(reason) = self.conflict_at_start(registration).filter(|_| fenced) {
            return Err(ApplyError::Registration { reason });
        }
        // The replicas of a broker that was unregistered are lost, because it may return with another data directory.
        let lost_records = registration.lost_unsynced || known.is_none() || has_new_disk;
        let (drained, cordoned) = known.map_or((false, false), |known| (known.drained, known.cordoned));
        let served_at = known.and_then(|known| known.served_at);
        let reserved = known.map(|known| known.reserved.clone()).unwrap_or_default();
        if known.is_none() && self.partitions > 0 {
            self.begin_spreading();
        }
        let broker = Broker {
            registration: registration.clone(),
            epoch: self.index,
            fenced,
            drained,
            cordoned,
            served_at,
            reserved,
        };
        Arc::make_mut(&mut self.brokers).insert(id, Arc::new(broker));
        let restart = Restart { broker: id, lost_records };
        self.update_partitions(|partition| partition.replicas.contains(&id), Some(restart));
        Ok(Response::Registered { epoch: self.index })
    }

    /// Returns why a broker of a cluster with several nodes cannot register: it has something of another broker that must differ.
    fn conflict_at_start(&self, registration: &BrokerRegistration) -> Option<String> {
        let (id, address) = (registration.id, registration.node_address.as_ref()?);
        if !self.version.has(Rule::DistinctBrokers) {
            return None;
        }
        let known = self.broker(id);
        if let Some(known) = known.filter(|known| !known.fenced && !known.has_node_address(address)) {
            let running = known.registration.node_address.as_deref().unwrap_or_default();
            return Some(format!("node {id} still runs at {running}; stop it before it is started at {address}"));
        }
        let has_directory = |broker: &&Arc<Broker>| broker.registration.incarnation == registration.incarnation;
        if known.filter(has_directory).is_none()
            && let Some(other) = self.brokers().find(has_directory)
        {
            let other = other.id();
            return Some(format!(
                "the data directory of node {id} is a copy of that of node {other}; start node {id} with an empty one"
            ));
        }
        self.address_conflict(registration)
    }

    /// Returns a description if another broker that is not fenced has one of these addresses. The broker can then neither register nor be unfenced.
    pub fn address_conflict(&self, registration: &BrokerRegistration) -> Option<String> {
        let BrokerRegistration { id, host, port, node_address, .. } = registration;
        let address = node_address.as_ref().filter(|_| self.version.has(Rule::DistinctBrokers))?;
        self.brokers().filter(|other| other.id() != *id && !other.fenced).find_map(|other| {
            let both = format!("the nodes {} and {id} both tell", other.id());
            if other.host().eq_ignore_ascii_case(host) && other.port() == *port {
                Some(format!("{both} clients to connect to port {port} of {host}; each needs its own `advertised`"))
            } else {
                (other.registration.node_address.as_ref() == Some(address)).then(|| {
                    format!("{both} other nodes to connect to {address}; each needs its own `advertised` in [cluster]")
                })
            }
        })
    }

    pub(crate) fn unregister_broker(&mut self, id: NodeId) -> Result<Response, ApplyError> {
        if Arc::make_mut(&mut self.brokers).remove(&id).is_none() {
            return Err(ApplyError::UnknownBroker { id });
        }
        self.update_partitions(|partition| partition.can_elect(id) || partition.last_known_elr.contains_key(&id), None);
        if self.placed().any(|one| one.partition.replicas.contains(&id)) {
            self.begin_spreading();
        }
        self.set_node_file(id, None)
    }

    fn begin_spreading(&mut self) {
        self.spreading_since = self.version.has(Rule::Spreading).then_some(self.index);
    }

    pub(crate) fn change_broker(
        &mut self,
        id: NodeId,
        change: impl FnOnce(&mut Broker),
    ) -> Result<Response, ApplyError> {
        let broker = Arc::make_mut(&mut self.brokers).get_mut(&id).ok_or(ApplyError::UnknownBroker { id })?;
        change(Arc::make_mut(broker));
        Ok(Response::Done)
    }

    pub(crate) fn fence_brokers(&mut self, brokers: &[BrokerEpoch]) -> Response {
        let fenced: BTreeSet<NodeId> = brokers.iter().filter(|it| self.is_alive(**it)).map(|it| it.id).into_set();
        if !fenced.is_empty() {
            fenced.iter().for_each(|id| self.set_fenced(*id, true));
            self.update_partitions(|partition| partition.isr.iter().any(|id| fenced.contains(id)), None);
        }
        Response::Done
    }

    pub(crate) fn unfence_broker(&mut self, broker: BrokerEpoch) -> Result<Response, ApplyError> {
        let known = self.registered(broker)?;
        if known.fenced {
            if let Some(reason) = self.address_conflict(&known.registration) {
                return Err(ApplyError::Registration { reason });
            }
            self.set_fenced(broker.id, false);
            self.update_partitions(|partition| partition.replicas.contains(&broker.id), None);
        }
        Ok(Response::Done)
    }

    /// Returns the broker if this is the epoch of its last registration.
    pub(crate) fn registered(&self, broker: BrokerEpoch) -> Result<&Arc<Broker>, ApplyError> {
        let known = self.broker(broker.id);
        known.filter(|known| known.epoch == broker.epoch).ok_or_else(|| ApplyError::StaleBrokerEpoch {
            broker: broker.id,
            epoch: broker.epoch,
            current: known.map(|known| known.epoch),
        })
    }

    /// Returns true if this is the last registration of the broker, and it is not fenced.
    pub(crate) fn is_alive(&self, broker: BrokerEpoch) -> bool {
        self.registered(broker).is_ok_and(|known| !known.fenced)
    }

    fn set_fenced(&mut self, id: NodeId, fenced: bool) {
        if let Some(broker) = Arc::make_mut(&mut self.brokers).get_mut(&id) {
            let broker = Arc::make_mut(broker);
            broker.fenced = fenced;
            if !fenced && self.version.has(Rule::LogComparison) {
                broker.served_at = Some(broker.epoch);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataVersion;
    use crate::{Command, NewTopic, Placement};
    use millrace_model::TopicId;
    use uuid::Uuid;

    fn registration(id: u16, directory: u128) -> BrokerRegistration {
        BrokerRegistration {
            id: NodeId::new(id.into()),
            host: "localhost".to_owned(),
            port: 9091 + id,
            listeners: Default::default(),
            rack: None,
            incarnation: Uuid::from_u128(directory),
            node_address: Some(format!("node-{id}:9192")),
            lost_unsynced: false,
        }
    }

    /// Returns a cluster whose two brokers have a replica of the topic `t`.
    fn cluster(version: MetadataVersion) -> Image {
        let topic = NewTopic {
            id: TopicId::new(Uuid::from_u128(7)),
            name: "t".to_owned(),
            placement: Placement::Spread { partitions: 1, factor: 2, seed: 0 },
            config: [("min.insync.replicas".to_owned(), "2".to_owned())].into(),
            attachments: Vec::new(),
        };
        let commands = [
            Command::Upgrade(version),
            Command::RegisterBroker(registration(1, 1)),
            Command::RegisterBroker(registration(2, 2)),
            Command::CreateTopics { topics: vec![topic] },
        ];
        commands.iter().fold(Image::default(), |image, command| image.apply(image.index() + 1, command).0)
    }

    #[test]
    fn a_broker_with_a_new_disk_registers_from_version_13_on_and_cannot_be_elected() {
        let start = |version, directory| cluster(version).apply(9, &Command::StartBroker(registration(2, directory)));
        let can_elect = |image: Image| image.topic("t").unwrap().partitions[0].can_elect(NodeId::new(2));
        assert!(matches!(start(12.try_into().unwrap(), 99).1, Err(ApplyError::DuplicateBroker { .. })));
        assert!(matches!(start(MetadataVersion::V13, 1).1, Err(ApplyError::Registration { .. })), "a copy of node 1");
        assert!(can_elect(start(MetadataVersion::V13, 2).0));
        let (image, response) = start(MetadataVersion::V13, 99);
        assert_eq!(response, Ok(Response::Registered { epoch: 9 }));
        assert!(!can_elect(image));
    }
}
