//! Whether the data directory can be written.

use super::{DataDir, META};
use crate::io::Open;
use crate::segment::lock;
use std::io::IoSlice;
use std::sync::atomic::Ordering;

/// The file that [`DataDir::is_writable`] writes and removes.
const PROBE: &str = ".write-test";
/// Its size. A full disk can have room for a smaller file, but not for the next batches.
const PROBE_BYTES: usize = 1 << 20;

impl DataDir {
    /// Records that a write to a log has failed.
    pub fn report_failed_write(&self) {
        self.write_failed.store(true, Ordering::Release);
    }

    /// Returns false if the disk is full, or if a write has failed since [`Self::is_writable`] last returned true. Blocks.
    pub(super) fn takes_new_logs(&self) -> bool {
        let has_failed = self.write_failed.load(Ordering::Acquire) || self.probe_failed.load(Ordering::Acquire);
        !has_failed && !self.disk.space(&self.path).is_ok_and(|(_, free)| free < PROBE_BYTES as u64)
    }

    /// Returns true if the directory is still there, works and has space. After a failed write, this writes a file. Blocks.
    pub fn is_writable(&self) -> bool {
        // Open files can still be written after their directory was removed or unmounted.
        if self.meta.is_some() && self.disk.stat(&self.path.join(META)).is_err() {
            self.report_failed_write();
            return false;
        }
        let _turn = lock(&self.probe_turn);
        // A write that fails from here on is reported again.
        if !self.write_failed.swap(false, Ordering::AcqRel) && !self.probe_failed.load(Ordering::Acquire) {
            return true;
        }
        let path = self.path.join(PROBE);
        let written = self.disk.open(&path, Open::Truncate).and_then(|file| {
            file.write_all_at(0, &mut [IoSlice::new(&vec![0; PROBE_BYTES])])?;
            file.sync_data()
        });
        let written = written.and(self.disk.remove_file(&path));
        self.probe_failed.store(written.is_err(), Ordering::Release);
        written.is_ok()
    }
}
