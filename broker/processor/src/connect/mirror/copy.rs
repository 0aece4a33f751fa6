//! Moves the records. A round is one fetch from a leader of the source, and the requests that give its records to one leader of the target.
//! Each such pair of leaders has one round at a time, so a broker that is down holds up only its own partitions.

use super::batches::{self, Parcel};
use super::endpoint::{EARLIEST, Endpoint, LATEST, TopicLayout, check_with};
use super::progress::{PartitionName, Progress};
use super::topics::Pair;
use super::{MirrorTask, Subject, lock};
use crate::error::FollowError;
use crate::producer::{check, text};
use crate::source;
use bytes::Bytes;
use millrace_metrics::RecordBalance;
use millrace_model::{NodeId, Offset, PartitionId, TopicId};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use millrace_protocol::messages::fetch_response::PartitionData;
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::{DeleteRecordsRequest, FetchRequest, ProduceRequest, TopicName};
use millrace_protocol::node::MIRROR_END_TAG;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The time for which a fetch waits for records. The task cannot stop meanwhile.
const WAIT_MS: i32 = 500;
const PRODUCE_TIMEOUT_MS: i32 = 8_000;
/// The least and the most bytes of a fetch.
const FETCH_BYTES: (usize, usize) = (64 << 10, 4 << 20);
/// The least time of a round that gets nothing, whatever the source does.
const IDLE_ROUND: Duration = Duration::from_millis(100);

/// The leaders in the source and in the target.
type Leaders = (NodeId, NodeId);

/// The results of a response, by the name and the id of their topic and their partition. Newer versions have only the id, older ones the name.
struct Results<T>(BTreeMap<(String, TopicId, i32), T>);

impl<T> Results<T> {
    fn add(&mut self, (name, id): (&str, uuid::Uuid), results: Vec<T>, partition: impl Fn(&T) -> i32) {
        self.0.extend(results.into_iter().map(|it| ((name.to_owned(), TopicId::new(id), partition(&it)), it)));
    }

    fn take(&mut self, topic: &TopicLayout, partition: PartitionId) -> Result<T, FollowError> {
        let by_id = self.0.remove(&(String::new(), topic.id, partition.get()));
        let found = by_id.or_else(|| self.0.remove(&(topic.name.to_string(), TopicId::NIL, partition.get())));
        found.ok_or_else(|| FollowError::new("the response lacks the partition"))
    }
}

/// A partition during a round.
struct Member {
    name: PartitionName,
    pair: Arc<Pair>,
    progress: Progress,
    parcels: VecDeque<Parcel>,
    /// The log start offset of the source.
    start: i64,
    outcome: Result<(), FollowError>,
}

/// Copies until the future completes and the rounds have ended.
pub(super) async fn run(task: &Arc<MirrorTask>, stop: impl Future<Output = ()>) {
    let (mut stop, mut plans) = (std::pin::pin!(stop), task.topics.subscribe());
    let (mut rounds, mut busy) = (JoinSet::new(), BTreeMap::<Leaders, Vec<PartitionName>>::new());
    let (mut held, mut due) = (BTreeMap::<PartitionName, Instant>::new(), Instant::now());
    let mut turns = BTreeMap::<Leaders, usize>::new();
    loop {
        let (topics, now) = (Arc::clone(&plans.borrow_and_update()), Instant::now());
        held.retain(|_, until| *until > now);
        let mut ready = BTreeMap::<Leaders, Vec<Member>>::new();
        let (running, mut lanes): (BTreeSet<_>, _) = (busy.values().flatten().collect(), BTreeSet::new());
        for (name, pair) in topics.partitions.iter().filter(|_| due <= now) {
            let leaders = (pair.source.leader(name.partition), pair.target.leader(name.partition));
            lanes.insert(leaders);
            if !busy.contains_key(&leaders) && !running.contains(name) && !held.contains_key(name) {
                Member::new(task, name, pair).into_iter().for_each(|it| ready.entry(leaders).or_default().push(it));
            }
        }
        // The records are in memory up to four times: fetched, converted, in a request, and decoded.
        let bytes = (task.memory / 4 / lanes.len().max(1)).clamp(FETCH_BYTES.0, FETCH_BYTES.1);
        for (leaders, mut members) in ready {
            // Only the first partition of a fetch is sure to get records.
            let first = *turns.entry(leaders).and_modify(|turn| *turn += 1).or_default() % members.len();
            members.rotate_left(first);
            busy.insert(leaders, members.iter().map(|member| member.name.clone()).collect());
            rounds.spawn(Round { task: Arc::clone(task), leaders, members, records: 0 }.run(bytes));
        }
        let next = held.values().copied().chain([due]).filter(|time| *time > now).min();
        tokio::select! {
            biased;
            () = &mut stop => return while rounds.join_next().await.is_some() {},
            Some(ended) = rounds.join_next() => {
                // After a panic the task is opened again.
                let Ok((leaders, records, failed)) = ended else { return };
                busy.remove(&leaders);
                held.extend(failed);
                due = due.max(now) + task.rate.map_or(Duration::ZERO, |rate| Duration::from_secs(records) / rate);
            }
            _ = plans.changed() => {}
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
        }
    }
}

