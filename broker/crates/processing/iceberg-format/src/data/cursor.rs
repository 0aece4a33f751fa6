//! Reads the levels and the values of one column chunk, and converts the values to the type of the table.

use super::damaged;
use crate::error::Result;
use crate::{Cell, Rows, Type, decimal_from_bytes};
use bytes::Bytes;
use parquet::basic::{ConvertedType, LogicalType, TimeUnit, Type as Physical};
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::column::reader::{ColumnReader, get_column_reader};
use parquet::data_type::{ByteArray, FixedLenByteArray, Int96};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::{ChunkReader, Length, SerializedPageReader};
use parquet::schema::types::ColumnDescriptor;
use std::io::{self, Read};

const MAX_PAGE_MIB: u64 = 256;

/// What turns a stored value into a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    Unchanged,
    Decimal,
    Unsigned,
    Millis,
    Nanos,
}

impl Conversion {
    /// Returns `None` if the column cannot be read as the type.
    pub fn between(column: &ColumnDescriptor, of: &Type) -> Option<Self> {
        let stored = match (column.converted_type(), column.logical_type_ref()) {
            (ConvertedType::DECIMAL, _) => Self::Decimal,
            (ConvertedType::UINT_32 | ConvertedType::UINT_64, _) => Self::Unsigned,
            (ConvertedType::TIME_MILLIS | ConvertedType::TIMESTAMP_MILLIS, _) => Self::Millis,
            (_, Some(LogicalType::Time(it) | LogicalType::Timestamp(it))) if it.unit == TimeUnit::NANOS => Self::Nanos,
            _ => Self::Unchanged,
        };
        let fits = match (of, column.physical_type(), stored) {
            (Type::Decimal { scale, .. }, _, Self::Decimal) => column.type_scale() == scale.cast_signed(),
            (_, _, Self::Decimal) => false,
            (Type::Uuid, Physical::FIXED_LEN_BYTE_ARRAY, _) => column.type_length() == 16,
            (Type::Boolean, Physical::BOOLEAN, _)
            | (Type::Int | Type::Long | Type::Date, Physical::INT32, Self::Unchanged | Self::Unsigned)
            | (Type::Long, Physical::INT64, Self::Unchanged | Self::Unsigned)
            | (Type::Float | Type::Double, Physical::FLOAT, _)
            | (Type::Double, Physical::DOUBLE, _)
            | (Type::Time, Physical::INT32, Self::Millis)
            | (Type::Time | Type::Timestamp | Type::Timestamptz, Physical::INT64, _)
            | (Type::Timestamp | Type::Timestamptz, Physical::INT96, _)
            | (Type::String, Physical::BYTE_ARRAY, _)
            | (Type::Binary | Type::Fixed(_), Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY, _) => true,
            _ => false,
        };
        fits.then_some(stored)
    }

    #[inline(always)]
    fn integer(self, value: i64, rows: &mut Rows) -> Option<Cell> {
        match self {
            Self::Unchanged => Some(Cell::Integer(value)),
            Self::Decimal => Some(rows.add_decimal(value.into())),
            Self::Unsigned => (value >= 0).then_some(Cell::Integer(value)),
            Self::Millis => value.checked_mul(1000).map(Cell::Integer),
            Self::Nanos => (value % 1000 == 0).then_some(Cell::Integer(value / 1000)),
        }
    }

    #[inline(always)]
    fn bytes(self, bytes: &[u8], rows: &mut Rows) -> Option<Cell> {
        Some(if self == Self::Decimal { rows.add_decimal(decimal_from_bytes(bytes)?) } else { rows.add_bytes(bytes) })
    }
}

/// Returns the uncompressed size in the header of a page. It follows the type, and Thrift marks both with the byte 0x15.
fn claimed_size(header: &[u8]) -> Option<u64> {
    let [0x15, ..0x80, 0x15, rest @ ..] = header else { return None };
    let zigzag = rest.get(..=rest.iter().take(5).position(|byte| *byte < 0x80)?)?;
    Some(zigzag.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)) >> 1)
}

/// Refuses a page that claims to be too large, because the decoder allocates it first.
struct CheckedChunk(Bytes);

/// The header of a page, unless it is refused. Only reading it fails, because the decoder also opens one that it does not use.
struct PageHeader(Option<io::Cursor<Bytes>>);

impl Read for PageHeader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let refused = || io::Error::other(format!("a page has no header, or claims more than {MAX_PAGE_MIB} MiB"));
        self.0.as_mut().ok_or_else(refused)?.read(into)
    }
}

impl Length for CheckedChunk {
    fn len(&self) -> u64 {
        self.0.len() as u64
    }
}

impl ChunkReader for CheckedChunk {
    type T = PageHeader;

    fn get_read(&self, start: u64) -> ParquetResult<PageHeader> {
        let size = self.0.get(start as usize..).and_then(claimed_size).filter(|it| *it <= MAX_PAGE_MIB << 20);
        Ok(PageHeader(size.map(|_| io::Cursor::new(self.0.slice(start as usize..)))))
    }

    fn get_bytes(&self, start: u64, length: usize) -> ParquetResult<Bytes> {
        self.0.get_bytes(start, length)
    }
}

/// Refuses a dictionary that claims more entries than it has bytes, because the decoder allocates them first.
struct CheckedPages(SerializedPageReader<CheckedChunk>);

impl PageReader for CheckedPages {
    fn get_next_page(&mut self) -> ParquetResult<Option<Page>> {
        match self.0.get_next_page()? {
            Some(Page::DictionaryPage { buf, num_values, .. }) if num_values as usize > buf.len() => {
                Err(ParquetError::General("a dictionary claims more entries than it has bytes".into()))
            }
            page => Ok(page),
        }
    }

