//! Wakes the tasks that an event concerns, and no others. So an idle task needs no timer, and a change of the metadata
//! costs the same beside any number of unrelated chains.
//!
//! An event only says "look again". Its receiver subscribes first, and then reads what it waits for.

mod concerned;

use millrace_cluster::ClusterHandle;
use millrace_metadata::Image;
use millrace_model::{Clock, Timestamp, TopicId, lock, millis};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// How often the clocks are compared with the timers.
const CLOCK_CHECK: Duration = Duration::from_millis(200);
/// The milliseconds that a clock may gain on the timers before that counts as a step.
const CLOCK_STEP_MS: i64 = 100;

/// The node has stood still if it has missed the comparisons for this long.
const STALL: Duration = Duration::from_secs(2);

/// What a task can wait for, besides the records of its partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// The metadata has changed for the chain of a topic that ends with this step, or for a chain before or after it.
    Lineage(TopicId, String),
    /// A task of this step has committed on this node.
    Commit(TopicId, String),
    /// The topic with this name has been created or has changed.
    Topic(String),
}

/// The events of one node.
#[derive(derive_more::Debug)]
#[debug("Events")]
pub(crate) struct Events {
    cluster: ClusterHandle,
    /// The metadata up to which the events have been sent.
    announced: Mutex<Arc<Image>>,
    channels: Mutex<Channels>,
    clock_watch: Mutex<Weak<JoinSet<()>>>,
    pulse: Mutex<Pulse>,
    /// When the first task has continued after the start of the node, by the monotonic clock.
    restarted: OnceLock<Timestamp>,
}

/// Shows whether the node has stood still, as it does in a suspended virtual machine.
struct Pulse {
    last_beat: Instant,
    /// The end of the last stall, by the monotonic clock.
    last_stall: Option<Timestamp>,
}

/// The events for which somebody has subscribed. A channel stays open while it has a receiver.
#[derive(Default)]
struct Channels {
    senders: BTreeMap<Event, watch::Sender<()>>,
    /// The number of channels after those without receivers were last removed.
    kept: usize,
}

impl Channels {
    fn subscribe(&mut self, event: Event) -> watch::Receiver<()> {
        if self.senders.len() > 2 * self.kept {
            self.senders.retain(|_, sender| !sender.is_closed());
            self.kept = self.senders.len();
        }
        self.senders.entry(event).or_default().subscribe()
    }
}

impl Events {
    pub fn new(cluster: ClusterHandle) -> Arc<Self> {
        let announced = Mutex::new(cluster.image());
        Arc::new(Self {
            cluster,
            announced,
            channels: Mutex::default(),
            clock_watch: Mutex::default(),
            pulse: Mutex::new(Pulse { last_beat: Instant::now(), last_stall: None }),
            restarted: OnceLock::new(),
        })
    }