impl Member {
    /// Returns `None` if the partition is not ready for records.
    fn new(task: &MirrorTask, name: &PartitionName, pair: &Arc<Pair>) -> Option<Self> {
        let progress = lock(&task.progress).get(name).filter(|it| it.ids == Some(pair.ids()) && !it.is_new)?.clone();
        let (name, pair) = (name.clone(), Arc::clone(pair));
        Some(Self { name, pair, progress, parcels: VecDeque::new(), start: 0, outcome: Ok(()) })
    }

    fn advance(&mut self, parcel: &Parcel) {
        let progress = &mut self.progress;
        progress.lag = progress.lag.saturating_sub(parcel.next.saturating_sub(progress.offset)).max(0);
        (progress.offset, progress.epoch) = (parcel.next, parcel.epoch);
        progress.skips = false;
    }
}

struct Round {
    task: Arc<MirrorTask>,
    leaders: Leaders,
    members: Vec<Member>,
    /// The records that it has copied.
    records: u64,
}

impl Round {
    /// Returns its leaders, the number of copied records, and the partitions that have failed with the times of their next attempts.
    async fn run(mut self, bytes: usize) -> (Leaders, u64, Vec<(PartitionName, Instant)>) {
        let copied = self.copy(bytes).await;
        let mut failed = Vec::new();
        for Member { name, mut progress, outcome, .. } in self.members {
            let pause = self.task.note(Subject::Partition(name.clone()), outcome.and(copied.clone()));
            if let Some(pause) = pause {
                progress.is_end_current = false;
                failed.push((name.clone(), Instant::now() + pause));
                self.task.outdated.notify_one();
            }
            // One of the topics may have been created anew meanwhile.
            if let Some(present) = lock(&self.task.progress).get_mut(&name).filter(|it| it.ids == progress.ids) {
                *present = Progress { is_deleted: present.is_deleted, ..progress };
            }
        }
        self.task.metrics.records.inc_by(self.records);
        self.task.metrics.balance.add(RecordBalance::all_written(self.records));
        (self.leaders, self.records, failed)
    }

    async fn copy(&mut self, bytes: usize) -> Result<(), FollowError> {
        let is_inbound = self.task.settings.is_inbound;
        for member in &mut self.members {
            if is_inbound && !member.progress.is_end_current {
                let end =
                    list_offset(&self.task.target, self.leaders.1, &member.pair.target, &member.name, LATEST).await?;
                member.outcome = end.map(|end| member.progress.continue_at(end));
            }
        }
        let began = Instant::now();
        self.fetch(bytes).await?;
        if self.members.iter().all(|member| member.parcels.is_empty()) {
            sleep_until(began + IDLE_ROUND).await;
        }
        while self.members.iter().any(|member| !member.parcels.is_empty()) {
            self.produce().await?;
        }
        Ok(())
    }

