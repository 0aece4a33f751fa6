//! The producers and workers of the queues in `crossings.rs`, and the ledger of what they have seen.
//!
//! A worker fails at once if it gets a job that no worker may get, or if two locks for one key have overlapped.

use crate::client::{Client, Outcome, RECORD_TIME, Role};
use crate::crossings::{Kind, LOCK_MS, MOST_MS, RETENTION_MS};
use crate::queues::start_offset;
use crate::transactions::Producer;
use millrace_model::Batch;
use millrace_model::delivery::{DELIVER_AT, EXPIRES_AT};
use millrace_model::record::encode::HeaderSource;
use millrace_tests::queue::{self, ACCEPT, Got, Member, NO_RESPONSE, NOT_HELD, REJECT, RELEASE};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;

/// The workers begin so late that retention, compaction and expiry reach the first jobs before them.
pub const LATE_MS: u64 = 7_000;
/// The workers of a queue that can lose jobs are absent for [`LATE_MS`] in each period, so it also loses some later.
const PERIOD_MS: u64 = 10_000;
const TRANSACTIONS: u64 = 12;
const KEYS: u64 = 5;
const CARD: &str = "4929123456781234";

/// What the view does with a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Content {
    #[default]
    Shown,
    Hidden,
    /// It is not JSON, so the plugin refuses it.
    Broken,
}

/// A record whose write was acknowledged. All times are milliseconds of the run.
#[derive(Clone, Debug, Default)]
pub struct Job {
    pub key: u64,
    pub content: Content,
    pub due: Option<u64>,
    pub expires: Option<u64>,
    pub written: u64,
    /// True once the commit of its transaction is sent.
    pub may_be_committed: bool,
    pub is_committed: bool,
    pub first_delivery: Option<u64>,
    /// When its first acceptance was sent.
    pub first_acceptance: Option<u64>,
    /// The acceptances that were sent and not refused.
    pub acceptances: u32,
}

/// A time in which a worker has certainly had the lock of a job.
#[derive(Debug)]
pub struct Lock {
    worker: String,
    offset: i64,
    key: u64,
    from: u64,
    until: u64,
}

#[derive(Debug, Default)]
pub struct Entries {
    pub jobs: BTreeMap<i64, Job>,
    /// Only an ordered queue has these.
    pub locks: Vec<Lock>,
    /// True when the producer has ended, and the start offset of the queue has reached the end of the log.
    pub is_finished: bool,
}

/// The jobs of one queue. Clones share them.
#[derive(Clone, Debug)]
pub struct Ledger {
    pub kind: Kind,
    pub entries: Arc<Mutex<Entries>>,
}

impl Ledger {
    pub fn new(kind: Kind) -> Self {
        Self { kind, entries: Arc::default() }
    }

    fn change(&self, offsets: impl IntoIterator<Item = i64>, change: impl Fn(&mut Job)) {
        let mut entries = self.entries.lock().unwrap();
        for offset in offsets {
            change(entries.jobs.get_mut(&offset).unwrap());
        }
    }

    fn note_delivery(&self, Got { offset, value, .. }: &Got, now: u64) -> Outcome<()> {
        let mut entries = self.entries.lock().unwrap();
        let name = format!("queue {}: the job at offset {offset} is delivered at {now} ms", self.kind.name());
        let Some(job) = entries.jobs.get_mut(offset).filter(|job| job.may_be_committed) else {
            return Err(format!("{name}, but its transaction is not committed: {value}"));
        };
        job.first_delivery.get_or_insert(now);
        if job.due.is_some_and(|due| now < due) {
            Err(format!("{name}, before its time: {job:?}"))
        } else if job.content != Content::Shown {
            Err(format!("{name}, but the view does not show it: {job:?}"))
        } else if self.kind == Kind::Ordered && value.contains(CARD) {
            Err(format!("{name}, but the plugin has not masked it: {value}"))
        } else {
            Ok(())
        }
    }

    fn note_lock(&self, worker: &str, offset: i64, (from, until): (u64, u64)) -> Outcome<()> {
        let mut entries = self.entries.lock().unwrap();
        let lock = Lock { worker: worker.to_owned(), offset, key: entries.jobs[&offset].key, from, until };
        if let Some(other) = entries.locks.iter().find(|it| it.key == lock.key && it.from < until && from < it.until) {
            let [first, second] = [other, &lock]
                .map(|it| format!("{} held offset {} from {} to {} ms", it.worker, it.offset, it.from, it.until));
            return Err(format!("queue {}: key {} had two locks: {first}, and {second}", self.kind.name(), lock.key));
        }
        entries.locks.push(lock);
        Ok(())
    }
}

