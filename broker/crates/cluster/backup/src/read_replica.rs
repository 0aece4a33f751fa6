//! Read replicas: topics that are served from the bucket of another cluster.
//!
//! The controller creates the topics that the node file names. Each leader polls the head of the bucket. For a new restore
//! point it takes over the archive of the original as its history, and appends the records that are only in packs. With the key
//! of the bucket, the cluster also gets the configs of the original and the schemas of its cluster.
//!
//! Invariants:
//! - Only objects are read. Nothing is written, listed or deleted, and the other cluster gets no request.
//! - A replica follows one topic id, and each partition only while its records are a prefix of those of the original. That can
//!   outlast a restore of the other cluster. Otherwise it stops, and that is a listed problem.
//! - With the key, no record arrives before the schemas and the configs of its restore point. If its id meant another schema here,
//!   a view would miss its tags.
//! - A partition without local records serves nothing until it has reached a restore point. It would look empty
//!   otherwise, and its readers would give up their positions.
//! - Batches are not changed. The leader epoch of a partition stays above that of its original, as clients expect.

mod age;
mod configs;
mod newest;
mod partition;
mod routed;

pub use newest::NewestPoints;
pub use routed::RoutedHistory;

use crate::BucketHistory;
use futures::future::{BoxFuture, join3};
use millrace_bucket::{Bucket, Seal, TopicPoint};
use millrace_cluster::ClusterHandle;
use millrace_config::bucket::ReadReplicaOptions;
use millrace_metadata::schemas::Schemas;
use millrace_metadata::{BucketChange, Command, MirrorSource, NewTopic, Overrides, Placement, Settings, Topic};
use millrace_metrics::{ConnectorFamilies, MirrorLag};
use millrace_model::{
    BoxError, Clock, IntoOrdered as _, Offload, Offset, PartitionId, ProblemSubject, Random, TopicId, join_all, message,
};
use millrace_partition::{PartitionHandle, Partitions};
use millrace_problems::{Code, Slot};
use newest::NewestPoint;
use partition::{Comparison, Extents, Follower};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The number of failures in a row after which a topic is listed. A change of its leader causes fewer.
const FAILURES: u32 = 3;
/// The time between two searches for replicas that the node file lacks.
const ORPHAN_CHECK: Duration = Duration::from_secs(5);
/// The time between two attempts while a partition is on its way to its first restore point.
const FIRST_STEPS: Duration = Duration::from_millis(100);

/// Copies schemas into the registry of this cluster.
pub trait SchemaImport: Send + Sync {
    /// Imports the schemas of the cluster that a table names. Fails with the reason unless the registry then has all of them.
    fn import<'a>(&'a self, schemas: &'a Schemas, table: &'a ReadReplicaOptions)
    -> BoxFuture<'a, Result<(), BoxError>>;
}

/// Why a replica does not follow its original.
#[derive(Clone, Debug)]
struct Stoppage {
    cause: String,
    remedy: Remedy,
}

/// What an operator can do about a [`Stoppage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    KeepTrying,
    StartAnew,
    SeparateSchemas,
    FreeName,
    GiveKey,
}

impl Remedy {
    const fn next_step(self) -> &'static str {
        match self {
            Self::KeepTrying => "check the bucket and the table [[read-replica]]; the node keeps trying",
            Self::StartAnew => {
                "save the records that only the replica has, if you need them; then delete it with `millrace topic \
                 delete`, and the cluster creates it again from the bucket"
            }
            Self::SeparateSchemas => {
                "if they conflict with those of this cluster, set a new `schema-context` in [[read-replica]] and \
                 restart the nodes, or delete what is here permanently; the node keeps trying"
            }
            Self::FreeName => "delete that topic, or set a `prefix` in [[read-replica]]",
            Self::GiveKey => "give it the key of the other cluster, and restart the node",
        }
    }
}

impl Stoppage {
    /// Returns that of a replica which has records that its original lacks.
    const fn diverged(cause: String) -> Self {
        Self { cause, remedy: Remedy::StartAnew }
    }
}

impl From<String> for Stoppage {
    fn from(cause: String) -> Self {
        Self { cause, remedy: Remedy::KeepTrying }
    }
}

impl From<&str> for Stoppage {
    fn from(cause: &str) -> Self {
        cause.to_owned().into()
    }
}

