//! Registers, fences and unregisters brokers.

use crate::election::Restart;
use crate::{ApplyError, Broker, BrokerEpoch, BrokerRegistration, Image, MetadataVersion, Response};
use millrace_model::NodeId;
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
        if known.is_some_and(|known| known.registration.incarnation != registration.incarnation) {
            return Err(ApplyError::DuplicateBroker { id });
        }
        // The replicas of a broker that was unregistered are lost, because it may return with another data directory.
        let lost_records = registration.lost_unsynced || known.is_none();
        let drained = known.is_some_and(|known| known.drained);
        let served_at = known.and_then(|known| known.served_at);
        if known.is_none() && self.partitions > 0 {
            self.begin_spreading();
        }
        let broker = Broker { registration: registration.clone(), epoch: self.index, fenced, drained, served_at };
        Arc::make_mut(&mut self.brokers).insert(id, Arc::new(broker));
        let restart = Restart { broker: id, lost_records };
        self.update_partitions(|partition| partition.replicas.contains(&id), Some(restart));
        Ok(Response::Registered { epoch: self.index })
    }

    pub(crate) fn unregister_broker(&mut self, id: NodeId) -> Result<Response, ApplyError> {
        if Arc::make_mut(&mut self.brokers).remove(&id).is_none() {
            return Err(ApplyError::UnknownBroker { id });
        }
        self.update_partitions(|partition| partition.can_elect(id) || partition.last_known_elr.contains_key(&id), None);
        if self.placed().any(|one| one.partition.replicas.contains(&id)) {
            self.begin_spreading();
        }
        Ok(Response::Done)
    }

    fn begin_spreading(&mut self) {
        self.spreading_since = (self.version >= MetadataVersion::V2).then_some(self.index);
    }

    pub(crate) fn set_drained(&mut self, id: NodeId, drained: bool) -> Result<Response, ApplyError> {
        let broker = Arc::make_mut(&mut self.brokers).get_mut(&id).ok_or(ApplyError::UnknownBroker { id })?;
        Arc::make_mut(broker).drained = drained;
        Ok(Response::Done)
    }

    pub(crate) fn fence_brokers(&mut self, brokers: &[BrokerEpoch]) -> Response {
        let running = |broker: &&BrokerEpoch| self.registered(**broker).is_ok_and(|known| !known.fenced);
        let fenced: BTreeSet<NodeId> = brokers.iter().filter(running).map(|broker| broker.id).collect();
        if !fenced.is_empty() {
            fenced.iter().for_each(|id| self.set_fenced(*id, true));
            self.update_partitions(|partition| partition.isr.iter().any(|id| fenced.contains(id)), None);
        }
        Response::Done
    }

    pub(crate) fn unfence_broker(&mut self, broker: BrokerEpoch) -> Result<Response, ApplyError> {
        if self.registered(broker)?.fenced {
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

    fn set_fenced(&mut self, id: NodeId, fenced: bool) {
        if let Some(broker) = Arc::make_mut(&mut self.brokers).get_mut(&id) {
            let broker = Arc::make_mut(broker);
            broker.fenced = fenced;
            if !fenced && self.version >= MetadataVersion::V3 {
                broker.served_at = Some(broker.epoch);
            }
        }
    }
}
