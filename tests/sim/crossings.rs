//! The phases and the rules of a run in which queues meet retention, compaction, transactions, plugins and restarts.
//!
//! ```text
//! jobs wait for the workers ─▶ the queues work during faults ─▶ all jobs have ended ─▶ readers stand still
//! ```
//!
//! Retention and compaction remove jobs before and during the faults, and the listed losses must count them all.
//! `jobs.rs` has the clients of the queues, and `readers.rs` the other readers.

use crate::client::{Client, Outcome};
use crate::faults::{Fault, Lane};
use crate::jobs::{self, Content, Job, Ledger};
use crate::machine::Machine;
use crate::readers;
use crate::world::World;
use millrace_files::topic::SourceFile;
use millrace_model::record::Records;
use millrace_model::{Batch, PartitionId, rewrite};
use millrace_partition::PartitionHandle;
use millrace_problems::{Code, Problem};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub const LOCK_MS: u64 = 1_000;
pub const RETENTION_MS: u64 = 2_000;
/// The age at which a job without a hold is deleted: its segment has rolled, and retention has been applied.
const DELETED_MS: u64 = RETENTION_MS + 3_000;
/// The time limit of a run.
pub const MOST_MS: u64 = 900_000;
/// The time within which the nodes must start, and the queues must end their jobs.
const BOUND_MS: u64 = 90_000;
/// The time within which a standstill must be listed. Its three minutes begin anew if the coordinator changes.
const STANDSTILL_MS: u64 = 420_000;
/// The time within which all nodes take the accounts of their readers.
const ACCOUNTS_MS: u64 = 20_000;
const POLL_MS: u64 = 500;

/// The queues. Each has transactions, delayed jobs and jobs that expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Retention deletes its jobs.
    Short,
    /// It keeps the order of each key and holds the retention back. A plugin masks its jobs at the produce stage.
    Ordered,
    /// Compaction replaces its jobs.
    Compacted,
    /// It reads a view, and holds back the retention of the source.
    Viewed,
}

const KINDS: [Kind; 4] = [Kind::Short, Kind::Ordered, Kind::Compacted, Kind::Viewed];

impl Kind {
    /// Returns the name of the group, and of the topic or view that it reads.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Short => "short",
            Self::Ordered => "ordered",
            Self::Compacted => "compacted",
            Self::Viewed => "viewed",
        }
    }

    /// Returns the topic that stores the jobs.
    pub const fn source(self) -> &'static str {
        match self {
            Self::Viewed => "unfiltered",
            _ => self.name(),
        }
    }

    /// Returns true if nothing keeps its jobs until they are done.
    pub const fn loses_jobs(self) -> bool {
        matches!(self, Self::Short | Self::Compacted)
    }

    /// Returns true if the problem has this code and is about this queue.
    fn has(self, code: Code, problem: &Problem) -> bool {
        problem.code == code.name() && problem.subject.starts_with(&format!("share group {},", self.name()))
    }
}

/// Returns true if retention or compaction removes records of this topic.
pub fn is_cleaned(topic: &str) -> bool {
    KINDS.iter().any(|kind| kind.source() == topic)
}

pub fn files(replicas: u8) -> Vec<SourceFile> {
    let topic = |kind: Kind, configs: &str| {
        format!(
            "[topic]\nname = '{}'\npartitions = 1\nreplication-factor = {replicas}\n\
             [topic.config]\n'segment.ms' = 500\n{configs}\n",
            kind.source()
        )
    };
    let queue = |kind: Kind, keys: &str| {
        let name = kind.name();
        format!(
            "[[queue]]\ngroup = '{name}'\nlock = '{LOCK_MS}ms'\ndeliveries = 4\nin-flight = 100\nbackoff = '200ms'\n\
             dead-letter-topic = 'dlq.{name}'\n{keys}\n"
        )
    };
    let retention = format!("'retention.ms' = {RETENTION_MS}");
    let compaction = "'cleanup.policy' = 'compact'\n'min.cleanable.dirty.ratio' = '0.1'";
    let mask = "[[plugin]]\nuse = 'mask-fields@1'\nstage = 'produce'\non-fault = 'reject'\nconfig.fields = ['card']\n";
    let view = "[topic]\nname = 'viewed'\nkind = 'view'\nof = 'unfiltered'\n\
                [[plugin]]\nuse = 'filter-fields@1'\nstage = 'fetch'\nconfig.where = \"content == 'Shown'\"\n";
    let no_hold = "hold-retention = false";
    let order = "hold-retention = '1GiB'\norder = 'key'";
    let texts = [
        ("short", [topic(Kind::Short, &retention), queue(Kind::Short, no_hold)].concat()),
        ("ordered", [topic(Kind::Ordered, &retention), mask.to_owned(), queue(Kind::Ordered, order)].concat()),
        ("compacted", [topic(Kind::Compacted, compaction), queue(Kind::Compacted, no_hold)].concat()),
        ("unfiltered", topic(Kind::Viewed, &retention)),
        ("viewed", [view.to_owned(), queue(Kind::Viewed, "")].concat()),
    ];
    texts.into_iter().map(|(name, text)| SourceFile { file: format!("{name}.toml"), text }).collect()
}

