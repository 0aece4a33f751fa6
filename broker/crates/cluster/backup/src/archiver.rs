//! Keeps the archives of the partitions that this node leads.
//!
//! One task looks at partitions, and runs the jobs that are due for them. A look uses neither the lock of a log, nor
//! the disk, nor the bucket. A partition gets one when its metadata has changed or a job has ended, and in turn with the
//! others while it is in use or something of it gets old. An idle one gets a look only as often as retention is checked,
//! and logs that are not open stay closed.
//!
//! `backup/archiver/plan.rs` decides what is due, and `backup/archiver/tracker.rs` remembers what that depends on.

mod catch_up;
mod commands;
mod job;
mod plan;
mod repair;
mod schedule;
#[cfg(test)]
mod tests;
mod tracker;
mod trim;
mod upload;

use crate::{Backlog, Context};
use commands::Commands;
use futures::future::{BoxFuture, join};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use job::{Job, Shared};
use millrace_metadata::{Change, Delta, Image};
use millrace_model::{LeaderEpoch, TopicPartition, millis};
use millrace_partition::PartitionHandle;
use schedule::{Schedule, Urgency};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tracker::{Report, Tracker};

/// The shortest time for which a partition that was used is among the active ones.
const ACTIVE_TIME: Duration = Duration::from_secs(1);
/// The time between two ticks. It is below [`ACTIVE_TIME`], so that they notice each use.
const TICK: Duration = Duration::from_millis(900);
/// The longest time between two rounds over all partitions.
const LONGEST_ROUND: Duration = Duration::from_secs(300);
/// The number of looks after which other tasks get the thread.
const LOOKS_AT_ONCE: usize = 100;

/// Writes the parts of the partitions that this node leads, trims their archives, and lets their logs catch up with
/// them. Never returns.
pub async fn archive(context: Context) {
    let (commands, proposer) = Commands::new(context.clone());
    let mut images = context.cluster.watch();
    let image = Arc::clone(&images.borrow_and_update());
    let archiver = Archiver {
        retention_interval: context.partitions.keys().retention_check_interval(),
        image,
        shared: Arc::new(Shared::new(context, commands)),
        trackers: BTreeMap::new(),
        backlogs: BTreeMap::new(),
        schedule: Schedule::default(),
        last_tick: Instant::now(),
        next_round: Instant::now(),
        jobs: FuturesUnordered::new(),
    };
    join(proposer, archiver.run(images)).await;
}

struct Archiver {
    shared: Arc<Shared>,
    /// `log.retention.check.interval.ms`.
    retention_interval: Duration,
    /// The metadata that the partitions are known to have.
    image: Arc<Image>,
    trackers: BTreeMap<TopicPartition, Tracker>,
    /// The [`Tracker::backlog`] of the partitions that have one.
    backlogs: BTreeMap<TopicPartition, (u64, Instant)>,
    schedule: Schedule,
    last_tick: Instant,
    /// When all partitions get a turn.
    next_round: Instant,
    jobs: FuturesUnordered<BoxFuture<'static, (TopicPartition, LeaderEpoch, Report)>>,
}

