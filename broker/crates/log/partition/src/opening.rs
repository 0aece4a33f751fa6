//! Opens the logs of partitions in the background, so that no metadata change waits for a log that needs minutes or cannot be opened.
//!
//! ```text
//! Partitions::apply ──▶ opening ──▶ open: in the table
//!                        │    ▲
//!                        ▼    │ Partitions::open_failed
//!                        failed
//! ```
//!
//! A topic can be deleted while its log is being opened, and created again. The directory of the new partition has the same name. Therefore it is
//! opened only when the old one is removed.
//!
//! A node with many logs *defers* those that its start does not need: it serves before they are open, and opens them first when a client asks for
//! them. Until then the checkpoints keep their entries.

pub(super) mod states;

use super::Options;
use super::handle::PartitionHandle;
use super::log_config::log_config;
use super::opening_queue::{OpeningQueue, PartitionName, names_of};
use super::parallel::in_parallel;
use super::partitions::{JOBS, Partitions};
use super::state::{Start, syncs_each_record};
use futures::future::{BoxFuture, join};
use millrace_metadata::{Assignment, Image};
use millrace_model::{IntoOrdered as _, PartitionId, TopicId, TopicPartition, join_all, lock};
use millrace_storage::data_dir::{Checkpoint, DirIndex};
use millrace_storage::{FlushTask, Log, OpenContext};
use states::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::mpsc;

/// The longest time that a request waits for a deferred log.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

