//! The file `marks`: how far the other nodes have seen each other get.
//!
//! A data directory that was rolled back as a whole, or a former disk that returns, is consistent in itself. Only the
//! other nodes know that the node has been further. So a node that serves shows its [`Mark`] in its responses to probes
//! and heartbeats. The others store it, and show it back. A node that starts compares that with what it has found on
//! its disk. If it is behind, it answers for what it has forgotten (`rollback`).
//!
//! Invariants:
//! - A mark is shown only after it is on the disk, and the mark of an intact directory never decreases. So a crash, a
//!   power loss, or a file that is missing or damaged raises no alarm.
//! - A node neither shows nor advances its mark until it serves. So a start that is interrupted leaves the evidence.
//!
//! Nobody can notice a rollback while all nodes that have seen the later state are down.
//!
//! The file begins with one frame of JSON, which is overwritten in place. The bytes after the frame have no meaning.

use super::frame;
use super::pace::millis;
use super::quorum::Quorum;
use super::seams::Seams;
use super::types::Vote;
use super::witness::{Confirmed, Mark, Position};
use millrace_model::{NodeId, Offload, lock};
use millrace_storage::io::{Disk, Open};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;

/// The time between two writes of the file.
const INTERVAL: Duration = Duration::from_millis(200);
/// The largest file that is read.
const MAX_FILE: u64 = 1 << 20;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The boot and the mount in which the file was written.
    boot: Option<String>,
    /// The beat of this node.
    beat: Option<i64>,
    /// The last marks that the other nodes have shown.
    others: BTreeMap<NodeId, Mark>,
    /// The round trip that this node holds, if the network is slow. Leases rely on it also after a restart (`pace`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    round_trip_ms: Option<u64>,
}

/// Whether the journal with which this node has started is its newest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No node has contradicted so far.
    Pending,
    /// This other node has seen a later mark. Until the voters have answered, this node takes no part in Raft.
    Behind(NodeId),
    /// The node takes part. If it was behind, it accepts nothing below this vote, which it may have given.
    Settled(Option<Vote>),
}

/// The marks that this node knows.
#[derive(Debug)]
pub(super) struct Marks {
    disk: Arc<dyn Disk>,
    offload: Arc<dyn Offload>,
    path: PathBuf,
    /// The mark of this node at its start.
    found: Mark,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Its beat is in the file. The marks of the others follow with the next write.
    record: Record,
    verdict: Verdict,
    /// Whether another node has seen a later beat than this one has found.
    has_lost_records: bool,
    is_serving: bool,
}

impl State {
    const fn shows_mark(&self) -> bool {
        self.is_serving && matches!(self.verdict, Verdict::Settled(_))
    }
}

impl Marks {
    /// Reads the file in `dir`. `confirmed` is what the start has found. If an operator has accepted a loss, the journal
    /// counts as the newest one.
    pub(super) fn read(seams: &Seams, dir: &Path, confirmed: &Confirmed, accepts_loss: bool) -> Self {
        let path = dir.join("marks");
        let bytes = seams.disk.read(&path, MAX_FILE).unwrap_or_default();
        let decoded = frame::decode(&bytes).and_then(|(payload, _)| serde_json::from_slice(payload).ok());
        let stored: Record = decoded.unwrap_or_default();
        let boot = seams.disk.boot_id(dir);
        let beat = stored.beat.filter(|_| boot.is_some() && boot == stored.boot);
        let state = State {
            record: Record { boot, beat, ..stored },
            verdict: if accepts_loss { Verdict::Settled(None) } else { Verdict::Pending },
            has_lost_records: false,
            is_serving: false,
        };
        Self {
            disk: Arc::clone(&seams.disk),
            offload: Arc::clone(&seams.offload),
            path,
            found: Mark { position: Position::of(confirmed), beat },
            state: Mutex::new(state),
        }
    }

    /// Returns the round trip that the last process of this node has held.
    pub(super) fn stored_round_trip(&self) -> Duration {
        Duration::from_millis(lock(&self.state).record.round_trip_ms.unwrap_or(0))
    }

    /// Returns the last mark that another node has shown.
    pub(super) fn of(&self, node: NodeId) -> Option<Mark> {
        lock(&self.state).record.others.get(&node).copied()
    }

    /// Keeps the mark that another node shows. It can be lower than the last one, if that node has settled a rollback.
    pub(super) fn note(&self, node: NodeId, mark: Option<Mark>) {
        if let Some(mark) = mark {
            lock(&self.state).record.others.insert(node, mark);
        }
    }

