//! Finds the separator and the header row of a CSV file.
//!
//! A table that is misread has other names of fields, so a mask would leave its values in clear text. A file is therefore read only
//! if its first rows allow one reading. Otherwise the reason names the setting that decides.

use crate::csv::Dialect;
use crate::joined::Names;
use crate::sample::{Head, Sample, Sampled, is_address, is_numeric};
use crate::table::{Table, columns, name};
use std::collections::BTreeMap;
use text_lines::MARK;

pub const SEPARATORS: [u8; 4] = *b",;\t|";
/// What people write for a missing number.
const MISSING: [&str; 7] = ["na", "n/a", "#n/a", "null", "none", "-", "?"];
/// The most titles as wide as the table that are noticed.
const WIDE_TITLES: usize = 3;
/// The most columns whose values are searched for a header. The time grows with the square of this number.
const MOST_COMPARED: usize = 256;

/// The settings for CSV.
#[derive(Clone)]
pub struct Options {
    pub separator: Option<u8>,
    pub quote: Option<u8>,
    pub header_line: Option<u64>,
    pub checks_headers: bool,
    pub columns: Option<Vec<String>>,
    pub escapes_text: Option<bool>,
    pub most_bytes: usize,
}

impl Options {
    fn has_header(&self) -> bool {
        self.columns.is_none() || self.header_line.is_some()
    }
}

pub enum Found {
    /// A table, and the reason to doubt it if the task has read rows of it before.
    Table(Table, Option<String>),
    /// No row follows a header yet. `is_waiting` is true if there is more than one complete row, or a part of one.
    Nothing { is_waiting: bool },
}

fn shown(separator: u8) -> String {
    if separator == b'\t' { "`tab`".to_owned() } else { format!("`{}`", separator.escape_ascii()) }
}

/// Finds the table in a file that has been read up to `position`. Fails with the reason.
pub fn find(mut head: Head<'_>, options: &Options, position: u64) -> Result<Found, String> {
    let whole = head;
    let separator = match (take_separator_line(&mut head), options.separator) {
        (Some(named), Some(set)) if named != set => {
            return Err(format!("line 1 names the separator {}; correct or remove `csv.separator`", shown(named)));
        }
        (named, set) => named.or(set),
    };
    while options.header_line.is_some_and(|line| head.start.1 + 1 < line) {
        if !head.skip_line() {
            let reason = "it ends before the line that `csv.header.line` names; correct the file or the setting";
            return if head.is_last { Err(reason.to_owned()) } else { Ok(Found::Nothing { is_waiting: true }) };
        }
    }
    let searches = options.header_line.is_none() && options.columns.is_none();
    let samples = separator.as_ref().map_or(&SEPARATORS[..], std::slice::from_ref).iter().map(|&separator| {
        let sample = Sample::new(head, Dialect { separator, quote: options.quote }, options.most_bytes);
        (if searches { sample.header() } else { 0 }, sample)
    });
    let samples = Vec::from_iter(samples);
    let Some(((index, sample), rival)) = choose(&samples, options) else {
        return Ok(Found::Nothing { is_waiting: true });
    };
    let has_header = options.has_header();
    let has_rows = sample.rows.len() > index + usize::from(has_header);
    let Some((first, (_, header, below))) = sample.rows.first().zip(sample.around(*index)) else {
        return Ok(Found::Nothing { is_waiting: sample.has_rest });
    };
    if let Some(fault) = header.row.fault.filter(|_| has_header) {
        return Err(format!("its header row in line {} {fault}", header.line));
    }
    let is_certain = sample.has_only_titles_above(*index, separator.is_none());
    let doubt = match rival.filter(|_| has_rows) {
        Some(rival) => {
            let [one, other] = [sample.dialect.separator, rival].map(shown);
            Some(format!("its separator could be {one} or {other}; set `csv.separator`"))
        }
        None if !searches => None,
        None if !is_certain && (has_rows || head.is_last) => {
            Some(two_headers(first, header) + ", and for one column `csv.separator`")
        }
        None => doubt_separator(header, below, separator)
            .or_else(|| doubt_names(header, below))
            .or_else(|| doubt_units(below))
            .or_else(|| doubt_title(header, below)),
    };
    // If a stored offset is past the first row, that row was taken for the header, and remains the header.
    match doubt {
        Some(doubt) if position <= first.end.0 => return Err(doubt),
        Some(doubt) if searches && (!is_certain || rival.is_some()) => {
            let old = Options { separator: separator.or(Some(b',')), header_line: Some(first.line), ..options.clone() };
            // With both settings there is no doubt, so this call makes no further one.
            return Ok(match find(whole, &old, position)? {
                Found::Table(table, _) => Found::Table(table, Some(doubt)),
                nothing => nothing,
            });
        }
        _ if !has_rows => return Ok(Found::Nothing { is_waiting: sample.has_rest || !is_certain }),
        _ => {}
    }
    let is_begun = searches && position > first.end.0;
    let lacks_separator = separator.is_none() && options.columns.is_none() && header.row.width() == 1 && !is_begun;
    Ok(Found::Table(Table { lacks_separator, ..table(head, sample.dialect, header, options) }, doubt))
}

