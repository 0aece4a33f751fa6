//! The handle to the registry of the cluster, and its operations that change nothing.

use crate::catch_up::CatchUp;
use crate::rights::Rights;
use crate::{Conflict, Deleted, Parser, Reader, Registration, RegistryError};
use futures::future::BoxFuture;
use millrace_access::{Authorizer, Caller};
use millrace_cluster::ClusterHandle;
use millrace_metadata::Image;
use millrace_metadata::schemas::Version;
use millrace_model::{Clock, Offload};
use millrace_shares::Pool;
use std::any::Any;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The most jobs of one [`Lane`] that run at a time.
const JOBS: usize = 2;

/// The result of a job. Its type is erased, so that the code that runs jobs is compiled once for all of them.
type AnyAnswer = Box<dyn Any + Send>;
type Job = Box<dyn FnOnce(&Reader<'_>) -> Result<AnyAnswer, RegistryError> + Send>;
type RepeatableJob = Arc<dyn Fn(&Reader<'_>) -> Result<AnyAnswer, RegistryError> + Send + Sync>;

/// The schema registry of the cluster. Cheap to clone.
///
/// A node creates it at its start, before its plugins and connectors. Operations get it from `SchemaService`.
#[derive(Clone, Debug)]
pub struct Registry(pub(crate) Arc<Shared>);

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) cluster: ClusterHandle,
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) parser: Parser,
    /// Held by changes that have lost against another one, so that many of them do not repeat each other's work.
    pub(crate) contended: Mutex<()>,
    offload: Arc<dyn Offload>,
    catch_up: CatchUp,
    lanes: [Pool; 3],
}

/// Jobs wait only for those of their lane. So large new schemas hold up neither producers nor deserializers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lane {
    /// Stored schemas are parsed for records.
    Records,
    /// Clients read what is stored.
    Reads,
    /// The texts of clients are parsed and compared.
    Checks,
}

impl Registry {
    /// Creates the registry of a node.
    pub fn new(
        cluster: ClusterHandle,
        authorizer: Arc<Authorizer>,
        clock: Arc<dyn Clock>,
        offload: Arc<dyn Offload>,
    ) -> Self {
        let (parser, contended, catch_up) = Default::default();
        let lanes = [(); 3].map(|()| Pool::new("schema-jobs", JOBS));
        Self(Arc::new(Shared { cluster, authorizer, clock, parser, contended, offload, catch_up, lanes }))
    }

    /// Waits until this node has all changes that were acknowledged before, on any node.
    ///
    /// # Errors
    /// Fails with [`RegistryError::Unavailable`] if no controller answers within some seconds.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), RegistryError>> {
        Box::pin(
            async move { if self.0.cluster.is_alone() { Ok(()) } else { self.0.catch_up.wait(&self.0.cluster).await } },
        )
    }

    pub(crate) fn rights<'a>(&'a self, image: &'a Image, caller: &'a Caller) -> Rights<'a> {
        Rights { authorizer: &self.0.authorizer, image, caller }
    }

    /// Runs a job on a thread that may block.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        lane: Lane,
        (image, caller): (Arc<Image>, &Caller),
        job: impl FnOnce(&Reader<'_>) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let job: Job = Box::new(move |reader| Ok(Box::new(job(reader)?)));
        self.run_job(lane, (image, caller), job).await.and_then(downcast)
    }

    fn run_job<'a>(
        &'a self,
        lane: Lane,
        (image, caller): (Arc<Image>, &'a Caller),
        job: Job,
    ) -> BoxFuture<'a, Result<AnyAnswer, RegistryError>> {
        let [records, reads, checks] = &self.0.lanes;
        let lane = match lane {
            Lane::Records => records,
            Lane::Reads => reads,
            Lane::Checks => checks,
        };
        Box::pin(async move {
            let permit = lane.take(1).await;
            let registry = self.clone();
            let caller = caller.clone();
            let outcome = self.0.offload.call(move || {
                // The job goes on if its request is dropped, so it holds the permit itself.
                let _permit = permit;
                job(&Reader { rights: registry.rights(&image, &caller), parser: &registry.0.parser })
            });
            outcome.await.ok_or_else(job_failed)?
        })
    }

    /// Runs a job with this node's image. If it misses something, it runs again after the node has caught up.
    pub(crate) async fn run_current<T: Send + 'static>(
        &self,
        lane: Lane,
        caller: &Caller,
        job: impl Fn(&Reader<'_>) -> Result<T, RegistryError> + Send + Sync + 'static,
    ) -> Result<T, RegistryError> {
        let job: RepeatableJob = Arc::new(move |reader| Ok(Box::new(job(reader)?)));
        self.run_repeatable(lane, caller, job).await.and_then(downcast)
    }

    fn run_repeatable<'a>(
        &'a self,
        lane: Lane,
        caller: &'a Caller,
        job: RepeatableJob,
    ) -> BoxFuture<'a, Result<AnyAnswer, RegistryError>> {
        Box::pin(async move {
            let cluster = &self.0.cluster;
            let attempt = || {
                let job = Arc::clone(&job);
                self.run_job(lane, (cluster.image(), caller), Box::new(move |reader| job(reader)))
            };
            match attempt().await {
                Err(error) if error.may_be_outdated() && !cluster.is_alone() => self.catch_up().await?,
                outcome => return outcome,
            }
            attempt().await
        })
    }

    /// Answers a question of a caller, on a thread that may block. If something is not found, `question` is asked again after this node has
    /// caught up with the controller.
    ///
    /// # Errors
    /// Fails like `question`, or with [`RegistryError::Unavailable`] if something is not found and there is no controller.
    pub async fn read<T: Send + 'static>(
        &self,
        caller: &Caller,
        question: impl Fn(&Reader<'_>) -> Result<T, RegistryError> + Send + Sync + 'static,
    ) -> Result<T, RegistryError> {
        self.run_current(Lane::Reads, caller, question).await
    }

    /// Returns the version of the request's subject that has its schema.
    ///
    /// # Errors
    /// Fails like [`Self::read`], or if the schema is invalid.
    pub fn look_up<'a>(
        &'a self,
        caller: &'a Caller,
        request: Registration,
        deleted: Deleted,
    ) -> BoxFuture<'a, Result<Version, RegistryError>> {
        Box::pin(self.run_current(Lane::Checks, caller, move |reader| reader.look_up(&request, deleted).cloned()))
    }

    /// Compares the schema of a request with one version of its subject (−1 is the latest), or else with those that its level demands.
    ///
    /// # Errors
    /// Fails like [`Self::look_up`].
    pub fn check<'a>(
        &'a self,
        caller: &'a Caller,
        request: Registration,
        version: Option<i32>,
    ) -> BoxFuture<'a, Result<Option<Conflict>, RegistryError>> {
        Box::pin(self.run_current(Lane::Checks, caller, move |reader| reader.check(&request, version)))
    }
}

fn downcast<T: 'static>(answer: AnyAnswer) -> Result<T, RegistryError> {
    answer.downcast().map(|answer| *answer).map_err(|_| job_failed())
}

fn job_failed() -> RegistryError {
    RegistryError::Unavailable("the node shuts down, or has failed at this schema".into())
}
