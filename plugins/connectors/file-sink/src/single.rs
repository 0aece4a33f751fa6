//! Appends all records to one file.

use crate::disk::{self, failed};
use crate::format::Format;
use millrace::connector::{Error, SinkRecords};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::PathBuf;

/// The bytes after which lines are written even though the call has more.
const BUFFER: usize = 512 << 10;

pub struct SingleFile {
    path: PathBuf,
    file: File,
    format: Format,
    lines: Vec<u8>,
    is_synced: bool,
}

/// Returns true if the file ends within a line, as it may after a crash.
fn is_torn(mut file: File) -> io::Result<bool> {
    let Some(last) = file.metadata()?.len().checked_sub(1) else { return Ok(false) };
    let mut byte = [0];
    file.seek(SeekFrom::Start(last))?;
    file.read_exact(&mut byte)?;
    Ok(byte != *b"\n")
}

impl SingleFile {
    pub fn open(path: PathBuf, format: Format) -> Result<Self, Error> {
        let directory = path.parent().unwrap_or(&path);
        disk::create_directory(directory)?;
        let file = File::options().create(true).append(true).open(&path).map_err(failed("open", &path))?;
        disk::sync_directory(directory)?;
        let is_torn = File::open(&path).and_then(is_torn).map_err(failed("read", &path))?;
        Ok(Self { path, file, format, lines: Vec::from_iter(is_torn.then_some(b'\n')), is_synced: true })
    }

    pub fn put(&mut self, records: SinkRecords<'_>) -> Result<(), Error> {
        for (offset, record) in records.iter() {
            self.format.write(&mut self.lines, &records, offset, record);
            if self.lines.len() >= BUFFER {
                self.write()?;
            }
        }
        self.write()
    }

    fn write(&mut self) -> Result<(), Error> {
        self.is_synced = false;
        self.file.write_all(&self.lines).map_err(failed("write", &self.path))?;
        self.lines.clear();
        Ok(())
    }

    pub fn flush(&mut self) -> Result<(), Error> {
        if !std::mem::replace(&mut self.is_synced, true) {
            self.file.sync_data().map_err(failed("sync", &self.path))?;
        }
        Ok(())
    }
}
