//! Writes rows as a Parquet file in memory.

use super::column::{ColumnWriter, Parent};
use super::layout::message_type;
use crate::{Cell, DataFile, Field, FormatError, Partition, Rows, Schema, Span, Type};
use bytes::Bytes;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::SchemaDescriptor;
use std::ops::Range;

/// A row group ends at the first of these two sizes, because its reader holds it in memory.
const GROUP_COMPRESSED_BYTES: usize = 8 << 20;
const GROUP_PLAIN_BYTES: usize = 32 << 20;
/// The sizes of the pages and of the row group are checked after this many bytes of values.
const CHECK_BYTES: usize = 32 << 10;
/// So many rows are split together, one column after the other. They stay in the processor's cache meanwhile.
const BLOCK_ROWS: usize = 64;
/// About the memory of the `parquet` crate for an open file, and for each of its columns.
const FILE_OVERHEAD: usize = 10 << 10;
const COLUMN_OVERHEAD: usize = 512;

/// A field of the schema, with what splitting its values into columns needs.
struct Splitter {
    name: String,
    is_repeated: bool,
    /// The definition level at which it is not null.
    definition: u16,
    /// The repetition level of its children.
    repetition: u16,
    children: Vec<Self>,
    /// The index of the first primitive column within it.
    column: usize,
}

/// The columns of the open row group.
struct Columns {
    writers: Vec<ColumnWriter>,
    /// A stack with the rows that are being split, and then the nested values of each level.
    parents: Vec<Parent>,
    plain_bytes: usize,
    rows: u64,
}

impl Columns {
    fn add(&mut self, fields: &[Field], prefix: &str, levels: (u16, u16), file: &SchemaDescriptor) -> Vec<Splitter> {
        Vec::from_iter(fields.iter().map(|field| {
            let (name, column) = (format!("{prefix}{}", field.name), self.writers.len());
            let (required, is_repeated) = (field.required, matches!(field.of, Type::List(_) | Type::Map(_)));
            let (definition, repetition) = (levels.0 + u16::from(!required), levels.1 + u16::from(is_repeated));
            if field.of.is_primitive() {
                self.writers.push(ColumnWriter::new(field, file.column(column)));
            }
            let inner = (definition + u16::from(is_repeated), repetition);
            let children = self.add(field.of.fields(), &format!("{name}."), inner, file);
            Splitter { name, is_repeated, definition, repetition, children, column }
        }))
    }

    /// Adds the fields of the parents from `first` on, and removes these. Fails with the field that does not fit.
    fn push<'a>(&mut self, fields: &'a [Splitter], rows: &Rows, first: usize) -> Result<(), &'a Splitter> {
        let end = self.parents.len();
        for (position, field) in fields.iter().enumerate() {
            if field.children.is_empty() {
                let writer = self.writers.get_mut(field.column).ok_or(field)?;
                self.plain_bytes += writer.push_all(rows, self.parents.split_at(first).1, position).ok_or(field)?;
            } else {
                self.descend(field, rows, first..end, position).ok_or(field)?;
                self.push(&field.children, rows, end)?;
            }
        }
        self.parents.truncate(first);
        Ok(())
    }

    /// Puts the structs, elements or entries of a field on the stack. Returns `None` if a value does not fit.
    fn descend(&mut self, field: &Splitter, rows: &Rows, parents: Range<usize>, position: usize) -> Option<()> {
        let width = field.children.len();
        for index in parents {
            let Parent { cells, definition, mut repetition } = *self.parents.get(index)?;
            match rows.get(cells, position) {
                Cell::Null if definition < field.definition => {
                    self.parents.push(Parent { cells: Span::EMPTY, definition, repetition });
                }
                Cell::Nested(all) if field.is_repeated && !all.is_empty() => {
                    for start in all.range().step_by(width) {
                        let cells = Span::new(start, all.range().end.min(start + width));
                        self.parents.push(Parent { cells, definition: field.definition + 1, repetition });
                        repetition = field.repetition;
                    }
                }
                Cell::Nested(cells) if cells.len() <= width => {
                    self.parents.push(Parent { cells, definition: field.definition, repetition });
                }
                _ => return None,
            }
        }
        Some(())
    }
}

/// Writes one data file of one schema. It compresses the rows as they arrive, and keeps no reference to them.
pub struct ParquetWriter {
    file: SerializedFileWriter<Vec<u8>>,
    fields: Vec<Splitter>,
    columns: Columns,
    next_check: usize,
    record_count: u64,
    /// After an error, the columns can have a part of a row.
    failure: Option<FormatError>,
}

fn unwritable(error: ParquetError) -> FormatError {
    FormatError::Invalid(format!("the Parquet file cannot be written: {error}"))
}

