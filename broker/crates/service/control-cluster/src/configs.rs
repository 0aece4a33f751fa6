//! Describes the configs of a broker.

use super::ClusterService;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{BrokerConfigsQuery, ConfigInfo, ErrorKind};
use millrace_client::ConfigOwner;
use millrace_control::requests::{self, refusal};
use millrace_control::{ControlError, required};
use millrace_model::{NodeId, message};

impl ClusterService {
    /// Returns all configs of a broker by name, without the values of secrets.
    ///
    /// # Errors
    /// Fails if there is no such broker, or if it does not answer.
    pub async fn broker_configs(
        &self,
        caller: &Caller,
        query: BrokerConfigsQuery,
    ) -> Result<Vec<ConfigInfo>, ControlError> {
        self.guard.authorize(caller, Operation::DescribeConfigs, Resource::CLUSTER)?;
        let (image, node) = (self.metadata.image(), query.node.map_or(self.node_id, NodeId::new));
        if image.broker(node).is_none() {
            let reason = message!("the cluster has no broker {node}; `millrace cluster status` lists its brokers");
            return Err(refusal(ErrorKind::NotFound, reason));
        }
        let name = node.to_string();
        requests::configs(&self.guard, (required(&self.io)?, &image), caller, ConfigOwner::Broker, &name).await
    }
}
