//! Moves the records. A round is one fetch from a leader of the source, and the requests that give its records to one leader of the target.
//! Each such pair of leaders has one round at a time, so a broker that is down holds up only its own partitions.

use super::batches::{self, Parcel};
use super::error::REPLACE_COPY;
use super::progress::{PartitionName, Progress};
use super::topics::Pair;
use super::{MirrorTask, Subject, lock};
use crate::MirrorError;
use millrace_client::{
    Acks, ClientError, Destination, FetchOptions, FetchPosition, FetchedPartition, OffsetSpec, PartitionRecords,
    TopicMetadata, check, topic_name,
};
use millrace_metrics::RecordBalance;
use millrace_model::Offset;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::DeleteRecordsRequest;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_writers::chunk;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The time for which a fetch waits for records. The task cannot stop meanwhile.
const WAIT_MS: i32 = 500;
/// The least and the most bytes of a fetch.
const FETCH_BYTES: (usize, usize) = (64 << 10, 4 << 20);
/// The least time of a round that gets nothing, whatever the source does.
const IDLE_ROUND: Duration = Duration::from_millis(100);

/// The leaders in the source and in the target.
type Leaders = (Destination, Destination);

/// A partition during a round.
struct Member {
    name: PartitionName,
    pair: Arc<Pair>,
    progress: Progress,
    parcels: VecDeque<Parcel>,
    /// The log start offset of the source.
    start: i64,
    outcome: Result<(), MirrorError>,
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
            let leader = |topic: &TopicMetadata| Destination::Broker(topic.leader(name.partition));
            let leaders = (leader(&pair.source), leader(&pair.target));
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
        let (may_copy, name, pair) = (task.may_copy(pair), name.clone(), Arc::clone(pair));
        may_copy.then(|| Self { name, pair, progress, parcels: VecDeque::new(), start: 0, outcome: Ok(()) })
    }

    fn position(&self) -> FetchPosition {
        let (partition, offset) = (self.pair.source.partition(self.name.partition), Offset::new(self.progress.offset));
        FetchPosition { partition, offset, last_epoch: self.progress.epoch }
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
            let pause = self.task.note(Subject::Partition(name.clone()), outcome.as_ref().and(copied.as_ref()).err());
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

    async fn copy(&mut self, bytes: usize) -> Result<(), MirrorError> {
        let is_inbound = self.task.settings.is_inbound;
        for member in &mut self.members {
            if is_inbound && !member.progress.is_end_current {
                let copy = member.pair.target.partition(member.name.partition);
                let end = self.task.target.list_offset(self.leaders.1, copy, OffsetSpec::HighWatermark).await?;
                member.outcome = end.map(|end| member.progress.continue_at(end)).map_err(Into::into);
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

    async fn fetch(&mut self, bytes: usize) -> Result<(), MirrorError> {
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        // An outbound mirror takes only this much of a partition at a time.
        let most = if self.task.settings.is_inbound { bytes } else { bytes.min(chunk::READ.cast_signed()) };
        let asked: Vec<_> = self.members.iter_mut().filter(|member| member.outcome.is_ok()).collect();
        if asked.is_empty() {
            return Ok(());
        }
        let positions: Vec<_> = asked.iter().map(|member| member.position()).collect();
        let options = FetchOptions {
            max_wait_ms: WAIT_MS,
            max_bytes: bytes,
            partition_max_bytes: most,
            ..FetchOptions::COMMITTED
        };
        let results =
            self.task.source.acting_for(&self.task.owner.caller).fetch(self.leaders.0, &positions, options).await?;
        for (member, result) in asked.into_iter().zip(results) {
            member.outcome = unpack(&self.task, self.leaders.0, member, result).await;
        }
        Ok(())
    }

    /// Sends the next parcel of each partition.
    async fn produce(&mut self) -> Result<(), MirrorError> {
        let (mut records, mut sent) = (Vec::new(), Vec::new());
        for member in &mut self.members {
            let Some(parcel) = member.parcels.pop_front() else { continue };
            if parcel.records.is_empty() {
                member.advance(&parcel);
                continue;
            }
            let partition = member.pair.target.partition(member.name.partition);
            records.push(PartitionRecords {
                partition,
                records: parcel.records.clone(),
                mirror_end: member.progress.end,
            });
            sent.push((member, parcel));
        }
        if sent.is_empty() {
            return Ok(());
        }
        let results = self.task.target.produce(self.leaders.1, &records, Acks::ALL, None).await?;
        for ((member, parcel), result) in sent.into_iter().zip(results) {
            match result {
                Ok(base_offset) => {
                    self.records += parcel.count;
                    stored(&self.task, self.leaders.1, member, &parcel, base_offset.get()).await;
                }
                Err(error) => {
                    let source = Box::new(error);
                    member.outcome = Err(MirrorError::NotAppended { offset: member.progress.offset, source });
                    member.parcels.clear();
                }
            }
        }
        Ok(())
    }
}

/// Advances a partition after the target has acknowledged a parcel.
async fn stored(task: &MirrorTask, leader: Destination, member: &mut Member, parcel: &Parcel, base_offset: i64) {
    member.advance(parcel);
    let Some(end) = &mut member.progress.end else {
        return member.progress.runs.add(&parcel.offsets, base_offset);
    };
    let was_empty = std::mem::replace(end, Offset::new(parcel.next)) == Offset::ZERO;
    if was_empty && member.start > 0 {
        // The copy begins where its original does. If this fails, consumers only skip a gap.
        let partition = DeleteRecordsPartition::default().with_partition_index(member.name.partition.get());
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(&member.pair.target.name))
            .with_partitions(vec![partition.with_offset(member.start.min(parcel.next))]);
        drop(task.target.ask(leader, &DeleteRecordsRequest::default().with_topics(vec![topic])).await);
    }
}

/// Makes the parcels of a partition from the response to a fetch.
async fn unpack(
    task: &MirrorTask,
    leader: Destination,
    member: &mut Member,
    result: Result<FetchedPartition, ClientError>,
) -> Result<(), MirrorError> {
    let from = Offset::new(member.progress.offset);
    let data = match result {
        Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
            return out_of_range(task, leader, member).await;
        }
        result => result?,
    };
    if let Some(end) = data.diverges_at {
        // A partition whose log begins after the offset can answer this, too.
        return if data.log_start > from {
            out_of_range(task, leader, member).await
        } else {
            Err(lost(task, end.get()))
        };
    }
    (member.start, member.progress.lag) =
        (data.log_start.get(), data.high_watermark.get().saturating_sub(from.get()).max(0));
    let (end, most_bytes) = (member.progress.end, member.pair.most_bytes);
    if data.records.is_empty() && end.is_none_or(|end| end >= from) {
        return Ok(());
    }
    let convert = move || match end {
        Some(end) => batches::with_offsets(data, from, end).map(VecDeque::from_iter),
        None => batches::as_produced(data, from, most_bytes),
    };
    member.parcels = task.io.compute(convert).await??;
    Ok(())
}

/// Continues at the beginning of the source if that has deleted the records before it.
async fn out_of_range(task: &MirrorTask, leader: Destination, member: &mut Member) -> Result<(), MirrorError> {
    let (topic, name, progress) = (&member.pair.source, &member.name, &mut member.progress);
    let find = |spec| task.source.list_offset(leader, topic.partition(name.partition), spec);
    let start = find(OffsetSpec::LogStart).await??.get();
    if start > progress.offset {
        let (connector, from) = (&task.connector, progress.offset.max(progress.end.map_or(0, Offset::get)));
        if (1..start).contains(&from) {
            tracing::warn!(connector, partition = %name, from, to = start, "the source has deleted records before they were copied");
            task.metrics.skipped.inc_by(start.abs_diff(from));
        }
        (progress.offset, progress.epoch, progress.skips) = (start.max(from), None, true);
        return Ok(());
    }
    let end = find(OffsetSpec::HighWatermark).await??.get();
    match end >= progress.offset {
        // A source whose log is empty may not know the leader epoch any more.
        true if progress.epoch.take().is_some() => Ok(()),
        true => Ok(check("Fetch", ErrorCode::OffsetOutOfRange.code())?),
        false => Err(lost(task, end)),
    }
}

fn lost(task: &MirrorTask, from: i64) -> MirrorError {
    let advice = match task.settings.is_inbound {
        true => REPLACE_COPY,
        false => "stop the connector, and set that offset to continue there",
    };
    MirrorError::Lost { from, advice }
}
