//! Proposes the changes of archives. Those that arrive while a command is under way share the next one.

use super::job::JobError;
use crate::Context;
use millrace_metadata::{ArchiveChange, BucketChange, Command, Response};
use tokio::sync::{mpsc, oneshot};

/// The most changes in one command.
const BATCH: usize = 1000;

type Proposal = (ArchiveChange, oneshot::Sender<Result<(), JobError>>);

/// The queue of changes. Each job waits for its change, so the jobs bound its length.
#[derive(Debug)]
pub(super) struct Commands(mpsc::UnboundedSender<Proposal>);

impl Commands {
    /// Returns the queue, and the future that proposes its changes.
    pub(super) fn new(context: Context) -> (Self, impl Future<Output = ()> + Send) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), propose_all(context, receiver))
    }

    /// Proposes a change. Unless their disks block, the partitions have the resulting image when this returns.
    pub(super) async fn propose(&self, change: ArchiveChange) -> Result<(), JobError> {
        let (sender, verdict) = oneshot::channel();
        drop(self.0.send((change, sender)));
        verdict.await.unwrap_or_else(|_| Err(JobError::Unanswered("the command has no result for it".to_owned())))
    }
}

async fn propose_all(context: Context, mut queue: mpsc::UnboundedReceiver<Proposal>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, BATCH).await > 0 {
        let (changes, senders): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
        let verdicts = match context.cluster.propose(Command::Bucket(BucketChange::Archives(changes))).await {
            Ok(Response::Archived(results)) => Vec::from_iter(results.into_iter().map(|result| match result {
                Ok(_) => Ok(()),
                Err(error) => Err(JobError::Refused(error.to_string())),
            })),
            Ok(_) => Vec::new(),
            Err(error) => vec![Err(JobError::Unanswered(error.to_string())); senders.len()],
        };
        let index = context.cluster.image().index();
        context.partitions.nearly_in_line_with(index).await;
        for (sender, verdict) in senders.into_iter().zip(verdicts) {
            drop(sender.send(verdict));
        }
    }
}
