//! Restore points. The controller makes one every `interval`, unless nothing has changed.
//!
//! ```text
//! controller                            each node that leads partitions
//! Prepare ────────────────────────────▶ is ready, and says whether its offsets have moved
//! Pause ──────────────────────────────▶ stops its high watermarks, and records them
//! takes its image when all have answered
//! Resume ─────────────────────────────▶ returns its cut, unless the pause has ended at its limit
//! confirms its term; compares the cuts with the image
//! Upload ─────────────────────────────▶ writes the records that are in no part as packs
//! writes components, image, point and head
//! ```
//!
//! If no pause has ended early, all of them overlap at the moment of the image. Whatever was committed by then is in the
//! point together with everything on which it depends, as after a simultaneous crash of all nodes. `tests/model` checks this.
//!
//! A partition that stays unready is left out of these steps, and the point repeats its last state (`backup/points/stale.rs`).
//!
//! Invariants:
//! - A node needs nobody to end its pause. A controller can fail, or be replaced, at any step.
//! - Each point follows the newest one in the head, so a former controller can add nothing to the points of the next.
//! - A sweep runs beside the points, and begins with a head that this node has just written.

mod audits;
mod claim;
mod cut;
mod demand;
mod ledger;
mod leftovers;
mod lost_head;
mod messages;
mod participant;
mod replica_records;
mod round;
mod stale;
#[cfg(test)]
mod tests;

pub use demand::NoPoint;
pub(crate) use replica_records::ask_for_records;

use crate::expiry::{Expiry, sweep_interval};
use crate::packer::Packer;
use crate::{Context, owner};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join, join5};
use ledger::Ledger;
use messages::{ANSWER_TIME, Answer, Request, Response};
use millrace_bucket::{BucketError, Head};
use millrace_cluster::{ChannelReporter, Reporter};
use millrace_metadata::BucketAccess;
use millrace_model::{BoxError, ContentHash, IntoOrdered as _, NodeId, lock};
use participant::Recording;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// The time after the first failed attempt. It doubles up to the interval.
const FIRST_RETRY: Duration = Duration::from_millis(200);
/// The intervals between two attempts while only an operator can remove the obstacle.
const LASTING_INTERVALS: u32 = 12;
/// The longest time until a node notices that it has become the controller.
const ROLE_CHECK: Duration = Duration::from_secs(1);
/// The time for which a node that shuts down waits for a last point.
const FINISH_TIME: Duration = Duration::from_secs(5);
/// The round trips between the nodes that a point can take, with the rest of the one before.
const POINT_ROUND_TRIPS: u32 = 16;

/// Provides the components of the plugins in the metadata.
pub trait Components: Send + Sync + fmt::Debug {
    /// Returns the bytes of a component, or `None` if it is built in. A node that lacks it must fetch it from another one.
    fn load(&self, hash: ContentHash) -> BoxFuture<'_, Result<Option<Bytes>, BoxError>>;
}

/// Why an attempt has made no restore point.
#[derive(Debug)]
struct Obstacle {
    reason: String,
    /// True if it does not end by itself.
    lasts: bool,
}

impl Obstacle {
    const fn lasting(reason: String) -> Self {
        Self { reason, lasts: true }
    }

    fn not_controller() -> Self {
        "the controller has lost the majority of the voters".to_owned().into()
    }
}

impl From<String> for Obstacle {
    fn from(reason: String) -> Self {
        Self { reason, lasts: false }
    }
}

impl From<BucketError> for Obstacle {
    fn from(error: BucketError) -> Self {
        error.to_string().into()
    }
}

/// What a controller keeps from one attempt to the next.
#[derive(Debug)]
struct Attempts {
    ledger: Option<Ledger>,
    /// The limit of the next pause.
    limit: Duration,
}

/// The sweeps of this node.
#[derive(Debug, Default)]
struct Sweeps {
    /// The head for the next one.
    next: Option<Head>,
    /// Set since then if one may have been left unfinished. It is repeated even if no more points expire.
    owed_since: Option<Instant>,
}

/// The part of a node that makes restore points, or helps the controller to make them.
#[derive(Debug)]
pub struct Points {
    context: Context,
    components: Arc<dyn Components>,
    packer: tokio::sync::Mutex<Packer>,
    recording: Mutex<Option<Recording>>,
    /// Locked during an attempt.
    attempts: tokio::sync::Mutex<Attempts>,
    attempted: Notify,
    /// When a controller last told this node about the points.
    announced: Mutex<Instant>,
    /// The head as this node has last known it as the controller.
    last_head: Mutex<Option<Head>>,
    sweeps: Mutex<Sweeps>,
    sweep_wanted: Notify,
}