/// Takes an error for one that may pass.
fn text<T>(result: Result<T, impl std::fmt::Display>) -> Result<T, Stoppage> {
    result.map_err(|error| error.to_string().into())
}

/// A bucket that is only read.
#[derive(Clone, Debug)]
pub struct SourceBucket {
    /// Its table in the node file.
    pub options: ReadReplicaOptions,
    /// The bucket.
    pub bucket: Bucket,
    /// Decrypts its metadata, if the table has the key.
    pub seal: Option<Seal>,
    /// Reads its parts.
    pub history: Arc<BucketHistory>,
}

/// Keeps the read replicas of a node up to date. Clones share the subsystems.
#[derive(Clone, derive_more::Debug)]
#[debug("ReadReplicas({sources:?})")]
pub struct ReadReplicas {
    /// The buckets.
    pub sources: Vec<SourceBucket>,
    /// The replication factor of a new replica.
    pub factor: i16,
    /// The metadata.
    pub cluster: ClusterHandle,
    /// The partitions of this node.
    pub partitions: Partitions,
    /// Imports the schemas of the other clusters.
    pub schemas: Arc<dyn SchemaImport>,
    /// Gets the restore points, against which lags are measured.
    pub points: NewestPoints,
    /// Has the gauges for the lags and the ages.
    pub metrics: Arc<ConnectorFamilies>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The source of topic ids.
    pub random: Arc<dyn Random>,
    /// Runs the appends.
    pub offload: Arc<dyn Offload>,
}

/// What a node knows and shows of one replica.
struct Replica<'a> {
    name: &'a str,
    original: &'a str,
    failures: u32,
    problem: Slot,
    lag: MirrorLag,
    /// When each partition was last found to be a prefix of its original.
    compared: BTreeMap<PartitionId, Option<Comparison>>,
}

