//! The list of problems that need an operator on this node: a halted plugin, an unreachable node, a full disk.
//!
//! The module that notices a problem holds a [`Slot`] for it. A problem is listed from the first report until its slot is cleared or dropped, so
//! none outlives the task that has reported it. Only [losses of records](Problems::report_loss) do.
//!
//! Probes run every second for conditions that no event announces. For example, the offset of a plugin is watched from
//! outside of its task, so that a task that hangs is noticed (`follow/lag.rs`). `node/reports/problems/` adds the problems that
//! the metadata shows, and `control-topics/readers/watch.rs` those of readers. For the list of the whole cluster, a node asks
//! the others (`cluster/problems.rs`).

mod code;
mod disks;
mod losses;
mod repairs;
mod trend;

pub use code::Code;
pub use disks::{Disks, owner_subject, quotes_full_disk};
pub use losses::{UnstoredLoss, cause_of_loss};
pub use repairs::Repaired;
pub use trend::LagTrend;

use millrace_model::{Message, NodeId, OwnWords, ProblemSubject, Timestamp, lock, message, millis};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// An entry of the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The [name](Code::name) of its kind. It is text, because a node of a later release can know more kinds.
    pub code: String,
    /// What has the problem, such as `node 3` or `topic orders`.
    pub subject: String,
    /// The subject as data. It is missing if a node of metadata version 13 has reported or passed on the problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<ProblemSubject>,
    /// When it was first noticed, in milliseconds since 1970.
    pub since: i64,
    /// What has happened, and why.
    pub cause: String,
    /// The beginning of the cause, without the details that can name other clients. Only nodes send it to each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub summary: Option<String>,
    /// What an operator should do.
    pub next_step: String,
    /// The own words of the cause and of the next step, as in a [`Message`]. Only nodes send them to each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub own_words: Option<[OwnWords; 2]>,
    /// The nodes that have noticed it, in the list of a cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeId>,
}

impl Problem {
    /// Creates a problem that was first noticed at the time `since`.
    pub fn new(code: Code, subject: ProblemSubject, since: i64, cause: Message, next_step: Message) -> Self {
        let (cause, of_cause) = cause.into_parts();
        let (next_step, of_next_step) = next_step.into_parts();
        Self {
            code: code.name().to_owned(),
            subject: subject.to_string(),
            about: Some(subject),
            since,
            cause,
            summary: None,
            next_step,
            own_words: Some([of_cause, of_next_step]),
            nodes: Vec::new(),
        }
    }

    /// Returns the topic that has the problem, or whose plugin has it.
    pub fn topic(&self) -> Option<&str> {
        self.about.as_ref()?.topic_name()
    }
}

/// The problems of a node. Cheap to clone.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Problems")]
pub struct Problems {
    board: Arc<Mutex<Board>>,
    losses: Arc<losses::Losses>,
    disks: Arc<Disks>,
}

#[derive(Debug, Default)]
struct Board {
    slots: u64,
    /// The current reports by the number of their slot.
    reports: BTreeMap<u64, Report>,
    probes: Vec<Weak<dyn Probe>>,
    repairs: repairs::RepairCounts,
}

/// Notices a problem that no event announces, such as an offset that does not advance.
pub trait Probe: Send + Sync {
    /// Reports or clears the problem. It is called every second, and must not wait.
    fn check(&self);
}

#[derive(Debug)]
struct Report {
    code: Code,
    subject: ProblemSubject,
    since: Instant,
    /// The time at which it ends by itself.
    until: Option<Instant>,
    cause: Message,
    summary: Option<String>,
    next_step: Message,
}

impl Report {
    fn is_current(&self) -> bool {
        self.until.is_none_or(|until| Instant::now() < until)
    }
}

impl Problems {
    /// Returns a slot for a problem that the subject can have. Nothing is listed yet.
    pub fn slot(&self, code: Code, subject: ProblemSubject) -> Slot {
        let mut board = self.board();
        board.slots += 1;
        Slot { problems: self.clone(), number: board.slots, code, subject }
    }

    /// Returns what this node knows about the space on the disks.
    pub fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Adds a probe, until the caller drops it.
    pub fn add_probe(&self, probe: &Arc<dyn Probe>) {
        self.board().probes.push(Arc::downgrade(probe));
    }

    /// Runs all probes.
    pub fn check_probes(&self) {
        let mut board = self.board();
        board.probes.retain(|probe| probe.strong_count() > 0);
        let probes = board.probes.clone();
        drop(board);
        probes.iter().filter_map(Weak::upgrade).for_each(|probe| probe.check());
    }

    /// Returns the problems, sorted by code and subject, and then the losses that are not stored. Of several with the same code and subject, it has the oldest, and counts the others.
    pub fn list(&self, now: Timestamp) -> Vec<Problem> {
        let board = self.board();
        let mut reports: Vec<&Report> = board.reports.values().filter(|report| report.is_current()).collect();
        reports.sort_by_key(|report| (report.code, &report.subject, report.since));
        let problem = |same: &[&Report]| {
            let (report, others) = same.split_first()?;
            let since = now.get().saturating_sub(millis(report.since.elapsed()));
            let mut cause = report.cause.clone();
            if !others.is_empty() {
                cause.push(&message!(" (and {count} more like it)", count = others.len()));
            }
            let problem = Problem::new(report.code, report.subject.clone(), since, cause, report.next_step.clone());
            Some(Problem { summary: report.summary.clone(), ..problem })
        };
        let listed = reports.chunk_by(|a, b| (a.code, &a.subject) == (b.code, &b.subject)).filter_map(problem);
        listed.chain(self.losses.list(now)).collect()
    }

    fn board(&self) -> MutexGuard<'_, Board> {
        lock(&self.board)
    }
}

/// The place of one problem in the list. Dropping it removes the problem.
#[derive(Debug)]
pub struct Slot {
    problems: Problems,
    number: u64,
    code: Code,
    subject: ProblemSubject,
}

impl Slot {
    /// Lists the problem. If it is listed already, this replaces its texts and keeps its time.
    pub fn report(&self, cause: impl Into<Message>, next_step: impl Into<Message>) {
        self.put(None, cause.into(), None, next_step.into());
    }

    /// Like [`Self::report`], for a cause whose details only those may see who may describe the cluster.
    pub fn report_with_details(&self, summary: &Message, details: &dyn Display, next_step: Message) {
        self.put(None, message!("{summary}: {details}"), Some(summary.to_string()), next_step);
    }

    /// Like [`Self::report`], for events that have no end of their own. The problem is listed until this time has passed without another report.
    pub fn report_for(&self, time: Duration, cause: impl Into<Message>, next_step: impl Into<Message>) {
        self.put(Some(Instant::now() + time), cause.into(), None, next_step.into());
    }

    fn put(&self, until: Option<Instant>, cause: Message, summary: Option<String>, next_step: Message) {
        let mut board = self.problems.board();
        let listed = board.reports.get(&self.number).filter(|report| report.is_current());
        let since = listed.map_or_else(Instant::now, |report| report.since);
        let report = Report { code: self.code, subject: self.subject.clone(), since, until, cause, summary, next_step };
        board.reports.insert(self.number, report);
    }

    /// Removes the problem, if it is listed.
    pub fn clear(&self) {
        self.problems.board().reports.remove(&self.number);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.clear();
    }
}
