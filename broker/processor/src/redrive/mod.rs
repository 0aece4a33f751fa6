//! Gives dead letters back to the plugin or connector that has failed on them, and to nobody else.
//!
//! ```text
//! dead-letter topic ─survey─▶ verdicts ─send─┬─▶ the topic: records that were never stored (stage produce, sources) ─┐
//!                                            ├─▶ the inbox of a plugin at the stage follow, or of a sink             ├─ one transaction
//!                                            └─▶ progress: the offsets of the group millrace-redrive/TOPIC ──────────┘
//! ```
//!
//! Invariants:
//! - Letters are sent in the transaction that moves the progress over them, and a redrive fences the one before it. So none is sent twice.
//! - A record that a producer has sent is published only if its batch was stored and its transaction was committed (`batches`).
//! - The progress passes only letters that were sent, or that are counted under a reason.

mod batches;
pub(super) mod inbox;
pub(super) mod judge;
pub(super) mod letter;
mod send;
mod survey;
mod unmarked;

pub use millrace_api::{RedriveReport, RedriveRequest, RedriveStop};

use super::error::FollowError;
use super::{Parts, Processor};
use millrace_client::{Producer, Retry};
use millrace_metadata::{Command, Topic, redrive_group};
use std::sync::Arc;
use std::time::Duration;
use survey::Survey;
use tokio::time::{Instant, sleep};

/// How long requests are repeated while leaders or coordinators change, and the pause before each attempt.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(15), Duration::from_millis(50));

impl Processor {
    /// Sends the letters of a dead-letter topic back, or only counts them. It continues if the future is dropped, so no transaction stays open.
    ///
    /// # Errors
    /// Returns the reason if a leader or a coordinator does not answer. Another redrive then continues where this one has ended.
    pub async fn redrive(&self, topic: Arc<Topic>, request: RedriveRequest) -> Result<RedriveReport, String> {
        let (parts, turn) = (Arc::clone(&self.parts), Arc::clone(&self.redriving));
        let work = async move {
            if request.dry_run {
                return patiently(|| Survey::take(&parts, &topic, &request)).await.map(|survey| survey.forecast());
            }
            let _turn = turn.lock().await;
            redrive(&parts, &topic, &request).await
        };
        tokio::spawn(work).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

async fn redrive(parts: &Arc<Parts>, topic: &Topic, request: &RedriveRequest) -> Result<RedriveReport, FollowError> {
    let (id, mut report, mut deadline) = (redrive_group(&topic.name), RedriveReport::default(), None);
    let outcome = loop {
        let attempt = async {
            let producer = Producer::transactional(&parts.client, &id).await?;
            let survey = Survey::take(parts, topic, request).await?;
            send::all(parts, topic, producer, &survey, &mut report).await
        };
        match attempt.await {
            Err(_) if Instant::now() < *deadline.get_or_insert_with(|| Instant::now() + PATIENCE.0) => {
                sleep(PATIENCE.1).await;
            }
            outcome => break outcome,
        }
    };
    // A new epoch aborts an open transaction, and is granted only when the markers of the last one are written.
    drop(patiently(|| Producer::transactional(&parts.client, &id)).await);
    // New metadata makes tasks look into their inboxes at once.
    drop(parts.cluster.propose(Command::BARRIER).await);
    let sent = report.records;
    outcome
        .map(|()| report)
        .map_err(|error| FollowError::new(format!("{error} ({sent} records were sent back before)")))
}

/// Repeats a request until it succeeds or [`PATIENCE`] is over.
pub(super) async fn patiently<T, E, F: Future<Output = Result<T, E>>>(request: impl Fn() -> F) -> Result<T, E> {
    Retry::within(PATIENCE.0).run(request).await
}
