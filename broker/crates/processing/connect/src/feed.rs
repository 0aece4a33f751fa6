//! The partitions of a sink's task, and the fetches that read them. One fetch at a time waits at each leader.
//!
//! ```text
//! resting ──its log changes──▶ unasked ──its leader has no fetch──▶ in a fetch
//!    ▲                          │  ▲                                   │
//!    └── at the end of a log ───┘  └───────── the fetch ends ──────────┘
//!        that this node leads
//! ```
//!
//! Invariant: a partition is in exactly one of these states. So a fetch at this node has only the partitions with new records.
//!
//! Without a backlog, the fetches from a leader keep a [`Pace`], so that the records of a busy topic share their rounds.

use crate::error::TaskError;
use crate::fetch::{Fetched, LeaderResponse, boundary, fetch};
use crate::idle::long_fetch_ms;
use crate::local_logs::LocalLogs;
use crate::owner::Owner;
use crate::retry::{retried, retries};
use crate::run_starts::RunStarts;
use crate::topics::{check_routed, is_of_task, task_of_table};
use crate::worker::Worker;
use millrace_access::{Denied, KeptDecision, Operation, RecordHolder, Right, origins, rights};
use millrace_client::{FetchOptions, FetchPosition, GroupOffset, OffsetSpec, PartitionRef, PendingOffsets, ViewRead};
use millrace_connector_config::{ConnectorSettings, Topics};
use millrace_dead_letters::inbox;
use millrace_metadata::{Connector, CutSince, Image, Partition, Topic};
use millrace_model::{IntoOrdered as _, LeaderEpoch, NodeId, Offset, TopicPartition, duration_of};
use millrace_partition::PartitionHandle;
use millrace_plugin_host::connector::{Failure, Position};
use millrace_shares::Tenant;
use millrace_topic_io::{Pace, TopicIo};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const FETCH: FetchOptions = FetchOptions { max_wait_ms: 2000, max_bytes: 4 << 20, ..FetchOptions::COMMITTED };
/// The wait of a fetch while a partition is urgent, or while others rest.
const SHORT_WAIT_MS: i32 = 20;
/// The interval of the rounds of a busy sink. It is below the 5 ms for which producers linger by default, so their requests pass at once.
const ROUND: Duration = Duration::from_millis(3);

/// The time after which operators are shown why a partition cannot be fetched. Shorter failures are usual while its leader changes.
const REPORTED: Duration = Duration::from_secs(10);
/// The metadata of a saved offset begins with this, and continues with the id of its topic. The mark and the starts of a
/// table follow, each after a space.
const TOPIC_ID: &str = "topic-id=";
/// The metadata of a tentative offset begins with this instead.
const TENTATIVE: &str = "tentative-topic-id=";

/// A partition of a task.
#[derive(Debug)]
pub(crate) struct Assigned {
    pub topic: Arc<str>,
    /// The topic from which the records come, if this is a partition of an inbox.
    pub inbox_of: Option<Arc<str>>,
    /// The name that the routers give to the topic of the records, if the sink knows it by that.
    routed: Option<Arc<str>>,
    /// The offset of the next record for the sink.
    pub next: Offset,
    /// The leader epoch of the batch before it, with which a fetch notices that the log has lost records.
    pub last_epoch: Option<i32>,
    /// The offset and the leader epoch after the records that the target has queued to order them.
    pub queued_until: Option<(Offset, Option<i32>)>,
    pub is_queue_full: bool,
    /// Whether other partitions wait for its next fetch, or soon will because its queue is full.
    pub is_urgent: bool,
    /// What the target saves with the offset. `None` if the offset is not the progress of a task.
    pub mark: Option<String>,
    pub starts: RunStarts,
    /// The offset before which the target has all records, as of the last flush.
    pub durable: i64,
    /// The offset in the consumer group, or -1.
    pub saved: i64,
    /// The epoch of the last [cut](Partition::cut_epoch) of the log when the task got the partition. It is saved with the offset.
    cut_epoch: LeaderEpoch,
    /// That epoch as an earlier task has saved it. `None` if the offset is not the progress of a task.
    saved_cut_epoch: Option<LeaderEpoch>,
    /// Whether the task has chosen the offset itself, and no open sink has compared it with that of its target yet.
    pub is_tentative: bool,
    /// Whether the last fetch found no further records.
    pub is_at_end: bool,
    /// Whether it found none although the log has some.
    is_withheld: bool,
    /// The last stable offset as of that fetch, or as of the beginning of the watch of its log.
    stable_end: Offset,
    /// Whether the target takes no more of its records, although the task goes on.
    is_stopped: bool,
    /// Since when its fetches fail, and the last error.
    error: Option<(Instant, String)>,
}

