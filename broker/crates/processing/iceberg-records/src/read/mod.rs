//! Reads values into cells. Avro is read directly where that is simple, and otherwise through its JSON, so each
//! conversion has one set of rules.

mod avro;
mod json;
mod postgres;
mod scalar;
mod time;

pub(crate) use avro::take_value;

use crate::Options;
use crate::event::Dialect;
use crate::plan::{Items, Plan, StructPlan};
use crate::source::Body;
use json_scan::{Json, Scanner};
use millrace_iceberg_format::{Cell, Rows, Span, Type};
use millrace_schema::avro::{Input, too_large};
use millrace_schema::json::quoted;
use millrace_schema::{ValueError, limits};

pub(crate) type Result<T> = std::result::Result<T, ValueError>;

/// The memory that is reused from record to record.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    /// The elements of the lists and maps that have not ended.
    elements: Vec<Cell>,
    json: Vec<u8>,
}

/// Reads the parts of one record.
pub(crate) struct Reader<'a> {
    pub rows: &'a mut Rows,
    pub clamps_infinity: bool,
    buffers: &'a mut Buffers,
    options: &'a Options,
    dialect: Dialect,
    /// The size of `rows` at which the record is too large.
    limit: usize,
    /// How many more elements of Avro may take no bytes.
    empty: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(rows: &'a mut Rows, buffers: &'a mut Buffers, options: &'a Options, dialect: Dialect) -> Self {
        buffers.elements.clear();
        let limit = rows.size() + limits::JSON_BYTES;
        Self { rows, clamps_infinity: false, buffers, options, dialect, limit, empty: limits::EMPTY_ELEMENTS }
    }

    /// Reads the fields of a value as a row, whose required columns the caller checks. With `kept`, a column whose
    /// field is a placeholder stays null, and its position is added there.
    pub fn row(&mut self, body: Body<'_>, plan: &StructPlan, kept: Option<&mut Vec<usize>>) -> Result<Span> {
        match body {
            Body::Avro(model, id, bytes) => {
                let mut input = Input(bytes);
                let row = self.avro_row(model, id, &mut input, plan, kept)?;
                input.end().map(|()| row)
            }
            Body::Json(json) | Body::Plain(json) => {
                let mut scanner = Scanner::new(json)?;
                let row = self.object(&mut scanner, plan, kept)?;
                Ok(scanner.end().map(|()| row)?)
            }
        }
    }

    /// Reads a whole key or value into one column.
    pub fn whole(&mut self, body: Body<'_>, plan: &Plan) -> Result<Cell> {
        match (body, plan) {
            (Body::Avro(model, id, bytes), _) => {
                let mut input = Input(bytes);
                let cell = self.avro(model, id, &mut input, plan)?;
                input.end().map(|()| cell)
            }
            (Body::Json(json), _) => self.json_text(json, plan),
            (Body::Plain(bytes), Plan::Scalar(Type::Binary, _)) => Ok(self.rows.add_bytes(bytes)),
            (Body::Plain(bytes), _) if str::from_utf8(bytes).is_err() => {
                Err(ValueError::new("it is not text in UTF-8; declare the column as BYTEA for a new table"))
            }
            (Body::Plain(text), Plan::Scalar(Type::String, _)) => Ok(self.rows.add_bytes(text)),
            (Body::Plain(json), _) if Json::parse(json).is_ok() => self.json_text(json, plan),
            (Body::Plain(text), _) => self.json_text(&quoted(text), plan),
        }
    }

    /// Fails if a required column other than those in `kept` is null.
    #[inline]
    pub fn check_required(&self, row: Span, plan: &StructPlan, kept: &[usize]) -> Result<()> {
        for (position, name) in &plan.required {
            if matches!(self.rows.get(row, *position), Cell::Null) && !kept.contains(position) {
                return Err(missing().in_field(name));
            }
        }
        Ok(())
    }

    #[inline]
    fn begin_struct(&mut self, plan: &StructPlan) -> Span {
        let cells = self.rows.reserve(plan.width);
        for (position, default) in &plan.defaults {
            let cell = default.add_to(self.rows);
            self.rows.set(cells, *position, cell);
        }
        cells
    }

    #[inline]
    fn end_struct(&self, cells: Span, plan: &StructPlan) -> Result<Cell> {
        self.check_required(cells, plan, &[]).map(|()| Cell::Nested(cells))
    }

    #[inline]
    fn add_element(&mut self, cell: Cell, items: &Items) -> Result<()> {
        if items.is_required && matches!(cell, Cell::Null) {
            return Err(missing());
        }
        self.buffers.elements.push(cell);
        if self.rows.size() + size_of_val(&*self.buffers.elements) > self.limit { Err(too_large()) } else { Ok(()) }
    }

    /// Returns the list or the map of the elements from `start` on.
    #[inline]
    fn end_elements(&mut self, start: usize) -> Cell {
        let cells = self.rows.add_cells(self.buffers.elements.get(start..).unwrap_or_default());
        self.buffers.elements.truncate(start);
        Cell::Nested(cells)
    }
}

#[cold]
pub(crate) fn missing() -> ValueError {
    ValueError::new("it is null or missing, but its column is required")
}
