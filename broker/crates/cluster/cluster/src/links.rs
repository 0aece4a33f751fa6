//! What this node knows about each other node: where it is, whether it answers, which process answers, and its clock.
//!
//! An address is not an identity. The *stored* address of a node is in its registration or in the Raft membership, and changes only through the
//! metadata log. A *claimed* address comes from a heartbeat, a seed or another node, and is used only while the node does not answer at the stored one.
//! So a cluster finds together at new addresses, and the copy of a node cannot take the traffic of the original.

use super::messages::ProbeResponse;
use super::pace::{HOLD, LONGEST_ROUND_TRIP};
use millrace_model::{IntoOrdered as _, NodeId, ProblemSubject, lock};
use millrace_problems::{Code, Problems, Slot};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::AtomicI64;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The time for which a claimed address takes precedence over a stored one at which nobody answers.
const CLAIM: Duration = Duration::from_secs(5);
/// The time for which a second process of a node is remembered.
const RIVALRY: Duration = Duration::from_secs(60);
/// The time for which an answered probe shows that a node runs.
const RECENT: Duration = Duration::from_secs(3);
/// The number of probes from which the round trip of a link is estimated.
const SAMPLES: usize = 8;
/// The age after which the reading of a clock is dropped.
const OLDEST_CLOCK: Duration = Duration::from_secs(30);

/// The links to the other nodes.
#[derive(Debug, Default)]
pub(super) struct Links {
    links: Mutex<BTreeMap<NodeId, Link>>,
    /// The listed problems of nodes whose copies were refused, and when that happened last.
    duplicates: Mutex<BTreeMap<NodeId, (Slot, Instant)>>,
    /// What the responses to probes say about the clock of this node.
    pub(super) doubted_ms: AtomicI64,
    /// Changes when the next probes must not wait for their interval.
    pub(super) urgent: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Link {
    /// The last claimed address, and the time of the claim.
    claimed: Option<(String, Instant)>,
    /// The result of the last probe.
    probed: Option<Probed>,
    /// When the last probe that was answered was sent.
    reached: Option<Instant>,
    /// When its answer arrived.
    answered: Option<Instant>,
    /// The round trip that the node held then.
    held: Duration,
    /// The times that the last answered probes took.
    round_trips: VecDeque<Duration>,
    /// The wall clock of the node in milliseconds, and when it showed that.
    clock: Option<(i64, Instant)>,
    /// The part of that time which the node doubts.
    doubted_ms: i64,
    /// The processes that send heartbeats as this node and do not answer its probes, with the time of the first heartbeat.
    claimants: BTreeMap<u64, Instant>,
}

/// The result of a probe.
#[derive(Clone, Debug)]
pub(super) enum Probed {
    Answered(Answer),
    /// The machine answers, and nobody listens.
    Refused,
    /// The node does not answer, for this reason.
    Failed(String),
}

/// A probe that was answered.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    /// The address at which the node has answered.
    pub(super) address: String,
    /// Its stored address at that time.
    pub(super) stored: Option<String>,
    /// When the probe was sent.
    pub(super) sent: Instant,
    /// The time from then until the answer.
    pub(super) took: Duration,
    /// `None` if the node has refused the probe.
    pub(super) response: Option<Box<ProbeResponse>>,
}

impl Answer {
    /// Returns false if the next probe is overdue, for example because this node was paused.
    pub(super) fn is_recent(&self) -> bool {
        self.sent.elapsed() < RECENT + self.took.min(LONGEST_ROUND_TRIP)
    }
}

/// Which process has sent a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    /// The one that answers the probes.
    Reached,
    /// No process answers the probes.
    Unreached,
    /// Another process has answered the last probe. It may have ended since.
    Unconfirmed,
    /// Another process is the node, and runs at this address.
    Duplicate(String),
}

/// The difference between the wall clock of another node and that of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset {
    /// The other node.
    pub node: NodeId,
    /// The milliseconds by which its clock is ahead; negative if it is behind. The error is less than a second.
    pub ahead_ms: i64,
    /// The milliseconds by which its clock is ahead of the time that it believes.
    pub doubted_ms: i64,
    /// The time since its clock was read.
    pub age: Duration,
}

