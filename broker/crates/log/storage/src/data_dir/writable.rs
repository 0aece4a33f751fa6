//! Whether the data directory can be written.

use super::{DataDir, META};
use crate::io::{Open, is_full};
use millrace_model::lock;
use std::io::{self, IoSlice};
use std::sync::atomic::Ordering;

/// The file that [`DataDir::examine`] writes and removes.
const PROBE: &str = ".write-test";
/// Its size.
const PROBE_BYTES: usize = 16 << 10;
/// The free space without which a directory gets no new logs.
const ROOM_FOR_LOGS: u64 = 1 << 20;
/// The most that a quarter of a volume counts for its margin.
const MARGIN_OF_SMALL_VOLUMES: u64 = 1 << 30;

/// Returns the free bytes below which a volume of this size is nearly full.
pub fn margin(total: u64) -> u64 {
    (total / 10).max((total / 4).min(MARGIN_OF_SMALL_VOLUMES))
}

/// The space of a volume that is nearly full, or full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The bytes that records can still use.
    pub free: u64,
    /// The bytes that it lacks to its [`margin`].
    pub missing: u64,
}

/// The condition of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It works and has space.
    Writable,
    /// It has no space for records. Its logs can be read and deleted.
    Full,
    /// It is gone or does not work, for this reason.
    Failed(String),
}

impl DataDir {
    /// Records that a write to a log has failed.
    pub fn report_failed_write(&self) {
        self.write_failed.store(true, Ordering::Release);
    }

    /// Returns false if the disk is full, or if a write has failed since [`Self::examine`] last found it writable. Blocks.
    pub(super) fn takes_new_logs(&self) -> bool {
        let has_failed = self.write_failed.load(Ordering::Acquire) || self.probe_failed.load(Ordering::Acquire);
        !has_failed && !self.disk.space(&self.path).is_ok_and(|(_, free)| free < ROOM_FOR_LOGS)
    }

    /// Returns true if the last [`Self::examine`] has found it full.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Returns the total and the free bytes of the volume, if the system reports them. Blocks.
    pub fn measure(&self) -> Option<(u64, u64)> {
        let space = self.disk.space(&self.path).ok();
        *lock(&self.space) = space;
        space
    }

    /// Returns what the volume lacks, if the last [`Self::measure`] or [`Self::examine`] has found it nearly full or full.
    pub fn shortage(&self) -> Option<Shortage> {
        let space = *lock(&self.space);
        if self.is_full() {
            // A quota can be used up although the volume has room.
            return Some(Shortage {
                free: 0,
                missing: space.map_or(MARGIN_OF_SMALL_VOLUMES, |(total, _)| margin(total)),
            });
        }
        let (total, free) = space?;
        (free < margin(total)).then(|| Shortage { free, missing: margin(total) - free })
    }

    /// Returns the condition of the directory, and restores its reserve. After a failed write, this writes a file. Blocks.
    pub fn examine(&self) -> Condition {
        // Open files can still be written after their directory was removed or unmounted.
        if let Err(error) = self.check_presence() {
            self.report_failed_write();
            self.is_full.store(false, Ordering::Release);
            return Condition::Failed(format!("its file {META} cannot be found: {error}"));
        }
        let _turn = lock(&self.probe_turn);
        self.failed_syncs.write_into(&*self.disk, &self.path);
        // A write that fails from here on is reported again.
        let has_failed = self.write_failed.swap(false, Ordering::AcqRel) || self.probe_failed.load(Ordering::Acquire);
        let written = self
            .disk
            .restore_reserve(&self.path, has_failed)
            .and_then(|()| if has_failed { self.probe() } else { Ok(()) });
        self.probe_failed.store(written.is_err(), Ordering::Release);
        self.is_full.store(written.as_ref().is_err_and(is_full), Ordering::Release);
        match written {
            Ok(()) => Condition::Writable,
            Err(error) if is_full(&error) => Condition::Full,
            Err(error) => Condition::Failed(format!("a file cannot be written: {error}")),
        }
    }

    fn probe(&self) -> io::Result<()> {
        let path = self.path.join(PROBE);
        let written = self.disk.open(&path, Open::Truncate).and_then(|file| {
            file.write_all_at(0, &mut [IoSlice::new(&vec![0; PROBE_BYTES])])?;
            file.sync_data()
        });
        written.and(self.disk.remove_file(&path))
    }
}
