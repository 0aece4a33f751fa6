//! Writes one primitive column: gathers its values into pages, and its pages into a chunk for each row group.

use super::bounds::Bounds;
use super::deletes::FILE_PATH;
use super::encoding::{Dictionary, write_booleans, write_levels};
use super::layout::Storage;
use crate::literal::{largest_decimal, last_bytes};
use crate::{Cell, Field, FieldId, Metrics, Rows, Span, Type};
use bytes::Bytes;
use parquet::basic::{Compression, Encoding, PageType};
use parquet::column::page::{CompressedPage, Page, PageWriter};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, ColumnChunkMetaDataBuilder, PageEncodingStats};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;
use std::cell::RefCell;
use std::ops::Range;
use zstd::bulk::Compressor;

const PAGE_BYTES: usize = 128 << 10;
const PAGE_VALUES: usize = 20_000;
/// About the size of the header of a page.
const PAGE_HEADER_BYTES: usize = 32;
const ZSTD_LEVEL: i32 = 1;
/// The characters or bytes of a bound in a manifest, as in Iceberg's default `truncate(16)`.
const MANIFEST_BOUND_LENGTH: usize = 16;
const FOOTER_BOUND_LENGTH: usize = 64;

/// A row, a struct, an element of a list or an entry of a map, with its levels.
#[derive(Clone, Copy)]
pub struct Parent {
    /// Its fields. It has none if it stands for a null, or for an empty list or map.
    pub cells: Span,
    pub definition: u16,
    pub repetition: u16,
}

/// The statistics of a chunk or of a file.
#[derive(Default)]
struct Totals {
    bytes: usize,
    values: u64,
    nulls: u64,
    nans: u64,
    bounds: Bounds,
}

impl Totals {
    /// A column with NaNs states no bounds. DuckDB orders NaN above all numbers, and would skip it by them.
    const fn stated_bounds(&self) -> &Bounds {
        if self.nans == 0 { &self.bounds } else { &Bounds::NONE }
    }
}

/// A page whose compressed bytes are in [`ColumnWriter::compressed`].
struct ClosedPage {
    bytes: Range<usize>,
    plain_size: usize,
    num_values: u32,
    encoding: Encoding,
    page_type: PageType,
}

impl ClosedPage {
    fn with_bytes(self, all: &Bytes) -> CompressedPage {
        let Self { bytes, plain_size, num_values, encoding, page_type } = self;
        let (buf, def_level_encoding, rep_level_encoding) = (all.slice(bytes), Encoding::RLE, Encoding::RLE);
        let page = match page_type {
            PageType::DICTIONARY_PAGE => Page::DictionaryPage { buf, num_values, encoding, is_sorted: false },
            _ => Page::DataPage { buf, num_values, encoding, def_level_encoding, rep_level_encoding, statistics: None },
        };
        CompressedPage::new(page, plain_size)
    }
}

pub struct ColumnWriter {
    id: FieldId,
    of: Type,
    storage: Storage,
    /// The largest unscaled number, if the column is a decimal.
    largest_decimal: Option<u128>,
    descriptor: ColumnDescPtr,
    max_definition: u16,
    max_repetition: u16,
    /// The values of the open page in the plain encoding. Their levels follow.
    plain: Vec<u8>,
    definitions: Vec<u16>,
    repetitions: Vec<u16>,
    dictionary: Dictionary,
    pages: Vec<ClosedPage>,
    /// All chunks use this memory, because fresh memory costs a page fault for every 4 KiB.
    compressed: Vec<u8>,
    chunk: Totals,
    file: Totals,
}

