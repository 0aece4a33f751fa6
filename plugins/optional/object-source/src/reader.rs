//! Reads one object in steps of bounded size.

use crate::config::Options;
use crate::lines::Lines;
use crate::rows::Rows;
use millrace::connector::{Error, Polled, SourceRecord};
use object_storage::{Format, Missing, Object, Storage};
use std::io::Write as _;
use std::ops::Range;

/// The reason why an object cannot be read further.
pub enum Interruption {
    /// The storage cannot be used.
    Failed(Error),
    /// The object has been removed or replaced.
    Gone,
    /// The content is damaged, not supported, or archived.
    Unreadable(String),
}

/// The bytes of an object.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    storage: &'a dyn Storage,
    object: &'a Object,
}

impl Input<'_> {
    pub fn size(self) -> u64 {
        self.object.size
    }

    pub fn read(self, range: Range<u64>) -> Result<Vec<u8>, Interruption> {
        self.storage.read(self.object, range).map_err(Interruption::Failed)?.map_err(|missing| match missing {
            Missing::Gone => Interruption::Gone,
            Missing::Archived => Interruption::Unreadable(
                "the object is archived (InvalidObjectState); restore it, or set `errors.tolerance` to all to go on without it".to_owned(),
            ),
        })
    }
}

/// The records of an object in one poll.
pub struct Output<'a> {
    topic: &'a str,
    key: &'a str,
    polled: &'a mut Polled,
    digits: Vec<u8>,
}

impl Output<'_> {
    /// Adds a record, which is rejected if there is a problem.
    pub fn add(&mut self, position: u64, value: Option<&[u8]>, problem: Option<&str>) {
        self.digits.clear();
        drop(write!(self.digits, "{position}"));
        let headers = [("object.key", Some(self.key.as_bytes())), ("object.position", Some(self.digits.as_slice()))];
        let record = SourceRecord { value, headers: &headers, ..SourceRecord::default() };
        match problem {
            None => self.polled.push(self.topic, record),
            Some(problem) => self.polled.reject(self.topic, record, format!("{} at {position}: {problem}", self.key)),
        }
    }

    pub fn is_full(&self) -> bool {
        self.polled.is_full()
    }
}

enum Decoder {
    Lines(Lines),
    Rows(Box<Rows>),
}

pub struct Reader {
    object: Object,
    decoder: Decoder,
}

impl Reader {
    pub fn new(object: Object, position: u64, options: &Options) -> Self {
        let decoder = match options.format {
            Format::Json => Decoder::Lines(Lines::new(position, options.most_line_bytes)),
            Format::Parquet => Decoder::Rows(Box::new(Rows::new(position, options.most_row_group_bytes))),
        };
        Self { object, decoder }
    }

    pub fn object(&self) -> &Object {
        &self.object
    }

    /// Returns the first byte or row that has not become a record.
    pub fn position(&self) -> u64 {
        match &self.decoder {
            Decoder::Lines(lines) => lines.position(),
            Decoder::Rows(rows) => rows.position(),
        }
    }

    /// Adds some records, or none. Returns true if the object is finished.
    pub fn read(
        &mut self,
        storage: &dyn Storage,
        options: &Options,
        polled: &mut Polled,
    ) -> Result<bool, Interruption> {
        let input = Input { storage, object: &self.object };
        let mut output = Output { topic: &options.topic, key: &self.object.key, polled, digits: Vec::new() };
        match &mut self.decoder {
            Decoder::Lines(lines) => lines.read(input, &mut output),
            Decoder::Rows(rows) => rows.read(input, &mut output),
        }
    }

    /// Adds one rejected record without a value, which stands for the rest of the object.
    pub fn reject_rest(&self, options: &Options, polled: &mut Polled, reason: &str) {
        let mut output = Output { topic: &options.topic, key: &self.object.key, polled, digits: Vec::new() };
        output.add(self.position(), None, Some(reason));
    }
}