impl ReadReplicas {
    /// Follows the buckets. Never returns.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let polls = Vec::from_iter(self.sources.iter().map(|source| self.poll(source)));
            let ages: Vec<_> = self.sources.iter().map(|source| self.show_ages(source)).collect();
            join3(join_all(polls), join_all(ages), self.list_orphans()).await;
        })
    }

    fn slot(&self, name: &str) -> Slot {
        self.cluster.problems().slot(Code::ReadReplicaStopped, ProblemSubject::topic(name))
    }

    /// Lists the replicas that no table of the node file names.
    async fn list_orphans(&self) {
        let mut listed = BTreeMap::<String, Slot>::new();
        loop {
            let mut before = std::mem::take(&mut listed);
            for topic in self.cluster.image().topics() {
                let Some(original) = topic.replica_of() else { continue };
                let mut tables = self.sources.iter().filter(|it| it.bucket.url() == original.cluster);
                if !tables.any(|it| it.options.topics.contains_key(&topic.name)) {
                    let slot = before.remove(&topic.name).unwrap_or_else(|| self.slot(&topic.name));
                    let cause =
                        message!("the node file has no [[read-replica]] for it in {bucket}", bucket = original.cluster);
                    slot.report(cause, "add the table and restart the node, or delete the topic");
                    listed.insert(topic.name.clone(), slot);
                }
            }
            drop(before);
            sleep(ORPHAN_CHECK).await;
        }
    }

    async fn poll(&self, source: &SourceBucket) {
        let mut replicas = Vec::new();
        for (name, original) in &source.options.topics {
            let (problem, lag) = (self.slot(name), self.metrics.mirror_lag(name));
            replicas.push(Replica { name, original, failures: 0, problem, lag, compared: BTreeMap::new() });
        }
        let (mut known, mut imported, mut extents) = (None, None, Extents::default());
        loop {
            let loaded = self.prepare(source, &mut known, &mut imported).await;
            let mut pause = source.options.interval;
            for replica in &mut replicas {
                let outcome = match &loaded {
                    Ok(newest) => {
                        extents.retain(&newest.point);
                        self.follow(source, newest, &mut extents, replica).await
                    }
                    Err(stoppage) => Err(stoppage.clone()),
                };
                replica.failures = if outcome.is_ok() { 0 } else { replica.failures.saturating_add(1) };
                if outcome.is_ok() && self.led(replica.name).iter().any(PartitionHandle::is_catching_up) {
                    pause = pause.min(FIRST_STEPS);
                }
                if outcome.as_ref().is_err_and(|stoppage| stoppage.remedy == Remedy::StartAnew) {
                    self.serve_as_it_is(replica.name);
                }
                match outcome {
                    Ok(()) => replica.problem.clear(),
                    Err(Stoppage { cause, remedy }) if replica.failures >= FAILURES => {
                        let (original, url) = (replica.original, source.bucket.url());
                        replica
                            .problem
                            .report(message!("it does not follow {original} in {url}: {cause}"), remedy.next_step());
                    }
                    Err(_) => {}
                }
            }
            sleep(pause).await;
        }
    }

    /// Returns the partitions of a read replica that this node leads.
    fn led(&self, name: &str) -> Vec<PartitionHandle> {
        let Some(topic) = self.partitions.topic_named(name) else { return Vec::new() };
        topic.iter().filter(|it| it.is_leader() && it.is_read_replica()).cloned().collect()
    }

    /// Lets readers have the records of a replica that will not get more.
    fn serve_as_it_is(&self, name: &str) {
        self.led(name).iter().filter(|it| it.log_end() > Offset::ZERO).for_each(PartitionHandle::begin_serving);
    }

    /// Returns the newest restore point, once this cluster has its schemas. `imported` has the schemas of both clusters when
    /// that was last so.
    async fn prepare(
        &self,
        source: &SourceBucket,
        known: &mut Option<Arc<NewestPoint>>,
        imported: &mut Option<[Schemas; 2]>,
    ) -> Result<Arc<NewestPoint>, Stoppage> {
        let loaded = newest::load(source, &self.offload, known).await;
        self.points.set(source.bucket.url(), loaded.as_ref().ok());
        let newest = loaded?;
        if let Some(image) = &newest.image {
            let both = [image.schemas().clone(), self.cluster.image().schemas().clone()];
            if imported.as_ref() != Some(&both) {
                let outcome = self.schemas.import(image.schemas(), &source.options).await;
                outcome.map_err(|error| Stoppage { cause: error.to_string(), remedy: Remedy::SeparateSchemas })?;
            }
            *imported = Some(both);
        }
        Ok(newest)
    }

    /// Does what this node has to do for one replica.
    async fn follow(
        &self,
        source: &SourceBucket,
        newest: &NewestPoint,
        extents: &mut Extents,
        replica: &mut Replica<'_>,
    ) -> Result<(), Stoppage> {
        let (name, incarnation) = (replica.name, newest.reference.incarnation);
        let stored = newest.point.topics.iter().find(|topic| topic.name == replica.original);
        let Some(stored) = stored else {
            self.serve_as_it_is(name);
            return Err("the newest restore point has no such topic with records of its own".into());
        };
        let wanted = MirrorSource {
            cluster: source.bucket.url().to_owned(),
            topic: stored.name.clone(),
            id: stored.id,
            promoted: false,
            incarnation: Some(incarnation),
        };
        let Some(topic) = self.cluster.image().topic(name).cloned() else {
            let set = config_changes(source, newest, stored, &Settings::new());
            let config = set.into_iter().filter_map(|(key, value)| Some((key, value?))).into_map();
            return self.create(name, config, stored, wanted).await;
        };
        check_original(topic.replica_of(), &wanted)?;
        let set = config_changes(source, newest, stored, &topic.config);
        if !set.is_empty() {
            // A replica follows its original, whatever a plugin of this cluster needs of it.
            let overrides = Overrides { cascade: true, ..Overrides::default() };
            let change = Command::SetTopicConfig { topic: topic.id, set, replace: false };
            self.propose(overrides.wrap(&self.cluster.image(), change)).await?;
        }
        let mut outcome = self.grow(&topic, stored).await;
        let (mut led, mut targets) = (Vec::new(), stored.partitions.iter());
        for (index, _) in topic.numbered() {
            match (self.partitions.replica(topic.at(index)).filter(PartitionHandle::is_leader), targets.next()) {
                (Some(handle), Some(target)) => led.push(Follower::new(self, source, handle, stored.id, *target)),
                (Some(handle), None) if handle.log_end() > Offset::ZERO => {
                    outcome =
                        outcome.and(Err(Stoppage::diverged(format!("the original has lost its partition {index}"))));
                }
                (Some(handle), None) => handle.begin_serving(),
                (None, _) => {}
            }
        }
        let is_restored = topic.replica_of().and_then(|it| it.incarnation) != Some(incarnation);
        replica.lag.set(led.iter().map(Follower::lag).sum());
        for follower in &led {
            let compared = replica.compared.entry(follower.index()).or_default();
            let followed = follower.run(newest, extents, compared, is_restored).await;
            let in_partition =
                |it: Stoppage| Stoppage { cause: format!("partition {}: {}", follower.index(), it.cause), ..it };
            outcome = outcome.and(followed.map_err(in_partition));
        }
        replica.lag.set(led.iter().map(Follower::lag).sum());
        outcome
    }

    fn is_controller(&self) -> bool {
        self.cluster.live_controller() == Some(self.cluster.node_id())
    }

    /// As the controller, creates a replica.
    async fn create(
        &self,
        name: &str,
        config: Settings,
        stored: &TopicPoint,
        source: MirrorSource,
    ) -> Result<(), Stoppage> {
        if !self.is_controller() {
            return Ok(());
        }
        let (id, partitions) = (TopicId::random(&*self.random), partition_count(stored));
        let placement = Placement::Spread { partitions, factor: self.factor, seed: self.random.u64() };
        let topics = vec![NewTopic { id, name: name.to_owned(), placement, config, attachments: Vec::new() }];
        self.propose(Command::All(vec![Command::CreateTopics { topics }, Command::SetMirror { topic: id, source }]))
            .await
    }

    /// As the controller, gives a replica the partitions of its original.
    async fn grow(&self, topic: &Topic, stored: &TopicPoint) -> Result<(), Stoppage> {
        if topic.partitions.len() >= stored.partitions.len() || !self.is_controller() {
            return Ok(());
        }
        self.propose(Command::Bucket(BucketChange::GrowReplica { topic: topic.id, total: partition_count(stored) }))
            .await
    }

    async fn propose(&self, command: Command) -> Result<(), Stoppage> {
        text(self.cluster.propose(command).await).map(drop)
    }
}