impl Points {
    /// Creates it. From now on, the node writes to the bucket only after it has found its cluster's head there.
    pub fn new(context: Context, components: Arc<dyn Components>) -> Arc<Self> {
        context.status.allow_writes(None);
        Arc::new(Self {
            context,
            components,
            packer: tokio::sync::Mutex::default(),
            recording: Mutex::default(),
            attempts: tokio::sync::Mutex::new(Attempts { ledger: None, limit: round::SHORTEST_PAUSE }),
            attempted: Notify::new(),
            announced: Mutex::new(Instant::now()),
            last_head: Mutex::default(),
            sweeps: Mutex::default(),
            sweep_wanted: Notify::new(),
        })
    }

    /// Returns what answers the controller as long as this exists.
    pub fn reporter(self: &Arc<Self>) -> ChannelReporter {
        let reporter: Arc<dyn Reporter<Request, Answer>> = Arc::<Self>::clone(self);
        ChannelReporter::new(&reporter)
    }

    /// Claims the bucket, makes restore points and sweeps while this node is the controller. Never returns.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let points = self.keep_making_points();
            let sweeps = join(self.keep_sweeping(), self.keep_auditing().boxed());
            join5(points, self.keep_announcing(), sweeps, self.keep_confirming(), self.keep_reporting_failures()).await;
        })
    }

    /// Tries for a few seconds to get a restore point with all that is committed now. A node calls it when it shuts down,
    /// before it hands over its partitions.
    pub fn finish(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let cluster = &self.context.cluster;
            let is_down =
                self.context.bucket.failures().iter().any(|failure| failure.last - failure.since >= FINISH_TIME);
            let is_usable = cluster.image().owned_incarnation().is_some() && !is_down;
            if let Some(controller) = cluster.live_controller().filter(|_| is_usable)
                && let Err(reason) =
                    self.ask(controller, &Request::Finish, FINISH_TIME + cluster.round_trip() * POINT_ROUND_TRIPS).await
            {
                tracing::warn!(%reason, "no restore point was made before the shutdown");
            }
        })
    }

    fn is_controller(&self) -> bool {
        self.context.cluster.live_controller() == Some(self.context.cluster.node_id())
    }

    async fn make_last_point(&self) -> Answer {
        // A pause that was too short, or a head that has changed, needs another attempt.
        for _ in 0..2 {
            if self.attempt().await.is_ok() {
                return Ok(Response::Done);
            }
        }
        self.attempt().await.map(|()| Response::Done).map_err(|obstacle| obstacle.reason)
    }

    async fn keep_making_points(&self) {
        let (interval, mut retry) = (self.context.options.interval, FIRST_RETRY);
        loop {
            if !self.is_controller() {
                self.context.status.set_stale_partitions(Vec::new());
                self.check_announcements();
                sleep(interval.min(ROLE_CHECK)).await;
                continue;
            }
            let began = Instant::now();
            let (pause, next_retry) = match self.attempt().await {
                Ok(()) => (interval.saturating_sub(began.elapsed()), FIRST_RETRY),
                Err(obstacle) if obstacle.lasts => (interval.saturating_mul(LASTING_INTERVALS), FIRST_RETRY),
                Err(_) => (retry.min(interval), retry.saturating_mul(2)),
            };
            retry = next_retry;
            sleep(pause).await;
        }
    }

    /// Makes a restore point if anything has changed, and records the outcome in the status.
    async fn attempt(&self) -> Result<(), Obstacle> {
        let mut attempts = self.attempts.lock().await;
        let outcome = self.attempt_with(&mut attempts).await;
        let reason = outcome.as_ref().err().map(|obstacle| obstacle.reason.clone());
        if let Some(reason) = &reason {
            tracing::debug!(%reason, "no restore point was made");
        }
        self.context.status.set_point_obstacle(reason);
        self.attempted.notify_one();
        outcome
    }

    async fn attempt_with(&self, attempts: &mut Attempts) -> Result<(), Obstacle> {
        let (context, image) = (&self.context, self.context.cluster.image());
        if owner::is_source_of_copy(&context.bucket, &image) {
            return Ok(());
        }
        let ledger = match attempts.ledger.take() {
            Some(ledger) if ledger.is_valid(context.cluster.term(), &image) => ledger,
            former => {
                if let Some(former) = former {
                    *lock(&self.last_head) = Some(former.head().clone());
                }
                self.take_office().await?
            }
        };
        let ledger = attempts.ledger.insert(ledger);
        let made = self.make_point(ledger, &mut attempts.limit).await;
        match &made {
            Ok(last) => {
                context.status.set_last_point(Some(*last));
                context.status.set_stale_partitions(ledger.stale_partitions().to_vec());
                self.report_replaced(ledger);
            }
            // A takeover must be noticed although no head is written, because the new owner deletes this cluster's parts.
            Err(_) => drop(ledger.check_head(context).await),
        }
        if let Err(Obstacle { reason, .. }) = self.expire(ledger).await {
            tracing::debug!(%reason, "old restore points were not removed");
        }
        made.map(drop)
    }

    /// Reads the bucket, because another controller may have written to it.
    async fn take_office(&self) -> Result<Ledger, Obstacle> {
        let status = &self.context.status;
        let mut ledger = self.open_ledger().await?;
        self.inherit_point(&mut ledger).await?;
        // The status may know that the same point was current later.
        if ledger.last_point().map(|it| it.number) != status.last_point().map(|it| it.number) {
            status.set_last_point(ledger.last_point());
        }
        // The former controller may have owed one, and an interrupted claim leaves the object of its probe.
        self.owe_sweep();
        Ok(ledger)
    }

    fn owe_sweep(&self) {
        lock(&self.sweeps).owed_since.get_or_insert_with(Instant::now);
    }

    /// Removes the expired points from the head and begins a sweep, if one is due.
    async fn expire(&self, ledger: &mut Ledger) -> Result<(), Obstacle> {
        let (keep, clock) = (self.context.options.keep, &self.context.clock);
        let expiry = Expiry { keep, earliest: clock.earliest(), now: clock.now() };
        let is_owed = lock(&self.sweeps).owed_since.is_some_and(|since| since.elapsed() >= sweep_interval(keep));
        if ledger.has_point() && (is_owed || expiry.is_due(ledger.head())) {
            ledger.expire(&self.context, expiry).await?;
            *lock(&self.sweeps) = Sweeps { next: Some(ledger.head().clone()), owed_since: None };
            self.sweep_wanted.notify_one();
        }
        Ok(())
    }

    async fn keep_sweeping(&self) {
        loop {
            self.sweep_wanted.notified().await;
            let Some(head) = lock(&self.sweeps).next.take() else { continue };
            if let Err(error) = self.sweep_all(&head).await {
                tracing::warn!(%error, "objects that no restore point needs remain in the bucket until the next sweep");
                self.owe_sweep();
            }
        }
    }

    /// Tells the other nodes about the points after each attempt, and during long ones.
    async fn keep_announcing(&self) {
        let (cluster, status) = (&self.context.cluster, &self.context.status);
        loop {
            let _ = timeout(self.context.options.interval.saturating_mul(2), self.attempted.notified()).await;
            if !self.is_controller() {
                continue;
            }
            *lock(&self.announced) = Instant::now();
            let all: BTreeSet<NodeId> = cluster.image().brokers().map(|it| it.id()).chain(cluster.voters()).into_set();
            let others: Vec<NodeId> = all.into_iter().filter(|node| *node != cluster.node_id()).collect();
            let request = Request::Announce {
                last: status.last_point(),
                obstacle: status.point_obstacle(),
                damaged: status.damaged(),
            };
            // A node that misses it gets the next one.
            drop(self.ask_all(&others, (&request, ROLE_CHECK), Response::done).await);
        }
    }

    /// Records an obstacle if no controller looks after the restore points.
    fn check_announcements(&self) {
        let patience = self.context.options.interval.saturating_mul(4).saturating_add(ANSWER_TIME);
        if lock(&self.announced).elapsed() >= patience {
            self.context.status.set_point_obstacle(Some(match self.context.cluster.live_controller() {
                Some(node) => {
                    format!("node {node} is the controller, and makes none; its node file needs the [bucket] table")
                }
                None => "this node knows no controller".to_owned(),
            }));
        }
    }

    /// Lets this node write as soon as it has found the head of each incarnation, also if it leads no partition yet.
    async fn keep_confirming(&self) {
        let mut images = self.context.cluster.watch();
        loop {
            let known = self.context.cluster.image().bucket().cloned();
            let is_owner = known.as_ref().is_some_and(|bucket| bucket.access == BucketAccess::Owner);
            if is_owner && owner::confirm(&self.context).await.is_err() {
                sleep(self.context.options.interval).await;
                continue;
            }
            let is_closed = images.wait_for(|image| image.bucket() != known.as_ref()).await.is_err();
            if is_closed {
                return;
            }
        }
    }
}
