//! Position delete files, whose rows name deleted rows by data file and position.

use crate::error::{FormatError, Result};
use crate::{Cell, Content, DataFile, Field, FieldId, ParquetWriter, Partition, Rows, Schema, Span, Type};
use bytes::Bytes;

pub const FILE_PATH: FieldId = FieldId(2_147_483_546);
const POSITION: FieldId = FieldId(2_147_483_545);

/// Returns the projection with which [`ParquetFile`](crate::ParquetFile) reads position deletes.
pub fn position_delete_schema() -> Schema {
    Schema::new(vec![
        Field::new(FILE_PATH, "file_path", Type::String, true),
        Field::new(POSITION, "pos", Type::Long, true),
    ])
}

/// Returns the data file and the position in a row of [`position_delete_schema`].
///
/// # Errors
/// Fails if the row has no valid path or position.
pub fn position_delete(rows: &Rows, row: Span) -> Result<(&str, u64)> {
    if let [Cell::Bytes(path), Cell::Integer(position @ 0..)] = *rows.cells(row)
        && let Ok(path) = str::from_utf8(rows.bytes(path))
    {
        return Ok((path, position.cast_unsigned()));
    }
    Err(FormatError::damaged("delete file", &"a row has no valid path or position"))
}

/// Writes one position delete file, for data files of one partition.
pub struct PositionDeleteWriter {
    writer: ParquetWriter,
    last_path: String,
    last_position: Option<u64>,
}

impl PositionDeleteWriter {
    /// Begins a file.
    ///
    /// # Errors
    /// Fails like [`ParquetWriter::new`].
    pub fn new() -> Result<Self> {
        Ok(Self {
            writer: ParquetWriter::new(&position_delete_schema())?,
            last_path: String::new(),
            last_position: None,
        })
    }

    /// Adds deleted positions of a data file.
    ///
    /// # Errors
    /// Fails unless all deletes of the file ascend by path and then by position, as the specification demands.
    pub fn write(&mut self, data_path: &str, positions: impl IntoIterator<Item = u64>) -> Result<()> {
        let unsorted = || Err(FormatError::Invalid("position deletes must ascend by path and position".into()));
        match data_path.cmp(&self.last_path) {
            std::cmp::Ordering::Less => return unsorted(),
            std::cmp::Ordering::Equal => {}
            std::cmp::Ordering::Greater => (self.last_path, self.last_position) = (data_path.to_owned(), None),
        }
        let mut rows = Rows::default();
        let path = rows.add_bytes(data_path.as_bytes());
        let row = rows.add_cells(&[path, Cell::Null]);
        for position in positions {
            if self.last_position >= Some(position) {
                return unsorted();
            }
            self.last_position = Some(position);
            rows.set(row, 1, Cell::Integer(position.cast_signed()));
            self.writer.write(&rows, &[row])?;
        }
        Ok(())
    }

    /// Returns the bytes of the file, and its description. The spec and the partition are those of the data files.
    ///
    /// # Errors
    /// Fails like [`ParquetWriter::finish`].
    pub fn finish(self, path: String, spec_id: i32, partition: Partition) -> Result<(Bytes, DataFile)> {
        let (bytes, file) = self.writer.finish(path, spec_id, partition)?;
        let [lower, upper] = file.metrics.bounds(FILE_PATH);
        let referenced_data_file = lower.filter(|_| lower == upper).map(|it| String::from_utf8_lossy(it).into_owned());
        Ok((bytes, DataFile { content: Content::PositionDeletes, referenced_data_file, ..file }))
    }
}