fn partition_count(stored: &TopicPoint) -> i32 {
    i32::try_from(stored.partitions.len()).unwrap_or(i32::MAX)
}

/// Returns what a replica with these configs lacks of those of its original. Without the key, that is nothing.
fn config_changes(
    source: &SourceBucket,
    newest: &NewestPoint,
    stored: &TopicPoint,
    present: &Settings,
) -> BTreeMap<String, Option<String>> {
    let Some(image) = &newest.image else { return BTreeMap::new() };
    let Some(original) = image.topic_by_id(stored.id) else { return BTreeMap::new() };
    let schemas = (image.schemas(), source.options.schema_context.as_deref());
    configs::changes((original.name.as_str(), &original.config), schemas, present)
}

/// Fails unless a topic is a replica of the one in the bucket.
fn check_original(known: Option<&MirrorSource>, found: &MirrorSource) -> Result<(), Stoppage> {
    match known.filter(|known| known.cluster == found.cluster && known.topic == found.topic) {
        None => {
            let cause = "another topic has its name".to_owned();
            Err(Stoppage { cause, remedy: Remedy::FreeName })
        }
        Some(known) if known.id != found.id => {
            Err(Stoppage::diverged("the original was deleted and created again".to_owned()))
        }
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::SystemRandom;

    #[test]
    fn a_replica_follows_only_the_same_topic_but_in_any_incarnation() {
        let (cluster, topic, id) = ("s3://a".to_owned(), "orders".to_owned(), TopicId::random(&SystemRandom));
        let known = MirrorSource { cluster, topic, id, promoted: false, incarnation: Some(1) };
        assert!(check_original(Some(&known), &MirrorSource { incarnation: Some(2), ..known.clone() }).is_ok());
        let stoppage = check_original(Some(&known), &MirrorSource { id: TopicId::NIL, ..known.clone() }).unwrap_err();
        assert!(stoppage.cause.contains("deleted and created") && stoppage.remedy == Remedy::StartAnew);
        assert!(check_original(None, &known).unwrap_err().cause.contains("another topic"));
    }
}
