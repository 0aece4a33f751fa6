//! Reads Parquet, with one row group in memory at a time. The position is the number of a row in the file.

use crate::json;
use crate::reader::{Input, Interruption, Output};
use bytes::Bytes;
use parquet::basic::{Compression, ConvertedType, Repetition};
use parquet::errors::ParquetError;
use parquet::file::metadata::page_index::RowGroupPageIndex;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::properties::ReaderProperties;
use parquet::file::reader::{ChunkReader, Length};
use parquet::file::serialized_reader::SerializedRowGroupReader;
use parquet::record::reader::{ReaderIter, TreeBuilder};
use parquet::schema::types::Type;
use std::io::Cursor;
use std::ops::Range;
use std::sync::Arc;

const MOST_FOOTER_BYTES: u64 = 4 << 20;
/// The most levels of a schema. The rows are read recursively.
const MOST_DEPTH: usize = 32;
/// The bytes of one request.
const STEP: u64 = 4 << 20;
/// The values that are decoded in one poll. This bounds the time for skipping the rows before a saved position.
const VALUES_PER_POLL: usize = 500_000;
/// The values of each column that are decoded ahead.
const BATCH_SIZE: usize = 128;

impl From<ParquetError> for Interruption {
    fn from(error: ParquetError) -> Self {
        Self::Unreadable(format!("the Parquet file is damaged: {:.200}", error.to_string()))
    }
}

fn unreadable<T>(reason: impl Into<String>) -> Result<T, Interruption> {
    Err(Interruption::Unreadable(reason.into()))
}

pub struct Rows {
    position: u64,
    most_bytes: u64,
    footer: Option<ParquetMetaData>,
    /// The rest of a row group, and the numbers of its rows.
    group: Option<(ReaderIter, Range<u64>)>,
}

