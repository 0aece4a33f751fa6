//! Connects a node with the buckets of other clusters, from which it serves read replicas.

use crate::base::tasks::keep_running;
use crate::base::{Seams, StartError};
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_backup::{BucketHistory, NewestPoints, ReadReplicas, RoutedHistory, SchemaImport, SourceBucket};
use millrace_bucket::{Bucket, NoCounts, Seal, open_store};
use millrace_cluster::ClusterHandle;
use millrace_config::bucket::{BucketOptions, ReadReplicaOptions};
use millrace_files::NodeOptions;
use millrace_metadata::schemas::Schemas;
use millrace_metrics::Metrics;
use millrace_model::{BoxError, NodeId, Offload};
use millrace_partition::{History, Partitions};
use millrace_registry::outside::Export;
use millrace_registry::{ImportNote, ImportRequest, ImportStep, Registry};
use std::sync::Arc;
use tokio::task::JoinHandle;

/// The subdirectory of the data directory for the caches of these buckets.
const CACHE_DIR: &str = "replica_cache";

/// The buckets in the `[[read-replica]]` tables.
pub struct SourceBuckets {
    sources: Vec<SourceBucket>,
    cluster: ClusterHandle,
    factor: i16,
    points: NewestPoints,
}

impl SourceBuckets {
    /// Opens them. Sends no request.
    pub fn open(options: &NodeOptions, seams: &Seams, cluster: &ClusterHandle) -> Result<Self, StartError> {
        let mut sources = Vec::new();
        for (number, table) in options.read_replicas.iter().enumerate() {
            let store = open_store(&table.store, &seams.disk, &seams.offload)?;
            let bucket = Bucket::new(store, table.store.url(), Arc::new(NoCounts));
            let (disk, offload) = (Arc::clone(&seams.disk), Arc::clone(&seams.offload));
            let dir = options.data_dir.join(CACHE_DIR).join(number.to_string());
            let history = BucketHistory::new(bucket.clone(), cluster.clone(), disk, offload, dir, table.cache_bytes);
            let seal =
                table.key.clone().map(|key| Seal::new(&BucketOptions::new(table.store.clone(), key))).transpose()?;
            sources.push(SourceBucket { options: table.clone(), bucket, seal, history });
        }
        let factor = i16::try_from(options.settings.default_replication_factor).unwrap_or(i16::MAX);
        Ok(Self { sources, cluster: cluster.clone(), factor, points: NewestPoints::default() })
    }

    /// Returns true if the node file or the metadata has a read replica.
    fn are_needed(&self) -> bool {
        !self.sources.is_empty() || self.cluster.image().topics().any(|topic| topic.replica_of().is_some())
    }

    /// Returns the newest restore points in them.
    pub fn points(&self) -> NewestPoints {
        self.points.clone()
    }

    /// Adds them to the history in the cluster's own bucket.
    pub fn history(&self, own: Option<Arc<dyn History>>) -> Option<Arc<dyn History>> {
        if !self.are_needed() {
            return own;
        }
        Some(Arc::new(RoutedHistory { cluster: self.cluster.clone(), own, sources: self.sources.clone() }))
    }

    /// Starts the task that follows them, unless the node needs none.
    pub fn start(
        self,
        partitions: &Partitions,
        registry: &Registry,
        seams: &Seams,
        metrics: &Metrics,
    ) -> Option<JoinHandle<()>> {
        if !self.are_needed() {
            return None;
        }
        let Self { sources, cluster, factor, points } = self;
        let (partitions, metrics) = (partitions.clone(), Arc::clone(&metrics.connectors));
        let (random, offload) = (Arc::clone(&seams.random), Arc::clone(&seams.offload));
        let schemas: Arc<dyn SchemaImport> = Arc::new(SchemaImporter {
            registry: registry.clone(),
            node: cluster.node_id(),
            offload: Arc::clone(&offload),
        });
        let clock = Arc::clone(&seams.clock);
        let replicas =
            ReadReplicas { sources, factor, cluster, partitions, schemas, points, metrics, clock, random, offload };
        Some(keep_running("read replicas", replicas, ReadReplicas::run))
    }
}

/// Imports the schemas of another cluster as a mirror does, but none of them while one has a conflict.
struct SchemaImporter {
    registry: Registry,
    node: NodeId,
    offload: Arc<dyn Offload>,
}

impl SchemaImport for SchemaImporter {
    fn import<'a>(
        &'a self,
        schemas: &'a Schemas,
        table: &'a ReadReplicaOptions,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        let (schemas, table, caller) = (schemas.clone(), table.clone(), Caller::Node(self.node));
        Box::pin(async move {
            let planned = self.offload.call(move || import_steps(&schemas, &table)).await;
            let steps = planned.ok_or("the node shuts down")??;
            for dry_run in [true, false] {
                let answer = self.registry.import(&caller, ImportRequest { steps: steps.clone(), dry_run }).await;
                let answer = answer.map_err(|error| format!("its schemas are not imported: {error}"))?;
                check_none(&[answer.conflicts, answer.skipped].concat())?;
            }
            Ok(())
        })
    }
}

/// Returns the steps of the import. Schemas that are registered here afterwards get ids far above those of the other cluster.
fn import_steps(schemas: &Schemas, table: &ReadReplicaOptions) -> Result<Vec<ImportStep>, String> {
    let (mut export, context) = (Export::of(schemas), table.schema_context.as_deref());
    for (name, original) in &table.topics {
        export.repeat_subjects(original, name);
    }
    let (copies, skipped) = export.steps(context);
    check_none(&skipped)?;
    Ok(export.reservations(context).into_iter().chain(copies).collect())
}

/// Fails with the first of the versions that are not imported.
fn check_none(notes: &[ImportNote]) -> Result<(), String> {
    let Some(ImportNote { scope, text }) = notes.first() else { return Ok(()) };
    Err(format!("{} of its cluster's schemas and configs cannot be imported; {scope:.250?}, {text:.500}", notes.len()))
}
