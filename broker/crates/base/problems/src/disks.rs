//! What a node knows about the space on the disks of its cluster: which disks are full, and whose tasks must leave the
//! rest to others.
//!
//! Both are entries in the lists of problems. The watch of the data directories copies those of this node here
//! (`node/dirs/disks.rs`), and those of the other nodes are fetched while somebody needs them (`cluster/problems.rs`).

use crate::{Code, Problem};
use millrace_model::{Message, NodeId, lock, message};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The least time between two requests to the other nodes.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The age from which their answers no longer count.
const STALE: Duration = Duration::from_secs(30);
/// How Rust shows ENOSPC and EDQUOT, also in a guest. The servers that connectors talk to write them differently.
const SYSTEM_ERRORS: [&str; 2] = ["No space left on device (os error", "uota exceeded (os error"];

/// The disks of the cluster, as a node knows them.
#[derive(Debug, Default)]
pub struct Disks {
    node: OnceLock<NodeId>,
    known: Mutex<Known>,
    /// The bytes that tasks may write before the directories are examined again.
    unexamined: AtomicI64,
    must_examine: Notify,
}

#[derive(Debug, Default)]
struct Known {
    here: Shortage,
    elsewhere: Shortage,
    asked: Option<Instant>,
}

#[derive(Debug, Default)]
struct Shortage {
    full: BTreeSet<NodeId>,
    /// The subjects of the problems [`Code::DiskLow`].
    waiting: BTreeSet<String>,
}

impl Known {
    fn current(&self) -> impl Iterator<Item = &Shortage> {
        let is_fresh = self.asked.is_some_and(|asked| asked.elapsed() < STALE);
        std::iter::once(&self.here).chain(is_fresh.then_some(&self.elsewhere))
    }
}

/// Returns the subject of the problem [`Code::DiskLow`] for an owner's principal.
pub fn owner_subject(principal: Option<&str>) -> String {
    principal.map_or_else(|| "tasks without an owner".to_owned(), |it| format!("tasks of {}", it.escape_debug()))
}

/// Returns true if a text quotes the error that the operating system has for a full disk. Compilers, guests and stores
/// pass that error on only as a text.
pub fn quotes_full_disk(text: &str) -> bool {
    SYSTEM_ERRORS.iter().any(|error| text.contains(error))
}

fn full(node: NodeId) -> String {
    format!("the disk of node {node} is full")
}

impl Disks {
    /// Takes what the watch of this node has found. [`Self::await_writes`] returns after tasks have written `room` bytes.
    pub fn set_here(&self, node: NodeId, is_full: bool, waiting: BTreeSet<String>, room: u64) {
        self.node.get_or_init(|| node);
        lock(&self.known).here = Shortage { full: is_full.then_some(node).into_iter().collect(), waiting };
        self.unexamined.store(i64::try_from(room).unwrap_or(i64::MAX), Ordering::Relaxed);
    }

    /// Returns true if the caller is to ask the other nodes now.
    pub fn begin_asking(&self) -> bool {
        let mut known = lock(&self.known);
        let age = known.asked.map_or(STALE, |asked| asked.elapsed());
        if age >= STALE {
            known.elsewhere = Shortage::default();
        }
        if age >= ASK_EVERY {
            known.asked = Some(Instant::now());
        }
        age >= ASK_EVERY
    }

    /// Takes the problems of the other nodes. One that has not answered counts as having space.
    pub fn set_elsewhere(&self, answers: Vec<(NodeId, Vec<Problem>)>) {
        let mut found = Shortage::default();
        for (node, problems) in answers {
            for problem in problems {
                if problem.code == Code::DiskFull.name() {
                    found.full.insert(node);
                } else if problem.code == Code::DiskLow.name() {
                    found.waiting.insert(problem.subject);
                }
            }
        }
        lock(&self.known).elsewhere = found;
    }

    /// Counts bytes that a task writes. A fast task could fill a small disk between two examinations.
    pub fn note_written(&self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(0);
        if (1..=bytes).contains(&self.unexamined.fetch_sub(bytes, Ordering::Relaxed)) {
            self.must_examine.notify_one();
        }
    }

    /// Waits until tasks have written so much that the directories should be examined.
    pub async fn await_writes(&self) {
        self.must_examine.notified().await;
    }

    /// Returns true if the tasks with this [subject](owner_subject) must wait for space.
    pub fn holds_back(&self, subject: &str) -> bool {
        lock(&self.known).current().any(|shortage| shortage.waiting.contains(subject))
    }

    /// Returns true if a data directory of this node was full when it was last examined.
    pub fn is_full_here(&self) -> bool {
        !lock(&self.known).here.full.is_empty()
    }

    /// Returns true if a node of the cluster is known to have a full disk.
    pub fn has_full(&self) -> bool {
        lock(&self.known).current().any(|shortage| !shortage.full.is_empty())
    }

    /// Returns the words for a full disk of this node.
    pub fn full_here(&self) -> String {
        self.node.get().map_or_else(|| "the disk is full".to_owned(), |node| full(*node))
    }

    /// Adds this node to an error of its own that [quotes a full disk](quotes_full_disk).
    pub fn name_node(&self, error: String) -> String {
        if quotes_full_disk(&error) { format!("{error}; {}", self.full_here()) } else { error }
    }

    /// Adds the full disks of the cluster to the error of a write. They also cause timeouts, and the loss of leaders,
    /// replicas and coordinators, whose errors cannot say so. The caller leaves out the kinds of errors that can.
    pub fn explain(&self, error: &dyn Display) -> Message {
        let nodes: Vec<_> = lock(&self.known).current().flat_map(|it| &it.full).take(3).copied().map(full).collect();
        if nodes.is_empty() { Message::of(error) } else { message!("{error}; {}", Message::own(nodes.join(", and "))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(code: Code, subject: &str) -> Problem {
        Problem::new(code, millrace_model::ProblemSubject::other(subject), 0, "".into(), "".into())
    }

    #[tokio::test(start_paused = true)]
    async fn the_shortages_of_other_nodes_count_while_they_are_fresh() {
        let disks = Disks::default();
        let bob = owner_subject(Some("User:bob"));
        assert!(disks.begin_asking() && !disks.begin_asking());
        let problems = vec![problem(Code::DiskFull, "node 2, directory /data"), problem(Code::DiskLow, &bob)];
        disks.set_elsewhere(vec![(NodeId::new(2), problems)]);
        assert_eq!(disks.explain(&"timed out"), "timed out; the disk of node 2 is full");
        assert!(disks.has_full());
        assert!(disks.holds_back(&bob) && !disks.holds_back(&owner_subject(None)) && !disks.is_full_here());

        tokio::time::advance(STALE).await;
        assert!(!disks.holds_back(&bob) && disks.begin_asking() && !disks.holds_back(&bob));
        assert_eq!(disks.explain(&"timed out"), "timed out");
        assert!(!disks.has_full());
    }

    #[test]
    fn only_the_errors_of_this_system_get_its_node() {
        let disks = Disks::default();
        disks.set_here(NodeId::new(7), false, BTreeSet::new(), 0);
        for own in ["No space left on device (os error 51)", "Disk quota exceeded (os error 122)"] {
            assert_eq!(disks.name_node(own.to_owned()), format!("{own}; the disk of node 7 is full"));
        }
        let of_database = "could not extend file: No space left on device";
        assert_eq!(disks.name_node(of_database.to_owned()), of_database);
    }
}