impl Link {
    fn answer(&self) -> Option<&Answer> {
        match &self.probed {
            Some(Probed::Answered(answer)) => Some(answer),
            _ => None,
        }
    }

    /// Returns the longest time that two probes in a row have taken. A node that stands still now and then delays single
    /// ones, and its next failure must be noticed as quickly as its first.
    fn round_trip(&self) -> Duration {
        let pairs = self.round_trips.iter().zip(self.round_trips.iter().skip(1));
        let longest = pairs.map(|(later, earlier)| later.min(earlier)).max();
        longest.or_else(|| self.round_trips.front()).copied().unwrap_or_default()
    }
}

impl Links {
    /// Returns the address for requests to a node with this stored address.
    pub(super) fn address(&self, node: NodeId, stored: Option<String>) -> Option<String> {
        let links = lock(&self.links);
        let Some(link) = links.get(&node) else { return stored };
        match link.answer() {
            Some(answer) if answer.stored == stored => Some(answer.address.clone()),
            Some(_) => stored,
            None => link.claimed.clone().filter(|(_, at)| at.elapsed() < CLAIM).map(|(address, _)| address).or(stored),
        }
    }

    /// Notes that a node is said to have this address.
    pub(super) fn claim(&self, node: NodeId, address: &str) {
        lock(&self.links).entry(node).or_default().claimed = Some((address.to_owned(), Instant::now()));
    }

    /// Returns the last claimed address of a node.
    pub(super) fn claimed(&self, node: NodeId) -> Option<String> {
        Some(lock(&self.links).get(&node)?.claimed.as_ref()?.0.clone())
    }

    /// Returns true if an address of the node was claimed a short time ago.
    pub(super) fn is_claimed(&self, node: NodeId) -> bool {
        lock(&self.links).get(&node).and_then(|link| link.claimed.as_ref()).is_some_and(|(_, at)| at.elapsed() < CLAIM)
    }

    /// Returns the nodes that answer at other addresses than their stored ones.
    pub(super) fn moved(&self) -> BTreeMap<NodeId, String> {
        let links = lock(&self.links);
        let answers = links.iter().filter_map(|(node, link)| Some((*node, link.answer()?)));
        let moved = answers.filter(|(_, answer)| answer.stored.as_ref() != Some(&answer.address));
        moved.map(|(node, answer)| (node, answer.address.clone())).into_map()
    }

    /// Records the result of a probe.
    pub(super) fn record(&self, node: NodeId, probed: Probed) {
        let mut links = lock(&self.links);
        let link = links.entry(node).or_default();
        if let Probed::Answered(answer) = &probed {
            link.reached = Some(answer.sent);
            link.answered = Some(answer.sent + answer.took);
            let round_trip = answer.response.as_ref().and_then(|response| response.round_trip);
            link.held = Duration::from_millis(round_trip.map_or(0, |it| it.held_ms));
            link.round_trips.truncate(SAMPLES - 1);
            link.round_trips.push_front(answer.took);
        }
        link.probed = Some(probed);
    }

    /// Forgets a node that has left the Raft group.
    pub(super) fn forget(&self, node: NodeId) {
        lock(&self.links).remove(&node);
    }

    /// Returns the result of the last probe of a node.
    pub(super) fn probed(&self, node: NodeId) -> Option<Probed> {
        lock(&self.links).get(&node)?.probed.clone()
    }

    /// Returns the last probe of a node, if it was answered.
    pub(super) fn answer(&self, node: NodeId) -> Option<Answer> {
        lock(&self.links).get(&node)?.answer().cloned()
    }

    /// Returns when the last probe that a node has answered was sent.
    pub(super) fn reached(&self, node: NodeId) -> Option<Instant> {
        lock(&self.links).get(&node)?.reached
    }

    /// Returns when the last answer of a node to a probe has arrived.
    pub(super) fn answered(&self, node: NodeId) -> Option<Instant> {
        lock(&self.links).get(&node)?.answered
    }

    /// Returns the longest round trip to a node that answers.
    pub(super) fn round_trip(&self) -> Duration {
        let links = lock(&self.links);
        let answering = links.values().filter(|link| link.answer().is_some());
        answering.map(Link::round_trip).max().unwrap_or_default().min(LONGEST_ROUND_TRIP)
    }

