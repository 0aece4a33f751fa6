//! The lines of a stream, by the rules of `text_lines`, or as bytes between line feeds.

use std::io::{BufRead, BufReader, ErrorKind, Read};
use text_lines::{Form, NotText, Units};

/// The bytes of one read.
const READ: usize = 256 << 10;

/// The reason why a line cannot be read.
#[derive(Debug)]
pub(crate) enum LineError {
    Io(std::io::Error),
    NotText(NotText),
    /// It has more bytes than the limit, and the rest of it was not read.
    TooLong,
}

impl LineError {
    /// Returns the reason in words. `longest` is the limit of the lines.
    pub fn describe(self, longest: usize) -> String {
        match self {
            Self::Io(error) => error.to_string(),
            Self::NotText(error) => format!("the input {error}, or use --raw to store its bytes"),
            Self::TooLong => format!(
                "the line has more than {longest} bytes, which is too large for a record and for max.message.bytes; end each record with a line feed"
            ),
        }
    }
}

#[derive(Clone, Copy)]
enum Mode {
    Unknown,
    Text(Form),
    Raw,
}

/// Reads lines. It never has more than the longest line and one read in memory.
pub(crate) struct Lines<R> {
    input: BufReader<R>,
    mode: Mode,
    longest: usize,
    buffer: Vec<u8>,
    /// The beginning of the next line in the buffer.
    start: usize,
    is_all: bool,
}

impl<R: Read> Lines<R> {
    pub fn new(input: R, is_raw: bool, longest: usize) -> Self {
        let mode = if is_raw { Mode::Raw } else { Mode::Unknown };
        Self {
            input: BufReader::with_capacity(READ, input),
            mode,
            longest,
            buffer: Vec::new(),
            start: 0,
            is_all: false,
        }
    }

    /// Waits for the next line. Returns `None` at the end.
    pub fn next(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        loop {
            let line = self.buffered()?;
            if line.is_some() || self.is_all {
                return Ok(line);
            }
            self.fill()?;
        }
    }

    /// Waits for any bytes, for a caller that reads no lines. Returns `None` at the end.
    pub fn bytes(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        let bytes = loop {
            match self.input.fill_buf() {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read.map_err(LineError::Io)?.to_vec(),
            }
        };
        self.input.consume(bytes.len());
        Ok(Some(bytes).filter(|bytes| !bytes.is_empty()))
    }

    /// Returns the next line if that needs no read.
    pub fn buffered(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        if let (Mode::Unknown, Some(head)) = (self.mode, self.buffer.get(self.start..)) {
            match Form::detect(head, self.is_all).map_err(LineError::NotText)? {
                Some(form) if form.units() == Units::Bytes && is_binary(head) => self.mode = Mode::Raw,
                Some(form) => (self.mode, self.start) = (Mode::Text(form), form.mark()),
                None => {}
            }
        }
        let rest = self.buffer.get(self.start..).unwrap_or_default();
        let (line, used) = match &mut self.mode {
            Mode::Unknown => return Ok(None),
            Mode::Text(form) => match form.line(rest, self.is_all) {
                Some((line, used)) => (form.to_utf8(line).map_err(LineError::NotText)?.into_owned(), used),
                None => return Ok(None),
            },
            Mode::Raw => match rest.split_inclusive(|byte| *byte == b'\n').next() {
                Some(whole @ [line @ .., b'\n']) => (line.to_vec(), whole.len()),
                Some(last) if self.is_all => (last.to_vec(), last.len()),
                _ => return Ok(None),
            },
        };
        self.start += used;
        Ok(Some(line))
    }

    /// Reads until the buffer may have a complete line. So a long line is not searched again after each read.
    fn fill(&mut self) -> Result<(), LineError> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        loop {
            let old = self.buffer.len();
            if old > self.longest {
                return Err(LineError::TooLong);
            }
            match self.input.fill_buf() {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                read => self.buffer.extend_from_slice(read.map_err(LineError::Io)?),
            }
            self.input.consume(self.buffer.len() - old);
            self.is_all = self.buffer.len() == old;
            // What a CR means can depend on the two characters after it.
            let new = self.buffer.get(old.saturating_sub(6)..).unwrap_or_default();
            if self.is_all || matches!(self.mode, Mode::Unknown) || new.contains(&b'\n') || new.contains(&b'\r') {
                return Ok(());
            }
        }
    }
}

/// Returns true if the first line has a control character that no text has, as Protobuf and Avro do.
fn is_binary(head: &[u8]) -> bool {
    head.iter().take_while(|byte| **byte != b'\n').any(|byte| matches!(byte, 0..=8 | 0x0e..=0x19))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives one byte with each read, and fails if it is asked for more than it has.
    struct Typed<'a>(&'a [u8]);

    impl Read for Typed<'_> {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            self.0.read_exact(&mut out[..1]).map(|()| 1)
        }
    }

    #[test]
    fn a_line_is_returned_as_soon_as_it_has_ended() {
        let utf16 = Vec::from_iter("\u{feff}a\r\n\r\nä\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        for input in ["a\n\nä\n".as_bytes(), "\u{feff}a\r\rä\r".as_bytes(), &utf16] {
            let mut lines = Lines::new(Typed(input), false, 100);
            assert_eq!([(); 3].map(|()| String::from_utf8(lines.next().unwrap().unwrap()).unwrap()), ["a", "", "ä"]);
            assert!(matches!(lines.next(), Err(LineError::Io(_))));
        }
    }
}
