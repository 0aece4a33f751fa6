//! Reads JSON lines. The position is the first byte of a line.

use crate::reader::{Input, Interruption, Output};
use serde_json::value::RawValue;

/// The bytes of one request.
const STEP: u64 = 1 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

pub struct Lines {
    position: u64,
    /// The position of `buffer[used]`. It is ahead of `position` while a line that is too long is skipped.
    cursor: u64,
    buffer: Vec<u8>,
    used: usize,
    most_bytes: usize,
}

impl Lines {
    pub fn new(position: u64, most_bytes: usize) -> Self {
        Self { position, cursor: position, buffer: Vec::new(), used: 0, most_bytes }
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds the lines in the buffer, or fills it. Returns true if the object is finished.
    pub fn read(&mut self, input: Input<'_>, output: &mut Output<'_>) -> Result<bool, Interruption> {
        if !self.unused().contains(&b'\n') {
            self.fill(input)?;
        }
        let has_end = self.cursor + self.unused().len() as u64 >= input.size();
        while !output.is_full() && self.position < input.size() {
            let rest = self.unused();
            let Some(length) = rest.iter().position(|byte| *byte == b'\n').or(has_end.then_some(rest.len())) else {
                break;
            };
            self.add(rest.split_at(length).0, output);
            self.used += length + 1;
            self.cursor += length as u64 + 1;
            self.position = self.cursor;
        }
        Ok(self.position >= input.size())
    }

    fn unused(&self) -> &[u8] {
        self.buffer.get(self.used..).unwrap_or_default()
    }

    fn fill(&mut self, input: Input<'_>) -> Result<(), Interruption> {
        self.buffer.drain(..std::mem::take(&mut self.used).min(self.buffer.len()));
        if self.buffer.len() > self.most_bytes {
            self.cursor += self.buffer.len() as u64;
            self.buffer.clear();
        }
        let start = input.size().min(self.cursor + self.buffer.len() as u64);
        self.buffer.extend(input.read(start..input.size().min(start.saturating_add(STEP)))?);
        Ok(())
    }

    fn add(&self, line: &[u8], output: &mut Output<'_>) {
        if self.cursor > self.position || line.len() > self.most_bytes {
            return output.add(self.position, None, Some("the line is longer than `line.max.bytes`"));
        }
        let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line).trim_ascii();
        if !line.is_empty() {
            let problem =
                serde_json::from_slice::<&RawValue>(line).err().map(|why| format!("the line is not JSON: {why}"));
            output.add(self.position, Some(line), problem.as_deref());
        }
    }
}
