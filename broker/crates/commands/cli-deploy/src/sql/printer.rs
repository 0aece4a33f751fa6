//! Prints the rows of a query as a table, as CSV or as JSON Lines. Numbers are never parsed, so they keep all digits.

use super::csv;
use json_scan::{Json, Kind, Scanner, ValueError};
use millrace_api::{SqlChange, SqlPlan, SqlRow};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, Paint, printable};
use serde_json::json;
use std::collections::BTreeMap;

/// The bytes of rows from which the columns get their widths in a table, and from which those of `*` are collected for CSV.
const LOOK_AHEAD: (usize, usize) = (1 << 20, 64 << 20);
/// A longer cell does not widen its column for the other rows.
const WIDEST: usize = 60;
/// Maximum number of columns of a table or of CSV. With `*`, each record can add some.
const MAX_COLUMNS: usize = 2000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Format {
    #[default]
    Table,
    Csv,
    Json,
}

struct Column {
    title: String,
    width: usize,
    /// Whether it has only numbers and nulls so far.
    is_numeric: bool,
}

/// The cells of a row that are not null, with the positions of their columns.
type Cells = Vec<(usize, String)>;

#[derive(Default)]
pub(super) struct RowPrinter {
    format: Format,
    follows: bool,
    is_open: bool,
    columns: Vec<Column>,
    positions: BTreeMap<Vec<u8>, usize>,
    /// The heading that was printed last.
    heading: Option<String>,
    waiting: Vec<Cells>,
    waiting_bytes: usize,
    is_closed: bool,
}

impl RowPrinter {
    pub fn new(format: Format, follows: bool) -> Self {
        Self { format, follows, ..Self::default() }
    }

    /// Returns true if stdout takes no more, usually because the reader of a pipe has ended.
    pub const fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub fn begin(&mut self, plan: &SqlPlan) {
        self.is_open = plan.open;
        if plan.updating {
            self.columns.push(Column { title: "change".to_owned(), width: "change".len(), is_numeric: false });
        }
        // Only the rows say where the columns of `*` are among the others.
        for column in plan.columns.iter().filter(|_| !plan.open) {
            self.add_column(column.name.as_bytes());
        }
    }

    fn add_column(&mut self, name: &[u8]) -> usize {
        let title = self.text(&String::from_utf8_lossy(name));
        let position = self.columns.len();
        self.positions.insert(name.to_vec(), position);
        self.columns.push(Column { width: width(&title).min(WIDEST), title, is_numeric: true });
        position
    }

    fn text(&self, text: &str) -> String {
        if self.format == Format::Csv { csv::cell(text) } else { printable(text) }
    }

    /// Prints rows, or keeps them until the columns are known.
    pub fn print(&mut self, rows: Vec<SqlRow>, output: &mut Output) -> Result<(), CliError> {
        let look_ahead = match self.format {
            Format::Json => {
                self.is_closed |= !output.write(String::from_iter(rows.into_iter().map(json_line)).as_bytes());
                return Ok(());
            }
            Format::Table if !self.follows => LOOK_AHEAD.0,
            Format::Csv if !self.follows && self.is_open => LOOK_AHEAD.1,
            Format::Table | Format::Csv => 0,
        };
        for row in &rows {
            let cells = self.cells(row)?;
            self.waiting.push(cells);
            self.waiting_bytes += row.value.len();
        }
        if self.waiting_bytes >= look_ahead {
            self.flush(output);
        }
        Ok(())
    }

    fn cells(&mut self, row: &SqlRow) -> Result<Cells, CliError> {
        let invalid = |error: ValueError| {
            CliError::new(format!("a row cannot be divided into columns: {error}")).next("use --json")
        };
        let mut cells = Vec::from_iter(row.change.map(|change| (0, change.name().to_owned())));
        let mut scanner = Scanner::new(row.value.as_bytes()).map_err(invalid)?;
        scanner.enter().map_err(invalid)?;
        while let Some(name) = scanner.next_field().map_err(invalid)? {
            let (position, value): (usize, Json<'_>) = (self.position(&name.plain)?, scanner.value().map_err(invalid)?);
            let text = match value.kind {
                Kind::Null => continue,
                Kind::Number => value.content().into_owned(),
                _ => self.text(&value.content()),
            };
            if let Some(column) = self.columns.get_mut(position).filter(|_| self.format == Format::Table) {
                column.width = column.width.max(width(&text).min(WIDEST));
                column.is_numeric &= value.kind == Kind::Number;
            }
            cells.push((position, text));
        }
        Ok(cells)
    }

    fn position(&mut self, name: &[u8]) -> Result<usize, CliError> {
        let reason = match self.positions.get(name) {
            Some(position) => return Ok(*position),
            None if self.columns.len() >= MAX_COLUMNS => format!("the rows have more than {MAX_COLUMNS} columns"),
            None if self.format == Format::Csv && self.heading.is_some() => {
                format!(
                    "a row has the field {:.100}, which is not in the header of the CSV",
                    printable(&String::from_utf8_lossy(name))
                )
            }
            None => return Ok(self.add_column(name)),
        };
        Err(CliError::new(reason).next("name the columns in place of *, or use --json"))
    }

    /// Prints the rows that wait. A table repeats its heading if its columns have changed.
    pub fn flush(&mut self, output: &mut Output) {
        if self.format == Format::Json || self.columns.is_empty() {
            return;
        }
        let titles = self.columns.iter().map(|column| column.title.clone()).enumerate().collect();
        let heading = self.line(&titles, output);
        if self.heading.as_ref() != Some(&heading) {
            output.line(output.paint(Paint::Bold, self.heading.insert(heading)));
        }
        for rows in std::mem::take(&mut self.waiting).chunks(256) {
            let lines = String::from_iter(rows.iter().map(|cells| self.line(cells, output) + "\n"));
            self.is_closed |= !output.write(lines.as_bytes());
        }
    }

    fn line(&self, cells: &Cells, output: &Output) -> String {
        let mut texts = vec![if self.format == Format::Csv { "" } else { "-" }; self.columns.len()];
        for (position, text) in cells {
            if let Some(place) = texts.get_mut(*position) {
                *place = text;
            }
        }
        if self.format == Format::Csv {
            return if output.is_terminal() { printable(&texts.join(",")) } else { texts.join(",") };
        }
        let padded = texts.into_iter().zip(&self.columns).map(|(text, column)| {
            let space = " ".repeat(column.width.saturating_sub(width(text)));
            if column.is_numeric { format!("{space}{text}  ") } else { format!("{text}{space}  ") }
        });
        String::from_iter(padded).trim_end().to_owned()
    }
}

fn json_line(SqlRow { value, key, change }: SqlRow) -> String {
    match change.map(SqlChange::name) {
        Some(change) => format!("{{\"change\":\"{change}\",\"key\":{},\"row\":{value}}}\n", json!(key)),
        None => value + "\n",
    }
}

/// Returns the cells of a terminal that a printable text takes.
pub(super) fn width(text: &str) -> usize {
    if text.is_ascii() {
        return text.len();
    }
    comfy_table::Table::new().add_row([text]).column_max_content_widths().into_iter().map(usize::from).sum()
}
