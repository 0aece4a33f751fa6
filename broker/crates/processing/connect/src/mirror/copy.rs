//! Moves the records. A round is one fetch from a leader of the source, and the requests that give its records to one leader of the target.
//! Each such pair of leaders has one round at a time, so a broker that is down holds up only its own partitions.

use super::error::MirrorError;
use super::fetch_size::FetchSize;
use super::member::{Member, compare_anchors};
use super::progress::{PartitionName, Progress};
use super::task::{MirrorTask, Subject};
use millrace_client::{Acks, Destination, FetchOptions, Meter as _, OffsetSpec, PartitionRecords, TopicMetadata};
use millrace_metrics::RecordBalance;
use millrace_model::{IntoOrdered as _, lock};
use millrace_protocol::ApiKey;
use millrace_shares::Tenant;
use millrace_topic_io::{Pace, chunk};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The time for which a fetch waits for records.
const WAIT_MS: i32 = 500;
/// The bounds of the most bytes of a fetch.
const FETCH_BYTES: (usize, usize) = (64 << 10, 4 << 20);
/// The least time of a round that gets nothing, whatever the source does.
const IDLE_ROUND: Duration = Duration::from_millis(100);

/// The leaders in the source and in the target.
type Leaders = (Destination, Destination);

/// Copies until the future completes and the rounds have ended.
pub(super) async fn run(task: &Arc<MirrorTask>, stop: impl Future<Output = ()>) {
    let mut stop = std::pin::pin!(stop);
    let mut plans = task.topics.subscribe();
    let (mut rounds, mut busy) = (JoinSet::new(), BTreeMap::<Leaders, Vec<PartitionName>>::new());
    let (mut held, mut due) = (BTreeMap::<PartitionName, Instant>::new(), Instant::now());
    let mut turns = BTreeMap::<Leaders, usize>::new();
    let mut flows = BTreeMap::<Leaders, Flow>::new();
    let is_stopped = watch::Sender::new(false);
    loop {
        let topics = Arc::clone(&plans.borrow_and_update());
        let now = Instant::now();
        held.retain(|_, until| *until > now);
        let mut ready = BTreeMap::<Leaders, Vec<Member>>::new();
        let (running, mut lanes): (BTreeSet<_>, _) = (busy.values().flatten().into_set(), BTreeSet::new());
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
            let round = Round {
                task: Arc::clone(task),
                leaders,
                members,
                flow: flows.remove(&leaders).unwrap_or_default(),
                records: 0,
            };
            rounds.spawn(Tenant::current().run(Box::pin(round.run(bytes, is_stopped.subscribe()))));
        }
        let next = held.values().copied().chain([due]).filter(|time| *time > now).min();
        tokio::select! {
            biased;
            () = &mut stop => {
                is_stopped.send_replace(true);
                return while rounds.join_next().await.is_some() {};
            }
            Some(ended) = rounds.join_next() => {
                // After a panic the task is opened again.
                let Ok((Round { leaders, flow, records, .. }, failed)) = ended else { return };
                flows.insert(leaders, flow);
                busy.remove(&leaders);
                held.extend(failed);
                due = due.max(now) + task.rate.map_or(Duration::ZERO, |rate| Duration::from_secs(records) / rate);
            }
            _ = plans.changed() => {}
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
        }
    }
}

/// What a round leaves to the next one between the same leaders.
#[derive(Default)]
struct Flow {
    size: FetchSize,
    pace: Pace,
    /// Whether the source had more records than the round has copied. The next one then does not wait for the pace.
    has_backlog: bool,
}

struct Round {
    task: Arc<MirrorTask>,
    leaders: Leaders,
    members: Vec<Member>,
    flow: Flow,
    /// The records that it has copied.
    records: u64,
}

impl Round {
    /// Returns the round, and the partitions that have failed with the times of their next attempts.
    async fn run(mut self, bytes: usize, stop: watch::Receiver<bool>) -> (Self, Vec<(PartitionName, Instant)>) {
        let copied = self.copy(bytes, stop).await;
        let mut failed = Vec::new();
        for Member { name, mut progress, outcome, is_withheld, .. } in std::mem::take(&mut self.members) {
            let error = outcome.as_ref().and(copied.as_ref()).err();
            // A response that withholds the records neither is a problem nor ends one.
            let is_known = !is_withheld || error.is_some();
            let pause = is_known.then(|| self.task.note(Subject::Partition(name.clone()), error)).flatten();
            if let Some(pause) = pause {
                progress.is_end_current = false;
                progress.compared = None;
                failed.push((name.clone(), Instant::now() + pause));
                self.task.outdated.notify_one();
            }
            // One of the topics may have been created anew meanwhile.
            if let Some(present) =
                lock(&self.task.progress).get_mut(&name).filter(|it| it.ids == progress.ids && !it.is_new)
            {
                *present = Progress { is_deleted: present.is_deleted, ..progress };
            }
        }
        self.task.metrics.records.inc_by(self.records);
        self.task.metrics.balance.add(RecordBalance::all_written(self.records));
        (self, failed)
    }