impl Assigned {
    /// Returns the offset and the leader epoch for its next fetch.
    pub fn fetch_position(&self) -> (Offset, Option<i32>) {
        self.queued_until.unwrap_or((self.next, self.last_epoch))
    }

    /// Ends its fetches. The records after its last durable one do not count.
    pub fn stop(&mut self) {
        self.next = Offset::new(self.durable.max(0));
        self.queued_until = None;
        self.error = None;
        self.is_urgent = false;
        self.is_at_end = true;
        self.is_stopped = true;
    }

    /// Returns the topic to which the records were written.
    pub fn origin(&self) -> &Arc<str> {
        self.inbox_of.as_ref().unwrap_or(&self.topic)
    }

    /// Returns the topic and the partition that the sink knows it by. The records of an inbox are those of their topic, in a partition with a
    /// negative number. A target that stores its own offset would take a record with an old offset for one that it has,
    /// or go back to that offset.
    pub fn for_sink(&self, at: TopicPartition) -> (Arc<str>, i32) {
        let partition = if self.inbox_of.is_some() { -1 - at.partition.get() } else { at.partition.get() };
        (Arc::clone(self.routed.as_ref().unwrap_or(self.origin())), partition)
    }

    /// Returns an offset of it as the sink names it.
    pub fn position(&self, at: TopicPartition, offset: i64) -> Position {
        let (topic, partition) = self.for_sink(at);
        Position { topic: topic.to_string(), partition, offset }
    }

    /// Returns what the cuts since the task got the partition have left of its log.
    fn new_cut(&self, image: &Image, at: TopicPartition) -> CutSince {
        image.source_partition(at).map_or(CutSince::Never, |partition| partition.cut_since(self.cut_epoch))
    }

    /// Returns true if its durable offset may be after records that the log has lost.
    fn is_after_cut(&self, image: &Image, at: TopicPartition) -> bool {
        match self.new_cut(image, at) {
            CutSince::Never => false,
            CutSince::Unknown => true,
            CutSince::At(end) => self.durable > end.get(),
        }
    }

    /// Returns the metadata of its saved offset.
    fn metadata(&self, at: TopicPartition) -> String {
        let start = if self.is_tentative { TENTATIVE } else { TOPIC_ID };
        let mark = self.mark.as_deref();
        format!("{start}{} {} {}", at.topic.get(), mark.unwrap_or_default(), self.starts).trim_end().to_owned()
    }
}

/// Returns the name of the table for a topic.
pub(crate) type TableOf = Box<dyn Fn(&str) -> String + Send + Sync>;

/// A fetch that has not ended.
#[derive(Debug)]
struct OpenFetch {
    /// The offsets from which it reads.
    partitions: BTreeMap<TopicPartition, Offset>,
    /// Whether it may wait longer than usual, because the task had read all records.
    is_long: bool,
    is_short: bool,
}

/// The partitions of a task.
pub(crate) struct Feed {
    io: Arc<TopicIo>,
    owner: Arc<Owner>,
    /// Whether the owner may read the topics of the partitions.
    may_read: KeptDecision,
    connector: String,
    topics: Topics,
    /// The consumer group with the offsets.
    group: String,
    /// The number of the task, and that of all tasks.
    share: (u32, u32),
    table_of: Option<TableOf>,
    /// The partitions by what the sink knows them by.
    ids: BTreeMap<(Arc<str>, i32), TopicPartition>,
    /// Maximum number of records of a partition at a time.
    pub most: usize,
    /// Maximum number of bytes of a partition in a fetch for queues.
    pub queued_fetch_bytes: i32,
    /// A sink that tolerates no errors must also stop at the faults of a view.
    view_read: ViewRead,
    /// The index of the metadata and the period of the hooks for which the partitions were last compared.
    compared: (u64, u64),
    /// The same for the leaders of the open fetches.
    leaders_index: u64,
    /// The index of the last metadata in which no log had a new cut.
    uncut_index: Option<u64>,
    pub partitions: BTreeMap<TopicPartition, Assigned>,
    /// The partitions that neither rest nor are in a fetch.
    unasked: BTreeSet<TopicPartition>,
    local_logs: LocalLogs,
    fetches: JoinSet<(NodeId, LeaderResponse)>,
    asked: BTreeMap<NodeId, OpenFetch>,
    paces: BTreeMap<NodeId, Arc<Mutex<Pace>>>,
    /// The number of fetches so far. The partitions take turns at being the first, which is the only one that is sure to get records.
    turn: usize,
}