/// Writes transactions until the faults have ended, and waits until the queue has finished them.
pub async fn feed(client: Client, ledger: Ledger) -> Outcome<()> {
    let kind = ledger.kind;
    let mut producer = Producer::start(Client { topic: kind.source(), group: kind.name(), ..client }).await;
    let mut transactions = 0;
    while producer.client.goes_on(transactions, TRANSACTIONS) {
        let client = &producer.client;
        client.idle().await;
        let jobs = Vec::from_iter((0..=client.random.below(5)).map(|_| random_job(client, kind)));
        let commit = client.random.below(4) != 0;
        write(&mut producer, &ledger, &jobs, commit).await;
        transactions += 1;
    }
    // This request completes after the last transaction has ended.
    producer.init().await;
    let mut client = producer.client;
    loop {
        let (end, start) = (client.latest_offset(0).await, start_offset(&mut client).await);
        if end.is_ok_and(|end| start >= Some(end)) {
            ledger.entries.lock().unwrap().is_finished = true;
            return Ok(());
        }
        client.pause().await;
    }
}

fn random_job(Client { random, history, .. }: &Client, kind: Kind) -> Job {
    // Only a queue that holds the retention back may wait for longer than that.
    let longest_ms = if kind == Kind::Short { RETENTION_MS / 2 } else { 2 * RETENTION_MS };
    let contents = [Content::Shown, Content::Shown, Content::Shown, Content::Hidden, Content::Broken];
    Job {
        key: random.below(KEYS),
        content: if kind == Kind::Viewed { random.one_of(&contents) } else { Content::Shown },
        due: (random.below(4) == 0).then(|| history.ms() + random.below(longest_ms)),
        expires: (random.below(6) == 0).then(|| history.ms() + random.below(3_000)),
        ..Job::default()
    }
}

/// Writes one job in a transaction that is aborted, and this one in a transaction that is committed.
pub async fn write_last(client: Client, ledger: Ledger, job: Job) -> Outcome<()> {
    let mut producer = Producer::start(Client { topic: ledger.kind.source(), ..client }).await;
    write(&mut producer, &ledger, &[Job::default()], false).await;
    while !write(&mut producer, &ledger, std::slice::from_ref(&job), true).await {}
    Ok(())
}

/// Writes a job that never becomes due every 30 s, until it is dropped. Each has its own key.
pub async fn keep_scheduling(client: Client, ledger: Ledger) -> Outcome<()> {
    let mut producer = Producer::start(Client { topic: ledger.kind.source(), ..client }).await;
    let mut job = Job { key: KEYS, due: Some(2 * MOST_MS), ..Job::default() };
    loop {
        write(&mut producer, &ledger, std::slice::from_ref(&job), true).await;
        job.key += 1;
        sleep(Duration::from_secs(30)).await;
    }
}

/// Returns the producer's next batch, which has these jobs.
pub fn batch(producer: &Producer, jobs: &[Job]) -> Batch {
    let (written, mut builder) = (producer.client.history.ms(), producer.builder(0));
    let timestamp = |ms: u64| RECORD_TIME.plus_ms(ms.cast_signed());
    for job in jobs {
        let value = match job.content {
            Content::Broken => "not JSON".to_owned(),
            content => format!("{{\"content\":\"{content:?}\",\"card\":\"{CARD}\"}}"),
        };
        let times = [(DELIVER_AT, job.due), (EXPIRES_AT, job.expires)];
        let times = Vec::from_iter(times.into_iter().filter_map(|(name, ms)| Some((name, timestamp(ms?).to_string()))));
        let headers = Vec::from_iter(times.iter().map(|(name, time)| (name.as_bytes(), Some(time.as_bytes()))));
        let key = job.key.to_string();
        builder
            .append(timestamp(written), Some(key.as_bytes()), Some(value.as_bytes()), HeaderSource::Pairs(&headers))
            .unwrap();
    }
    builder.build().unwrap()
}

/// Writes jobs in one transaction. Returns true if that is certainly committed.
async fn write(producer: &mut Producer, ledger: &Ledger, jobs: &[Job], commit: bool) -> bool {
    let (written, batch) = (producer.client.history.ms(), batch(producer, jobs));
    let Some(base) = producer.send("jobs", 0, &batch).await else {
        producer.init().await;
        return false;
    };
    let offsets = base..base + i64::try_from(jobs.len()).unwrap();
    for (offset, job) in offsets.clone().zip(jobs) {
        ledger.entries.lock().unwrap().jobs.insert(offset, Job { written, ..job.clone() });
    }
    producer.client.idle().await;
    ledger.change(offsets.clone(), |job| job.may_be_committed = commit);
    let is_committed = producer.finish(format!("offsets {offsets:?}"), commit).await;
    ledger.change(offsets, |job| job.is_committed = is_committed);
    is_committed
}

struct Worker {
    client: Client,
    ledger: Ledger,
    member: Member,
    /// The next epoch of its session.
    epoch: i32,
}

