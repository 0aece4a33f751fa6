//! The list of what needs a person on this node: a halted plugin, an unreachable node, a full disk.
//!
//! The module that notices a problem holds a [`Slot`] for it. A problem is listed from the first report until its slot is cleared or dropped, so
//! none outlives the task that has reported it.

mod code;

pub use code::Code;

use millrace_model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;

/// An entry of the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The [name](Code::name) of its kind. It is text, because a node of a later release can know more kinds.
    pub code: String,
    /// What has the problem, such as `node 3` or `topic orders`.
    pub subject: String,
    /// When it was first noticed, in milliseconds since 1970.
    pub since: i64,
    /// What has happened, and why.
    pub cause: String,
    /// What a person should do.
    pub next_step: String,
}

/// The problems of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Problems {
    board: Arc<Mutex<Board>>,
}

#[derive(Debug, Default)]
struct Board {
    slots: u64,
    /// The current reports by the number of their slot.
    reports: BTreeMap<u64, Report>,
}

#[derive(Debug)]
struct Report {
    code: Code,
    subject: String,
    since: Instant,
    cause: String,
    next_step: String,
}

impl Problems {
    /// Returns a slot for a problem that the subject can have. Nothing is listed yet.
    pub fn slot(&self, code: Code, subject: impl Into<String>) -> Slot {
        let mut board = self.board();
        board.slots += 1;
        Slot { problems: self.clone(), number: board.slots, code, subject: subject.into() }
    }

    /// Returns the problems, sorted by code and subject. Of several with the same code and subject, it has the oldest.
    pub fn list(&self, now: Timestamp) -> Vec<Problem> {
        let board = self.board();
        let mut reports: Vec<&Report> = board.reports.values().collect();
        reports.sort_by_key(|report| (report.code, &report.subject, report.since));
        reports.dedup_by_key(|report| (report.code, &report.subject));
        let problem = |report: &Report| Problem {
            code: report.code.name().to_owned(),
            subject: report.subject.clone(),
            since: now.get().saturating_sub(i64::try_from(report.since.elapsed().as_millis()).unwrap_or(i64::MAX)),
            cause: report.cause.clone(),
            next_step: report.next_step.clone(),
        };
        reports.into_iter().map(problem).collect()
    }

    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of one problem in the list. Dropping it removes the problem.
#[derive(Debug)]
pub struct Slot {
    problems: Problems,
    number: u64,
    code: Code,
    subject: String,
}

impl Slot {
    /// Lists the problem. If it is listed already, this replaces its texts and keeps its time.
    pub fn report(&self, cause: impl Into<String>, next_step: impl Into<String>) {
        let mut board = self.problems.board();
        let since = board.reports.get(&self.number).map_or_else(Instant::now, |report| report.since);
        let (code, subject) = (self.code, self.subject.clone());
        board
            .reports
            .insert(self.number, Report { code, subject, since, cause: cause.into(), next_step: next_step.into() });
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
