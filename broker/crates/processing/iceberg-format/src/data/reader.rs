//! Reads a Parquet file of any engine. The caller fetches only the ranges of bytes that it is told.
//!
//! ```text
//! tail_range ─fetch─▶ ParquetFile::open ─▶ row_groups ─fetch their ranges─▶ reader ─read─▶ Rows
//! ```

use super::assemble::Assembly;
use super::cursor::ColumnCursor;
use super::damaged;
use crate::error::{FormatError, Result};
use crate::{Rows, Schema};
use bytes::Bytes;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataReader, RowGroupMetaData};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

const TAIL_BYTES: u64 = 64 << 10;
const MAX_FOOTER_BYTES: u32 = 64 << 20;
/// Chunks that are at most this far apart are fetched as one range.
const MAX_GAP_BYTES: u64 = 64 << 10;
/// The columns are decoded in steps of at most this many rows, and of about this many bytes.
const STEP_ROWS: u64 = 1024;
const STEP_BYTES: u64 = 1 << 20;

/// The `parquet` crate panics on some damaged files.
fn guarded<T>(read: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| Err(damaged("it cannot be decoded")))
}

/// The result of reading the end of a file.
pub enum Footer {
    /// The footer was complete.
    Complete(ParquetFile),
    /// The footer is longer. The caller must open the file again with this range, which reaches to its end.
    Needs(Range<u64>),
}

/// A part of a file that can be read alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowGroup {
    /// The positions of its rows in the file.
    pub positions: Range<u64>,
    /// The ranges of bytes that have the columns of the projection, in ascending order.
    pub ranges: Vec<Range<u64>>,
}

/// The footer of a file, matched with a projection. Clones share it.
#[derive(Clone)]
pub struct ParquetFile {
    metadata: Arc<ParquetMetaData>,
    assembly: Arc<Assembly>,
    groups: Arc<[RowGroup]>,
}

fn chunk_range(chunk: &ColumnChunkMetaData) -> Option<Range<u64>> {
    // Some writers store the offset 0 for a page that does not exist.
    let offsets = [chunk.dictionary_page_offset().unwrap_or(0), chunk.data_page_offset()];
    let start = offsets.into_iter().filter(|it| *it > 0).min().unwrap_or(0).cast_unsigned();
    Some(start..start + u64::try_from(chunk.compressed_size()).ok()?)
}

impl RowGroup {
    fn new(group: &RowGroupMetaData, assembly: &Assembly, first: u64, file_size: u64) -> Option<Self> {
        let chunks =
            assembly.columns.iter().map(|it| chunk_range(group.columns().get(it.0)?).filter(|it| it.end <= file_size));
        let mut ranges = chunks.collect::<Option<Vec<_>>>()?;
        ranges.sort_unstable_by_key(|it| it.start);
        ranges.dedup_by(|next, merged| {
            let is_near = next.start.saturating_sub(merged.end) <= MAX_GAP_BYTES;
            if is_near {
                merged.end = merged.end.max(next.end);
            }
            is_near
        });
        Some(Self { positions: first..first.checked_add(group.num_rows().try_into().ok()?)?, ranges })
    }
}

impl ParquetFile {
    /// Returns the range at the end of a file that usually contains its footer.
    pub const fn tail_range(file_size: u64) -> Range<u64> {
        file_size.saturating_sub(TAIL_BYTES)..file_size
    }

    /// Reads the footer from the last bytes of a file, or from all of them. Rows will have the columns and the types
    /// of `projection`: the schema of the table, or a [`Schema::select`] of it. Columns that the file lacks are null,
    /// or have their [`DefaultValue`](crate::DefaultValue).
    ///
    /// # Errors
    /// Fails if the file is damaged. Fails with [`FormatError::Unsupported`] if it has no field ids or other types.
    pub fn open(tail: &[u8], file_size: u64, projection: &Schema) -> Result<Footer> {
        let end = tail.strip_suffix(b"PAR1").and_then(<[u8]>::split_last_chunk);
        let (tail, length) = end.ok_or_else(|| damaged("it does not end with a Parquet footer"))?;
        let length = u32::from_le_bytes(*length);
        let start = file_size.checked_sub(u64::from(length) + 8).filter(|_| length <= MAX_FOOTER_BYTES);
        let start = start.ok_or_else(|| damaged(format!("its footer claims {length} bytes")))?;
        match tail.len().checked_sub(length as usize) {
            Some(at) => guarded(|| Self::from_footer(tail.split_at(at).1, file_size, projection)).map(Footer::Complete),
            None => Ok(Footer::Needs(start..file_size)),
        }
    }