    async fn fetch(&mut self, bytes: usize) -> Result<(), FollowError> {
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        // An outbound mirror takes only this much of a partition at a time.
        let most = if self.task.settings.is_inbound { bytes } else { bytes.min(source::READ.cast_signed()) };
        let asked: Vec<_> = self.members.iter().filter(|member| member.outcome.is_ok()).collect();
        if asked.is_empty() {
            return Ok(());
        }
        let partition = |Member { name, progress, .. }: &&Member| {
            let partition =
                FetchPartition::default().with_partition(name.partition.get()).with_partition_max_bytes(most);
            partition.with_fetch_offset(progress.offset).with_last_fetched_epoch(progress.epoch.unwrap_or(-1))
        };
        let topics = asked.chunk_by(|a, b| a.name.topic == b.name.topic).filter_map(|same| {
            let topic = &same.first()?.pair.source;
            let topic = FetchTopic::default().with_topic(TopicName(text(&topic.name))).with_topic_id(topic.id.get());
            Some(topic.with_partitions(same.iter().map(partition).collect()))
        });
        let request =
            FetchRequest::default().with_isolation_level(1).with_session_epoch(-1).with_topics(topics.collect());
        let request = request.with_max_wait_ms(WAIT_MS).with_min_bytes(1).with_max_bytes(bytes);
        let answer = self.task.source.ask(self.leaders.0, &request).await?;
        check("Fetch", answer.error_code)?;
        let mut results = Results(BTreeMap::new());
        for topic in answer.responses {
            results.add((&topic.topic, topic.topic_id), topic.partitions, |it| it.partition_index);
        }
        for member in self.members.iter_mut().filter(|member| member.outcome.is_ok()) {
            member.outcome = match results.take(&member.pair.source, member.name.partition) {
                Ok(data) => unpack(&self.task, self.leaders.0, member, data).await,
                Err(error) => Err(error),
            };
        }
        Ok(())
    }

    /// Sends the next parcel of each partition.
    async fn produce(&mut self) -> Result<(), FollowError> {
        let mut topics = BTreeMap::<Arc<str>, TopicProduceData>::new();
        let mut sent = Vec::new();
        for member in &mut self.members {
            let Some(parcel) = member.parcels.pop_front() else { continue };
            if parcel.records.is_empty() {
                member.advance(&parcel);
                continue;
            }
            let mut data = PartitionProduceData::default().with_index(member.name.partition.get());
            let end = member.progress.end.map(|end| (MIRROR_END_TAG, Bytes::copy_from_slice(&end.get().to_be_bytes())));
            data.unknown_tagged_fields.extend(end);
            let copy = &member.pair.target;
            let new =
                || TopicProduceData::default().with_name(TopicName(text(&copy.name))).with_topic_id(copy.id.get());
            let topic = topics.entry(Arc::clone(&copy.name)).or_insert_with(new);
            topic.partition_data.push(data.with_records(Some(parcel.records.clone())));
            sent.push((member, parcel));
        }
        if sent.is_empty() {
            return Ok(());
        }
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(PRODUCE_TIMEOUT_MS);
        let answer =
            self.task.target.ask(self.leaders.1, &request.with_topic_data(topics.into_values().collect())).await?;
        let mut results = Results(BTreeMap::new());
        for topic in answer.responses {
            results.add((&topic.name, topic.topic_id), topic.partition_responses, |it| it.index);
        }
        for (member, parcel) in sent {
            let result = results.take(&member.pair.target, member.name.partition);
            match result
                .and_then(|it| check_with("Produce", it.error_code, it.error_message.as_ref()).map(|()| it.base_offset))
            {
                Ok(base_offset) => {
                    self.records += parcel.count;
                    stored(&self.task, self.leaders.1, member, &parcel, base_offset).await;
                }
                Err(error) => {
                    member.outcome = Err(FollowError::new(format!("at offset {}, {error}", member.progress.offset)));
                    member.parcels.clear();
                }
            }
        }
        Ok(())
    }
}

