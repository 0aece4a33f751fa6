//! Recognizes batches without records by their headers.

use millrace_model::batch::HEADER_LEN;
use millrace_model::{BatchHeader, Offset};
use millrace_storage::FileSlice;

/// The number of headers that are read at once.
const HEADERS: usize = 128;

/// A sequence of batches without records.
pub(super) struct EmptiedBatches {
    /// The base offset of the last one.
    pub(super) last: Offset,
    /// The offset after it.
    pub(super) end: Offset,
}

impl EmptiedBatches {
    /// Returns the batches of a slice if none of them has records. Does not wait for the disk: what is not in the
    /// page cache counts as records.
    pub(super) fn all_of(slice: &FileSlice) -> Option<Self> {
        let len = slice.len() as usize;
        if !len.is_multiple_of(HEADER_LEN) {
            return None;
        }
        let file = slice.file()?;
        let mut buffer = [0; HEADER_LEN * HEADERS];
        // Nearly all slices begin with a batch that has records.
        let (mut read, mut next) = (0, HEADER_LEN);
        let mut batches = None;
        while read < len {
            let headers = buffer.get_mut(..next.min(len - read))?;
            if file.read_resident_at(slice.position() + read as u64, headers).ok()? < headers.len() {
                return None;
            }
            for header in headers.as_chunks::<HEADER_LEN>().0 {
                let header = BatchHeader::parse(header).ok().filter(|header| header.total_len() == HEADER_LEN)?;
                batches = Some(Self { last: header.base_offset, end: header.next_offset() });
            }
            read += headers.len();
            next = HEADER_LEN * HEADERS;
        }
        batches
    }
}
