//! Reads JSON lines. The position is the first byte of a line.

use crate::reader::{Input, Interruption, Output};
use serde_json::value::RawValue;
use text_lines::Form;

/// The bytes of one request.
const STEP: u64 = 1 << 20;

pub struct Lines {
    position: u64,
    /// The position of `buffer[used]`. It is ahead of `position` while a line that is too long is skipped.
    cursor: u64,
    buffer: Vec<u8>,
    used: usize,
    most_bytes: usize,
    /// Unknown until the beginning of the object has been read.
    form: Option<Form>,
}

impl Lines {
    pub fn new(position: u64, most_bytes: usize) -> Self {
        Self { position, cursor: position, buffer: Vec::new(), used: 0, most_bytes, form: None }
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds the lines in the buffer, or fills it. Returns true if the object is finished.
    pub fn read(&mut self, input: Input<'_>, output: &mut Output<'_>) -> Result<bool, Interruption> {
        let mut form = self.form.map_or_else(|| self.begin(input), Ok)?;
        if { form }.line(self.unused(), false).is_none() {
            self.fill(input)?;
        }
        let has_end = self.cursor + self.unused().len() as u64 >= input.size();
        while !output.is_full() && self.position < input.size() {
            let rest = self.unused();
            let Some((line, used)) = form.line(rest, has_end).or(has_end.then_some((&[], rest.len()))) else { break };
            self.add(form, line, output);
            self.used += used;
            self.cursor += used as u64;
            self.position = self.cursor;
        }
        self.form = Some(form);
        Ok(self.position >= input.size())
    }

    /// Returns the form that the beginning of the object shows.
    fn begin(&mut self, input: Input<'_>) -> Result<Form, Interruption> {
        let head = input.read(0..input.size().min(STEP))?;
        let form = Form::detect(&head, true).map_err(|why| Interruption::Unreadable(format!("the object {why}")))?;
        let mut form = form.unwrap_or_default();
        // The end of the first line decides about the later ones.
        form.line(&head, false);
        // A stored offset can be within a line feed of UTF-16.
        self.position = self.position.next_multiple_of(form.width() as u64);
        self.cursor = self.position;
        if self.position == 0 {
            self.buffer = head;
        }
        Ok(form)
    }

    fn unused(&self) -> &[u8] {
        self.buffer.get(self.used..).unwrap_or_default()
    }

    fn fill(&mut self, input: Input<'_>) -> Result<(), Interruption> {
        self.buffer.drain(..std::mem::take(&mut self.used).min(self.buffer.len()));
        let start = input.size().min(self.cursor + self.buffer.len() as u64);
        if start == input.size() {
            return Ok(());
        } else if self.buffer.len() > self.most_bytes {
            self.cursor += self.buffer.len() as u64;
            self.buffer.clear();
        }
        self.buffer.extend(input.read(start..input.size().min(start.saturating_add(STEP)))?);
        Ok(())
    }

    fn add(&self, form: Form, line: &[u8], output: &mut Output<'_>) {
        if self.cursor > self.position || line.len() > self.most_bytes {
            return output.add(self.position, None, Some("the line is longer than `line.max.bytes`"));
        }
        let decoded = match form.to_utf8(line) {
            Ok(decoded) => decoded,
            Err(why) => return output.add(self.position, Some(line), Some(&format!("the line {why}"))),
        };
        if let Some(line) = text_lines::json_line(&decoded).map(<[u8]>::trim_ascii) {
            let problem =
                serde_json::from_slice::<&RawValue>(line).err().map(|why| format!("the line is not JSON: {why}"));
            output.add(self.position, Some(line), problem.as_deref());
        }
    }
}