/// Returns the table with this header row, or with this first row if the files have no header.
fn table(head: Head<'_>, dialect: Dialect, header: &Sampled, options: &Options) -> Table {
    let (has_header, has_mark) = (options.has_header(), head.text.form.mark() == MARK.len());
    let is_of_sink = has_mark && has_header && header.line == 1 && header.row.cells().all(|cell| cell.is_quoted);
    let unescapes = options.escapes_text.unwrap_or(is_of_sink);
    let of_file = has_header.then(|| Names::new(header.row.cells().map(name)));
    let of_config = options.columns.as_ref().map(|names| Names::new(names.iter().map(String::as_str)));
    Table {
        dialect,
        header_line: has_header.then_some(header.line),
        start: if has_header { header.end } else { head.start },
        trims: header.row.is_padded(),
        unescapes,
        guesses_escapes: is_of_sink && options.escapes_text.is_none(),
        lacks_separator: false,
        headers: of_file.into_iter().chain(of_config).collect(),
        checks_headers: options.checks_headers,
        columns: match &options.columns {
            Some(names) => columns(names.iter().map(String::as_str), false),
            None => columns(header.row.cells().map(name), unescapes),
        },
    }
}

fn two_headers(one: &Sampled, other: &Sampled) -> String {
    format!("its header row could be line {} or line {}; set `csv.header.line`", one.line, other.line)
}

/// Skips a first line such as `sep=;`, and returns the separator that it tells a spreadsheet.
fn take_separator_line(head: &mut Head<'_>) -> Option<u8> {
    let (length, used) = head.text.csv_line(head.bytes)?;
    let line = head.text.string(head.bytes.get(..length)?).ok()?;
    let (key, value) = line.trim_matches('"').as_bytes().split_at_checked(4)?;
    let separator = value.first().filter(|first| first.is_ascii() && value.iter().all(|next| next == *first))?;
    key.eq_ignore_ascii_case(b"sep=").then(|| head.skip(used, 1)).map(|()| *separator)
}

/// Returns the sample whose rows fit its header best, and another separator that is as good. If no separator splits a header, it
/// returns the first sample.
fn choose<'a>(samples: &'a [(usize, Sample)], options: &Options) -> Option<(&'a (usize, Sample), Option<u8>)> {
    let score = |(index, sample): &(usize, Sample)| {
        let width = sample.rows.first().map(|first| first.row.width());
        let has_columns = options.columns.as_ref().map(|names| Some(names.len()) == width);
        sample.score(*index).map(|score| (has_columns, score))
    };
    let best = samples.iter().map(score).max()?;
    let mut winners = samples.iter().filter(|sample| score(sample) == best);
    Some((winners.next()?, winners.next().filter(|_| best.is_some()).map(|(_, rival)| rival.dialect.separator)))
}

/// Doubts a table of one column that another separator would split.
fn doubt_separator(header: &Sampled, below: &[Sampled], set: Option<u8>) -> Option<String> {
    let has = |sampled: &Sampled, separator: u8| sampled.row.has_bare(separator);
    let splits =
        |&separator: &u8| has(header, separator) || (set.is_none() && below.iter().any(|row| has(row, separator)));
    let other = shown(SEPARATORS.into_iter().find(splits).filter(|_| header.row.width() == 1)?);
    Some(format!(
        "its header row in line {} has one column, but the file has the separator {other}; set `csv.separator` and `csv.header.line`",
        header.line
    ))
}