impl Archiver {
    async fn run(mut self, images: watch::Receiver<Arc<Image>>) {
        let partitions = self.shared.context.partitions.clone();
        // Unlike a future in the loop, a stream loses no image when another branch is ready first.
        let images = stream::unfold((images, partitions), |(mut images, partitions)| async move {
            images.changed().await.ok()?;
            let image = Arc::clone(&images.borrow_and_update());
            partitions.nearly_in_line_with(image.index()).await;
            Some((image, (images, partitions)))
        });
        let mut images = images.fuse().boxed();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => self.tick().await,
                Some(image) = images.next() => {
                    let changed = self.follow(image);
                    self.look_at_all(changed, BTreeSet::new()).await;
                }
                Some((at, epoch, report)) = self.jobs.next() => self.finish(at, epoch, report),
            }
        }
    }

    async fn tick(&mut self) {
        self.schedule_used();
        let (mut due, rewrites) = (self.schedule.take_due(), self.shared.context.status.take_rewrites());
        due.extend(&rewrites);
        let status = &self.shared.context.status;
        let damaged = status.damaged().into_iter().chain(status.suspects());
        due.extend(damaged.filter_map(|damage| Some(damage.records?.at)));
        self.look_at_all(due, rewrites).await;
        self.show_backlog();
    }

    /// Schedules the partitions that were used since the last tick, or all of them if a round is due.
    fn schedule_used(&mut self) {
        let (partitions, now) = (&self.shared.context.partitions, Instant::now());
        let may_have_missed = now - std::mem::replace(&mut self.last_tick, now) >= ACTIVE_TIME;
        let handles = if may_have_missed || now >= self.next_round {
            self.next_round = now + self.retention_interval.min(LONGEST_ROUND);
            self.trackers.keys().for_each(|at| self.schedule.add(*at, Urgency::InTurn));
            partitions.select(PartitionHandle::is_leader)
        } else {
            partitions.active()
        };
        for at in handles.iter().filter(|it| it.is_leader()).map(PartitionHandle::id) {
            // A new leader may have to catch up, so it does not wait for a turn.
            self.schedule.add(at, if self.trackers.contains_key(&at) { Urgency::InTurn } else { Urgency::NextTick });
        }
    }

    async fn look_at_all(&mut self, due: BTreeSet<TopicPartition>, rewrites: BTreeSet<TopicPartition>) {
        for (number, at) in (1_usize..).zip(due) {
            self.look(at, rewrites.contains(&at));
            if number.is_multiple_of(LOOKS_AT_ONCE) {
                tokio::task::yield_now().await;
            }
        }
    }

    fn show_backlog(&self) {
        let Context { status, clock, .. } = &self.shared.context;
        let (mut backlog, mut oldest) = (Backlog::default(), None);
        for &(bytes, since) in self.backlogs.values() {
            (backlog.bytes, backlog.partitions) = (backlog.bytes + bytes, backlog.partitions + 1);
            oldest = Some(oldest.map_or(since, |oldest: Instant| oldest.min(since)));
        }
        let since = oldest.map(|since| clock.now().plus_ms(-millis(since.elapsed())));
        status.set_backlog(Backlog { since, ..backlog });
    }

    /// Takes the next image. Returns the partitions whose leader, configs or archive it has changed.
    fn follow(&mut self, image: Arc<Image>) -> BTreeSet<TopicPartition> {
        let before = std::mem::replace(&mut self.image, image);
        let mut changed = BTreeSet::new();
        if before.bucket() != self.image.bucket() {
            changed.extend(self.shared.context.partitions.all().iter().map(PartitionHandle::id));
        }
        for change in Delta::between(&before, &self.image).topics {
            let (Change::Added(topic) | Change::Removed(topic) | Change::Changed { after: topic, .. }) = &change;
            if change.before().is_some_and(|old| old.config != topic.config) {
                changed.extend(topic.numbered().map(|(partition, _)| topic.at(partition)));
            } else {
                changed.extend(change.partitions().map(|(partition, _)| topic.at(partition)));
            }
        }
        self.image.changed_archives(&before, |at| {
            changed.insert(at);
        });
        changed
    }

    fn finish(&mut self, at: TopicPartition, epoch: LeaderEpoch, report: Report) {
        if let Some(tracker) = self.trackers.get_mut(&at).filter(|tracker| tracker.epoch == epoch) {
            tracker.finish(report, &self.shared.context);
            self.look(at, false);
        }
    }

    /// Starts the jobs that are due for a partition.
    fn look(&mut self, at: TopicPartition, is_rewrite_requested: bool) {
        let context = &self.shared.context;
        let handle = context.partitions.replica(at).filter(|it| self.image.bucket().is_some() && !it.is_read_replica());
        let assigned = handle.map(|handle| (handle.assignment(), handle));
        let Some((assignment, handle)) = assigned.filter(|(assignment, _)| assignment.is_leader()) else {
            self.trackers.remove(&at);
            self.backlogs.remove(&at);
            context.status.set_stalled(at, false);
            return;
        };
        let epoch = assignment.leader_epoch;
        let (archive, incarnation) = (handle.archive(), self.image.owned_incarnation());
        let job = Job { shared: Arc::clone(&self.shared), handle, epoch, archive, incarnation };
        let tracker = self.trackers.entry(at).or_insert_with(|| Tracker::new(&job));
        if tracker.epoch != epoch {
            *tracker = Tracker::new(&job);
        }
        for work in tracker.look(&job, is_rewrite_requested, self.retention_interval) {
            self.jobs.push(work.run(job.clone()).map(move |report| (at, epoch, report)).boxed());
        }
        match tracker.backlog() {
            Some(backlog) => self.backlogs.insert(at, backlog),
            None => self.backlogs.remove(&at),
        };
        self.schedule.add(at, tracker.urgency());
    }
}
