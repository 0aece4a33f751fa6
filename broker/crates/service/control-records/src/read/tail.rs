//! Watches the ends of a topic once, for all readers of a node that follow it.
//!
//! ```text
//! ask the leaders for the ends ─▶ wake the readers ─▶ pause ─▶ wait for a record, or for a change of the metadata ─▶ …
//! ```
//!
//! A tail works for the node, and passes on nothing but offsets. It never waits for a reader.

use super::leaders::Leaders;
use super::sequential::SharedReads;
use super::stream::pause;
use crate::RecordService;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use millrace_access::Caller;
use millrace_client::OffsetSpec;
use millrace_control::{ControlError, required};
use millrace_model::{NodeId, Offset, PartitionId, TopicId, lock};
use millrace_topic_io::TopicIo;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The longest wait for records. The readers are woken after it, because a right can end without a change of the metadata.
const QUIET: Duration = Duration::from_secs(3);
/// The shortest time between two rounds with records.
const ROUND: Duration = Duration::from_millis(10);
/// What each follower of the node adds to that time, so that all of them together take a bounded part of a processor.
const ROUND_PER_FOLLOWER: Duration = Duration::from_micros(700);
/// What each stream of the node adds. It fetches and decodes for itself.
const ROUND_PER_STREAM: Duration = Duration::from_millis(4);
/// What each partition of the topic adds.
const ROUND_PER_PARTITION: Duration = Duration::from_micros(200);
/// Maximum number of fetches that wait at other nodes. Each takes one of the connections that the node needs for all its work.
const REMOTE_WAITS: usize = 256;

/// The last stable offset of each partition of a topic, in their order.
pub(super) type Ends = Arc<[(PartitionId, Offset)]>;

/// The tails of a node.
#[derive(Debug)]
pub(crate) struct Tails {
    by_topic: Mutex<BTreeMap<TopicId, Weak<Tail>>>,
    remote_waits: Semaphore,
}

/// The task that watches a topic. It ends with the last subscription.
struct Tail {
    /// `None` while a leader does not answer. Each reader then asks for itself, and so gets the reason.
    ends: watch::Receiver<Option<Ends>>,
    reads: Arc<SharedReads>,
    _task: JoinSet<()>,
}

/// The use of a tail by one reader.
#[derive(Clone)]
pub(super) struct Subscription {
    tail: Arc<Tail>,
    ends: watch::Receiver<Option<Ends>>,
}

impl Tails {
    pub fn new() -> Self {
        Self { by_topic: Mutex::default(), remote_waits: Semaphore::new(REMOTE_WAITS) }
    }

    /// Frees the memory of all shared reads that no reader is using.
    pub(super) fn forget_reads(&self) {
        let tails: Vec<_> = lock(&self.by_topic).values().filter_map(Weak::upgrade).collect();
        for tail in tails {
            tail.reads.forget_older_than(Duration::ZERO);
        }
    }
}

impl Subscription {
    /// Subscribes to the topic that `leaders` read, or to the source of their view.
    pub fn new(service: &Arc<RecordService>, leaders: &Leaders) -> Result<Self, ControlError> {
        let io = required(&service.io)?;
        let topic = leaders.image.source(&leaders.topic).id;
        let mut tails = lock(&service.tails.by_topic);
        let tail = tails.get(&topic).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (publisher, ends) = watch::channel(None);
            let reads = Arc::<SharedReads>::default();
            let watcher = Watcher {
                service: Arc::clone(service),
                io: Arc::clone(io),
                topic,
                publisher,
                reads: Arc::clone(&reads),
            };
            let mut task = JoinSet::new();
            task.spawn(Box::pin(watcher.run()));
            let tail = Arc::new(Tail { ends, reads, _task: task });
            tails.retain(|_, other| other.strong_count() > 0);
            tails.insert(topic, Arc::downgrade(&tail));
            tail
        });
        // The tail's own receiver has seen no value, so the first wait of its clone ends as soon as there is one.
        Ok(Self { ends: tail.ends.clone(), tail })
    }

    /// Waits until there may be new records, or until the reader has to check its rights. Dropping the future loses nothing.
    pub async fn changed(&mut self) {
        if self.ends.changed().await.is_err() {
            // The node stops.
            pause(0).await;
        }
    }

    /// Returns the ends as the tail knows them.
    pub fn ends(&mut self) -> Option<Ends> {
        self.ends.borrow_and_update().clone()
    }

    pub fn reads(&self) -> &Arc<SharedReads> {
        &self.tail.reads
    }
}

struct Watcher {
    service: Arc<RecordService>,
    io: Arc<TopicIo>,
    topic: TopicId,
    publisher: watch::Sender<Option<Ends>>,
    reads: Arc<SharedReads>,
}

