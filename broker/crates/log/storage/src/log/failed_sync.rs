//! Recovers from a failed sync.
//!
//! Linux keeps the pages that it could not write in the page cache, but marks them as clean. So after a restart of the
//! process the log looks whole, and a sync succeeds, although the disk has a hole. A failed sync therefore leaves a
//! marker in the log's directory. The next start checks the log as after a power loss, and writes what is left of its
//! unsynced part again. The marker needs no sync: after a power loss, the page cache is gone too. If it
//! cannot be created, a data directory of the node remembers the failure (`data_dir/failed_syncs.rs`).

use super::Log;
use crate::StorageError;
use crate::data_dir::FailedSyncs;
use crate::io::Open;
use crate::reader::Shared;
use crate::segment::{Kind, Segment};
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The name of the empty file.
pub(super) const MARKER: &str = FailedSyncs::MARKER;
/// The bytes that are written again at a time.
const CHUNK: usize = 1 << 20;

impl Shared {
    /// Makes the log reject writes and flushes, and leaves the marker.
    pub(crate) fn fail_after_sync(&self) {
        self.failed.store(true, Ordering::Release);
        let path = self.dir.path().join(MARKER);
        if let Err(error) = self.dir.disk.open(&path, Open::Create)
            && !self.failed_syncs.record(&*self.dir.disk, &self.dir.path())
        {
            tracing::error!(
                path = %path.display(), %error,
                "a failed sync cannot be recorded yet; the node does that as soon as a data directory works again",
            );
        }
    }
}

impl Log {
    /// Writes the files that may be unsynced again, so that the next flush stores them, and removes the marker.
    pub(super) fn write_again(&mut self) -> Result<(), StorageError> {
        for segment in self.unsynced.iter().chain([&self.active.segment]) {
            // The check has rebuilt the other indexes.
            for kind in [Kind::Log, Kind::Aborted] {
                write_again(segment, kind)?;
            }
        }
        self.checkpoints_changed = true;
        self.shared.dir.remove(self.shared.dir.path().join(MARKER))
    }
}

fn write_again(segment: &Arc<Segment>, kind: Kind) -> Result<(), StorageError> {
    let Some(file) = segment.open_if_exists(kind)? else { return Ok(()) };
    let (mut chunk, mut position) = (vec![0; CHUNK], 0);
    let mut copy = || -> io::Result<()> {
        loop {
            let read = file.read_at(position, &mut chunk)?;
            if read == 0 {
                return Ok(());
            }
            file.write_all_at(position, &mut [IoSlice::new(chunk.get(..read).unwrap_or_default())])?;
            position += read as u64;
        }
    };
    copy().map_err(StorageError::io("write", segment.path(kind)))
}