/// How often each crossing has occurred.
type Counts = Vec<(&'static str, usize)>;

impl World {
    /// Runs the phases. The nodes must have been started.
    pub fn cross_queues(&mut self, lanes: &mut [Lane]) -> Outcome<()> {
        self.await_rule(BOUND_MS, |world| match world.servers.iter().all(|it| it.console.problems().is_some()) {
            true => Ok(()),
            false => Err("the nodes have not started and applied the topic files".to_owned()),
        })?;
        let ledgers = KINDS.map(Ledger::new);
        let faults_ms = self.time.ms() + jobs::LATE_MS;
        let restarts = self.work_on(&ledgers, lanes)?;
        let accounts =
            |world: &Self| ledgers.iter().map(|it| world.account(it, faults_ms)).collect::<Outcome<Vec<_>>>();
        let counts = self.await_rule(BOUND_MS, accounts)?;
        self.clients.clear();

        // These minutes cost a cluster more than the rest of its run.
        let stands_still = self.scenario.nodes == 1 || self.seed.is_multiple_of(3);
        if stands_still {
            self.check_standstill(&ledgers)?;
        }
        let mut sums = BTreeMap::from([("orderly restarts", restarts), ("standstills", usize::from(stands_still))]);
        for (name, count) in counts.into_iter().flatten() {
            *sums.entry(name).or_default() += count;
        }
        let sums = Vec::from_iter(sums.iter().map(|(name, count)| format!("{name}: {count};")));
        self.note(format!("crossings: {}", sums.join(" ")));
        Ok(())
    }

    /// Waits until a rule holds, and fails with the last reason why it does not.
    fn await_rule<T>(&mut self, bound_ms: u64, check: impl Fn(&Self) -> Outcome<T>) -> Outcome<T> {
        let until_ms = self.time.ms() + bound_ms;
        loop {
            match check(self) {
                Ok(result) => return Ok(result),
                Err(reason) if self.time.ms() > until_ms => return Err(format!("after {bound_ms} ms: {reason}")),
                Err(_) => self.wait(&mut [], POLL_MS)?,
            }
        }
    }

    fn start_on_queue<F>(&mut self, ledger: &Ledger, work: impl FnOnce(Client, Ledger) -> F)
    where
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        let number = u8::try_from(self.clients.len()).unwrap();
        let address = IpAddr::from(Ipv4Addr::new(10, 0, 1, number));
        let client = Client { pace_ms: 400, ..self.client(&format!("{}{number}", ledger.kind.name()), address) };
        self.clients.push((address, Machine::start(work(client, ledger.clone()))));
    }

    /// Starts the clients of queues, and lets the producers write until the faults have ended. Returns the number of
    /// orderly restarts.
    fn work_on(&mut self, ledgers: &[Ledger], lanes: &mut [Lane]) -> Outcome<usize> {
        let goes_on = Arc::new(AtomicBool::new(true));
        for ledger in ledgers {
            let is_disturbed = Arc::clone(&goes_on);
            self.start_on_queue(ledger, |client, ledger| jobs::feed(Client { is_disturbed, ..client }, ledger));
            for _ in 0..3 {
                self.start_on_queue(ledger, jobs::work);
            }
        }
        self.wait(&mut [], jobs::LATE_MS)?;
        let mut restarts = BTreeSet::new();
        while !lanes.iter().all(|lane| lane.schedule.is_over()) {
            self.step(lanes)?;
            let faults = lanes.iter().filter_map(|lane| lane.active_fault.as_ref());
            restarts.extend(faults.filter(|it| it.fault == Fault::Shutdown).map(|it| it.since_ms));
        }
        goes_on.store(false, Ordering::Relaxed);
        Ok(restarts.len())
    }

    /// Checks that each committed job is accepted, has a dead letter, or is counted as lost, unless its queue is not
    /// meant to deliver it. The faults have begun at `faults_ms`.
    fn account(&self, ledger: &Ledger, faults_ms: u64) -> Outcome<Counts> {
        let (kind, name, entries) = (ledger.kind, ledger.kind.name(), ledger.entries.lock().unwrap());
        let (jobs, letters) = (&entries.jobs, letters(&self.leader_of(&format!("dlq.{name}"))?)?);
        let log_start = self.leader_of(kind.source())?.log_start().get();
        let (mut lost, mut hidden) = (Vec::new(), 0);
        for (offset, job) in jobs {
            if !job.is_committed || job.acceptances > 0 || letters.contains_key(offset) {
                continue;
            }
            let has_successor = jobs.range(offset + 1..).any(|(_, it)| it.key == job.key && it.may_be_committed);
            match kind {
                Kind::Viewed if job.content == Content::Hidden => hidden += 1,
                Kind::Compacted if has_successor => lost.push(*offset),
                Kind::Short if *offset < log_start => lost.push(*offset),
                _ => {
                    return Err(format!(
                        "queue {name}: the job at offset {offset} is not accepted and has no dead letter, and the log \
                         begins at {log_start}: {job:?}; {}",
                        self.describe_problems()
                    ));
                }
            }
        }
        self.check_loss(kind, &lost)?;
        if kind == Kind::Ordered {
            check_order(jobs, &letters)?;
        }
        if !entries.is_finished {
            let problems = self.describe_problems();
            return Err(format!("queue {name}: its start offset has not reached the end of the log; {problems}"));
        }
        let count = |is_counted: &dyn Fn(&Job) -> bool| jobs.values().filter(|job| is_counted(job)).count();
        let with_cause = |words: &str| letters.values().filter(|cause| cause.contains(words)).count();
        let is_holding = matches!(kind, Kind::Ordered | Kind::Viewed) && log_start > 0;
        let lost_by = |loser: Kind, since_ms: u64| {
            lost.iter().filter(|offset| kind == loser && jobs[*offset].written >= since_ms).count()
        };
        Ok(vec![
            ("lost to retention", lost_by(Kind::Short, 0)),
            ("lost to retention during faults", lost_by(Kind::Short, faults_ms)),
            ("kept by a hold", count(&|job: &Job| is_holding && job.first_delivery > Some(job.written + DELETED_MS))),
            ("replaced by compaction", lost_by(Kind::Compacted, 0)),
            ("replaced by compaction during faults", lost_by(Kind::Compacted, faults_ms)),
            ("aborted", count(&|job: &Job| !job.may_be_committed)),
            ("hidden by the view", hidden),
            ("refused by the view", with_cause("plugin of the view")),
            ("delayed", count(&|job: &Job| job.due.is_some() && job.first_delivery.is_some())),
            ("expired", with_cause("has expired")),
            ("locks of masked jobs in order", entries.locks.len()),
        ])
    }

    /// Checks that each node lists at least as many records as a queue has lost.
    fn check_loss(&self, kind: Kind, lost: &[i64]) -> Outcome<()> {
        for server in &self.servers {
            let problems = server.console.problems().unwrap_or_default();
            let cause = problems.iter().find(|it| kind.has(Code::RecordsSkipped, it)).map_or("", |it| &it.cause);
            let numbers = cause.split("up to ").filter_map(|rest| rest.split(' ').next()?.parse::<usize>().ok());
            let listed: usize = numbers.sum();
            if listed < lost.len() {
                return Err(format!(
                    "queue {}: the {} unfinished jobs at {lost:?} were removed, but {} lists {listed}: {cause:?}",
                    kind.name(),
                    lost.len(),
                    server.address()
                ));
            }
        }
        Ok(())
    }

    /// Leaves a job for one queue, and for the others only records that they cannot get. Nobody fetches any more.
    /// The groups and plugins of `readers.rs` stand still at the same time.
    fn check_standstill(&mut self, ledgers: &[Ledger; 4]) -> Outcome<()> {
        let [_, ordered, compacted, viewed] = ledgers;
        let not_due = Job { due: Some(2 * MOST_MS), ..Job::default() };
        let hidden = Job { content: Content::Hidden, ..Job::default() };
        for (ledger, job) in [(ordered, not_due), (viewed, hidden), (compacted, Job::default())] {
            let work = |client| jobs::write_last(client, ledger.clone(), job);
            self.administer(&mut [], "the last job of a queue is not written", work)?;
        }
        for ledger in ledgers {
            self.start_on_queue(ledger, jobs::stand_still);
        }
        if self.seed.is_multiple_of(2) {
            self.start_on_queue(compacted, jobs::keep_scheduling);
        }
        self.start_readers();
        self.await_rule(STANDSTILL_MS, |world| {
            let problems = world.listed_problems();
            let outcome = match problems.iter().any(|it| Kind::Compacted.has(Code::ReaderStalled, it)) {
                true => readers::check_listed(&problems),
                false => Err("queue compacted: a job waits and it is not listed as stalled".to_owned()),
            };
            outcome.map_err(|reason| format!("{reason}; {}", world.describe_problems()))
        })?;
        self.wait(&mut [], ACCOUNTS_MS)?;
        self.clients.clear();
        let problems = self.listed_problems();
        for kind in [Kind::Short, Kind::Ordered, Kind::Viewed] {
            let codes = [Code::ReaderStalled, Code::LagGrowing, Code::QueueStalled];
            if let Some(problem) = problems.iter().find(|it| codes.iter().any(|code| kind.has(*code, it))) {
                return Err(format!("queue {}: it has got all that it can, but is listed: {problem:?}", kind.name()));
            }
        }
        if self.leader_of(readers::COPIED)?.high_watermark().get() == 0 {
            return Err("the plugin copy has written nothing".to_owned());
        }
        readers::check_unlisted(&problems)
    }

    fn leader_of(&self, topic: &str) -> Outcome<PartitionHandle> {
        let views = self.views().into_iter();
        let mut replicas =
            views.filter_map(|view| view.partitions.get(view.cluster.image().locate(topic, PartitionId::new(0))?));
        replicas.find(|it| it.assignment().is_leader()).ok_or_else(|| format!("{topic} has no leader"))
    }

    fn listed_problems(&self) -> Vec<Problem> {
        self.servers.iter().flat_map(|server| server.console.problems().unwrap_or_default()).collect()
    }

    fn describe_problems(&self) -> String {
        let all = self.listed_problems().into_iter().map(|it| format!("{} {}: {}", it.code, it.subject, it.cause));
        format!("the nodes list {:?}", BTreeSet::from_iter(all))
    }
}