impl Watcher {
    async fn run(self) {
        let mut metadata = self.io.cluster.watch();
        // A fetch stays open while others return, because to drop it would close its connection.
        let mut waits = FuturesUnordered::new();
        let mut awaited_leaders = BTreeSet::new();
        let mut awaited_topic = None;
        let mut published_at = Instant::now();
        loop {
            let has_new_metadata = metadata.borrow_and_update().has_changed();
            let leaders = self.leaders();
            let ends = match &leaders {
                Some(leaders) => ends_of(leaders).await,
                None => None,
            };
            let has_moved = ends != *self.publisher.borrow();
            let has_news = has_moved || has_new_metadata;
            if has_news || ends.is_none() || published_at.elapsed() >= QUIET / 2 {
                self.reads.forget_old();
                self.publisher.send_replace(ends.clone());
                published_at = Instant::now();
            }
            let readers = &self.service.readers;
            let (Some(leaders), Some(ends)) = (leaders, ends) else {
                pause(readers.followers()).await;
                continue;
            };
            // No pause follows a round that only has the rights checked, or the first record after it would wait.
            if has_news {
                sleep(round_time(readers.followers(), readers.streams(), ends.len())).await;
            }

            // The open fetches may lack a new partition, or wait at a former leader.
            if awaited_topic.replace(Arc::clone(&leaders.topic)).is_some_and(|old| !Arc::ptr_eq(&old, &leaders.topic)) {
                waits = FuturesUnordered::new();
                awaited_leaders.clear();
            }
            let mut by_leader = BTreeMap::<_, Vec<_>>::new();
            for (partition, end) in ends.iter() {
                by_leader.entry(leaders.leader(*partition)).or_default().push((*partition, *end));
            }
            for (leader, from) in by_leader {
                if awaited_leaders.insert(leader) {
                    waits.push(self.await_records(Arc::clone(&leaders), leader, from));
                }
            }
            // This clone takes the notice, so that the next round still finds the metadata changed.
            let mut changes = metadata.clone();
            tokio::select! {
                biased;
                Some(leader) = waits.next() => {
                    awaited_leaders.remove(&leader);
                    while let Some(Some(other)) = waits.next().now_or_never() {
                        awaited_leaders.remove(&other);
                    }
                }
                Ok(()) = changes.changed() => {}
                () = sleep(QUIET) => {}
            }
        }
    }

    /// Returns `None` if the topic was deleted.
    fn leaders(&self) -> Option<Arc<Leaders>> {
        let image = self.io.cluster.image();
        let node = Caller::Node(self.io.cluster.node_id());
        let leaders = Leaders::new(&self.service, &node, &image.topic_by_id(self.topic)?.name).ok()?;
        (leaders.topic.id == self.topic).then(|| Arc::new(leaders))
    }

    /// Returns the leader when it may have records at one of these offsets.
    async fn await_records(&self, leaders: Arc<Leaders>, leader: NodeId, from: Vec<(PartitionId, Offset)>) -> NodeId {
        let connections = u32::from(leader != self.io.cluster.node_id());
        let began = Instant::now();
        let has_records = match self.service.tails.remote_waits.try_acquire_many(connections) {
            Ok(_connection) => leaders.await_records(leader, &from, QUIET).await,
            Err(_) => false,
        };
        // A fetch that has not waited must not be repeated at once.
        if !has_records && began.elapsed() < QUIET / 2 {
            pause(self.service.readers.followers()).await;
        }
        leader
    }
}

/// Returns the time from a round with news until the next one may begin.
fn round_time(followers: usize, streams: usize, partitions: usize) -> Duration {
    let times = |each: Duration, count: usize| each * u32::try_from(count.min(10_000)).unwrap_or(0);
    ROUND
        + times(ROUND_PER_FOLLOWER, followers)
        + times(ROUND_PER_STREAM, streams)
        + times(ROUND_PER_PARTITION, partitions)
}

async fn ends_of(leaders: &Leaders) -> Option<Ends> {
    let partitions = Vec::from_iter(leaders.partitions());
    let ends = leaders.offsets(&partitions, OffsetSpec::LastStable).await;
    ends.into_iter().map(|(partition, end)| Some((partition, end.ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rounds_of_a_few_readers_are_short_and_those_of_many_grow_with_them() {
        assert_eq!(round_time(3, 0, 12).as_millis(), 14);
        assert_eq!(round_time(0, 1, 1).as_millis(), 14);
        assert_eq!(round_time(1000, 0, 12).as_millis(), 712);
        assert_eq!(round_time(0, 64, 12).as_millis(), 268);
    }
}