/// Doubts a header row whose names are none, or do not tell the columns apart. The reasons quote no cell, because it may be personal.
fn doubt_names(header: &Sampled, below: &[Sampled]) -> Option<String> {
    let (names, line) = (Vec::from_iter(header.row.cells().map(name)), header.line);
    let accept = format!("set `csv.header.line` to {line}");
    let first = names.first()?;
    let is_number = |name: &str| is_numeric(name) && name.parse::<f64>().is_ok();
    if names.iter().any(|name| name.contains(|next: char| next.is_control() && !next.is_whitespace())) {
        return Some(format!(
            "line {line} has a control character; save the file as CSV, or set `encoding` or `csv.separator`"
        ));
    } else if ["<?xml", "<!", "<html", "<table", "{\"", "[{", "%PDF"].iter().any(|start| first.starts_with(start)) {
        return Some(format!("line {line} is not CSV; save the file as CSV, or correct `format`"));
    } else if first.starts_with('\'') && names.last()?.ends_with('\'') && !header.row.cells().any(|cell| cell.is_quoted)
    {
        return Some(format!("line {line} has names in single quotes; set `csv.quote` to '"));
    } else if is_numeric(first) || names.iter().any(|name| is_number(name) || is_address(name)) {
        return Some(format!(
            "line {line} looks like data; name the columns in `csv.columns`, or if it is the header, {accept}"
        ));
    }
    let mut filled = vec![false; names.len()];
    for sampled in below {
        filled.iter_mut().zip(sampled.row.cells()).for_each(|(filled, cell)| *filled |= !name(cell).is_empty());
    }
    let mut seen = BTreeMap::new();
    (1..).zip(names.iter().zip(filled)).find_map(|(column, (name, is_filled))| {
        let cause = match seen.insert(name, column) {
            _ if name.is_empty() => (is_filled && column > 1).then(|| "has values but no name".to_owned())?,
            earlier => format!("has the name of column {}", earlier?),
        };
        Some(format!("in line {line}, column {column} {cause}; correct the header, or to read it as it is, {accept}"))
    })
}

/// Returns true if a text is neither a number nor stands for a missing one.
fn is_word(text: &str) -> bool {
    !MISSING.iter().any(|word| text.eq_ignore_ascii_case(word)) && text.parse::<f64>().is_err() && !is_numeric(text)
}

/// Doubts a header that may be a title as wide as the table. That shows only if a row below it has no values, but a new word above a
/// column of numbers, dates or mail addresses.
fn doubt_title(title: &Sampled, below: &[Sampled]) -> Option<String> {
    fn cell(sampled: &Sampled, column: usize) -> &str {
        sampled.row.cells().nth(column).map_or("", name)
    }
    let is_value = |text: &str| is_numeric(text) || is_address(text) || text.parse::<u16>().is_ok();
    (0..WIDE_TITLES).find_map(|index| {
        let (above, rest) = below.split_at_checked(index)?;
        let (header, rows) = rest.split_first().filter(|(header, _)| header.has_only_names())?;
        let names_values = |(column, word): (usize, &str)| {
            let mut earlier = above.iter().chain([title]).map(|row| cell(row, column));
            let values = rows.iter().take(5).map(|row| cell(row, column)).filter(|text| !text.is_empty());
            word.starts_with(char::is_alphabetic)
                && is_word(word)
                && values.clone().all(is_value)
                && (values.clone().count() > 1 || values.clone().any(is_address))
                && earlier.all(|text| text != word && !is_value(text))
        };
        header
            .row
            .cells()
            .map(name)
            .enumerate()
            .take(MOST_COMPARED)
            .any(names_values)
            .then(|| two_headers(title, header))
    })
}

/// Doubts a first row that has only words, and only in columns whose next values are numbers, as a row of units has.
fn doubt_units(below: &[Sampled]) -> Option<String> {
    let (first, others) = below.split_first().filter(|(first, _)| first.row.width() > 1)?;
    let has_numbers = |column: usize| {
        let cells = others.iter().take(5).filter_map(|other| other.row.cells().nth(column)).map(name);
        let mut values = cells.filter(|value| !value.is_empty()).peekable();
        values.peek().is_some() && values.all(is_numeric)
    };
    let mut filled = first.row.cells().map(name).enumerate().filter(|(_, cell)| !cell.is_empty()).peekable();
    let is_units = filled.peek().is_some() && filled.all(|(column, cell)| is_word(cell) && has_numbers(column));
    let remedy = "to skip it, set `csv.header.line` to it and name the columns in `csv.columns`; to read it, set only `csv.header.line`";
    is_units.then(|| format!("line {} looks like a second header row, such as one of units; {remedy}", first.line))
}
