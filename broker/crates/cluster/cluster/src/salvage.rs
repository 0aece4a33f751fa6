//! Reads the files of the metadata at a start, and finds out what is intact and what is lost.
//!
//! | finding | what the node has confirmed |
//! |---|---|
//! | the journal has less than its witness | is in the witness, unless a power loss can have taken its last writes |
//! | the snapshot ends before the journal begins | is in the journal, whose entries cannot be used |
//! | the journal is damaged or missing, and no witness is ahead of it | is unknown: the other nodes must tell |
//! | the journal is damaged, and its witness may be older than its last record | is unknown, too |
//!
//! The new journal has the vote, the intact entries, and the id of the last lost entry as [`State::owed`].

use super::error::ClusterError;
use super::journal::{self, Journal, Record, State};
use super::snapshot::{SnapshotFile, SnapshotRecord};
use super::types::Vote;
use super::witness::{Confirmed, Witness};
use millrace_storage::io::Disk;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file in the directory of the metadata with which an operator lets a node continue with what is intact.
pub const ACCEPT_LOSS: &str = "accept-loss";

/// The first damage that was found.
#[derive(Clone, Debug)]
pub(super) struct FileDamage {
    pub(super) path: PathBuf,
    pub(super) offset: u64,
    pub(super) reason: String,
}

/// What the files have.
#[derive(Debug)]
pub(super) enum Files {
    /// There are none.
    Missing,
    Intact(Journal, State),
    Damaged(Salvage),
}

/// What remains of damaged files.
#[derive(Debug)]
pub(super) struct Salvage {
    pub(super) state: State,
    pub(super) damage: FileDamage,
    /// False if the node may have confirmed more than `state` says.
    pub(super) is_loss_known: bool,
    /// True if the journal is damaged, and nothing proves that the witness was written after its last record.
    pub(super) may_have_old_witness: bool,
    /// True if only the witness tells how far the journal went.
    pub(super) relies_on_witness: bool,
}

/// A journal without a witness. A start takes it for sound, because a crash can cause each of these states. Only the
/// rest of the data directory can show that it has lost entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnwitnessedJournal {
    /// It is missing or has no records, and there is no snapshot.
    Empty,
    /// It ends with an incomplete record.
    Torn {
        /// The position of that record.
        offset: u64,
    },
    /// It ends with a complete record.
    Whole,
}

/// Examines the journal in `dir`, and changes nothing. Returns `None` if a start can judge it alone.
pub fn unwitnessed_journal(disk: &Arc<dyn Disk>, dir: &Path) -> Option<UnwitnessedJournal> {
    if Witness::new(Arc::clone(disk), dir).read().is_some() {
        return None;
    }
    let path = dir.join("journal");
    let bytes = match disk.read(&path, journal::MAX_FILE) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(_) => return None,
    };
    match journal::complete_size(&path, &bytes)? {
        0 => disk.stat(&dir.join("snapshot")).is_err().then_some(UnwitnessedJournal::Empty),
        size if size < bytes.len() => Some(UnwitnessedJournal::Torn { offset: size as u64 }),
        _ => Some(UnwitnessedJournal::Whole),
    }
}

/// Reads the files. It changes them only by truncating an incomplete record at the end of the journal.
pub(super) fn examine(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    snapshot_file: &SnapshotFile,
    node: u64,
) -> Result<(Option<SnapshotRecord>, Files), ClusterError> {
    let path = dir.join("journal");
    let (snapshot, snapshot_damage) = unless_damaged(snapshot_file.read())?;
    let (opened, journal_damage) = unless_damaged(Journal::open(Arc::clone(disk), &path))?;
    let (journal, mut found) = opened.unzip();
    if journal_damage.is_some() {
        found = journal::intact_part(&**disk, &path);
    }
    let is_own = |it: &Confirmed| found.as_ref().is_none_or(|state| state.cluster == it.cluster);
    let witness = Witness::new(Arc::clone(disk), dir).read().filter(is_own);
    let later = journal_damage.as_ref().and_then(|it| journal::records_after(&**disk, &path, it.offset));
    let is_current = later
        .as_ref()
        .zip(witness.as_ref())
        .is_some_and(|((records, ends_file), witness)| has_seen_last(witness, records, *ends_file));
    let may_have_old_witness = journal_damage.is_some() && !is_current;
    let mut damage = journal_damage.or(snapshot_damage);
    if found.is_none() && witness.is_none() && snapshot.is_none() && damage.is_none() {
        return Ok((None, Files::Missing));
    }
    let cluster = witness.as_ref().and_then(|it| it.cluster.clone());
    let mut state = found.unwrap_or_else(|| State { node, cluster, ..State::default() });

    let covered = snapshot.as_ref().and_then(|it| it.meta.last_log_id);
    let has_gap = state.purged > covered;
    // Whether a vote is committed does not matter: a controller takes that back at its start.
    let leader = |vote: Option<Vote>| vote.map(|vote| vote.leader_id);
    let is_behind = witness
        .as_ref()
        .is_some_and(|it| it.last > state.confirmed_last().max(covered) || leader(it.vote) > leader(state.vote));
    if has_gap && damage.is_none() {
        let reason = "the file is missing, or ends before the journal begins".to_owned();
        damage = Some(FileDamage { path: snapshot_file.path().to_owned(), offset: 0, reason });
    }
    let is_loss_known = journal.is_some() || is_behind;
    let damage = match (damage, journal) {
        (Some(damage), _) => damage,
        (None, Some(journal)) if !is_behind => return Ok((snapshot, Files::Intact(journal, state))),
        (None, Some(journal)) => {
            FileDamage { path, offset: journal.len(), reason: "records that were synced are missing".to_owned() }
        }
        (None, None) => FileDamage { path, offset: 0, reason: "the file is missing or has no records".to_owned() },
    };

    let before = state.confirmed();
    if has_gap || covered > state.last() {
        state.entries.clear();
        state.purged = covered;
    }
    state.owe(&before);
    if let Some(witness) = &witness {
        state.owe(witness);
    }
    if let Some((records, _)) = &later {
        state.owe(&confirmed_by(records));
    }
    let salvage = Salvage { state, damage, is_loss_known, may_have_old_witness, relies_on_witness: is_behind };
    Ok((snapshot, Files::Damaged(salvage)))
}