impl Partitions {
    /// Applies an image as [`Self::apply`] does, tries again to open the partitions that could not be opened, and waits for all of them. Returns true
    /// if all partitions are open.
    pub fn follow<'a>(&'a self, image: &'a Arc<Image>) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            self.apply(image).await;
            self.in_line_with(image.index()).await;
            self.open_failed();
            self.until_none(|state| state != State::Failed).await;
            self.local().openings.states.borrow().is_empty()
        })
    }

    /// Applies the first image, and waits for the logs that are not deferred. None is, unless more than `few` can be.
    pub fn start<'a>(&'a self, image: &'a Arc<Image>, few: usize) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let starts = self.options().dirs.iter().flat_map(|(_, dir)| dir.trimmed_logs());
            let trimmed = starts.filter_map(|(name, index)| Some(((name.into(), index), image.topic(name)?.id)));
            *lock(&self.local().openings.trimmed) = trimmed.into_map();
            let deferred = self.deferrable(image);
            if deferred.len() <= few {
                self.follow(image).await;
                return;
            }
            tracing::info!(
                logs = deferred.len(),
                "logs are opened in the background, first those that clients ask for"
            );
            let (names, states) = (deferred.keys().cloned().into_set(), &self.local().openings.states);
            states.send_replace(deferred);
            self.apply(image).await;
            self.until_none(|state| state == State::Opening).await;
            OpeningBatch { partitions: self.clone(), names, is_deferred: true }.spawn();
        })
    }

    /// Returns the logs that a node need not open before it serves. A replica must first be compared with what it has promised to the others, plugins and
    /// coordinators start at once, and the recovery from a power loss must end before the boot is recorded.
    fn deferrable(&self, image: &Image) -> BTreeMap<PartitionName, State> {
        let (dirs, node) = (&self.options().dirs, self.local().node);
        let are_trusted = dirs.iter().all(|(_, dir)| !dir.is_foreign() && (dir.same_boot() || dir.was_clean()));
        let mut deferred = BTreeMap::new();
        let topics = image.topics().filter(|topic| topic.attachments.is_empty() && topic.feeds.is_empty());
        for topic in topics.filter(|topic| are_trusted && !topic.internal) {
            let name = Arc::<str>::from(topic.name.as_str());
            let is_known = |at| dirs.iter().any(|(_, dir)| dir.stored(Checkpoint::RecoveryPoint, &name, at).is_some());
            let alone = topic.numbered().filter(|(index, partition)| partition.replicas == [node] && is_known(*index));
            deferred.extend(alone.map(|(index, _)| ((Arc::clone(&name), index), State::Deferred(topic.id))));
        }
        deferred
    }

    /// Waits until the deferred logs are open, except for those that could not be opened.
    pub fn deferred_opened(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.until_none(|state| matches!(state, State::Deferred(_))).await;
        })
    }

    async fn until_none(&self, is_awaited: impl Fn(State) -> bool) {
        let mut states = self.local().openings.states.subscribe();
        // The sender lives as long as the partitions.
        let _ = states.wait_for(|names| !names.values().any(|state| is_awaited(*state))).await;
    }

    /// Returns the logs of existing topics that are not open, and whose entries a checkpoint has to keep. A log that could not be opened keeps only its
    /// log start offset, so that deleted records do not return. Without a recovery point, the next start checks all of it.
    pub(super) fn unopened_in(&self, checkpoint: Checkpoint) -> BTreeMap<TopicPartition, Arc<str>> {
        let (image, openings) = (self.local().image(), &self.local().openings);
        let entry = |((name, partition), topic): (&PartitionName, TopicId)| {
            let at = TopicPartition { topic, partition: *partition };
            image.partition(at).filter(|(_, it)| it.replicas.contains(&self.local().node))?;
            Some((at, Arc::clone(name)))
        };
        let deferred = |(partition_name, state): (&PartitionName, &State)| match *state {
            State::Deferred(topic) => entry((partition_name, topic)),
            _ => None,
        };
        let mut unopened = openings.states.borrow().iter().filter_map(deferred).into_map();
        if checkpoint == Checkpoint::LogStart {
            unopened.extend(
                lock(&openings.trimmed).iter().filter_map(|(partition_name, topic)| entry((partition_name, *topic))),
            );
        }
        unopened
    }

    /// Lets the log of a partition be opened next if it is deferred, and then the others of its topic.
    pub fn prioritize(&self, topic: &str, partition: PartitionId) {
        for queue in lock(&self.local().openings.deferred).iter().filter_map(Weak::upgrade) {
            lock(&queue).prioritize(&(topic.into(), partition));
        }
    }

    /// Opens the log of a partition if it is deferred. Waits for that, but not so long that a client would give up its request.
    pub fn open_now<'a>(&'a self, topic: &'a str, partition: PartitionId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.prioritize(topic, partition);
            let (partition_name, mut states) = ((topic.into(), partition), self.local().openings.states.subscribe());
            let opened = states.wait_for(|names| !matches!(names.get(&partition_name), Some(State::Deferred(_))));
            drop(tokio::time::timeout(LONGEST_WAIT, opened).await);
        })
    }

    /// Waits until the metadata up to this index has been applied and the partitions of these topics are open, except for those that could not be
    /// opened.
    pub fn opened<'a>(&'a self, index: u64, topics: &'a [&'a str]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.nearly_in_line_with(index).await;
            for topic in topics {
                self.prioritize(topic, PartitionId::new(0));
                let range = names_of(topic);
                let is_opened = |names: &BTreeMap<PartitionName, State>| {
                    names.range(range.clone()).all(|(_, state)| *state == State::Failed)
                };
                let _ = self.local().openings.states.subscribe().wait_for(is_opened).await;
            }
        })
    }

    /// Returns true if the partition could not be opened.
    pub fn has_failed(&self, topic: &str, partition: PartitionId) -> bool {
        self.local().openings.states.borrow().get(&(Arc::from(topic), partition)) == Some(&State::Failed)
    }

    /// Tries again to open the partitions that could not be opened.
    pub fn open_failed(&self) {
        self.open(self.failed_names());
    }

    /// Returns the partitions that could not be opened, with their assignments.
    pub(super) fn unopened(&self) -> Vec<(TopicPartition, Arc<Assignment>)> {
        let start = |partition_name: PartitionName| self.local().start(&partition_name);
        self.failed_names().into_iter().filter_map(start).map(|start| (start.id, Arc::new(start.assignment))).collect()
    }

    fn failed_names(&self) -> Vec<PartitionName> {
        let failed = |(partition_name, state): (&PartitionName, &State)| {
            (*state == State::Failed).then(|| partition_name.clone())
        };
        self.local().openings.states.borrow().iter().filter_map(failed).collect()
    }

    /// Begins to open partitions, except for those that are being opened.
    pub(super) fn open(&self, names: Vec<PartitionName>) {
        if !names.is_empty() {
            OpeningBatch::claim(self, names).spawn();
        }
    }
}