/// Advances a partition after the target has acknowledged a parcel.
async fn stored(task: &MirrorTask, leader: NodeId, member: &mut Member, parcel: &Parcel, base_offset: i64) {
    member.advance(parcel);
    let Some(end) = &mut member.progress.end else {
        return member.progress.runs.add(&parcel.offsets, base_offset);
    };
    let was_empty = std::mem::replace(end, Offset::new(parcel.next)) == Offset::ZERO;
    if was_empty && member.start > 0 {
        // The copy begins where its original does. If this fails, consumers only skip a gap.
        let partition = DeleteRecordsPartition::default().with_partition_index(member.name.partition.get());
        let topic = DeleteRecordsTopic::default()
            .with_name(TopicName(text(&member.pair.target.name)))
            .with_partitions(vec![partition.with_offset(member.start.min(parcel.next))]);
        drop(task.target.ask(leader, &DeleteRecordsRequest::default().with_topics(vec![topic])).await);
    }
}

/// Makes the parcels of a partition from the response to a fetch.
async fn unpack(
    task: &MirrorTask,
    leader: NodeId,
    member: &mut Member,
    data: PartitionData,
) -> Result<(), FollowError> {
    let from = Offset::new(member.progress.offset);
    if data.error_code == ErrorCode::OffsetOutOfRange.code() {
        return out_of_range(task, leader, member).await;
    }
    check("Fetch", data.error_code)?;
    if data.diverging_epoch.end_offset >= 0 {
        // A partition whose log begins after the offset can answer this, too.
        let (start, end) = (data.log_start_offset, data.diverging_epoch.end_offset);
        return if start > from.get() { out_of_range(task, leader, member).await } else { Err(lost(task, end)) };
    }
    (member.start, member.progress.lag) =
        (data.log_start_offset, data.high_watermark.saturating_sub(from.get()).max(0));
    let (end, most_bytes) = (member.progress.end, member.pair.most_bytes);
    if data.records.as_ref().is_none_or(Bytes::is_empty) && end.is_none_or(|end| end >= from) {
        return Ok(());
    }
    let convert = move || match end {
        Some(end) => batches::with_offsets(&data, from, end).map(VecDeque::from_iter),
        None => batches::as_produced(&data, from, most_bytes),
    };
    member.parcels = task.parts.compute(convert).await??;
    Ok(())
}

/// Continues at the beginning of the source if that has deleted the records before it.
async fn out_of_range(task: &MirrorTask, leader: NodeId, member: &mut Member) -> Result<(), FollowError> {
    let (topic, name, progress) = (&member.pair.source, &member.name, &mut member.progress);
    let start = list_offset(&task.source, leader, topic, name, EARLIEST).await??.get();
    if start > progress.offset {
        let (connector, from) = (&task.connector, progress.offset.max(progress.end.map_or(0, Offset::get)));
        if (1..start).contains(&from) {
            tracing::warn!(connector, partition = %name, from, to = start, "the source has deleted records before they were copied");
            task.metrics.skipped.inc_by(start.abs_diff(from));
        }
        (progress.offset, progress.epoch, progress.skips) = (start.max(from), None, true);
        return Ok(());
    }
    let end = list_offset(&task.source, leader, topic, name, LATEST).await??.get();
    match end >= progress.offset {
        // A source whose log is empty may not know the leader epoch any more.
        true if progress.epoch.take().is_some() => Ok(()),
        true => check("Fetch", ErrorCode::OffsetOutOfRange.code()),
        false => Err(lost(task, end)),
    }
}

fn lost(task: &MirrorTask, from: i64) -> FollowError {
    let advice = match task.settings.is_inbound {
        true => batches::REPLACE_COPY,
        false => "stop the connector, and set that offset to continue there",
    };
    FollowError::new(format!("the source has lost its records from offset {from} on, which were copied; {advice}"))
}

/// Returns the first or the end offset of a partition, with the errors of [`Endpoint::offsets`].
async fn list_offset(
    cluster: &Endpoint,
    leader: NodeId,
    topic: &TopicLayout,
    name: &PartitionName,
    timestamp: i64,
) -> Result<Result<Offset, FollowError>, FollowError> {
    let found = cluster.offsets(leader, topic, &[name.partition], timestamp).await?;
    Ok(found.map(|offsets| Offset::new(offsets.first().copied().unwrap_or_default())))
}
