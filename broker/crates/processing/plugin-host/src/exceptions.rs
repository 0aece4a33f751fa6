//! The texts and stacks of a plugin's exceptions, for its author.
//!
//! A text may quote a record, so a broker neither asks for one nor keeps one. With [`crate::RuntimeOptions::shows_exceptions`], the
//! context of `configure` has the name `exceptions`. The SDK then logs `exception INDEX TEXT` at the level trace for each record that an
//! exception rejects. `INDEX` is the position of the record in the call, or 0 before a trap.

use crate::answer::cut;
use millrace_model::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Maximum number of exceptions that wait.
const MOST: usize = 100;
/// Maximum number of bytes of a text that are kept.
const TEXT: usize = 16 << 10;

/// The reported texts, by the position of their record in the call.
#[derive(Debug, Default)]
pub(crate) struct Exceptions(Mutex<BTreeMap<usize, String>>);

impl Exceptions {
    /// Returns true if the line reports an exception.
    pub(crate) fn note(&self, line: &str) -> bool {
        let report = line.strip_prefix("exception ").and_then(|rest| rest.split_once(' '));
        let Some((Ok(index), text)) = report.map(|(index, text)| (index.parse(), text)) else { return false };
        let mut texts = lock(&self.0);
        if texts.len() < MOST {
            let mut text = text.trim_end().to_owned();
            cut(&mut text, TEXT);
            texts.insert(index, text);
        }
        true
    }

    /// Moves the texts of a function from the positions of its calls to those of their records. The first text of a record stays.
    pub(crate) fn renumber(&self, record_of: impl Fn(usize) -> Option<usize>) {
        let mut texts = lock(&self.0);
        for (call, text) in std::mem::take(&mut *texts) {
            if let Some(record) = record_of(call) {
                texts.entry(record).or_insert(text);
            }
        }
    }

    pub(crate) fn take(&self) -> BTreeMap<usize, String> {
        std::mem::take(&mut lock(&self.0))
    }
}
