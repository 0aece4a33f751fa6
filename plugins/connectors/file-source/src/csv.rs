//! Turns rows of CSV (RFC 4180) into JSON objects.

use crate::format::Next;
use csv_core::{ReadRecordResult, Reader, ReaderBuilder};
use std::collections::BTreeSet;

/// The most fields of a row that are kept. A row with more is not valid.
const MOST_FIELDS: usize = 16_384;

/// The names of the columns, each as JSON text followed by a colon.
pub struct Columns(Vec<String>);

/// A parser with the fields of the last row.
pub struct Rows {
    reader: Reader,
    fields: Vec<u8>,
    ends: Vec<usize>,
    count: usize,
    object: Vec<u8>,
}

impl Rows {
    pub fn new(separator: u8) -> Self {
        let reader = ReaderBuilder::new().delimiter(separator).build();
        Self { reader, fields: vec![0; 256], ends: vec![0; 16], count: 0, object: Vec::new() }
    }

    /// Parses the first row. The line breaks before a row count as an empty row.
    pub fn next<'a>(&mut self, bytes: &'a [u8], is_last: bool, most_bytes: usize) -> Next<'a> {
        let blank = bytes.iter().take_while(|byte| b"\r\n".contains(byte)).count();
        if blank > 0 || bytes.is_empty() {
            return Next::Complete(&[], blank);
        }
        let (mut used, mut written) = (0, 0);
        let bytes = bytes.get(..=most_bytes).unwrap_or(bytes);
        self.reader.reset();
        self.count = 0;
        loop {
            // An empty input tells the reader that the file has ended.
            let input = bytes.split_at(used).1;
            if input.is_empty() && (used > most_bytes || !is_last) {
                return if used > most_bytes { Next::TooLong } else { Next::Incomplete };
            }
            let kept = self.count.min(MOST_FIELDS);
            let (output, ends) = (self.fields.split_at_mut(written).1, self.ends.split_at_mut(kept).1);
            let (result, read, wrote, ended) = self.reader.read_record(input, output, ends);
            (used, written, self.count) = (used + read, written + wrote, self.count + ended);
            match result {
                ReadRecordResult::InputEmpty => {}
                ReadRecordResult::OutputFull => self.fields.resize(2 * self.fields.len(), 0),
                ReadRecordResult::OutputEndsFull => self.ends.resize(2 * self.ends.len().min(MOST_FIELDS), 0),
                ReadRecordResult::End => return Next::Complete(&[], used),
                ReadRecordResult::Record => {
                    return Next::Complete(bytes.split_at(used - usize::from(!input.is_empty())).0, used);
                }
            }
        }
    }

    /// Takes the last row for the header. A name that occurs again gets the number of its column.
    pub fn columns(&self) -> Columns {
        let mut seen = BTreeSet::new();
        let names = (1..).zip(fields(&self.fields, &self.ends, self.count)).map(|(number, field)| {
            let mut name = String::from_utf8_lossy(field).into_owned();
            while !seen.insert(name.clone()) {
                name = format!("{name}_{number}");
            }
            format!("{}:", serde_json::Value::from(name))
        });
        Columns(names.collect())
    }

    /// Returns the last row as an object of strings. Fails with the reason if it is not valid.
    pub fn object(&mut self, Columns(names): &Columns) -> Result<&[u8], String> {
        if self.count > MOST_FIELDS {
            return Err(format!("has more than {MOST_FIELDS} fields"));
        }
        if self.count != names.len() {
            return Err(format!("has {} fields, but the header row has {}", self.count, names.len()));
        }
        self.object.clear();
        for (name, field) in names.iter().zip(fields(&self.fields, &self.ends, self.count)) {
            self.object.push(if self.object.is_empty() { b'{' } else { b',' });
            self.object.extend_from_slice(name.as_bytes());
            let text = str::from_utf8(field).map_err(|_| "is not UTF-8")?;
            serde_json::to_writer(&mut self.object, text).map_err(|error| error.to_string())?;
        }
        self.object.push(b'}');
        Ok(&self.object)
    }
}

fn fields<'a>(bytes: &'a [u8], ends: &'a [usize], count: usize) -> impl Iterator<Item = &'a [u8]> {
    let ends = ends.iter().take(count.min(MOST_FIELDS));
    ends.scan(0, |start, &end| bytes.get(std::mem::replace(start, end)..end))
}