    /// Compares what this node has found with the last mark that another node has seen of it.
    pub(super) fn compare(&self, node: NodeId, seen: Option<Mark>) {
        let mut state = lock(&self.state);
        let Some(seen) = seen.filter(|_| !state.is_serving) else { return };
        let has_old_beat = self.found.beat.is_some() && self.found.beat < seen.beat;
        state.has_lost_records |= has_old_beat;
        if state.verdict == Verdict::Pending && (has_old_beat || self.found.position < seen.position) {
            state.verdict = Verdict::Behind(node);
        }
    }

    /// Returns true if the broker has served from this directory for longer than the directory shows.
    pub(super) fn has_lost_records(&self) -> bool {
        lock(&self.state).has_lost_records
    }

    /// Returns false if the journal had no vote at the start, as that of a new node.
    pub(super) fn has_voted(&self) -> bool {
        self.found.position != Position::default()
    }

    pub(super) fn verdict(&self) -> Verdict {
        lock(&self.state).verdict
    }

    /// Lets a node that was behind take part again.
    pub(super) fn settle(&self, vote: Option<Vote>) {
        lock(&self.state).verdict = Verdict::Settled(vote);
    }

    /// Ends the comparisons, because the node has told the controller what it lacks.
    pub(super) fn begin_serving(&self) {
        let mut state = lock(&self.state);
        state.is_serving = true;
        if state.verdict == Verdict::Pending {
            state.verdict = Verdict::Settled(None);
        }
    }

    /// Returns what the file should have now. A beat is at least the time, so that a new disk continues above a former one.
    fn next_record(&self, now_ms: i64) -> Record {
        let state = lock(&self.state);
        let mut record = state.record.clone();
        if state.shows_mark() {
            record.beat = record.beat.map(|beat| beat.saturating_add(1)).max(Some(now_ms));
        }
        record
    }
}

impl Quorum {
    /// Returns the mark that this node shows to the others.
    pub(super) fn own_mark(&self) -> Option<Mark> {
        let position = Position::of(&self.group.log.confirmed());
        let state = lock(&self.marks.state);
        state.shows_mark().then_some(Mark { position, beat: state.record.beat })
    }
}

/// Writes the file whenever its content changes. It is synced only if the position of another node has changed.
pub(super) async fn run(quorum: Arc<Quorum>) {
    let marks = &quorum.marks;
    let positions = |record: &Record| record.others.values().map(|mark| mark.position).collect::<Vec<_>>();
    let mut written = lock(&marks.state).record.clone();
    loop {
        sleep(INTERVAL).await;
        let round_trip_ms = quorum.pace.is_slow().then(|| millis(quorum.pace.round_trip()));
        let record = Record { round_trip_ms, ..marks.next_record(quorum.clock.now().get()) };
        if record == written || record.others.is_empty() && quorum.members().len() < 2 {
            continue;
        }
        let must_sync = positions(&record) != positions(&written);
        let disk = Arc::clone(&marks.disk);
        let path = marks.path.clone();
        let content = record.clone();
        match marks.offload.call(move || write(&*disk, &path, &content, must_sync)).await {
            Some(Ok(())) => {
                lock(&marks.state).record.beat = record.beat;
                written = record;
            }
            // The problems of the disk are listed elsewhere.
            Some(Err(error)) => tracing::debug!(path = %marks.path.display(), %error, "a file cannot be written"),
            None => {}
        }
    }
}

fn write(disk: &dyn Disk, path: &Path, record: &Record, must_sync: bool) -> io::Result<()> {
    let payload = serde_json::to_vec(record)?;
    let frame = frame::encode(&payload).ok_or_else(|| io::Error::other("the record is too large"))?;
    let file = disk.open(path, Open::Create)?;
    file.write_all_at(0, &mut [IoSlice::new(&frame)])?;
    if !must_sync {
        return Ok(());
    }
    file.sync_data()?;
    path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LogId;
    use openraft::CommittedLeaderId;

    /// Later releases read this text, and its marks are part of the responses that nodes send each other.
    #[test]
    fn the_record_has_its_frozen_text() {
        let text = r#"{"boot":"b","beat":7,"others":{"2":{"position":{"term":3,"leader":1,"entry":9},"beat":5}}}"#;
        let record: Record = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }

    #[test]
    fn a_truncation_does_not_lower_the_position() {
        let position = |term, index| {
            let last = Some(LogId::new(CommittedLeaderId::new(term, 1), index));
            Position::of(&Confirmed { cluster: None, vote: Some(Vote::new_committed(5, 1)), last })
        };
        assert_eq!(position(3, 10), position(3, 8));
        assert!(position(3, 10) < position(5, 9) && position(5, 9) < position(5, 10));
    }
}
