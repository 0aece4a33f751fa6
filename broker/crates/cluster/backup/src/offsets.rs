//! The offsets of a leader's log, and whether the cleaner has made a copy of it unfit to be continued.

use millrace_metadata::Archive;
use millrace_model::Offset;
use millrace_partition::PartitionHandle;

/// The offsets of a leader's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Offsets {
    pub(crate) log_start: Offset,
    pub(crate) local_start: Offset,
    pub(crate) stable: Offset,
    /// The cleaner has changed nothing from here on.
    pub(crate) cleaned_upto: Offset,
}

impl Offsets {
    /// Returns true if the log may differ from an earlier copy of it, and has all records that a new copy needs.
    pub(crate) fn is_cleaned(&self) -> bool {
        self.cleaned_upto > self.log_start && self.local_start <= self.log_start
    }

    /// Returns true if the records from an offset on must not be added to an earlier copy of those before it.
    pub(crate) fn must_rewrite(&self, copied_upto: Offset) -> bool {
        self.is_cleaned() && self.cleaned_upto > copied_upto
    }

    /// Returns true if a copy of the stable records can replace an archive. Those of a new leader may be too few yet.
    pub(crate) fn can_replace(&self, archive: &Archive) -> bool {
        self.stable > self.log_start && self.stable >= archive.end.max(self.cleaned_upto)
    }
}

/// Returns true if the records from `in_bucket` on must not be added to what the bucket has, because the cleaner has
/// changed them. The bucket would then have records without the tombstones or markers that followed them.
pub(crate) fn must_rewrite(handle: &PartitionHandle, in_bucket: Offset) -> bool {
    offsets_of(handle).must_rewrite(in_bucket)
}

pub(crate) fn offsets_of(handle: &PartitionHandle) -> Offsets {
    Offsets {
        log_start: handle.log_start(),
        local_start: handle.local_start(),
        stable: handle.last_stable_offset(),
        cleaned_upto: handle.cleaned_upto(),
    }
}
