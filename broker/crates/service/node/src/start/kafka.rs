//! Starts the coordinators and the queues, and begins to handle Kafka's requests from this node and the others.

use super::Tasks;
use super::late::{KafkaPromises, LateParts};
use super::member::Member;
use crate::base::tasks::keep_running;
use crate::bucket::RunningBucket;
use crate::reports::{counters, problems};
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_access::quotas::Quotas;
use millrace_client::Client;
use millrace_coordinator::NodeContext;
use millrace_coordinator::groups::GroupCoordinator;
use millrace_coordinator::transactions::TxnCoordinator;
use millrace_model::BoxError;
use millrace_partition::Partitions;
use millrace_server::{Context, KafkaApi, RestorePoints, Subsystems};
use millrace_topic_io::{NamedLocks, TopicIo};
use std::sync::Arc;
use std::time::Duration;

/// The handlers of Kafka's requests, and the node's own client of them.
pub(super) struct Kafka {
    pub(super) service: Arc<KafkaApi>,
    pub(super) io: Arc<TopicIo>,
}

impl Kafka {
    pub(super) fn start(
        member: &Member<'_>,
        partitions: &Partitions,
        bucket: Option<Arc<RunningBucket>>,
        promises: KafkaPromises,
        late: &LateParts,
        tasks: &mut Tasks,
    ) -> Self {
        let context = Context::new(subsystems(member, partitions, bucket, late));
        promises.authorizer.fulfill(Arc::clone(&member.authorizer));
        tasks.push(keep_running("stalled writes", Arc::clone(&context), problems::watch_writes));
        let service = Arc::new(KafkaApi(Arc::clone(&context)));
        promises.local_broker.fulfill(Arc::<KafkaApi>::downgrade(&service));
        context.queues.start_declared();
        promises.api.fulfill(KafkaApi(context));
        let io = Arc::new(topic_io(member, partitions, &service));
        Self { service, io }
    }

    /// Returns the parts that the handlers use.
    pub(super) fn context(&self) -> &Context {
        &self.service.0
    }
}

#[derive(Debug)]
struct BucketPoints(Arc<RunningBucket>);

impl RestorePoints for BucketPoints {
    fn make_now(&self, limit: Duration) -> BoxFuture<'static, Result<(), BoxError>> {
        let made = self.0.make_point_now(limit);
        Box::pin(async move { Ok(made.await?) })
    }
}

/// Starts the coordinators, and returns them with the other parts that the handlers use.
fn subsystems(
    member: &Member<'_>,
    partitions: &Partitions,
    bucket: Option<Arc<RunningBucket>>,
    late: &LateParts,
) -> Subsystems {
    let Member { options, seams, cluster, metrics, authorizer, .. } = member;
    let settings = &options.settings;
    let node_context = NodeContext {
        node: options.node_id,
        cluster: cluster.clone(),
        partitions: partitions.clone(),
        clock: Arc::clone(&seams.clock),
        random: Arc::clone(&seams.random),
        offload: Arc::clone(&seams.offload),
    };
    let mut group_options = settings.groups.clone();
    // A restored cluster must not delete offsets because the files of its nodes lack what the old ones had.
    if let Some(minutes) = cluster.image().inherited_offsets_minutes()
        && options.keys.get("offsets.retention.minutes").is_none()
    {
        group_options.offsets_retention_ms = minutes.saturating_mul(60_000);
    }
    let groups = GroupCoordinator::start(group_options, node_context.clone());
    let transactions = TxnCoordinator::start(settings.transactions.clone(), node_context.clone(), groups.clone());
    Subsystems {
        quotas: Arc::new(Quotas::new(settings.quotas, metrics.access.clone())),
        node_context,
        groups,
        transactions,
        keys: options.keys.clone(),
        settings: settings.clone(),
        node_configs: options.kafka_configs(),
        metrics: counters::Requests::new(metrics),
        authorizer: Arc::clone(authorizer),
        local_broker: late.local_broker.clone(),
        restore_points: bucket.map(|bucket| Arc::new(BucketPoints(bucket)) as Arc<dyn RestorePoints>),
    }
}

fn topic_io(member: &Member<'_>, partitions: &Partitions, service: &Arc<KafkaApi>) -> TopicIo {
    let Member { options, seams, cluster, authorizer, .. } = member;
    // The requests of the cluster itself do not share their limit of connections with those of plugins.
    let peers = cluster.peers().separate();
    TopicIo {
        cluster: cluster.clone(),
        partitions: partitions.clone(),
        authorizer: Arc::clone(authorizer),
        quotas: Arc::clone(&service.0.quotas),
        waiting_tasks: NamedLocks::default(),
        keys: options.keys.clone(),
        clock: Arc::clone(&seams.clock),
        random: Arc::clone(&seams.random),
        client: Client::of_node(Arc::<KafkaApi>::clone(service), peers, Caller::Node(options.node_id)),
    }
}