/// The name of a topic, and that of its source if it is an inbox.
type Names = (Arc<str>, Option<Arc<str>>);

/// Returns the topics and views that a sink reads with its present config, whether it runs or not.
pub fn topics_of_sink<'a>(io: &Arc<TopicIo>, image: &'a Image, sink: &Connector) -> Vec<&'a Arc<Topic>> {
    let topics = ConnectorSettings::read(sink.spec.kind, &sink.spec.settings).0.topics;
    topics_of(image, &Owner::new(io, &sink.spec), &sink.name, &topics)
}

/// Returns the topics of all tasks.
fn topics_of<'a>(image: &'a Image, owner: &Owner, connector: &str, topics: &Topics) -> Vec<&'a Arc<Topic>> {
    match topics {
        Topics::Named(names) => names.iter().filter_map(|name| image.topic(name)).collect(),
        _ => image
            .topics()
            .filter(|topic| topics.contains(&topic.name) && owner.sees(image, connector, &topic.name))
            .collect(),
    }
}

/// Returns the partitions of a task. That of an inbox belongs to the task that has the partition of its source.
fn share_of(image: &Image, feed: &Feed) -> BTreeMap<TopicPartition, Names> {
    let group = &feed.group;
    let task = feed.share;
    let mut share = BTreeMap::new();
    for topic in topics_of(image, &feed.owner, &feed.connector, &feed.topics) {
        let name = Arc::<str>::from(topic.name.as_str());
        let inbox =
            image.topic(&inbox::name(&name, group)).map(|it| (it, (it.name.as_str().into(), Some(Arc::clone(&name)))));
        let has_table = feed.table_of.as_ref().map(|table_of| feed.has_table(&table_of(&name)));
        for (topic, names) in inbox.into_iter().chain([(topic, (Arc::clone(&name), None))]) {
            let own = image
                .source(topic)
                .numbered()
                .filter(|(at, _)| has_table.unwrap_or_else(|| is_of_task(&name, *at, task)));
            share.extend(own.map(|(partition, _)| (topic.at(partition), names.clone())));
        }
    }
    share
}

/// Returns the leader of a partition of a topic or a view, if it has one.
pub(crate) fn leader_of(image: &Image, at: TopicPartition) -> Option<NodeId> {
    let leader = image.source(image.topic_by_id(at.topic)?).partition(at.partition)?.leader;
    (leader.get() >= 0).then_some(leader)
}

/// Returns true if an offset is the progress of a task, and not the choice of an operator or the place at which a task
/// would begin.
pub(crate) fn is_saved_by_task(offset: &GroupOffset) -> bool {
    offset.metadata.starts_with(TOPIC_ID)
}

/// Returns true if a sink of a broker has saved an offset, and not a consumer or an operator.
pub fn is_saved_by_sink(offset: &GroupOffset) -> bool {
    is_saved_by_task(offset) || offset.metadata.starts_with(TENTATIVE)
}

impl Feed {
    /// Finds the partitions of a task and their saved offsets. With `table_of`, one task has all partitions of a table.
    pub async fn open(
        worker: &Worker,
        settings: &ConnectorSettings,
        table_of: Option<TableOf>,
    ) -> Result<Self, Failure> {
        let io = Arc::clone(&worker.io);
        let mut retries = retries();
        let mut feed = Self {
            io,
            owner: Arc::clone(&worker.owner),
            may_read: KeptDecision::default(),
            connector: worker.connector.name.clone(),
            topics: settings.topics.clone(),
            group: worker.connector.group(),
            share: worker.share(),
            table_of,
            most: settings.rate.map_or(usize::MAX, |rate| rate.div_ceil(10) as usize),
            queued_fetch_bytes: i32::MAX,
            view_read: if settings.tolerates { ViewRead::Deletions } else { ViewRead::DeletionsAndFaults },
            ids: BTreeMap::new(),
            compared: (0, 0),
            leaders_index: 0,
            uncut_index: None,
            partitions: BTreeMap::new(),
            unasked: BTreeSet::new(),
            local_logs: LocalLogs::new(Pace::with_interval(ROUND)),
            fetches: JoinSet::new(),
            asked: BTreeMap::new(),
            paces: BTreeMap::new(),
            turn: 0,
        };
        while let Err(error) = feed.assign(settings.begins_at_end).await {
            retries.after(error).await?;
        }
        feed.unasked.extend(feed.partitions.keys().copied());
        feed.check_rights().map_err(|denied| worker.owner.stop(denied))?;
        Ok(feed)
    }