/// Accepts, releases and rejects jobs, stalls beyond its locks and drops its connections, until it is dropped.
pub async fn work(client: Client, ledger: Ledger) -> Outcome<()> {
    let mut worker = Worker::new(client, ledger);
    let began = worker.client.history.ms();
    sleep(Duration::from_millis(LATE_MS)).await;
    loop {
        let elapsed = (worker.client.history.ms() - began) % PERIOD_MS;
        if worker.ledger.kind.loses_jobs() && elapsed < LATE_MS {
            sleep(Duration::from_millis(LATE_MS - elapsed)).await;
        }
        if worker.epoch == 0 && !worker.join().await {
            worker.client.pause().await;
            continue;
        }
        let asked = worker.client.history.ms();
        let jobs = worker.fetch().await?;
        let (got, fate) = (worker.client.history.ms(), worker.client.random.below(20));
        if jobs.is_empty() {
            worker.client.idle().await;
        } else if fate == 0 {
            (worker.client.connections, worker.epoch) = (BTreeMap::new(), 0);
        } else {
            let work_ms = 5 + worker.client.random.below(if fate == 1 { 2 * LOCK_MS } else { 50 });
            sleep(Duration::from_millis(work_ms)).await;
            let held = (got, worker.client.history.ms());
            let is_confirmed = worker.acknowledge(&jobs).await;
            // The broker also confirms the acknowledgement of an expired lock if another worker has finished the job.
            if is_confirmed && worker.ledger.kind == Kind::Ordered && worker.client.history.ms() < asked + LOCK_MS {
                jobs.iter().try_for_each(|job| worker.ledger.note_lock(&worker.client.name, job.offset, held))?;
            }
        }
    }
}

/// Stays a member of the group and fetches nothing, until it is dropped.
pub async fn stand_still(client: Client, ledger: Ledger) -> Outcome<()> {
    let mut worker = Worker::new(client, ledger);
    loop {
        worker.join().await;
        sleep(Duration::from_secs(10)).await;
    }
}

impl Worker {
    fn new(client: Client, ledger: Ledger) -> Self {
        let name = ledger.kind.name();
        let member = Member { group: name.to_owned(), id: client.name.clone(), ..Member::default() };
        Self { client: Client { topic: name, group: name, ..client }, ledger, member, epoch: 0 }
    }

    /// Returns true if it knows the topic.
    async fn join(&mut self) -> bool {
        let request = self.member.heartbeat(0, self.client.topic);
        let response = self.client.ask(Role::Groups, 1, &request).await;
        match response.ok().and_then(|it| it.assignment?.topic_partitions.pop()) {
            Some(topic) => self.member.topic = topic.topic_id,
            None => self.client.forget(Role::Groups),
        }
        !self.member.topic.is_nil()
    }

    fn failed(&mut self, what: &str, code: i16) {
        self.client.note(format!("{what}: error {code}"));
        self.client.forget(Role::Leader(0));
        self.epoch = 0;
    }

    async fn fetch(&mut self) -> Outcome<Vec<Got>> {
        let most = 1 + i32::try_from(self.client.random.below(6)).unwrap();
        let response = self.client.ask(Role::Leader(0), 2, &self.member.fetch(self.epoch, most, 1_500)).await;
        self.epoch += 1;
        let jobs = response.map_err(|_| NO_RESPONSE).and_then(queue::delivered);
        let jobs = jobs.inspect_err(|code| self.failed("ShareFetch", *code)).unwrap_or_default();
        for job in &jobs {
            self.client.note(format!("offset {}, delivery {}", job.offset, job.count));
            self.ledger.note_delivery(job, self.client.history.ms())?;
        }
        Ok(jobs)
    }

    /// Returns true if the broker has confirmed the acknowledgements.
    async fn acknowledge(&mut self, jobs: &[Got]) -> bool {
        let choices = [ACCEPT, ACCEPT, ACCEPT, ACCEPT, RELEASE, REJECT];
        let types = Vec::from_iter(jobs.iter().map(|_| [self.client.random.one_of(&choices)]));
        let ranges = Vec::from_iter(jobs.iter().zip(&types).map(|(it, kind)| (it.offset, it.offset, &kind[..])));
        let accepted = Vec::from_iter(ranges.iter().filter(|it| it.2[0] == ACCEPT).map(|it| it.0));
        let now = self.client.history.ms();
        self.ledger.change(accepted.iter().copied(), |job| {
            job.acceptances += 1;
            job.first_acceptance.get_or_insert(now);
        });
        let response = self.client.ask(Role::Leader(0), 2, &self.member.acknowledge(self.epoch, &ranges)).await;
        self.epoch += 1;
        let outcome = response.map_err(|_| NO_RESPONSE).and_then(|it| queue::confirmed(&it));
        self.client.note(format!("{ranges:?}: {outcome:?}"));
        match outcome {
            Ok(()) => {}
            Err(NOT_HELD) => self.ledger.change(accepted, |job| job.acceptances -= 1),
            Err(code) => self.failed("ShareAcknowledge", code),
        }
        outcome.is_ok()
    }
}