    /// Returns the longest round trip that another node holds.
    pub(super) fn held_by_others(&self) -> Duration {
        let links = lock(&self.links);
        let known = links.values().filter(|link| link.answered.is_some_and(|at| at.elapsed() < HOLD));
        known.map(|link| link.held).max().unwrap_or_default()
    }

    /// Compares the process that has sent a heartbeat with the one that answers the probes. It is a duplicate if the other one is admitted, and has
    /// answered a probe that was sent after its first heartbeat: then both run at the same time.
    pub(super) fn identify(&self, node: NodeId, process: u64) -> Sender {
        let mut links = lock(&self.links);
        let link = links.entry(node).or_default();
        let answered = link.answer().and_then(|answer| {
            let response = answer.response.as_ref()?;
            Some((response.process, response.is_admitted, answer.sent, answer.address.clone()))
        });
        if answered.as_ref().is_some_and(|(answering, ..)| *answering == process) {
            link.claimants.remove(&process);
            return Sender::Reached;
        }
        link.claimants.retain(|_, first| first.elapsed() < RIVALRY);
        let first = *link.claimants.entry(process).or_insert_with(|| {
            self.urgent.send_replace(());
            Instant::now()
        });
        match answered {
            None => Sender::Unreached,
            Some((_, true, sent, running)) if sent > first => Sender::Duplicate(running),
            Some(_) => Sender::Unconfirmed,
        }
    }

    /// Lists that a second process of a node was refused, which has this address.
    pub(super) fn list_duplicate(&self, problems: &Problems, node: NodeId, address: &str) {
        let mut duplicates = lock(&self.duplicates);
        let new = || (problems.slot(Code::DuplicateNode, ProblemSubject::node(node)), Instant::now());
        let (slot, refused) = duplicates.entry(node).or_insert_with(new);
        *refused = Instant::now();
        slot.report(
            format!(
                "a second process was started at {address} with a copy of this \
                 node's data directory, and the cluster refused it"
            ),
            "disable the Millrace service that starts the second process. If the refused process has the correct \
             data directory, stop the running node instead, and then start the refused process again",
        );
    }

    /// Removes the problems of copies that have not tried again for a while.
    pub(super) fn expire_duplicates(&self) {
        let mut duplicates = lock(&self.duplicates);
        duplicates.retain(|_, (_, refused)| refused.elapsed() < RIVALRY);
    }

    /// Records the wall clock in the response to a request that was `sent` then. A slow response does not say when the clock was read.
    pub(super) fn read_clock(&self, node: NodeId, time_ms: i64, doubted_ms: i64, sent: Instant) {
        let took = sent.elapsed();
        if took < Duration::from_secs(2) {
            let mut links = lock(&self.links);
            let link = links.entry(node).or_default();
            (link.clock, link.doubted_ms) = (Some((time_ms, sent + took / 2)), doubted_ms);
        }
    }

    /// Compares the clocks that were read lately with `now`, in milliseconds since 1970.
    pub(super) fn clock_offsets(&self, now: i64) -> Vec<ClockOffset> {
        let offset = |(node, link): (&NodeId, &Link)| {
            let (time_ms, age) = link.clock.map(|(time_ms, at)| (time_ms, at.elapsed()))?;
            let ahead_ms = time_ms.saturating_add(i64::try_from(age.as_millis()).ok()?).saturating_sub(now);
            (age < OLDEST_CLOCK).then_some(ClockOffset { node: *node, ahead_ms, doubted_ms: link.doubted_ms, age })
        };
        lock(&self.links).iter().filter_map(offset).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_standstills_do_not_count_as_a_slow_network() {
        let estimate = |times: &[u64]| {
            let round_trips = times.iter().copied().map(Duration::from_millis).collect();
            Link { round_trips, ..Link::default() }.round_trip().as_millis()
        };
        assert_eq!(estimate(&[1, 1900, 2, 1, 1700, 1, 1800, 1]), 2);
        assert_eq!(estimate(&[1000, 990, 2, 1]), 990);
        assert_eq!([estimate(&[1000]), estimate(&[])], [1000, 0]);
    }
}