    /// Returns true if the target consists of tables, which store offsets with their leader epochs and take all records at once.
    pub const fn is_for_tables(&self) -> bool {
        self.table_of.is_some()
    }

    /// Returns true if a table belongs to this task.
    pub fn has_table(&self, name: &str) -> bool {
        task_of_table(name, self.share.1) == self.share.0
    }

    /// Fails if the owner lacks a right for the config, or for a topic of the task. It is cheap enough for each fetch.
    pub fn check_rights(&self) -> Result<(), Denied> {
        if self.owner.caller.node().is_some() {
            return Ok(());
        }
        let image = self.io.cluster.image();
        let needs = || {
            let topics = self.partitions.values().map(Assigned::origin).into_set();
            let read = topics.into_iter().flat_map(|topic| origins(&image, RecordHolder::Topic(topic)));
            let redriven = self.partitions.values().filter_map(|it| it.inbox_of.as_ref()).into_set();
            let dead_letters = redriven
                .into_iter()
                .flat_map(|it| rights::to_see_as_owners(&image, &self.owner.caller, &self.connector, it));
            let needed = read.map(|topic| Right::topic(Operation::Read, &topic)).chain(dead_letters);
            vec![(self.owner.caller.clone(), needed.collect())]
        };
        self.owner.check_config().and_then(|()| self.may_read.get(&self.io.authorizer, &image, needs))
    }

    async fn assign(&mut self, begins_at_end: bool) -> Result<(), TaskError> {
        let image = self.io.cluster.image();
        let share = share_of(&image, self);
        let wanted: Vec<_> = share.iter().map(|(at, (topic, _))| (Arc::clone(topic), at.partition.get())).collect();
        let saved = self.io.client.group_offsets(&self.group, Some(&wanted), PendingOffsets::Fail).await?;
        let mut saved = saved.into_iter().map(|it| ((Arc::clone(&it.topic), it.partition), it)).into_map();
        (self.compared.0, self.partitions, self.ids) = (image.index(), BTreeMap::new(), BTreeMap::new());
        for (at, (topic, inbox_of)) in share {
            let log = image.source_partition(at);
            let mut cut_epoch = log.map_or(LeaderEpoch::NONE, Partition::cut_epoch);
            // The coordinator does not move an offset back if it learns of the cut later than this node, or has learned of it
            // earlier than the task that saved the offset.
            if let Some((log, offset)) = log.zip(saved.get_mut(&(Arc::clone(&topic), at.partition.get())))
                && is_saved_by_sink(offset)
                && !self.is_for_tables()
            {
                match log.cut_since(offset.leader_epoch) {
                    CutSince::Never => {}
                    CutSince::At(end) => offset.offset = offset.offset.min(end.get()),
                    // The cut stays a new one, so the task begins again.
                    CutSince::Unknown => cut_epoch = offset.leader_epoch,
                }
            }
            // A task may have saved an offset just when its topic was deleted and created anew. One that an operator
            // has set has no id.
            let is_of_topic = |it: &&GroupOffset| {
                !it.metadata.contains(TOPIC_ID) || it.metadata.contains(&format!("{TOPIC_ID}{}", at.topic.get()))
            };
            let found = saved.get(&(Arc::clone(&topic), at.partition.get())).filter(is_of_topic);
            let found = found.filter(|it| it.offset >= 0);
            let next = match found {
                Some(it) => Offset::new(it.offset),
                None if begins_at_end && inbox_of.is_none() => boundary(&self.io, at, OffsetSpec::LastStable).await?,
                None => boundary(&self.io, at, OffsetSpec::LogStart).await?,
            };
            let (saved, is_tentative) = found.map_or((-1, true), |it| (it.offset, it.metadata.starts_with(TENTATIVE)));
            let mark =
                found.filter(|it| is_saved_by_task(it)).map(|it| it.metadata.split(' ').nth(1).unwrap_or_default());
            let assigned = Assigned {
                topic,
                inbox_of,
                routed: None,
                next,
                last_epoch: None,
                queued_until: None,
                is_queue_full: false,
                is_urgent: false,
                mark: mark.map(str::to_owned),
                starts: RunStarts::read(found.map_or("", |it| &it.metadata)),
                durable: saved,
                saved,
                cut_epoch,
                saved_cut_epoch: found.filter(|offset| is_saved_by_task(offset)).map(|offset| offset.leader_epoch),
                is_tentative,
                is_at_end: false,
                is_withheld: false,
                stable_end: next,
                is_stopped: false,
                error: None,
            };
            self.ids.insert(assigned.for_sink(at), at);
            self.partitions.insert(at, assigned);
        }
        Ok(())
    }

