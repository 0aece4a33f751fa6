//! Finds the batches whose changed base offset fits into a gap of a compacted log. No checksum covers that field.
//!
//! The summary shows that there is such a batch, and the index shows which: a batch either has an entry, or follows the one
//! before it without a gap. The index can be damaged too, so it counts only if its offsets give the digest of the summary.

use super::examine::{Examination, INDEX_LIMIT, Run};
use crate::StorageError;
use crate::index::{INDEX_ENTRY, padded, parse_index};
use crate::io::{DiskFile, read_if_exists};
use crate::segment::Kind;
use crate::summary::Content;
use crate::walk::{SCAN, Walk};
use millrace_model::BatchHeader;
use std::path::Path;

impl Examination {
    /// Returns true if all batches are valid and in order, but the summary has other offsets for them.
    pub(super) fn has_moved_batch(&self) -> bool {
        let summary = &self.known.summary;
        let has_same_records = summary.content.map(|it| it.records) == self.found.content.map(|it| it.records);
        self.has_gaps && self.is_one_run() && summary.size == self.size && has_same_records && !self.matches_summary()
    }

    /// Returns the runs of the batches that have their right offsets. Returns none if the index cannot tell.
    pub(super) fn unmoved_runs(&self, file: &dyn DiskFile, path: &Path) -> Result<Vec<Run>, StorageError> {
        let base = self.segment.base;
        let index = read_if_exists(&*self.shared.dir.disk, &self.segment.path(Kind::Index), INDEX_LIMIT)?;
        let index = index.unwrap_or_default();
        let (entries, _) = index.as_chunks::<{ INDEX_ENTRY as usize }>();
        let mut entries = entries.iter().map(|entry| parse_index(&padded(entry))).peekable();

        let mut runs = Vec::<Run>::new();
        let mut content = Content::default();
        let mut next = base;
        let mut walk = Walk::new(file, path, 0, self.size, base, SCAN, false);
        while let Some((position, header)) = walk.next_batch()? {
            let entry = entries.next_if(|(_, at)| u64::from(*at) == position);
            let indexed = entry.map(|(last, _)| base.plus(i64::from(last) - i64::from(header.last_offset_delta)));
            let right = BatchHeader { base_offset: indexed.unwrap_or(next), ..header };
            content.add(&right);
            next = right.next_offset();
            if right.base_offset != header.base_offset {
                continue;
            }
            let end = position + header.total_len() as u64;
            match runs.last_mut().filter(|run| run.bytes.end == position) {
                Some(run) => (run.offsets.end, run.bytes.end) = (next, end),
                None => {
                    let start = if position == 0 { base } else { header.base_offset };
                    runs.push(Run { offsets: start..next, bytes: position..end });
                }
            }
        }
        Ok(if Some(content) == self.known.summary.content { runs } else { Vec::new() })
    }
}