    fn from_footer(footer: &[u8], file_size: u64, projection: &Schema) -> Result<Self> {
        let metadata = ParquetMetaDataReader::decode_metadata(footer).map_err(damaged)?;
        let assembly = Assembly::new(projection, metadata.file_metadata().schema_descr())?;
        let (mut groups, mut rows) = (Vec::new(), 0);
        for group in metadata.row_groups() {
            let group = RowGroup::new(group, &assembly, rows, file_size)
                .ok_or_else(|| damaged("a row group is outside of it"))?;
            rows = group.positions.end;
            groups.push(group);
        }
        if u64::try_from(metadata.file_metadata().num_rows()) != Ok(rows) {
            return Err(damaged("its row groups do not add up to its number of rows"));
        }
        Ok(Self { metadata: metadata.into(), assembly: assembly.into(), groups: groups.into() })
    }

    /// Returns the row groups in their order.
    pub fn row_groups(&self) -> &[RowGroup] {
        &self.groups
    }

    /// Begins to read the row group with an index. `fetched` has the bytes of each of its [`RowGroup::ranges`].
    ///
    /// # Errors
    /// Fails if bytes are missing, or the file has a codec other than zstd, gzip, Snappy and LZ4.
    pub fn reader(&self, index: usize, fetched: &[Bytes]) -> Result<RowGroupReader> {
        let missing =
            || FormatError::Invalid(format!("bytes of the row group {index} of the Parquet file are missing"));
        let (group, stored) = self.groups.get(index).zip(self.metadata.row_groups().get(index)).ok_or_else(missing)?;
        let (rows, mut cursors, mut plain_bytes) = (group.positions.end - group.positions.start, Vec::new(), 1_u64);
        for &(column, conversion) in &self.assembly.columns {
            let chunk = stored.columns().get(column).ok_or_else(missing)?;
            let wanted = chunk_range(chunk).ok_or_else(missing)?;
            let bytes = group.ranges.iter().zip(fetched).find_map(|(range, bytes)| {
                let within = wanted.start.checked_sub(range.start)? as usize..(wanted.end - range.start) as usize;
                (within.end <= bytes.len()).then(|| bytes.slice(within))
            });
            cursors.push(guarded(|| ColumnCursor::new(chunk, bytes.ok_or_else(missing)?, rows as usize, conversion))?);
            let decoded = chunk.uncompressed_size().max(chunk.num_values().saturating_mul(8));
            plain_bytes = plain_bytes.saturating_add(decoded.unsigned_abs());
        }
        let step = (rows.saturating_mul(STEP_BYTES) / plain_bytes).clamp(1, STEP_ROWS);
        let (assembly, unread) = (Arc::clone(&self.assembly), group.positions.clone());
        Ok(RowGroupReader { assembly, cursors, step, decoded_end: unread.start, unread })
    }
}

/// Reads the rows of one row group in their order. The caller must drop it after an error.
pub struct RowGroupReader {
    assembly: Arc<Assembly>,
    cursors: Vec<ColumnCursor>,
    step: u64,
    unread: Range<u64>,
    /// The position after the rows that the cursors have decoded.
    decoded_end: u64,
}

impl RowGroupReader {
    /// Returns the position in the file of the next row.
    pub const fn position(&self) -> u64 {
        self.unread.start
    }

    /// Pushes up to `max_rows` rows, and stops once they have added `max_bytes` to [`Rows::size`]. Returns their
    /// number, which is 0 at the end.
    ///
    /// # Errors
    /// Fails if the file is damaged.
    pub fn read(&mut self, rows: &mut Rows, max_rows: usize, max_bytes: usize) -> Result<usize> {
        let (mut count, max_size) = (0, rows.size().saturating_add(max_bytes.max(1)));
        guarded(|| {
            while count < max_rows && rows.size() < max_size && !self.unread.is_empty() {
                if self.unread.start == self.decoded_end {
                    self.decode_towards(self.unread.end)?;
                }
                self.assembly.read_row(&mut self.cursors, rows)?;
                self.unread.start += 1;
                count += 1;
            }
            Ok(count)
        })
    }

    /// Passes the rows before a position in the file.
    ///
    /// # Errors
    /// Fails if the file is damaged, or the position is already passed or beyond the row group.
    pub fn skip_to(&mut self, position: u64) -> Result<()> {
        if !(self.unread.start..=self.unread.end).contains(&position) {
            return Err(FormatError::Invalid(format!("the position {position} is not ahead in the row group")));
        }
        while self.decoded_end < position {
            guarded(|| self.decode_towards(position))?;
            self.unread.start = self.decoded_end;
        }
        while self.unread.start < position {
            self.read(&mut Rows::default(), (position - self.unread.start) as usize, STEP_BYTES as usize)?;
        }
        Ok(())
    }

    fn decode_towards(&mut self, end: u64) -> Result<()> {
        let count = self.step.min(end - self.decoded_end);
        self.decoded_end += count;
        self.cursors.iter_mut().try_for_each(|it| it.decode(count as usize))
    }
}
