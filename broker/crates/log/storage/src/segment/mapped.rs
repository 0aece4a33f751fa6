//! Searches the indexes of sealed segments through mappings.
//!
//! A mapping only saves system calls. Whenever there is none, or a page of it is not in memory, positioned reads do the
//! search: they can decline to wait, and they report a failing disk as an error.
//!
//! Invariants:
//! - No mapped index is truncated or overwritten during a search. A rebuild and the cleaner put new files under the old
//!   names, and the truncation of a log calls [`Segment::stop_mapping`] first.
//! - A mapping ends when the files of its segment are closed, so it keeps no deleted file longer than a descriptor does.

use super::{Access, FileCache, Kind, Segment, entry_len, lock};
use crate::index::{padded, partition_point};
use crate::io::{DiskFile, Mapping};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

/// The most bytes that are mapped for one [`FileCache`]. They count as resident memory of the process.
const BUDGET: usize = 64 << 20;
/// The least that a mapping takes of the budget. So there are at most 256, far below `vm.max_map_count`.
const LEAST_CHARGE: usize = 256 << 10;

/// A mapping with its share of the budget.
#[derive(Debug)]
pub(super) struct MappedIndex {
    mapping: Box<dyn Mapping>,
    len: usize,
    cache: Arc<FileCache>,
}

impl MappedIndex {
    /// Returns `None` if the budget is spent or the file cannot be mapped.
    fn new(file: &dyn DiskFile, len: usize, cache: &Arc<FileCache>) -> Option<Self> {
        let charge = len.max(LEAST_CHARGE);
        let take = |used: usize| Some(used + charge).filter(|used| *used <= BUDGET);
        cache.mapped.try_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        let Ok(mapping) = file.map(len) else {
            cache.mapped.fetch_sub(charge, Ordering::Relaxed);
            return None;
        };
        Some(Self { mapping, len, cache: Arc::clone(cache) })
    }
}

impl Drop for MappedIndex {
    fn drop(&mut self) {
        self.cache.mapped.fetch_sub(self.len.max(LEAST_CHARGE), Ordering::Relaxed);
    }
}

impl Segment {
    /// Does [`Self::search`] in a mapping. The outer `None` means that positioned reads have to do it.
    pub(super) fn search_mapped(
        &self,
        kind: Kind,
        entries: u32,
        access: Access,
        holds: &dyn Fn(&[u8; 12]) -> bool,
    ) -> Option<Option<[u8; 12]>> {
        let entry_len = entry_len(kind) as usize;
        let index = self.mapped(kind, entries as usize * entry_len)?;
        let search = || {
            let may_map = self.may_map.read().unwrap_or_else(PoisonError::into_inner);
            let bytes = index.mapping.resident().filter(|_| *may_map)?;
            let entry = |at: u32| padded(bytes.chunks(entry_len).nth(at as usize).unwrap_or_default());
            let found = partition_point(entries, |at| Ok(holds(&entry(at)))).ok()?;
            Some(found.checked_sub(1).map(entry))
        };
        // The disk is awaited without the lock.
        search().or_else(|| (access.waits && index.mapping.load().is_ok()).then(search)?)
    }

    /// Returns the mapping of an index of `len` bytes, if the segment is sealed and the file is open.
    fn mapped(&self, kind: Kind, len: usize) -> Option<Arc<MappedIndex>> {
        if !self.sealed.load(Ordering::Acquire) {
            return None;
        }
        // With the lock, no rebuild can replace the file between the choice of it and its mapping.
        let files = &mut *lock(&self.files);
        files.used = true;
        let (file, mapped) = match kind {
            Kind::TimeIndex => (files.time_index.as_deref()?, &mut files.mapped_time_index),
            _ => (files.index.as_deref()?, &mut files.mapped_index),
        };
        if mapped.as_ref().is_none_or(|mapped| mapped.len != len) {
            *mapped = MappedIndex::new(file, len, &self.dir.cache).map(Arc::new);
        }
        mapped.clone()
    }

    /// Waits for the searches in mappings, and allows no more. The index files can then be truncated, although readers
    /// still have this segment.
    pub(crate) fn stop_mapping(&self) {
        *self.may_map.write().unwrap_or_else(PoisonError::into_inner) = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::sim::SimDisk;
    use crate::io::{Disk, Open};
    use crate::segment::Dir;
    use millrace_model::Offset;
    use std::path::{Path, PathBuf};

    const NO_WAIT: Access = Access { waits: false };

    /// Returns sealed segments whose open indexes have the entries 1, 3 and 5.
    fn segments(count: i64) -> (SimDisk, Arc<FileCache>, Vec<Arc<Segment>>) {
        let (disk, cache) = (SimDisk::new(1), Arc::new(FileCache::default()));
        let dir = Arc::new(Dir::new(Arc::new(disk.clone()), PathBuf::from("/"), Arc::clone(&cache)));
        let segment = |base| {
            let segment = Arc::new(Segment::new(Arc::clone(&dir), Offset::new(base), 0, true));
            disk.replace(&segment.path(Kind::Index), &[[1; 8], [3; 8], [5; 8]].concat()).unwrap();
            segment.open(Kind::Index, Open::Write).unwrap();
            segment
        };
        let segments = (0..count).map(segment).collect();
        (disk, cache, segments)
    }

    fn floor(segment: &Segment, target: u8, access: Access) -> Option<Option<u8>> {
        let found = segment.search_mapped(Kind::Index, 3, access, &|entry| entry[0] <= target)?;
        Some(found.map(|entry| entry[0]))
    }

    #[test]
    fn only_a_reader_that_may_wait_uses_a_cold_mapping() {
        let (disk, _, segments) = segments(1);
        let found = [0, 1, 4, 9].map(|target| floor(&segments[0], target, NO_WAIT).unwrap());
        assert_eq!(found, [None, Some(1), Some(3), Some(5)]);
        disk.drop_cached(Path::new("/"));
        assert_eq!((floor(&segments[0], 4, NO_WAIT), disk.waits()), (None, 0));
        assert_eq!((floor(&segments[0], 4, Access::WAITS), disk.waits()), (Some(Some(3)), 1));
    }

    #[test]
    fn a_segment_that_is_about_to_be_truncated_uses_no_mapping() {
        let (_, _, segments) = segments(1);
        segments[0].stop_mapping();
        assert_eq!(floor(&segments[0], 4, Access::WAITS), None);
    }

    #[test]
    fn mappings_are_bounded_and_end_with_deleted_and_unused_segments() {
        let (_, cache, segments) = segments(257);
        assert_eq!(segments.iter().filter_map(|segment| floor(segment, 4, NO_WAIT)).count(), 256);
        segments[0].retire().unwrap();
        assert_eq!(floor(&segments[256], 4, NO_WAIT), Some(Some(3)));
        cache.close_unused();
        cache.close_unused();
        assert_eq!(cache.mapped.load(Ordering::Relaxed), 0);
    }
}