/// Checks that no job was delivered before each earlier job of its key was accepted, unless that has a dead letter.
fn check_order(jobs: &BTreeMap<i64, Job>, letters: &BTreeMap<i64, String>) -> Outcome<()> {
    for (offset, job) in jobs {
        let Some(delivered) = job.first_delivery else { continue };
        for (before, earlier) in jobs.range(..*offset).filter(|(_, it)| it.key == job.key && it.is_committed) {
            if !letters.contains_key(before) && earlier.first_acceptance.is_none_or(|at| at > delivered) {
                return Err(format!(
                    "queue ordered: the job at offset {offset} was delivered at {delivered} ms, before the job of the \
                     same key at offset {before} was accepted: {earlier:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Returns the causes in the committed dead letters, by the offsets of their jobs.
fn letters(partition: &PartitionHandle) -> Outcome<BTreeMap<i64, String>> {
    let (mut found, mut next, end) = (BTreeMap::new(), partition.log_start(), partition.high_watermark());
    while next < end {
        let read = partition.reader().read(next, end, 1 << 20, true).map_err(|error| error.to_string())?;
        for batch in Batch::all(read.to_bytes().map_err(|error| error.to_string())?) {
            let batch = batch.map_err(|error| error.to_string())?;
            let plain = rewrite::plain_records(&batch, 1 << 20).map_err(|error| error.to_string())?;
            for record in Records::new(&plain, batch.header().records_count) {
                let headers = record.map_err(|error| error.to_string())?.headers();
                let [offset, cause] = ["__dlq.errors.offset", "__dlq.errors.message"].map(|name| {
                    let value = headers.last(name.as_bytes()).and_then(|header| header.value);
                    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
                });
                found.insert(
                    offset.parse::<i64>().map_err(|_| format!("a dead letter names offset {offset:?}"))?,
                    cause,
                );
            }
            next = batch.header().next_offset();
        }
    }
    Ok(found)
}
