//! Operations that describe the cluster, this node and the topics.

use crate::{Control, ControlError, Operation, Resource};
use millrace_access::Caller;
use millrace_api::{BrokerInfo, RefusalsAnswer, StatusAnswer, TopicInfo, VersionsAnswer};
use millrace_config::connector::shown;
use millrace_config::{HostPort, secrets};
use millrace_metadata::Broker;
use millrace_model::NodeId;
use serde_json::{Value, json};

impl Control {
    /// Returns true if this node is a broker that is drained.
    pub fn is_drained(&self, caller: &Caller) -> Result<bool, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Health)?;
        Ok(self.image().broker(self.node_id).is_some_and(|broker| broker.drained))
    }

    /// Returns the number of this node's replicas that are neither in sync nor being added.
    pub fn replicas_out_of_sync(&self, caller: &Caller) -> Result<usize, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Health)?;
        let (image, node) = (self.image(), &self.node_id);
        let own = image.topics().flat_map(|topic| &topic.partitions).filter(|it| it.replicas.contains(node));
        Ok(own.filter(|it| !it.isr.contains(node) && !it.adding.contains(node)).count())
    }

    /// Returns the state of the node and its cluster. `ready` says whether the node serves Kafka's requests.
    pub fn status(&self, caller: &Caller, ready: bool) -> Result<StatusAnswer, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Cluster)?;
        let image = self.image();
        let broker = |broker: &Broker| BrokerInfo {
            id: broker.id().get(),
            address: HostPort::new(broker.host(), broker.port()).to_string(),
            fenced: broker.fenced,
            drained: broker.drained,
        };
        Ok(StatusAnswer {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node_id: self.node_id.get(),
            ready,
            cluster_id: image.cluster_id().map(str::to_owned),
            brokers: image.brokers().map(|one| broker(one)).collect(),
            controller: self.metadata.controller().map(NodeId::get),
            voters: self.metadata.voters().into_iter().map(NodeId::get).collect(),
            topics: image.topics().filter(|topic| !topic.internal).count(),
            partitions: image.partition_count(),
            plugins: image.plugins().len(),
        })
    }

    /// Asks all nodes for their versions.
    pub async fn versions(&self, caller: &Caller) -> Result<VersionsAnswer, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Cluster)?;
        let nodes = self.metadata.versions().await;
        Ok(VersionsAnswer { nodes, metadata_version: self.image().version().level() })
    }

    /// Returns all metadata of the cluster, without the secrets of plugins and connectors.
    pub fn metadata(&self, caller: &Caller) -> Result<Value, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Cluster)?;
        let image = self.image();
        let mut json = serde_json::to_value(&*image).map_err(ControlError::Encoding)?;
        secrets::hide_in(&mut json);
        let connectors = json.get_mut("connectors").and_then(Value::as_array_mut).into_iter().flatten();
        for (settings, connector) in
            connectors.filter_map(|it| it.pointer_mut("/spec/settings")).zip(image.connectors())
        {
            *settings = json!(shown(&connector.spec));
        }
        Ok(json)
    }

    /// Returns all topics with their configs and plugins.
    pub fn topics(&self, caller: &Caller) -> Result<Vec<TopicInfo>, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Cluster)?;
        let image = self.image();
        Ok(image.topics().map(|topic| TopicInfo::new(topic, &image, self.metadata.generations(topic.id))).collect())
    }

    /// Returns the last records that the plugins of a topic refused, or on which they failed, on all brokers with
    /// replicas of the topic.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn refusals(&self, caller: &Caller, topic: &str) -> Result<RefusalsAnswer, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Topic(topic))?;
        Ok(self.store.refusals(&self.topic(topic)?.name).await)
    }
}
