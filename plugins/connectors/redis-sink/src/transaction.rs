//! The commands of some records between MULTI and EXEC, and the result for each record.

use crate::connection::{Connection, Failure};
use crate::resp::{Pipeline, Reply};
use std::collections::BTreeMap;

/// The reason for each rejected record, by its index.
pub type Rejections = BTreeMap<usize, String>;

pub struct Transaction {
    pipeline: Pipeline,
    /// For each command after MULTI, the index of its record.
    records: Vec<Option<usize>>,
    rejections: Rejections,
}

impl Transaction {
    pub fn new() -> Self {
        let mut pipeline = Pipeline::default();
        pipeline.command(&[b"MULTI"]);
        Self { pipeline, records: Vec::new(), rejections: Rejections::new() }
    }

    /// Adds the commands of a record, and returns true. If `write` fails, it must have added none, and the record is rejected.
    pub fn add(&mut self, index: usize, write: impl FnOnce(&mut Pipeline) -> Result<(), String>) -> bool {
        let written = write(&mut self.pipeline);
        self.records.resize(self.pipeline.commands - 1, Some(index));
        written.map_err(|reason| self.rejections.insert(index, reason)).is_ok()
    }

    /// Adds a command that belongs to no record.
    pub fn finish_with(&mut self, arguments: &[&[u8]]) {
        self.pipeline.command(arguments);
        self.records.push(None);
    }

    pub fn execute(mut self, connection: &mut Connection) -> Result<Rejections, Failure> {
        self.pipeline.command(&[b"EXEC"]);
        connection.send(&self.pipeline).map_err(Failure::Uncertain)?;
        if let Reply::Error(error) = connection.reply().map_err(Failure::Uncertain)? {
            return Err(Failure::Uncertain(format!("MULTI has failed: {error}")));
        }
        for _ in &self.records {
            // A command that is not queued makes Redis discard the whole transaction.
            if let Reply::Error(error) = connection.reply().map_err(Failure::Uncertain)? {
                return Err(Failure::refused(&error));
            }
        }
        match connection.reply().map_err(Failure::Uncertain)? {
            Reply::Array(results) if results == self.records.len() as u64 => {}
            Reply::Null => return Err(Failure::NotWritten("another task has changed the offset".to_owned())),
            Reply::Error(error) => return Err(Failure::refused(&error)),
            _ => return Err(Failure::Uncertain("the reply to EXEC is not valid".to_owned())),
        }
        for record in self.records {
            match (connection.reply().map_err(Failure::Uncertain)?, record) {
                (Reply::Text(_) | Reply::Null, _) => {}
                (Reply::Error(error), Some(index)) if error.starts_with("WRONGTYPE ") || error.starts_with("ERR ") => {
                    self.rejections.entry(index).or_insert(error);
                }
                (Reply::Error(error), _) => return Err(Failure::Uncertain(error)),
                (Reply::Array(_), _) => return Err(Failure::Uncertain("the reply to EXEC is not valid".to_owned())),
            }
        }
        Ok(self.rejections)
    }
}
