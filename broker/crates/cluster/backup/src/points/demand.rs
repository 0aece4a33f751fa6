//! Gets a restore point ahead of its time, because topics are about to be deleted.

use super::Points;
use super::messages::Request;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The limit of one request. An attempt that has begun is not interrupted when its caller stops waiting.
const ATTEMPT_TIME: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

impl Points {
    /// Returns when a restore point has all that is committed now.
    ///
    /// # Errors
    /// Fails with the reason if there is none within the limit, or at once if the store has been failing for that long.
    pub fn make_now(self: Arc<Self>, limit: Duration) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            if self.context.bucket.failures().iter().any(|failure| failure.last - failure.since >= limit) {
                return Err("the requests to the bucket fail".to_owned());
            }
            let deadline = Instant::now() + limit;
            let asking = tokio::spawn(async move { self.demand_until(deadline).await });
            match timeout_at(deadline, asking).await {
                Ok(Ok(outcome)) => outcome,
                _ => Err(format!("the controller has not made a restore point within {limit:?}")),
            }
        })
    }

    async fn demand_until(&self, deadline: Instant) -> Result<(), String> {
        loop {
            let outcome = match self.context.cluster.live_controller() {
                Some(controller) => self.ask(controller, &Request::Finish, ATTEMPT_TIME).await.map(drop),
                None => Err("this node knows no controller".to_owned()),
            };
            if outcome.is_ok() || Instant::now() + RETRY_PAUSE >= deadline {
                return outcome;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
