//! The controller spreads replicas and leaders after a broker has joined, or was unregistered while it had replicas. Internal topics then also get the
//! replicas that they lack.
//!
//! The image says that this is due, so the next controller continues the work. The controller also keeps changelogs with their topics.

use super::handle::ClusterHandle;
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::{ApplyError, Goal, Image, InternalFactors, MovePlan};
use millrace_model::Offload;
use std::sync::Arc;
use std::time::Duration;

/// The partitions that move at the same time.
const BATCH: usize = 50;
/// The same while a restored cluster lacks replicas. One disk then has the only copy, and most logs have only their newest records.
const RESTORED_BATCH: usize = 2000;
/// The time between two plans.
const PAUSE: Duration = Duration::from_secs(1);
/// The least time between two plans for changelogs. It is short, so that a changelog changes its leader before the plugin has restored its state.
const CHANGELOG_PAUSE: Duration = Duration::from_millis(100);

/// Runs until the node shuts down. `keys` are the configs in the node's file.
pub async fn spread_replicas(
    cluster: ClusterHandle,
    keys: BrokerKeys,
    factors: InternalFactors,
    offload: Arc<dyn Offload>,
) {
    let mut images = cluster.watch();
    // The last image for which there was nothing to do. The election of a controller also makes a new image.
    let mut idle = 0;
    while images.wait_for(|image| image.needs_spreading() && image.index() > idle).await.is_ok() {
        tokio::time::sleep(PAUSE).await;
        let image = cluster.image();
        idle = image.index();
        let keys = keys.with_dynamic(image.cluster_config(), image.broker_config(cluster.node_id()));
        if !cluster.is_controller() || !image.needs_spreading() || !keys.spreads_replicas() {
            continue;
        }
        let plan = move || next_moves(&image, &factors);
        let Some(Ok(plan)) = offload.call(plan).await else { continue };
        if !plan.moves.is_empty() {
            tracing::info!(partitions = plan.moves.len(), "moving replicas, because a broker has joined or left");
        }
        for command in plan.commands {
            if let Err(error) = cluster.propose(command).await {
                tracing::warn!(%error, "the replicas were not spread; trying again");
                idle = 0;
            }
        }
    }
}

fn next_moves(image: &Image, factors: &InternalFactors) -> Result<MovePlan, ApplyError> {
    let batch = if image.lacking_replicas().next().is_some() { RESTORED_BATCH } else { BATCH };
    image.plan_moves(&Goal::Spread, Some(batch), Some(factors))
}

/// Gives changelogs the replicas and the leaders of their topics, and repartition topics as many replicas as theirs, until the node shuts down.
pub async fn move_changelogs(cluster: ClusterHandle, offload: Arc<dyn Offload>) {
    let mut images = cluster.watch();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        if cluster.is_controller() {
            let plan =
                move || Vec::from_iter(image.plan_changelogs().into_iter().chain(image.plan_repartition_topics()));
            for command in offload.call(plan).await.unwrap_or_default() {
                if let Err(error) = cluster.propose(command).await {
                    tracing::warn!(%error, "changelogs were not moved to their topics; trying again");
                    images.mark_changed();
                }
            }
            tokio::time::sleep(CHANGELOG_PAUSE).await;
        }
        if images.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_metadata::{
        BrokerRegistration, BucketAccess, ClusterBucket, Command, MetadataVersion, NewTopic, Placement, RestoredCluster,
    };
    use millrace_model::{NodeId, TopicId};
    use std::collections::BTreeMap;
    use uuid::Uuid;

    const FACTORS: InternalFactors =
        InternalFactors { offsets: 3, transactions: 3, transactions_in_sync: 2, shares: 3, shares_in_sync: 2 };

    fn broker(id: u8) -> BrokerRegistration {
        BrokerRegistration {
            id: NodeId::new(id.into()),
            host: format!("node-{id}"),
            port: 9092,
            listeners: BTreeMap::new(),
            rack: None,
            incarnation: Uuid::from_u128(id.into()),
            node_address: None,
            lost_unsynced: false,
        }
    }

    fn after(image: &Image, commands: impl IntoIterator<Item = Command>) -> Image {
        let (next, result) = image.apply(image.index() + 1, &Command::All(commands.into_iter().collect()));
        assert!(result.is_ok(), "{result:?}");
        next
    }

    #[test]
    fn a_thousand_restored_partitions_regain_their_replicas_in_one_step() {
        let brokers = || [1, 2, 3].map(broker).map(Command::RegisterBroker);
        let topics = vec![NewTopic {
            id: TopicId::new(Uuid::from_u128(1)),
            name: "wide".to_owned(),
            placement: Placement::Spread { partitions: 1000, factor: 3, seed: 0 },
            config: BTreeMap::new(),
            attachments: Vec::new(),
        }];
        let empty = after(&after(&Image::default(), [Command::Upgrade(MetadataVersion::OLDEST)]), brokers());
        let original = after(&empty, [Command::CreateTopics { topics }]);
        let restored = original.restored(RestoredCluster {
            cluster_id: "restored".to_owned(),
            broker: broker(1),
            bucket: ClusterBucket { url: "s3://backups".to_owned(), incarnation: 2, access: BucketAccess::Owner },
            index: original.index(),
            archives: Vec::new(),
            most_replicas: usize::MAX,
        });
        let moves = next_moves(&after(&restored, brokers()), &FACTORS).unwrap().moves;
        assert_eq!(moves.iter().filter(|it| it.after.len() == 3).count(), 1000);
        let joined = after(&original, [Command::RegisterBroker(broker(4))]);
        assert_eq!(next_moves(&joined, &FACTORS).unwrap().moves.len(), BATCH);
    }
}