    /// Returns the topics of the task to which the routers give other names, with these names.
    pub fn aliases(&self, settings: &ConnectorSettings) -> Result<BTreeMap<Arc<str>, String>, Failure> {
        let topics = self.partitions.values().map(Assigned::origin).into_set();
        let routed = topics.into_iter().map(|topic| (Arc::clone(topic), settings.route(topic)));
        let checked = routed.filter(|(topic, alias)| **topic != *alias).map(|it| check_routed(&it.1).map(|()| it));
        Ok(checked.collect::<Result<Vec<_>, Failure>>()?.into_map())
    }

    /// Makes the sink know its topics by their aliases. Fails if two would have one name, because the sink would mix up their offsets.
    pub fn rename(&mut self, settings: &ConnectorSettings) -> Result<(), Failure> {
        let image = self.io.cluster.image();
        let mut by_alias = BTreeMap::new();
        for topic in topics_of(&image, &self.owner, &self.connector, &self.topics).into_iter().map(|topic| &topic.name)
        {
            if let Some(other) = by_alias.insert(settings.route(topic), topic).filter(|other| *other != topic) {
                return Err(Failure::fatal(format!(
                    "RegexRouter gives {other} and {topic} the same name, and this sink could not tell their offsets apart; \
                     use one connector for each, or give them different names"
                )));
            }
        }
        let aliases = self.aliases(settings)?;
        self.partitions.values_mut().for_each(|it| it.routed = aliases.get(it.origin()).map(|it| it.as_str().into()));
        self.ids = self.partitions.iter().map(|(at, assigned)| (assigned.for_sink(*at), *at)).into_map();
        Ok(())
    }

    /// Continues at the offset that the target of a sink has stored.
    pub async fn continue_at(&mut self, stored: &Position) -> Result<(), Failure> {
        let io = Arc::clone(&self.io);
        let Some((at, assigned)) = self.find(stored) else { return Ok(()) };
        let Position { topic, partition, offset } = stored;
        if assigned.is_tentative && *offset > 0 {
            return Err(Failure::fatal(format!(
                "the target system has stored the offset {offset} for {topic}-{partition}, but this connector \
                 has no committed offset. If the topic was recreated or must be delivered again, delete the \
                 offset in the target system; otherwise set the connector's offset to {offset}"
            )));
        }
        // Such a target would take the new records at these offsets for those that it has.
        let image = io.cluster.image();
        let log = image.source_partition(at).zip(assigned.saved_cut_epoch);
        if let Some(CutSince::At(end)) = log.map(|(log, epoch)| log.cut_since(epoch))
            && *offset > end.get()
        {
            return Err(Failure::fatal(format!(
                "{topic}-{partition} has lost its records from offset {end} on, and new records get these offsets, but \
                 the target system has stored the offset {offset}. Set that offset to {end}, and restart the connector"
            )));
        }
        if *offset >= assigned.next.get() {
            assigned.next = Offset::new(*offset);
            return Ok(());
        }
        // A target learns nothing of transaction markers and of records that transforms drop. Their deletion is no loss.
        let start = retried(|| boundary(&io, at, OffsetSpec::LogStart)).await?;
        if *offset < start.get() {
            tracing::warn!(topic, partition, offset, %start, "the offset stored in the target system of a sink is before the start of the log");
        }
        assigned.next = assigned.next.min(start).max(Offset::new(*offset));
        Ok(())
    }

    /// Marks the tentative offsets and those from before a cut as compared with the target, so that they are saved again.
    pub fn settle(&mut self) {
        let is_before_cut =
            |partition: &Assigned| partition.saved_cut_epoch.is_some_and(|epoch| epoch < partition.cut_epoch);
        for partition in self.partitions.values_mut().filter(|partition| is_before_cut(partition)) {
            partition.saved = -1;
        }
        for partition in self.partitions.values_mut().filter(|it| it.is_tentative && !it.is_stopped) {
            partition.is_tentative = false;
            partition.saved = -1;
        }
    }

