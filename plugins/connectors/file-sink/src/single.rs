//! Appends all records to one file.

use crate::config::Config;
use crate::csv::{LONGEST_HEADER, Table, complete_rows};
use crate::disk::{self, failed};
use crate::format::Format;
use millrace::connector::{Error, SinkRecords, Unconfirmed};
use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use text_lines::MARK;

/// The bytes after which lines are written even though the call has more.
const BUFFER: usize = 512 << 10;

pub struct SingleFile {
    path: PathBuf,
    file: File,
    format: Format,
    table: Option<Table>,
    lines: Vec<u8>,
    is_synced: bool,
    /// Whether lines wait for the end of their round, so that all partitions share one write.
    has_rounds: bool,
}

/// Returns true if the file ends within a line, as it may after a crash.
fn is_torn(mut file: File) -> io::Result<bool> {
    let Some(last) = file.metadata()?.len().checked_sub(1) else { return Ok(false) };
    let mut byte = [0];
    file.seek(SeekFrom::Start(last))?;
    file.read_exact(&mut byte)?;
    Ok(byte != *b"\n")
}

/// Gives a table the columns of its file, and removes a row that a crash has cut short. Its open quote would swallow the next rows.
/// Returns false if the file is not one of this table, and leaves it as it is.
fn continue_table(path: &Path, table: &mut Table) -> io::Result<bool> {
    let (mut file, mut head) = (File::options().read(true).write(true).open(path)?, Vec::new());
    let is_all = (&mut file).take(LONGEST_HEADER as u64).read_to_end(&mut head)? < LONGEST_HEADER;
    let is_own = match complete_rows(head.as_slice(), true)? {
        0 => is_all && head.iter().zip(MARK.iter().chain(b"\"")).all(|(found, own)| found == own),
        length => table.continue_after(head.split_at(length as usize).0),
    };
    drop(head);
    if is_own {
        let end = end_of_rows(&mut file)?;
        if end < file.metadata()?.len() {
            file.set_len(end)?;
        }
    }
    Ok(is_own)
}

/// Returns the position after the last complete row. A line end may be within a text, so the search begins where no text is open.
fn end_of_rows(file: &mut File) -> io::Result<u64> {
    let (start, mut end) = (file.metadata()?.len().saturating_sub(LONGEST_HEADER as u64), Vec::new());
    file.seek(SeekFrom::Start(start))?;
    file.read_to_end(&mut end)?;
    // A quote that follows a letter or digit, and is not doubled, closes a text.
    let closes =
        |bytes: &[u8]| matches!(bytes, [before, b'"', after] if before.is_ascii_alphanumeric() && *after != b'"');
    let outside = end.windows(3).position(closes).map(|at| at + 2).or((!end.contains(&b'"')).then_some(0));
    if let Some(at) = outside
        && let length @ 1.. = complete_rows(end.split_at(at).1, false)?
    {
        return Ok(start + at as u64 + length);
    }
    file.rewind()?;
    complete_rows(BufReader::with_capacity(BUFFER, file), false)
}

impl SingleFile {
    pub fn open(path: PathBuf, config: &Config) -> Result<Self, Error> {
        let directory = path.parent().unwrap_or(&path);
        disk::create_directory(directory)?;
        let file = File::options().create(true).append(true).open(&path).map_err(failed("open", &path))?;
        disk::sync_directory(directory)?;
        let mut table = config.table()?;
        if let Some(table) = &mut table
            && !continue_table(&path, table).map_err(failed("continue", &path))?
        {
            let advice = "move it away, or restore `csv.columns` and `csv.separator`";
            return Err(Error::fatal(format!(
                "{} has another header row than this connector writes; {advice}",
                path.display()
            )));
        }
        let is_torn = File::open(&path).and_then(is_torn).map_err(failed("read", &path))?;
        let lines = Vec::from_iter(is_torn.then_some(b'\n'));
        Ok(Self { path, file, format: config.format, table, lines, is_synced: true, has_rounds: config.put_rounds })
    }

    pub fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        if records.offsets.is_empty() {
            return self.write();
        }
        // A rotation may have truncated the file.
        let mut needs_header = self.table.is_some()
            && self.lines.is_empty()
            && self.file.metadata().map_err(failed("read", &self.path))?.len() == 0;
        for (index, (offset, record)) in records.iter().enumerate() {
            match &mut self.table {
                None => self.format.write(&mut self.lines, &records, offset, record),
                Some(table) => match table.make_row(record, needs_header) {
                    Ok(_) => table.write(&mut self.lines, std::mem::take(&mut needs_header)),
                    Err(reason) => unconfirmed.reject(index, reason),
                },
            }
            if self.lines.len() >= BUFFER {
                self.write()?;
            }
        }
        if self.has_rounds { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> Result<(), Error> {
        self.is_synced = false;
        self.file.write_all(&self.lines).map_err(failed("write", &self.path))?;
        self.lines.clear();
        Ok(())
    }

    pub fn flush(&mut self) -> Result<(), Error> {
        // Otherwise a config that sets `put.rounds` would lose lines on a broker that ends no rounds.
        if !self.lines.is_empty() {
            self.write()?;
        }
        if !std::mem::replace(&mut self.is_synced, true) {
            self.file.sync_data().map_err(failed("sync", &self.path))?;
        }
        Ok(())
    }
}
