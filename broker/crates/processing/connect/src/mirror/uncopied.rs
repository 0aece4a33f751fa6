//! What a mirror topic lacks of its original.

use super::error::MirrorError;
use super::remote;
use crate::connectors::{Connectors, resolve};
use millrace_client::{Destination, OffsetSpec};
use millrace_connector_config::{ConnectorSettings, MirrorSettings};
use millrace_metadata::{Connector, MirrorSource, Topic};
use millrace_model::PartitionId;

impl Connectors {
    /// Returns the number of offsets that the original of a mirror topic has after the end of the copy.
    pub async fn uncopied(&self, copy: &Topic, original: &MirrorSource) -> Result<u64, MirrorError> {
        let image = self.io.cluster.image();
        let mut error = MirrorError::NoConnector;
        for connector in image.connectors().filter(|it| it.spec.plugin.is_mirror() && it.topics.contains(&copy.name)) {
            match self.uncopied_by(connector, copy, original).await {
                Ok(count) => return Ok(count),
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }

    /// Asks the other cluster of a connector, with its grants.
    async fn uncopied_by(
        &self,
        connector: &Connector,
        copy: &Topic,
        original: &MirrorSource,
    ) -> Result<u64, MirrorError> {
        let config = resolve(&self.io, &self.plugins, &connector.spec.settings).await?;
        let (common, _) = ConnectorSettings::read(connector.spec.kind, &config.settings);
        let (settings, _) = MirrorSettings::read(&connector.spec.settings, &common);
        let other = remote::client(&self.io, &settings, (&connector.spec.settings, config), common.limits.memory).await;
        let other = other.map_err(MirrorError::Unusable)?;
        let layout = other.cluster_metadata().await?;
        let topic = layout.topics.get(original.topic.as_str()).filter(|_| layout.cluster_id == original.cluster);
        let topic = topic.ok_or(MirrorError::NoOriginal)?;

        let copied = self.io.offsets(copy, OffsetSpec::HighWatermark).await?;
        let mut count = 0;
        for (partition, leader) in (0..).map(PartitionId::new).zip(&topic.leaders) {
            let find = |spec| other.list_offset(Destination::Broker(*leader), topic.partition(partition), spec);
            let start = find(OffsetSpec::LogStart).await??.get();
            let end = find(OffsetSpec::HighWatermark).await??.get();
            count += (end - copied.get(&partition).map_or(start, |next| next.get().max(start))).max(0).unsigned_abs();
        }
        Ok(count)
    }
}