    /// Returns true if a log may have lost records since the task got it. The group then knows where to continue. A table compares
    /// its own offsets with the log.
    pub fn has_new_cut(&mut self) -> bool {
        let image = self.io.cluster.image();
        if self.is_for_tables() || self.uncut_index == Some(image.index()) {
            return false;
        }
        let has_cut = self.partitions.iter().any(|(at, partition)| partition.new_cut(&image, *at) != CutSince::Never);
        self.uncut_index = (!has_cut).then(|| image.index());
        has_cut
    }

    /// Returns true if the task now has other partitions.
    pub fn is_outdated(&mut self) -> bool {
        let image = self.io.cluster.image();
        // A hook can show the owner further topics without a change of the metadata.
        let now = (image.index(), self.io.authorizer.period(&image));
        std::mem::replace(&mut self.compared, now) != now && !share_of(&image, self).keys().eq(self.partitions.keys())
    }

    /// Returns true if no partition has further records.
    pub fn is_at_end(&self) -> bool {
        self.partitions.values().all(|partition| partition.is_at_end)
    }

    /// Returns the partition that a sink names, if it is one of the task's.
    pub fn find(&mut self, position: &Position) -> Option<(TopicPartition, &mut Assigned)> {
        let at = *self.ids.get(&(position.topic.as_str().into(), position.partition))?;
        Some((at, self.partitions.get_mut(&at)?))
    }

    /// Returns true if a partition has advanced since the last flush, or has queued records.
    pub fn has_moved(&self) -> bool {
        self.partitions.values().any(|partition| partition.fetch_position().0.get() != partition.durable)
    }

    /// Returns the durable offsets that are not saved, except those in deleted topics and after lost records.
    pub fn unsaved(&self) -> Vec<GroupOffset> {
        let image = self.io.cluster.image();
        let moved = self.partitions.iter().filter(|(_, it)| it.durable != it.saved && it.durable >= 0);
        let offsets = moved
            .filter(|(at, _)| image.topic_by_id(at.topic).is_some())
            .filter(|(at, partition)| self.is_for_tables() || !partition.is_after_cut(&image, **at))
            .map(|(at, partition)| GroupOffset {
                leader_epoch: partition.cut_epoch,
                ..GroupOffset::new(
                    &partition.topic,
                    at.partition,
                    Offset::new(partition.durable),
                    partition.metadata(*at),
                )
            });
        offsets.collect()
    }

    /// Returns the reason if a partition could not be fetched for some time.
    pub fn lasting_error(&self) -> Option<String> {
        self.partitions.iter().find_map(|(at, it)| {
            let (_, error) = it.error.as_ref().filter(|(since, _)| since.elapsed() > REPORTED)?;
            Some(format!("{}-{} cannot be fetched: {error}", it.topic, at.partition))
        })
    }

    /// Moves a partition to an offset in or after a batch with this leader epoch.
    pub fn advance(&mut self, at: TopicPartition, next: Offset, last_epoch: Option<i32>) {
        let last_epoch = last_epoch.filter(|_| self.is_for_tables());
        if let Some(partition) = self.partitions.get_mut(&at).filter(|it| it.next != next) {
            partition.next = next;
            partition.last_epoch = last_epoch;
        }
    }