    fn peek_next_page(&mut self) -> ParquetResult<Option<PageMetadata>> {
        self.0.peek_next_page()
    }

    fn skip_next_page(&mut self) -> ParquetResult<()> {
        self.0.skip_next_page()
    }

    fn at_record_boundary(&mut self) -> ParquetResult<bool> {
        self.0.at_record_boundary()
    }
}

impl Iterator for CheckedPages {
    type Item = ParquetResult<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

/// Some decoded rows of a column. Only the values of its physical type are used.
#[derive(Default)]
struct Decoded {
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    booleans: Vec<bool>,
    ints: Vec<i32>,
    longs: Vec<i64>,
    timestamps: Vec<Int96>,
    floats: Vec<f32>,
    doubles: Vec<f64>,
    binaries: Vec<ByteArray>,
    fixed: Vec<FixedLenByteArray>,
    next_level: usize,
    next_value: usize,
}

pub struct ColumnCursor {
    reader: ColumnReader,
    conversion: Conversion,
    decoded: Decoded,
}

impl ColumnCursor {
    /// `bytes` are those of the chunk alone.
    pub fn new(chunk: &ColumnChunkMetaData, bytes: Bytes, rows: usize, conversion: Conversion) -> Result<Self> {
        let chunk = chunk.clone().into_builder().set_dictionary_page_offset(None).set_data_page_offset(0);
        let chunk = chunk.build().map_err(damaged)?;
        let pages =
            CheckedPages(SerializedPageReader::new(CheckedChunk(bytes).into(), &chunk, rows, None).map_err(damaged)?);
        Ok(Self {
            reader: get_column_reader(chunk.column_descr_ptr(), Box::new(pages)),
            conversion,
            decoded: Decoded::default(),
        })
    }

    /// Replaces the decoded rows by the next ones.
    pub fn decode(&mut self, rows: usize) -> Result<()> {
        self.decoded = Decoded::default();
        let to = &mut self.decoded;
        let (definitions, repetitions) = (Some(&mut to.definitions), Some(&mut to.repetitions));
        let counts = match &mut self.reader {
            ColumnReader::BoolColumnReader(it) => it.read_records(rows, definitions, repetitions, &mut to.booleans),
            ColumnReader::Int32ColumnReader(it) => it.read_records(rows, definitions, repetitions, &mut to.ints),
            ColumnReader::Int64ColumnReader(it) => it.read_records(rows, definitions, repetitions, &mut to.longs),
            ColumnReader::Int96ColumnReader(it) => it.read_records(rows, definitions, repetitions, &mut to.timestamps),
            ColumnReader::FloatColumnReader(it) => it.read_records(rows, definitions, repetitions, &mut to.floats),
            ColumnReader::DoubleColumnReader(it) => it.read_records(rows, definitions, repetitions, &mut to.doubles),
            ColumnReader::ByteArrayColumnReader(it) => {
                it.read_records(rows, definitions, repetitions, &mut to.binaries)
            }
            ColumnReader::FixedLenByteArrayColumnReader(it) => {
                it.read_records(rows, definitions, repetitions, &mut to.fixed)
            }
        };
        if counts.map_err(damaged)?.0 == rows { Ok(()) } else { Err(damaged("a column has too few rows")) }
    }

    /// Returns the definition level of the next value.
    #[inline(always)]
    pub fn definition(&self) -> i16 {
        self.decoded.definitions.get(self.decoded.next_level).copied().unwrap_or(0)
    }

    /// Returns the repetition levels after that of the next value.
    #[inline]
    pub fn later_repetitions(&self) -> &[i16] {
        self.decoded.repetitions.get(self.decoded.next_level + 1..).unwrap_or_default()
    }

    /// Passes levels without taking values.
    #[inline(always)]
    pub const fn pass(&mut self, levels: usize) {
        self.decoded.next_level += levels;
    }

    /// Takes the next value. Returns `None` if it is missing or the type of the table cannot hold it.
    #[inline]
    pub fn take(&mut self, rows: &mut Rows) -> Option<Cell> {
        let (conversion, from) = (self.conversion, &mut self.decoded);
        let index = from.next_value;
        from.next_value += 1;
        from.next_level += 1;
        match self.reader {
            ColumnReader::BoolColumnReader(_) => Some(Cell::Boolean(*from.booleans.get(index)?)),
            ColumnReader::Int32ColumnReader(_) if conversion == Conversion::Unsigned => {
                Some(Cell::Integer(from.ints.get(index)?.cast_unsigned().into()))
            }
            ColumnReader::Int32ColumnReader(_) => conversion.integer((*from.ints.get(index)?).into(), rows),
            ColumnReader::Int64ColumnReader(_) => conversion.integer(*from.longs.get(index)?, rows),
            ColumnReader::Int96ColumnReader(_) => Some(Cell::Integer(from.timestamps.get(index)?.to_micros())),
            ColumnReader::FloatColumnReader(_) => Some(Cell::Float((*from.floats.get(index)?).into())),
            ColumnReader::DoubleColumnReader(_) => Some(Cell::Float(*from.doubles.get(index)?)),
            ColumnReader::ByteArrayColumnReader(_) => conversion.bytes(from.binaries.get(index)?.data(), rows),
            ColumnReader::FixedLenByteArrayColumnReader(_) => conversion.bytes(from.fixed.get(index)?.data(), rows),
        }
    }
}
