//! Tells a write that was interrupted from damage. A log ends at the first, and keeps the intact batches after the second.
//!
//! | the unreadable bytes | cause |
//! |---|---|
//! | the file ends within their batch | a crash or a power loss |
//! | zeros up to the end of a sector, after the recovery point | a power loss, because a disk writes sectors in any order |
//! | anything else | damage |

use crate::StorageError;
use crate::io::DiskFile;
use crate::walk::{HEADER_ONLY, SCAN, Walk, WalkStep};
use millrace_model::batch::{HEADER_LEN, check_crc};
use millrace_model::{BatchHeader, Offset};
use std::ops::Range;
use std::path::Path;

/// The least number of bytes that a disk writes at once.
const SECTOR: usize = 512;
/// The largest batch whose length can be proved wrong.
const MAX_BATCH: u64 = 128 << 20;

/// Returns the offsets that the batches of a segment from `floor` on can have.
fn offsets_from(floor: Offset) -> Range<Offset> {
    floor..floor.plus(i32::MAX.into())
}

/// Returns true if an intact batch from the offset `floor` on follows the unreadable one at the start of `bytes`.
pub(crate) fn has_batch_after(
    file: &dyn DiskFile,
    path: &Path,
    bytes: Range<u64>,
    floor: Offset,
) -> Result<bool, StorageError> {
    if is_cut_off(file, path, bytes.clone(), floor)? {
        return Ok(false);
    }
    Ok(next_batch(file, path, bytes, &offsets_from(floor))?.is_some())
}

/// Returns the end of the unreadable bytes at the start of `bytes`, unless a power loss explains them. Their batch should have
/// begun at the offset `floor`.
pub(crate) fn end_of_damage(
    file: &dyn DiskFile,
    path: &Path,
    bytes: Range<u64>,
    floor: Offset,
) -> Result<Option<u64>, StorageError> {
    // The header comes first, because the search would read all of a preallocated file.
    let header = bytes.start..bytes.start + HEADER_LEN as u64;
    if header.end > bytes.end
        || is_unwritten(file, path, header, floor)?
        || is_cut_off(file, path, bytes.clone(), floor)?
    {
        return Ok(None);
    }
    let end = next_batch(file, path, bytes.clone(), &offsets_from(floor))?.unwrap_or(bytes.end);
    Ok((!is_unwritten(file, path, bytes.start..end, floor)?).then_some(end))
}

/// Returns true if a sector of these bytes has not reached the disk. They should begin with the batch at the offset `floor`.
pub(super) fn is_unwritten(
    file: &dyn DiskFile,
    path: &Path,
    bytes: Range<u64>,
    floor: Offset,
) -> Result<bool, StorageError> {
    let mut position = bytes.start;
    let mut sector = [0; SECTOR];
    while position < bytes.end {
        let len = SECTOR - (position % SECTOR as u64) as usize;
        let into = sector.get_mut(..len).unwrap_or_default();
        let read = file.read_at(position, into).map_err(StorageError::io("read", path))?;
        let found = into.get(..read).unwrap_or_default();
        // The first bytes of a base offset are zeros anyway.
        let is_expected = position == bytes.start && floor.get().to_be_bytes().starts_with(found);
        if !is_expected && found.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
        position += len as u64;
    }
    Ok(false)
}

/// Returns true if the file ends within the batch at the start of `bytes`. Its records could contain something that looks like a batch.
pub(super) fn is_cut_off(
    file: &dyn DiskFile,
    path: &Path,
    bytes: Range<u64>,
    floor: Offset,
) -> Result<bool, StorageError> {
    let header = header_at(file, path, bytes.start)?;
    let Some(header) = header.filter(|header| bytes.start + header.total_len() as u64 > bytes.end) else {
        return Ok(false);
    };
    // The checksum does not cover the length. If it fits the bytes up to the next batch or the end, only the length is wrong.
    let len = next_batch(file, path, bytes.clone(), &offsets_from(floor))?.unwrap_or(bytes.end) - bytes.start;
    if !(HEADER_LEN as u64..=MAX_BATCH).contains(&len) {
        return Ok(true);
    }
    let mut batch = vec![0; len as usize];
    file.read_at(bytes.start, &mut batch).map_err(StorageError::io("read", path))?;
    Ok(check_crc(&header, &batch).is_err())
}

/// Returns the header at a position, if the bytes are one.
pub(super) fn header_at(file: &dyn DiskFile, path: &Path, position: u64) -> Result<Option<BatchHeader>, StorageError> {
    let mut header = [0; HEADER_LEN];
    file.read_at(position, &mut header).map_err(StorageError::io("read", path))?;
    Ok(BatchHeader::parse(&header).ok())
}

/// Returns the position of the first intact batch with these offsets after the unreadable one at the start of `bytes`.
pub(super) fn next_batch(
    file: &dyn DiskFile,
    path: &Path,
    bytes: Range<u64>,
    offsets: &Range<Offset>,
) -> Result<Option<u64>, StorageError> {
    let fits = |header: &BatchHeader| header.base_offset >= offsets.start && header.next_offset() <= offsets.end;
    let is_batch_at = |position: u64| {
        let step = Walk::new(file, path, position, bytes.end, Offset::ZERO, HEADER_ONLY, true).step()?;
        Ok::<_, StorageError>(matches!(step, WalkStep::Batch(header) if fits(&header)))
    };
    // Usually the length is intact, and the search need not look into the records.
    if let Some(end) = header_at(file, path, bytes.start)?.map(|header| bytes.start + header.total_len() as u64)
        && (end == bytes.end || is_batch_at(end)?)
    {
        return Ok(Some(end));
    }
    let mut chunk = vec![0; SCAN + HEADER_LEN];
    for from in (bytes.start + 1..bytes.end).step_by(SCAN) {
        let read = file.read_at(from, &mut chunk).map_err(StorageError::io("read", path))?;
        let headers = chunk.get(..read).unwrap_or_default().windows(HEADER_LEN).take(SCAN);
        for (position, header) in (from..).zip(headers) {
            if BatchHeader::parse(header).is_ok_and(|header| fits(&header)) && is_batch_at(position)? {
                return Ok(Some(position));
            }
        }
    }
    Ok(None)
}
