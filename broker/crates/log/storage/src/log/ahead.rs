//! Allocates disk space beyond the end of the active segment, for a log that is synced after each append.
//!
//! Each such sync would otherwise allocate the blocks of its records, which takes about a fifth of its CPU time. Unlike with
//! `preallocate`, the file keeps its length, so readers and the recovery see no difference.

use super::Log;

/// The size of a step is a quarter of the segment's size, within these bounds. A small log thus wastes nothing.
const MIN_STEP_BYTES: u64 = 64 << 10;
const MAX_STEP_BYTES: u64 = 8 << 20;
/// A disk with less free space than this keeps it for records.
const MIN_FREE_BYTES: u64 = 1 << 30;

impl Log {
    /// Allocates the space for the next appends, if they have used up the last step. Call it before each sync.
    pub fn allocate_ahead(&mut self) {
        let size = self.active.size;
        let step = (size / 4).min(MAX_STEP_BYTES);
        if step < MIN_STEP_BYTES || size < self.active.allocated_end || self.active.is_preallocated {
            return;
        }
        self.active.allocated_end = (size + step).min(self.config.segment_bytes.into());
        let dir = &self.shared.dir;
        let has_room = dir.disk.space(&dir.path()).is_ok_and(|(_, free)| free >= MIN_FREE_BYTES);
        if has_room && let Ok(file) = self.active_file() {
            file.allocate_beyond_end(size..self.active.allocated_end);
        }
    }
}
