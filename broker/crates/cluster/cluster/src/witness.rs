//! The file `synced`: what the journal had after its last sync.
//!
//! A journal that was cut, emptied or replaced by an older version looks like one whose last write was interrupted.
//! The witness tells them apart: a journal that has less than its witness has lost what the node has confirmed.
//!
//! Invariants:
//! - The witness is never ahead of an intact journal. It is written after the journal is synced and before the node
//!   answers. Before a truncation it is lowered and synced.
//! - A witness that is missing, damaged or old proves nothing, and does no harm. So no answer waits for its sync.
//!   After a power loss, it therefore shows that entries are lost, but not how many.
//!
//! The file begins with one frame of JSON, which is overwritten in place. The bytes after the frame have no meaning.

use super::frame;
use super::types::{LogId, Vote};
use millrace_model::lock;
use millrace_storage::io::{Disk, Open};
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The largest file that is read.
const MAX_FILE: u64 = 64 << 10;

/// What the other nodes may rely on, because a node has confirmed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Confirmed {
    /// The cluster in the header of the journal.
    pub(super) cluster: Option<String>,
    pub(super) vote: Option<Vote>,
    /// The last entry.
    pub(super) last: Option<LogId>,
}

/// Reads and writes the file. Its methods block.
#[derive(Debug)]
pub(super) struct Witness {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The content of the file, if the last write has succeeded.
    written: Mutex<Option<Confirmed>>,
}

impl Witness {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, dir: dir.to_owned(), written: Mutex::default() }
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.join("synced")
    }

    /// Returns `None` if the file is missing or damaged.
    pub(super) fn read(&self) -> Option<Confirmed> {
        let bytes = self.disk.read(&self.path(), MAX_FILE).ok()?;
        serde_json::from_slice(frame::decode(&bytes)?.0).ok()
    }

    pub(super) fn write(&self, confirmed: &Confirmed) -> io::Result<()> {
        *lock(&self.written) = None;
        let payload = serde_json::to_vec(confirmed)?;
        let frame = frame::encode(&payload).ok_or_else(|| io::Error::other("the record is too large"))?;
        self.disk.open(&self.path(), Open::Create)?.write_all_at(0, &mut [IoSlice::new(&frame)])?;
        *lock(&self.written) = Some(confirmed.clone());
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.disk.open(&self.path(), Open::Write)?.sync_data()?;
        self.disk.sync_dir(&self.dir)
    }

    /// Writes the file again if it does not have what was written last. Returns true if it has done so.
    pub(super) fn repair(&self) -> io::Result<bool> {
        let written = lock(&self.written).clone();
        let Some(written) = written else { return Ok(false) };
        if self.read().as_ref() == Some(&written) {
            return Ok(false);
        }
        self.disk.open(&self.path(), Open::Truncate)?;
        self.write(&written)?;
        self.sync()?;
        Ok(true)
    }
}

/// How far a node has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) position: Position,
    /// Increases while the node serves, because records arrive without a change of the journal. It is not synced, so
    /// it counts only within one boot. After another one, the broker does not rely on its unsynced records anyway.
    pub(super) beat: Option<i64>,
}

/// The part of what a node has confirmed that it never takes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    /// The term and the node of its vote.
    term: u64,
    leader: u64,
    /// The index of its last entry, if that is from this leader. The entry of an earlier one can still be truncated.
    entry: Option<u64>,
}

impl Position {
    pub(super) fn of(confirmed: &Confirmed) -> Self {
        let Some(vote) = confirmed.vote else { return Self::default() };
        let entry = confirmed.last.filter(|last| last.leader_id == vote.leader_id).map(|last| last.index);
        Self { term: vote.leader_id.term, leader: vote.leader_id.node_id, entry }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later releases read this text, and it is part of the status that nodes send each other.
    #[test]
    fn the_record_has_its_frozen_text() {
        let text = concat!(
            r#"{"cluster":"c","vote":{"leader_id":{"term":3,"node_id":1},"committed":true},"#,
            r#""last":{"leader_id":{"term":2,"node_id":1},"index":9}}"#,
        );
        let confirmed: Confirmed = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&confirmed).unwrap(), text);
    }
}
