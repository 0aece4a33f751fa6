//! Gets a restore point ahead of its time, because topics are about to be deleted.

use super::Points;
use super::messages::Request;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout_at};

/// The limit of one request. An attempt that has begun is not interrupted when its caller stops waiting.
const ATTEMPT_TIME: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Why there is no restore point on demand.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum NoPoint {
    #[error("the requests to the bucket fail")]
    BucketFails,
    #[error("this node knows no controller")]
    NoController,
    #[error("the controller has not made a restore point within {0:?}")]
    TimedOut(Duration),
    /// The controller has sent this text, or it says why the controller has not answered.
    #[error("{0}")]
    Controller(String),
}

impl Points {
    /// Returns when a restore point has all that is committed now.
    ///
    /// # Errors
    /// Fails if there is none within the limit, or at once if the store has been failing for that long.
    pub fn make_now(self: Arc<Self>, limit: Duration) -> BoxFuture<'static, Result<(), NoPoint>> {
        Box::pin(async move {
            if self.context.bucket.failures().iter().any(|failure| failure.last - failure.since >= limit) {
                return Err(NoPoint::BucketFails);
            }
            let deadline = Instant::now() + limit;
            let asking = tokio::spawn(async move { self.demand_until(deadline).await });
            match timeout_at(deadline, asking).await {
                Ok(Ok(outcome)) => outcome,
                _ => Err(NoPoint::TimedOut(limit)),
            }
        })
    }

    async fn demand_until(&self, deadline: Instant) -> Result<(), NoPoint> {
        loop {
            let outcome = match self.context.cluster.live_controller() {
                Some(controller) => {
                    self.ask(controller, &Request::Finish, ATTEMPT_TIME).await.map(drop).map_err(NoPoint::Controller)
                }
                None => Err(NoPoint::NoController),
            };
            if outcome.is_ok() || Instant::now() + RETRY_PAUSE >= deadline {
                return outcome;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
