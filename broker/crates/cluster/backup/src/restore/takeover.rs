//! Takes a bucket over from the cluster that owns it.
//!
//! The first write of the head only changes its owner, so it is quick enough to win against a cluster that still makes restore
//! points. The second repeats the chosen point under the new incarnation, which keeps its objects from being deleted.

use super::{Backup, FoundHead, LoadedPoint, PointChoice, RestoreError, unless_outage};
use futures::future::BoxFuture;
use millrace_bucket::{Head, Point, PointRef, Version, section};
use millrace_model::{Random, Timestamp, duration_of};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the owner may change the head between a read and the write that would replace it.
const ATTEMPTS: usize = 50;
/// The longest time for which the head is watched before a take-over. It exceeds the default interval of the points.
const LONGEST_WATCH: Duration = Duration::from_secs(6);
/// The time between two looks at the head.
const LOOK: Duration = Duration::from_millis(100);
/// A cluster whose newest restore point is older than this and than two intervals shows no sign of life.
const RECENT: Duration = Duration::from_secs(60);

/// A sign that the owner of a bucket still runs. An idle cluster gives none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerActivity {
    /// It has just changed the head.
    Writes,
    /// Its newest restore point has only this age.
    Recent(Duration),
}

impl Backup {
    /// Looks whether the owner still writes. `head` was read before, and `interval` is the time between two points. It
    /// waits only while the next point would be due, and at most six seconds.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn owner_activity<'a>(
        &'a self,
        head: &'a Head,
        interval: Duration,
        now: Timestamp,
    ) -> BoxFuture<'a, Result<Option<OwnerActivity>, RestoreError>> {
        Box::pin(async move {
            let Some(newest) = head.points.last() else { return Ok(None) };
            let age = duration_of(now.since(newest.time));
            let deadline = Instant::now() + interval.saturating_mul(3).saturating_sub(age).min(LONGEST_WATCH);
            loop {
                let stored = unless_outage(Head::load(&self.bucket).await)?.ok().flatten();
                if stored.is_some_and(|(stored, _)| stored.random != head.random) {
                    return Ok(Some(OwnerActivity::Writes));
                }
                if Instant::now() >= deadline {
                    return Ok((age < RECENT.max(interval.saturating_mul(2))).then_some(OwnerActivity::Recent(age)));
                }
                sleep(LOOK).await;
            }
        })
    }

    /// Makes a new cluster the owner of the bucket, whose former owner can then neither add a restore point nor delete what one
    /// needs. Returns the incarnation of the new cluster and the chosen point. All restore points remain, so this can be repeated.
    ///
    /// # Errors
    /// Fails if there is no such point, if it cannot be read, or if the head cannot be written.
    pub fn take_over<'a>(
        &'a self,
        choice: PointChoice,
        cluster_id: &'a str,
        random: &'a dyn Random,
    ) -> BoxFuture<'a, Result<(u64, LoadedPoint), RestoreError>> {
        Box::pin(async move {
            let (head, version) = self.fence(choice, cluster_id, random).await?;
            let chosen = self.load_intact(&head, choice).await?;
            let number = head.points.last().map_or(0, |last| last.number) + 1;
            let first =
                PointRef { number, random: random.u64(), incarnation: head.incarnation, ..chosen.reference.clone() };
            let key = first.key();
            let repeated = Point { origin: Some(head.origin_of(&first).into()), ..chosen.point.clone() };
            let bytes = section::encode(&repeated).map_err(|reason| self.bucket.damaged(&key, reason))?;
            self.bucket.create(&key, vec![bytes.clone()]).await?;
            let head = Head { random: random.u64(), ..head.with_point(first, &chosen.point) };
            match head.store(&self.bucket, Some(version.clone())).await {
                Ok(_) => Ok((head.incarnation, chosen)),
                Err(error) if error.is_conflict() => Err(RestoreError::Contended(self.bucket.url().to_owned())),
                Err(error) => Err(error.into()),
            }
        })
    }

    async fn fence(
        &self,
        choice: PointChoice,
        cluster_id: &str,
        random: &dyn Random,
    ) -> Result<(Head, Version), RestoreError> {
        for attempt in 0..ATTEMPTS {
            // After a conflict the head is fresh, and a listing would only give its writer time for the next one.
            let found = if attempt == 0 { self.find_head().await } else { self.read_or_rebuild_head().await };
            let FoundHead { head: old, version, .. } = found?;
            choice.select(&old.points, self.bucket.url())?;
            let (cluster_id, incarnation) = (cluster_id.to_owned(), old.incarnation + 1);
            let head = Head { cluster_id, incarnation, random: random.u64(), ..old };
            let stored = head.store(&self.bucket, version).await;
            match stored {
                Ok(version) => return Ok((head, version)),
                Err(error) if error.is_conflict() => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(RestoreError::Contended(self.bucket.url().to_owned()))
    }
}
