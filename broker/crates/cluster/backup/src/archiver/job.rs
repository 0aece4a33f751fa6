//! One piece of work for one partition, and what all of them share.
//!
//! A job belongs to one leadership and to one version of the archive. Nothing cancels it: it ends by itself when it
//! finds that either has changed, and the state machine refuses what it proposes too late.

use super::commands::Commands;
use crate::Context;
use millrace_bucket::{BucketError, Manifest, keys};
use millrace_metadata::{Archive, ArchiveChange, ArchiveStep};
use millrace_model::{LeaderEpoch, TopicPartition};
use millrace_partition::{PartitionHandle, Throttle};
use millrace_storage::{LogState, ReadError};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The most jobs of one kind that use the bucket at the same time.
const JOBS: usize = 16;
/// The most parts in memory that have more than one chunk.
const LARGE_PARTS: usize = 4;
/// The pause after the first failure of a request.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// The longest pause between two attempts at a request.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Why a job has not reached its end.
#[derive(Clone, Debug, Error)]
pub(crate) enum JobError {
    /// The next attempt begins from another state.
    #[error("the partition has changed meanwhile")]
    Overtaken,
    /// Other jobs have used the bucket for too long.
    #[error("other partitions wait for the bucket, too")]
    Busy,
    /// A request has failed.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// The log cannot be read or written, or is damaged.
    #[error("{0}")]
    Log(String),
    /// The state machine has refused the change.
    #[error("the controller refuses the change of the archive: {0}")]
    Refused(String),
    /// The change may have taken effect.
    #[error("{0}")]
    Unanswered(String),
}

impl From<ReadError> for JobError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::OutOfRange { .. } => Self::Overtaken,
            error => Self::Log(error.to_string()),
        }
    }
}

impl JobError {
    /// Returns what an operator should do. Returns `None` if the error passes by itself, or has a problem of its own.
    pub(crate) fn next_step(&self) -> Option<&'static str> {
        match self {
            Self::Overtaken | Self::Busy | Self::Unanswered(_) => None,
            Self::Bucket(error) if error.is_outage() => None,
            Self::Bucket(_) => Some(
                "Put the object back from a version or a copy of the bucket. If it is lost, give up its records with \
                 DeleteRecords, or delete the topic.",
            ),
            Self::Log(_) => Some(
                "Check the disk of this node, and let another replica lead the partition. If there is none, give up \
                 the damaged records with DeleteRecords.",
            ),
            Self::Refused(_) => Some("Let another replica lead the partition, or restart this node."),
        }
    }
}

/// The limits that the jobs of a node have together.
#[derive(Debug)]
pub(crate) struct SharedLimits {
    /// For jobs that write parts.
    pub(super) uploads: Semaphore,
    /// For their memory.
    pub(super) large_parts: Arc<Semaphore>,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub(super) quota: Throttle,
    /// For jobs that read manifests for a trim.
    pub(super) lookups: Semaphore,
    /// For leaders that catch up.
    pub(crate) downloads: Semaphore,
}

/// What the jobs of a node share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) context: Context,
    pub(crate) limits: SharedLimits,
    commands: Commands,
}

impl Shared {
    pub(super) fn new(context: Context, commands: Commands) -> Self {
        let limits = SharedLimits {
            uploads: Semaphore::new(JOBS),
            large_parts: Arc::new(Semaphore::new(LARGE_PARTS)),
            quota: Throttle::default(),
            lookups: Semaphore::new(JOBS),
            downloads: Semaphore::new(JOBS),
        };
        Self { context, limits, commands }
    }
}

/// A partition, and the state in which its work was decided.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) shared: Arc<Shared>,
    pub(crate) handle: PartitionHandle,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) archive: Archive,
    /// The incarnation, if the cluster owns the bucket.
    pub(crate) incarnation: Option<u64>,
}

impl Job {
    pub(crate) fn context(&self) -> &Context {
        &self.shared.context
    }

    pub(crate) fn at(&self) -> TopicPartition {
        self.handle.id()
    }

    /// Fails if the leadership, the parts of the archive or the owner of the bucket have changed.
    pub(crate) fn check(&self) -> Result<(), JobError> {
        let image = self.context().cluster.image();
        let is_current = image.partition(self.at()).is_some_and(|(_, it)| it.leader_epoch == self.epoch)
            && image.archive(self.at()).version == self.archive.version
            && image.owned_incarnation() == self.incarnation
            && self.handle.is_leader();
        if is_current { Ok(()) } else { Err(JobError::Overtaken) }
    }

    /// Repeats a request during an outage, for at most this time. The caller holds a permit meanwhile, so the number of
    /// partitions does not change the rate of requests to a store that is down.
    pub(crate) async fn persist<T, F>(&self, patience: Duration, request: impl Fn() -> F) -> Result<T, JobError>
    where
        F: Future<Output = Result<T, BucketError>>,
    {
        let (began, mut pause) = (Instant::now(), FIRST_PAUSE);
        loop {
            match request().await {
                Err(error) if error.is_outage() && began.elapsed() < patience => {}
                result => return result.map_err(JobError::Bucket),
            }
            tokio::time::sleep(shortened(pause, self.context().random.u64())).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
            self.check()?;
        }
    }

    /// Runs a step that blocks or takes long on another thread.
    pub(crate) async fn offload<T: Send + 'static, E: ToString + 'static>(
        &self,
        step: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, JobError> {
        let done = self.context().offload.call(move || step().map_err(|error| error.to_string())).await;
        done.unwrap_or_else(|| Err("a thread of the node has ended".to_owned())).map_err(JobError::Log)
    }

    /// Reads the manifest of the archive, and the state of the log at its end. Both are empty if it has no parts.
    pub(crate) async fn load_end(&self, patience: Duration) -> Result<(Manifest, LogState), JobError> {
        let (bucket, at) = (&self.context().bucket, self.at());
        let manifest = self.persist(patience, || Manifest::load(bucket, at, self.archive.manifest)).await?;
        let Some(last) = manifest.parts.last().copied() else { return Ok((manifest, LogState::default())) };
        let bytes = self.persist(patience, || last.load_state(bucket, at)).await?;
        let state = LogState::decode(&bytes).map_err(|reason| bucket.damaged(&keys::part(at, last.name), reason))?;
        Ok((manifest, state))
    }

    /// Changes the archive.
    pub(crate) async fn propose(&self, step: ArchiveStep) -> Result<(), JobError> {
        self.shared.commands.propose(ArchiveChange { at: self.at(), leader_epoch: self.epoch, step }).await
    }
}

/// Returns between a half and all of a time, so that equal times do not end together.
pub(super) fn shortened(time: Duration, random: u64) -> Duration {
    time.saturating_sub(time / 2048 * u32::try_from(random % 1024).unwrap_or(0))
}