impl ParquetWriter {
    /// Begins a file.
    ///
    /// # Errors
    /// Fails if the schema is not valid.
    pub fn new(schema: &Schema) -> Result<Self, FormatError> {
        schema.check()?;
        let properties = WriterProperties::builder()
            .set_created_by(concat!("millrace version ", env!("CARGO_PKG_VERSION")).into())
            .set_statistics_enabled(parquet::file::properties::EnabledStatistics::Chunk)
            .set_offset_index_disabled(true);
        let message = message_type(schema).map_err(unwritable)?;
        let file = SerializedFileWriter::new(Vec::new(), message, properties.build().into()).map_err(unwritable)?;
        let mut columns = Columns { writers: Vec::new(), parents: Vec::new(), plain_bytes: 0, rows: 0 };
        let fields = columns.add(&schema.fields, "", (0, 0), file.schema_descr());
        Ok(Self { file, fields, columns, next_check: CHECK_BYTES, record_count: 0, failure: None })
    }

    /// Adds a selection of rows, such as all of [`Rows::roots`]. A call for a single row allocates nothing.
    ///
    /// # Errors
    /// Fails if a row does not fit the schema, such as a row of a later schema. All further calls then fail, too.
    pub fn write(&mut self, rows: &Rows, selection: &[Span]) -> Result<(), FormatError> {
        if self.failure.is_none() {
            self.failure = selection.chunks(BLOCK_ROWS).try_for_each(|block| self.write_block(rows, block)).err();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn write_block(&mut self, rows: &Rows, block: &[Span]) -> Result<(), FormatError> {
        if block.iter().any(|row| row.len() > self.fields.len()) {
            return Err(FormatError::Invalid("a row has more columns than the schema of its file".into()));
        }
        self.columns.parents.extend(block.iter().map(|&cells| Parent { cells, definition: 0, repetition: 0 }));
        if let Err(Splitter { name, .. }) = self.columns.push(&self.fields, rows, 0) {
            return Err(FormatError::Invalid(format!(
                "a value of the column `{name}` is missing or does not fit its type"
            )));
        }
        self.columns.rows += block.len() as u64;
        self.record_count += block.len() as u64;
        if self.columns.plain_bytes < self.next_check { Ok(()) } else { self.close_full_pages().map_err(unwritable) }
    }

    fn close_full_pages(&mut self) -> Result<(), ParquetError> {
        self.columns.writers.iter_mut().filter(|it| it.is_page_full()).try_for_each(ColumnWriter::close_page)?;
        let compressed: usize = self.columns.writers.iter().map(ColumnWriter::compressed_size).sum();
        if compressed >= GROUP_COMPRESSED_BYTES || self.columns.plain_bytes >= GROUP_PLAIN_BYTES {
            self.close_row_group()?;
        }
        self.next_check = self.columns.plain_bytes + CHECK_BYTES;
        Ok(())
    }

    fn close_row_group(&mut self) -> Result<(), ParquetError> {
        let mut group = self.file.next_row_group()?;
        for writer in &mut self.columns.writers {
            let (bytes, metadata) = writer.close_chunk(self.columns.rows)?;
            group.append_column(&bytes, metadata)?;
        }
        (self.columns.rows, self.columns.plain_bytes) = (0, 0);
        group.close().map(drop)
    }

    /// Returns the number of rows so far, which is the position of the next one.
    pub const fn record_count(&self) -> u64 {
        self.record_count
    }

    /// Returns about the bytes of memory that it holds. It visits each column.
    pub fn buffered_size(&self) -> usize {
        let overhead = COLUMN_OVERHEAD * (1 + self.file.flushed_row_groups().len());
        FILE_OVERHEAD
            + self.columns.parents.capacity() * size_of::<Parent>()
            + self.file.bytes_written()
            + self.columns.writers.iter().map(|it| it.memory() + overhead).sum::<usize>()
    }

    /// Returns about the length that the file would have now. The open page of each column counts uncompressed.
    pub fn file_size(&self) -> usize {
        self.file.bytes_written() + self.columns.writers.iter().map(ColumnWriter::chunk_size).sum::<usize>()
    }

    /// Returns the bytes of the file, and its description for a manifest.
    ///
    /// # Errors
    /// Fails if a write has failed.
    pub fn finish(
        mut self,
        path: String,
        spec_id: i32,
        partition: Partition,
    ) -> Result<(Bytes, DataFile), FormatError> {
        self.failure.take().map_or(Ok(()), Err)?;
        if self.columns.rows > 0 {
            self.close_row_group().map_err(unwritable)?;
        }
        let (format, record_count) = ("PARQUET".into(), self.record_count);
        let mut file = DataFile { path, format, spec_id, partition, record_count, ..DataFile::default() };
        self.columns.writers.iter().for_each(|it| it.add_metrics(&mut file.metrics));
        let offsets = self.file.flushed_row_groups().iter().filter_map(|it| it.file_offset());
        file.split_offsets = offsets.map(i64::cast_unsigned).collect();
        let mut bytes = self.file.into_inner().map_err(unwritable)?.into_boxed_slice();
        parquet_footer::declare_type_defined_orders(&mut bytes, self.columns.writers.len());
        file.size = bytes.len() as u64;
        Ok((bytes.into(), file))
    }
}
