//! Decides when the controller checks the objects of the newest restore point, and which findings count.
//!
//! ```text
//! an audit, or a reader on any node ──▶ suspect ──▶ the controller reads it again ──▶ damaged ──▶ all nodes
//! ```
//!
//! The leader of a partition then writes its parts again, and the next point the other objects. An object is damaged until it is
//! intact again, or the newest point no longer needs it.
//!
//! An audit has its own listing. An idle cluster makes no sweeps, and a sweep fails if its oldest point is damaged.

use super::ledger::Ledger;
use super::messages::{ANSWER_TIME, Request};
use super::{Obstacle, Points, ROLE_CHECK};
use crate::damage::{Audit, DamagedRecords, objects_of};
use crate::expiry::sweep_interval;
use millrace_bucket::keys::Key;
use millrace_bucket::{Point, PointRef};
use millrace_model::{IntoOrdered as _, ProblemSubject};
use millrace_problems::Repaired;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest time between two audits.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
/// The longest time between the start of a node and its first audit.
const FIRST_PAUSE: Duration = Duration::from_secs(300);

impl Points {
    /// Audits the bucket as the controller, or else hands the suspects of this node to the controller. Never returns.
    pub(super) async fn keep_auditing(&self) {
        let status = &self.context.status;
        let interval = self.context.options.interval;
        let period = sweep_interval(self.context.options.keep).min(LONGEST_PAUSE).max(interval.saturating_mul(2));
        let mut audited = Instant::now();
        let mut pause = period.min(FIRST_PAUSE);
        let mut confirmed = Instant::now();
        let mut last_news = Instant::now();
        loop {
            sleep(interval.min(ROLE_CHECK)).await;
            if !self.is_controller() {
                self.hand_over_suspects().await;
                continue;
            }
            if audited.elapsed() >= pause {
                pause = match self.audit().await {
                    Ok(()) => period,
                    Err(_) => period.min(FIRST_PAUSE),
                };
                audited = Instant::now();
            }
            if !status.suspects().is_empty() {
                last_news = Instant::now();
            }
            // Damage that lasts is read again ever more rarely.
            let is_due = confirmed.elapsed() >= (last_news.elapsed() / 4).min(period).max(interval.min(ROLE_CHECK));
            if is_due && !(status.suspects().is_empty() && status.damaged().is_empty()) {
                if let Err(Obstacle { reason, .. }) = self.confirm_damage().await {
                    tracing::debug!(%reason, "objects that seem to be damaged were not checked");
                }
                confirmed = Instant::now();
            }
        }
    }

    async fn hand_over_suspects(&self) {
        let cluster = &self.context.cluster;
        let objects = self.context.status.suspects();
        if objects.is_empty() {
            return;
        }
        let request = Request::Suspect { objects: objects.clone() };
        let Some(controller) = cluster.live_controller() else { return };
        let answer = self.ask(controller, &request, ANSWER_TIME).await;
        if answer.is_ok() {
            self.context.status.clear_suspects(&objects);
        }
    }

    /// Returns the newest point and the number of the oldest one, if the bucket still has the head that this node has written.
    async fn checked_point(&self) -> Result<(PointRef, Arc<Point>, u64), Obstacle> {
        let mut attempts = self.attempts.lock().await;
        let no_point = || Obstacle::from("there is no restore point".to_owned());
        let ledger = attempts.ledger.as_mut().ok_or_else(no_point)?;
        ledger.check_head(&self.context).await?;
        let (reference, point) = ledger.newest().ok_or_else(no_point)?;
        Ok((reference, point, ledger.head().points.first().map_or(0, |oldest| oldest.number)))
    }

    /// Looks for damage. What it finds is only suspected, because a sweep can delete objects during a long audit.
    pub(super) async fn audit(&self) -> Result<(), Obstacle> {
        let (reference, point, _) = self.checked_point().await?;
        let mut audit = Audit::begin(&self.context, &reference, &point, None).await?;
        audit.compare_with_listing().await?;
        audit.read_sample().await?;
        audit.finish().into_iter().for_each(|damage| self.context.status.suspect(damage));
        Ok(())
    }

    /// Reads the suspected and the damaged objects that the newest point needs. Those that fail are the damaged ones from now on.
    pub(super) async fn confirm_damage(&self) -> Result<(), Obstacle> {
        let status = &self.context.status;
        let suspects = status.suspects();
        let known = status.damaged();
        let keys = suspects.iter().chain(&known).map(|damage| damage.key.clone()).into_set();
        let mut partitions = BTreeSet::new();
        for key in &keys {
            if let Some(Key::Part(at, _)) = Key::parse(key) {
                partitions.insert(at);
            }
        }
        let (reference, point, _) = self.checked_point().await?;
        let mut audit = Audit::begin(&self.context, &reference, &point, Some(&partitions)).await?;
        for key in &keys {
            audit.verify(key).await?;
        }
        let mut damaged = audit.finish();
        let (newest, point, oldest) = self.checked_point().await?;
        // A sweep may have deleted the objects of an expired point. Those that a newer point has replaced no longer matter.
        let needed = objects_of(&newest, &point);
        let still_has = |DamagedRecords { at, end, .. }: DamagedRecords| {
            point.partition(at).is_some_and(|it| it.archive.manifest.is_some() && it.start < end)
        };
        damaged.retain(|damage| match damage.records {
            Some(records) => still_has(records),
            None => needed.contains_key(&damage.key),
        });
        if oldest > reference.number && damaged.iter().any(|damage| damage.records.is_some()) {
            return Err("the restore point has expired during its check".to_owned().into());
        }
        for damage in damaged.iter().filter(|damage| !known.iter().any(|it| it.key == damage.key)) {
            tracing::error!(reason = %damage.reason, "the newest restore point needs a damaged object");
        }
        status.set_damaged(damaged);
        status.clear_suspects(&suspects);
        self.attempted.notify_one();
        Ok(())
    }

    /// Reports the damaged objects that the newest point has replaced. Those of parts are reported by their leaders.
    pub(super) fn report_replaced(&self, ledger: &Ledger) {
        let mut damaged = self.context.status.damaged();
        let Some((reference, point)) = ledger.newest().filter(|_| !damaged.is_empty()) else { return };
        let needed = objects_of(&reference, &point);
        for damage in damaged.extract_if(.., |it| it.records.is_none() && !needed.contains_key(&it.key)) {
            let cause = format!("restore point {} has a new copy of an object: {}", reference.number, damage.reason);
            self.context.cluster.problems().report_repair(Repaired::Object, ProblemSubject::Bucket, cause);
        }
        self.context.status.set_damaged(damaged);
    }
}