/// Appends a compressed page, and returns its range.
fn compress(page: &[u8], out: &mut Vec<u8>) -> Result<Range<usize>> {
    thread_local!(static COMPRESSOR: RefCell<Option<Compressor<'static>>> = const { RefCell::new(None) });
    let mut compressor = COMPRESSOR.take().map_or_else(|| Compressor::new(ZSTD_LEVEL), Ok)?;
    // Without it, a compaction would copy damaged values into a new file.
    compressor.include_checksum(true)?;
    let compressed = compressor.compress(page)?;
    COMPRESSOR.set(Some(compressor));
    out.extend_from_slice(&compressed);
    Ok(out.len() - compressed.len()..out.len())
}

impl ColumnWriter {
    pub fn new(field: &Field, descriptor: ColumnDescPtr) -> Self {
        Self {
            id: field.id,
            of: field.of.clone(),
            storage: Storage::of(&field.of),
            largest_decimal: match field.of {
                Type::Decimal { precision, .. } => Some(largest_decimal(precision).unsigned_abs()),
                _ => None,
            },
            max_definition: descriptor.max_def_level().cast_unsigned(),
            max_repetition: descriptor.max_rep_level().cast_unsigned(),
            descriptor,
            plain: Vec::new(),
            definitions: Vec::new(),
            repetitions: Vec::new(),
            dictionary: Dictionary::default(),
            pages: Vec::new(),
            compressed: Vec::new(),
            chunk: Totals::default(),
            file: Totals::default(),
        }
    }

    /// Adds one field of each parent, and returns about their size. Returns `None` if one is not of the column's type.
    #[inline(always)]
    pub fn push_all(&mut self, rows: &Rows, parents: &[Parent], position: usize) -> Option<usize> {
        let (start, first) = (self.plain.len(), self.definitions.len());
        self.definitions.extend(parents.iter().map(|_| self.max_definition));
        if self.max_repetition > 0 {
            self.repetitions.extend(parents.iter().map(|it| it.repetition));
        }
        for (index, parent) in parents.iter().enumerate() {
            match rows.cells(parent.cells).get(position).unwrap_or(&Cell::Null) {
                Cell::Null if parent.definition < self.max_definition => {
                    *self.definitions.get_mut(first + index)? = parent.definition;
                    self.chunk.nulls += 1;
                }
                cell => self.push(rows, *cell)?,
            }
        }
        Some(parents.len().max(self.plain.len() - start))
    }

    #[inline(always)]
    fn push(&mut self, rows: &Rows, cell: Cell) -> Option<()> {
        match (cell, self.storage, self.largest_decimal) {
            (Cell::Integer(value), Storage::Int64, None) => self.plain.extend_from_slice(&value.to_le_bytes()),
            (Cell::Integer(value), Storage::Int32, None) => {
                self.plain.extend_from_slice(&i32::try_from(value).ok()?.to_le_bytes())
            }
            (Cell::Bytes(span), Storage::Variable, _) => {
                self.plain.extend_from_slice(&(span.len() as u32).to_le_bytes());
                self.plain.extend_from_slice(rows.bytes(span));
            }
            (Cell::Float(value), Storage::Double, _) => {
                self.chunk.nans += u64::from(value.is_nan());
                self.plain.extend_from_slice(&value.to_le_bytes());
            }
            (Cell::Float(value), Storage::Float, _) => {
                self.chunk.nans += u64::from(value.is_nan());
                self.plain.extend_from_slice(&(value as f32).to_le_bytes());
            }
            (Cell::Boolean(value), Storage::Boolean, _) => self.plain.push(value.into()),
            (Cell::Bytes(span), _, Some(largest)) => {
                self.push_decimal(rows.decimal(span).filter(|it| it.unsigned_abs() <= largest)?)
            }
            (Cell::Bytes(span), Storage::Fixed(length), _) if span.len() == length => {
                self.plain.extend_from_slice(rows.bytes(span))
            }
            _ => return None,
        }
        Some(())
    }

    fn push_decimal(&mut self, unscaled: i128) {
        match self.storage {
            Storage::Fixed(length) => self.plain.extend_from_slice(last_bytes(&unscaled.to_be_bytes(), length)),
            Storage::Int32 => self.plain.extend_from_slice(&(unscaled as i32).to_le_bytes()),
            _ => self.plain.extend_from_slice(&(unscaled as i64).to_le_bytes()),
        }
    }

    /// Returns about the bytes of the open chunk. Its open page counts uncompressed.
    pub const fn chunk_size(&self) -> usize {
        self.chunk.bytes + self.dictionary.plain.len() + self.plain.len()
    }

    pub const fn compressed_size(&self) -> usize {
        self.chunk.bytes
    }

    pub fn memory(&self) -> usize {
        let levels = (self.definitions.capacity() + self.repetitions.capacity()) * size_of::<u16>();
        let bounds = self.chunk.bounds.size() + self.file.bounds.size();
        size_of::<Self>()
            + self.compressed.capacity()
            + self.dictionary.size()
            + self.plain.capacity()
            + levels
            + bounds
    }

    pub const fn is_page_full(&self) -> bool {
        self.plain.len() >= PAGE_BYTES || self.definitions.len() >= PAGE_VALUES
    }

    /// Encodes and compresses the open page. The caller must be between two rows.
    pub fn close_page(&mut self) -> Result<()> {
        let (mut page, mut encoding) = (Vec::new(), Encoding::RLE_DICTIONARY);
        write_levels(&self.repetitions, self.max_repetition, &mut page);
        write_levels(&self.definitions, self.max_definition, &mut page);
        if !self.dictionary.encode(self.storage, &self.plain, &mut page) {
            encoding = Encoding::PLAIN;
            self.chunk.bounds.include(&self.plain, &self.of);
            match self.storage {
                Storage::Boolean => write_booleans(&self.plain, &mut page),
                _ => page.extend_from_slice(&self.plain),
            }
        }
        let (bytes, num_values) = (compress(&page, &mut self.compressed)?, u32::try_from(self.definitions.len())?);
        self.chunk.bytes += bytes.len();
        self.chunk.values += u64::from(num_values);
        let (plain_size, page_type) = (page.len(), PageType::DATA_PAGE);
        self.pages.push(ClosedPage { bytes, plain_size, num_values, encoding, page_type });
        self.plain.clear();
        self.definitions.clear();
        self.repetitions.clear();
        Ok(())
    }

    /// Returns the bytes and the metadata of the chunk, and begins the next one.
    pub fn close_chunk(&mut self, rows_written: u64) -> Result<(Bytes, ColumnCloseResult)> {
        if !self.definitions.is_empty() {
            self.close_page()?;
        }
        let (dictionary, mut chunk) = (std::mem::take(&mut self.dictionary), std::mem::take(&mut self.chunk));
        if !dictionary.starts.is_empty() {
            chunk.bounds.include(&dictionary.plain, &self.of);
            let (bytes, plain_size) = (compress(&dictionary.plain, &mut self.compressed)?, dictionary.plain.len());
            let (num_values, page_type) = (dictionary.starts.len().try_into()?, PageType::DICTIONARY_PAGE);
            self.pages.insert(0, ClosedPage { bytes, plain_size, num_values, encoding: Encoding::PLAIN, page_type });
        }
        let statistics =
            chunk.stated_bounds().for_footer(&self.of, self.bound_length(FOOTER_BOUND_LENGTH), chunk.nulls);
        let (bytes, metadata) = self.write_pages()?;
        let metadata = metadata.set_num_values(chunk.values.try_into()?).set_statistics(statistics).build()?;
        self.file.bytes += bytes.len();
        self.file.values += chunk.values;
        self.file.nulls += chunk.nulls;
        self.file.nans += chunk.nans;
        self.file.bounds.merge(chunk.bounds);
        let (bytes_written, bloom_filter, column_index, offset_index) = (bytes.len() as u64, None, None, None);
        Ok((
            bytes,
            ColumnCloseResult { bytes_written, rows_written, metadata, bloom_filter, column_index, offset_index },
        ))
    }

    fn write_pages(&mut self) -> Result<(Bytes, ColumnChunkMetaDataBuilder)> {
        let all = Bytes::from(std::mem::take(&mut self.compressed));
        let mut sink = TrackedWrite::new(Vec::with_capacity(all.len() + PAGE_HEADER_BYTES * self.pages.len()));
        let (mut uncompressed, mut dictionary_bytes, mut kinds) = (0, 0, Vec::<PageEncodingStats>::new());
        for page in self.pages.drain(..) {
            let (page_type, encoding) = (page.page_type, page.encoding);
            match kinds.last_mut().filter(|it| (it.page_type, it.encoding) == (page_type, encoding)) {
                Some(kind) => kind.count += 1,
                None => kinds.push(PageEncodingStats { page_type, encoding, count: 1 }),
            }
            uncompressed += SerializedPageWriter::new(&mut sink).write_page(page.with_bytes(&all))?.uncompressed_size;
            if page_type == PageType::DICTIONARY_PAGE {
                dictionary_bytes = sink.bytes_written();
            }
        }
        self.compressed = all.into();
        self.compressed.clear();
        let metadata = ColumnChunkMetaData::builder(self.descriptor.clone())
            .set_compression(Compression::ZSTD(Default::default()))
            .set_encodings(kinds.iter().map(|it| it.encoding).chain([Encoding::RLE]).collect())
            .set_page_encoding_stats(kinds)
            .set_total_compressed_size(sink.bytes_written().try_into()?)
            .set_total_uncompressed_size(uncompressed.try_into()?)
            .set_dictionary_page_offset((dictionary_bytes > 0).then_some(0))
            .set_data_page_offset(dictionary_bytes.try_into()?);
        Ok((sink.into_inner()?.into(), metadata))
    }

    /// Readers find the delete files of a data file by their paths, which differ only at the end.
    fn bound_length(&self, usual: usize) -> usize {
        if self.id == FILE_PATH { usize::MAX } else { usual }
    }

    pub fn add_metrics(&self, metrics: &mut Metrics) {
        let (id, file) = (self.id, &self.file);
        metrics.column_sizes.push((id, file.bytes as u64));
        // No predicate refers to the inside of a list or a map.
        if self.max_repetition == 0 {
            metrics.value_counts.push((id, file.values));
            metrics.null_value_counts.push((id, file.nulls));
            metrics.nan_value_counts.extend(matches!(self.of, Type::Float | Type::Double).then_some((id, file.nans)));
            let [lower, upper] = file.stated_bounds().for_manifest(&self.of, self.bound_length(MANIFEST_BOUND_LENGTH));
            metrics.lower_bounds.extend(lower.map(|it| (id, it)));
            metrics.upper_bounds.extend(upper.map(|it| (id, it)));
        }
    }
}
