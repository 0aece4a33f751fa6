//! The response to `COM_QUERY`. Each statement has either an `OK_Packet`, or columns and rows that each end with an `EOF_Packet`.

use crate::{Column, MysqlError};
use bytes::Bytes;
use mysql_common::constants::StatusFlags;
use mysql_common::io::ParseBuf;
use std::str::FromStr;

const OK: u8 = 0x00;
const NULL: u8 = 0xfb;
const EOF: u8 = 0xfe;
/// A row can also begin with [`EOF`], but then it has at least this many bytes.
const SHORTEST_LONG_ROW: usize = 9;

/// A part of a response.
#[derive(Debug)]
pub enum Message {
    /// The columns of the rows that follow.
    Columns(Vec<Column>),
    /// A row, which [`Cells::new`] splits.
    Row(Bytes),
    /// The end of a statement.
    Complete(Completion),
}

/// The outcome of a statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Completion {
    /// The rows that it has added, deleted or matched. It is 0 for a query.
    pub affected_rows: u64,
    /// The number of its warnings and notes.
    pub warnings: u16,
}

/// The values of a row in the text protocol. `None` is NULL.
#[derive(Clone, Debug)]
pub struct Cells<'a>(&'a [u8]);

impl<'a> Cells<'a> {
    /// Checks the lengths in a [`Message::Row`].
    pub fn new(row: &'a [u8]) -> Result<Self, MysqlError> {
        let mut cells = Self(row);
        cells.by_ref().for_each(drop);
        if cells.0.is_empty() { Ok(Self(row)) } else { Err(MysqlError::malformed("a row that is cut off")) }
    }
}

impl<'a> Iterator for Cells<'a> {
    type Item = Option<&'a [u8]>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(rest) = self.0.strip_prefix(&[NULL]) {
            self.0 = rest;
            return Some(None);
        }
        let mut rest = ParseBuf(self.0);
        let cell = rest.checked_eat_lenenc_str()?;
        self.0 = rest.0;
        Some(Some(cell))
    }
}

/// A row of texts. Bytes that are not UTF-8 are replaced, so binary values need [`Cells`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row(pub Vec<Option<String>>);

impl Row {
    pub(crate) fn parse(row: &[u8]) -> Result<Self, MysqlError> {
        let text = |cell: Option<&[u8]>| cell.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok(Self(Cells::new(row)?.map(text).collect()))
    }

    /// Returns a value, or `None` if it is NULL.
    pub fn text(&self, column: usize) -> Option<&str> {
        self.0.get(column)?.as_deref()
    }

    /// Returns true if the value is 1.
    pub fn is_true(&self, column: usize) -> bool {
        self.text(column) == Some("1")
    }

    /// Parses a value, and fails if it is NULL or has another type.
    pub fn get<T: FromStr>(&self, column: usize) -> Result<T, MysqlError> {
        let value = self.text(column).and_then(|text| text.parse().ok());
        value.ok_or_else(|| MysqlError::malformed(format!("an unexpected value in column {column} of a result")))
    }
}

/// The whole response to a request.
#[derive(Debug, Default)]
pub struct Response {
    /// The columns of the last statement that has any.
    pub columns: Vec<Column>,
    /// The rows of all statements.
    pub rows: Vec<Row>,
    /// The outcome of each statement.
    pub completions: Vec<Completion>,
}

impl Response {
    /// Returns the first row, or a row of NULLs if there is none.
    pub fn first(self) -> Row {
        self.rows.into_iter().next().unwrap_or_default()
    }
}

/// What the client expects next.
#[derive(Debug, Default)]
pub(crate) enum Expected {
    #[default]
    Nothing,
    Statement,
    Columns(Vec<Column>),
    Rows,
}

impl Expected {
    /// Takes the next packet. It returns `None` until the columns are complete.
    pub(crate) fn advance(&mut self, packet: Bytes) -> Result<Option<Message>, MysqlError> {
        let is_eof = packet.first() == Some(&EOF) && packet.len() < SHORTEST_LONG_ROW;
        match self {
            Self::Rows if !is_eof => return Ok(Some(Message::Row(packet))),
            Self::Rows => return self.complete(parse_eof(ParseBuf(&packet))),
            Self::Statement => match packet.first() {
                Some(&OK) => return self.complete(parse_ok(ParseBuf(&packet))),
                Some(&NULL) | None => return Err(MysqlError::malformed("a request for a local file")),
                Some(_) => *self = Self::Columns(Vec::new()),
            },
            Self::Columns(columns) if is_eof => {
                let columns = std::mem::take(columns);
                *self = Self::Rows;
                return Ok(Some(Message::Columns(columns)));
            }
            Self::Columns(columns) => {
                let column = ParseBuf(&packet).parse(());
                columns.push(column.map_err(|error| MysqlError::malformed(format!("an unknown column ({error})")))?);
            }
            Self::Nothing => return Err(MysqlError::malformed("a packet that answers no request")),
        }
        Ok(None)
    }

    fn complete(&mut self, end: Option<(Completion, u16)>) -> Result<Option<Message>, MysqlError> {
        let (completion, status) = end.ok_or_else(|| MysqlError::malformed("a status that is cut off"))?;
        let has_more = StatusFlags::from_bits_truncate(status).contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS);
        *self = if has_more { Self::Statement } else { Self::Nothing };
        Ok(Some(Message::Complete(completion)))
    }
}

fn parse_ok(mut packet: ParseBuf<'_>) -> Option<(Completion, u16)> {
    packet.checked_eat_u8()?;
    let affected_rows = packet.checked_eat_lenenc_int()?;
    let _last_insert_id = packet.checked_eat_lenenc_int()?;
    let status = packet.checked_eat_u16_le()?;
    Some((Completion { affected_rows, warnings: packet.checked_eat_u16_le()? }, status))
}

fn parse_eof(mut packet: ParseBuf<'_>) -> Option<(Completion, u16)> {
    packet.checked_eat_u8()?;
    let warnings = packet.checked_eat_u16_le()?;
    Some((Completion { affected_rows: 0, warnings }, packet.checked_eat_u16_le()?))
}