/// Partitions that are opened together. Those that remain when it is dropped have failed.
pub(super) struct OpeningBatch {
    partitions: Partitions,
    names: BTreeSet<PartitionName>,
    is_deferred: bool,
}

impl OpeningBatch {
    /// Marks partitions as being opened, except for those of another batch.
    pub(super) fn claim(partitions: &Partitions, mut names: Vec<PartitionName>) -> Self {
        partitions.local().openings.states.send_modify(|openings| {
            names.retain(|partition_name| openings.get(partition_name).is_none_or(|state| *state == State::Failed));
            openings.extend(names.iter().map(|partition_name| (partition_name.clone(), State::Opening)));
        });
        Self { partitions: partitions.clone(), names: names.into_set(), is_deferred: false }
    }

    fn spawn(self) {
        tokio::spawn(self.open());
    }

    /// Opens those of the partitions that this node has now.
    pub(super) async fn open(mut self) {
        let starts = self.begin().await;
        if starts.is_empty() {
            return;
        }
        self.partitions.forget_removed(&starts).await;
        let (results, mut opened) = mpsc::unbounded_channel();
        let options = Arc::clone(&self.partitions.local().options);
        let offload = Arc::clone(&options.offload);
        let (dirs, replicas) =
            (Arc::clone(&options.dirs), Vec::from_iter(starts.iter().map(|it| (Arc::clone(&it.topic), it.id))));
        let cordon = self.partitions.cordon();
        let Some(placed) = offload.call(move || dirs.place(&replicas, |dir| cordon.has(dir))).await else {
            return;
        };
        // Each directory has a queue, so that a disk that blocks does not delay the logs of the others.
        let mut jobs = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (start, dir) in starts.into_iter().zip(placed) {
            jobs.entry(dir).or_default().insert((Arc::clone(&start.topic), start.id.partition), (start, dir));
        }
        let threads = JOBS.div_ceil(jobs.len().max(1));
        let work = jobs.into_values().map(|jobs| {
            let (count, queue) = (jobs.len(), Arc::new(Mutex::new(OpeningQueue::new(jobs))));
            if self.is_deferred {
                lock(&self.partitions.local().openings.deferred).push(Arc::downgrade(&queue));
            }
            let (options, results) = (Arc::clone(&options), results.clone());
            in_parallel(&*offload, threads, vec![(); count], move |()| {
                let Some((start, dir)) = lock(&queue).next() else { return };
                let (topic, id) = (Arc::clone(&start.topic), start.id);
                // The receiver is dropped only with the node.
                let _ = results.send((topic, id, open(&options, start, dir)));
            })
        });
        let work = join_all(work.collect::<Vec<_>>());
        drop(results);
        let settle = async {
            let mut ready = Vec::new();
            while opened.recv_many(&mut ready, usize::MAX).await > 0 {
                let mut replaced = BTreeSet::new();
                for (topic, id, handle) in ready.drain(..) {
                    replaced.extend(self.settle(topic, id, handle).await);
                }
                self.hand_over(replaced);
            }
        };
        join(work, settle).await;
    }

    /// Gives the partitions of topics that were created again a batch of their own, so that they do not wait for the rest of this one.
    fn hand_over(&mut self, names: BTreeSet<PartitionName>) {
        if !names.is_empty() {
            names.iter().for_each(|partition_name| self.finish(partition_name.clone(), Some(State::Opening)));
            Self { partitions: self.partitions.clone(), names, is_deferred: false }.spawn();
        }
    }

    /// Returns the parameters for opening the partitions, without those of deleted topics.
    async fn begin(&mut self) -> Vec<Start> {
        let partitions = self.partitions.clone();
        let _turn = partitions.local().turn.lock().await;
        let mut starts = Vec::new();
        for partition_name in self.names.clone() {
            match partitions.local().start(&partition_name) {
                Some(start) => starts.push(start),
                None => self.finish(partition_name, None),
            }
        }
        starts
    }