/// Returns true if a witness that is ahead of the intact part of a journal was written after the last record. `later`
/// has the valid records after the damage.
fn has_seen_last(witness: &Confirmed, later: &[Record], ends_file: bool) -> bool {
    match later.last() {
        // Only the last record is damaged.
        None => true,
        Some(Record::Entries(entries)) => ends_file && entries.last().is_some_and(|it| Some(it.log_id) == witness.last),
        // The same vote can be stored more than once, so it does not date the witness.
        Some(_) => false,
    }
}

/// Returns the least that a node with these records has confirmed.
fn confirmed_by(records: &[Record]) -> Confirmed {
    let mut confirmed = Confirmed { cluster: None, vote: None, last: None };
    for record in records {
        match record {
            Record::Header { .. } => {}
            Record::Entries(entries) => confirmed.last = entries.last().map(|it| it.log_id).or(confirmed.last),
            Record::Vote(vote) => confirmed.vote = Some(*vote),
            Record::Truncate { since } => confirmed.last = confirmed.last.filter(|last| last.index < *since),
        }
    }
    confirmed
}

/// Separates damage from the other errors of a read.
fn unless_damaged<T>(read: Result<Option<T>, ClusterError>) -> Result<(Option<T>, Option<FileDamage>), ClusterError> {
    match read {
        Ok(content) => Ok((content, None)),
        Err(ClusterError::Corrupt { path, offset, reason }) => Ok((None, Some(FileDamage { path, offset, reason }))),
        Err(error) => Err(error),
    }
}

impl Salvage {
    /// Names the entries that are lost, if there may be any.
    pub(super) fn lost_entries(&self) -> Option<String> {
        let first = self.state.last().map_or(0, |last| last.index + 1);
        match self.state.owed {
            _ if !self.is_loss_known => Some(format!("the entries from {first} on")),
            Some(owed) => Some(format!("the entries {} to {}", first.min(owed.index), owed.index)),
            None => None,
        }
    }

    /// Describes the damage for an operator.
    pub(super) fn cause(&self) -> String {
        let FileDamage { path, offset, reason } = &self.damage;
        let lost = self.lost_entries().unwrap_or_else(|| "no entries".to_owned());
        format!("{} was damaged at offset {offset} ({reason}), and had lost {lost} of the metadata", path.display())
    }
}

/// Replaces the journal and its witness. A damaged snapshot is renamed afterwards, so a crash leaves the evidence.
pub(super) fn rewrite(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    state: &State,
    has_snapshot: bool,
) -> Result<Journal, ClusterError> {
    let failed = |source| ClusterError::Io { operation: "write to", path: dir.to_owned(), source };
    let path = dir.join("journal");
    let header = journal::encode(&state.header()).map_err(failed)?;
    disk.replace_synced(&path, &header).map_err(failed)?;
    let witness = Witness::new(Arc::clone(disk), dir);
    witness.write(&state.confirmed()).and_then(|()| witness.sync()).map_err(failed)?;
    let snapshot = dir.join("snapshot");
    if !has_snapshot && disk.stat(&snapshot).is_ok() {
        disk.rename(&snapshot, &dir.join("snapshot.damaged")).map_err(failed)?;
    }
    let opened = Journal::open(Arc::clone(disk), &path)?;
    opened.map(|(journal, _)| journal).ok_or_else(|| failed(std::io::ErrorKind::NotFound.into()))
}

/// Keeps a copy of a journal whose loss an operator has accepted. Its records after the damage may still be readable.
pub(super) fn keep_copy(disk: &dyn Disk, dir: &Path) {
    let Ok(bytes) = disk.read(&dir.join("journal"), journal::MAX_FILE) else { return };
    if let Err(error) = disk.replace_synced(&dir.join("journal.damaged"), &bytes) {
        tracing::warn!(%error, "no copy of the damaged journal is kept");
    }
}