impl Rows {
    pub fn new(position: u64, most_bytes: u64) -> Self {
        Self { position, most_bytes, footer: None, group: None }
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds rows of one row group. Returns true if the object is finished.
    pub fn read(&mut self, input: Input<'_>, output: &mut Output<'_>) -> Result<bool, Interruption> {
        let footer = match &mut self.footer {
            Some(footer) => footer,
            empty => empty.insert(read_footer(input, self.most_bytes)?),
        };
        self.group.take_if(|(_, numbers)| numbers.is_empty());
        if self.group.is_none() {
            self.group = open_group(input, footer, self.position)?;
        }
        let Some((rows, numbers)) = &mut self.group else { return Ok(true) };
        let (schema, mut value) = (footer.file_metadata().schema_descr(), Vec::new());
        for (number, row) in numbers.zip(rows).take(1 + VALUES_PER_POLL / schema.num_columns().max(1)) {
            let row = row?;
            if number >= self.position {
                value.clear();
                json::write_row(&mut value, &row, schema.root_schema())
                    .or_else(|error| unreadable(error.to_string()))?;
                output.add(number, Some(&value), None);
                self.position = number + 1;
            }
            if output.is_full() {
                break;
            }
        }
        Ok(false)
    }
}

/// Reads the footer, and checks all that it reveals before the first row becomes a record.
fn read_footer(input: Input<'_>, most_bytes: u64) -> Result<ParquetMetaData, Interruption> {
    let end = input.size().saturating_sub(8);
    let tail = input.read(end..input.size())?;
    let Some((length, b"PAR1")) = tail.split_first_chunk::<4>() else {
        return unreadable("the object is not Parquet, or is encrypted; check `format`, `prefix` and `suffix`");
    };
    let length = u64::from(u32::from_le_bytes(*length));
    if length > end.min(MOST_FOOTER_BYTES) {
        return unreadable(format!(
            "the footer has {length} bytes, which is more than the file or {MOST_FOOTER_BYTES}"
        ));
    }
    let footer = ParquetMetaDataReader::decode_metadata(&input.read(end - length..end)?)?;
    for field in footer.file_metadata().schema().get_fields() {
        if !is_supported(field, MOST_DEPTH) {
            return unreadable(format!("the type of the column `{:.100}` is not supported", field.name()));
        }
    }
    for group in footer.row_groups() {
        check_group(group, input.size(), most_bytes)?;
    }
    Ok(footer)
}

/// Returns false for the types on which the row reader would panic.
fn is_supported(field: &Type, depth: usize) -> bool {
    let info = field.get_basic_info();
    if depth == 0 || !info.has_repetition() {
        return false;
    }
    if field.is_primitive() {
        return info.converted_type() != ConvertedType::INTERVAL;
    }
    let is_repeated = |child: &Type| child.get_basic_info().repetition() == Repetition::REPEATED;
    let is_pair =
        |child: &Type| child.is_group() && matches!(child.get_fields(), [key] | [key, _] if key.is_primitive());
    let children = field.get_fields();
    children.iter().all(|child| is_supported(child, depth - 1))
        && match (info.converted_type(), children) {
            (ConvertedType::LIST, [child]) => is_repeated(child),
            (ConvertedType::MAP, [child]) => is_repeated(child) && is_pair(child),
            (ConvertedType::LIST | ConvertedType::MAP, _) | (_, []) => false,
            _ => true,
        }
}

fn check_group(group: &RowGroupMetaData, size: u64, most_bytes: u64) -> Result<(), Interruption> {
    let mut uncompressed = 0_u64;
    for column in group.columns() {
        if !matches!(column.compression(), Compression::UNCOMPRESSED | Compression::SNAPPY | Compression::GZIP(_)) {
            let codec = column.compression_codec();
            return unreadable(format!("the codec {codec:?} is not supported; write the file with Snappy or gzip"));
        }
        uncompressed = uncompressed.saturating_add(column.uncompressed_size().unsigned_abs());
    }
    let Some(range) = byte_range(group).filter(|range| range.end <= size && group.num_rows() >= 0) else {
        return unreadable("the Parquet file is damaged: a row group has no columns, or is outside the file");
    };
    let bytes = uncompressed.max(range.end - range.start);
    if bytes > most_bytes {
        return unreadable(format!("a row group has {bytes} bytes; raise `row.group.max.bytes` and `limits.memory`"));
    }
    Ok(())
}

/// Returns the bytes that contain all columns of a row group.
fn byte_range(group: &RowGroupMetaData) -> Option<Range<u64>> {
    let mut all: Option<Range<u64>> = None;
    for column in group.columns() {
        let start = u64::try_from(column.dictionary_page_offset().unwrap_or(column.data_page_offset())).ok()?;
        let end = start + u64::try_from(column.compressed_size()).ok()?;
        all = Some(all.map_or(start..end, |all| all.start.min(start)..all.end.max(end)));
    }
    all
}

/// Loads the row group that has a row. Returns `None` if the file ends before it.
fn open_group(
    input: Input<'_>,
    footer: &ParquetMetaData,
    row: u64,
) -> Result<Option<(ReaderIter, Range<u64>)>, Interruption> {
    let mut numbers = 0..0_u64;
    for (index, group) in footer.row_groups().iter().enumerate() {
        numbers = numbers.end..numbers.end.saturating_add(group.num_rows().unsigned_abs());
        let Some(range) = byte_range(group).filter(|_| numbers.contains(&row)) else { continue };
        if usize::try_from(group.num_rows()).is_err() {
            return unreadable("a row group has too many rows");
        }
        let mut bytes = Vec::with_capacity(usize::try_from(range.end - range.start).unwrap_or_default());
        for start in range.clone().step_by(STEP as usize) {
            bytes.extend(input.read(start..range.end.min(start + STEP))?);
        }
        let window = Arc::new(Window { start: range.start, bytes: bytes.into() });
        let properties = Arc::new(ReaderProperties::builder().build());
        let reader = SerializedRowGroupReader::new(window, group, RowGroupPageIndex::new(index, None), properties)?;
        let rows = TreeBuilder::new().with_batch_size(BATCH_SIZE).as_iter(group.schema_descr_ptr(), &reader)?;
        return Ok(Some((rows, numbers)));
    }
    Ok(None)
}

/// A part of a file, addressed by positions in the file.
struct Window {
    start: u64,
    bytes: Bytes,
}

impl Window {
    /// Returns the bytes from a position on. Fails if there are fewer than `least`.
    fn rest(&self, position: u64, least: usize) -> Result<Bytes, ParquetError> {
        let index = position.checked_sub(self.start).and_then(|index| usize::try_from(index).ok());
        let index = index.filter(|index| index.saturating_add(least) <= self.bytes.len());
        Ok(self.bytes.slice(index.ok_or_else(|| ParquetError::EOF("a page is outside its row group".into()))?..))
    }
}

impl Length for Window {
    fn len(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl ChunkReader for Window {
    type T = Cursor<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        self.rest(start, 0).map(Cursor::new)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        Ok(self.rest(start, length)?.slice(..length))
    }
}