    async fn copy(&mut self, mut bytes: usize, mut stop: watch::Receiver<bool>) -> Result<(), MirrorError> {
        if !std::mem::take(&mut self.flow.has_backlog) {
            self.flow.pace.wait().await;
        }
        let is_inbound = self.task.settings.is_inbound;
        if is_inbound {
            tokio::select! {
                biased;
                () = stopped(&mut stop) => return Ok(()),
                () = self.task.account.await_turn() => {}
            }
            let target = self.task.account.target().and_then(|it| usize::try_from(it).ok());
            bytes = target.map_or(bytes, |target| bytes.min(target.max(FETCH_BYTES.0)));
        }
        for member in &mut self.members {
            if is_inbound && !member.progress.is_end_current && member.outcome.is_ok() {
                let copy = member.pair.target.partition(member.name.partition);
                let end = self.task.target.list_offset(self.leaders.1, copy, OffsetSpec::HighWatermark).await?;
                member.outcome = match end {
                    Ok(end) => member.resume(&self.task, end).await,
                    Err(error) => Err(error.into()),
                };
            }
        }
        let began = Instant::now();
        // A quota can make each request to the other cluster wait for minutes.
        let stable_ends = tokio::select! {
            biased;
            () = stopped(&mut stop) => return Ok(()),
            fetched = self.fetch(bytes) => fetched?,
        };
        if self.members.iter().all(|member| member.parcels.is_empty()) {
            sleep_until(began + IDLE_ROUND).await;
        }
        while self.members.iter().any(|member| !member.parcels.is_empty()) {
            tokio::select! {
                biased;
                () = self.task.target.await_quota(self.leaders.1, ApiKey::Produce) => {}
                () = stopped(&mut stop) => break,
            }
            self.produce().await?;
        }
        let is_behind =
            |member: &Member| stable_ends.get(&member.name).is_some_and(|end| member.progress.offset < *end);
        self.flow.has_backlog = self.members.iter().any(is_behind);
        Ok(())
    }

    /// Gives the members their parcels. Returns the last stable offsets of the source.
    async fn fetch(&mut self, most_bytes: usize) -> Result<BTreeMap<PartitionName, i64>, MirrorError> {
        let mut stable_ends = BTreeMap::new();
        let bytes = i32::try_from(self.flow.size.bytes(most_bytes)).unwrap_or(i32::MAX);
        // An outbound mirror takes only this much of a partition at a time.
        let most = if self.task.settings.is_inbound { bytes } else { bytes.min(chunk::READ.cast_signed()) };
        let asked: Vec<_> = self.members.iter_mut().filter(|member| member.outcome.is_ok()).collect();
        if asked.is_empty() {
            return Ok(stable_ends);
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
        self.flow.size.adapt(&results, Instant::now())?;
        let mut fetched = Vec::new();
        for (member, result) in asked.into_iter().zip(results) {
            if let Ok(data) = &result {
                stable_ends.insert(member.name.clone(), data.last_stable.get());
            }
            match member.accept(&self.task, self.leaders.0, result).await {
                Ok(data) => fetched.extend(data.map(|data| (member, data))),
                Err(error) => member.outcome = Err(error),
            }
        }
        compare_anchors(&self.task, self.leaders.0, &mut fetched, most_bytes).await?;
        for (member, data) in fetched {
            if member.outcome.is_ok() {
                member.outcome = member.unpack(&self.task, data).await;
            }
        }
        Ok(stable_ends)
    }

    /// Sends the next parcel of each partition.
    async fn produce(&mut self) -> Result<(), MirrorError> {
        let mut records = Vec::new();
        let mut sent = Vec::new();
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
        if self.task.settings.is_inbound {
            // Nothing is withheld, because the account has no transaction.
            self.task.account.admit(records.iter().map(|it| it.records.len() as u64).sum());
        }
        let results = self.task.target.produce(self.leaders.1, &records, Acks::ALL, None).await?;
        for ((member, parcel), result) in sent.into_iter().zip(results) {
            match result {
                Ok(base_offset) => {
                    self.records += parcel.count;
                    member.stored(&self.task, self.leaders.1, &parcel, base_offset.get()).await;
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

async fn stopped(stop: &mut watch::Receiver<bool>) {
    drop(stop.wait_for(|is_stopped| *is_stopped).await);
}