    /// Waits for the next fetch to end, or until there is a reason to ask the leaders again. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Result<Vec<Fetched>, Failure> {
        let longest_wait = duration_of(long_fetch_ms(self.io.clock.monotonic_ns()));
        let ended = tokio::select! {
            biased;
            changed = self.local_logs.changed() => {
                self.wake(changed);
                return Ok(Vec::new());
            }
            Some(ended) = self.fetches.join_next() => ended,
            // A right can end without a change of the metadata, so a task without fetches has to look, too.
            () = sleep(longest_wait) => return Ok(Vec::new()),
        };
        let (leader, LeaderResponse { answers, stable_ends }) = ended.map_err(Failure::retriable)?;
        let mut fetched = Vec::new();
        if let Some(open) = self.asked.remove(&leader) {
            self.unasked.extend(open.partitions.into_keys());
        }
        for (at, end) in stable_ends {
            self.partitions.entry(at).and_modify(|partition| partition.stable_end = end);
        }
        for (at, answer) in answers {
            let Some(partition) = self.partitions.get_mut(&at).filter(|it| !it.is_stopped) else { continue };
            partition.is_at_end = matches!(answer, Ok(None));
            // A leader that still waits for the bucket returns neither records nor an error. The last error stays.
            partition.is_withheld = partition.is_at_end && partition.fetch_position().0 < partition.stable_end;
            if partition.is_withheld {
                continue;
            }
            let since = partition.error.take().map_or_else(Instant::now, |(since, _)| since);
            fetched.extend(answer.map_err(|error| partition.error = Some((since, error))).unwrap_or_default());
        }
        Ok(fetched)
    }

    /// Returns true if an earlier fetch has shown that there are records at one of these positions.
    fn has_backlog(&self, positions: &[FetchPosition]) -> bool {
        positions.iter().any(|position| {
            self.partitions.get(&position.partition.id()).is_some_and(|known| position.offset < known.stable_end)
        })
    }

    /// Has these partitions fetched again, unless a fetch has them already.
    fn wake(&mut self, partitions: BTreeSet<TopicPartition>) {
        for at in partitions {
            if !self.asked.values().any(|open| open.partitions.contains_key(&at)) {
                self.unasked.insert(at);
            }
        }
    }

    /// Returns the log of a partition if this node leads it, and if a fetch would get its next records without a wait.
    fn ready_log(&self, at: TopicPartition) -> Option<PartitionHandle> {
        let partition = self.partitions.get(&at)?;
        // A view has no replicas of its own.
        let log = self.io.partitions.replica(at)?;
        let is_ready = partition.error.is_none()
            && !partition.is_withheld
            && log.is_leader()
            && partition.next <= log.last_stable_offset()
            && !log.is_in_history(partition.next);
        is_ready.then_some(log)
    }

    /// Lets those of these partitions rest that have no further records. This node must be their leader, and have no fetch.
    ///
    /// Returns false if the fetch of one may wait. It would hold up the others, so then none rests, and all share that fetch.
    fn rest_at_end(&mut self, local: &[TopicPartition]) -> bool {
        let logs: Option<Vec<_>> = local.iter().map(|at| self.ready_log(*at)).collect();
        let Some(logs) = logs else {
            let resting = self.local_logs.forget_all();
            self.wake(resting);
            return false;
        };
        for log in logs {
            let Some(partition) = self.partitions.get_mut(&log.id()) else { continue };
            // The later records of a log that is watched already are among its changes, and wait for the next round.
            if let Some(stable_end) = self.local_logs.watch(&log) {
                partition.stable_end = stable_end;
            }
            // The leadership may have ended before the watch began.
            if partition.next == partition.stable_end && log.is_leader() {
                partition.is_at_end = true;
                self.unasked.remove(&log.id());
            }
        }
        true
    }

    /// Returns the partitions that need a fetch, with their leaders.
    fn due_partitions(
        &self,
        image: &Image,
        is_held: &dyn Fn(&Self, &TopicPartition) -> bool,
    ) -> Vec<(TopicPartition, NodeId)> {
        let free = self.unasked.iter().filter(|at| !is_held(self, at));
        free.filter_map(|at| Some((*at, leader_of(image, *at)?))).collect()
    }

    /// Returns true if the open fetches would delay a partition, or read it at a wrong offset.
    fn has_stale_fetches(&mut self, image: &Image, due: &[(TopicPartition, NodeId)]) -> bool {
        // A partition that has got another leader must not wait until a fetch of the old or the new leader ends.
        let has_new_metadata = std::mem::replace(&mut self.leaders_index, image.index()) != image.index();
        let has_lost_partition = |node: &NodeId, open: &OpenFetch| {
            open.partitions.keys().filter_map(|at| leader_of(image, *at)).any(|leader| leader != *node)
        };
        if has_new_metadata && self.asked.iter().any(|(node, open)| has_lost_partition(node, open)) {
            return true;
        }
        if due.iter().filter_map(|(_, leader)| self.asked.get(leader)).any(|open| open.is_long) {
            return true;
        }
        // Only the fetches for tables begin before the target has the earlier records, or are awaited by other partitions.
        if !self.is_for_tables() {
            return false;
        }
        // The target may have taken fewer records than a fetch has assumed.
        let mut offsets = self.asked.values().flat_map(|open| &open.partitions);
        let is_ahead =
            offsets.any(|(at, from)| self.partitions.get(at).is_some_and(|known| known.fetch_position().0 != *from));
        let awaited = self.partitions.iter().filter(|(_, partition)| partition.is_urgent && !partition.is_queue_full);
        is_ahead || awaited.filter_map(|(at, _)| self.asked.get(&leader_of(image, *at)?)).any(|open| !open.is_short)
    }

    /// Begins a fetch at each leader that has none. It reads on after `fetched`, and leaves out partitions that are held.
    pub fn ask_leaders(&mut self, fetched: &[Fetched], is_held: &dyn Fn(&Self, &TopicPartition) -> bool) {
        let image = self.io.cluster.image();
        let node = self.io.cluster.node_id();
        let mut due = self.due_partitions(&image, is_held);
        if self.has_stale_fetches(&image, &due) {
            self.fetches = JoinSet::new();
            for open in std::mem::take(&mut self.asked).into_values() {
                self.unasked.extend(open.partitions.into_keys());
            }
            due = self.due_partitions(&image, is_held);
        }
        let mut are_local_ready = false;
        if !self.is_for_tables() && !self.asked.contains_key(&node) {
            let local = Vec::from_iter(due.iter().filter(|(_, leader)| *leader == node).map(|(at, _)| *at));
            are_local_ready = self.rest_at_end(&local);
            if !local.is_empty() {
                due = self.due_partitions(&image, is_held);
            }
        }

        let ends = fetched.iter().map(|one| (one.at, (one.chunk.next, one.chunk.last_epoch))).into_map();
        let mut leaders = BTreeMap::<NodeId, Vec<_>>::new();
        for (at, leader) in due {
            let Some(partition) = self.partitions.get(&at) else { continue };
            if partition.is_queue_full || self.asked.contains_key(&leader) {
                continue;
            }
            let (offset, last_epoch) = ends.get(&at).copied().unwrap_or(partition.fetch_position());
            let topic = Arc::clone(&partition.topic);
            let partition = PartitionRef { topic, topic_id: at.topic, index: at.partition };
            leaders.entry(leader).or_default().push(FetchPosition { partition, offset, last_epoch });
            self.unasked.remove(&at);
        }
        for (leader, wanted) in leaders {
            self.ask(leader, wanted, leader == node && are_local_ready);
        }
    }

    /// Begins a fetch. If it `is_ready`, its partitions are known to have records, and have waited for their round.
    fn ask(&mut self, leader: NodeId, mut wanted: Vec<FetchPosition>, is_ready: bool) {
        let is_long = !is_ready && self.is_at_end();
        let is_short = is_ready || self.partitions.values().any(|partition| partition.is_urgent);
        let mut options = FetchOptions { view: self.view_read, ..FETCH };
        if is_short {
            options.max_wait_ms = SHORT_WAIT_MS;
        } else if is_long {
            options.max_wait_ms = long_fetch_ms(self.io.clock.monotonic_ns());
        }
        let has_queue = |partition: &Assigned| partition.queued_until.is_some_and(|(end, _)| end > partition.next);
        if self.is_for_tables() && self.partitions.values().any(has_queue) {
            options.partition_max_bytes = options.partition_max_bytes.min(self.queued_fetch_bytes);
        }
        self.turn += 1;
        let first = self.turn % wanted.len();
        wanted.rotate_left(first);
        let partitions = wanted.iter().map(|position| (position.partition.id(), position.offset)).into_map();
        self.asked.insert(leader, OpenFetch { partitions, is_long, is_short });

        // A table shows its records only after a commit, so shorter rounds would gain nothing.
        let interval = if self.is_for_tables() { Pace::INTERVAL } else { ROUND };
        let new_pace = || Arc::new(Mutex::new(Pace::with_interval(interval)));
        let is_paced = !is_short && !self.has_backlog(&wanted);
        let pace = is_paced.then(|| Arc::clone(self.paces.entry(leader).or_insert_with(new_pace)));
        let io = Arc::clone(&self.io);
        let most = self.most;
        // A view can show each principal other records.
        let client = io.client.acting_for(&self.owner.caller);
        let fetching = Box::pin(async move {
            if let Some(pace) = pace {
                pace.lock().await.wait().await;
            }
            (leader, fetch(&io, &client, leader, &wanted, options, most).await)
        });
        self.fetches.spawn(Tenant::current().run(fetching));
    }
}
