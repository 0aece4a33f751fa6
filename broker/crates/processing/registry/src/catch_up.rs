//! Lets a node wait until its image has all changes that were acknowledged anywhere.

use crate::RegistryError;
use millrace_cluster::{ClusterHandle, ProposeError};
use millrace_metadata::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

/// The time after which a barrier fails on a fast network. It is enough for the election of a controller.
const LIMIT: Duration = Duration::from_secs(4);
/// The least time between two barriers. Each is an entry in the metadata log, and clients can ask for unknown ids all the time.
const PAUSE: Duration = Duration::from_millis(10);

/// Proposes one barrier at a time. All who have waited since before it began share its result.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    begun: AtomicU64,
    last: Mutex<Option<Barrier>>,
}

#[derive(Clone, Copy, Debug)]
struct Barrier {
    number: u64,
    began: Instant,
    has_passed: bool,
}

impl CatchUp {
    pub(crate) async fn wait(&self, cluster: &ClusterHandle) -> Result<(), RegistryError> {
        let needed = self.begun.load(Ordering::SeqCst) + 1;
        let mut last = self.last.lock().await;
        if last.is_none_or(|barrier| barrier.number < needed) {
            if let Some(barrier) = *last {
                sleep_until(barrier.began + PAUSE).await;
            }
            let (number, began) = (self.begun.fetch_add(1, Ordering::SeqCst) + 1, Instant::now());
            let has_passed = timeout(cluster.stretch(LIMIT), pass(cluster)).await == Ok(true);
            *last = Some(Barrier { number, began, has_passed });
        }
        match last.is_some_and(|barrier| barrier.has_passed) {
            true => Ok(()),
            false => Err(RegistryError::Unavailable(
                "this node reaches no controller, so it may not know the newest schemas; try again".into(),
            )),
        }
    }
}

async fn pass(cluster: &ClusterHandle) -> bool {
    loop {
        match cluster.propose(Command::BARRIER).await {
            // The controller has failed, and the next one takes it.
            Err(ProposeError::Unknown { .. }) => tokio::time::sleep(PAUSE).await,
            outcome => return outcome.is_ok(),
        }
    }
}