    /// Adds an opened partition to the table, or removes it if its topic was deleted meanwhile. Returns its name
    /// if a new topic may have the same one.
    async fn settle(
        &mut self,
        topic: Arc<str>,
        id: TopicPartition,
        opened: Option<PartitionHandle>,
    ) -> Option<PartitionName> {
        let partitions = self.partitions.clone();
        let local = partitions.local();
        let partition_name = (topic, id.partition);
        let turn = local.turn.lock().await;
        match (local.start(&partition_name), opened) {
            (Some(start), None) if start.id == id => self.finish(partition_name, Some(State::Failed)),
            (Some(start), Some(handle)) if start.id == id => {
                // The configs, the assignment and the archive may have changed.
                handle.inner().archive.announce(start.archive);
                handle.inner().reconfigure(&start.rules, start.assignment);
                local.add(handle);
                self.finish(partition_name, None);
            }
            (None, None) => self.finish(partition_name, None),
            (_, opened) => {
                drop(turn);
                local.remove(opened.into_iter().collect()).await;
                return Some(partition_name);
            }
        }
        None
    }

    /// Removes a partition from the batch. `None` means that it is open or not needed any more.
    fn finish(&mut self, partition_name: PartitionName, state: Option<State>) {
        self.names.remove(&partition_name);
        if state.is_none() {
            lock(&self.partitions.local().openings.trimmed).remove(&partition_name);
        }
        self.partitions.local().openings.states.send_modify(|openings| {
            match state {
                Some(state) => openings.insert(partition_name, state),
                None => openings.remove(&partition_name),
            };
        });
    }
}

impl Drop for OpeningBatch {
    fn drop(&mut self) {
        let failed = std::mem::take(&mut self.names).into_iter().map(|partition_name| (partition_name, State::Failed));
        self.partitions.local().openings.states.send_modify(|openings| openings.extend(failed));
    }
}

/// Opens the log of a partition, and creates its directory if it is new. Blocks.
fn open(options: &Arc<Options>, mut start: Start, dir: Option<DirIndex>) -> Option<PartitionHandle> {
    let Some(dir) = dir else {
        tracing::error!(topic = %start.topic, partition = %start.id.partition, "a partition cannot be opened, because its data directory is missing or offline; see \"Several disks\" in the guide for operators");
        return None;
    };
    start.dir = dir;
    let data_dir = options.dirs.get(dir);
    let opened =
        data_dir.create_partition(&start.topic, start.id.partition, start.id.topic).and_then(|(dir, context)| {
            // The checkpoints may have entries of an earlier topic with this name.
            let stored = |checkpoint| data_dir.stored(checkpoint, &start.topic, start.id.partition);
            let (context, clean, high_watermark) = match context.fresh {
                true => {
                    (OpenContext { recovery_point: None, high_watermark: None, log_start: None, ..context }, None, None)
                }
                false => (context, stored(Checkpoint::Cleaned), stored(Checkpoint::HighWatermark)),
            };
            start.high_watermark = high_watermark;
            let context = OpenContext { is_replicated: !start.assignment.others.is_empty(), ..context };
            let (disk, clock) = (Arc::clone(&options.disk), Arc::clone(&options.clock));
            let mut log = Log::open(disk, clock, dir, log_config(&start.rules.settings), context)?;
            options.dirs.add_created_log(start.id)?;
            // The checkpoint of a killed node is behind. Without this flush, readers would not see what they saw before.
            if syncs_each_record(&start.rules.settings, &start.assignment)
                && log.recovery_point() < log.end_offset()
                && let Some(Ok(upto)) = log.flush_task().map(FlushTask::run)
            {
                log.flushed(upto);
            }
            Ok((log, clean))
        });
    match opened {
        Ok((log, clean)) => {
            let handle = PartitionHandle::new(Arc::clone(options), start, log);
            if let Some(clean) = clean {
                // A log that has lost records gets them again, and not as it had cleaned them.
                handle.inner().cleaning.set_clean(clean.min(handle.log_end()));
            }
            Some(handle)
        }
        Err(error) => {
            tracing::error!(topic = %start.topic, partition = %start.id.partition, %error, "a partition cannot be opened");
            data_dir.report_failed_write();
            None
        }
    }
}