    /// Sends the events of each change of the metadata, until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut images = self.cluster.watch();
        loop {
            self.catch_up();
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    /// Sends the events of the metadata that are due, and returns the image up to which all have been sent.
    pub fn catch_up(&self) -> Arc<Image> {
        let mut announced = lock(&self.announced);
        let image = self.cluster.image();
        if !Arc::ptr_eq(&announced, &image) {
            concerned::between(&announced, &image).iter().for_each(|event| self.send(event));
            *announced = Arc::clone(&image);
        }
        image
    }

    /// Returns a receiver that changes with each later event of this kind.
    pub fn subscribe(&self, event: Event) -> watch::Receiver<()> {
        lock(&self.channels).subscribe(event)
    }

    pub fn send(&self, event: &Event) {
        if let Some(sender) = lock(&self.channels).senders.get(event) {
            sender.send_replace(());
        }
    }

    /// Sends all events after each step of the clock, such as that of a sandbox, while a result of this exists. The
    /// timers do not move with such a step, so those that were set by the clock would be late.
    pub fn watch_clock(self: &Arc<Self>, clock: &Arc<dyn Clock>) -> Arc<JoinSet<()>> {
        let mut known = lock(&self.clock_watch);
        if let Some(running) = known.upgrade() {
            return running;
        }
        lock(&self.pulse).last_beat = Instant::now();
        let events = Arc::clone(self);
        let mut steps = ClockSteps::new(Arc::clone(clock));
        let mut running = JoinSet::new();
        running.spawn(async move {
            loop {
                sleep(CLOCK_CHECK).await;
                events.last_stall(&*steps.clock);
                if steps.has_stepped() {
                    lock(&events.channels).senders.values().for_each(|sender| sender.send_replace(()));
                }
            }
        });
        let running = Arc::new(running);
        *known = Arc::downgrade(&running);
        running
    }

    /// Returns when the node has last gone on after it stood still. It notices that only while it [watches its clock](Self::watch_clock).
    pub fn last_stall(&self, clock: &dyn Clock) -> Option<Timestamp> {
        let is_watching = lock(&self.clock_watch).strong_count() > 0;
        let mut pulse = lock(&self.pulse);
        if is_watching && pulse.last_beat.elapsed() >= STALL {
            pulse.last_stall = Some(clock.monotonic());
        }
        pulse.last_beat = Instant::now();
        pulse.last_stall
    }

    /// Returns when the node has come back, if it has started after the command with this index.
    pub fn restart_after(&self, index: u64, clock: &dyn Clock) -> Option<Timestamp> {
        let registered = self.cluster.image().broker(self.cluster.node_id())?.epoch;
        (index < registered).then(|| *self.restarted.get_or_init(|| clock.monotonic()))
    }
}

/// Notices when the wall clock or the monotonic one has gained on the timers.
struct ClockSteps {
    clock: Arc<dyn Clock>,
    began: Instant,
    /// The least that each has been ahead of the timers since the last step.
    least_leads: [i64; 2],
}

impl ClockSteps {
    fn new(clock: Arc<dyn Clock>) -> Self {
        let least_leads = [clock.earliest().get(), clock.monotonic().get()];
        Self { clock, began: Instant::now(), least_leads }
    }

    fn has_stepped(&mut self) -> bool {
        let elapsed = millis(self.began.elapsed());
        let leads = [self.clock.earliest(), self.clock.monotonic()].map(|time| time.get().saturating_sub(elapsed));
        let mut has_stepped = false;
        for (least, lead) in self.least_leads.iter_mut().zip(leads) {
            let is_step = lead.saturating_sub(*least) > CLOCK_STEP_MS;
            *least = if is_step { lead } else { lead.min(*least) };
            has_stepped |= is_step;
        }
        has_stepped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::Timestamp;
    use std::sync::atomic::{AtomicI64, Ordering};

    #[derive(Debug, Default)]
    struct HandClock(AtomicI64);

    impl Clock for HandClock {
        fn now(&self) -> Timestamp {
            Timestamp::new(self.0.load(Ordering::Relaxed))
        }

        fn monotonic_ns(&self) -> u64 {
            0
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_clock_that_gains_on_the_timers_has_stepped() {
        let clock = Arc::new(HandClock::default());
        let mut steps = ClockSteps::new(Arc::<HandClock>::clone(&clock));
        let mut found = Vec::new();
        for milliseconds in [1000, 0, 5000, 1000, 1060, 1060, 1000] {
            tokio::time::advance(Duration::from_secs(1)).await;
            clock.0.fetch_add(milliseconds, Ordering::Relaxed);
            found.push(steps.has_stepped());
        }
        assert_eq!(found, [false, false, true, false, false, true, false]);
    }

    #[test]
    fn the_channels_of_tasks_that_have_ended_are_removed() {
        let mut channels = Channels::default();
        let remaining = channels.subscribe(Event::Topic("remaining".to_owned()));
        for number in 0..1000 {
            drop(channels.subscribe(Event::Topic(number.to_string())));
        }
        assert!(channels.senders.len() <= 3, "{} channels are left", channels.senders.len());
        assert!(remaining.has_changed().is_ok());
    }
}
